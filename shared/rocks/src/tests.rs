//! Tests of reads, writes and ingestion, and of recovery from corrupt SST files.

use std::collections::BTreeSet;

use super::*;

fn families() -> Vec<ColumnFamilySpec> {
    vec![
        ColumnFamilySpec { name: "plain", compress: false, bloom: false, block_bytes: 16 << 10 },
        ColumnFamilySpec { name: "packed", compress: true, bloom: true, block_bytes: 16 << 10 },
    ]
}

fn open(path: &Path) -> RocksDb {
    RocksDb::open(path, &RocksOptions { families: families(), ..RocksOptions::default() }).unwrap()
}

fn keys(rocks: &RocksDb, family: &str) -> Vec<Vec<u8>> {
    try_keys(rocks, family).unwrap()
}

fn try_keys(rocks: &RocksDb, family: &str) -> Result<Vec<Vec<u8>>, Error> {
    let mut found = Vec::new();
    rocks.scan::<Error>(family, b"", b"\xff", &mut |key, _| {
        found.push(key.to_vec());
        Ok(true)
    })?;
    Ok(found)
}

#[test]
fn batch_survives_reopen() {
    let dir = tempfile::tempdir().unwrap();
    let rocks = open(dir.path());
    let mut batch = rocks.batch();
    batch.put("plain", b"a", b"1");
    batch.put("packed", b"b", b"2");
    rocks.write(batch, true).unwrap();
    drop(rocks);
    let rocks = open(dir.path());
    assert_eq!(rocks.get("plain", b"a").unwrap().as_deref(), Some(&b"1"[..]));
    assert_eq!(rocks.get("packed", b"b").unwrap().as_deref(), Some(&b"2"[..]));
    assert!(rocks.get("packed", b"c").unwrap().is_none());
}

#[test]
fn second_open_reports_lock() {
    let dir = tempfile::tempdir().unwrap();
    let _first = open(dir.path());
    let second = RocksDb::open(dir.path(), &RocksOptions { families: families(), ..RocksOptions::default() });
    assert!(matches!(second.err(), Some(Error::Locked { .. })));
}

#[test]
fn sst_is_ingested_at_bottom_level_and_dropped_entirely() {
    let dir = tempfile::tempdir().unwrap();
    let rocks = open(&dir.path().join("db"));
    for window in 0..3u8 {
        let path = dir.path().join(format!("{window}.sst"));
        let mut file = rocks.sst_writer("packed", &path).unwrap();
        for n in (0..50u8).rev() {
            file.put(vec![window, n], vec![n; 100]);
        }
        assert!(file.finish().unwrap() > 0);
        rocks.ingest("packed", &[path]).unwrap();
    }
    assert!(rocks.file_stats("packed").unwrap().iter().all(|(_, level, _)| *level == 6));
    let paths = rocks.file_paths("packed").unwrap();
    assert!(paths.iter().all(|(path, bytes)| path.metadata().unwrap().len() == *bytes));
    assert!(paths.len() == 3 && paths[0].0 > paths[2].0, "{paths:?}");
    rocks.delete_range("packed", &[1], &[2]).unwrap();
    assert_eq!(rocks.file_stats("packed").unwrap().len(), 2);
    assert_eq!(keys(&rocks, "packed").len(), 100);
}

#[test]
fn sst_is_written_in_ascending_parts() {
    let dir = tempfile::tempdir().unwrap();
    let rocks = open(&dir.path().join("db"));
    let write = |parts: [&[u8]; 3]| {
        let path = dir.path().join("parts.sst");
        let mut file = rocks.sst_writer("packed", &path)?;
        for part in parts {
            part.iter().for_each(|key| file.put(vec![*key], Vec::new()));
            file.write_buffered()?;
        }

        assert!(!file.is_empty());
        file.finish()?;
        rocks.ingest("packed", &[path])
    };

    assert!(write([&[], &[3, 1], &[2]]).is_err());
    write([&[], &[2, 1], &[3]]).unwrap();
    assert_eq!(keys(&rocks, "packed").len(), 3);
}

