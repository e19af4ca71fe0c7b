//! What a plain command notices, a repeated one has to notice as well. Each script runs a command several times, with
//! and without `mesh run`, and must print the same.

use std::process::Command;

use mesh_tests::{MeshHome, ProcessTree, skip, wait_until};

/// Bash scripts, in which `M` begins a command. All run in an empty directory.
const SCRIPTS: &[(&str, &str)] = &[
    ("process substitution", "$M cat <(echo one); $M cat <(echo two)"),
    (
        "a pipe under other names",
        "ln -s /dev/stdin link; for i in 1 2; do for c in 'cat /dev/stdin' 'cat link' 'exec 3<&0; read -u 3 x; echo $x' 'exec {n}<&0; read -u $n x; echo $x' 'perl -e \"open F, q(<&STDIN); print <F>\"'; do echo $i | $M bash -c \"$c\"; done; done",
    ),
    (
        "new temporary names",
        "for o in -u -d -q; do for i in 1 2; do f=$($M mktemp $o -p .); rm -rf $f; echo $f; done | uniq | wc -l; done",
    ),
    (
        "times in scripts and of standard input",
        "touch -d @2 b; echo a >a; echo '[ a -nt b ]; echo $?' >lib; for t in 1 3; do touch -d @$t a; $M sh -c '. ./lib'; $M bash <lib; $M gzip <a | cksum; $M sh -c 'gzip <a | cksum'; done",
    ),
    ("another open file", "echo A >A; echo B >B; for f in A B; do $M sh -c 'cat <&3' 3<$f; done"),
    (
        "output to another open file",
        "for i in 1 2; do $M sh -c 'echo x >&3' 3>a; cat a; done; echo a >a; for i in 1 2; do $M tee >(cat >o) <a; done; sleep .1; cat o",
    ),
    (
        "standard input that is written to",
        "for i in 1 2; do echo 1111 >rw; $M sh -c 'echo 22 >&0' <>rw; cat rw; done",
    ),
    (
        "permissions of a directory",
        "mkdir d; for i in 1 2 3; do chmod 755 d; $M chmod 700 d; stat -c %a d; done; for m in 700 755 711; do chmod $m d; $M stat -c %a d; $M ls -ld d | cut -c1-10; done",
    ),
    (
        "links to a file",
        "echo >f; $M stat -c %h f; ln f g; $M stat -c %h f; echo 1 >a; $M cp a b; ln -f a b; LC_ALL=C $M cp a b",
    ),
    (
        "permissions of a file that is replaced",
        "echo 1 >a; $M cp a b; chmod 755 b; $M cp a b; stat -c %a b; chmod 600 b; $M cp a b; stat -c %a b",
    ),
    (
        "an input that is missing, and that another program creates",
        "for i in 1 2; do $M sh -c 'cp a b 2>&-; echo 1 >a'; ls; done; mkdir d; echo '#include <errno.h>' >c.c; for i in 1 2; do $M sh -c 'gcc -Id -E c.c | grep -c own; echo own >d/errno.h'; done",
    ),
    (
        "options that keep an existing output",
        "echo 1 >a; mkdir d; echo 1 >d/b; tar cf t -C d b; for c in 'cp -n a b' 'cp -b a b' 'install -b a b' 'tar xf t --skip-old-files' 'tar rf b a'; do rm -f b b~; $M $c; echo 2 >b; $M sh -c \"exec $c\" 2>&-; $M $c 2>&-; ls; wc -c <b; head -c 1 b; done",
    ),
    (
        "another name and other permissions of a file that is replaced",
        "echo 1 >a; echo nop >a.s; for c in 'cp a b' 'install a b' 'as a.s -o b'; do rm -f b c; $M $c; echo 2 >b; ln b c; $M $c; cksum c; rm c; for m in 640 600; do echo 3 >b; chmod $m b; $M $c; stat -c %a b; done; rm b; $M $c; stat -c %a b; done; echo 4 >e; chmod 600 e; for i in 1 2; do $M cp a e; stat -c %a e; rm e; done",
    ),
    (
        "a file that is truncated, and then used",
        "for c in 'rm t' 'mv t u' 'cp t u' 'test -x t; echo $?; chmod +x t' 'stat -c %a%h t' 'echo 2 >u; cat t'; do for before in : 'touch t' 'touch t; chmod 755 t' 'touch t u' 'touch t; ln t u'; do rm -f t u; eval $before; $M sh -c \"echo 1 >t; $c\"; stat -c '%n %a' *; done; done 2>&1",
    ),
    (
        "a file that is replaced by another one, and then removed",
        "for before in : 'touch b' 'mkdir b'; do touch a; eval $before; $M perl -e 'rename q(a), q(b) and unlink q(b)'; ls; done",
    ),
    (
        "a change of a file that keeps only its other name",
        "for c in 'echo 2 >o; rm o' 'chmod 600 o; rm o' 'mv o z; echo 2 >z; rm z'; do for i in 1 2; do rm -f o p; echo 1 >p; ln p o; $M sh -c \"$c\"; stat -c %a p; cat p; done; done",
    ),
    (
        "an empty output of the assembler",
        "echo nop >a.s; for text in '' old; do printf \"$text\" >o; chmod 755 o; $M as a.s -o o; stat -c %a o; done",
    ),
    (
        "a removed working directory",
        "mkdir d; cd d; rmdir ../d; for i in 1 2; do $M echo here; done",
    ),
    (
        "a signal to one process",
        "perl -e '$SIG{INT} = \"DEFAULT\"; exec @ARGV' $M sh -c 'trap \"echo caught; exit 3\" INT; : >ready; while :; do sleep .01; done' & while ! test -e ready; do :; done; kill -INT $!; wait $!; echo $?",
    ),
    (
        "background jobs",
        concat!("echo | $M dash ", env!("CARGO_MANIFEST_DIR"), "/projects/background.sh"),
    ),
    ("a resource limit", "$M sh -c 'ulimit -n'; ulimit -n 50; $M sh -c 'ulimit -n'"),
    ("a niceness", "$M nice; nice -n 5 $M nice"),
    (
        "an output directory that is gone",
        "mkdir d; for i in 1 2; do $M sh -c 'echo 1 2>/dev/null >d/o || echo fallback' 2>/dev/null; done; rm -r d; $M sh -c 'echo 1 >d/o || echo fallback' 2>/dev/null",
    ),
    (
        "a lock",
        "echo >L; $M flock -n L echo got; (flock 9; : >ready; sleep 1) 9<L & while ! test -e ready; do :; done; $M flock -n L echo got; echo $?; wait",
    ),
    (
        "another process",
        "sleep 9 & s=$!; $M sh -c \"kill -0 $s && echo alive\"; kill $s; wait $s; $M sh -c \"kill -0 $s 2>/dev/null && echo alive\"; echo $?",
    ),
    (
        "the order of outputs",
        "for i in 1 2 3; do rm -f x y; $M sh -c 'echo 1 >y; sleep .05; echo 2 >x'; test x -nt y; echo $?; done",
    ),
    (
        "outputs newer than everything before",
        "for i in 1 2 3 4 5 6 7 8; do $M sh -c \">q$i\"; done; rm q*; sleep .1; touch ref; sleep .02; for i in 1 2 3 4 5 6 7 8; do $M sh -c \">q$i\"; test q$i -nt ref || echo $i is older; done",
    ),
    (
        "times of directories and links",
        "mkdir d; ln -s x d/l; touch -hd @1000 d/l; touch -d @2000 d; for i in 1 2 3; do rm -rf c; $M cp -a d c; stat -c %Y c c/l; done",
    ),
    (
        "times that a program writes down",
        "echo 1 >a; for t in 1600000000 1500000000; do touch -d @$t a; $M gzip -c a | md5sum; $M python3 -c 'import shutil; shutil.copy2(\"a\", \"b\")'; stat -c %Y b; done",
    ),
    (
        "a server of another program",
        "get='import socket; print(socket.create_connection((\"127.0.0.1\", int(open(\"port\").read()))).recv(1))'; python3 -c 'import socket; s = socket.create_server((\"127.0.0.1\", 0)); s.settimeout(60); print(s.getsockname()[1], flush=True); [s.accept()[0].send(b) for b in (b\"1\", b\"2\")]' >port & while ! test -s port; do :; done; $M python3 -c \"$get\"; $M python3 -c \"$get\"",
    ),
    (
        "what new files inherit from their directory",
        "mkdir d e; chmod g+s e; for group in 5 6; do rm -f d/f e/f; chgrp $group e 2>/dev/null; for f in d/f e/f; do $M sh -c \"echo >$f\"; stat -c '%a %g' $f; done; python3 -c 'import os; os.setxattr(\"d\", \"system.posix_acl_default\", bytes.fromhex(\"0200000001000700ffffffff04000000ffffffff20000000ffffffff\"))' 2>/dev/null; done",
    ),
    (
        "the time of a source in an object",
        "echo 'char s[] = __TIMESTAMP__;' >a.c; for year in 2001 2002; do touch -d $year-06-15 a.c; $M gcc -c a.c; strings a.o | grep Jun; done; cp /usr/share/zoneinfo/UTC zone; for year in 2003 2004; do touch -d $year-06-15 a.c; TZ=:$PWD/zone $M gcc -c a.c; strings a.o | grep Jun; done",
    ),
    (
        "other files in a directory that is unpacked again",
        "mkdir d; echo a >d/a; tar cf t d; for i in 1 2 3 4; do echo $i >d/other; $M sh -c 'mkdir d 2>&-; chmod 755 d'; $M tar xf t; cat d/*; done",
    ),
    ("mesh in mesh", "$M $M echo hi"),
    ("a full device", "$M echo a >/dev/full 2>/dev/null; echo $?"),
    ("a file that is read and appended to", "echo 1 >big; LC_ALL=C $M cat big >>big; cat big"),
    (
        "output to a file",
        "for i in 1 2 3; do { echo first; $M echo one; $M sh -c 'echo two; echo three >&2'; } >o 2>&1; cat o; done",
    ),
    ("a sparse file", "for i in 1 2; do rm -f s; $M truncate -s 64M s; stat -c '%s %b' s; done"),
    (
        "an interruption",
        "cat >i.sh <<'X'\ntrap 'echo partial; exit 0' TERM\n: >ready\ni=0; while [ $i -lt 5 ]; do sleep .1; i=$((i+1)); done; echo complete\nX\n$M sh i.sh & while ! test -e ready; do :; done; kill $!; wait; $M sh i.sh",
    ),
];

