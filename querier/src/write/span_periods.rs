//! Appends the entries that end span metrics periods, in shards for which this node is primary.

use std::sync::Arc;

use tokio::time::Instant;
use tricord_model::{Seq, Tenant};
use tricord_storage::traces::PeriodOptions;

use super::{AppendOutcome, ShardWriter, WalWakeGuard, WriteJob};
use crate::replica::ReplicaHandle;

/// The end of a shard's current period.
pub(crate) struct SpanPeriodEnd {
    pub(crate) handle: Arc<ReplicaHandle>,
    /// The end of the shard's last delivered period.
    pub(crate) delivered_seq: Seq,
    pub(crate) options: PeriodOptions,
}

impl ShardWriter {
    /// Ends the current period of each shard and waits for the acknowledgements. If an append fails, that
    /// shard's period continues.
    pub(crate) async fn end_span_periods(&self, shards: Vec<SpanPeriodEnd>) {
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
    fn end_span_periods(&self, shards: &[SpanPeriodEnd]) -> Vec<AppendOutcome> {
        let _wake = WalWakeGuard(&self.replicas.store);
        let end = |SpanPeriodEnd { handle, delivered_seq, options }: &SpanPeriodEnd| {
            let epoch = handle.inspect_machine(|machine| machine.view().epoch);
            let store = &self.replicas.store;
            let validate = || Ok(store.span_period_end_entry(*delivered_seq, epoch, options.clone()));
            self.append(handle, epoch, validate).unwrap_or_else(AppendOutcome::Failed)
        };
        shards.iter().map(end).collect()
    }
}
