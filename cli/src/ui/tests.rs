//! Tests of the console, with a recorded stream instead of a terminal.

use super::screen::tests::Writes;
use super::*;

const PLAIN: TerminalMode =
    TerminalMode { verbosity: Verbosity::Normal, live: false, colour: false, stdout: false };

fn console(mode: TerminalMode) -> (BuildConsole, Writes) {
    let writes = Writes::default();
    (BuildConsole::with(mode, Box::new(writes.clone())), writes)
}

fn name(number: u32) -> ThunkName {
    ThunkName::of(&number.to_le_bytes())
}

#[test]
fn the_mode_follows_from_verbosity_no_color_and_term() {
    let of = |verbosity, no_color: Option<&str>, term: Option<&str>| {
        let mode = TerminalMode::of(verbosity, no_color.map(OsStr::new), term.map(OsStr::new));
        (mode.live, mode.colour)
    };
    let normal = Verbosity::Normal;
    assert_eq!(of(normal, None, Some("xterm")), (true, true));
    assert_eq!(of(normal, Some(""), Some("xterm")), (true, true));
    assert_eq!(of(normal, Some("0"), Some("xterm")), (true, false));
    assert_eq!(of(normal, None, Some("dumb")), (false, false));
    assert_eq!(of(normal, None, None), (false, false));
    assert_eq!(of(Verbosity::Quiet, None, Some("xterm")), (false, true));
}

#[test]
fn a_quiet_console_prints_only_the_output_of_programs() {
    let (console, writes) = console(TerminalMode { verbosity: Verbosity::Quiet, ..PLAIN });
    console.planned(name(1), "cc a.c");
    console.note("not to be seen");
    console.print(b"a.c:1: error\n");
    console.finish();
    assert_eq!(writes.take(), ["a.c:1: error\n"]);
}

#[test]
fn output_of_several_threads_does_not_mix() {
    let (console, writes) = console(PLAIN);
    std::thread::scope(|scope| {
        for thread in 0..4 {
            let console = console.clone();
            scope.spawn(move || {
                for number in 0..100 {
                    console.planned(name(thread * 100 + number), "cc a.c");
                    console.reused(name(thread * 100 + number));
                    console.print(format!("{thread} {number}\n").as_bytes());
                }
            });
        }
    });
    console.local_call(&["sed".to_owned()], "no model");
    let summary = console.finish();
    assert_eq!((summary.thunks, summary.reused, summary.local), (400, 400, 1));
    assert_eq!(summary.calls.len(), 1);
    let lines = writes.take();
    assert_eq!(lines.len(), 400);
    assert!(lines.iter().all(|line| line.ends_with('\n') && line.matches('\n').count() == 1));
}

#[test]
fn the_block_follows_the_size_of_the_terminal() {
    let (console, writes) = console(TerminalMode { live: true, ..PLAIN });
    let now = Instant::now();
    console.planned(name(1), "cc a.c");
    console.0.draw(now, (80, 24));
    console.0.draw(now, (10, 24));
    console.0.draw(now, (80, 1));
    let up = "\r\x1b[1A\x1b[J";
    let whole = "[0/1] 0%  0 reused  0 local\n".to_owned();
    assert_eq!(writes.take(), [whole, format!("{up}[0/1] 0% \n"), up.to_owned()]);
}

#[test]
fn the_block_is_hidden_while_another_program_writes_to_the_terminal() {
    let (console, writes) = console(TerminalMode { live: true, ..PLAIN });
    let draw = || console.0.draw(Instant::now(), (80, 24));
    console.planned(name(1), "cc a.c");
    draw();
    let block = "[0/1] 0%  0 reused  0 local\n";
    let (one, two) = (console.hide_block(), console.hide_block());
    draw();
    drop(one);
    draw();
    assert_eq!(writes.take(), [block, "\r\x1b[1A\x1b[J"]);
    console.print(b"warning\n");
    drop(two);
    draw();
    assert_eq!(writes.take(), ["warning\n", block]);
}

#[test]
fn dropping_the_last_console_removes_the_block() {
    let (console, writes) = console(TerminalMode { live: true, ..PLAIN });
    console.planned(name(1), "cc a.c");
    console.0.draw(Instant::now(), (80, 24));
    writes.take();
    drop(console.clone());
    assert!(writes.take().is_empty());
    drop(console);
    assert_eq!(writes.take(), ["\r\x1b[1A\x1b[J"]);
}

#[test]
fn the_drawing_thread_ends_with_the_console() {
    let (console, _) = console(TerminalMode { live: true, ..PLAIN });
    console.start_ticker();
    console.finish();
    assert!(console.0.ticker.lock().is_none());
    assert_eq!(Arc::weak_count(&console.0), 0, "the thread has dropped its reference");
}
