//! Axes of plots: their ranges, units and ticks.

use super::units::{Quantity, precise};

/// Least ratio of the largest value to the smallest one for which an axis is logarithmic.
const LOG_FROM: f64 = 20.0;

/// Axis of a plot. Values are in the base unit of its quantity.
#[derive(Clone, Debug)]
pub(super) struct Axis {
    label: String,
    quantity: Quantity,
    low: f64,
    high: f64,
    is_log: bool,
    /// Labels in place of numbers: the value n stands for label n.
    words: Option<Vec<String>>,
}

fn range(values: impl Iterator<Item = f64>) -> (f64, f64) {
    let finite = values.filter(|value| value.is_finite());
    finite.fold((f64::INFINITY, f64::NEG_INFINITY), |(low, high), it| (low.min(it), high.max(it)))
}

impl Axis {
    fn linear((label, quantity): (&str, Quantity), low: f64, high: f64) -> Self {
        Self { label: label.to_owned(), quantity, low, high, is_log: false, words: None }
    }

    /// Creates an axis from zero to the largest value.
    pub(super) fn from_zero(title: (&str, Quantity), values: impl Iterator<Item = f64>) -> Self {
        let (_, high) = range(values);
        Self::linear(title, 0.0, if high > 0.0 { high } else { 1.0 })
    }

    /// Creates an axis from the smallest to the largest value, with a margin.
    pub(super) fn around(title: (&str, Quantity), values: impl Iterator<Item = f64>) -> Self {
        match range(values) {
            (low, high) if low < high => {
                Self::linear(title, low - 0.02 * (high - low), high + 0.02 * (high - low))
            }
            (_, high) => Self::from_zero(title, [high].into_iter()).with_margin(),
        }
    }

    /// Creates a logarithmic axis if the values span a wide range, or else one from zero.
    pub(super) fn over(title: (&str, Quantity), values: impl Iterator<Item = f64>) -> Self {
        match range(values) {
            (low, high) if low > 0.0 && high / low >= LOG_FROM && title.1 != Quantity::Share => {
                Self { is_log: true, ..Self::linear(title, low / 1.15, high * 1.15) }
            }
            (low, high) if low < 0.0 => Self::around(title, [low, high].into_iter()),
            (_, high) => Self::from_zero(title, [high].into_iter()).with_margin(),
        }
    }

    /// Creates an axis with a label at each of the first integers.
    pub(super) fn of_words(label: &str, words: Vec<String>) -> Self {
        let high = words.len() as f64 - 0.5;
        Self { words: Some(words), ..Self::linear((label, Quantity::Plain), -0.5, high) }
    }

    /// Extends a linear axis, so that no mark touches its end.
    pub(super) fn with_margin(self) -> Self {
        Self { high: self.high * 1.05, ..self }
    }

    pub(super) fn has_words(&self) -> bool {
        self.words.is_some()
    }

    /// Returns the label with the unit of the ticks. Those of a logarithmic axis have their own units.
    pub(super) fn title(&self) -> String {
        match self.quantity.unit(self.high).name {
            unit if unit.is_empty() || self.is_log => self.label.clone(),
            unit => format!("{} ({unit})", self.label),
        }
    }

    /// Returns the position of a value on the axis, from 0 to 1.
    pub(super) fn at(&self, value: f64) -> f64 {
        let share = if self.is_log {
            libm::log(value / self.low) / libm::log(self.high / self.low)
        } else {
            (value - self.low) / (self.high - self.low)
        };
        if share.is_nan() { 0.0 } else { share.clamp(0.0, 1.0) }
    }

    /// Returns the values to label, with their labels.
    pub(super) fn ticks(&self) -> Vec<(f64, String)> {
        if let Some(words) = &self.words {
            return (0_u32..).map(f64::from).zip(words.iter().cloned()).collect();
        }
        if self.is_log {
            return self.log_ticks();
        }
        let size = self.quantity.unit(self.high).size;
        let (low, high) = (self.low / size, self.high / size);
        let step = nice((high - low) / 7.0);
        let first = libm::ceil(low / step - 1e-9) as i64;
        let last = libm::floor(high / step + 1e-9) as i64;
        let digits = (-libm::floor(libm::log10(step) + 1e-9)).clamp(0.0, 9.0) as usize;
        let ticks = (first..=last).map(|n| n as f64 * step);
        ticks.map(|tick| (tick * size, format!("{tick:.digits$}"))).collect()
    }

