//! The settings of metrics that are made of spans.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tricord_model::HumanDuration;

use crate::error::Error;

/// More buckets would make more series than anybody looks at.
const MAX_BUCKETS: usize = 100;

/// How metrics are made of spans.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct SpanMetricsConfig {
    /// Whether calls, errors and durations of spans, and the service graph, are kept as metrics. The same on all data nodes.
    pub enabled: bool,
    /// How often they are written.
    pub interval: HumanDuration,
    /// How durations are counted: `classic` (in the buckets below), `native`, or `both`.
    pub histograms: Histograms,
    /// Upper bounds of the classic buckets for the durations of spans.
    pub buckets: Vec<HumanDuration>,
    /// Upper bounds of the classic buckets for the durations of requests in the service graph.
    pub graph_buckets: Vec<HumanDuration>,
    /// Attributes of spans or resources that become labels too, as `http.route`. Each value has series of its own.
    pub dimensions: Vec<String>,
    /// Whether the service and the name of a trace's root span are labels too, so that calls are told apart by the entry
    /// point that they are made for. The root comes last, so counts come one interval later.
    pub by_trace_root: bool,
    /// Sets of labels that a tenant's spans may have, as each data node counts them. What has further ones is counted by
    /// service alone.
    pub max_label_sets: usize,
}

/// How durations are counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Histograms {
    /// In buckets with fixed bounds, each a series.
    Classic,
    /// In native histograms: one series, and a relative error of 5 % at most.
    Native,
    /// In both.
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

/// Bounds that double.
fn doubling(from_ms: u64, count: u32) -> Vec<HumanDuration> {
    (0..count).map(|step| HumanDuration::from_millis(from_ms << step)).collect()
}

impl Default for SpanMetricsConfig {
    fn default() -> Self {
        Self {
            enabled: true,
            interval: HumanDuration::from_secs(15),
            histograms: Histograms::Classic,
            buckets: doubling(2, 14),
            graph_buckets: doubling(100, 8),
            dimensions: Vec::new(),
            by_trace_root: false,
            max_label_sets: 5000,
        }
    }
}

impl SpanMetricsConfig {
    /// Whether they make sense.
    ///
    /// # Errors
    /// [`Error::Config`] with the setting that makes none.
    pub fn check(&self) -> Result<(), Error> {
        let wrong = |why: String| Err(Error::Config(format!("span_metrics.{why}")));
        if self.interval.is_zero() {
            return wrong(
                "interval: 0 would write without a pause; enabled: false turns them off".to_owned(),
            );
        }
        for (name, bounds) in [("buckets", &self.buckets), ("graph_buckets", &self.graph_buckets)] {
            let ascend = bounds.iter().zip(bounds.iter().skip(1)).all(|(one, next)| one < next);
            if !ascend || bounds.first().is_some_and(|first| first.is_zero()) || bounds.len() > MAX_BUCKETS {
                return wrong(format!("{name}: give at most {MAX_BUCKETS} durations above 0 that ascend"));
            }
        }
        if let Some(taken) = self.dimensions.iter().find(|name| super::labels::is_taken(name)) {
            return wrong(format!("dimensions: {taken:?} is a label already, or not a name"));
        }
        Ok(())
    }
}