#[test]
fn rejects_unknown_column_family() {
    let dir = tempfile::tempdir().unwrap();
    let rocks = open(dir.path());
    assert!(rocks.get("other", b"a").is_err());
    let mut batch = rocks.batch();
    batch.put("other", b"a", b"");
    assert!(rocks.write(batch, false).is_err());
}

#[test]
fn detects_bit_flip() {
    let dir = tempfile::tempdir().unwrap();
    let rocks = open(&dir.path().join("db"));
    let path = dir.path().join("a.sst");
    let mut file = rocks.sst_writer("plain", &path).unwrap();
    (0..100u8).for_each(|n| file.put(vec![n], vec![n; 1000]));
    file.finish().unwrap();
    rocks.ingest("plain", &[path]).unwrap();
    drop(rocks);
    let files = std::fs::read_dir(dir.path().join("db")).unwrap().map(|entry| entry.unwrap().path());
    let stored = files
        .filter(|path| path.extension().is_some_and(|e| e == "sst"))
        .max_by_key(|p| p.metadata().unwrap().len());
    let stored = stored.unwrap();
    let mut bytes = std::fs::read(&stored).unwrap();
    bytes[500] ^= 1;
    std::fs::write(&stored, bytes).unwrap();
    let rocks = open(&dir.path().join("db"));
    assert!(rocks.get("plain", &[0]).err().unwrap().is_corruption());
}

/// Creates a database with four single-key files below L0, and returns the path of the third.
fn create_four_files(dir: &Path) -> PathBuf {
    let rocks = open(&dir.join("db"));
    for window in 0..4u8 {
        let path = dir.join(format!("{window}.sst"));
        let mut file = rocks.sst_writer("plain", &path).unwrap();
        file.put(vec![window, 1], vec![window; 100]);
        file.finish().unwrap();
        rocks.ingest("plain", &[path]).unwrap();
    }
    rocks.file_paths("plain").unwrap().remove(1).0
}

#[test]
fn missing_file_affects_only_its_keys() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::remove_file(create_four_files(dir.path())).unwrap();
    let options = RocksOptions { families: families(), tolerate_corruption: true, ..RocksOptions::default() };
    assert!(
        RocksDb::open(
            &dir.path().join("db"),
            &RocksOptions { tolerate_corruption: false, ..options.clone() }
        )
        .is_err()
    );
    for read_only in [true, false] {
        let rocks = if read_only {
            RocksDb::open_read_only(&dir.path().join("db"), &options).unwrap()
        } else {
            RocksDb::open(&dir.path().join("db"), &options).unwrap()
        };
        let found = |key: &[u8]| rocks.get("plain", key).map(|value| value.is_some());
        assert!(found(&[0, 1]).unwrap() && found(&[3, 1]).unwrap());
        assert!(found(&[2, 1]).unwrap_err().is_corruption());
        let mut cursor = rocks.cursor("plain", &[], &[9]).unwrap();
        let mut seen = Vec::new();
        for target in [&[0u8, 0], &[1, 0], &[2, 0], &[3, 0]] {
            cursor.seek(target);
            seen.push(cursor.item().map(|(key, _)| key.to_vec()).ok_or(cursor.status().is_err()));
        }
        assert_eq!(seen, [Ok(vec![0, 1]), Ok(vec![1, 1]), Err(true), Ok(vec![3, 1])]);
    }
    assert_third_file_is_dropped(&RocksDb::open(&dir.path().join("db"), &options).unwrap());
}

/// Asserts that the third of the four files is reported as corrupt and can be dropped.
fn assert_third_file_is_dropped(rocks: &RocksDb) {
    assert!(try_keys(rocks, "plain").is_err());
    let corrupt = rocks.corrupt_files("plain").unwrap();
    assert_eq!((corrupt.len(), &corrupt[0].first_key, &corrupt[0].last_key), (1, &vec![2, 1], &vec![2, 1]));
    rocks.drop_corrupt_files("plain", &corrupt).unwrap();
    assert_eq!(rocks.corrupt_files("plain").unwrap(), []);
    assert_eq!(try_keys(rocks, "plain").unwrap(), [vec![0, 1], vec![1, 1], vec![3, 1]]);
}

