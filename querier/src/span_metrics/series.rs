//! Converts counts into the series that Grafana's span metrics and service graph views query.

use std::borrow::Cow;

use tricord_model::{
    BatchWriter, Exemplar, Labels, METRIC_NAME, MetricKind, MetricMetadata, Sample, SampleValue, SeriesData,
};

use super::counter::CallStats;
use super::durations::DurationHistogram;
use super::edge_key::EDGE_LABELS;
use super::edges::EdgeStats;
use super::labels::{OVERFLOW_LABEL, ROOT_LABELS, key_values, kind_label, status_label, to_label_name};
use super::settings::SpanMetricsConfig;

const CALLS: &str = "traces_spanmetrics_calls_total";
const SIZE: &str = "traces_spanmetrics_size_total";
const LATENCY: &str = "traces_spanmetrics_latency";
const REQUESTS: &str = "traces_service_graph_request_total";
const FAILED: &str = "traces_service_graph_request_failed_total";
const CLIENT_SECONDS: &str = "traces_service_graph_request_client_seconds";
const SERVER_SECONDS: &str = "traces_service_graph_request_server_seconds";

/// Name, type, unit and help text of each metric family.
const FAMILIES: [(&str, MetricKind, &str, &str); 7] = [
    (CALLS, MetricKind::Counter, "", "Spans by service, name, kind and status"),
    (SIZE, MetricKind::Counter, "bytes", "Size of spans"),
    (LATENCY, MetricKind::Histogram, "seconds", "Duration of spans"),
    (REQUESTS, MetricKind::Counter, "", "Requests from one service to another"),
    (FAILED, MetricKind::Counter, "", "Requests from one service to another that failed"),
    (CLIENT_SECONDS, MetricKind::Histogram, "seconds", "Duration of requests, as measured by the client"),
    (SERVER_SECONDS, MetricKind::Histogram, "seconds", "Duration of requests, as measured by the server"),
];

/// Precomputed dimension label names and `le` values.
#[derive(Debug)]
pub(super) struct SeriesNames {
    dimensions: Vec<String>,
    buckets: Vec<String>,
    graph_buckets: Vec<String>,
    config: SpanMetricsConfig,
}

/// Label pairs without the metric name.
pub(super) type LabelSet<'a> = Vec<(&'a str, Cow<'a, str>)>;

/// The counts of one label set in each part of a batch, with the part's index.
pub(super) type PartValues<'a, T> = [(usize, &'a T)];

/// Writes the series of a label set into a batch.
pub(super) struct SeriesWriter<'a> {
    pub(super) names: &'a SeriesNames,
    pub(super) batch: &'a mut BatchWriter,
}

impl SeriesNames {
    pub(super) fn new(config: &SpanMetricsConfig) -> Self {
        let seconds = |bounds: &[tricord_model::HumanDuration]| {
            bounds.iter().map(|bound| (bound.as_millis() as f64 / 1e3).to_string()).collect()
        };
        let root = ROOT_LABELS.iter().filter(|_| config.by_trace_root).map(|name| (*name).to_owned());
        Self {
            dimensions: config.dimensions.iter().map(|name| to_label_name(name)).chain(root).collect(),
            buckets: seconds(&config.buckets),
            graph_buckets: seconds(&config.graph_buckets),
            config: config.clone(),
        }
    }

