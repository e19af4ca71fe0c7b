//! Numbers in the units that a reader expects.

use mesh_protocol::typed::units;

/// Kind of a number, which is given in its base unit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Quantity {
    /// Number without a unit.
    Plain,
    /// Number of things.
    Count,
    /// Share from 0 to 1.
    Share,
    Seconds,
    Bytes,
    /// Bytes per second.
    Rate,
}

/// Unit with its size in the base unit.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) struct Unit {
    pub(super) name: &'static str,
    pub(super) size: f64,
}

impl Quantity {
    /// Returns each unit from the smallest, with its size and the least value for which it is used.
    fn units(self) -> &'static [(&'static str, f64, f64)] {
        match self {
            Self::Plain => &[("", 1.0, 0.0)],
            Self::Count => &[("", 1.0, 0.0), ("thousand", 1e3, 1e4), ("million", 1e6, 1e6)],
            Self::Share => &[("%", 0.01, 0.0)],
            Self::Seconds => &[
                ("µs", 1e-6, 0.0),
                ("ms", 1e-3, 1e-3),
                ("s", 1.0, 1.0),
                ("min", 60.0, 600.0),
                ("h", 3_600.0, 10_800.0),
                ("d", 86_400.0, 345_600.0),
            ],
            Self::Bytes => &[
                ("B", 1.0, 0.0),
                ("kB", 1e3, 1e3),
                ("MB", 1e6, 1e6),
                ("GB", 1e9, 1e9),
                ("TB", 1e12, 1e12),
            ],
            Self::Rate => {
                &[("kbit/s", 125.0, 0.0), ("Mbit/s", 125e3, 125e3), ("Gbit/s", 125e6, 125e6)]
            }
        }
    }

    /// Returns the sizes of all units, from the smallest.
    pub(super) fn sizes(self) -> impl Iterator<Item = f64> {
        self.units().iter().map(|unit| unit.1)
    }

    /// Returns the unit for values up to `largest`.
    pub(super) fn unit(self, largest: f64) -> Unit {
        let size = if largest == 0.0 { 1.0 } else { largest.abs() };
        let units = self.units();
        let (name, size, _) = *units.iter().rfind(|unit| unit.2 <= size).unwrap_or(&units[0]);
        Unit { name, size }
    }

    /// Formats a value with three significant digits and its unit.
    pub(super) fn text(self, value: f64) -> String {
        self.with_interval(value, 0.0)
    }

    /// Formats a mean, and half the width of its interval if that is known and visible.
    pub(super) fn with_interval(self, mean: f64, half_width: f64) -> String {
        if !mean.is_finite() {
            return "–".to_owned();
        }
        let Unit { name, size } = self.unit(mean);
        let (mean, half_width) = (mean / size, half_width / size);
        let magnitude = if mean == 0.0 { 0.0 } else { libm::floor(libm::log10(mean.abs())) };
        let digits = (2.0 - magnitude).clamp(0.0, 9.0) as usize;
        let (mean, half) = (format!("{mean:.digits$}"), format!("{half_width:.digits$}"));
        let number = match half_width.is_finite() && trimmed(&half) != "0" {
            true => format!("{mean} ± {half}"),
            false => trimmed(&mean).to_owned(),
        };
        format!("{number} {name}").trim_end().to_owned()
    }

    /// Reads the values of a setting, if all of them are numbers of one kind.
    pub(super) fn read(texts: &[&str]) -> Option<(Self, Vec<f64>)> {
        let parse = |quantity, text: &str| match quantity {
            Self::Seconds => units::seconds(text).ok(),
            Self::Bytes => units::bytes(text).ok(),
            Self::Rate => units::bytes_per_second(text).ok(),
            Self::Plain | Self::Count | Self::Share => text.parse().ok(),
        };
        [Self::Plain, Self::Seconds, Self::Rate, Self::Bytes].into_iter().find_map(|quantity| {
            let values = texts.iter().map(|text| parse(quantity, text).filter(|it| it.is_finite()));
            Some((quantity, values.collect::<Option<_>>()?))
        })
    }
}

/// Formats a number with enough digits to distinguish it from others.
pub(super) fn precise(number: f64) -> String {
    match number.abs() {
        size if !size.is_finite() => "–".to_owned(),
        size if size >= 10_000.0 => format!("{number:.0}"),
        size if size >= 10.0 => trimmed(&format!("{number:.2}")).to_owned(),
        _ => trimmed(&format!("{number:.5}")).to_owned(),
    }
}

fn trimmed(number: &str) -> &str {
    if number.contains('.') { number.trim_end_matches('0').trim_end_matches('.') } else { number }
}

#[cfg(test)]
mod tests {
    use super::Quantity::*;
    use super::*;

    #[test]
    fn values_have_three_digits_in_a_fitting_unit() {
        for (quantity, value, text) in [
            (Seconds, 0.0, "0 s"),
            (Seconds, 0.0123, "12.3 ms"),
            (Seconds, 599.0, "599 s"),
            (Seconds, 5_400.0, "90 min"),
            (Seconds, 604_800.0, "7 d"),
            (Bytes, 2.5e9, "2.5 GB"),
            (Rate, 2.5e6, "20 Mbit/s"),
            (Share, 0.4567, "45.7 %"),
            (Count, 1_234.0, "1234"),
            (Count, 1_234_567.0, "1.23 million"),
            (Plain, f64::NAN, "–"),
        ] {
            assert_eq!(quantity.text(value), text);
        }
        assert_eq!(Seconds.with_interval(7_200.0, 90.0), "120 ± 2 min");
        assert_eq!(Seconds.with_interval(12.0, 0.001), "12 s");
        assert_eq!(Seconds.with_interval(12.0, f64::INFINITY), "12 s");
    }

    #[test]
    fn settings_with_units_are_numbers() {
        assert_eq!(
            Quantity::read(&["0", "500 ms", "2 min"]),
            Some((Seconds, vec![0.0, 0.5, 120.0]))
        );
        assert_eq!(Quantity::read(&["8 Mbit/s"]), Some((Rate, vec![1e6])));
        assert_eq!(Quantity::read(&["1 kB", "2 MB"]), Some((Bytes, vec![1e3, 2e6])));
        assert_eq!(Quantity::read(&["1", "fifo"]), None);
    }
}
