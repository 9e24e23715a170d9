//! Converts counts into the series that Grafana's span metrics and service graph views query.

use std::borrow::Cow;

use tricord_model::{
    BatchWriter, Exemplar, HumanDuration, Labels, METRIC_NAME, MetricKind, MetricMetadata,
    ROOT_SAMPLED_METRIC, Sample, SampleValue, SeriesData,
};

use super::counter::CallStats;
use super::durations::DurationHistogram;
use super::edge_key::EDGE_LABELS;
use super::edges::EdgeStats;
use super::labels::{OVERFLOW_LABEL, ROOT_LABELS, key_values, kind_label, status_label, to_label_name};
use super::settings::{Histograms, SpanMetricsConfig};

const CALLS: &str = "traces_spanmetrics_calls_total";
const SIZE: &str = "traces_spanmetrics_size_total";
const LATENCY: &str = "traces_spanmetrics_latency";
const OUTAGES: &str = "traces_spanmetrics_outage_intervals_total";
pub(super) const COLD_WRITES: &str = "traces_spanmetrics_cold_writes_total";
const REQUESTS: &str = "traces_service_graph_request_total";
const FAILED: &str = "traces_service_graph_request_failed_total";
const UNPAIRED: &str = "traces_service_graph_unpaired_spans_total";
const CLIENT_SECONDS: &str = "traces_service_graph_request_client_seconds";
const SERVER_SECONDS: &str = "traces_service_graph_request_server_seconds";

/// Name, type, unit and help text of each metric family.
const FAMILIES: [(&str, MetricKind, &str, &str); 11] = [
    (CALLS, MetricKind::Counter, "", "Spans by service, name, kind and status"),
    (SIZE, MetricKind::Counter, "bytes", "Size of spans"),
    (LATENCY, MetricKind::Histogram, "seconds", "Duration of spans"),
    (
        ROOT_SAMPLED_METRIC,
        MetricKind::Counter,
        "",
        "Traces whose sampling rate only the root span records, and spans whose rate is invalid",
    ),
    (OUTAGES, MetricKind::Counter, "", "Intervals in which an unavailable shard delayed or lost counts"),
    (COLD_WRITES, MetricKind::Counter, "", "Writes of spans that may have copies in cold storage"),
    (REQUESTS, MetricKind::Counter, "", "Requests from one service to another"),
    (FAILED, MetricKind::Counter, "", "Requests from one service to another that failed"),
    (
        UNPAIRED,
        MetricKind::Counter,
        "",
        "Spans that are in no edge, because their counterpart did not arrive in time",
    ),
    (CLIENT_SECONDS, MetricKind::Histogram, "seconds", "Duration of requests, as measured by the client"),
    (SERVER_SECONDS, MetricKind::Histogram, "seconds", "Duration of requests, as measured by the server"),
];

/// Precomputed metric names, dimension label names and `le` values.
#[derive(Debug)]
pub(super) struct SeriesNames {
    dimensions: Vec<String>,
    histograms: Histograms,
    latency: HistogramNames,
    client_seconds: HistogramNames,
    server_seconds: HistogramNames,
}

/// The metric names and classic buckets of a histogram family.
#[derive(Debug)]
struct HistogramNames {
    family: &'static str,
    bucket: String,
    count: String,
    sum: String,
    /// The finite upper bounds in seconds, each with its `le` value.
    bounds: Vec<(f64, String)>,
}

impl HistogramNames {
    fn new(family: &'static str, bounds: &[HumanDuration]) -> Self {
        let bounds_s = bounds.iter().map(|bound| bound.as_millis() as f64 / 1e3);
        Self {
            family,
            bucket: format!("{family}_bucket"),
            count: format!("{family}_count"),
            sum: format!("{family}_sum"),
            bounds: bounds_s.map(|bound_s| (bound_s, bound_s.to_string())).collect(),
        }
    }
}

/// Label pairs without the metric name.
pub(super) type LabelSet<'a> = Vec<(&'a str, Cow<'a, str>)>;

