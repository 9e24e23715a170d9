//! Measures the alternatives for two storage design decisions: the WAL implementation, and the order of
//! series in blocks.
//!
//! `make bench-choices` prints both tables. docs/internals/decisions.md quotes one run.

#![expect(clippy::print_stdout, reason = "the benchmark prints its results as tables")]
#![expect(clippy::expect_used, reason = "an I/O error should abort the benchmark")]

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tricord_model::{Epoch, Sample, Seq, SeriesPoints, ShardId};
use tricord_platform::process_cpu_time;
use tricord_rocks::{ColumnFamilySpec, RocksDb, RocksOptions};
use tricord_storage::metrics::values::{DecodeBuffers, ValueBlock, ValueBlockBuilder};
use tricord_storage::wal::files::OsFileSystem;
use tricord_storage::wal::{EntryApplier, RecoveredWal, Wal, WalConfig};
use tricord_storage::{Error, FsyncMode, WalEntry};

fn main() {
    compare_wals();
    compare_series_orders();
}

/// Entry size: approximately the encoded size of a request with 2,000 samples.
const ENTRY_BYTES: usize = 24 << 10;
const ENTRY_COUNT: u64 = 4000;

fn compare_wals() {
    println!("{} KiB entries, each synced before its writer continues\n", ENTRY_BYTES >> 10);
    println!("| WAL | writers | entries/s | mean latency | CPU per entry |\n|---|---|---|---|---|");
    let mut bytes = vec![0; ENTRY_BYTES];
    StdRng::seed_from_u64(1).fill(&mut bytes[..]);
    let payload = Bytes::from(bytes);
    for writers in [1, 4, 16] {
        let dir = tempfile::tempdir().expect("cannot create a temporary directory");
        let wal = open_wal(dir.path());
        let append = |writer: u32, seq| {
            let payload = payload.clone();
            let entry = WalEntry { shard: ShardId(writer), seq: Seq(seq), epoch: Epoch(1), payload };
            wal.append_and_wait(vec![entry]).expect("cannot append to the WAL");
        };
        measure_appends("Tricord", writers, &append);
        let dir = tempfile::tempdir().expect("cannot create a temporary directory");
        let rocks = open_rocks(dir.path());
        let append = |writer: u32, seq: u64| {
            let mut batch = rocks.batch();
            batch.put(COLUMN_FAMILY, &[&writer.to_be_bytes()[..], &seq.to_be_bytes()].concat(), &payload);
            rocks.write(batch, true).expect("cannot write to RocksDB");
        };
        measure_appends("RocksDB", writers, &append);
    }
}

/// Discards all WAL entries.
struct NoopApplier;

impl EntryApplier for NoopApplier {
    fn apply(&mut self, _: &WalEntry) -> Result<(), Error> {
        Ok(())
    }
}

/// Opens a WAL that syncs every append before acknowledging it, as the store does.
fn open_wal(dir: &Path) -> Wal {
    let config = WalConfig { dir: dir.to_owned(), fsync: FsyncMode::Always, segment_bytes: 64 << 20 };
    let recovered = RecoveredWal::open(config, Arc::new(OsFileSystem)).expect("cannot open the WAL");
    recovered.start(Box::new(NoopApplier)).expect("cannot start the WAL")
}

const COLUMN_FAMILY: &str = "log";

fn open_rocks(dir: &Path) -> RocksDb {
    let family =
        ColumnFamilySpec { name: COLUMN_FAMILY, compress: false, bloom: false, block_bytes: 16 << 10 };
    let options = RocksOptions {
        families: vec![family],
        write_buffer_bytes: 64 << 20,
        create: true,
        ..RocksOptions::default()
    };
    RocksDb::open(dir, &options).expect("cannot open RocksDB")
}

fn measure_appends(name: &str, writers: u32, append: &(dyn Fn(u32, u64) + Sync)) {
    let (started, cpu_before) = (Instant::now(), process_cpu_time());
    std::thread::scope(|scope| {
        for writer in 0..writers {
            scope.spawn(move || (1..=ENTRY_COUNT / u64::from(writers)).for_each(|seq| append(writer, seq)));
        }
    });
    let (elapsed, cpu_used) = (started.elapsed(), process_cpu_time().saturating_sub(cpu_before));
    let mean_latency = elapsed * writers / ENTRY_COUNT as u32;
    let rate = ENTRY_COUNT as f64 / elapsed.as_secs_f64();
    println!(
        "| {name} | {writers} | {rate:.0} | {mean_latency:.0?} | {:.0?} |",
        cpu_used / ENTRY_COUNT as u32
    );
}

const TARGETS_PER_SHARD: usize = 64;
const METRICS_PER_TARGET: usize = 200;