    /// Converts a call key into labels. A key with only a service is an overflow key.
    pub(super) fn call_labels<'a>(&'a self, key: &'a [u8]) -> LabelSet<'a> {
        let mut values = key_values(key);
        let service = values.next().unwrap_or_default();
        let name = values.next();
        let Some(name) = name else { return overflow_labels("service", service) };
        let kind_and_status = values.next().unwrap_or_default().as_bytes();
        let code_at = |index: usize| kind_and_status.get(index).copied().unwrap_or_default();
        let mut set: LabelSet<'a> = vec![
            ("service", service.into()),
            ("span_kind", kind_label(code_at(0)).into()),
            ("span_name", name.into()),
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

fn overflow_labels<'a>(name: &'a str, value: &'a str) -> LabelSet<'a> {
    normalize_labels(vec![(OVERFLOW_LABEL, "true".into()), (name, value.into())])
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

impl SeriesWriter<'_> {
    /// Writes the call count, size and latency series of one label set.
    pub(super) fn write_calls(&mut self, set: &LabelSet<'_>, parts: &PartValues<'_, CallStats>) {
        self.write_counter(CALLS, set, parts, |calls| calls.durations.count);
        self.write_counter(SIZE, set, parts, |calls| calls.bytes);
        let durations: Vec<_> = parts.iter().map(|(part, calls)| (*part, &calls.durations)).collect();
        self.write_histogram(LATENCY, set, &durations, &self.names.buckets);
    }

    /// Writes the series of one service graph edge.
    pub(super) fn write_edge(&mut self, set: &LabelSet<'_>, parts: &PartValues<'_, EdgeStats>) {
        self.write_counter(REQUESTS, set, parts, |edge| edge.count);
        self.write_counter(FAILED, set, parts, |edge| edge.failed);
        for (name, side) in [
            (CLIENT_SECONDS, (|edge| &edge.client) as fn(&EdgeStats) -> &DurationHistogram),
            (SERVER_SECONDS, |edge| &edge.server),
        ] {
            let durations: Vec<_> = parts.iter().map(|(part, edge)| (*part, side(edge))).collect();
            // A caller outside the system has no span, so it has no durations.
            if durations.iter().any(|(_, durations)| durations.count > 0) {
                self.write_histogram(name, set, &durations, &self.names.graph_buckets);
            }
        }
    }

    fn write_histogram(
        &mut self,
        family: &str,
        set: &LabelSet<'_>,
        parts: &PartValues<'_, DurationHistogram>,
        bounds: &[String],
    ) {
        let longest = parts.iter().filter_map(|(_, durations)| durations.exemplar).max();
        let exemplar = longest.map(|longest| Exemplar {
            labels: Labels::from_pairs([("traceID", &*longest.trace.to_string())]),
            t_ms: longest.end_ms,
            value: longest.duration_ns as f64 / 1e9,
        });

        let histograms = self.names.config.histograms;
        if histograms.has_native() {
            let values = parts.iter().map(|(part, durations)| (*part, durations.to_native()));
            self.write_series(family, None, set, values, exemplar.as_slice());
        }
        if !histograms.has_classic() {
            return;
        }

        let bucket = format!("{family}_bucket");
        let mut exemplar = exemplar;
        for (index, bound) in bounds.iter().enumerate() {
            let values = parts
                .iter()
                .map(|(part, durations)| (*part, float(durations.cumulative_count(index) as f64)));
            // Attach the exemplar to the first bucket that contains it.
            let is_inside =
                |exemplar: &mut Exemplar| bound.parse().is_ok_and(|bound: f64| exemplar.value <= bound);
            let bucket_exemplar = exemplar.take_if(is_inside);
            self.write_series(&bucket, Some(bound), set, values, bucket_exemplar.as_slice());
        }

        let count = |(part, durations): &(usize, &DurationHistogram)| (*part, float(durations.count as f64));
        self.write_series(&bucket, Some("+Inf"), set, parts.iter().map(count), exemplar.as_slice());
        self.write_series(&format!("{family}_count"), None, set, parts.iter().map(count), &[]);
        let sums = parts.iter().map(|(part, durations)| (*part, float(durations.sum())));
        self.write_series(&format!("{family}_sum"), None, set, sums, &[]);
    }

    fn write_counter<T>(
        &mut self,
        name: &str,
        set: &LabelSet<'_>,
        parts: &PartValues<'_, T>,
        count: fn(&T) -> u64,
    ) {
        let values = parts.iter().map(|(part, stats)| (*part, float(count(stats) as f64)));
        self.write_series(name, None, set, values, &[]);
    }

    fn write_series(
        &mut self,
        name: &str,
        bound: Option<&str>,
        set: &LabelSet<'_>,
        values: impl Iterator<Item = (usize, SampleValue)>,
        exemplars: &[Exemplar],
    ) {
        let mut labels: Vec<(&str, &str)> = set.iter().map(|(name, value)| (*name, &**value)).collect();
        labels.push((METRIC_NAME, name));
        labels.extend(bound.map(|bound| ("le", bound)));
        labels.sort_unstable();

        // In a batch with idempotency keys, the timestamp field holds the index of the sample's part.
        let sample = |(part, value)| Sample { t_ms: part as i64, start_ms: 0, value };
        let mut samples: Vec<Sample> = values.map(sample).collect();
        // Most parts add nothing to most buckets, so drop zeros. Keep the first sample, so that the series
        // exists.
        let mut is_first = true;
        samples.retain(|sample| std::mem::take(&mut is_first) || sample.value != SampleValue::Float(0.0));

        self.batch.push_series(labels.into_iter(), &SeriesData { samples: &samples, exemplars, delta: true });
    }
}

fn float(value: f64) -> SampleValue {
    SampleValue::Float(value)
}

#[cfg(test)]
mod tests {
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
        assert_eq!(names.edge_labels(b"web"), overflow_labels("client", "web"));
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
