//! The follower side of replication: receives WAL entries from primaries.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use tokio::time::timeout;
use tricord_model::{Epoch, NodeId, Seq, ShardId};
use tricord_replication::{
    AckResult, AppendAck, AppendMessage, AppendVerdict, LogPosition, ShardStateMachine,
};
use tricord_runtime::blocking;
use tricord_wire::proto::datanode as pb;
use tricord_wire::{Error, ErrorKind};

use super::{ReplicaHandle, ReplicaManager};
use tricord_storage::{self as storage, WalEntry};

/// Timeout for pending appends to become durable, for example before the WAL is truncated.
const PENDING_APPEND_TIMEOUT: Duration = Duration::from_secs(10);

impl ReplicaManager {
    /// Stores the entries of a replication request. The work runs in its own task and continues if the caller
    /// disconnects, because the state machine must record every entry that the WAL accepted.
    pub(crate) async fn replicate(
        self: &Arc<Self>,
        request: pb::ReplicateRequest,
    ) -> Result<pb::ReplicateResponse, Error> {
        self.check_recipient(&request.cluster_id, request.to_node)?;
        let from = NodeId(request.from_node);
        let replicas = self.clone();
        let work = async move {
            let appends = request.shards.into_iter().map(|append| replicas.replicate_shard(from, append));
            join_all(appends).await
        };
        let shards = tokio::spawn(work).await.map_err(Error::internal)?;
        Ok(pb::ReplicateResponse { shards })
    }

    async fn replicate_shard(self: &Arc<Self>, from: NodeId, append: pb::ShardEntries) -> pb::ShardAck {
        let shard = append.shard;
        let failure_ack = |result: pb::shard_ack::Result, message: String| pb::ShardAck {
            shard,
            result: result as i32,
            message,
            ..Default::default()
        };

        let Some(handle) = self.shard(ShardId(shard)) else {
            return failure_ack(
                pb::shard_ack::Result::NotReplica,
                "the shard is not on this node".to_owned(),
            );
        };
        let message = match decode_append(&append) {
            Ok(message) => message,
            Err(error) => return failure_ack(pb::shard_ack::Result::Failed, error.message),
        };

        match self.store_entries(&handle, from, message, Epoch(append.restored_epoch), append.entries).await {
            Ok(ack) => ack_to_proto(shard, ack),
            Err(error) => {
                tracing::error!(shard, %error, "cannot store entries");
                failure_ack(pb::shard_ack::Result::Failed, error.to_string())
            }
        }
    }

    async fn store_entries(
        self: &Arc<Self>,
        handle: &Arc<ReplicaHandle>,
        from: NodeId,
        message: AppendMessage,
        restored_epoch: Epoch,
        entries: Vec<pb::LogEntry>,
    ) -> Result<AppendAck, storage::Error> {
        let rejection = |result| AppendAck {
            epoch: Epoch(0),
            result,
            durable: LogPosition::default(),
            committed: Seq(0),
        };

        let message_guard = handle.message_lock.lock().await;
        if !self.is_current_handle(handle) {
            // The shard was dropped while this message waited for the lock, so the handle's state is
            // obsolete.
            return Ok(rejection(AckResult::NotReplica));
        }
        // This is no error: after a restore, the primary's message can arrive before the new shard map.
        if !self.prepare_for_append(handle, message.epoch, restored_epoch) {
            return Ok(rejection(AckResult::Failed));
        }

        loop {
            match self.with_machine(handle, |machine, _| machine.on_append(from, &message)) {
                AppendVerdict::StoreEpoch => self.store_epoch(handle, message.epoch, None).await?,
                AppendVerdict::Respond(ack) => return Ok(ack),
                AppendVerdict::Truncate(after) => self.truncate_wal(handle, after).await?,
                AppendVerdict::Append(skip) => {
                    self.drop_obsolete_data(handle).await?;

                    let new_positions = message.entries.get(skip..).unwrap_or_default();
                    // Copy each payload, so that a retained entry does not keep the entire message buffer
                    // alive.
                    let copy_payload = |entry: pb::LogEntry| Bytes::copy_from_slice(&entry.payload);
                    let payloads = entries.into_iter().skip(skip).map(copy_payload);
                    let to_entry = |(position, payload): (&LogPosition, _)| WalEntry {
                        shard: handle.id,
                        seq: position.seq,
                        epoch: position.epoch,
                        payload,
                    };
                    let entries: Vec<WalEntry> = new_positions.iter().zip(payloads).map(to_entry).collect();

                    let appended = (!entries.is_empty()).then(|| {
                        self.with_machine(handle, |machine, _| machine.append_as_follower(new_positions));
                        self.store.append(entries)
                    });
                    drop(message_guard);

                    let end = message.entries.last().copied().unwrap_or(message.previous);
                    return self.acknowledge_when_durable(handle, message.epoch, end, appended).await;
                }
            }
        }
    }

