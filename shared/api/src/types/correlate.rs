//! The data that is related to an alert, series, log line, trace or ID.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tricord_model::period::Period;
use tricord_model::{Labels, ResourceIdentity, Signal};

use super::changes::Change;
use super::correlation::QueryLanguage;
use super::source_links::SourceLink;
use crate::parameters::parameters;
use crate::time::{DurationParam, TimeParam};

parameters! {
    /// The parameters of a search for related data. Exactly one starting point is required.
    pub struct CorrelateParams {
        /// The labels of an alert, as a selector or a JSON object.
        pub alert: String,
        /// The labels of a series, as a selector or a JSON object.
        pub series: String,
        /// The labels of an exemplar, as a selector or a JSON object.
        pub exemplar: String,
        /// The labels of a log line, as a selector or a JSON object.
        pub log: String,
        /// The text of the log line.
        pub line: String,
        /// The ID of a trace.
        pub trace_id: String,
        /// The ID of a span in that trace.
        pub span_id: String,
        /// An attribute and its value, such as `order.id=1234`.
        pub id: String,
        /// The time of the starting point.
        pub time: Option<TimeParam>,
        /// The time to search around the starting point, up to 12h. The default is 2m.
        pub window: Option<DurationParam>,
        /// The time before `time` in which an ID is searched, up to 31d. The default is 1h.
        pub lookback: Option<DurationParam>,
        /// The deployment environment to search.
        pub environment: String,
        /// The signals to search, separated by commas. The default is all signals.
        pub signals: String,
        /// The maximum number of examples per query, up to 20. The default is 3.
        pub limit: Option<u64>,
    }
}

/// The data that is related to a starting point.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct CorrelateReport {
    pub window: Period,
    pub resources: Vec<ResourceIdentity>,
    pub neighbors: Vec<RelatedQuery>,
    pub alerts: Vec<RelatedAlert>,
    pub changes: Vec<RelatedChange>,
}

/// A firing alert that is related to the starting point.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct RelatedAlert {
    pub relation: Relation,
    pub target: String,
    #[schemars(with = "BTreeMap<String, String>")]
    pub labels: Labels,
}

/// A recent change that is related to the starting point.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct RelatedChange {
    pub relation: Relation,
    /// The number of calls between the changed service and the starting point.
    pub distance: usize,
    #[serde(flatten)]
    pub change: Change,
}

/// An example of a neighbor's data.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct RelatedExample {
    #[serde(flatten)]
    pub record: ExampleRecord,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub source_links: Vec<SourceLink>,
}

/// A log line, span or metric name. Times are Unix seconds.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
pub enum ExampleRecord {
    Line {
        time: f64,
        service: String,
        level: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        trace_id: Option<String>,
        line: String,
    },
    Span {
        time: f64,
        service: String,
        name: String,
        trace_id: String,
        span_id: String,
        duration_ms: f64,
        /// The status message of a failed span, which may be empty.
        #[serde(skip_serializing_if = "Option::is_none")]
        error: Option<String>,
    },
    // This variant must be last, because a span would also deserialize as it.
    Metric {
        name: String,
    },
}

/// The way in which data is related to the starting point, nearest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Relation {
    Id,
    Trace,
    Instance,
    Pod,
    Service,
    Node,
    Callee,
    Caller,
}

/// A query for related data, with the size of its result.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct RelatedQuery {
    pub relation: Relation,
    /// The ID, trace ID, instance, pod, service or node.
    pub target: String,
    pub signal: Signal,
    pub language: QueryLanguage,
    pub query: String,
    /// The span to which the samples of a profile query are restricted, in hex.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub span_id: Option<String>,
    #[serde(flatten)]
    pub period: Period,
    /// The number of series, log lines, spans or profiles.
    pub count: u64,
    #[serde(default, skip_serializing_if = "is_zero")]
    pub errors: u64,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub examples: Vec<RelatedExample>,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}