fn said(script: &str, command: &str) -> String {
    let place = tempfile::tempdir().unwrap();
    let mut shell = Command::new("bash");
    shell.args(["-c", script]).env("M", command).current_dir(place.path());
    let output = shell.output().unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    format!("{}{}", text(&output.stdout), text(&output.stderr))
}

#[test]
fn a_repeated_command_notices_what_a_plain_one_does() {
    let mut differences = String::new();
    for (what, script) in SCRIPTS {
        let mesh = MeshHome::new();
        // Otherwise, the programs that mesh does not know would never be repeated.
        let command = mesh.command(["run", "-q", "--repeatable", "--"]);
        let home = command.get_envs().find(|(name, _)| *name == "MESH_HOME");
        let home = home.and_then(|(_, home)| home).unwrap().to_owned();
        let words =
            [&[command.get_program()], &command.get_args().collect::<Vec<_>>()[..]].concat();
        let words = words.join(std::ffi::OsStr::new(" ")).into_string().unwrap();
        let script = format!("export MESH_HOME='{}'; {script}", home.to_str().unwrap());
        let (expected, found) = (said(&script, ""), said(&script, &words));
        if expected != found {
            differences += &format!("{what}\n  plain: {expected:?}\n  mesh:  {found:?}\n");
        }
    }
    assert_eq!(differences, "");
}