/// Generates the values of one series. `metric` selects one of five patterns that are typical of host
/// metrics.
fn generate_column(rng: &mut StdRng, metric: usize, samples: usize) -> Vec<f64> {
    let mut value = f64::from(rng.random_range(0..1_000_000_u32));
    let mut step = |rng: &mut StdRng| match metric % 5 {
        0 => value,
        1 => {
            value += f64::from(rng.random_range(0..500_u32));
            value
        }
        2 => f64::from(rng.random_range(0..10_000_u32)) / 100.0,
        3 => {
            value += if rng.random_ratio(1, 20) { 1.0 } else { 0.0 };
            value
        }
        _ => 4096.0 * f64::from(rng.random_range(100_000..120_000_u32)),
    };
    (0..samples).map(|_| step(rng)).collect()
}

fn compare_series_orders() {
    println!("\n{TARGETS_PER_SHARD} targets with {METRICS_PER_TARGET} metrics each, values only\n");
    println!("| window | order | bytes per sample | one metric of all targets | one target, all metrics |");
    println!("|---|---|---|---|---|");
    for (window, samples, is_compacted) in [("30 min", 120, false), ("6 h, compacted", 1440, true)] {
        let mut rng = StdRng::seed_from_u64(3);
        let columns: Vec<Vec<f64>> = (0..TARGETS_PER_SHARD * METRICS_PER_TARGET)
            .map(|index| generate_column(&mut rng, index % METRICS_PER_TARGET, samples))
            .collect();
        let times: Vec<i64> = (0..samples as i64).collect();
        let by_target = |target: usize, metric: usize| target * METRICS_PER_TARGET + metric;
        let by_metric = |target: usize, metric: usize| metric * TARGETS_PER_SHARD + target;
        for (order, position_of) in
            [("by metric", &by_metric as &dyn Fn(usize, usize) -> usize), ("by target", &by_target)]
        {
            let mut sorted: Vec<&[f64]> = vec![&[]; columns.len()];
            for target in 0..TARGETS_PER_SHARD {
                for metric in 0..METRICS_PER_TARGET {
                    sorted[position_of(target, metric)] = &columns[by_target(target, metric)];
                }
            }
            let blocks = encode_blocks(&sorted, is_compacted);
            let bytes: usize = blocks.iter().map(|(_, block)| block.len()).sum();
            let metric_columns: Vec<usize> =
                (0..TARGETS_PER_SHARD).map(|target| position_of(target, 7)).collect();
            let target_columns: Vec<usize> =
                (0..METRICS_PER_TARGET).map(|metric| position_of(7, metric)).collect();
            let read = |positions: &[usize]| measure_read(&blocks, positions, &times);
            let per_sample = bytes as f64 / (columns.len() * samples) as f64;
            let (metric, target) = (read(&metric_columns), read(&target_columns));
            println!("| {window} | {order} | {per_sample:.3} | {metric} | {target} |");
        }
    }
}

/// Encodes columns of equal length in the given order, and returns each block with its column count.
/// `is_compacted` selects the sliced layout of compacted windows.
fn encode_blocks(columns: &[&[f64]], is_compacted: bool) -> Vec<(usize, Vec<u8>)> {
    let mut builder = if is_compacted { ValueBlockBuilder::sliced() } else { ValueBlockBuilder::default() };
    let mut blocks = Vec::new();
    for column in columns {
        if builder.is_full() {
            blocks.push((builder.len(), builder.finish().expect("cannot compress a block")));
        }
        let samples = column.iter().enumerate().map(|(index, value)| Sample::float(index as i64, *value));
        builder.push(0, &samples.collect::<SeriesPoints>());
    }
    blocks.push((builder.len(), builder.finish().expect("cannot compress a block")));
    blocks
}

/// Decodes the columns at `positions`, which must be ascending. Returns the number of blocks opened.
fn read_blocks(
    blocks: &[(usize, Vec<u8>)],
    positions: &[usize],
    times: &[i64],
    out: &mut SeriesPoints,
) -> Result<usize, Error> {
    let (mut blocks_opened, mut first, mut positions) = (0, 0, positions.iter().peekable());
    let mut scratch = DecodeBuffers::default();
    for (count, bytes) in blocks {
        let mut block = None;
        while let Some(position) = positions.next_if(|position| **position < first + count) {
            let block = match &mut block {
                Some(block) => block,
                none => {
                    blocks_opened += 1;
                    none.insert(ValueBlock::open(bytes)?)
                }
            };
            *out = SeriesPoints::default();
            block.append(position - first, times, 0..times.len(), &mut scratch, out)?;
        }
        first += count;
    }
    Ok(blocks_opened)
}

/// Times reading the columns at `positions`, and formats the fastest of 20 runs with the number of blocks
/// opened.
fn measure_read(blocks: &[(usize, Vec<u8>)], positions: &[usize], times: &[i64]) -> String {
    let mut points = SeriesPoints::default();
    let mut best = Duration::MAX;
    let mut blocks_opened = 0;
    for _ in 0..20 {
        let started = Instant::now();
        blocks_opened = read_blocks(blocks, positions, times, &mut points).expect("cannot decode the blocks");
        best = best.min(started.elapsed());
    }
    format!("{:.2} ms, {blocks_opened} blocks", best.as_secs_f64() * 1000.0)
}
