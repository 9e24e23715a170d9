//! RPC handlers for reading and changing the records of a tenant.

use tricord_metadata_client::RECORDS_FORMAT_LEVEL;
use tricord_model::Tenant;
use tricord_runtime::now_ms;
use tricord_wire::Error;
use tricord_wire::proto::metadata as pb;

use super::MetadataMember;
use crate::state::{CommandReply, MetadataCommand, RecordCommit};

/// A tenant's first revision is the time multiplied by this rate, which no Raft group can sustain. The
/// revisions of a new group therefore exceed those of the group that it replaces.
const REVISIONS_PER_MS: u64 = 1_000;

impl MetadataMember {
    pub(super) async fn fetch_records(
        &self,
        request: &pb::ReadRecordsRequest,
    ) -> Result<pb::RecordChanges, Error> {
        let group = self.require_leader()?;
        self.check_cluster(&request.cluster_id)?;
        let tenant = &request.tenant;
        let since = request.since_revision;
        // A new or deposed leader can be behind the caller, and must not replace the caller's copy with an
        // older one.
        if request.is_linearizable || since > self.state().records.revision(tenant) {
            group.ensure_linearizable().await?;
        }
        Ok(self.state().records.changes_since(tenant, since, None))
    }

    pub(super) async fn update_records(
        &self,
        request: pb::CommitRecordsRequest,
    ) -> Result<pb::CommitRecordsResponse, Error> {
        let group = self.require_leader()?;
        self.check_cluster(&request.cluster_id)?;
        self.require_level(&group, RECORDS_FORMAT_LEVEL)?;

        let pb::CommitRecordsRequest { tenant, base_revision, commit_id, changes, .. } = request;
        Tenant::new(&tenant)?;
        let changes = changes.into_iter().map(|change| (change.key.into(), change.value.map(Into::into)));
        let commit = RecordCommit {
            tenant: tenant.as_str().into(),
            base_revision,
            commit_id,
            first_revision: now_ms().max(1) as u64 * REVISIONS_PER_MS,
            changes: changes.collect(),
        };
        self.state().records.check_limits(&commit)?;

        let CommandReply::Committed(is_committed) =
            group.write(MetadataCommand::CommitRecords(commit)).await?
        else {
            return Err(Error::internal("unexpected reply to a commit of records"));
        };

        let changes = self.state().records.changes_since(&tenant, base_revision, Some(commit_id));
        Ok(pb::CommitRecordsResponse { is_committed, changes: Some(changes) })
    }

    pub(super) async fn fetch_record_tenants(&self, cluster_id: &str) -> Result<Vec<String>, Error> {
        let group = self.require_leader()?;
        self.check_cluster(cluster_id)?;
        group.ensure_linearizable().await?;
        Ok(self.state().records.tenant_names().map(str::to_owned).collect())
    }
}
