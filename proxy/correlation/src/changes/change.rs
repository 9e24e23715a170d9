//! A change, and the query that returns the data in which it was found.

use std::collections::BTreeSet;

use serde::Serialize;

use crate::QueryLanguage;
use crate::period::{MINUTE_MS, Period, serialize_seconds};
use crate::resource::ServiceId;
pub(super) const DEPLOYMENT: &str = "deployment";
pub(super) const ROLLBACK: &str = "rollback";

/// The way in which a change became known.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum ChangeSource {
    /// A request to the changes API.
    Api,
    /// A log event.
    Event,
    /// A new version or image in the resource catalog.
    Detected,
}

#[derive(Clone, Debug, Serialize)]
pub(super) struct ChangeEvidence {
    language: QueryLanguage,
    query: String,
    #[serde(flatten)]
    period: Period,
}

impl ChangeEvidence {
    /// Creates evidence from a query that has data at `time_ms`.
    pub(super) fn new(language: QueryLanguage, query: String, time_ms: i64) -> Self {
        let second_ms = time_ms - time_ms.rem_euclid(1_000);
        let period = Period { start_ms: second_ms, end_ms: second_ms }.widen(MINUTE_MS, 5 * MINUTE_MS);
        Self { language, query, period }
    }
}

/// A change to a service. Unknown fields are empty.
#[derive(Clone, Debug, Serialize)]
pub struct Change {
    /// The changed service.
    #[serde(flatten)]
    pub service: ServiceId,
    /// The earliest time that any source reports, in Unix milliseconds.
    #[serde(rename = "time", serialize_with = "serialize_seconds")]
    pub time_ms: i64,
    /// `deployment`, `rollback`, `feature_flag`, `pipeline`, `code`, or any kind that a user recorded.
    pub kind: String,
    /// The version that runs after the change.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub version: String,
    /// The version that ran before the change.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub previous_version: String,
    /// The container image that runs after the change.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub image: String,
    /// The commit of the new version.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub revision: String,
    /// A short text, which is never empty.
    pub description: String,
    /// The sources that report the change.
    pub sources: BTreeSet<ChangeSource>,
    evidence: ChangeEvidence,
    /// The time at which the telemetry shows the change, if it was detected.
    #[serde(skip)]
    pub(crate) detected_ms: Option<i64>,
}

impl Change {
    pub(super) fn new(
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
    pub(crate) fn evidence_query(&self) -> (QueryLanguage, String, Period) {
        (self.evidence.language, self.evidence.query.clone(), self.evidence.period)
    }

    /// Orders changes that have the same time.
    pub(super) fn sort_key(&self) -> (&ServiceId, [&String; 4]) {
        (&self.service, [&self.kind, &self.version, &self.revision, &self.description])
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        // The query repeats most of the other fields.
        (size_of::<Self>() + self.description.len() + 2 * self.evidence.query.len()) as u64
    }
}
