//! Tests of the HA filter. The integration tests cover claims.

use tricord_model::{Exemplar, Labels, MetricMetadata, Sample, SeriesData, parse_wire_labels};

use super::*;
use crate::decode::wire_labels::push_label;
use crate::decode::{Rejections, SeriesSink};
use crate::outcome::WrittenCounts;

const REPLICA_A: &[(&str, &str)] = &[("__name__", "up"), ("__replica__", "a"), ("cluster", "eu")];
const REPLICA_B: &[(&str, &str)] = &[("__name__", "up"), ("__replica__", "b"), ("cluster", "eu")];

/// A sink with a label cache. It records the label names, the sample times and whether the cache was hit.
#[derive(Default)]
struct RecordingSink {
    cached: Vec<Vec<u8>>,
    series: Vec<String>,
    rejected: Rejections,
}

impl RecordingSink {
    fn record(&mut self, source: &str, labels: &[(&str, &str)], data: &SeriesData<'_>) {
        let names: Vec<&str> = labels.iter().map(|label| label.0).collect();
        let times: Vec<i64> = data.samples.iter().map(|sample| sample.t_ms).collect();
        self.series.push(format!("{source} {} {times:?}", names.join(",")));
    }
}

impl SeriesSink for RecordingSink {
    fn push_series(&mut self, labels: &[(&str, &str)], wire_labels: Option<&[u8]>, data: &SeriesData<'_>) {
        self.cached.extend(wire_labels.map(<[u8]>::to_vec));
        self.record("miss", labels, data);
    }

    fn try_push_cached(&mut self, wire_labels: &[u8], data: &SeriesData<'_>) -> bool {
        let is_cached = self.cached.iter().any(|cached| cached.as_slice() == wire_labels);
        if is_cached {
            let mut labels = Vec::new();
            parse_wire_labels(wire_labels, &mut labels);
            self.record("hit", &labels, data);
        }
        is_cached
    }

    fn push_metadata(&mut self, _family: String, _metadata: MetricMetadata) {}

    fn rejected(&mut self) -> &mut Rejections {
        &mut self.rejected
    }
}

fn new_request() -> HaRequest {
    let config =
        Config { ha_replica_label: "__replica__".to_owned(), ha_max_clusters: 1, ..Config::default() };
    HaRequest::new(HaTracker::new(&config, &Registry::new()).unwrap(), Tenant::default(), 0)
}

/// Passes a series to the sink as the decoders do.
fn push(sink: &mut impl SeriesSink, labels: &[(&str, &str)], times: &[i64], exemplars: &[Exemplar]) {
    let samples: Vec<Sample> = times.iter().map(|time_ms| Sample::float(*time_ms, 1.0)).collect();
    let data = SeriesData { samples: &samples, exemplars, delta: false };
    let mut wire_labels = Vec::new();
    let is_encoded = labels.iter().all(|(name, value)| push_label(name, value, &mut wire_labels));
    if !(is_encoded && sink.try_push_cached(&wire_labels, &data)) {
        sink.push_series(labels, is_encoded.then_some(wire_labels.as_slice()), &data);
    }
}

/// Returns an election in which replica `b` replaced `a` after `after_ms`.
fn failover(after_ms: i64) -> pb::HaElection {
    let change = |replica: &str, after_ms: i64| pb::HaOwnerChange {
        replica: replica.to_owned(),
        after_ms,
        elected_ms: 0,
    };
    pb::HaElection { changes: vec![change("a", i64::MIN), change("b", after_ms)], newest_ms: after_ms + 1 }
}

#[test]
fn keeps_owned_samples_and_shares_the_label_cache_between_replicas() {
    let (request, mut sink) = (new_request(), RecordingSink::default());
    request.tracker.admit_cluster(&Tenant::default(), "eu").unwrap();
    request.tracker.cache_election(&Tenant::default(), "eu", &failover(20));
    let exemplar = Exemplar { labels: Labels::from_pairs([("trace_id", "1")]), t_ms: 15, value: 1.0 };
    let mut filter = HaFilter::new(&request, &mut sink);
    push(&mut filter, REPLICA_A, &[10, 20, 30], &[]);
    push(&mut filter, REPLICA_B, &[20, 21], &[]);
    push(&mut filter, REPLICA_B, &[15], &[exemplar]);
    push(&mut filter, &REPLICA_B[..2], &[15], &[]);
    drop(filter);
    assert_eq!(
        sink.series,
        ["miss __name__,cluster [10, 20]", "hit __name__,cluster [21]", "miss __name__,__replica__ [15]"]
    );
    let mut written = WrittenCounts::default();
    request.acknowledge_discarded(&mut written);
    assert_eq!((written.samples, written.exemplars), (3, 1));
}

#[test]
fn decodes_again_only_if_the_ownership_of_its_samples_changes() {
    let (request, mut sink) = (new_request(), RecordingSink::default());
    push(&mut HaFilter::new(&request, &mut sink), REPLICA_A, &[10, 20], &[]);
    let mut state = request.state.lock();
    let response =
        |after_ms| pb::ClaimSamplesResponse { election: Some(failover(after_ms)), ..Default::default() };
    assert!(!state.replicas[0].apply_response(response(20)));
    assert!(state.replicas[0].apply_response(response(19)));
}

#[test]
fn series_without_an_instance_are_separate_targets() {
    let request = new_request();
    let mut sink = RecordingSink::default();

    // Each series misses the label cache, so both its wire labels and its decoded labels are hashed.
    for name in ["up", "jobs_total"] {
        let labels =
            [("__name__", name), ("__replica__", "a"), ("cluster", "eu"), ("instance", "db"), ("job", "pg")];
        push(&mut HaFilter::new(&request, &mut sink), &labels, &[10], &[]);
        push(&mut HaFilter::new(&request, &mut sink), &labels[..3], &[10], &[]);
    }

    let claim = request.state.lock().replicas[0].to_claim(&request);
    assert_eq!(claim.targets.len(), 3);
}

#[test]
fn future_samples_do_not_extend_a_claim() {
    let (request, mut sink) = (new_request(), RecordingSink::default());
    push(&mut HaFilter::new(&request, &mut sink), REPLICA_A, &[10, 20, 3_600_000], &[]);
    assert_eq!(request.state.lock().replicas[0].claimed_time_ms(), 20);
}

#[test]
fn rejects_series_over_the_limits() {
    let (request, mut sink) = (new_request(), RecordingSink::default());
    let long_name = "x".repeat(257);
    for cluster in ["eu", "us", long_name.as_str()] {
        let labels = [("__name__", "up"), ("__replica__", "a"), ("cluster", cluster)];
        push(&mut HaFilter::new(&request, &mut sink), &labels, &[10], &[]);
    }
    assert_eq!((sink.series.len(), sink.rejected.samples), (1, 2));
    assert!(sink.rejected.reasons[0].contains("ingester.ha_max_clusters"));
    assert!(sink.rejected.reasons[1].contains("256 bytes"));
}
