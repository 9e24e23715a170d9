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

use super::directories::{layered, merged};
use super::logs::{self, Record};
use super::*;

/// The start of a window that ended long before the current one.
const OLD: i64 = T0 - 20 * WINDOW;

const THREADS: u64 = 4;

fn number(name: &str, default: u64) -> u64 {
    std::env::var(name).ok().and_then(|text| text.parse().ok()).unwrap_or(default)
}

/// The minimum number of directories to corrupt.
fn least_rounds() -> u64 {
    number("DAMAGE_ROUNDS", 600)
}

/// The minimum duration of a random corruption test.
fn least_time() -> Duration {
    Duration::from_secs(number("DAMAGE_SECONDS", 0))
}

/// The seed of the first round. A failing round prints its seed.
fn first_round() -> u64 {
    number("DAMAGE_SEED", 0)
}

fn files(dir: &Path) -> Vec<PathBuf> {
    let mut all = Vec::new();
    for path in std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            all.extend(files(&path));
        } else if path.metadata().unwrap().len() > 0 {
            all.push(path);
        }
    }
    all.sort();
    all
}

fn named(path: &Path, what: &str) -> bool {
    path.file_name().is_some_and(|name| name.to_string_lossy().contains(what))
}

/// Creates a temporary directory on tmpfs if available, to avoid waiting for the disk.
fn directory_in_memory() -> TempDir {
    tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap()
}

/// Flips a bit in a random file, or truncates or removes the file. Returns a description of the change.
fn damage(dir: &Path, rng: &mut StdRng) -> String {
    let mut files = files(dir);
    // Choose the kind of file first, because WAL segments far outnumber the other files.
    let kinds = ["LEDGER", "FORMAT", "CURRENT", "MANIFEST", ".log", ".log", ".sst", ".sst", ""];
    let kind = kinds[rng.random_range(0..kinds.len())];
    let of_rocks = rng.random_bool(0.6);
    files.retain(|path| {
        named(path, kind) && (kind != ".log" || path.starts_with(dir.join("rocks")) == of_rocks)
    });
    let path = &files[rng.random_range(0..files.len())];
    let mut bytes = std::fs::read(path).unwrap();
    // Favor the end of the file, where corruption is hardest to detect.
    let at = match rng.random_range(0..4) {
        0 => bytes.len() - 1 - rng.random_range(0..bytes.len().min(40)),
        _ => rng.random_range(0..bytes.len()),
    };
    let shown = path.strip_prefix(dir).unwrap().display().to_string();
    match rng.random_range(0..10) {
        0 => {
            std::fs::remove_file(path).unwrap();
            return format!("{shown} removed");
        }
        1..4 => bytes.truncate(at),
        _ => bytes[at] ^= 1 << rng.random_range(0..8),
    }
    std::fs::write(path, &bytes).unwrap();
    format!("{shown} flipped or cut at {at}, {} bytes", bytes.len())
}

/// Everything that queries return for one shard.
#[derive(PartialEq)]
struct Answer {
    samples: Vec<(Labels, Vec<(i64, u64)>)>,
    spans: usize,
    records: Vec<Record>,
    values: Vec<String>,
}

impl Answer {
    /// Returns the numbers of samples, spans, log records and label values.
    fn sizes(&self) -> [usize; 4] {
        let samples = self.samples.iter().map(|(_, points)| points.len()).sum();
        [samples, self.spans, self.records.len(), self.values.len()]
    }
}

