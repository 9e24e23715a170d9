//! Finds processes whose CPU usage, memory usage or restarts rose far above the baseline.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tricord_api::types::causes::{CauseEvidence, EvidenceKind};
use tricord_model::text::quote;
use tricord_model::{Labels, METRIC_NAME, Signal, series_identity};
use tricord_promql::value::{EvalGrid, SeriesColumn};
use tricord_proxy_engine::Error;
use tricord_proxy_engine::catalog::{CatalogEntry, build_selectors, format_selector};

use super::finding::Finding;
use super::sample::SampleComparison;
use crate::QueryLanguage;
use crate::period::Period;
use crate::resource::{ResourceId, ServiceId};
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
pub(super) const MAX_SCORE: f64 = 1.2;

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

/// A usage series of one of the sampled services.
struct Usage {
    process: Arc<ResourceId>,
    labels: Labels,
    values: Vec<f64>,
}

impl Usage {
    /// Usage is compared with all processes of the service, because a deployment or restart replaces them.
    fn comparison_key(&self) -> (&ServiceId, &str) {
        (&self.process.service, self.labels.get(METRIC_NAME).unwrap_or_default())
    }
}

/// Returns the labels by which the catalog records a series.
fn identity_labels(labels: &Labels) -> Vec<(&str, &str)> {
    series_identity(labels.iter()).collect()
}

async fn load_usage(
    session: &CorrelationSession<'_>,
    services: &BTreeSet<&ServiceId>,
    period: Period,
) -> Result<Vec<Usage>, Error> {
    let steps = (period.duration_ms() / STEP_MS).clamp(1, MAX_POINTS);
    let grid =
        EvalGrid { start_ms: period.end_ms - (steps - 1) * STEP_MS, end_ms: period.end_ms, step_ms: STEP_MS };
    let mut entries = session.list_resources(Period { start_ms: grid.start_ms - STEP_MS, ..period }).await?;
    entries.retain(|entry| entry.signal == Signal::Metrics && entry.labels.get(METRIC_NAME).is_none());
    let find_process = |entry: &CatalogEntry| {
        let process = ResourceId::from(entry.resource.clone());
        let service = services.iter().find(|service| service.matches(&process.service))?;
        Some(Arc::new(ResourceId { service: (*service).clone(), ..process }))
    };
    let processes: BTreeMap<_, _> = entries
        .iter()
        .filter_map(|entry| Some((identity_labels(&entry.labels), find_process(entry)?)))
        .collect();
    let is_selected = |entry: &CatalogEntry| processes.contains_key(&identity_labels(&entry.labels));
    let (names, excluded) = (quote(METRIC_NAMES), quote(EXCLUDED_METRIC_NAMES));
    let mut usage = Vec::new();
    for matchers in build_selectors(&entries, Signal::Metrics, is_selected) {
        let identity = format_selector(&matchers);
        let selector = format!("{{{METRIC_NAME}=~{names}, {METRIC_NAME}!~{excluded}, {}", &identity[1..]);
        for series in session.evaluate_promql(&selector, grid).await? {
            if let Some(process) = processes.get(&identity_labels(&series.labels)).cloned() {
                usage.push(Usage { process, values: usage_values(&series), labels: series.labels });
            }
        }
    }
    Ok(usage)
}

pub(super) async fn detect(
    session: &CorrelationSession<'_>,
    samples: &SampleComparison,
) -> Result<Vec<Finding>, Error> {
    let services = &samples.window.services() | &samples.baseline.services();
    let [window, baseline] =
        [&samples.window, &samples.baseline].map(|sample| load_usage(session, &services, sample.period));
    let usage = session.skip_over_limit("resource metrics", futures::try_join!(window, baseline))?;
    let (window, baseline) = usage.unwrap_or_default();
    let mut maxima: BTreeMap<_, f64> = BTreeMap::new();
    for usage in &baseline {
        if let Some(max) = usage.values.iter().copied().reduce(f64::max) {
            maxima.entry(usage.comparison_key()).and_modify(|known| *known = known.max(max)).or_insert(max);
        }
    }
    let detect =
        |usage: &Usage| detect_rise(usage, *maxima.get(&usage.comparison_key())?, samples.window.period);
    Ok(window.iter().filter_map(detect).collect())
}

fn detect_rise(usage: &Usage, baseline_max: f64, window: Period) -> Option<Finding> {
    let Usage { process, labels, values } = usage;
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
    let evidence = CauseEvidence {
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
