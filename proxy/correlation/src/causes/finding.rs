//! The result of a detector, and the queries that prove it.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use tricord_api::types::causes::CauseEvidence;
use tricord_model::TraceId;
use tricord_model::text::quote;

use super::sample::{Observation, OperationKey, TraceSample};
use crate::period::Period;
use crate::resource::{ResourceId, ServiceId, ServiceSelectors};
use crate::significance::{Proportion, binomial_surprise};

const MAX_SINGLE_SLICE_SCORE: f64 = 0.9;

/// A change that a detector attributes to a service.
#[derive(Clone, Debug)]
pub(super) struct Finding {
    /// The suspected service.
    pub(super) service: ServiceId,
    /// The system without spans, such as a database, if the service's calls to it are affected.
    pub(super) peer: Option<Arc<str>>,
    /// The strength of the finding. It is significant from 1.
    pub(super) score: f64,
    pub(super) evidence: CauseEvidence,
    /// The service's process in each affected request, where it is known.
    pub(super) resources: Vec<Arc<ResourceId>>,
    /// The affected traces, and when in each trace the affected span ended.
    pub(super) traces: Vec<(TraceId, i64)>,
    /// The time slice that each affected trace was sampled from.
    pub(super) slices: Vec<Period>,
}

impl Finding {
    /// Creates a finding that is not based on sampled traces.
    pub(super) fn new(service: ServiceId, score: f64, evidence: CauseEvidence) -> Self {
        Self {
            service,
            peer: None,
            score,
            evidence,
            resources: Vec::new(),
            traces: Vec::new(),
            slices: Vec::new(),
        }
    }

    /// Creates a finding about spans that are slow or fail without a child that explains it. If they are calls
    /// that reached one service in the baseline, that service is the suspect.
    pub(super) fn for_operation(
        key: &OperationKey,
        baseline: &TraceSample,
        score: f64,
        evidence: CauseEvidence,
    ) -> Self {
        let observations = baseline.operations.get(key).into_iter().flatten();
        let mut callees: BTreeSet<&ServiceId> =
            observations.filter_map(|observation| Some(&observation.callee.as_ref()?.service)).collect();
        match callees.pop_first().filter(|_| callees.is_empty()) {
            Some(callee) => Self::new(callee.clone(), score, evidence),
            None => Self {
                peer: key.peer.as_ref().map(|peer| peer.name.clone()),
                ..Self::new(key.service.clone(), score, evidence)
            },
        }
    }

    /// Adds the observations in which the change was seen. If they all come from one time slice, the finding is
    /// not significant: under heavy traffic a slice's traces are nearly simultaneous, so a single pause affects
    /// all of them.
    pub(super) fn with_affected<'a>(mut self, affected: impl IntoIterator<Item = &'a Observation>) -> Self {
        for observation in affected {
            self.slices.push(observation.slice);
            let mut resources = observation.callee.iter().chain([&observation.resource]);
            self.resources.extend(resources.find(|resource| resource.service == self.service).cloned());
            self.traces.push((observation.trace, observation.end_ns));
        }
        if self.slices.iter().all(|slice| *slice == self.slices[0]) {
            self.score = self.score.min(MAX_SINGLE_SLICE_SCORE);
        }
        self
    }
}

impl OperationKey {
    /// Returns the TraceQL condition, without braces, that selects the operation's spans.
    pub(super) fn span_condition(&self) -> String {
        let peer =
            self.peer.as_ref().map(|peer| format!(" && span.{} = {}", peer.attribute, quote(&peer.name)));
        format!(
            "{} && name = {}{}",
            self.service.span_condition(),
            quote(&self.name),
            peer.unwrap_or_default()
        )
    }
}

impl fmt::Display for OperationKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.peer {
            Some(peer) => write!(f, "{:?} from {} to {}", self.name, self.service, peer.name),
            None => write!(f, "{:?} of {}", self.name, self.service),
        }
    }
}

/// Formats a duration with about three significant digits.
pub(super) fn format_latency(duration_ns: i64) -> String {
    let ms = duration_ns as f64 / 1e6;
    match ms {
        ..10.0 => format!("{ms:.1} ms"),
        ..1000.0 => format!("{ms:.0} ms"),
        _ => format!("{:.2} s", ms / 1000.0),
    }
}

/// Formats a proportion as `3 of 40`.
pub(super) fn format_proportion(proportion: Proportion) -> String {
    format!("{:.0} of {:.0}", proportion.hits, proportion.total)
}

/// Scores a rise in the share of errors, from exact counts. Error rates fluctuate, so a doubling is considered
/// normal. Counts are scaled down to the size of a trace sample, so that a busy service does not outrank
/// every sampled finding.
pub(super) fn rate_increase_score(window: Proportion, baseline: Proportion) -> f64 {
    const NORMAL_FACTOR: f64 = 2.0;
    const MAX_HITS: f64 = 50.0;
    const SIGNIFICANT_SURPRISE: f64 = 6.0;
    let scale = (MAX_HITS / window.hits).min(1.0);
    let scaled = Proportion { hits: window.hits * scale, total: window.total * scale };
    binomial_surprise(scaled, baseline.smoothed_share() * NORMAL_FACTOR) / SIGNIFICANT_SURPRISE
}