fn answer(store: &Arc<Store>, shard: u32) -> Result<Answer, Error> {
    let reader = store.reader(&[ShardId(shard)], &Tenant::default(), i64::MIN);
    let samples = reader.select(&[], i64::MIN, i64::MAX - 1, u64::MAX)?;
    let bits = |points: Points| {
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
    Ok(Answer { samples, spans, records: logs::read_all(&reader)?, values })
}

/// The results of opening and reading corrupted directories.
#[derive(Default)]
struct Outcomes {
    refused: u64,
    fenced: u64,
    harmless: u64,
    wrong: Vec<String>,
}

impl Outcomes {
    fn add(&mut self, more: Self) {
        self.refused += more.refused;
        self.fenced += more.fenced;
        self.harmless += more.harmless;
        self.wrong.extend(more.wrong);
    }

    /// Opens a corrupted directory `open_count` times and reads both shards completely each time. Then
    /// resyncs the corrupt shards and checks that all data is present.
    fn look(&mut self, config: &StoreConfig, whole: &Whole, times: usize, what: &str) {
        let expected = &whole.answers;
        for round in 0..times {
            let store = match Store::open(config.clone(), &|_| {}) {
                Ok(store) => store,
                Err(error) => {
                    let kind = error.kind();
                    let is_told = matches!(kind, ErrorKind::Corrupt | ErrorKind::Invalid)
                        || matches!(error, Error::NewerFormat { .. });
                    if !is_told {
                        self.wrong.push(format!("{what}: {kind:?}: {error}"));
                    }
                    self.refused += 1;
                    return;
                }
            };
            let mut damaged = false;
            for (shard, expected) in expected.iter().enumerate() {
                match answer(&store, shard as u32) {
                    Ok(found) if found == *expected => {}
                    Ok(_) => {
                        self.wrong.push(format!("{what}: shard {shard} answers otherwise, time {round}"))
                    }
                    Err(error) if error.kind() == ErrorKind::Corrupt => damaged = true,
                    Err(error) => self.wrong.push(format!("{what}: {:?}: {error}", error.kind())),
                }
            }
            match damaged {
                true if store.stats().damage_found == 0 => self.wrong.push(format!("{what}: is not counted")),
                true => self.fenced += 1,
                false => self.harmless += 1,
            }
        }
        if let Err(error) = whole.heal(config) {
            self.wrong.push(format!("{what}: is not copied again: {error}"));
        }
    }
}

/// The contents of a data directory before it was corrupted.
struct Whole {
    answers: Vec<Answer>,
    /// The snapshot of each shard, as another replica would send it.
    snapshots: Vec<(Position, Vec<Vec<u8>>)>,
}

impl Whole {
    fn of(store: &Arc<Store>) -> Self {
        // A snapshot has only committed entries, and the commit position is lower after a restart.
        (0..2).for_each(|shard| store.commit(ShardId(shard), store.position(ShardId(shard)).seq));
        let answers = (0..2).map(|shard| answer(store, shard).unwrap()).collect();
        let snapshot = |shard| {
            let (position, chunks) = store.snapshot(ShardId(shard)).unwrap();
            (position, chunks.map(Result::unwrap).collect())
        };
        Self { answers, snapshots: (0..2).map(snapshot).collect() }
    }

    /// Reinstalls the corrupt shards from their snapshots, as replication does, and verifies the result.
    fn heal(&self, config: &StoreConfig) -> Result<(), String> {
        let store = Store::open(config.clone(), &|_| {}).map_err(|error| format!("to open: {error}"))?;
        for _ in 0..3 {
            let is_damaged =
                |shard: &u32| answer(&store, *shard).is_err() || store.damage(ShardId(*shard)).is_some();
            let damaged: Vec<u32> = (0..2).filter(is_damaged).collect();
            for shard in damaged {
                let (position, chunks) = &self.snapshots[shard as usize];
                let installed = store.install(ShardId(shard), *position, &mut chunks.iter().cloned().map(Ok));
                installed.map_err(|error| format!("shard {shard}: {error}"))?;
            }
        }
        self.check(&store)?;
        drop(store);
        self.check(&Store::open(config.clone(), &|_| {}).map_err(|error| format!("to open again: {error}"))?)
    }

    fn check(&self, store: &Arc<Store>) -> Result<(), String> {
        for (shard, expected) in self.answers.iter().enumerate() {
            match answer(store, shard as u32) {
                Ok(found) if found == *expected => {}
                Ok(found) => {
                    let (found, expected) = (found.sizes(), expected.sizes());
                    return Err(format!("shard {shard} answers {found:?}, and {expected:?} before"));
                }
                Err(error) => return Err(format!("shard {shard}: {error}")),
            }
        }
        Ok(())
    }
}

#[test]
fn damage_is_found_and_never_read() {
    damage_at_random(merged());
}

#[test]
fn damage_is_found_and_never_read_where_files_lie_above_each_other() {
    damage_at_random(layered());
}

fn damage_at_random(mut node: Node) {
    node.store = None;
    let undamaged = tempfile::tempdir().unwrap();
    super::crash::copy(&node.config.dir, undamaged.path());
    node.open().unwrap();
    let whole = Whole::of(node.store());
    assert!(whole.answers.iter().all(|answer| answer.sizes().iter().all(|size| *size > 5)));
    node.store = None;
    let (started, next) = (Instant::now(), AtomicU64::new(first_round()));
    let outcomes = Mutex::new(Outcomes::default());
    let work = || {
        loop {
            let round = next.fetch_add(1, Ordering::Relaxed);
            if round >= first_round() + least_rounds() && started.elapsed() >= least_time() {
                return;
            }
            let mut rng = StdRng::seed_from_u64(round);
            let dir = directory_in_memory();
            let config = StoreConfig { dir: dir.path().join("store"), ..node.config.clone() };
            super::crash::copy(undamaged.path(), &config.dir);
            let what = format!("DAMAGE_SEED={round}, {}", damage(&config.dir, &mut rng));
            let mut found = Outcomes::default();
            // Sometimes open twice, to test the state that the first recovery leaves.
            found.look(&config, &whole, if round % 4 == 0 { 2 } else { 1 }, &what);
            outcomes.lock().add(found);
        }
    };
    std::thread::scope(|scope| (0..THREADS).for_each(|_| drop(scope.spawn(work))));
    // Each thread took one extra seed before it stopped.
    let rounds = next.into_inner() - first_round() - THREADS;
    let Outcomes { refused, fenced, harmless, wrong } = outcomes.into_inner();
    println!("{rounds} directories: {refused} refused, {fenced} fenced, {harmless} fine");
    assert!(wrong.is_empty(), "{} of {rounds} rounds:\n{}", wrong.len(), wrong.join("\n"));
    let is_all = rounds < 100 || (refused > 0 && fenced > 0 && harmless > 0);
    assert!(is_all, "{refused} refused, {fenced} fenced, {harmless} fine");
}

/// Restores RocksDB's `MANIFEST` from before a flush. RocksDB then opens without error, but the flushed
/// window is missing.
#[test]
fn windows_that_rocksdb_forgets_are_fenced_and_the_rest_serves() {
    let mut node = Node::new();
    for n in 0..3 {
        node.write(0, batch(vec![series("a", 1, &[(OLD + n * WINDOW, 1.0)])]));
    }
    node.write(1, batch(vec![series("b", 1, &[(OLD, 1.0)])]));
    node.store().flush().unwrap();
    node.reopen();
    let rocks = node.config.dir.join("rocks");
    let lists = || files(&rocks).into_iter().filter(|path| named(path, "MANIFEST") || named(path, "CURRENT"));
    let before: Vec<_> = lists().map(|path| (path.clone(), std::fs::read(path).unwrap())).collect();
    node.write(0, batch(vec![series("a", 1, &[(OLD + 10 * WINDOW, 5.0)])]));
    node.store().flush().unwrap();
    node.store = None;
    lists().for_each(|path| std::fs::remove_file(path).unwrap());
    before.iter().for_each(|(path, bytes)| std::fs::write(path, bytes).unwrap());
    for _ in 0..3 {
        node.open().unwrap();
        let store = node.store();
        let read = |shard, from: i64, until: i64| {
            let reader = store.reader(&[ShardId(shard)], &Tenant::default(), i64::MIN);
            reader.select(&[], from - 1, until, u64::MAX)
        };
        let error = read(0, OLD, OLD + 10 * WINDOW).unwrap_err();
        let Error::Damaged { shard, from, .. } = &error else { panic!("{error}") };
        assert_eq!((*shard, from.as_str()), (ShardId(0), tricord_model::moment(OLD + 10 * WINDOW).as_str()));
        assert_eq!(read(0, OLD, OLD + 10 * WINDOW - 1).unwrap()[0].1.len(), 3, "other windows answer");
        assert_eq!(read(1, OLD, OLD + 10 * WINDOW).unwrap().len(), 1, "other shards answer");
        let stats = store.stats();
        assert_eq!((stats.damaged_windows, stats.damaged_shards), (1, 1));
        assert!(store.snapshot(ShardId(0)).is_err(), "no replica may be made of what is not whole");
        // Writes still succeed, even to the lost window, which stays fenced.
        node.write(0, batch(vec![series("a", 1, &[(OLD + 10 * WINDOW + 1, 6.0)])]));
        store.flush().unwrap();
        store.merge(T0 + 1000 * WINDOW, true, &|_| true).unwrap();
        assert!(read(0, OLD + 10 * WINDOW, OLD + 11 * WINDOW).is_err());
        node.store = None;
    }
    let lost = files(&node.config.dir.join("lost"));
    assert!(lost.iter().any(|path| named(path, ".sst")), "what RocksDB would have removed is kept: {lost:?}");
    // Once the lost window has expired, it no longer counts as corrupt.
    node.config.retention = Retention::keeping(Some(WINDOW));
    node.open().unwrap();
    node.store().maintain(T0 + 10_000 * WINDOW).unwrap();
    node.reopen();
    assert_eq!((node.store().stats().damaged_windows, node.all().len()), (0, 0));
}

#[test]
fn a_sorted_file_that_is_gone_fences_its_window() {
    let mut node = Node::new();
    for n in 0..4 {
        node.write(0, batch(vec![series("a", 1, &[(OLD + n * WINDOW, 1.0)])]));
        node.store().flush().unwrap();
    }
    let newest = node.store().core.rocks.paths(keys::DATA).unwrap().remove(0).0;
    node.store = None;
    std::fs::remove_file(newest).unwrap();
    node.open().unwrap();
    let reader = node.reader();
    let read = |until: i64| reader.select(&[], OLD - 1, until, u64::MAX);
    assert!(read(OLD + 3 * WINDOW).unwrap_err().is_damage());
    assert_eq!(read(OLD + 3 * WINDOW - 1).unwrap()[0].1.len(), 3);
    node.write(0, batch(vec![series("a", 1, &[(OLD + 9 * WINDOW, 1.0)])]));
    node.store().flush().unwrap();
    drop(reader);
    node.reopen();
    assert_eq!(node.reader().select(&[], OLD + 9 * WINDOW - 1, i64::MAX - 1, 9).unwrap().len(), 1);
    assert!(node.reader().select(&[], i64::MIN, i64::MAX - 1, 9).unwrap_err().is_damage());
}

#[test]
fn cleaning_neither_hides_a_loss_nor_forgets_what_is_deleted_in_it() {
    let mut node = Node::new();
    for (at, value) in [(OLD, 1.0), (OLD + 1, 2.0)] {
        node.write(0, batch(vec![series("a", 1, &[(at, value)])]));
        node.store().flush().unwrap();
    }
    let selectors = vec![vec![Matcher::equal("__name__", "a")]];
    node.delete(0, &Deletion { selectors, start_ms: OLD, end_ms: OLD + 1, ..Deletion::default() });
    node.store().flush().unwrap();
    let first = node.store().core.rocks.paths(keys::DATA).unwrap().remove(1).0;
    let kept = std::fs::read(&first).unwrap();
    node.store = None;
    std::fs::remove_file(&first).unwrap();
    for _ in 0..2 {
        node.open().unwrap();
        let _ = node.store().clean(NOW, &|_| true);
        node.store().maintain(NOW).unwrap();
        assert!(node.reader().select(&[], OLD - 1, OLD, 10).unwrap_err().is_damage());
        assert_eq!(node.store().stats().tombstones, 1, "the file may come back");
        node.store = None;
    }
    std::fs::write(&first, kept).unwrap();
    node.open().unwrap();
    assert_eq!(node.select(&[]), [], "what was deleted stays deleted");
    assert_eq!(node.store().clean(NOW, &|_| true).unwrap().left, 0);
    assert_eq!(node.store().stats().tombstones, 0);
}

#[test]
fn a_log_that_ends_too_early_and_files_that_are_gone_are_refused() {
    let mut node = Node::with(|config| config.segment_bytes = 500);
    for n in 0..40 {
        node.write(n as u32 % 2, batch(vec![series("a", 1, &[(OLD + n, 1.0)])]));
    }
    node.store = None;
    let undamaged = tempfile::tempdir().unwrap();
    super::crash::copy(&node.config.dir, undamaged.path());
    let refused = |change: &dyn Fn(&Path)| {
        let dir = tempfile::tempdir().unwrap();
        super::crash::copy(undamaged.path(), dir.path());
        change(dir.path());
        let config = StoreConfig { dir: dir.path().to_owned(), ..node.config.clone() };
        let error = Store::open(config, &|_| {}).err().expect("it is refused");
        assert!(error.is_damage(), "{error}");
        error.to_string()
    };
    let segments = |dir: &Path| files(&dir.join("log"));
    let text = refused(&|dir| std::fs::remove_file(segments(dir).last().unwrap()).unwrap());
    assert!(text.contains("the segment is missing"), "{text}");
    // Truncate at a record boundary, so that no record appears torn.
    let text = refused(&|dir| {
        let path = segments(dir).pop().unwrap();
        let bytes = std::fs::read(&path).unwrap();
        std::fs::write(path, &bytes[..8]).unwrap();
    });
    assert!(text.contains("that were synced") || text.contains("had been stored"), "{text}");
    for name in ["rocks/CURRENT", "FORMAT"] {
        let text = refused(&|dir| std::fs::remove_file(dir.join(name)).unwrap());
        assert!(text.contains("is missing"), "{text}");
    }
    // Without `FORMAT` and RocksDB, the ledger or the WAL is enough to show that a store existed.
    for others in [&["rocks"][..], &["rocks", "log"]] {
        let text = refused(&|dir| {
            std::fs::remove_file(dir.join("FORMAT")).unwrap();
            others.iter().for_each(|name| std::fs::remove_dir_all(dir.join(name)).unwrap());
        });
        assert!(text.contains("FORMAT is missing"), "{text}");
    }
    let text = refused(&|dir| {
        ["FORMAT", "LEDGER"].iter().for_each(|name| std::fs::remove_file(dir.join(name)).unwrap());
        std::fs::remove_dir_all(dir.join("rocks")).unwrap();
    });
    assert!(text.contains("FORMAT is missing"), "{text}");
    // Save a ledger that lists a shard which is then dropped.
    node.open().unwrap();
    node.store().create_shard(ShardId(7)).unwrap();
    node.reopen();
    let stale = std::fs::read(node.config.dir.join("LEDGER")).unwrap();
    node.store().drop_shard(ShardId(7)).unwrap();
    node.store = None;
    // Without a ledger, the store serves the existing data and rewrites the ledger.
    std::fs::remove_file(node.config.dir.join("LEDGER")).unwrap();
    node.open().unwrap();
    assert_eq!(node.select(&[]).iter().map(|(_, points)| points.len()).sum::<usize>(), 40);
    assert!(node.config.dir.join("LEDGER").exists() && node.store().stats().damage_found == 1);
    // A directory in a format from before the ledger gets a new ledger. Any existing ledger is ignored.
    for manifest_copy in [None, Some(stale.as_slice())] {
        node.store = None;
        let path = node.config.dir.join("LEDGER");
        std::fs::remove_file(&path).unwrap();
        manifest_copy.map_or(Ok(()), |bytes| std::fs::write(&path, bytes)).unwrap();
        std::fs::write(node.config.dir.join("FORMAT"), "format=2\nwindow_ms=1800000\n").unwrap();
        node.open().unwrap();
        assert!(path.exists() && node.store().stats().damage_found == 0);
        assert!(node.store().damage(ShardId(7)).is_none());
    }
    let format = std::fs::read_to_string(node.config.dir.join("FORMAT")).unwrap();
    assert!(format.starts_with("format=6\n") && node.all().len() == 1, "{format}");
}

#[test]
fn an_epoch_does_not_lift_the_fence_of_a_shard_without_rows() {
    let mut node = Node::new();
    node.write(0, batch(vec![series("a", 1, &[(OLD, 1.0)])]));
    node.write(1, batch(vec![series("b", 1, &[(OLD, 1.0)])]));
    node.store().flush().unwrap();
    let rocks = &node.store().core.rocks;
    let mut lost = rocks.batch();
    lost.delete(keys::STATE, &keys::row(ShardId(0), keys::Row::Meta));
    rocks.write(lost, true).unwrap();
    for epoch in 7..10 {
        node.reopen();
        let store = node.store();
        assert!(store.damage(ShardId(0)).is_some(), "before epoch {epoch}");
        assert!(epoch == 7 || store.stored_epoch(ShardId(0)) == Epoch(epoch - 1));
        store.store_epoch(ShardId(0), Epoch(epoch)).unwrap();
        store.store_epoch(ShardId(1), Epoch(epoch)).unwrap();
        assert!(store.damage(ShardId(1)).is_none());
    }
}
