//! The call that finalizes an upgrade.

use std::sync::Arc;
use std::time::Duration;

use tricord_routing::check_cluster_level;
use tricord_wire::proto::metadata as pb;
use tricord_wire::{Error, ErrorKind, Metadata};

use super::ClusterHandle;

/// It includes an election, and the time for which a new leader waits for the heartbeats of all processes.
const FINALIZE_TIMEOUT: Duration = Duration::from_secs(30);

impl ClusterHandle {
    /// Finalizes the upgrade, after which the previous release cannot run the cluster. Returns false if it was finalized already.
    ///
    /// # Errors
    /// `Conflict` with the processes that are not upgraded or not running, or the last error if no leader responds in time.
    pub async fn finalize_upgrade(&self) -> Result<bool, Error> {
        // A leader that runs the previous release lacks the call, which would be retried until the timeout.
        let status = self.status(FINALIZE_TIMEOUT).await?;
        if status.upgrade.is_none() {
            let level = status.map.as_ref().map_or(0, |map| map.format_level);
            check_cluster_level(level).map_err(|message| Error::new(ErrorKind::Conflict, message))?;

            let leader = status.members.iter().find(|member| member.member == status.leader);
            let message = format!(
                "cannot finalize the upgrade: metadata member {} ({}) runs an older version; upgrade all processes first",
                status.leader,
                leader.map_or("", |member| member.rpc.as_str())
            );
            return Err(Error::new(ErrorKind::Conflict, message));
        }

        let rpc = |member: Arc<dyn Metadata>| async move {
            member.finalize_upgrade(pb::FinalizeUpgradeRequest {}).await
        };
        let response =
            self.members()?.call_with_attempt_timeout(FINALIZE_TIMEOUT, FINALIZE_TIMEOUT, rpc).await?;
        Ok(response.has_changed)
    }
}
