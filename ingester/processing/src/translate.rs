//! Translates OTLP metrics to Prometheus series: metric names, units, labels, `target_info` and all five
//! metric types.
//!
//! The translation follows that of Prometheus, so that the same dashboards work with both. Different inputs can
//! therefore get the same labels. Each series is sent with its `origin`, by which the shard's primary separates them.

mod histogram;
mod instance;
mod label_key;
mod labels;
mod metrics;
mod names;
mod origin;
mod target;
mod walker;

pub use names::{SuffixKind, label_name, metric_name, unit_name};
pub use walker::translate;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// How OTLP names are translated to metric and label names. These are the four strategies of Prometheus.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum TranslationStrategy {
    /// Replace characters other than letters, digits, `_` and `:` with `_`, and append unit and `_total`
    /// suffixes.
    #[default]
    UnderscoreEscapingWithSuffixes,
    /// Replace unsupported characters with `_`, but append no suffixes.
    UnderscoreEscapingWithoutSuffixes,
    /// Keep all characters, and append unit and `_total` suffixes.
    NoUTF8EscapingWithSuffixes,
    /// Keep names unchanged.
    NoTranslation,
}

impl TranslationStrategy {
    /// Returns whether unsupported characters are replaced with `_`.
    #[must_use]
    pub fn escapes_names(self) -> bool {
        matches!(self, Self::UnderscoreEscapingWithSuffixes | Self::UnderscoreEscapingWithoutSuffixes)
    }

    /// Returns whether unit and type suffixes are appended.
    #[must_use]
    pub fn adds_suffixes(self) -> bool {
        matches!(self, Self::UnderscoreEscapingWithSuffixes | Self::NoUTF8EscapingWithSuffixes)
    }
}

/// When a service without `service.instance.id` gets a derived `instance` label.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum InstanceDerivation {
    /// As recorded when the cluster was created. The ingester resolves this before it translates a request.
    #[default]
    Auto,
    /// In any cluster.
    Always,
    /// In no cluster, as in Prometheus.
    Never,
}

/// Settings for translating OTLP metrics to Prometheus series.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct TranslationConfig {
    /// Strategy for translating OTLP names to metric and label names.
    pub strategy: TranslationStrategy,
    /// OTLP resource attributes to add as labels to every series of the resource.
    pub promote_resource_attributes: Vec<String>,
    /// Whether to add all OTLP resource attributes as labels to every series of the resource.
    pub promote_all_resource_attributes: bool,
    /// OTLP resource attributes to exclude when `promote_all_resource_attributes` is set.
    pub ignore_resource_attributes: Vec<String>,
    /// Whether to keep `service.name`, `service.namespace` and `service.instance.id` as labels of
    /// `target_info`.
    pub keep_identifying_resource_attributes: bool,
    /// Whether to add the OTLP instrumentation scope's name, version, schema URL and attributes as
    /// `otel_scope_…` labels.
    pub promote_scope_metadata: bool,
    /// Whether to store OTLP explicit-bucket histograms as native histograms with custom buckets instead of
    /// one series per bucket.
    pub convert_histograms_to_nhcb: bool,
    /// Whether a service without `service.instance.id` gets an `instance` label from its host, pod and process: `always`,
    /// `never`, or `auto`, which does so unless release 0.2.0 or earlier created the cluster or its restored backup.
    pub derive_instance: InstanceDerivation,
}

impl TranslationConfig {
    /// Returns whether a resource attribute becomes a label of every series.
    fn is_promoted(&self, key: &str) -> bool {
        let is_listed = |keys: &[String]| keys.iter().any(|listed| listed == key);
        if self.promote_all_resource_attributes {
            !is_listed(&self.ignore_resource_attributes)
        } else {
            is_listed(&self.promote_resource_attributes)
        }
    }
}

#[cfg(test)]
pub(crate) mod tests;
