//! The outcome of appending to a shard, and the wait for its acknowledgement.

use std::sync::Arc;

use tokio::time::{Instant, timeout_at};
use tricord_model::Seq;
use tricord_storage::WriteCounts;
use tricord_wire::{Error, ErrorKind};

use crate::replica::{AckPosition, ReplicaHandle};

/// An appended entry that is not acknowledged yet.
pub(super) struct PendingAppend {
    pub(super) handle: Arc<ReplicaHandle>,
    pub(super) seq: Seq,
    pub(super) tenure: u64,
    pub(super) counts: WriteCounts,
}

/// The result of validating and appending one shard's part of a request.
pub(super) enum AppendOutcome {
    Appended(PendingAppend),
    /// There was nothing to append.
    Empty(WriteCounts),
    Failed(Error),
}

impl AppendOutcome {
    /// Returns an outcome that waits for the shard's last entry. Used when an earlier request already
    /// appended the same change. The earlier request's entry may still be replicating, and the retry must not
    /// be acknowledged before that entry is.
    pub(super) fn wait_for_last_entry(handle: &Arc<ReplicaHandle>, counts: WriteCounts) -> Self {
        let tenure = handle.acknowledged.borrow().tenure;
        let seq = handle.inspect_machine(|machine| machine.last_position().seq);
        Self::Appended(PendingAppend { handle: Arc::clone(handle), seq, tenure, counts })
    }

    /// Waits until the entry is acknowledged.
    pub(super) async fn wait_for_ack(self, deadline: Instant) -> Result<WriteCounts, Error> {
        let appended = match self {
            Self::Appended(appended) => appended,
            Self::Empty(counts) => return Ok(counts),
            Self::Failed(error) => return Err(error),
        };

        let tenure = appended.tenure;
        let seq = appended.seq;
        let mut acknowledged = appended.handle.acknowledged.subscribe();
        let is_settled = |position: &AckPosition| position.tenure != tenure || position.seq >= seq;
        let shard = appended.handle.id;
        match timeout_at(deadline, acknowledged.wait_for(is_settled)).await {
            Ok(Ok(position)) if position.tenure == tenure => Ok(appended.counts),
            Ok(_) => {
                let message =
                    format!("the primary of shard {shard} changed during the write; retry the write");
                Err(Error::new(ErrorKind::NotServing, message))
            }
            Err(_) => {
                let message =
                    format!("timeout waiting for all in-sync replicas of shard {shard} to store the write");
                Err(Error::new(ErrorKind::Timeout, message))
            }
        }
    }
}

/// Waits until every part of a request is acknowledged, fails or times out.
pub(super) async fn wait_for_acks(
    parts: Vec<AppendOutcome>,
    deadline: Instant,
) -> Vec<Result<WriteCounts, Error>> {
    let mut results = Vec::with_capacity(parts.len());
    for part in parts {
        results.push(part.wait_for_ack(deadline).await);
    }
    results
}
