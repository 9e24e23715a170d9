//! Formats strings, floats, durations and label names in PromQL syntax, and decodes and truncates text.

mod encoding;
mod go;
mod quoting;
mod unquoting;

use std::fmt::{self, Display, Formatter, Write as _};

pub use encoding::{InvalidText, decode_text, decode_text_as};
use go::non_finite_name;
pub use go::{float_e, float_g, float_g2};
pub use quoting::{is_printable, quote, quote_bytes, quote_char, quote_string, quote_with};
pub use unquoting::{EscapeError, EscapedValue, parse_escape, unquote};

/// Returns the first `max_chars` characters of `text`. For a limit in bytes, use [`str::floor_char_boundary`].
#[must_use]
pub fn truncate_chars(text: &str, max_chars: usize) -> &str {
    text.char_indices().nth(max_chars).map_or(text, |(end, _)| &text[..end])
}

/// Writes `items` with `separator` between them.
pub fn write_joined<T: Display>(out: &mut Formatter<'_>, items: &[T], separator: &str) -> fmt::Result {
    for (index, item) in items.iter().enumerate() {
        if index > 0 {
            out.write_str(separator)?;
        }
        item.fmt(out)?;
    }
    Ok(())
}

/// Formats a float without an exponent, using the fewest digits that round-trip.
pub fn format_float(value: f64) -> String {
    match non_finite_name(value) {
        Some(text) => text.to_owned(),
        None => format!("{value}"),
    }
}

/// Formats a float in Go's default format, which uses an exponent for very small and very large values.
pub fn format_short_float(value: f64) -> String {
    if value == 0.0 || (1e-4..1e21).contains(&value.abs()) { format!("{value}") } else { float_e(value) }
}

/// Formats a duration in milliseconds, for example as `1h30m`. Years and weeks are used only if they divide
/// the duration exactly.
#[must_use]
pub fn format_duration(ms: i64) -> String {
    let mut remaining_ms = ms.unsigned_abs();
    if remaining_ms == 0 {
        return "0s".to_owned();
    }
    let mut out = String::new();
    if ms < 0 {
        out.push('-');
    }
    const DAY_MS: u64 = 86_400_000;
    let units = [
        ("y", 365 * DAY_MS, true),
        ("w", 7 * DAY_MS, true),
        ("d", DAY_MS, false),
        ("h", 3_600_000, false),
        ("m", 60_000, false),
        ("s", 1000, false),
        ("ms", 1, false),
    ];
    for (unit, unit_ms, exact_only) in units {
        if exact_only && !remaining_ms.is_multiple_of(unit_ms) {
            continue;
        }
        let count = remaining_ms / unit_ms;
        if count > 0 {
            let _ = write!(out, "{count}{unit}");
            remaining_ms %= unit_ms;
        }
    }
    out
}

/// Returns whether a label name can be written without quotes.
pub fn is_plain_label(name: &str) -> bool {
    let mut chars = name.chars();
    chars.next().is_some_and(|c| c == '_' || c.is_ascii_alphabetic())
        && chars.all(|c| c == '_' || c.is_ascii_alphanumeric())
}

/// Returns whether a metric name can be written without quotes. Does not check for keywords, which the parser
/// may not accept as names.
pub fn is_plain_metric(name: &str) -> bool {
    let mut chars = name.chars();
    chars.next().is_some_and(|c| c == '_' || c == ':' || c.is_ascii_alphabetic())
        && chars.all(|c| c == '_' || c == ':' || c.is_ascii_alphanumeric())
}

/// Formats a label name, with quotes if necessary.
pub fn format_label(name: &str) -> String {
    if is_plain_label(name) { name.to_owned() } else { quote(name) }
}

/// Formats a label name for a list such as `by (…)`. Also quotes `inf` and `nan`, which would parse as
/// numbers, and `without`, which is not allowed there.
pub fn format_grouping_label(name: &str) -> String {
    let is_reserved = ["inf", "nan", "without"].iter().any(|word| name.eq_ignore_ascii_case(word));
    if is_reserved { quote(name) } else { format_label(name) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_durations_like_prometheus() {
        let minute = 60_000;
        for (ms, expected) in [
            (0, "0s"),
            (90 * minute, "1h30m"),
            (90 * 24 * 60 * minute, "90d"),
            (14 * 24 * 60 * minute, "2w"),
            (365 * 24 * 60 * minute, "1y"),
            (-1500, "-1s500ms"),
        ] {
            assert_eq!(format_duration(ms), expected);
        }
    }

    #[test]
    fn formats_floats_like_go() {
        assert_eq!(format_float(-0.0), "-0");
        assert_eq!(format_float(f64::INFINITY), "+Inf");
        assert_eq!(format_float(1e21), "1000000000000000000000");
        assert_eq!(format_short_float(1e21), "1e+21");
        assert_eq!(format_short_float(1.5e-7), "1.5e-07");
        assert_eq!(format_short_float(23.0), "23");
    }
}
