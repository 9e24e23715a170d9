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
    /// One flush at a time, and none while shards are put in place, cut or removed.
    pub(crate) fn flush(&self) -> MutexGuard<'_, ()> {
        self.flushing.lock()
    }

    /// Keeps what a snapshot reads from being removed, as long as the pin lives.
    pub(crate) fn pin(&self) -> Pin {
        self.pins.fetch_add(1, Ordering::AcqRel);
        Pin(Arc::clone(&self.pins))
    }

    /// Whether a snapshot is being read.
    pub(crate) fn is_pinned(&self) -> bool {
        self.pins.load(Ordering::Acquire) > 0
    }
}

/// See [`MaintenanceLocks::pin`].
pub(crate) struct Pin(Arc<AtomicUsize>);

impl Drop for Pin {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::AcqRel);
    }
}
