//! Merges log lines, metric query states and streams. A line is stored on one shard, so lines are sorted but
//! never deduplicated.

use std::collections::BTreeMap;

use tricord_fragment::log::{LogLines, LogStreamSummary, LogTotals};
use tricord_fragment::{Partial, PartialBody};
use tricord_logql::metric::{MetricSeries, PartialSeries};
use tricord_model::Labels;

use super::lists::unexpected_partial;
use crate::error::Error;

/// Returns the first `limit` lines of all shards, ordered by time, stream and arrival. The order is reversed
/// unless `forward` is set.
///
/// # Errors
/// [`Error::Internal`] if a partial has an unexpected kind.
pub fn merge_lines(partials: Vec<Partial>, limit: usize, forward: bool) -> Result<LogLines, Error> {
    let mut merged = LogLines::default();
    for partial in partials {
        let PartialBody::LogLines(lines) = partial.body else { return Err(unexpected_partial("log lines")) };
        merged.append(lines);
    }
    merged.sort_and_truncate(limit, forward);
    Ok(merged)
}

/// Collects lines so that consecutive lines are at least an interval apart.
#[derive(Debug)]
pub struct IntervalSampler {
    interval_ns: i64,
    sampled: LogLines,
}

impl IntervalSampler {
    /// Creates an empty sampler.
    #[must_use]
    pub fn new(interval_ns: i64) -> Self {
        Self { interval_ns, sampled: LogLines::default() }
    }

    /// Keeps each line of `page` that is at least the interval away from the last kept line. Returns the
    /// number of lines added.
    pub fn add(&mut self, mut page: LogLines) -> usize {
        let mut last = self.last_ns();
        page.lines.retain(|line| {
            let is_apart =
                last.is_none_or(|last| line.time_ns.abs_diff(last) >= self.interval_ns.unsigned_abs());
            if is_apart {
                last = Some(line.time_ns);
            }
            is_apart
        });
        page.remove_unused_labels();

        let count = page.lines.len();
        self.sampled.append(page);
        count
    }

    /// Returns the timestamp of the last kept line.
    #[must_use]
    pub fn last_ns(&self) -> Option<i64> {
        self.sampled.lines.last().map(|line| line.time_ns)
    }

    /// Returns the number of kept lines.
    #[must_use]
    pub fn len(&self) -> usize {
        self.sampled.lines.len()
    }

    /// Returns whether no line has been kept.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.sampled.lines.is_empty()
    }

    /// Returns the first `limit` kept lines.
    #[must_use]
    pub fn into_lines(mut self, limit: usize) -> LogLines {
        self.sampled.lines.truncate(limit);
        self.sampled
    }
}

/// Merges the states of a range aggregation from all shards.
///
/// # Errors
/// Same as [`merge_lines`].
pub fn merge_series(partials: Vec<Partial>) -> Result<PartialSeries, Error> {
    let mut merged = PartialSeries::default();
    for partial in partials {
        let PartialBody::LogSeries(states) = partial.body else {
            return Err(unexpected_partial("LogQL aggregation states"));
        };
        merged.merge(states);
    }
    Ok(merged)
}

/// Returns the streams, sorted by labels, with their line and byte counts summed.
///
/// # Errors
/// Same as [`merge_lines`].
pub fn merge_streams(partials: Vec<Partial>) -> Result<Vec<LogStreamSummary>, Error> {
    let mut merged: BTreeMap<Labels, (u64, u64)> = BTreeMap::new();
    for partial in partials {
        let PartialBody::LogStreams(streams) = partial.body else {
            return Err(unexpected_partial("streams"));
        };
        for stream in streams {
            let (entries, bytes) = merged.entry(stream.labels).or_default();
            *entries += stream.lines;
            *bytes += stream.bytes;
        }
    }
    let summary = |(labels, (entries, bytes))| LogStreamSummary { labels, lines: entries, bytes };
    Ok(merged.into_iter().map(summary).collect())
}

/// Sums the stream totals of all shards.
///
/// # Errors
/// Same as [`merge_lines`].
pub fn merge_totals(partials: Vec<Partial>) -> Result<LogTotals, Error> {
    let mut merged = LogTotals::default();
    for partial in partials {
        let PartialBody::LogTotals(totals) = partial.body else {
            return Err(unexpected_partial("stream totals"));
        };
        merged.add(&totals);
    }
    Ok(merged)
}

/// Returns one series per label name: the sum of the input series that have that label. The input has one
/// series per set of label names. Skips names that fail `is_wanted`.
#[must_use]
pub fn sum_by_label_name(series: Vec<MetricSeries>, is_wanted: impl Fn(&str) -> bool) -> Vec<MetricSeries> {
    let mut sums: BTreeMap<String, BTreeMap<i64, f64>> = BTreeMap::new();
    for MetricSeries { labels, points } in series {
        for (name, _) in labels.into_iter().filter(|(name, _)| is_wanted(name)) {
            let sum = sums.entry(name).or_default();
            points.iter().for_each(|(time_ns, value)| *sum.entry(*time_ns).or_default() += value);
        }
    }
    let to_series = |(name, points): (_, BTreeMap<_, _>)| MetricSeries {
        labels: vec![(name, String::new())],
        points: points.into_iter().collect(),
    };
    sums.into_iter().map(to_series).collect()
}

#[cfg(test)]
mod tests;
