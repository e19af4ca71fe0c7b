//! The screen of `mesh top`: a function of a snapshot, a size and a scroll position.
//!
//! ```text
//! desk  3 members  6 of 12 slots busy  37 waiting  1.2 MiB/s
//! A desk: 5 cores, 37 waiting   B lab: 1 core
//! MEMBER  SLOTS                            BUSY QUEUE       IN/s      OUT/s
//! desk    AA                                2/2    37    1.2 MiB
//! attic   paused by its owner
//! lab     AAAB······                       4/10                     1.2 MiB
//! ```

use std::cmp::Reverse;

use mesh_node::activity::{MemberRow, Pool, StepRow};
use mesh_protocol::sched::lease::WaitReason;
use ratatui::buffer::Buffer;
use ratatui::layout::{Constraint, Layout, Rect};
use ratatui::style::{Color, Style, Stylize};
use ratatui::text::{Line, Span};
use ratatui::widgets::{Paragraph, Row, Table, Widget};

use crate::text::{counted, one_line, saving_text, size, with_file_names};
use crate::views::timeline::{Build, Totals};

/// Colours of requesters. Their letters tell them apart without colours, and beyond these.
const COLOURS: [Color; 6] =
    [Color::Cyan, Color::Yellow, Color::Green, Color::Magenta, Color::Blue, Color::Red];

/// Width of the output that goes to no terminal.
const PLAIN_COLUMNS: u16 = 80;

/// Maximum width of the column of names.
const NAME_COLUMNS: usize = 20;

/// Widths of the columns after the slots.
const NUMBER_COLUMNS: [u16; 4] = [7, 6, 10, 10];

/// Number of lines besides those of members and steps: totals, requesters, two headings, a gap, and the keys.
const FIXED_LINES: usize = 6;

/// Position in the list of members.
#[derive(Default)]
pub(super) struct View {
    first: usize,
    /// Number of members on the last screen.
    shown: usize,
    /// A line for each of the latest builds.
    builds: Vec<String>,
}

impl View {
    pub(super) fn show_builds(&mut self, builds: &[Build]) {
        self.builds = builds.iter().map(build_line).collect();
    }

    pub(super) fn scroll(&mut self, lines: isize) {
        self.first = self.first.saturating_add_signed(lines);
    }

    pub(super) fn page(&self) -> isize {
        self.shown.cast_signed()
    }

    /// Draws a snapshot, or the reason why there is none.
    pub(super) fn draw(&mut self, pool: &Result<Pool, String>, area: Rect, buffer: &mut Buffer) {
        let [body, footer] =
            Layout::vertical([Constraint::Fill(1), Constraint::Length(1)]).areas(area);
        let mut keys = "q quit".to_owned();
        match pool {
            Ok(pool) => {
                self.draw_pool(pool, body, buffer);
                if self.shown < pool.members.len() {
                    let (first, all) = (self.first, pool.members.len() + pool.omitted_members);
                    keys +=
                        &format!("   ↑↓ members {} to {} of {all}", first + 1, first + self.shown);
                }
            }
            Err(reason) => Line::from(one_line(reason)).render(body, buffer),
        }
        Line::from(keys).dim().render(footer, buffer);
    }

    fn draw_pool(&mut self, pool: &Pool, area: Rect, buffer: &mut Buffer) {
        let warnings =
            pool.warnings.iter().map(|it| Line::from(format!("warning: {}", one_line(it))).red());
        let steps = Vec::from_iter(warnings.chain(step_lines(pool, area.width.into())));
        let room = (usize::from(area.height) + 1).saturating_sub(FIXED_LINES);
        self.shown = pool.members.len().min(room - steps.len().min(room * 2 / 5));
        self.first = self.first.min(pool.members.len() - self.shown);
        let mut members = Vec::from_iter(&pool.members);
        if self.shown < members.len() {
            // The first screen has this machine, and those that have work.
            members[1..].sort_by_key(|it| it.busy.is_empty() && it.waiting == 0);
        }
        let heights =
            [Constraint::Length(2), Constraint::Length(self.shown as u16 + 2), Constraint::Fill(1)];
        let [head, table, list] = Layout::vertical(heights).areas(area);
        Paragraph::new(vec![totals(pool), requesters(pool)]).render(head, buffer);
        draw_members(&members, self.first..self.first + self.shown, table, buffer);
        let builds = Vec::from_iter(self.builds.iter().map(|it| Line::from(it.as_str())));
        let heading = if steps.is_empty() { "No steps of this machine, or on it" } else { "STEPS" };
        Paragraph::new([vec![heading.bold().into()], steps, builds].concat()).render(list, buffer);
    }
}

