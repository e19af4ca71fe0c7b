//! Gantt chart: the tasks, transfers and outages of the first hosts over time.

use std::collections::BTreeMap;
use std::ops::Range;

use super::Figure;
use super::axis::Axis;
use super::lanes::{Lanes, assign};
use super::svg::{COLOURS, PAGE, Plot, Symbol};
use super::units::Quantity::{Count, Seconds};
use crate::kernel::SimTime;
use crate::platform::{HostId, OutageKind, Platform};
use crate::plural::counted;
use crate::simulation::{History, Outcome, TaskRecord};
use crate::workload::{Graph, TaskId};

/// Maximum number of tasks in the chart, of some 200 bytes each.
const BARS_MAX: usize = 4_000;
/// Maximum number of rows. More rows would be too thin to see.
const ROWS_MAX: usize = 128;
/// Height of a row and of the whole chart at most, and height that the name of a host needs, in pixels.
const ROW_HEIGHT: f64 = 16.0;
const HEIGHT_MAX: f64 = 640.0;
const NAME_HEIGHT: f64 = 14.0;

/// Periods of a host other than its tasks.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Band {
    Owner,
    Down,
    Receiving,
    Sending,
}

impl Band {
    fn name_and_colour(self) -> (&'static str, &'static str) {
        match self {
            Self::Owner => ("used by its owner", "#dddddd"),
            Self::Down => ("down", "#f6bdb4"),
            Self::Receiving => ("receiving", "#222222"),
            Self::Sending => ("sending", "#8a6fc9"),
        }
    }
}

/// Contents of the rows of one host: one for each core in use, and one for its link.
#[derive(Default)]
struct HostRows {
    /// Tasks with their lanes.
    tasks: Vec<(TaskId, Vec<Range<u32>>)>,
    lanes: usize,
    bands: BTreeMap<Band, Vec<(f64, f64)>>,
}

impl HostRows {
    fn len(&self) -> usize {
        let has_link = self.bands.keys().any(|band| *band >= Band::Receiving);
        self.lanes.max(1) + usize::from(has_link)
    }
}

/// Returns the first hosts on which anything happened, as many as fit, and the number of all such hosts.
fn select(
    records: &[TaskRecord],
    cores_if_done: impl Fn(TaskId) -> u32,
    history: &History,
) -> (Vec<(HostId, HostRows)>, usize) {
    let mut all = BTreeMap::<HostId, HostRows>::new();
    let cores = |at| cores_if_done(TaskId(at as u32)).min(ROWS_MAX as u32);
    assign(records, cores, |at, lanes| {
        let Some(end) = lanes.last().map(|last| last.end as usize) else { return };
        let rows = all.entry(records[at].host).or_default();
        if end <= ROWS_MAX && rows.tasks.len() < BARS_MAX {
            rows.tasks.push((TaskId(at as u32), lanes));
            rows.lanes = rows.lanes.max(end);
        }
    });
    let mut add = |host, band, from: SimTime, to: SimTime| {
        let ranges = all.entry(host).or_default().bands.entry(band).or_default();
        ranges.push((from.seconds(), to.seconds()));
    };
    for transfer in history.transfers.iter().filter(|it| it.finished > it.started) {
        add(transfer.to, Band::Receiving, transfer.started, transfer.finished);
        add(transfer.from, Band::Sending, transfer.started, transfer.finished);
    }
    for outage in &history.outages {
        let band = if outage.kind == OutageKind::HostDown { Band::Down } else { Band::Owner };
        add(outage.host, band, outage.started, outage.finished);
    }
    let (active, mut rows, mut bars) = (all.len(), 0, 0);
    let fitting = all.into_iter().enumerate().take_while(|(at, (_, host))| {
        (rows, bars) = (rows + host.len(), bars + host.tasks.len());
        *at == 0 || (rows <= ROWS_MAX && bars <= BARS_MAX)
    });
    (fitting.map(|(_, host)| host).collect(), active)
}

/// Draws the chart of a simulation that ends at `end_s`.
pub(super) fn figure(platform: &Platform, graph: &Graph, outcome: &Outcome, end_s: f64) -> Figure {
    if graph.is_batch() {
        return of_jobs(platform, graph, outcome, end_s);
    }
    let cores = |task| if outcome.is_done(task) { graph.cores(task) } else { 0 };
    let (hosts, active) = select(&outcome.tasks, cores, &outcome.history);
    let rows = hosts.iter().map(|(_, rows)| rows.len()).sum::<usize>().max(1);
    let height = ROW_HEIGHT.min(HEIGHT_MAX / rows as f64);
    let y = Axis::of_words("", names(platform, &hosts, height));
    let x = Axis::from_zero(("time", Seconds), [end_s].into_iter());
    let mut plot = Plot::new(x, y, (PAGE, height * rows as f64));
    // The first host is at the top.
    let mut top = rows as f64 - 0.5;
    let mut bands = BTreeMap::new();
    let (shown, mut drawn) = (hosts.len(), 0);
    for (host, mut rows) in hosts {
        let bottom = top - rows.len() as f64;
        for (band, ranges) in &mut rows.bands {
            ranges.sort_by(|a, b| a.0.total_cmp(&b.0));
            let y = match band {
                Band::Owner | Band::Down => (bottom + 0.15, top),
                Band::Receiving => (bottom + 0.6, bottom + 0.95),
                Band::Sending => (bottom + 0.25, bottom + 0.6),
            };
            plot.band(ranges, y, band.name_and_colour().1);
            bands.insert(*band, band.name_and_colour());
        }
        for (task, lanes) in &rows.tasks {
            let (record, class) =
                (&outcome.tasks[task.index()], usize::from(graph.task(*task).class));
            let tooltip = format!(
                "{}, {}, {}",
                graph.classes()[class],
                platform.host_name(host),
                describe(graph, *task, record)
            );
            for Range { start, end } in lanes {
                let y = (top - f64::from(*end) + 0.08, top - f64::from(*start) - 0.08);
                plot.bar(
                    seconds(period(record)),
                    y,
                    COLOURS[class.min(COLOURS.len() - 1)],
                    &tooltip,
                );
            }
        }
        (top, drawn) = (bottom, drawn + rows.tasks.len());
    }
    for (n, (class, colour)) in graph.classes().iter().zip(COLOURS).enumerate() {
        let is_shared = n + 1 == COLOURS.len() && graph.classes().len() > COLOURS.len();
        plot.legend(if is_shared { "other classes" } else { class }, Symbol::Box(colour));
    }
    bands.into_values().for_each(|(name, colour)| plot.legend(name, Symbol::Band(colour)));
    let extent = match (outcome.tasks.len(), counted(shown, "host")) {
        (all, hosts) if drawn == all && shown == active => format!("All tasks ({all}) on {hosts}."),
        (all, hosts) => format!("{drawn} of {all} tasks: the first {hosts} of {active}."),
    };
    let caption = format!(
        "The last execution of each task, and completed transfers, under the first seed. {extent}"
    );
    Figure { name: "gantt", title: "Tasks on hosts", caption, svg: plot.finish() }
}

