//! Manages the backups in a location, one directory each. Concurrent processes share a location without
//! locks.
//!
//! A backup reuses files of earlier backups, and those files must not be deleted while the backup runs. A
//! process therefore writes an in-progress marker to its directory before it lists the location, and renews
//! the marker until its manifest is written. Cleanup first deletes manifests, then checks for markers of
//! other processes. If it finds such a marker, it deletes nothing more. A backup writes only to its own
//! directory, whose name is unique.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::{Result, ensure};
use bytes::Bytes;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tricord_object_storage::{ObjectInfo, StorageLocation};

use crate::manifest::{self, BackupManifest, PartFile};
use crate::manifest_cache::{ManifestCache, NamedBackup, sort_by_data};

/// The file name of an [`InProgressMarker`].
const MARKER_FILE: &str = "running";
/// Interval between renewals of a marker.
const MARKER_RENEW_INTERVAL: Duration = Duration::from_secs(60);
/// The age at which a marker expires, because its process is presumed dead.
const MARKER_TTL: Duration = Duration::from_secs(3_600);
/// Directories that a file system creates in its root. A location with only these counts as empty.
const IGNORED_ENTRIES: [&str; 1] = ["lost+found"];

/// The directory of a backup, which may be unfinished or partly deleted.
#[derive(Debug)]
pub struct BackupDirectory {
    /// The backup's name.
    pub name: String,
    files: Vec<ObjectInfo>,
}

impl BackupDirectory {
    fn file(&self, name: &str) -> Option<&ObjectInfo> {
        self.files.iter().find(|file| file.name == name)
    }

    /// Returns when the marker was last written. The temporary file of a marker counts too, because deleting
    /// it would make the write of the marker fail.
    fn marker_time(&self) -> Option<Duration> {
        self.files.iter().filter(|file| file.name.starts_with(MARKER_FILE)).map(|file| file.modified).max()
    }

    /// Returns whether the manifest exists, which means that the backup is finished.
    pub fn has_manifest(&self) -> bool {
        self.file(manifest::FILE_NAME).is_some()
    }

    /// Returns whether the directory has an in-progress marker. The process that wrote it is either still
    /// running or was interrupted.
    pub fn is_in_progress(&self) -> bool {
        self.file(MARKER_FILE).is_some()
    }
}

/// The size of each file in a location, by the path that manifests use. A lifecycle rule of the bucket or an operator
/// may have deleted files that a manifest lists.
pub struct StoredFiles(HashMap<String, u64>);

impl StoredFiles {
    /// Collects the files of a listing from [`list_backups`].
    pub fn new(directories: &[BackupDirectory]) -> Self {
        let sizes = directories.iter().flat_map(|directory| {
            directory.files.iter().map(|file| (format!("{}/{}", directory.name, file.name), file.bytes))
        });
        Self(sizes.collect())
    }

    /// Lists the files that the backups in `target` can refer to.
    pub async fn list(target: &StorageLocation) -> Result<Self> {
        let location = split_backup_name(target).map_or_else(|| target.clone(), |(location, _)| location);
        let directories = list_backups(&location).await?;
        if !directories.is_empty() {
            return Ok(Self::new(&directories));
        }

        // The legacy layout has no directories.
        Ok(Self(location.list_files("").await?.into_iter().map(|file| (file.name, file.bytes)).collect()))
    }

    fn contains(&self, file: &PartFile) -> bool {
        self.0.get(&file.name) == Some(&file.bytes)
    }

    /// Returns the files of a backup that do not exist or have the wrong size.
    pub fn find_missing<'a>(&self, manifest: &'a BackupManifest) -> BTreeSet<&'a str> {
        manifest.files().filter(|file| !self.contains(file)).map(|file| file.name.as_str()).collect()
    }
}

/// Lists the backup directories of a location, sorted by name.
pub async fn list_backups(location: &StorageLocation) -> Result<Vec<BackupDirectory>> {
    let mut names = location.list_names().await?;
    names.retain(|name| manifest::is_backup_name(name));
    names.sort_unstable();
    let mut directories = Vec::with_capacity(names.len());
    for name in names {
        let files = location.list_files(&name).await?;
        directories.push(BackupDirectory { name, files });
    }
    Ok(directories)
}

