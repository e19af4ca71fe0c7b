// Runs a command as the sandbox of a coding agent would: `forbid WHAT PROGRAM ARGUMENT…`
// WHAT is a system call, or `writing` for all files outside of the working directory and /dev, or `moving` for all renames too.
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <linux/filter.h>
#include <linux/landlock.h>
#include <linux/seccomp.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <unistd.h>

static int forbid_call(unsigned number) {
  struct sock_filter code[] = {BPF_STMT(BPF_LD | BPF_W | BPF_ABS, 0), BPF_JUMP(BPF_JMP | BPF_JEQ, number, 0, 1),
                               BPF_STMT(BPF_RET, SECCOMP_RET_ERRNO | EPERM), BPF_STMT(BPF_RET, SECCOMP_RET_ALLOW)};
  return prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &(struct sock_fprog){4, code});
}

static int forbid_writing(int may_move) {
  __u64 access = LANDLOCK_ACCESS_FS_WRITE_FILE | LANDLOCK_ACCESS_FS_MAKE_DIR | LANDLOCK_ACCESS_FS_MAKE_REG;
  if (may_move) access |= 1 << 13;  // LANDLOCK_ACCESS_FS_REFER
  int rules = syscall(SYS_landlock_create_ruleset, &access, sizeof access, 0);
  for (int at = 0; at < 2; at++) {
    struct landlock_path_beneath_attr below = {access, open(at ? "." : "/dev", O_PATH | O_CLOEXEC)};
    if (syscall(SYS_landlock_add_rule, rules, LANDLOCK_RULE_PATH_BENEATH, &below, 0)) return -1;
  }
  return syscall(SYS_landlock_restrict_self, rules, 0);
}

#define CALL(name) !strcmp(words[1], #name) ? forbid_call(SYS_##name):

int main(int count, char **words) {
  if (count < 3 || prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)) return 126;
  if (CALL(socket) CALL(socketpair) CALL(bind) CALL(connect) CALL(sendto) CALL(sendmsg)
      forbid_writing(strcmp(words[1], "moving"))) return 126;
  execvp(words[2], words + 2);
  return 127;
}
