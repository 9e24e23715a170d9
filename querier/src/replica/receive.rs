//! The follower side of replication: receives WAL entries from primaries.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use tokio::time::timeout;
use tricord_model::{Epoch, NodeId, Seq, ShardId};
use tricord_replication::{Ack, AckResult, Entries, Position, Shard, Verdict};
use tricord_runtime::blocking;
use tricord_wire::proto::datanode as pb;
use tricord_wire::{Error, ErrorKind};

use super::{ReplicaHandle, Replicas};
use tricord_storage::{self as storage, Entry};

/// Timeout for pending appends to become durable, for example before the WAL is truncated.
const PENDING_LIMIT: Duration = Duration::from_secs(10);

impl Replicas {
    /// Stores the entries of a replication request. The work runs in its own task and continues if the caller
    /// disconnects, because the state machine must record every entry that the WAL accepted.
    pub(crate) async fn replicate(
        self: &Arc<Self>,
        request: pb::ReplicateRequest,
    ) -> Result<pb::ReplicateResponse, Error> {
        self.check_meant(&request.cluster_id, request.to_node)?;
        let from = NodeId(request.from_node);
        let replicas = self.clone();
        let work = async move {
            let parts = request.shards.into_iter().map(|part| replicas.replicate_shard(from, part));
            join_all(parts).await
        };
        let shards = tokio::spawn(work).await.map_err(Error::internal)?;
        Ok(pb::ReplicateResponse { shards })
    }

    async fn replicate_shard(self: &Arc<Self>, from: NodeId, part: pb::ShardEntries) -> pb::ShardAck {
        let shard = part.shard;
        let failed = |result: pb::shard_ack::Result, message: String| pb::ShardAck {
            shard,
            result: result as i32,
            message,
            ..Default::default()
        };
        let Some(handle) = self.shard(ShardId(shard)) else {
            return failed(pb::shard_ack::Result::NotReplica, "the shard is not on this node".to_owned());
        };
        let message = match entries_of(&part) {
            Ok(message) => message,
            Err(error) => return failed(pb::shard_ack::Result::Failed, error.message),
        };
        match self.store_entries(&handle, from, message, Epoch(part.restored_epoch), part.entries).await {
            Ok(ack) => ack_to_proto(shard, ack),
            Err(error) => {
                tracing::error!(shard, %error, "cannot store entries");
                failed(pb::shard_ack::Result::Failed, error.to_string())
            }
        }
    }

    async fn store_entries(
        self: &Arc<Self>,
        handle: &Arc<ReplicaHandle>,
        from: NodeId,
        message: Entries,
        restored_epoch: Epoch,
        entries: Vec<pb::LogEntry>,
    ) -> Result<Ack, storage::Error> {
        let turn = handle.turn.lock().await;
        if !self.is_handle(handle) {
            // The shard was dropped while this message waited for the lock, so the handle's state is
            // obsolete.
            let (epoch, durable, committed) = (Epoch(0), Position::default(), Seq(0));
            return Ok(Ack { epoch, result: AckResult::NotReplica, durable, committed });
        }
        self.withhold(handle, message.epoch, restored_epoch)?;
        loop {
            match self.machine(handle, |machine, _| machine.receive(from, &message)) {
                Verdict::StoreEpoch => self.store_epoch(handle, message.epoch, None).await?,
                Verdict::Answer(ack) => return Ok(ack),
                Verdict::Cut(after) => self.cut(handle, after).await?,
                Verdict::Append(skip) => {
                    self.make_room(handle).await?;
                    let new = message.entries.get(skip..).unwrap_or_default();
                    // Copy each payload, so that a retained entry does not keep the entire message buffer
                    // alive.
                    let alone = |entry: pb::LogEntry| Bytes::copy_from_slice(&entry.payload);
                    let payloads = entries.into_iter().skip(skip).map(alone);
                    let entry_of = |(place, payload): (&Position, _)| Entry {
                        shard: handle.id,
                        seq: place.seq,
                        epoch: place.epoch,
                        payload,
                    };
                    let entries: Vec<Entry> = new.iter().zip(payloads).map(entry_of).collect();
                    let appended = (!entries.is_empty()).then(|| {
                        self.machine(handle, |machine, _| machine.append_as_follower(new));
                        self.store.append(entries)
                    });
                    drop(turn);
                    let end = message.entries.last().copied().unwrap_or(message.previous);
                    return self.finish(handle, message.epoch, end, appended).await;
                }
            }
        }
    }

