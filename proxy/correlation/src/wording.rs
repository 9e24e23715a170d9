//! Formats figures, entities and failures for summaries and evidence.

use tricord_api::types::entities::{EntityId, EntityKind};

use crate::definitions::MetricUnit;
use crate::reader::FailureExample;

const MAX_DECIMALS: isize = 6;
/// A longer message is shown with its start and its end, where libraries put the underlying error.
const MAX_MESSAGE_CHARS: usize = 140;

/// Formats a number with two or three significant digits.
pub(crate) fn format_number(value: f64) -> String {
    let decimals: isize = match value.abs() {
        _ if value.fract() == 0.0 => 0,
        ..0.1 => 1 - value.abs().log10().floor() as isize,
        ..1.0 => 2,
        ..10.0 => 1,
        _ => 0,
    };
    let decimals = decimals.min(MAX_DECIMALS).unsigned_abs();

    // Adding zero removes the sign of a negative zero.
    format!("{:.decimals$}", value + 0.0)
}

pub(crate) fn format_percent(share: f64) -> String {
    let percent = share * 100.0;
    if percent > 0.0 && percent < 1.0 { format!("{percent:.1}%") } else { format!("{:.0}%", percent + 0.0) }
}

pub(crate) fn format_seconds(seconds: f64) -> String {
    match seconds {
        ..1.0 => format!("{} ms", format_number(seconds * 1e3)),
        ..172_800.0 => format!("{} s", format_number(seconds)),
        _ => format!("{:.0} days", seconds / 86_400.0),
    }
}

pub(crate) fn format_value(value: f64, unit: MetricUnit) -> String {
    const MIB: f64 = 1_048_576.0;
    match unit {
        MetricUnit::Number => format_number(value),
        MetricUnit::Ratio => format_percent(value),
        MetricUnit::Bytes if value < 1024.0 * MIB => format!("{} MiB", format_number(value / MIB)),
        MetricUnit::Bytes => format!("{} GiB", format_number(value / MIB / 1024.0)),
        MetricUnit::Seconds => format_seconds(value),
        MetricUnit::Cores => format!("{value:.2} cores"),
        MetricUnit::PerSecond => format!("{} per second", format_number(value)),
    }
}

/// Formats a time as `14:02 UTC`.
pub(crate) fn format_time_of_day(time_ms: i64) -> String {
    let minutes = time_ms.div_euclid(60_000).rem_euclid(24 * 60);
    format!("{:02}:{:02} UTC", minutes / 60, minutes % 60)
}

/// Formats a time as `2026-03-04 14:02 UTC`.
pub(crate) fn format_date_and_time(time_ms: i64) -> String {
    let time = jiff::Timestamp::from_millisecond(time_ms).unwrap_or_default();
    time.strftime("%Y-%m-%d %H:%M UTC").to_string()
}

pub(crate) fn count_of(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Returns the name of an entity, with its kind unless that is obvious.
pub(crate) fn describe_entity(entity: &EntityId) -> String {
    let kind = match entity.kind {
        EntityKind::Database => "database",
        EntityKind::Cache => "cache",
        EntityKind::Queue => "queue",
        EntityKind::Host => "host",
        _ if !entity.namespace.is_empty() => return format!("{}/{}", entity.namespace, entity.name),
        _ => "",
    };
    if entity.name.contains(kind) { entity.name.clone() } else { format!("{kind} {}", entity.name) }
}

/// Removes the middle of a long message, between words.
fn shorten(message: &str) -> String {
    let chars: Vec<char> = message.chars().collect();
    if chars.len() <= MAX_MESSAGE_CHARS {
        return message.to_owned();
    }

    let start = String::from_iter(&chars[..MAX_MESSAGE_CHARS / 2]);
    let end = String::from_iter(&chars[chars.len() - MAX_MESSAGE_CHARS / 2..]);
    let start = start.rsplit_once(' ').map_or(start.as_str(), |(words, _)| words);
    let end = end.split_once(' ').map_or(end.as_str(), |(_, words)| words);
    format!("{start} … {end}")
}

/// Describes a failure, as in `KeyError: 'coupon' at checkout (orders.py:42)`. `failure` is its type or status.
pub(crate) fn describe_example(failure: &str, example: &FailureExample) -> String {
    let kind = if failure.is_empty() { &example.exception } else { failure };
    let short_kind = if kind.contains(' ') { kind } else { kind.rsplit('.').next().unwrap_or_default() };

    let message = shorten(&example.message);
    let mut text = match message.as_str() {
        "" => short_kind.to_owned(),
        _ if message.contains(short_kind) => format!("\"{message}\""),
        _ => format!("{short_kind} \"{message}\""),
    };
    if !example.frame.is_empty() && !text.is_empty() {
        text.push_str(&format!(" at {}", example.frame));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_are_short() {
        assert_eq!([0.004, 0.114, 1.0].map(format_percent), ["0.4%", "11%", "100%"]);
        assert_eq!([0.00123, 0.27, 2.04].map(format_seconds), ["1.2 ms", "270 ms", "2.0 s"]);
        assert_eq!([0.00123, 12.0, 1e-9].map(format_number), ["0.0012", "12", "0.000000"]);
        assert_eq!(format_time_of_day(86_400_000 + 14 * 3_600_000 + 150_000), "14:02 UTC");
    }
}
