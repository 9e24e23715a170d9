//! Benchmarks PromQL evaluation over 1,000 and 100,000 in-memory series, as instant queries and as range
//! queries with 1,000 steps.
//!
//! `make bench-promql` runs all cases, which takes almost an hour. `ARGS=range/1000/` selects cases, and
//! `ARGS=--quick` runs a minimal number of iterations. The times include copying the selected samples,
//! because the evaluator takes ownership of them. They exclude the other work of a data node.

#![expect(missing_docs, reason = "criterion_group generates an undocumented public function")]
#![expect(clippy::expect_used, reason = "a query that fails is a bug in the benchmark")]

use std::hint::black_box;
use std::time::Duration;

use criterion::{BenchmarkId, Criterion, Throughput, criterion_group, criterion_main};
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};
use tricord_model::{Labels, Sample, SeriesPoints};
use tricord_promql::eval::{EvalOptions, NoRemoteParts, evaluate};
use tricord_promql::parser::{ParserOptions, parse};
use tricord_promql::storage::{SelectRequest, Storage, StorageError};
use tricord_promql::value::EvalGrid;

/// Timestamp of the first sample.
const START_MS: i64 = 1_700_000_000_000;
const SCRAPE_INTERVAL_MS: i64 = 60_000;
const STEP_MS: i64 = 15_000;
const STEPS: i64 = 1_000;

/// Benchmark names and their queries. Each query selects all series of its metric.
const QUERIES: [(&str, &str); 13] = [
    ("select", "requests_total"),
    ("rate", "rate(requests_total[5m])"),
    ("sum_over_time", "sum_over_time(requests_total[5m])"),
    ("avg_over_time", "avg_over_time(requests_total[30m])"),
    ("max_over_time", "max_over_time(requests_total[30m])"),
    ("quantile_over_time", "quantile_over_time(0.9, requests_total[30m])"),
    ("sum by", "sum by (mode) (rate(requests_total[5m]))"),
    ("stddev by", "stddev by (mode) (requests_total)"),
    ("topk", "topk(5, rate(requests_total[5m]))"),
    ("quantile", "quantile by (mode) (0.9, requests_total)"),
    ("one to one", "requests_total / requests_total offset 1m"),
    ("group_left", "requests_total * on (instance) group_left () max by (instance) (requests_total)"),
    ("histogram_quantile", "histogram_quantile(0.99, sum by (le, instance) (rate(latency_bucket[5m])))"),
];

/// Counter and bucket series. To save memory, each series is an index into a small set of shared sample
/// patterns.
struct InMemoryStorage {
    counters: Vec<(Labels, usize)>,
    buckets: Vec<(Labels, usize)>,
    patterns: Vec<SeriesPoints>,
}

const MODES: [&str; 10] =
    ["idle", "iowait", "irq", "nice", "softirq", "steal", "system", "user", "guest", "guest_nice"];
const BUCKET_BOUNDS: [&str; 10] = ["0.01", "0.02", "0.05", "0.1", "0.2", "0.5", "1", "2", "5", "+Inf"];

impl InMemoryStorage {
    fn new(series: usize, samples: i64) -> Self {
        let labels = |name: &str, index: usize, label: &str, value: &str| {
            let instance = format!("10.0.{}.{}:9100", index / 2560, index / 10 % 256);
            let pairs = [("__name__", name), ("instance", &instance), ("job", "node"), (label, value)];
            Labels::from_pairs(pairs)
        };
        let counters =
            (0..series).map(|index| (labels("requests_total", index, "mode", MODES[index % 10]), index % 97));
        let buckets = (0..series)
            .map(|index| (labels("latency_bucket", index, "le", BUCKET_BOUNDS[index % 10]), index % 10));
        let patterns = (0..97_u64).map(|pattern| {
            let mut rng = SmallRng::seed_from_u64(pattern);
            let mut value = 0.0;
            let samples = (0..samples).map(|n| {
                let increase = f64::from(rng.random_range(0..1024_u32)) + 100.0 * pattern as f64;
                // A counter with occasional resets. Later patterns grow faster, like buckets with a higher
                // `le`.
                value = if rng.random_ratio(1, 128) { 0.0 } else { value + increase };
                Sample::float(START_MS + n * SCRAPE_INTERVAL_MS, value)
            });
            samples.collect()
        });
        let mut storage =
            Self { counters: counters.collect(), buckets: buckets.collect(), patterns: patterns.collect() };
        storage.counters.sort();
        storage.buckets.sort();
        storage
    }
}

impl Storage for InMemoryStorage {
    fn select(&self, selection: &SelectRequest<'_>) -> Result<Vec<(Labels, SeriesPoints)>, StorageError> {
        let is_bucket = selection.matchers.iter().any(|matcher| matcher.value == "latency_bucket");
        let series = if is_bucket { &self.buckets } else { &self.counters };
        let timestamps = &self.patterns[0].t_ms;
        let from = timestamps.partition_point(|t_ms| *t_ms <= selection.after_ms);
        let to = timestamps.partition_point(|t_ms| *t_ms <= selection.until_ms).max(from);
        let slice = |points: &SeriesPoints| SeriesPoints {
            t_ms: points.t_ms[from..to].to_vec(),
            floats: points.floats[from..to].to_vec(),
            ..SeriesPoints::default()
        };
        Ok(series.iter().map(|(labels, pattern)| (labels.clone(), slice(&self.patterns[*pattern]))).collect())
    }
}

fn bench_queries(criterion: &mut Criterion, kind: &str, series: usize, grid: EvalGrid) {
    let samples = (grid.end_ms - START_MS) / SCRAPE_INTERVAL_MS + 1;
    let storage = InMemoryStorage::new(series, samples);
    let mut group = criterion.benchmark_group(format!("{kind}/{series}"));
    group.sample_size(10).warm_up_time(Duration::from_millis(300)).measurement_time(Duration::from_secs(2));
    group.throughput(Throughput::Elements(series as u64 * grid.steps() as u64));
    for (name, query) in QUERIES {
        let expr = parse(query, &ParserOptions::default()).expect("cannot parse the query");
        let options = EvalOptions { max_samples: u64::MAX, ..EvalOptions::new(grid) };
        group.bench_with_input(BenchmarkId::from_parameter(name), &expr, |bencher, expr| {
            // Check the result, because a rejected query would look very fast.
            bencher.iter(|| {
                black_box(evaluate(expr, grid, &storage, &NoRemoteParts, &options))
                    .expect("cannot evaluate the query")
            });
        });
    }
    group.finish();
}

fn bench_all(criterion: &mut Criterion) {
    let end_ms = START_MS + 3_600_000 + STEPS * STEP_MS;
    let range = EvalGrid { start_ms: end_ms - (STEPS - 1) * STEP_MS, end_ms, step_ms: STEP_MS };
    for series in [1_000, 100_000] {
        bench_queries(criterion, "instant", series, EvalGrid::instant(end_ms));
        bench_queries(criterion, "range", series, range);
    }
}

criterion_group!(benches, bench_all);
criterion_main!(benches);
