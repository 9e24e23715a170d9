//! What must not happen at the same time: windows are written, merged and removed, rows are written, and snapshots read
//! what lies there.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::{Mutex, MutexGuard};

/// Work that excludes its like. Whoever needs several begins with the first method.
#[derive(Default)]
pub(crate) struct MaintenanceLocks {
    merging: Mutex<()>,
    flushing: Mutex<()>,
    writing_rows: Mutex<()>,
    pins: Arc<AtomicUsize>,
}

impl MaintenanceLocks {
    /// One merge or clean-up at a time.
    pub(crate) fn merge(&self) -> MutexGuard<'_, ()> {
        self.merging.lock()
    }

    /// One flush at a time, and none while shards are put in place, cut or removed.
    pub(crate) fn flush(&self) -> MutexGuard<'_, ()> {
        self.flushing.lock()
    }

    /// Rows are collected and written by one at a time, so that an older state never overwrites a newer one.
    pub(crate) fn write_rows(&self) -> MutexGuard<'_, ()> {
        self.writing_rows.lock()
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
