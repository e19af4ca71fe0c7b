//! Tests of the console, with a recorded stream instead of a terminal.

use mesh_protocol::name::ThunkName;
use mesh_protocol::sched::force::{Failure, ThunkEvent};

use super::screen::tests::Writes;
use super::*;
use crate::args::WorkArgs;
use crate::journal::script::{BUILD, local_call};

const PLAIN: TerminalMode =
    TerminalMode { verbosity: Verbosity::Normal, live: false, colour: false, stdout: false };

fn console(mode: TerminalMode) -> (BuildConsole, Writes) {
    let writes = Writes::default();
    (
        BuildConsole::with(
            mode,
            Account::open(&WorkArgs::default(), BUILD).unwrap(),
            Box::new(writes.clone()),
        ),
        writes,
    )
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
    console.events().emit(&Event::Planned(name(1), "cc a.c".to_owned()));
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
                    console
                        .events()
                        .emit(&Event::Planned(name(thread * 100 + number), "cc a.c".to_owned()));
                    console
                        .events()
                        .emit(&Event::Graph(ThunkEvent::Reused(name(thread * 100 + number))));
                    console.print(format!("{thread} {number}\n").as_bytes());
                }
            });
        }
    });
    console.events().emit(&local_call("sed", "no model", None));
    let summary = console.account().read(|it| it.counts().clone());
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
    console.events().emit(&Event::Planned(name(1), "cc a.c".to_owned()));
    console.0.draw(now, (80, 24));
    console.0.draw(now, (10, 24));
    console.0.draw(now, (80, 1));
    let up = "\r\x1b[1A\x1b[J";
    let whole = "[0/1] 0%  0 cached\n".to_owned();
    assert_eq!(writes.take(), [whole, format!("{up}[0/1] 0% \n"), up.to_owned()]);
}

#[test]
fn the_block_is_hidden_while_another_program_writes_to_the_terminal() {
    let (console, writes) = console(TerminalMode { live: true, ..PLAIN });
    let draw = || console.0.draw(Instant::now(), (80, 24));
    console.events().emit(&Event::Planned(name(1), "cc a.c".to_owned()));
    draw();
    let block = "[0/1] 0%  0 cached\n";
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
    console.events().emit(&Event::Planned(name(1), "cc a.c".to_owned()));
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

#[test]
fn a_line_of_progress_is_due_every_five_seconds_until_the_end() {
    let (console, writes) = console(PLAIN);
    let began = console.account().read(|it| it.began);
    let is_due = |ms: &u64| {
        console.0.on_event(began + Duration::from_millis(*ms), &Event::Ready(name(1)));
        !writes.take().is_empty()
    };
    assert_eq!(Vec::from_iter((0..20_000).step_by(100).filter(is_due)), [5_000, 10_000, 15_000]);
    console.finish();
    assert!(!is_due(&60_000));
}

#[test]
fn each_reason_for_a_retry_is_printed_once() {
    let (console, writes) = console(PLAIN);
    for number in 0..2 {
        console.events().emit(&Event::Graph(ThunkEvent::Retried(
            name(number),
            Failure::of_machine("it broke"),
        )));
    }
    assert_eq!(writes.take(), ["mesh: retrying a step: it broke\n"]);
}
