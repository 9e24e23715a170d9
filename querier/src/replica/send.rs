//! The primary side of replication: sends WAL entries to followers.
//!
//! Each peer has two send loops, one for the shards in which it is in sync and one for the shards in which it
//! is catching up, so an acknowledgement never waits for a backlog. One message batches the entries of
//! all shards for a peer. A peer can have several messages in flight, but each shard has at most one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};
use tokio::time::timeout;
use tricord_model::{Epoch, NodeId, Seq, ShardId};
use tricord_replication::{AckResult, AppendAck, HeartbeatSender, LogPosition, SendPlan};
use tricord_runtime::blocking;
use tricord_wire::proto::datanode as pb;

use super::{ReplicaHandle, ReplicaManager};
use tricord_storage::WalEntry;

/// Payload size at which no more shards are added to a message.
const MAX_IN_SYNC_MESSAGE_BYTES: usize = 8 << 20;
const MAX_CATCH_UP_MESSAGE_BYTES: usize = 1 << 20;
/// Payload limit for one shard within a message.
const MAX_SHARD_BYTES: usize = 2 << 20;
/// The initial limit for a shard that is catching up.
const MIN_CATCH_UP_SHARD_BYTES: usize = 128 << 10;
/// Maximum number of messages in flight to one peer, for each of the two send loops.
const MAX_IN_SYNC_MESSAGES: usize = 8;
const MAX_CATCH_UP_MESSAGES: usize = 2;
/// Timeout for a message to a replica that is catching up.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(20);
/// An idle send loop polls at this interval, in case it missed a wakeup.
const IDLE_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Replication state for another data node.
pub(super) struct PeerState {
    pub(super) node: NodeId,
    pub(super) heartbeat_sender: Mutex<HeartbeatSender>,
    pub(super) heartbeats_in_flight: AtomicUsize,
    /// Lease releases to send with the next heartbeat.
    pub(super) releases: Mutex<Vec<pb::ReleasedShard>>,
    in_sync_notify: Notify,
    catch_up_notify: Notify,
}

impl PeerState {
    /// Wakes both send loops to check for new entries.
    pub(super) fn wake(&self) {
        self.in_sync_notify.notify_one();
        self.catch_up_notify.notify_one();
    }
}

/// The payload limit of a shard that is catching up. The peer's other shards share its WAL, and their writes wait
/// while it applies a message. The limit therefore starts low, and doubles whenever the backlog does not shrink.
struct CatchUpLimit {
    max_bytes: usize,
    backlog_entries: u64,
}

impl Default for CatchUpLimit {
    fn default() -> Self {
        Self { max_bytes: MIN_CATCH_UP_SHARD_BYTES, backlog_entries: u64::MAX }
    }
}

impl CatchUpLimit {
    /// Returns the limit for a message to a peer that lacks `backlog_entries`.
    fn update(&mut self, backlog_entries: u64) -> usize {
        if backlog_entries >= std::mem::replace(&mut self.backlog_entries, backlog_entries) {
            self.max_bytes = (2 * self.max_bytes).min(MAX_SHARD_BYTES);
        }
        self.max_bytes
    }
}

/// The entries of one shard within a replication message.
struct ShardAppend {
    handle: Arc<ReplicaHandle>,
    plan: SendPlan,
    entries: Vec<WalEntry>,
}

impl ReplicaManager {
    /// Returns the state of a peer. The first call for a node starts its send loops.
    pub(super) fn peer(self: &Arc<Self>, node: NodeId) -> Arc<PeerState> {
        let mut peers = self.peers.lock();
        let peer = peers.entry(node).or_insert_with(|| {
            let peer = Arc::new(PeerState {
                node,
                heartbeat_sender: Mutex::new(HeartbeatSender::new(self.session)),
                heartbeats_in_flight: AtomicUsize::new(0),
                releases: Mutex::default(),
                in_sync_notify: Notify::new(),
                catch_up_notify: Notify::new(),
            });
            tokio::spawn(self.clone().send_loop(peer.clone(), true, MAX_IN_SYNC_MESSAGES));
            tokio::spawn(self.clone().send_loop(peer.clone(), false, MAX_CATCH_UP_MESSAGES));
            peer
        });
        peer.clone()
    }

