//! Microbenchmarks of the storage engine: the codecs for values, timestamps and postings, writes to the head,
//! and series selection.
//!
//! Run them with `make bench-parts`. `ARGS=head` selects cases, and `ARGS=--quick` runs a minimal number of
//! iterations.

#![expect(missing_docs, reason = "criterion_group generates an undocumented public function")]
#![expect(clippy::expect_used, reason = "a storage error should abort the benchmark")]

use std::hint::black_box;
use std::path::Path;
use std::sync::Arc;

use criterion::{BatchSize, BenchmarkId, Criterion, Throughput, criterion_group, criterion_main};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use roaring::RoaringBitmap;
use tricord_model::codec::Reader;
use tricord_model::{
    Batch, BatchView, Epoch, Labels, MatchOp, Matcher, RetentionPolicy, Sample, SeriesBatch, ShardId, Tenant,
};
use tricord_storage::codecs::{floats, postings, times};
use tricord_storage::{FsyncMode, Store, StoreConfig, WalEntry};

/// Timestamp of the first sample, aligned to a 30-minute window.
const START_MS: i64 = 1_700_000_000_000 / 1_800_000 * 1_800_000;
const SCRAPE_INTERVAL_MS: i64 = 15_000;
const SAMPLES_PER_WINDOW: usize = 120;

