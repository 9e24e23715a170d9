//! Generates random data sets: gauges, counters, and classic and native histograms, with gaps, jitter, resets
//! and stale markers.
//!
//! Most values are small multiples of 1/8, so their sums are exact in any order. Queries are always evaluated
//! at a full second, and samples never fall on a full second. It therefore does not matter that ranges and
//! the lookback window became left-open in Prometheus 3.0.

use std::collections::BTreeMap;
use std::fmt;

use rand::Rng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

/// Start of the data in Unix seconds, on a full minute.
pub(crate) const START_S: i64 = 1_600_000_020;

/// Time range of the data. It stays below one hour, so that Prometheus' head block accepts the series in any
/// order.
pub(crate) const DURATION_S: i64 = 2_700;

pub(crate) fn stale_marker() -> f64 {
    f64::from_bits(0x7ff0_0000_0000_0002)
}

/// A native histogram with integer counts.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct NativeHistogram {
    pub(crate) schema: i32,
    pub(crate) zero_threshold: f64,
    pub(crate) zero_count: u64,
    pub(crate) sum: f64,
    pub(crate) positive: BTreeMap<i32, u64>,
    pub(crate) negative: BTreeMap<i32, u64>,
}

impl NativeHistogram {
    pub(crate) fn count(&self) -> u64 {
        self.zero_count + self.positive.values().sum::<u64>() + self.negative.values().sum::<u64>()
    }
}

/// A series of floats, or of native histograms.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct TestSeries {
    pub(crate) labels: BTreeMap<String, String>,
    /// Timestamps in milliseconds, with their values.
    pub(crate) floats: Vec<(i64, f64)>,
    /// Timestamps in milliseconds, with their histograms.
    pub(crate) histograms: Vec<(i64, NativeHistogram)>,
}

/// The series that are written to both servers.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct DataSet(pub(crate) Vec<TestSeries>);

impl DataSet {
    pub(crate) fn random(rng: &mut StdRng) -> Self {
        let mut all_series = Vec::new();
        for name in ["g0", "g1"] {
            all_series
                .extend(random_label_sets(rng, name).into_iter().map(|labels| random_gauge(rng, labels)));
        }
        for name in ["c0_total", "c1_total"] {
            all_series
                .extend(random_label_sets(rng, name).into_iter().map(|labels| random_counter(rng, labels)));
        }
        for a in ["x", "y"] {
            all_series.extend(random_classic_histogram(rng, a));
        }
        if rng.random_bool(0.5) {
            all_series.extend(
                random_label_sets(rng, "n0")
                    .into_iter()
                    .take(3)
                    .map(|labels| random_native_histogram(rng, labels)),
            );
        }
        all_series.push(TestSeries {
            labels: label_set("one", &[]),
            floats: constant_samples(1.0),
            ..TestSeries::default()
        });
        all_series.retain(|series| series.floats.len() + series.histograms.len() > 0);
        Self(all_series)
    }

    pub(crate) fn sample_count(&self) -> usize {
        self.0.iter().map(|series| series.floats.len() + series.histograms.len()).sum()
    }
}

/// Prints one line per series: its labels, then `seconds:value` pairs relative to [`START_S`].
impl fmt::Display for DataSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = |t_ms: i64| (t_ms - START_S * 1000) as f64 / 1000.0;
        for series in &self.0 {
            write!(f, "  {:?}:", series.labels)?;
            for (t_ms, value) in &series.floats {
                if value.to_bits() == stale_marker().to_bits() {
                    write!(f, " {}:stale", seconds(*t_ms))?
                } else {
                    write!(f, " {}:{value}", seconds(*t_ms))?
                }
            }
            for (t_ms, value) in &series.histograms {
                write!(f, " {}:{value:?}", seconds(*t_ms))?;
            }
            writeln!(f)?;
        }
        Ok(())
    }
}

