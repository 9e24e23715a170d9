//! Merging of lines, of series made of lines, and of streams. A line lies on one shard, so lines are put in order and never
//! compared.

use std::collections::BTreeMap;

use tricord_fragment::log::{LogLines, LogStreamSummary, LogTotals};
use tricord_fragment::{Partial, PartialBody};
use tricord_logql::metric::{Folded, Series};
use tricord_model::Labels;

use super::lists::mismatch;
use crate::error::Error;

/// The first lines of all shards: by time, then by stream, then as they arrived; backward it is all the other way round.
///
/// # Errors
/// [`Error::Internal`] when a partial is of another kind; so for all functions here.
pub fn lines(partials: Vec<Partial>, limit: usize, forward: bool) -> Result<LogLines, Error> {
    let mut all = LogLines::default();
    for partial in partials {
        let PartialBody::LogLines(lines) = partial.body else { return Err(mismatch("lines")) };
        all.append(lines);
    }
    all.keep_first(limit, forward);
    Ok(all)
}

/// Lines of which any two that follow each other are some time apart.
#[derive(Debug)]
pub struct IntervalSampler {
    interval_ns: i64,
    kept: LogLines,
}

impl IntervalSampler {
    /// None yet.
    #[must_use]
    pub fn new(interval_ns: i64) -> Self {
        Self { interval_ns, kept: LogLines::default() }
    }

    /// Takes those of the next lines that are far enough from the ones before; tells how many.
    pub fn take(&mut self, mut more: LogLines) -> usize {
        let mut last = self.last_ns();
        more.lines.retain(|line| {
            let is_apart =
                last.is_none_or(|last| line.time_ns.abs_diff(last) >= self.interval_ns.unsigned_abs());
            if is_apart {
                last = Some(line.time_ns);
            }
            is_apart
        });
        let count = more.lines.len();
        self.kept.append(more);
        count
    }

    /// The time of the last line.
    #[must_use]
    pub fn last_ns(&self) -> Option<i64> {
        self.kept.lines.last().map(|line| line.time_ns)
    }

    /// How many there are.
    #[must_use]
    pub fn len(&self) -> usize {
        self.kept.lines.len()
    }

    /// Whether there are none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.kept.lines.is_empty()
    }

    /// The first of them.
    #[must_use]
    pub fn first(mut self, limit: usize) -> LogLines {
        self.kept.lines.truncate(limit);
        self.kept
    }
}

/// The states of a range aggregation over all shards.
///
/// # Errors
/// As [`lines`].
pub fn series(partials: Vec<Partial>) -> Result<Folded, Error> {
    let mut all = Folded::default();
    for partial in partials {
        let PartialBody::LogSeries(folded) = partial.body else { return Err(mismatch("series of lines")) };
        all.merge(folded);
    }
    Ok(all)
}

/// Streams, sorted by their labels.
///
/// # Errors
/// As [`lines`].
pub fn streams(partials: Vec<Partial>) -> Result<Vec<LogStreamSummary>, Error> {
    let mut all: BTreeMap<Labels, (u64, u64)> = BTreeMap::new();
    for partial in partials {
        let PartialBody::LogStreams(streams) = partial.body else { return Err(mismatch("streams")) };
        for stream in streams {
            let (entries, bytes) = all.entry(stream.labels).or_default();
            *entries += stream.entries;
            *bytes += stream.bytes;
        }
    }
    let summary = |(labels, (entries, bytes))| LogStreamSummary { labels, entries, bytes };
    Ok(all.into_iter().map(summary).collect())
}

/// What the streams of all shards have together.
///
/// # Errors
/// As [`lines`].
pub fn totals(partials: Vec<Partial>) -> Result<LogTotals, Error> {
    let mut all = LogTotals::default();
    for partial in partials {
        let PartialBody::LogTotals(totals) = partial.body else { return Err(mismatch("totals of streams")) };
        all.add(&totals);
    }
    Ok(all)
}

/// The series of each name, out of those of sets of names; only of those that are wanted.
#[must_use]
pub fn by_name(series: Vec<Series>, is_wanted: impl Fn(&str) -> bool) -> Vec<Series> {
    let mut sums: BTreeMap<String, BTreeMap<i64, f64>> = BTreeMap::new();
    for Series { labels, points } in series {
        for (name, _) in labels.into_iter().filter(|(name, _)| is_wanted(name)) {
            let sum = sums.entry(name).or_default();
            points.iter().for_each(|(time_ns, value)| *sum.entry(*time_ns).or_default() += value);
        }
    }
    let series = |(name, points): (_, BTreeMap<_, _>)| Series {
        labels: vec![(name, String::new())],
        points: points.into_iter().collect(),
    };
    sums.into_iter().map(series).collect()
}

#[cfg(test)]
mod tests;
