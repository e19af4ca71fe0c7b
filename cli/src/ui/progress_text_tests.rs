//! Tests of the progress output, with virtual time.

use mesh_events::Event;
use mesh_protocol::name::ThunkName;
use mesh_protocol::sched::force::{Failure, FailureClass, ThunkEvent};

use super::*;
use crate::journal::script::{BUILD, LAB, thunk};

fn render(state: &Journal, now: Instant, width: usize, colour: bool) -> String {
    super::render(state, &[(LAB, "lab".to_owned())].into(), now, width, colour)
}

fn name(number: u32) -> ThunkName {
    ThunkName::of(&number.to_le_bytes())
}

fn started(number: u32) -> Event {
    let at = (number == 122).then_some(LAB);
    Event::Started(name(number), thunk(), at)
}

fn event(event: ThunkEvent) -> Event {
    Event::Graph(event)
}

/// Returns a build with 352 planned thunks, of which 12 were reused, 108 have run and 2 are running.
fn half_done() -> (Journal, Instant) {
    let begin = Instant::now();
    let mut state = Journal::new(begin, BUILD);
    (0..352).for_each(|number| state.plan(name(number), &format!("cc src/{number}.c")));
    (0..12).for_each(|number| state.reuse(name(number)));
    (12..120).for_each(|number| {
        state.add(begin, &started(number));
        state.add(begin, &Event::Ended(name(number), Err("not of interest".to_owned())));
        state.add(begin, &event(ThunkEvent::Executed(name(number))));
    });
    state.add(begin + Duration::from_millis(44_540), &started(121));
    state.add(begin + Duration::from_millis(56_340), &started(122));
    (state, begin + Duration::from_millis(56_840))
}

#[test]
fn the_block_shows_counts_rate_and_running_steps() {
    let (state, now) = half_done();
    let expected = "\
[120/352] 34%  1.9/s  ETA 0:02:02  12 cached
  12.3s cc src/121.c
   0.5s lab: cc src/122.c
";
    assert_eq!(render(&state, now, 80, false), expected);
    assert_eq!(line(&state), "mesh: [120/352] 34 %, 2 running, 12 reused, 0 local\n");
}

#[test]
fn the_block_is_empty_before_the_first_call() {
    let now = Instant::now();
    let mut state = Journal::new(now, BUILD);
    assert_eq!(render(&state, now, 80, true), "");
    state.plan(name(1), "cc a.c");
    assert_eq!(render(&state, now, 80, false), "[0/1] 0%  0 cached\n");
}

#[test]
fn the_block_shows_the_eight_oldest_steps() {
    let begin = Instant::now();
    let mut state = Journal::new(begin, BUILD);
    (0..20).for_each(|number| {
        state.plan(name(number), &format!("step {number}"));
        state.add(begin + Duration::from_secs(number.into()), &started(number));
    });
    let block = render(&state, begin + Duration::from_secs(100), 80, false);
    let lines: Vec<&str> = block.lines().collect();
    assert_eq!(lines.len(), 9);
    assert_eq!((lines[1], lines[8]), (" 100.0s step 0", "  93.0s step 7"));
}

#[test]
fn lines_are_narrower_than_the_terminal() {
    let begin = Instant::now();
    let mut state = Journal::new(begin, BUILD);
    state.plan(name(1), &"wide 漢字é ".repeat(20));
    state.add(begin, &started(1));
    for width in 0..200 {
        for line in render(&state, begin, width, false).lines() {
            assert!(columns(line) <= width.saturating_sub(1), "{width}: {line}");
        }
    }
    let block = render(&state, begin, 19, false);
    assert_eq!(block, "[0/1] 0%  0 cached\n   0.0s wide 漢字\n");
}

#[test]
fn a_long_path_loses_its_directories_first() {
    let begin = Instant::now();
    let mut state = Journal::new(begin, BUILD);
    state.plan(name(1), &format!("cc {}a.c", "deep/".repeat(20)));
    state.add(begin, &started(1));
    assert!(render(&state, begin, 80, false).ends_with("0.0s cc .../a.c\n"));
    assert!(render(&state, begin, 115, false).ends_with("/deep/a.c\n"));
}

#[test]
fn colour_adds_only_escape_sequences() {
    let (mut state, now) = half_done();
    let strip =
        |text: &str| [BOLD, RED, DIM, PLAIN].iter().fold(text.to_owned(), |t, e| t.replace(e, ""));
    for width in [5, 20, 80] {
        let coloured = render(&state, now, width, true);
        assert_eq!(strip(&coloured), render(&state, now, width, false));
        assert_eq!(coloured.matches('\x1b').count(), 2 * coloured.lines().count());
    }
    let failure = Failure { class: FailureClass::Program, reason: "it broke".into() };
    state.add(now, &event(ThunkEvent::Failed(name(121), failure)));
    let block = render(&state, now, 80, true);
    assert!(block.starts_with("\x1b[1;31m[121/352]\x1b[0m 34%"), "{block:?}");
    assert!(block.contains("  12 cached  1 failed\n"), "{block:?}");
    assert!(line(&state).contains("12 reused, 1 failed, 0 local"), "{}", line(&state));
}

#[test]
fn a_time_has_hours_minutes_and_seconds() {
    assert_eq!(clock(Duration::from_secs(59)), "0:00:59");
    assert_eq!(clock(Duration::from_secs(100 * 3600 + 61)), "100:01:01");
}
