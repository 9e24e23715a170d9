//! The two duration syntaxes: Go's (`-1.5h`, `250µs`) and Prometheus' (`1d12h`).
//!
//! The error messages are those of Go and Prometheus, because queries and templates show them. The parsers do
//! not allocate, even if they fail, because LogQL runs them for every log line.

use crate::text::quote;

/// Prometheus' units with their lengths in milliseconds, longest first.
pub(crate) const PROMETHEUS_UNITS: [(&str, u64); 7] = [
    ("y", 365 * 86_400_000),
    ("w", 7 * 86_400_000),
    ("d", 86_400_000),
    ("h", 3_600_000),
    ("m", 60_000),
    ("s", 1_000),
    ("ms", 1),
];
/// Further digits of a fraction are below one nanosecond in every unit.
const MAX_FRACTION_DIGITS: usize = 18;

/// The reason why a string is not a Go duration. Each variant starts with that string.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GoDurationError<'a> {
    /// A number is missing, or the duration is too long.
    #[error("time: invalid duration {}", quote_ascii(.0))]
    Invalid(&'a str),
    /// A number has no unit.
    #[error("time: missing unit in duration {}", quote_ascii(.0))]
    MissingUnit(&'a str),
    /// The unit in the second field does not exist.
    #[error("time: unknown unit {} in duration {}", quote_ascii(.1), quote_ascii(.0))]
    UnknownUnit(&'a str, &'a str),
}

/// The reason why a string is not a Prometheus duration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PrometheusDurationError<'a> {
    /// The string is empty.
    #[error("empty duration string")]
    Empty,
    /// A number or a unit is missing, or the units are not in descending order.
    #[error("not a valid duration string: {}", quote(.0))]
    Invalid(&'a str),
    /// The unit in the second field does not exist.
    #[error("unknown unit {} in duration {}", quote(.1), quote(.0))]
    UnknownUnit(&'a str, &'a str),
    /// The duration is too long.
    #[error("duration out of range")]
    OutOfRange,
}

/// Parses a duration into nanoseconds, like Go's `time.ParseDuration`.
///
/// # Errors
/// [`GoDurationError`] if the syntax is invalid or the result overflows.
pub fn parse_go_duration_ns(text: &str) -> Result<i64, GoDurationError<'_>> {
    let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
    if unsigned == "0" {
        return Ok(0);
    }

    let magnitude = i128::from(sum_go_terms(text, unsigned, go_unit_ns)?);
    let signed = if text.starts_with('-') { -magnitude } else { magnitude };
    i64::try_from(signed).map_err(|_| GoDurationError::Invalid(text))
}

/// Like [`parse_go_duration_ns`], with TraceQL's syntax: `d` and `w` are units too, there is no sign, and 0
/// needs a unit.
#[must_use]
pub fn parse_traceql_duration_ns(text: &str) -> Option<i64> {
    let unit_ns = |unit: &str| match unit {
        "d" => Some(86_400_000_000_000),
        "w" => Some(7 * 86_400_000_000_000),
        _ => go_unit_ns(unit),
    };
    i64::try_from(sum_go_terms(text, text, unit_ns).ok()?).ok()
}

/// Formats a duration as Go does: `1h2m3.5s`, or with a smaller unit below one second, such as `1.5ms`.
#[must_use]
pub fn format_go_duration(ns: i64) -> String {
    let magnitude = ns.unsigned_abs();
    let sign = if ns < 0 { "-" } else { "" };
    let (unit, digits, unit_name) = match magnitude {
        0 => return "0s".into(),
        1..1_000 => (1, 0, "ns"),
        1_000..1_000_000 => (1_000, 3, "µs"),
        1_000_000..1_000_000_000 => (1_000_000, 6, "ms"),
        _ => (1_000_000_000, 9, "s"),
    };

    let (integer_part, fraction_part) = (magnitude / unit, magnitude % unit);
    let mut fraction = if fraction_part == 0 { String::new() } else { format!(".{fraction_part:0digits$}") };
    fraction.truncate(fraction.trim_end_matches('0').len());

    let (hours, minutes, seconds) = (integer_part / 3600, integer_part / 60 % 60, integer_part % 60);
    match () {
        () if unit_name != "s" || integer_part < 60 => format!("{sign}{integer_part}{fraction}{unit_name}"),
        () if hours == 0 => format!("{sign}{minutes}m{seconds}{fraction}s"),
        () => format!("{sign}{hours}h{minutes}m{seconds}{fraction}s"),
    }
}

