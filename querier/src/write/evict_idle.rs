//! Evicts idle series when there are no writes. Normally, evictions are appended to the WAL as part of a
//! write.
//!
//! A shard may receive no writes, or only new series that are rejected because memory is low. Without this task, a
//! burst of new series could keep that memory indefinitely.

use std::sync::Arc;
use std::time::Duration;

use tricord_model::Tenant;
use tricord_runtime::{Shutdown, now_ms, sleep_aligned};
use tricord_wire::proto::datanode as pb;

use super::{AppendOutcome, ShardWriter, WalWakeGuard, WriteJob};
use crate::replica::ReplicaHandle;

/// Interval between checks for idle series. The store identifies new ones every few seconds.
const EVICTION_INTERVAL: Duration = Duration::from_secs(2);
/// Maximum number of eviction entries per shard in one pass. Each entry evicts about a thousand series.
const MAX_ENTRIES_PER_PASS: usize = 64;

impl ShardWriter {
    /// Evicts idle series from the shards for which this node is primary, until shutdown.
    pub(crate) async fn run_idle_eviction(&self, shutdown: Shutdown) {
        loop {
            tokio::select! {
                () = shutdown.cancelled() => return,
                () = sleep_aligned(EVICTION_INTERVAL) => {}
            }
            if !self.replicas.store.is_replayed() {
                continue;
            }
            // Skip this pass if admission fails. At the concurrency limit, the writes in flight already
            // include evictions.
            let Ok(mut job) = self.admit(Tenant::self_monitoring(), 0) else { continue };

            // A restore with another shard count replaces no shard, and needs memory for its series.
            let map = self.replicas.cluster.map();
            if map.restore.backup.is_some() && map.restore.epochs.is_empty() {
                job.restore = pb::RestoreKind::Records;
            }
            self.pool.run(move || job.evict_idle()).await;
        }
    }
}

impl WriteJob {
    fn evict_idle(&self) {
        let _wake = WalWakeGuard(&self.replicas.store);
        for handle in self.replicas.handles() {
            // A restore may be about to replace a shard without client data.
            if self.restore == pb::RestoreKind::None || self.replicas.store.has_client_data(handle.id) {
                self.evict_idle_in_shard(&handle);
            }
        }
    }

    fn evict_idle_in_shard(&self, handle: &Arc<ReplicaHandle>) {
        let epoch = handle.inspect_machine(|machine| machine.view().epoch);
        for _ in 0..MAX_ENTRIES_PER_PASS {
            let validate = || self.replicas.store.validate_eviction(handle.id, now_ms());
            // Stop if nothing is left to evict, or if another replica is the primary.
            if !matches!(self.append(handle, epoch, validate), Ok(AppendOutcome::Appended(_))) {
                return;
            }
        }
    }
}
