//! Until when a replica may answer queries for certain, apart from its machine and that one's lock: a query over all shards asks
//! each twice.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;

use tricord_model::Epoch;
use tricord_replication::Shard;

/// How far it looks ahead: some ticks, each of which renews it, and little of a lease.
const AHEAD_MS: u64 = 100;

/// What the machine said when it was last changed. Where this says no, the machine has to be asked.
#[derive(Debug, Default)]
pub(super) struct Readable {
    epoch: AtomicU64,
    until_ms: AtomicU64,
}

impl Readable {
    /// Says no from now on: the machine is about to change.
    pub(super) fn withdraw(&self) {
        self.until_ms.store(0, SeqCst);
    }

    /// Notes what the machine says after a change, under its lock. While it stays as it is, the times at which it may answer are
    /// all those from one moment to another.
    pub(super) fn renew(&self, machine: &Shard, now_ms: u64) {
        if machine.may_read(now_ms) && machine.may_read(now_ms + AHEAD_MS) {
            self.epoch.store(machine.stored_epoch().0, SeqCst);
            self.until_ms.store(now_ms + AHEAD_MS, SeqCst);
        }
    }

    /// Whether it may answer under an epoch, at a time that has come.
    pub(super) fn is(&self, epoch: Epoch, now_ms: u64) -> bool {
        // Epochs only rise: a time between two looks at the same one is of that epoch.
        let is_under = || self.epoch.load(SeqCst) == epoch.0;
        is_under() && now_ms <= self.until_ms.load(SeqCst) && is_under()
    }
}
