// Stands in for the assembler, or with -DAS_RUSTC for rustc: waits instead of computing, then writes an output.
//
// An input asks for this with the text "emulated-compile MILLISECONDS BYTES TOKEN;". The output repeats that text, and
// has BYTES of filling. Calls without such an input go to the program REAL. On the core SLOW_CORE, if that is defined,
// it waits SLOWDOWN times as long.
//
// The timer slack can describe the machine: MACHINE_SLACK_NS + 100 * speed + the percentage of the time that is spent
// computing. Unlike variables, files and resource limits, it passes unchanged into the sandboxes of all tools, and is in
// the key of no cache.
#define _GNU_SOURCE
#include <elf.h>
#include <err.h>
#include <sched.h>
#include <signal.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <time.h>
#include <unistd.h>

// Emulated sources are tiny, but debug information may precede the request.
enum { INPUT_BYTES_MAX = 1 << 16, REQUEST_BYTES_MAX = 128 };

// The default slack is 50,000 ns.
enum { MACHINE_SLACK_NS = 51000, MACHINE_SLACK_NS_MAX = 51999 };

// A step computes once in each slice. It makes up for a short wait for the core, which the other emulated machines
// cause, but not for a longer one, such as a suspend.
enum { SLICE_US = 100000, CATCH_UP_US = 300000 };

static long long now_us(clockid_t clock) {
  struct timespec now;
  clock_gettime(clock, &now);
  return now.tv_sec * 1000000LL + now.tv_nsec / 1000;
}

static void sleep_until(long long us) {
  struct timespec end = {us / 1000000, us % 1000000 * 1000};
  while (clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &end, NULL) != 0) continue;
}

// Takes as long as this machine needs for a step, or longer if it does not get its share of a core.
static void work(long milliseconds) {
  long long due = now_us(CLOCK_MONOTONIC), computed = now_us(CLOCK_THREAD_CPUTIME_ID);
  int slack = prctl(PR_GET_TIMERSLACK);
  if (slack < MACHINE_SLACK_NS || slack > MACHINE_SLACK_NS_MAX) return sleep_until(due + milliseconds * 1000LL);
  int speed = (slack - MACHINE_SLACK_NS) / 100, percent = slack % 100;
  if (speed == 0) raise(SIGILL);
  for (long long left = milliseconds * 1000LL / speed; left > 0; left -= SLICE_US) {
    long long slice = left < SLICE_US ? left : SLICE_US;
    computed += slice * percent / 100;
    // The clock is a system call. The inner loop keeps the time in user mode, as that of a compiler is.
    while (now_us(CLOCK_THREAD_CPUTIME_ID) < computed)
      for (volatile int turn = 0; turn < 20000; turn++) continue;
    long long earliest = now_us(CLOCK_MONOTONIC) - CATCH_UP_US;
    due = due + slice > earliest ? due + slice : earliest;
    sleep_until(due);
  }
}

// Reads the request in a file and waits for its time. Returns the content of the output, or NULL without a request.
static char *emulate(FILE *input, size_t *length) {
  static char text[INPUT_BYTES_MAX];
  long milliseconds;
  size_t filling;
  if (!input || !fread(text, 1, sizeof text - 1, input)) return NULL;
  char *request = strstr(text, "emulated-compile ");
  if (!request || sscanf(request, "emulated-compile %ld %zu", &milliseconds, &filling) != 2) return NULL;

  *length = REQUEST_BYTES_MAX + filling;
  char *content = calloc(*length, 1);
  if (!content) err(1, "cannot allocate the output");
  strncpy(content, request, REQUEST_BYTES_MAX - 1);
  // Three random bits in each byte compress about as well as machine code. Equal requests give equal outputs.
  unsigned long long state = 0;
  for (size_t at = 0; at < *length; at++) {
    state = (state + (unsigned char)content[at]) * 6364136223846793005ULL + 1;
    if (at >= REQUEST_BYTES_MAX) content[at] = state >> 61;
  }
#ifdef FAULTY_SLACK_NS
  // The machine with this slack flips a bit, if the token asks for it.
  if (strstr(content, "fault;") && prctl(PR_GET_TIMERSLACK) == FAULTY_SLACK_NS) content[*length - 1] ^= 1;
#endif
#ifdef SLOW_CORE
  if (sched_getcpu() == SLOW_CORE) milliseconds *= SLOWDOWN;
#endif
  work(milliseconds);
  return content;
}

static void save(const char *path, const void *head, size_t head_length, const void *rest, size_t rest_length) {
  FILE *file = fopen(path, "w");
  if (!file || fwrite(head, 1, head_length, file) != head_length ||
      fwrite(rest, 1, rest_length, file) != rest_length || fclose(file) != 0)
    err(1, "cannot write %s", path);
}

// Returns the argument after an option, or `otherwise`.
static const char *after(char **arguments, const char *option, const char *otherwise) {
  for (; arguments[0] && arguments[1]; arguments++)
    if (strcmp(arguments[0], option) == 0) return arguments[1];
  return otherwise;
}

