//! Validates and commits the changes of `tricord cluster set`.
//!
//! Lowering `min_insync` needs a delay. A primary whose proposal to remove unreachable followers is rejected
//! serves queries without a lease for a few seconds, because the in-sync set cannot shrink and no write can
//! be acknowledged without it. The leader therefore withholds such rejections, waits for the earlier ones to
//! expire, and only then commits the lower value.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tricord_cluster_status::format_count;
use tricord_wire::proto::metadata as pb;
use tricord_wire::{Error, ErrorKind};

use super::MetadataMember;
use crate::config::validate_replication;
use crate::raft::RaftGroup;
use crate::state::{ClusterState, MetadataCommand};

/// Time for which a primary relies on a rejection: the shard protocol's `confirm_ms`, plus 25% for clock drift.
const CONFIRMATION_TTL: Duration = Duration::from_millis(6_250);

impl MetadataMember {
    /// Commits the requested values. Repeating a request changes nothing.
    pub(super) async fn change_replication(
        &self,
        request: pb::SetReplicationRequest,
    ) -> Result<pb::SetReplicationResponse, Error> {
        let _guard = self.membership_lock.lock().await;
        let group = self.require_leader()?;
        group.ensure_linearizable().await?;

        let state = self.state();
        let target = resolve_request(&state, request)?;
        let pb::SetReplicationResponse { replicas, min_insync } = target;
        let command = MetadataCommand::SetReplication { replicas, min_insync };

        if min_insync < state.min_insync {
            self.is_lowering_min_insync.store(true, Ordering::SeqCst);
            let result = write_after_confirmations_expire(&group, command).await;
            self.is_lowering_min_insync.store(false, Ordering::SeqCst);
            result?;
        } else {
            group.write(command).await?;
        }

        tracing::info!(replicas, min_insync, "replication settings changed");
        self.wake.notify_one();
        Ok(target)
    }

    /// Fails while a rejected proposal must not confirm the primary's epoch.
    pub(super) fn check_may_confirm_epoch(&self) -> Result<(), Error> {
        if self.is_lowering_min_insync.load(Ordering::SeqCst) {
            return Err(Error::new(ErrorKind::Unavailable, "min_insync is being lowered; retry shortly"));
        }
        Ok(())
    }
}

async fn write_after_confirmations_expire(group: &RaftGroup, command: MetadataCommand) -> Result<(), Error> {
    let term = group.leader_status().term;
    tokio::time::sleep(CONFIRMATION_TTL).await;

    // Another leader may have rejected proposals in the meantime.
    if group.leader_status().term != term {
        return Err(Error::new(ErrorKind::Unavailable, "the metadata leader has changed; retry"));
    }
    group.write(command).await.map(drop)
}

/// Fills in the values that `request` omits, and validates the result.
fn resolve_request(
    state: &ClusterState,
    request: pb::SetReplicationRequest,
) -> Result<pb::SetReplicationResponse, Error> {
    let requested_before = state.pending_min_insync.unwrap_or(state.min_insync);
    let replicas = request.replicas.unwrap_or(state.replicas);
    let min_insync = request.min_insync.unwrap_or(requested_before);
    validate_replication(replicas, min_insync)?;

    let node_count = state.data_nodes().filter(|node| node.alive && !node.draining).count();
    let is_raised = replicas > state.replicas || min_insync > requested_before;
    if is_raised && node_count < replicas as usize {
        let message = format!(
            "{replicas} replicas need {replicas} live data nodes that are not draining, but the cluster has \
             {}; start more data nodes first",
            format_count(node_count, "such node")
        );
        return Err(Error::new(ErrorKind::Conflict, message));
    }

    let is_lowered = replicas < state.replicas || min_insync < state.min_insync;
    if is_lowered && !request.allow_fewer_copies {
        let message = format!(
            "changing replicas from {} to {replicas} and min_insync from {} to {min_insync} keeps fewer \
             copies of the data and lowers durability; pass --allow-fewer-copies to confirm",
            state.replicas, state.min_insync
        );
        return Err(Error::new(ErrorKind::Conflict, message));
    }

    Ok(pb::SetReplicationResponse { replicas, min_insync })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::placement::tests::cluster;

    #[test]
    fn validates_requests() {
        let state = cluster(4, 3, 2, &[""; 4]);
        for (replicas, min_insync, allow_fewer_copies, expected) in [
            (Some(4), None, false, "replicas: 4, min_insync: 2"),
            (None, Some(3), false, "replicas: 3, min_insync: 3"),
            (Some(1), Some(1), true, "replicas: 1, min_insync: 1"),
            (Some(0), None, true, "invalid replica count 0"),
            (None, Some(4), true, "invalid min_insync 4"),
            (Some(1), None, true, "invalid min_insync 2"),
            (Some(5), None, true, "start more data nodes"),
            (Some(2), None, false, "--allow-fewer-copies"),
            (None, Some(1), false, "--allow-fewer-copies"),
        ] {
            let request = pb::SetReplicationRequest { replicas, min_insync, allow_fewer_copies };
            let result = format!("{:?}", resolve_request(&state, request));
            assert!(result.contains(expected), "{request:?}: {result}");
        }
    }
}
