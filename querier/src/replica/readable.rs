//! Lock-free cache of whether a replica may serve queries. A query checks each of its shards twice, which
//! would otherwise lock every state machine twice.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;

use tricord_model::Epoch;
use tricord_replication::Shard;

/// Validity period of a cached lease. It covers several ticks, each of which renews it, but only a small part
/// of a real lease.
const AHEAD_MS: u64 = 100;

/// The state machine's read lease as of its last change. If the cached lease is not valid, the caller must
/// check the state machine.
#[derive(Debug, Default)]
pub(super) struct Readable {
    epoch: AtomicU64,
    until_ms: AtomicU64,
}

impl Readable {
    /// Invalidates the cached lease before the state machine changes.
    pub(super) fn withdraw(&self) {
        self.until_ms.store(0, SeqCst);
    }

    /// Caches the state machine's lease after a change. The caller must hold the state lock. An unchanged
    /// state machine permits reads during one contiguous interval, so checking both ends is enough.
    pub(super) fn renew(&self, machine: &Shard, now_ms: u64) {
        if machine.may_read(now_ms) && machine.may_read(now_ms + AHEAD_MS) {
            self.epoch.store(machine.stored_epoch().0, SeqCst);
            self.until_ms.store(now_ms + AHEAD_MS, SeqCst);
        }
    }

    /// Returns whether the replica may serve a query in `epoch` at `now_ms`, which must not be in the future.
    pub(super) fn is(&self, epoch: Epoch, now_ms: u64) -> bool {
        // Epochs only increase, so an expiry time read between two matching epoch reads belongs to that
        // epoch.
        let is_under = || self.epoch.load(SeqCst) == epoch.0;
        is_under() && now_ms <= self.until_ms.load(SeqCst) && is_under()
    }
}

#[cfg(test)]
mod tests {
    use tricord_model::{NodeId, Seq, ShardId};
    use tricord_replication::{Boot, OlderEpochs, Position, Timing, View};

    use super::*;

    struct Trimmed;

    impl OlderEpochs for Trimmed {
        fn epoch_at(&self, _: Seq) -> Option<Epoch> {
            None
        }
    }

    #[test]
    fn it_says_yes_only_for_a_moment_after_the_machine_has() {
        let (node, epoch, now_ms) = (NodeId(1), Epoch(1), 10_000);
        let (end, older) = (Position { seq: Seq(0), epoch: Epoch(0) }, Box::new(Trimmed));
        let boot =
            Boot { node, shard: ShardId(0), end, committed: Seq(0), stored_epoch: Epoch(0), now_ms, older };
        let (mut machine, readable) = (Shard::new(boot, Timing::default()), Readable::default());
        machine.epoch_stored(epoch);
        readable.renew(&machine, now_ms);
        assert!(!readable.is(epoch, now_ms), "it has no role yet");
        machine.configure(
            now_ms,
            View { epoch, primary: Some(node), in_sync: vec![node], joining: vec![] },
            1,
        );
        readable.renew(&machine, now_ms);
        assert!(readable.is(epoch, now_ms + AHEAD_MS));
        assert!(!readable.is(epoch, now_ms + AHEAD_MS + 1) && !readable.is(Epoch(2), now_ms));
        readable.withdraw();
        machine.epoch_stored(Epoch(2));
        readable.renew(&machine, now_ms);
        assert!(!readable.is(epoch, now_ms) && !readable.is(Epoch(2), now_ms), "another one may lead now");
    }
}
