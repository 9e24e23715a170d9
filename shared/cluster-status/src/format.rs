//! Formats counts and byte sizes for human-readable output.

use std::fmt::Display;

/// Formats a count followed by its noun: `1 shard`, `2 replicas`, `12,345 series`.
#[must_use]
pub fn format_count(count: impl Display, noun: &str) -> String {
    let number = group_digits(count);
    format!("{number} {}", pluralize(number == "1", noun))
}

/// Returns `noun` unchanged if `is_one` is set, and otherwise its plural: `shards`, `entries`, `processes`,
/// `series`.
#[must_use]
pub fn pluralize(is_one: bool, noun: &str) -> String {
    match noun.strip_suffix('y') {
        _ if is_one => noun.to_owned(),
        Some(stem) => format!("{stem}ies"),
        None if noun.ends_with("ss") => format!("{noun}es"),
        None if noun.ends_with('s') => noun.to_owned(),
        None => format!("{noun}s"),
    }
}

/// Formats a count and its noun, followed by "is" or "are": `1 shard is`, `2 replicas are`.
pub(crate) fn format_count_with_verb(count: usize, noun: &str) -> String {
    format!("{} {}", format_count(count, noun), if count == 1 { "is" } else { "are" })
}

/// Formats a byte count with a binary unit, such as `1.5 GiB`.
#[must_use]
pub fn format_bytes(count: u64) -> String {
    let units = ["B", "KiB", "MiB", "GiB", "TiB"];
    let mut value = count as f64;
    let mut unit = 0;
    while value >= 1024.0 && unit + 1 < units.len() {
        value /= 1024.0;
        unit += 1;
    }
    if unit == 0 { format!("{count} B") } else { format!("{value:.1} {}", units[unit]) }
}

/// Inserts thousands separators: `12,345`.
pub(crate) fn group_digits(count: impl Display) -> String {
    let digits = count.to_string();
    let mut text = String::with_capacity(digits.len() * 4 / 3);
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// Formats a duration, rounded up: `40 s`, `14 min`, `3 h`.
pub(crate) fn format_duration(ms: u64) -> String {
    match ms.div_ceil(1_000) {
        seconds if seconds < 120 => format!("{seconds} s"),
        seconds if seconds < 7_200 => format!("{} min", seconds.div_ceil(60)),
        seconds => format!("{} h", seconds.div_ceil(3_600)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_counts_and_sizes() {
        assert_eq!([0, 999, 1_000, 1_234_567].map(group_digits), ["0", "999", "1,000", "1,234,567"]);
        assert_eq!(
            [format_count(1, "copy"), format_count(2, "copy"), format_count(0, "shard")],
            ["1 copy", "2 copies", "0 shards"]
        );
        assert_eq!([0, 1_023, 1_536, 5 << 40].map(format_bytes), ["0 B", "1023 B", "1.5 KiB", "5.0 TiB"]);
        assert_eq!([format_count(1, "series"), format_count(2_000, "series")], ["1 series", "2,000 series"]);
        assert_eq!(
            [format_count_with_verb(1, "copy"), format_count_with_verb(12, "shard")],
            ["1 copy is", "12 shards are"]
        );
        assert_eq!([pluralize(true, "process"), pluralize(false, "process")], ["process", "processes"]);
    }
}