/// Returns a snapshot as plain text, with all members and steps.
pub(super) fn plain(pool: &Pool, builds: &[Build]) -> String {
    let mut view = View::default();
    view.show_builds(builds);
    let lines = pool.members.len()
        + pool.steps.len()
        + pool.warnings.len()
        + view.builds.len()
        + FIXED_LINES;
    let area = Rect::new(0, 0, PLAIN_COLUMNS, u16::try_from(lines).unwrap_or(u16::MAX));
    let mut buffer = Buffer::empty(area);
    view.draw_pool(pool, area, &mut buffer);
    text_of(&buffer)
}

/// Formats a build: `succeeded: 7 cached, 8 here, 32 on others, saved 12s: mesh make`.
fn build_line(Build { state, start, totals, .. }: &Build) -> String {
    let Totals { run, elsewhere, reused, saved_ms, saved_is_lower_bound, .. } =
        totals.unwrap_or_default();
    let bound = if saved_is_lower_bound { " or more" } else { "" };
    let saved = saved_ms.map_or_default(|it| format!(", saved {}{bound}", saving_text(it)));
    format!(
        "{state}: {reused} cached, {} here, {elsewhere} on others{saved}: {}",
        run.saturating_sub(elsewhere),
        one_line(&start.command)
    )
}

fn text_of(buffer: &Buffer) -> String {
    let line = |cells: &[ratatui::buffer::Cell]| {
        let (mut text, mut column) = (String::new(), 0);
        while let Some(cell) = cells.get(column) {
            text.push_str(cell.symbol());
            // A wide character covers the next cell.
            column += Span::raw(cell.symbol()).width().max(1);
        }
        text.trim_end().to_owned()
    };
    let lines =
        Vec::from_iter(buffer.content.chunks(usize::from(buffer.area.width).max(1)).map(line));
    lines.join("\n").trim_end().to_owned()
}

fn totals(pool: &Pool) -> Line<'static> {
    let sum = |of: fn(&MemberRow) -> u64| pool.members.iter().map(of).fold(0, u64::saturating_add);
    let away = match sum(|it| u64::from(it.state == "away")) {
        0 => String::new(),
        away => format!(" ({away} away)"),
    };
    let fetching = match fetching(pool) {
        0 => String::new(),
        slots => format!(", {slots} fetching inputs"),
    };
    Line::from(format!(
        "{}{away}   {} of {} busy{fetching}   {} waiting   {}/s",
        counted(pool.members.len() + pool.omitted_members, "member"),
        sum(busy),
        counted(sum(|it| it.slots.into()), "slot"),
        sum(|it| it.waiting),
        size(sum(|it| it.received_per_s)),
    ))
    .bold()
}

/// Returns the number of slots that run nothing, and have a step that has not started.
fn fetching(pool: &Pool) -> u64 {
    let of = |member: &MemberRow| {
        let is_there =
            |it: &&StepRow| it.stage == "leased" && it.member.as_ref() == Some(&member.name);
        let free = u64::from(member.slots).saturating_sub(busy(member));
        free.min(pool.steps.iter().filter(is_there).count() as u64)
    };
    pool.members.iter().filter(|it| it.reason.is_none()).map(of).sum()
}

fn busy(member: &MemberRow) -> u64 {
    member.busy.iter().map(|(_, cores)| u64::from(*cores)).sum()
}

fn requesters(pool: &Pool) -> Line<'static> {
    let mut all = Vec::from_iter(&pool.requesters);
    all.sort_by_key(|it| (it.mark > 0, Reverse(it.cores)));
    let spans = all.into_iter().flat_map(|it| {
        [
            mark(it.mark, 1),
            format!(" {}: {}   ", one_line(&it.name), counted(it.cores, "core")).into(),
        ]
    });
    spans.collect()
}

