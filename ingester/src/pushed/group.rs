//! The record of a pushed group, and its conversion to series.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use serde::{Deserialize, Serialize};
use tricord_api::types::heartbeats::{GRACE, PERIOD};
use tricord_metadata_client::StoredObject;
use tricord_metadata_client::namespaces::{Namespace, PUSHED_GROUPS};
use tricord_model::{Batch, Labels, METRIC_NAME, MetricKind, Sample, SeriesBatch};
use tricord_runtime::MAX_CLOCK_OFFSET_MS;

use crate::error::Error;

pub(super) const MAX_SERIES: usize = 10_000;
/// Maximum size of a push, and of a group's series before compression.
pub(crate) const MAX_DECODED_BYTES: usize = 4 << 20;
/// Maximum size of a group's series in the configuration store. Every push is a Raft log entry of that size.
const MAX_STORED_BYTES: usize = 256 << 10;
/// Separates the labels in a key.
pub(super) const KEY_SEPARATOR: &str = "/";
/// The first segment in the key of a Pushgateway group has an equals sign, so the keys cannot collide.
pub(super) const HEARTBEAT_KEY_PREFIX: &str = "heartbeat/";

/// The current values of a group.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct PushedGroup {
    /// The labels that all series of the group have.
    pub(crate) labels: Labels,
    /// The timestamp of the samples that the last change wrote.
    pub(super) updated_ms: i64,
    /// The gauges that Tricord maintains, by metric name. They have no further labels.
    pub(crate) gauges: BTreeMap<String, f64>,
    /// The client's series as a write batch, compressed with zstd, in Base64.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(super) series: String,
}

impl StoredObject for PushedGroup {
    const NAMESPACE: &'static Namespace = &PUSHED_GROUPS;
}

/// Returns the record key of the group with these grouping labels.
pub(crate) fn group_key(labels: &Labels) -> String {
    Vec::from_iter(labels.iter().map(key_segment)).join(KEY_SEPARATOR)
}

/// Returns the record key of a job's schedule.
pub(crate) fn heartbeat_key(name: &str) -> String {
    format!("{HEARTBEAT_KEY_PREFIX}{name}")
}

pub(super) fn key_segment((name, value): (&str, &str)) -> String {
    format!("{name}={}", BASE64.encode(value))
}

pub(super) fn too_large() -> Error {
    Error::TooLarge(format!(
        "a group may have {MAX_SERIES} series and {} MiB, or {} KiB after compression; split it with grouping \
         labels, or use remote write",
        MAX_DECODED_BYTES >> 20,
        MAX_STORED_BYTES >> 10
    ))
}

/// Returns a series with one float sample.
pub(super) fn float_series(labels: Labels, time_ms: i64, value: f64) -> SeriesBatch {
    SeriesBatch { labels, samples: vec![Sample::float(time_ms, value)], ..SeriesBatch::default() }
}

/// Returns the metric family of a series. `composite` has the names of the histograms and summaries.
fn find_family<'a>(series: &'a SeriesBatch, composite: &BTreeSet<String>) -> &'a str {
    let name = series.labels.name();
    let mut stems = ["_bucket", "_sum", "_count"].into_iter().filter_map(|suffix| name.strip_suffix(suffix));
    stems.find(|stem| composite.contains(*stem)).unwrap_or(name)
}

impl PushedGroup {
    /// Creates a group without series.
    pub(crate) fn new(labels: Labels) -> Self {
        Self { labels, ..Self::default() }
    }

    /// Returns the value of a gauge, or 0 if it is not set.
    pub(crate) fn gauge(&self, name: &str) -> f64 {
        self.gauges.get(name).copied().unwrap_or_default()
    }

    /// Returns the period and the grace time of a job's group.
    pub(super) fn schedule(&self) -> [f64; 2] {
        [self.gauge(PERIOD), self.gauge(GRACE)]
    }

    pub(crate) fn set_gauge(&mut self, name: &str, value: f64) {
        self.gauges.insert(name.to_owned(), value);
    }

    /// Returns the timestamp of the last change, or 0 if it came from a wrong clock that has since been set back.
    pub(super) fn last_change_ms(&self, now_ms: i64) -> i64 {
        let is_plausible = self.updated_ms <= now_ms + 2 * MAX_CLOCK_OFFSET_MS as i64;
        if is_plausible { self.updated_ms } else { 0 }
    }

    /// Replaces all of the client's series.
    pub(crate) fn replace_series(&mut self, pushed: &Batch) -> Result<(), Error> {
        let encoded = pushed.encode();
        if pushed.series.len() > MAX_SERIES || encoded.len() > MAX_DECODED_BYTES {
            return Err(too_large());
        }

        let compressed = zstd::bulk::compress(&encoded, zstd::DEFAULT_COMPRESSION_LEVEL)
            .map_err(|error| Error::Internal(format!("cannot compress a pushed group: {error}")))?;
        self.series = BASE64.encode(compressed);
        if self.series.len() > MAX_STORED_BYTES { Err(too_large()) } else { Ok(()) }
    }

    /// Replaces only the metric families that have series in `pushed`.
    pub(crate) fn merge_series(&mut self, pushed: &Batch) -> Result<(), Error> {
        let Batch { mut series, metadata, .. } = self.decode_series()?;

        let mut composite = BTreeSet::new();
        for (family, one) in metadata.iter().chain(&pushed.metadata) {
            if matches!(one.kind, MetricKind::Histogram | MetricKind::GaugeHistogram | MetricKind::Summary) {
                composite.insert(family.clone());
            }
        }
        let replaced: BTreeSet<&str> = pushed.series.iter().map(|one| find_family(one, &composite)).collect();

        series.retain(|one| !replaced.contains(find_family(one, &composite)));
        series.extend(pushed.series.iter().cloned());

        let kept = metadata.into_iter().filter(|(family, _)| !replaced.contains(family.as_str()));
        let metadata: BTreeMap<_, _> = kept.chain(pushed.metadata.iter().cloned()).collect();

        self.replace_series(&Batch { series, metadata: metadata.into_iter().collect(), spans: Vec::new() })
    }

    fn decode_series(&self) -> Result<Batch, Error> {
        if self.series.is_empty() {
            return Ok(Batch::default());
        }

        let corrupt = |reason: String| Error::Internal(format!("corrupt group {}: {reason}", self.labels));
        let compressed = BASE64.decode(&self.series).map_err(|error| corrupt(error.to_string()))?;
        let encoded = zstd::decode_all(compressed.as_slice()).map_err(|error| corrupt(error.to_string()))?;
        Batch::decode(&encoded).map_err(|error| corrupt(error.to_string()))
    }

    /// Returns all series of the group, each with one sample at `time_ms`.
    pub(super) fn to_batch(&self, time_ms: i64) -> Result<Batch, Error> {
        let mut batch = self.decode_series()?;
        for sample in batch.series.iter_mut().flat_map(|series| &mut series.samples) {
            sample.t_ms = time_ms;
        }

        for (name, value) in &self.gauges {
            let labels = self.labels.to_builder().set(METRIC_NAME, name).finish();
            batch.series.push(float_series(labels, time_ms, *value));
        }
        Ok(batch)
    }
}