fn label_set(name: &str, pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    let name_label = [("__name__", name)];
    name_label.iter().chain(pairs).map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

/// Returns a random subset of the combinations of labels `a` and `b`. Some label sets also get a label `c`.
fn random_label_sets(rng: &mut StdRng, name: &str) -> Vec<BTreeMap<String, String>> {
    let mut label_sets = Vec::new();
    for a in ["x", "y", "z"] {
        for b in ["1", "2"] {
            if rng.random_bool(0.6) {
                let mut set = label_set(name, &[("a", a), ("b", b)]);
                if rng.random_bool(0.2) {
                    set.insert(
                        "c".to_owned(),
                        ["ü", "x-1", "1"].choose(rng).copied().unwrap_or_default().to_owned(),
                    );
                }
                label_sets.push(set);
            }
        }
    }
    label_sets
}

/// Returns sample timestamps, sometimes with jitter, gaps, a late start or an early end.
fn random_timestamps(rng: &mut StdRng) -> Vec<i64> {
    let interval_ms = *[10_000, 15_000, 30_000, 60_000].choose(rng).unwrap_or(&15_000);
    let jitter = if rng.random_bool(0.3) { interval_ms / 4 } else { 0 };
    let mut start_ms = START_S * 1000;
    let mut end_ms = start_ms + DURATION_S * 1000;
    if rng.random_bool(0.2) {
        start_ms += rng.random_range(0..DURATION_S) * 1000;
    }
    if rng.random_bool(0.2) {
        end_ms -= rng.random_range(0..DURATION_S) * 1000;
    }
    let gap_probability = if rng.random_bool(0.3) { 0.05 } else { 0.0 };
    let mut timestamps = Vec::new();
    let mut t_ms = start_ms + rng.random_range(0..interval_ms);
    while t_ms < end_ms {
        let jittered = t_ms + if jitter > 0 { rng.random_range(0..jitter) } else { 0 };
        // Avoid full seconds.
        timestamps.push(jittered - jittered.rem_euclid(1000) + rng.random_range(1..1000));
        t_ms += interval_ms;
        if gap_probability > 0.0 && rng.random_bool(gap_probability) {
            t_ms += rng.random_range(1..40) * 15_000;
        }
    }
    timestamps.dedup();
    timestamps
}

fn constant_samples(value: f64) -> Vec<(i64, f64)> {
    (0..DURATION_S / 15).map(|i| (START_S * 1000 + i * 15_000 + 500, value)).collect()
}

/// Replaces about 5% of the values with stale markers, in 30% of the series.
fn with_stale_markers(rng: &mut StdRng, mut floats: Vec<(i64, f64)>) -> Vec<(i64, f64)> {
    if rng.random_bool(0.3) {
        for (_, value) in &mut floats {
            if rng.random_bool(0.05) {
                *value = stale_marker();
            }
        }
    }
    floats
}

fn random_eighths(rng: &mut StdRng, range: i64) -> f64 {
    rng.random_range(-range * 8..=range * 8) as f64 / 8.0
}

fn random_gauge(rng: &mut StdRng, labels: BTreeMap<String, String>) -> TestSeries {
    let special = [f64::NAN, f64::INFINITY, f64::NEG_INFINITY, 0.0, -0.0, 1e6, -1e-9];
    let special_probability = if rng.random_bool(0.25) { 0.08 } else { 0.0 };
    let constant_value = random_eighths(rng, 50);
    let is_constant = rng.random_bool(0.15);
    let range = *[1, 4, 100, 10_000].choose(rng).unwrap_or(&100);
    let value = |rng: &mut StdRng| match () {
        () if special_probability > 0.0 && rng.random_bool(special_probability) => {
            *special.choose(rng).unwrap_or(&0.0)
        }
        () if is_constant => constant_value,
        () if range == 1 => rng.random_range(-1..=1) as f64,
        () => random_eighths(rng, range),
    };
    let floats = random_timestamps(rng).into_iter().map(|t_ms| (t_ms, value(rng))).collect();
    TestSeries { labels, floats: with_stale_markers(rng, floats), ..TestSeries::default() }
}

fn random_counter(rng: &mut StdRng, labels: BTreeMap<String, String>) -> TestSeries {
    let reset_probability = if rng.random_bool(0.4) { 0.05 } else { 0.0 };
    let mut total = if rng.random_bool(0.5) { 0.0 } else { rng.random_range(0..10_000) as f64 };
    let mut floats = Vec::new();
    for t_ms in random_timestamps(rng) {
        if reset_probability > 0.0 && rng.random_bool(reset_probability) {
            total = rng.random_range(0..3) as f64;
        }
        floats.push((t_ms, total));
        total += if rng.random_bool(0.3) { 0.0 } else { rng.random_range(0..200) as f64 / 8.0 };
    }
    TestSeries { labels, floats: with_stale_markers(rng, floats), ..TestSeries::default() }
}

/// Returns the bucket series of a classic histogram. Some are malformed in ways that occur in practice.
fn random_classic_histogram(rng: &mut StdRng, label_value: &str) -> Vec<TestSeries> {
    let mut bounds = vec!["0.1", "0.5", "1", "2.5", "10", "+Inf"];
    match rng.random_range(0..10) {
        0 => bounds.retain(|bound| *bound != "+Inf"),
        1 => bounds.push("oops"),
        2 => bounds.insert(0, "-1"),
        3 => bounds = vec!["+Inf"],
        _ => {}
    }
    let mut counts = vec![0.0; bounds.len()];
    let mut bucket_series: Vec<TestSeries> = bounds
        .iter()
        .map(|le| TestSeries {
            labels: label_set("h_bucket", &[("a", label_value), ("le", le)]),
            ..TestSeries::default()
        })
        .collect();
    let is_non_monotonic = rng.random_bool(0.15);
    for t_ms in random_timestamps(rng) {
        for _ in 0..rng.random_range(0..6) {
            let first = rng.random_range(0..bounds.len());
            let end = if is_non_monotonic { (first + 2).min(bounds.len()) } else { bounds.len() };
            counts[first..end].iter_mut().for_each(|count| *count += 1.0);
        }
        bucket_series.iter_mut().zip(&counts).for_each(|(series, count)| series.floats.push((t_ms, *count)));
    }
    bucket_series
}

fn random_native_histogram(rng: &mut StdRng, labels: BTreeMap<String, String>) -> TestSeries {
    let schema = rng.random_range(-1..=3);
    let mut histogram = NativeHistogram {
        schema,
        zero_threshold: 2f64.powi(-128),
        zero_count: 0,
        sum: 0.0,
        positive: BTreeMap::new(),
        negative: BTreeMap::new(),
    };
    let empty = histogram.clone();
    let has_negative_buckets = rng.random_bool(0.3);
    let reset_probability = if rng.random_bool(0.3) { 0.05 } else { 0.0 };
    let mut histograms = Vec::new();
    for t_ms in random_timestamps(rng) {
        if reset_probability > 0.0 && rng.random_bool(reset_probability) {
            histogram = empty.clone();
        }
        for _ in 0..rng.random_range(0..5) {
            match rng.random_range(0..10) {
                0 => histogram.zero_count += 1,
                1..=3 if has_negative_buckets => {
                    *histogram.negative.entry(rng.random_range(-2..6)).or_default() += 1
                }
                _ => *histogram.positive.entry(rng.random_range(-2..8)).or_default() += 1,
            }
            histogram.sum += random_eighths(rng, 20);
        }
        histograms.push((t_ms, histogram.clone()));
    }
    TestSeries { labels, histograms, ..TestSeries::default() }
}
