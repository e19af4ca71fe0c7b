//! Numbers with units: `10 GiB`, `1h30m`, `100 Mbit/s`.
//!
//! Prefixes follow GNU coreutils: `G` and `GiB` are powers of 1024, and `GB` is a power of 1000.

use thiserror::Error;

/// Error of reading a number with a unit.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum UnitError {
    /// The text does not have the form that the message describes.
    #[error("{0}")]
    Form(&'static str),
    /// The text has the form, but more than one meaning, or none that fits.
    #[error("{0}")]
    Meaning(String),
}

const SIZE: UnitError =
    UnitError::Form("a size is a number of bytes, or has a unit, such as 8G, 1.5 GiB or 500MB");
const TIME: UnitError =
    UnitError::Form("a time is a number with ms, s, m, h or d, such as 90s, 1.5h or 1h30m");
const RATE: UnitError =
    UnitError::Form("a rate is a number with a unit, such as 100 Mbit/s, 1 Gbps or 12 MB/s");

/// Prefixes of sizes, from the first power on.
const PREFIXES: [char; 5] = ['k', 'm', 'g', 't', 'p'];

/// Names of the units of time, with their seconds.
const TIME_UNITS: [(&[&str], f64); 8] = [
    (&["ns"], 1e-9),
    (&["us", "\u{b5}s", "\u{3bc}s"], 1e-6),
    (&["ms", "msec", "millisecond", "milliseconds"], 1e-3),
    (&["s", "sec", "secs", "second", "seconds"], 1.0),
    (&["m", "min", "mins", "minute", "minutes"], 60.0),
    (&["h", "hr", "hrs", "hour", "hours"], 3600.0),
    (&["d", "day", "days"], 86_400.0),
    (&["w", "week", "weeks"], 604_800.0),
];

/// Reads a size, in bytes. A number without a unit counts bytes.
pub fn bytes(text: &str) -> Result<f64, UnitError> {
    let (term, factor) = size(text)?;
    Ok(term.number * factor as f64)
}

/// Reads a size like [`bytes`], and rounds it to whole bytes. Whole numbers are exact.
pub fn whole_bytes(text: &str) -> Result<u64, UnitError> {
    let (Term { digits, number, .. }, factor) = size(text)?;
    let too_large = || UnitError::Meaning("a size is less than 2^64 bytes".to_owned());
    if let Ok(whole) = digits.parse::<u64>() {
        return whole.checked_mul(factor).ok_or_else(too_large);
    }
    if number < 0.0 {
        return Err(UnitError::Meaning("a size cannot be negative".to_owned()));
    }
    if factor == 1 && number.fract() > 0.0 {
        let cause = format!("{digits} is not a whole number of bytes; add a unit, as in {digits}G");
        return Err(UnitError::Meaning(cause));
    }
    let bytes = (number * factor as f64).round();
    if bytes < u64::MAX as f64 { Ok(bytes as u64) } else { Err(too_large()) }
}

/// Reads a time, in seconds. A number without a unit counts seconds.
pub fn seconds(text: &str) -> Result<f64, UnitError> {
    match Term::whole(text, &TIME) {
        Ok(Term { number, unit: "", .. }) => Ok(number),
        _ => seconds_with_unit(text),
    }
}

/// Reads a time that must have a unit, in seconds. Its parts begin with the largest unit: `1h30m`.
pub fn seconds_with_unit(text: &str) -> Result<f64, UnitError> {
    if text.contains(':') {
        return clock(text.trim());
    }
    let (first, mut rest) = Term::first(text, &TIME)?;
    let mut factor = time_unit(first)?;
    let mut sum = first.number * factor;
    while !rest.is_empty() {
        let (term, after) = Term::first(rest, &TIME)?;
        let smaller = time_unit(term)?;
        if smaller >= factor || first.number < 0.0 || term.digits.starts_with(['+', '-']) {
            return Err(TIME);
        }
        (sum, factor, rest) = (sum + term.number * smaller, smaller, after);
    }
    Ok(sum)
}

/// Reads a rate, in bytes per second. A number without a unit counts bytes per second.
pub fn bytes_per_second(text: &str) -> Result<f64, UnitError> {
    let text = text.trim();
    let per_second = ["/s", "/sec", "ps"].iter().find_map(|suffix| text.strip_suffix(suffix));
    let Term { digits, number, unit } = Term::whole(per_second.unwrap_or(text), &RATE)?;
    if per_second.is_none() {
        return if unit.is_empty() { Ok(number) } else { Err(RATE) };
    }
    let lower = unit.to_lowercase();
    let strip = |suffixes: [&str; 3]| suffixes.iter().find_map(|it| lower.strip_suffix(it));
    // `Mb/s` and `mbps` are bits by convention, but people write `mb/s` for either.
    let is_unclear = unit == lower && lower.ends_with('b') && !text.ends_with("ps");
    let (prefix, bits) = match (strip(["bits", "bit", "b"]), strip(["bytes", "byte", "b"])) {
        (Some(prefix), Some(_)) if !is_unclear => (prefix, if unit.ends_with('b') { 1 } else { 8 }),
        (Some(prefix), None) => (prefix, 1),
        (None, Some(prefix)) => (prefix, 8),
        (prefix, _) => {
            let prefix = prefix.unwrap_or(&lower);
            prefix_factor(prefix, 1000).ok_or(RATE)?;
            let prefix = prefix.to_uppercase();
            return Err(UnitError::Meaning(format!(
                "{text} may count bits or bytes; write {digits} {prefix}bit/s or {digits} {prefix}B/s"
            )));
        }
    };
    let factor = prefix_factor(prefix, 1000).ok_or(RATE)?;
    Ok(number * ((factor * bits) as f64 / 8.0))
}

