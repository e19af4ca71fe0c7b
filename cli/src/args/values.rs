//! Parsers for values of options: sizes, times and ranges.

use std::ops::RangeInclusive;
use std::path::Path;

use mesh_node::net::swarm::check_address;
use mesh_protocol::limits;
use mesh_protocol::time::Span;

/// Number of cores that an option or a key of the configuration file accepts.
pub(crate) const SLOTS: RangeInclusive<u64> = 0..=limits::CLAIM_CORES as u64;

/// Maximum of a percentage.
pub(crate) const PERCENT_MAX: u32 = 100;

/// Returns true for `-`, which stands for standard input or output.
pub(crate) fn is_stream(path: &Path) -> bool {
    path == Path::new("-")
}

pub(super) fn slots() -> clap::builder::RangedI64ValueParser<u32> {
    clap::value_parser!(u32).range(0..=i64::from(limits::CLAIM_CORES))
}

/// Parses seconds, with or without a fraction, and rounds up to whole milliseconds.
pub(super) fn parse_seconds(text: &str) -> Result<Span, String> {
    let seconds: f64 = text.parse().map_err(|_| "a time is a number of seconds")?;
    let milliseconds = (seconds * 1000.0).ceil();
    let most = limits::TIMEOUT_MAX;
    if !(1.0..=most.ms() as f64).contains(&milliseconds) {
        return Err(format!("a time is more than 0 and at most {} seconds", most.s()));
    }
    Ok(Span::from_ms(milliseconds as u64))
}

/// Parses a span such as `90s`, `30m`, `24h` or `7d`.
pub(super) fn parse_span(text: &str) -> Result<Span, String> {
    let expected = "a time is a number with s, m, h or d, such as 10m";
    let (at, unit) = text.char_indices().next_back().ok_or(expected)?;
    let seconds = match unit {
        's' => 1,
        'm' => 60,
        'h' => 60 * 60,
        'd' => 24 * 60 * 60,
        _ => return Err(expected.to_owned()),
    };
    let number: u64 = text[..at].parse().map_err(|_| expected)?;
    let ten_years = Span::from_s(10 * 365 * 24 * 60 * 60);
    let span = Span::from_s(seconds).saturating_mul(number);
    match span > Span::ZERO && span <= ten_years {
        true => Ok(span),
        false => Err("a time is more than 0 and at most ten years".to_owned()),
    }
}

/// Checks a multiaddress for a ticket.
pub(super) fn parse_address(text: &str) -> Result<String, &'static str> {
    let is_valid = text.contains("/tcp/")
        && text.len() <= limits::ADDRESS_BYTES
        && check_address(text).is_ok();
    is_valid
        .then(|| text.to_owned())
        .ok_or("an address is like /ip4/192.0.2.7/tcp/6374 or /dns4/example.org/tcp/6374")
}

/// Parses `KIND` or `KIND=COUNT`.
pub(super) fn parse_device(text: &str) -> Result<(String, u16), &'static str> {
    let (kind, count) = text.split_once('=').unwrap_or((text, "1"));
    let count = count.parse().ok().filter(|count| *count > 0 && kind.contains('/'));
    Ok((
        kind.to_owned(),
        count.ok_or("a device is like nvidia.com/gpu, or nvidia.com/gpu=2 for two")?,
    ))
}

/// Parses a size such as `20G`, in powers of 1024, and returns bytes.
pub(crate) fn parse_size(text: &str) -> Result<u64, String> {
    let unit = text.char_indices().next_back().map_or(0, |(at, last)| match last {
        'K' | 'M' | 'G' | 'T' => at,
        _ => text.len(),
    });
    let shift = match &text[unit..] {
        "K" => 10,
        "M" => 20,
        "G" => 30,
        "T" => 40,
        _ => 0,
    };
    let number: u64 = text[..unit]
        .parse()
        .map_err(|_| "a size is a number, optionally with K, M, G or T, such as 8G")?;
    number.checked_mul(1 << shift).ok_or_else(|| "a size is less than 2^64 bytes".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seconds_are_rounded_up_to_milliseconds() {
        assert_eq!(parse_seconds("1.5"), Ok(Span::from_ms(1500)));
        assert_eq!(parse_seconds("0.0001"), Ok(Span::from_ms(1)));
        for bad in ["", "0", "-1", "NaN", "inf", "1e9", "5s"] {
            assert!(parse_seconds(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn spans_have_a_unit() {
        assert_eq!(parse_span("90s"), Ok(Span::from_s(90)));
        assert_eq!(parse_span("24h"), Ok(Span::from_s(86_400)));
        assert_eq!(parse_span("7d"), Ok(Span::from_s(604_800)));
        for bad in ["", "h", "0h", "24", "-1h", "1.5h", "11y", "4000d", "9é"] {
            assert!(parse_span(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn sizes_are_parsed_as_bytes() {
        assert_eq!(parse_size("0"), Ok(0));
        assert_eq!(parse_size("3K"), Ok(3072));
        assert_eq!(parse_size("20G"), Ok(20 << 30));
        for bad in ["", "G", "1.5G", "-1", "10g", "99999999999T", "1é"] {
            assert!(parse_size(bad).is_err(), "{bad}");
        }
    }
}
