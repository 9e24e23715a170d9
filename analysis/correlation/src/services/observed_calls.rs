//! Combines the edges of the service graph with the calls that the [reader](crate::reader) observes.
//!
//! The service graph counts spans when they arrive, names peers by its own rules, counts nested client spans twice,
//! and has no edge to another cluster. If the reader has read all spans of the window, its calls therefore replace
//! those of the graph. Otherwise they only correct the graph. Messages always remain, because only the graph
//! follows span links.

use std::collections::{BTreeMap, BTreeSet};

use tricord_api::types::entities::EntityKind;
use tricord_engine::Error;
use tricord_engine::catalog::CatalogEntry;
use tricord_fragment::operation_stats::{OperationField, OperationKey, OperationRole};
use tricord_model::Signal;

use super::edges::{DATABASE, EdgeCalls, MESSAGING_SYSTEM, ServiceEdge, VIRTUAL_NODE};
use crate::definitions::EntityDefinitions;
use crate::period::{DAY_MS, MINUTE_MS, Period};
use crate::reader::{
    CallTarget, EntityDirectory, Operation, OperationOptions, SystemReader, Timeline, split_address,
};
use crate::resource::ServiceId;
use crate::session::CorrelationSession;
use crate::significance::Proportion;

/// An estimate replaces the service graph's count only if it is larger by this factor.
const MAX_SAMPLING_ERROR: f64 = 2.0;
/// A service without spans for this long before the window is assumed to store its spans elsewhere.
const MAX_LATENESS_MS: i64 = DAY_MS;
/// Span metrics start with samples of 0, which precede the first span by at most this time.
const MAX_METRICS_LEAD_MS: i64 = 5 * MINUTE_MS;
const LATE_MESSAGES_WARNING: &str =
    "some messages are older than the time range, but are counted because their spans arrived in it";

/// The calls of each edge whose trace has the callee's span, and the other calls.
type ObservedCalls = BTreeMap<ServiceEdge, [Proportion; 2]>;

fn edge_of(call: &Operation) -> Option<ServiceEdge> {
    let (server, connection_type) = match (&call.consumer, &call.target) {
        (Some(consumer), _) => (ServiceId::clone(consumer), MESSAGING_SYSTEM),
        (None, CallTarget::Service(callee, _)) => (ServiceId::clone(callee), ""),
        (None, _) => {
            let peer = call.requested_peer().filter(|peer| peer.id.kind != EntityKind::Queue)?;
            let server = ServiceId {
                environment: peer.id.environment.clone(),
                name: peer.id.name.clone(),
                ..ServiceId::default()
            };
            (server, if peer.id.kind == EntityKind::External { VIRTUAL_NODE } else { DATABASE })
        }
    };
    Some(ServiceEdge { client: call.service().clone(), server, connection_type: connection_type.to_owned() })
}

/// Removes the edges to the peers that `calls` have too. A sample may lack rare peers, so it removes only the names
/// that occur in it.
fn remove_observed_peers(edges: &mut EdgeCalls, calls: &[&Operation], is_sampled: bool) {
    let mut names: BTreeMap<&ServiceId, BTreeSet<&str>> = BTreeMap::new();
    let mut database_clients = BTreeSet::new();
    for call in calls.iter().filter(|call| call.role == OperationRole::Call) {
        let Some(key) = call.span_key() else { continue };
        let fields = key.fields.iter().map(|value| &*value.text);
        names.entry(call.service()).or_default().extend(fields.chain([split_address(&call.address).0]));
        database_clients.extend(key.field(OperationField::DatabaseSystem).map(|_| call.service()));
    }

    edges.retain(|ServiceEdge { client, server, connection_type }, _| {
        let is_named = names.get(client).is_some_and(|names| {
            names.contains(server.name.as_str()) || names.contains(split_address(&server.name).0)
        });
        match connection_type.as_str() {
            DATABASE => !is_named && (is_sampled || !database_clients.contains(client)),
            VIRTUAL_NODE => !is_named,
            _ => true,
        }
    });
}

/// Counts the stored requests that no call explains, each of which starts a trace.
fn count_traces(operations: &[Operation]) -> usize {
    let spans = |is_counted: fn(&OperationKey) -> bool| {
        let counted = operations.iter().filter(|one| one.span_key().is_some_and(is_counted));
        counted.flat_map(|one| &one.cells).map(|cell| f64::from(cell.samples)).sum::<f64>()
    };
    (spans(|key| key.role.is_inbound()) - spans(|key| key.callee.is_some() && !key.endpoint.is_empty()))
        as usize
}

