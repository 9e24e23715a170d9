//! Moves old days to cold storage.
//!
//! The unit is one day of one shard and retention class. The primary compacts it into an immutable object
//! (`upload`), and the replicas agree on the objects through the shard's WAL (the protocol is in
//! `tricord_replication::TieringLog`). Each replica then replaces its own generations of that day with a cold
//! generation (`install`).

mod install;
mod schedule;
mod sweep;
mod upload;

use std::ops::Range;
use std::sync::Arc;

use tricord_fragment::ColdReadStats;
use tricord_model::{Seq, Tenant};

use crate::cold::entry::ColdEntry;
use crate::cold::fetch::ObjectFetcher;
use crate::cold::{ColdBucket, ColdReads};
use crate::manifest::WINDOWS_PER_DAY;
use crate::store_core::StoreCore;
use crate::{Error, Store, keys};
pub use schedule::{ColdProgress, ColdStats};
pub use sweep::SweepReport;
pub use upload::ColdUpload;

impl Store {
    /// Connects the store to its cold storage, with a disk cache of `cache_bytes`. Only the first call has an
    /// effect.
    ///
    /// # Errors
    /// [`Error::Io`] if the cache directory is unusable, or [`Error::Invalid`] if a compacted window could
    /// span two days.
    pub fn attach_cold_storage(&self, bucket: Arc<dyn ColdBucket>, cache_bytes: u64) -> Result<(), Error> {
        let config = &self.core.config;
        if !config.compaction_windows.iter().all(|windows| WINDOWS_PER_DAY.is_multiple_of(*windows)) {
            return Err(Error::Invalid(format!("compaction lengths must divide {WINDOWS_PER_DAY} windows")));
        }
        let _ = self.core.cold.set(ObjectFetcher::open(bucket, config, cache_bytes)?);
        Ok(())
    }

    /// Returns the cold reads of a query so far, and the ranges in which `attempt` omitted data of `tenant`.
    #[must_use]
    pub fn cold_read_stats(&self, attempt: &ColdReads, tenant: &Tenant) -> ColdReadStats {
        attempt.stats(&self.core.rocks, self.core.config.window_ms, tenant)
    }
}

/// Removes the freezes and records whose day has moved or expired.
pub(crate) fn retire_tiering_entries(core: &StoreCore) -> Result<(), Error> {
    let _flush_guard = core.locks.flush();
    let _rows_guard = core.state_rows.lock();
    for handle in core.handles() {
        let retired: Vec<Seq> = {
            let shard = handle.state.read();
            // Replay would apply the entries after the base again.
            let persisted = shard.tiering.iter().take_while(|(seq, _)| *seq <= shard.base.seq);
            // A lost generation can reappear if its file is restored.
            let is_done = |entry: &ColdEntry| {
                let Range { start, end } = shard.day_range(entry.day_ms);
                !shard.day_contents(entry.day_ms).has_data_before(entry.freeze)
                    && !core.corruptions.has_corruption_in(handle.id, start, end)
            };
            persisted.filter(|(_, entry)| is_done(entry)).map(|(seq, _)| seq).collect()
        };
        if retired.is_empty() {
            continue;
        }

        let mut batch = core.rocks.batch();
        retired.iter().for_each(|seq| batch.delete(keys::STATE, &keys::tiering_row(handle.id, *seq)));
        core.rocks.write(batch, true)?;

        let mut shard = handle.state.write();
        retired.into_iter().for_each(|seq| shard.tiering.remove(seq));
    }
    Ok(())
}