/// Returns the letter of a requester, repeated, on its colour.
fn mark(mark: usize, times: usize) -> Span<'static> {
    let letter = char::from(b'A' + (mark % 26) as u8).to_string();
    Span::styled(
        letter.repeat(times),
        Style::new().fg(Color::Black).bg(COLOURS[mark % COLOURS.len()]),
    )
}

fn draw_members(
    all: &[&MemberRow],
    shown: std::ops::Range<usize>,
    area: Rect,
    buffer: &mut Buffer,
) {
    let widest = all.iter().map(|it| Span::raw(&it.name).width()).max().unwrap_or(0);
    let name = widest.clamp("MEMBER".len(), NAME_COLUMNS) as u16;
    let numbers: u16 = NUMBER_COLUMNS.iter().map(|width| width + 1).sum();
    let bar = area.width.saturating_sub(name + 1 + numbers);
    let widths = [name, bar].into_iter().chain(NUMBER_COLUMNS).map(Constraint::Length);
    let row = |[name, slots]: [Line<'static>; 2], numbers: [String; 4]| {
        Row::new([name, slots].into_iter().chain(numbers.map(|it| Line::from(it).right_aligned())))
    };
    let unless_zero = |number: u64, text: String| if number == 0 { String::new() } else { text };
    let rows = all[shown].iter().map(|it| {
        let numbers = [
            unless_zero(it.slots.into(), format!("{}/{}", busy(it), it.slots)),
            unless_zero(it.waiting, it.waiting.to_string()),
            unless_zero(it.received_per_s, size(it.received_per_s)),
            unless_zero(it.sent_per_s, size(it.sent_per_s)),
        ];
        row([one_line(&it.name).into(), slots(it, bar.into())], numbers)
    });
    let header = row(
        ["MEMBER".into(), "SLOTS".into()],
        ["BUSY", "QUEUE", "IN/s", "OUT/s"].map(str::to_owned),
    );
    Widget::render(Table::new(rows, widths).header(header.bold()), area, buffer);
}

/// Returns a cell for each slot, or fewer in proportion if they do not fit, and then the state of the member.
fn slots(member: &MemberRow, width: u64) -> Line<'static> {
    let slots = u64::from(member.slots);
    let cells = slots.min(width);
    let (mut line, mut cores, mut drawn) = (Line::default(), 0, 0);
    for (requester, busy) in &member.busy {
        cores = slots.min(cores + u64::from(*busy));
        let until = (cores * cells).div_ceil(slots.max(1));
        line.push_span(mark(*requester, (until - drawn) as usize));
        drawn = until;
    }
    line.push_span("·".repeat((cells - drawn) as usize).dim());
    let state = match (&member.reason, member.state.as_str()) {
        (Some(reason), _) => one_line(reason),
        (None, "away") => "away".to_owned(),
        (None, _) if slots == 0 && member.role == "volunteer" => {
            "volunteer without work".to_owned()
        }
        (None, "unknown") => "no report".to_owned(),
        (None, _) if slots == 0 => "offers no slots".to_owned(),
        (None, _) => return line,
    };
    line.push_span(format!("{}{state}", if cells > 0 { " " } else { "" }).dim());
    line
}

/// Returns a line for each reason why steps wait, and then one for each step that has a lease.
fn step_lines(pool: &Pool, width: usize) -> Vec<Line<'static>> {
    let line = |step: &StepRow, text: String| {
        let text = format!(" {:>4}s {}", step.age_s, one_line(&text));
        Line::from(vec![mark(step.mark, 1), with_file_names(&text, width.saturating_sub(1)).into()])
    };
    let (mut waiting, mut leased): (Vec<_>, Vec<_>) =
        pool.steps.iter().partition(|it| it.stage == "waits");
    waiting.sort_by_key(|it| (&it.reason, Reverse(it.age_s)));
    let reasons = waiting.chunk_by(|a, b| a.reason == b.reason).map(|same| {
        let (reason, others) = (same[0].reason.as_deref().unwrap_or_default(), same.len() > 1);
        let is_fetching = reason == WaitReason::Busy.to_string() && fetching(pool) > 0;
        let reason = if is_fetching { "slots are busy or fetching inputs" } else { reason };
        line(
            same[0],
            format!(
                "waits, {reason}: {}{}",
                same[0].text,
                if others { ", and others" } else { "" }
            ),
        )
    });
    leased.sort_by_key(|it| (it.stage != "runs", Reverse(it.age_s)));
    let leased = leased.into_iter().map(|step| {
        let member = step.member.as_deref().unwrap_or_default();
        let reason = step.reason.as_ref().map_or_default(|it| format!(" ({it})"));
        line(step, format!("{member:.NAME_COLUMNS$}: {}{reason}", step.text))
    });
    reasons.chain(leased).collect()
}

