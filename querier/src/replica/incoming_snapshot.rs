//! Receives a shard snapshot on a joining replica.
//!
//! The chunks are staged on disk without the shard's `message_lock`, so the node keeps applying shard maps. The
//! staged files of a resumable transfer stay between its calls. The lock is held only to discard the old replica
//! before the first chunk, and to install the snapshot after the last.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures::StreamExt;
use tokio::runtime::Handle;
use tokio::sync::OwnedSemaphorePermit;
use tricord_model::{Epoch, NodeId, Seq, ShardId};
use tricord_replication::{HeartbeatReceiver, LogPosition, SnapshotVerdict};
use tricord_runtime::blocking;
use tricord_storage::{StagedSnapshot, WalPosition};
use tricord_wire::proto::datanode as pb;
use tricord_wire::{Error, ErrorKind, ResponseStream};

use super::chunks::{invalid, next_chunk};
use super::{COPY_IDLE_TIMEOUT, ReplicaHandle, ReplicaManager, shard_not_hosted};

/// Interval between checks for a transfer that its sender has abandoned.
const ABANDONMENT_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A partially received snapshot.
pub(super) struct IncomingSnapshot {
    transfer_id: u64,
    staged: StagedSnapshot,
    received_bytes: u64,
    last_chunk_at: Instant,
    /// The session of the sender's heartbeats at the last chunk.
    sender_session: Option<u64>,
    _install_permit: OwnedSemaphorePermit,
}

impl ReplicaManager {
    /// Receives a snapshot from a primary, or one chunk of a resumable transfer.
    ///
    /// # Errors
    /// `StaleEpoch` if the sender may repeat the chunk in the current epoch, and `NotFound` if it must start over.
    pub(crate) async fn install_snapshot(
        self: &Arc<Self>,
        mut chunks: ResponseStream<pb::SnapshotChunk>,
    ) -> Result<pb::SnapshotResponse, Error> {
        let mut first = next_chunk(&mut chunks).await?;
        let header = first.header.take().ok_or_else(|| invalid("the first chunk has no header"))?;
        self.check_recipient(&header.cluster_id, header.to_node)?;
        let is_resumable = header.transfer_id != 0;
        if is_resumable {
            // Read the end of the request. An earlier response would reset the HTTP/2 stream.
            let _ = chunks.next().await;
        }

        let shard = ShardId(header.shard);
        let handle = self.shard(shard).ok_or_else(|| shard_not_hosted(shard))?;
        let mut slot = handle.incoming_snapshot.clone().lock_owned().await;
        if let Some(response) = self.check_snapshot(&handle, &header)? {
            return Ok(response);
        }

        let mut new_permit = None;
        if !has_transfer(slot.as_ref(), header.transfer_id) {
            if header.offset > 0 {
                return Err(unknown_transfer());
            }
            discard(&handle, slot.take()).await;
            new_permit = Some(self.install_permits.clone().acquire_owned().await.map_err(Error::internal)?);
            if is_resumable {
                tokio::spawn(self.clone().discard_when_abandoned(handle.clone(), header.clone()));
            }
        }

        // The thread finishes its work even if the caller disconnects.
        let replicas = self.clone();
        let receiving = tokio::task::spawn_blocking(move || {
            let result = replicas.receive_snapshot(&handle, &mut slot, new_permit, &header, first, chunks);
            if slot.is_none() {
                handle.snapshot_received_bytes.store(0, Ordering::Relaxed);
            }

            if let Err(error) = &result
                && let Some(suppressed) = replicas.snapshot_log_limiter.should_log()
            {
                tracing::warn!(shard = shard.0, %error, suppressed, "cannot install a snapshot");
            }
            result
        });
        receiving.await.map_err(Error::internal)?
    }

