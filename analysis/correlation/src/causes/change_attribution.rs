//! Decides whether a change explains a suspect. A change that merely precedes a problem does not.

use tricord_api::types::changes::{Change, ROLLBACK};
use tricord_api::types::entities::{EntityKind, MetricRole};

use super::location::DominantValue;
use super::suspect::{BlameContext, Suspect};
use super::symptom::Symptom;
use crate::period::MINUTE_MS;
use crate::resource::ServiceId;
use crate::significance::{MIN_EXPECTED_HITS, Proportion, SIGNIFICANT_SURPRISE, binomial_surprise};

/// A problem that starts later than this after a change has another cause.
const MAX_DELAY_MS: i64 = 2 * MINUTE_MS;
/// With few failures or a gradual rollout, the estimated onset can be this late. The change is then blamed unless
/// the time before that onset was significantly healthier.
const MAX_UNCERTAIN_DELAY_MS: i64 = 5 * MINUTE_MS;
/// The onset may be off by this many steps.
const ONSET_ERROR_STEPS: i64 = 2;

impl BlameContext<'_> {
    /// Returns whether a version of a service served requests in any step for which `is_included` is true.
    fn has_requests(&self, service: &ServiceId, version: &str, is_included: impl Fn(usize) -> bool) -> bool {
        let operations = self.graph.operations.iter();
        let own = operations.filter(|one| one.process.version == version && one.service() == service);
        own.flat_map(|operation| &operation.cells).any(|cell| is_included(cell.step.into()))
    }

    fn is_just_before(&self, change: &Change, onset_ms: i64) -> bool {
        let mut times = [change.time_ms].into_iter().chain(change.detected_ms);
        times.any(|time_ms| {
            (-ONSET_ERROR_STEPS * self.periods.step_ms()..=MAX_DELAY_MS).contains(&(onset_ms - time_ms))
        })
    }

    /// Returns whether a symptom started with a change, or if too few requests show a healthy time after it.
    fn starts_with(&self, symptom: &Symptom, change: &Change) -> bool {
        let deviation = &symptom.deviation;
        let steps = self.periods.first_recent_step..deviation.onset;
        let first = steps.clone().find(|step| self.periods.step_start_ms(*step) >= change.time_ms);
        let onset_ms = self.periods.step_start_ms(deviation.onset);
        let lacks_healthy_time = first.filter(|first| *first > steps.start).is_some_and(|first| {
            let between = deviation.sum(first..steps.end);
            let share = symptom.share(self.periods);
            let normal = Proportion { hits: between.total - between.hits, ..between };
            let is_uncertain = onset_ms - change.time_ms <= MAX_UNCERTAIN_DELAY_MS
                && binomial_surprise(normal, 1.0 - share) < SIGNIFICANT_SURPRISE;
            is_uncertain || between.total * share < MIN_EXPECTED_HITS
        });
        lacks_healthy_time || self.is_just_before(change, onset_ms)
    }

    /// Returns the change that explains a suspect. `changes` are sorted newest first.
    pub(super) fn find_change<'c>(&self, suspect: &Suspect, changes: &'c [Change]) -> Option<&'c Change> {
        let service = suspect.service();
        let symptom = suspect.symptoms.first();
        let is_service = suspect.entity.kind == EntityKind::Service;
        if suspect.entity.kind == EntityKind::Host || (!is_service && symptom.is_none()) {
            return None;
        }

        let version: Option<DominantValue> = match symptom {
            Some(symptom) if !is_service => self.locate_observer(symptom).version,
            _ => self.locate(suspect).version,
        };
        // The calls of a new version may fail because it sends a new statement, or calls a wrong address.
        let is_new = |group: &usize| self.graph.groups[*group].baseline.count == 0.0;
        let is_down = suspect.findings.iter().any(|finding| finding.role == Some(MetricRole::Up));
        let is_new_call = !is_down && symptom.is_some_and(|symptom| symptom.groups.iter().all(is_new));

        changes.iter().filter(|change| change.service.matches(&service)).find(|change| {
            // The version of a change may be an image tag that the requests do not have.
            let is_observed =
                !change.version.is_empty() && self.has_requests(&service, &change.version, |_| true);
            let affected =
                version.as_ref().filter(|affected| is_observed || affected.value == change.version);
            let is_other_version = affected.is_some_and(|affected| affected.value != change.version);

            let is_baseline = |step: usize| self.periods.is_baseline[step];
            let restores_healthy_version = change.kind == ROLLBACK
                && (!is_observed || self.has_requests(&service, &change.version, is_baseline));
            if is_other_version || restores_healthy_version {
                return false;
            }

            // A leak harms requests only later, so the onset of its metric counts too.
            let mut onsets = suspect.findings.iter().filter_map(|finding| finding.onset_ms);
            let is_timely = symptom.is_some_and(|symptom| self.starts_with(symptom, change))
                || onsets.any(|onset_ms| self.is_just_before(change, onset_ms));
            affected.is_some_and(|affected| affected.has_healthy_siblings)
                || (is_timely && (is_service || is_new_call))
        })
    }
}
