//! Corrupts a data directory by flipping a bit, or by truncating, removing or rolling back a file. The store
//! must detect this when it opens or reads the data. It must never return incorrect or silently incomplete
//! results, and never panic.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tricord_wire::ErrorKind;

use super::directories::{compacted_node, node_with_l0_files};
use super::logs::{self, TestLogRecord};
use super::*;

/// The start of a window that ended long before the current one.
const OLD_WINDOW_MS: i64 = T0 - 20 * WINDOW_MS;

const THREADS: u64 = 4;

fn env_u64(name: &str, default: u64) -> u64 {
    std::env::var(name).ok().and_then(|text| text.parse().ok()).unwrap_or(default)
}

/// The minimum number of directories to corrupt.
fn min_rounds() -> u64 {
    env_u64("DAMAGE_ROUNDS", 30)
}

/// The minimum duration of a random corruption test.
fn min_duration() -> Duration {
    Duration::from_secs(env_u64("DAMAGE_SECONDS", 0))
}

/// The seed of the first round. A failing round prints its seed.
fn first_seed() -> u64 {
    env_u64("DAMAGE_SEED", 0)
}

fn nonempty_files(dir: &Path) -> Vec<PathBuf> {
    let mut all = Vec::new();
    for path in std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            all.extend(nonempty_files(&path));
        } else if path.metadata().unwrap().len() > 0 {
            all.push(path);
        }
    }
    all.sort();
    all
}

fn file_name_contains(path: &Path, pattern: &str) -> bool {
    path.file_name().is_some_and(|name| name.to_string_lossy().contains(pattern))
}

/// Creates a temporary directory on tmpfs if available, to avoid waiting for the disk.
fn directory_in_memory() -> TempDir {
    tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap()
}

/// Flips a bit in a random file, or truncates or removes the file. Returns a description of the change.
fn corrupt_random_file(dir: &Path, rng: &mut StdRng) -> String {
    let mut files = nonempty_files(dir);
    // Choose the kind of file first, because WAL segments far outnumber the other files.
    let kinds = ["LEDGER", "FORMAT", "CURRENT", "MANIFEST", ".log", ".log", ".sst", ".sst", ""];
    let kind = kinds[rng.random_range(0..kinds.len())];
    let in_rocksdb = rng.random_bool(0.6);
    files.retain(|path| {
        file_name_contains(path, kind)
            && (kind != ".log" || path.starts_with(dir.join("rocks")) == in_rocksdb)
    });
    let path = &files[rng.random_range(0..files.len())];
    let mut bytes = std::fs::read(path).unwrap();
    // Favor the end of the file, where corruption is hardest to detect.
    let offset = match rng.random_range(0..4) {
        0 => bytes.len() - 1 - rng.random_range(0..bytes.len().min(40)),
        _ => rng.random_range(0..bytes.len()),
    };
    let relative_path = path.strip_prefix(dir).unwrap().display().to_string();
    match rng.random_range(0..10) {
        0 => {
            std::fs::remove_file(path).unwrap();
            return format!("{relative_path} removed");
        }
        1..4 => bytes.truncate(offset),
        _ => bytes[offset] ^= 1 << rng.random_range(0..8),
    }
    std::fs::write(path, &bytes).unwrap();
    format!("{relative_path} flipped or truncated at {offset}, {} bytes", bytes.len())
}

/// Everything that queries return for one shard.
#[derive(PartialEq)]
struct ShardContents {
    samples: Vec<(Labels, Vec<(i64, u64)>)>,
    spans: usize,
    records: Vec<TestLogRecord>,
    values: Vec<String>,
}

impl ShardContents {
    /// Returns the numbers of samples, spans, log records and label values.
    fn sizes(&self) -> [usize; 4] {
        let samples = self.samples.iter().map(|(_, points)| points.len()).sum();
        [samples, self.spans, self.records.len(), self.values.len()]
    }
}

fn read_shard(store: &Arc<Store>, shard: u32) -> Result<ShardContents, Error> {
    let reader = store.reader(&[ShardId(shard)], &Tenant::default(), i64::MIN);
    let samples = reader.select(&[], i64::MIN, i64::MAX - 1, u64::MAX)?;
    let bits = |points: SeriesPoints| {
        points.t_ms.iter().zip(&points.floats).map(|(t_ms, value)| (*t_ms, value.to_bits())).collect()
    };
    let mut samples: Vec<_> = samples.into_iter().map(|(labels, points)| (labels, bits(points))).collect();
    samples.sort();
    let mut spans = 0;
    reader.scan_spans(0, u64::MAX, &mut |_| {
        spans += 1;
        ControlFlow::Continue(())
    })?;
    let values = reader.label_values("instance", &[], (i64::MIN, i64::MAX), 0, None)?;
    Ok(ShardContents { samples, spans, records: logs::read_all(&reader)?, values })
}