/// Returns the latest start time of a cluster's backups. Ignores a backup if its manifest is unreadable, one of its files
/// is missing, it has an [omission](BackupManifest::omission), or its start time is in the future.
pub async fn newest_backup_time(
    location: &StorageLocation,
    cluster_id: &str,
) -> Result<Option<jiff::Timestamp>> {
    let directories = list_backups(location).await?;
    let stored = StoredFiles::new(&directories);
    for directory in directories.iter().rev().filter(|directory| directory.has_manifest()) {
        let Ok(manifest) = BackupManifest::read(location, &directory.name).await else { continue };
        let created: jiff::Timestamp = manifest.created.parse()?;
        let is_usable = created <= jiff::Timestamp::now() && stored.find_missing(&manifest).is_empty();
        if is_usable && manifest.omission().is_none() && manifest.cluster_id == cluster_id {
            return Ok(Some(created));
        }
    }
    Ok(None)
}

/// Runs `work` while a marker keeps other processes from deleting files of the backups in `target`.
pub(crate) async fn with_files_pinned<T>(target: &StorageLocation, work: impl Future<Output = T>) -> T {
    let marker = pin_files(target).await;
    let output = work.await;
    if let Some(marker) = marker {
        // If this fails, the marker expires after `MARKER_TTL`.
        let _ = marker.release().await;
    }
    output
}

/// Writes a marker that protects the files of the backups in `target`. Returns `None` if the location is not
/// writable, in which case the files are unprotected.
async fn pin_files(target: &StorageLocation) -> Option<InProgressMarker> {
    let (location, names) = resolve_backups(target).await.ok()?;
    if names.iter().all(String::is_empty) {
        return None;
    }
    InProgressMarker::acquire(&location, &manifest::new_backup_name(jiff::Timestamp::now())).await.ok()
}

/// Returns the location and the name of a backup, if `target` is a backup directory.
fn split_backup_name(target: &StorageLocation) -> Option<(StorageLocation, String)> {
    target.parent().filter(|(_, name)| manifest::is_backup_name(name))
}

/// Resolves `target` to a location and the sorted names of its finished backups. If `target` is a
/// backup directory, only that backup is returned. If there are no backups, the result is a single empty
/// name, which refers to a possible backup in the legacy layout.
pub(crate) async fn resolve_backups(target: &StorageLocation) -> Result<(StorageLocation, Vec<String>)> {
    if let Some((parent, name)) = split_backup_name(target) {
        return Ok((parent, vec![name]));
    }
    let finished = list_backups(target).await?.into_iter().filter(BackupDirectory::has_manifest);
    let mut names: Vec<String> = finished.map(|directory| directory.name).collect();
    if names.is_empty() {
        names.push(String::new());
    }
    Ok((target.clone(), names))
}

/// Rejects a location that is not empty and has no backups in the current layout. It may hold unrelated files
/// or a legacy backup.
pub(crate) async fn check_usable(location: &StorageLocation) -> Result<()> {
    let names = location.list_names().await?;
    let mut has_backups = names.iter().any(|name| manifest::is_backup_name(name));
    if !has_backups && names.iter().any(|name| name == manifest::FILE_NAME) {
        // All backup directories may have been deleted by hand, leaving only the top-level manifest.
        has_backups = BackupManifest::find(location, "")
            .await
            .is_ok_and(|top_level| top_level.is_some_and(|top_level| !top_level.name.is_empty()));
    }
    let is_empty = names.iter().all(|name| IGNORED_ENTRIES.contains(&name.as_str()));
    ensure!(
        has_backups || is_empty,
        "{} is not empty and is not a backup location; specify a new or empty directory",
        location.display_name()
    );
    Ok(())
}

/// A periodically renewed file that keeps other processes from deleting files in the location.
pub(crate) struct InProgressMarker {
    location: StorageLocation,
    name: String,
    renew_task: JoinHandle<()>,
    last_renewal: watch::Receiver<SystemTime>,
    /// Dropping this sender stops the renewal.
    stop: oneshot::Sender<()>,
}

