//! Finds operations and calls whose self time rose. Self time excludes waiting for children, so a slow service
//! does not make its callers suspects.

use std::collections::{BTreeMap, BTreeSet};

use tricord_api::types::causes::{CauseEvidence, EvidenceKind};

use super::finding::{Finding, format_latency, format_proportion};
use super::sample::{Observation, OperationKey, SampleComparison, TraceSample};
use crate::QueryLanguage;
use crate::resource::{ServiceId, ServiceSelectors};
use crate::significance::{Proportion, binomial_surprise};

/// The surprise at which a slowdown is significant. It is high because slow requests come in bursts, for
/// example during garbage collection, and because many operations and thresholds are tested.
const SIGNIFICANT_SURPRISE: f64 = 6.5;
/// A span is slow only if it takes this many times its median in the baseline.
const MIN_SLOWDOWN_FACTOR: i64 = 2;
/// A span is slow only if it adds at least the median request duration divided by this value. Smaller
/// slowdowns cannot explain a symptom.
const REQUEST_DURATION_DIVISOR: i64 = 10;
/// Differences below this duration are treated as measurement noise.
const MIN_DURATION_NS: i64 = 1_000_000;

/// The observations that are slow, and the threshold that makes them most surprising.
struct Slowdown<'a> {
    score: f64,
    threshold_ns: i64,
    baseline_median_ns: i64,
    affected: Vec<&'a Observation>,
    total: usize,
}

impl Slowdown<'_> {
    fn describe(&self) -> String {
        format!(
            "at least {} in {} requests, compared with a median of {} in the baseline",
            format_latency(self.threshold_ns),
            format_proportion(Proportion::new(self.affected.len(), self.total)),
            format_latency(self.baseline_median_ns)
        )
    }

    /// Returns the TraceQL condition that the affected spans satisfy.
    fn condition(&self) -> String {
        format!("duration >= {}us", self.threshold_ns / 1000)
    }
}

fn find_slowdown<'a>(
    mut window: Vec<&'a Observation>,
    baseline: &[&Observation],
    min_increase_ns: i64,
) -> Option<Slowdown<'a>> {
    let mut baseline_ns: Vec<i64> = baseline.iter().map(|observation| observation.self_ns).collect();
    baseline_ns.sort_unstable();
    let (median_ns, max_ns) = (*baseline_ns.get(baseline_ns.len() / 2)?, *baseline_ns.last()?);
    let min_slow_ns = (median_ns * MIN_SLOWDOWN_FACTOR).max(median_ns + min_increase_ns);
    window.sort_by_key(|observation| std::cmp::Reverse(observation.self_ns));
    let total = window.len();
    let slow = window.iter().take_while(|observation| observation.self_ns >= min_slow_ns);
    let candidates = slow.enumerate().map(|(index, observation)| {
        let threshold_ns = observation.self_ns;
        let exceeding = baseline_ns.len() - baseline_ns.partition_point(|self_ns| *self_ns < threshold_ns);
        // Beyond the baseline's maximum, assume a heavy tail: twice the duration is half as likely.
        let tail = (max_ns.max(MIN_DURATION_NS) as f64 / threshold_ns as f64).min(1.0);
        let probability = Proportion::new(exceeding, baseline_ns.len()).smoothed_share() * tail;
        (binomial_surprise(Proportion::new(index + 1, total), probability), index + 1, threshold_ns)
    });
    let (surprise, count, threshold_ns) = candidates.max_by(|a, b| a.0.total_cmp(&b.0))?;
    window.truncate(count);
    let score = surprise / SIGNIFICANT_SURPRISE;
    Some(Slowdown { score, threshold_ns, baseline_median_ns: median_ns, affected: window, total })
}

pub(super) fn detect(samples: &SampleComparison) -> Vec<Finding> {
    let mut durations_ns = samples.baseline.request_durations_ns.clone();
    durations_ns.sort_unstable();
    let median_ns = durations_ns.get(durations_ns.len() / 2).copied().unwrap_or(0);
    let min_increase_ns = (median_ns / REQUEST_DURATION_DIVISOR).max(MIN_DURATION_NS);
    let operations = samples.window.operations.keys();
    let mut findings: Vec<Finding> =
        operations.filter_map(|key| detect_slow_operation(samples, key, min_increase_ns)).collect();
    findings.extend(detect_slow_calls(samples, min_increase_ns));
    findings
}

