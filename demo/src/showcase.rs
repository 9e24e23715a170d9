//! The data of `tricord demo` in time order: a week of coarse metrics, an hour of all signals, and live data.
//!
//! Simulating every request of a week would take minutes. The coarse history instead replays the counter
//! increments of short slices of quiet and busy traffic, chosen at random according to the time of day. The
//! same counters continue through the detailed hour into the live data, so their rates have no discontinuity.

use std::ops::Range;

use crate::batch::{Telemetry, TelemetryBatch};
use crate::counters::{Counters, Increments, MetricFamily, MetricType, Series};
use crate::incident::Incident;
use crate::profiler::{CpuProfile, Profiler};
use crate::random::Random;
use crate::scenario::Scenario;
use crate::topology::{ADS, PAYMENT, Pod};
use crate::{background, request, request_metrics};

const MINUTE_MS: i64 = 60_000;
const HOUR_MS: i64 = 60 * MINUTE_MS;
/// The age of the incident when the demo starts.
const INCIDENT_AGE_MS: i64 = 12 * MINUTE_MS;
const DETAIL_START_MS: i64 = INCIDENT_AGE_MS - HOUR_MS;
const HISTORY_START_MS: i64 = DETAIL_START_MS - 7 * 24 * HOUR_MS;
const SAMPLE_INTERVAL_MS: i64 = background::EXPORT_INTERVAL_MS as i64;
/// The longest interval at which every 5-minute range has two samples.
const COARSE_INTERVAL_MS: i64 = 150_000;
/// The time ranges of a batch, which keep it below the default burst limit of a tenant. Also, the server
/// writes `target_info` for at most two hours of an OTLP request.
const COARSE_BATCH_MS: i64 = 2 * HOUR_MS;
const DETAIL_BATCH_MS: i64 = 5 * MINUTE_MS;
/// The length of a recorded slice of traffic. It divides [`COARSE_INTERVAL_MS`].
const SLICE_MS: i64 = 30_000;
/// The traffic that is recorded: at night, and during the day before the incident.
const QUIET_RANGE_MS: Range<i64> = -10 * HOUR_MS..-10 * HOUR_MS + 15 * MINUTE_MS;
const BUSY_RANGE_MS: Range<i64> = -2 * HOUR_MS..-2 * HOUR_MS + 20 * MINUTE_MS;

static DEMO_INFO: MetricFamily = MetricFamily {
    name: "tricord_demo_info",
    metric_type: MetricType::Gauge,
    help: "Marks a tenant that receives simulated data from `tricord demo`",
    trace_id_label: "",
    labels: &[],
    bounds: &[],
    has_coarse_history: false,
};

/// A change to record through the changes API.
#[derive(Clone, Debug)]
pub struct Change {
    /// The changed service.
    pub service: &'static str,
    /// Unix milliseconds.
    pub time_ms: i64,
    /// `deployment` or `feature_flag`.
    pub kind: &'static str,
    /// The deployed version, or empty.
    pub version: String,
    /// The purpose of the change.
    pub description: &'static str,
}

/// The data of one time range.
#[derive(Clone, Debug, Default)]
pub struct ShowcaseBatch {
    /// Spans, log records, and CPU and memory metrics.
    pub telemetry: Telemetry,
    /// The metrics that are derived from requests, and `tricord_demo_info`.
    pub series: Vec<Series>,
    /// The CPU profiles that end in the time range.
    pub profiles: Vec<CpuProfile>,
}

/// Generator of the data of `tricord demo`.
pub struct Showcase {
    incident: Incident,
    scenario: Scenario,
    counters: Counters,
    profiler: Profiler,
    quiet_slices: Vec<Increments>,
    busy_slices: Vec<Increments>,
    /// The end of the last batch, in milliseconds since the start of the incident.
    position_ms: i64,
}

impl Showcase {
    /// Creates a shop whose incident started 12 minutes before `now_ms` (Unix milliseconds).
    #[must_use]
    pub fn new(incident: Incident, now_ms: i64) -> Self {
        let scenario = Scenario::showcase(incident, now_ms - INCIDENT_AGE_MS);
        let mut counters = Counters::default();
        let quiet_slices = record_slices(&scenario, &mut counters, QUIET_RANGE_MS);
        let busy_slices = record_slices(&scenario, &mut counters, BUSY_RANGE_MS);
        let profiler = Profiler::default();
        Self {
            incident,
            scenario,
            counters,
            profiler,
            quiet_slices,
            busy_slices,
            position_ms: HISTORY_START_MS,
        }
    }

    /// Returns the start of the spans, log records and profiles, in Unix milliseconds.
    #[must_use]
    pub fn detail_start_ms(&self) -> i64 {
        self.scenario.incident_start_ms + DETAIL_START_MS
    }

    /// Returns the start of the incident, in Unix milliseconds.
    #[must_use]
    pub fn incident_start_ms(&self) -> i64 {
        self.scenario.incident_start_ms
    }