// Returns the rest of the first argument that begins with `start` and ends with `end`, or `otherwise`.
static const char *matching(char **arguments, const char *start, const char *end, const char *otherwise) {
  for (char **word = arguments + 1; *word; word++) {
    size_t length = strlen(*word);
    if (length >= strlen(start) + strlen(end) && strncmp(*word, start, strlen(start)) == 0 &&
        strcmp(*word + length - strlen(end), end) == 0)
      return *word + strlen(start);
  }
  return otherwise;
}

static int run_real(char **arguments) {
  arguments[0] = REAL;
  execv(REAL, arguments);
  err(127, "cannot run %s", REAL);
}

#ifdef AS_RUSTC

// Returns the path that rustc gives to an output of a crate.
static char *output(char **arguments, const char *prefix, const char *extension) {
  char *path;
  if (asprintf(&path, "%s/%s%s%s.%s", after(arguments, "--out-dir", "."), prefix, after(arguments, "--crate-name", ""),
               matching(arguments, "extra-filename=", "", ""), extension) < 0)
    err(1, "cannot allocate a path");
  return path;
}

static int save_dependencies(const char *path, const char *source) {
  char *rules;
  if (asprintf(&rules, "%s: %s\n\n%s:\n", path, source, source) < 0) err(1, "cannot allocate the rules");
  save(path, rules, strlen(rules), "", 0);
  return 0;
}

int main(int count, char **arguments) {
  // With the real directory, mesh would send the real compiler to its workers.
  if (count == 3 && strcmp(after(arguments, "--print", ""), "sysroot") == 0) return printf("%s\n", SYSROOT) < 0;
  const char *source = matching(arguments, "", ".rs", NULL);
  // mesh first asks only for the dependencies, which takes the real compiler a small part of its time.
  const char *only_list = matching(arguments, "--emit=dep-info=", "", NULL);
  if (source && only_list) return save_dependencies(only_list, source);
  size_t length;
  char *content = emulate(source ? fopen(source, "r") : NULL, &length);
  if (!content) return run_real(arguments);
  save(output(arguments, "lib", "rlib"), content, length, "", 0);
  save(output(arguments, "lib", "rmeta"), content, REQUEST_BYTES_MAX, "", 0);
  return save_dependencies(output(arguments, "", "d"), source);
}

#else

// An object file without its data. Each one has a weak `main`, so that any set of them can be linked.
struct object {
  Elf64_Ehdr header;
  Elf64_Shdr sections[5];
  Elf64_Sym symbols[2];
  char names[48];
};

int main(int count, char **arguments) {
  const char *source = matching(arguments, "", ".s", NULL);
  // With -pipe, the last argument is the output. Queries have none.
  int is_piped = !source && count > 2 && strcmp(arguments[count - 2], "-o") == 0;
  size_t length = 0;
  char *content = emulate(is_piped ? stdin : source ? fopen(source, "r") : NULL, &length);
  // A worker lacks the real assembler. A makefile that probes the compiler there gets an empty object.
  if (!content && !is_piped && access(REAL, X_OK) == 0) return run_real(arguments);

  // Offsets in `names`.
  enum { DATA = 1, STACK = 7, SYMBOLS = 23, NAMES = 31, MAIN = 39 };
  extern const Elf64_Ehdr __ehdr_start;
  struct object object = {
      .header = {.e_type = ET_REL, .e_machine = __ehdr_start.e_machine, .e_version = EV_CURRENT,
                 .e_shoff = offsetof(struct object, sections), .e_ehsize = sizeof(Elf64_Ehdr),
                 .e_shentsize = sizeof(Elf64_Shdr), .e_shnum = 5, .e_shstrndx = 4},
      .sections = {
          [1] = {DATA, SHT_PROGBITS, SHF_ALLOC | SHF_WRITE, .sh_offset = sizeof object, .sh_size = length},
          [2] = {STACK, SHT_PROGBITS},
          [3] = {SYMBOLS, SHT_SYMTAB, .sh_offset = offsetof(struct object, symbols), .sh_size = sizeof object.symbols,
                 .sh_link = 4, .sh_info = 1, .sh_entsize = sizeof(Elf64_Sym)},
          [4] = {NAMES, SHT_STRTAB, .sh_offset = offsetof(struct object, names), .sh_size = sizeof object.names},
      },
      .symbols = {[1] = {MAIN, ELF64_ST_INFO(STB_WEAK, STT_NOTYPE), .st_shndx = 1}},
      .names = "\0.data\0.note.GNU-stack\0.symtab\0.strtab\0main",
  };
  memcpy(object.header.e_ident, __ehdr_start.e_ident, EI_OSABI);
  save(after(arguments, "-o", "a.out"), &object, sizeof object, content ? content : "", length);
  return 0;
}

#endif
