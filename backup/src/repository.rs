//! The backups of a location, one directory each, and how concurrent processes share them without locks.
//!
//! A backup reuses files of earlier backups, which must not be deleted meanwhile. A process therefore writes
//! an in-progress marker to its directory before it lists the location, and renews the marker until its
//! manifest is written. Cleanup first deletes manifests, then looks for markers, and deletes no other file if
//! it finds one. A backup writes only to its own directory, whose name is unique.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::time::{Duration, SystemTime};

use anyhow::{Result, bail, ensure};
use bytes::Bytes;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::location::{BackupLocation, ObjectInfo};
use crate::manifest::{self, Manifest, PartFile};
use crate::manifest_cache::ManifestCache;

/// The file name of an [`InProgressMarker`].
const MARKER: &str = "running";
/// The renewal interval of a marker, and the age at which its process is presumed dead.
const RENEW_EVERY: Duration = Duration::from_secs(60);
const DEAD_AFTER: Duration = Duration::from_secs(3_600);
/// Directories that a file system creates in its root. A location with only these counts as empty.
const NO_CONTENT: [&str; 1] = ["lost+found"];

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

    /// Returns when the marker was last written. The temporary file of a marker counts too, because deleting it
    /// would make the write of the marker fail.
    fn marker_time(&self) -> Option<Duration> {
        self.files.iter().filter(|file| file.name.starts_with(MARKER)).map(|file| file.written).max()
    }

    /// Returns whether the manifest exists, which means that the backup is finished.
    pub(crate) fn has_manifest(&self) -> bool {
        self.file(manifest::FILE).is_some()
    }

    /// Returns whether it has the marker of a process that writes or reads backups, or that was interrupted.
    pub fn is_in_progress(&self) -> bool {
        self.file(MARKER).is_some()
    }
}

/// Lists the backup directories of a location, oldest first.
pub async fn list_backups(location: &BackupLocation) -> Result<Vec<BackupDirectory>> {
    let mut names = location.names().await?;
    names.retain(|name| manifest::is_name(name));
    names.sort_unstable();
    let mut folders = Vec::with_capacity(names.len());
    for name in names {
        let files = location.files(&name).await?;
        folders.push(BackupDirectory { name, files });
    }
    Ok(folders)
}

/// Returns the start time of a cluster's newest backup. Backups with an unreadable manifest are ignored.
pub async fn newest_backup_time(
    location: &BackupLocation,
    cluster_id: &str,
) -> Result<Option<jiff::Timestamp>> {
    for folder in list_backups(location).await?.iter().rev().filter(|folder| folder.has_manifest()) {
        let Ok(manifest) = Manifest::read(location, &folder.name).await else { continue };
        if manifest.cluster_id == cluster_id {
            return Ok(Some(manifest.created.parse()?));
        }
    }
    Ok(None)
}

/// Returns the backup whose directory is `named`, or the newest backup if `named` is a location.
///
/// # Errors
/// If there is no backup, its manifest is unusable, or the location has backups of several clusters. After a data loss, the
/// newest backup could be that of the empty replacement cluster.
pub(crate) async fn find(named: &BackupLocation) -> Result<(BackupLocation, Manifest)> {
    let (location, names) = named_by(named).await?;
    let manifest = Manifest::read(&location, names.last().map_or("", String::as_str)).await?;
    let mut newest = BTreeMap::from([(manifest.cluster_id.clone(), manifest.name.clone())]);
    for name in names.iter().rev().skip(1) {
        if let Ok(other) = Manifest::read(&location, name).await {
            newest.entry(other.cluster_id).or_insert(other.name);
        }
    }
    if newest.len() > 1 {
        let newest: Vec<String> =
            newest.into_iter().map(|(cluster, name)| format!("{name} of cluster {cluster}")).collect();
        bail!(
            "{} has backups of several clusters: name one as PLACE/NAME. The newest are {}",
            location.shown(),
            newest.join(", ")
        );
    }
    Ok((location, manifest))
}

/// Runs `work` while a marker keeps other processes from deleting files of the backups in `named`.
pub(crate) async fn with_files_pinned<T>(named: &BackupLocation, work: impl Future<Output = T>) -> T {
    let marker = pin_files(named).await;
    let done = work.await;
    if let Some(marker) = marker {
        // If this fails, the marker expires after `DEAD_AFTER`.
        let _ = marker.end().await;
    }
    done
}

