// Runs a command as the strictest function platform would: `confined PROGRAM ARGUMENT…`
#define _GNU_SOURCE
#include <errno.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <sched.h>
#include <stddef.h>
#include <stdio.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>

static struct sock_filter program[128];
static unsigned short length;

static void add(unsigned short code, unsigned value, unsigned char if_true, unsigned char if_false) {
  program[length++] = (struct sock_filter){code, if_true, if_false, value};
}

// Refuses a call, or with a test, only if its first argument passes that.
static void refuse(unsigned number, int error, unsigned short test, unsigned value) {
  add(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr), 0, 0);
  add(BPF_JMP | BPF_JEQ, number, 0, test ? 3 : 1);
  if (test) {
    add(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, args), 0, 0);
    add(BPF_JMP | test, value, 0, 1);
  }
  add(BPF_RET, SECCOMP_RET_ERRNO | error, 0, 0);
}

int main(int count, char **words) {
  const unsigned forbidden[] = {SYS_chroot, SYS_mount,   SYS_pivot_root, SYS_prctl,           SYS_ptrace,
                                SYS_seccomp, SYS_setns,  SYS_unshare,    SYS_process_vm_readv};
  const unsigned unknown[] = {SYS_clone3,  SYS_close_range, SYS_landlock_create_ruleset,
                              SYS_openat2, SYS_pidfd_open,  SYS_pidfd_send_signal};
  for (size_t at = 0; at < sizeof forbidden / sizeof *forbidden; at++) refuse(forbidden[at], EPERM, 0, 0);
  for (size_t at = 0; at < sizeof unknown / sizeof *unknown; at++) refuse(unknown[at], ENOSYS, 0, 0);
  refuse(SYS_clone, EPERM, BPF_JSET, CLONE_NEWUSER | CLONE_NEWNS | CLONE_NEWPID | CLONE_NEWNET | CLONE_PIDFD);
  refuse(SYS_socket, EACCES, BPF_JEQ, AF_NETLINK);
  add(BPF_RET, SECCOMP_RET_ALLOW, 0, 0);
  struct sock_fprog filter = {length, program};
  if (count > 1 && !prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) && !prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &filter)) {
    execvp(words[1], words + 1);
  }
  perror("confined");
  return 126;
}
