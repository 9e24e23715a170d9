//! The metrics that show the health of entities.

use serde::Deserialize;
use tricord_api::types::entities::{EntityKind, MetricRole};
use tricord_model::{Signal, identity_names};

use super::check_query;

/// The direction in which a change of a metric is harmful.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HarmfulDirection {
    /// Higher values are worse.
    #[default]
    Rise,
    /// Lower values are worse.
    Fall,
}

/// The unit of a metric's values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MetricUnit {
    /// A value without a unit.
    #[default]
    Number,
    /// A fraction, shown as a percentage.
    Ratio,
    /// A size in bytes.
    Bytes,
    /// A duration in seconds.
    Seconds,
    /// CPU usage in cores.
    Cores,
    /// A rate of events.
    PerSecond,
}

impl MetricUnit {
    /// Returns the name in the definitions file, or an empty string for a plain number.
    pub fn name(self) -> &'static str {
        match self {
            Self::Number => "",
            Self::Ratio => "ratio",
            Self::Bytes => "bytes",
            Self::Seconds => "seconds",
            Self::Cores => "cores",
            Self::PerSecond => "per_second",
        }
    }
}

/// A metric that shows the health of an entity.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MetricDefinition {
    /// A noun phrase, such as `CPU usage`.
    pub title: String,
    /// The spellings of the metric. The query runs for each that exists.
    pub names: Vec<String>,
    /// PromQL with the placeholders `$metric`, `$filter` for label matchers, and `$resource` for a `by` list.
    #[serde(default = "default_query")]
    pub query: String,
    /// The kind of entity that the series describe.
    #[serde(default)]
    pub entity: EntityKind,
    /// The product of a database, cache or queue, as spans name it.
    #[serde(default)]
    pub(crate) system: String,
    /// The labels that name the entity, if its identity labels do not.
    #[serde(default)]
    pub(crate) name_labels: Vec<String>,
    /// The labels with the address or URL of a probed service or external API, which is then the entity.
    #[serde(default)]
    pub(crate) address_labels: Vec<String>,
    /// What the metric indicates about its entity.
    pub role: MetricRole,
    /// The unit in which values are shown.
    #[serde(default)]
    pub unit: MetricUnit,
    /// The direction of a change for the worse.
    #[serde(default)]
    pub harmful: HarmfulDirection,
    /// A smaller change is never abnormal.
    pub min_change: f64,
    /// The value at which the resource is exhausted. It enables forecasts.
    pub limit: Option<f64>,
    /// Whether the value also rises between two garbage collections, so that a short rise predicts little.
    #[serde(default)]
    pub includes_garbage: bool,
    /// `$name` is the name of the entity.
    #[serde(default)]
    pub next_step: String,
}

fn default_query() -> String {
    "$metric{$filter}".to_owned()
}

impl MetricDefinition {
    /// Creates a definition of a service's metric that has no thresholds.
    pub(crate) fn new(title: String, names: Vec<String>, query: String) -> Self {
        Self {
            title,
            names,
            query,
            entity: EntityKind::Service,
            system: String::new(),
            name_labels: Vec::new(),
            address_labels: Vec::new(),
            role: MetricRole::Usage,
            unit: MetricUnit::Number,
            harmful: HarmfulDirection::Rise,
            min_change: 0.0,
            limit: None,
            includes_garbage: false,
            next_step: String::new(),
        }
    }

    /// Returns the query for the metric `name`, grouped by `labels` and restricted by `matchers`.
    pub(crate) fn expand(&self, name: &str, labels: &[&str], matchers: &str) -> String {
        let query = self.query.replace("$metric", name).replace("$resource", &labels.join(", "));
        // Label values come last, because they may contain the other placeholders.
        query.replace("$filter", matchers)
    }

    pub(super) fn validate(&self) -> Result<(), String> {
        if !(self.min_change > 0.0 && self.min_change.is_finite()) {
            return Err("min_change must be a positive number".to_owned());
        }
        let is_valid_limit =
            |limit: f64| limit > 0.0 && limit.is_finite() && self.harmful == HarmfulDirection::Rise;
        if !self.limit.is_none_or(is_valid_limit) {
            return Err("limit must be a positive number, and harmful must be rise".to_owned());
        }
        if !self.query.contains("$filter") {
            return Err("query must contain $filter".to_owned());
        }
        self.validate_source()
    }

    /// Checks the fields that select the series and their entities.
    pub(super) fn validate_source(&self) -> Result<(), String> {
        use EntityKind::{Cache, Database, Host, Queue, Service};

        if ![Service, Host, Database, Cache, Queue].contains(&self.entity) {
            return Err("entity must be service, host, database, cache or queue".to_owned());
        }
        if self.names.is_empty() {
            return Err("names must not be empty".to_owned());
        }

        let mut queries =
            self.names.iter().map(|name| self.expand(name, identity_names(Signal::Metrics), ""));
        queries.try_for_each(|query| check_query(&query))
    }
}
