//! Known bad states, and the signs of planned removals.

use serde::{Deserialize, Deserializer};
use tricord_api::types::entities::EntityKind;
use tricord_api::types::inspection::{FindingKind, Severity};
use tricord_engine::catalog::ENVIRONMENT_LABELS;
use tricord_model::parse_duration_ms;

use super::{MetricDefinition, MetricUnit, check_query};
use crate::period::HOUR_MS;

const MAX_DURATION_MS: i64 = 6 * HOUR_MS;
/// The labels with the Kubernetes cluster of a series, in order of preference.
pub const CLUSTER_LABELS: [&str; 2] = ["k8s_cluster_name", "cluster"];

/// A state that is a problem whatever the entity's history is.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ConditionDefinition {
    /// A noun phrase, such as `degraded RAID array`.
    pub title: String,
    /// The spellings of the main metric. The condition is evaluated for each that exists.
    pub names: Vec<String>,
    /// PromQL with the placeholders `$metric` and `$resource`. Each series of its result is a problem.
    pub condition: String,
    /// The right side of an `unless` operator that removes the intended states.
    #[serde(default)]
    unless: String,
    /// Like `unless`, for the states that the past shows to be usual. It does not apply while an incident is open, because
    /// a lasting problem becomes part of the past.
    #[serde(default)]
    unless_usual: String,
    /// How long the condition must hold.
    #[serde(default, rename = "for", deserialize_with = "deserialize_duration")]
    pub duration_ms: i64,
    /// The severity of its findings.
    pub severity: Severity,
    /// The kind of its findings.
    #[serde(default)]
    pub kind: FindingKind,
    /// A clause with the placeholders `$name`, `$value` and `${LABEL}`.
    pub summary: String,
    /// Advice, with the same placeholders.
    #[serde(default)]
    pub next_step: String,
    // The remaining fields are those of a metric definition.
    #[serde(default)]
    entity: EntityKind,
    #[serde(default)]
    system: String,
    #[serde(default)]
    name_labels: Vec<String>,
    #[serde(default)]
    address_labels: Vec<String>,
    #[serde(default)]
    unit: MetricUnit,
}

fn deserialize_duration<'de, D: Deserializer<'de>>(deserializer: D) -> Result<i64, D::Error> {
    let parsed = parse_duration_ms(&String::deserialize(deserializer)?).and_then(|ms| i64::try_from(ms).ok());
    parsed.ok_or_else(|| serde::de::Error::custom("expected a duration such as 15m"))
}

fn exclude(query: &str, exception: &str) -> String {
    if exception.is_empty() { query.to_owned() } else { format!("({query}) unless {exception}") }
}

impl ConditionDefinition {
    /// Returns the condition together with its exceptions.
    pub fn full_query(&self) -> String {
        exclude(&exclude(&self.condition, &self.unless), &self.unless_usual)
    }

    /// Returns the query for the problems that already have an incident, if it differs from [`Self::full_query`].
    pub fn ongoing_query(&self) -> Option<String> {
        (!self.unless_usual.is_empty()).then(|| exclude(&self.condition, &self.unless))
    }

    /// Returns a metric that assigns the series of `query` to entities as the condition does.
    pub fn to_metric(&self, query: String) -> MetricDefinition {
        MetricDefinition {
            entity: self.entity,
            system: self.system.clone(),
            name_labels: self.name_labels.clone(),
            address_labels: self.address_labels.clone(),
            unit: self.unit,
            ..MetricDefinition::new(self.title.clone(), self.names.clone(), query)
        }
    }

    /// Returns a metric that has a series for each entity to which the condition applies.
    pub fn to_subjects(&self) -> MetricDefinition {
        let labels = self.name_labels.iter().chain(&self.address_labels).flat_map(|name| [", ", name]);
        self.to_metric(format!("group by ($resource{}) ($metric)", String::from_iter(labels)))
    }

    pub(super) fn validate(&self) -> Result<(), String> {
        use FindingKind::{Anomaly, RestartLoop, Saturation, Unavailable};

        if !(0..=MAX_DURATION_MS).contains(&self.duration_ms) {
            return Err("for must be at most 6h".to_owned());
        }
        if ![Unavailable, RestartLoop, Saturation, Anomaly].contains(&self.kind) {
            return Err("kind must be unavailable, restart_loop, saturation or anomaly".to_owned());
        }
        self.to_metric(self.full_query()).validate_source()?;
        self.to_subjects().validate_source()
    }
}

/// A sign that hosts or services are being removed on purpose.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RemovalDefinition {
    /// A clause, such as `the node is cordoned`.
    pub title: String,
    /// PromQL that has a series for each removal, with the placeholder `$environment`.
    query: String,
    /// `service` or `host`.
    #[serde(default)]
    pub entity: EntityKind,
    /// The labels with the names of the entity. Without any, a series stands for its whole namespace.
    #[serde(default)]
    pub name_labels: Vec<String>,
    /// The labels with the namespace of a service.
    #[serde(default)]
    pub namespace_labels: Vec<String>,
}

impl RemovalDefinition {
    /// Returns the query without placeholders. Without `cluster_labels`, it treats all clusters as one.
    pub fn expand(&self, cluster_labels: &[&str]) -> String {
        let labels = [ENVIRONMENT_LABELS.as_slice(), cluster_labels].concat();
        self.query.replace("$environment", &labels.join(", "))
    }

    pub(super) fn validate(&self) -> Result<(), String> {
        if !matches!(self.entity, EntityKind::Service | EntityKind::Host) {
            return Err("entity must be service or host".to_owned());
        }
        if self.name_labels.is_empty() && self.namespace_labels.is_empty() {
            return Err("set name_labels or namespace_labels".to_owned());
        }
        check_query(&self.expand(&CLUSTER_LABELS))
    }
}
