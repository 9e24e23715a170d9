//! Synchronization that flush, compaction, retention, recovery and snapshots share.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::{Mutex, MutexGuard};
use tricord_model::{Seq, ShardId};

/// The flush lock and the pins of snapshots. See [`crate::store_core`] for the lock order.
#[derive(Default)]
pub(crate) struct MaintenanceLocks {
    flushing: Mutex<()>,
    pins: Mutex<Vec<Weak<ShardPin>>>,
}

impl MaintenanceLocks {
    /// Serializes flushes with each other and with installing, truncating and removing shards.
    pub(crate) fn flush(&self) -> MutexGuard<'_, ()> {
        self.flushing.lock()
    }

    /// Pins a shard's WAL, and all windows from `first_window_ms` on. `i64::MAX` pins no window.
    pub(crate) fn pin(&self, shard: ShardId, first_window_ms: i64) -> Arc<ShardPin> {
        let first_window_ms = AtomicI64::new(first_window_ms);
        let pin = Arc::new(ShardPin { shard, wal_after: AtomicU64::new(0), first_window_ms });

        let mut pins = self.pins.lock();
        pins.retain(|other| other.strong_count() > 0);
        pins.push(Arc::downgrade(&pin));
        pin
    }

    /// Returns the entry after which a shard's WAL is pinned.
    pub(crate) fn pinned_wal_after(&self, shard: ShardId) -> Option<Seq> {
        let pins = self.pins.lock();
        let of_shard = pins.iter().filter_map(Weak::upgrade).filter(|pin| pin.shard == shard);
        of_shard.map(|pin| Seq(pin.wal_after.load(Ordering::Acquire))).min()
    }

    /// Returns the start of the oldest pinned window, or `i64::MAX` if there is none.
    pub(crate) fn first_pinned_window_ms(&self) -> i64 {
        let pins = self.pins.lock();
        let windows =
            pins.iter().filter_map(Weak::upgrade).map(|pin| pin.first_window_ms.load(Ordering::Acquire));
        windows.min().unwrap_or(i64::MAX)
    }

    /// Returns whether the generations of a snapshot are being read.
    pub(crate) fn is_pinned(&self) -> bool {
        self.first_pinned_window_ms() < i64::MAX
    }
}

/// Guard that keeps the data for a copy of a shard from being trimmed or expired. Its owner releases older data
/// as the copy advances. On a nearly full disk, pinned WAL entries are kept only like those for a lagging replica.
pub struct ShardPin {
    shard: ShardId,
    wal_after: AtomicU64,
    first_window_ms: AtomicI64,
}

impl ShardPin {
    /// Releases the WAL entries up to and including `seq`.
    pub fn release_wal_through(&self, seq: Seq) {
        self.wal_after.fetch_max(seq.0, Ordering::AcqRel);
    }

    /// Releases the windows that start before `window_ms`.
    pub(crate) fn release_windows_before(&self, window_ms: i64) {
        self.first_window_ms.fetch_max(window_ms, Ordering::AcqRel);
    }
}
