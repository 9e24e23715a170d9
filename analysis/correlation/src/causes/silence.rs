//! Finds entry points and consumers that have stopped working, in which case they also report no failures.

use std::collections::BTreeMap;

use tricord_fragment::operation_stats::OperationRole;

use super::deviation::{Deviation, DeviationCourse};
use super::graph::{CallGraph, Totals};
use super::periods::AnalysisPeriods;
use super::symptom::{CellTest, Symptom, SymptomKind, SymptomSite};
use crate::period::MAX_SCRAPE_INTERVAL_MS;
use crate::reader::FailureExample;
use crate::resource::ServiceId;
use crate::significance::{Proportion, SIGNIFICANT_SURPRISE, binomial_surprise};

/// The share of the expected work that must be missing. Outside traffic varies, but all known calls and messages must be served.
const MIN_MISSING_REQUEST_SHARE: f64 = 0.9;
const MIN_MISSING_SENT_SHARE: f64 = 0.5;
/// A smaller loss of outside traffic counts if it was sudden: the steps before it lacked less than half as much.
const MIN_SUDDEN_MISSING_SHARE: f64 = 0.6;
const STEPS_BEFORE_DROP: usize = 8;
const MIN_MISSING_SAMPLES: f64 = 15.0;
/// The shortest time between the first and the last work in the baseline.
const MIN_ACTIVE_MS: i64 = 30_000;
/// The shortest silence. Metrics are exported less often than spans.
const MIN_SPAN_SILENCE_MS: i64 = 40_000;
const MIN_METRIC_SILENCE_MS: i64 = 150_000;

/// Returns the groups that send work to the inbound `groups` of a service, unless some of it comes from outside.
fn find_senders(graph: &CallGraph, service: &ServiceId, groups: &[usize]) -> Vec<usize> {
    let is_consumer = graph.operation(groups[0]).role == OperationRole::Consume;
    let is_entry = graph.nodes[graph.groups[groups[0]].node].is_entry;

    let is_sender = |group: &usize| {
        let operation = graph.operation(*group);
        let is_same_queue = |own: &usize| {
            operation.target.peer().is_some() && graph.operation(*own).target == operation.target
        };
        match operation.role {
            OperationRole::Produce if is_consumer => {
                graph.parts_of(&[*group]).any(|part| part.consumer.as_deref() == Some(service))
                    || groups.iter().any(is_same_queue)
            }
            OperationRole::Call => !is_entry && operation.target.service() == Some(service),
            _ => false,
        }
    };
    (0..graph.groups.len()).filter(is_sender).collect()
}

/// Returns the missing work among the expected work in each step.
fn count_missing(
    served: &[Totals],
    sent: Option<&[Totals]>,
    periods: &AnalysisPeriods,
) -> Option<Vec<Proportion>> {
    // Without senders, the expected work is proportional to time.
    let demand = |step: usize| match sent {
        Some(sent) => sent[step].count,
        None => periods.timeline.steps[step].duration_ms() as f64,
    };
    let active = periods.baseline_steps().skip_while(|step| served[*step].count == 0.0);
    let mut normal = Totals::default();
    active.clone().for_each(|step| normal += served[step]);
    let normal_demand: f64 = active.map(demand).sum();
    if normal.samples < MIN_MISSING_SAMPLES || normal_demand <= 0.0 {
        return None;
    }

    let steps = served.iter().enumerate().map(|(step, served)| {
        let expected = normal.count / normal_demand * demand(step);
        let samples_per_count = normal.mean(normal.samples);
        Proportion {
            hits: (expected - served.count) * samples_per_count,
            total: expected * samples_per_count,
        }
    });
    Some(steps.collect())
}

/// Returns whether the traffic was steady in the baseline and until just before it fell. Each tested period is
/// long enough to contain a sample.
fn is_sudden(missing: &Deviation, steps_per_sample: usize, periods: &AnalysisPeriods) -> bool {
    let steps = STEPS_BEFORE_DROP.max(steps_per_sample);
    let mut ends = (steps..=periods.first_recent_step).chain([missing.onset]);
    ends.all(|end| missing.sum(end.saturating_sub(steps)..end).share() < MIN_SUDDEN_MISSING_SHARE / 2.0)
}