    /// Checks that a snapshot may replace the replica. Returns the response if the replica does not need it.
    fn check_snapshot(
        self: &Arc<Self>,
        handle: &Arc<ReplicaHandle>,
        header: &pb::SnapshotHeader,
    ) -> Result<Option<pb::SnapshotResponse>, Error> {
        let shard = handle.id;
        if !self.is_current_handle(handle) {
            return Err(shard_not_hosted(shard));
        }

        let from = NodeId(header.from_node);
        let epoch = Epoch(header.epoch);
        let end = Seq(header.last_seq);
        match self.with_machine(handle, |machine, _| machine.validate_snapshot(from, epoch, end)) {
            SnapshotVerdict::Install => Ok(None),
            SnapshotVerdict::AlreadyStored(stored_seq) => Ok(Some(final_response(shard, stored_seq))),
            SnapshotVerdict::Rejected => {
                let message = format!("shard {shard} rejected a snapshot from node {from} in epoch {epoch}");
                Err(Error::new(ErrorKind::StaleEpoch, message))
            }
        }
    }

    /// Stages the chunks of a call, and installs the snapshot if it is complete. Starts a new snapshot if
    /// `new_permit` is set, and otherwise continues the one in `slot`. Leaves it in `slot` if it can be continued.
    /// Must run on one of the runtime's blocking threads.
    fn receive_snapshot(
        self: &Arc<Self>,
        handle: &Arc<ReplicaHandle>,
        slot: &mut Option<IncomingSnapshot>,
        new_permit: Option<OwnedSemaphorePermit>,
        header: &pb::SnapshotHeader,
        mut chunk: pb::SnapshotChunk,
        mut chunks: ResponseStream<pb::SnapshotChunk>,
    ) -> Result<pb::SnapshotResponse, Error> {
        let runtime = Handle::current();
        let mut incoming = match new_permit {
            Some(permit) => {
                let _message_guard = handle.message_lock.blocking_lock();
                if let Some(response) = self.check_snapshot(handle, header)? {
                    return Ok(response);
                }

                // The sender may have seen the finalization before this node. Release 0.3.0 sends the format 0.
                self.store.raise_format(header.format)?;

                // Placement reserves disk space for one replica of the shard, not for two.
                self.with_machine(handle, |machine, _| machine.on_snapshot_installed(LogPosition::default()));
                runtime.block_on(self.drop_obsolete_data(handle))?;
                IncomingSnapshot {
                    transfer_id: header.transfer_id,
                    staged: self.store.stage_snapshot(handle.id)?,
                    received_bytes: 0,
                    last_chunk_at: Instant::now(),
                    sender_session: None,
                    _install_permit: permit,
                }
            }
            None => slot.take().ok_or_else(unknown_transfer)?,
        };

        incoming.push(handle, header.offset, &chunk.data)?;
        incoming.sender_session = self.sender_session(header);
        let is_resumable = header.transfer_id != 0;
        while !chunk.last {
            if is_resumable {
                *slot = Some(incoming);
                return Ok(pb::SnapshotResponse {
                    shard: handle.id.0,
                    durable_seq: 0,
                    awaits_next_chunk: true,
                });
            }
            chunk = runtime.block_on(next_chunk(&mut chunks))?;
            let offset = incoming.received_bytes;
            incoming.push(handle, offset, &chunk.data)?;
        }

        let _message_guard = handle.message_lock.blocking_lock();
        match self.check_snapshot(handle, header) {
            Ok(Some(response)) => Ok(response),
            Ok(None) => {
                let end = LogPosition { seq: Seq(header.last_seq), epoch: Epoch(header.last_epoch) };
                self.replace_replica(handle, incoming.staged, end)?;
                Ok(final_response(handle.id, end.seq))
            }
            Err(error) => {
                *slot = is_resumable.then_some(incoming);
                Err(error)
            }
        }
    }

