//! Converts the Java agent's JVM snapshots to metrics. The names follow OpenTelemetry's conventions if the
//! values have the same meaning.

use std::collections::BTreeMap;

use opentelemetry_proto::tonic::metrics::v1::{AggregationTemporality, Metric};
use tricord_ingest_types::Error;

use self::ValueType::{Bytes, Count, Increment, IncrementMillis, Percent, Total};
use super::ITEM_BYTES;
use super::instance::ServiceInstance;
use crate::agent_message::{Message, counter, gauge, number_point};
use crate::otlp_builder::{OtlpBuilder, string_attribute};

/// The encoding, unit and temporality of a value.
#[derive(Clone, Copy)]
enum ValueType {
    Count,
    Bytes,
    /// A double between 0 and 100.
    Percent,
    /// A count since the JVM started.
    Total,
    /// A count since the previous snapshot.
    Increment,
    IncrementMillis,
}

/// The source of a metric's only label.
#[derive(Clone, Copy)]
enum LabelSource {
    None,
    ThreadState(&'static str),
    /// The label's key, and its values indexed by field 1 of the message.
    Enum(&'static str, &'static [&'static str]),
}

const AREA: LabelSource = LabelSource::Enum("jvm.memory.type", &["non_heap", "heap"]);
const PHASE: LabelSource = LabelSource::Enum("jvm.gc.phase", &["young", "old", "normal"]);
const POOL: LabelSource = LabelSource::Enum(
    "jvm.memory.pool.name",
    &[
        "code_cache",
        "new_gen",
        "old_gen",
        "survivor",
        "perm_gen",
        "metaspace",
        "z_heap",
        "compressed_class_space",
        "code_heap_non_nmethods",
        "code_heap_profiled_nmethods",
        "code_heap_non_profiled_nmethods",
    ],
);

/// The field of a message in `JVMMetric`, the field of the value in that message, and the resulting metric.
/// Pools have their own metrics, so that a sum does not count memory twice.
const METRICS: &[(u32, u32, ValueType, &str, LabelSource)] = &[
    (2, 2, Percent, "jvm.cpu.recent_utilization", LabelSource::None),
    (3, 2, Bytes, "jvm.memory.init", AREA),
    (3, 3, Bytes, "jvm.memory.limit", AREA),
    (3, 4, Bytes, "jvm.memory.used", AREA),
    (3, 5, Bytes, "jvm.memory.committed", AREA),
    (4, 2, Bytes, "jvm.memory.pool.init", POOL),
    (4, 3, Bytes, "jvm.memory.pool.limit", POOL),
    (4, 4, Bytes, "jvm.memory.pool.used", POOL),
    (4, 5, Bytes, "jvm.memory.pool.committed", POOL),
    (5, 2, Increment, "jvm.gc.collections", PHASE),
    (5, 3, IncrementMillis, "jvm.gc.time", PHASE),
    (6, 1, Count, "jvm.thread.live", LabelSource::None),
    (6, 2, Count, "jvm.thread.daemon", LabelSource::None),
    (6, 3, Count, "jvm.thread.peak", LabelSource::None),
    (6, 4, Count, "jvm.thread.count", LabelSource::ThreadState("runnable")),
    (6, 5, Count, "jvm.thread.count", LabelSource::ThreadState("blocked")),
    (6, 6, Count, "jvm.thread.count", LabelSource::ThreadState("waiting")),
    (6, 7, Count, "jvm.thread.count", LabelSource::ThreadState("timed_waiting")),
    (7, 1, Count, "jvm.class.count", LabelSource::None),
    (7, 2, Total, "jvm.class.unloaded", LabelSource::None),
    (7, 3, Total, "jvm.class.loaded", LabelSource::None),
];

/// Decodes a `JVMMetricCollection`.
///
/// # Errors
/// [`Error::Invalid`] if the message is malformed, or [`Error::TooLarge`] if it exceeds the budget.
pub fn decode_jvm_metrics(encoded: &[u8], out: &mut OtlpBuilder) -> Result<(), Error> {
    let collection = Message::parse(encoded)?;
    let resource = ServiceInstance::read(&collection, 2).resource()?;
    // Each metric scans the snapshots. Charging for the scans bounds their time.
    out.budget.charge(encoded.len().saturating_mul(METRICS.len()))?;

    for snapshot in collection.repeated(1) {
        let snapshot = snapshot?;
        let mut metrics = Vec::new();
        out.budget.charge(ITEM_BYTES)?;

        for &(group_field, value_field, value_type, name, label) in METRICS {
            // Several pools or collectors can have the same type.
            let mut sums = BTreeMap::<_, f64>::new();
            for group in snapshot.repeated(group_field) {
                let group = group?;
                let value = value_type.read(&group, value_field);
                // The JVM reports an undefined size as -1.
                if value >= 0.0 {
                    *sums.entry(label.read(&group)).or_default() += value;
                }
            }

            let time_ms = snapshot.int64(1);
            metrics.extend(
                sums.into_iter().map(|(label, sum)| value_type.build_metric(name, label, time_ms, sum)),
            );
        }

        out.add_metrics(resource.clone(), metrics)?;
    }
    Ok(())
}

impl LabelSource {
    fn read(self, group: &Message<'_>) -> (&'static str, &'static str) {
        match self {
            Self::None => ("", ""),
            Self::ThreadState(state) => ("jvm.thread.state", state),
            Self::Enum(key, values) => (key, values.get(group.int64(1) as usize).copied().unwrap_or("other")),
        }
    }
}

impl ValueType {
    /// Returns a value in its base unit.
    fn read(self, group: &Message<'_>, field: u32) -> f64 {
        match self {
            Percent => group.double(field) / 100.0,
            IncrementMillis => group.int64(field) as f64 / 1000.0,
            Count | Bytes | Total | Increment => group.int64(field) as f64,
        }
    }

    fn build_metric(self, name: &str, label: (&str, &str), time_ms: i64, value: f64) -> Metric {
        let point = number_point(string_attribute(label.0, label.1).into_iter().collect(), time_ms, value);
        let (unit, temporality) = match self {
            Count => ("", None),
            Bytes => ("By", None),
            Percent => ("1", None),
            Total => ("", Some(AggregationTemporality::Cumulative)),
            Increment => ("", Some(AggregationTemporality::Delta)),
            IncrementMillis => ("s", Some(AggregationTemporality::Delta)),
        };
        let data = match temporality {
            Some(temporality) => counter(point, temporality),
            None => gauge(point),
        };
        Metric { name: name.to_owned(), unit: unit.to_owned(), data: Some(data), ..Metric::default() }
    }
}
