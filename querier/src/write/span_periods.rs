//! Appends the entries that end span metrics periods, in shards for which this node is primary.

use std::sync::Arc;

use tokio::time::Instant;
use tricord_model::{Seq, Tenant};

use super::{Request, Started, WakeLog, Writer};
use crate::replica::ReplicaHandle;

impl Writer {
    /// Ends the current period of each shard and waits for the acknowledgements. Each shard comes with the
    /// end of its last delivered period. If an append fails, that shard's period continues.
    pub(crate) async fn end_span_periods(&self, shards: Vec<(Arc<ReplicaHandle>, Seq)>) {
        if shards.is_empty() {
            return;
        }
        let Ok(job) = self.admit(Tenant::own(), 0) else { return };
        let started = self.pool.run(move || job.end_span_periods(&shards)).await;
        let deadline = Instant::now() + self.limit;
        for part in started {
            if let Err(error) = self.finish(part, deadline).await {
                tracing::debug!(%error, "a period of counting spans goes on");
            }
        }
    }
}

impl Request {
    fn end_span_periods(&self, shards: &[(Arc<ReplicaHandle>, Seq)]) -> Vec<Started> {
        let _wake = WakeLog(&self.replicas.store);
        let end = |(handle, sent): &(Arc<ReplicaHandle>, Seq)| {
            let epoch = handle.peek(|machine| machine.view().epoch);
            let validate = || Ok(self.replicas.store.span_period_end(*sent));
            self.append(handle, epoch, validate).unwrap_or_else(Started::Failed)
        };
        shards.iter().map(end).collect()
    }
}