#[test]
fn finds_corrupt_file_that_error_does_not_mention() {
    let dir = tempfile::tempdir().unwrap();
    let third = create_four_files(dir.path());
    let mut bytes = std::fs::read(&third).unwrap();
    // Corrupt the name of the first property, so that the properties are out of order.
    let offset = bytes.windows(10).position(|part| part == b"index.type").unwrap();
    bytes[offset] = b'y';
    std::fs::write(&third, bytes).unwrap();
    let options = RocksOptions { families: families(), tolerate_corruption: true, ..RocksOptions::default() };
    let rocks = RocksDb::open(&dir.path().join("db"), &options).unwrap();
    let error = rocks.get("plain", &[2, 1]).err().unwrap();
    assert!(error.is_unattributed_corruption(), "{error}");
    assert_third_file_is_dropped(&rocks);
}

/// Applies a function to every SST file of a database.
fn for_each_sst(dir: &Path, action: impl Fn(&Path)) {
    let files = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    files
        .filter(|path| path.extension().is_some_and(|extension| extension == "sst"))
        .for_each(|path| action(&path));
}

#[test]
fn rewrite_removes_corrupt_files() {
    let dir = tempfile::tempdir().unwrap();
    let options = RocksOptions { families: families(), tolerate_corruption: true, ..RocksOptions::default() };
    let mut rocks = open(dir.path());
    for round in 0..3u8 {
        for n in 0..2u8 {
            let mut batch = rocks.batch();
            batch.put("plain", &[1, n], &[round]);
            batch.put("packed", &[1], &[round]);
            rocks.write(batch, true).unwrap();
            // Both flushes create L0 files, which RocksDB cannot drop.
            rocks.flush("plain").unwrap();
        }
        assert!(rocks.file_stats("plain").unwrap().iter().all(|(_, level, _)| *level == 0));
        drop(rocks);
        for_each_sst(dir.path(), |path| std::fs::remove_file(path).unwrap());
        rocks = RocksDb::open(dir.path(), &options).unwrap();
        assert!(try_keys(&rocks, "plain").is_err());
        let reader = rocks.cursor("plain", &[], &[9]).unwrap();
        rocks
            .rewrite_family::<Error>("plain", &mut |rewrite| {
                (0..100u8).try_for_each(|n| rewrite.put(&[3, n], &[n; 50_000]))
            })
            .unwrap();
        assert!(reader.status().is_err(), "an existing reader still sees the old column family");
        drop(reader);
        for _ in 0..2 {
            assert_eq!(keys(&rocks, "plain").len(), 100);
            assert!(rocks.get("plain", &[1, 0]).unwrap().is_none());
            assert_eq!(rocks.get("packed", &[1]).unwrap().as_deref(), Some(&[round][..]));
            drop(rocks);
            let read_only = RocksDb::open_read_only(dir.path(), &options).unwrap();
            assert_eq!(keys(&read_only, "plain").len(), 100);
            rocks = RocksDb::open(dir.path(), &options).unwrap();
        }
        let listed = RawDb::list_cf(&rocksdb::Options::default(), dir.path()).unwrap();
        assert_eq!(listed.len(), 3, "the old column family should be dropped: {listed:?}");
        let mut batch = rocks.batch();
        batch.delete_range("plain", &[3], &[4]);
        rocks.write(batch, true).unwrap();
    }
}