#[test]
fn a_command_that_replaces_its_output_runs_once() {
    let (mesh, place) = (MeshHome::new(), tempfile::tempdir().unwrap());
    std::fs::write(place.path().join("a.c"), "int main() {}").unwrap();
    for script in [
        "gcc a.c",
        "cp a.c b",
        "install a.c c",
        "tar cf d a.c",
        "cat a.c >e; cat e",
        "sed -n wf a.c",
    ] {
        let said = [(); 2].map(|()| {
            let mut command = mesh.command(["run", "--", "sh", "-c", script]);
            String::from_utf8(command.current_dir(place.path()).output().unwrap().stderr).unwrap()
        });
        assert!(said[1].contains(", 1 reused"), "{script}: {said:?}");
    }
}

#[test]
fn the_end_of_a_child_makes_no_call_fail_in_a_remembered_result() {
    let script =
        "$SIG{CHLD} = sub {}; for (1..200) { fork or exit; -e '/bin/sh' or $missed++ for 1..20 }
        1 while wait > 0; print $missed + 0";
    let (mesh, place) = (MeshHome::new(), tempfile::tempdir().unwrap());
    let mut command = mesh.command(["run", "--", "perl", "-e", script]);
    let done = mesh_tests::finished(command.current_dir(&place).output().unwrap());
    // Without the permission to debug, mesh can only notice the failures.
    let is_noticed =
        !crate::build::absolute_paths::can_redirect() && done.stderr.contains("runs it again");
    assert!(done.stdout == "0" || is_noticed, "{done:?}");
}

