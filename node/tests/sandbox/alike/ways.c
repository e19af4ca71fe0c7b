// Opens a file in the way that a macro selects, and prints its first line or the error: `ways FILE`
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

typedef long Open(const char *path, long flags);
static volatile long one = 1;

// `mov eax, 2; syscall; ret`
#define CODE "\xb8\x02\0\0\0\x0f\x05\xc3"
#define FUNCTION(body) asm(".text; written: .cfi_startproc;" body "; ret; .cfi_endproc"); Open written;

long computed(const char *path, long flags) {
  long result = one + one;
  asm volatile("syscall" : "+a"(result) : "D"(path), "S"(flags) : "rcx", "r11", "memory");
  return result;
}

static Open *generate(const char *code, int access, int flags, int file) {
  char *page = mmap(0, 4096, PROT_READ | PROT_WRITE, flags, file, 0);
  memcpy(page, code, 8);
  mprotect(page, 4096, access);
  return (Open *)page;
}

static void *deaf(void *path) {
  sigset_t all;
  sigfillset(&all);
  pthread_sigmask(SIG_BLOCK, &all, 0);
  return (void *)computed(path, 0);
}

static void *waiting(void *unused) {
  for (;;) pause();
}

#if OVERLAPPING
FUNCTION("mov $2, %eax; jmp 1f + 1; 1: mov $0x9090050f, %ecx")
#elif OF_32_BITS
FUNCTION("mov $20, %eax; int $0x80")
#elif BEHIND_DATA
asm(".text; .fill 32, 1, 6; written: mov $2, %eax; syscall; ret");
Open written;
#elif IN_A_CONSTANT
FUNCTION("mov $0x050f, %eax; neg %rax")
#else
#define written computed
#endif

static long attempt(char *path) {
#if BY_NUMBER
  return syscall(one + one, path, 0);
#elif TREE
  return syscall(428, AT_FDCWD, path, 0);
#elif RARE
  return syscall(437, AT_FDCWD, path, (long[3]){0}, 24);
#elif LOADED
  return ((Open *)dlsym(dlopen("/library", RTLD_NOW), "computed"))(path, 0);
#elif SECOND_LIBC
  return ((Open *)dlsym(dlmopen(LM_ID_NEWLM, "libc.so.6", RTLD_NOW), "open"))(path, 0);
#elif THREADS
  pthread_t thread;
  void *result;
  pthread_create(&thread, 0, waiting, 0), pthread_cancel(thread), pthread_join(thread, 0);
  pthread_create(&thread, 0, deaf, path), pthread_join(thread, &result);
  return (long)result;
#elif GENERATED
  return generate(CODE, PROT_READ | PROT_EXEC, MAP_PRIVATE | MAP_ANONYMOUS, -1)(path, 0);
#elif WITHOUT_CALLS
  return generate("\x6a\xf9\x58\xc3\0\0\0", WITHOUT_CALLS, MAP_PRIVATE | MAP_ANONYMOUS, -1)(path, 0);
#elif SHARED
  int file = memfd_create("code", 0);
  return write(file, CODE, 8), ((Open *)mmap(0, 8, PROT_EXEC, SHARED, file, 0))(path, 0);
#elif MOVED_LINK
  mkdir("a", 0777), mkdir("a/b", 0777), symlink("../../..", "a/b/up"), rename("a/b", "b");
  return open("b/up/calls", 0);
#elif THROUGH_PROC
  return chdir("//proc/self"), chdir("root"), open(path + 1, 0);
#else
  return written(path, 0);
#endif
}

int main(int count, char **words) {
  char line[64] = "";
  long file = attempt(words[1]);
  printf("%ld %d ", file, file == -1 ? errno : 0);
  read(file, line, sizeof line - 1);
  puts(line);
}
