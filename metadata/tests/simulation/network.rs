//! The simulated network. It drops, delays, duplicates and reorders messages, and links can fail in one or
//! both directions.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::sync::Arc;

use rand::Rng;
use rand::rngs::StdRng;
use tricord_model::{Epoch, NodeId, Seq, ShardId};
use tricord_replication::{Ack, Entries, ProposalOutcome, Pulse, View};

use crate::disk::Entry;

/// The network address of the metadata service.
pub(crate) const METADATA: NodeId = NodeId(0);

/// The shard map that the simulated metadata service publishes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Map {
    pub(crate) version: u64,
    pub(crate) views: Vec<View>,
    pub(crate) replicas: usize,
    pub(crate) min_insync: usize,
}

/// The per-shard part of a lease heartbeat: shard, epoch, last committed entry, and read lease duration in
/// milliseconds.
pub(crate) type HeartbeatPart = (ShardId, Epoch, Seq, u64);

/// A replica's confirmation that it accepted a lease heartbeat.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Accepted {
    pub(crate) shard: ShardId,
    pub(crate) leaving: bool,
    pub(crate) awaits: bool,
}

#[derive(Clone, Debug)]
pub(crate) enum Message {
    Entries {
        shard: ShardId,
        ticket: u64,
        message: Entries,
        payloads: Vec<u64>,
    },
    Ack {
        shard: ShardId,
        ticket: u64,
        ack: Ack,
    },
    LeaseHeartbeat {
        pulse: Pulse,
        parts: Vec<HeartbeatPart>,
    },
    LeaseHeartbeatAnswer {
        session: u64,
        number: u64,
        by: u64,
        finds_slow: bool,
        accepted: Vec<Accepted>,
        stored: Vec<(ShardId, Epoch)>,
        asks: Vec<(ShardId, Epoch)>,
    },
    Snapshot {
        shard: ShardId,
        epoch: Epoch,
        transfer: u64,
        entries: Arc<Vec<Entry>>,
    },
    SnapshotDone {
        shard: ShardId,
        transfer: u64,
        end: Seq,
    },
    Release {
        shard: ShardId,
        epoch: Epoch,
    },
    Heartbeat,
    Propose {
        shard: ShardId,
        number: u64,
        proposed: View,
    },
    Proposed {
        shard: ShardId,
        number: u64,
        outcome: ProposalOutcome,
        view: View,
        min_insync: usize,
    },
    Map(Arc<Map>),
}

/// Fault probabilities per message, and the maximum delay.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Weather {
    pub(crate) loss: f64,
    pub(crate) doubles: f64,
    pub(crate) delays: f64,
    pub(crate) longest_delay_ms: u64,
}

/// The messages in flight and the state of all links.
#[derive(Default)]
pub(crate) struct Network {
    pub(crate) weather: Weather,
    cut: BTreeSet<(NodeId, NodeId)>,
    /// Additional delay of messages to and from a node.
    slow: BTreeMap<NodeId, u64>,
    queue: BinaryHeap<Reverse<(u64, u64)>>,
    under_way: BTreeMap<u64, (NodeId, NodeId, Message)>,
    next: u64,
    /// The last snapshot that was sent to each node, with its sender.
    snapshots: BTreeMap<NodeId, (NodeId, Message)>,
}

impl Network {
    pub(crate) fn new(weather: Weather) -> Self {
        Self { weather, ..Self::default() }
    }

    /// Drops all messages from `from` to `to` until the network is healed.
    pub(crate) fn cut(&mut self, from: NodeId, to: NodeId) {
        self.cut.insert((from, to));
    }

    /// Delays messages to and from `node` by `by_ms` until the network is healed.
    pub(crate) fn slow_down(&mut self, place: NodeId, by_ms: u64) {
        self.slow.insert(place, by_ms);
    }

    pub(crate) fn mend(&mut self) {
        self.cut.clear();
        self.slow.clear();
    }

    pub(crate) fn send(&mut self, now_ms: u64, rng: &mut StdRng, from: NodeId, to: NodeId, message: Message) {
        let Weather { loss, doubles, delays, longest_delay_ms } = self.weather;
        if self.cut.contains(&(from, to)) || (loss > 0.0 && rng.random_bool(loss)) {
            return;
        }
        if matches!(message, Message::Snapshot { .. }) {
            self.snapshots.insert(to, (from, message.clone()));
        }
        // Duplicate lease releases more often, because a late release is especially dangerous.
        let often = if matches!(message, Message::Release { .. }) { 6.0 } else { 1.0 };
        if doubles > 0.0 && rng.random_bool(doubles * often) {
            let later = now_ms + rng.random_range(1..longest_delay_ms.max(2));
            self.put(later, from, to, message.clone());
        }
        // Delay proposals more often, because races arise when much happens before the metadata service
        // receives them.
        let often = if matches!(message, Message::Propose { .. }) { 5.0 } else { 1.0 };
        let slow = delays > 0.0 && rng.random_bool(delays * often);
        let most = if slow { longest_delay_ms.max(2) } else { 14 };
        let far = [from, to].iter().filter_map(|place| self.slow.get(place)).sum::<u64>();
        let at = now_ms + far + rng.random_range(1..most);
        self.put(at, from, to, message);
    }

    /// Redelivers the last snapshot sent to `to` if it has the given shard and epoch. Returns whether it did.
    pub(crate) fn repeat_snapshot(&mut self, at: u64, to: NodeId, of: (ShardId, Epoch)) -> bool {
        let last = self.snapshots.get(&to);
        let fits = |message: &Message| matches!(message, Message::Snapshot { shard, epoch, .. } if of == (*shard, *epoch));
        let Some((from, message)) = last.filter(|(_, message)| fits(message)).cloned() else { return false };
        self.snapshots.remove(&to);
        self.put(at, from, to, message);
        true
    }

    /// Schedules a message for delivery at `deliver_at`, without applying faults.
    pub(crate) fn put(&mut self, at: u64, from: NodeId, to: NodeId, message: Message) {
        self.next += 1;
        self.queue.push(Reverse((at, self.next)));
        self.under_way.insert(self.next, (from, to, message));
    }

    /// Removes and returns the next message that is due, with its sender and recipient.
    pub(crate) fn arrived(&mut self, now_ms: u64) -> Option<(NodeId, NodeId, Message)> {
        let Reverse((at, number)) = *self.queue.peek()?;
        if at > now_ms {
            return None;
        }
        self.queue.pop();
        self.under_way.remove(&number)
    }
}
