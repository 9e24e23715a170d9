//! Validates each shard's part of an admitted request, and appends it to the WAL.

use std::sync::Arc;

use tokio::runtime::Handle;
use tokio::sync::OwnedSemaphorePermit;
use tricord_model::{BatchView, Epoch, Seq, ShardId, Tenant};
use tricord_replication::ShardStateMachine;
use tricord_runtime::{MemoryReservation, fair_scheduler, now_ms};
use tricord_storage::{self as storage, SeriesLimits, SeriesQuota, Store, ValidatedBatch, WalEntry};
use tricord_wire::proto::datanode as pb;
use tricord_wire::{Error, ErrorKind};

use super::outcome::{AppendOutcome, PendingAppend};
use super::rejection_error;
use crate::replica::{ReplicaHandle, ReplicaManager, shard_not_hosted};

/// Wakes the WAL writer on drop, so that queued entries are written even if validation fails or panics.
pub(super) struct WalWakeGuard<'a>(pub(super) &'a Store);

impl Drop for WalWakeGuard<'_> {
    fn drop(&mut self) {
        self.0.wake_wal();
    }
}

/// An admitted request: the state that its per-shard appends share on a blocking thread.
pub(super) struct WriteJob {
    pub(super) replicas: Arc<ReplicaManager>,
    pub(super) tenant: Tenant,
    pub(super) restore: pb::RestoreKind,
    /// The concurrency permit and memory reservation. They are held until all entries of the request are
    /// durable.
    pub(super) admission: Arc<(OwnedSemaphorePermit, MemoryReservation)>,
    pub(super) runtime: Handle,
}

impl WriteJob {
    /// Returns whether the write is delayed or rejected when memory is low. Internal writes are exempt, except
    /// for archives, which can receive large copies.
    pub(super) fn is_throttled(&self, is_internal: bool) -> bool {
        !is_internal || self.tenant.is_archive()
    }

    /// Returns whether a replica of the shard has no memory for more series of the tenant.
    pub(super) fn is_series_memory_full(&self, shard: ShardId) -> bool {
        let has_replica =
            |node| self.replicas.cluster.map().shard(shard).is_some_and(|config| config.has_replica(node));
        self.replicas.series_guard.rejects(&self.tenant, has_replica)
    }

    /// Validates one shard's part and appends it.
    pub(super) fn start_write(&self, part: pb::ShardWrite, is_internal: bool) -> AppendOutcome {
        fair_scheduler::maybe_yield();
        self.try_start_write(part, is_internal).unwrap_or_else(AppendOutcome::Failed)
    }

    fn try_start_write(&self, part: pb::ShardWrite, is_internal: bool) -> Result<AppendOutcome, Error> {
        let shard = ShardId(part.shard);
        let epoch = Epoch(part.epoch);
        if self.restore != pb::RestoreKind::None {
            return self.start_restored_write(shard, epoch, &part.batch);
        }

        let handle = self.writable_replica(shard, epoch)?;
        let mut batch = BatchView::read(&part.batch)
            .map_err(|error| Error::new(ErrorKind::Invalid, format!("cannot decode the batch: {error}")))?;
        batch.origins = &part.origins;
        if let Some(range) = part.continuation {
            self.drop_continued(shard, &mut batch.series, range);
        }

        let store = &self.replicas.store;
        let limits = SeriesLimits {
            quota: part.series.map(|quota| SeriesQuota { allowed: quota.allowed, remaining: quota.left }),
            is_memory_full: self.is_series_memory_full(shard),
        };
        // Samples that are too old or too far in the future are detected with the wall clock.
        let validate =
            || store.validate_with_limits(shard, &self.tenant, batch, limits, is_internal, now_ms());
        self.append(&handle, epoch, validate)
    }

    /// Returns the shard's replica if it accepts writes in `epoch`.
    pub(super) fn writable_replica(&self, shard: ShardId, epoch: Epoch) -> Result<Arc<ReplicaHandle>, Error> {
        let handle = self.replicas.shard(shard).ok_or_else(|| shard_not_hosted(shard))?;
        self.check_writable(&handle, epoch)?;
        Ok(handle)
    }

    fn check_writable(&self, handle: &ReplicaHandle, epoch: Epoch) -> Result<(), Error> {
        self.check_restore_state()?;
        self.replicas.check_not_deleted(&self.tenant)?;
        let now_ms = self.replicas.now_ms();
        handle.inspect_machine(|machine: &ShardStateMachine| {
            machine.check_writable(now_ms, epoch).map_err(|reason| rejection_error(handle.id, reason))
        })
    }

    /// Validates an entry and appends it, both under the shard's `append_lock`.
    pub(super) fn append(
        &self,
        handle: &Arc<ReplicaHandle>,
        epoch: Epoch,
        validate: impl FnOnce() -> Result<ValidatedBatch, storage::Error>,
    ) -> Result<AppendOutcome, Error> {
        let replicas = &self.replicas;
        let append_guard = handle.append_lock.lock();
        // Check again, because the role may have changed while this thread waited. It cannot change while the
        // lock is held.
        self.check_writable(handle, epoch)?;

        let validated = validate()?;
        if validated.is_empty {
            return Ok(match validated.counts.duplicates {
                0 => AppendOutcome::Empty(validated.counts),
                _ => AppendOutcome::wait_for_last_entry(handle, validated.counts),
            });
        }

        let tenure = handle.acknowledged.borrow().tenure;
        let payload = validated.payload;
        let seq = replicas.with_state(handle, |state, now_ms| {
            let position = state.machine.append(now_ms);
            let entry = WalEntry { shard: handle.id, seq: position.seq, epoch: position.epoch, payload };
            state.tail.push(entry.clone());
            replicas.store.append_deferred(vec![entry], self.durability_callback(handle, position.seq));
            position.seq
        });
        drop(append_guard);

        Ok(AppendOutcome::Appended(PendingAppend {
            handle: Arc::clone(handle),
            seq,
            tenure,
            counts: validated.counts,
        }))
    }

    /// Returns a callback that notifies the state machine when an entry is durable, even if the caller has
    /// disconnected.
    fn durability_callback(
        &self,
        handle: &Arc<ReplicaHandle>,
        seq: Seq,
    ) -> Box<dyn FnOnce(Result<(), storage::Error>) + Send> {
        let replicas = self.replicas.clone();
        let handle = handle.clone();
        let admission = self.admission.clone();
        let runtime = self.runtime.clone();

        Box::new(move |durable| {
            let _admission = admission;
            match durable {
                Ok(()) => {
                    // The state machine's actions may spawn tasks.
                    let _runtime = runtime.enter();
                    replicas.with_machine(&handle, |machine, now_ms| machine.on_durable(now_ms, seq));
                    handle.durable_notify.notify_waiters();
                }
                // Do not touch the state machine here, because the appending thread may still hold its lock.
                Err(error) => {
                    tracing::error!(shard = handle.id.0, %error, "cannot append to the WAL");
                    replicas.request_tick();
                }
            }
        })
    }
}
