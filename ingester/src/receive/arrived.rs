//! Decodes, routes and forwards a fully received request. The request is decoded a second time if a shard
//! needs the labels of a series.

use std::sync::Arc;

use tokio::time::Instant;
use tricord_model::Tenant;

use super::Observed;
use crate::error::Error;
use crate::in_flight::Held;
use crate::label_cache::{LabelCache, Naming, Recalling};
use crate::outcome::Outcome;
use crate::route::{Routed, Router};

/// The router and label cache that a decoder writes a tenant's request to.
pub(super) struct Routing<'a> {
    memory: &'a LabelCache,
    tenant: &'a Tenant,
    naming: Naming,
    /// Used directly for spans and logs, which do not use the label cache.
    pub(super) router: &'a mut Router,
}

impl Routing<'_> {
    /// Calls `work` with a sink that looks up series in the label cache before routing them.
    pub(super) fn recalling<R>(&mut self, work: impl FnOnce(&mut Recalling<'_>) -> R) -> R {
        self.memory.with(self.tenant, self.naming, self.router, work)
    }
}

/// Decodes, routes and forwards a request.
///
/// `decode` writes the request to the routing context and returns its decompressed size. It may be called
/// twice. `cost` is an estimate of that size in bytes.
pub(super) async fn write<D>(
    observed: &Observed<'_>,
    tenant: &Tenant,
    cost: usize,
    held: Held,
    decode: D,
) -> Result<Outcome, Error>
where
    D: Fn(&mut Held, Routing<'_>) -> Result<usize, Error> + Send + Sync + 'static,
{
    let ingester = observed.ingester;
    let deadline = ingester.deadline();
    let arrived = Arrived { observed, tenant, cost, deadline, decode: Arc::new(decode) };
    let (routed, size, held) = arrived.route(held, Naming::ByFingerprint).await?;
    observed.body(size);
    let mut sent = ingester.send(tenant, routed, deadline).await?;
    if sent.lacks_labels() {
        match arrived.route(held, Naming::ByLabels).await {
            Ok((routed, _, _held)) => ingester.send_named(tenant, routed, deadline, &mut sent).await,
            // Other shards may already have written their batches, which the response must report.
            Err(error) => sent.cannot_name(&error),
        }
    }
    ingester.finish(sent, observed.protocol)
}

struct Arrived<'a, D> {
    observed: &'a Observed<'a>,
    tenant: &'a Tenant,
    cost: usize,
    deadline: Instant,
    decode: Arc<D>,
}

impl<D> Arrived<'_, D>
where
    D: Fn(&mut Held, Routing<'_>) -> Result<usize, Error> + Send + Sync + 'static,
{
    /// Decodes the request into shard batches. Returns the batches, the decompressed size and the memory
    /// reservation.
    async fn route(&self, mut held: Held, naming: Naming) -> Result<(Routed, usize, Held), Error> {
        let ingester = self.observed.ingester;
        let mut router = ingester.router(self.tenant, self.cost, self.deadline).await?;
        let (memory, tenant, decode) = (ingester.memory.clone(), self.tenant.clone(), self.decode.clone());
        let work = move || {
            let routing = Routing { memory: &memory, tenant: &tenant, naming, router: &mut router };
            let size = decode(&mut held, routing)?;
            Ok((router.finish(), size, held))
        };
        ingester.compute(self.tenant, self.cost, work).await
    }
}