    /// Returns round values, each in the unit that fits it, and far enough apart for their labels.
    fn log_ticks(&self) -> Vec<(f64, String)> {
        let decades = libm::log10(self.high / self.low);
        // Labels with units are wider.
        let is_dense = decades <= if self.quantity == Quantity::Plain { 2.5 } else { 1.7 };
        let steps: &[f64] = if is_dense { &[1.0, 2.0, 5.0] } else { &[1.0] };
        let mut ticks = Vec::new();
        for size in self.quantity.sizes() {
            let [first, last] =
                [self.low, self.high].map(|it| libm::floor(libm::log10(it / size)) as i32);
            let round = (first..=last)
                .flat_map(|n| steps.iter().map(move |it| it * libm::exp10(n.into()) * size));
            ticks.extend(round.filter(|it| {
                (self.low..=self.high).contains(it) && self.quantity.unit(*it).size == size
            }));
        }
        ticks.dedup_by(|tick, before| self.at(*tick) - self.at(*before) < 0.1);
        let text = |tick| {
            if self.quantity == Quantity::Plain { precise(tick) } else { self.quantity.text(tick) }
        };
        ticks.into_iter().map(|tick| (tick, text(tick))).collect()
    }
}

/// Returns the smallest 1, 2 or 5 times a power of ten that is not below `step`.
fn nice(step: f64) -> f64 {
    let power = libm::exp10(libm::floor(libm::log10(step)));
    let factor = [1.0, 2.0, 5.0].into_iter().find(|factor| factor * power >= step);
    factor.unwrap_or(10.0) * power
}

#[cfg(test)]
mod tests {
    use super::*;

    fn labels(axis: &Axis) -> Vec<String> {
        axis.ticks().into_iter().map(|(_, name)| name).collect()
    }

    #[test]
    fn ticks_are_round_numbers_within_the_axis() {
        let plain = ("n", Quantity::Plain);
        let linear = Axis::from_zero(plain, [3.0, 0.47].into_iter());
        assert_eq!(labels(&linear), ["0.0", "0.5", "1.0", "1.5", "2.0", "2.5", "3.0"]);
        let log = Axis::over(plain, [1.0, 64.0].into_iter());
        assert_eq!(labels(&log), ["1", "2", "5", "10", "20", "50"]);
        assert!((log.at(8.0) - 0.5).abs() < 1e-12);
        let narrow = Axis::around(plain, [1001.0, 1003.0].into_iter());
        assert_eq!(labels(&narrow), ["1001.0", "1001.5", "1002.0", "1002.5", "1003.0"]);
        let none = Axis::from_zero(plain, std::iter::empty());
        assert_eq!((none.low, none.high), (0.0, 1.0));
        assert_eq!(labels(&Axis::of_words("policy", vec!["a".into(), "b".into()])), ["a", "b"]);
    }

    #[test]
    fn ticks_are_round_in_the_unit_of_the_axis() {
        let hours = Axis::from_zero(("time", Quantity::Seconds), [20_000.0].into_iter());
        assert_eq!(hours.title(), "time (h)");
        assert_eq!(hours.ticks()[1], (3_600.0, "1".to_owned()));
        let log = Axis::over(("latency", Quantity::Seconds), [0.001, 10.0].into_iter());
        assert_eq!(labels(&log), ["1 ms", "10 ms", "100 ms", "1 s", "10 s"]);
        let rates = Axis::over(("link", Quantity::Rate), [1.25e6, 1.25e8].into_iter());
        assert_eq!(labels(&rates), ["10 Mbit/s", "100 Mbit/s", "1 Gbit/s"]);
        let bytes = Axis::from_zero(("moved", Quantity::Bytes), [3.2e9].into_iter());
        assert_eq!(bytes.title(), "moved (GB)");
    }
}