#[test]
fn rewrite_takes_effect_only_when_complete() {
    let dir = tempfile::tempdir().unwrap();
    let rocks = open(dir.path());
    let mut batch = rocks.batch();
    batch.put("plain", b"a", b"1");
    rocks.write(batch, true).unwrap();
    let failed = rocks.rewrite_family("plain", &mut |rewrite| {
        rewrite.put(b"b", b"2")?;
        Err(Error::Invalid("no".to_owned()))
    });
    assert_eq!(failed, Err(Error::Invalid("no".to_owned())));
    assert_eq!(keys(&rocks, "plain"), [b"a".to_vec()]);
    // Simulate a crash before the end marker is written, and then a crash after it.
    drop(rocks);
    for (end_marker, expected) in [(None, b"a"), (Some(LAST_KEY), b"b")] {
        let rocks = open(dir.path());
        rocks.db.create_cf("plain~2", &rocksdb::Options::default()).unwrap();
        let handle = rocks.db.cf_handle("plain~2").unwrap();
        rocks.db.put_cf(&handle, b"b", b"2").unwrap();
        end_marker.into_iter().for_each(|end_marker| rocks.db.put_cf(&handle, end_marker, b"").unwrap());
        drop(handle);
        drop(rocks);
        let read_only = RocksDb::open_read_only(
            dir.path(),
            &RocksOptions { families: families(), ..RocksOptions::default() },
        );
        assert_eq!(try_keys(&read_only.unwrap(), "plain").unwrap(), [expected.to_vec()]);
        assert_eq!(try_keys(&open(dir.path()), "plain").unwrap(), [expected.to_vec()]);
    }
}

/// Creates three L0 files. The second has a range tombstone that deletes all keys of the first.
fn create_overlapping_files(dir: &Path) -> RocksDb {
    let rocks = open(dir);
    for n in 0..3u8 {
        let mut batch = rocks.batch();
        if n == 1 {
            batch.delete_range("plain", &[0], &[5]);
        }
        (0..20u8).for_each(|key| batch.put("plain", &[n * 10, key], &[n; 2000]));
        rocks.write(batch, true).unwrap();
        rocks.flush("plain").unwrap();
    }
    rocks
}

