//! Appends trace sampling decisions to the WAL of shards for which this node is primary.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use tricord_model::{Seq, Tenant};
use tricord_storage as storage;
use tricord_storage::traces::{SamplingDecision, SamplingRange};
use tricord_wire::Error;

use super::{AppendOutcome, ShardWriter, WalWakeGuard, WriteJob};
use crate::replica::ReplicaHandle;

/// Timeout for earlier entries to be applied. Writes to the shard are blocked during this wait.
const APPLY_TIMEOUT: Duration = Duration::from_secs(1);

impl ShardWriter {
    /// Appends the sampling decision for a time range and waits until it is acknowledged. `evaluated_range`
    /// is the range, with the value that [`storage::Store::last_change_seq`] returned before the traces were
    /// evaluated.
    ///
    /// # Errors
    /// Returns the same errors as a write.
    pub(crate) async fn append_sampling(
        &self,
        handle: Arc<ReplicaHandle>,
        tenant: Tenant,
        evaluated_range: (SamplingRange, Seq),
        decision: SamplingDecision,
    ) -> Result<(), Error> {
        let job = self.admit(tenant, 0)?;
        let outcome = self.pool.run(move || job.append_sampling(&handle, evaluated_range, decision)).await;
        self.wait_for_ack(outcome, Instant::now() + self.write_timeout).await.map(drop)
    }
}

impl WriteJob {
    fn append_sampling(
        &self,
        handle: &Arc<ReplicaHandle>,
        evaluated_range: (SamplingRange, Seq),
        decision: SamplingDecision,
    ) -> AppendOutcome {
        let store = &self.replicas.store;
        let _wake = WalWakeGuard(store);
        let validate = || {
            // Wait until all earlier entries are applied. No other entry can be appended between this wait
            // and the append of the decision, because `append_lock` is held.
            match store.wait_applied(
                handle.id,
                handle.inspect_machine(|machine| machine.last_position().seq),
                APPLY_TIMEOUT,
            ) {
                true => store.validate_sampling(handle.id, &self.tenant, evaluated_range, decision),
                false => Err(storage::Error::Cancelled),
            }
        };
        let start = || {
            self.replicas.check_sampling_supported(handle)?;
            let epoch = handle.inspect_machine(|machine| machine.view().epoch);
            self.append(handle, epoch, validate)
        };
        start().unwrap_or_else(AppendOutcome::Failed)
    }
}
