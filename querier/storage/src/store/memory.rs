//! The store's API for the data node's memory guard: reports memory usage and frees memtables on demand.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use crate::config::FlushReport;
use crate::error::Error;
use crate::flusher::policy::oldest_windows_above;
use crate::store::Store;

/// The estimated memory usage of the shards, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemoryUsage {
    /// Memory that a flush frees.
    pub memtable_bytes: u64,
    /// Memory of series and their pending state rows. Series stay in memory until they are evicted.
    pub series_bytes: u64,
}

impl Store {
    /// Returns the memory usage of the shards. Unlike [`Store::memory`], it locks each shard.
    #[must_use]
    pub fn memory_usage(&self) -> MemoryUsage {
        let mut usage = MemoryUsage::default();
        for handle in self.core.shards.all() {
            let shard = handle.state.read();
            usage.memtable_bytes += shard.memtable_bytes as u64;
            usage.series_bytes += shard.bytes().saturating_sub(shard.memtable_bytes) as u64;
        }
        usage
    }

    /// Returns the part of [`Store::memory`] that a flush does not free. It locks no shard.
    #[must_use]
    pub fn series_bytes(&self) -> u64 {
        self.core.shards.series_bytes()
    }

    /// Returns the estimated memory usage of the active series in bytes, by tenant name. The series of an archive
    /// count as its owner's. It locks each shard.
    #[must_use]
    pub fn series_bytes_by_tenant(&self) -> BTreeMap<String, u64> {
        let mut totals: BTreeMap<String, u64> = BTreeMap::new();
        for handle in self.core.shards.all() {
            let shard = handle.state.read();
            for (tenant, bytes) in shard.registry.bytes_by_tenant() {
                match totals.get_mut(tenant.owner_name()) {
                    Some(total) => *total += bytes as u64,
                    None => _ = totals.insert(tenant.owner_name().to_owned(), bytes as u64),
                }
            }
        }
        totals
    }

    /// Sets whether the process is short of memory, in which case idle series are evicted sooner.
    pub fn set_process_memory_low(&self, is_low: bool) {
        self.core.is_process_memory_low.store(is_low, Ordering::Relaxed);
    }

    /// Spills large memtables. If memtables then still use at least `high_bytes`, flushes the oldest windows
    /// until at most `low_bytes` remain. Uncommitted data stays in memory.
    ///
    /// # Errors
    /// [`Error`] if the disk is full or fails. No data is lost.
    pub fn shrink_memtables(&self, high_bytes: u64, low_bytes: u64) -> Result<FlushReport, Error> {
        let core = &self.core;
        // Checkpoint maintenance holds this lock while it removes the scratch files that it does not know.
        let flush_guard = core.locks.flush();
        // The flush frees the memory even if spilling fails.
        let spill_result = core.handles().iter().map(|handle| core.spill(handle)).fold(Ok(()), Result::and);
        drop(flush_guard);
        let mut report = FlushReport::default();
        if self.memory_usage().memtable_bytes >= high_bytes {
            let chosen = oldest_windows_above(core, low_bytes);
            report = self.flusher.flush(&|_, window_ms| chosen.contains(&window_ms))?;
        }
        spill_result.map(|()| report)
    }
}
