//! One shard replica on this node: its replication state machine, locks and buffer of recent entries.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tricord_model::{Epoch, Seq, ShardId};
use tricord_replication::{EpochLookup, ReplicaAction, ReplicaConfig, ShardStateMachine};

use tricord_storage::{Store, WalEntry};

use super::incoming_snapshot::IncomingSnapshot;
use super::joiner_copies::JoinerCopies;
use super::read_lease::ReadLease;

/// Size limit for the entries that a shard buffers for sending. Older entries are read from the WAL. Entries
/// that are not durable yet are never evicted; the memory budget for in-flight writes limits their size.
const MAX_TAIL_BYTES: usize = 4 << 20;

/// The position up to which writes are acknowledged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct AckPosition {
    /// Identifies one period as primary, and is incremented when this node steps down. A waiting writer must
    /// ignore sequence numbers from a later tenure.
    pub(crate) tenure: u64,
    pub(crate) seq: Seq,
}

/// A shard replica on this node. Lock order: `incoming_snapshot`, `proposal_lock`, `message_lock`, `append_lock`,
/// `state`.
pub(crate) struct ReplicaHandle {
    pub(crate) id: ShardId,
    /// Held from sending a proposal to the metadata service until the response is applied.
    pub(crate) proposal_lock: tokio::sync::Mutex<()>,
    /// Serializes the messages that change the WAL or the configuration.
    pub(crate) message_lock: tokio::sync::Mutex<()>,
    /// Held by a writer from validation to append, and while the epoch changes or the WAL is truncated. This
    /// ensures that an entry is appended under the role that validated it.
    pub(crate) append_lock: Mutex<()>,
    state: Mutex<ReplicaState>,
    pub(super) read_lease: ReadLease,
    pub(crate) acknowledged: watch::Sender<AckPosition>,
    /// Notified whenever entries become durable.
    pub(crate) durable_notify: Notify,
    /// Bytes received of the snapshot that is being installed. Used only for status reporting.
    pub(crate) snapshot_received_bytes: AtomicU64,
    /// On a joining replica, the snapshot that awaits its next chunk. Held by the call that delivers a chunk.
    pub(super) incoming_snapshot: Arc<tokio::sync::Mutex<Option<IncomingSnapshot>>>,
    /// On a primary, the snapshots for replicas that are still joining.
    pub(crate) joiner_copies: JoinerCopies,
}

/// The mutable state of a replica.
pub(crate) struct ReplicaState {
    pub(crate) machine: ShardStateMachine,
    pub(crate) tail: TailBuffer,
    /// Whether a restore is replacing the replica's data. A suspended replica accepts no role.
    pub(crate) is_suspended: bool,
}

impl ReplicaState {
    /// Passes a configuration to the state machine, unless the replica is suspended.
    pub(crate) fn configure(&mut self, now_ms: u64, view: ReplicaConfig, min_insync: usize) {
        if !self.is_suspended {
            self.machine.configure(now_ms, view, min_insync);
        }
    }
}

impl ReplicaHandle {
    pub(crate) fn new(machine: ShardStateMachine) -> Self {
        Self {
            id: machine.id(),
            proposal_lock: tokio::sync::Mutex::default(),
            message_lock: tokio::sync::Mutex::default(),
            append_lock: Mutex::default(),
            state: Mutex::new(ReplicaState { machine, tail: TailBuffer::default(), is_suspended: false }),
            read_lease: ReadLease::default(),
            acknowledged: watch::Sender::default(),
            durable_notify: Notify::new(),
            snapshot_received_bytes: AtomicU64::new(0),
            incoming_snapshot: Arc::default(),
            joiner_copies: JoinerCopies::default(),
        }
    }

    /// Runs `work` on the replica's state. Commit, acknowledge and step-down actions run before the lock is
    /// released, so that an acknowledgement is never attributed to a later tenure. Returns the result of
    /// `work` and the remaining actions.
    pub(crate) fn with_state<R>(
        &self,
        store: &Store,
        now_ms: u64,
        work: impl FnOnce(&mut ReplicaState) -> R,
    ) -> (R, Vec<ReplicaAction>) {
        let mut state = self.state.lock();
        self.read_lease.revoke();
        let result = work(&mut state);

        let mut remaining = Vec::new();
        for action in state.machine.take_actions() {
            match action {
                ReplicaAction::Commit(seq) => store.commit(self.id, seq),
                ReplicaAction::Acknowledge(seq) => {
                    self.acknowledged.send_modify(|position| position.seq = position.seq.max(seq))
                }
                ReplicaAction::SteppedDown => {
                    state.tail.clear();
                    self.acknowledged.send_modify(|position| {
                        *position = AckPosition { tenure: position.tenure + 1, seq: Seq(0) };
                    });
                }
                other => remaining.push(other),
            }
        }

        let unsent_after = state.machine.last_delivered_seq();
        let durable = state.machine.durable_seq();
        state.tail.trim(unsent_after, durable);
        self.read_lease.renew(&state.machine, now_ms);
        (result, remaining)
    }

