//! Computes one period of a roll-up. A period excludes its start and includes its end, like a PromQL range.
//!
//! Counters, histograms and gauge statistics are PromQL aggregations, which the data nodes compute. An
//! `anchored` increase starts at the last sample before the period and is not extrapolated, so the increases
//! of consecutive periods add up exactly. PromQL cannot build a histogram from floats, so `distribution` does
//! that from raw samples. `gaps` adds the increases of series whose last sample is older than the lookback.

mod distribution;
mod gaps;
mod late_samples;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use tricord_model::text::{format_duration, quote};
use tricord_model::{
    CounterResetHint, DeletionSpec, FloatHistogram, Labels, METRIC_NAME, Matcher, Sample, SampleValue,
    SeriesPoints, TagMapping, is_stale,
};
use tricord_promql::ast::Grouping;
use xxhash_rust::xxh3::xxh3_64;

use crate::error::QueryError;
use crate::file::{BUCKET_LABEL, QUANTILE_LABEL, QUANTILES_ERROR, Rollup, RollupKind, ScheduledRule};
use crate::vector_element::VectorElement;
use distribution::GaugeDistribution;
pub use gaps::GapSearch;
use late_samples::accumulate;
pub use late_samples::{IncrementBalance, Increments, InputLedger};

const MAX_OUTPUT_SERIES: usize = 50_000;
/// Maximum number of buckets in all histograms that one period builds from gauges.
const MAX_BUCKETS: usize = 2_000_000;
const NOT_FINITE_WARNING: &str = "ignored values that are NaN or infinite";
const DOWNSAMPLED_WARNING: &str = "counted only the kept samples of downsampled input";
const NOT_A_GAUGE_ERROR: &str = "the selector matches native histograms; use type: histogram";
const NOT_A_HISTOGRAM_ERROR: &str = "the selector matches floats; use type: counter or type: gauge";

/// A new series cannot be distinguished from one that resumes after the longest gap that is searched.
const NEW_SERIES_NOTICE: &str = "some series started above zero, or resumed after more than 8 days; \
     their increase before the period is not counted";
/// Data nodes track the oldest changed timestamp by tenant, not by metric, and lose it when they restart.
pub const OLD_SAMPLES_NOTICE: &str =
    "the tenant may have received samples that are too old for this rule to count";
/// The sample counts from before an edit cannot be compared with those of another selector or interval.
pub const EDIT_NOTICE: &str = "the rule was edited; late samples of earlier periods may not be counted";
/// The data may have a new owner, or may be no input of the rule.
pub const LOST_TAGS_NOTICE: &str =
    "some of the tenant's data may have no tags, because its service is outdated or its key is ambiguous";
/// The warnings that also occur if the output is correct, and therefore fire no alert.
pub const ROLLUP_NOTICES: [&str; 4] = [NEW_SERIES_NOTICE, OLD_SAMPLES_NOTICE, EDIT_NOTICE, LOST_TAGS_NOTICE];

/// An instant query that computes one output metric of a period. Evaluate it at the end of the period, with
/// [`Rollup::lookback_ms`] as the lookback delta.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RollupQuery {
    /// The PromQL expression.
    pub text: String,
    /// The suffix of the output metric.
    suffix: &'static str,
}

/// The output of one period.
#[derive(Clone, Debug, PartialEq)]
pub struct RollupResult {
    /// One sample per series, at the end of the period. Those of a cumulative roll-up are increments.
    pub samples: Vec<(Labels, Sample)>,
    /// The reasons why some input is missing from the samples.
    pub warnings: Vec<String>,
}

/// Collects the input of one period. Its memory depends only on the output, which is limited.
#[derive(Debug)]
pub struct RollupAggregator {
    name: String,
    labels: BTreeMap<String, String>,
    rollup: Rollup,
    grouping: Grouping,
    /// The tags for the series that are grouped here instead of by a query.
    tags: Option<Arc<TagMapping>>,
    period: Range<i64>,
    values: BTreeMap<Labels, SampleValue>,
    distributions: BTreeMap<Labels, GaugeDistribution>,
    bucket_count: usize,
    warnings: BTreeSet<String>,
}

