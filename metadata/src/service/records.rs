//! RPC handlers for reading, changing and importing the collections of the configuration store.

use tricord_metadata_client::RuleKey;
use tricord_metadata_client::namespaces::{Namespace, PUSHED_GROUPS, RULE_GROUPS};
use tricord_model::Tenant;
use tricord_routing::{group_generation, not_finalized_message};
use tricord_runtime::now_ms;
use tricord_wire::proto::metadata as pb;
use tricord_wire::{Error, ErrorKind};

use super::MetadataMember;
use crate::finalization_timer::CHECKPOINT_COLLECTION;
use crate::state::{CommandReply, MetadataCommand, RecordCommit};

/// A collection's first revision is the time multiplied by this rate, which no Raft group can sustain. The
/// revisions of a new group therefore exceed those of the group that it replaces.
const REVISIONS_PER_MS: u64 = 1_000;

impl MetadataMember {
    /// Fails during a recovery. Otherwise, clients and mirrors would replace their copies with incomplete ones.
    pub(super) fn require_open_store(&self) -> Result<(), Error> {
        self.require_leader()?;
        if self.state().awaits_import {
            let message = "the configuration store is being recovered; if `tricord cluster recover` has stopped, \
                 run it again with this version of tricord";
            return Err(Error::new(ErrorKind::Unavailable, message));
        }
        Ok(())
    }

    /// Fails for a collection that the previous release mishandles, unless the upgrade is finalized.
    fn check_storable(&self, collection: &str) -> Result<(), Error> {
        if PUSHED_GROUPS.contains(collection) && !self.state().is_finalized() {
            return Err(Error::new(ErrorKind::Invalid, not_finalized_message(PUSHED_GROUPS.description)));
        }
        Ok(())
    }

    pub(super) async fn fetch_records(
        &self,
        request: &pb::ReadRecordsRequest,
    ) -> Result<pb::RecordChanges, Error> {
        let group = self.require_leader()?;
        self.check_cluster(&request.cluster_id)?;
        self.require_open_store()?;

        let collection = &request.collection;
        let since = request.since_revision;
        // A new or deposed leader can be behind the caller, and must not replace the caller's copy with an
        // older one.
        if request.is_linearizable || since > self.state().records.revision(collection) {
            group.ensure_linearizable().await?;
        }
        Ok(self.state().records.changes_since(collection, since, None))
    }

    pub(super) async fn update_records(
        &self,
        request: pb::CommitRecordsRequest,
    ) -> Result<pb::CommitRecordsResponse, Error> {
        let group = self.require_leader()?;
        self.check_cluster(&request.cluster_id)?;
        self.require_open_store()?;

        let pb::CommitRecordsRequest { collection, base_revision, commit_id, changes, .. } = request;
        let (namespace, tenant) = Namespace::parse_collection(&collection)?;
        if *namespace == RULE_GROUPS {
            return Err(Error::new(ErrorKind::Invalid, "rule groups cannot be committed; use SetRuleGroup"));
        }
        Tenant::new(tenant)?;
        self.check_storable(&collection)?;

        let commit = build_commit(&collection, base_revision, commit_id, changes);
        self.state().records.check_limits(&commit)?;

        let CommandReply::Committed(is_committed) =
            group.write(MetadataCommand::CommitRecords(commit)).await?
        else {
            return Err(Error::internal("unexpected reply to a commit of records"));
        };

        let changes = self.state().records.changes_since(&collection, base_revision, Some(commit_id));
        Ok(pb::CommitRecordsResponse { is_committed, changes: Some(changes) })
    }

    pub(super) async fn list_collections(
        &self,
        cluster_id: &str,
    ) -> Result<pb::ListRecordTenantsResponse, Error> {
        let group = self.require_leader()?;
        self.check_cluster(cluster_id)?;
        group.ensure_linearizable().await?;
        self.require_open_store()?;

        let state = self.state();
        let revisions = state.records.revisions().map(|(name, revision)| (name.to_owned(), revision));
        let revisions = revisions.chain([(RULE_GROUPS.prefix.to_owned(), state.rules.revision)]).collect();
        Ok(pb::ListRecordTenantsResponse { revisions, group_generation: group_generation(state.version) })
    }

    pub(super) async fn import_batch(&self, request: pb::ImportRecordsRequest) -> Result<(), Error> {
        let pb::ImportRecordsRequest { cluster_id, collection, mut records, ends_recovery } = request;
        let group = self.require_leader()?;
        self.check_cluster(&cluster_id)?;
        self.check_storable(&collection)?;

        if ends_recovery {
            return group.write(MetadataCommand::FinishRecovery).await.map(drop);
        }

        // The running time of an upgrade starts over after a recovery.
        if collection == CHECKPOINT_COLLECTION {
            return Ok(());
        }

        // An outdated mirror can still have the records of a deleted tenant.
        if Namespace::collection_owner(&collection)
            .is_some_and(|tenant| self.state().is_tenant_deleted(tenant))
        {
            return Ok(());
        }

        if RULE_GROUPS.contains(&collection) {
            for record in records {
                let key = RuleKey::from_record_key(&record.key)?;
                if self.state().is_tenant_deleted(key.tenant.as_str()) {
                    continue;
                }

                let key = Some(key.to_proto());
                let request = pb::SetRuleGroupRequest { key, text: record.value, ..Default::default() };
                self.update_rule_group(request).await?;
            }
            return Ok(());
        }

        // Quotas do not apply, because concurrent commits may have taken the original slightly beyond them.
        let state = self.state();
        records.retain(|record| !state.records.has_record(&collection, &record.key));
        let (commit_id, _) = uuid::Uuid::new_v4().as_u64_pair();
        let commit = build_commit(&collection, state.records.revision(&collection), commit_id, records);

        match group.write(MetadataCommand::CommitRecords(commit)).await? {
            CommandReply::Committed(true) => Ok(()),
            _ => Err(Error::new(ErrorKind::Unavailable, "the collection changed during the import; retry")),
        }
    }
}

pub(super) fn build_commit(
    collection: &str,
    base_revision: u64,
    commit_id: u64,
    changes: Vec<pb::RecordChange>,
) -> RecordCommit {
    let changes = changes.into_iter().map(|change| (change.key.into(), change.value.map(Into::into)));
    RecordCommit {
        collection: collection.into(),
        base_revision,
        commit_id,
        first_revision: now_ms().max(1) as u64 * REVISIONS_PER_MS,
        changes: changes.collect(),
    }
}