impl InProgressMarker {
    /// Writes a marker to the directory `name`. The caller must do this before it searches for reusable
    /// files.
    pub(crate) async fn acquire(location: &StorageLocation, name: &str) -> Result<Self> {
        let file = format!("{name}/{MARKER_FILE}");
        let text = Bytes::from_static(b"backups are being written or read here\n");
        location.write(&file, text.clone()).await?;
        let (sender, last_renewal) = watch::channel(SystemTime::now());
        let (stop, mut stopped) = oneshot::channel();
        let task_location = location.clone();
        let renew_task = tokio::spawn(async move {
            while timeout(MARKER_RENEW_INTERVAL, &mut stopped).await.is_err() {
                // A failed renewal is retried at the next interval, long before the marker expires.
                if task_location.write(&file, text.clone()).await.is_ok() {
                    sender.send_replace(SystemTime::now());
                }
            }
        });
        Ok(Self { location: location.clone(), name: name.to_owned(), renew_task, last_renewal, stop })
    }

    /// Fails if the marker is close to expiring or has expired, for example because the machine was
    /// suspended.
    pub(crate) fn check_fresh(&self) -> Result<()> {
        let age = self.last_renewal.borrow().elapsed().unwrap_or_default();
        ensure!(
            age < MARKER_TTL / 2,
            "the in-progress marker could not be renewed for {} minutes, so another process may have \
             deleted files that this backup needs; run the backup again",
            age.as_secs() / 60
        );
        Ok(())
    }

    /// Stops the renewal and deletes the marker.
    pub(crate) async fn release(self) -> Result<()> {
        // Wait for a renewal in progress, which could otherwise recreate the marker after its deletion.
        drop(self.stop);
        self.renew_task.await?;
        self.location.remove(&format!("{}/{MARKER_FILE}", self.name)).await
    }
}

/// Deletes the files of a failed backup. No other backup refers to them.
pub(crate) async fn delete_failed_backup(location: &StorageLocation, name: &str) -> Result<()> {
    for file in location.list_files(name).await?.iter().filter(|file| file.name != MARKER_FILE) {
        location.remove(&format!("{name}/{}", file.name)).await?;
    }
    Ok(())
}

/// The files of earlier backups that a new backup can refer to.
#[derive(Default)]
pub(crate) struct ReusableFiles {
    /// Files by the SHA-256 of their uncompressed content.
    pub(crate) files: HashMap<String, PartFile>,
    /// The source node of each shard's latest copy. Other replicas divide the same data into different
    /// generations.
    pub(crate) source_nodes: HashMap<u32, u64>,
}

/// Collects the files of earlier backups. Files that are missing or have the wrong size are skipped, so that
/// the next backup writes them again.
pub(crate) async fn reusable_files(
    location: &StorageLocation,
    manifests: &mut ManifestCache,
    cluster_id: &str,
) -> Result<ReusableFiles> {
    let directories = list_backups(location).await?;
    let stored = StoredFiles::new(&directories);
    let mut reusable = ReusableFiles::default();
    for directory in directories.iter().filter(|directory| directory.has_manifest()) {
        // Skip manifests that are corrupt or were just deleted. `tricord check` reports the corruption.
        let Ok(Some(manifest)) = manifests.find(location, &directory.name).await else { continue };
        if manifest.cluster_id == cluster_id {
            reusable.source_nodes.extend(&manifest.source_nodes);
        }
        for file in &manifest.files {
            let manifest::PartEncoding::Compressed { sha256, .. } = &file.content else { continue };
            if stored.contains(file) {
                reusable.files.insert(sha256.clone(), PartFile::clone(file));
            }
        }
    }
    Ok(reusable)
}

struct RetentionCandidate {
    name: String,
    is_complete: bool,
}