impl RollupAggregator {
    /// Starts a period. `rollup` is the task of `rule`.
    #[must_use]
    pub fn new(rule: &ScheduledRule, rollup: &Rollup, period: Range<i64>) -> Self {
        Self {
            name: rule.name.clone(),
            labels: rule.labels.clone(),
            rollup: rollup.clone(),
            grouping: effective_grouping(&rollup.grouping, &rule.labels),
            tags: None,
            period,
            values: BTreeMap::new(),
            distributions: BTreeMap::new(),
            bucket_count: 0,
            warnings: BTreeSet::new(),
        }
    }

    /// Returns the label names whose tags the caller must pass to [`Self::set_tags`] before it adds any input.
    #[must_use]
    pub fn tag_candidates(&self) -> Vec<String> {
        if self.rollup.kind == RollupKind::GaugeStats {
            return Vec::new();
        }
        let selected = self.rollup.matchers.iter().map(|matcher| &matcher.name);
        selected.chain(&self.grouping.labels).cloned().collect()
    }

    /// Sets the tags among [`Self::tag_candidates`].
    pub fn set_tags(&mut self, tags: Option<Arc<TagMapping>>) {
        self.tags = tags;
    }

    /// Returns the queries whose results the caller must pass to [`Self::add_result`].
    #[must_use]
    pub fn queries(&self) -> Vec<RollupQuery> {
        if self.raw_selector().is_some() {
            return Vec::new();
        }
        let kind = self.rollup.kind;
        let keyword = if self.grouping.without { "without" } else { "by" };
        let labels: Vec<String> = self.grouping.labels.iter().map(|label| quote(label)).collect();
        let grouping = format!("{keyword} ({})", labels.join(", "));
        let range = format_duration(self.period.end - self.period.start);
        let to_text = |suffix: &str| {
            if kind.is_cumulative() {
                return format!(
                    "sum {grouping} (increase({}[{range}] anchored))",
                    self.format_selector(suffix)
                );
            }
            let function = suffix.trim_start_matches('_');
            let operator = if function == "count" { "sum" } else { function };
            format!("{operator} {grouping} ({function}_over_time({}[{range}]))", self.format_selector(""))
        };
        kind.suffixes().iter().map(|&suffix| RollupQuery { text: to_text(suffix), suffix }).collect()
    }

    /// Returns the queries whose results add up to the number of input samples in a period of this length.
    #[must_use]
    pub fn count_queries(&self) -> Vec<String> {
        let range = format_duration(self.period.end - self.period.start);
        self.input_suffixes()
            .iter()
            .map(|suffix| format!("sum(count_over_time({}[{range}]))", self.format_selector(suffix)))
            .collect()
    }

    /// Returns whether `deletion` can remove samples of the input metric between `start_ms` and the end of the period.
    #[must_use]
    pub fn may_lose_input(&self, deletion: &DeletionSpec, start_ms: i64) -> bool {
        let is_selected = |suffix: &&str| {
            let name = format!("{}{suffix}", self.rollup.metric);
            let allows_name = |matcher: &Matcher| matcher.name != METRIC_NAME || matcher.matches(&name);
            deletion.selectors.iter().any(|selector| selector.iter().all(allows_name))
        };
        let overlaps = deletion.start_ms <= self.period.end && deletion.end_ms >= start_ms;
        overlaps && self.input_suffixes().iter().any(is_selected)
    }

    /// Returns a hash of the period's length and of the settings that determine its output. Only results with
    /// the same fingerprint can be compared.
    #[must_use]
    pub fn fingerprint(&self) -> u64 {
        let mut settings = self.count_queries();
        settings.extend(self.queries().into_iter().map(|query| query.text));
        settings.extend(self.labels.iter().map(|(name, value)| format!("{name}={value}")));
        settings.extend(self.rollup.target_tenant.iter().map(ToString::to_string));
        settings.push(self.rollup.lookback_ms.to_string());

        xxh3_64(settings.join("\n").as_bytes())
    }

    /// Returns the selector whose raw samples the caller must pass to [`Self::add_samples`], if there is one.
    #[must_use]
    pub fn raw_selector(&self) -> Option<Vec<Matcher>> {
        matches!(self.rollup.kind, RollupKind::GaugeHistogram { .. }).then(|| self.stored_selector(""))
    }

