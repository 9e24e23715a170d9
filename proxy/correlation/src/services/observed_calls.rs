//! Completes the edges of the service graph with the calls that the [reader](crate::reader) observes.
//!
//! The service graph counts all calls whose two spans arrive together, so it remains the source for those. It names
//! peers by its own rules, counts nested client spans twice, and has no edge to a service that is down or in another
//! cluster. Such calls come from the reader, as do the edges of imported spans and of request metrics.

use std::collections::{BTreeMap, BTreeSet};

use tricord_api::types::entities::EntityKind;
use tricord_fragment::operation_stats::{OperationField, OperationKey, OperationRole};
use tricord_proxy_engine::Error;
use tricord_proxy_engine::catalog::CatalogEntry;

use super::edges::{DATABASE, EdgeCalls, MESSAGING_SYSTEM, ServiceEdge, VIRTUAL_NODE};
use crate::definitions::EntityDefinitions;
use crate::period::Period;
use crate::reader::{
    CallTarget, EntityDirectory, Operation, OperationOptions, SystemReader, Timeline, split_address,
};
use crate::resource::ServiceId;
use crate::session::CorrelationSession;
use crate::significance::Proportion;

/// An estimate replaces the service graph's count only if it is larger by this factor.
const MAX_SAMPLING_ERROR: f64 = 2.0;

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
    let set = reader.read_operations(OperationOptions::default()).await?;
    set.warn_if_sampled(session);

    let is_from_graph =
        |one: &Operation| one.definition().is_some_and(|index| definitions.requests[index].is_from_spans);
    let calls: Vec<&Operation> =
        set.operations.iter().filter(|one| !one.role.is_inbound() && !is_from_graph(one)).collect();
    remove_observed_peers(edges, &calls, set.is_sampled);

    let mut observed: BTreeMap<ServiceEdge, [Proportion; 2]> = BTreeMap::new();
    for call in calls {
        if let Some(edge) =
            edge_of(call).filter(|edge| !edge.client.name.is_empty() && !edge.server.name.is_empty())
        {
            let is_unpaired = call.span_key().is_some_and(|key| key.callee.is_none());
            observed.entry(edge).or_default()[usize::from(is_unpaired)]
                .add(call.count(|_| true), call.is_failed());
        }
    }

    let tolerance = if set.is_sampled { MAX_SAMPLING_ERROR } else { 1.0 };
    for (edge, [paired, unpaired]) in observed {
        let counted = edges.entry(edge).or_default();
        if paired.total > tolerance * counted.total {
            *counted = Proportion { hits: paired.hits.max(counted.hits), ..paired };
        }
        *counted = [*counted, unpaired].into_iter().sum();
    }
    Ok(set.is_sampled.then(|| count_traces(&set.operations)))
}
