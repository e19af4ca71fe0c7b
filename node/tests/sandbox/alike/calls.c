// Makes random calls about paths and users, and prints their results: `calls SEED FILE_OF_THE_MACHINE`
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/auxv.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

#define ONE_OF(type, ...) ((type[]){__VA_ARGS__})[rand() % (sizeof((type[]){__VA_ARGS__}) / sizeof(type))]
#define CALL(name, a, b, c) printf(#name " %ld", result = call(SYS_##name, (long)(a), (long)(b), (long)(c)))

static long call(long number, long a, long b, long c) {
  if (rand() % 2) return (number = syscall(number, a, b, c)) < 0 ? -errno : number;
  asm volatile("syscall" : "+a"(number) : "D"(a), "S"(b), "d"(c) : "rcx", "r11", "memory");
  return number;
}

static void draw(char *path) {
  strcpy(path, ONE_OF(char *, "", "", "", "./", "/out/", "/../out/", "../../../../../../../../../../../../out/"));
  while (rand() % 3 == 0) strcat(path, ONE_OF(char *, "a/", "b/", "c//", "a/../"));
  strcat(path, ONE_OF(char *, "a", "b", "c", "d"));
}

int main(int count, char **words) {
  srand(atoi(words[1]));
  printf("%lu %lu\n", getauxval(AT_UID), getauxval(AT_EGID));
  for (int round = 0; round < 300; round++) {
    char one[512], other[512], text[512] = "";
    struct stat found = {0};
    int ids[3], id = ONE_OF(int, -1, 0, 993, 1000);
    long result;
    draw(one), draw(other);
    char *any = rand() % 5 ? one : words[2];
    switch (rand() % 16) {
      case 0: CALL(open, any, ONE_OF(int, O_RDONLY, O_RDWR, O_NOFOLLOW, O_DIRECTORY), 0), close(result); break;
      case 1: CALL(creat, one, 0644, 0), close(result); break;
      case 2: CALL(mkdir, one, 0755, 0); break;
      case 3: CALL(rmdir, one, 0, 0); break;
      case 4: CALL(unlink, one, 0, 0); break;
      case 5: CALL(rename, one, other, 0); break;
      case 6: CALL(link, one, other, 0); break;
      case 7: CALL(symlink, ONE_OF(char *, "a", "b/c", "/out/b", "/out/c/d", words[2]), one, 0); break;
      case 8: CALL(readlink, any, text, sizeof text - 1); break;
      case 9: CALL(stat, any, &found, 0); break;
      case 10: CALL(lstat, any, &found, 0); break;
      case 11: CALL(chmod, one, ONE_OF(int, 0700, 0500, 0300, 0600), 0), CALL(access, other, R_OK, 0), chmod(one, ONE_OF(int, 0755, 0555)); break;
      case 12: CALL(chown, one, id, -1); break;
      case 13: CALL(chdir, any, 0, 0), CALL(getcwd, text, sizeof text, 0), chdir("/out"); break;
      case 14: CALL(setresuid, -1, id, -1), CALL(setgid, id, 0, 0), CALL(getresgid, ids, ids + 1, &found.st_uid); break;
      case 15: CALL(access, any, rand() % 8, 0); break;
    }
    printf(": %s %s '%s' %o %d\n", one, other, text, found.st_mode, found.st_uid);
  }
}
