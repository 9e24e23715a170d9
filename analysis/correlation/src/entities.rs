//! Lists the entities of a system with their relations, traffic and health metrics.
//!
//! Nothing is stored. Services, instances, workloads and hosts come from the resource catalog. Endpoints and the
//! systems that services call come from the [reader](crate::reader), and [`exceptions`] from spans and logs.

mod exceptions;
mod table;

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::try_join;
use tricord_api::types::entities::{Entity, EntityId, EntityKind, EntityList, RelationKind};
use tricord_engine::Error;

use crate::definitions::EntityDefinitions;
use crate::reader::{EntityDirectory, OperationOptions, SystemReader, Timeline, assign_exporters};
use crate::services::{ActivePeriods, CatalogRequest};
use crate::session::CorrelationSession;
use table::EntityTable;

/// Selects entities.
#[derive(Clone, Debug)]
pub struct EntitiesRequest {
    /// The services, the window and the limit.
    pub catalog: CatalogRequest,
    /// The only kind to list.
    pub kind: Option<EntityKind>,
    /// The knowledge of attribute names and exporters.
    pub definitions: Arc<EntityDefinitions>,
}

/// Lists the entities that had data in the window.
///
/// # Errors
/// Fails if a query exceeds a limit or times out, or if a shard is missing and partial results are not allowed.
#[tricord_runtime::boxed_future]
pub async fn list_entities(
    session: &CorrelationSession<'_>,
    request: &EntitiesRequest,
) -> Result<EntityList, Error> {
    let window = request.catalog.window;
    let directory = EntityDirectory::new(session.list_resources(window).await?);
    let timeline = Timeline::for_totals(window);

    let reader = SystemReader::new(session, &request.definitions, &directory, &timeline).await?;
    let (set, mut metrics) =
        try_join(reader.read_operations(OperationOptions::default()), reader.read_health_metrics()).await?;
    assign_exporters(&mut metrics, &set.operations);
    set.warn_if_estimated(session);

    let mut exceptions = Vec::new();
    if request.kind.is_none_or(|kind| kind == EntityKind::Exception) {
        exceptions = exceptions::find(&reader, &set.operations, &request.catalog).await?;
    }

    let mut table = EntityTable::new(request.catalog.filter.name.clone());
    table.add_catalog(directory.entries());
    let periods = ActivePeriods::new(window, directory.entries());
    let build = move || {
        set.operations.iter().for_each(|operation| table.add_operation(operation));
        metrics.iter().for_each(|series| table.add_metric(series));
        exceptions.into_iter().for_each(|group| table.add_exception(group));
        table.finish(window, &periods)
    };
    let mut entities = select(tricord_runtime::blocking_when(true, build).await, &request.catalog);

    entities.retain(|entity| request.kind.is_none_or(|kind| kind == entity.id.kind));
    request.catalog.truncate(session, "entities", &mut entities);
    Ok(EntityList { window, entities })
}

/// Keeps the requested services, their parts, and the entities that those call or run on.
fn select(mut entities: Vec<Entity>, request: &CatalogRequest) -> Vec<Entity> {
    let accepts = |id: &EntityId| match id.kind {
        EntityKind::Service | EntityKind::Workload => {
            request.accepts(&id.environment, &id.namespace, &id.name)
        }
        EntityKind::Endpoint | EntityKind::Instance | EntityKind::Exception => {
            request.accepts(&id.environment, &id.namespace, &id.parent)
        }
        _ => request.accepts(&id.environment, "", ""),
    };

    let own = entities.iter().filter(|entity| accepts(&entity.id));
    let related: BTreeSet<EntityId> =
        own.flat_map(|entity| &entity.relations).map(|relation| relation.target.clone()).collect();
    entities.retain(|entity| {
        let mut relations = entity.relations.iter();
        let is_own_queue = entity.id.kind == EntityKind::Queue
            && relations
                .any(|relation| relation.relation == RelationKind::Calls && accepts(&relation.target));
        accepts(&entity.id) || related.contains(&entity.id) || is_own_queue
    });
    entities
}
