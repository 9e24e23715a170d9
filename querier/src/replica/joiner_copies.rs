//! A primary's record of the copies of its shard to joining replicas.
//!
//! A copy lasts from its first snapshot until the replica is in sync. It pins the WAL after the snapshot, so that
//! flushes cannot make a second snapshot necessary, and counts repeated attempts for the cluster status.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tricord_model::{NodeId, Seq};
use tricord_replication::ShardStateMachine;
use tricord_storage::ShardPin;
use tricord_wire::Error;
use tricord_wire::proto::metadata::SnapshotReport;

use super::COPY_IDLE_TIMEOUT;

/// The replication progress of a follower or joining replica.
pub(super) struct PeerPosition {
    /// The last entry that the peer is known to have.
    pub(super) stored: Seq,
    pub(super) is_lagging: bool,
    is_joining: bool,
}

impl PeerPosition {
    /// Returns the positions of a primary's peers. Other replicas have no peers.
    pub(super) fn all(machine: &ShardStateMachine, now_ms: u64) -> BTreeMap<NodeId, Self> {
        let view = machine.view();
        let last = machine.status(now_ms).last.0;
        let position = |peer: &NodeId| {
            let lag = machine.lag(*peer)?;
            let stored = Seq(last.saturating_sub(lag));
            Some((*peer, Self { stored, is_lagging: lag > 0, is_joining: view.joining.contains(peer) }))
        };
        view.in_sync.iter().chain(&view.joining).filter_map(position).collect()
    }
}

/// The copies of one shard, by joining node.
#[derive(Default)]
pub(crate) struct JoinerCopies(Mutex<BTreeMap<NodeId, JoinerCopy>>);

#[derive(Default)]
struct JoinerCopy {
    is_sending: bool,
    /// Whether the joiner has accepted a part of the latest snapshot.
    has_started: bool,
    /// Set if another snapshot would repeat an earlier attempt.
    restart_reason: Option<String>,
    wal_pin: Option<Arc<ShardPin>>,
    /// The joiner's last known position.
    stored: Seq,
    last_progress_ms: u64,
    report: SnapshotReport,
}

impl JoinerCopies {
    /// Records the start of a transfer. Returns `false` if one is already running, because two transfers to a
    /// node would replace each other.
    pub(super) fn try_begin(&self, to: NodeId) -> bool {
        let mut copies = self.0.lock();
        let copy = copies.entry(to).or_default();
        if copy.is_sending {
            return false;
        }

        copy.is_sending = true;
        copy.has_started = false;
        // The new snapshot gets its own pin. Attempts that fail before that must not keep the old one alive.
        copy.wal_pin = None;
        if let Some(reason) = copy.restart_reason.take() {
            copy.report.restarts = copy.report.restarts.saturating_add(1);
            copy.report.restart_reason = reason;
        }
        true
    }

    /// Records the transfer's snapshot. `wal_pin` covers the entries after it.
    pub(super) fn record_snapshot(&self, to: NodeId, wal_pin: Arc<ShardPin>, estimated_bytes: u64) {
        if let Some(copy) = self.0.lock().get_mut(&to) {
            copy.wal_pin = Some(wal_pin);
            copy.report.estimated_bytes = estimated_bytes;
        }
    }

    /// Records that the joiner has accepted data, possibly after an interruption.
    pub(super) fn record_delivery(&self, to: NodeId, is_resumed: bool) {
        if let Some(copy) = self.0.lock().get_mut(&to) {
            copy.has_started = true;
            copy.report.resumes = copy.report.resumes.saturating_add(u32::from(is_resumed));
        }
    }

    /// Records the end of a transfer. The pin stays even after an error, because only the response may be lost.
    pub(super) fn finish(&self, to: NodeId, now_ms: u64, error: Option<&Error>) {
        if let Some(copy) = self.0.lock().get_mut(&to) {
            copy.is_sending = false;
            copy.last_progress_ms = now_ms;
            copy.restart_reason = match error {
                // The joiner was not ready yet.
                Some(error) if error.retryable() && !copy.has_started => None,
                Some(error) => Some(error.message.clone()),
                None => Some("the replica could not catch up from the WAL".to_owned()),
            };
        }
    }

    /// Releases the WAL entries that the joiners have stored, and all entries of a joiner that has stalled or is
    /// no longer joining.
    pub(super) fn release_wal(&self, now_ms: u64, positions: &BTreeMap<NodeId, PeerPosition>) {
        self.0.lock().retain(|node, copy| {
            if copy.is_sending {
                return true;
            }
            let Some(peer) = positions.get(node).filter(|peer| peer.is_joining) else { return false };

            if peer.stored > copy.stored || !peer.is_lagging {
                copy.last_progress_ms = now_ms;
            }
            copy.stored = peer.stored;

            if Duration::from_millis(now_ms.saturating_sub(copy.last_progress_ms)) > COPY_IDLE_TIMEOUT {
                copy.wal_pin = None;
            }
            if let Some(pin) = &copy.wal_pin {
                pin.release_wal_through(peer.stored);
            }
            true
        });
    }

    pub(crate) fn reports(&self) -> Vec<SnapshotReport> {
        let copies = self.0.lock();
        copies.iter().map(|(node, copy)| SnapshotReport { node: node.0, ..copy.report.clone() }).collect()
    }
}

#[cfg(test)]
mod tests {
    use tricord_model::ShardId;
    use tricord_storage::{Store, StoreConfig};

    use super::*;

    #[test]
    fn stalled_joiner_loses_its_pin_and_the_next_snapshot_is_a_restart() {
        let dir = tempfile::TempDir::new().unwrap();
        let store = Store::open(StoreConfig::new(dir.path()), &|_| {}).unwrap();
        let pin = store.pin_wal(ShardId(0));
        let copies = JoinerCopies::default();
        let node = NodeId(2);
        let is_pinned_at = |now_s: u64, stored: u64| {
            let position = PeerPosition { stored: Seq(stored), is_lagging: true, is_joining: true };
            copies.release_wal(now_s * 1_000, &BTreeMap::from([(node, position)]));
            Arc::strong_count(&pin) > 1
        };

        assert!(copies.try_begin(node));
        assert!(!copies.try_begin(node));
        copies.record_snapshot(node, pin.clone(), 0);
        assert!(is_pinned_at(1_000, 0), "a transfer has its own timeout");

        copies.finish(node, 1_000_000, None);
        assert!(is_pinned_at(1_200, 7));
        assert!(is_pinned_at(1_400, 7));
        assert!(!is_pinned_at(1_600, 7));

        assert!(copies.try_begin(node));
        assert_eq!(copies.reports()[0].restarts, 1);
        copies.record_snapshot(node, pin.clone(), 0);
        copies.finish(node, 1_600_000, None);
        assert!(copies.try_begin(node));
        assert!(!is_pinned_at(1_600, 7), "a new attempt does not need the WAL after the earlier snapshot");

        copies.finish(node, 1_600_000, None);
        copies.release_wal(1_600_000, &BTreeMap::new());
        assert!(copies.reports().is_empty());
    }
}