/// Returns the clients in `edges` whose spans are stored. After late spans, the window may have none of them.
async fn find_traced_clients(
    session: &CorrelationSession<'_>,
    edges: &EdgeCalls,
    entries: &[CatalogEntry],
    window: Period,
) -> Result<BTreeSet<ServiceId>, Error> {
    // Span metrics that start before a service's spans were imported from another backend.
    let mut counted_since_ms: BTreeMap<&str, i64> = BTreeMap::new();
    for entry in entries.iter().filter(|entry| entry.is_span_metrics()) {
        let since_ms = counted_since_ms.entry(&entry.resource.service).or_insert(i64::MAX);
        *since_ms = entry.first_seen_ms.max(window.start_ms).min(*since_ms);
    }
    let has_all_spans = |entry: &CatalogEntry| {
        let since_ms = counted_since_ms.get(entry.resource.service.as_str());
        entry.signal == Signal::Traces
            && !entry.is_capture()
            && since_ms.is_some_and(|since_ms| entry.first_seen_ms <= since_ms + MAX_METRICS_LEAD_MS)
    };

    let select = |entries: &[CatalogEntry]| -> BTreeSet<ServiceId> {
        let with_spans = entries.iter().filter(|entry| has_all_spans(entry));
        let services: BTreeSet<ServiceId> =
            with_spans.map(|entry| ServiceId::from(&entry.resource)).collect();
        let clients: BTreeSet<&ServiceId> = edges.keys().map(|edge| &edge.client).collect();
        clients.into_iter().filter(|client| services.iter().any(|one| client.matches(one))).cloned().collect()
    };

    let mut clients = select(entries);
    if edges.keys().any(|edge| edge.connection_type != VIRTUAL_NODE && !clients.contains(&edge.client)) {
        let earlier = session.list_resources(window.widen(MAX_LATENESS_MS, 0)).await;
        clients.extend(select(
            &session.skip_over_limit("the check for late spans", earlier)?.unwrap_or_default(),
        ));
    }
    Ok(clients)
}

/// Replaces the graph's calls from `clients` with those in `observed`, and removes them from `observed`.
fn replace_calls(
    session: &CorrelationSession<'_>,
    edges: &mut EdgeCalls,
    observed: &mut ObservedCalls,
    clients: &BTreeSet<ServiceId>,
    operations: &[Operation],
) {
    let mut requests: BTreeMap<&ServiceId, Proportion> = BTreeMap::new();
    let mut messages: BTreeMap<&ServiceId, f64> = BTreeMap::new();
    for operation in operations.iter().filter(|one| one.span_key().is_some()) {
        let count = operation.count(|_| true);
        if operation.role == OperationRole::Serve {
            requests.entry(operation.service()).or_default().add(count, operation.is_failed());
        } else if operation.role != OperationRole::Call {
            *messages.entry(operation.service()).or_default() += count;
        }
    }

    edges.retain(|edge, counted| {
        if !clients.contains(&edge.client) {
            return true;
        }
        if edge.connection_type == MESSAGING_SYSTEM {
            let spans: f64 =
                [&edge.client, &edge.server].into_iter().filter_map(|end| messages.get(end)).sum();
            if counted.total > spans {
                session.warn(LATE_MESSAGES_WARNING.to_owned());
            }
            return true;
        }

        let served = requests.get(&edge.server);
        let Some(parts) = observed.remove(edge) else {
            // The root spans of the server may name a client that recorded no call.
            return edge.connection_type == VIRTUAL_NODE && served.is_some();
        };

        // Only the graph has the calls in which the server's span failed and the client's did not.
        let calls: Proportion = parts.into_iter().sum();
        let graph_failures = counted.hits.min(served.map_or(0.0, |served| served.hits));
        *counted = Proportion { hits: calls.hits.max(graph_failures).min(calls.total), ..calls };
        true
    });
}