/// The results of opening and reading corrupted directories.
#[derive(Default)]
struct CorruptionOutcomes {
    rejected: u64,
    fenced: u64,
    harmless: u64,
    failures: Vec<String>,
}

impl CorruptionOutcomes {
    fn add(&mut self, other: Self) {
        self.rejected += other.rejected;
        self.fenced += other.fenced;
        self.harmless += other.harmless;
        self.failures.extend(other.failures);
    }

    /// Opens a corrupted directory `open_count` times and reads both shards completely each time. Then
    /// resyncs the corrupt shards and checks that all data is present.
    fn run_case(
        &mut self,
        config: &StoreConfig,
        intact: &IntactDirectory,
        open_count: usize,
        description: &str,
    ) {
        let expected = &intact.contents;
        for round in 0..open_count {
            let store = match Store::open(config.clone(), &|_| {}) {
                Ok(store) => store,
                Err(error) => {
                    let kind = error.kind();
                    let is_reported = matches!(kind, ErrorKind::Corrupt | ErrorKind::Invalid)
                        || matches!(error, Error::NewerFormat { .. });
                    if !is_reported {
                        self.failures.push(format!("{description}: {kind:?}: {error}"));
                    }
                    self.rejected += 1;
                    return;
                }
            };
            let mut is_corrupt = false;
            for (shard, expected) in expected.iter().enumerate() {
                match read_shard(&store, shard as u32) {
                    Ok(found) if found == *expected => {}
                    Ok(_) => self.failures.push(format!(
                        "{description}: shard {shard} returned different data on open {round}"
                    )),
                    Err(error) if error.kind() == ErrorKind::Corrupt => is_corrupt = true,
                    Err(error) => self.failures.push(format!("{description}: {:?}: {error}", error.kind())),
                }
            }
            match is_corrupt {
                true if store.stats().corruptions_detected == 0 => {
                    self.failures.push(format!("{description}: corruption was not counted"))
                }
                true => self.fenced += 1,
                false => self.harmless += 1,
            }
        }
        if let Err(error) = intact.resync(config) {
            self.failures.push(format!("{description}: resync failed: {error}"));
        }
    }
}

/// The contents of a data directory before it was corrupted.
struct IntactDirectory {
    contents: Vec<ShardContents>,
    /// The snapshot of each shard, as another replica would send it.
    snapshots: Vec<(WalPosition, Vec<Vec<u8>>)>,
}

impl IntactDirectory {
    fn from_store(store: &Arc<Store>) -> Self {
        // A snapshot has only committed entries, and the commit position is lower after a restart.
        (0..2).for_each(|shard| store.commit(ShardId(shard), store.position(ShardId(shard)).seq));
        let contents = (0..2).map(|shard| read_shard(store, shard).unwrap()).collect();
        let snapshot = |shard| {
            let (position, chunks) = store.snapshot(ShardId(shard)).unwrap();
            (position, chunks.map(Result::unwrap).collect())
        };
        Self { contents, snapshots: (0..2).map(snapshot).collect() }
    }

    /// Reinstalls the corrupt shards from their snapshots, as replication does, and verifies the result.
    fn resync(&self, config: &StoreConfig) -> Result<(), String> {
        let store = Store::open(config.clone(), &|_| {}).map_err(|error| format!("cannot open: {error}"))?;
        for _ in 0..3 {
            let is_corrupt = |shard: &u32| {
                read_shard(&store, *shard).is_err() || store.corruption(ShardId(*shard)).is_some()
            };
            let corrupt_shards: Vec<u32> = (0..2).filter(is_corrupt).collect();
            for shard in corrupt_shards {
                let (position, chunks) = &self.snapshots[shard as usize];
                let installed = store.install(ShardId(shard), *position, &mut chunks.iter().cloned().map(Ok));
                installed.map_err(|error| format!("shard {shard}: {error}"))?;
            }
        }
        self.check(&store)?;
        drop(store);
        self.check(&Store::open(config.clone(), &|_| {}).map_err(|error| format!("cannot reopen: {error}"))?)
    }

    fn check(&self, store: &Arc<Store>) -> Result<(), String> {
        for (shard, expected) in self.contents.iter().enumerate() {
            match read_shard(store, shard as u32) {
                Ok(found) if found == *expected => {}
                Ok(found) => {
                    let (found, expected) = (found.sizes(), expected.sizes());
                    return Err(format!("shard {shard} has sizes {found:?}, expected {expected:?}"));
                }
                Err(error) => return Err(format!("shard {shard}: {error}")),
            }
        }
        Ok(())
    }
}

