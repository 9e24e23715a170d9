//! Formats figures, entities and findings for summaries and evidence.

use tricord_api::types::causes::CauseEvidence;
use tricord_api::types::entities::{EntityId, EntityKind};
use tricord_api::types::inspection::{Finding, FindingKind};

use crate::definitions::MetricUnit;
use crate::period::Period;

const MAX_DECIMALS: isize = 6;

/// Formats a number with two or three significant digits.
pub fn format_number(value: f64) -> String {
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

/// Formats a fraction as a percentage, with one decimal below 1%.
pub fn format_percent(share: f64) -> String {
    let percent = share * 100.0;
    if percent > 0.0 && percent < 1.0 { format!("{percent:.1}%") } else { format!("{:.0}%", percent + 0.0) }
}

/// Formats a duration in milliseconds, seconds or days.
pub fn format_seconds(seconds: f64) -> String {
    match seconds {
        ..1.0 => format!("{} ms", format_number(seconds * 1e3)),
        ..172_800.0 => format!("{} s", format_number(seconds)),
        _ => format!("{:.0} days", seconds / 86_400.0),
    }
}

/// Formats a metric value with its unit.
pub fn format_value(value: f64, unit: MetricUnit) -> String {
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

fn format_minute(time_ms: i64) -> String {
    let minutes = time_ms.div_euclid(60_000).rem_euclid(24 * 60);
    format!("{:02}:{:02}", minutes / 60, minutes % 60)
}

/// Formats a time as `14:02 UTC`.
pub fn format_time_of_day(time_ms: i64) -> String {
    format!("{} UTC", format_minute(time_ms))
}

/// Formats a period as `from 14:02 to 14:04 UTC`.
#[must_use]
pub fn format_period(period: Period) -> String {
    format!("from {} to {}", format_minute(period.start_ms), format_time_of_day(period.end_ms))
}

/// Formats an onset, as in `since 14:02 UTC or earlier` if the problem already existed in the oldest data that was read.
#[must_use]
pub fn format_since(onset_ms: i64, may_be_earlier: bool) -> String {
    format!("since {}{}", format_time_of_day(onset_ms), if may_be_earlier { " or earlier" } else { "" })
}

/// Formats a time as `2026-03-04 14:02 UTC`.
pub fn format_date_and_time(time_ms: i64) -> String {
    let time = jiff::Timestamp::from_millisecond(time_ms).unwrap_or_default();
    time.strftime("%Y-%m-%d %H:%M UTC").to_string()
}

/// Formats a count with a noun that has a regular plural, such as `2 pods`.
pub fn count_of(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Returns the name of an entity, with its kind unless that is obvious.
pub fn describe_entity(entity: &EntityId) -> String {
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

/// Returns a finding whose summary is the description of its evidence and the next step, which may be empty.
pub fn new_finding(kind: FindingKind, entity: EntityId, evidence: CauseEvidence, next_step: &str) -> Finding {
    let mut summary = format!("{}.", evidence.description);
    let starts_with_word = ["the ", "since ", "from ", "no "].iter().any(|word| summary.starts_with(word));
    if starts_with_word {
        summary[..1].make_ascii_uppercase();
    }
    if !next_step.is_empty() {
        summary.push_str(&format!(" Next: {next_step}."));
    }
    Finding { kind, entity, summary, evidence: vec![evidence], ..Finding::default() }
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
        assert_eq!(format_period(Period { start_ms: 600_000, end_ms: 735_000 }), "from 00:10 to 00:12 UTC");
    }
}