    /// Adds the result of one of [`Self::queries`], with its PromQL warnings.
    ///
    /// # Errors
    /// If the input does not have the rule's type, or the output has too many series.
    pub fn add_result(
        &mut self,
        query: &RollupQuery,
        elements: Vec<VectorElement>,
        warnings: BTreeSet<String>,
    ) -> Result<(), QueryError> {
        self.warnings.extend(warnings);
        let kind = self.rollup.kind;
        for VectorElement { labels, mut value } in elements {
            let labels = self.output_labels(&labels, query.suffix)?;
            // An increment that is not finite would stay in the running total forever.
            match &mut value {
                SampleValue::Float(_) if kind == RollupKind::Histogram && query.suffix.is_empty() => {
                    return Err(QueryError(NOT_A_HISTOGRAM_ERROR.to_owned()));
                }
                SampleValue::Float(increment) if kind.is_cumulative() && !increment.is_finite() => {
                    self.warnings.insert(NOT_FINITE_WARNING.to_owned());
                    continue;
                }
                SampleValue::Float(_) => {}
                SampleValue::Histogram(_) if !kind.is_cumulative() => {
                    return Err(QueryError(NOT_A_GAUGE_ERROR.to_owned()));
                }
                SampleValue::Histogram(increment) => {
                    let increment = Arc::make_mut(increment);
                    increment.counter_reset_hint = CounterResetHint::Unknown;
                    if !increment.sum.is_finite() {
                        self.warnings.insert(NOT_FINITE_WARNING.to_owned());
                        increment.sum = 0.0;
                    }
                }
            }
            accumulate(&mut self.values, &labels, &value);
            check_limit(self.values.len(), MAX_OUTPUT_SERIES, "series")?;
        }
        Ok(())
    }

    /// Adds samples of a series that matches [`Self::raw_selector`]. They must be within the period. The
    /// result depends neither on the order of the calls nor on how the samples are split between them.
    ///
    /// # Errors
    /// If the series is not a gauge, or the output has too many series or buckets.
    pub fn add_samples(&mut self, labels: &Labels, points: &SeriesPoints) -> Result<(), QueryError> {
        let RollupKind::GaugeHistogram { schema } = self.rollup.kind else { return Ok(()) };
        let Some(kept) = self.group_labels(labels) else { return Ok(()) };
        if points.downsampling.is_some() {
            self.warnings.insert(DOWNSAMPLED_WARNING.to_owned());
        }
        if !points.histograms.is_empty() {
            return Err(QueryError(NOT_A_GAUGE_ERROR.to_owned()));
        }
        if points.floats.iter().any(|value| !value.is_finite() && !is_stale(*value)) {
            self.warnings.insert(NOT_FINITE_WARNING.to_owned());
        }
        let mut values = points.floats.iter().copied().filter(|value| value.is_finite()).peekable();
        if values.peek().is_none() {
            return Ok(());
        }
        let labels = self.output_labels(&kept, "")?;
        let distribution = self.distributions.entry(labels).or_insert_with(|| GaugeDistribution::new(schema));
        let previous_count = distribution.bucket_count();
        values.for_each(|value| distribution.observe(value));
        self.bucket_count += distribution.bucket_count() - previous_count;
        check_limit(self.bucket_count, MAX_BUCKETS, "buckets")?;
        check_limit(self.distributions.len(), MAX_OUTPUT_SERIES, "series").map_err(QueryError)
    }

    /// Returns the output of the period.
    #[must_use]
    pub fn finish(self) -> RollupResult {
        let start_ms = if self.rollup.kind.is_cumulative() { self.period.start } else { 0 };
        let t_ms = self.period.end;
        let histograms = self
            .distributions
            .into_iter()
            .map(|(labels, distribution)| (labels, SampleValue::Histogram(Arc::new(distribution.finish()))));
        let values = self.values.into_iter().chain(histograms);
        RollupResult {
            samples: values.map(|(labels, value)| (labels, Sample { t_ms, start_ms, value })).collect(),
            warnings: self.warnings.into_iter().collect(),
        }
    }

