//! The configuration store: named collections of records, which are opaque strings by key.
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
use tricord_metadata_client::namespaces::Namespace;
use tricord_wire::proto::metadata as pb;
use tricord_wire::{Error, ErrorKind};

/// Maximum size of a commit. Members must be able to replicate it between two Raft heartbeats.
const MAX_COMMIT_BYTES: usize = 2 << 20;

// The state machine uses the following constants, so changing one requires a new format level.

/// Size that is charged per key in addition to the text.
const KEY_OVERHEAD_BYTES: usize = 32;
/// Maximum number of commits in a collection's changelog.
const MAX_CHANGELOG_COMMITS: usize = 1_024;
/// Maximum size of the keys in a collection's changelog. The latest commit is retained regardless of its size.
const MAX_CHANGELOG_BYTES: usize = 4 << 20;

/// The records of all collections.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct RecordStore {
    collections: RedBlackTreeMapSync<Arc<str>, RecordCollection>,
}

/// One collection. It stays in the store when it is empty, so that revisions are not reused.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct RecordCollection {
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

/// An atomic change to the records of a collection.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordCommit {
    /// The collection's name.
    #[serde(rename = "tenant")]
    pub collection: Arc<str>,
    /// The revision from which the client computed the changes, or 0 if the collection had no records.
    pub base_revision: u64,
    /// Identifies the commit, so that a retry is not applied again.
    pub commit_id: u64,
    /// The revision of this commit if it is the collection's first. The leader derives it from its clock,
    /// so that a recovered or restored cluster does not reuse the revisions that running clients still have.
    pub first_revision: u64,
    /// The new value of each key, or `None` to delete the record.
    pub changes: BTreeMap<Arc<str>, Option<Arc<str>>>,
}

/// Omits the records, which must not appear in logs.
impl fmt::Debug for RecordStore {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("RecordStore").field("collections", &self.collections.size()).finish_non_exhaustive()
    }
}

