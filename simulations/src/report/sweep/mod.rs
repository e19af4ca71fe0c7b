//! Report of a sweep: metrics over settings.

mod plots;

use super::Figure;
use super::html::Page;
use super::units::Quantity;
use crate::config::Document;
use crate::experiment::{Interval, Scenario, mean_interval};
use crate::plural::counted;

/// Maximum number of rows in the table.
const ROWS_MAX: usize = 1_000;

/// Column of `summary.csv` that the report shows.
struct Metric {
    column: &'static str,
    /// Name of its figure.
    name: &'static str,
    label: &'static str,
    quantity: Quantity,
}

const fn metric(
    column: &'static str,
    name: &'static str,
    label: &'static str,
    quantity: Quantity,
) -> Metric {
    Metric { column, name, label, quantity }
}

/// Metrics of a stream of jobs, whose makespan says little more than the last arrival.
const OF_JOBS: [Metric; 3] = [
    metric("slowdown_mean", "slowdown", "mean slowdown", Quantity::Plain),
    metric("bounded_slowdown_mean", "bounded-slowdown", "mean bounded slowdown", Quantity::Plain),
    metric("wait_mean_s", "wait", "mean wait", Quantity::Seconds),
];
const METRICS: [Metric; 8] = [
    metric("makespan_s", "makespan", "makespan", Quantity::Seconds),
    metric("ratio", "ratio", "makespan over lower bound", Quantity::Plain),
    metric("utilisation", "utilisation", "utilisation", Quantity::Share),
    metric("wasted_core_s", "wasted", "wasted core time", Quantity::Seconds),
    metric("bytes_moved", "bytes", "data moved", Quantity::Bytes),
    metric("messages", "messages", "messages", Quantity::Count),
    metric("replicated", "replicated", "replicated results", Quantity::Count),
    metric("false_results", "false-results", "false results", Quantity::Count),
];

impl Metric {
    fn text(&self, interval: &Interval) -> String {
        self.quantity.with_interval(interval.mean, interval.half_width)
    }
}

/// Table that a sweep wrote.
#[derive(Debug)]
pub struct SweepReport {
    axes: Vec<String>,
    /// Names of the other columns, beginning with the seed.
    columns: Vec<String>,
    cells: Vec<Cell>,
}

/// Combination of settings, with the values of each column under all seeds.
#[derive(Debug)]
struct Cell {
    values: Vec<String>,
    columns: Vec<Vec<f64>>,
}

impl SweepReport {
    /// Reads `summary.csv`, whose first columns are `axes` settings and the seed.
    pub fn read(table: impl std::io::Read, axes: usize) -> csv::Result<Self> {
        let mut reader = csv::Reader::from_reader(table);
        let mut head: Vec<String> = reader.headers()?.iter().map(str::to_owned).collect();
        let columns = head.split_off(axes.min(head.len()));
        let mut cells: Vec<Cell> = Vec::new();
        for row in reader.records() {
            let row = row?;
            let values: Vec<String> = row.iter().take(axes).map(str::to_owned).collect();
            if cells.last().is_none_or(|cell| cell.values != values) {
                cells.push(Cell { values, columns: vec![Vec::new(); columns.len()] });
            }
            let numbers = row.iter().skip(axes).map(|text| text.parse().unwrap_or(f64::NAN));
            let columns = cells.last_mut().into_iter().flat_map(|cell| &mut cell.columns);
            columns.zip(numbers).for_each(|(column, number)| column.push(number));
        }
        Ok(Self { axes: head, columns, cells })
    }

    /// Returns the report with [its figures](Self::figures), as one self-contained HTML page.
    pub fn html_with(
        &self,
        document: &Document,
        scenario: &Scenario,
        figures: &[Figure],
    ) -> String {
        let mut page = Page::new(&scenario.title, &self.answer(scenario));
        let seeds = self.cells.iter().map(|cell| self.values(cell, "seed").len()).max();
        page.note(&format!(
            "{}, {} each.",
            counted(self.cells.len(), "combination"),
            counted(seeds.unwrap_or(0), "seed")
        ));
        for cell in self.cells.iter().filter(|cell| self.is_cut(cell)).take(ROWS_MAX) {
            page.note(&format!(
                "{} reached the horizon: its metrics end there, and the figures omit it.",
                self.name(cell, scenario)
            ));
        }
        figures.iter().for_each(|figure| page.figure(figure));
        self.table(&mut page, scenario);
        page.scenario(&scenario.about, document);
        page.finish()
    }

