//! Appends trace sampling decisions to the WAL of shards for which this node is primary.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use tricord_model::{Seq, Tenant};
use tricord_storage as storage;
use tricord_storage::traces::{Sampled, SampledTime};
use tricord_wire::Error;

use super::{Request, Started, WakeLog, Writer};
use crate::replica::ReplicaHandle;

/// Timeout for earlier entries to be applied. Writes to the shard are blocked during this wait.
const APPLIED: Duration = Duration::from_secs(1);

impl Writer {
    /// Appends the sampling decision for a time range and waits until it is acknowledged. `time` includes the
    /// result of [`storage::Store::written_through`] from before the traces were evaluated.
    ///
    /// # Errors
    /// Returns the same errors as a write.
    pub(crate) async fn sample(
        &self,
        handle: Arc<ReplicaHandle>,
        tenant: Tenant,
        time: (SampledTime, Seq),
        sampled: Sampled,
    ) -> Result<(), Error> {
        let job = self.admit(tenant, 0)?;
        let started = self.pool.run(move || job.sample(&handle, time, sampled)).await;
        self.finish(started, Instant::now() + self.limit).await.map(drop)
    }
}

impl Request {
    fn sample(&self, handle: &Arc<ReplicaHandle>, time: (SampledTime, Seq), sampled: Sampled) -> Started {
        let store = &self.replicas.store;
        let _wake = WakeLog(store);
        let validate = || {
            // No other entry can be appended in between, because `append_lock` is held.
            match store.wait_applied(handle.id, handle.peek(|machine| machine.last().seq), APPLIED) {
                true => store.validate_sampling(handle.id, &self.tenant, time, sampled),
                false => Err(storage::Error::Cancelled),
            }
        };
        let start = || {
            self.replicas.takes_samples(handle)?;
            let epoch = handle.peek(|machine| machine.view().epoch);
            self.append(handle, epoch, validate)
        };
        start().unwrap_or_else(Started::Failed)
    }
}
