//! Manages the backups in a location, one directory each. Concurrent processes share a location without
//! locks.
//!
//! A backup reuses files of earlier backups, and those files must not be deleted while the backup runs. A
//! process therefore writes an in-progress marker to its directory before it lists the location, and renews
//! the marker until its manifest is written. Cleanup first deletes manifests, then checks for markers of
//! other processes. If it finds such a marker, it deletes nothing more. A backup writes only to its own
//! directory, whose name is unique.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tricord_object_storage::{ObjectInfo, StorageLocation};

use crate::manifest::{self, BackupManifest, PartFile};
use crate::manifest_cache::{ManifestCache, ManifestSummary};
use crate::progress::ProgressReporter;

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

/// Returns the backup whose directory is `target`, or the backup with the newest data if `target` is a location.
///
/// # Errors
/// If there is no backup, its manifest is unusable, or the user must choose. That is the case if the backups have
/// diverged, or belong to several clusters: after a data loss, the newest could be of the empty replacement cluster.
pub(crate) async fn find_backup(
    target: &StorageLocation,
    reporter: ProgressReporter,
) -> Result<(StorageLocation, BackupManifest)> {
    let (location, names) = resolve_backups(target).await?;
    let last_name = names.last().map_or("", String::as_str);
    let last = BackupManifest::read(&location, last_name).await?;
    if names.len() == 1 {
        return Ok((location, last));
    }

    let mut manifests = ManifestCache::default();
    let mut backups = Vec::new();
    for name in &names {
        match manifests.find(&location, name).await {
            Ok(summary) => backups.extend(summary.map(|summary| (name.clone(), summary))),
            Err(error) => reporter.report_message(format!("backup {name} is ignored: {error:#}")),
        }
    }

    let newest_by_cluster: BTreeMap<&str, &str> =
        backups.iter().map(|(name, backup)| (backup.cluster_id.as_str(), name.as_str())).collect();
    if newest_by_cluster.len() > 1 {
        let newest: Vec<String> = newest_by_cluster
            .into_iter()
            .map(|(cluster, name)| format!("{name} of cluster {cluster}"))
            .collect();
        bail!(
            "{} has backups of several clusters; append the name of a backup to the location (newest \
             backups: {})",
            location.display_name(),
            newest.join(", ")
        );
    }

    let mut backups = sort_by_data(backups);
    let (name, newest) = backups.pop().context("the backups were deleted while they were read")?;
    if let Some((other, _)) = backups.iter().rfind(|(_, other)| other.is_ahead_of(&newest)) {
        bail!(
            "backups {name} and {other} each have writes that the other lacks; append one name to the location"
        );
    }
    if name == last_name {
        return Ok((location, last));
    }

    reporter.report_message(format!("selected backup {name}, because it has later writes than {last_name}"));
    let manifest = BackupManifest::read(&location, &name).await?;
    Ok((location, manifest))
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
mod tests {
    use super::*;
    use crate::manifest::{PartEncoding, ShardBackup};

    const REPORTER: ProgressReporter =
        ProgressReporter { progress_interval: Duration::from_secs(1), on_event: |_| {} };

    fn file(name: &str, sha256: &str) -> PartFile {
        let content = PartEncoding::Compressed { sha256: sha256.to_owned(), length: 4 };
        PartFile { name: name.to_owned(), bytes: 4, cold_file: None, content }
    }

    /// Writes a backup of a cluster with one shard.
    async fn add_backup(location: &StorageLocation, name: &str, cluster: &str, files: Vec<PartFile>) {
        for file in files.iter().filter(|file| file.name.starts_with(name)) {
            location.write(&file.name, Bytes::from_static(b"data")).await.unwrap();
        }
        let copy = ShardBackup {
            shard: 0,
            seq: 1,
            epoch: 1,
            node: 2,
            store_format: 5,
            window_ms: 1,
            retention_classes: Vec::new(),
            files,
            missing_cold_files: Vec::new(),
        };
        let manifest = BackupManifest {
            name: name.to_owned(),
            created: "2026-01-01T00:00:00Z".to_owned(),
            build: "0".to_owned(),
            cluster_id: cluster.to_owned(),
            shards: 1,
            replicas: 1,
            min_insync: 1,
            missing: Vec::new(),
            copies: vec![copy],
            limits: Default::default(),
            write_rules: Default::default(),
            derives_instances: false,
            tenant_deletions: Default::default(),
            data_deletions: None,
            lacks_deletions: false,
            lacks_configuration: false,
            credentials: Default::default(),
            configuration: Default::default(),
        };
        manifest.write(location).await.unwrap();
    }

    fn name(day: u32) -> String {
        format!("202601{day:02}T000000Z-000000")
    }

    fn part(day: u32, number: u64) -> String {
        format!("{}/{}", name(day), manifest::part_name(0, number))
    }

    async fn data_files(location: &StorageLocation) -> Vec<String> {
        let directories = list_backups(location).await.unwrap();
        let files_in = |directory: BackupDirectory| {
            let files = directory.files.into_iter().filter(|file| file.name != manifest::FILE_NAME);
            files.map(|file| format!("{}/{}", directory.name, file.name)).collect::<Vec<_>>()
        };
        let mut files: Vec<String> = directories.into_iter().flat_map(files_in).collect();
        files.sort();
        files
    }

    #[tokio::test]
    async fn cleanup_keeps_a_marker_that_is_being_written() {
        let dir = tempfile::tempdir().unwrap();
        let location = StorageLocation::open(dir.path(), []).unwrap();
        let marker = InProgressMarker::acquire(&location, &name(1)).await.unwrap();
        let temporary = format!("{}/{MARKER_FILE}.0000abcd.new", name(2));
        location.write(&temporary, Bytes::new()).await.unwrap();
        clean_up(&location, &mut ManifestCache::default(), &marker, "a", Some(1)).await.unwrap();
        assert!(data_files(&location).await.contains(&temporary));
    }

    #[tokio::test]
    async fn cleanup_deletes_expired_backups_and_unreferenced_files() {
        let dir = tempfile::tempdir().unwrap();
        let location = StorageLocation::open(dir.path(), []).unwrap();
        let (shared, old) = (file(&part(1, 0), "a"), file(&part(1, 1), "b"));
        add_backup(&location, &name(1), "ours", vec![shared.clone(), old]).await;
        add_backup(&location, &name(2), "other", vec![file(&part(2, 0), "c")]).await;
        add_backup(&location, &name(3), "ours", vec![shared.clone(), file(&part(3, 0), "d")]).await;
        // This file belongs to an interrupted backup.
        location.write(&part(4, 0), Bytes::from_static(b"half")).await.unwrap();

        // No file is deleted while another process writes a backup.
        let manifests = &mut ManifestCache::default();
        let marker = InProgressMarker::acquire(&location, &name(6)).await.unwrap();
        let other = InProgressMarker::acquire(&location, &name(5)).await.unwrap();
        let files = data_files(&location).await;
        assert_eq!(clean_up(&location, manifests, &marker, "ours", None).await.unwrap(), 0);
        assert_eq!(data_files(&location).await, files);
        other.release().await.unwrap();

        let reusable = reusable_files(&location, manifests, "ours").await.unwrap();
        assert_eq!(reusable.source_nodes, HashMap::from([(0, 2)]));
        assert_eq!(reusable.files.len(), 4);
        assert_eq!(clean_up(&location, manifests, &marker, "ours", Some(1)).await.unwrap(), 1);
        marker.release().await.unwrap();
        assert_eq!(data_files(&location).await, [part(1, 0), part(2, 0), part(3, 0)]);
        let names: Vec<String> = list_backups(&location)
            .await
            .unwrap()
            .into_iter()
            .filter(BackupDirectory::has_manifest)
            .map(|directory| directory.name)
            .collect();
        assert_eq!(names, [name(2), name(3)], "the backup of another cluster must be retained");
    }

    #[tokio::test]
    async fn backup_of_an_outdated_copy_does_not_expire_later_writes() {
        let dir = tempfile::tempdir().unwrap();
        let location = StorageLocation::open(dir.path(), []).unwrap();
        for day in 1..=3 {
            add_backup(&location, &name(day), "ours", vec![file(&part(day, 0), "a")]).await;
        }
        let mut ahead = BackupManifest::read(&location, &name(2)).await.unwrap();
        ahead.copies[0].seq += 1;
        ahead.write(&location).await.unwrap();

        let marker = InProgressMarker::acquire(&location, &name(3)).await.unwrap();
        clean_up(&location, &mut ManifestCache::default(), &marker, "ours", Some(1)).await.unwrap();
        marker.release().await.unwrap();
        assert_eq!(data_files(&location).await, [part(2, 0), part(3, 0)]);
    }

    /// Writes a backup whose shards end at the given WAL positions.
    async fn add_backup_at(location: &StorageLocation, day: u32, seqs: [u64; 2]) {
        add_backup(location, &name(day), "ours", vec![file(&part(day, 0), "a")]).await;
        let mut manifest = BackupManifest::read(location, &name(day)).await.unwrap();
        let copy = manifest.copies.remove(0);
        manifest.shards = 2;
        manifest.copies =
            (0..).zip(seqs).map(|(shard, seq)| ShardBackup { shard, seq, ..copy.clone() }).collect();
        manifest.write(location).await.unwrap();
    }

    #[tokio::test]
    async fn wal_positions_decide_which_backup_is_newest() {
        let dir = tempfile::tempdir().unwrap();
        let location = StorageLocation::open(dir.path(), []).unwrap();
        // The clock was ahead for the first backup.
        for (day, seqs) in [(9, [1, 1]), (2, [2, 1]), (3, [2, 2])] {
            add_backup_at(&location, day, seqs).await;
        }
        assert_eq!(find_backup(&location, REPORTER).await.unwrap().1.name, name(3));

        let marker = InProgressMarker::acquire(&location, &name(3)).await.unwrap();
        clean_up(&location, &mut ManifestCache::default(), &marker, "ours", Some(2)).await.unwrap();
        marker.release().await.unwrap();
        assert_eq!(data_files(&location).await, [part(2, 0), part(3, 0)]);

        add_backup_at(&location, 4, [3, 1]).await;
        let error = find_backup(&location, REPORTER).await.unwrap_err().to_string();
        assert!(error.contains(&name(3)) && error.contains(&name(4)), "{error}");

        // The data directory was rolled back, and has received other writes since.
        let mut rolled_back = BackupManifest::read(&location, &name(4)).await.unwrap();
        rolled_back.copies[0].seq = 1;
        rolled_back.copies[0].epoch += 1;
        rolled_back.write(&location).await.unwrap();
        assert!(find_backup(&location, REPORTER).await.is_err());
    }

    #[tokio::test]
    async fn backup_with_a_missing_file_does_not_count() {
        let dir = tempfile::tempdir().unwrap();
        let location = StorageLocation::open(dir.path(), []).unwrap();
        add_backup(&location, &name(1), "ours", vec![file(&part(1, 0), "a")]).await;
        add_backup(&location, &name(2), "ours", vec![file(&part(1, 0), "a"), file(&part(2, 0), "b")]).await;
        assert!(newest_backup_time(&location, "ours").await.unwrap().is_some());

        location.remove(&part(1, 0)).await.unwrap();
        assert!(newest_backup_time(&location, "ours").await.unwrap().is_none());
        let manifest = BackupManifest::read(&location, &name(2)).await.unwrap();
        for target in [location.child(&name(2)), location] {
            let missing = StoredFiles::list(&target).await.unwrap().find_missing(&manifest);
            assert_eq!(Vec::from_iter(missing), [part(1, 0)]);
        }
    }

    #[tokio::test]
    async fn requires_backup_name_if_location_has_several_clusters() {
        let dir = tempfile::tempdir().unwrap();
        let location = StorageLocation::open(dir.path(), []).unwrap();
        add_backup(&location, &name(1), "lost", vec![file(&part(1, 0), "a")]).await;
        assert_eq!(find_backup(&location, REPORTER).await.unwrap().1.name, name(1));
        add_backup(&location, &name(2), "new", Vec::new()).await;
        let error = find_backup(&location, REPORTER).await.unwrap_err().to_string();
        assert!(error.contains(&format!("{} of cluster lost", name(1))), "{error}");
        let first = StorageLocation::open(&dir.path().join(name(1)), []).unwrap();
        assert_eq!(find_backup(&first, REPORTER).await.unwrap().1.cluster_id, "lost");
    }

    #[tokio::test]
    async fn cleanup_keeps_files_pinned_by_a_reader() {
        let dir = tempfile::tempdir().unwrap();
        let location = StorageLocation::open(dir.path(), []).unwrap();
        add_backup(&location, &name(1), "ours", vec![file(&part(1, 0), "a")]).await;
        add_backup(&location, &name(2), "ours", vec![file(&part(2, 0), "b")]).await;
        let manifests = &mut ManifestCache::default();
        let reader_marker = pin_files(&location).await.unwrap();
        let marker = InProgressMarker::acquire(&location, &name(3)).await.unwrap();
        assert_eq!(clean_up(&location, manifests, &marker, "ours", Some(1)).await.unwrap(), 1);
        assert!(data_files(&location).await.contains(&part(1, 0)));
        reader_marker.release().await.unwrap();
        clean_up(&location, manifests, &marker, "ours", Some(1)).await.unwrap();
        assert!(!data_files(&location).await.contains(&part(1, 0)));
        location.write(&part(3, 0), Bytes::from_static(b"half")).await.unwrap();
        delete_failed_backup(&location, &name(3)).await.unwrap();
        marker.release().await.unwrap();
        assert_eq!(data_files(&location).await, [part(2, 0)]);
    }

    #[test]
    fn newest_backup_with_all_shards_never_expires() {
        let backups = |complete: &[bool]| -> Vec<RetentionCandidate> {
            let named_flags = complete.iter().zip('a'..);
            named_flags
                .map(|(is_complete, name)| RetentionCandidate {
                    name: name.to_string(),
                    is_complete: *is_complete,
                })
                .collect()
        };
        let expired = |complete: &[bool], keep| {
            expired_backups(&backups(complete), keep).into_iter().collect::<String>()
        };
        assert_eq!(expired(&[true, true, true], 2), "a");
        assert_eq!(expired(&[true, true, false, false], 1), "ac");
        assert_eq!(expired(&[true, true], 5), "");
        assert_eq!(expired(&[false, false], 0), "a");
    }

    #[tokio::test]
    async fn rejects_location_with_unrelated_files() {
        let dir = tempfile::tempdir().unwrap();
        let location = StorageLocation::open(dir.path(), []).unwrap();
        std::fs::create_dir(dir.path().join("lost+found")).unwrap();
        check_usable(&location).await.unwrap();
        std::fs::write(dir.path().join("backup.json"), "of an older build").unwrap();
        assert!(check_usable(&location).await.unwrap_err().to_string().contains("is not empty"));
        add_backup(&location, &name(1), "ours", Vec::new()).await;
        check_usable(&location).await.unwrap();
    }
}
