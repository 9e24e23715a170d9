//! Reuses values that summarize a tenant's data up to some time, such as the baselines of inspection.
//!
//! A summary can always be computed again from the stored data, so it needs no replication, retention or erasure of its
//! own. [`validate`] removes the summaries that a late write or a delete may have changed. A summary is registered before
//! it is computed, so a concurrent validation removes it too.

use std::any::Any;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tricord_fragment::changes::{ChangeProbe, ShardPositions};
use tricord_model::{Signal, Tenant};

use crate::context::QueryContext;
use crate::engine::Engine;
use crate::error::Error;
use crate::result_cache::{LogIdentity, SHARD_BYTES};
use crate::scatter::ShardSelection;
use crate::step_reuse::probe_changes;
pub use crate::summary_cache::SummaryKey;
use crate::summary_cache::{CacheEntry, StoredSummary, TenantKey};

const ENTRY_OVERHEAD_BYTES: usize = 512;
/// The time after which an incomplete summary is computed again.
const INCOMPLETE_TTL: Duration = Duration::from_secs(5 * 60);
/// The lifetime of a summary whose data cannot be probed for changes.
const UNVERIFIED_TTL: Duration = Duration::from_secs(3600);

/// The cache entry of one summary, which may be empty.
pub struct SummaryHandle<'a> {
    engine: &'a Engine,
    key: TenantKey,
    entry: Arc<CacheEntry>,
}

impl<'a> SummaryHandle<'a> {
    /// Finds or registers a summary. Call [`validate`] for its signals first.
    #[must_use]
    pub fn new(engine: &'a Engine, tenant: &Tenant, key: SummaryKey) -> Self {
        let key = TenantKey(tenant.clone(), key);
        let now = Instant::now();

        let mut entries = engine.summary_cache().entries.lock();
        let entry = entries.get(&key).cloned().unwrap_or_else(|| {
            let entry =
                Arc::new(CacheEntry { stored: OnceLock::new(), created: now, last_used: Mutex::new(now) });
            entries.insert(key.clone(), Arc::clone(&entry), (ENTRY_OVERHEAD_BYTES + key.1.name.len()) as u64);
            entry
        });
        *entry.last_used.lock() = now;
        Self { engine, key, entry }
    }

    /// Returns the cached value.
    #[must_use]
    pub fn get<T: Any + Send + Sync>(&self) -> Option<Arc<T>> {
        Arc::clone(&self.entry.stored.get()?.value).downcast().ok()
    }

    /// Caches a value of `bytes` bytes, unless its data has changed meanwhile or the budget is exhausted.
    pub fn store(self, value: Arc<dyn Any + Send + Sync>, bytes: usize, is_complete: bool) {
        let bytes = (ENTRY_OVERHEAD_BYTES + self.key.1.name.len() + bytes) as u64;
        let mut memory = self.engine.memory().empty_reservation();

        let mut entries = self.engine.summary_cache().entries.lock();
        let is_registered = entries.get(&self.key).is_some_and(|entry| Arc::ptr_eq(entry, &self.entry));
        if is_registered && memory.try_resize(bytes) {
            self.entry.stored.get_or_init(|| StoredSummary { value, is_complete, _memory: memory });
            entries.insert(self.key, self.entry, bytes);
        }
    }
}

/// The state of the shards at the previous validation of a signal.
type ValidatedPositions = Mutex<Option<(LogIdentity, ShardPositions)>>;

/// Removes the tenant's summaries of a signal whose data has changed, and those that have expired.
///
/// # Errors
/// [`Error::BadData`] if the context has several tenants.
#[tricord_runtime::boxed_future]
pub async fn validate(engine: &Engine, context: &QueryContext, signal: Signal) -> Result<(), Error> {
    let tenant = context.single_tenant()?;
    let map = engine.scatter().cluster().map();
    let logs = LogIdentity::from_map(&map);

    // The positions are an entry too. Without them, all data counts as changed.
    let key = SummaryKey { name: signal.as_str().to_owned(), signals: Vec::new(), end_ms: 0 };
    let handle = SummaryHandle::new(engine, tenant, key);
    let positions = handle.get::<ValidatedPositions>().unwrap_or_default();
    let since = positions.lock().as_ref().filter(|(known, _)| *known == logs).map(|(_, since)| since.clone());

    let probe = ChangeProbe { signal, since: since.unwrap_or_default() };
    let changes =
        probe_changes(engine, &context.clone().without_federation(), ShardSelection::All, probe).await;

    let unchanged_before_ms = changes.as_ref().map_or(i64::MAX, |changes| changes.unchanged_before_ms);
    let is_verifiable = !context.has_remote_members();
    engine.summary_cache().entries.lock().retain(tenant, |TenantKey(_, key), entry| {
        let age = entry.created.elapsed();
        let is_complete = entry.stored.get().is_none_or(|stored| stored.is_complete);
        let is_fresh = (is_complete || age < INCOMPLETE_TTL) && (is_verifiable || age < UNVERIFIED_TTL);
        !key.signals.contains(&signal) || (key.end_ms < unchanged_before_ms && is_fresh)
    });

    // After a failed probe, the next one starts from the same positions. Storing them again protects them from eviction.
    if let Some(changes) = changes {
        *positions.lock() = Some((logs, changes.positions));
        handle.store(positions, map.shards.len() * SHARD_BYTES as usize, true);
    }
    engine.summary_cache().sweep();
    Ok(())
}