    async fn send_loop(self: Arc<Self>, peer: Arc<PeerState>, for_in_sync: bool, max_in_flight: usize) {
        let permits = Arc::new(Semaphore::new(max_in_flight));
        let mut limits = BTreeMap::new();
        loop {
            let Ok(permit) = permits.clone().acquire_owned().await else { return };
            let appends = self.collect_appends(&peer, for_in_sync, &mut limits).await;
            if appends.is_empty() {
                let woken = if for_in_sync {
                    peer.in_sync_notify.notified()
                } else {
                    peer.catch_up_notify.notified()
                };
                tokio::select! {
                    () = self.shutdown.cancelled() => return,
                    _ = timeout(IDLE_POLL_INTERVAL, woken) => continue,
                }
            }

            let replicas = self.clone();
            let node = peer.node;
            tokio::spawn(async move {
                replicas.send_appends(node, appends, for_in_sync).await;
                drop(permit);
            });
        }
    }

    /// Collects the pending entries of all shards for a peer, up to the message size limit.
    async fn collect_appends(
        self: &Arc<Self>,
        peer: &Arc<PeerState>,
        for_in_sync: bool,
        limits: &mut BTreeMap<ShardId, CatchUpLimit>,
    ) -> Vec<ShardAppend> {
        let max_message_bytes =
            if for_in_sync { MAX_IN_SYNC_MESSAGE_BYTES } else { MAX_CATCH_UP_MESSAGE_BYTES };
        let mut appends = Vec::new();
        let mut bytes = 0;
        for handle in self.handles() {
            if bytes >= max_message_bytes {
                peer.wake();
                break;
            }

            let plan = self.with_state(&handle, |state, now_ms| {
                let in_sync = state.machine.view().in_sync.contains(&peer.node);
                let plan = (in_sync == for_in_sync)
                    .then(|| state.machine.next_message(now_ms, peer.node))
                    .flatten()?;
                let backlog_entries = plan.last.0.saturating_sub(plan.previous.seq.0);
                let max_bytes = if for_in_sync {
                    MAX_SHARD_BYTES
                } else {
                    limits.entry(handle.id).or_default().update(backlog_entries)
                };
                let entries = if backlog_entries > 0 {
                    state.tail.entries_after(plan.previous.seq, max_bytes)
                } else {
                    Some(vec![])
                };
                Some((plan, max_bytes, entries))
            });

            let Some((plan, max_bytes, entries)) = plan else { continue };
            let entries = match entries {
                Some(entries) => entries,
                None => match self.read_from_wal(&handle, &plan, peer.node, max_bytes).await {
                    Some(entries) => entries,
                    None => continue,
                },
            };

            if entries.last().is_none_or(|entry| entry.seq == plan.last) {
                limits.remove(&handle.id);
            }

            bytes += entries.iter().map(|entry| entry.payload.len()).sum::<usize>();
            appends.push(ShardAppend { handle, plan, entries });
        }
        appends
    }

    /// Reads entries that are no longer buffered from the WAL. On failure, notifies the state machine and
    /// returns `None`.
    async fn read_from_wal(
        self: &Arc<Self>,
        handle: &Arc<ReplicaHandle>,
        plan: &SendPlan,
        to: NodeId,
        max_bytes: usize,
    ) -> Option<Vec<WalEntry>> {
        let store = self.store.clone();
        let shard = handle.id;
        let after = plan.previous.seq;
        let read = blocking(move || store.entries(shard, after, max_bytes)).await;

        let ticket = plan.ticket;
        match read {
            Ok(Some(entries)) if entries.first().is_some_and(|first| first.seq == after.next()) => {
                return Some(entries.into_iter().filter(|entry| entry.seq <= plan.last).collect());
            }
            Ok(None) => self.with_machine(handle, |machine, _| machine.on_entries_trimmed(to, ticket)),
            Ok(Some(_)) => {
                self.with_machine(handle, |machine, now_ms| machine.on_send_failed(now_ms, to, ticket))
            }
            Err(error) => {
                tracing::error!(shard = shard.0, %error, "cannot read entries from the WAL");
                self.with_machine(handle, |machine, now_ms| machine.on_send_failed(now_ms, to, ticket));
            }
        }
        None
    }

