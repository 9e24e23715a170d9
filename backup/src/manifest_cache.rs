//! Cache of the manifests in a location, so that one backup run downloads each of them once, and the order of
//! their summaries.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use anyhow::Result;
use tricord_object_storage::StorageLocation;

use crate::manifest::{BackupManifest, PartFile};

/// The fields of a manifest that file reuse, cleanup and the order of backups need.
pub(crate) struct ManifestSummary {
    pub(crate) cluster_id: String,
    pub(crate) is_complete: bool,
    /// The node that each shard was copied from.
    pub(crate) source_nodes: HashMap<u32, u64>,
    /// The sequence number and epoch of each shard's last entry.
    last_entries: HashMap<u32, (u64, u64)>,
    pub(crate) files: Vec<Arc<PartFile>>,
}

impl ManifestSummary {
    /// Returns whether a shard has entries in this backup that it lacks in `other`. A shorter log has such entries if it
    /// ends in a later epoch, as after a data directory is rolled back.
    pub(crate) fn is_ahead_of(&self, other: &Self) -> bool {
        self.last_entries.iter().any(|(shard, (seq, epoch))| {
            let other_entry = other.last_entries.get(shard);
            other_entry.is_some_and(|(other_seq, other_epoch)| seq > other_seq || epoch > other_epoch)
        })
    }
}

/// Manifests by backup name. Entries never become outdated, because names are unique and manifests are
/// immutable.
#[derive(Default)]
pub(crate) struct ManifestCache {
    summaries: HashMap<String, Arc<ManifestSummary>>,
    /// Interned files. Successive backups share most of their files.
    files: HashSet<Arc<PartFile>>,
}

impl ManifestCache {
    /// Like [`BackupManifest::find`]. Missing and unreadable manifests are not cached.
    pub(crate) async fn find(
        &mut self,
        location: &StorageLocation,
        name: &str,
    ) -> Result<Option<Arc<ManifestSummary>>> {
        if let Some(summary) = self.summaries.get(name) {
            return Ok(Some(Arc::clone(summary)));
        }
        let Some(manifest) = BackupManifest::find(location, name).await? else { return Ok(None) };
        let summary = Arc::new(ManifestSummary {
            is_complete: manifest.missing.is_empty()
                && manifest.missing_cold_files() == 0
                && manifest.omission().is_none(),
            source_nodes: manifest.copies.iter().map(|copy| (copy.shard, copy.node)).collect(),
            last_entries: manifest.copies.iter().map(|copy| (copy.shard, (copy.seq, copy.epoch))).collect(),
            files: manifest.files().map(|file| self.intern(file)).collect(),
            cluster_id: manifest.cluster_id,
        });
        self.summaries.insert(name.to_owned(), Arc::clone(&summary));
        Ok(Some(summary))
    }

    fn intern(&mut self, file: &PartFile) -> Arc<PartFile> {
        if let Some(interned) = self.files.get(file) {
            return Arc::clone(interned);
        }
        let interned = Arc::new(file.clone());
        self.files.insert(Arc::clone(&interned));
        interned
    }
}

/// The name of a backup and the summary of its manifest.
pub(crate) type NamedBackup = (String, Arc<ManifestSummary>);

/// Sorts the backups of one cluster from the oldest data to the newest. WAL positions decide, because names come from
/// the clocks of the backup hosts. Backups with equal positions keep their order.
///
/// This is an insertion sort because the positions of partial backups have no total order.
pub(crate) fn sort_by_data(backups: Vec<NamedBackup>) -> Vec<NamedBackup> {
    let mut sorted: Vec<NamedBackup> = Vec::with_capacity(backups.len());
    for backup in backups {
        let first_ahead = sorted.iter().position(|(_, other)| other.is_ahead_of(&backup.1));
        sorted.insert(first_ahead.unwrap_or(sorted.len()), backup);
    }
    sorted
}
