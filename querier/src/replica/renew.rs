//! Resyncs corrupt replicas. A corrupt replica leaves the in-sync set, rejoins as an empty replica, and
//! copies the shard from another replica. The state machine determines each step
//! (`tricord_replication::Renewal`).
//!
//! The old data is not served, but it stays on disk until its replacement arrives. If no other replica can
//! supply the shard, no additional data is lost.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use tricord_model::{Epoch, ShardId};
use tricord_replication::{Position, Renewal, Shard};
use tricord_runtime::blocking;

use super::{ReplicaHandle, Replicas};
use tricord_storage as storage;

/// Interval between checks for corrupt replicas.
const EVERY: Duration = Duration::from_millis(500);

/// A replica that becomes corrupt again within this time stays fenced instead of being resynced. Either it
/// shares a corrupt file with other shards, or the disk is faulty.
const AGAIN_AFTER: Duration = Duration::from_secs(3600);

/// Resync progress of this node's corrupt replicas.
#[derive(Default)]
struct Damaged {
    /// The shards that have requested to leave the in-sync set.
    leaving: HashSet<ShardId>,
    /// When each shard last started to leave the in-sync set.
    renewed: HashMap<ShardId, Instant>,
}

impl Replicas {
    /// Detects and resyncs corrupt replicas until shutdown.
    pub(super) async fn renew_damaged(self: Arc<Self>) {
        let mut damaged = Damaged::default();
        let mut ticks = tokio::time::interval(EVERY);
        loop {
            tokio::select! {
                () = self.shutdown.cancelled() => return,
                _ = ticks.tick() => {}
            }
            // A node that is shutting down leaves all its shards anyway.
            if self.stopping.load(Ordering::Acquire) {
                return;
            }
            for handle in self.all() {
                match self.store.damage(handle.id) {
                    Some(damage) => self.renew(&handle, &damage, &mut damaged).await,
                    None if damaged.leaving.remove(&handle.id) => {
                        self.machine(&handle, |machine, now_ms| machine.stay(now_ms));
                    }
                    None => {}
                }
            }
        }
    }

    async fn renew(
        self: &Arc<Self>,
        handle: &Arc<ReplicaHandle>,
        damage: &storage::Error,
        Damaged { leaving, renewed }: &mut Damaged,
    ) {
        let shard = handle.id.0;
        match handle.peek(Shard::renewal) {
            Renewal::Leave if renewed.get(&handle.id).is_some_and(|at| at.elapsed() < AGAIN_AFTER) => {}
            Renewal::Leave if leaving.insert(handle.id) => {
                renewed.insert(handle.id, Instant::now());
                tracing::warn!(shard, %damage, "this copy of the shard is damaged: it is to be copied again from another");
                self.machine(handle, |machine, _| machine.resign());
            }
            Renewal::Resync | Renewal::Ask => {
                leaving.remove(&handle.id);
                let _turn = handle.turn.lock().await;
                self.begin_anew(handle);
            }
            Renewal::Leave | Renewal::Wait => {}
        }
    }

    /// Resets a joining replica to the empty position, so that the primary sends it the entire shard. If that
    /// is unsafe in the current epoch, requests a new epoch instead. The caller must hold the shard's
    /// `message_lock`.
    fn begin_anew(self: &Arc<Self>, handle: &Arc<ReplicaHandle>) {
        let (renewal, asks) = self.machine(handle, |machine, now_ms| {
            let (renewal, asked) = (machine.renewal(), machine.asks_after());
            match renewal {
                Renewal::Resync => machine.installed(Position::default()),
                Renewal::Ask => machine.ask_for_epoch(),
                Renewal::Leave | Renewal::Wait => return (renewal, false),
            }
            machine.stay(now_ms);
            (renewal, asked != machine.asks_after())
        });
        if renewal == Renewal::Resync {
            self.metrics.renewed.inc();
            tracing::info!(shard = handle.id.0, "resyncing a damaged or obsolete replica");
        } else if asks {
            tracing::info!(shard = handle.id.0, "a damaged copy is counted on, and asks for another epoch");
        }
    }

    /// Starts the resync of a replica that is corrupt or predates a restore, and rejects the primary's
    /// message until the resync is allowed. The caller must hold the shard's `message_lock`.
    pub(super) fn withhold(
        self: &Arc<Self>,
        handle: &Arc<ReplicaHandle>,
        epoch: Epoch,
        restored_epoch: Epoch,
    ) -> Result<(), storage::Error> {
        if self.store.damage(handle.id).is_none() && !handle.predates_restore(restored_epoch) {
            return Ok(());
        }
        if handle.peek(|machine| machine.view().epoch >= epoch) {
            self.begin_anew(handle);
        }
        if handle.peek(|machine| machine.withholds(epoch)) {
            let text =
                "this replica is damaged or obsolete, and cannot be resynced in the newest configuration yet";
            return Err(storage::Error::Corrupt(text.to_owned()));
        }
        Ok(())
    }

    /// Recreates the shard before the primary resends the WAL from its first entry. This applies if the store
    /// still has data from before a resync, or if the shard is empty but marked as corrupt.
    pub(super) async fn make_room(
        self: &Arc<Self>,
        handle: &Arc<ReplicaHandle>,
    ) -> Result<(), storage::Error> {
        let (last, epoch) = handle.peek(|machine| (machine.last().seq, machine.stored_epoch()));
        let is_whole = self.store.damage(handle.id).is_none();
        if last.0 > 0 || (self.store.position(handle.id).seq.0 == 0 && is_whole) {
            return Ok(());
        }
        let (replicas, store, shard) = (self.clone(), self.store.clone(), handle.id);
        blocking(move || {
            replicas.forget_after(0)?;
            store.drop_shard(shard)?;
            store.create_shard(shard)?;
            store.store_epoch(shard, epoch)
        })
        .await
    }
}