#[test]
fn detects_random_corruption_in_compacted_directory() {
    run_random_corruption(compacted_node());
}

#[test]
fn detects_random_corruption_with_l0_files() {
    run_random_corruption(node_with_l0_files());
}

fn run_random_corruption(mut node: TestNode) {
    node.store = None;
    let intact_dir = tempfile::tempdir().unwrap();
    super::crash::copy_dir(&node.config.dir, intact_dir.path());
    node.open().unwrap();
    let intact = IntactDirectory::from_store(node.store());
    assert!(intact.contents.iter().all(|contents| contents.sizes().iter().all(|size| *size > 5)));
    node.store = None;
    let (started, next_seed) = (Instant::now(), AtomicU64::new(first_seed()));
    let outcomes = Mutex::new(CorruptionOutcomes::default());
    let work = || {
        loop {
            let round = next_seed.fetch_add(1, Ordering::Relaxed);
            if round >= first_seed() + min_rounds() && started.elapsed() >= min_duration() {
                return;
            }
            let mut rng = StdRng::seed_from_u64(round);
            let dir = directory_in_memory();
            let config = StoreConfig { dir: dir.path().join("store"), ..node.config.clone() };
            super::crash::copy_dir(intact_dir.path(), &config.dir);
            let description = format!("DAMAGE_SEED={round}, {}", corrupt_random_file(&config.dir, &mut rng));
            let mut found = CorruptionOutcomes::default();
            // Sometimes open twice, to test the state that the first recovery leaves.
            found.run_case(&config, &intact, if round % 4 == 0 { 2 } else { 1 }, &description);
            outcomes.lock().add(found);
        }
    };
    std::thread::scope(|scope| (0..THREADS).for_each(|_| drop(scope.spawn(work))));
    // Each thread took one extra seed before it stopped.
    let rounds = next_seed.into_inner() - first_seed() - THREADS;
    let CorruptionOutcomes { rejected, fenced, harmless, failures } = outcomes.into_inner();
    println!("{rounds} directories: {rejected} rejected, {fenced} fenced, {harmless} unaffected");
    assert!(failures.is_empty(), "{} of {rounds} rounds:\n{}", failures.len(), failures.join("\n"));
    let covers_all_outcomes = rounds < 100 || (rejected > 0 && fenced > 0 && harmless > 0);
    assert!(covers_all_outcomes, "{rejected} rejected, {fenced} fenced, {harmless} unaffected");
}

/// Restores RocksDB's `MANIFEST` from before a flush. RocksDB then opens without error, but the flushed
/// window is missing.
#[test]
fn outdated_rocksdb_manifest_fences_only_lost_windows() {
    let mut node = TestNode::new();
    for n in 0..3 {
        node.write(0, batch(vec![series("a", 1, &[(OLD_WINDOW_MS + n * WINDOW_MS, 1.0)])]));
    }
    node.write(1, batch(vec![series("b", 1, &[(OLD_WINDOW_MS, 1.0)])]));
    node.store().flush().unwrap();
    node.reopen();
    let rocks = node.config.dir.join("rocks");
    let manifest_files = || {
        nonempty_files(&rocks)
            .into_iter()
            .filter(|path| file_name_contains(path, "MANIFEST") || file_name_contains(path, "CURRENT"))
    };
    let before: Vec<_> = manifest_files().map(|path| (path.clone(), std::fs::read(path).unwrap())).collect();
    node.write(0, batch(vec![series("a", 1, &[(OLD_WINDOW_MS + 10 * WINDOW_MS, 5.0)])]));
    node.store().flush().unwrap();
    node.store = None;
    manifest_files().for_each(|path| std::fs::remove_file(path).unwrap());
    before.iter().for_each(|(path, bytes)| std::fs::write(path, bytes).unwrap());
    for _ in 0..3 {
        node.open().unwrap();
        let store = node.store();
        let read = |shard, from: i64, until: i64| {
            let reader = store.reader(&[ShardId(shard)], &Tenant::default(), i64::MIN);
            reader.select(&[], from - 1, until, u64::MAX)
        };
        let error = read(0, OLD_WINDOW_MS, OLD_WINDOW_MS + 10 * WINDOW_MS).unwrap_err();
        let Error::CorruptRange { shard, from, .. } = &error else { panic!("{error}") };
        assert_eq!(
            (*shard, from.as_str()),
            (ShardId(0), tricord_model::format_timestamp(OLD_WINDOW_MS + 10 * WINDOW_MS).as_str())
        );
        assert_eq!(
            read(0, OLD_WINDOW_MS, OLD_WINDOW_MS + 10 * WINDOW_MS - 1).unwrap()[0].1.len(),
            3,
            "other windows are readable"
        );
        assert_eq!(
            read(1, OLD_WINDOW_MS, OLD_WINDOW_MS + 10 * WINDOW_MS).unwrap().len(),
            1,
            "other shards are readable"
        );
        let stats = store.stats();
        assert_eq!((stats.corrupt_windows, stats.corrupt_shards), (1, 1));
        assert!(
            store.snapshot(ShardId(0)).is_err(),
            "an incomplete shard must not be sent to another replica"
        );
        // Writes still succeed, even to the lost window, which stays fenced.
        node.write(0, batch(vec![series("a", 1, &[(OLD_WINDOW_MS + 10 * WINDOW_MS + 1, 6.0)])]));
        store.flush().unwrap();
        store.compact(T0 + 1000 * WINDOW_MS, true, &|_| true).unwrap();
        assert!(read(0, OLD_WINDOW_MS + 10 * WINDOW_MS, OLD_WINDOW_MS + 11 * WINDOW_MS).is_err());
        node.store = None;
    }
    let lost = nonempty_files(&node.config.dir.join("lost"));
    assert!(
        lost.iter().any(|path| file_name_contains(path, ".sst")),
        "files that RocksDB would have removed are preserved: {lost:?}"
    );
    // Once the lost window has expired, it no longer counts as corrupt.
    node.config.retention = RetentionPolicy::with_period_ms(Some(WINDOW_MS));
    node.open().unwrap();
    node.store().maintain(T0 + 10_000 * WINDOW_MS).unwrap();
    node.reopen();
    assert_eq!((node.store().stats().corrupt_windows, node.all_samples().len()), (0, 0));
}