/// Sets a marker that protects the files of the backups in `named`. Returns `None` if the location is not
/// writable, in which case the files are unprotected.
async fn pin_files(named: &BackupLocation) -> Option<InProgressMarker> {
    let (location, names) = named_by(named).await.ok()?;
    if names.iter().all(String::is_empty) {
        return None;
    }
    InProgressMarker::set(&location, &manifest::new_name(jiff::Timestamp::now())).await.ok()
}

/// Resolves `named` to a location and the names of its finished backups, oldest first. If `named` is a backup directory,
/// only that backup is returned. If there are none, the single empty name refers to a possible backup in the legacy layout.
pub(crate) async fn named_by(named: &BackupLocation) -> Result<(BackupLocation, Vec<String>)> {
    if let Some((parent, name)) = named.parent().filter(|(_, name)| manifest::is_name(name)) {
        return Ok((parent, vec![name]));
    }
    let whole = list_backups(named).await?.into_iter().filter(BackupDirectory::has_manifest);
    let mut names: Vec<String> = whole.map(|folder| folder.name).collect();
    if names.is_empty() {
        names.push(String::new());
    }
    Ok((named.clone(), names))
}

/// Rejects a non-empty location that is not a backup repository. It may hold unrelated files or a legacy backup.
pub(crate) async fn check_usable(location: &BackupLocation) -> Result<()> {
    let names = location.names().await?;
    let mut is_used = names.iter().any(|name| manifest::is_name(name));
    if !is_used && names.iter().any(|name| name == manifest::FILE) {
        // All backup directories may have been deleted by hand, leaving only the top-level manifest.
        is_used = Manifest::find(location, "")
            .await
            .is_ok_and(|beside| beside.is_some_and(|beside| !beside.name.is_empty()));
    }
    let is_empty = names.iter().all(|name| NO_CONTENT.contains(&name.as_str()));
    ensure!(is_used || is_empty, "{} is not empty: give a directory of its own", location.shown());
    Ok(())
}

/// A periodically renewed file that keeps other processes from deleting files in the location.
pub(crate) struct InProgressMarker {
    location: BackupLocation,
    name: String,
    renewing: JoinHandle<()>,
    renewed: watch::Receiver<SystemTime>,
    /// Dropping this sender stops the renewal.
    stop: oneshot::Sender<()>,
}

impl InProgressMarker {
    /// Writes a marker to the directory `name`. The caller must do this before it looks for reusable files.
    pub(crate) async fn set(location: &BackupLocation, name: &str) -> Result<Self> {
        let file = format!("{name}/{MARKER}");
        let text = Bytes::from_static(b"backups are being written or read here\n");
        location.write(&file, text.clone()).await?;
        let (sender, renewed) = watch::channel(SystemTime::now());
        let (stop, mut stopped) = oneshot::channel();
        let to = location.clone();
        let renewing = tokio::spawn(async move {
            while timeout(RENEW_EVERY, &mut stopped).await.is_err() {
                // A failed renewal is retried at the next interval, long before the marker expires.
                if to.write(&file, text.clone()).await.is_ok() {
                    sender.send_replace(SystemTime::now());
                }
            }
        });
        Ok(Self { location: location.clone(), name: name.to_owned(), renewing, renewed, stop })
    }

    /// Fails if the marker is close to expiring or has expired, for example because the machine was suspended.
    pub(crate) fn check(&self) -> Result<()> {
        let since = self.renewed.borrow().elapsed().unwrap_or_default();
        ensure!(
            since < DEAD_AFTER / 2,
            "nothing could be written for {} minutes, so files that the backup needs may be gone: begin again",
            since.as_secs() / 60
        );
        Ok(())
    }

    /// Stops the renewal and deletes the marker.
    pub(crate) async fn end(self) -> Result<()> {
        // Wait for a renewal in progress, which could otherwise recreate the marker after its deletion.
        drop(self.stop);
        self.renewing.await?;
        self.location.remove(&format!("{}/{MARKER}", self.name)).await
    }
}

