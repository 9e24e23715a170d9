//! Incidents: the problems that inspection has found, each with its history.

use std::collections::BTreeMap;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tricord_model::period::Period;

use super::causes::{AffectedEndpoint, CauseEvidence, omit_quoted_text};
use super::changes::Change;
use super::entities::EntityKind;
use super::inspection::{Finding, Severity};
use crate::parameters::parameters;
use crate::time::TimeParam;

/// The name of the alert that reports an incident.
pub const INCIDENT_ALERT_NAME: &str = "TricordIncident";
/// The name of the pipeline that is the cause of an [overflow](Incident::is_overflow).
pub const OVERFLOW_ENTITY_NAME: &str = "further problems";
/// The label, with the value `true`, that marks the alert of a warning incident with a burning SLO.
pub const SLO_BURN_LABEL: &str = "slo_burn";
/// The kind of the documents that store incidents.
pub const INCIDENT_DOCUMENT_KIND: &str = "incidents";
/// The annotation with the error lines of an alert's service.
pub const LOG_LINES_ANNOTATION: &str = "log_lines";
/// How long a cause's summary or a waiting notification keeps its quotes, whose source may be deleted. This exceeds the
/// default interval at which alerts are resent.
pub const QUOTE_TTL: Duration = Duration::from_secs(90);

/// Removes the text of logs and spans from the annotations that Tricord adds to an alert.
pub fn omit_quotes_of_alert(labels: &BTreeMap<String, String>, annotations: &mut BTreeMap<String, String>) {
    let is_incident = labels.get("alertname").is_some_and(|name| name == INCIDENT_ALERT_NAME);
    let quoting_name = if is_incident { "summary" } else { "incident_evidence" };

    annotations.remove(LOG_LINES_ANNOTATION);
    if let Some(text) = annotations.get_mut(quoting_name) {
        *text = omit_quoted_text(text);
    }
}

parameters! {
    /// The parameters of the incident list.
    pub struct IncidentsParams {
        /// `open` or `resolved`. The default is both.
        pub status: String,
        /// Omits the incidents that were resolved before this time.
        pub start: Option<TimeParam>,
        /// Omits the incidents that started after this time.
        pub end: Option<TimeParam>,
        /// The maximum number of results. The default is 100.
        pub limit: Option<u64>,
    }
}

parameters! {
    /// The parameters of a request for one incident.
    pub struct IncidentParams {
        /// `json` or `markdown`. The default is `json`.
        pub format: String,
    }
}

/// Whether an incident needs attention.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum IncidentStatus {
    Open,
    /// The problem has been absent for 10 minutes, or a user has resolved the incident or marked it as expected.
    Resolved,
}

/// One problem. Its JSON is both the stored document and the API's response. Times are in Unix seconds.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Incident {
    /// The date and time at which the incident was opened, and a random suffix, such as `20260304-1402-9f3c07`.
    pub id: String,
    pub status: IncidentStatus,
    /// The highest severity so far.
    pub severity: Severity,
    /// The summary of the cause.
    pub summary: String,
    #[serde(rename = "onset")]
    pub onset_s: i64,
    /// The onset of the current cause, if it is at least a minute after that of the incident.
    #[serde(rename = "cause_onset", skip_serializing_if = "Option::is_none")]
    pub cause_onset_s: Option<i64>,
    #[serde(rename = "opened")]
    pub opened_s: i64,
    /// The end of the problem. An open incident with this time is recovering.
    #[serde(rename = "recovered", skip_serializing_if = "Option::is_none")]
    pub recovered_s: Option<i64>,
    #[serde(rename = "resolved", skip_serializing_if = "Option::is_none")]
    pub resolved_s: Option<i64>,
    /// Until this time, the same problem opens no incident unless its harm doubles.
    #[serde(rename = "expected_until", skip_serializing_if = "Option::is_none")]
    pub expected_until_s: Option<i64>,
    /// The user who has acknowledged the incident, which may be an empty name. Reopening a resolved incident removes it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub acknowledged_by: Option<String>,
    /// The person who is responsible.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub assignee: Option<String>,
    /// The finding that explains the incident, at its worst.
    pub cause: Finding,
    /// The other findings about the same problem.
    pub related: Vec<Finding>,
    /// The entry points that were harmed at any time, with their worst figures.
    pub affected: Vec<AffectedEndpoint>,
    /// The alerts that fired for the involved services.
    pub alerts: Vec<IncidentAlert>,
    /// The changes of the involved services from an hour before the onset, newest first.
    pub changes: Vec<Change>,
    /// The profiles of the cause's instance or service from the time at which the incident requested them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub profiles: Vec<CauseEvidence>,
    /// The name of the snapshot that preserves the evidence.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<String>,
    /// The normal period that the incident is compared with.
    pub baseline: Period,
    /// Oldest first.
    pub timeline: Vec<IncidentEvent>,
}

impl Incident {
    /// Returns whether the incident collects the findings beyond the limit of open incidents, as its related findings.
    #[must_use]
    pub fn is_overflow(&self) -> bool {
        let entity = &self.cause.entity;
        entity.kind == EntityKind::Pipeline && entity.name == OVERFLOW_ENTITY_NAME
    }
}

/// An alert of a rule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct IncidentAlert {
    pub labels: BTreeMap<String, String>,
}

/// The kind of an entry in a timeline.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum IncidentEventKind {
    Opened,
    /// The severity rose.
    Escalated,
    /// Another finding became the cause.
    CauseRevised,
    /// A related finding joined.
    Finding,
    Alert,
    Change,
    Snapshot,
    Recovered,
    Reopened,
    Resolved,
    /// The incident was marked as expected, or the mark was removed.
    Expected,
    /// A user's note, acknowledgement or assignment.
    Note,
}

/// An entry in the timeline of an incident.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct IncidentEvent {
    #[serde(rename = "time")]
    pub time_s: i64,
    pub kind: IncidentEventKind,
    pub text: String,
    /// The user or token that added the entry. It is empty for entries that Tricord added.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub author: String,
}

/// Incidents, the open ones first, and then by severity and the newest first.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct IncidentList {
    pub incidents: Vec<Incident>,
    /// Whether this server inspects continuously. If not, no new incidents are opened.
    pub inspection_enabled: bool,
}

/// A note, or the reason for marking an incident.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct IncidentNote {
    pub text: String,
    /// The name to record if the client is not authenticated.
    pub by: String,
}

/// The new assignee of an incident.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct IncidentAssignment {
    /// An empty name removes the assignee.
    pub assignee: String,
    /// The name to record if the client is not authenticated.
    #[serde(default)]
    pub by: String,
}
