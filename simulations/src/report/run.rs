//! Report of one scenario under some seeds.

use super::axis::Axis;
use super::html::Page;
use super::svg::{COLOURS, COLUMN, Plot};
use super::units::Quantity::{Count, Seconds, Share};
use super::units::precise;
use super::{Figure, answer, gantt};
use crate::config::Document;
use crate::experiment::{Scenario, mean_interval};
use crate::plural::counted;
use crate::simulation::{Outcome, Summary, TaskRecord};
use crate::workload::Graph;

/// Width of a figure and height of its drawing area.
const SIZE: (f64, f64) = (COLUMN, 190.0);
/// Maximum number of points of a curve, given the pixels of a screen.
const POINTS_MAX: usize = 600;
/// Number of parts of a simulation over which means are computed.
const PARTS: usize = 240;

/// Contents of a report.
#[derive(Clone, Copy, Debug)]
pub struct RunReport<'a> {
    /// Scenario as it was written.
    pub document: &'a Document,
    /// Validated scenario.
    pub scenario: &'a Scenario,
    /// Metrics of every seed.
    pub runs: &'a [(u64, Summary)],
    /// Tasks of the first seed.
    pub graph: &'a Graph,
    /// Simulation of the first seed.
    pub outcome: &'a Outcome,
}

impl RunReport<'_> {
    /// Returns the report with [its figures](Self::figures), as one self-contained HTML page.
    pub fn html_with(&self, figures: &[Figure]) -> String {
        let mut page = Page::new(&self.scenario.title, &answer(self.scenario, self.runs));
        if let Some(cutoff) = &self.outcome.cutoff {
            page.note(&format!("Under the first seed, {cutoff}."));
        }
        for warning in self.scenario.warnings.iter().chain(&self.outcome.warnings) {
            page.note(&format!("Warning: {warning}."));
        }
        figures.iter().for_each(|figure| page.figure(figure));
        self.numbers(&mut page);
        page.scenario(&self.scenario.about, self.document);
        page.finish()
    }

    /// Returns the figures of the page.
    pub fn figures(&self) -> Vec<Figure> {
        let first = self.graph.jobs().first().map_or(0.0, |job| job.arrival.seconds());
        let end_s = first + self.outcome.summary.makespan_s;
        let gantt = gantt::figure(&self.scenario.platform, self.graph, self.outcome, end_s);
        let seeds = (self.runs.len() > 1).then(|| self.makespans());
        [gantt, self.cores(end_s), self.completion(end_s)].into_iter().chain(seeds).collect()
    }

    fn numbers(&self, page: &mut Page) {
        page.heading("Numbers");
        let seeds = self.runs.len();
        page.note(&format!(
            "Means over {} with half the width of their 95 % intervals. One seed, or a scenario \
             without random numbers, has no interval.",
            counted(seeds, "seed")
        ));
        let columns: Vec<_> = self.runs.iter().map(|(_, summary)| summary.columns()).collect();
        let names = columns.first().into_iter().flatten().enumerate();
        let rows = names.map(|(at, (name, _))| {
            let values: Vec<f64> = columns.iter().map(|row| row[at].1).collect();
            let interval = mean_interval(&values);
            vec![(*name).to_owned(), precise(interval.mean), precise(interval.half_width)]
        });
        page.table(&["", "mean", "± 95 %"], &rows.collect::<Vec<_>>());
    }

    fn makespans(&self) -> Figure {
        let values: Vec<f64> = self.runs.iter().map(|(_, run)| run.makespan_s).collect();
        let x = Axis::around(("makespan", Seconds), values.iter().copied());
        Figure {
            name: "seeds",
            title: "Makespan over the seeds",
            caption: "The share of the seeds whose makespan is at most this long.".to_owned(),
            svg: distribution(values, self.runs.len(), x, "seeds"),
        }
    }

    fn completion(&self, end_s: f64) -> Figure {
        let done = self.outcome.records().filter(|(task, _)| self.outcome.is_done(*task));
        let ends = done.map(|(_, record)| record.received.seconds()).collect();
        let x = Axis::from_zero(("time", Seconds), [end_s].into_iter());
        Figure {
            name: "completion",
            title: "Completion",
            caption: "The share of the tasks whose receipts have arrived, under the first seed."
                .to_owned(),
            svg: distribution(ends, self.outcome.tasks.len(), x, "tasks done"),
        }
    }

    fn cores(&self, end_s: f64) -> Figure {
        let tasks = self.outcome.records().map(|(task, record)| (record, self.graph.cores(task)));
        let points = busy_cores(tasks, end_s);
        let x = Axis::from_zero(("time", Seconds), [end_s].into_iter());
        let y = Axis::from_zero(("cores in use", Count), points.iter().map(|(_, busy)| *busy));
        let mut plot = Plot::new(x, y.with_margin(), SIZE);
        plot.area(&points, COLOURS[0]);
        let caption = format!(
            "The last execution of each task under the first seed, averaged over short periods. The platform has {}.",
            counted(self.scenario.platform.cores(), "core")
        );
        Figure { name: "cores", title: "Cores in use", caption, svg: plot.finish() }
    }
}

