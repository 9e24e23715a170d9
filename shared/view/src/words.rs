//! Formats counts and byte sizes for human-readable output.

use std::fmt::Display;

/// Formats a count followed by its noun: `1 shard`, `2 replicas`, `12,345 series`.
#[must_use]
pub fn many(count: impl Display, thing: &str) -> String {
    let number = grouped(count);
    format!("{number} {}", noun(number == "1", thing))
}

/// Returns `noun` unchanged if `is_one` is set, and otherwise its plural: `shards`, `entries`, `processes`,
/// `series`.
#[must_use]
pub fn noun(is_one: bool, thing: &str) -> String {
    match thing.strip_suffix('y') {
        _ if is_one => thing.to_owned(),
        Some(stem) => format!("{stem}ies"),
        None if thing.ends_with("ss") => format!("{thing}es"),
        None if thing.ends_with('s') => thing.to_owned(),
        None => format!("{thing}s"),
    }
}

/// Formats a count and its noun, followed by "is" or "are": `1 shard is`, `2 replicas are`.
pub(crate) fn are(count: usize, thing: &str) -> String {
    format!("{} {}", many(count, thing), if count == 1 { "is" } else { "are" })
}

/// Formats a byte count with a binary unit, such as `1.5 GiB`.
#[must_use]
pub fn bytes(count: u64) -> String {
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
pub(crate) fn grouped(count: impl Display) -> String {
    let digits = count.to_string();
    let mut text = String::with_capacity(digits.len() * 4 / 3);
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_read_well() {
        assert_eq!([0, 999, 1_000, 1_234_567].map(grouped), ["0", "999", "1,000", "1,234,567"]);
        assert_eq!([many(1, "copy"), many(2, "copy"), many(0, "shard")], ["1 copy", "2 copies", "0 shards"]);
        assert_eq!([0, 1_023, 1_536, 5 << 40].map(bytes), ["0 B", "1023 B", "1.5 KiB", "5.0 TiB"]);
        assert_eq!([many(1, "series"), many(2_000, "series")], ["1 series", "2,000 series"]);
        assert_eq!([are(1, "copy"), are(12, "shard")], ["1 copy is", "12 shards are"]);
        assert_eq!([noun(true, "process"), noun(false, "process")], ["process", "processes"]);
    }
}
