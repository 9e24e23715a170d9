//! Inspection: the checks that find problems without rules.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tricord_model::period::Period;

use super::causes::{AffectedEndpoint, CauseConfidence, CauseEvidence};
use super::changes::Change;
use super::entities::{EntityId, EntityKind};
use crate::parameters::parameters;
use crate::time::TimeParam;

parameters! {
    /// The parameters of an inspection.
    pub struct InspectParams {
        /// The inspected time. The default is now.
        pub time: Option<TimeParam>,
    }
}

parameters! {
    /// Selects the checks of an entity.
    pub struct CheckParams {
        /// The kind of the entity. The default is `service`.
        pub kind: String,
        /// The name of the entity.
        pub name: String,
        /// The namespace of the entity, if it has one.
        pub namespace: String,
        /// The environment of the entity, if it has one.
        pub environment: String,
        /// The name of the check to disable or to enable.
        pub check: String,
        /// The time of the listed values. The default is now.
        pub time: Option<TimeParam>,
    }
}

/// A check that applies to an entity.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct EntityCheck {
    /// The `check` of its findings.
    pub name: String,
    /// States when the check has a finding.
    pub description: String,
    /// `ratio`, `bytes`, `seconds`, `cores` or `per_second`. Absent for a plain number.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub unit: String,
    /// The current value. If there are several series, this is the worst.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<f64>,
    /// The usual value at this time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub usual: Option<f64>,
    /// The lowest normal value.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub min: Option<f64>,
    /// The highest normal value.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max: Option<f64>,
    /// The PromQL condition of a known bad state.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub query: String,
    /// Whether the findings of this check and entity are only `info`.
    pub is_disabled: bool,
}

/// The checks of an entity.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct CheckList {
    pub checks: Vec<EntityCheck>,
}

/// A check that opens no incident for one entity.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct DisabledCheck {
    pub entity: EntityId,
    pub check: String,
}

/// The disabled checks of a tenant.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct DisabledCheckList {
    pub disabled: Vec<DisabledCheck>,
}

/// How urgent a finding is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// An anomaly without known harm. It opens no incident.
    #[default]
    Info,
    /// A problem that can wait for working hours.
    Warning,
    /// A problem that harms users now, or will within hours.
    Critical,
}

impl Severity {
    /// Returns the name that the API uses.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Info => "info",
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }
}

/// The check that produced a finding. If several findings describe one problem, the earliest kind names it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum FindingKind {
    /// No source sends data anymore, or no source sends one of the signals. The entity is the tenant's `pipeline`.
    IngestionOutage,
    /// Requests fail, are slow or are missing because of the entity.
    Harm,
    /// The entity reports that it is down, or cannot be scraped.
    Unavailable,
    /// The entity restarts repeatedly.
    RestartLoop,
    /// The entity has stopped sending data, while others continue.
    Silence,
    /// A resource of the entity is exhausted or nearly exhausted, or a certificate has expired.
    Saturation,
    /// A resource of the entity will be exhausted, or a certificate will expire.
    Forecast,
    /// The entity behaves abnormally, but no harm to requests was measured.
    #[default]
    Anomaly,
    /// An SLO uses its error budget too fast.
    SloBurn,
}

/// A problem of one entity.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Finding {
    pub kind: FindingKind,
    pub entity: EntityId,
    /// The instance of the service that has the problem, if the finding names one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub instance: Option<String>,
    /// The Kubernetes cluster of the series that shows the problem. Only the inspection that found it knows it.
    #[serde(skip)]
    pub cluster: String,
    pub severity: Severity,
    /// States what is wrong, when, who is affected and the next step.
    pub summary: String,
    /// Distinguishes the problems of one entity and kind, such as `failures KeyError` or `disk utilization`.
    pub symptom: String,
    /// The name with which the check can be disabled for the entity, such as `latency`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub check: String,
    /// The start of the problem in Unix seconds, if it is known.
    #[serde(rename = "onset", skip_serializing_if = "Option::is_none")]
    pub onset_s: Option<i64>,
    /// The end of the problem in Unix seconds, if it has just ended.
    #[serde(rename = "recovered", skip_serializing_if = "Option::is_none")]
    pub recovered_s: Option<i64>,
    /// The time at which a forecast reaches its limit, in Unix seconds.
    #[serde(rename = "predicted_time", skip_serializing_if = "Option::is_none")]
    pub predicted_s: Option<i64>,
    /// The share of requests that fail, plus a tenth of the share of time that requests lose.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub harm: Option<f64>,
    /// Present if the finding comes from root cause analysis.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub confidence: Option<CauseConfidence>,
    /// The entities from the most affected service to this entity.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub path: Vec<EntityId>,
    /// The harmed entry points, the most affected first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub affected: Vec<AffectedEndpoint>,
    /// The deployment or other change that explains the onset.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub change: Option<Change>,
    pub evidence: Vec<CauseEvidence>,
}

impl Finding {
    /// Returns the entity if it is a service, or else the last service on the path to it.
    #[must_use]
    pub fn nearest_service(&self) -> Option<&EntityId> {
        self.path.iter().chain([&self.entity]).rfind(|entity| entity.kind == EntityKind::Service)
    }
}

/// The result of an inspection.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct InspectionReport {
    /// The period whose requests were compared with the baseline. It ends at the inspected time.
    pub window: Period,
    pub baseline: Period,
    /// The most severe first.
    pub findings: Vec<Finding>,
    /// The data that was checked, such as `spans of 5 services`.
    pub checked: Vec<String>,
}