fn go_unit_ns(unit: &str) -> Option<u64> {
    match unit {
        "ns" => Some(1),
        // The micro sign and the Greek letter.
        "us" | "µs" | "μs" => Some(1_000),
        "ms" => Some(1_000_000),
        "s" => Some(1_000_000_000),
        "m" => Some(60_000_000_000),
        "h" => Some(3_600_000_000_000),
        _ => None,
    }
}

/// Adds up the numbers and units in `terms`, which is `text` without its sign.
fn sum_go_terms<'a>(
    text: &'a str,
    mut terms: &'a str,
    unit_ns: impl Fn(&str) -> Option<u64>,
) -> Result<u64, GoDurationError<'a>> {
    let invalid = GoDurationError::Invalid(text);
    let mut total_ns = 0_u64;
    loop {
        let (integer, rest) = split_digits(terms);
        let (fraction, rest) = rest.strip_prefix('.').map_or(("", rest), split_digits);
        if integer.is_empty() && fraction.is_empty() {
            return Err(invalid);
        }

        let unit_end = rest.find(|c: char| c == '.' || c.is_ascii_digit()).unwrap_or(rest.len());
        let unit;
        (unit, terms) = rest.split_at(unit_end);
        if unit.is_empty() {
            return Err(GoDurationError::MissingUnit(text));
        }
        let factor = unit_ns(unit).ok_or(GoDurationError::UnknownUnit(text, unit))?;

        let sum_ns = scale_decimal(integer, fraction, factor).and_then(|ns| total_ns.checked_add(ns));
        total_ns = sum_ns.filter(|ns| *ns <= i64::MIN.unsigned_abs()).ok_or(invalid)?;
        if terms.is_empty() {
            return Ok(total_ns);
        }
    }
}

/// Multiplies the number `integer.fraction` by `factor` and rounds down. Either part may be empty.
fn scale_decimal(integer: &str, fraction: &str, factor: u64) -> Option<u64> {
    let parse = |digits: &str| if digits.is_empty() { Some(0) } else { digits.parse::<u64>().ok() };

    let fraction = &fraction[..fraction.len().min(MAX_FRACTION_DIGITS)];
    let scaled_fraction =
        u128::from(parse(fraction)?) * u128::from(factor) / 10_u128.pow(fraction.len() as u32);
    parse(integer)?.checked_mul(factor)?.checked_add(scaled_fraction as u64)
}

/// Parses a duration into milliseconds, like Prometheus' `model.ParseDuration`. Units must be in descending
/// order and must not repeat.
///
/// # Errors
/// [`PrometheusDurationError`] if the syntax is invalid or the duration overflows signed 64-bit nanoseconds.
pub fn parse_prometheus_duration_ms(text: &str) -> Result<i64, PrometheusDurationError<'_>> {
    if text == "0" {
        return Ok(0);
    }
    sum_prometheus_terms(text, i64::MAX as u64 / 1_000_000).map(|ms| ms as i64)
}

/// Like [`parse_prometheus_duration_ms`], but 0 needs a unit and the duration may be longer.
#[must_use]
pub fn parse_duration_ms(text: &str) -> Option<u64> {
    sum_prometheus_terms(text, u64::MAX).ok()
}

fn sum_prometheus_terms(text: &str, max_ms: u64) -> Result<u64, PrometheusDurationError<'_>> {
    if text.is_empty() {
        return Err(PrometheusDurationError::Empty);
    }

    let invalid = PrometheusDurationError::Invalid(text);
    let mut terms = text;
    let mut total_ms = 0_u64;
    let mut previous_unit_ms = u64::MAX;
    while !terms.is_empty() {
        let (digits, rest) = split_digits(terms);
        let count: u64 = digits.parse().map_err(|_| invalid)?;

        let unit;
        (unit, terms) = rest.split_at(rest.find(|c: char| c.is_ascii_digit()).unwrap_or(rest.len()));
        let unit_ms = match PROMETHEUS_UNITS.iter().find(|(name, _)| *name == unit) {
            Some(&(_, unit_ms)) if unit_ms < previous_unit_ms => unit_ms,
            None if !unit.is_empty() => return Err(PrometheusDurationError::UnknownUnit(text, unit)),
            _ => return Err(invalid),
        };
        previous_unit_ms = unit_ms;

        let sum_ms = count.checked_mul(unit_ms).and_then(|ms| total_ms.checked_add(ms));
        total_ms = sum_ms.filter(|ms| *ms <= max_ms).ok_or(PrometheusDurationError::OutOfRange)?;
    }
    Ok(total_ms)
}

