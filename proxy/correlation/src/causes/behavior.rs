//! Finds operations that do something they never did, or omit something they always did: a log line, a child
//! span or a response from a callee. Each operation is compared only with itself, so a different mix of
//! requests changes nothing.

use std::collections::{BTreeMap, BTreeSet};

use tricord_api::types::causes::{CauseEvidence, EvidenceKind};
use tricord_model::text::quote;

use super::finding::{Finding, format_proportion};
use super::phrases::phrase_filter;
use super::sample::{EventId, Observation, OperationKey, SampleComparison, SpanEvent};
use crate::QueryLanguage;
use crate::log_fields::level_filter;
use crate::resource::ServiceSelectors;
use crate::significance::{Proportion, fisher_surprise};

/// The surprise at which a change is significant.
const SIGNIFICANT_SURPRISE: f64 = 4.5;
/// Events that are present or absent in a larger share of the baseline depend on the request's data, and are
/// ignored.
const MAX_BASELINE_SHARE: f64 = 0.02;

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
        match self.has_appeared {
            true => observation.any_events.binary_search(&self.event).is_ok(),
            false => observation.common_events.binary_search(&self.event).is_err(),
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
        Some(SpanEvent::ErrorOrigin) => has_appeared,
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

pub(super) fn detect(samples: &SampleComparison) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (key, window) in &samples.window.operations {
        let Some(baseline) = samples.baseline.operations.get(key) else { continue };
        let [window, baseline] = [window, baseline]
            .map(|all| all.iter().filter(|observation| observation.is_complete).collect::<Vec<_>>());
        for change in find_changes(samples, &window, &baseline).into_iter().flatten() {
            let affected = window.iter().copied().filter(|observation| change.affects(observation));
            findings.extend(explain(samples, key, change).map(|finding| finding.with_affected(affected)));
        }
    }
    findings
}

/// Describes a change. The evidence of a vanished event is a query over the baseline, where the event exists.
fn explain(samples: &SampleComparison, key: &OperationKey, change: EventChange) -> Option<Finding> {
    use EvidenceKind::{Errors, MissingLog, MissingSpan, NewLog, NewSpan, Silence};
    use QueryLanguage::{Logql, Traceql};

    let sample = if change.has_appeared { &samples.window } else { &samples.baseline };
    let (event, operation) = (sample.events.get(&change.event)?, key.span_condition());
    let (kind, action, language, query) = match (event, change.has_appeared) {
        (SpanEvent::Phrase { words: [first, second], line, is_error }, has_appeared) => {
            let filters = [phrase_filter(line, [first, second]), level_filter(*is_error)].join(" ");
            let query = format!("{} {filters}", key.service.log_selector());
            match has_appeared {
                true => (NewLog, format!("logs a new line like {line:?}"), Logql, query),
                false => (MissingLog, format!("omits its usual line like {line:?}"), Logql, query),
            }
        }
        (SpanEvent::Child(name), has_appeared) => {
            let query = format!("{{ {operation} }} > {{ name = {} }}", quote(name));
            match has_appeared {
                true => (NewSpan, format!("has a new child span {name:?}"), Traceql, query),
                false => (MissingSpan, format!("omits its usual child span {name:?}"), Traceql, query),
            }
        }
        (SpanEvent::Callee(callee), _) => {
            let query = format!("{{ {operation} }} > {{ {} }}", callee.span_condition());
            (Silence, format!("does not reach {callee}"), Traceql, query)
        }
        (SpanEvent::ErrorOrigin, _) => {
            (Errors, "fails".to_owned(), Traceql, format!("{{ {operation} && status = error }}"))
        }
    };
    let description = format!(
        "in {} requests ({} in the baseline), {key} {action}",
        format_proportion(change.window),
        format_proportion(change.baseline)
    );
    let evidence = CauseEvidence { kind, description, language, query, period: sample.period };
    let score = change.surprise / SIGNIFICANT_SURPRISE;
    Some(match event {
        SpanEvent::Callee(callee) => Finding::new(callee.clone(), score, evidence),
        SpanEvent::ErrorOrigin => Finding::for_operation(key, &samples.baseline, score, evidence),
        SpanEvent::Phrase { .. } | SpanEvent::Child(_) => Finding::new(key.service.clone(), score, evidence),
    })
}
