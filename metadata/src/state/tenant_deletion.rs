//! The phases of tenant deletions, and the removal of a tenant's configuration.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tricord_metadata_client::namespaces::Namespace;
use tricord_routing::{DeletionPhase, TenantDeletion};
use tricord_wire::ErrorKind;

use super::{ClusterState, CommandReply, MetadataCommand, rejected};

/// Maximum number of deletions, including finished ones. Every shard map contains all of them.
const MAX_DELETIONS: usize = 4096;

/// A change to the deletion of a tenant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeletionChange {
    /// Starts or restarts the grace period.
    Schedule {
        /// The length of the grace period.
        grace_ms: u64,
    },
    /// Cancels the deletion during its grace period.
    Cancel,
    /// Makes the name of a deleted tenant usable again.
    Release,
    /// Records the time that the leader has waited. At 0, the configuration is removed.
    CountDown {
        /// The expected [`TenantDeletion::version`].
        version: u64,
        /// The rest of the grace period.
        remaining_ms: u64,
    },
    /// Starts the next phase, because all nodes have finished the current one.
    Advance {
        /// The version of the shard map to which their reports apply. The change is ignored if the map is newer.
        map_version: u64,
    },
}

impl ClusterState {
    /// Returns whether the grace period of a tenant's deletion has ended.
    pub(crate) fn is_tenant_deleted(&self, tenant: &str) -> bool {
        self.tenant_deletions.get(tenant).is_some_and(TenantDeletion::has_started)
    }

    /// Rejects a command that would store configuration or data for a deleted tenant.
    pub(super) fn reject_for_deletion(&self, command: &MetadataCommand) -> Option<CommandReply> {
        let tenant = match command {
            MetadataCommand::Limits { tenant, .. } | MetadataCommand::WriteRules { tenant, .. } => {
                tenant.as_str()
            }
            MetadataCommand::Rules(change) => change.key.tenant.as_str(),
            MetadataCommand::CommitRecords(commit) => Namespace::collection_owner(&commit.collection)?,
            MetadataCommand::Credential(change) => {
                change.tenants.iter().find(|tenant| self.is_tenant_deleted(tenant))?.as_str()
            }
            MetadataCommand::SetRestoring { restoring: true, .. } => {
                let tenant = self.tenant_deletions.keys().next()?;
                let message = format!("cancel or release the deletion of tenant {tenant} before a restore");
                return Some(rejected(ErrorKind::Invalid, message));
            }
            _ => return None,
        };

        self.is_tenant_deleted(tenant)
            .then(|| rejected(ErrorKind::Invalid, TenantDeletion::rejection(tenant)))
    }

    pub(super) fn change_deletion(&mut self, tenant: String, change: DeletionChange) -> CommandReply {
        use DeletionChange::{Advance, Cancel, CountDown, Release, Schedule};
        use DeletionPhase::{Deleted, Fencing, Purging, Scheduled};

        let invalid = |problem: &str| rejected(ErrorKind::Invalid, format!("tenant {tenant} {problem}"));
        let current = self.tenant_deletions.get(&tenant).copied();
        let is_version = |version| current.is_some_and(|deletion| deletion.version == version);
        let with_phase = |phase| current.map(|deletion| TenantDeletion { phase, ..deletion });
        let version = self.version + 1;

        let next = match (change, current.map(|deletion| deletion.phase)) {
            (Schedule { .. }, None) if self.tenant_deletions.len() >= MAX_DELETIONS => {
                let message = format!(
                    "the limit of {MAX_DELETIONS} tenant deletions has been reached; release some names"
                );
                return rejected(ErrorKind::Limit, message);
            }
            (Schedule { .. }, _) if self.restore.backup.is_some() => {
                return invalid("cannot be deleted while a backup is being restored");
            }
            (Schedule { grace_ms }, None | Some(Scheduled)) => {
                Some(TenantDeletion { phase: Scheduled, version, remaining_ms: grace_ms })
            }

            (Cancel, Some(Scheduled)) | (Release, Some(Deleted)) => None,
            (Cancel | Release, None) => return invalid("has no deletion; see `tricord tenant list`"),
            (Cancel, _) => return invalid("is past its grace period; only a backup can bring it back"),
            (Release, _) => return invalid("is not completely deleted yet; see `tricord tenant list`"),

            (CountDown { version: expected, remaining_ms: 0 }, Some(Scheduled)) if is_version(expected) => {
                self.remove_configuration(&tenant);
                Some(TenantDeletion { phase: Fencing, version, remaining_ms: 0 })
            }
            // A new version would send the map to every process, and postpone rebalancing.
            (CountDown { version, remaining_ms }, Some(Scheduled)) if is_version(version) => {
                self.tenant_deletions
                    .insert(tenant, TenantDeletion { phase: Scheduled, version, remaining_ms });
                return CommandReply::Done;
            }

            (Advance { map_version }, Some(Fencing)) if map_version == self.version => with_phase(Purging),
            (Advance { map_version }, Some(Purging)) if map_version == self.version => with_phase(Deleted),
            (Schedule { .. } | CountDown { .. } | Advance { .. }, _) => return CommandReply::Done,
        };

        match next {
            Some(deletion) => self.tenant_deletions.insert(tenant, deletion),
            None => self.tenant_deletions.remove(&tenant),
        };
        self.version = version;
        CommandReply::Done
    }