/// Returns the observations of an operation that have no server span.
fn without_callee<'a>(sample: &'a TraceSample, key: &OperationKey) -> Vec<&'a Observation> {
    sample
        .operations
        .get(key)
        .into_iter()
        .flatten()
        .filter(|observation| observation.callee.is_none())
        .collect()
}

fn detect_slow_operation(
    samples: &SampleComparison,
    key: &OperationKey,
    min_increase_ns: i64,
) -> Option<Finding> {
    let baseline = without_callee(&samples.baseline, key);
    let slowdown = find_slowdown(without_callee(&samples.window, key), &baseline, min_increase_ns)?;
    let (kind, description) = match key.call_site {
        None => (EvidenceKind::SelfTime, format!("{key} has a self time of {}", slowdown.describe())),
        Some(_) => (EvidenceKind::ExternalCall, format!("{key} takes {}", slowdown.describe())),
    };
    let query = format!("{{ {} && {} }}", key.span_condition(), slowdown.condition());
    let evidence = CauseEvidence {
        kind,
        description,
        language: QueryLanguage::Traceql,
        query,
        period: samples.window.period,
    };
    Some(
        Finding::for_operation(key, &samples.baseline, slowdown.score, evidence)
            .with_affected(slowdown.affected),
    )
}

/// The observations of client spans, by caller and then by callee.
type CallGraph<'a> = BTreeMap<&'a ServiceId, BTreeMap<&'a ServiceId, Vec<&'a Observation>>>;

fn call_graph(sample: &TraceSample) -> CallGraph<'_> {
    let mut graph = CallGraph::new();
    for (key, observations) in &sample.operations {
        for observation in observations {
            if let Some(callee) = &observation.callee {
                graph.entry(&key.service).or_default().entry(&callee.service).or_default().push(observation);
            }
        }
    }
    // Count a trace once per pair of processes, even if it makes several kinds of calls.
    for calls in graph.values_mut().flat_map(BTreeMap::values_mut) {
        let mut seen = BTreeSet::new();
        calls.retain(|call| seen.insert((call.trace, &call.resource, &call.callee)));
    }
    graph
}

/// Finds calls that spend longer in transit. The callee is the suspect, unless the caller's calls to most
/// services are slow.
fn detect_slow_calls(samples: &SampleComparison, min_increase_ns: i64) -> Vec<Finding> {
    let (baseline, mut findings) = (call_graph(&samples.baseline), Vec::new());
    for (caller, calls) in call_graph(&samples.window) {
        let callee_count = calls.len();
        let slowdowns: Vec<(&ServiceId, Slowdown<'_>)> = calls
            .into_iter()
            .filter_map(|(callee, window)| {
                Some((callee, find_slowdown(window, baseline.get(caller)?.get(callee)?, min_increase_ns)?))
            })
            .collect();
        let slow_count = slowdowns.iter().filter(|(_, slowdown)| slowdown.score >= 0.5).count();
        let is_caller_slow = slow_count >= 2 && slow_count * 2 >= callee_count;
        for (callee, slowdown) in slowdowns {
            let (client, server) = (caller.span_condition(), callee.span_condition());
            let evidence = CauseEvidence {
                kind: EvidenceKind::CallGap,
                description: format!(
                    "calls from {caller} to {callee} are in transit for {}",
                    slowdown.describe()
                ),
                language: QueryLanguage::Traceql,
                query: format!(
                    "{{ {client} && kind = client && {} }} > {{ {server} }}",
                    slowdown.condition()
                ),
                period: samples.window.period,
            };
            let suspect = if is_caller_slow { caller } else { callee };
            findings.push(
                Finding::new(suspect.clone(), slowdown.score, evidence).with_affected(slowdown.affected),
            );
        }
    }
    findings
}
