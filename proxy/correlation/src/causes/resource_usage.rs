//! Finds processes whose CPU usage, memory usage or restarts rose far above the baseline.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tricord_model::{Labels, METRIC_NAME};
use tricord_promql::format::quote;
use tricord_promql::value::{EvalGrid, SeriesColumn};
use tricord_proxy_engine::Error;

use super::finding::{Evidence, EvidenceKind, Finding};
use super::sample::SampleComparison;
use crate::QueryLanguage;
use crate::period::Period;
use crate::resource::{ResourceId, any_of};
use crate::session::CorrelationSession;

/// Matches the usage metrics of OpenTelemetry, cAdvisor, kube-state-metrics and the Prometheus client libraries.
const METRIC_NAMES: &str = ".*(cpu_.*(usage|utilization|seconds_total)|memory_.*(usage|used|utilization|working_set|rss)\
                            |resident_memory|restart).*";
/// Excludes the cumulative series of histograms and summaries.
const EXCLUDED_METRIC_NAMES: &str = ".*_(bucket|count|sum)";
/// The interval between points. It is equal in both periods, because longer intervals smooth out peaks.
const STEP_MS: i64 = 60_000;
/// Only this many points at the end of a period are read.
const MAX_POINTS: i64 = 120;
/// A value is high if it exceeds the baseline's maximum by this factor.
const HIGH_FACTOR: f64 = 2.0;
/// The number of high points from which a rise is significant on its own. A shorter spike only supports other
/// findings.
const SIGNIFICANT_POINTS: f64 = 3.0;
/// Memory usage that rises at every point of the window, to this multiple of the baseline's maximum, is a leak.
const LEAK_FACTOR: f64 = 1.5;
const MIN_LEAK_POINTS: usize = 4;
/// The highest score. High usage does not prove that requests are affected.
const MAX_SCORE: f64 = 1.2;

/// Returns the values of a gauge, or the rates of a counter.
fn usage_values(series: &SeriesColumn) -> Vec<f64> {
    let values = match is_counter(&series.labels) {
        true => series.floats.windows(2).map(|pair| (pair[1] - pair[0]) * 1000.0 / STEP_MS as f64).collect(),
        false => series.floats.clone(),
    };
    // This also removes absent points, which are NaN, and counter resets.
    values.into_iter().filter(|value| *value >= 0.0 && value.is_finite()).collect()
}

fn is_counter(labels: &Labels) -> bool {
    labels.get(METRIC_NAME).is_some_and(|name| name.ends_with("_total"))
}

async fn load_usage(
    session: &CorrelationSession<'_>,
    selector: &str,
    period: Period,
) -> Result<Vec<(Labels, Vec<f64>)>, Error> {
    let steps = (period.duration_ms() / STEP_MS).clamp(1, MAX_POINTS);
    let grid =
        EvalGrid { start_ms: period.end_ms - (steps - 1) * STEP_MS, end_ms: period.end_ms, step_ms: STEP_MS };
    let series =
        session.skip_over_limit("resource metrics", session.evaluate_promql(selector, grid).await)?;
    Ok(series.iter().flatten().map(|series| (series.labels.clone(), usage_values(series))).collect())
}

/// The sampled processes, by the label values that identify their series.
struct ProcessIndex<'a> {
    by_job_and_instance: BTreeMap<(String, &'a str), &'a Arc<ResourceId>>,
    /// The key is the pod's namespace, which may be empty, and its name.
    by_pod: BTreeMap<(String, String), &'a Arc<ResourceId>>,
}

impl<'a> ProcessIndex<'a> {
    fn new(resources: impl Iterator<Item = &'a Arc<ResourceId>> + Clone) -> Self {
        let instances = resources.clone().filter(|resource| !resource.instance.is_empty());
        let pods = resources.filter(|resource| !resource.pod.is_empty());
        Self {
            by_job_and_instance: instances
                .map(|one| ((one.service.to_string(), &*one.instance), one))
                .collect(),
            by_pod: pods
                .map(|resource| ((resource.pod_namespace.clone(), resource.pod.clone()), resource))
                .collect(),
        }
    }

