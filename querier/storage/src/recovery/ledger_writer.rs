//! Keeping the manifest copy: when it is written, and what it then says.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tricord_model::{Seq, ShardId};

use super::manifest_copy::{Account, LogEnd, ManifestCopy};
use crate::Error;
use crate::shard::handle::ShardHandle;
use crate::store::Inner;

/// What is known of the manifest copy on disk.
#[derive(Default)]
pub(crate) struct Bookkeeping {
    /// Held while it is written.
    written: Mutex<Written>,
    /// Changes that it could say. What is removed only after it says so does not wait for these.
    changes: AtomicU64,
}

/// What it said when it was written last.
#[derive(Default)]
struct Written {
    /// How far the log reached.
    log_end: LogEnd,
    /// So many of the changes.
    changes: u64,
}

impl Bookkeeping {
    /// Says that the manifest copy could say more; it is written with the next round of maintenance.
    pub(crate) fn fall_behind(&self) {
        self.changes.fetch_add(1, Ordering::AcqRel);
    }
}

impl Inner {
    /// Writes the manifest copy as things stand, durably. Not while a shard's state is locked.
    pub(crate) fn write_manifest_copy(&self) -> Result<(), Error> {
        self.write_locked(&mut self.bookkeeping.written.lock())
    }

    /// Has the manifest copy say what has just been changed, durably. Several changes at a time cost one writing or two.
    pub(crate) fn tell_manifest_copy(&self) -> Result<(), Error> {
        let change = self.bookkeeping.changes.fetch_add(1, Ordering::AcqRel) + 1;
        let mut written = self.bookkeeping.written.lock();
        if written.changes >= change { Ok(()) } else { self.write_locked(&mut written) }
    }

    fn write_locked(&self, written: &mut Written) -> Result<(), Error> {
        // Before there is a log, nothing is known of it.
        let Some(log) = self.log.get() else { return Ok(()) };
        let changes = self.bookkeeping.changes.load(Ordering::Acquire);
        let mut manifest_copy = ManifestCopy { log_end: log.end(), ..ManifestCopy::default() };
        let handles = self.shards.all();
        for handle in &handles {
            manifest_copy.shards.insert(handle.id, self.account(handle, log.position(handle.id).seq));
        }
        // It says only what is durable.
        log.sync().and_then(|()| manifest_copy.write(&self.config.dir))?;
        *written = Written { log_end: manifest_copy.log_end, changes };
        for (handle, account) in handles.iter().zip(manifest_copy.shards.values()) {
            handle.note_manifest_copy(account.base.seq);
        }
        Ok(())
    }

    fn account(&self, handle: &Arc<ShardHandle>, last: Seq) -> Account {
        let mut manifest = self.damages.lost_of(handle.id);
        let shard = handle.state.read();
        for (window_ms, of_window) in &shard.manifest {
            manifest.extend(of_window.iter().map(|listed| (*window_ms, *listed)));
        }
        // What is not committed may be cut.
        Account { epoch: shard.epoch, base: shard.base, last: shard.committed.min(last), manifest }
    }

    /// Writes the manifest copy where it says less than it could, or a segment of the log was begun since.
    pub(crate) fn refresh_manifest_copy(&self) -> Result<(), Error> {
        let segment = self.log.get().map_or(0, |log| log.end().segment);
        let is_old = self.bookkeeping.written.lock().log_end.segment != segment;
        if is_old { self.write_manifest_copy() } else { self.settle_manifest_copy() }
    }

    /// Writes the manifest copy where it says less than it could.
    pub(crate) fn settle_manifest_copy(&self) -> Result<(), Error> {
        let changes = self.bookkeeping.changes.load(Ordering::Acquire);
        if self.bookkeeping.written.lock().changes < changes { self.write_manifest_copy() } else { Ok(()) }
    }

    /// The entry up to which the manifest copy says that a shard needs nothing of the log; `None` for one that is not
    /// there.
    pub(crate) fn copied_base(&self, shard: ShardId) -> Option<Seq> {
        self.find(shard).map(|handle| handle.copied_base())
    }
}
