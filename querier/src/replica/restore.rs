//! Restores a shard from a backup on its primary.
//!
//! In the cluster's restoring state, the node rejects all writes and queries, and a shard may be replaced if
//! it holds only self-monitoring data and rule results. Outside that state, only a shard without entries may
//! be replaced.
//!
//! The primary first makes itself the only in-sync replica, so that a replica without the data can never
//! become primary. It then steps down, installs the snapshot, and continues as if its process had just
//! started. The other replicas rejoin, discard any entries from before the restore, and copy the shard from
//! it.

use std::sync::Arc;
use std::time::Duration;

use tricord_model::{Epoch, Seq, ShardId};
use tricord_replication::{LogPosition, ReplicaConfig, ShardStateMachine};
use tricord_routing::{ShardConfig, ShardMap, not_finalized_message};
use tricord_runtime::blocking;
use tricord_wire::proto::datanode as pb;
use tricord_wire::{Error, ErrorKind, ResponseStream};

use super::chunks::{invalid, next_chunk, receive_chunks};
use super::handle::ReplicaState;
use super::{ReplicaHandle, ReplicaManager, shard_not_hosted};
use tricord_storage::{self as storage, CURRENT_FORMAT, OLDEST_FORMAT, PREVIOUS_FORMAT};

/// Timeout for the metadata service to apply a restore proposal.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);

impl ReplicaManager {
    /// Rejects a write or a query while the cluster is being restored.
    pub(crate) fn check_not_restoring(&self) -> Result<(), Error> {
        if self.cluster.is_restoring() {
            return Err(Error::new(ErrorKind::Unavailable, "the cluster is being restored from a backup"));
        }
        Ok(())
    }

    /// Rejects expiry during a restore, and before the first shard map shows whether one is running.
    pub(crate) fn check_may_expire(&self) -> Result<(), Error> {
        self.check_has_map()?;
        self.check_not_restoring()
    }

    fn check_has_map(&self) -> Result<(), Error> {
        if self.cluster.map().version == 0 {
            return Err(Error::new(ErrorKind::Unavailable, "this data node has no shard map yet"));
        }
        Ok(())
    }

    /// Adds the fields that `tricord cluster restore` checks. Blocks during the WAL replay.
    pub(crate) fn add_restore_status(&self, status: &mut pb::NodeStatusResponse) {
        // Take `append_lock` to wait for writers that passed `check_not_restoring` before the restoring state
        // began. Such a writer holds the lock until it has appended.
        let is_idle = |handle: &Arc<ReplicaHandle>| {
            let is_primary = handle.inspect_machine(|machine| machine.view().primary == Some(self.node));
            let _append_guard = is_primary.then(|| handle.append_lock.lock());
            !(is_primary && handle.inspect_machine(ShardStateMachine::has_pending))
        };
        status.is_restoring = self.cluster.is_restoring() && self.handles().iter().all(is_idle);
        for replica in &mut status.replicas {
            let Some(handle) = self.shard(ShardId(replica.shard)) else { continue };
            let is_already_restored = self.cluster.is_restoring()
                && handle.inspect_machine(ShardStateMachine::last_position).epoch == Epoch(0);
            replica.has_client_data = !is_already_restored && self.store.has_client_data(handle.id);
        }
    }

    /// Returns the epoch in which the shard was restored. The primary sends this epoch to other replicas
    /// along with WAL entries. Returns 0 if the shard was never restored, or if the restore was interrupted
    /// before this replica was replaced.
    pub(super) fn restored_epoch(&self, handle: &ReplicaHandle) -> Epoch {
        let epoch = self.cluster.map().restore.epochs.get(&handle.id).copied();
        epoch.filter(|epoch| !handle.predates_restore(*epoch)).unwrap_or_default()
    }

    /// Restores a shard from a stream of backup chunks. The work runs in its own task, so that it ends
    /// cleanly if the caller disconnects.
    ///
    /// # Errors
    /// - `StaleEpoch` or `NotServing` if the caller should refresh its shard map or try another node.
    /// - `Invalid` if the shard has client data, or if the backup is incompatible with this node or needs a
    ///   finalized upgrade. Nothing was changed.
    /// - `Corrupt` if the stream is corrupt or interrupted. The shard is left empty.
    pub(crate) async fn restore(
        self: &Arc<Self>,
        chunks: ResponseStream<pb::SnapshotChunk>,
    ) -> Result<pb::SnapshotResponse, Error> {
        let replicas = self.clone();
        tokio::spawn(async move { replicas.receive_backup(chunks).await }).await.map_err(Error::internal)?
    }