/// Plots the number of values that do not exceed each value, as a share of `all`.
fn distribution(mut values: Vec<f64>, all: usize, x: Axis, y: &str) -> String {
    values.sort_unstable_by(f64::total_cmp);
    let len = values.len();
    let mut plot = Plot::new(x, Axis::from_zero((y, Share), std::iter::once(1.0)), SIZE);
    let step = len.div_ceil(POINTS_MAX).max(1);
    let shares = (0..len).filter(|at| at % step == 0 || at + 1 == len);
    let points = shares.flat_map(|at| {
        let share = |n: usize| n as f64 / all as f64;
        [(values[at], share(at)), (values[at], share(at + 1))]
    });
    plot.line(points, 0);
    plot.finish()
}

/// Returns the mean number of cores in use over parts of the simulation, as steps.
fn busy_cores<'a>(tasks: impl Iterator<Item = (&'a TaskRecord, u32)>, end: f64) -> Vec<(f64, f64)> {
    let part = end / PARTS as f64;
    if part <= 0.0 {
        return Vec::new();
    }
    // Whole parts are summed by differences, so that the cost of a task does not depend on its
    // length.
    let (mut edges, mut steps) = (vec![0.0; PARTS + 1], vec![0.0; PARTS + 1]);
    for (record, cores) in tasks {
        let cores = f64::from(cores);
        let (from, to) = (record.started.seconds(), record.finished.seconds());
        if to <= from {
            continue;
        }
        let [first, last] = [from, to].map(|time| ((time / part) as usize).min(PARTS - 1));
        if first == last {
            edges[first] += cores * (to - from) / part;
            continue;
        }
        edges[first] += cores * ((first + 1) as f64 - from / part);
        edges[last] += cores * (to / part - last as f64);
        steps[first + 1] += cores;
        steps[last] -= cores;
    }
    let mut whole = 0.0;
    let points = edges.iter().zip(&steps).take(PARTS).enumerate().flat_map(|(at, (edge, step))| {
        whole += step;
        let busy: f64 = whole + edge;
        [(at as f64 * part, busy), ((at + 1) as f64 * part, busy)]
    });
    points.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn busy_cores_add_up_to_the_work() {
        let record = TaskRecord::span;
        let records = [record(0, 0.0, 10.0), record(1, 0.1, 0.11), record(1, 3.0, 9.99)];
        let points = busy_cores(records.iter().zip([1, 1, 4]), 10.0);
        let area: f64 = points.chunks(2).map(|step| (step[1].0 - step[0].0) * step[0].1).sum();
        assert!((area - (10.0 + 0.01 + 4.0 * 6.99)).abs() < 1e-6, "{area}");
        assert_eq!(points[0].1, 1.0);
        assert!((points[PARTS].1 - 5.0).abs() < 1e-9, "both from 3 to 10 s");
    }
}
