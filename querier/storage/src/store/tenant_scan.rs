//! Finds the tenants that have flushed data in each shard.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::compactor::ShardSources;
use crate::shard::handle::ShardHandle;
use crate::store_core::StoreCore;

/// Maximum number of generations that one refresh reads, so that a restart does not delay maintenance.
const MAX_GENERATIONS_PER_REFRESH: usize = 8;

/// Reads the shard's new generations, and removes the tenants whose generations are gone.
pub(super) fn refresh_flushed_tenants(core: &StoreCore, handle: &Arc<ShardHandle>) {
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
