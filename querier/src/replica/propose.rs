//! Proposes shard configuration changes to the metadata service.

use std::sync::Arc;
use std::time::Duration;

use tricord_metadata_client::ProposalResponse;
use tricord_model::NodeId;
use tricord_replication::{ProposalOutcome, ReplicaConfig};
use tricord_routing::ShardConfig;

use super::{ReplicaHandle, ReplicaManager};

/// Timeout for one proposal. The state machine retries automatically.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(2);

impl ReplicaManager {
    /// Sends the state machine's proposal and reports the outcome back to it.
    pub(super) async fn propose(self: Arc<Self>, handle: Arc<ReplicaHandle>, proposed: ReplicaConfig) {
        let _proposal_guard = handle.proposal_lock.lock().await;
        let expected_epoch = proposed.epoch;
        let config = ShardConfig {
            shard: handle.id,
            epoch: proposed.epoch,
            primary: proposed.primary,
            in_sync: proposed.in_sync,
            joining: proposed.joining,
        };
        let response = self.cluster.propose(self.node, expected_epoch, &config, PROPOSE_TIMEOUT).await;

        let outcome = match response {
            Ok(response) => {
                self.metrics.record_proposal(if response.accepted { "accepted" } else { "refused" });
                log_outcome(&config, &response);
                let is_newer = response.config.epoch > expected_epoch;
                if is_newer {
                    let min_insync = self.cluster.map().min_insync as usize;
                    self.apply_shard_config(&response.config, min_insync).await;
                }

                match (response.accepted, is_newer) {
                    (true, _) => ProposalOutcome::Accepted,
                    (false, false) => ProposalOutcome::Rejected,
                    // Applying the newer configuration normally cancels the proposal. If it is still pending,
                    // the configuration could not be stored.
                    (false, true) => ProposalOutcome::Unknown,
                }
            }
            Err(error) => {
                self.metrics.record_proposal("failed");
                if let Some(suppressed) = self.proposal_log_limiter.should_log() {
                    tracing::warn!(shard = handle.id.0, %error, suppressed, "proposal to the metadata service failed");
                }
                ProposalOutcome::Unknown
            }
        };

        self.with_machine(&handle, |machine, now_ms| machine.on_proposal_outcome(now_ms, outcome));
    }
}

/// Logs at debug level, because the metadata service already reports configuration changes, and a rejection
/// repeats on every attempt while too few replicas are alive.
fn log_outcome(proposed: &ShardConfig, response: &ProposalResponse) {
    let ids = |nodes: &[NodeId]| nodes.iter().map(NodeId::to_string).collect::<Vec<_>>().join(",");
    let shard = proposed.shard.0;
    let epoch = proposed.epoch.0;
    let in_sync = ids(&proposed.in_sync);
    let joining = ids(&proposed.joining);
    if response.accepted {
        tracing::debug!(shard, epoch, in_sync, joining, "metadata service accepted the shard configuration");
    } else {
        let reason = &response.message;
        tracing::debug!(shard, epoch, in_sync, joining, %reason, "metadata service rejected the shard configuration");
    }
}
