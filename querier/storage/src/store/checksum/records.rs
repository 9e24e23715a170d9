//! Hashes the records of each signal. Nodes of different releases compare these hashes, so a change to them
//! needs a new cluster format level.

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};

use tricord_model::downsampling::interval_start;
use tricord_model::{Labels, LogRow, Matcher, SampleValue, SeriesPoints};
use tricord_profile::ProfileSelector;
use xxhash_rust::xxh3::xxh3_64;

use crate::logs::{LogsQuery, LogsVisitor, RecordInfo};
use crate::reader::TimeRange;
use crate::reader::metrics::samples::{SampleSelection, finish_histograms};
use crate::{Error, StoreReader};

/// Each window has its own checksum, because data is usually lost in whole windows.
const WINDOW_MS: i64 = 1_800_000;
const NANOS_PER_MS: i64 = 1_000_000;
/// Maximum number of samples in memory at a time, unless more series of a metric share one timestamp.
const MAX_SAMPLES_PER_READ: u64 = if cfg!(test) { 50 } else { 250_000 };
/// The number of groups into which metric names are hashed.
const METRIC_GROUPS: u64 = 256;

/// The number of records, and the wrapping sum of their hashes.
#[derive(Default)]
pub(super) struct RecordSum {
    pub(super) records: u64,
    pub(super) hash: u64,
}

/// The sums of the windows that have records, by start time.
#[derive(Default)]
pub(super) struct WindowSums(pub(super) BTreeMap<i64, RecordSum>);

impl WindowSums {
    /// Adds a record that consists of `fields`.
    pub(super) fn add<const N: usize>(&mut self, time_ms: i64, fields: [u64; N]) {
        let hash = xxh3_64(fields.map(u64::to_le_bytes).as_flattened());
        let sum = self.0.entry(interval_start(time_ms, WINDOW_MS)).or_default();
        sum.records += 1;
        sum.hash = sum.hash.wrapping_add(hash);
    }

    pub(super) fn merge(&mut self, other: &Self) {
        for (window_ms, other) in &other.0 {
            let sum = self.0.entry(*window_ms).or_default();
            sum.records += other.records;
            sum.hash = sum.hash.wrapping_add(other.hash);
        }
    }

    fn add_series(&mut self, labels: &Labels, points: &SeriesPoints) {
        let series = labels.fingerprint() as u64;
        for sample in points.iter() {
            let time = sample.t_ms as u64;
            match &sample.value {
                SampleValue::Float(value) => self.add(sample.t_ms, [series, time, value.to_bits()]),
                SampleValue::Histogram(histogram) => {
                    self.add(sample.t_ms, [series, time, histogram.count.to_bits(), histogram.sum.to_bits()]);
                }
            }
        }
    }
}

/// The samples of the metrics whose names hash to the same group.
#[derive(Default)]
pub(super) struct MetricGroup {
    pub(super) sums: WindowSums,
    /// Whether any series is stored downsampled.
    pub(super) is_downsampled: bool,
}

/// Returns the groups by number. Reads one metric at a time, and a large metric in several time slices.
pub(super) fn sum_samples(
    reader: &StoreReader,
    range: &Range<i64>,
) -> Result<BTreeMap<u64, MetricGroup>, Error> {
    let names = reader.label_values("__name__", &[], (range.start, range.end - 1), 0, None)?;

    let mut groups: BTreeMap<u64, MetricGroup> = BTreeMap::new();
    for name in &names {
        let group = groups.entry(xxh3_64(name.as_bytes()) % METRIC_GROUPS).or_default();
        let matchers = [Matcher::equal("__name__", name.as_str())];
        let mut from_ms = range.start;
        let mut slice_ms = range.end - range.start;
        while from_ms < range.end {
            let slice = TimeRange { from_ms, until_ms: from_ms.saturating_add(slice_ms).min(range.end) - 1 };
            let max_samples = if slice_ms > 1 { MAX_SAMPLES_PER_READ } else { u64::MAX };
            let selection =
                SampleSelection { matchers: &matchers, max_samples, max_labels: None, partition: None };
            let finish = |_: &Labels, points: &mut SeriesPoints| finish_histograms(points, slice);

            match reader.read_series(selection, slice, &finish) {
                Ok((series, has_downsampled)) => {
                    group.is_downsampled |= has_downsampled;
                    series.iter().for_each(|(labels, points)| group.sums.add_series(labels, points));
                    from_ms = slice.until_ms + 1;

                    let samples: usize = series.iter().map(|(_, points)| points.len()).sum();
                    if (samples as u64) < MAX_SAMPLES_PER_READ / 2 {
                        slice_ms *= 2;
                    }
                }
                Err(Error::QueryLimit { .. }) if slice_ms > 1 => slice_ms /= 2,
                Err(error) => return Err(error),
            }
        }
    }
    Ok(groups)
}

#[derive(Default)]
struct LogHasher {
    stream: u64,
    sums: WindowSums,
}

impl LogsVisitor for LogHasher {
    fn start_stream(&mut self, labels: &Labels) {
        self.stream = labels.fingerprint() as u64;
    }

    fn visit_row(&mut self, record: &LogRow<'_>, _info: RecordInfo) -> Result<(), Error> {
        let fields = [self.stream, record.time_ns as u64, xxh3_64(record.line.as_bytes())];
        self.sums.add(record.time_ns.div_euclid(NANOS_PER_MS), fields);
        Ok(())
    }
}

pub(super) fn sum_logs(reader: &StoreReader, range: &Range<i64>) -> Result<WindowSums, Error> {
    let query = LogsQuery {
        start_ns: range.start.saturating_mul(NANOS_PER_MS),
        end_ns: range.end.saturating_mul(NANOS_PER_MS),
        forward: true,
        ..LogsQuery::default()
    };

    let mut hasher = LogHasher::default();
    reader.scan_logs(&query, &mut hasher)?;
    Ok(hasher.sums)
}

pub(super) fn sum_spans(reader: &StoreReader, range: &Range<i64>) -> Result<WindowSums, Error> {
    let to_ns = |time_ms: i64| u64::try_from(time_ms.saturating_mul(NANOS_PER_MS)).unwrap_or(0);
    let mut sums = WindowSums::default();
    let Some(last_ns) = to_ns(range.end).checked_sub(1) else { return Ok(sums) };

    reader.scan_spans(to_ns(range.start), last_ns, &mut |span| {
        let fields =
            [xxh3_64(&span.trace_id.0), u64::from_le_bytes(span.span_id), span.start_ns, span.end_ns];
        sums.add(span.start_ns as i64 / NANOS_PER_MS, fields);
        ControlFlow::Continue(())
    })?;
    Ok(sums)
}

pub(super) fn sum_profiles(reader: &StoreReader, range: &Range<i64>) -> Result<WindowSums, Error> {
    let mut sums = WindowSums::default();
    reader.profile_headers(&ProfileSelector::new(range.start, range.end - 1), &mut |header| {
        sums.add(header.time_ms, [header.labels.fingerprint() as u64, header.time_ms as u64, header.total]);
        ControlFlow::Continue(())
    })?;
    Ok(sums)
}
