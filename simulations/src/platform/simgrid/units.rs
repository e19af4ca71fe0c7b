//! Quantities as SimGrid writes them.

use crate::input::xml::Element;

/// Kind of quantity.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Quantity {
    /// Floating-point operations per second.
    Speed,
    /// Bytes per second.
    Bandwidth,
    /// Seconds.
    Time,
}

impl Quantity {
    /// Reads an attribute, if it exists.
    pub(super) fn get(self, element: &Element, name: &str) -> Result<Option<f64>, String> {
        element.get(name).map(|text| self.parse(element, name, text)).transpose()
    }

    /// Reads an attribute that must exist.
    pub(super) fn need(self, element: &Element, name: &str) -> Result<f64, String> {
        self.parse(element, name, element.need(name)?)
    }

    /// Parses a value of an attribute.
    pub(super) fn parse(self, element: &Element, name: &str, text: &str) -> Result<f64, String> {
        let digits = text.trim().trim_end_matches(|c: char| c.is_ascii_alphabetic());
        let factor = self.factor(&text.trim()[digits.len()..]);
        let value = digits.trim().parse::<f64>().ok().zip(factor).map(|(number, by)| number * by);
        value.filter(|&it| it.is_finite() && it >= 0.0).ok_or_else(|| {
            let wanted = match self {
                Self::Speed => "a speed such as 1.5Gf",
                Self::Bandwidth => "a bandwidth such as 125MBps or 1Gbps",
                Self::Time => "a time such as 50us",
            };
            element.error(format_args!("{name} is {text:?}, not {wanted}"))
        })
    }

    fn factor(self, unit: &str) -> Option<f64> {
        let scaled = |end: &str, prefixes: &[&str], step: f64| {
            let power =
                prefixes.iter().position(|&prefix| Some(prefix) == unit.strip_suffix(end))?;
            Some((0..power).fold(1.0, |factor, _| factor * step))
        };
        let decimal = ["", "k", "M", "G", "T", "P", "E"];
        let bits_or_bytes = |end| {
            scaled(end, &decimal, 1e3)
                .or_else(|| scaled(end, &["", "Ki", "Mi", "Gi", "Ti"], 1024.0))
        };
        match (self, unit) {
            (_, "") => Some(1.0),
            (Self::Speed, _) => scaled("f", &decimal, 1e3)
                .or_else(|| scaled("flops", &["", "kilo", "mega", "giga", "tera", "peta"], 1e3)),
            (Self::Bandwidth, _) => {
                bits_or_bytes("Bps").or_else(|| Some(bits_or_bytes("bps")? / 8.0))
            }
            (Self::Time, "m") => Some(60.0),
            (Self::Time, "h") => Some(3_600.0),
            (Self::Time, "d") => Some(86_400.0),
            (Self::Time, "w") => Some(604_800.0),
            (Self::Time, _) => Some(1.0 / scaled("s", &["", "m", "u", "n", "p"], 1e3)?),
        }
    }
}
