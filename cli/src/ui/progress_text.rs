//! Text of the progress output, as pure functions of the state and the time.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::time::{Duration, Instant};

use mesh_protocol::peer::PeerId;

use crate::journal::Journal;
use crate::journal::runs::Run;
use crate::text::{printable, with_file_names};

/// Maximum number of running steps in the block.
pub(super) const STEPS_SHOWN: usize = 8;

pub(super) const BOLD: &str = "\x1b[1m";
pub(super) const RED: &str = "\x1b[1;31m";
const DIM: &str = "\x1b[2m";
const PLAIN: &str = "\x1b[0m";

/// Formats the live block: lines that end in `\n` and are narrower than `width`. The block is empty until
/// there is a call.
///
/// ```text
/// [120/352] 34%  1.9/s  ETA 0:02:01  12 cached
///   12.3s cc src/foo.c
///    0.5s lab: cc src/bar.c
/// ```
pub(super) fn render(
    state: &Journal,
    names: &BTreeMap<PeerId, String>,
    now: Instant,
    width: usize,
    colour: bool,
) -> String {
    let mut block = String::new();
    if state.total() == 0 && state.counts().local == 0 {
        return block;
    }
    let style = if state.counts().failed > 0 { RED } else { BOLD };
    push_line(&mut block, &fraction(state), &status(state, now), width, colour.then_some(style));
    for Run { time, description, peer, .. } in state.runs.running().into_iter().take(STEPS_SHOWN) {
        let name =
            peer.map(|peer| names.get(&peer).map_or_else(|| peer.short(), |name| printable(name)));
        let place = name.map_or_default(|name| format!(" {name}:"));
        push_step(
            &mut block,
            now.saturating_duration_since(time.start),
            (&place, description),
            width,
            colour,
        );
    }
    block
}

/// Formats progress as one line: `mesh: [120/352] 34 %, 2 running, 12 reused, 0 local`.
pub(super) fn line(state: &Journal) -> String {
    let counts = state.counts();
    let mut line = format!("mesh: {} {} %, ", fraction(state), percent(state));
    let _ = write!(line, "{} running, {} reused, ", state.runs.stages().running, counts.reused);
    if counts.failed > 0 {
        let _ = write!(line, "{} failed, ", counts.failed);
    }
    let _ = writeln!(line, "{} local", counts.local);
    line
}

fn fraction(state: &Journal) -> String {
    format!("[{}/{}]", state.counts().thunks, state.total())
}

fn percent(state: &Journal) -> u64 {
    (state.counts().thunks * 100).checked_div(state.total()).unwrap_or(0)
}

fn status(state: &Journal, now: Instant) -> String {
    let counts = state.counts();
    let mut text = format!(" {}%", percent(state));
    if let Some(rate) = rate(state, now) {
        let rest = state.total().saturating_sub(counts.thunks);
        let seconds = (rest as f64 / rate).round() as u64;
        let _ = write!(text, "  {rate:.1}/s  ETA {}", clock(Duration::from_secs(seconds)));
    }
    let _ = write!(text, "  {} cached", counts.reused);
    if counts.failed > 0 {
        let _ = write!(text, "  {} failed", counts.failed);
    }
    if counts.local > counts.probes {
        let _ = write!(text, "  {} not cacheable", counts.local - counts.probes);
    }
    text
}

/// Returns the number of completed runs per second, or `None` before the first.
fn rate(state: &Journal, now: Instant) -> Option<f64> {
    let seconds = now.saturating_duration_since(state.runs.first_start?).as_secs_f64();
    let ended = state.counts().executed + state.counts().failed;
    (ended > 0 && seconds > 0.0).then(|| ended as f64 / seconds)
}

/// Formats a time as `0:02:01`.
fn clock(time: Duration) -> String {
    let seconds = time.as_secs();
    format!("{}:{:02}:{:02}", seconds / 3600, seconds / 60 % 60, seconds % 60)
}

/// Adds the line of a step that has run for `age`. Its description loses directories if it is too long.
pub(super) fn push_step(
    block: &mut String,
    age: Duration,
    (place, description): (&str, &str),
    width: usize,
    colour: bool,
) {
    let age = format!("{:>6.1}s", age.as_secs_f64());
    let room = width.saturating_sub(1 + columns(&age) + columns(place) + 1);
    let rest = format!("{place} {}", with_file_names(description, room));
    push_line(block, &age, &rest, width, colour.then_some(DIM));
}

/// Adds a line with `head`, in an optional style, and `rest`, cut to the width.
pub(super) fn push_line(
    block: &mut String,
    head: &str,
    rest: &str,
    width: usize,
    style: Option<&str>,
) {
    // The last column stays empty, because some terminals wrap when it is written.
    let room = width.saturating_sub(1);
    let shown = cut(head, room);
    match style {
        Some(style) => block.extend([style, shown, PLAIN]),
        None => block.push_str(shown),
    }
    block.push_str(cut(rest, room - columns(shown)));
    block.push('\n');
}

/// Returns the longest prefix that certainly fits.
fn cut(text: &str, room: usize) -> &str {
    let mut used = 0;
    let end = text.char_indices().find(|(_, c)| {
        used += columns_of(*c);
        used > room
    });
    &text[..end.map_or(text.len(), |(at, _)| at)]
}

fn columns(text: &str) -> usize {
    text.chars().map(columns_of).sum()
}

/// Returns the maximum number of columns that a character takes. A line that is cut too short does no harm,
/// but one that wraps breaks the block.
fn columns_of(c: char) -> usize {
    if c.is_ascii() { 1 } else { 2 }
}

#[cfg(test)]
#[path = "progress_text_tests.rs"]
mod tests;
