//! An observation about an entity that does not come from its requests, such as an abnormal metric.

use std::collections::BTreeSet;
use std::sync::Arc;

use tricord_api::types::causes::CauseEvidence;
use tricord_api::types::entities::{EntityId, MetricRole};

use crate::reader::service_entity;
use crate::resource::{ResourceId, ServiceId};

/// An abnormal metric, log line, span or profile.
#[derive(Clone, Debug)]
pub(super) struct Finding {
    pub(super) entity: EntityId,
    /// The service that the data belongs to. For a database or a host, this is its exporter.
    pub(super) service: ServiceId,
    /// The strength of the finding. It is significant from 1.
    pub(super) score: f64,
    pub(super) evidence: CauseEvidence,
    /// Empty if the finding suggests nothing.
    pub(super) next_step: String,
    pub(super) onset_ms: Option<i64>,
    /// The role of an abnormal metric.
    pub(super) role: Option<MetricRole>,
    /// The process of each abnormal observation, where it is known.
    pub(super) processes: Vec<Arc<ResourceId>>,
}

impl Finding {
    /// Creates a finding about a service.
    pub(super) fn new(service: ServiceId, score: f64, evidence: CauseEvidence, next_step: String) -> Self {
        Self {
            entity: service_entity(&service),
            service,
            score,
            evidence,
            next_step,
            onset_ms: None,
            role: None,
            processes: Vec::new(),
        }
    }
}

/// Returns the first finding of each kind and role before all others. One metric is often abnormal on every
/// instance, and those findings would otherwise displace the other evidence.
pub(super) fn distinct_first(findings: &[Finding]) -> impl Iterator<Item = &Finding> {
    let mut seen = BTreeSet::new();
    let (distinct, repeated): (Vec<_>, Vec<_>) =
        findings.iter().partition(|finding| seen.insert((finding.evidence.kind, finding.role)));
    distinct.into_iter().chain(repeated)
}
