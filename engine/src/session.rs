//! An admitted query that may run several fragments under one permit.

use parking_lot::Mutex;
use tricord_fragment::FragmentBody;

use crate::context::QueryContext;
use crate::engine::Engine;
use crate::error::Error;
use crate::resources::QueryResources;
use crate::scatter::{ReplicaSelection, ScatterResult, ShardSelection};
use crate::tenant_fanout::fetch;

/// An admitted query, with the permit and the memory that it holds.
pub(crate) struct QuerySession<'a> {
    pub(crate) engine: &'a Engine,
    pub(crate) context: QueryContext,
    resources: Mutex<QueryResources>,
}

impl<'a> QuerySession<'a> {
    /// Waits for the query's permit.
    pub(crate) async fn start(engine: &'a Engine, context: QueryContext) -> Result<Self, Error> {
        let resources = Mutex::new(engine.admit(&context).await?);
        Ok(Self { engine, context, resources })
    }

    /// Runs a fragment for the query's tenants.
    pub(crate) async fn run(
        &self,
        shards: ShardSelection,
        selection: ReplicaSelection,
        body: FragmentBody,
    ) -> Result<ScatterResult, Error> {
        fetch(self.engine, &self.context, shards, selection, body).await
    }

    /// Keeps `resources` until the session's own resources are dropped.
    pub(crate) fn hold(&self, resources: QueryResources) {
        self.resources.lock().join(resources);
    }

    /// Sets the size of the memory reservation. Fails if the budget is exhausted.
    pub(crate) fn resize(&self, bytes: u64) -> Result<(), Error> {
        self.resources.lock().resize(bytes, self.engine.memory())
    }

    pub(crate) fn into_resources(self) -> QueryResources {
        self.resources.into_inner()
    }
}