    /// Waits until the entries up to `end` are durable, and returns the acknowledgement.
    async fn finish(
        self: &Arc<Self>,
        handle: &Arc<ReplicaHandle>,
        epoch: Epoch,
        end: Position,
        appended: Option<tokio::sync::oneshot::Receiver<Result<(), storage::Error>>>,
    ) -> Result<Ack, storage::Error> {
        if let Some(appended) = appended {
            appended.await.unwrap_or_else(|_| Err(storage::Error::Closed("the log is closed".to_owned())))?;
            self.machine(handle, |machine, now_ms| machine.durable_at(now_ms, end));
            handle.progressed.notify_waiters();
        } else {
            // Entries from an earlier, abandoned message may not be durable yet.
            self.wait_durable(handle, end.seq).await?;
        }
        Ok(handle.peek(|machine| machine.acknowledge(epoch, end)))
    }

    async fn wait_durable(&self, handle: &ReplicaHandle, seq: Seq) -> Result<(), storage::Error> {
        let wait = async {
            loop {
                let progressed = handle.progressed.notified();
                tokio::pin!(progressed);
                progressed.as_mut().enable();
                if handle.peek(|machine| machine.durable_seq() >= seq.min(machine.last().seq)) {
                    return;
                }
                progressed.await;
            }
        };
        let late = |_| storage::Error::Closed("entries do not become durable".to_owned());
        timeout(PENDING_LIMIT, wait).await.map_err(late)
    }

    /// Removes the WAL entries after `after`. The caller must hold the shard's `message_lock`.
    async fn cut(self: &Arc<Self>, handle: &Arc<ReplicaHandle>, after: Seq) -> Result<(), storage::Error> {
        let last = handle.peek(|machine| machine.last().seq);
        self.wait_durable(handle, last).await?;
        tracing::info!(
            shard = handle.id.0,
            after = after.0,
            last = last.0,
            "cutting entries that were never acknowledged"
        );
        self.metrics.cuts.inc();
        let (replicas, handle) = (self.clone(), handle.clone());
        blocking(move || {
            let _order = handle.order.lock();
            replicas.store.cut(handle.id, after)?;
            replicas.machine(&handle, |machine: &mut Shard, _| machine.cut(after));
            Ok(())
        })
        .await
    }
}

/// Validates the sequence numbers and epochs of a message, and returns it without its payloads.
fn entries_of(part: &pb::ShardEntries) -> Result<Entries, Error> {
    let entries: Vec<Position> = part
        .entries
        .iter()
        .map(|entry| Position { seq: Seq(entry.seq), epoch: Epoch(entry.epoch) })
        .collect();
    let mut expected = part.previous_seq;
    for entry in &entries {
        expected += 1;
        if entry.seq.0 != expected || entry.epoch.0 > part.epoch {
            return Err(Error::new(ErrorKind::Invalid, "entries are not in sequence"));
        }
    }
    Ok(Entries {
        epoch: Epoch(part.epoch),
        epoch_start: Seq(part.epoch_start),
        previous: Position { seq: Seq(part.previous_seq), epoch: Epoch(part.previous_epoch) },
        entries,
        committed: Seq(part.committed_seq),
    })
}

fn ack_to_proto(shard: u32, ack: Ack) -> pb::ShardAck {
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