/// Deletes the files of a failed backup. No other backup refers to them.
pub(crate) async fn abandon(location: &BackupLocation, name: &str) -> Result<()> {
    for file in location.files(name).await?.iter().filter(|file| file.name != MARKER) {
        location.remove(&format!("{name}/{}", file.name)).await?;
    }
    Ok(())
}

/// The files of earlier backups that a new backup can refer to.
#[derive(Default)]
pub(crate) struct ReusableFiles {
    /// Files by the SHA-256 of their uncompressed content.
    pub(crate) files: HashMap<String, PartFile>,
    /// The source node of each shard's latest copy. Other replicas divide the same data into different generations.
    pub(crate) nodes: HashMap<u32, u64>,
}

/// Collects the files of earlier backups. Files that are missing or have the wrong size are skipped, so that
/// the next backup writes them again.
pub(crate) async fn reusable_files(
    location: &BackupLocation,
    manifests: &mut ManifestCache,
    cluster_id: &str,
) -> Result<ReusableFiles> {
    let folders = list_backups(location).await?;
    let sizes: HashMap<String, u64> = folders
        .iter()
        .flat_map(|folder| {
            folder.files.iter().map(|file| (format!("{}/{}", folder.name, file.name), file.bytes))
        })
        .collect();
    let mut known = ReusableFiles::default();
    for folder in folders.iter().filter(|folder| folder.has_manifest()) {
        // Skip manifests that are corrupt or were just deleted. `tricord check` reports the corruption.
        let Ok(Some(manifest)) = manifests.find(location, &folder.name).await else { continue };
        if manifest.cluster_id == cluster_id {
            known.nodes.extend(&manifest.nodes);
        }
        for file in &manifest.files {
            let manifest::Content::Packed { sha256, .. } = &file.content else { continue };
            if sizes.get(&file.name) == Some(&file.bytes) {
                known.files.insert(sha256.clone(), PartFile::clone(file));
            }
        }
    }
    Ok(known)
}

struct RetentionCandidate {
    name: String,
    is_complete: bool,
}

/// Returns the expired backups among `backups`, which belong to one cluster and are sorted oldest first. The last `keep`
/// backups and the newest backup with all shards never expire.
fn past(backups: &[RetentionCandidate], keep: usize) -> BTreeSet<&str> {
    let last_complete = backups.iter().rposition(|backup| backup.is_complete);
    let old = backups.iter().enumerate().take(backups.len().saturating_sub(keep.max(1)));
    old.filter(|(at, _)| Some(*at) != last_complete).map(|(_, backup)| backup.name.as_str()).collect()
}

/// Deletes all but the last `keep` backups of a cluster, then all unreferenced files, including those of
/// interrupted backups. Returns the number of deleted backups.
///
/// # Errors
/// If a deletion fails, or a manifest is unreadable and could refer to any file. A later call continues the
/// work.
pub(crate) async fn clean_up(
    location: &BackupLocation,
    manifests: &mut ManifestCache,
    marker: &InProgressMarker,
    cluster_id: &str,
    keep: Option<usize>,
) -> Result<usize> {
    let before = list_backups(location).await?;
    let mut backups = Vec::new();
    let mut remaining = HashMap::new();
    for folder in before.iter().filter(|folder| folder.has_manifest()) {
        let Some(manifest) = manifests.find(location, &folder.name).await? else { continue };
        if manifest.cluster_id == cluster_id {
            backups
                .push(RetentionCandidate { name: folder.name.clone(), is_complete: manifest.has_all_shards });
        }
        remaining.insert(folder.name.clone(), manifest);
    }
    let mut past = keep.map(|keep| past(&backups, keep)).unwrap_or_default();
    // Never delete this process's own backup. If another process has finished a newer one, its cleanup decides.
    past.remove(marker.name.as_str());
    for name in &past {
        location.remove(&Manifest::file_of(name)).await?;
        remaining.remove(*name);
    }
    // The order matters: check markers, then list new manifests. A process that read one of the deleted manifests either
    // still has its marker or has already written its own manifest.
    if is_anybody_else_there(&list_backups(location).await?, &marker.name) {
        return Ok(past.len());
    }
    let is_new = |folder: &&BackupDirectory| {
        folder.has_manifest() && !before.iter().any(|known| known.name == folder.name && known.has_manifest())
    };
    for folder in list_backups(location).await?.iter().filter(is_new) {
        if let Some(manifest) = manifests.find(location, &folder.name).await? {
            remaining.insert(folder.name.clone(), manifest);
        }
    }
    let needed: HashSet<&str> =
        remaining.values().flat_map(|manifest| &manifest.files).map(|file| file.name.as_str()).collect();
    for folder in before.iter().filter(|folder| folder.name != marker.name) {
        for file in folder.files.iter().filter(|file| file.name != manifest::FILE) {
            let name = format!("{}/{}", folder.name, file.name);
            if !needed.contains(name.as_str()) {
                location.remove(&name).await?;
            }
        }
    }
    Ok(past.len())
}

