//! The simulated network. It drops, delays, duplicates and reorders messages, and links can fail in one or
//! both directions.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::sync::Arc;

use rand::Rng;
use rand::rngs::SmallRng;
use tricord_model::{Epoch, NodeId, Seq, ShardId};
use tricord_replication::{AppendAck, AppendMessage, HeartbeatHeader, ProposalOutcome, ReplicaConfig};

use crate::disk::WalEntry;
use crate::tiering::StoredState;

/// The network address of the metadata service.
pub(crate) const METADATA: NodeId = NodeId(0);
/// The network address from which all writes come.
pub(crate) const INGESTER: NodeId = NodeId(u64::MAX);

/// The shard map that the simulated metadata service publishes.
#[derive(Clone, Debug, Default)]
pub(crate) struct SimShardMap {
    pub(crate) version: u64,
    pub(crate) views: Vec<ReplicaConfig>,
    pub(crate) demoted: Vec<NodeId>,
    pub(crate) replicas: usize,
    pub(crate) min_insync: usize,
}

/// The per-shard part of a lease heartbeat: shard, epoch, last committed entry, and read lease duration in
/// milliseconds.
pub(crate) type HeartbeatPart = (ShardId, Epoch, Seq, u64);

/// A replica's confirmation that it accepted a lease heartbeat.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AcceptedHeartbeat {
    pub(crate) shard: ShardId,
    pub(crate) leaving: bool,
    pub(crate) needs_reconciliation: bool,
}

#[derive(Clone, Debug)]
pub(crate) enum SimMessage {
    Entries {
        shard: ShardId,
        ticket: u64,
        message: AppendMessage,
        payloads: Vec<u64>,
    },
    Ack {
        shard: ShardId,
        ticket: u64,
        ack: AppendAck,
    },
    LeaseHeartbeat {
        header: HeartbeatHeader,
        parts: Vec<HeartbeatPart>,
    },
    LeaseHeartbeatReply {
        session: u64,
        number: u64,
        responder_session: u64,
        accepted: Vec<AcceptedHeartbeat>,
        stored_epochs: Vec<(ShardId, Epoch)>,
        epoch_requests: Vec<(ShardId, Epoch)>,
    },
    Snapshot {
        shard: ShardId,
        epoch: Epoch,
        transfer_id: u64,
        entries: Arc<Vec<WalEntry>>,
        stored: Arc<StoredState>,
    },
    SnapshotDone {
        shard: ShardId,
        transfer_id: u64,
        end: Seq,
    },
    LeaseRelease {
        shard: ShardId,
        epoch: Epoch,
    },
    NodeHeartbeat,
    Propose {
        shard: ShardId,
        number: u64,
        proposed: ReplicaConfig,
    },
    ProposalReply {
        shard: ShardId,
        number: u64,
        outcome: ProposalOutcome,
        view: ReplicaConfig,
        min_insync: usize,
    },
    Map(Arc<SimShardMap>),
}

/// Fault probabilities per message, and the maximum delay.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct NetworkFaults {
    pub(crate) loss_probability: f64,
    pub(crate) duplicate_probability: f64,
    pub(crate) delay_probability: f64,
    pub(crate) max_delay_ms: u64,
}

/// The messages in flight and the state of all links.
#[derive(Default)]
pub(crate) struct SimNetwork {
    pub(crate) faults: NetworkFaults,
    cut_links: BTreeSet<(NodeId, NodeId)>,
    /// The node that receives no writes, entries or snapshots, as with a wrong MTU.
    pub(crate) small_mtu_node: Option<NodeId>,
    /// Additional delay of messages to and from a node.
    extra_delay_ms: BTreeMap<NodeId, u64>,
    queue: BinaryHeap<Reverse<(u64, u64)>>,
    in_flight: BTreeMap<u64, (NodeId, NodeId, SimMessage)>,
    last_id: u64,
    /// The last snapshot that was sent to each node, with its sender.
    last_snapshots: BTreeMap<NodeId, (NodeId, SimMessage)>,
}

impl SimNetwork {
    pub(crate) fn new(faults: NetworkFaults) -> Self {
        Self { faults, ..Self::default() }
    }

    /// Drops all messages from `from` to `to` until the network is healed.
    pub(crate) fn cut(&mut self, from: NodeId, to: NodeId) {
        self.cut_links.insert((from, to));
    }

