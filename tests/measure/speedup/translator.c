// Stands in for cc1 and cc1plus. Preprocessing goes to the real program in the directory REAL, and so does each call
// without the option -frandom-seed=emulated-MILLISECONDS-BYTES-TOKEN, which every tool passes on to its workers.
// With that option, it only writes a request for the assembler of emulator.c.
#define _GNU_SOURCE
#include <err.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

int main(int count, char **arguments) {
  long milliseconds = -1, bytes = 0;
  char token[33] = "", *output = NULL;
  int preprocesses = 0, reads_pipe = 0;
  for (int at = 1; at < count; at++) {
    sscanf(arguments[at], "-frandom-seed=emulated-%ld-%ld-%32s", &milliseconds, &bytes, token);
    preprocesses |= strcmp(arguments[at], "-E") == 0;
    reads_pipe |= strcmp(arguments[at], "-") == 0;
    if (strcmp(arguments[at], "-o") == 0) output = arguments[++at];
  }
  if (preprocesses || milliseconds < 0 || !output) {
    if (asprintf(&arguments[0], "%s/%s", REAL, basename(arguments[0])) > 0) execv(arguments[0], arguments);
    if (preprocesses || !output) err(127, "cannot run the real compiler");
    // A worker lacks the real program. Such a compile only brings it the toolchain.
    milliseconds = 1000;
  }
  // icecream pipes the source, and takes an early end for a failure.
  static char unused[1 << 16];
  while (reads_pipe && read(STDIN_FILENO, unused, sizeof unused) > 0) continue;
  FILE *file = strcmp(output, "-") == 0 ? stdout : fopen(output, "w");
  if (!file || fprintf(file, "# emulated-compile %ld %ld %s;\n", milliseconds, bytes, token) < 0 || fclose(file) != 0)
    err(1, "cannot write %s", output);
  return 0;
}