    /// Returns a figure for each of the main metrics that is not always zero.
    pub fn figures(&self, scenario: &Scenario) -> Vec<Figure> {
        self.metrics(scenario).filter_map(|metric| self.figure(scenario, metric)).collect()
    }

    /// Names the best combination, and compares it with the next one and with the worst one.
    pub fn answer(&self, scenario: &Scenario) -> String {
        let metric = if scenario.workload.has_many_jobs() { &OF_JOBS[0] } else { &METRICS[0] };
        let mean = |cell: &Cell| self.interval(cell, metric).mean;
        let mut ranked = Vec::from_iter(self.cells.iter().filter(|cell| !self.is_cut(cell)));
        ranked.sort_by(|a, b| mean(a).total_cmp(&mean(b)));
        let [best, others @ ..] = ranked.as_slice() else {
            return "No combination has run to its end.".to_owned();
        };
        let text = |cell: &Cell| metric.text(&self.interval(cell, metric));
        let mut answer = format!(
            "The lowest {} is {}, with {}.",
            metric.label,
            text(best),
            self.name(best, scenario)
        );
        if let Some(next) = others.first() {
            let (name, significance) =
                (self.name(next, scenario), self.significance(metric, best, next));
            answer += &format!(" Next is {name} with {}{significance}.", text(next));
        }
        if let [_, .., worst] = others {
            answer +=
                &format!(" The highest is {}, with {}.", text(worst), self.name(worst, scenario));
        }
        if ranked.len() < self.cells.len() {
            let cut = counted(self.cells.len() - ranked.len(), "combination");
            answer += &format!(" This omits {cut} that reached the horizon.");
        }
        answer
    }

    /// Says if the seeds show a difference between two cells. Equal seeds are compared in pairs.
    fn significance(&self, metric: &Metric, best: &Cell, next: &Cell) -> &'static str {
        let pairs = self.values(next, metric.column).iter().zip(self.values(best, metric.column));
        let differences = Vec::from_iter(pairs.map(|(next, best)| next - best));
        let Interval { mean, half_width, .. } = mean_interval(&differences);
        if self.values(best, "seed") != self.values(next, "seed") {
            ""
        } else if differences.iter().all(|difference| *difference == 0.0) {
            ", the same"
        } else if half_width.is_infinite() {
            "; one seed cannot show if the difference is chance"
        } else if mean > half_width {
            ", a significant difference (95 %)"
        } else {
            "; the difference may be chance"
        }
    }

    fn metrics(&self, scenario: &Scenario) -> impl Iterator<Item = &'static Metric> {
        let of_jobs: &[Metric] = if scenario.workload.has_many_jobs() { &OF_JOBS } else { &[] };
        of_jobs.iter().chain(&METRICS).filter(|metric| {
            self.cells.iter().flat_map(|cell| self.values(cell, metric.column)).any(|it| *it != 0.0)
        })
    }

    fn values<'a>(&self, cell: &'a Cell, column: &str) -> &'a [f64] {
        self.columns.iter().position(|name| name == column).map_or(&[], |at| &cell.columns[at])
    }

    fn interval(&self, cell: &Cell, metric: &Metric) -> Interval {
        mean_interval(self.values(cell, metric.column))
    }

    fn is_cut(&self, cell: &Cell) -> bool {
        self.values(cell, "unfinished_jobs").iter().any(|jobs| *jobs > 0.0)
    }

    fn name(&self, cell: &Cell, scenario: &Scenario) -> String {
        let settings = self.axes.iter().zip(&cell.values);
        Vec::from_iter(settings.map(|(key, value)| setting(key, value, scenario))).join(", ")
    }

    fn table(&self, page: &mut Page, scenario: &Scenario) {
        page.heading("Numbers");
        let metrics = Vec::from_iter(self.metrics(scenario));
        let head = self.axes.iter().map(String::as_str).chain(metrics.iter().map(|it| it.label));
        let rows = self.cells.iter().take(ROWS_MAX).map(|cell| {
            let numbers = metrics.iter().map(|metric| metric.text(&self.interval(cell, metric)));
            cell.values.iter().cloned().chain(numbers).collect()
        });
        page.table(&Vec::from_iter(head), &Vec::from_iter(rows));
        if self.cells.len() > ROWS_MAX {
            page.note(&format!("The first {ROWS_MAX} rows; summary.csv contains all rows."));
        }
    }
}

