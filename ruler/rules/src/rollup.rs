//! Computes one period of a roll-up. A period excludes its start and includes its end, like a PromQL range.
//!
//! Counters, histograms and gauge statistics are PromQL aggregations, which the data nodes compute. An
//! `anchored` increase starts at the last sample before the period and is not extrapolated, so the increases
//! of consecutive periods add up exactly. PromQL cannot build a histogram from floats, so `distribution` does
//! that from raw samples.

mod distribution;
mod late_samples;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use tricord_model::text::{format_duration, quote};
use tricord_model::{
    CounterResetHint, FloatHistogram, Labels, METRIC_NAME, Matcher, Sample, SampleValue, SeriesPoints,
    is_stale,
};
use tricord_promql::ast::Grouping;
use xxhash_rust::xxh3::xxh3_64;

use crate::error::QueryError;
use crate::file::{BUCKET_LABEL, QUANTILE_LABEL, QUANTILES_ERROR, Rollup, RollupKind, ScheduledRule};
use crate::vector_element::VectorElement;
use distribution::GaugeDistribution;
pub use late_samples::{IncrementBalance, Increments, InputLedger};

const MAX_OUTPUT_SERIES: usize = 50_000;
/// Maximum number of buckets in all histograms that one period builds from gauges.
const MAX_BUCKETS: usize = 2_000_000;
const NOT_FINITE_WARNING: &str = "ignored values that are NaN or infinite";
const NOT_A_GAUGE_ERROR: &str = "the selector matches native histograms; use type: histogram";
const NOT_A_HISTOGRAM_ERROR: &str = "the selector matches floats; use type: counter or type: gauge";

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
            period,
            values: BTreeMap::new(),
            distributions: BTreeMap::new(),
            bucket_count: 0,
            warnings: BTreeSet::new(),
        }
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
        let kind = self.rollup.kind;
        let suffixes: &[&str] = if kind.is_cumulative() { kind.suffixes() } else { &[""] };
        let range = format_duration(self.period.end - self.period.start);

        suffixes
            .iter()
            .map(|suffix| format!("sum(count_over_time({}[{range}]))", self.format_selector(suffix)))
            .collect()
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
        matches!(self.rollup.kind, RollupKind::GaugeHistogram { .. }).then(|| self.selector(""))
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
            self.values.insert(labels, value);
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
        let Grouping { without, labels: listed } = &self.grouping;
        let kept = labels.filtered(|name| listed.iter().any(|label| label == name) != *without);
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

    fn selector(&self, suffix: &str) -> Vec<Matcher> {
        let mut matchers = vec![Matcher::equal(METRIC_NAME, &format!("{}{suffix}", self.rollup.metric))];
        matchers.extend_from_slice(&self.rollup.matchers);
        matchers
    }

    fn format_selector(&self, suffix: &str) -> String {
        let to_text = |matcher: &Matcher| {
            format!("{}{}{}", quote(&matcher.name), matcher.op.as_str(), quote(&matcher.value))
        };
        format!("{{{}}}", self.selector(suffix).iter().map(to_text).collect::<Vec<_>>().join(", "))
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
    match count <= limit {
        true => Ok(()),
        false => {
            Err(format!("the roll-up yields more than {limit} {unit}; keep fewer labels or split the rule"))
        }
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
