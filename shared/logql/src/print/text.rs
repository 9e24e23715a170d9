//! Formats numbers, durations and byte sizes as Go does.

use tricord_model::text::float_g;

/// Formats a number with six decimal places, or with full precision if six would change its value.
pub(super) fn format_six_decimals(value: f64) -> String {
    let text = format!("{value:.6}");
    if text.parse() == Ok(value) { text } else { float_g(value) }
}

/// Formats a duration like Go's `time.Duration`, for example `1h30m0s`, `1.5s` or `20ms`.
pub(super) fn format_go_duration(ns: i64) -> String {
    let sign = if ns < 0 { "-" } else { "" };
    let ns = ns.unsigned_abs();
    let format_fraction = |unit: u64| {
        let digits = unit.ilog10() as usize;
        let fraction = format!("{:0digits$}", ns % unit);
        match fraction.trim_end_matches('0') {
            "" => String::new(),
            fraction => format!(".{fraction}"),
        }
    };
    match ns {
        0 => "0s".to_owned(),
        1..1000 => format!("{sign}{ns}ns"),
        1000..1_000_000 => format!("{sign}{}{}µs", ns / 1000, format_fraction(1000)),
        1_000_000..1_000_000_000 => format!("{sign}{}{}ms", ns / 1_000_000, format_fraction(1_000_000)),
        _ => {
            let seconds = ns / 1_000_000_000;
            let rest = format!("{}{}s", seconds % 60, format_fraction(1_000_000_000));
            match (seconds / 3600, seconds / 60 % 60) {
                (0, 0) => format!("{sign}{rest}"),
                (0, minutes) => format!("{sign}{minutes}m{rest}"),
                (hours, minutes) => format!("{sign}{hours}h{minutes}m{rest}"),
            }
        }
    }
}

/// Formats a size such as `20kB` or `1.5MB`. Falls back to plain bytes if a larger unit would lose precision.
pub(super) fn format_bytes(size: u64) -> String {
    let units = ["kB", "MB", "GB", "TB"];
    let power = size.checked_ilog10().unwrap_or(0) / 3;
    let unit = power.checked_sub(1).and_then(|index| units.get(index as usize));
    let tenth = 1000u64.pow(power) / 10;
    match unit {
        Some(unit) if size.is_multiple_of(tenth) && size / tenth < 100 => {
            format!("{}.{}{unit}", size / tenth / 10, size / tenth % 10)
        }
        Some(unit) if size.is_multiple_of(tenth * 10) => format!("{}{unit}", size / tenth / 10),
        // The lexer would treat `0B` as the start of a binary literal.
        _ if size == 0 => "0kB".to_owned(),
        _ => format!("{size}B"),
    }
}