fn split_digits(text: &str) -> (&str, &str) {
    text.split_at(text.bytes().take_while(u8::is_ascii_digit).count())
}

/// Quotes a string as Go does in duration errors, with control and non-ASCII bytes escaped.
fn quote_ascii(text: &str) -> String {
    let mut out = String::from('"');
    for byte in text.bytes() {
        match byte {
            b'"' | b'\\' => out.extend(['\\', char::from(byte)]),
            b' '..0x80 => out.push(char::from(byte)),
            _ => out.push_str(&format!("\\x{byte:02x}")),
        }
    }
    out + "\""
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_go_durations() {
        for (text, expected) in [
            ("1s", Ok(1_000_000_000)),
            ("-2s", Ok(-2_000_000_000)),
            ("0", Ok(0)),
            ("1h30m", Ok(5_400_000_000_000)),
            ("1.5s", Ok(1_500_000_000)),
            ("+.5µs", Ok(500)),
            ("1.9999999999999999999999ns", Ok(1)),
            ("-9223372036854775808ns", Ok(i64::MIN)),
            ("9223372036854775808ns", Err(r#"time: invalid duration "9223372036854775808ns""#)),
            ("1d", Err(r#"time: unknown unit "d" in duration "1d""#)),
            ("1é", Err(r#"time: unknown unit "\xc3\xa9" in duration "1\xc3\xa9""#)),
            ("90", Err(r#"time: missing unit in duration "90""#)),
        ] {
            let parsed = parse_go_duration_ns(text).map_err(|error| error.to_string());
            assert_eq!(parsed, expected.map_err(str::to_owned), "{text}");
        }
        for text in
            ["", "fast", "-", ".s", "1s ", "99999999999h", "9999999999999999999999999999999999999999h"]
        {
            assert!(parse_go_duration_ns(text).is_err(), "{text}");
        }
    }

    #[test]
    fn formats_go_durations() {
        let cases = [
            (0, "0s"),
            (1, "1ns"),
            (1_100, "1.1µs"),
            (2_200_000, "2.2ms"),
            (-3_300_000_000, "-3.3s"),
            (245_000_000_000, "4m5s"),
            (18_367_001_000_000, "5h6m7.001s"),
            (i64::MIN, "-2562047h47m16.854775808s"),
        ];
        for (ns, expected) in cases {
            assert_eq!(format_go_duration(ns), expected);
        }
    }

    #[test]
    fn traceql_durations_have_days_and_no_sign() {
        assert_eq!(parse_traceql_duration_ns("1.5d1w"), Some(734_400_000_000_000));
        for text in ["0", "-1s", "+1s", "1y", "20000w"] {
            assert_eq!(parse_traceql_duration_ns(text), None, "{text}");
        }
    }

    #[test]
    fn parses_prometheus_durations() {
        for (text, expected) in [
            ("0", Ok(0)),
            ("1y2w3d4h5m6s7ms", Ok(33_019_506_007)),
            ("", Err("empty duration string")),
            ("5", Err(r#"not a valid duration string: "5""#)),
            ("-5m", Err(r#"not a valid duration string: "-5m""#)),
            ("1m1m", Err(r#"not a valid duration string: "1m1m""#)),
            ("1.5m", Err(r#"unknown unit "." in duration "1.5m""#)),
            ("293y", Err("duration out of range")),
        ] {
            let parsed = parse_prometheus_duration_ms(text).map_err(|error| error.to_string());
            assert_eq!(parsed, expected.map_err(str::to_owned), "{text}");
        }
        assert_eq!(parse_duration_ms("0"), None);
        assert_eq!(parse_duration_ms("1000y"), Some(31_536_000_000_000));
    }
}