    fn input_suffixes(&self) -> &'static [&'static str] {
        let kind = self.rollup.kind;
        if kind.is_cumulative() { kind.suffixes() } else { &[""] }
    }

    fn selector(&self, suffix: &str) -> Vec<Matcher> {
        let mut matchers = vec![Matcher::equal(METRIC_NAME, &format!("{}{suffix}", self.rollup.metric))];
        matchers.extend_from_slice(&self.rollup.matchers);
        matchers
    }

    fn format_selector(&self, suffix: &str) -> String {
        format_matchers(&self.selector(suffix))
    }

    /// Returns the selector without its matchers on tags, which [`Self::group_labels`] applies.
    fn stored_selector(&self, suffix: &str) -> Vec<Matcher> {
        let selector = self.selector(suffix);
        match &self.tags {
            Some(tags) => tags.without_tags(&selector),
            None => selector,
        }
    }

    /// Returns the kept labels of a stored series, or `None` if its tags are not selected. As in PromQL, the tags are
    /// those at the end of the period.
    fn group_labels(&self, stored: &Labels) -> Option<Labels> {
        let Grouping { without, labels: listed } = &self.grouping;
        let is_kept = |name: &str| listed.iter().any(|label| label == name) != *without;
        let Some(tags) = &self.tags else { return Some(stored.filtered(is_kept)) };

        let tagged = tags.labels_at(stored, self.period.end);
        tags.satisfies(&tagged, &self.rollup.matchers).then(|| tagged.filtered(is_kept))
    }

    fn output_labels(&self, kept: &Labels, suffix: &str) -> Result<Labels, String> {
        if kept.get(QUANTILE_LABEL).is_some() {
            return Err(QUANTILES_ERROR.to_owned());
        }
        let mut builder = kept.to_builder();
        builder.set(METRIC_NAME, &format!("{}{suffix}", self.name));
        for (name, value) in &self.labels {
            builder.set(name, value);
        }
        Ok(builder.finish())
    }
}

fn format_matchers(matchers: &[Matcher]) -> String {
    let to_text = |matcher: &Matcher| {
        format!("{}{}{}", quote(&matcher.name), matcher.op.as_str(), quote(&matcher.value))
    };
    format!("{{{}}}", matchers.iter().map(to_text).collect::<Vec<_>>().join(", "))
}

/// Returns the grouping that a rule needs. It drops the labels that the rule sets, because series that differ
/// only in those labels would collide. It keeps `le`, and keeps `quantile` so that a summary is detected.
fn effective_grouping(grouping: &Grouping, rule_labels: &BTreeMap<String, String>) -> Grouping {
    let mut labels: BTreeSet<String> = grouping.labels.iter().cloned().collect();
    if grouping.without {
        labels.extend(rule_labels.keys().cloned());
    } else {
        labels.retain(|label| !rule_labels.contains_key(label));
        labels.extend([BUCKET_LABEL.to_owned(), QUANTILE_LABEL.to_owned()]);
    }
    Grouping { without: grouping.without, labels: labels.into_iter().collect() }
}

fn check_limit(count: usize, limit: usize, unit: &str) -> Result<(), String> {
    if count <= limit {
        Ok(())
    } else {
        Err(format!("the roll-up yields more than {limit} {unit}; keep fewer labels or split the rule"))
    }
}

/// Inserts an increment of zero for the previous period before each increment whose series is not in
/// `previous_series`. The total then has a sample at the start of the period, without which `increase` would
/// miss the first period of a new series.
///
/// The zero covers exactly the previous period, because storage cannot reliably detect repeats among
/// overlapping intervals.
#[must_use]
pub fn add_zero_increments(
    increments: Vec<(Labels, Sample)>,
    previous_series: &BTreeSet<Labels>,
    previous_start_ms: i64,
) -> Vec<(Labels, Sample)> {
    let mut samples = Vec::with_capacity(increments.len());
    for (labels, increment) in increments {
        if !previous_series.contains(&labels) {
            let value = match &increment.value {
                SampleValue::Float(_) => SampleValue::Float(0.0),
                SampleValue::Histogram(histogram) => SampleValue::Histogram(Arc::new(FloatHistogram {
                    schema: histogram.schema,
                    zero_threshold: histogram.zero_threshold,
                    custom_values: histogram.custom_values.clone(),
                    ..FloatHistogram::default()
                })),
            };
            samples.push((
                labels.clone(),
                Sample { t_ms: increment.start_ms, start_ms: previous_start_ms, value },
            ));
        }
        samples.push((labels, increment));
    }
    samples
}