fn period(record: &TaskRecord) -> (SimTime, SimTime) {
    (record.started, record.finished)
}

fn seconds((from, to): (SimTime, SimTime)) -> (f64, f64) {
    (from.seconds(), to.seconds())
}

fn describe(graph: &Graph, task: TaskId, record: &TaskRecord) -> String {
    let (from, to) = seconds(period(record));
    format!(
        "task {} {}: {} from {}",
        task.0,
        graph.name(task),
        Seconds.text(to - from),
        Seconds.text(from)
    )
}

/// Draws batch jobs and outages over the cores of the whole platform, since a job spans hosts.
fn of_jobs(platform: &Platform, graph: &Graph, outcome: &Outcome, end_s: f64) -> Figure {
    let done = outcome.records().filter(|(task, _)| outcome.is_done(*task));
    let jobs = done.map(|(task, record)| (period(record), graph.cores(task), Some(task)));
    let hosts = Vec::from_iter(
        platform.groups.iter().flat_map(|it| std::iter::repeat_n(it.cores, it.count as usize)),
    );
    let outages = outcome.history.outages.iter().filter(|it| it.kind == OutageKind::HostDown);
    let mut all = Vec::from_iter(
        jobs.chain(outages.map(|it| ((it.started, it.finished), hosts[it.host.index()], None))),
    );
    all.sort_by_key(|(period, ..)| period.0);
    let (mut lanes, mut boxes, mut until) = (Lanes::new(), Vec::new(), None);
    for (period, cores, task) in all {
        if boxes.len() >= BARS_MAX {
            until = Some(period.0.seconds());
            break;
        }
        boxes.extend(lanes.occupy(period, cores).into_iter().map(|range| (period, range, task)));
    }
    let x = Axis::from_zero(("time", Seconds), [until.unwrap_or(end_s)].into_iter());
    let y =
        Axis::from_zero(("cores", Count), [hosts.iter().copied().map(f64::from).sum()].into_iter());
    let mut plot = Plot::new(x, y, (PAGE, HEIGHT_MAX / 2.0));
    let (down, pale) = Band::Down.name_and_colour();
    if boxes.iter().any(|(.., task)| task.is_none()) {
        plot.legend(down, Symbol::Band(pale));
    }
    for (period, Range { start, end }, task) in boxes {
        let colour = task.map_or(pale, |task| COLOURS[task.index() % COLOURS.len()]);
        let tooltip = task
            .map_or(down.to_owned(), |task| describe(graph, task, &outcome.tasks[task.index()]));
        plot.bar(seconds(period), (start.into(), end.into()), colour, &tooltip);
    }
    let extent =
        until.map_or("All jobs".to_owned(), |until| format!("The first {}", Seconds.text(until)));
    let caption = format!(
        "{extent} under the first seed. The last execution of each job is drawn on the lowest free cores, whatever its \
         hosts. Colours only distinguish jobs."
    );
    Figure { name: "gantt", title: "Jobs on cores", caption, svg: plot.finish() }
}

/// Returns the label of each row, from the bottom. Names that would overlap are left out.
fn names(platform: &Platform, hosts: &[(HostId, HostRows)], height: f64) -> Vec<String> {
    let (mut names, mut free_from) = (Vec::new(), 0);
    for (host, rows) in hosts {
        let first = names.len();
        names.resize(first + rows.len(), String::new());
        if first >= free_from {
            names[first] = platform.host_name(*host);
            free_from = first + (NAME_HEIGHT / height).ceil() as usize;
        }
    }
    names.resize(names.len().max(1), String::new());
    names.reverse();
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chart_shows_whole_hosts_up_to_its_limits() {
        let size = |records: &[TaskRecord]| {
            let (hosts, _) = select(records, |_| 1, &History::default());
            let sum = |of: fn(&HostRows) -> usize| hosts.iter().map(|(_, rows)| of(rows)).sum();
            [hosts.len(), sum(HostRows::len), sum(|rows| rows.tasks.len())]
        };
        let records = (0..100_000)
            .map(|n| TaskRecord::span(n % 1_000, f64::from(n / 1_000), f64::from(n / 1_000 + 1)));
        assert_eq!(size(&Vec::from_iter(records)), [40, 40, 40 * 100]);
        // A single host may exceed the limits alone.
        assert_eq!(size(&vec![TaskRecord::span(0, 0.0, 1.0); 10_000]), [1, ROWS_MAX, ROWS_MAX]);
    }
}