/// The counts of one label set in each part of a batch, with the part's index.
pub(super) type PartValues<'a, T> = [(usize, &'a T)];

/// Writes the series of a label set into a batch.
pub(super) struct SeriesWriter<'a> {
    names: &'a SeriesNames,
    batch: &'a mut BatchWriter,
    /// The sorted labels of the current series.
    labels: Vec<(&'a str, &'a str)>,
    /// The index of the metric name in `labels`.
    name_index: usize,
    /// Buffer that is reused for the samples of each series.
    samples: Vec<Sample>,
}

impl SeriesNames {
    pub(super) fn new(config: &SpanMetricsConfig) -> Self {
        let root = ROOT_LABELS.iter().filter(|_| config.by_trace_root).map(|name| (*name).to_owned());
        Self {
            dimensions: config.dimensions.iter().map(|name| to_label_name(name)).chain(root).collect(),
            histograms: config.histograms,
            latency: HistogramNames::new(LATENCY, &config.buckets),
            client_seconds: HistogramNames::new(CLIENT_SECONDS, &config.graph_buckets),
            server_seconds: HistogramNames::new(SERVER_SECONDS, &config.graph_buckets),
        }
    }

    /// Converts a call key into labels. A key without a span name is an overflow key.
    pub(super) fn call_labels<'a>(&'a self, key: &'a [u8]) -> LabelSet<'a> {
        let mut values = key_values(key);
        let service = values.next().unwrap_or_default();
        let second = values.next().unwrap_or_default();
        let (name_label, kind_and_status) = match values.next() {
            Some(third) => (("span_name", second.into()), third.as_bytes()),
            None => ((OVERFLOW_LABEL, "true".into()), second.as_bytes()),
        };

        let code_at = |index: usize| kind_and_status.get(index).copied().unwrap_or_default();
        let mut set: LabelSet<'a> = vec![
            ("service", service.into()),
            ("span_kind", kind_label(code_at(0)).into()),
            name_label,
            ("status_code", status_label(code_at(1)).into()),
        ];
        set.extend(self.dimensions.iter().map(String::as_str).zip(values.map(Cow::from)));
        normalize_labels(set)
    }

    /// Converts an edge key into labels. A key with only a client is an overflow key.
    pub(super) fn edge_labels<'a>(&self, key: &'a [u8]) -> LabelSet<'a> {
        let mut set: LabelSet<'a> = EDGE_LABELS.into_iter().zip(key_values(key).map(Cow::from)).collect();
        if set.len() == 1 {
            set.push((OVERFLOW_LABEL, "true".into()));
        }
        normalize_labels(set)
    }
}