    /// Returns the names of all services.
    #[must_use]
    pub fn services(&self) -> Vec<&'static str> {
        self.scenario.services().into_iter().map(|service| service.name).collect()
    }

    /// Returns the deployments and a harmless feature flag change.
    #[must_use]
    pub fn changes(&self) -> Vec<Change> {
        let start_ms = self.scenario.incident_start_ms;
        let mut changes = vec![Change {
            service: ADS.name,
            time_ms: start_ms - 31 * MINUTE_MS,
            kind: "feature_flag",
            version: String::new(),
            description: "Enable the seasonal campaign",
        }];
        for deployment in &self.scenario.deployments {
            let service = deployment.service;
            changes.push(Change {
                service: service.name,
                time_ms: start_ms + deployment.start_ms as i64,
                kind: "deployment",
                version: self.scenario.version(Pod { service, index: 0, is_updated: true }),
                description: match self.incident {
                    _ if *service != PAYMENT => "Update the logging library",
                    Incident::CpuRegression => "Verify card tokens with a stronger hash",
                    _ => "Calculate fees by card type",
                },
            });
        }
        changes
    }

    /// Returns the data that follows the last batch, or `None` if all data before `until_ms` (Unix
    /// milliseconds) was returned. The size of a batch is limited, so call this until it returns `None`.
    pub fn next_batch(&mut self, until_ms: i64) -> Option<ShowcaseBatch> {
        if self.position_ms < DETAIL_START_MS {
            return Some(self.coarse_batch((self.position_ms + COARSE_BATCH_MS).min(DETAIL_START_MS)));
        }
        let end_ms = (until_ms - self.scenario.incident_start_ms).min(self.position_ms + DETAIL_BATCH_MS);
        (end_ms > self.position_ms).then(|| self.detailed_batch(end_ms))
    }

    fn coarse_batch(&mut self, end_ms: i64) -> ShowcaseBatch {
        let (scenario, mut times_ms) = (&self.scenario, Vec::new());
        while self.position_ms < end_ms {
            let time_ms = self.position_ms as f64;
            let busyness = scenario.traffic.map_or(0.0, |traffic| traffic.busyness(time_ms));
            let mut random = Random::new(scenario.seed, "history", &[self.position_ms]);
            for _ in 0..COARSE_INTERVAL_MS / SLICE_MS {
                let slices = if random.chance(busyness) { &self.busy_slices } else { &self.quiet_slices };
                self.counters.replay(&slices[random.below(slices.len())]);
            }
            let previous_ms = scenario.incident_start_ms + self.position_ms;
            self.counters.sample(previous_ms, previous_ms + COARSE_INTERVAL_MS, |_| true);
            times_ms.push(time_ms);
            self.position_ms += COARSE_INTERVAL_MS;
        }
        let mut batch = TelemetryBatch::new(scenario);
        background::simulate_usage(scenario, &times_ms, &mut batch);
        ShowcaseBatch { telemetry: batch.finish(), series: self.counters.take_series(), profiles: Vec::new() }
    }

    fn detailed_batch(&mut self, end_ms: i64) -> ShowcaseBatch {
        let scenario = &self.scenario;
        let (mut telemetry, mut info_samples, mut profiles) = (Telemetry::default(), Vec::new(), Vec::new());
        while self.position_ms < end_ms {
            let sample_ms = (self.position_ms.div_euclid(SAMPLE_INTERVAL_MS) + 1) * SAMPLE_INTERVAL_MS;
            let range_ms = self.position_ms as f64..sample_ms.min(end_ms) as f64;
            let mut batch = TelemetryBatch::new(scenario);
            request::simulate(scenario, &range_ms, &mut batch);
            background::simulate(scenario, &range_ms, &mut batch);
            request_metrics::count_spans(scenario, &batch, &mut self.counters);
            self.profiler.add_spans(scenario, &batch);
            let Telemetry { traces, logs, metrics } = batch.finish();
            telemetry.traces.resource_spans.extend(traces.resource_spans);
            telemetry.logs.resource_logs.extend(logs.resource_logs);
            telemetry.metrics.resource_metrics.extend(metrics.resource_metrics);

            self.position_ms = sample_ms.min(end_ms);
            if self.position_ms == sample_ms {
                let is_running = |pod: Pod| {
                    scenario.pod(pod.service, pod.index, range_ms.end) == pod
                        && scenario.condition(pod, range_ms.end).outage.is_none()
                };
                let unix_ms = scenario.incident_start_ms + sample_ms;
                self.counters.sample(unix_ms - SAMPLE_INTERVAL_MS, unix_ms, is_running);
                info_samples.push((unix_ms, 1.0));
                profiles.extend(self.profiler.finish_interval(scenario, sample_ms - SAMPLE_INTERVAL_MS));
            }
        }
        let mut series = self.counters.take_series();
        if !info_samples.is_empty() {
            let labels =
                vec![("__name__", DEMO_INFO.name.to_owned()), ("scenario", self.incident.name().to_owned())];
            series.push(Series { family: &DEMO_INFO, labels, samples: info_samples, exemplars: Vec::new() });
        }
        ShowcaseBatch { telemetry, series, profiles }
    }
}