    async fn receive_backup(
        self: &Arc<Self>,
        mut chunks: ResponseStream<pb::SnapshotChunk>,
    ) -> Result<pb::SnapshotResponse, Error> {
        let first = next_chunk(&mut chunks).await?;
        let header = first.header.clone().ok_or_else(|| invalid("the first chunk has no header"))?;
        self.check_recipient(&header.cluster_id, header.to_node)?;
        self.check_backup_compatible(&header)?;

        // The task that follows the finalization may not have raised the format yet.
        let store = self.store.clone();
        let format = header.format;
        blocking(move || store.raise_format(format)).await?;

        let shard = ShardId(header.shard);
        let last = Seq(header.last_seq);
        let handle = self.shard(shard).ok_or_else(|| shard_not_hosted(shard))?;
        let _install_permit = self.install_permits.acquire().await.map_err(Error::internal)?;
        let response = pb::SnapshotResponse { shard: shard.0, durable_seq: last.0, awaits_next_chunk: false };

        // If the shard already ends at the backup's last entry, an earlier, interrupted run has restored it.
        // The restoring state permits only one backup, so the data is the same.
        if self.cluster.is_restoring()
            && handle.inspect_machine(ShardStateMachine::last_position)
                == (LogPosition { seq: last, epoch: Epoch(0) })
        {
            return Ok(response);
        }

        let config = self.become_sole_replica(&handle, Epoch(header.epoch)).await?;
        if self.cluster.is_restoring() {
            // The other replicas learn this epoch from the first message that they receive afterwards.
            let has_epoch = |map: &ShardMap| map.restore.epochs.get(&shard) >= Some(&config.epoch);
            self.cluster.wait_for(PROPOSE_TIMEOUT, has_epoch).await?;
        }

        let installed = {
            let _message_guard = handle.message_lock.lock().await;
            self.step_down(&handle, config.epoch).await?;
            let replicas = self.clone();
            let target = handle.clone();
            receive_chunks(first, chunks, move |chunks| replicas.install_backup(&target, last, chunks)).await
        };

        // Apply any configuration that was skipped while the replica was suspended.
        let map = self.cluster.map();
        let latest = map.shard(shard).filter(|latest| latest.epoch > config.epoch).unwrap_or(&config);
        self.apply_shard_config(latest, map.min_insync as usize).await;
        installed?;

        self.metrics.restored_shards.inc();
        tracing::info!(shard = shard.0, last_seq = last.0, "restored from a backup");
        Ok(response)
    }

    fn check_replaceable(&self, handle: &ReplicaHandle) -> Result<(), Error> {
        let shard = handle.id;
        let (last, has_pending) =
            handle.inspect_machine(|machine| (machine.last_position().seq, machine.has_pending()));
        if last > Seq(0) && (!self.cluster.is_restoring() || has_pending || self.store.has_client_data(shard))
        {
            return Err(invalid(&format!(
                "shard {shard} has data; a backup can only be restored into an empty cluster"
            )));
        }
        Ok(())
    }

    fn check_backup_compatible(&self, header: &pb::SnapshotHeader) -> Result<(), Error> {
        if header.last_seq == 0 {
            return Err(invalid("cannot restore a shard backup that has no entries"));
        }

        let format = header.format;
        if !(OLDEST_FORMAT..=CURRENT_FORMAT).contains(&format) {
            let message = format!(
                "the backup has format {format}, but this node supports formats {OLDEST_FORMAT} to \
                 {CURRENT_FORMAT}; restore it with the version that created it"
            );
            return Err(invalid(&message));
        }

        self.check_has_map()?;
        if format > PREVIOUS_FORMAT && !self.cluster.map().is_finalized() {
            return Err(invalid(&not_finalized_message(&format!("a backup of data format {format}"))));
        }

        let window_ms = self.store.window_ms();
        if header.window_ms != window_ms {
            let message = format!(
                "the backup has windows of {} ms, but this node has windows of {window_ms} ms",
                header.window_ms
            );
            return Err(invalid(&message));
        }

        let known_classes = self.store.classes();
        match header.classes.iter().find(|class| !known_classes.contains(class)) {
            Some(class) => Err(invalid(&format!(
                "the backup has data of retention class {class:?}, which is missing from \
                 retention_classes on this node"
            ))),
            None => Ok(()),
        }
    }