/// Returns named value columns with patterns that are typical of scraped metrics.
fn sample_columns() -> [(&'static str, Vec<f64>); 5] {
    let mut rng = StdRng::seed_from_u64(1);
    let mut walk = |step: &mut dyn FnMut(&mut StdRng, f64) -> f64| {
        let mut value = 1000.0;
        (0..SAMPLES_PER_WINDOW)
            .map(|_| {
                value = step(&mut rng, value);
                value
            })
            .collect::<Vec<f64>>()
    };
    [
        ("constant", walk(&mut |_, value| value)),
        ("counter", walk(&mut |rng, value| value + f64::from(rng.random_range(0..5000_u32)))),
        ("gauge with two decimals", walk(&mut |rng, _| f64::from(rng.random_range(0..10_000_u32)) / 100.0)),
        ("multiples of 4096", walk(&mut |rng, _| 4096.0 * f64::from(rng.random_range(0..1_000_000_u32)))),
        ("random", walk(&mut |rng, _| rng.random())),
    ]
}

fn bench_floats(c: &mut Criterion) {
    let mut group = c.benchmark_group("floats");
    group.throughput(Throughput::Elements(SAMPLES_PER_WINDOW as u64));
    for (name, values) in sample_columns() {
        let encode = |values: &[f64]| {
            let mut bytes = Vec::new();
            floats::encode(values, &mut bytes);
            bytes
        };
        let bytes = encode(&values);
        group.bench_function(BenchmarkId::new("encode", name), |b| b.iter(|| encode(black_box(&values))));
        let mut out = Vec::with_capacity(SAMPLES_PER_WINDOW);
        group.bench_function(BenchmarkId::new("decode", name), |b| {
            b.iter(|| {
                out.clear();
                floats::decode(
                    &mut Reader::new(black_box(&bytes)),
                    SAMPLES_PER_WINDOW,
                    SAMPLES_PER_WINDOW,
                    &mut out,
                )
                .expect("cannot decode the column");
                out.len()
            });
        });
    }
}

fn bench_timestamps(c: &mut Criterion) {
    let mut rng = StdRng::seed_from_u64(2);
    let mut column = |jitter_ms: i64| -> Vec<i64> {
        let first = START_MS + rng.random_range(0..SCRAPE_INTERVAL_MS - jitter_ms);
        (0..SAMPLES_PER_WINDOW as i64)
            .map(|n| first + n * SCRAPE_INTERVAL_MS + rng.random_range(0..=jitter_ms))
            .collect()
    };
    let mut group = c.benchmark_group("times");
    for (name, jitter_ms) in [("regular", 0), ("jitter", 50)] {
        let columns: Vec<Vec<i64>> = (0..64).map(|_| column(jitter_ms)).collect();
        let block = times::encode(&columns).expect("cannot encode the timestamps");
        group.throughput(Throughput::Elements((64 * SAMPLES_PER_WINDOW) as u64));
        group.bench_function(BenchmarkId::new("encode", name), |b| {
            b.iter(|| times::encode(black_box(&columns)))
        });
        group.bench_function(BenchmarkId::new("decode", name), |b| {
            b.iter(|| times::decode(black_box(&block)))
        });
    }
}

fn bench_postings(c: &mut Criterion) {
    let mut group = c.benchmark_group("postings");
    for (name, stride) in [("sparse", 1000_usize), ("dense", 3)] {
        let ids: RoaringBitmap = (0..100_000_u32).step_by(stride).collect();
        let bytes = postings::encode(&ids).expect("cannot encode the postings");
        group.throughput(Throughput::Elements(ids.len()));
        group.bench_function(BenchmarkId::new("encode", name), |b| {
            b.iter(|| postings::encode(black_box(&ids)))
        });
        group.bench_function(BenchmarkId::new("decode", name), |b| {
            b.iter(|| postings::decode(black_box(&bytes)))
        });
    }
}

/// Encodes the `n`-th scrape as a batch with one sample for each of `series` series.
fn encode_scrape(series: u32, n: i64) -> Vec<u8> {
    let make_series = |index: u32| {
        let instance = format!("10.0.{}.{}:9100", index / 25_600, index / 100 % 256);
        let pairs = [
            ("__name__", format!("metric_{}", index % 100 / 10)),
            ("instance", instance),
            ("job", "node".to_owned()),
            ("mode", format!("m{}", index % 10)),
        ];
        let labels = Labels::from_pairs(pairs.iter().map(|(name, value)| (*name, value.as_str())));
        let samples = vec![Sample::float(START_MS + n * SCRAPE_INTERVAL_MS, f64::from(index) + n as f64)];
        SeriesBatch { labels, samples, ..SeriesBatch::default() }
    };
    Batch { series: (0..series).map(make_series).collect(), ..Batch::default() }.encode()
}

/// The store's only shard.
const SHARD: ShardId = ShardId(0);

/// Opens a store with one shard. Writes do not wait for the WAL to be synced.
fn open_store(dir: &Path) -> Arc<Store> {
    let mut config = StoreConfig::new(dir);
    config.fsync = FsyncMode::Interval(60_000);
    config.retention = RetentionPolicy::with_period_ms(None);
    let store = Store::open(config, &|_| {}).expect("cannot open the store");
    store.create_shard(SHARD).expect("cannot create the shard");
    store
}

/// Validates, appends and commits an encoded batch, as a primary without followers does.
fn write_batch(store: &Store, batch: &[u8]) {
    let view = BatchView::read(batch).expect("a valid batch");
    let now_ms = START_MS + SAMPLES_PER_WINDOW as i64 * SCRAPE_INTERVAL_MS;
    let validated = store.validate(SHARD, &Tenant::default(), view, now_ms).expect("a valid batch");
    if validated.is_empty {
        return;
    }
    let seq = store.position(SHARD).seq.next();
    let entry = WalEntry { shard: SHARD, seq, epoch: Epoch(1), payload: validated.payload };
    store
        .append(vec![entry])
        .blocking_recv()
        .expect("the WAL has stopped")
        .expect("cannot append to the WAL");
    store.commit(SHARD, seq);
}

/// Returns the number of series that match `matchers`.
fn count_series(store: &Arc<Store>, matchers: &[Matcher]) -> u64 {
    let reader = store.reader(&[SHARD], &Tenant::default(), i64::MIN);
    reader.estimate(&[matchers.to_vec()], i64::MIN, i64::MAX).expect("cannot read the index").series
}

fn bench_head(c: &mut Criterion) {
    const SERIES: u32 = 10_000;
    let mut group = c.benchmark_group("head");
    group.throughput(Throughput::Elements(u64::from(SERIES)));
    group.sample_size(20);
    group.bench_function("new series", |b| {
        let batch = encode_scrape(SERIES, 0);
        let new_store = || {
            let dir = tempfile::tempdir().expect("cannot create a temporary directory");
            (open_store(dir.path()), dir)
        };
        b.iter_batched_ref(new_store, |(store, _)| write_batch(store, &batch), BatchSize::PerIteration);
    });
    group.bench_function("samples of known series", |b| {
        let dir = tempfile::tempdir().expect("cannot create a temporary directory");
        let store = open_store(dir.path());
        let mut n = 0;
        // Flush after each full window, as a server would.
        let next_batch = || {
            n += 1;
            if n % SAMPLES_PER_WINDOW as i64 == 0 {
                store.flush().expect("cannot flush the store");
            }
            encode_scrape(SERIES, n)
        };
        b.iter_batched(next_batch, |batch| write_batch(&store, &batch), BatchSize::PerIteration);
    });
}

fn bench_select(c: &mut Criterion) {
    const SERIES: u32 = 100_000;
    let matcher = |name: &str, op, value: &str| Matcher::new(name, op, value).expect("invalid matcher");
    let selectors = [
        (
            "one series",
            vec![
                ("instance", MatchOp::Equal, "10.0.1.7:9100"),
                ("__name__", MatchOp::Equal, "metric_3"),
                ("mode", MatchOp::Equal, "m4"),
            ],
        ),
        ("one metric", vec![("__name__", MatchOp::Equal, "metric_3")]),
        ("prefix", vec![("instance", MatchOp::Regex, "10\\.0\\.1\\..*")]),
        ("set of values", vec![("mode", MatchOp::Regex, "m1|m2|m3")]),
        ("not", vec![("__name__", MatchOp::Equal, "metric_3"), ("mode", MatchOp::NotRegex, "m[0-4]")]),
        ("without a label", vec![("device", MatchOp::Equal, "")]),
    ];
    let dir = tempfile::tempdir().expect("cannot create a temporary directory");
    let store = open_store(dir.path());
    write_batch(&store, &encode_scrape(SERIES, 0));
    let mut group = c.benchmark_group("select");
    for location in ["head", "disk"] {
        if location == "disk" {
            store.flush().expect("cannot flush the store");
        }
        for (name, selector) in &selectors {
            let matchers: Vec<Matcher> =
                selector.iter().map(|(name, op, value)| matcher(name, *op, value)).collect();
            let matched = count_series(&store, &matchers);
            assert!(matched > 0, "{name} selects nothing");
            group.throughput(Throughput::Elements(matched));
            group.bench_function(BenchmarkId::new(location, name), |b| {
                b.iter(|| count_series(&store, black_box(&matchers)))
            });
        }
    }
}

criterion_group!(benches, bench_floats, bench_timestamps, bench_postings, bench_head, bench_select);
criterion_main!(benches);