/// Returns the expired backups among `backups`, which belong to one cluster and are sorted oldest first. The
/// last `keep` backups and the newest complete backup never expire.
fn expired_backups(backups: &[RetentionCandidate], keep: usize) -> BTreeSet<&str> {
    let last_complete = backups.iter().rposition(|backup| backup.is_complete);
    let old = backups.iter().enumerate().take(backups.len().saturating_sub(keep.max(1)));
    old.filter(|(index, _)| Some(*index) != last_complete).map(|(_, backup)| backup.name.as_str()).collect()
}

/// Deletes all but the last `keep` backups of a cluster, then all unreferenced files, including those of
/// interrupted backups. Returns the number of deleted backups.
///
/// # Errors
/// If a deletion fails, or a manifest is unreadable and could refer to any file. A later call continues the
/// work.
pub(crate) async fn clean_up(
    location: &StorageLocation,
    manifests: &mut ManifestCache,
    marker: &InProgressMarker,
    cluster_id: &str,
    keep: Option<usize>,
) -> Result<usize> {
    let before = list_backups(location).await?;
    let mut backups = Vec::new();
    let mut remaining = HashMap::new();
    for directory in before.iter().filter(|directory| directory.has_manifest()) {
        let Some(manifest) = manifests.find(location, &directory.name).await? else { continue };
        if manifest.cluster_id == cluster_id {
            backups.push((directory.name.clone(), Arc::clone(&manifest)));
        }
        remaining.insert(directory.name.clone(), manifest);
    }
    // The backup of a copied or rolled back data directory does not replace backups that have later writes.
    if let Some(created) = remaining.get(&marker.name) {
        backups.retain(|(_, other)| !other.is_ahead_of(created));
    }

    let stored = StoredFiles::new(&before);
    let to_candidate = |(name, backup): NamedBackup| RetentionCandidate {
        name,
        is_complete: backup.is_complete && backup.files.iter().all(|file| stored.contains(file)),
    };
    let backups: Vec<_> = sort_by_data(backups).into_iter().map(to_candidate).collect();
    let mut expired = keep.map(|keep| expired_backups(&backups, keep)).unwrap_or_default();
    // Never delete the backup that this process just created. If another process has finished a newer backup
    // in the meantime, the cleanup of that process may delete this one.
    expired.remove(marker.name.as_str());

    for name in &expired {
        location.remove(&BackupManifest::path_for(name)).await?;
        remaining.remove(*name);
    }
    // The order matters: check markers, then list new manifests. A process that read one of the deleted
    // manifests either still has its marker or has already written its own manifest.
    if has_other_active_marker(&list_backups(location).await?, &marker.name) {
        return Ok(expired.len());
    }
    let is_new = |directory: &&BackupDirectory| {
        directory.has_manifest()
            && !before.iter().any(|earlier| earlier.name == directory.name && earlier.has_manifest())
    };
    for directory in list_backups(location).await?.iter().filter(is_new) {
        if let Some(manifest) = manifests.find(location, &directory.name).await? {
            remaining.insert(directory.name.clone(), manifest);
        }
    }
    let referenced: HashSet<&str> =
        remaining.values().flat_map(|manifest| &manifest.files).map(|file| file.name.as_str()).collect();
    for directory in before.iter().filter(|directory| directory.name != marker.name) {
        for file in directory.files.iter().filter(|file| file.name != manifest::FILE_NAME) {
            let name = format!("{}/{}", directory.name, file.name);
            if !referenced.contains(name.as_str()) {
                location.remove(&name).await?;
            }
        }
    }
    Ok(expired.len())
}

/// Returns whether another process has an unexpired marker. The modification time of the caller's marker
/// serves as the current time, so that only the storage system's clock is used.
fn has_other_active_marker(directories: &[BackupDirectory], marker_name: &str) -> bool {
    let markers: Vec<(&str, Duration)> = directories
        .iter()
        .filter_map(|directory| Some((directory.name.as_str(), directory.marker_time()?)))
        .collect();
    let Some((_, now)) = markers.iter().find(|(name, _)| *name == marker_name) else { return true };
    markers.iter().any(|(name, modified)| *name != marker_name && *modified + MARKER_TTL > *now)
}

#[cfg(test)]
mod tests;