    fn remove_configuration(&mut self, tenant: &str) {
        self.limits.remove(tenant);
        self.write_rules.remove(tenant);
        self.records.remove_tenant(tenant);

        // A token keeps its other tenants.
        self.credentials.retain(|_, credential| {
            credential.tenants.remove(tenant);
            !credential.tenants.is_empty()
        });

        // Tombstones would keep the names of the groups. Without them, every copy is replaced.
        let rules = Arc::make_mut(&mut self.rules);
        rules.groups.retain(|key, _| key.tenant.as_str() != tenant);
        rules.tombstones.clear();
        rules.revision += 1;
        rules.pruned_revision = rules.revision;
    }
}

#[cfg(test)]
mod tests {
    use super::DeletionChange::{Advance, Cancel, CountDown, Release, Schedule};
    use super::*;
    use crate::state::RecordCommit;

    fn change(state: &mut ClusterState, change: DeletionChange) -> bool {
        state.apply(MetadataCommand::DeleteTenant { tenant: "default".into(), change }) == CommandReply::Done
    }

    fn commit(state: &mut ClusterState, collection: &str) -> bool {
        let commit = RecordCommit {
            collection: collection.into(),
            base_revision: state.records.revision(collection),
            commit_id: 1,
            first_revision: 1,
            changes: [("key".into(), Some("value".into()))].into(),
        };
        state.apply(MetadataCommand::CommitRecords(commit)) == CommandReply::Committed(true)
    }

    #[test]
    fn stale_commands_of_the_leader_do_not_advance_a_deletion() {
        let state = &mut ClusterState::default();
        assert!(change(state, Schedule { grace_ms: 1 }) && change(state, Cancel));
        assert!(change(state, Schedule { grace_ms: 9 }));
        change(state, CountDown { version: 1, remaining_ms: 0 });
        assert!(!state.is_tenant_deleted("default"));

        change(state, CountDown { version: 3, remaining_ms: 0 });
        change(state, Advance { map_version: 4 });
        change(state, Advance { map_version: 4 });
        assert!(!change(state, Cancel) && !change(state, Release));

        change(state, Advance { map_version: 5 });
        assert!(change(state, Release) && state.tenant_deletions.is_empty());
    }

    #[test]
    fn deleting_the_default_tenant_keeps_the_collections_of_the_cluster() {
        let state = &mut ClusterState::default();
        let names = ["default", "views/default", "views/default2", "sessions/default", "retention/default"];
        assert!(names.iter().all(|name| commit(state, name)));

        change(state, Schedule { grace_ms: 0 });
        change(state, CountDown { version: 1, remaining_ms: 0 });

        let expected = [false, false, true, true, true];
        assert_eq!(names.map(|name| state.records.has_record(name, "key")), expected);
        assert_eq!(names.map(|name| commit(state, name)), expected);
    }
}
