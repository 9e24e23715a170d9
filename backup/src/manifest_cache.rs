//! Cache of the manifests in a location, so that one backup run downloads each of them once.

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
    /// The sequence number of each shard's last entry.
    last_seqs: HashMap<u32, u64>,
    pub(crate) files: Vec<Arc<PartFile>>,
}

impl ManifestSummary {
    /// Returns whether a shard's log extends further in this backup than in `other`.
    pub(crate) fn is_ahead_of(&self, other: &Self) -> bool {
        self.last_seqs.iter().any(|(shard, seq)| other.last_seqs.get(shard).is_some_and(|last| seq > last))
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
            is_complete: manifest.missing.is_empty() && manifest.missing_cold_files() == 0,
            source_nodes: manifest.copies.iter().map(|copy| (copy.shard, copy.node)).collect(),
            last_seqs: manifest.copies.iter().map(|copy| (copy.shard, copy.seq)).collect(),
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
