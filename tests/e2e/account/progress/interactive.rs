//! Programs that a recipe runs for a user, who types `make` in a shell. Each session runs with and without the alias.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::process::Child;

use mesh_tests::{MeshHome, Project, binary, skip};
use rustix::event::{PollFd, PollFlags, poll};

use super::{PATIENCE, open_terminal, resize};

const PROMPT: &str = "shell> ";

/// The second compile is answered early.
const RULES: &str = "app:\n\tcc -g -c main.c; sleep 0.2\n\tcc -o app main.o\n";

const MAIN: &str = "#include <stdio.h>\n#include <unistd.h>\nint main(void) { puts(\"serving\"); for (;;) pause(); }\n";

/// A shell with job control on a terminal.
struct Session {
    project: Project,
    master: File,
    shell: Child,
    seen: String,
    /// Position in `seen` after the last expected text.
    position: usize,
}

impl Session {
    fn press(&mut self, keys: &str) -> &mut Self {
        self.master.write_all(keys.as_bytes()).unwrap();
        self
    }

    #[track_caller]
    fn sees(&mut self, text: &str) -> &mut Self {
        loop {
            if let Some(at) = self.seen[self.position..].find(text) {
                self.position += at + text.len();
                return self;
            }
            let ready = poll(&mut [PollFd::new(&self.master, PollFlags::IN)], Some(&PATIENCE));
            assert_eq!(ready, Ok(1), "no {text:?} in {:?}", self.seen);
            let mut bytes = [0; 4096];
            let count = self.master.read(&mut bytes).unwrap();
            self.seen.push_str(&String::from_utf8_lossy(&bytes[..count]));
        }
    }

    /// Waits for the end of make, and checks that the terminal has its old modes.
    #[track_caller]
    fn ends_with(&mut self, code: u8) {
        self.sees(PROMPT)
            .press("echo status=$?; stty -g > after\n")
            .sees(&format!("status={code}\r"))
            .sees(PROMPT);
        assert_eq!(self.file("before"), self.file("after"));
    }

    fn file(&self, name: &str) -> String {
        fs::read_to_string(self.project.directory().join(name)).unwrap()
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        // The end of the terminal ends the jobs.
        let _ = self.shell.kill().and_then(|()| self.shell.wait());
    }
}

/// Runs a recipe after two compiles. `text` is the content of the file `text`.
fn with_each_make(recipe: &str, text: &str, user: impl Fn(&mut Session)) {
    for make in ["make", "$MESH make", "$MESH build --eager -- make"] {
        let makefile = format!("run: app\n\t@{recipe}\n{RULES}");
        let project =
            Project::made([("Makefile", makefile.as_str()), ("main.c", MAIN), ("text", text)]);
        let (mesh, (master, slave)) = (MeshHome::new(), open_terminal());
        let mut command = project.command("setsid");
        command.args(["--ctty", "bash", "--norc", "-i"]).envs([
            ("TERM", "xterm"),
            ("PS1", PROMPT),
            ("HISTFILE", ""),
        ]);
        command.env("MESH", binary()).env("MESH_HOME", mesh.home());
        command.stdin(slave.try_clone().unwrap()).stdout(slave.try_clone().unwrap()).stderr(slave);
        let mut session = Session {
            project,
            master,
            shell: command.spawn().unwrap(),
            seen: String::new(),
            position: 0,
        };
        session.sees(PROMPT).press(&format!("alias make='{make}'; stty -g > before\n"));
        user(session.sees(PROMPT).press("make\n").sees("cc -o app main.o\r\n"));
    }
}