    /// Installs a complete snapshot. The caller must hold the shard's `message_lock`.
    fn replace_replica(
        self: &Arc<Self>,
        handle: &Arc<ReplicaHandle>,
        staged: StagedSnapshot,
        end: LogPosition,
    ) -> Result<(), Error> {
        let _append_guard = handle.append_lock.lock();
        self.raise_min_map_version(0)?;

        let installed = self.store.install_staged(staged, WalPosition { seq: end.seq, epoch: end.epoch });
        if installed.is_err() {
            // The old data is gone. Recreate the shard as empty, and store its epoch again, because this
            // replica has already responded in that epoch.
            self.store.create_shard(handle.id)?;
            self.store.store_epoch(handle.id, handle.inspect_machine(|machine| machine.stored_epoch()))?;
        }

        let end = if installed.is_ok() { end } else { LogPosition::default() };
        self.with_machine(handle, |machine, _| machine.on_snapshot_installed(end));
        installed?;

        self.metrics.snapshots_installed.inc();
        tracing::info!(shard = handle.id.0, last_seq = end.seq.0, "installed a snapshot");
        Ok(())
    }

    fn sender_session(&self, header: &pb::SnapshotHeader) -> Option<u64> {
        self.heartbeat_receivers.lock().get(&NodeId(header.from_node)).map(HeartbeatReceiver::session)
    }

    /// Discards a resumable transfer when its sender can no longer continue it. Returns when the transfer has ended.
    async fn discard_when_abandoned(self: Arc<Self>, handle: Arc<ReplicaHandle>, header: pb::SnapshotHeader) {
        loop {
            let _ = tokio::time::timeout(ABANDONMENT_CHECK_INTERVAL, self.shutdown.cancelled()).await;
            let mut slot = handle.incoming_snapshot.lock().await;
            if !has_transfer(slot.as_ref(), header.transfer_id) {
                return;
            }

            // A restarted sender has lost the transfer, and its new ones wait for the permit.
            let is_idle = slot.as_ref().is_some_and(|incoming| {
                let has_restarted = incoming.sender_session.is_some()
                    && incoming.sender_session != self.sender_session(&header);
                let limit = if has_restarted { ABANDONMENT_CHECK_INTERVAL } else { COPY_IDLE_TIMEOUT };
                incoming.last_chunk_at.elapsed() > limit
            });
            let is_wanted = handle.inspect_machine(|machine| {
                let view = machine.view();
                view.primary == Some(NodeId(header.from_node)) && view.joining.contains(&self.node)
            });
            if is_idle || !is_wanted || self.shutdown.is_triggered() {
                discard(&handle, slot.take()).await;
                return;
            }
        }
    }
}

impl IncomingSnapshot {
    /// Stages the chunk that starts at `offset`. Ignores a chunk that is repeated because its response was lost.
    fn push(&mut self, handle: &ReplicaHandle, offset: u64, data: &[u8]) -> Result<(), Error> {
        if offset > self.received_bytes {
            return Err(unknown_transfer());
        }
        if offset == self.received_bytes {
            self.staged.push(data)?;
            self.received_bytes += data.len() as u64;
        }

        self.last_chunk_at = Instant::now();
        handle.snapshot_received_bytes.store(self.received_bytes, Ordering::Relaxed);
        Ok(())
    }
}

fn has_transfer(incoming: Option<&IncomingSnapshot>, transfer_id: u64) -> bool {
    incoming.is_some_and(|incoming| incoming.transfer_id == transfer_id)
}

/// Removes the staged files of a snapshot, and frees its permit.
async fn discard(handle: &ReplicaHandle, incoming: Option<IncomingSnapshot>) {
    handle.snapshot_received_bytes.store(0, Ordering::Relaxed);
    blocking(move || drop(incoming)).await;
}

fn final_response(shard: ShardId, durable: Seq) -> pb::SnapshotResponse {
    pb::SnapshotResponse { shard: shard.0, durable_seq: durable.0, awaits_next_chunk: false }
}

fn unknown_transfer() -> Error {
    Error::new(ErrorKind::NotFound, "the receiver no longer has the earlier chunks of the snapshot")
}