/// Raises the graph's counts to the observed ones, where those are larger by the factor `tolerance`.
fn correct_counts(counted: Proportion, [paired, unpaired]: [Proportion; 2], tolerance: f64) -> Proportion {
    let observed: Proportion = [paired, unpaired].into_iter().sum();
    if observed.total > tolerance * counted.total {
        return Proportion { hits: observed.hits.max(counted.hits), ..observed };
    }

    // The graph of other generators and of release 0.3.0 lacks the calls to a service that is down.
    let lacks_failures = observed.hits > tolerance * counted.hits;
    let missing = if lacks_failures { unpaired.hits.min(observed.hits - counted.hits) } else { 0.0 };
    Proportion { hits: counted.hits + missing, total: counted.total + missing }
}

/// Returns whether a client that calls an unidentified peer has an edge in the graph to a service without operations.
fn may_call_dead_service(edges: &EdgeCalls, operations: &[Operation]) -> bool {
    let active: BTreeSet<&str> = operations.iter().map(|one| one.service().name.as_str()).collect();
    let is_dead =
        |edge: &&ServiceEdge| edge.connection_type.is_empty() && !active.contains(edge.server.name.as_str());
    let clients: BTreeSet<&ServiceId> = edges.keys().filter(is_dead).map(|edge| &edge.client).collect();

    let own = operations.iter().filter(|one| clients.contains(one.service()));
    own.filter_map(edge_of).any(|edge| edge.connection_type == VIRTUAL_NODE)
}

/// Adds the calls of a window to the edges of the service graph. If they come from a sample, returns its number of traces.
#[tricord_runtime::boxed_future]
pub(crate) async fn add_observed_calls(
    session: &CorrelationSession<'_>,
    edges: &mut EdgeCalls,
    entries: &[CatalogEntry],
    window: Period,
    definitions: &EntityDefinitions,
) -> Result<Option<usize>, Error> {
    let directory = EntityDirectory::new(entries.to_vec());
    let timeline = Timeline::for_totals(window);
    let reader = SystemReader::new(session, definitions, &directory, &timeline).await?;
    let mut set = reader.read_operations(OperationOptions::default()).await?;

    // Only earlier traces show which service had the address of a callee that was down throughout the window.
    if may_call_dead_service(edges, &set.operations) {
        let timeline = Timeline::for_totals_with_history(window);
        let reader = SystemReader::new(session, definitions, &directory, &timeline).await?;
        set = reader.read_operations(OperationOptions::default()).await?;
        set.operations.iter_mut().for_each(|one| one.cells.retain(|cell| cell.step > 0));
        set.operations.retain(|one| !one.cells.is_empty());
    }
    set.warn_if_estimated(session);

    let is_from_graph =
        |one: &Operation| one.definition().is_some_and(|index| definitions.requests[index].is_from_spans);
    let calls: Vec<&Operation> =
        set.operations.iter().filter(|one| !one.role.is_inbound() && !is_from_graph(one)).collect();
    remove_observed_peers(edges, &calls, set.is_sampled);

    let mut observed = ObservedCalls::new();
    for call in calls {
        if let Some(edge) =
            edge_of(call).filter(|edge| !edge.client.name.is_empty() && !edge.server.name.is_empty())
        {
            let is_unpaired = call.span_key().is_some_and(|key| key.callee.is_none());
            observed.entry(edge).or_default()[usize::from(is_unpaired)]
                .add(call.count(|_| true), call.is_failed());
        }
    }

    // Without span metrics, the graph comes from another generator, which may have seen more spans.
    let has_span_metrics = entries.iter().any(CatalogEntry::is_span_metrics);
    if has_span_metrics && !set.is_sampled && !set.has_sampled_storage && session.is_complete() {
        let clients = find_traced_clients(session, edges, entries, window).await?;
        replace_calls(session, edges, &mut observed, &clients, &set.operations);
    }

    let tolerance = if set.is_sampled { MAX_SAMPLING_ERROR } else { 1.0 };
    for (edge, parts) in observed {
        let counted = edges.entry(edge).or_default();
        *counted = correct_counts(*counted, parts, tolerance);
    }
    Ok(set.is_sampled.then(|| count_traces(&set.operations)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sampled_calls_to_a_dead_callee_count_once_whether_or_not_the_graph_has_them() {
        let observed = [Proportion::new(0, 1000), Proportion::new(200, 200)];
        for graph in [Proportion::new(200, 1200), Proportion::new(0, 1000), Proportion::default()] {
            for tolerance in [1.0, MAX_SAMPLING_ERROR] {
                assert_eq!(
                    correct_counts(graph, observed, tolerance),
                    Proportion::new(200, 1200),
                    "{graph:?}"
                );
            }
        }
    }
}
