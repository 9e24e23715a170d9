//! The entries of the result cache and their memory accounting. `step_reuse` decides whether an entry is valid.

use std::any::Any;
use std::sync::Arc;

use parking_lot::Mutex;
use prometheus_client::metrics::gauge::Gauge;
use tricord_fragment::QueryLimits;
use tricord_fragment::changes::ShardPositions;
use tricord_model::{Epoch, Signal, Tenant, allocation};
use tricord_routing::{RestoreState, ShardMap};
use tricord_runtime::{MemoryBudget, MemoryReservation};
use tricord_series::StepGrid;

use crate::fair_cache::FairCache;

/// The cache may use at most the query memory budget divided by this value.
const MEMORY_DIVISOR: u64 = 8;
/// One entry may use at most the capacity divided by this value.
const ENTRY_DIVISOR: u64 = 16;
const ENTRY_OVERHEAD_BYTES: u64 = 512;
/// Estimated size of the epoch and the position of one shard.
pub(crate) const SHARD_BYTES: u64 = 32;

/// Identifies a range query, apart from its exact start and end.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct ResultKey {
    pub(crate) tenant: Tenant,
    pub(crate) signal: Signal,
    pub(crate) query: String,
    pub(crate) step_ns: i64,
    /// The rounded age of the last step. Grafana splits long LogQL queries into days, and panels can have a time
    /// shift. These ranges must not replace each other.
    pub(crate) age_days: i64,
    /// A result is not reused after a limit has changed.
    pub(crate) limits: QueryLimits,
}

impl AsRef<Tenant> for ResultKey {
    fn as_ref(&self) -> &Tenant {
        &self.tenant
    }
}

/// Identifies the logs of all shards. While it stays the same, no entry is rolled back or replaced.
#[derive(PartialEq, Eq)]
pub(crate) struct LogIdentity {
    cluster_id: String,
    epochs: Vec<Epoch>,
    restore: RestoreState,
}

impl LogIdentity {
    pub(crate) fn from_map(map: &ShardMap) -> Self {
        Self {
            cluster_id: map.cluster_id.clone(),
            epochs: map.shards.iter().map(|config| config.epoch).collect(),
            restore: RestoreState::clone(&map.restore),
        }
    }
}

/// The steps of a result, and the state of the shards before they were evaluated.
pub(crate) struct ResultVersion {
    pub(crate) grid: StepGrid,
    pub(crate) logs: LogIdentity,
    pub(crate) positions: ShardPositions,
}

/// The latest result of a query.
pub(crate) struct CachedResult {
    pub(crate) version: ResultVersion,
    /// The series, whose type depends on the signal.
    pub(crate) series: Box<dyn Any + Send + Sync>,
    _memory: MemoryReservation,
}

/// Cache of the results of range queries. Its entries are charged to the query memory budget.
pub(crate) struct ResultCache {
    entries: Mutex<FairCache<ResultKey, Arc<CachedResult>>>,
    max_entry_bytes: u64,
    memory: MemoryBudget,
    size_gauge: Gauge,
}

impl ResultCache {
    /// Returns `None` if `max_bytes` is 0.
    pub(crate) fn new(max_bytes: u64, memory: MemoryBudget, size_gauge: Gauge) -> Option<Self> {
        let capacity = max_bytes.min(memory.limit() / MEMORY_DIVISOR);
        (capacity > 0).then(|| Self {
            entries: Mutex::new(FairCache::new(capacity)),
            max_entry_bytes: capacity / ENTRY_DIVISOR,
            memory,
            size_gauge,
        })
    }

    pub(crate) fn get(&self, key: &ResultKey) -> Option<Arc<CachedResult>> {
        self.entries.lock().get(key).cloned()
    }

    /// Stores the result of `copy_series`, unless it would be too large or the budget is exhausted.
    pub(crate) fn insert<T: Any + Send + Sync>(
        &self,
        key: ResultKey,
        version: ResultVersion,
        series_bytes: u64,
        copy_series: impl FnOnce() -> T,
    ) {
        let version_bytes = version.logs.epochs.len() as u64 * SHARD_BYTES;
        let bytes = ENTRY_OVERHEAD_BYTES + key.query.len() as u64 + version_bytes + series_bytes;
        if bytes > self.max_entry_bytes {
            return;
        }

        // The entry outlives the current query.
        allocation::without_account(|| {
            let mut memory = self.memory.empty_reservation();
            if !memory.try_resize(bytes) {
                return;
            }

            let result = Arc::new(CachedResult { version, series: Box::new(copy_series()), _memory: memory });
            let mut entries = self.entries.lock();
            entries.insert(key, result, bytes);
            self.size_gauge.set(entries.bytes() as i64);
        });
    }
}
