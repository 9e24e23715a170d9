//! Root cause analysis.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tricord_model::period::Period;

use super::changes::Change;
use super::correlation::{QueryLanguage, ServiceId, ServiceParams};
use super::entities::EntityId;
use crate::parameters::parameters;
use crate::time::{DurationParam, TimeParam};

parameters! {
    /// The parameters of a root cause analysis.
    pub struct CausesParams {
        /// The service in which the problem is observed. The default is every service that receives outside requests.
        pub service: ServiceParams,
        /// The end of the analyzed window. The default is now.
        pub time: Option<TimeParam>,
        /// The length of the analyzed window. The default is 5m.
        pub window: Option<DurationParam>,
        /// The start of the baseline period. Requires `baseline_end`.
        pub baseline_start: Option<TimeParam>,
        /// The end of the baseline period. Requires `baseline_start`.
        pub baseline_end: Option<TimeParam>,
    }
}

/// Replaces the quoted text in a summary or a description with `…`.
///
/// Messages and statements from logs and spans always appear in double quotes. They may contain quotes themselves, so
/// everything from the first quote to the last one is replaced.
#[must_use]
pub fn omit_quoted_text(text: &str) -> String {
    let Some((before, rest)) = text.split_once('"') else { return text.to_owned() };
    let after = rest.rsplit_once('"').map_or("", |(_, after)| after);
    format!("{before}\"…\"{after}")
}

/// Whether any cause has significant evidence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum CausesVerdict {
    /// The report has at least one cause.
    Found,
    /// Nothing changed significantly, or there is too little data.
    Inconclusive,
}

/// A period, and the number of its traced requests that were analyzed.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
pub struct SampledPeriod {
    #[serde(flatten)]
    pub period: Period,
    pub traces: usize,
}

/// The result of a root cause analysis.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct CausesReport {
    pub verdict: CausesVerdict,
    /// Up to three causes, the most likely first.
    pub causes: Vec<Cause>,
    pub window: SampledPeriod,
    pub baseline: SampledPeriod,
    /// The data that was compared, such as `spans of 5 services`.
    #[serde(default)]
    pub checked: Vec<String>,
}

/// The most specific suspect that the evidence supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum CauseKind {
    /// The service as a whole.
    Service,
    /// One of several instances of the service.
    Instance,
    /// A node on which several services are affected.
    Node,
    /// The calls to the service, or its calls to a system without spans.
    Call,
    /// A deployment or another change of the service.
    Change,
}

/// How well the evidence distinguishes a cause from other explanations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum CauseConfidence {
    /// The harm to requests was followed to the cause, and nothing else explains it as well.
    High,
    /// The summary gives the reason for doubt, and the next step is the check that decides.
    #[default]
    Low,
}

/// A suspect, with the evidence against it.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Cause {
    pub kind: CauseKind,
    /// The suspected service. For a node, it is the service with the strongest evidence.
    #[serde(flatten)]
    pub service: ServiceId,
    /// The system without spans, such as a database, if the service's calls to it are the problem.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub peer: Option<String>,
    /// The instance, node and version on which most affected requests ran. Each is omitted if there is none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub instance: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub change: Option<Change>,
    /// The blamed entity.
    #[serde(default)]
    pub entity: EntityId,
    /// The start of the problem in Unix seconds, if it is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub onset: Option<f64>,
    /// The end of the problem in Unix seconds, if it ended within the window.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recovered: Option<f64>,
    /// The share of requests that fail, plus a tenth of the share of time that requests lose. Absent if no harm
    /// to requests was measured.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub harm: Option<f64>,
    /// The entities from the most affected service to the blamed entity.
    #[serde(default)]
    pub path: Vec<EntityId>,
    /// The harmed entry points, the most affected first.
    #[serde(default)]
    pub affected: Vec<AffectedEndpoint>,
    /// The harm divided by its threshold, or else the strength of the evidence. It is at least 1.
    pub score: f64,
    #[serde(default)]
    pub confidence: CauseConfidence,
    /// States the harm, the cause and the next step.
    pub summary: String,
    /// What to do first. The summary ends with it.
    #[serde(default)]
    pub next_step: String,
    pub evidence: Vec<CauseEvidence>,
    /// Distinguishes the problems of one entity, such as `failures KeyError`.
    #[serde(default)]
    pub symptom: String,
}

/// An entry point whose requests a cause harms.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct AffectedEndpoint {
    #[serde(flatten)]
    pub service: ServiceId,
    /// Empty if the data does not distinguish endpoints.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub endpoint: String,
    /// The share of the window's requests that fail or are missing because of the cause.
    pub failed_share: f64,
    /// The part of `failed_share` that is missing.
    #[serde(default)]
    pub missing_share: f64,
    /// The time that the cause adds to the mean request of the window.
    pub added_seconds: f64,
}

/// Returns the verb for lost requests, of which `missing_share` never arrived and the others failed.
#[must_use]
pub fn loss_verb(failed_share: f64, missing_share: f64) -> &'static str {
    if missing_share <= 0.0 {
        "fail"
    } else if missing_share < failed_share {
        "fail or are missing"
    } else {
        "are missing"
    }
}

/// What a piece of evidence shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum EvidenceKind {
    /// Spans fail, and no failure further downstream explains it.
    Errors,
    /// Spans take longer without waiting for a child.
    SelfTime,
    /// Calls spend longer between the client span and the server span.
    CallGap,
    /// Calls to a system that sends no spans take longer.
    ExternalCall,
    /// Calls no longer reach a service.
    Silence,
    /// An operation has a child span that it did not have before.
    NewSpan,
    /// An operation lacks a child span that it always had.
    MissingSpan,
    /// An operation logs a line that it did not log before.
    NewLog,
    /// An operation no longer logs a line that it always logged.
    MissingLog,
    /// A larger share of the service's log lines are errors.
    ErrorLogs,
    /// A metric of the entity is abnormal, such as its CPU usage or its lock waits.
    ResourceUsage,
    /// A function uses more CPU, and a larger share of the service's CPU time.
    CpuProfile,
    /// The affected requests ran on a version that the baseline does not have.
    NewVersion,
    /// A deployment or another change of the service precedes the problem.
    Change,
    /// Requests make more calls than before.
    CallCount,
    /// Requests at an entry point fail or take longer.
    Impact,
    /// Data has stopped arriving.
    MissingData,
    /// Events use the error budget of an SLO.
    ErrorBudget,
}

/// An observation about a cause, with a query that returns the underlying data.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct CauseEvidence {
    pub kind: EvidenceKind,
    /// The observation as a sentence.
    pub description: String,
    pub language: QueryLanguage,
    pub query: String,
    #[serde(flatten)]
    pub period: Period,
    /// The number of spans or log lines that the query matches in its period, if the description states it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub count: Option<u64>,
}
