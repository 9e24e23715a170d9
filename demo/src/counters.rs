//! Cumulative counters and classic histograms, and their conversion to Prometheus series.

use std::collections::HashMap;

use crate::topology::Pod;

/// The maximum number of bounds of a histogram.
const MAX_BOUNDS: usize = 14;

/// The Prometheus type of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetricType {
    /// A value that only grows.
    Counter,
    /// A value that can also fall.
    Gauge,
    /// A classic histogram of durations in seconds.
    Histogram,
}

/// The definition of a metric.
#[derive(Debug)]
pub struct MetricFamily {
    /// The name, without the suffixes of a histogram's series.
    pub name: &'static str,
    /// The type.
    pub metric_type: MetricType,
    /// The help text.
    pub help: &'static str,
    /// The name of the label with an exemplar's trace ID.
    pub trace_id_label: &'static str,
    pub(crate) labels: &'static [&'static str],
    /// The upper bounds of a histogram's buckets.
    pub(crate) bounds: &'static [f64],
    /// Whether the metric is part of the coarse history. This applies to all its series, so that their sums are
    /// continuous.
    pub(crate) has_coarse_history: bool,
}

/// A request that a histogram counted.
#[derive(Clone, Copy, Debug)]
pub struct Exemplar {
    /// The trace of the request.
    pub trace_id: u128,
    /// Unix milliseconds.
    pub time_ms: i64,
    /// The duration of the request.
    pub seconds: f64,
}

/// New samples of one series.
#[derive(Clone, Debug)]
pub struct Series {
    /// The metric that the series belongs to.
    pub family: &'static MetricFamily,
    /// The labels including `__name__`, sorted by name.
    pub labels: Vec<(&'static str, String)>,
    /// Unix milliseconds and values, oldest first.
    pub samples: Vec<(i64, f64)>,
    /// The exemplars, oldest first.
    pub exemplars: Vec<Exemplar>,
}

/// The value of a counter, which uses only `count`, or of a histogram.
#[derive(Clone, Copy, Default)]
struct Counts {
    count: u64,
    sum: f64,
    /// The number of values at or below each bound.
    buckets: [u64; MAX_BOUNDS],
}

struct LabelSet {
    family: &'static MetricFamily,
    labels: Vec<(&'static str, String)>,
    /// The pod that exports the label set. Its samples end with the pod.
    pod: Option<Pod>,
    /// `None` until the first increment.
    totals: Option<Counts>,
    was_sampled: bool,
    /// The slowest request since the last sample.
    slowest: Option<Exemplar>,
    samples: Vec<(i64, Counts)>,
    exemplars: Vec<Exemplar>,
}

/// The increments of the label sets with a coarse history during some interval, by label set index.
pub(crate) struct Increments(Vec<(usize, Counts)>);

/// The running totals of all label sets, and their samples that have not been taken yet.
#[derive(Default)]
pub(crate) struct Counters {
    /// Indexes into `sets`, by the metric name and the label values.
    indexes: HashMap<String, usize>,
    sets: Vec<LabelSet>,
}

impl Counters {
    /// Adds `amount` to a counter. `values` are the values of the family's labels. `pod` is the exporter,
    /// or `None` for a metric that the server would generate.
    pub(crate) fn add(
        &mut self,
        family: &'static MetricFamily,
        values: &[&str],
        pod: Option<Pod>,
        amount: u64,
    ) {
        self.label_set(family, values, pod).totals.get_or_insert_default().count += amount;
    }

    /// Adds a request to a histogram.
    pub(crate) fn observe(
        &mut self,
        family: &'static MetricFamily,
        values: &[&str],
        pod: Option<Pod>,
        request: Exemplar,
    ) {
        let set = self.label_set(family, values, pod);
        let totals = set.totals.get_or_insert_default();
        totals.count += 1;
        totals.sum += request.seconds;
        for (bucket, bound) in totals.buckets.iter_mut().zip(family.bounds) {
            *bucket += u64::from(request.seconds <= *bound);
        }
        if set.slowest.is_none_or(|slowest| slowest.seconds < request.seconds) {
            set.slowest = Some(request);
        }
    }