#[test]
fn missing_sst_file_fences_its_window() {
    let mut node = TestNode::new();
    for n in 0..4 {
        node.write(0, batch(vec![series("a", 1, &[(OLD_WINDOW_MS + n * WINDOW_MS, 1.0)])]));
        node.store().flush().unwrap();
    }
    let newest = node.store().core.rocks.file_paths(keys::DATA).unwrap().remove(0).0;
    node.store = None;
    std::fs::remove_file(newest).unwrap();
    node.open().unwrap();
    let reader = node.reader();
    let read = |until: i64| reader.select(&[], OLD_WINDOW_MS - 1, until, u64::MAX);
    assert!(read(OLD_WINDOW_MS + 3 * WINDOW_MS).unwrap_err().is_corruption());
    assert_eq!(read(OLD_WINDOW_MS + 3 * WINDOW_MS - 1).unwrap()[0].1.len(), 3);
    node.write(0, batch(vec![series("a", 1, &[(OLD_WINDOW_MS + 9 * WINDOW_MS, 1.0)])]));
    node.store().flush().unwrap();
    drop(reader);
    node.reopen();
    assert_eq!(
        node.reader().select(&[], OLD_WINDOW_MS + 9 * WINDOW_MS - 1, i64::MAX - 1, 9).unwrap().len(),
        1
    );
    assert!(node.reader().select(&[], i64::MIN, i64::MAX - 1, 9).unwrap_err().is_corruption());
}

#[test]
fn cleanup_keeps_fence_and_tombstone_of_lost_generation() {
    let mut node = TestNode::new();
    for (t_ms, value) in [(OLD_WINDOW_MS, 1.0), (OLD_WINDOW_MS + 1, 2.0)] {
        node.write(0, batch(vec![series("a", 1, &[(t_ms, value)])]));
        node.store().flush().unwrap();
    }
    let selectors = vec![vec![Matcher::equal("__name__", "a")]];
    node.delete(
        0,
        &DeletionSpec {
            selectors,
            start_ms: OLD_WINDOW_MS,
            end_ms: OLD_WINDOW_MS + 1,
            ..DeletionSpec::default()
        },
    );
    node.store().flush().unwrap();
    let first = node.store().core.rocks.file_paths(keys::DATA).unwrap().remove(1).0;
    let saved_bytes = std::fs::read(&first).unwrap();
    node.store = None;
    std::fs::remove_file(&first).unwrap();
    for _ in 0..2 {
        node.open().unwrap();
        let _ = node.store().clean_tombstones(NOW_MS, &|_| true);
        node.store().maintain(NOW_MS).unwrap();
        assert!(node.reader().select(&[], OLD_WINDOW_MS - 1, OLD_WINDOW_MS, 10).unwrap_err().is_corruption());
        assert_eq!(node.store().stats().tombstones, 1, "the file may still be restored");
        node.store = None;
    }
    std::fs::write(&first, saved_bytes).unwrap();
    node.open().unwrap();
    assert_eq!(node.select(&[]), [], "deleted data stays deleted");
    assert_eq!(node.store().clean_tombstones(NOW_MS, &|_| true).unwrap().pending_deletes, 0);
    assert_eq!(node.store().stats().tombstones, 0);
}