/// A number with the letters after it.
#[derive(Clone, Copy)]
struct Term<'a> {
    /// The number as it was written.
    digits: &'a str,
    number: f64,
    unit: &'a str,
}

impl<'a> Term<'a> {
    /// Reads a text that has one term.
    fn whole(text: &'a str, form: &UnitError) -> Result<Self, UnitError> {
        match Self::first(text, form)? {
            (term, "") => Ok(term),
            _ => Err(form.clone()),
        }
    }

    /// Reads the first term, and returns it with the rest of the text.
    fn first(text: &'a str, form: &UnitError) -> Result<(Self, &'a str), UnitError> {
        let text = text.trim();
        let is_numeric = |c: char| c.is_ascii_digit() || "+-.,eE".contains(c);
        let (digits, rest) = text.split_at(text.find(|c| !is_numeric(c)).unwrap_or(text.len()));
        let parse = |digits: &str| digits.parse().ok().filter(|it: &f64| it.is_finite());
        let Some(number) = parse(digits) else {
            let is_comma = parse(&digits.replace(',', "")).is_some() && !digits.ends_with(',');
            return Err(if is_comma { comma(digits) } else { form.clone() });
        };
        let rest = rest.trim_start();
        let (unit, rest) =
            rest.split_at(rest.find(|c: char| !c.is_alphabetic()).unwrap_or(rest.len()));
        Ok((Self { digits, number, unit }, rest))
    }
}

fn comma(digits: &str) -> UnitError {
    UnitError::Meaning(format!(
        "the comma in {digits} may begin a fraction or separate thousands; write a fraction with \
         a point, and thousands without a separator"
    ))
}

/// Reads a size, and returns it with the bytes of its unit.
fn size(text: &str) -> Result<(Term<'_>, u64), UnitError> {
    let term = Term::whole(text, &SIZE)?;
    let lower = term.unit.to_lowercase();
    let of_bytes = ["bytes", "byte", "b"].iter().find_map(|suffix| lower.strip_suffix(suffix));
    let factor = match of_bytes {
        Some(prefix) => prefix_factor(prefix, 1000),
        None => prefix_factor(&lower, 1024),
    };
    let factor = factor.ok_or(SIZE)?;
    match term.unit.strip_suffix('b').filter(|_| term.unit != lower) {
        Some(prefix) => Err(UnitError::Meaning(format!(
            "{prefix}b may count bits or bytes; write {} {prefix}B for bytes",
            term.digits
        ))),
        None => Ok((term, factor)),
    }
}

/// Returns the factor of a prefix in lower case: a power of `base`, or of 1024 if it ends with `i`.
fn prefix_factor(prefix: &str, base: u64) -> Option<u64> {
    let mut letters = prefix.chars();
    let Some(letter) = letters.next() else { return Some(1) };
    let (_, power) = PREFIXES.into_iter().zip(1..).find(|(known, _)| *known == letter)?;
    match letters.as_str() {
        "" => Some(base.pow(power)),
        "i" => Some(1024_u64.pow(power)),
        _ => None,
    }
}

/// Returns the seconds of a term's unit.
fn time_unit(Term { digits, unit, .. }: Term<'_>) -> Result<f64, UnitError> {
    let cause = match unit {
        "" => format!("{digits} has no unit; write {digits}s, {digits}m, {digits}h or {digits}d"),
        "M" => format!("M may mean minutes or months; write {digits}m for minutes, or use days"),
        _ => {
            let lower = unit.to_lowercase();
            let known = TIME_UNITS.iter().find(|(names, _)| names.contains(&lower.as_str()));
            return known.map(|(_, seconds)| *seconds).ok_or(TIME);
        }
    };
    Err(UnitError::Meaning(cause))
}

/// Reads `HOURS:MINUTES:SECONDS`.
fn clock(text: &str) -> Result<f64, UnitError> {
    let number = |part: &str| part.parse::<u32>().ok().filter(|_| !part.starts_with('+'));
    let parts: Option<Vec<u32>> = text.split(':').take(4).map(number).collect();
    match parts.ok_or(TIME)?[..] {
        [hours, minutes @ 0..60, seconds @ 0..60] => {
            Ok(f64::from(hours) * 3600.0 + f64::from(minutes * 60 + seconds))
        }
        [large, small] => Err(UnitError::Meaning(format!(
            "{text} may begin with hours or minutes; write {large}h{small}m or {large}m{small}s"
        ))),
        _ => Err(TIME),
    }
}
