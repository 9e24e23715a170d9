//! A bounded random selection of the imported samples, which an import reads back from the server.
//!
//! Each part of a series in a request is ranked by a hash, and the parts with the lowest ranks are kept. The
//! selection is therefore uniform over series and time, and those of several runs can be merged.

use std::collections::{BTreeMap, HashSet};
use std::hash::{DefaultHasher, Hasher};

use serde::{Deserialize, Serialize};
use tricord_model::{FloatHistogram, Labels, protobuf};
use tricord_remote_read::SeriesSink;
use tricord_remote_read::chunk::SampleSink;

use crate::error::Error;
use crate::time_series::{HISTOGRAMS_FIELD, SAMPLES_FIELD, histogram_time_ms, sample_time_ms};

/// A loss of 2% of the samples is detected with a probability of 98%.
const MAX_PROBES: usize = 200;
/// Maximum number of timestamps of a probe, in addition to the last one.
const MAX_TIMES: usize = 64;
/// Series with longer labels are not selected, which bounds the size of a checkpoint.
const MAX_LABELS_BYTES: usize = 8 << 10;
/// The rank depends on this many bytes after the labels, which distinguish the parts of a series.
const RANKED_SAMPLE_BYTES: usize = 64;

/// Timestamps at which a series must have samples.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SeriesProbe {
    /// The labels as they were sent.
    pub labels: Labels,
    /// In ascending order.
    pub times_ms: Vec<i64>,
}

impl SeriesProbe {
    /// Takes evenly spaced timestamps from an encoded `TimeSeries`.
    fn from_encoded(series: &[u8]) -> Self {
        let pairs =
            protobuf::messages(series, 1).map(|label| (protobuf::text(label, 1), protobuf::text(label, 2)));

        let mut all_ms: Vec<i64> = protobuf::messages(series, SAMPLES_FIELD).map(sample_time_ms).collect();
        all_ms.extend(protobuf::messages(series, HISTOGRAMS_FIELD).map(histogram_time_ms));
        all_ms.sort_unstable();

        let step = all_ms.len().div_ceil(MAX_TIMES).max(1);
        let mut times_ms: Vec<i64> = all_ms.iter().step_by(step).chain(all_ms.last()).copied().collect();
        times_ms.dedup();
        Self { labels: Labels::from_pairs(pairs), times_ms }
    }
}

/// The probes with the lowest ranks. It is stored in checkpoint files.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ProbeSet(BTreeMap<u64, SeriesProbe>);

impl ProbeSet {
    /// Returns the probes, in no meaningful order.
    pub fn probes(&self) -> impl Iterator<Item = &SeriesProbe> {
        self.0.values()
    }

    /// Adds the probes of `other`, and keeps those with the lowest ranks.
    pub fn merge(&mut self, other: Self) {
        other.0.into_iter().for_each(|(rank, probe)| self.insert(rank, probe));
    }

    fn insert(&mut self, rank: u64, probe: SeriesProbe) {
        self.0.insert(rank, probe);
        if self.0.len() > MAX_PROBES {
            self.0.pop_last();
        }
    }
}

/// Selects the probes of successive requests.
#[derive(Default)]
pub(crate) struct ProbeSampler {
    /// The probes of all requests. Only a series that displaces one of them is decoded.
    selected: ProbeSet,
    current_request: ProbeSet,
}

impl ProbeSampler {
    /// Considers an encoded `TimeSeries` that starts with `labels_len` bytes of labels.
    pub(crate) fn add(&mut self, series: &[u8], labels_len: usize) {
        let mut hasher = DefaultHasher::new();
        hasher.write(&series[..series.len().min(labels_len + RANKED_SAMPLE_BYTES)]);
        let rank = hasher.finish();

        let selected = &self.selected.0;
        let is_selected =
            selected.len() < MAX_PROBES || selected.last_key_value().is_some_and(|last| rank < *last.0);
        if is_selected && labels_len <= MAX_LABELS_BYTES {
            let probe = SeriesProbe::from_encoded(series);
            self.selected.insert(rank, probe.clone());
            self.current_request.insert(rank, probe);
        }
    }

    /// Returns the probes of the current request, and starts the next one.
    pub(crate) fn finish_request(&mut self) -> ProbeSet {
        std::mem::take(&mut self.current_request)
    }
}

/// Returns the timestamps of the series that has exactly `labels` in a remote read response.
///
/// # Errors
/// If the response is malformed or too large.
pub fn read_times(content_type: &str, body: &[u8], labels: &Labels) -> Result<HashSet<i64>, Error> {
    let mut collector = TimeCollector { labels, times_ms: HashSet::new() };
    tricord_remote_read::read_response(content_type, body, &mut collector)?;
    Ok(collector.times_ms)
}

struct TimeCollector<'a> {
    labels: &'a Labels,
    times_ms: HashSet<i64>,
}

impl SampleSink for TimeCollector<'_> {
    fn push_float(&mut self, t_ms: i64, _: i64, _: f64) {
        self.times_ms.insert(t_ms);
    }

    fn push_histogram(&mut self, t_ms: i64, _: i64, _: &FloatHistogram) {
        self.times_ms.insert(t_ms);
    }
}

impl SeriesSink for TimeCollector<'_> {
    fn start_series(&mut self, labels: &[(&str, &str)]) -> bool {
        Labels::from_pairs(labels.iter().copied()) == *self.labels
    }

    fn push_sample_message(&mut self, message: &[u8]) {
        self.times_ms.insert(sample_time_ms(message));
    }

    fn push_histogram_message(&mut self, message: &[u8]) {
        self.times_ms.insert(histogram_time_ms(message));
    }

    fn is_stopped(&self) -> bool {
        false
    }
}
