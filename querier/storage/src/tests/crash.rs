//! Tests of crashes during a flush, power loss, corruption, and incompatible data directories.

use super::backfill::{MONTH_START_MS, generations, write_days};
use super::*;
use crate::wal::tests::lossy_files::LossyFileSystem;

/// Returns a node whose WAL loses unsynced data in a simulated power loss.
fn lossy_node() -> (TestNode, LossyFileSystem) {
    let files = LossyFileSystem::default();
    let dir = tempfile::tempdir().unwrap();
    let retention = RetentionPolicy::with_period_ms(None);
    let config = StoreConfig { segment_bytes: 1000, retention, ..StoreConfig::new(dir.path().join("store")) };
    let mut node = TestNode { dir, config, files: Arc::new(files.clone()), store: None };
    node.open().unwrap();
    (0..2).for_each(|shard| node.store().create_shard(ShardId(shard)).unwrap());
    (node, files)
}

#[test]
fn acknowledged_writes_survive_power_loss() {
    let (mut node, mut files) = lossy_node();
    let mut expected: Vec<(i64, f64)> = Vec::new();
    for round in 0..6i64 {
        for n in 0..20 {
            let t_ms = T0 + (round * 20 + n) * 1000;
            node.write(0, batch(vec![series("a", 1, &[(t_ms, n as f64)])]));
            expected.push((t_ms, n as f64));
        }
        match round % 3 {
            1 => drop(node.store().flush().unwrap()),
            2 => drop(node.store().maintain(NOW_MS).unwrap()),
            _ => {}
        }
        files = files.simulate_power_loss(7 * round as usize);
        node.store = None;
        node.files = Arc::new(files.clone());
        node.open().unwrap();
        assert_eq!(floats(&node.all_samples()[&labels("a", 1)]), expected);
    }
}

#[test]
fn backfill_survives_power_loss_before_ledger_is_written() {
    let (mut node, mut files) = lossy_node();
    let ledger_path = node.config.dir.join("LEDGER");

    // Flushes and compacts the past, loses power, and returns the number of generations after the restart.
    let mut crash = |node: &mut TestNode| {
        let expected = (node.all_samples(), node.spans());
        node.store().set_flush_clock(NOW_MS);
        node.store().flusher.flush(&|_, window_ms| window_ms < T0).unwrap();

        // The reader keeps the replaced generations on disk.
        let ledger = std::fs::read(&ledger_path).unwrap();
        let reader = node.reader();
        node.store().compact(NOW_MS, false, &|_| true).unwrap();
        drop(reader);

        files = files.simulate_power_loss(0);
        node.store = None;
        std::fs::write(&ledger_path, ledger).unwrap();
        node.files = Arc::new(files.clone());
        node.open().unwrap();

        assert_eq!((node.all_samples(), node.spans()), expected);
        generations(node).len()
    };

    write_days(&node, 2..5, 1.0);
    assert_eq!(crash(&mut node), 3);
    write_days(&node, 0..9, 100.0);
    assert_eq!(crash(&mut node), 1);

    // The open window keeps the later entries in the WAL.
    node.write(0, batch(vec![series("live", 0, &[(T0, 1.0)])]));
    write_days(&node, 5..15, 200.0);
    assert_eq!(crash(&mut node), 2);

    // A span splits both months into days.
    node.write(0, Batch { spans: vec![span(1, 1, MONTH_START_MS)], ..Batch::default() });
    assert_eq!(crash(&mut node), 2 * 32 + 1);

    node.store().commit(ShardId(0), node.store().position(ShardId(0)).seq);
    assert_eq!(node.store().flush().unwrap().samples, 1);
}

/// Copies a directory in the state in which a crash would leave it.
pub(super) fn copy_dir(from: &std::path::Path, to: &std::path::Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap().map(Result::unwrap) {
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy_dir(&entry.path(), &target);
        } else if entry.file_name() != "LOCK" {
            std::fs::copy(entry.path(), target).unwrap();
        }
    }
}

#[test]
fn flush_is_repeated_after_crash_between_index_and_data() {
    let mut node = TestNode::new();
    node.write(0, batch((0..20).map(|n| series("a", n, &[(T0, 1.0)])).collect()));
    // Simulate a flush that ingested only the index file of its generation.
    let core = &node.store().core;
    let path = core.config.dir.join("half.sst");
    let generation = keys::GenerationId { class: 0, window_ms: T0, number: 1 };
    let prefix = keys::tenant(generation, ShardId(0), &Tenant::default());
    let mut file = core.rocks.sst_writer(keys::INDEX, &path).unwrap();
    file.put(keys::label_value(&prefix, "job", "left over"), vec![1]);
    file.finish().unwrap();
    core.rocks.ingest(keys::INDEX, &[path]).unwrap();
    node.reopen();
    let expected = node.all_samples();
    assert_eq!(expected.len(), 20);
    node.store().flush().unwrap();
    assert_eq!(node.all_samples(), expected);
    assert_eq!(node.reader().label_values("job", &[], (T0, T0), 0, None).unwrap(), ["test"]);
}

