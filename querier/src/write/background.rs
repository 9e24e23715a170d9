//! Appends the entries that a primary's background tasks create: trace sampling decisions, expiry entries, tenant
//! deletions, and the freezes and records of the cold tier. Their validation depends on all earlier entries of the shard.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use tricord_model::time_units::DAY_MS;
use tricord_model::{Seq, ShardId, Tenant};
use tricord_storage::traces::{SamplingDecision, SamplingRange};
use tricord_storage::{self as storage, ExpiryDecision, ExpiryTarget, Store, ValidatedBatch};
use tricord_wire::{Error, ErrorKind};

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
        let job = self.admit(tenant.clone(), 0)?;
        let shard = handle.id;
        let validate =
            move |store: &Store| store.validate_sampling(shard, &tenant, evaluated_range, decision);
        self.append_background_entry(job, handle, validate).await
    }

    /// Appends the freeze or record that `validate` returns, and waits until it is acknowledged.
    ///
    /// # Errors
    /// Returns the same errors as a write.
    pub(crate) async fn append_tiering_entry(
        &self,
        handle: &Arc<ReplicaHandle>,
        validate: impl FnOnce(&Store) -> Result<ValidatedBatch, storage::Error> + Send + 'static,
    ) -> Result<(), Error> {
        self.append_background_entry(self.admit(Tenant::self_monitoring(), 0)?, Arc::clone(handle), validate)
            .await
    }

    /// Appends an expiry entry that follows `previous`, and waits until it is acknowledged.
    ///
    /// # Errors
    /// Returns the same errors as a write.
    pub(crate) async fn append_expiry(
        &self,
        handle: Arc<ReplicaHandle>,
        previous: Option<Arc<ExpiryDecision>>,
        decision: ExpiryDecision,
    ) -> Result<(), Error> {
        let job = self.admit(Tenant::self_monitoring(), 0)?;
        let shard = handle.id;
        let validate = move |store: &Store| store.validate_expiry(shard, previous.as_deref(), &decision);
        self.append_background_entry(job, handle, validate).await
    }

    /// Appends the entry that deletes a tenant's data, and waits until it is acknowledged.
    ///
    /// # Errors
    /// Returns the same errors as a write.
    pub(crate) async fn append_tenant_deletion(
        &self,
        handle: Arc<ReplicaHandle>,
        tenant: Tenant,
    ) -> Result<(), Error> {
        let job = self.admit(Tenant::self_monitoring(), 0)?;
        let replicas = Arc::clone(&self.replicas);
        let shard = handle.id;

        let validate = move |store: &Store| {
            // The name may have been released while this process was paused.
            if replicas.check_not_deleted(&tenant).is_ok() {
                return Err(storage::Error::Cancelled);
            }
            store.validate_tenant_deletion(shard, &tenant)
        };
        self.append_background_entry(job, handle, validate).await
    }

    async fn append_background_entry(
        &self,
        job: WriteJob,
        handle: Arc<ReplicaHandle>,
        validate: impl FnOnce(&Store) -> Result<ValidatedBatch, storage::Error> + Send + 'static,
    ) -> Result<(), Error> {
        let outcome = self.pool.run(move || job.append_after_applied(&handle, validate)).await;
        outcome.wait_for_ack(Instant::now() + self.write_timeout).await.map(drop)
    }
}

/// Rejects an automatic delete of the data before `end_ms` if the clock of this node or of the sender has jumped
/// ahead.
pub(super) fn check_clock(store: &Store, shard: ShardId, end_ms: i64) -> Result<(), Error> {
    let Some(decision) = store.last_expiry(shard) else { return Ok(()) };
    if end_ms > max_delete_end_ms(&decision) {
        return Err(Error::new(ErrorKind::Invalid, "expiry is postponed because a clock has jumped ahead"));
    }
    Ok(())
}

/// Returns the time up to which agent dictionaries may be deleted. A pending clock step must not prevent all
/// deletes, because a server that stops every night always has one.
fn max_delete_end_ms(decision: &ExpiryDecision) -> i64 {
    /// Half of a dictionary's TTL. A dictionary that is in use is renewed daily.
    const MIN_AGE_MS: i64 = 15 * DAY_MS;

    let clock_ms = decision.before_ms(&ExpiryTarget::Clock);
    let has_pending_step = decision.waited_ms(&ExpiryTarget::Clock).is_some();
    if has_pending_step { clock_ms.saturating_sub(MIN_AGE_MS) } else { clock_ms }
}

impl WriteJob {
    fn append_after_applied(
        &self,
        handle: &Arc<ReplicaHandle>,
        validate: impl FnOnce(&Store) -> Result<ValidatedBatch, storage::Error>,
    ) -> AppendOutcome {
        let store = &self.replicas.store;
        let _wake = WalWakeGuard(store);
        let validate = || {
            // Wait until all earlier entries are applied. No other entry can be appended between this wait
            // and the append, because `append_lock` is held.
            let last_seq = handle.inspect_machine(|machine| machine.last_position().seq);
            if store.wait_applied(handle.id, last_seq, APPLY_TIMEOUT) {
                validate(store)
            } else {
                Err(storage::Error::Cancelled)
            }
        };
        let epoch = handle.inspect_machine(|machine| machine.view().epoch);
        self.append(handle, epoch, validate).unwrap_or_else(AppendOutcome::Failed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dictionaries_expire_after_a_downtime_but_not_after_a_large_clock_jump() {
        let ages = storage::ExpiryAges::from([(ExpiryTarget::Clock, 0)]);
        for (step_days, expected) in [(4, true), (29, false)] {
            let now_ms = step_days * DAY_MS;
            let decision = ExpiryDecision::new(&ages, 0).advance(&ages, now_ms, 0, DAY_MS);
            assert_eq!(now_ms - 30 * DAY_MS <= max_delete_end_ms(&decision), expected, "{step_days}");
        }
    }
}