#[test]
fn finds_corrupt_level0_file_and_removes_it_from_manifest() {
    let options = RocksOptions { families: families(), tolerate_corruption: true, ..RocksOptions::default() };
    let corruptions: [fn(&Path); 4] = [
        |path| std::fs::remove_file(path).unwrap(),
        |path| std::fs::write(path, std::fs::read(path).unwrap().split_at(999).0).unwrap(),
        |path| flip_bit(path, |len| len / 3),
        |path| flip_bit(path, |len| len - 10),
    ];
    for corrupt in corruptions {
        let (dir, scratch_dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let rocks = create_overlapping_files(dir.path());
        assert!(rocks.file_stats("plain").unwrap().iter().all(|(_, level, _)| *level == 0));
        let mut files = rocks.all_files("plain").unwrap();
        drop(rocks);
        let find = |dropped: &BTreeSet<String>| {
            let scratch_dir = scratch_dir.path().join("links");
            find_corrupt_level0_files(dir.path(), &options, &["plain"], dropped, u64::MAX, &scratch_dir)
                .unwrap()
        };
        assert_eq!(find(&BTreeSet::new()), []);
        files.sort_by(|a, b| a.name.cmp(&b.name));
        corrupt(&dir.path().join(&files[1].name));
        let found = find(&BTreeSet::new());
        assert_eq!((found.len(), &found[0].name, found[0].level), (1, &files[1].name, 0));
        assert_eq!((&found[0].first_key, &found[0].last_key), (&vec![0], &vec![10, 19]));
        remove_from_manifest(dir.path(), &found).unwrap();
        for _ in 0..2 {
            assert_eq!(find(&BTreeSet::new()), []);
            let rocks = RocksDb::open(dir.path(), &options).unwrap();
            let found = keys(&rocks, "plain");
            assert_eq!(
                found.len(),
                40,
                "the removed file's keys are lost, and the keys that it deleted reappear"
            );
            assert!(found.iter().all(|key| key[0] != 10));
        }
        let dropped_names = BTreeSet::from([files[0].name.clone()]);
        assert_eq!(find(&dropped_names).len(), 1, "a dropped file is reported even if it is intact");
    }
}

#[test]
fn finds_corruption_under_range_tombstone() {
    let options = RocksOptions { families: families(), tolerate_corruption: true, ..RocksOptions::default() };
    let (dir, scratch_dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let rocks = create_overlapping_files(dir.path());
    let file = rocks.all_files("plain").unwrap().into_iter().min_by_key(|file| file.name.clone()).unwrap();
    drop(rocks);
    flip_bit(&dir.path().join(&file.name), |len| len / 2);
    let (dropped, scratch_dir) = (BTreeSet::new(), scratch_dir.path().join("links"));
    let found = find_corrupt_level0_files(dir.path(), &options, &["plain"], &dropped, u64::MAX, &scratch_dir)
        .unwrap();
    assert_eq!(found.iter().map(|file| &file.name).collect::<Vec<_>>(), [&file.name]);
}

#[test]
fn checks_only_start_of_large_level0_files() {
    let options = RocksOptions { families: families(), tolerate_corruption: true, ..RocksOptions::default() };
    type OffsetFn = fn(usize) -> usize;
    let cases: [(OffsetFn, usize); 3] = [(|_| 100, 1), (|len| len / 2, 0), (|len| len - 10, 1)];
    for (offset_fn, expected) in cases {
        let (dir, scratch_dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let rocks = create_overlapping_files(dir.path());
        let file = rocks.all_files("plain").unwrap().into_iter().max_by_key(|file| file.last_key.clone());
        drop(rocks);
        flip_bit(&dir.path().join(&file.unwrap().name), offset_fn);
        let find = |max_scan_bytes: u64| {
            let scratch_dir = scratch_dir.path().join("links");
            find_corrupt_level0_files(
                dir.path(),
                &options,
                &["plain"],
                &BTreeSet::new(),
                max_scan_bytes,
                &scratch_dir,
            )
            .unwrap()
        };
        assert_eq!((find(0).len(), find(u64::MAX).len()), (expected, 1));
    }
}

fn flip_bit(path: &Path, offset_fn: fn(usize) -> usize) {
    let mut bytes = std::fs::read(path).unwrap();
    let offset = offset_fn(bytes.len());
    bytes[offset] ^= 1;
    std::fs::write(path, bytes).unwrap();
}

#[test]
fn delete_range_writes_tombstone_only_if_keys_remain() {
    let dir = tempfile::tempdir().unwrap();
    let rocks = open(&dir.path().join("db"));
    let path = dir.path().join("a.sst");
    let mut file = rocks.sst_writer("plain", &path).unwrap();
    (0..9u8).for_each(|n| file.put(vec![1, n], vec![n]));
    file.finish().unwrap();
    rocks.ingest("plain", &[path]).unwrap();
    rocks.delete_range("plain", &[1, 5], &[1, 7]).unwrap();
    rocks.flush("plain").unwrap();
    assert_eq!(rocks.file_stats("plain").unwrap().len(), 2);
    assert_eq!(keys(&rocks, "plain").len(), 7);
    rocks.delete_range("plain", &[2], &[9]).unwrap();
    rocks.flush("plain").unwrap();
    assert_eq!(
        rocks.file_stats("plain").unwrap().len(),
        2,
        "deleting an empty range must not write a tombstone"
    );
}

#[test]
fn delete_range_frees_a_prefix_after_a_compaction() {
    let dir = tempfile::tempdir().unwrap();
    let options =
        RocksOptions { families: families(), file_prefix_bytes: &[("plain", 2)], ..RocksOptions::default() };
    let rocks = RocksDb::open(&dir.path().join("db"), &options).unwrap();
    let entry_counts = || rocks.file_stats("plain").unwrap().iter().map(|file| file.2).collect::<Vec<_>>();

    for prefix in 1..=3u8 {
        let path = dir.path().join(format!("{prefix}.sst"));
        let mut file = rocks.sst_writer("plain", &path).unwrap();
        (0..9u8).for_each(|n| file.put(vec![0, prefix, n], vec![n]));
        file.finish().unwrap();
        rocks.ingest("plain", &[path]).unwrap();
    }

    // The two tombstones share a level 0 file, whose compaction includes all three files.
    rocks.delete_range("plain", &[0, 1, 0], &[0, 1, 1]).unwrap();
    rocks.delete_range("plain", &[0, 3, 0], &[0, 3, 3]).unwrap();
    rocks.compact().unwrap();
    assert_eq!(entry_counts(), [8, 9, 6]);

    rocks.delete_range("plain", &[0, 2], &[0, 3]).unwrap();
    rocks.flush("plain").unwrap();
    assert_eq!(entry_counts(), [8, 6]);
}
