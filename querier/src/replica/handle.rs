//! One shard replica on this node: its replication state machine, locks and buffer of recent entries.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tricord_model::{Epoch, Seq, ShardId};
use tricord_replication::{Action, OlderEpochs, Shard, View};

use tricord_storage::{Entry, Store};

use super::readable::Readable;

/// Size limit for the entries that a shard buffers for sending. Older entries are read from the WAL. Entries
/// that are not durable yet are never evicted; the memory budget for in-flight writes limits their size.
const TAIL_BYTES: usize = 4 << 20;

/// The position up to which writes are acknowledged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Acknowledged {
    /// Incremented when this node stops being the primary. A waiting writer must ignore sequence numbers from
    /// a later tenure.
    pub(crate) tenure: u64,
    pub(crate) seq: Seq,
}

/// A shard replica on this node. Lock order: `proposal_lock`, `message_lock`, `append_lock`, `state`.
pub(crate) struct ReplicaHandle {
    pub(crate) id: ShardId,
    /// Held from sending a proposal to the metadata service until the response is applied.
    pub(crate) proposal: tokio::sync::Mutex<()>,
    /// Serializes the messages that change the WAL or the configuration.
    pub(crate) turn: tokio::sync::Mutex<()>,
    /// Held by a writer from validation to append, and while the epoch changes or the WAL is truncated. This
    /// ensures that an entry is appended under the role that validated it.
    pub(crate) order: Mutex<()>,
    state: Mutex<State>,
    pub(super) readable: Readable,
    pub(crate) acknowledged: watch::Sender<Acknowledged>,
    /// Notified whenever entries become durable.
    pub(crate) progressed: Notify,
    /// Bytes received of the snapshot that is being installed. Used only for status reporting.
    pub(crate) arrived_bytes: AtomicU64,
}

/// The mutable state of a replica.
pub(crate) struct State {
    pub(crate) machine: Shard,
    pub(crate) tail: Tail,
    /// Whether a restore is replacing the replica's data. A suspended replica accepts no role.
    pub(crate) aside: bool,
}

impl State {
    /// Passes a configuration to the state machine, unless the replica is suspended.
    pub(crate) fn configure(&mut self, now_ms: u64, view: View, min_insync: usize) {
        if !self.aside {
            self.machine.configure(now_ms, view, min_insync);
        }
    }
}

impl ReplicaHandle {
    pub(crate) fn new(machine: Shard) -> Self {
        Self {
            id: machine.id(),
            proposal: tokio::sync::Mutex::default(),
            turn: tokio::sync::Mutex::default(),
            order: Mutex::default(),
            state: Mutex::new(State { machine, tail: Tail::default(), aside: false }),
            readable: Readable::default(),
            acknowledged: watch::Sender::default(),
            progressed: Notify::new(),
            arrived_bytes: AtomicU64::new(0),
        }
    }

    /// Runs `work` on the replica's state. Local actions run before the lock is released, so that an
    /// acknowledgement is never attributed to a later tenure. Returns the result of `work` and the remaining
    /// actions.
    pub(crate) fn with<R>(
        &self,
        store: &Store,
        now_ms: u64,
        work: impl FnOnce(&mut State) -> R,
    ) -> (R, Vec<Action>) {
        let mut state = self.state.lock();
        self.readable.withdraw();
        let result = work(&mut state);
        let mut outside = Vec::new();
        for action in state.machine.actions() {
            match action {
                Action::Commit(seq) => store.commit(self.id, seq),
                Action::Acknowledge(seq) => self.acknowledged.send_modify(|now| now.seq = now.seq.max(seq)),
                Action::SteppedDown => {
                    state.tail.clear();
                    self.acknowledged.send_modify(|now| {
                        *now = Acknowledged { tenure: now.tenure + 1, seq: Seq(0) };
                    });
                }
                other => outside.push(other),
            }
        }
        let (unsent, durable) = (state.machine.unsent_after(), state.machine.durable_seq());
        state.tail.trim(unsent, durable);
        self.readable.renew(&state.machine, now_ms);
        (result, outside)
    }

    /// Returns whether a restore is replacing the replica's data.
    pub(crate) fn is_aside(&self) -> bool {
        self.state.lock().aside
    }

    /// Calls `inspect` with read-only access to the state machine.
    pub(crate) fn peek<R>(&self, look: impl FnOnce(&Shard) -> R) -> R {
        look(&self.state.lock().machine)
    }
}

/// The newest entries of a primary, buffered for sending to followers.
#[derive(Default)]
pub(crate) struct Tail {
    entries: VecDeque<Entry>,
    bytes: usize,
}

impl Tail {
    pub(crate) fn push(&mut self, entry: Entry) {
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
            let spare = self.bytes > TAIL_BYTES && first.seq <= durable;
            if !sent && !spare {
                break;
            }
            self.bytes -= first.payload.len();
            self.entries.pop_front();
        }
    }

    /// Returns the entries after `after`, up to `max_bytes`. The first entry is returned regardless of its
    /// size. Returns `None` if that entry was already dropped.
    pub(crate) fn after(&self, after: Seq, max_bytes: usize) -> Option<Vec<Entry>> {
        let first = self.entries.front()?.seq;
        let skip = usize::try_from(after.next().0.checked_sub(first.0)?).ok()?;
        let mut bytes = 0;
        let fits = |entry: &&Entry| {
            let room = bytes == 0 || bytes + entry.payload.len() <= max_bytes;
            bytes += entry.payload.len().max(1);
            room
        };
        Some(self.entries.iter().skip(skip).take_while(fits).cloned().collect())
    }
}

/// Looks up the epochs of entries in the WAL on disk.
pub(crate) struct LogEpochs(pub(crate) Arc<Store>, pub(crate) ShardId);

impl OlderEpochs for LogEpochs {
    fn epoch_at(&self, seq: Seq) -> Option<Epoch> {
        self.0.epoch_at(self.1, seq)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tail(seqs: std::ops::Range<u64>) -> Tail {
        let mut tail = Tail::default();
        for seq in seqs {
            let payload = vec![0; 1 << 20].into();
            tail.push(Entry { shard: ShardId(1), seq: Seq(seq), epoch: Epoch(1), payload });
        }
        tail
    }

    #[test]
    fn the_tail_gives_what_follows_an_entry() {
        let tail = tail(5..9);
        let seqs = |after, max| {
            tail.after(Seq(after), max).map(|some| some.iter().map(|e| e.seq.0).collect::<Vec<_>>())
        };
        assert_eq!(seqs(3, 1), None, "entry 4 is gone");
        assert_eq!(seqs(4, 1), Some(vec![5]), "one entry however large");
        assert_eq!(seqs(5, 3 << 20), Some(vec![6, 7, 8]));
        assert_eq!(seqs(8, 1), Some(vec![]));
    }

    #[test]
    fn the_tail_keeps_what_is_neither_sent_nor_durable() {
        let mut full = tail(1..11);
        full.trim(Seq(2), Seq(3));
        assert_eq!(full.entries.front().map(|entry| entry.seq), Some(Seq(4)), "3 is on disk, 4 is not");
        full.trim(Seq(2), Seq(10));
        assert_eq!(full.bytes, TAIL_BYTES);
    }
}