#[cfg(test)]
mod tests {
    use mesh_node::activity::RequesterRow;
    use serde_json::json;

    use super::*;

    fn pool(further_members: usize) -> Pool {
        let members = json!([
            {"name": "desk", "state": "working", "slots": 2, "busy": [[0, 2]], "waiting": 37, "received_per_s": 1_300_000},
            {"name": "屋根裏\u{1b}[2J", "state": "resting", "reason": "paused by its owner"},
            {"name": "lab", "state": "working", "slots": 128, "busy": [[0, 64], [1, 32]], "sent_per_s": 900},
            {"name": "old", "state": "away"},
        ]);
        let steps = json!([
            {"text": "cc a.c", "stage": "runs", "member": "lab", "age_s": 12},
            {"text": "cc b.c", "stage": "waits", "reason": "all slots that fit are busy", "age_s": 3},
            {"text": "cc c.c", "stage": "waits", "reason": "all slots that fit are busy", "age_s": 4},
        ]);
        let mut pool: Pool =
            serde_json::from_value(json!({"members": members, "steps": steps})).unwrap();
        let requester = |mark, name: &str, cores| RequesterRow {
            mark,
            name: name.to_owned(),
            cores,
            waiting: 0,
        };
        pool.requesters = vec![requester(0, "desk", 66), requester(1, "lab", 32)];
        let huge = MemberRow {
            slots: u32::MAX,
            busy: vec![(40, u32::MAX), (2, 7)],
            ..MemberRow::default()
        };
        pool.members.extend(std::iter::repeat_n(huge, further_members));
        pool
    }

    #[test]
    fn the_pool_fits_into_80_columns() {
        let expected = "\
4 members (1 away)   98 of 130 slots busy   37 waiting   1.2 MiB/s
A desk: 66 cores   B lab: 32 cores
MEMBER     SLOTS                               BUSY  QUEUE       IN/s      OUT/s
desk       AA                                   2/2     37    1.2 MiB
屋根裏 [2J paused by its owner
lab        AAAAAAAAAAAAAAAABBBBBBBB········  96/128                        900 B
old        away

STEPS
A    4s waits, all slots that fit are busy: cc c.c, and others
A   12s lab: cc a.c";
        assert_eq!(plain(&pool(0), &[]), expected);
    }

    #[test]
    fn slots_that_fetch_inputs_are_counted_and_long_paths_keep_their_names() {
        let mut pool = pool(0);
        pool.steps[0].stage = "leased".to_owned();
        pool.steps[0].text = format!("c++ {}/strtod.cc", "/deep".repeat(20));
        let text = plain(&pool, &[]);
        for part in ["busy, 1 fetching inputs", "busy or fetching inputs", "lab: c++ .../strtod.cc"]
        {
            assert!(text.contains(part), "{text}");
        }
    }

    #[test]
    fn any_size_and_position_can_be_drawn() {
        let (pool, mut view) = (Ok(pool(200)), View::default());
        for (width, height, lines) in
            [(0, 0, 0), (1, 1, 5), (20, 5, -9), (300, 300, 1), (80, 24, isize::MAX)]
        {
            let area = Rect::new(0, 0, width, height);
            let mut buffer = Buffer::empty(area);
            view.scroll(lines);
            view.draw(&pool, area, &mut buffer);
            assert!(
                width != 80 || text_of(&buffer).ends_with("members 189 to 204 of 204"),
                "{}",
                text_of(&buffer)
            );
        }
    }
}
