//! Appends the writes of a restore with another shard count. They are the only writes that a data node accepts while
//! the cluster is in the restoring state.

use bytes::Bytes;
use tricord_model::{BatchView, Epoch, ShardId};
use tricord_runtime::now_ms;
use tricord_wire::proto::datanode as pb;
use tricord_wire::{Error, ErrorKind};

use super::{AppendOutcome, WriteJob, memory_limit_error};

impl WriteJob {
    /// Checks that the cluster is in the restoring state if the job belongs to a restore, and only then.
    pub(super) fn check_restore_state(&self) -> Result<(), Error> {
        match self.restore {
            pb::RestoreKind::None => self.replicas.check_not_restoring(),
            _ if self.replicas.cluster.is_restoring() => Ok(()),
            _ => Err(Error::new(ErrorKind::Unavailable, "the cluster is not being restored")),
        }
    }

    /// Validates one shard's part of a restored write and appends it.
    pub(super) fn start_restored_write(
        &self,
        shard: ShardId,
        epoch: Epoch,
        body: &Bytes,
    ) -> Result<AppendOutcome, Error> {
        let handle = self.writable_replica(shard, epoch)?;
        let store = &self.replicas.store;
        if self.restore == pb::RestoreKind::Entry {
            return self.append(&handle, epoch, || store.validate_restored_entry(shard, body.clone()));
        }

        let batch = BatchView::read(body)
            .map_err(|error| Error::new(ErrorKind::Invalid, format!("cannot decode the batch: {error}")))?;
        // A restore must not lose samples, so it waits until idle series are evicted.
        if !batch.series.is_empty() && self.is_series_memory_full(shard) {
            return Err(memory_limit_error());
        }

        let is_uncounted = self.restore == pb::RestoreKind::UncountedSpans;
        self.append(&handle, epoch, || {
            store.validate_restored(shard, &self.tenant, batch, is_uncounted, now_ms())
        })
    }
}
