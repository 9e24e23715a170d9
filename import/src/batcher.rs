//! Encodes series into remote write requests of limited size.

use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};
use tricord_model::FloatHistogram;
use tricord_model::codec::Writer;
use tricord_model::protobuf::put;
use tricord_remote_read::chunk::SampleSink;

use crate::error::Error;
use crate::filter::SeriesFilter;
use crate::probe::{ProbeSampler, ProbeSet};
use crate::time_series::{HISTOGRAMS_FIELD, SAMPLES_FIELD};

/// A request is complete when it reaches this size before compression.
const MAX_REQUEST_BYTES: usize = 4 << 20;

/// The point in a source at which reading continues. It is stored in checkpoint files.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct SourcePosition {
    /// The start of the time slice. All earlier slices are complete.
    pub slice_ms: i64,
    /// The index of the TSDB block that is being read for the slice.
    pub block: usize,
    /// The number of series or lines that are complete.
    pub offset: usize,
    /// The completed fraction of the source, or 0 if its size is unknown.
    pub fraction: f64,
}

impl SourcePosition {
    /// The beginning of every source.
    pub const START: Self = Self { slice_ms: i64::MIN, block: 0, offset: 0, fraction: 0.0 };
}

/// A remote write request.
#[derive(Debug)]
pub struct WriteBatch {
    /// The Snappy-compressed request body.
    pub body: Vec<u8>,
    /// The number of samples in the request. It is 0 if the batch only reports a position.
    pub samples: u64,
    /// All data before this position is in this batch or an earlier one.
    pub position: SourcePosition,
    /// The samples of the request that may be read back.
    pub probes: ProbeSet,
}

/// Collects the series that a reader produces and emits them as [`WriteBatch`]es.
pub struct RequestBatcher {
    filter: SeriesFilter,
    max_samples: u64,
    emit: Box<dyn FnMut(WriteBatch) -> bool + Send>,
    is_canceled: bool,
    time_range: RangeInclusive<i64>,
    position: SourcePosition,
    /// The complete series of the current request.
    request: Vec<u8>,
    /// The number of samples in `request` and `series`.
    samples: u64,
    /// The current series: `labels_len` bytes of labels, followed by samples.
    series: Vec<u8>,
    labels_len: usize,
    sampler: ProbeSampler,
}

impl RequestBatcher {
    /// Creates a batcher that starts at `position` and passes requests of at most `max_samples` samples to
    /// `emit`. If `emit` returns `false`, the reader stops with [`Error::Canceled`].
    pub fn new(
        filter: SeriesFilter,
        position: SourcePosition,
        max_samples: u64,
        emit: impl FnMut(WriteBatch) -> bool + Send + 'static,
    ) -> Self {
        Self {
            filter,
            max_samples,
            emit: Box::new(emit),
            is_canceled: false,
            time_range: i64::MIN..=i64::MAX,
            position,
            request: Vec::new(),
            samples: 0,
            series: Vec::new(),
            labels_len: 0,
            sampler: ProbeSampler::default(),
        }
    }

    /// Returns the position up to which the source has been read.
    #[must_use]
    pub fn position(&self) -> SourcePosition {
        self.position
    }

    /// Drops subsequent samples that are outside `time_range`, in milliseconds.
    pub fn set_time_range(&mut self, time_range: RangeInclusive<i64>) {
        self.time_range = time_range;
    }

    /// Replaces [`SeriesFilter::dropped_labels`] for subsequent series.
    pub fn set_dropped_labels(&mut self, labels: &[(String, String)]) {
        self.filter.dropped_labels = labels.to_vec();
    }

    /// Records that all data before `position` has been read.
    ///
    /// # Errors
    /// [`Error::Canceled`] if the receiver of the requests has stopped, or [`Error::MixedReplicas`].
    pub fn advance(&mut self, position: SourcePosition) -> Result<(), Error> {
        self.position = position;
        self.check_canceled()
    }

    /// Emits the pending samples and the current position.
    ///
    /// # Errors
    /// [`Error::Canceled`] if the receiver of the requests has stopped, or [`Error::MixedReplicas`].
    pub fn flush(&mut self) -> Result<(), Error> {
        self.emit_request();
        self.check_canceled()
    }

    pub(crate) fn filter(&self) -> &SeriesFilter {
        &self.filter
    }

    pub(crate) fn check_canceled(&self) -> Result<(), Error> {
        if let Some(replicas) = &self.filter.ha_replicas {
            replicas.check()?;
        }
        if self.is_canceled { Err(Error::Canceled) } else { Ok(()) }
    }

    /// Starts a series. Returns `false` if it is not selected; the caller must then skip its samples.
    /// The filter does not apply to the labels in `kept`.
    pub(crate) fn begin_series(&mut self, labels: &[(&str, &str)], kept: &[(&str, &str)]) -> bool {
        self.move_series_to_request();
        self.series.clear();
        let is_selected = self.filter.encode_labels(labels, kept, &mut self.series);
        self.labels_len = self.series.len();
        is_selected
    }

