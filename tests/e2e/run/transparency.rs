//! A watched program behaves as a plain one, whatever signals it gets and whichever flags its calls have.

use std::fs;
use std::path::Path;
use std::process::Command;

use mesh_tests::{Finished, MeshHome, finished};

/// Counts the failures of calls that never wait, while the source that its argument names sends signals. Then checks that
/// a signal still ends the calls that do wait. With some schedules, hundreds of signals miss the moment in which a call can
/// be interrupted, and mesh then has nothing to doubt. So the program goes on until it has seen calls restart.
const SIGNALLED: &str = r#"
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/time.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>
static volatile int ticks, restarts;
static void tick(int number, siginfo_t *info, void *context) {
  // A system call leaves its return address in RCX, and a restart goes back by its two bytes.
  greg_t *registers = ((ucontext_t *)context)->uc_mcontext.gregs;
  restarts += registers[REG_RCX] == registers[REG_RIP] + 2;
  ticks++;
}
int main(int count, char **words) {
  struct sigaction action = {.sa_sigaction = tick, .sa_flags = SA_SIGINFO};
  struct itimerval often = {{0, 500}, {0, 500}};
  struct stat found;
  int failures = 0, ends[2], child = 0;
  pipe(ends);
  mkfifo("fifo", 0600);
  sigaction(SIGALRM, &action, 0);
  sigaction(SIGRTMIN, &action, 0);
  if (!strcmp(words[1], "setitimer")) setitimer(ITIMER_REAL, &often, 0);
  if (!strcmp(words[1], "timer_create")) {
    struct sigevent event = {.sigev_notify = SIGEV_SIGNAL, .sigev_signo = SIGRTMIN};
    struct itimerspec times = {{0, 500000}, {0, 500000}};
    timer_t timer;
    timer_create(CLOCK_MONOTONIC, &event, &timer);
    timer_settime(timer, 0, &times, 0);
  }
  if (!strcmp(words[1], "kill") && !(child = fork()))
    for (;; usleep(500)) kill(getppid(), SIGALRM);
  while (!failures && (ticks < 300 || restarts < 3))
    failures += stat(".", &found) != 0 || close(open(".", O_RDONLY)) != 0;
  int is_read_ended = read(ends[0], &found, 1) < 0 && errno == EINTR;
  int is_open_ended = open("fifo", O_RDONLY) < 0 && errno == EINTR;
  if (child) kill(child, SIGKILL);
  while (wait(0) < 0 && errno == EINTR);
  unlink("fifo");
  printf("%d %d %d\n", failures, is_read_ended, is_open_ended);
}"#;

/// Fails if a call fails in a second thread, which gets all signals of a timer.
const THREADED: &str = r#"
#include <pthread.h>
#include <signal.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/time.h>
static volatile int ticks;
static sigset_t all;
static void tick(int number) { ticks++; }
static void *look(void *unused) {
  struct stat found;
  pthread_sigmask(SIG_UNBLOCK, &all, 0);
  while (ticks < 1000) if (stat(".", &found)) exit(1);
  exit(0);
}
int main(void) {
  struct sigaction action = {.sa_handler = tick};
  struct itimerval often = {{0, 200}, {0, 200}};
  pthread_t thread;
  sigfillset(&all);
  pthread_sigmask(SIG_BLOCK, &all, 0);
  sigaction(SIGALRM, &action, 0);
  setitimer(ITIMER_REAL, &often, 0);
  pthread_create(&thread, 0, look, 0);
  pthread_join(thread, 0);
}"#;

/// Starts a timer, and lets a child attach as its debugger, as LeakSanitizer does.
const DEBUGGED: &str = r#"
#include <signal.h>
#include <sys/prctl.h>
#include <sys/ptrace.h>
#include <sys/wait.h>
#include <unistd.h>
static void tick(int number) {}
int main(void) {
  struct sigaction action = {.sa_handler = tick};
  int status;
  sigaction(SIGALRM, &action, 0);
  prctl(PR_SET_PTRACER, PR_SET_PTRACER_ANY);
  alarm(4);
  alarm(0);
  if (!fork()) return ptrace(PTRACE_SEIZE, getppid(), 0, 0) != 0;
  wait(&status);
  return status != 0;
}"#;

