//! Scans the table `samples`.
//!
//! Storage returns all samples of a selection together, so the scan reads the time range in slices. The length
//! of a slice adapts to the number of samples in the previous one.

use std::borrow::Cow;
use std::ops::ControlFlow;
use std::sync::Arc;

use foldhash::HashSet;
use tricord_fragment::sql::{ScanColumn, TableColumn, TableScan};
use tricord_fragment::{FragmentStats, QueryLimits};
use tricord_model::downsampling::MAX_INTERVAL_MS;
use tricord_model::row_list::gather;
use tricord_model::{FloatHistogram, Labels, SeriesPoints, is_stale};
use tricord_sql::datafusion::arrow::array::{ArrayRef, Float64Array};
use tricord_sql::json;
use tricord_sql::labels::{label_name, matchers};
use tricord_sql::rows::{RowBlock, RowSink, TARGET_BLOCK_ROWS};
use tricord_sql::schema::NANOS_PER_MS;
use tricord_storage::{self as storage, StoreReader};
use tricord_wire::Error;

use super::columns::{
    dictionary_array, integer_array, row_indexes, text_array, time_array, unknown_column, wanted_range,
};

const FIRST_SLICE_MS: i64 = 60_000;
/// The number of samples that a slice should have.
const TARGET_SLICE_SAMPLES: u64 = 2_000_000;
/// A slice with more samples than this is abandoned and read in shorter slices.
const MAX_SLICE_SAMPLES: u64 = 2 * TARGET_SLICE_SAMPLES;
/// The largest factor between the lengths of consecutive slices.
const MAX_SLICE_GROWTH: i64 = 8;

/// Pushes the samples that `scan` selects into `sink`.
pub(super) fn scan(
    reader: &StoreReader,
    scan: &TableScan,
    limits: &QueryLimits,
    sink: &mut dyn RowSink,
) -> Result<FragmentStats, Error> {
    let mut stats = FragmentStats::default();
    let (start_ms, end_ms) = to_millis(wanted_range(scan, sink));
    let Some((mut first_ms, mut last_ms)) = reader.sample_time_bounds(start_ms, end_ms)? else {
        return Ok(stats);
    };

    let matchers = matchers(&scan.conditions);
    let mut slice_ms = FIRST_SLICE_MS;
    let mut fingerprints: HashSet<u128> = HashSet::default();
    while first_ms <= last_ms {
        let (from_ms, until_ms) = if sink.prefers_oldest() {
            (first_ms, last_ms.min(first_ms.saturating_add(slice_ms - 1)))
        } else {
            (first_ms.max(last_ms.saturating_sub(slice_ms - 1)), last_ms)
        };

        // A series has at most one sample per millisecond, so the shortest slice needs no limit of its own.
        // Downsampling reads whole intervals, so a shorter slice would not read less.
        let shortest_ms = if reader.has_downsampling_from(from_ms) { MAX_INTERVAL_MS } else { 1 };
        let max_samples = if until_ms - from_ms < shortest_ms { u64::MAX } else { MAX_SLICE_SAMPLES };
        let mut series = match reader.select_unsorted(&matchers, from_ms - 1, until_ms, max_samples) {
            Err(storage::Error::QueryLimit { .. }) if from_ms < until_ms => {
                slice_ms = ((until_ms - from_ms) / 4).max(1);
                continue;
            }
            result => result?,
        };

        let samples: u64 = series.iter().map(|(_, points)| points.len() as u64).sum();
        stats.samples += samples;
        stats.peak_samples = stats.peak_samples.max(samples);
        series.retain(|(labels, _)| is_selected(scan, labels));
        for info in series.iter().filter_map(|(_, points)| points.downsampling.as_ref()) {
            stats.resolution_ms = stats.resolution_ms.max(info.max_interval_ms(from_ms, until_ms));
        }

        fingerprints.extend(series.iter().map(|(labels, _)| labels.fingerprint()));
        if fingerprints.len() as u64 > limits.max_series {
            return Err(storage::Error::QueryLimit { resource: "series", limit: limits.max_series }.into());
        }

        if push_series(scan, &series, sink)?.is_break() {
            break;
        }

        let (start_ms, end_ms) = to_millis(wanted_range(scan, sink));
        (first_ms, last_ms) =
            if from_ms == first_ms { (until_ms + 1, last_ms) } else { (first_ms, from_ms - 1) };
        (first_ms, last_ms) = (first_ms.max(start_ms), last_ms.min(end_ms));
        let growth = (TARGET_SLICE_SAMPLES / samples.max(1)) as i64;
        slice_ms = slice_ms.saturating_mul(growth.clamp(1, MAX_SLICE_GROWTH));
    }

    Ok(FragmentStats { series: fingerprints.len() as u64, bytes: reader.bytes_read(), ..stats })
}