    /// Delays messages to and from `node` by `by_ms` until the network is healed.
    pub(crate) fn slow_down(&mut self, node: NodeId, by_ms: u64) {
        self.extra_delay_ms.insert(node, by_ms);
    }

    pub(crate) fn is_cut(&self, from: NodeId, to: NodeId) -> bool {
        self.cut_links.contains(&(from, to))
    }

    /// Returns the delay that faults add to a request and its response, or `None` if either is dropped.
    pub(crate) fn round_trip_delay_ms(&self, from: NodeId, to: NodeId) -> Option<u64> {
        (!self.is_cut(from, to) && !self.is_cut(to, from)).then(|| 2 * self.delay_ms(from, to))
    }

    fn delay_ms(&self, from: NodeId, to: NodeId) -> u64 {
        [from, to].iter().filter_map(|node| self.extra_delay_ms.get(node)).sum()
    }

    /// Returns whether any proposal is in flight.
    pub(crate) fn has_proposals(&self) -> bool {
        self.in_flight.values().any(|(.., message)| matches!(message, SimMessage::Propose { .. }))
    }

    pub(crate) fn heal(&mut self) {
        self.cut_links.clear();
        self.extra_delay_ms.clear();
    }

    pub(crate) fn send(
        &mut self,
        now_ms: u64,
        rng: &mut SmallRng,
        from: NodeId,
        to: NodeId,
        message: SimMessage,
    ) {
        let NetworkFaults { loss_probability, duplicate_probability, delay_probability, max_delay_ms } =
            self.faults;
        if self.is_cut(from, to) || (loss_probability > 0.0 && rng.random_bool(loss_probability)) {
            return;
        }
        let is_large = match &message {
            SimMessage::Entries { payloads, .. } => !payloads.is_empty(),
            other => matches!(other, SimMessage::Snapshot { .. }),
        };
        if is_large && self.small_mtu_node == Some(to) {
            return;
        }
        if matches!(message, SimMessage::Snapshot { .. }) {
            self.last_snapshots.insert(to, (from, message.clone()));
        }
        // Duplicate lease releases more often, because a late release is especially dangerous.
        let multiplier = if matches!(message, SimMessage::LeaseRelease { .. }) { 6.0 } else { 1.0 };
        if duplicate_probability > 0.0 && rng.random_bool(duplicate_probability * multiplier) {
            let later = now_ms + rng.random_range(1..max_delay_ms.max(2));
            self.enqueue(later, from, to, message.clone());
        }
        // Delay proposals more often, because races arise if the cluster changes while a proposal is in
        // flight.
        let multiplier = if matches!(message, SimMessage::Propose { .. }) { 5.0 } else { 1.0 };
        let is_delayed = delay_probability > 0.0 && rng.random_bool(delay_probability * multiplier);
        let max_ms = if is_delayed { max_delay_ms.max(2) } else { 14 };
        let deliver_at = now_ms + self.delay_ms(from, to) + rng.random_range(1..max_ms);
        self.enqueue(deliver_at, from, to, message);
    }

    /// Redelivers the last snapshot sent to `to` if it has the given shard and epoch. Returns whether it did.
    pub(crate) fn repeat_snapshot(
        &mut self,
        deliver_at: u64,
        to: NodeId,
        shard_epoch: (ShardId, Epoch),
    ) -> bool {
        let last = self.last_snapshots.get(&to);
        let is_match = |message: &SimMessage| matches!(message, SimMessage::Snapshot { shard, epoch, .. } if shard_epoch == (*shard, *epoch));
        let Some((from, message)) = last.filter(|(_, message)| is_match(message)).cloned() else {
            return false;
        };
        self.last_snapshots.remove(&to);
        self.enqueue(deliver_at, from, to, message);
        true
    }

    /// Schedules a message for delivery at `deliver_at`, without applying faults.
    pub(crate) fn enqueue(&mut self, deliver_at: u64, from: NodeId, to: NodeId, message: SimMessage) {
        self.last_id += 1;
        self.queue.push(Reverse((deliver_at, self.last_id)));
        self.in_flight.insert(self.last_id, (from, to, message));
    }

    /// Removes and returns the next message that is due, with its sender and recipient.
    pub(crate) fn pop_due(&mut self, now_ms: u64) -> Option<(NodeId, NodeId, SimMessage)> {
        let Reverse((deliver_at, id)) = *self.queue.peek()?;
        if deliver_at > now_ms {
            return None;
        }
        self.queue.pop();
        self.in_flight.remove(&id)
    }
}
