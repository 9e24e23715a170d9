//! Finds the increases of the series that resume after a gap longer than the rule's lookback.
//!
//! A period's query counts such a series from its first sample in the period. A longer lookback would read the whole
//! input many times, so [`GapSearch`] reads only those series, in growing time ranges, until it has their previous samples.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use tricord_model::text::format_duration;
use tricord_model::time_units::DAY_MS;
use tricord_model::{Labels, METRIC_NAME, Matcher, SampleValue, TAG_PREFIX};

use super::late_samples::increase_from;
use super::{NEW_SERIES_NOTICE, RollupAggregator, RollupQuery, format_matchers};
use crate::error::QueryError;
use crate::vector_element::VectorElement;

/// A series that has been silent for longer is new. This covers weekly jobs.
const MAX_GAP_MS: i64 = 8 * DAY_MS;
/// The factor by which each round extends the searched time.
const GROWTH_FACTOR: i64 = 4;
/// Maximum number of queries in a round. A selector for several series also matches other combinations of their labels.
const MAX_ROUND_QUERIES: usize = 16;

/// The search for one input metric of one period. Evaluate its queries at the end of the period.
#[derive(Debug)]
pub struct GapSearch {
    selector: Vec<Matcher>,
    end_ms: i64,
    period_ms: i64,
    /// The length of the time range before `end_ms` that has been searched.
    searched_ms: i64,
    /// The first value in the period of each series whose previous sample is still unknown.
    pending: BTreeMap<Labels, SampleValue>,
    /// The first values of the series that are known to have no previous sample in the searched time.
    new_series: BTreeMap<Labels, SampleValue>,
    increases: Vec<VectorElement>,
}

impl GapSearch {
    /// Returns the query for the series that have samples in the period, but none in the lookback. Pass its result to
    /// [`Self::add_resumed`].
    #[must_use]
    pub fn resumed_query(&self) -> String {
        let selector = format_matchers(&self.selector);
        let period = format_duration(self.period_ms);
        let lookback = format_duration(self.searched_ms - self.period_ms);
        format!(
            "first_over_time({selector}[{period}]) unless last_over_time({selector}[{lookback}] offset {period})"
        )
    }

    /// Adds the result of [`Self::resumed_query`].
    pub fn add_resumed(&mut self, elements: Vec<VectorElement>) {
        self.pending.extend(elements.into_iter().map(|element| (element.labels, element.value)));
    }

    /// Returns a selector for the pending series and the time range that remains, or `None` if the search is complete.
    #[must_use]
    pub fn remaining(&self) -> Option<(Vec<Matcher>, RangeInclusive<i64>)> {
        if self.pending.is_empty() || self.searched_ms >= self.max_age_ms() {
            return None;
        }
        let series: Vec<&Labels> = self.pending.keys().collect();
        Some((
            self.narrow_selector(&series),
            self.end_ms - self.max_age_ms()..=self.end_ms - self.searched_ms,
        ))
    }

    /// Ends the search for the series that are not among the `known` series of [`Self::remaining`].
    pub fn retain_known(&mut self, known: &BTreeSet<Labels>) {
        let series = std::mem::take(&mut self.pending).into_iter();
        (self.pending, self.new_series) = series.partition(|(labels, _)| known.contains(labels));
    }

    /// Returns the queries of the next round, or `None` if the search is complete. Pass their results to
    /// [`Self::add_previous`].
    pub fn next_round(&mut self) -> Option<Vec<String>> {
        if self.pending.is_empty() || self.searched_ms >= self.max_age_ms() {
            return None;
        }

        let offset_ms = self.searched_ms;
        self.searched_ms = self.max_age_ms().min(offset_ms * GROWTH_FACTOR);
        let offset = format_duration(offset_ms);
        let range = format_duration(self.searched_ms - offset_ms);

        let series: Vec<&Labels> = self.pending.keys().collect();
        let to_query = |chunk: &[&Labels]| {
            format!(
                "last_over_time({}[{range}] offset {offset})",
                format_matchers(&self.narrow_selector(chunk))
            )
        };
        Some(series.chunks(series.len().div_ceil(MAX_ROUND_QUERIES)).map(to_query).collect())
    }

    /// Adds the result of one query of [`Self::next_round`].
    pub fn add_previous(&mut self, elements: Vec<VectorElement>) {
        for VectorElement { labels, value: previous } in elements {
            let Some(first) = self.pending.remove(&labels) else { continue };
            let value = match previous {
                // The increase is unknown, which the aggregator reports.
                SampleValue::Float(value) if !value.is_finite() => SampleValue::Float(value),
                // After a reset, the whole value is an increase.
                previous => increase_from(&previous, &first).unwrap_or(first),
            };
            self.increases.push(VectorElement { labels, value });
        }
    }

    fn max_age_ms(&self) -> i64 {
        self.period_ms + MAX_GAP_MS
    }

    /// Returns a selector that matches at least `series`. It omits stored labels that a query could take for tags.
    fn narrow_selector(&self, series: &[&Labels]) -> Vec<Matcher> {
        let mut names: BTreeSet<&str> =
            series.iter().flat_map(|labels| labels.iter()).map(|(name, _)| name).collect();
        names.retain(|name| *name != METRIC_NAME && !name.starts_with(TAG_PREFIX));

        let mut selector = self.selector.clone();
        selector.extend(names.into_iter().filter_map(|name| Matcher::covering(name, series)));
        selector
    }
}

impl RollupAggregator {
    /// Starts the search for the gaps in the input of `query`, if the roll-up is cumulative.
    #[must_use]
    pub fn start_gap_search(&self, query: &RollupQuery) -> Option<GapSearch> {
        let period_ms = self.period.end - self.period.start;
        self.rollup.kind.is_cumulative().then(|| GapSearch {
            selector: self.stored_selector(query.suffix),
            end_ms: self.period.end,
            period_ms,
            searched_ms: period_ms.saturating_add(self.rollup.lookback_ms),
            pending: BTreeMap::new(),
            new_series: BTreeMap::new(),
            increases: Vec::new(),
        })
    }

    /// Adds the increases that `search` has found for `query`.
    ///
    /// # Errors
    /// Same as [`Self::add_result`].
    pub fn add_gaps(
        &mut self,
        query: &RollupQuery,
        search: GapSearch,
        warnings: BTreeSet<String>,
    ) -> Result<(), QueryError> {
        let is_above_zero = |value: &SampleValue| match value {
            SampleValue::Float(value) => *value > 0.0,
            SampleValue::Histogram(histogram) => histogram.count > 0.0,
        };
        let mut without_previous = search.pending.iter().chain(&search.new_series);
        if without_previous.any(|(labels, first)| is_above_zero(first) && self.group_labels(labels).is_some())
        {
            self.warnings.insert(NEW_SERIES_NOTICE.to_owned());
        }

        let grouped = search.increases.into_iter().filter_map(|VectorElement { labels, value }| {
            Some(VectorElement { labels: self.group_labels(&labels)?, value })
        });
        let grouped: Vec<VectorElement> = grouped.collect();
        self.add_result(query, grouped, warnings)
    }
}