    /// Returns whether a restore is replacing the replica's data.
    pub(crate) fn is_suspended(&self) -> bool {
        self.state.lock().is_suspended
    }

    /// Calls `inspect` with read-only access to the state machine.
    pub(crate) fn inspect_machine<R>(&self, inspect: impl FnOnce(&ShardStateMachine) -> R) -> R {
        inspect(&self.state.lock().machine)
    }
}

/// The newest entries of a primary, buffered for sending to followers.
#[derive(Default)]
pub(crate) struct TailBuffer {
    entries: VecDeque<WalEntry>,
    bytes: usize,
}

impl TailBuffer {
    pub(crate) fn push(&mut self, entry: WalEntry) {
        self.bytes += entry.payload.len();
        self.entries.push_back(entry);
    }

    fn clear(&mut self) {
        *self = Self::default();
    }

    /// Drops the entries that were sent to every peer, and durable entries while the buffer exceeds
    /// [`MAX_TAIL_BYTES`].
    fn trim(&mut self, unsent_after: Seq, durable: Seq) {
        while let Some(first) = self.entries.front() {
            let sent = first.seq <= unsent_after;
            let is_evictable = self.bytes > MAX_TAIL_BYTES && first.seq <= durable;
            if !sent && !is_evictable {
                break;
            }
            self.bytes -= first.payload.len();
            self.entries.pop_front();
        }
    }

    /// Returns the entries after `after`, up to `max_bytes`. The first entry is returned regardless of its
    /// size. Returns `None` if that entry was already dropped.
    pub(crate) fn entries_after(&self, after: Seq, max_bytes: usize) -> Option<Vec<WalEntry>> {
        let first = self.entries.front()?.seq;
        let skip = usize::try_from(after.next().0.checked_sub(first.0)?).ok()?;
        let mut bytes = 0;
        let fits = |entry: &&WalEntry| {
            let has_capacity = bytes == 0 || bytes + entry.payload.len() <= max_bytes;
            bytes += entry.payload.len().max(1);
            has_capacity
        };
        Some(self.entries.iter().skip(skip).take_while(fits).cloned().collect())
    }
}

/// Looks up the epochs of entries in the WAL on disk.
pub(crate) struct WalEpochLookup(pub(crate) Arc<Store>, pub(crate) ShardId);

impl EpochLookup for WalEpochLookup {
    fn epoch_at(&self, seq: Seq) -> Option<Epoch> {
        self.0.epoch_at(self.1, seq)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tail(seqs: std::ops::Range<u64>) -> TailBuffer {
        let mut tail = TailBuffer::default();
        for seq in seqs {
            let payload = vec![0; 1 << 20].into();
            tail.push(WalEntry { shard: ShardId(1), seq: Seq(seq), epoch: Epoch(1), payload });
        }
        tail
    }

    #[test]
    fn tail_returns_entries_after_seq() {
        let tail = tail(5..9);
        let seqs = |after, max| {
            tail.entries_after(Seq(after), max)
                .map(|entries| entries.iter().map(|e| e.seq.0).collect::<Vec<_>>())
        };
        assert_eq!(seqs(3, 1), None, "entry 4 is not buffered");
        assert_eq!(seqs(4, 1), Some(vec![5]), "the first entry is returned regardless of its size");
        assert_eq!(seqs(5, 3 << 20), Some(vec![6, 7, 8]));
        assert_eq!(seqs(8, 1), Some(vec![]));
    }

    #[test]
    fn tail_keeps_unsent_entries_until_durable() {
        let mut full = tail(1..11);
        full.trim(Seq(2), Seq(3));
        assert_eq!(full.entries.front().map(|entry| entry.seq), Some(Seq(4)), "3 is on disk, 4 is not");
        full.trim(Seq(2), Seq(10));
        assert_eq!(full.bytes, MAX_TAIL_BYTES);
    }
}
