//! Converts agent statistics to metrics. The names do not follow the JVM conventions, because the agents of
//! all languages send the same fields.

use opentelemetry_proto::tonic::metrics::v1::{AggregationTemporality, Metric};
use tricord_ingest_types::Error;
use tricord_model::protobuf::ProtoFields;

use self::StatType::{Bytes, Count, Increment, Millis, PackedSum, Ratio, Total, TotalMillis};
use super::metadata::Agent;
use crate::agent_message::{Message, counter, gauge, number_point, to_nanos};
use crate::otlp_builder::{OtlpBuilder, string_attribute};

/// Estimated memory of a metric with one data point.
const METRIC_BYTES: usize = 640;

/// The encoding, unit and temporality of a statistic.
#[derive(Clone, Copy)]
enum StatType {
    Count,
    Bytes,
    Millis,
    /// A double between 0 and 1.
    Ratio,
    /// A packed list of counts, which are summed.
    PackedSum,
    /// A count since the agent started.
    Total,
    TotalMillis,
    /// A count for the collection interval.
    Increment,
}

/// The path of a message in `PAgentStat`, the field in that message, its type, the metric and its `type` label.
type Stat = (&'static [u32], u32, StatType, &'static str, &'static str);

const STATS: &[Stat] = &[
    (&[3], 2, Bytes, "memory.used", "heap"),
    (&[3], 3, Bytes, "memory.limit", "heap"),
    (&[3], 4, Bytes, "memory.used", "non_heap"),
    (&[3], 5, Bytes, "memory.limit", "non_heap"),
    (&[3], 6, Total, "gc.collections", "old"),
    (&[3], 7, TotalMillis, "gc.time", "old"),
    (&[3, 8], 1, Total, "gc.collections", "young"),
    (&[3, 8], 2, TotalMillis, "gc.time", "young"),
    (&[4], 1, Ratio, "cpu.utilization", "process"),
    (&[4], 2, Ratio, "cpu.utilization", "system"),
    (&[5], 2, Increment, "transactions", "sampled_new"),
    (&[5], 3, Increment, "transactions", "sampled_continuation"),
    (&[5], 4, Increment, "transactions", "unsampled_new"),
    (&[5], 5, Increment, "transactions", "unsampled_continuation"),
    (&[5], 6, Increment, "transactions", "skipped_new"),
    (&[5], 7, Increment, "transactions", "skipped_continuation"),
    (&[6, 1], 3, PackedSum, "active_requests", ""),
    (&[8], 1, Millis, "response_time.mean", ""),
    (&[8], 2, Millis, "response_time.max", ""),
    (&[9], 1, Count, "deadlocked_threads", ""),
    (&[10], 1, Count, "open_file_descriptors", ""),
    (&[11], 2, Bytes, "memory.used", "direct"),
    (&[11], 4, Bytes, "memory.used", "mapped"),
    (&[13], 1, Count, "threads", ""),
    (&[14], 1, Count, "loaded_classes", ""),
];

/// Decodes a `PStatMessage`. URI statistics and profiler metrics are ignored.
///
/// # Errors
/// [`Error::Invalid`] if the message is malformed, or [`Error::TooLarge`] if it exceeds the budget.
pub fn decode_stats(encoded: &[u8], agent: &Agent, out: &mut OtlpBuilder) -> Result<(), Error> {
    let message = Message::parse(encoded)?;
    let mut metrics = Vec::new();
    for snapshot in message.repeated(1).chain(message.nested(2)?.repeated(1)) {
        let snapshot = snapshot?;
        out.budget.charge(STATS.len() * METRIC_BYTES)?;
        for stat @ (path, field, stat_type, _, label) in STATS {
            // Agents send -1 for a value that they cannot collect.
            let value = read_value(&snapshot, path, *field, *stat_type)?.filter(|value| *value >= 0.0);
            // Counts of spans get a warning while a series of untraced transactions has samples.
            let is_untraced = label.starts_with("unsampled_") || label.starts_with("skipped_");
            let value = value.filter(|value| *value > 0.0 || !is_untraced);
            metrics.extend(value.map(|value| build_metric(stat, &snapshot, value)));
        }
    }
    if metrics.is_empty() { Ok(()) } else { out.add_metrics(agent.resource.clone(), metrics) }
}

/// Returns a statistic in its base unit, or `None` if the message at `path` is missing.
fn read_value(
    message: &Message<'_>,
    path: &[u32],
    field: u32,
    stat_type: StatType,
) -> Result<Option<f64>, Error> {
    if let Some((first, rest)) = path.split_first() {
        return if message.has(*first) {
            read_value(&message.nested(*first)?, rest, field, stat_type)
        } else {
            Ok(None)
        };
    }

    Ok(Some(match stat_type {
        Ratio => message.double(field),
        Millis | TotalMillis => message.int64(field) as f64 / 1000.0,
        PackedSum => {
            let mut counts = ProtoFields(message.bytes(field));
            std::iter::from_fn(|| counts.varint().ok()).fold(0.0, |sum, count| sum + f64::from(count as i32))
        }
        Count | Bytes | Total | Increment => message.int64(field) as f64,
    }))
}

fn build_metric((_, _, stat_type, name, label): &Stat, snapshot: &Message<'_>, value: f64) -> Metric {
    let time_ms = snapshot.int64(1);
    let interval_ms = snapshot.int64(2);
    let mut point = number_point(string_attribute("type", label).into_iter().collect(), time_ms, value);
    let data = match stat_type {
        Total | TotalMillis => counter(point, AggregationTemporality::Cumulative),
        Increment => {
            point.start_time_unix_nano = to_nanos(time_ms.saturating_sub(interval_ms));
            counter(point, AggregationTemporality::Delta)
        }
        _ => gauge(point),
    };

    let unit = match stat_type {
        Bytes => "By",
        Millis | TotalMillis => "s",
        Ratio => "1",
        _ => "",
    };

    Metric { name: format!("pinpoint.{name}"), unit: unit.to_owned(), data: Some(data), ..Metric::default() }
}