fn detect_in_service(
    graph: &CallGraph,
    service: &ServiceId,
    mut groups: Vec<usize>,
    periods: &AnalysisPeriods,
) -> Option<Symptom> {
    groups.sort_by(|a, b| graph.groups[*b].baseline.count.total_cmp(&graph.groups[*a].baseline.count));
    let busiest = graph.operation(*groups.first()?);
    let senders = find_senders(graph, service, &groups);
    let mut sent = (!senders.is_empty()).then(|| graph.totals_by_step(&senders, periods));
    if busiest.role == OperationRole::Consume {
        // A message that could not be sent is not missing.
        sent.iter_mut().flatten().for_each(|step| step.count -= step.failures);
    }
    let served = graph.totals_by_step(&groups, periods);
    let steps = count_missing(&served, sent.as_deref(), periods)?;

    // A batch job is silent between its runs.
    let normal: Vec<usize> = periods.baseline_steps().skip_while(|step| served[*step].count == 0.0).collect();
    let longest_pause = normal.split(|step| served[*step].count > 0.0).map(<[usize]>::len).max().unwrap_or(0);

    // A single burst is no normal rate.
    let active_steps = normal.iter().rposition(|step| served[*step].count > 0.0).unwrap_or(0);
    if (active_steps as i64) * periods.step_ms() < MIN_ACTIVE_MS {
        return None;
    }

    let max_interval_ms = if busiest.span_key().is_some() { 0 } else { MAX_SCRAPE_INTERVAL_MS };
    let steps_per_sample = longest_pause.min((max_interval_ms / periods.step_ms()) as usize) + 1;

    let deviation = Deviation::new(steps, 0.0, periods);
    let min_share = match sent {
        Some(_) => MIN_MISSING_SENT_SHARE,
        None if is_sudden(&deviation, steps_per_sample, periods) => MIN_SUDDEN_MISSING_SHARE,
        None => MIN_MISSING_REQUEST_SHARE,
    };

    let affected = deviation.onset..periods.window_steps.end;
    let missing = deviation.sum(affected.clone());
    let last_steps = deviation.sum(affected.end.saturating_sub(2).max(affected.start)..affected.end);

    let min_ms = if busiest.span_key().is_some() { MIN_SPAN_SILENCE_MS } else { MIN_METRIC_SILENCE_MS };

    // A few samples can overestimate the normal rate, so the baseline must have significantly more than its share.
    let before: f64 = normal.iter().map(|step| served[*step].samples).sum();
    let split = Proportion { hits: before, total: before + missing.total - missing.hits };
    let surprise = binomial_surprise(split, before / (before + missing.total));

    let is_silent = missing.share() >= min_share
        && surprise >= SIGNIFICANT_SURPRISE
        && last_steps.hits >= min_share * last_steps.total
        && missing.hits >= MIN_MISSING_SAMPLES
        && affected.len() > 2 * longest_pause
        && periods.window.end_ms - periods.step_start_ms(deviation.onset) >= min_ms;
    is_silent.then(|| Symptom {
        site: SymptomSite::own_work(service),
        kind: SymptomKind::Silence,
        groups,
        test: CellTest::None,
        deviation,
        course: DeviationCourse::Sustained,
        strength: missing.hits / MIN_MISSING_SAMPLES,
        example: FailureExample::default(),
    })
}

/// Returns the services whose entry points, or whose consumers, are silent at the end of the window.
pub(super) fn detect(graph: &CallGraph, entries: &[usize], periods: &AnalysisPeriods) -> Vec<Symptom> {
    let mut services: BTreeMap<(&ServiceId, bool), Vec<usize>> = BTreeMap::new();
    for node in entries.iter().map(|entry| &graph.nodes[*entry]) {
        services.entry((&node.service, node.is_consumer)).or_default().extend(&node.inbound);
    }
    services
        .into_iter()
        .filter_map(|((service, _), groups)| detect_in_service(graph, service, groups, periods))
        .collect()
}
