//! Cache of the tenants that have flushed data in a shard. The series registry cannot list them, because a
//! tenant may have no active series.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tricord_model::Tenant;

use super::handle::ShardHandle;
use crate::compactor::ShardSources;
use crate::keys::GenerationId;
use crate::store_core::StoreCore;

/// Maximum number of generations that one refresh reads, so that a restart does not delay maintenance.
const MAX_GENERATIONS_PER_REFRESH: usize = 8;

/// The tenants in a shard's generations. Generations are immutable, so each is read once.
#[derive(Clone, Default)]
pub(crate) struct FlushedTenants {
    scanned: BTreeSet<GenerationId>,
    /// The newest generation with data of each tenant, which retention removes last.
    newest: BTreeMap<Tenant, GenerationId>,
}

impl FlushedTenants {
    pub(crate) fn names(&self) -> impl Iterator<Item = &Tenant> {
        self.newest.keys()
    }

    /// Reads the shard's new generations, and removes the tenants whose generations are gone.
    pub(crate) fn refresh(core: &StoreCore, handle: &Arc<ShardHandle>) {
        let mut live = BTreeMap::new();
        for (window_ms, entries) in &handle.state.read().manifest {
            live.extend(entries.iter().map(|entry| (entry.generation(*window_ms), *entry)));
        }

        let mut cache = match handle.flushed_tenants.lock() {
            cache if cache.scanned.iter().eq(live.keys()) => return,
            cache => cache.clone(),
        };
        cache.scanned.retain(|generation| live.contains_key(generation));

        let unscanned: Vec<_> = live.iter().rev().filter(|(id, _)| !cache.scanned.contains(id)).collect();
        for (generation, entry) in unscanned.into_iter().take(MAX_GENERATIONS_PER_REFRESH) {
            let sources = vec![(generation.window_ms, *entry)];
            let sources = ShardSources { handle: Arc::clone(handle), sources, tombstones: Vec::new() };

            // Queries and compactions report a generation that cannot be read.
            for tenant in sources.tenants(core).unwrap_or_default() {
                let newest = cache.newest.entry(tenant).or_insert(*generation);
                if newest.window_ms < generation.window_ms || !live.contains_key(newest) {
                    *newest = *generation;
                }
            }
            cache.scanned.insert(*generation);
        }

        // A delete may have removed only a tenant's newest data, so the older generations are read again.
        if cache.scanned.len() == live.len() && cache.newest.values().any(|id| !live.contains_key(id)) {
            cache.newest.retain(|_, generation| live.contains_key(generation));
            cache.scanned.clear();
        }
        *handle.flushed_tenants.lock() = cache;
    }
}
