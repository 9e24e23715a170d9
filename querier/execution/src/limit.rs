//! Result limits that apply across the batches of a fragment.
//!
//! After a batch has filled the limit, later batches skip everything that sorts after its last item.

use parking_lot::Mutex;
use tricord_fragment::log::{LogLines, LogLinesQuery};
use tricord_fragment::{Fragment, FragmentBody, Partial, PartialBody, QueryLimits};
use tricord_model::{Labels, SeriesPoints, is_stale};
use tricord_promql::value::SeriesColumn;
use tricord_wire::Error;

/// The number of items to fetch: one more than the limit, so that truncation can be detected.
pub(super) struct FetchLimit {
    fetch_count: usize,
    max_results: usize,
    /// Whether exceeding `max_results` is an error instead of a truncation.
    is_hard_limit: bool,
}

impl FetchLimit {
    pub(super) fn new(limit: u64, limits: QueryLimits) -> Self {
        let is_hard_limit = limit == 0 || limit > limits.max_series;
        let max_results =
            usize::try_from(if is_hard_limit { limits.max_series } else { limit }).unwrap_or(usize::MAX);
        Self { fetch_count: max_results.saturating_add(1), max_results, is_hard_limit }
    }

    /// Returns the limit of a label or series fragment, whose list can come from several batches.
    fn for_fragment(fragment: &Fragment) -> Option<Self> {
        use FragmentBody as B;
        match &fragment.body {
            B::LabelNames(query) | B::LabelValues { query, .. } | B::Series(query) => {
                Some(Self::new(query.limit, fragment.limits))
            }
            _ => None,
        }
    }

    pub(super) fn fetch_count(&self) -> u64 {
        self.fetch_count as u64
    }

    pub(super) fn apply<T>(&self, items: &mut Vec<T>) -> Result<bool, Error> {
        let truncated = items.len() > self.max_results;
        if truncated && self.is_hard_limit {
            let message = format!(
                "more than {} results on one data node; narrow the matchers or the time range, set a \
                 limit in the request, or raise the proxy's max_series",
                self.max_results
            );
            return Err(Error::new(tricord_wire::ErrorKind::Limit, message));
        }
        items.truncate(self.max_results);
        Ok(truncated)
    }

    /// Sorts, deduplicates and truncates a list that has reached the limit. If the list is still full,
    /// returns its last item, which is the cutoff for other batches.
    fn trim<'i, T: Ord>(&self, items: &'i mut Vec<T>) -> Result<Option<&'i T>, Error> {
        if items.len() < self.fetch_count {
            return Ok(None);
        }
        items.sort();
        items.dedup();
        if self.is_hard_limit && items.len() >= self.fetch_count {
            self.apply(items)?;
        }
        items.truncate(self.fetch_count);
        Ok(items.last().filter(|_| items.len() == self.fetch_count))
    }
}

/// The sort position at which earlier batches filled the limit. Later batches skip everything after it.
#[derive(Default)]
pub(crate) struct LimitCutoff {
    name: Mutex<Option<String>>,
    labels: Mutex<Option<Labels>>,
    /// The timestamp of a log line, encoded by [`direction_key`].
    time_ns: Mutex<Option<i64>>,
}

impl LimitCutoff {
    /// Truncates a worker's merged label or series list to the limit and updates the cutoff.
    ///
    /// # Errors
    /// `Limit` if the list exceeds `max_series`.
    pub(crate) fn trim_list(&self, fragment: &Fragment, body: &mut PartialBody) -> Result<(), Error> {
        let Some(fetch_limit) = FetchLimit::for_fragment(fragment) else { return Ok(()) };
        match body {
            PartialBody::Names(names) => lower_cutoff(&self.name, fetch_limit.trim(names)?),
            PartialBody::Series(series) => lower_cutoff(&self.labels, fetch_limit.trim(series)?),
            _ => {}
        }
        Ok(())
    }

