//! Finds operations that do something they never did, or omit something they always did: a log line, a child
//! span or a response from a callee. Each operation is compared only with itself, so a different mix of
//! requests changes nothing.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use tricord_api::types::causes::{CauseEvidence, EvidenceKind};
use tricord_engine::Error;
use tricord_model::TraceId;
use tricord_model::text::quote;

use super::finding::Finding;
use super::loader::load_sample;
use super::periods::AnalysisPeriods;
use super::phrases::phrase_filter;
use super::sample::{EventId, Observation, OperationKey, SampleComparison, SpanEvent};
use crate::QueryLanguage;
use crate::log_fields::level_filter;
use crate::period::Period;
use crate::reader::service_entity;
use crate::resource::{ServiceId, ServiceSelectors, any_of};
use crate::session::CorrelationSession;
use crate::significance::{Proportion, fisher_surprise};
use crate::wording::format_percent;

/// The surprise at which a change is significant.
const MIN_BEHAVIOR_SURPRISE: f64 = 4.5;
/// Events that are present or absent in a larger share of the baseline depend on the request's data, and are
/// ignored.
const MAX_BASELINE_SHARE: f64 = 0.02;
/// The number of time slices of the window and of the baseline from which traces are sampled. A rare operation needs the
/// larger sample, which is read if a change has the following share and surprise, but none is significant.
const SLICE_COUNTS: [[i64; 2]; 2] = [[6, 8], [14, 24]];
const MIN_UNDECIDED_SHARE: f64 = 0.2;
const MIN_UNDECIDED_SURPRISE: f64 = 1.8;
/// The score of a change that is seen in only one slice. Under heavy traffic, its traces are nearly simultaneous.
const MAX_SINGLE_SLICE_SCORE: f64 = 0.9;
/// A significant new error line shows a fault more directly than another code path does.
const NEW_ERROR_WEIGHT: f64 = 1.5;
/// The most findings that are compared with each other.
const MAX_FINDINGS: usize = 200;
/// A finding explains another if it precedes it in this share of its traces, which then gets this part of its score.
const MIN_PRECEDED_SHARE: f64 = 0.8;
const EXPLAINED_FACTOR: f64 = 0.9;

/// A finding, and when in each affected trace its span ended.
type TracedFinding = (Finding, HashMap<TraceId, i64>);

/// An event that appeared or vanished.
#[derive(Clone, Copy)]
struct EventChange {
    event: EventId,
    has_appeared: bool,
    window: Proportion,
    baseline: Proportion,
    surprise: f64,
}

impl EventChange {
    fn affects(&self, observation: &Observation) -> bool {
        if self.has_appeared {
            observation.any_events.binary_search(&self.event).is_ok()
        } else {
            observation.common_events.binary_search(&self.event).is_err()
        }
    }
}

fn count_events<'a>(events: impl Iterator<Item = &'a Vec<EventId>>) -> BTreeMap<EventId, usize> {
    let mut counts = BTreeMap::new();
    events.flatten().for_each(|event| *counts.entry(*event).or_default() += 1);
    counts
}

/// Returns whether any version served more than twice as large a share of the window as of the baseline.
fn has_new_version(window: &[&Observation], baseline: &[&Observation]) -> bool {
    let share = |all: &[&Observation], version: &str| {
        Proportion::new(all.iter().filter(|one| one.resource.version == version).count(), all.len()).share()
    };
    let versions: BTreeSet<&str> = window.iter().map(|one| one.resource.version.as_str()).collect();
    versions.into_iter().any(|version| share(window, version) > 2.0 * share(baseline, version))
}

/// Returns whether a change can indicate a fault. A new version may reword its log lines and restructure its
/// spans, so after a deployment only failures count.
fn is_suspicious(
    samples: &SampleComparison,
    event: EventId,
    has_appeared: bool,
    is_redeployed: bool,
) -> bool {
    let sample = if has_appeared { &samples.window } else { &samples.baseline };
    match sample.events.get(&event) {
        Some(SpanEvent::Callee(_)) => !has_appeared,
        Some(SpanEvent::Phrase { is_error: true, .. }) => has_appeared,
        Some(SpanEvent::Phrase { .. } | SpanEvent::Child(_)) => !is_redeployed,
        None => false,
    }
}

