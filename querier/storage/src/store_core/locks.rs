//! Synchronization that flush, compaction, retention, recovery and snapshots share.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::{Mutex, MutexGuard};

/// The flush lock and the count of snapshot pins. See [`crate::store_core`] for the lock order.
#[derive(Default)]
pub(crate) struct MaintenanceLocks {
    flushing: Mutex<()>,
    pins: Arc<AtomicUsize>,
}

impl MaintenanceLocks {
    /// Serializes flushes with each other and with installing, truncating and removing shards.
    pub(crate) fn flush(&self) -> MutexGuard<'_, ()> {
        self.flushing.lock()
    }

    /// Prevents the removal of data that a snapshot reads until the pin is dropped.
    pub(crate) fn pin(&self) -> SnapshotPin {
        self.pins.fetch_add(1, Ordering::AcqRel);
        SnapshotPin(Arc::clone(&self.pins))
    }

    /// Returns whether a snapshot is being read.
    pub(crate) fn is_pinned(&self) -> bool {
        self.pins.load(Ordering::Acquire) > 0
    }
}

/// Guard that keeps a snapshot's data from being removed. See [`MaintenanceLocks::pin`].
pub(crate) struct SnapshotPin(Arc<AtomicUsize>);

impl Drop for SnapshotPin {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::AcqRel);
    }
}