/// Simulates the requests of a time range, and returns the counter increments of each of its slices.
fn record_slices(scenario: &Scenario, counters: &mut Counters, range_ms: Range<i64>) -> Vec<Increments> {
    let record = |start_ms: i64| {
        let mut batch = TelemetryBatch::new(scenario);
        request::simulate(scenario, &(start_ms as f64..(start_ms + SLICE_MS) as f64), &mut batch);
        request_metrics::count_spans(scenario, &batch, counters);
        counters.take_increments()
    };
    range_ms.step_by(SLICE_MS as usize).map(record).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, HashSet};

    use super::*;

    const NOW_MS: i64 = 1_800_000_000_000;

    #[test]
    fn metrics_grow_at_the_same_rate_before_and_after_the_end_of_the_coarse_history() {
        let mut showcase = Showcase::new(Incident::Healthy, NOW_MS);
        let boundary_ms = showcase.detail_start_ms();
        let times_ms = [boundary_ms - 10 * MINUTE_MS, boundary_ms, boundary_ms + 10 * MINUTE_MS];
        // The sum of each metric's series at these times.
        let mut sums: BTreeMap<String, [f64; 3]> = BTreeMap::new();
        while let Some(batch) = showcase.next_batch(times_ms[2]) {
            for series in batch.series.into_iter().filter(|series| series.family.has_coarse_history) {
                let sum = sums.entry(series.labels[0].1.clone()).or_default();
                for (time_ms, value) in series.samples {
                    if let Some(index) = times_ms.iter().position(|other_ms| *other_ms == time_ms) {
                        sum[index] += value;
                    }
                }
            }
        }
        assert_eq!(sums.len(), 7, "{sums:?}");
        for (name, [before, boundary, after]) in sums {
            let ratio = (after - boundary) / (boundary - before);
            assert!((0.8..1.25).contains(&ratio), "{name}: {ratio}");
        }
    }

    #[test]
    fn profiles_do_not_depend_on_the_batches_and_refer_to_spans() {
        let run = |step_ms: usize| {
            let mut showcase = Showcase::new(Incident::CpuRegression, NOW_MS);
            // Covers the deployment.
            showcase.position_ms = -MINUTE_MS;
            let start_ms = NOW_MS - INCIDENT_AGE_MS;
            let (mut profiles, mut span_ids) = (Vec::new(), HashSet::new());
            for until_ms in (start_ms - MINUTE_MS..=start_ms + MINUTE_MS).step_by(step_ms) {
                while let Some(batch) = showcase.next_batch(until_ms) {
                    let pods = batch.telemetry.traces.resource_spans.iter();
                    span_ids.extend(
                        pods.flat_map(|pod| &pod.scope_spans[0].spans).map(|span| span.span_id.clone()),
                    );
                    profiles.extend(batch.profiles);
                }
            }
            (profiles, span_ids)
        };
        let (profiles, span_ids) = run(120_000);
        assert!(profiles == run(1_200).0);
        let samples = profiles.iter().flat_map(|profile| &profile.samples);
        let spans: Vec<(u128, u64)> = samples.filter_map(|sample| sample.span).collect();
        assert!(!spans.is_empty());
        assert!(spans.iter().all(|(_, id)| span_ids.contains(id.to_be_bytes().as_slice())));
    }

    #[test]
    fn counters_continue_from_the_history_into_live_data() {
        let mut showcase = Showcase::new(Incident::BadDeployment, NOW_MS);
        let (mut last_samples, mut trace_ids, mut exemplars) = (BTreeMap::new(), HashSet::new(), Vec::new());
        // The history, followed by two minutes of live data in steps that do not divide the sample interval.
        for until_ms in (NOW_MS..NOW_MS + 2 * MINUTE_MS).step_by(1_100) {
            while let Some(batch) = showcase.next_batch(until_ms) {
                let pods = batch.telemetry.traces.resource_spans.iter();
                trace_ids
                    .extend(pods.flat_map(|pod| &pod.scope_spans[0].spans).map(|span| span.trace_id.clone()));
                for series in batch.series {
                    let last = last_samples.entry(series.labels.clone()).or_insert((0_i64, 0.0_f64));
                    for sample in series.samples {
                        assert!(sample.0 > last.0 && sample.1 >= last.1, "{:?}: {sample:?}", series.labels);
                        assert!(
                            last.0 == 0 || sample.0 - last.0 <= COARSE_INTERVAL_MS,
                            "{:?}",
                            series.labels
                        );
                        *last = sample;
                    }
                    exemplars.extend(series.exemplars);
                }
            }
        }
        assert!(last_samples.values().any(|(time_ms, _)| *time_ms == NOW_MS + 105_000));
        assert!(!exemplars.is_empty());
        assert!(
            exemplars.iter().all(|exemplar| trace_ids.contains(exemplar.trace_id.to_be_bytes().as_slice()))
        );
    }
}