/// Returns the most surprising event that appeared, and the most surprising event that vanished.
fn find_changes(
    samples: &SampleComparison,
    window: &[&Observation],
    baseline: &[&Observation],
) -> [Option<EventChange>; 2] {
    let is_redeployed = has_new_version(window, baseline);
    let [any_now, any_before] =
        [window, baseline].map(|all| count_events(all.iter().map(|one| &one.any_events)));
    let [common_now, common_before] =
        [window, baseline].map(|all| count_events(all.iter().map(|one| &one.common_events)));
    let test = |event: EventId, has_appeared: bool, now: usize, before: usize| {
        let (window, baseline) =
            (Proportion::new(now, window.len()), Proportion::new(before, baseline.len()));
        let is_suspicious = || is_suspicious(samples, event, has_appeared, is_redeployed);
        (now > 1 && baseline.share() <= MAX_BASELINE_SHARE && is_suspicious()).then(|| EventChange {
            event,
            has_appeared,
            window,
            baseline,
            surprise: fisher_surprise(window, baseline),
        })
    };
    let count = |counts: &BTreeMap<EventId, usize>, event: &EventId| counts.get(event).copied().unwrap_or(0);
    let appeared =
        any_now.iter().filter_map(|(event, now)| test(*event, true, *now, count(&any_before, event)));
    let vanished = common_before.iter().filter_map(|(event, before)| {
        test(*event, false, window.len() - count(&common_now, event), baseline.len() - before)
    });
    let by_surprise = |a: &EventChange, b: &EventChange| a.surprise.total_cmp(&b.surprise);
    [appeared.max_by(by_surprise), vanished.max_by(by_surprise)]
}

/// Compares samples of the traces of the services that `filter` selects. `traced` are the services with spans.
pub(super) async fn detect(
    session: &CorrelationSession<'_>,
    filter: &ServiceId,
    traced: &BTreeSet<ServiceId>,
    periods: &AnalysisPeriods,
) -> Result<Vec<Finding>, Error> {
    if traced.is_empty() {
        return Ok(Vec::new());
    }
    let query = if filter.name.is_empty() {
        format!("{{ resource.service.name =~ {} }}", any_of(traced.iter().map(|service| &service.name)))
    } else {
        format!("{{ {} }}", filter.span_condition())
    };

    let is_normal = |slice: &Period| {
        let steps = periods.timeline.steps.iter().zip(&periods.is_baseline).take(periods.first_recent_step);
        steps
            .rev()
            .find(|(step, _)| step.start_ms < slice.end_ms)
            .is_some_and(|(_, is_baseline)| *is_baseline)
    };
    let mut changes = Vec::new();
    for [window_count, baseline_count] in SLICE_COUNTS {
        let window_slices = periods.window.slices(window_count).collect();
        let baseline_slices = periods.baseline.slices(baseline_count).filter(is_normal).collect();
        let (window, baseline) = futures::try_join!(
            load_sample(session, &query, filter, periods.window, window_slices),
            load_sample(session, &query, filter, periods.baseline, baseline_slices),
        )?;

        let samples = SampleComparison { window, baseline };
        let has_rare_operation;
        (changes, has_rare_operation) = tricord_runtime::blocking_when(true, move || compare(&samples)).await;
        if !has_rare_operation || changes.iter().any(|(finding, _)| finding.score >= 1.0) {
            break;
        }
    }
    let findings = tricord_runtime::blocking_when(true, move || demote_reactions(changes)).await;

    // The catalog may know a namespace or an environment that the spans do not declare.
    let resolved = findings.into_iter().filter_map(|finding| {
        let service = traced
            .get(&finding.service)
            .or_else(|| traced.iter().find(|known| finding.service.matches(known)))?;
        Some(Finding { entity: service_entity(service), service: service.clone(), ..finding })
    });
    Ok(resolved.collect())
}

/// Returns the findings, and whether one may lack significance only because its operation is rare.
fn compare(samples: &SampleComparison) -> (Vec<TracedFinding>, bool) {
    let mut has_rare_operation = false;
    let mut findings = Vec::new();
    for (key, window) in &samples.window.operations {
        let Some(baseline) = samples.baseline.operations.get(key) else { continue };
        let [window, baseline] = [window, baseline]
            .map(|all| all.iter().filter(|observation| observation.is_complete).collect::<Vec<_>>());

        for change in find_changes(samples, &window, &baseline).into_iter().flatten() {
            has_rare_operation |=
                change.window.share() >= MIN_UNDECIDED_SHARE && change.surprise >= MIN_UNDECIDED_SURPRISE;
            let affected: Vec<&Observation> =
                window.iter().copied().filter(|one| change.affects(one)).collect();
            findings
                .extend(explain(samples, key, change).map(|finding| add_observations(finding, &affected)));
        }
    }
    (findings, has_rare_operation)
}