#[test]
fn open_rejects_truncated_wal_and_missing_files() {
    let mut node = TestNode::with_config(|config| config.segment_bytes = 500);
    for n in 0..40 {
        node.write(n as u32 % 2, batch(vec![series("a", 1, &[(OLD_WINDOW_MS + n, 1.0)])]));
    }
    node.store = None;
    let intact_dir = tempfile::tempdir().unwrap();
    super::crash::copy_dir(&node.config.dir, intact_dir.path());
    let open_error = |change: &dyn Fn(&Path)| {
        let dir = tempfile::tempdir().unwrap();
        super::crash::copy_dir(intact_dir.path(), dir.path());
        change(dir.path());
        let config = StoreConfig { dir: dir.path().to_owned(), ..node.config.clone() };
        let error = Store::open(config, &|_| {}).err().expect("open must fail");
        assert!(error.is_corruption(), "{error}");
        error.to_string()
    };
    let segments = |dir: &Path| nonempty_files(&dir.join("log"));
    let message = open_error(&|dir| std::fs::remove_file(segments(dir).last().unwrap()).unwrap());
    assert!(message.contains("the segment is missing"), "{message}");
    // Truncate at a record boundary, so that no record appears torn.
    let message = open_error(&|dir| {
        let path = segments(dir).pop().unwrap();
        let bytes = std::fs::read(&path).unwrap();
        std::fs::write(path, &bytes[..8]).unwrap();
    });
    assert!(message.contains("had been synced") || message.contains("was durable"), "{message}");
    for name in ["rocks/CURRENT", "FORMAT"] {
        let message = open_error(&|dir| std::fs::remove_file(dir.join(name)).unwrap());
        assert!(message.contains("is missing"), "{message}");
    }
    // Without `FORMAT` and RocksDB, the ledger or the WAL is enough to show that a store existed.
    for others in [&["rocks"][..], &["rocks", "log"]] {
        let message = open_error(&|dir| {
            std::fs::remove_file(dir.join("FORMAT")).unwrap();
            others.iter().for_each(|name| std::fs::remove_dir_all(dir.join(name)).unwrap());
        });
        assert!(message.contains("FORMAT is missing"), "{message}");
    }
    let message = open_error(&|dir| {
        ["FORMAT", "LEDGER"].iter().for_each(|name| std::fs::remove_file(dir.join(name)).unwrap());
        std::fs::remove_dir_all(dir.join("rocks")).unwrap();
    });
    assert!(message.contains("FORMAT is missing"), "{message}");
    // Save a ledger that lists a shard which is then dropped.
    node.open().unwrap();
    node.store = None;
    // Without a ledger, the store serves the existing data and rewrites the ledger.
    std::fs::remove_file(node.config.dir.join("LEDGER")).unwrap();
    node.open().unwrap();
    assert_eq!(node.select(&[]).iter().map(|(_, points)| points.len()).sum::<usize>(), 40);
    assert!(node.config.dir.join("LEDGER").exists() && node.store().stats().corruptions_detected == 1);
}

#[test]
fn storing_epoch_does_not_unfence_shard() {
    let mut node = TestNode::new();
    node.write(0, batch(vec![series("a", 1, &[(OLD_WINDOW_MS, 1.0)])]));
    node.write(1, batch(vec![series("b", 1, &[(OLD_WINDOW_MS, 1.0)])]));
    node.store().flush().unwrap();
    let rocks = &node.store().core.rocks;
    let mut lost = rocks.batch();
    lost.delete(keys::STATE, &keys::row(ShardId(0), keys::StateRowKind::Meta));
    rocks.write(lost, true).unwrap();
    for epoch in 7..10 {
        node.reopen();
        let store = node.store();
        assert!(store.corruption(ShardId(0)).is_some(), "before epoch {epoch}");
        assert!(epoch == 7 || store.stored_epoch(ShardId(0)) == Epoch(epoch - 1));
        store.store_epoch(ShardId(0), Epoch(epoch)).unwrap();
        store.store_epoch(ShardId(1), Epoch(epoch)).unwrap();
        assert!(store.corruption(ShardId(1)).is_none());
    }
}
