//! Reduces operations to the few sums from which inspection detects a change.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::BuildHasher;

use foldhash::quality::FixedState;
use tricord_api::types::entities::EntityId;
use tricord_fragment::operation_stats::OperationRole;

use super::{Operation, OperationSource};
use crate::resource::ServiceId;

/// Some requests or calls. All fields but `samples` are extrapolated if traces were sampled.
#[derive(Clone, Copy, Debug, Default)]
pub struct RequestSums {
    /// The number of requests.
    pub count: f64,
    /// The number of requests that were observed, on which statistical tests rely.
    pub samples: f64,
    /// The failed requests.
    pub failures: f64,
    /// The other requests that have a 4xx status.
    pub rejections: f64,
    /// The total duration.
    pub seconds: f64,
}

impl RequestSums {
    /// Adds up steps.
    pub fn from_steps(steps: &[Self]) -> Self {
        steps.iter().fold(Self::default(), |sum, step| Self {
            count: sum.count + step.count,
            samples: sum.samples + step.samples,
            failures: sum.failures + step.failures,
            rejections: sum.rejections + step.rejections,
            seconds: sum.seconds + step.seconds,
        })
    }
}

/// A part of a service's operations.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum OperationScope {
    /// All requests and messages that it serves.
    Requests,
    /// Only the requests, or only the messages.
    Role(OperationRole),
    /// The requests to one endpoint, by its hash.
    Endpoint(u64),
    /// The calls to one target, by its hash.
    Calls(u64),
    /// All messages that it sends.
    SentMessages,
}

/// The sums of one service in each step, over all of its processes.
#[derive(Default)]
pub struct OperationSums {
    /// The steps of each scope.
    pub scopes: BTreeMap<OperationScope, Vec<RequestSums>>,
    /// The services that it calls or sends messages to.
    pub callees: BTreeSet<ServiceId>,
    /// The databases, caches, queues and external APIs that it uses.
    pub peers: BTreeSet<EntityId>,
    /// Whether the sums come from spans.
    pub is_traced: bool,
    /// If the sums come from rare samples, a brief problem seems to last this long.
    pub spread_ms: i64,
}

fn add_cells(steps: &mut Vec<RequestSums>, operation: &Operation, step_count: usize) {
    steps.resize(step_count, RequestSums::default());
    for cell in &operation.cells {
        let sums = &mut steps[usize::from(cell.step)];
        sums.count += cell.count;
        sums.samples += f64::from(cell.samples);
        sums.seconds += cell.seconds;
        if operation.is_failed() {
            sums.failures += cell.count;
        } else if operation.rejection.is_some() {
            sums.rejections += cell.count;
        }
    }
}

impl OperationSums {
    /// Returns the steps of the service's requests, if it has any.
    pub fn requests(&self) -> Option<&[RequestSums]> {
        self.scopes.get(&OperationScope::Requests).map(Vec::as_slice)
    }

    /// Returns whether the service calls anything.
    pub fn has_calls(&self) -> bool {
        self.scopes.keys().any(|scope| matches!(scope, OperationScope::Calls(_)))
    }

    /// Returns the sums of each service.
    pub fn by_service(operations: &[Operation], step_count: usize) -> BTreeMap<ServiceId, Self> {
        let mut services: BTreeMap<&ServiceId, Self> = BTreeMap::new();
        for operation in operations {
            let sums = services.entry(operation.service()).or_default();
            match operation.source {
                OperationSource::Spans { .. } => sums.is_traced = true,
                OperationSource::Metrics { spread_ms, .. } => sums.spread_ms = sums.spread_ms.max(spread_ms),
            }

            let callee = operation.target.service().or(operation.consumer.as_deref());
            sums.callees.extend(callee.filter(|callee| !sums.callees.contains(callee)).cloned());
            let peer = operation.target.peer().map(|peer| &peer.id);
            sums.peers.extend(peer.filter(|peer| !sums.peers.contains(peer)).cloned());

            let Operation { role, endpoint, name, target, .. } = operation;
            let hasher = FixedState::default();
            let mut add = |scope| add_cells(sums.scopes.entry(scope).or_default(), operation, step_count);
            if role.is_inbound() {
                add(OperationScope::Requests);
                add(OperationScope::Role(*role));
                add(OperationScope::Endpoint(hasher.hash_one((endpoint, name))));
            } else {
                add(OperationScope::Calls(hasher.hash_one((target.service(), target.peer()))));
            }
            if *role == OperationRole::Produce {
                add(OperationScope::SentMessages);
            }
        }
        services.into_iter().map(|(service, sums)| (service.clone(), sums)).collect()
    }
}
