//! The value of each spelling, and the cause of each refusal.

use mesh_tests::Fuzz;

use super::units::*;

fn cause<T: std::fmt::Debug>(result: Result<T, UnitError>) -> String {
    match result {
        Err(UnitError::Meaning(cause)) => cause,
        other => panic!("{other:?}"),
    }
}

#[test]
fn spellings_of_flags_in_release_0_1_keep_their_values() {
    let sizes =
        [("0", 0), ("+7", 7), ("3K", 3 << 10), ("5M", 5 << 20), ("20G", 20 << 30), ("2T", 2 << 40)];
    for (text, value) in sizes {
        assert_eq!(whole_bytes(text), Ok(value), "{text}");
    }
    assert_eq!(whole_bytes("18446744073709551615"), Ok(u64::MAX));
    assert_eq!(whole_bytes("9007199254740993"), Ok((1 << 53) + 1));
    for (text, value) in [("90s", 90.0), ("+10m", 600.0), ("24h", 86_400.0), ("7d", 604_800.0)] {
        assert_eq!(seconds_with_unit(text), Ok(value), "{text}");
    }
    for (text, value) in [("5", 5.0), ("1.5", 1.5), (".5", 0.5), ("2.", 2.0), ("1E3", 1e3)] {
        assert_eq!(seconds(text), Ok(value), "{text}");
    }
}

/// Simulations are reproducible to the bit, so the products must be the same too.
#[test]
fn spellings_of_scenarios_in_release_0_1_keep_their_values() {
    let times = [("ns", 1e-9), ("us", 1e-6), ("ms", 1e-3), ("s", 1.0), ("min", 60.0)];
    let times = times.into_iter().chain([("h", 3600.0), ("d", 86_400.0)]);
    let decimal = [("", 1.0), ("k", 1e3), ("M", 1e6), ("G", 1e9), ("T", 1e12)];
    let binary = [("Ki", 10), ("Mi", 20), ("Gi", 30), ("Ti", 40)];
    let sizes = decimal.into_iter().chain(binary.map(|(it, bits)| (it, (1_u64 << bits) as f64)));
    for (digits, number) in [("9", 9.0), (" 12.3 ", 12.3), ("2e-3 ", 2e-3), ("-1", -1.0)] {
        for (unit, factor) in times.clone() {
            assert_eq!(seconds(&format!("{digits}{unit}")), Ok(number * factor), "{unit}");
        }
        for (prefix, factor) in sizes.clone() {
            let rate = |unit| bytes_per_second(&format!("{digits}{prefix}{unit}"));
            assert_eq!(bytes(&format!("{digits}{prefix}B")), Ok(number * factor), "{prefix}");
            assert_eq!(rate("B/s"), Ok(number * factor), "{prefix}");
            assert_eq!(rate("bit /s "), Ok(number * (factor / 8.0)), "{prefix}");
        }
    }
}

#[test]
fn sizes_are_decimal_only_with_b_and_without_i() {
    for text in ["10G", "10g", "10 GiB", "10gib", "10Gi", " 10\u{a0}G\r\n", "10240M"] {
        assert_eq!((whole_bytes(text), bytes(text)), (Ok(10 << 30), Ok(10_737_418_240.0)));
    }
    for text in ["10GB", "10 gb", "10 GBytes", "1e10", "0.01TB", "10000000 KB"] {
        assert_eq!((whole_bytes(text), bytes(text)), (Ok(10_000_000_000), Ok(1e10)), "{text}");
    }
    assert_eq!(whole_bytes("1.5G"), Ok(3 << 29));
    assert_eq!(whole_bytes("512 bytes"), Ok(512));
}

#[test]
fn times_have_one_or_more_parts() {
    for text in ["1.5h", "1h30m", "1h 30min", "90 Minutes", "5400s", "1H29m60s", "01:30:00"] {
        assert_eq!((seconds(text), seconds_with_unit(text)), (Ok(5400.0), Ok(5400.0)), "{text}");
    }
    assert_eq!(seconds("2 weeks 1 day"), Ok(15.0 * 86_400.0));
}

#[test]
fn rates_count_bits_or_bytes() {
    for text in ["100 Mbit/s", "100Mbps", "100 mbps", "100 Mb/s", "12.5 MB/s", "12.5MBps", "1.25e7"]
    {
        assert_eq!(bytes_per_second(text), Ok(1.25e7), "{text}");
    }
}

#[test]
fn ambiguous_values_are_refused_with_their_cause() {
    for (found, wanted) in [
        (cause(whole_bytes("1,5G")), "the comma in 1,5 may begin a fraction"),
        (cause(seconds("1,500")), "the comma in 1,500"),
        (cause(bytes("10Gb")), "Gb may count bits or bytes; write 10 GB"),
        (cause(whole_bytes("1.5")), "add a unit, as in 1.5G"),
        (cause(whole_bytes("-1G")), "negative"),
        (cause(whole_bytes("99999999999T")), "less than 2^64"),
        (cause(whole_bytes("18446744073709551616")), "less than 2^64"),
        (cause(seconds_with_unit("24")), "24 has no unit"),
        (cause(seconds("1h30")), "30 has no unit"),
        (cause(seconds("1M")), "minutes or months"),
        (cause(seconds("1:30")), "write 1h30m or 1m30s"),
        (cause(bytes_per_second("10 mb/s")), "write 10 Mbit/s or 10 MB/s"),
        (cause(bytes_per_second("10M/s")), "write 10 Mbit/s or 10 MB/s"),
    ] {
        assert!(found.contains(wanted), "{found}");
    }
}

#[test]
fn other_texts_are_refused_with_the_form() {
    let is_form = |result| matches!(result, Err(UnitError::Form(_)));
    for text in ["", "G", "inf", "NaN", "1e999", "1é", "1 000", "1G2M", "5 Gbit", "10s", "1iB"] {
        assert!(is_form(bytes(text)), "{text}");
    }
    for text in ["", "h", "inf", "11y", "30m1h", "1h1h", "1h-5m", "-1h5m", "1:60:00", "5G", "1h."] {
        assert!(is_form(seconds(text)), "{text}");
    }
    for text in ["", "/s", "1 Gbit", "1 GB/h", "1 xB/s", "1 x/s"] {
        assert!(is_form(bytes_per_second(text)), "{text}");
    }
}

#[test]
fn damaged_values() {
    let samples = ["1.5 GiB", "1h30m", "01:30:00", "100 Mbit/s", "2e3"];
    Fuzz::new("units").with(samples.map(|text| text.as_bytes().to_vec())).run(|input| {
        let text = String::from_utf8_lossy(input);
        whole_bytes(&text).is_ok() | seconds(&text).is_ok() | bytes_per_second(&text).is_ok()
    });
}
