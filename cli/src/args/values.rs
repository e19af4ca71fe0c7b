//! Parsers for values of options: sizes, times and ranges.

use std::net::SocketAddr;
use std::ops::RangeInclusive;

use mesh_node::net::swarm::{can_announce, check_address};
use mesh_protocol::limits;
use mesh_protocol::time::Span;
pub(crate) use mesh_protocol::typed::units::whole_bytes as parse_size;
use mesh_protocol::typed::units::{self, UnitError};

/// Number of cores that an option or a key of the configuration file accepts.
pub(crate) const SLOTS: RangeInclusive<u64> = 0..=limits::CLAIM_CORES as u64;

/// Maximum of a percentage.
pub(crate) const PERCENT_MAX: u32 = 100;

pub(super) fn slots() -> clap::builder::RangedI64ValueParser<u32> {
    clap::value_parser!(u32).range(0..=i64::from(limits::CLAIM_CORES))
}

/// Parses a time limit, and rounds up to whole milliseconds. A number without a unit counts seconds.
pub(super) fn parse_seconds(text: &str) -> Result<Span, UnitError> {
    let milliseconds = round_up(units::seconds(text)? * 1000.0);
    let most = limits::TIMEOUT_MAX;
    if !(1.0..=most.ms() as f64).contains(&milliseconds) {
        let range = format!("a time is more than 0 and at most {} seconds", most.s());
        return Err(UnitError::Meaning(range));
    }
    Ok(Span::from_ms(milliseconds as u64))
}

/// Parses a time with a unit, and rounds up to whole seconds, which tickets and workers count.
pub(crate) fn parse_span(text: &str) -> Result<Span, UnitError> {
    const TEN_YEARS_S: f64 = 10.0 * 365.0 * 86_400.0;
    // Zero is out of range with every unit, so asking for one would not help.
    let is_zero = units::seconds(text).is_ok_and(|seconds| seconds == 0.0);
    let seconds = if is_zero { 0.0 } else { round_up(units::seconds_with_unit(text)?) };
    match (1.0..=TEN_YEARS_S).contains(&seconds) {
        true => Ok(Span::from_s(seconds as u64)),
        false => Err(UnitError::Meaning("a time is more than 0 and at most ten years".to_owned())),
    }
}

/// Rounds up, except for the error of binary fractions: 1.1 times 3600 is slightly more than 3960.
fn round_up(number: f64) -> f64 {
    (number * (1.0 - 4.0 * f64::EPSILON)).ceil()
}

/// Turns `HOST:PORT`, or a port on all interfaces, into a multiaddress. Other texts stay as they are.
pub(crate) fn multiaddress(text: &str) -> String {
    let (host, port) = text.rsplit_once(':').unwrap_or(("", text));
    match (text.parse::<SocketAddr>(), port.parse::<u16>()) {
        (Ok(SocketAddr::V4(it)), _) => format!("/ip4/{}/tcp/{}", it.ip(), it.port()),
        (Ok(SocketAddr::V6(it)), _) => format!("/ip6/{}/tcp/{}", it.ip(), it.port()),
        (_, Ok(port)) if host.is_empty() => format!("/ip4/0.0.0.0/tcp/{port}"),
        (_, Ok(port)) if host == "localhost" => format!("/ip4/127.0.0.1/tcp/{port}"),
        (_, Ok(port)) if !host.contains(['/', ':']) => format!("/dns/{host}/tcp/{port}"),
        _ => text.to_owned(),
    }
}

/// Parses an address to listen on. The node checks it when it starts, so that all unusable ones have one exit code.
pub(super) fn parse_listen(text: &str) -> Result<String, !> {
    let address = multiaddress(text);
    Ok(if address.starts_with("/ip") { address } else { text.to_owned() })
}

/// Forms of an address at which others reach a node.
pub(super) const ADDRESS_FORMS: &str =
    "an address is like 192.0.2.7:6374, example.org:6374 or /ip4/192.0.2.7/tcp/6374";

/// Parses an address for a ticket.
pub(super) fn parse_address(text: &str) -> Result<String, &'static str> {
    let address = multiaddress(text);
    let is_valid = address.contains("/tcp/")
        && address.len() <= limits::ADDRESS_BYTES
        && check_address(&address).is_ok()
        && (address == text || can_announce(&address));
    is_valid.then_some(address).ok_or(ADDRESS_FORMS)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seconds_are_rounded_up_to_milliseconds() {
        assert_eq!(parse_seconds("1.5"), Ok(Span::from_ms(1500)));
        assert_eq!(parse_seconds("0.0001"), Ok(Span::from_ms(1)));
        assert_eq!(parse_seconds("9ms"), Ok(Span::from_ms(9)));
        assert_eq!(parse_seconds("1h30m"), Ok(Span::from_s(5400)));
        for bad in ["", "0", "-1", "NaN", "inf", "1e9", "0s"] {
            assert!(parse_seconds(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn spans_have_a_unit() {
        assert_eq!(parse_span("90s"), Ok(Span::from_s(90)));
        assert_eq!(parse_span("24h"), Ok(Span::from_s(86_400)));
        assert_eq!(parse_span("7d"), Ok(Span::from_s(604_800)));
        assert_eq!(parse_span("1.1h"), Ok(Span::from_s(3960)));
        assert_eq!(parse_span("500ms"), Ok(Span::from_s(1)));
        for bad in ["", "h", "0h", "24", "-1h", "11y", "4000d", "9é"] {
            assert!(parse_span(bad).is_err(), "{bad}");
        }
    }
}