    /// Keeps the first `limit` PromQL result series in label order and updates the cutoff. A `limit` of 0 is
    /// unlimited.
    pub(crate) fn trim_columns(&self, limit: u64, columns: &mut Vec<SeriesColumn>) {
        let limit = usize::try_from(limit).unwrap_or(usize::MAX);
        if limit == 0 || columns.len() < limit {
            return;
        }
        columns.sort_by(|a, b| a.labels.cmp(&b.labels));
        columns.truncate(limit);
        lower_cutoff(&self.labels, columns.last().map(|column| &column.labels));
    }

    /// Like [`LimitCutoff::trim_columns`], for raw samples.
    pub(crate) fn trim_raw_series(&self, limit: u64, series: &mut Vec<(Labels, SeriesPoints)>) {
        if limit == 0 || (series.len() as u64) < limit {
            return;
        }
        series.sort_by(|a, b| a.0.cmp(&b.0));
        if truncate_to_live_series(series, limit) == limit {
            lower_cutoff(&self.labels, series.last().map(|(labels, _)| labels));
        }
    }

    /// Truncates log lines to the query's limit and updates the cutoff.
    pub(crate) fn trim_lines(&self, query: &LogLinesQuery, lines: &mut LogLines) {
        let limit = query.max_lines();
        lines.sort_and_truncate(limit, query.forward);
        let last = lines.lines.last().filter(|_| lines.lines.len() == limit);
        lower_cutoff(&self.time_ns, last.map(|line| direction_key(line.time_ns, query.forward)).as_ref());
    }

    /// Returns the last log timestamp, in query direction, that can still be in the result.
    pub(crate) fn time_ns(&self, forward: bool) -> Option<i64> {
        self.time_ns.lock().map(|time_ns| direction_key(time_ns, forward))
    }

    /// Returns the last label name or value that can still be in the result.
    pub(crate) fn last_name(&self) -> Option<String> {
        self.name.lock().clone()
    }

    /// Returns the last series that can still be in the result.
    pub(crate) fn last_series(&self) -> Option<Labels> {
        self.labels.lock().clone()
    }
}

/// Maps a timestamp to a key that ascends in query direction. The function is its own inverse.
fn direction_key(time_ns: i64, forward: bool) -> i64 {
    if forward { time_ns } else { !time_ns }
}

/// Lowers the cutoff to `last` if `last` sorts earlier.
fn lower_cutoff<T: Ord + Clone>(cutoff: &Mutex<Option<T>>, last: Option<&T>) {
    let Some(last) = last else { return };
    let mut cutoff = cutoff.lock();
    if cutoff.as_ref().is_none_or(|current| last < current) {
        *cutoff = Some(last.clone());
    }
}

/// Applies the fragment's limit to the merged and sorted list.
pub(crate) fn apply_limit(fragment: &Fragment, partial: &mut Partial) -> Result<(), Error> {
    let Some(fetch_limit) = FetchLimit::for_fragment(fragment) else { return Ok(()) };
    partial.truncated |= match &mut partial.body {
        PartialBody::Names(names) => fetch_limit.apply(names)?,
        PartialBody::Series(series) => fetch_limit.apply(series)?,
        _ => false,
    };
    Ok(())
}

/// Truncates sorted series after the first `limit` series that have a value other than a stale marker.
/// Returns how many series with a value remain.
pub(super) fn truncate_to_live_series(series: &mut Vec<(Labels, SeriesPoints)>, limit: u64) -> u64 {
    let has_value = |points: &SeriesPoints| {
        points.histograms.iter().any(|(_, histogram)| !is_stale(histogram.sum))
            || points.floats.iter().any(|value| !is_stale(*value))
    };
    let mut live_count = 0;
    let mut retained = 0;
    for (_, points) in series.iter() {
        if live_count == limit {
            break;
        }
        live_count += u64::from(has_value(points));
        retained += 1;
    }
    series.truncate(retained);
    live_count
}
