//! Appends the entries that end span metrics periods, in shards for which this node is primary.

use std::sync::Arc;

use tokio::time::Instant;
use tricord_model::{Seq, Tenant};

use super::{AppendOutcome, ShardWriter, WalWakeGuard, WriteJob};
use crate::replica::ReplicaHandle;

impl ShardWriter {
    /// Ends the current period of each shard and waits for the acknowledgements. Each shard comes with the
    /// end of its last delivered period. If an append fails, that shard's period continues.
    pub(crate) async fn end_span_periods(&self, shards: Vec<(Arc<ReplicaHandle>, Seq)>) {
        if shards.is_empty() {
            return;
        }
        let Ok(job) = self.admit(Tenant::self_monitoring(), 0) else { return };
        let outcomes = self.pool.run(move || job.end_span_periods(&shards)).await;
        let deadline = Instant::now() + self.write_timeout;
        for outcome in outcomes {
            if let Err(error) = outcome.wait_for_ack(deadline).await {
                tracing::debug!(%error, "cannot end the span metrics period; extending it");
            }
        }
    }
}

impl WriteJob {
    fn end_span_periods(&self, shards: &[(Arc<ReplicaHandle>, Seq)]) -> Vec<AppendOutcome> {
        let _wake = WalWakeGuard(&self.replicas.store);
        let end = |(handle, delivered_seq): &(Arc<ReplicaHandle>, Seq)| {
            let epoch = handle.inspect_machine(|machine| machine.view().epoch);
            let has_edge_scopes = self.replicas.supports_edge_scopes(handle);
            let validate =
                || Ok(self.replicas.store.span_period_end_entry(*delivered_seq, epoch, has_edge_scopes));
            self.append(handle, epoch, validate).unwrap_or_else(AppendOutcome::Failed)
        };
        shards.iter().map(end).collect()
    }
}
