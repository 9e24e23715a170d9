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
    /// Whether exceeding `max_results` is an error instead of a truncation.
    bounded: bool,
}

impl FetchLimit {
    pub(super) fn new(limit: u64, limits: QueryLimits) -> Self {
        let bounded = limit == 0 || limit > limits.max_series;
        let keep = usize::try_from(if bounded { limits.max_series } else { limit }).unwrap_or(usize::MAX);
        Self { ask: keep.saturating_add(1), keep, bounded }
    }

    /// Returns the limit of a label or series fragment, whose list can come from several batches.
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

    /// Sorts, deduplicates and truncates a list that has reached the limit. If the list is still full,
    /// returns its last item, which is the cutoff for other batches.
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
    /// The timestamp of a log line, encoded by [`direction_key`].
    time_ns: Mutex<Option<i64>>,
}

impl LimitCutoff {
    /// Truncates a worker's merged label or series list to the limit and updates the cutoff.
    ///
    /// # Errors
    /// `Limit` if the list exceeds `max_series`.
    pub(crate) fn fold(&self, fragment: &Fragment, body: &mut PartialBody) -> Result<(), Error> {
        let Some(ask) = FetchLimit::of(fragment) else { return Ok(()) };
        match body {
            PartialBody::Names(names) => note(&self.text, ask.fold(names)?),
            PartialBody::Series(series) => note(&self.labels, ask.fold(series)?),
            _ => {}
        }
        Ok(())
    }

    /// Keeps the first `limit` PromQL result series in label order and updates the cutoff. A `limit` of 0 is
    /// unlimited.
    pub(crate) fn fold_columns(&self, first: u64, columns: &mut Vec<Column>) {
        let first = usize::try_from(first).unwrap_or(usize::MAX);
        if first == 0 || columns.len() < first {
            return;
        }
        columns.sort_by(|a, b| a.labels.cmp(&b.labels));
        columns.truncate(first);
        note(&self.labels, columns.last().map(|column| &column.labels));
    }

    /// Like [`LimitCutoff::trim_columns`], for raw samples.
    pub(crate) fn fold_raw(&self, first: u64, series: &mut Vec<(Labels, Points)>) {
        if first == 0 || (series.len() as u64) < first {
            return;
        }
        series.sort_by(|a, b| a.0.cmp(&b.0));
        if keep_first(series, first) == first {
            note(&self.labels, series.last().map(|(labels, _)| labels));
        }
    }

    /// Truncates log lines to the query's limit and updates the cutoff.
    pub(crate) fn fold_lines(&self, query: &LogLinesQuery, lines: &mut LogLines) {
        let limit = query.limit as usize;
        lines.keep_first(limit, query.forward);
        let last = lines.lines.last().filter(|_| lines.lines.len() == limit);
        note(&self.time_ns, last.map(|line| turned(line.time_ns, query.forward)).as_ref());
    }

    /// Returns the last log timestamp, in query direction, that can still be in the result.
    pub(crate) fn time_ns(&self, forward: bool) -> Option<i64> {
        self.time_ns.lock().map(|time_ns| turned(time_ns, forward))
    }

    /// Returns the last label name or value that can still be in the result.
    pub(crate) fn last_text(&self) -> Option<String> {
        self.text.lock().clone()
    }

    /// Returns the last series that can still be in the result.
    pub(crate) fn last(&self) -> Option<Labels> {
        self.labels.lock().clone()
    }
}

/// Maps a timestamp to a key that ascends in query direction. The function is its own inverse.
fn turned(time_ns: i64, forward: bool) -> i64 {
    if forward { time_ns } else { !time_ns }
}

/// Lowers the cutoff to `last` if `last` sorts earlier.
fn note<T: Ord + Clone>(cutoff: &Mutex<Option<T>>, last: Option<&T>) {
    let Some(last) = last else { return };
    let mut cutoff = cutoff.lock();
    if cutoff.as_ref().is_none_or(|before| last < before) {
        *cutoff = Some(last.clone());
    }
}

/// Applies the fragment's limit to the merged and sorted list.
pub(crate) fn cut(fragment: &Fragment, partial: &mut Partial) -> Result<(), Error> {
    let Some(ask) = FetchLimit::of(fragment) else { return Ok(()) };
    partial.truncated |= match &mut partial.body {
        PartialBody::Names(names) => ask.cut(names)?,
        PartialBody::Series(series) => ask.cut(series)?,
        _ => false,
    };
    Ok(())
}

/// Truncates sorted series after the first `limit` series that have a value other than a stale marker.
/// Returns how many series with a value remain.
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
