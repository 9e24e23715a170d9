//! Proposes shard configuration changes to the metadata service.

use std::sync::Arc;
use std::time::Duration;

use tricord_metadata_client::Proposal;
use tricord_model::NodeId;
use tricord_replication::{ProposalOutcome, View};
use tricord_routing::ShardConfig;

use super::{ReplicaHandle, Replicas};

/// Timeout for one proposal. The state machine retries automatically.
const LIMIT: Duration = Duration::from_secs(2);

impl Replicas {
    /// Sends the state machine's proposal and reports the outcome back to it.
    pub(super) async fn propose(self: Arc<Self>, handle: Arc<ReplicaHandle>, proposed: View) {
        let _proposal = handle.proposal.lock().await;
        let expected = proposed.epoch;
        let config = ShardConfig {
            shard: handle.id,
            epoch: proposed.epoch,
            primary: proposed.primary,
            in_sync: proposed.in_sync,
            joining: proposed.joining,
        };
        let answer = self.cluster.propose(self.node, expected, &config, LIMIT).await;
        let outcome = match answer {
            Ok(answer) => {
                self.metrics.proposals(if answer.accepted { "accepted" } else { "refused" });
                report(&config, &answer);
                let newer = answer.config.epoch > expected;
                if newer {
                    let min_insync = self.cluster.map().min_insync as usize;
                    self.adopt_shard(&answer.config, min_insync).await;
                }
                match (answer.accepted, newer) {
                    (true, _) => ProposalOutcome::Accepted,
                    (false, false) => ProposalOutcome::Refused,
                    // Applying the newer configuration normally cancels the proposal. If it is still pending,
                    // the configuration could not be stored.
                    (false, true) => ProposalOutcome::Unknown,
                }
            }
            Err(error) => {
                self.metrics.proposals("failed");
                if let Some(others) = self.told_unanswered.should_log() {
                    tracing::warn!(shard = handle.id.0, %error, others, "metadata did not answer proposals");
                }
                ProposalOutcome::Unknown
            }
        };
        self.machine(&handle, |machine, now_ms| machine.proposed(now_ms, outcome));
    }
}

/// Logs at debug level, because the metadata service already reports configuration changes, and a rejection
/// repeats on every attempt while too few replicas are alive.
fn report(proposed: &ShardConfig, answer: &Proposal) {
    let ids = |nodes: &[NodeId]| nodes.iter().map(NodeId::to_string).collect::<Vec<_>>().join(",");
    let (shard, epoch) = (proposed.shard.0, proposed.epoch.0);
    let (in_sync, joining) = (ids(&proposed.in_sync), ids(&proposed.joining));
    if answer.accepted {
        tracing::debug!(shard, epoch, in_sync, joining, "metadata took the shard's new configuration");
    } else {
        let why = &answer.message;
        tracing::debug!(shard, epoch, in_sync, joining, %why, "metadata refused a configuration");
    }
}