    /// Makes this node the only in-sync replica of a replaceable shard, and returns the resulting
    /// configuration.
    async fn become_sole_replica(
        self: &Arc<Self>,
        handle: &Arc<ReplicaHandle>,
        epoch: Epoch,
    ) -> Result<ShardConfig, Error> {
        let (view, stored_epoch) =
            handle.inspect_machine(|machine| (machine.view().clone(), machine.stored_epoch()));
        let shard = handle.id;

        if view.primary != Some(self.node) {
            let message = format!("node {} is not the primary of shard {shard}", self.node);
            return Err(Error::new(ErrorKind::NotServing, message));
        }
        if view.epoch != epoch || stored_epoch != epoch {
            let message = format!(
                "shard {shard} is at epoch {stored_epoch} on this node, but the request has epoch {epoch}"
            );
            return Err(Error::new(ErrorKind::StaleEpoch, message));
        }
        self.check_replaceable(handle)?;

        // Skip the proposal if there is no other replica. If there is one, a new epoch is needed to
        // invalidate any pending proposal that would add an empty joining replica to the in-sync set. In the
        // restoring state, the proposal is always needed because it records the epoch of the restore.
        if !self.cluster.is_restoring() && view.in_sync == [self.node] && view.joining.is_empty() {
            let ReplicaConfig { epoch, primary, in_sync, joining } = view;
            return Ok(ShardConfig { shard, epoch, primary, in_sync, joining });
        }

        let response = self.cluster.propose_restore(self.node, epoch, shard, PROPOSE_TIMEOUT).await?;
        if !response.accepted {
            return Err(Error::new(ErrorKind::StaleEpoch, response.message));
        }

        let min_insync = self.cluster.map().min_insync as usize;
        self.apply_shard_config(&response.config, min_insync).await;
        Ok(response.config)
    }

    /// Steps down as primary and suspends the replica. Fails if entries were written or the configuration
    /// changed in the meantime. The caller must hold the shard's `message_lock`.
    async fn step_down(self: &Arc<Self>, handle: &Arc<ReplicaHandle>, epoch: Epoch) -> Result<(), Error> {
        let replicas = self.clone();
        let handle = handle.clone();
        blocking(move || {
            let _append_guard = handle.append_lock.lock();
            replicas.check_replaceable(&handle)?;

            let id = handle.id;
            let node = replicas.node;
            replicas.with_state(&handle, |state, now_ms| {
                let view = state.machine.view();
                let is_sole_replica =
                    view.epoch == epoch && view.primary == Some(node) && view.in_sync == [node];
                if !is_sole_replica || state.machine.stored_epoch() != epoch {
                    let message = format!("the configuration of shard {id} changed during the restore");
                    return Err(Error::new(ErrorKind::StaleEpoch, message));
                }
                if state.machine.is_admission_pending() {
                    let message = format!(
                        "shard {id} has a pending proposal to add an empty replica to the in-sync set"
                    );
                    return Err(Error::new(ErrorKind::StaleEpoch, message));
                }

                state.suspend(now_ms);
                Ok(())
            })
        })
        .await
    }

    /// Installs the backup and restarts the replica's state machine. If the installation fails, the replica
    /// restarts empty.
    fn install_backup(
        self: &Arc<Self>,
        handle: &Arc<ReplicaHandle>,
        last: Seq,
        chunks: &mut dyn Iterator<Item = Result<Vec<u8>, storage::Error>>,
    ) -> Result<(), Error> {
        let _append_guard = handle.append_lock.lock();
        let stored_epoch = handle.inspect_machine(ShardStateMachine::stored_epoch);
        let installed =
            self.raise_min_map_version(0).and_then(|()| self.store.install_backup(handle.id, last, chunks));
        let recreated = match &installed {
            Ok(()) => Ok(()),
            Err(_) => self.store.create_shard(handle.id),
        };
        let recreated = recreated.and_then(|()| self.store.store_epoch(handle.id, stored_epoch));
        let machine = self.new_machine(handle.id, stored_epoch);
        self.with_state(handle, |state, _| state.resume_with(machine));
        Ok(installed.and(recreated)?)
    }
}

impl ReplicaState {
    /// Removes the replica's role and ignores configurations until it is resumed.
    fn suspend(&mut self, now_ms: u64) {
        let empty_config = ReplicaConfig { epoch: self.machine.view().epoch, ..ReplicaConfig::default() };
        self.configure(now_ms, empty_config, 1);
        self.is_suspended = true;
    }

    /// Resumes the replica with a new, unconfigured state machine.
    fn resume_with(&mut self, machine: ShardStateMachine) {
        self.machine = machine;
        self.is_suspended = false;
    }
}

impl ReplicaHandle {
    /// Returns whether the last entry was written before the shard was replaced in `restored_epoch`. Restored
    /// entries have epoch 0.
    pub(super) fn predates_restore(&self, restored_epoch: Epoch) -> bool {
        restored_epoch > Epoch(0)
            && (Epoch(1)..restored_epoch)
                .contains(&self.inspect_machine(ShardStateMachine::last_position).epoch)
    }
}
