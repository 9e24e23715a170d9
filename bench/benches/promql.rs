//! Benchmarks PromQL evaluation over 1,000 and 100,000 in-memory series, as instant queries and as range
//! queries with 1,000 steps.
//!
//! `make bench-promql` runs all cases, which takes almost an hour. `ARGS=range/1000/` selects cases, and
//! `ARGS=--quick` runs a minimal number of iterations. The times include copying the selected samples,
//! because the evaluator takes ownership of them. They exclude the other work of a data node.

#![expect(missing_docs, reason = "criterion_group makes a public function without documentation")]
#![expect(clippy::expect_used, reason = "a query of this file that does not parse is a mistake in it")]

use std::hint::black_box;
use std::time::Duration;

use criterion::{BenchmarkId, Criterion, Throughput, criterion_group, criterion_main};
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};
use tricord_model::{Labels, Points, Sample};
use tricord_promql::eval::{EvalOptions, NoSources, evaluate};
use tricord_promql::parser::{ParserOptions, parse};
use tricord_promql::storage::{Selection, Storage, StorageError};
use tricord_promql::value::Grid;

/// Timestamp of the first sample.
const START_MS: i64 = 1_700_000_000_000;
const SCRAPE_MS: i64 = 60_000;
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
struct Fleet {
    counters: Vec<(Labels, usize)>,
    buckets: Vec<(Labels, usize)>,
    shapes: Vec<Points>,
}

const MODES: [&str; 10] =
    ["idle", "iowait", "irq", "nice", "softirq", "steal", "system", "user", "guest", "guest_nice"];
const BOUNDS: [&str; 10] = ["0.01", "0.02", "0.05", "0.1", "0.2", "0.5", "1", "2", "5", "+Inf"];

impl Fleet {
    fn new(series: usize, samples: i64) -> Self {
        let labels = |name: &str, at: usize, label: &str, value: &str| {
            let instance = format!("10.0.{}.{}:9100", at / 2560, at / 10 % 256);
            let pairs = [("__name__", name), ("instance", &instance), ("job", "node"), (label, value)];
            Labels::from_pairs(pairs)
        };
        let counters = (0..series).map(|at| (labels("requests_total", at, "mode", MODES[at % 10]), at % 97));
        let buckets = (0..series).map(|at| (labels("latency_bucket", at, "le", BOUNDS[at % 10]), at % 10));
        let shapes = (0..97_u64).map(|shape| {
            let mut rng = SmallRng::seed_from_u64(shape);
            let mut value = 0.0;
            let samples = (0..samples).map(|n| {
                let increase = f64::from(rng.random_range(0..1024_u32)) + 100.0 * shape as f64;
                // A counter with occasional resets. Later patterns grow faster, like buckets with a higher
                // `le`.
                value = if rng.random_ratio(1, 128) { 0.0 } else { value + increase };
                Sample::float(START_MS + n * SCRAPE_MS, value)
            });
            samples.collect()
        });
        let mut fleet =
            Self { counters: counters.collect(), buckets: buckets.collect(), shapes: shapes.collect() };
        fleet.counters.sort();
        fleet.buckets.sort();
        fleet
    }
}

impl Storage for Fleet {
    fn select(&self, selection: &Selection<'_>) -> Result<Vec<(Labels, Points)>, StorageError> {
        let is_bucket = selection.matchers.iter().any(|matcher| matcher.value == "latency_bucket");
        let series = if is_bucket { &self.buckets } else { &self.counters };
        let first = &self.shapes[0].t_ms;
        let from = first.partition_point(|t_ms| *t_ms <= selection.after_ms);
        let to = first.partition_point(|t_ms| *t_ms <= selection.until_ms).max(from);
        let part = |points: &Points| Points {
            t_ms: points.t_ms[from..to].to_vec(),
            floats: points.floats[from..to].to_vec(),
            ..Points::default()
        };
        Ok(series.iter().map(|(labels, shape)| (labels.clone(), part(&self.shapes[*shape]))).collect())
    }
}

fn bench(criterion: &mut Criterion, kind: &str, series: usize, grid: Grid) {
    let samples = (grid.end_ms - START_MS) / SCRAPE_MS + 1;
    let fleet = Fleet::new(series, samples);
    let mut group = criterion.benchmark_group(format!("{kind}/{series}"));
    group.sample_size(10).warm_up_time(Duration::from_millis(300)).measurement_time(Duration::from_secs(2));
    group.throughput(Throughput::Elements(series as u64 * grid.steps() as u64));
    for (name, query) in QUERIES {
        let expr = parse(query, &ParserOptions::default()).expect("the queries of this file parse");
        let options = EvalOptions { max_samples: u64::MAX, ..EvalOptions::new(grid) };
        group.bench_with_input(BenchmarkId::from_parameter(name), &expr, |bencher, expr| {
            // Check the result, because a rejected query would look very fast.
            bencher.iter(|| {
                black_box(evaluate(expr, grid, &fleet, &NoSources, &options))
                    .expect("the queries have answers")
            });
        });
    }
    group.finish();
}

fn all(criterion: &mut Criterion) {
    let end_ms = START_MS + 3_600_000 + STEPS * STEP_MS;
    let range = Grid { start_ms: end_ms - (STEPS - 1) * STEP_MS, end_ms, step_ms: STEP_MS };
    for series in [1_000, 100_000] {
        bench(criterion, "instant", series, Grid::instant(end_ms));
        bench(criterion, "range", series, range);
    }
}

criterion_group!(benches, all);
criterion_main!(benches);