#[test]
fn replay_skips_flushed_entries() {
    let node = TestNode::new();
    for n in 0..5 {
        node.write(0, batch(vec![series("a", 1, &[(T0 + n, n as f64), (T0 - WINDOW_MS + n, n as f64)])]));
    }
    let wal_copy = tempfile::tempdir().unwrap();
    // Close the segment now, as the flush would.
    node.store().core.wal().unwrap().roll().unwrap();
    copy_dir(&node.config.dir.join("log"), wal_copy.path());
    node.store().flush().unwrap();
    let expected = node.all_samples();
    // Simulate a kill right after the flush: the SST files are ingested, but the WAL still has all entries.
    let crashed = tempfile::tempdir().unwrap();
    copy_dir(&node.config.dir, crashed.path());
    copy_dir(wal_copy.path(), &crashed.path().join("log"));
    let config = StoreConfig { dir: crashed.path().to_owned(), ..node.config.clone() };
    let store = Store::open(config, &|_| {}).unwrap();
    let reader = store.reader(&store.shards(), &Tenant::default(), i64::MIN);
    let found = reader.select(&[], i64::MIN, i64::MAX - 1, u64::MAX).unwrap();
    assert_eq!(found[0].1.iter().collect::<Vec<_>>(), expected[&labels("a", 1)]);
    assert_eq!(store.flush().unwrap().samples, 0);
    assert_eq!(store.position(ShardId(0)).seq, Seq(5));
}

#[test]
fn uncommitted_entries_are_readable_but_not_flushed() {
    let mut node = TestNode::new();
    node.write(0, batch(vec![series("a", 1, &[(T0, 1.0)])]));
    node.append(0, batch(vec![series("a", 1, &[(T0 + 1, 2.0)])]), NOW_MS);
    let report = node.store().flush().unwrap();
    assert_eq!((report.windows, report.uncommitted), (0, 1));
    assert_eq!(node.select(&[])[0].1.len(), 2);
    node.store().commit(ShardId(0), Seq(2));
    assert_eq!(node.store().flush().unwrap().samples, 2);
    node.reopen();
    assert_eq!(node.store().committed(ShardId(0)), Seq(2));
    assert_eq!(node.select(&[])[0].1.len(), 2);
}

#[test]
fn reports_corrupt_sst_files() {
    let mut node = TestNode::new();
    node.write(
        0,
        batch((0..2000).map(|n| series("a", n, &[(T0, f64::from(n) * 0.37), (T0 + 7, 1.0)])).collect()),
    );
    node.store().flush().unwrap();
    node.store = None;
    let rocks = node.config.dir.join("rocks");
    let files = std::fs::read_dir(rocks).unwrap().map(|entry| entry.unwrap().path());
    for path in files.filter(|path| path.extension().is_some_and(|extension| extension == "sst")) {
        let mut bytes = std::fs::read(&path).unwrap();
        let middle = bytes.len() / 3;
        bytes[middle] ^= 4;
        std::fs::write(&path, bytes).unwrap();
    }
    let error = match node.open() {
        Err(error) => error,
        Ok(()) => node
            .reader()
            .select(&[], i64::MIN, i64::MAX - 1, u64::MAX)
            .expect_err("the read must detect the corruption"),
    };
    assert_eq!(error.kind(), tricord_wire::ErrorKind::Corrupt, "{error}");
}

#[test]
fn rejects_locked_or_incompatible_directory() {
    let mut node = TestNode::new();
    let second = Store::open(node.config.clone(), &|_| {}).err().unwrap().to_string();
    assert!(second.contains("locked by another process"), "{second}");
    node.store = None;
    let other = StoreConfig { window_ms: 60_000, ..node.config.clone() };
    assert!(matches!(Store::open(other, &|_| {}), Err(Error::Invalid(_))));
    std::fs::write(node.config.dir.join("FORMAT"), "format=11\nwindow_ms=1800000\n").unwrap();
    assert!(matches!(node.open(), Err(Error::NewerFormat { found: 11, supported: 10 })));
    std::fs::write(node.config.dir.join("FORMAT"), "format=3\nwindow_ms=1800000\n").unwrap();
    for error in [node.open().unwrap_err(), check(&node.config.dir, &|_| {}).unwrap_err()] {
        assert!(error.to_string().contains("the oldest supported format is 4"), "{error}");
    }
    for corrupt in [&b""[..], b"format=\xff\nwindow_ms=1800000\n"] {
        std::fs::write(node.config.dir.join("FORMAT"), corrupt).unwrap();
        assert!(matches!(node.open(), Err(Error::Corrupt(_))));
    }
    assert!(node.dir.path().exists());
}

