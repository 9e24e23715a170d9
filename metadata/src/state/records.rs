//! Per-tenant records: opaque strings by key, in which the proxies store the state of notifications.
//!
//! A client computes a commit from its copy of the records at a base revision. The commit is applied only if
//! none of its keys was written after that revision (snapshot isolation). A bounded changelog of the keys that
//! recent commits wrote detects these conflicts, recognizes retries and serves incremental reads.
//!
//! The maps are persistent, so cloning and comparing the state after a commit does not visit every record.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Bound;
use std::sync::Arc;

use rpds::RedBlackTreeMapSync;
use serde::{Deserialize, Serialize};
use tricord_wire::proto::metadata as pb;
use tricord_wire::{Error, ErrorKind};

/// Maximum size of a commit. Members must be able to replicate it between two Raft heartbeats.
const MAX_COMMIT_BYTES: usize = 2 << 20;
/// Maximum size of a tenant's records. A complete read must fit in one RPC message.
const MAX_TENANT_BYTES: usize = 48 << 20;
/// Maximum size of the records of all tenants. Every snapshot contains all of them.
const MAX_TOTAL_BYTES: usize = 128 << 20;

// The state machine uses the following constants, so changing one requires a new format level.

/// Size that is charged per key in addition to the text.
const KEY_OVERHEAD_BYTES: usize = 32;
/// Maximum number of commits in a tenant's changelog.
const MAX_CHANGELOG_COMMITS: usize = 1_024;
/// Maximum size of the keys in a tenant's changelog. The latest commit is retained regardless of its size.
const MAX_CHANGELOG_BYTES: usize = 4 << 20;

/// The records of all tenants.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct RecordStore {
    tenants: RedBlackTreeMapSync<Arc<str>, TenantRecords>,
}

/// The records of one tenant. They stay in the store when they are empty, so that revisions are not reused.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct TenantRecords {
    /// Incremented by every commit. It is the first field, so that a comparison stops at it after a commit.
    revision: u64,
    /// The changelog has every commit after this revision. It is 0 until a commit is dropped.
    pruned_revision: u64,
    record_bytes: usize,
    changelog_bytes: usize,
    records: RedBlackTreeMapSync<Arc<str>, Arc<str>>,
    /// The most recent commits, by revision.
    changelog: RedBlackTreeMapSync<u64, ChangelogEntry>,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct ChangelogEntry {
    commit_id: u64,
    keys: Vec<Arc<str>>,
}

/// An atomic change to the records of a tenant.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordCommit {
    /// The tenant's name.
    pub tenant: Arc<str>,
    /// The revision from which the client computed the changes, or 0 if the tenant had no records.
    pub base_revision: u64,
    /// Identifies the commit, so that a retry is not applied again.
    pub commit_id: u64,
    /// The revision of this commit if it is the tenant's first. The leader derives it from its clock, so that
    /// a recovered or restored cluster does not reuse the revisions that running clients still have.
    pub first_revision: u64,
    /// The new value of each key, or `None` to delete the record.
    pub changes: BTreeMap<Arc<str>, Option<Arc<str>>>,
}

/// Omits the records, which must not appear in logs.
impl fmt::Debug for RecordStore {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("RecordStore").field("bytes", &self.bytes()).finish_non_exhaustive()
    }
}

/// Omits the records, which must not appear in logs.
impl fmt::Debug for RecordCommit {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("RecordCommit")
            .field("tenant", &self.tenant)
            .field("base_revision", &self.base_revision)
            .field("changes", &self.changes.len())
            .finish_non_exhaustive()
    }
}

fn key_bytes(key: &str) -> usize {
    key.len() + KEY_OVERHEAD_BYTES
}

/// Returns the size of a record, or 0 if it does not exist.
fn record_bytes(key: &str, value: Option<&Arc<str>>) -> usize {
    value.map_or(0, |value| key_bytes(key) + value.len())
}

impl RecordStore {
    /// Returns true if nothing has ever been committed.
    pub(super) fn is_empty(&self) -> bool {
        self.tenants.is_empty()
    }

    /// Returns the size of the records of all tenants.
    pub(crate) fn bytes(&self) -> usize {
        self.tenants.values().map(|tenant| tenant.record_bytes).sum()
    }

    /// Returns the names of the tenants that have records.
    pub(crate) fn tenant_names(&self) -> impl Iterator<Item = &str> {
        self.tenants.iter().filter(|(_, tenant)| !tenant.records.is_empty()).map(|(name, _)| &**name)
    }

    /// Returns a tenant's revision, which is 0 before its first commit.
    pub(crate) fn revision(&self, tenant: &str) -> u64 {
        self.tenants.get(tenant).map_or(0, |tenant| tenant.revision)
    }

    /// Returns the changes after revision `since`, without the keys that the commit `own_commit_id` wrote
    /// last. Returns all records if `since` is 0 or the changelog does not cover it.
    pub(crate) fn changes_since(
        &self,
        tenant: &str,
        since: u64,
        own_commit_id: Option<u64>,
    ) -> pb::RecordChanges {
        let Some(tenant) = self.tenants.get(tenant) else {
            return pb::RecordChanges { revision: 0, is_complete: true, records: Vec::new() };
        };

        let change = |key: &str, value: Option<&Arc<str>>| pb::RecordChange {
            key: key.to_owned(),
            value: value.map(|value| value.to_string()),
        };
        let is_complete = since == 0 || !tenant.has_changelog_since(since);
        let records = if is_complete {
            tenant.records.iter().map(|(key, value)| change(key, Some(value))).collect()
        } else {
            let mut last_writers = BTreeMap::new();
            for entry in tenant.commits_after(since) {
                last_writers.extend(entry.keys.iter().map(|key| (key, entry.commit_id)));
            }
            last_writers.retain(|_, commit_id| Some(*commit_id) != own_commit_id);
            last_writers.into_keys().map(|key| change(key, tenant.records.get(key))).collect()
        };

        pb::RecordChanges { revision: tenant.revision, is_complete, records }
    }