#[test]
fn a_command_ends_with_a_killed_mesh() {
    let (mesh, place) = (MeshHome::new(), tempfile::tempdir().unwrap());
    let mut command = mesh.command(["run", "--", "sh", "-c", ": >ready; while :; do :; done"]);
    let mut child = command.current_dir(&place).spawn().unwrap();
    wait_until("the command", || place.path().join("ready").exists());
    let processes = ProcessTree::of_process(child.id());
    child.kill().and_then(|()| child.wait()).unwrap();
    processes.wait_until_gone();
}

#[test]
fn a_command_that_met_a_full_disk_runs_again() {
    if !rustix::process::geteuid().is_root() {
        return skip::unable("only root may mount a small disk");
    }
    let mesh = MeshHome::new();
    let place = tempfile::tempdir().unwrap();
    let home = mesh.home().to_str().unwrap();
    let binary = mesh_tests::binary();
    let script = format!(
        "mkdir s; mount -t tmpfs -o size=1M t s || exit 9; trap 'umount s' EXIT
         head -c 600000 /dev/zero >big; head -c 700000 /dev/zero >s/fill
         export MESH_HOME='{home}'
         {0} run -q -- sh -c 'cat big >s/o 2>/dev/null; true'; rm s/*
         {0} run -q -- sh -c 'cat big >s/o 2>/dev/null; true'; stat -c %s s/o",
        binary.display()
    );
    let output =
        Command::new("bash").args(["-c", &script]).current_dir(place.path()).output().unwrap();
    if output.status.code() == Some(9) {
        return skip::unable("this container may not mount");
    }
    assert_eq!(String::from_utf8_lossy(&output.stdout), "600000\n", "{output:?}");
}

#[test]
fn own_pipes_and_temporary_files_are_no_inputs() {
    let command = "$M sh -c 't=$(mktemp); echo $$ | od > $t; cat < $t; rm $t'";
    let script = format!("for i in 1 2; do echo $i | {command} | md5sum; done | uniq | wc -l");
    for (option, results) in [("", "1"), ("--network", "2")] {
        let said = said(&script, &format!("{} run -q {option} --", mesh_tests::binary().display()));
        assert_eq!(said.lines().next(), Some(results), "{said}");
    }
}
