//! Finds the incidents whose problem ended between two inspections, shortly before another one started.
//!
//! Each window then contains harm, so no inspection reports a recovery. Only spans have the times to show such a pause.

use tricord_api::types::incidents::Incident;
use tricord_api::types::inspection::{Finding, FindingKind, Severity};
use tricord_correlation::causes::{MIN_STEP_MS, SILENCE_SYMPTOM};
use tricord_correlation::reader::{OperationScope, RequestSums};

use super::abrupt::BaselineLevels;
use super::context::InspectionContext;
use super::history::MIN_SAMPLES;
use super::indicator::Indicator;
use crate::matching::{MAX_ANALYSIS_SPREAD_S, is_ongoing, is_same_entity};

/// The length of the shortest pause, in steps.
const PAUSE_STEPS: usize = 2;

/// The end of an incident's problem.
pub(crate) struct IncidentPause {
    pub(crate) incident_id: String,
    pub(crate) start_s: i64,
}

/// Returns the onset of the harm that the entity of an ongoing incident now causes, if it is later than that of the cause.
fn find_later_onset_s(incident: &Incident, findings: &[Finding]) -> Option<i64> {
    let cause = &incident.cause;
    if !is_ongoing(incident) || cause.kind != FindingKind::Harm || cause.symptom == SILENCE_SYMPTOM {
        return None;
    }

    let current = findings.iter().filter(|finding| {
        finding.kind == FindingKind::Harm
            && finding.severity > Severity::Info
            && is_same_entity(&finding.entity, &cause.entity)
    });
    let onset_s = current.map(|finding| finding.onset_s).min()??;
    (onset_s > cause.onset_s? + MAX_ANALYSIS_SPREAD_S).then_some(onset_s)
}

/// Returns whether the traced services that a cause has harmed were normal in the pause that starts at `step`.
fn is_pause(context: &InspectionContext<'_>, levels: &BaselineLevels, cause: &Finding, step: usize) -> bool {
    let verdicts = cause.affected.iter().filter_map(|endpoint| {
        let steps = context.services.get(&endpoint.service).filter(|sums| sums.is_traced)?.requests()?;
        let sums = RequestSums::from_steps(steps.get(step..step + PAUSE_STEPS)?);
        let level = levels.get(&endpoint.service, OperationScope::Requests)?;

        let is_normal = if endpoint.failed_share > 0.0 {
            level.lost_share(sums) < Indicator::Failures.min_rise()
        } else {
            Indicator::Latency.value(sums, 0) < level.get(Indicator::Latency) + Indicator::Latency.min_rise()
        };
        Some(is_normal && sums.samples >= MIN_SAMPLES)
    });
    verdicts.reduce(|all, one| all && one).unwrap_or(false)
}

/// Returns the pauses that precede the onsets of `findings`.
pub(super) fn detect(
    context: &InspectionContext<'_>,
    levels: &BaselineLevels,
    findings: &[Finding],
) -> Vec<IncidentPause> {
    let step_start_s = |step: usize| (context.window.start_ms + step as i64 * MIN_STEP_MS) / 1000;
    let pauses = context.incidents.iter().filter_map(|incident| {
        let onset_s = find_later_onset_s(incident, findings)?;
        let cause = &incident.cause;
        let mut steps = (0..).take_while(|step| step_start_s(step + PAUSE_STEPS) <= onset_s);
        let first = steps.find(|step| {
            Some(step_start_s(*step)) > cause.onset_s && is_pause(context, levels, cause, *step)
        })?;
        Some(IncidentPause { incident_id: incident.id.clone(), start_s: step_start_s(first) })
    });
    pauses.collect()
}