    /// Checks the size limits. The leader calls this before it proposes a commit, so concurrent commits can
    /// exceed a limit by their own size. The state machine must not check, because other versions may have
    /// different limits.
    ///
    /// # Errors
    /// `Limit` if the commit is too large, or if it grows the records beyond a limit.
    pub(crate) fn check_limits(&self, commit: &RecordCommit) -> Result<(), Error> {
        let limit_error = |message: String| Err(Error::new(ErrorKind::Limit, message));
        let changes = || commit.changes.iter();
        let commit_bytes: usize =
            changes().map(|(key, value)| key_bytes(key) + value.as_deref().map_or(0, str::len)).sum();
        if commit_bytes > MAX_COMMIT_BYTES {
            return limit_error(format!(
                "the change to the notification state has {commit_bytes} bytes, which exceeds the limit of \
                 {MAX_COMMIT_BYTES}; send fewer or smaller alerts per request"
            ));
        }

        let tenant = self.tenants.get(&commit.tenant).cloned().unwrap_or_default();
        let added: usize = changes().map(|(key, value)| record_bytes(key, value.as_ref())).sum();
        let removed: usize = changes().map(|(key, _)| record_bytes(key, tenant.records.get(key))).sum();
        let growth = added.saturating_sub(removed);
        if growth == 0 || tenant.has_applied(commit) {
            return Ok(());
        }

        let advice = "reduce the number of alerts and silences, and repair receivers that fail";
        if tenant.record_bytes + growth > MAX_TENANT_BYTES {
            let name = &commit.tenant;
            let limit_mib = MAX_TENANT_BYTES >> 20;
            return limit_error(format!(
                "the notification state of tenant {name} would exceed the limit of {limit_mib} MiB; {advice}"
            ));
        }
        if self.bytes() + growth > MAX_TOTAL_BYTES {
            let limit_mib = MAX_TOTAL_BYTES >> 20;
            return limit_error(format!(
                "the notification state of all tenants would exceed the limit of {limit_mib} MiB; {advice}"
            ));
        }
        Ok(())
    }

    /// Applies a commit unless it conflicts. Returns whether it was applied, by this call or an earlier one.
    pub(super) fn commit(&mut self, commit: RecordCommit) -> bool {
        let mut tenant = self.tenants.get(&commit.tenant).cloned().unwrap_or_default();
        if tenant.has_applied(&commit) {
            return true;
        }
        if tenant.has_conflict(&commit) {
            return false;
        }
        let name = commit.tenant.clone();
        tenant.apply(commit);
        tenant.prune_changelog();
        self.tenants.insert_mut(name, tenant);
        true
    }
}

impl TenantRecords {
    /// Returns whether `revision` is a revision of these records and the changelog has all later commits.
    fn has_changelog_since(&self, revision: u64) -> bool {
        revision == self.pruned_revision || self.changelog.contains_key(&revision)
    }

    fn commits_after(&self, revision: u64) -> impl Iterator<Item = &ChangelogEntry> {
        self.changelog.range((Bound::Excluded(revision), Bound::Unbounded)).map(|(_, entry)| entry)
    }

    fn has_applied(&self, commit: &RecordCommit) -> bool {
        self.commits_after(commit.base_revision).any(|entry| entry.commit_id == commit.commit_id)
    }

    fn has_conflict(&self, commit: &RecordCommit) -> bool {
        let mut written = self.commits_after(commit.base_revision).flat_map(|entry| &entry.keys);
        !self.has_changelog_since(commit.base_revision) || written.any(|key| commit.changes.contains_key(key))
    }

    fn apply(&mut self, commit: RecordCommit) {
        self.revision = if self.revision == 0 { commit.first_revision } else { self.revision + 1 };
        let keys = commit.changes.keys().cloned().collect();
        self.changelog.insert_mut(self.revision, ChangelogEntry { commit_id: commit.commit_id, keys });
        for (key, value) in commit.changes {
            self.changelog_bytes += key_bytes(&key);
            self.record_bytes += record_bytes(&key, value.as_ref());
            self.record_bytes -= record_bytes(&key, self.records.get(&key));
            match value {
                Some(value) => self.records.insert_mut(key, value),
                None => _ = self.records.remove_mut(&key),
            }
        }
    }

    fn prune_changelog(&mut self) {
        while let Some((&revision, oldest)) = self.changelog.first()
            && revision < self.revision
            && (self.changelog.size() > MAX_CHANGELOG_COMMITS || self.changelog_bytes > MAX_CHANGELOG_BYTES)
        {
            self.changelog_bytes -= oldest.keys.iter().map(|key| key_bytes(key)).sum::<usize>();
            self.changelog.remove_mut(&revision);
            self.pruned_revision = revision;
        }
    }
}

#[cfg(test)]
mod tests;