/// Returns the first and last millisecond timestamp within an inclusive range of nanoseconds.
fn to_millis((start_ns, end_ns): (i64, i64)) -> (i64, i64) {
    let start_ms = start_ns.div_euclid(NANOS_PER_MS) + i64::from(start_ns.rem_euclid(NANOS_PER_MS) > 0);
    (start_ms, end_ns.div_euclid(NANOS_PER_MS))
}

/// Returns whether a series satisfies all conditions on labels.
fn is_selected(scan: &TableScan, labels: &Labels) -> bool {
    scan.conditions.iter().all(|condition| {
        label_name(&condition.column).is_none_or(|name| condition.test.accepts(labels.get(name)))
    })
}

/// Pushes the samples of `series` in blocks, without stale markers.
fn push_series(
    scan: &TableScan,
    series: &[(Labels, SeriesPoints)],
    sink: &mut dyn RowSink,
) -> Result<ControlFlow<()>, Error> {
    let differs_by_sample = |column: &ScanColumn| {
        use TableColumn as C;
        matches!(column, ScanColumn::Table(C::Time | C::TimeNs | C::Value | C::Histogram))
    };
    let counts_samples =
        scan.columns.contains(&ScanColumn::RowCount) && !scan.columns.iter().any(differs_by_sample);

    let mut rows = SampleRows::default();
    for (labels, points) in series {
        let mut is_listed = false;
        for (index, (t_ms, value)) in points.t_ms.iter().zip(&points.floats).enumerate() {
            let histogram: Option<&FloatHistogram> = points.histogram_at(index).map(|histogram| &**histogram);
            if is_stale(histogram.map_or(*value, |histogram| histogram.sum)) {
                continue;
            }
            if counts_samples && is_listed {
                rows.counts[rows.series.len() - 1] += 1;
                continue;
            }

            if rows.row_count() == TARGET_BLOCK_ROWS {
                if sink.push(&mut rows)?.is_break() {
                    return Ok(ControlFlow::Break(()));
                }
                (rows, is_listed) = (SampleRows::default(), false);
            }

            if !is_listed {
                rows.series.push(labels);
                rows.counts.push(1);
                is_listed = true;
            }
            rows.series_indexes.push(rows.series.len() as u32 - 1);
            rows.times_ns.push(t_ms.saturating_mul(NANOS_PER_MS));
            rows.values.push(*value);
            rows.histograms.push(histogram);
        }
    }

    if rows.row_count() == 0 { Ok(ControlFlow::Continue(())) } else { sink.push(&mut rows) }
}

/// A block of samples. If samples are only counted, it has one row per series.
#[derive(Default)]
struct SampleRows<'a> {
    series: Vec<&'a Labels>,
    /// For each series, the number of samples that each of its rows represents.
    counts: Vec<i64>,
    /// For each row, an index into `series`.
    series_indexes: Vec<u32>,
    times_ns: Vec<i64>,
    values: Vec<f64>,
    histograms: Vec<Option<&'a FloatHistogram>>,
}

impl RowBlock for SampleRows<'_> {
    fn row_count(&self) -> usize {
        self.times_ns.len()
    }

    fn column(&mut self, column: &ScanColumn, rows: Option<&[u32]>) -> Result<ArrayRef, Error> {
        let rows = row_indexes(rows, self.row_count());
        Ok(match column {
            ScanColumn::RowCount => integer_array(gather(&self.counts, &gather(&self.series_indexes, &rows))),
            ScanColumn::Table(time @ (TableColumn::Time | TableColumn::TimeNs)) => {
                time_array(*time, gather(&self.times_ns, &rows))
            }
            ScanColumn::Table(TableColumn::Value) if self.histograms.iter().all(Option::is_none) => {
                Arc::new(Float64Array::from(gather(&self.values, &rows)))
            }
            ScanColumn::Table(TableColumn::Value) => {
                let rows = rows.iter().map(|row| *row as usize);
                let values = rows.map(|row| self.histograms[row].is_none().then_some(self.values[row]));
                Arc::new(values.collect::<Float64Array>())
            }
            ScanColumn::Table(TableColumn::Histogram) => {
                text_array(rows.iter().map(|row| self.histograms[*row as usize].map(json::histogram_json)))
            }
            ScanColumn::Table(
                TableColumn::Name | TableColumn::Job | TableColumn::Instance | TableColumn::Labels,
            )
            | ScanColumn::Member(TableColumn::Labels, _) => {
                let series = self.series.as_slice();
                let codes = gather(&self.series_indexes, &rows);
                dictionary_array(codes, series.len(), |index| series_text(column, series[index]))?
            }
            _ => return Err(unknown_column(column)),
        })
    }
}

/// Returns the value of a column that is the same for all samples of a series.
fn series_text<'a>(column: &ScanColumn, labels: &'a Labels) -> Option<Cow<'a, str>> {
    match column {
        ScanColumn::Table(TableColumn::Labels) => Some(json::series_labels_json(labels).into()),
        _ => labels.get(label_name(column)?).map(Cow::Borrowed),
    }
}