#[test]
fn a_menu_gets_keys_and_sizes_and_can_be_suspended() {
    // curses ignores Ctrl-Z while it draws, so the menu draws only changes, and says when it has finished.
    let menu = "import curses, os
def menu(screen, drawn=None):
    screen.timeout(50)
    while screen.getch() != curses.KEY_UP:
        if drawn != (drawn := screen.getmaxyx()[1]):
            screen.addstr(0, 0, {80: 'wide', 50: 'NARROW'}[drawn])
            screen.refresh()
            os.write(1, b'drawn')
curses.wrapper(menu)
";
    with_each_make("python3 text\n\t@echo configured", menu, |user| {
        resize(&user.sees("wide").master, 50);
        // Plain make stops at once, so that there the shell and the menu race for the terminal.
        if user.sees("NARROW").sees("drawn").seen.contains("$MESH") {
            // The menu leaves the alternate screen before the shell returns.
            user.press("\x1a").sees("\x1b[?1049l").sees("Stopped").sees(PROMPT);
            user.press("fg\n").sees("NARROW");
        }
        user.press("\x1bOA").sees("configured\r\n").ends_with(0);
    });
}

#[test]
fn pagers_get_keys() {
    for (pager, prompt) in [("more", "--More--"), ("less -Pswaiting", "waiting")] {
        if skip::has_program(&pager[..4]) {
            with_each_make(&format!("seq -f line%g 100 | {pager}"), "", |user| {
                user.sees(prompt).press(" ").sees("line40").sees(prompt).press("q").ends_with(0);
            });
        }
    }
}

#[test]
fn prompts_appear_in_order_and_hide_secrets() {
    let recipe = "printf 'name? '; read name; echo \"[$$name]\"; python3 text\n\
        \t@stty -echo <&2; printf 'pin? '; read pin <&2; stty echo; echo \"<$${#pin}>\"";
    with_each_make(recipe, "import getpass\nprint([len(getpass.getpass('word? '))])\n", |user| {
        user.sees("name? ").press("bob\n").sees("bob\r\n[bob]\r\nword? ").press("secret\n");
        user.sees("[6]\r\npin? ").press("secrets\n").sees("<7>").ends_with(0);
        assert!(!user.seen.contains("secret"), "{}", user.seen);
    });
}

#[test]
fn a_failure_after_a_prompt_does_not_ask_again() {
    let recipe =
        "printf 'name? '; read name; echo $$name >> names\n\t@cc -x c -c text\n\t@echo too far";
    with_each_make(recipe, "#error wrong\n", |user| {
        user.sees("name? ").press("bob\n").sees("#error wrong").ends_with(2);
        assert!(user.file("names") == "bob\n" && !user.seen.contains("too far"), "{}", user.seen);
    });
}

#[test]
fn a_line_without_an_end_appears_while_it_grows() {
    with_each_make("while printf '\\rbusy'; do sleep 0.05; done", "", |user| {
        user.sees("\rbusy\rbusy").press("\x03").sees(PROMPT);
    });
}

#[test]
fn a_program_goes_on_after_each_interrupt_and_gets_it_once() {
    let counter = "import signal
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGINT])
for turn in 'ab':
    print('waiting', turn)
    signal.sigwait([signal.SIGINT])
    print('again:', signal.sigtimedwait([signal.SIGINT], 0.6))
open('state', 'w').write(input('save? '))
";
    with_each_make("python3 text", counter, |user| {
        user.sees("waiting a").press("\x03").sees("again: None\r\nwaiting b").press("\x03");
        user.sees("again: None\r\nsave? ").press("yes\n").ends_with(130);
        assert_eq!(user.file("state"), "yes");
    });
}

#[test]
fn a_debugger_interrupts_its_program() {
    if skip::has_program("gdb") {
        with_each_make("gdb -q -nx app", "", |user| {
            user.sees("(gdb) ").press("run\n").sees("serving").press("\x03").sees("SIGINT");
            user.sees("(gdb) ").press("quit\n").sees("(y or n)").press("y\n").ends_with(0);
        });
    }
}

#[test]
fn a_shell_in_a_recipe_has_job_control() {
    with_each_make("PS1='inner> ' bash --norc -i", "", |user| {
        user.sees("inner> ").press("./app\n").sees("serving").press("\x1a").sees("Stopped");
        user.sees("inner> ").press("kill -9 %1; disown -a; exit 0\n").ends_with(0);
    });
}