/// Omits the records, which must not appear in logs.
impl fmt::Debug for RecordCommit {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("RecordCommit")
            .field("collection", &self.collection)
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
        self.collections.is_empty()
    }

    /// Returns the size of the records of all tenants in a namespace.
    pub(crate) fn bytes(&self, namespace: &Namespace) -> usize {
        let collections = self.collections.iter().filter(|(name, _)| namespace.contains(name));
        collections.map(|(_, collection)| collection.record_bytes).sum()
    }

    /// Returns the name and revision of every collection.
    pub(crate) fn revisions(&self) -> impl Iterator<Item = (&str, u64)> {
        self.collections.iter().map(|(name, collection)| (&**name, collection.revision))
    }

    /// Returns the value of a record.
    pub(crate) fn get(&self, collection: &str, key: &str) -> Option<&str> {
        self.collections.get(collection)?.records.get(key).map(|value| &**value)
    }

    /// Returns whether a record exists.
    pub(crate) fn has_record(&self, collection: &str, key: &str) -> bool {
        self.get(collection, key).is_some()
    }

    /// Returns a collection's revision, which is 0 before its first commit.
    pub(crate) fn revision(&self, collection: &str) -> u64 {
        self.collections.get(collection).map_or(0, |collection| collection.revision)
    }

    /// Returns the changes after revision `since`, without the keys that the commit `own_commit_id` wrote
    /// last. Returns all records if `since` is 0 or the changelog does not cover it.
    pub(crate) fn changes_since(
        &self,
        collection: &str,
        since: u64,
        own_commit_id: Option<u64>,
    ) -> pb::RecordChanges {
        let Some(collection) = self.collections.get(collection) else {
            return pb::RecordChanges { revision: 0, is_complete: true, records: Vec::new() };
        };

        let change = |key: &str, value: Option<&Arc<str>>| pb::RecordChange {
            key: key.to_owned(),
            value: value.map(|value| value.to_string()),
        };
        let is_complete = since == 0 || !collection.has_changelog_since(since);
        let records = if is_complete {
            collection.records.iter().map(|(key, value)| change(key, Some(value))).collect()
        } else {
            let mut last_writers = BTreeMap::new();
            for entry in collection.commits_after(since) {
                last_writers.extend(entry.keys.iter().map(|key| (key, entry.commit_id)));
            }
            last_writers.retain(|_, commit_id| Some(*commit_id) != own_commit_id);
            last_writers.into_keys().map(|key| change(key, collection.records.get(key))).collect()
        };

        pb::RecordChanges { revision: collection.revision, is_complete, records }
    }

    /// Checks the size limits. The leader calls this before it proposes a commit, so concurrent commits can
    /// exceed a limit by their own size. The state machine must not check, because other versions may have
    /// different limits.
    ///
    /// # Errors
    /// `Limit` if the commit is too large, or if it grows the records beyond a limit.
    pub(crate) fn check_limits(&self, commit: &RecordCommit) -> Result<(), Error> {
        let (namespace, tenant) = Namespace::parse_collection(&commit.collection)?;
        let Namespace { description, quota_advice, .. } = namespace;
        let limit_error = |message: String| Err(Error::new(ErrorKind::Limit, message));
        let changes = || commit.changes.iter();
        let commit_bytes: usize =
            changes().map(|(key, value)| key_bytes(key) + value.as_deref().map_or(0, str::len)).sum();
        if commit_bytes > MAX_COMMIT_BYTES {
            return limit_error(format!(
                "the change to the {description} has {commit_bytes} bytes, which exceeds the limit of \
                 {MAX_COMMIT_BYTES}; send fewer or smaller items per request"
            ));
        }

        let collection = self.collections.get(&commit.collection).cloned().unwrap_or_default();
        let added: usize = changes().map(|(key, value)| record_bytes(key, value.as_ref())).sum();
        let removed: usize = changes().map(|(key, _)| record_bytes(key, collection.records.get(key))).sum();
        let growth = added.saturating_sub(removed);
        if growth == 0 || collection.has_applied(commit) {
            return Ok(());
        }

        if collection.record_bytes + growth > namespace.max_tenant_bytes {
            let limit_mib = namespace.max_tenant_bytes >> 20;
            return limit_error(format!(
                "the {description} of tenant {tenant} would exceed the limit of {limit_mib} MiB; {quota_advice}"
            ));
        }
        if self.bytes(namespace) + growth > namespace.max_total_bytes {
            let limit_mib = namespace.max_total_bytes >> 20;
            return limit_error(format!(
                "the {description} of all tenants would exceed the limit of {limit_mib} MiB; {quota_advice}"
            ));
        }
        Ok(())
    }

    /// Empties a tenant's collections. Their changelogs are dropped too, so every copy is replaced.
    pub(super) fn remove_tenant(&mut self, tenant: &str) {
        let owned = self.revisions().filter(|(name, _)| Namespace::collection_owner(name) == Some(tenant));
        let owned: Vec<(Arc<str>, u64)> = owned.map(|(name, revision)| (name.into(), revision + 1)).collect();

        for (name, revision) in owned {
            let empty =
                RecordCollection { revision, pruned_revision: revision, ..RecordCollection::default() };
            self.collections.insert_mut(name, empty);
        }
    }

    /// Applies a commit unless it conflicts. Returns whether it was applied, by this call or an earlier one.
    pub(super) fn commit(&mut self, commit: RecordCommit) -> bool {
        let mut collection = self.collections.get(&commit.collection).cloned().unwrap_or_default();
        if collection.has_applied(&commit) {
            return true;
        }
        if collection.has_conflict(&commit) {
            return false;
        }
        let name = commit.collection.clone();
        collection.apply(commit);
        collection.prune_changelog();
        self.collections.insert_mut(name, collection);
        true
    }
}

impl RecordCollection {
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
