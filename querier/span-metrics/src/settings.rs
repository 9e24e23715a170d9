//! Settings for the metrics that are derived from spans.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tricord_model::HumanDuration;

/// Maximum number of classic buckets. Each bucket adds a series per label set.
const MAX_BUCKETS: usize = 100;

/// Settings for span metrics and the service graph.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct SpanMetricsConfig {
    /// Whether to generate span metrics (calls, errors and durations) and service graph metrics. Use the same
    /// value on all data nodes.
    pub enabled: bool,
    /// Interval at which span metrics are written.
    pub interval: HumanDuration,
    /// Histogram type for span and request durations: `classic` (with the configured buckets), `native` or
    /// `both`.
    pub histograms: Histograms,
    /// Upper bounds of the classic histogram buckets for span durations.
    pub buckets: Vec<HumanDuration>,
    /// Upper bounds of the classic histogram buckets for request durations in the service graph.
    pub graph_buckets: Vec<HumanDuration>,
    /// Span or resource attributes to add as labels to span metrics, such as `http.route`. Each distinct
    /// value creates new series.
    pub dimensions: Vec<String>,
    /// Whether to label span metrics with the service and name of the trace's root span, which separates
    /// calls by entry point. The root span arrives last, so this delays the counts by one interval.
    pub by_trace_root: bool,
    /// Whether span metrics and the service graph count DeepFlow's network and system spans. DeepFlow reports
    /// a request once for each point at which it was captured.
    pub count_captures: bool,
    /// Maximum number of span metrics label sets per tenant on each data node. Spans with additional label
    /// sets are counted by service, kind and status only.
    pub max_label_sets: usize,
}

/// The histogram type for durations.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Histograms {
    /// Classic histograms, with one series per fixed bucket.
    Classic,
    /// Native histograms, with one series and a relative error of at most 5%.
    Native,
    /// Both classic and native histograms.
    Both,
}

impl Histograms {
    pub(super) fn has_classic(self) -> bool {
        self != Self::Native
    }

    pub(super) fn has_native(self) -> bool {
        self != Self::Classic
    }
}

/// Returns `count` bucket bounds that start at `from_ms` and double each time.
fn exponential_buckets(from_ms: u64, count: u32) -> Vec<HumanDuration> {
    (0..count).map(|step| HumanDuration::from_millis(from_ms << step)).collect()
}

impl Default for SpanMetricsConfig {
    fn default() -> Self {
        Self {
            enabled: true,
            interval: HumanDuration::from_secs(15),
            histograms: Histograms::Classic,
            buckets: exponential_buckets(2, 14),
            graph_buckets: exponential_buckets(100, 8),
            dimensions: Vec::new(),
            by_trace_root: false,
            count_captures: false,
            max_label_sets: 5000,
        }
    }
}

impl SpanMetricsConfig {
    /// Validates the settings.
    ///
    /// # Errors
    /// Returns a message with the name of the invalid setting.
    pub fn check(&self) -> Result<(), String> {
        let invalid = |reason: String| Err(format!("span_metrics.{reason}"));
        if self.interval.is_zero() {
            return invalid(
                "interval: must be greater than 0; set enabled: false to disable span metrics".to_owned(),
            );
        }

        for (name, bounds) in [("buckets", &self.buckets), ("graph_buckets", &self.graph_buckets)] {
            let is_ascending = bounds.iter().zip(bounds.iter().skip(1)).all(|(bound, next)| bound < next);
            if !is_ascending
                || bounds.first().is_some_and(|first| first.is_zero())
                || bounds.len() > MAX_BUCKETS
            {
                return invalid(format!(
                    "{name}: must be at most {MAX_BUCKETS} positive durations in ascending order"
                ));
            }
        }

        if let Some(reserved) = self.dimensions.iter().find(|name| super::labels::is_reserved(name)) {
            return invalid(format!("dimensions: {reserved:?} is empty or collides with a built-in label"));
        }
        Ok(())
    }
}
