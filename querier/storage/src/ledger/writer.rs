//! Writes the [`Ledger`] to the file `LEDGER` and tracks whether that file is stale.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tricord_model::{Seq, ShardId};

use super::{Ledger, ShardLedger};
use crate::error::Error;
use crate::shard::handle::ShardHandle;
use crate::store_core::StoreCore;
use crate::wal::WalEnd;

/// The only writer of the ledger.
pub(crate) struct LedgerWriter {
    core: Arc<StoreCore>,
    /// Held while the ledger is written.
    last_write: Mutex<LastLedgerWrite>,
    /// Number of changes since startup that the ledger should record. Data removals are not counted, because
    /// they write the ledger immediately.
    changes: AtomicU64,
}

#[derive(Default)]
struct LastLedgerWrite {
    /// The end of the WAL that the write recorded.
    wal_end: WalEnd,
    /// Number of changes that the write covered.
    changes: u64,
}

impl LedgerWriter {
    pub(crate) fn new(core: Arc<StoreCore>) -> Self {
        Self { core, last_write: Mutex::default(), changes: AtomicU64::new(0) }
    }

    /// Records a change. The next round of maintenance writes it.
    pub(crate) fn mark_stale(&self) {
        self.changes.fetch_add(1, Ordering::AcqRel);
    }

    /// Writes the ledger durably. The caller must not hold the lock of any shard.
    pub(crate) fn write(&self) -> Result<(), Error> {
        self.write_locked(&mut self.last_write.lock())
    }

    fn write_locked(&self, last_write: &mut LastLedgerWrite) -> Result<(), Error> {
        // The WAL is not open yet during startup.
        let Some(wal) = self.core.wal.get() else { return Ok(()) };
        let changes = self.changes.load(Ordering::Acquire);
        let mut ledger = Ledger { wal_end: wal.end(), ..Ledger::default() };
        let handles = self.core.shards.all();
        for handle in &handles {
            ledger.shards.insert(handle.id, self.shard_ledger(handle, wal.position(handle.id).seq));
        }
        // The ledger must not be ahead of the durable WAL.
        wal.sync().and_then(|()| ledger.write(&self.core.config.dir))?;
        *last_write = LastLedgerWrite { wal_end: ledger.wal_end, changes };
        for (handle, shard_ledger) in handles.iter().zip(ledger.shards.values()) {
            handle.set_ledger_base(shard_ledger.base.seq);
        }
        Ok(())
    }

    fn shard_ledger(&self, handle: &Arc<ShardHandle>, last: Seq) -> ShardLedger {
        let mut manifest = self.core.corruptions.lost_generations(handle.id);
        let shard = handle.state.read();
        for (window_ms, entries) in &shard.manifest {
            manifest.extend(entries.iter().map(|entry| (*window_ms, *entry)));
        }
        // Uncommitted entries may still be truncated.
        ShardLedger { epoch: shard.epoch, base: shard.base, last: shard.committed.get().min(last), manifest }
    }

    /// Writes the ledger if it is stale or the WAL has started a new segment.
    pub(crate) fn refresh(&self) -> Result<(), Error> {
        let segment = self.core.wal.get().map_or(0, |wal| wal.end().segment);
        let has_new_segment = self.last_write.lock().wal_end.segment != segment;
        if has_new_segment { self.write() } else { self.write_if_stale() }
    }

    /// Writes the ledger if it has unwritten changes.
    pub(crate) fn write_if_stale(&self) -> Result<(), Error> {
        let changes = self.changes.load(Ordering::Acquire);
        if self.last_write.lock().changes < changes { self.write() } else { Ok(()) }
    }

    /// Returns a shard's WAL base as recorded in the ledger, or `None` for an unknown shard.
    pub(crate) fn recorded_base(&self, shard: ShardId) -> Option<Seq> {
        self.core.find(shard).map(|handle| handle.ledger_base())
    }
}