/// Returns whether another process has an unexpired marker. The modification time of the caller's marker serves as the
/// current time, so that only the storage system's clock is used.
fn is_anybody_else_there(folders: &[BackupDirectory], own: &str) -> bool {
    let marks: Vec<(&str, Duration)> =
        folders.iter().filter_map(|folder| Some((folder.name.as_str(), folder.marker_time()?))).collect();
    let Some((_, now)) = marks.iter().find(|(name, _)| *name == own) else { return true };
    marks.iter().any(|(name, written)| *name != own && *written + DEAD_AFTER > *now)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manifest::{Content, ShardBackup};

    fn file(name: &str, sha256: &str) -> PartFile {
        let content = Content::Packed { sha256: sha256.to_owned(), length: 4 };
        PartFile { name: name.to_owned(), bytes: 4, content }
    }

    /// Writes a backup of a cluster with one shard.
    async fn add(location: &BackupLocation, name: &str, cluster: &str, files: Vec<PartFile>) {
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
        };
        let manifest = Manifest {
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
            credentials: Default::default(),
            rules: Vec::new(),
        };
        manifest.write(location).await.unwrap();
    }

    fn name(day: u32) -> String {
        format!("202601{day:02}T000000Z-000000")
    }

    fn part(day: u32, number: u64) -> String {
        format!("{}/{}", name(day), manifest::part_name(0, number))
    }

    async fn all(location: &BackupLocation) -> Vec<String> {
        let folders = list_backups(location).await.unwrap();
        let in_folder = |folder: BackupDirectory| {
            let files = folder.files.into_iter().filter(|file| file.name != manifest::FILE);
            files.map(|file| format!("{}/{}", folder.name, file.name)).collect::<Vec<_>>()
        };
        let mut files: Vec<String> = folders.into_iter().flat_map(in_folder).collect();
        files.sort();
        files
    }

    #[tokio::test]
    async fn cleanup_keeps_a_marker_that_is_being_written() {
        let dir = tempfile::tempdir().unwrap();
        let location = BackupLocation::open(dir.path(), []).unwrap();
        let marker = InProgressMarker::set(&location, &name(1)).await.unwrap();
        let temporary = format!("{}/{MARKER}.0000abcd.new", name(2));
        location.write(&temporary, Bytes::new()).await.unwrap();
        clean_up(&location, &mut ManifestCache::default(), &marker, "a", Some(1)).await.unwrap();
        assert!(all(&location).await.contains(&temporary));
    }

    #[tokio::test]
    async fn old_backups_go_with_the_files_that_no_other_needs() {
        let dir = tempfile::tempdir().unwrap();
        let location = BackupLocation::open(dir.path(), []).unwrap();
        let (shared, old) = (file(&part(1, 0), "a"), file(&part(1, 1), "b"));
        add(&location, &name(1), "ours", vec![shared.clone(), old]).await;
        add(&location, &name(2), "other", vec![file(&part(2, 0), "c")]).await;
        add(&location, &name(3), "ours", vec![shared.clone(), file(&part(3, 0), "d")]).await;
        // This file belongs to an interrupted backup.
        location.write(&part(4, 0), Bytes::from_static(b"half")).await.unwrap();

        // No file is deleted while another process writes a backup.
        let manifests = &mut ManifestCache::default();
        let marker = InProgressMarker::set(&location, &name(6)).await.unwrap();
        let other = InProgressMarker::set(&location, &name(5)).await.unwrap();
        let files = all(&location).await;
        assert_eq!(clean_up(&location, manifests, &marker, "ours", None).await.unwrap(), 0);
        assert_eq!(all(&location).await, files);
        other.end().await.unwrap();

        let known = reusable_files(&location, manifests, "ours").await.unwrap();
        assert_eq!(known.nodes, HashMap::from([(0, 2)]));
        assert_eq!(known.files.len(), 4);
        assert_eq!(clean_up(&location, manifests, &marker, "ours", Some(1)).await.unwrap(), 1);
        marker.end().await.unwrap();
        assert_eq!(all(&location).await, [part(1, 0), part(2, 0), part(3, 0)]);
        let names: Vec<String> = list_backups(&location)
            .await
            .unwrap()
            .into_iter()
            .filter(BackupDirectory::has_manifest)
            .map(|folder| folder.name)
            .collect();
        assert_eq!(names, [name(2), name(3)], "that of another cluster stays");
    }

    #[tokio::test]
    async fn of_several_clusters_one_has_to_be_named() {
        let dir = tempfile::tempdir().unwrap();
        let location = BackupLocation::open(dir.path(), []).unwrap();
        add(&location, &name(1), "lost", vec![file(&part(1, 0), "a")]).await;
        assert_eq!(find(&location).await.unwrap().1.name, name(1));
        add(&location, &name(2), "new", Vec::new()).await;
        let error = find(&location).await.unwrap_err().to_string();
        assert!(error.contains(&format!("{} of cluster lost", name(1))), "{error}");
        let first = BackupLocation::open(&dir.path().join(name(1)), []).unwrap();
        assert_eq!(find(&first).await.unwrap().1.cluster_id, "lost");
    }

    #[tokio::test]
    async fn backups_that_are_read_keep_their_files() {
        let dir = tempfile::tempdir().unwrap();
        let location = BackupLocation::open(dir.path(), []).unwrap();
        add(&location, &name(1), "ours", vec![file(&part(1, 0), "a")]).await;
        add(&location, &name(2), "ours", vec![file(&part(2, 0), "b")]).await;
        let manifests = &mut ManifestCache::default();
        let reading = pin_files(&location).await.unwrap();
        let marker = InProgressMarker::set(&location, &name(3)).await.unwrap();
        assert_eq!(clean_up(&location, manifests, &marker, "ours", Some(1)).await.unwrap(), 1);
        assert!(all(&location).await.contains(&part(1, 0)));
        reading.end().await.unwrap();
        clean_up(&location, manifests, &marker, "ours", Some(1)).await.unwrap();
        assert!(!all(&location).await.contains(&part(1, 0)));
        location.write(&part(3, 0), Bytes::from_static(b"half")).await.unwrap();
        abandon(&location, &name(3)).await.unwrap();
        marker.end().await.unwrap();
        assert_eq!(all(&location).await, [part(2, 0)]);
    }

    #[test]
    fn the_last_backup_with_all_shards_is_never_removed() {
        let backups = |complete: &[bool]| -> Vec<RetentionCandidate> {
            let all = complete.iter().zip('a'..);
            all.map(|(is_complete, name)| RetentionCandidate {
                name: name.to_string(),
                is_complete: *is_complete,
            })
            .collect()
        };
        let gone = |complete: &[bool], keep| past(&backups(complete), keep).into_iter().collect::<String>();
        assert_eq!(gone(&[true, true, true], 2), "a");
        assert_eq!(gone(&[true, true, false, false], 1), "ac");
        assert_eq!(gone(&[true, true], 5), "");
        assert_eq!(gone(&[false, false], 0), "a");
    }

    #[tokio::test]
    async fn only_places_of_backups_are_used() {
        let dir = tempfile::tempdir().unwrap();
        let location = BackupLocation::open(dir.path(), []).unwrap();
        std::fs::create_dir(dir.path().join("lost+found")).unwrap();
        check_usable(&location).await.unwrap();
        std::fs::write(dir.path().join("backup.json"), "of an older build").unwrap();
        assert!(check_usable(&location).await.unwrap_err().to_string().contains("is not empty"));
        add(&location, &name(1), "ours", Vec::new()).await;
        check_usable(&location).await.unwrap();
    }
}