    async fn send_appends(self: &Arc<Self>, to: NodeId, appends: Vec<ShardAppend>, for_in_sync: bool) {
        let request = pb::ReplicateRequest {
            cluster_id: self.cluster_id.clone(),
            from_node: self.node.0,
            to_node: to.0,
            shards: appends
                .iter()
                .map(|append| append_to_proto(append, self.restored_epoch(&append.handle)))
                .collect(),
        };

        let started = self.now_ms();
        let rpc_timeout = if for_in_sync {
            Duration::from_millis(self.timing.follower_timeout_ms)
        } else {
            CATCH_UP_TIMEOUT
        };
        let response = match self.cluster.data_node(to) {
            Ok(node) => timeout(rpc_timeout, self.cluster.monitor_call(node.replicate(request))).await,
            Err(error) => Ok(Err(error)),
        };
        self.metrics.record_replication(self.now_ms() - started, &response);

        let acks = match response {
            Ok(Ok(response)) => response.shards,
            Ok(Err(error)) => {
                tracing::debug!(node = to.0, %error, "replication request failed");
                Vec::new()
            }
            Err(_) => Vec::new(),
        };

        for append in appends {
            let ack = acks.iter().find(|ack| ack.shard == append.handle.id.0).map(ack_from_proto);
            let ticket = append.plan.ticket;
            self.with_machine(&append.handle, |machine, now_ms| match ack {
                Some(ack) => machine.on_append_ack(now_ms, to, ticket, ack),
                None => machine.on_send_failed(now_ms, to, ticket),
            });
        }
    }
}

fn append_to_proto(append: &ShardAppend, restored_epoch: Epoch) -> pb::ShardEntries {
    let entry_to_proto = |entry: &WalEntry| pb::LogEntry {
        seq: entry.seq.0,
        epoch: entry.epoch.0,
        payload: entry.payload.clone(),
    };
    pb::ShardEntries {
        shard: append.handle.id.0,
        epoch: append.plan.epoch.0,
        previous_seq: append.plan.previous.seq.0,
        previous_epoch: append.plan.previous.epoch.0,
        entries: append.entries.iter().map(entry_to_proto).collect(),
        committed_seq: append.plan.committed.0,
        epoch_start: append.plan.epoch_start.0,
        restored_epoch: restored_epoch.0,
    }
}

fn ack_from_proto(ack: &pb::ShardAck) -> AppendAck {
    use pb::shard_ack::Result as Wire;
    let result = match ack.result() {
        Wire::Ok => AckResult::Ok,
        Wire::Mismatch => AckResult::Mismatch,
        Wire::StaleEpoch => AckResult::Stale,
        Wire::NotReplica => AckResult::NotReplica,
        Wire::Failed => AckResult::Failed,
    };
    AppendAck {
        epoch: Epoch(ack.epoch),
        result,
        durable: LogPosition { seq: Seq(ack.durable_seq), epoch: Epoch(ack.durable_epoch) },
        committed: Seq(ack.committed_seq),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn catch_up_limit_grows_only_until_the_backlog_shrinks() {
        let mut limit = CatchUpLimit::default();
        let limits_kib = [900, 800, 850, 850, 700, 800, 900, 1000].map(|backlog| limit.update(backlog) >> 10);
        assert_eq!(limits_kib, [128, 128, 256, 512, 512, 1024, 2048, 2048]);
    }
}