/// Returns a key in words: `platform.hosts.1.count` becomes `worker hosts`.
fn label(key: &str, scenario: &Scenario) -> String {
    let group = |number: &str| scenario.platform.groups.get(number.parse::<usize>().ok()?);
    match Vec::from_iter(key.split('.')).as_slice() {
        ["policy", "name"] => "policy".to_owned(),
        ["platform", "control"] => "latency of messages".to_owned(),
        ["platform", "hosts", number, rest @ ..] if let Some(group) = group(number) => {
            format!(
                "{} {}",
                group.name,
                if rest == ["count"] { "hosts".to_owned() } else { rest.join(" ") }
            )
        }
        ["platform" | "workload" | "policy", rest @ ..] if !rest.is_empty() => rest.join(" "),
        whole => whole.join(" "),
    }
}

fn setting(key: &str, value: &str, scenario: &Scenario) -> String {
    format!("{} = {value}", label(key, scenario))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(table: &str, axes: usize) -> (SweepReport, Document, Scenario) {
        let text = "title = 't & u'\n[platform]\n[[platform.hosts]]\nname = 'a'\n[workload]\n\
            kind = 'bag'\ntasks = 1\nwork = 1\n[policy]\nname = 'fifo'\n";
        let document = Document::parse(text, "a", std::path::Path::new("")).unwrap();
        let scenario = Scenario::read(&document).unwrap();
        (SweepReport::read(table.as_bytes(), axes).unwrap(), document, scenario)
    }

    #[test]
    fn a_plot_has_one_curve_per_policy_over_the_number_of_hosts() {
        let table = "policy.name,platform.hosts.0.count,seed,makespan_s,messages\n\
            fifo,1,1,10,0\nfifo,1,2,12,0\nfifo,64,1,3,0\nfifo,64,2,3,0\n\
            l<ifo>,1,1,10,0\nl<ifo>,1,2,10,0\nl<ifo>,64,1,4,0\nl<ifo>,64,2,4,0\n";
        let (report, document, scenario) = report(table, 2);
        assert_eq!(
            report.answer(&scenario),
            "The lowest makespan is 3 s, with policy = fifo, a hosts = 64. Next is policy = l<ifo>, a hosts = 64 \
             with 4 s, a significant difference (95 %). The highest is 11.0 ± 12.7 s, with policy = fifo, a hosts = 1."
        );
        let page = report.html_with(&document, &scenario, &report.figures(&scenario));
        assert!(page.contains("<title>t &amp; u</title>"));
        assert!(page.contains("<td>11.0 ± 12.7 s</td>"), "t(0.975, 1) = 12.706: {page}");
        assert_eq!(page.matches("<polyline").count(), 2, "no messages, no plot of them");
        assert!(!page.contains("<ifo>") && page.contains(">l&lt;ifo&gt;</text>"));
    }

    #[test]
    fn named_values_get_bars_and_values_with_units_get_curves() {
        let svg = |values: [&str; 2]| {
            let table =
                format!("key,seed,makespan_s\n{},1,7200\n{},1,14400\n", values[0], values[1]);
            let (report, _, scenario) = report(&table, 1);
            report.figures(&scenario).remove(0).svg
        };
        let bars = svg(["fifo", "heft"]);
        assert_eq!([bars.matches("<rect").count(), bars.matches("<polyline").count()], [2, 0]);
        let curve = svg(["100 ms", "0.5 s"]);
        assert_eq!([curve.matches("<rect").count(), curve.matches("<polyline").count()], [0, 1]);
        assert!(curve.contains("key (ms)") && curve.contains("makespan (h)"), "{curve}");
    }

    #[test]
    fn a_combination_that_reached_the_horizon_does_not_win() {
        let table =
            "key,seed,makespan_s,unfinished_jobs\na,1,5,1\nb,1,9,0\nb,2,11,0\nc,1,12,0\nc,2,10,0\n";
        let (report, _, scenario) = report(table, 1);
        assert_eq!(
            report.answer(&scenario),
            "The lowest makespan is 10.0 ± 12.7 s, with key = b. Next is key = c with 11.0 ± 12.7 s; the difference \
             may be chance. This omits 1 combination that reached the horizon."
        );
    }
}
