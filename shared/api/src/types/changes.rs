//! Deployments and other changes to services.

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tricord_model::period::{Period, unix_seconds};
use tricord_model::time_units::MINUTE_MS;

use super::correlation::{QueryLanguage, ServiceId, ServiceParams};
use crate::parameters::parameters;
use crate::time::TimeParam;

/// The kind of a change to a new version.
pub const DEPLOYMENT: &str = "deployment";
/// The kind of a change to an earlier version.
pub const ROLLBACK: &str = "rollback";

parameters! {
    /// The parameters of the change list.
    pub struct ChangesParams {
        /// Restricts the result to matching services.
        pub service: ServiceParams,
        /// Restricts the result to one kind of change.
        pub kind: String,
        /// The start of the time range. The default is 24 hours before the end.
        pub start: Option<TimeParam>,
        /// The end of the time range. The default is now.
        pub end: Option<TimeParam>,
        /// The maximum number of changes, up to 10,000. The default is 100.
        pub limit: Option<u64>,
    }
}

parameters! {
    /// A change to record. The fields may also be sent as a JSON object. Unknown fields are rejected.
    pub struct NewChangeParams {
        /// The service, whose name is required.
        pub service: ServiceParams,
        /// The time of the change. The default is now.
        pub time: Option<TimeParam>,
        /// Free text, such as `config`. The default is `deployment`.
        pub kind: String,
        /// The version that runs after the change.
        pub version: String,
        /// The commit of the new version.
        pub revision: String,
        /// A short description of the change.
        pub description: String,
    }
}

/// The changes that match a request.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ChangesReport {
    pub changes: Vec<Change>,
}

/// The way in which a change became known.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ChangeSource {
    /// A request to the changes API.
    Api,
    /// A log event.
    Event,
    /// A new version or image in the resource catalog.
    Detected,
}

/// A query that returns the data in which a change was found.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ChangeEvidence {
    pub language: QueryLanguage,
    pub query: String,
    #[serde(flatten)]
    pub period: Period,
}

impl ChangeEvidence {
    /// Creates evidence from a query that has data at `time_ms`.
    pub fn new(language: QueryLanguage, query: String, time_ms: i64) -> Self {
        let second_ms = time_ms - time_ms.rem_euclid(1_000);
        let period = Period { start_ms: second_ms, end_ms: second_ms }.widen(MINUTE_MS, 5 * MINUTE_MS);
        Self { language, query, period }
    }
}

/// A change to a service. Unknown fields are empty.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Change {
    /// The changed service.
    #[serde(flatten)]
    pub service: ServiceId,
    /// The earliest time that any source reports. JSON has it in Unix seconds.
    #[serde(rename = "time", with = "unix_seconds")]
    #[schemars(with = "f64")]
    pub time_ms: i64,
    /// `deployment`, `rollback`, `feature_flag`, `pipeline`, `code`, or any kind that a user recorded.
    pub kind: String,
    /// The version that runs after the change.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub version: String,
    /// The version that ran before the change.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub previous_version: String,
    /// The container image that runs after the change.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub image: String,
    /// The commit of the new version.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub revision: String,
    /// A short text, which is never empty.
    pub description: String,
    /// The sources that report the change.
    pub sources: BTreeSet<ChangeSource>,
    pub evidence: ChangeEvidence,
    /// The time at which the telemetry shows the change, if it was detected.
    #[serde(skip)]
    pub detected_ms: Option<i64>,
}

impl Change {
    pub fn new(
        source: ChangeSource,
        service: ServiceId,
        time_ms: i64,
        kind: &str,
        evidence: ChangeEvidence,
    ) -> Self {
        Self {
            service,
            time_ms,
            kind: kind.to_owned(),
            version: String::new(),
            previous_version: String::new(),
            image: String::new(),
            revision: String::new(),
            description: String::new(),
            sources: BTreeSet::from([source]),
            evidence,
            detected_ms: (source == ChangeSource::Detected).then_some(time_ms),
        }
    }

    /// Returns whether the change replaces the version of the service, which includes rollbacks.
    #[must_use]
    pub fn is_deployment(&self) -> bool {
        self.kind == DEPLOYMENT || self.kind == ROLLBACK
    }

    /// Returns a query that shows the change, and a period in which it returns data.
    pub fn evidence_query(&self) -> (QueryLanguage, String, Period) {
        (self.evidence.language, self.evidence.query.clone(), self.evidence.period)
    }

    /// Orders changes that have the same time.
    pub fn sort_key(&self) -> (&ServiceId, [&String; 4]) {
        (&self.service, [&self.kind, &self.version, &self.revision, &self.description])
    }

    pub fn memory_bytes(&self) -> u64 {
        // The query repeats most of the other fields.
        (size_of::<Self>() + self.description.len() + 2 * self.evidence.query.len()) as u64
    }
}
