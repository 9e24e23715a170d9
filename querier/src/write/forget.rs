//! Evicts idle series when there are no writes to carry the evictions.
//!
//! This happens if a shard receives no writes, or if writes are rejected because memory is exhausted. Without
//! this task, a burst of new series could block all writes indefinitely.

use std::sync::Arc;
use std::time::Duration;

use tricord_model::Tenant;
use tricord_runtime::{Shutdown, now_ms};

use super::{Request, Started, WakeLog, Writer};
use crate::replica::ReplicaHandle;

/// Interval between checks for idle series. The store identifies new ones every few seconds.
const EVERY: Duration = Duration::from_secs(2);
/// Maximum number of eviction entries per shard in one pass. Each entry evicts about a thousand series.
const MOST_TOGETHER: usize = 64;

impl Writer {
    /// Evicts idle series from the shards for which this node is primary, until shutdown.
    pub(crate) async fn keep_forgetting(&self, shutdown: Shutdown) {
        loop {
            tokio::select! {
                () = shutdown.cancelled() => return,
                () = tokio::time::sleep(EVERY) => {}
            }
            if !self.replicas.store.is_replayed() {
                continue;
            }
            // Skip this pass at the concurrency limit, because the writes in flight carry evictions
            // themselves.
            let Ok(job) = self.admit(Tenant::own(), 0) else { continue };
            self.pool.run(move || job.forget_idle()).await;
        }
    }
}

impl Request {
    fn forget_idle(&self) {
        let _wake = WakeLog(&self.replicas.store);
        for handle in self.replicas.all() {
            self.forget_idle_of(&handle);
        }
    }

    fn forget_idle_of(&self, handle: &Arc<ReplicaHandle>) {
        let epoch = handle.peek(|machine| machine.view().epoch);
        for _ in 0..MOST_TOGETHER {
            let validate = || self.replicas.store.validate_idle(handle.id, now_ms());
            // Stop if nothing is left to evict, or if another replica is the primary.
            if !matches!(self.append(handle, epoch, validate), Ok(Started::Appended(_))) {
                return;
            }
        }
    }
}
