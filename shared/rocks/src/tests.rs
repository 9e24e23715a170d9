//! Tests of reads, writes and ingestion, and of recovery from corrupt SST files.

use std::collections::BTreeSet;

use super::*;

fn families() -> Vec<Family> {
    vec![
        Family { name: "plain", compress: false, bloom: false, block_bytes: 16 << 10 },
        Family { name: "packed", compress: true, bloom: true, block_bytes: 16 << 10 },
    ]
}

fn open(path: &Path) -> Rocks {
    Rocks::open(path, &Options { families: families(), ..Options::default() }).unwrap()
}

fn keys(rocks: &Rocks, family: &str) -> Vec<Vec<u8>> {
    keys_of(rocks, family).unwrap()
}

fn keys_of(rocks: &Rocks, family: &str) -> Result<Vec<Vec<u8>>, Error> {
    let mut found = Vec::new();
    rocks.scan::<Error>(family, b"", b"\xff", &mut |key, _| {
        found.push(key.to_vec());
        Ok(true)
    })?;
    Ok(found)
}

#[test]
fn a_batch_is_there_after_reopening() {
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
fn a_second_process_is_told_about_the_lock() {
    let dir = tempfile::tempdir().unwrap();
    let _first = open(dir.path());
    let second = Rocks::open(dir.path(), &Options { families: families(), ..Options::default() });
    assert!(matches!(second.err(), Some(Error::Locked { .. })));
}

#[test]
fn a_sorted_file_is_ingested_below_and_dropped_whole() {
    let dir = tempfile::tempdir().unwrap();
    let rocks = open(&dir.path().join("db"));
    for window in 0..3u8 {
        let path = dir.path().join(format!("{window}.sst"));
        let mut file = rocks.sorted_file("packed", &path).unwrap();
        for n in (0..50u8).rev() {
            file.put(vec![window, n], vec![n; 100]);
        }
        assert!(file.finish().unwrap() > 0);
        rocks.ingest("packed", &[path]).unwrap();
    }
    assert!(rocks.files("packed").unwrap().iter().all(|(_, level, _)| *level == 6));
    let paths = rocks.paths("packed").unwrap();
    assert!(paths.iter().all(|(path, bytes)| path.metadata().unwrap().len() == *bytes));
    assert!(paths.len() == 3 && paths[0].0 > paths[2].0, "{paths:?}");
    rocks.delete_range("packed", &[1], &[2]).unwrap();
    assert_eq!(rocks.files("packed").unwrap().len(), 2);
    assert_eq!(keys(&rocks, "packed").len(), 100);
}

#[test]
fn an_unknown_family_is_an_error() {
    let dir = tempfile::tempdir().unwrap();
    let rocks = open(dir.path());
    assert!(rocks.get("other", b"a").is_err());
    let mut batch = rocks.batch();
    batch.put("other", b"a", b"");
    assert!(rocks.write(batch, false).is_err());
}

#[test]
fn a_flipped_byte_is_found() {
    let dir = tempfile::tempdir().unwrap();
    let rocks = open(&dir.path().join("db"));
    let path = dir.path().join("a.sst");
    let mut file = rocks.sorted_file("plain", &path).unwrap();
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
fn four_files(dir: &Path) -> PathBuf {
    let rocks = open(&dir.join("db"));
    for window in 0..4u8 {
        let path = dir.join(format!("{window}.sst"));
        let mut file = rocks.sorted_file("plain", &path).unwrap();
        file.put(vec![window, 1], vec![window; 100]);
        file.finish().unwrap();
        rocks.ingest("plain", &[path]).unwrap();
    }
    rocks.paths("plain").unwrap().remove(1).0
}

#[test]
fn a_file_that_is_gone_costs_only_its_keys() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::remove_file(four_files(dir.path())).unwrap();
    let options = Options { families: families(), tolerant: true, ..Options::default() };
    assert!(Rocks::open(&dir.path().join("db"), &Options { tolerant: false, ..options.clone() }).is_err());
    for read_only in [true, false] {
        let rocks = match read_only {
            true => Rocks::open_read_only(&dir.path().join("db"), &options).unwrap(),
            false => Rocks::open(&dir.path().join("db"), &options).unwrap(),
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
    third_is_dropped(&Rocks::open(&dir.path().join("db"), &options).unwrap());
}

/// Asserts that the third of the four files is reported as corrupt and can be dropped.
fn third_is_dropped(rocks: &Rocks) {
    assert!(keys_of(rocks, "plain").is_err());
    let broken = rocks.broken("plain").unwrap();
    assert_eq!((broken.len(), &broken[0].first, &broken[0].last), (1, &vec![2, 1], &vec![2, 1]));
    rocks.drop_broken("plain", &broken).unwrap();
    assert_eq!(rocks.broken("plain").unwrap(), []);
    assert_eq!(keys_of(rocks, "plain").unwrap(), [vec![0, 1], vec![1, 1], vec![3, 1]]);
}

#[test]
fn a_file_is_found_that_cannot_be_opened_and_is_not_named() {
    let dir = tempfile::tempdir().unwrap();
    let third = four_files(dir.path());
    let mut bytes = std::fs::read(&third).unwrap();
    // Corrupt the name of the first property, so that the properties are out of order.
    let at = bytes.windows(10).position(|part| part == b"index.type").unwrap();
    bytes[at] = b'y';
    std::fs::write(&third, bytes).unwrap();
    let options = Options { families: families(), tolerant: true, ..Options::default() };
    let rocks = Rocks::open(&dir.path().join("db"), &options).unwrap();
    let error = rocks.get("plain", &[2, 1]).err().unwrap();
    assert!(error.names_no_file(), "{error}");
    third_is_dropped(&rocks);
}

/// Applies a function to every SST file of a database.
fn harm(dir: &Path, harm: impl Fn(&Path)) {
    let files = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    files.filter(|path| path.extension().is_some_and(|end| end == "sst")).for_each(|path| harm(&path));
}

#[test]
fn a_family_that_is_written_anew_is_rid_of_damaged_files() {
    let dir = tempfile::tempdir().unwrap();
    let options = Options { families: families(), tolerant: true, ..Options::default() };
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
        assert!(rocks.files("plain").unwrap().iter().all(|(_, level, _)| *level == 0));
        drop(rocks);
        harm(dir.path(), |path| std::fs::remove_file(path).unwrap());
        rocks = Rocks::open(dir.path(), &options).unwrap();
        assert!(keys_of(&rocks, "plain").is_err());
        let reader = rocks.cursor("plain", &[], &[9]).unwrap();
        rocks
            .renew::<Error>("plain", &mut |fresh| {
                (0..100u8).try_for_each(|n| fresh.put(&[3, n], &[n; 50_000]))
            })
            .unwrap();
        assert!(reader.status().is_err(), "who reads what was there before goes on with that");
        drop(reader);
        for _ in 0..2 {
            assert_eq!(keys(&rocks, "plain").len(), 100);
            assert!(rocks.get("plain", &[1, 0]).unwrap().is_none());
            assert_eq!(rocks.get("packed", &[1]).unwrap().as_deref(), Some(&[round][..]));
            drop(rocks);
            let looked = Rocks::open_read_only(dir.path(), &options).unwrap();
            assert_eq!(keys(&looked, "plain").len(), 100);
            rocks = Rocks::open(dir.path(), &options).unwrap();
        }
        let listed = Db::list_cf(&rocksdb::Options::default(), dir.path()).unwrap();
        assert_eq!(listed.len(), 3, "the former one is gone: {listed:?}");
        let mut batch = rocks.batch();
        batch.delete_range("plain", &[3], &[4]);
        rocks.write(batch, true).unwrap();
    }
}

#[test]
fn a_family_counts_only_when_it_was_written_anew_to_its_end() {
    let dir = tempfile::tempdir().unwrap();
    let rocks = open(dir.path());
    let mut batch = rocks.batch();
    batch.put("plain", b"a", b"1");
    rocks.write(batch, true).unwrap();
    let failed = rocks.renew("plain", &mut |fresh| {
        fresh.put(b"b", b"2")?;
        Err(Error::Invalid("no".to_owned()))
    });
    assert_eq!(failed, Err(Error::Invalid("no".to_owned())));
    assert_eq!(keys(&rocks, "plain"), [b"a".to_vec()]);
    // Simulate a crash before the end marker is written, and then a crash after it.
    drop(rocks);
    for (last, expected) in [(None, b"a"), (Some(LAST_KEY), b"b")] {
        let rocks = open(dir.path());
        rocks.db.create_cf("plain~2", &rocksdb::Options::default()).unwrap();
        let handle = rocks.db.cf_handle("plain~2").unwrap();
        rocks.db.put_cf(&handle, b"b", b"2").unwrap();
        last.into_iter().for_each(|last| rocks.db.put_cf(&handle, last, b"").unwrap());
        drop(handle);
        drop(rocks);
        let looked =
            Rocks::open_read_only(dir.path(), &Options { families: families(), ..Options::default() });
        assert_eq!(keys_of(&looked.unwrap(), "plain").unwrap(), [expected.to_vec()]);
        assert_eq!(keys_of(&open(dir.path()), "plain").unwrap(), [expected.to_vec()]);
    }
}

/// Creates three L0 files. The second has a range tombstone that deletes all keys of the first.
fn layers(dir: &Path) -> Rocks {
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
fn a_file_of_the_first_level_is_found_and_taken_out_of_the_list() {
    let options = Options { families: families(), tolerant: true, ..Options::default() };
    let kinds: [fn(&Path); 4] = [
        |path| std::fs::remove_file(path).unwrap(),
        |path| std::fs::write(path, std::fs::read(path).unwrap().split_at(999).0).unwrap(),
        |path| flip(path, |len| len / 3),
        |path| flip(path, |len| len - 10),
    ];
    for harm in kinds {
        let (dir, aside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let rocks = layers(dir.path());
        assert!(rocks.files("plain").unwrap().iter().all(|(_, level, _)| *level == 0));
        let mut files = rocks.every_file("plain").unwrap();
        drop(rocks);
        let find = |let_go: &BTreeSet<String>| {
            let aside = aside.path().join("links");
            broken_in_first_level(dir.path(), &options, &["plain"], let_go, u64::MAX, &aside).unwrap()
        };
        assert_eq!(find(&BTreeSet::new()), []);
        files.sort_by(|a, b| a.name.cmp(&b.name));
        harm(&dir.path().join(&files[1].name));
        let found = find(&BTreeSet::new());
        assert_eq!((found.len(), &found[0].name, found[0].level), (1, &files[1].name, 0));
        assert_eq!((&found[0].first, &found[0].last), (&vec![0], &vec![10, 19]));
        unlist(dir.path(), &found).unwrap();
        for _ in 0..2 {
            assert_eq!(find(&BTreeSet::new()), []);
            let rocks = Rocks::open(dir.path(), &options).unwrap();
            let found = keys(&rocks, "plain");
            assert_eq!(found.len(), 40, "what it had deleted is seen again, and its own is gone");
            assert!(found.iter().all(|key| key[0] != 10));
        }
        let named = BTreeSet::from([files[0].name.clone()]);
        assert_eq!(find(&named).len(), 1, "one that was let go is found though it is whole");
    }
}

#[test]
fn damage_is_found_where_everything_is_removed() {
    let options = Options { families: families(), tolerant: true, ..Options::default() };
    let (dir, aside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let rocks = layers(dir.path());
    let file = rocks.every_file("plain").unwrap().into_iter().min_by_key(|file| file.name.clone()).unwrap();
    drop(rocks);
    flip(&dir.path().join(&file.name), |len| len / 2);
    let (let_go, aside) = (BTreeSet::new(), aside.path().join("links"));
    let found = broken_in_first_level(dir.path(), &options, &["plain"], &let_go, u64::MAX, &aside).unwrap();
    assert_eq!(found.iter().map(|file| &file.name).collect::<Vec<_>>(), [&file.name]);
}

#[test]
fn large_files_of_the_first_level_are_looked_at_where_they_begin() {
    let options = Options { families: families(), tolerant: true, ..Options::default() };
    type Place = fn(usize) -> usize;
    let kinds: [(Place, usize); 3] = [(|_| 100, 1), (|len| len / 2, 0), (|len| len - 10, 1)];
    for (at, expected) in kinds {
        let (dir, aside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let rocks = layers(dir.path());
        let file = rocks.every_file("plain").unwrap().into_iter().max_by_key(|file| file.last.clone());
        drop(rocks);
        flip(&dir.path().join(&file.unwrap().name), at);
        let find = |most_bytes: u64| {
            let aside = aside.path().join("links");
            broken_in_first_level(dir.path(), &options, &["plain"], &BTreeSet::new(), most_bytes, &aside)
                .unwrap()
        };
        assert_eq!((find(0).len(), find(u64::MAX).len()), (expected, 1));
    }
}

fn flip(path: &Path, at: fn(usize) -> usize) {
    let mut bytes = std::fs::read(path).unwrap();
    let at = at(bytes.len());
    bytes[at] ^= 1;
    std::fs::write(path, bytes).unwrap();
}

#[test]
fn what_is_removed_leaves_a_tombstone_only_where_something_is_left() {
    let dir = tempfile::tempdir().unwrap();
    let rocks = open(&dir.path().join("db"));
    let path = dir.path().join("a.sst");
    let mut file = rocks.sorted_file("plain", &path).unwrap();
    (0..9u8).for_each(|n| file.put(vec![1, n], vec![n]));
    file.finish().unwrap();
    rocks.ingest("plain", &[path]).unwrap();
    rocks.delete_range("plain", &[1, 5], &[1, 7]).unwrap();
    rocks.flush("plain").unwrap();
    assert_eq!(rocks.files("plain").unwrap().len(), 2);
    assert_eq!(keys(&rocks, "plain").len(), 7);
    rocks.delete_range("plain", &[2], &[9]).unwrap();
    rocks.flush("plain").unwrap();
    assert_eq!(rocks.files("plain").unwrap().len(), 2, "there was nothing to remove");
}
