//! Writes the [`Ledger`] to the file `LEDGER` and tracks whether that file is stale.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tricord_model::{Seq, ShardId};

use super::manifest_copy::{Account, LogEnd, ManifestCopy};
use crate::error::Error;
use crate::shard::handle::ShardHandle;
use crate::store_core::StoreCore;

/// The only writer of the ledger.
pub(crate) struct LedgerWriter {
    core: Arc<StoreCore>,
    /// Held while the ledger is written.
    written: Mutex<LastLedgerWrite>,
    /// Number of changes since startup that the ledger should record. Removals write it directly instead.
    changes: AtomicU64,
}

#[derive(Default)]
struct LastLedgerWrite {
    /// The end of the WAL at that time.
    log_end: LogEnd,
    /// Number of changes that the write covered.
    changes: u64,
}

impl LedgerWriter {
    pub(crate) fn new(core: Arc<StoreCore>) -> Self {
        Self { core, written: Mutex::default(), changes: AtomicU64::new(0) }
    }

    /// Records a change. The next round of maintenance writes it.
    pub(crate) fn mark_stale(&self) {
        self.changes.fetch_add(1, Ordering::AcqRel);
    }

    /// Writes the ledger durably. The caller must not hold the lock of any shard.
    pub(crate) fn write(&self) -> Result<(), Error> {
        self.write_locked(&mut self.written.lock())
    }

    /// Records a change and returns when it is durable. Concurrent callers share one or two writes.
    pub(crate) fn write_change(&self) -> Result<(), Error> {
        let change = self.changes.fetch_add(1, Ordering::AcqRel) + 1;
        let mut written = self.written.lock();
        if written.changes >= change { Ok(()) } else { self.write_locked(&mut written) }
    }

    fn write_locked(&self, written: &mut LastLedgerWrite) -> Result<(), Error> {
        // The WAL is not open yet during startup.
        let Some(log) = self.core.log.get() else { return Ok(()) };
        let changes = self.changes.load(Ordering::Acquire);
        let mut manifest_copy = ManifestCopy { log_end: log.end(), ..ManifestCopy::default() };
        let handles = self.core.shards.all();
        for handle in &handles {
            manifest_copy.shards.insert(handle.id, self.account(handle, log.position(handle.id).seq));
        }
        // The ledger must not be ahead of the durable WAL.
        log.sync().and_then(|()| manifest_copy.write(&self.core.config.dir))?;
        *written = LastLedgerWrite { log_end: manifest_copy.log_end, changes };
        for (handle, account) in handles.iter().zip(manifest_copy.shards.values()) {
            handle.note_manifest_copy(account.base.seq);
        }
        Ok(())
    }

    fn account(&self, handle: &Arc<ShardHandle>, last: Seq) -> Account {
        let mut manifest = self.core.damages.lost_of(handle.id);
        let shard = handle.state.read();
        for (window_ms, of_window) in &shard.manifest {
            manifest.extend(of_window.iter().map(|listed| (*window_ms, *listed)));
        }
        // Uncommitted entries may still be truncated.
        Account { epoch: shard.epoch, base: shard.base, last: shard.committed.min(last), manifest }
    }

    /// Writes the ledger if it is stale or the WAL has started a new segment.
    pub(crate) fn refresh(&self) -> Result<(), Error> {
        let segment = self.core.log.get().map_or(0, |log| log.end().segment);
        let is_old = self.written.lock().log_end.segment != segment;
        if is_old { self.write() } else { self.write_if_stale() }
    }

    /// Writes the ledger if it has unwritten changes.
    pub(crate) fn write_if_stale(&self) -> Result<(), Error> {
        let changes = self.changes.load(Ordering::Acquire);
        if self.written.lock().changes < changes { self.write() } else { Ok(()) }
    }

    /// Returns a shard's WAL base as recorded in the ledger, or `None` for an unknown shard.
    pub(crate) fn copied_base(&self, shard: ShardId) -> Option<Seq> {
        self.core.find(shard).map(|handle| handle.copied_base())
    }
}
