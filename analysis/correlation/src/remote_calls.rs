//! Finds the callees of calls from one cluster of a federation to another.
//!
//! A data node relates a call to its callee only if it stores both spans. For the other calls, it still returns one
//! example of each kind, and the example's whole trace shows where calls of that kind go.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};

use tricord_engine::Error;
use tricord_engine::operation_stats::SampledOperations;
use tricord_fragment::operation_stats::{
    Callee, OperationField, OperationKey, OperationOutcome, OperationRole, SpanExample, service_labels,
};
use tricord_model::{SpanRecord, TraceId, protobuf};

use crate::resource::resource_labels;
use crate::session::CorrelationSession;

/// The number of examples whose traces one analysis loads.
const MAX_EXAMPLES: usize = 200;

/// Field numbers and enum values of OTLP messages.
const SPAN_PARENT_ID: u32 = 4;
const SPAN_NAME: u32 = 5;
const SPAN_KIND: u32 = 6;
const SPAN_STATUS: u32 = 15;
const STATUS_CODE: u32 = 3;
const KIND_SERVER: u64 = 2;
const STATUS_ERROR: u64 = 2;

/// The server span that received the example of a call.
pub(crate) struct RemoteCallee {
    pub(crate) callee: Callee,
    pub(crate) has_failed: bool,
}

/// The callees in other clusters, by [`call_kind`].
#[derive(Default)]
pub(crate) struct RemoteCallees(BTreeMap<OperationKey, RemoteCallee>);

impl RemoteCallees {
    /// Looks up the calls of `samples` that have no callee. The examples of later samples take precedence.
    pub(crate) async fn load(
        session: &CorrelationSession<'_>,
        samples: Vec<&SampledOperations>,
    ) -> Result<Self, Error> {
        if !session.has_remote_members() {
            return Ok(Self::default());
        }

        let mut examples = select_examples(&samples);
        if examples.len() > MAX_EXAMPLES {
            session.warn(format!("only {MAX_EXAMPLES} kinds of calls were followed into other clusters"));
            examples.truncate(MAX_EXAMPLES);
        }

        let ids: BTreeSet<[u8; 16]> = examples.iter().map(|(_, example)| example.trace_id).collect();
        let load = session
            .load_traces(ids.iter().copied().map(TraceId).collect(), |_, spans| Ok(list_callees(spans)));
        let traces = session.skip_over_limit("calls between clusters", load.await)?.unwrap_or_default();
        let traces: BTreeMap<[u8; 16], _> = ids.into_iter().zip(traces).collect();

        let mut callees = BTreeMap::new();
        let mut unreached = BTreeSet::new();
        for (kind, example) in examples {
            match traces.get(&example.trace_id).and_then(|trace| trace.get(&example.span_id)) {
                // An earlier failure of the callee does not explain the calls that no longer reach it.
                Some(found) => {
                    let has_failed = found.has_failed && !unreached.contains(&kind);
                    callees.entry(kind).or_insert(RemoteCallee { callee: found.callee.clone(), has_failed });
                }
                None => _ = unreached.insert(kind),
            }
        }
        Ok(Self(callees))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the callee of the calls with `key`, if it is in another cluster.
    pub(crate) fn get(&self, key: &OperationKey) -> Option<&RemoteCallee> {
        if self.is_empty() { None } else { self.0.get(&call_kind(key)?) }
    }
}

/// Returns the key that the calls of all processes of a service share, if they may have a callee in another cluster.
fn call_kind(key: &OperationKey) -> Option<OperationKey> {
    let has_system = [OperationField::DatabaseSystem, OperationField::MessagingSystem]
        .iter()
        .any(|field| key.field(*field).is_some());
    (key.role == OperationRole::Call && key.callee.is_none() && !has_system)
        .then(|| OperationKey { resource: service_labels(&key.resource), ..key.clone() })
}

/// Returns an example of each kind of call in each sample: later samples first, then failures, then frequent calls.
fn select_examples(samples: &[&SampledOperations]) -> Vec<(OperationKey, SpanExample)> {
    let mut examples = Vec::new();
    for sample in samples.iter().rev() {
        let mut kinds: BTreeMap<OperationKey, (u64, SpanExample)> = BTreeMap::new();
        for (key, operation) in &sample.stats.operations {
            let Some(kind) = call_kind(key) else { continue };
            let (count, example) = kinds.entry(kind).or_default();
            *count = operation.cells.iter().map(|cell| cell.count).fold(*count, u64::saturating_add);
            *example = operation.example.max(*example);
        }

        let mut kinds = Vec::from_iter(kinds);
        kinds.sort_by_key(|(kind, (count, _))| (kind.outcome == OperationOutcome::Success, Reverse(*count)));
        examples.extend(kinds.into_iter().map(|(kind, (_, example))| (kind, example)));
    }
    examples
}

/// Returns the server spans of a trace by the ID of their caller's span. In Zipkin's model, the two spans share an ID.
fn list_callees(spans: &[SpanRecord]) -> HashMap<[u8; 8], RemoteCallee> {
    let servers = || spans.iter().filter(|span| protobuf::number(&span.span, SPAN_KIND) == KIND_SERVER);
    let describe = |span: &SpanRecord| RemoteCallee {
        callee: Callee {
            service: service_labels(&resource_labels(span)),
            endpoint: protobuf::text(&span.span, SPAN_NAME).into(),
        },
        has_failed: protobuf::number(protobuf::bytes(&span.span, SPAN_STATUS), STATUS_CODE) == STATUS_ERROR,
    };

    let by_own_id = servers().map(|span| (span.span_id, describe(span)));
    let by_parent = servers().filter_map(|span| {
        let parent: [u8; 8] = protobuf::bytes(&span.span, SPAN_PARENT_ID).try_into().ok()?;
        Some((parent, describe(span)))
    });
    by_own_id.chain(by_parent).collect()
}