    /// Adds an encoded `Sample` or `Histogram` message as the given field of the series.
    pub(crate) fn push_encoded(&mut self, field: u32, t_ms: i64, message: &[u8]) {
        if self.time_range.contains(&t_ms) {
            put::bytes(field, message, &mut self.series);
            self.count_sample();
        }
    }

    #[inline]
    fn count_sample(&mut self) {
        self.samples += 1;
        if self.samples >= self.max_samples || self.request.len() + self.series.len() >= MAX_REQUEST_BYTES {
            self.emit_request();
        }
    }

    /// Keeps the labels in `series`, so that the series can continue in the next request.
    fn move_series_to_request(&mut self) {
        if self.series.len() > self.labels_len {
            put::bytes(1, &self.series, &mut self.request);
            self.sampler.add(&self.series, self.labels_len);
            self.series.truncate(self.labels_len);
        }
    }

    fn emit_request(&mut self) {
        self.move_series_to_request();
        let samples = std::mem::take(&mut self.samples);
        let probes = self.sampler.finish_request();
        // Compression fails only above 4 GiB, and the readers limit their input to much less.
        self.is_canceled = self.is_canceled
            || match snap::raw::Encoder::new().compress_vec(&self.request) {
                Ok(body) => !(self.emit)(WriteBatch { body, samples, position: self.position, probes }),
                Err(_) => true,
            };
        self.request.clear();
    }
}

impl SampleSink for RequestBatcher {
    #[inline]
    fn push_float(&mut self, t_ms: i64, start_ms: i64, value: f64) {
        if !self.time_range.contains(&t_ms) {
            return;
        }
        let out = &mut self.series;
        put::bytes(SAMPLES_FIELD, &[], out);
        let start = out.len();
        put::fixed64(1, value.to_bits(), out);
        put::varint(2, t_ms as u64, out);
        if start_ms != 0 {
            put::varint(3, start_ms as u64, out);
        }
        // A sample takes at most 31 bytes, so its length fits in the byte that the empty message reserved.
        let len = out.len() - start;
        out[start - 1] = len as u8;
        self.count_sample();
    }

    fn push_histogram(&mut self, t_ms: i64, start_ms: i64, histogram: &FloatHistogram) {
        if self.time_range.contains(&t_ms) {
            self.push_encoded(HISTOGRAMS_FIELD, t_ms, &encode_histogram(t_ms, start_ms, histogram));
        }
    }
}

/// Encodes a `Histogram` message with float counts.
fn encode_histogram(t_ms: i64, start_ms: i64, histogram: &FloatHistogram) -> Vec<u8> {
    let (mut out, mut nested) = (Vec::with_capacity(256), Vec::new());
    let put_zigzag = |number: u32, value: i32, out: &mut Vec<u8>| {
        put::tag(number, 0, out);
        Writer::new(out).i64(i64::from(value));
    };
    for (number, value) in
        [(2, histogram.count), (3, histogram.sum), (5, histogram.zero_threshold), (7, histogram.zero_count)]
    {
        put::fixed64(number, value.to_bits(), &mut out);
    }
    put_zigzag(4, histogram.schema, &mut out);
    for (number, spans) in [(8, &histogram.negative_spans), (11, &histogram.positive_spans)] {
        for span in spans {
            nested.clear();
            put_zigzag(1, span.offset, &mut nested);
            put::varint(2, u64::from(span.length), &mut nested);
            put::bytes(number, &nested, &mut out);
        }
    }
    for (number, values) in
        [(10, &histogram.negative_buckets), (13, &histogram.positive_buckets), (16, &histogram.custom_values)]
    {
        if !values.is_empty() {
            nested.clear();
            nested.extend(values.iter().flat_map(|value| value.to_le_bytes()));
            put::bytes(number, &nested, &mut out);
        }
    }
    put::varint(14, histogram.counter_reset_hint as u64, &mut out);
    put::varint(15, t_ms as u64, &mut out);
    if start_ms != 0 {
        put::varint(17, start_ms as u64, &mut out);
    }
    out
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn probes_are_bounded_and_cover_the_whole_import() {
        let (sender, batches) = mpsc::channel();
        let emit = move |batch: WriteBatch| sender.send(batch).is_ok();
        let mut batcher = RequestBatcher::new(SeriesFilter::default(), SourcePosition::START, 1000, emit);
        for slice in 0..10 {
            for pod in 0..100 {
                assert!(batcher.begin_series(&[("__name__", "up"), ("pod", pod.to_string().as_str())], &[]));
                (0..200).for_each(|index| batcher.push_float(slice * 200 + index, 0, 1.0));
            }
        }
        batcher.flush().unwrap();

        let mut merged = ProbeSet::default();
        batches.try_iter().for_each(|batch| merged.merge(batch.probes));
        assert_eq!(merged.probes().count(), 200);
        for probe in merged.probes() {
            assert!(probe.labels.name() == "up" && probe.times_ms.len() <= 65, "{probe:?}");
            assert_eq!(probe.times_ms.last(), Some(&(probe.times_ms[0] + 199)));
        }
        let slices: HashSet<i64> = merged.probes().map(|probe| probe.times_ms[0]).collect();
        assert_eq!(slices.len(), 10);
    }
}
