//! Resyncs corrupt replicas. A corrupt replica leaves the in-sync set, rejoins as an empty replica, and
//! copies the shard from another replica. The state machine determines each step
//! (`tricord_replication::ResyncAction`).
//!
//! The old data is not served, but it stays on disk until its replacement arrives. If no other replica can
//! supply the shard, no additional data is lost.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use tricord_model::{Epoch, ShardId};
use tricord_replication::{LogPosition, ResyncAction, ShardStateMachine};
use tricord_runtime::blocking;

use super::{ReplicaHandle, ReplicaManager};
use tricord_storage as storage;

/// Interval between checks for corrupt replicas.
const CORRUPTION_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// A replica that becomes corrupt again within this time stays fenced instead of being resynced. Either it
/// shares a corrupt file with other shards, or the disk is faulty.
const MIN_RESYNC_INTERVAL: Duration = Duration::from_secs(3600);

/// Resync progress of this node's corrupt replicas.
#[derive(Default)]
struct CorruptReplicas {
    /// The shards that have requested to leave the in-sync set.
    leaving: HashSet<ShardId>,
    /// When each shard last started to leave the in-sync set.
    resync_started: HashMap<ShardId, Instant>,
}

impl ReplicaManager {
    /// Detects and resyncs corrupt replicas until shutdown.
    pub(super) async fn resync_corrupt_replicas(self: Arc<Self>) {
        let mut corrupt = CorruptReplicas::default();
        let mut ticks = tokio::time::interval(CORRUPTION_CHECK_INTERVAL);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut maps = self.cluster.subscribe();

        loop {
            // The only node of a cluster has no replica to copy from.
            let is_alone = maps.borrow_and_update().nodes.len() == 1 && corrupt.leaving.is_empty();
            tokio::select! {
                () = self.shutdown.cancelled() => return,
                Ok(()) = maps.changed(), if is_alone => {}
                _ = ticks.tick(), if !is_alone => {}
            }
            // A node that is shutting down leaves all its shards anyway.
            if self.stopping.load(Ordering::Acquire) {
                return;
            }

            for handle in self.handles() {
                match self.store.corruption(handle.id) {
                    Some(corruption) => self.advance_resync(&handle, &corruption, &mut corrupt).await,
                    None if corrupt.leaving.remove(&handle.id) => {
                        self.with_machine(&handle, |machine, now_ms| machine.cancel_resignation(now_ms));
                    }
                    None => {}
                }
            }
        }
    }

    async fn advance_resync(
        self: &Arc<Self>,
        handle: &Arc<ReplicaHandle>,
        corruption: &storage::Error,
        CorruptReplicas { leaving, resync_started }: &mut CorruptReplicas,
    ) {
        let shard = handle.id.0;
        match handle.inspect_machine(ShardStateMachine::resync_action) {
            ResyncAction::Leave
                if resync_started
                    .get(&handle.id)
                    .is_some_and(|started| started.elapsed() < MIN_RESYNC_INTERVAL) => {}
            ResyncAction::Leave if leaving.insert(handle.id) => {
                resync_started.insert(handle.id, Instant::now());
                tracing::warn!(shard, %corruption, "replica is corrupt and will be resynced from another replica");
                self.with_machine(handle, |machine, _| machine.resign());
            }
            ResyncAction::Resync | ResyncAction::RequestEpoch => {
                leaving.remove(&handle.id);
                let _message_guard = handle.message_lock.lock().await;
                self.start_resync(handle);
            }
            ResyncAction::Leave | ResyncAction::Wait => {}
        }
    }

    /// Resets a joining replica to the empty position, so that the primary sends it the entire shard. If that
    /// is unsafe in the current epoch, requests a new epoch instead. The caller must hold the shard's
    /// `message_lock`.
    fn start_resync(self: &Arc<Self>, handle: &Arc<ReplicaHandle>) {
        let (action, requested_epoch) = self.with_machine(handle, |machine, now_ms| {
            let action = machine.resync_action();
            let previous_request = machine.epoch_to_replace();
            match action {
                ResyncAction::Resync => machine.on_snapshot_installed(LogPosition::default()),
                ResyncAction::RequestEpoch => machine.request_new_epoch(),
                ResyncAction::Leave | ResyncAction::Wait => return (action, false),
            }
            machine.cancel_resignation(now_ms);
            (action, previous_request != machine.epoch_to_replace())
        });

        if action == ResyncAction::Resync {
            self.metrics.resyncs.inc();
            tracing::info!(shard = handle.id.0, "resyncing a replica");
        } else if requested_epoch {
            tracing::info!(shard = handle.id.0, "replica is requesting a new epoch before it resyncs");
        }
    }

    /// Starts the resync of a replica that is corrupt or predates a restore. Returns `false` if the primary must
    /// repeat its message, because the resync is not allowed yet. The caller must hold the shard's `message_lock`.
    pub(super) fn prepare_for_append(
        self: &Arc<Self>,
        handle: &Arc<ReplicaHandle>,
        epoch: Epoch,
        restored_epoch: Epoch,
    ) -> bool {
        if self.store.corruption(handle.id).is_none() && !handle.predates_restore(restored_epoch) {
            return true;
        }
        if handle.inspect_machine(|machine| machine.view().epoch >= epoch) {
            self.start_resync(handle);
        }
        !handle.inspect_machine(|machine| machine.should_defer_append(epoch))
    }

    /// Recreates the shard before the primary resends the WAL from its first entry. This applies if the store
    /// still has data from before a resync, or if the shard is empty but marked as corrupt.
    pub(super) async fn drop_obsolete_data(
        self: &Arc<Self>,
        handle: &Arc<ReplicaHandle>,
    ) -> Result<(), storage::Error> {
        let (last, epoch) =
            handle.inspect_machine(|machine| (machine.last_position().seq, machine.stored_epoch()));
        let is_intact = self.store.corruption(handle.id).is_none();
        if last.0 > 0 || (self.store.position(handle.id).seq.0 == 0 && is_intact) {
            return Ok(());
        }

        let replicas = self.clone();
        let store = self.store.clone();
        let shard = handle.id;
        blocking(move || {
            replicas.raise_min_map_version(0)?;
            store.drop_shard(shard)?;
            store.create_shard(shard)?;
            store.store_epoch(shard, epoch)
        })
        .await
    }
}