    /// Returns a selector for OTLP metrics and a selector for Kubernetes scrapes, if they can match.
    fn selectors(&self) -> Vec<String> {
        let (jobs, instances): (BTreeSet<&str>, BTreeSet<&str>) =
            self.by_job_and_instance.keys().map(|(job, instance)| (job.as_str(), *instance)).unzip();
        let otlp =
            (!jobs.is_empty()).then(|| format!("job=~{}, instance=~{}", any_of(jobs), any_of(instances)));
        let scraped = (!self.by_pod.is_empty())
            .then(|| format!("pod=~{}", any_of(self.by_pod.keys().map(|(_, pod)| pod))));
        let (names, excluded) = (quote(METRIC_NAMES), quote(EXCLUDED_METRIC_NAMES));
        let selector =
            |matchers| format!("{{{METRIC_NAME}=~{names}, {METRIC_NAME}!~{excluded}, {matchers}}}");
        otlp.into_iter().chain(scraped).map(selector).collect()
    }

    fn find(&self, labels: &Labels) -> Option<&'a Arc<ResourceId>> {
        let get = |name: &str| labels.get(name).unwrap_or_default();
        let process = self.by_job_and_instance.get(&(get("job").to_owned(), get("instance"))).copied();
        let find_pod =
            |namespace: &str| self.by_pod.get(&(namespace.to_owned(), get("pod").to_owned())).copied();
        process.or_else(|| find_pod(get("namespace"))).or_else(|| find_pod(""))
    }
}

pub(super) async fn detect(
    session: &CorrelationSession<'_>,
    samples: &SampleComparison,
) -> Result<Vec<Finding>, Error> {
    let processes = ProcessIndex::new(samples.window.resources.iter().chain(&samples.baseline.resources));
    let mut findings = Vec::new();
    for selector in processes.selectors() {
        // Compare with all processes of the service, because a deployment or restart replaces them.
        let mut maxima: BTreeMap<_, f64> = BTreeMap::new();
        let comparison_key = |labels: &Labels| {
            Some((&processes.find(labels)?.service, labels.get(METRIC_NAME).unwrap_or_default().to_owned()))
        };
        for (labels, values) in load_usage(session, &selector, samples.baseline.period).await? {
            if let (Some(key), Some(max)) = (comparison_key(&labels), values.into_iter().reduce(f64::max)) {
                maxima.entry(key).and_modify(|known| *known = known.max(max)).or_insert(max);
            }
        }
        for (labels, values) in load_usage(session, &selector, samples.window.period).await? {
            let baseline_max = comparison_key(&labels).and_then(|key| maxima.get(&key).copied());
            if let (Some(process), Some(baseline_max)) = (processes.find(&labels), baseline_max) {
                findings.extend(detect_rise(process, &labels, &values, baseline_max, samples.window.period));
            }
        }
    }
    Ok(findings)
}

fn detect_rise(
    process: &Arc<ResourceId>,
    labels: &Labels,
    values: &[f64],
    baseline_max: f64,
    window: Period,
) -> Option<Finding> {
    let is_growing_memory = labels.get(METRIC_NAME)?.contains("memory")
        && values.len() >= MIN_LEAK_POINTS
        && values.is_sorted_by(|earlier, later| earlier < later);
    let threshold = baseline_max * if is_growing_memory { LEAK_FACTOR } else { HIGH_FACTOR };
    let high: Vec<f64> = values.iter().copied().filter(|value| *value > threshold).collect();
    let peak = high.iter().copied().reduce(f64::max)?;
    let matchers: Vec<String> =
        labels.iter().map(|(name, value)| format!("{}={}", quote(name), quote(value))).collect();
    let (selector, name) = (format!("{{{}}}", matchers.join(", ")), labels.get(METRIC_NAME)?);
    let (subject, query) = match is_counter(labels) {
        true => (format!("the rate of {name}"), format!("rate({selector}[5m])")),
        false => (name.to_owned(), selector),
    };
    let rise = match baseline_max > 0.0 {
        true => format!("{:.1} times its maximum in the baseline", peak / baseline_max),
        false => format!("{peak:.3}, and was 0 in the baseline"),
    };
    let (verb, score) = match is_growing_memory {
        true => ("grows steadily to", MAX_SCORE),
        false => ("reaches", (high.len() as f64 / SIGNIFICANT_POINTS).min(MAX_SCORE)),
    };
    let evidence = Evidence {
        kind: EvidenceKind::ResourceUsage,
        description: format!("{subject} of {} ({}) {verb} {rise}", process.service, process.instance),
        language: QueryLanguage::Promql,
        query,
        period: window,
    };
    Some(Finding {
        resources: vec![process.clone()],
        ..Finding::new(process.service.clone(), score, evidence)
    })
}