/// Prints the size of `data`, which it finds in the way that its argument selects.
const FLAGGED: &str = r#"
#define _GNU_SOURCE
#include <fcntl.h>
#include <linux/openat2.h>
#include <stdio.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>
int main(int count, char **words) {
  struct stat found = {0};
  struct statx extended = {0};
  struct open_how how = {.resolve = RESOLVE_IN_ROOT};
  int here = open(".", O_PATH);
  switch (*words[1]) {
    case 'a': fstatat(AT_FDCWD, "data", &found, AT_EMPTY_PATH); break;
    case 'b': fstatat(here, "data", &found, AT_EMPTY_PATH); break;
    case 'c': statx(here, "data", AT_EMPTY_PATH, STATX_SIZE, &extended); break;
    case 'd': fstat(syscall(SYS_openat2, here, "/data", &how, sizeof how), &found); break;
    case 'e':
      linkat(here, "link", here, "other", AT_SYMLINK_FOLLOW);
      stat("other", &found);
      unlink("other");
  }
  printf("%lld\n", found.st_size + extended.stx_size);
}"#;

/// Returns a directory with the program `p`.
fn compiled(source: &str) -> tempfile::TempDir {
    let place = tempfile::tempdir().unwrap();
    fs::write(place.path().join("p.c"), source).unwrap();
    let mut compiler = Command::new("cc");
    finished(compiler.args(["-w", "p.c", "-o", "p"]).current_dir(&place).output().unwrap()).ok();
    place
}

fn mesh_in(mesh: &MeshHome, directory: &Path, words: &[&str]) -> Finished {
    finished(mesh.command(words).current_dir(directory).output().unwrap())
}

#[test]
fn a_signal_interrupts_only_the_calls_that_wait() {
    if !crate::build::absolute_paths::can_redirect() {
        return;
    }
    let (mesh, place) = (MeshHome::new(), compiled(SIGNALLED));
    for source in ["setitimer", "timer_create", "kill"] {
        let done = mesh_in(&mesh, place.path(), &["run", "--", "./p", source]);
        assert_eq!(done.stdout, "0 1 1\n", "{source}: {done:?}");
        assert!(done.stderr.contains("runs it again"), "{source}: {done:?}");
        let built = mesh_in(&mesh, place.path(), &["build", "--", "./p", source]);
        assert_eq!(built.stdout, "0 1 1\n", "{source}: {built:?}");
    }
}

#[test]
fn a_program_with_a_timer_can_have_its_own_debugger() {
    let (mesh, place) = (MeshHome::new(), compiled(DEBUGGED));
    let plain = Command::new("./p").current_dir(&place).status().unwrap();
    assert_eq!(mesh_in(&mesh, place.path(), &["run", "--", "./p"]).code, plain.code());
}

#[test]
fn a_test_does_not_fail_because_it_is_watched() {
    let (mesh, place) = (MeshHome::new(), compiled(THREADED));
    fs::write(place.path().join("list"), "./p\n").unwrap();
    mesh_in(&mesh, place.path(), &["test", "lines", "list"]).ok();
    let again = mesh_in(&mesh, place.path(), &["test", "--explain", "lines", "list"]);
    assert!(again.stderr.contains("a signal may have interrupted"), "{again:?}");
    again.ok();
}

#[test]
fn a_watchdog_that_does_not_expire_is_no_reason_to_run_again() {
    let (mesh, place) = (MeshHome::new(), tempfile::tempdir().unwrap());
    let words = [
        "run",
        "--repeatable",
        "--",
        "perl",
        "-e",
        "$SIG{ALRM} = sub { die }; alarm 600; print -e '.'",
    ];
    let [_, second] = [(); 2].map(|()| mesh_in(&mesh, place.path(), &words));
    assert!(second.stderr.contains(" 1 reused"), "{second:?}");
}

#[test]
fn no_flag_hides_an_input() {
    let (mesh, place) = (MeshHome::new(), compiled(FLAGGED));
    std::os::unix::fs::symlink("data", place.path().join("link")).unwrap();
    for way in ["a", "b", "c", "d", "e"] {
        for data in ["1", "22"] {
            fs::write(place.path().join("data"), data).unwrap();
            let done = mesh_in(&mesh, place.path(), &["run", "--repeatable", "--", "./p", way]);
            assert_eq!(done.ok(), data.len().to_string(), "{way}");
        }
    }
}