    fn label_set(
        &mut self,
        family: &'static MetricFamily,
        values: &[&str],
        pod: Option<Pod>,
    ) -> &mut LabelSet {
        let mut key = values.join("\n");
        key.push_str(family.name);
        let index = *self.indexes.entry(key).or_insert(self.sets.len());
        if index == self.sets.len() {
            let pairs = family.labels.iter().zip(values).filter(|(_, value)| !value.is_empty());
            self.sets.push(LabelSet {
                family,
                labels: pairs.map(|(name, value)| (*name, (*value).to_owned())).collect(),
                pod,
                totals: None,
                was_sampled: false,
                slowest: None,
                samples: Vec::new(),
                exemplars: Vec::new(),
            });
        }
        &mut self.sets[index]
    }

    /// Returns the totals for later replays, and resets them. Must be called before the first sample.
    pub(crate) fn take_increments(&mut self) -> Increments {
        let take = |(index, set): (usize, &mut LabelSet)| {
            set.slowest = None;
            let totals = set.totals.take()?;
            set.family.has_coarse_history.then_some((index, totals))
        };
        Increments(self.sets.iter_mut().enumerate().filter_map(take).collect())
    }

    /// Adds recorded increments to the totals.
    pub(crate) fn replay(&mut self, increments: &Increments) {
        for (index, counts) in &increments.0 {
            let totals = self.sets[*index].totals.get_or_insert_default();
            totals.count += counts.count;
            totals.sum += counts.sum;
            for (bucket, count) in totals.buckets.iter_mut().zip(counts.buckets) {
                *bucket += count;
            }
        }
    }

    /// Samples the totals at `time_ms`, except those of pods that are not running. A new label set also gets
    /// a zero at `previous_ms`, so that `rate` includes its first increments.
    pub(crate) fn sample(&mut self, previous_ms: i64, time_ms: i64, is_running: impl Fn(Pod) -> bool) {
        for set in self.sets.iter_mut().filter(|set| set.pod.is_none_or(&is_running)) {
            let Some(totals) = set.totals else { continue };
            if !std::mem::replace(&mut set.was_sampled, true) {
                set.samples.push((previous_ms, Counts::default()));
            }
            set.samples.push((time_ms, totals));
            if let Some(slowest) = set.slowest.take() {
                set.exemplars.push(Exemplar { time_ms: slowest.time_ms.min(time_ms), ..slowest });
            }
        }
    }

    /// Returns the samples and exemplars since the last call.
    pub(crate) fn take_series(&mut self) -> Vec<Series> {
        let mut series = Vec::new();
        for set in self.sets.iter_mut().filter(|set| !set.samples.is_empty()) {
            set.append_series(&mut series);
            set.samples = Vec::new();
            set.exemplars = Vec::new();
        }
        series
    }
}

impl LabelSet {
    fn append_series(&self, output: &mut Vec<Series>) {
        if self.family.metric_type != MetricType::Histogram {
            output.push(self.to_series("", None, |counts| counts.count as f64));
            return;
        }
        output.push(self.to_series("_count", None, |counts| counts.count as f64));
        output.push(self.to_series("_sum", None, |counts| counts.sum));
        let first_bucket = output.len();
        for (index, bound) in self.family.bounds.iter().enumerate() {
            output.push(
                self.to_series("_bucket", Some(bound.to_string()), |counts| counts.buckets[index] as f64),
            );
        }
        output.push(self.to_series("_bucket", Some("+Inf".to_owned()), |counts| counts.count as f64));
        for exemplar in &self.exemplars {
            let index = self.family.bounds.partition_point(|bound| *bound < exemplar.seconds);
            output[first_bucket + index].exemplars.push(*exemplar);
        }
    }

    fn to_series(&self, suffix: &str, bound: Option<String>, value: impl Fn(&Counts) -> f64) -> Series {
        let mut labels = self.labels.clone();
        labels.push(("__name__", format!("{}{suffix}", self.family.name)));
        labels.extend(bound.map(|bound| ("le", bound)));
        labels.sort();
        let samples = self.samples.iter().map(|(time_ms, counts)| (*time_ms, value(counts))).collect();
        Series { family: self.family, labels, samples, exemplars: Vec::new() }
    }
}