    /// Waits until the entries up to `end` are durable, and returns the acknowledgement.
    async fn acknowledge_when_durable(
        self: &Arc<Self>,
        handle: &Arc<ReplicaHandle>,
        epoch: Epoch,
        end: LogPosition,
        appended: Option<tokio::sync::oneshot::Receiver<Result<(), storage::Error>>>,
    ) -> Result<AppendAck, storage::Error> {
        if let Some(appended) = appended {
            appended.await.unwrap_or_else(|_| Err(storage::Error::Closed("the WAL is closed".to_owned())))?;
            self.with_machine(handle, |machine, now_ms| machine.on_position_durable(now_ms, end));
            handle.durable_notify.notify_waiters();
        } else {
            // Entries from an earlier, abandoned message may not be durable yet.
            self.wait_durable(handle, end.seq).await?;
        }
        Ok(handle.inspect_machine(|machine| machine.build_ack(epoch, end)))
    }

    async fn wait_durable(&self, handle: &ReplicaHandle, seq: Seq) -> Result<(), storage::Error> {
        let wait = async {
            loop {
                let notified = handle.durable_notify.notified();
                tokio::pin!(notified);
                notified.as_mut().enable();
                if handle
                    .inspect_machine(|machine| machine.durable_seq() >= seq.min(machine.last_position().seq))
                {
                    return;
                }
                notified.await;
            }
        };
        let timed_out =
            |_| storage::Error::Closed("timeout waiting for WAL entries to become durable".to_owned());
        timeout(PENDING_APPEND_TIMEOUT, wait).await.map_err(timed_out)
    }

    /// Removes the WAL entries after `after`. The caller must hold the shard's `message_lock`.
    async fn truncate_wal(
        self: &Arc<Self>,
        handle: &Arc<ReplicaHandle>,
        after: Seq,
    ) -> Result<(), storage::Error> {
        let last = handle.inspect_machine(|machine| machine.last_position().seq);
        self.wait_durable(handle, last).await?;

        tracing::info!(
            shard = handle.id.0,
            after_seq = after.0,
            last_seq = last.0,
            "truncating unacknowledged WAL entries"
        );
        self.metrics.truncations.inc();

        let replicas = self.clone();
        let handle = handle.clone();
        blocking(move || {
            let _append_guard = handle.append_lock.lock();
            replicas.store.truncate(handle.id, after)?;
            replicas.with_machine(&handle, |machine: &mut ShardStateMachine, _| machine.on_truncated(after));
            Ok(())
        })
        .await
    }
}

/// Validates the sequence numbers and epochs of a message, and returns it without its payloads.
fn decode_append(append: &pb::ShardEntries) -> Result<AppendMessage, Error> {
    let entries: Vec<LogPosition> = append
        .entries
        .iter()
        .map(|entry| LogPosition { seq: Seq(entry.seq), epoch: Epoch(entry.epoch) })
        .collect();

    let mut expected = append.previous_seq;
    for entry in &entries {
        expected += 1;
        if entry.seq.0 != expected || entry.epoch.0 > append.epoch {
            return Err(Error::new(
                ErrorKind::Invalid,
                "replicated entries have non-consecutive sequence numbers or a newer epoch than their \
                 message",
            ));
        }
    }

    Ok(AppendMessage {
        epoch: Epoch(append.epoch),
        epoch_start: Seq(append.epoch_start),
        previous: LogPosition { seq: Seq(append.previous_seq), epoch: Epoch(append.previous_epoch) },
        entries,
        committed: Seq(append.committed_seq),
    })
}

fn ack_to_proto(shard: u32, ack: AppendAck) -> pb::ShardAck {
    use pb::shard_ack::Result as Wire;
    let result = match ack.result {
        AckResult::Ok => Wire::Ok,
        AckResult::Mismatch => Wire::Mismatch,
        AckResult::Stale => Wire::StaleEpoch,
        AckResult::NotReplica => Wire::NotReplica,
        AckResult::Failed => Wire::Failed,
    };
    pb::ShardAck {
        shard,
        epoch: ack.epoch.0,
        durable_seq: ack.durable.seq.0,
        durable_epoch: ack.durable.epoch.0,
        result: result as i32,
        message: String::new(),
        committed_seq: ack.committed.0,
    }
}
