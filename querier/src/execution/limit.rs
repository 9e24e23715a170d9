//! Result limits that apply across the batches of a fragment.
//!
//! After a batch has filled the limit, later batches skip everything that sorts after its last item.

use parking_lot::Mutex;
use tricord_fragment::log::{LogLines, LogLinesQuery};
use tricord_fragment::{Fragment, FragmentBody, Partial, PartialBody, QueryLimits};
use tricord_model::{Labels, Points, is_stale};
use tricord_promql::value::Column;
use tricord_wire::Error;

/// The number of items to fetch: one more than the limit, so that truncation can be detected.
pub(super) struct FetchLimit {
    ask: usize,
    keep: usize,
    /// Whether passing `keep` is an error rather than a cut.
    bounded: bool,
}

impl FetchLimit {
    pub(super) fn new(limit: u64, limits: QueryLimits) -> Self {
        let bounded = limit == 0 || limit > limits.max_series;
        let keep = usize::try_from(if bounded { limits.max_series } else { limit }).unwrap_or(usize::MAX);
        Self { ask: keep.saturating_add(1), keep, bounded }
    }

    /// That of a fragment whose list may be put together from several batches.
    fn of(fragment: &Fragment) -> Option<Self> {
        use FragmentBody as B;
        match &fragment.body {
            B::LabelNames(query) | B::LabelValues { query, .. } | B::Series(query) => {
                Some(Self::new(query.limit, fragment.limits))
            }
            _ => None,
        }
    }

    pub(super) fn limit(&self) -> u64 {
        self.ask as u64
    }

    pub(super) fn cut<T>(&self, items: &mut Vec<T>) -> Result<bool, Error> {
        let truncated = items.len() > self.keep;
        if truncated && self.bounded {
            let text = format!(
                "more than {} results on one data node: narrow the matchers or the time range, ask with a limit, or \
                 raise the proxy's max_series",
                self.keep
            );
            return Err(Error::new(tricord_wire::ErrorKind::Limit, text));
        }
        items.truncate(self.keep);
        Ok(truncated)
    }

    /// Sorts a list that has become longer than what is asked for, and cuts it to that; answers the last item of a list
    /// that is as long then: nothing behind it is wanted of other batches.
    fn fold<'i, T: Ord>(&self, items: &'i mut Vec<T>) -> Result<Option<&'i T>, Error> {
        if items.len() < self.ask {
            return Ok(None);
        }
        items.sort();
        items.dedup();
        if self.bounded && items.len() >= self.ask {
            self.cut(items)?;
        }
        items.truncate(self.ask);
        Ok(items.last().filter(|_| items.len() == self.ask))
    }
}

/// The sort position at which earlier batches filled the limit. Later batches skip everything after it.
#[derive(Default)]
pub(crate) struct LimitCutoff {
    text: Mutex<Option<String>>,
    labels: Mutex<Option<Labels>>,
    /// The time of a log line, as [`turned`] has it.
    time_ns: Mutex<Option<i64>>,
}

impl LimitCutoff {
    /// Takes note of what a thread has put together, and cuts that to what is asked for.
    ///
    /// # Errors
    /// `Limit` where it has more than it may.
    pub(crate) fn fold(&self, fragment: &Fragment, body: &mut PartialBody) -> Result<(), Error> {
        let Some(ask) = FetchLimit::of(fragment) else { return Ok(()) };
        match body {
            PartialBody::Names(names) => note(&self.text, ask.fold(names)?),
            PartialBody::Series(series) => note(&self.labels, ask.fold(series)?),
            _ => {}
        }
        Ok(())
    }

    /// The same for series with values, of which only the first are wanted.
    pub(crate) fn fold_columns(&self, first: u64, columns: &mut Vec<Column>) {
        let first = usize::try_from(first).unwrap_or(usize::MAX);
        if first == 0 || columns.len() < first {
            return;
        }
        columns.sort_by(|a, b| a.labels.cmp(&b.labels));
        columns.truncate(first);
        note(&self.labels, columns.last().map(|column| &column.labels));
    }

    /// The same for raw samples.
    pub(crate) fn fold_raw(&self, first: u64, series: &mut Vec<(Labels, Points)>) {
        if first == 0 || (series.len() as u64) < first {
            return;
        }
        series.sort_by(|a, b| a.0.cmp(&b.0));
        if keep_first(series, first) == first {
            note(&self.labels, series.last().map(|(labels, _)| labels));
        }
    }

    /// The same for log lines.
    pub(crate) fn fold_lines(&self, query: &LogLinesQuery, lines: &mut LogLines) {
        let limit = query.limit as usize;
        lines.keep_first(limit, query.forward);
        let last = lines.lines.last().filter(|_| lines.lines.len() == limit);
        note(&self.time_ns, last.map(|line| turned(line.time_ns, query.forward)).as_ref());
    }

    /// The time behind which no log line is wanted.
    pub(crate) fn time_ns(&self, forward: bool) -> Option<i64> {
        self.time_ns.lock().map(|time_ns| turned(time_ns, forward))
    }

    /// Returns the last label name or value that can still be in the result.
    pub(crate) fn last_text(&self) -> Option<String> {
        self.text.lock().clone()
    }

    /// The series behind which nothing is wanted.
    pub(crate) fn last(&self) -> Option<Labels> {
        self.labels.lock().clone()
    }
}

/// A time so that those come first that a query wants first; and back.
fn turned(time_ns: i64, forward: bool) -> i64 {
    if forward { time_ns } else { !time_ns }
}

/// The nearest of all that were noted counts.
fn note<T: Ord + Clone>(cutoff: &Mutex<Option<T>>, last: Option<&T>) {
    let Some(last) = last else { return };
    let mut cutoff = cutoff.lock();
    if cutoff.as_ref().is_none_or(|before| last < before) {
        *cutoff = Some(last.clone());
    }
}

/// Holds a list that was put together from batches, sorted, to what is asked for.
pub(crate) fn cut(fragment: &Fragment, partial: &mut Partial) -> Result<(), Error> {
    let Some(ask) = FetchLimit::of(fragment) else { return Ok(()) };
    partial.truncated |= match &mut partial.body {
        PartialBody::Names(names) => ask.cut(names)?,
        PartialBody::Series(series) => ask.cut(series)?,
        _ => false,
    };
    Ok(())
}

/// Cuts sorted series behind the first ones that have a value: stale markers are none. Answers how many these are.
pub(super) fn keep_first(series: &mut Vec<(Labels, Points)>, first: u64) -> u64 {
    let has_value = |points: &Points| {
        points.histograms.iter().any(|(_, histogram)| !is_stale(histogram.sum))
            || points.floats.iter().any(|value| !is_stale(*value))
    };
    let (mut found, mut keep) = (0, 0);
    for (_, points) in series.iter() {
        if found == first {
            break;
        }
        found += u64::from(has_value(points));
        keep += 1;
    }
    series.truncate(keep);
    found
}
