//! Figures of a sweep: curves over a numeric setting, or bars for named ones.

use super::super::Figure;
use super::super::axis::Axis;
use super::super::svg::{COLOURS, COLUMN, Plot, Symbol};
use super::super::units::Quantity;
use super::{Metric, SweepReport};
use crate::experiment::{Interval, Scenario};

/// Maximum number of curves in a plot: one per colour.
const CURVES_MAX: usize = COLOURS.len();
/// Maximum number of bars in a plot.
const BARS_MAX: usize = 64;
/// Height of a bar with its gap, in pixels.
const BAR_HEIGHT: f64 = 20.0;

/// Cells that differ only along one axis, with the name of the settings that they share.
type Series = (String, Vec<usize>);

/// Returns the ends of an interval, or twice its mean if it has no width.
fn ends(interval: &Interval) -> [f64; 2] {
    let half = if interval.half_width.is_finite() { interval.half_width } else { 0.0 };
    [(interval.mean - half).max(0.0), interval.mean + half]
}

impl SweepReport {
    /// Draws a metric over the first numeric setting, or else over the first setting.
    pub(super) fn figure(&self, scenario: &Scenario, metric: &Metric) -> Option<Figure> {
        let numeric = (0..self.axes.len()).find_map(|axis| Some((axis, self.numbers(axis)?)));
        let axis = numeric.as_ref().map_or(0, |(axis, _)| *axis);
        let label = super::label(self.axes.get(axis)?, scenario);
        let means = Vec::from_iter(self.cells.iter().map(|cell| self.interval(cell, metric)));
        let all = self.series(axis, scenario);
        let series = &all[..all.len().min(CURVES_MAX)];
        let (plot, drawn) = match numeric {
            Some((_, numbers)) => curves(series, (&label, numbers), metric, &means),
            None => self.bars(series, &label, metric, &means),
        };
        let mut caption = "Means with their 95 % intervals.".to_owned();
        if drawn < self.cells.len() {
            caption += &format!(
                " The figure has {drawn} of {} combinations; the table has the others.",
                self.cells.len()
            );
        }
        Some(Figure { name: metric.name, title: metric.label, caption, svg: plot.finish() })
    }

    /// Returns the value of a setting in each cell, if these are numbers, and not all the same.
    fn numbers(&self, axis: usize) -> Option<(Quantity, Vec<f64>)> {
        let texts = Vec::from_iter(self.cells.iter().map(|cell| cell.values[axis].as_str()));
        Quantity::read(&texts).filter(|(_, values)| values.iter().any(|it| *it != values[0]))
    }

    /// Groups the cells by their other settings. Cells that reached the horizon have no comparable metrics.
    fn series(&self, axis: usize, scenario: &Scenario) -> Vec<Series> {
        let mut all: Vec<Series> = Vec::new();
        for (at, cell) in self.cells.iter().enumerate().filter(|(_, cell)| !self.is_cut(cell)) {
            let others = self.axes.iter().zip(&cell.values).enumerate();
            let names = others.filter(|(n, _)| *n != axis).map(|(_, (key, value))| {
                let is_named =
                    value.starts_with(char::is_alphabetic) && value.parse::<bool>().is_err();
                if is_named { value.clone() } else { super::setting(key, value, scenario) }
            });
            let name = Vec::from_iter(names).join(", ");
            match all.iter_mut().find(|(known, _)| *known == name) {
                Some((_, cells)) => cells.push(at),
                None => all.push((name, vec![at])),
            }
        }
        all
    }

    /// Draws a group of horizontal bars for each value of the first setting. Returns their number too.
    fn bars(
        &self,
        series: &[Series],
        label: &str,
        metric: &Metric,
        means: &[Interval],
    ) -> (Plot, usize) {
        let mut names = Vec::from_iter(self.cells.iter().map(|cell| cell.values[0].clone()));
        names.dedup();
        names.truncate(BARS_MAX / series.len().max(1));
        // The first value is at the top.
        names.reverse();
        let cells = series.iter().flat_map(|(_, cells)| cells);
        let x =
            Axis::from_zero((metric.label, metric.quantity), cells.map(|at| ends(&means[*at])[1]));
        let height = BAR_HEIGHT * names.len() as f64 * (0.5 + 0.8 * series.len() as f64);
        let y = Axis::of_words(label, names.clone());
        let mut plot = Plot::new(x.with_margin(), y, (COLUMN, height));
        let (thickness, mut drawn) = (0.8 / series.len() as f64, 0);
        for (n, (name, cells)) in series.iter().enumerate() {
            for &at in cells {
                let (value, interval) = (&self.cells[at].values[0], &means[at]);
                let Some(row) = names.iter().position(|name| name == value) else { continue };
                let top = row as f64 + 0.4 - n as f64 * thickness;
                let tooltip = format!("{value} {name}: {}", metric.text(interval));
                plot.bar((0.0, interval.mean), (top - thickness, top), COLOURS[n], &tooltip);
                let ([low, high], middle) = (ends(interval), top - thickness / 2.0);
                if low < high {
                    plot.error_bar((low, middle), (high, middle), "#222");
                }
                drawn += 1;
            }
            if !name.is_empty() {
                plot.legend(name, Symbol::Box(COLOURS[n]));
            }
        }
        (plot, drawn)
    }
}

/// Draws a curve for each series. Returns the number of their points too.
fn curves(
    series: &[Series],
    (label, (quantity, xs)): (&str, (Quantity, Vec<f64>)),
    metric: &Metric,
    means: &[Interval],
) -> (Plot, usize) {
    let drawn = || series.iter().flat_map(|(_, cells)| cells.iter().copied());
    let x = Axis::over((label, quantity), drawn().map(|at| xs[at]));
    let heights = drawn().flat_map(|at| [means[at].mean, ends(&means[at])[1]]);
    let mut plot =
        Plot::new(x, Axis::over((metric.label, metric.quantity), heights), (COLUMN, 220.0));
    for (n, (name, cells)) in series.iter().enumerate() {
        let mut cells = cells.clone();
        cells.sort_by(|a, b| xs[*a].total_cmp(&xs[*b]));
        plot.line(cells.iter().map(|at| (xs[*at], means[*at].mean)), n);
        for at in cells {
            let (x, [low, high]) = (xs[at], ends(&means[at]));
            if low < high {
                plot.error_bar((x, low), (x, high), COLOURS[n]);
            }
            let tooltip =
                format!("{label} = {} {name}: {}", quantity.text(x), metric.text(&means[at]));
            plot.point((x, means[at].mean), COLOURS[n], &tooltip);
        }
        if !name.is_empty() {
            plot.legend(name, Symbol::Curve(n));
        }
    }
    (plot, drawn().count())
}