#[test]
fn directory_keeps_the_previous_format_until_it_is_raised() {
    let mut node = TestNode::new();
    node.store().store_epoch(ShardId(0), Epoch(1)).unwrap();
    node.write(0, batch(vec![series("a", 1, &[(T0, 1.0)])]));
    let path = node.config.dir.join("FORMAT");
    let assert_format = |node: &TestNode, format: u32| {
        assert_eq!(std::fs::read_to_string(&path).unwrap(), format!("format={format}\nwindow_ms=1800000\n"));
        assert_eq!((node.store().format(), node.all_samples().len()), (format, 1));
    };
    assert_format(&node, PREVIOUS_FORMAT);

    std::fs::write(&path, "format=4\nwindow_ms=1800000\n").unwrap();
    node.reopen();
    assert_format(&node, PREVIOUS_FORMAT);

    // The temporary file cannot be created.
    let blocker = node.config.dir.join("FORMAT.new");
    std::fs::create_dir(&blocker).unwrap();
    assert!(matches!(node.store().raise_format(CURRENT_FORMAT), Err(Error::Io(_))));
    std::fs::remove_dir(&blocker).unwrap();
    assert!(matches!(node.store().raise_format(CURRENT_FORMAT + 1), Err(Error::NewerFormat { .. })));
    assert_format(&node, PREVIOUS_FORMAT);

    node.store().raise_format(CURRENT_FORMAT).unwrap();
    node.store().raise_format(PREVIOUS_FORMAT).unwrap();
    assert_format(&node, CURRENT_FORMAT);

    node.store = None;
    assert_eq!(check(&node.config.dir, &|_| {}).unwrap().findings, []);
    node.open().unwrap();
    assert_format(&node, CURRENT_FORMAT);
}

#[test]
fn invalid_entry_fences_only_its_shard() {
    let (mut node, source) = (TestNode::new(), TestNode::new());
    for node in [&node, &source] {
        node.write(0, batch(vec![series("a", 1, &[(T0, 1.0)])]));
        node.write(1, batch(vec![series("b", 1, &[(T0, 1.0)])]));
    }
    let garbage = Bytes::from_static(b"garbage");
    let entry = WalEntry { shard: ShardId(0), seq: Seq(2), epoch: Epoch(1), payload: garbage };
    let result = node.store().append(vec![entry]).blocking_recv().unwrap();
    assert!(matches!(result, Err(Error::Corrupt(_))));
    for _ in 0..2 {
        let store = node.store();
        let read = |shard| {
            store.reader(&[ShardId(shard)], &Tenant::default(), i64::MIN).select(&[], 0, i64::MAX - 1, 10)
        };
        assert!(matches!(read(0), Err(Error::Corrupt(_))), "must fail instead of returning partial data");
        assert_eq!(read(1).unwrap().len(), 1);
        assert!(validate(store, ShardId(0), &Tenant::default(), &batch(vec![]), NOW_MS).is_err());
        node.write(1, batch(vec![series("b", 1, &[(T0 + 1, 1.0)])]));
        node.store().flush().unwrap();
        node.reopen();
    }
    let (position, mut chunks) = source.store().snapshot(ShardId(0)).unwrap();
    node.store().install(ShardId(0), position, &mut chunks).unwrap();
    assert_eq!(node.all_samples().len(), 2);
}

#[test]
fn data_stays_in_wal_when_flush_times_out() {
    let mut node = TestNode::new();
    node.write(0, batch(vec![series("a", 1, &[(T0 - WINDOW_MS, 1.0), (T0, 2.0)])]));
    let expected = node.all_samples();
    assert_eq!(node.store().flush_within(std::time::Duration::ZERO).unwrap().windows, 0);
    node.reopen();
    assert_eq!(node.all_samples(), expected);
    // After a restart, the primary commits the entry again.
    node.store().commit(ShardId(0), Seq(1));
    assert_eq!(node.store().flush().unwrap().samples, 2);
    assert_eq!(node.all_samples(), expected);
}
