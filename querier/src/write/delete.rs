//! Appends deletes, trace erasures and trace pins.

use std::sync::Arc;

use tokio::time::Instant;
use tricord_model::codec::Reader;
use tricord_model::{DeletionSpec, Epoch, ShardId, Tenant};
use tricord_storage::{self as storage, WriteCounts};
use tricord_wire::proto::datanode as pb;
use tricord_wire::{Error, ErrorKind};

use super::outcome::{AppendOutcome, wait_for_acks};
use super::{ShardWriter, WriteJob, background};

impl ShardWriter {
    /// Applies a deletion to each shard in the request. Each shard succeeds or fails independently.
    pub(crate) async fn delete(&self, request: pb::DeleteRequest) -> Result<pb::WriteResponse, Error> {
        let started = Instant::now();
        self.replicas.check_recipient(&request.cluster_id, 0)?;
        let invalid = |error: &dyn std::fmt::Display| Error::new(ErrorKind::Invalid, error.to_string());
        let tenant = Tenant::from_internal_name(&request.tenant)?;
        if request.deletion.len() > DeletionSpec::MAX_BYTES {
            return Err(invalid(&format!("deletion exceeds the limit of {} bytes", DeletionSpec::MAX_BYTES)));
        }
        let deletion = DeletionSpec::decode(&mut Reader::new(&request.deletion));
        let deletion =
            deletion.map_err(|error| invalid(&format_args!("cannot decode the deletion: {error}")))?;
        let shards: Vec<u32> = request.shards.iter().map(|target| target.shard).collect();
        let job = self.admit(tenant, request.deletion.len() as u64)?;
        let validate =
            move || request.shards.into_iter().map(|target| job.start_delete(target, &deletion)).collect();

        let deadline = started + self.effective_timeout(request.timeout_ms);
        let parts = self.append_on_pool(false, validate).await;
        Ok(self.build_response(shards, wait_for_acks(parts, deadline).await))
    }
}

impl WriteJob {
    /// Validates and appends a delete for one shard. Appends nothing if the shard has no matching data.
    fn start_delete(&self, target: pb::ShardEpoch, deletion: &DeletionSpec) -> AppendOutcome {
        let shard = ShardId(target.shard);
        let epoch = Epoch(target.epoch);
        let start = || {
            let handle = self.writable_replica(shard, epoch)?;
            let store = &self.replicas.store;
            if tricord_wire::agent_dictionary::is_archive(self.tenant.as_str()) {
                background::check_clock(store, shard, deletion.end_ms)?;
            }

            // A pin needs no matching data. Obsolete files may still have the spans of an expired or
            // sampled trace, which archives never have.
            if deletion.pin_query.is_some() || (deletion.is_erasure() && !self.tenant.is_archive()) {
                return self.append(&handle, epoch, || store.validate_delete(shard, &self.tenant, deletion));
            }

            // A write thread must not wait for cold storage, so uncached cold data counts as matching.
            let reader = store.reader(&[shard], &self.tenant, i64::MIN).with_cold_reads(Some(Arc::default()));
            let has_matching_series = deletion.is_whole_archive()
                || match reader.has_matching_data(deletion) {
                    Err(storage::Error::ColdReadDeferred) => true,
                    found => found?,
                };

            // Check again, because another primary may have accepted writes during the lookup.
            self.writable_replica(shard, epoch)?;
            if has_matching_series {
                self.append(&handle, epoch, || store.validate_delete(shard, &self.tenant, deletion))
            } else {
                // The data may have been removed by a delete that is still replicating.
                Ok(AppendOutcome::wait_for_last_entry(&handle, WriteCounts::default()))
            }
        };

        start().unwrap_or_else(AppendOutcome::Failed)
    }
}
