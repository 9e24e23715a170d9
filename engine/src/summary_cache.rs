//! The entries of the summary cache. `summary_reuse` decides whether an entry is valid.

use std::any::Any;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tricord_model::{Signal, Tenant};
use tricord_runtime::{MemoryBudget, MemoryReservation};

use crate::fair_cache::FairCache;

/// The cache may use the query memory budget divided by this value.
const MEMORY_DIVISOR: u64 = 8;
const IDLE_TTL: Duration = Duration::from_secs(12 * 60);

/// Identifies a summary of a tenant.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct SummaryKey {
    /// The kind of summary, and every parameter that affects its value.
    pub name: String,
    /// The signals that it reads.
    pub signals: Vec<Signal>,
    /// The time of the newest data that it reads.
    pub end_ms: i64,
}

#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct TenantKey(pub(crate) Tenant, pub(crate) SummaryKey);

impl AsRef<Tenant> for TenantKey {
    fn as_ref(&self) -> &Tenant {
        &self.0
    }
}

pub(crate) struct StoredSummary {
    pub(crate) value: Arc<dyn Any + Send + Sync>,
    pub(crate) is_complete: bool,
    pub(crate) _memory: MemoryReservation,
}

pub(crate) struct CacheEntry {
    pub(crate) stored: OnceLock<StoredSummary>,
    pub(crate) created: Instant,
    pub(crate) last_used: Mutex<Instant>,
}

/// The summaries of all tenants. They are charged to the query memory budget.
pub(crate) struct SummaryCache {
    pub(crate) entries: Mutex<FairCache<TenantKey, Arc<CacheEntry>>>,
    last_sweep: Mutex<Instant>,
}

impl SummaryCache {
    pub(crate) fn new(memory: &MemoryBudget) -> Self {
        Self {
            entries: Mutex::new(FairCache::new(memory.limit() / MEMORY_DIVISOR)),
            last_sweep: Mutex::new(Instant::now()),
        }
    }

    /// Removes the idle entries of all tenants, unless that has recently happened.
    pub(crate) fn sweep(&self) {
        let mut last_sweep = self.last_sweep.lock();
        if last_sweep.elapsed() >= IDLE_TTL {
            *last_sweep = Instant::now();

            let mut entries = self.entries.lock();
            for tenant in entries.tenants() {
                entries.retain(&tenant, |_, entry| entry.last_used.lock().elapsed() < IDLE_TTL);
            }
        }
    }
}