/// Sorts labels by name and drops empty values. If dimensions map to the same name, joins their different
/// values with `;` in the configured order.
fn normalize_labels(mut set: LabelSet<'_>) -> LabelSet<'_> {
    set.retain(|(_, value)| !value.is_empty());
    set.sort_by_key(|(name, _)| *name);
    set.dedup_by(|(next_name, next_value), (name, value)| {
        let is_collision = next_name == name;
        if is_collision && next_value != value {
            value.to_mut().extend([";", &**next_value]);
        }
        is_collision
    });
    set
}

/// Adds the metadata of all metric families to a batch.
pub(super) fn write_metadata(batch: &mut BatchWriter) {
    for (family, kind, unit, help) in FAMILIES {
        batch.push_metadata(family, &MetricMetadata { kind, unit: unit.to_owned(), help: help.to_owned() });
    }
}

impl<'a> SeriesWriter<'a> {
    pub(super) fn new(names: &'a SeriesNames, set: &'a LabelSet<'a>, batch: &'a mut BatchWriter) -> Self {
        let mut labels: Vec<(&str, &str)> = Vec::with_capacity(set.len() + 2);
        labels.extend(set.iter().map(|(name, value)| (*name, &**value)));

        let name_index = labels.partition_point(|(name, _)| *name < METRIC_NAME);
        labels.insert(name_index, (METRIC_NAME, ""));
        Self { names, batch, labels, name_index, samples: Vec::new() }
    }

    /// Writes the call count, size and latency series.
    pub(super) fn write_calls(&mut self, parts: &PartValues<'_, CallStats>) {
        self.write_counter(CALLS, parts, &[], |calls| calls.durations.count as f64);
        self.write_counter(SIZE, parts, &[], |calls| calls.bytes as f64);

        let durations: Vec<_> = parts.iter().map(|(part, calls)| (*part, &calls.durations)).collect();
        self.write_histogram(&self.names.latency, &durations);
    }

    /// Writes the series of a service graph edge.
    pub(super) fn write_edge(&mut self, parts: &PartValues<'_, EdgeStats>) {
        self.write_counter(REQUESTS, parts, &[], |edge| edge.count as f64);
        self.write_counter(FAILED, parts, &[], |edge| edge.failed as f64);

        for (names, side) in [
            (&self.names.client_seconds, (|edge| &edge.client) as fn(&EdgeStats) -> &DurationHistogram),
            (&self.names.server_seconds, |edge| &edge.server),
        ] {
            let durations: Vec<_> = parts.iter().map(|(part, edge)| (*part, side(edge))).collect();
            // A caller outside the system, or a callee that is down, has no span and no durations.
            if durations.iter().any(|(_, durations)| durations.count > 0) {
                self.write_histogram(names, &durations);
            }
        }
    }

    /// Writes the number of spans that are in no edge.
    pub(super) fn write_unpaired(&mut self, parts: &PartValues<'_, u64>) {
        self.write_counter(UNPAIRED, parts, &[], |count| *count as f64);
    }

    /// Writes a counter that makes queries warn.
    pub(super) fn write_warning(&mut self, name: &'static str, parts: &PartValues<'_, u64>) {
        self.write_counter(name, parts, &[], |count| *count as f64);
    }

    /// Writes the number of intervals in which counts could not be delivered.
    pub(super) fn write_outages(&mut self, parts: &PartValues<'_, u64>) {
        self.write_counter(OUTAGES, parts, &[], |count| *count as f64);
    }

    fn write_histogram(&mut self, names: &'a HistogramNames, parts: &PartValues<'_, DurationHistogram>) {
        let longest = parts.iter().filter_map(|(_, durations)| durations.exemplar).max();
        let mut exemplar = longest.map(|longest| Exemplar {
            labels: Labels::from_sorted(&[("traceID", longest.trace.to_string())]),
            t_ms: longest.end_ms,
            value: longest.duration_ns as f64 / 1e9,
        });

        if self.names.histograms.has_native() {
            self.samples
                .extend(parts.iter().map(|(part, durations)| part_sample(*part, durations.to_native())));
            self.finish_series(names.family, exemplar.as_slice());
        }
        if !self.names.histograms.has_classic() {
            return;
        }

        // `le` sorts after the metric name, so `name_index` stays valid.
        let le_index = self.labels.partition_point(|(name, _)| *name < "le");
        self.labels.insert(le_index, ("le", ""));
        for (index, (bound_s, le)) in names.bounds.iter().enumerate() {
            // Attach the exemplar to the first bucket that contains it.
            let bucket_exemplar = exemplar.take_if(|exemplar| exemplar.value <= *bound_s);
            let count = |durations: &DurationHistogram| durations.cumulative_count(index) as f64;
            self.labels[le_index].1 = le.as_str();
            self.write_counter(&names.bucket, parts, bucket_exemplar.as_slice(), count);
        }

        let count = |durations: &DurationHistogram| durations.count as f64;
        self.labels[le_index].1 = "+Inf";
        self.write_counter(&names.bucket, parts, exemplar.as_slice(), count);
        self.labels.remove(le_index);

        self.write_counter(&names.count, parts, &[], count);
        self.write_counter(&names.sum, parts, &[], DurationHistogram::sum);
    }

    fn write_counter<T>(
        &mut self,
        name: &'a str,
        parts: &PartValues<'_, T>,
        exemplars: &[Exemplar],
        increment: impl Fn(&T) -> f64,
    ) {
        for &(part, stats) in parts {
            // Most parts add nothing to most buckets, so drop zeros. Keep the first sample, so that the series
            // exists.
            let value = increment(stats);
            if value != 0.0 || self.samples.is_empty() {
                self.samples.push(part_sample(part, SampleValue::Float(value)));
            }
        }

        self.finish_series(name, exemplars);
    }

    /// Writes the buffered samples as a series of the metric `name`.
    fn finish_series(&mut self, name: &'a str, exemplars: &[Exemplar]) {
        self.labels[self.name_index].1 = name;

        // The idempotency keys already mark all samples as increments. The `delta` flag would cost the receiver
        // an allocation per series.
        let data = SeriesData { samples: &self.samples, exemplars, delta: false };
        self.batch.push_series(self.labels.iter().copied(), &data);
        self.samples.clear();
    }
}

/// Returns a sample for a batch with idempotency keys, whose timestamp field holds the index of its part.
fn part_sample(part: usize, value: SampleValue) -> Sample {
    Sample { t_ms: part as i64, start_ms: 0, value }
}

#[cfg(test)]
mod tests {
    use tricord_model::BatchView;

    use super::super::edge_key::build_key;
    use super::super::labels::KeyBuffer;
    use super::*;

    #[test]
    fn edges_have_only_the_scope_labels_that_are_set() {
        let (names, mut buffer) = (SeriesNames::new(&SpanMetricsConfig::default()), KeyBuffer::default());
        let key = build_key(&mut buffer, ["web", "", ""], ["shop", "store", "live"], "");
        let expected = [
            ("client", "web"),
            ("server", "shop"),
            ("server_deployment_environment_name", "live"),
            ("server_service_namespace", "store"),
        ];
        assert_eq!(names.edge_labels(key), expected.map(|(name, value)| (name, Cow::from(value))));
        assert_eq!(
            names.edge_labels(b"web"),
            [("client", Cow::from("web")), (OVERFLOW_LABEL, "true".into())]
        );
    }

    #[test]
    fn metric_name_and_bound_are_sorted_between_dimensions() {
        let buckets = vec![HumanDuration::from_millis(2)];
        let names = SeriesNames::new(&SpanMetricsConfig { buckets, ..SpanMetricsConfig::default() });
        let set: LabelSet<'_> = vec![("Zone", "a".into()), ("host", "b".into()), ("service", "c".into())];
        let mut batch = BatchWriter::default();
        SeriesWriter::new(&names, &set, &mut batch).write_calls(&[(0, &CallStats::default())]);

        let batch = batch.finish();
        let mut written = Vec::new();
        for series in BatchView::read(&batch).unwrap().series {
            assert_eq!(series.samples().len(), 1);
            let labels = series.decode_labels().unwrap();
            let values: Vec<&str> = labels.iter().map(|(_, value)| value).collect();
            written.push(values.join(" "));
        }

        let expected = [
            "a traces_spanmetrics_calls_total b c",
            "a traces_spanmetrics_size_total b c",
            "a traces_spanmetrics_latency_bucket b 0.002 c",
            "a traces_spanmetrics_latency_bucket b +Inf c",
            "a traces_spanmetrics_latency_count b c",
            "a traces_spanmetrics_latency_sum b c",
        ];
        assert_eq!(written, expected);
    }

    #[test]
    fn colliding_dimensions_keep_every_value() {
        let dimensions = ["тип", "код", "http.route", "http_route"].map(str::to_owned).to_vec();
        let names = SeriesNames::new(&SpanMetricsConfig { dimensions, ..SpanMetricsConfig::default() });
        let mut key = KeyBuffer::default();
        key.begin(b"shop")
            .push(b"GET")
            .push(&[2, 0])
            .push(b"retail")
            .push(b"7")
            .push(b"/cart")
            .push(b"/cart");
        let set = names.call_labels(key.key());
        assert_eq!(set[..2], [("___", Cow::from("retail;7")), ("http_route", Cow::from("/cart"))]);
    }
}
