//! Tests of the cleanup, retention and selection of the backups in a location.

use super::*;
use crate::manifest::{PartEncoding, ShardBackup};
use crate::progress::ProgressReporter;
use crate::selection::find_backup;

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
    let expired =
        |complete: &[bool], keep| expired_backups(&backups(complete), keep).into_iter().collect::<String>();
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
