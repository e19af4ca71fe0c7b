//! A program that has an io_uring is remembered as long as it uses no file through it.

use std::fs;

use mesh_tests::skip;

use crate::build::absolute_paths::User;

/// Submits one request. Its arguments are the flags of the ring, and `open` or `nop`.
const SUBMITTER: &str = r#"#include <fcntl.h>
#include <linux/io_uring.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <unistd.h>
int main(int count, char **words) {
    struct io_uring_params p = {.flags = atoi(words[1])};
    int ring = syscall(SYS_io_uring_setup, 4, &p);
    if (ring < 0) return puts("no ring"), 0;
    char *queues = mmap(0, 4096, PROT_READ | PROT_WRITE, MAP_SHARED, ring, IORING_OFF_SQ_RING);
    struct io_uring_sqe *entry = mmap(0, 256, PROT_READ | PROT_WRITE, MAP_SHARED, ring, IORING_OFF_SQES);
    if (words[2][0] == 'o')
        *entry = (struct io_uring_sqe){.opcode = IORING_OP_OPENAT, .fd = AT_FDCWD, .addr = (long)"file"};
    __atomic_store_n((unsigned *)(queues + p.sq_off.tail), 1, __ATOMIC_RELEASE);
    syscall(SYS_io_uring_enter, ring, 1, 1, IORING_ENTER_GETEVENTS | IORING_ENTER_SQ_WAKEUP, 0, 0);
    puts(((struct io_uring_cqe *)(queues + p.cq_off.cqes))->res < 0 ? "failed" : "done");
}
"#;

#[test]
fn only_requests_about_files_keep_a_result_from_being_remembered() {
    let user = User::new(None);
    fs::write(user.path("work/submit.c"), SUBMITTER).unwrap();
    if user.run("gcc submit.c -o submit; ./submit 0 nop").stdout != "done\n" {
        return skip::unable("this system does not allow io_uring");
    }
    let [_, again] = [(); 2].map(|()| user.run("../mesh run --repeatable -- ./submit 0 nop"));
    assert!(again.stdout == "done\n" && again.stderr.contains("1 reused"), "{again:#?}");
    // With the flag 2, a thread of the kernel takes the requests.
    for flags in [0, 2] {
        for (change, expected) in [("rm -f file", "failed\n"), ("touch file", "done\n")] {
            let ran =
                user.run(&format!("{change}; ../mesh run --repeatable -- ./submit {flags} open"));
            assert_eq!(ran.stdout, expected);
            assert!(ran.stderr.contains("it made a request through io_uring"), "{ran:#?}");
        }
    }
}

#[test]
fn the_version_that_libuv_reads_is_a_constant() {
    let user = User::new(None);
    let line = "../mesh run --repeatable -- sh -c 'cat /proc/version_signature || test -e /proc/version_signature || :'";
    user.run(line);
    let again = user.run(line);
    assert!(again.stderr.contains("1 reused"), "{again:#?}");
}