fn add_observations(mut finding: Finding, affected: &[&Observation]) -> TracedFinding {
    let mut ends: HashMap<TraceId, i64> = HashMap::new();
    for observation in affected {
        let mut processes = observation.callee.iter().chain([&observation.resource]);
        finding.processes.extend(processes.find(|process| process.service == finding.service).cloned());
        ends.entry(observation.trace)
            .and_modify(|end| *end = observation.end_ns.min(*end))
            .or_insert(observation.end_ns);
    }

    let starts = || affected.iter().map(|observation| observation.slice.start_ms);
    finding.onset_ms = starts().min();
    if starts().min() == starts().max() {
        finding.score = finding.score.min(MAX_SINGLE_SLICE_SCORE);
    }
    (finding, ends)
}

/// A caller reacts to a faulty callee by taking another code path. Such a finding must rank below a finding of
/// another service that precedes it in the same traces.
fn demote_reactions(mut findings: Vec<TracedFinding>) -> Vec<Finding> {
    findings.retain(|(finding, _)| finding.score >= 1.0);
    findings.sort_by(|a, b| b.0.score.total_cmp(&a.0.score));
    findings.truncate(MAX_FINDINGS);

    let demote = |(finding, ends): &TracedFinding| {
        let explaining = findings.iter().filter(|(other, other_ends)| {
            let preceded =
                ends.iter().filter(|(trace, end)| other_ends.get(*trace).is_some_and(|other| other < *end));
            other.service != finding.service
                && preceded.count() as f64 >= MIN_PRECEDED_SHARE * ends.len() as f64
        });
        let score = explaining.map(|(other, _)| other.score * EXPLAINED_FACTOR).fold(finding.score, f64::min);
        Finding { score, ..finding.clone() }
    };
    findings.iter().map(demote).collect()
}

/// Describes a change. The evidence of a vanished event is a query over the baseline, where the event exists.
fn explain(samples: &SampleComparison, key: &OperationKey, change: EventChange) -> Option<Finding> {
    use EvidenceKind::{MissingLog, MissingSpan, NewLog, NewSpan, Silence};
    use QueryLanguage::{Logql, Traceql};

    let sample = if change.has_appeared { &samples.window } else { &samples.baseline };
    let (event, operation) = (sample.events.get(&change.event)?, key.span_condition());
    let (kind, action, language, query) = match (event, change.has_appeared) {
        (SpanEvent::Phrase { words: [first, second], line, is_error }, has_appeared) => {
            let filters = [phrase_filter(line, [first, second]), level_filter(*is_error)].join(" ");
            let query = format!("{} {filters}", key.service.log_selector());
            if has_appeared {
                (NewLog, format!("logs a new line like {line:?}"), Logql, query)
            } else {
                (MissingLog, format!("omits its usual line like {line:?}"), Logql, query)
            }
        }
        (SpanEvent::Child(name), has_appeared) => {
            let query = format!("{{ {operation} }} > {{ name = {} }}", quote(name));
            if has_appeared {
                (NewSpan, format!("has a new child span {name}"), Traceql, query)
            } else {
                (MissingSpan, format!("omits its usual child span {name}"), Traceql, query)
            }
        }
        (SpanEvent::Callee(callee), _) => {
            let query = format!("{{ {operation} }} > {{ {} }}", callee.span_condition());
            (Silence, format!("does not reach {callee}"), Traceql, query)
        }
    };
    let description = format!(
        "{key} {action} in {} of the sampled requests, against {} in the baseline",
        format_percent(change.window.share()),
        format_percent(change.baseline.share())
    );

    let evidence = CauseEvidence { kind, description, language, query, period: sample.period, count: None };
    let service = if let SpanEvent::Callee(callee) = event { callee } else { &key.service };
    let next_step = format!("compare a recent trace of {service} and its log lines with an older one");
    let score = change.surprise / MIN_BEHAVIOR_SURPRISE;
    let is_new_error = score >= 1.0 && matches!(event, SpanEvent::Phrase { is_error: true, .. });
    Some(Finding::new(
        service.clone(),
        if is_new_error { NEW_ERROR_WEIGHT * score } else { score },
        evidence,
        next_step,
    ))
}
