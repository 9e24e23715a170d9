//! Finds the configuration reloads and traffic surges that explain the symptoms of a healthy component.

use std::ops::Range;

use tricord_api::types::causes::{CauseEvidence, EvidenceKind};
use tricord_api::types::changes::Change;
use tricord_api::types::entities::MetricRole;

use super::finding::Finding;
use super::harm::HARM_THRESHOLD;
use super::suspect::{BlameContext, Suspect};
use super::symptom::{Symptom, SymptomKind};
use crate::QueryLanguage;
use crate::definitions::FailureClass;
use crate::period::{MINUTE_MS, Period};
use crate::reader::MetricSeries;
use crate::resource::ServiceId;
use crate::wording::{format_number, format_time_of_day};

/// A reload must be at most this many steps from the onset.
const MAX_RELOAD_DISTANCE_STEPS: usize = 2;
/// If a larger share of the baseline's steps has a reload, one at the onset may be a coincidence.
const MAX_RELOADING_SHARE: f64 = 0.05;
/// A surge multiplies the rate of requests by this factor, within this many steps before the onset.
const MIN_SURGE_FACTOR: f64 = 3.0;
const SURGE_STEPS: usize = 8;
const SCORE: f64 = 2.0;

impl BlameContext<'_> {
    /// Returns the rate of a service's requests in some steps, divided by that in the baseline.
    pub(super) fn traffic_factor(&self, service: &ServiceId, selected: Range<usize>) -> f64 {
        let steps =
            self.graph.totals_by_step(&self.graph.groups_of(service, |node| &node.inbound), self.periods);
        let rate = |selected: Vec<usize>| {
            selected.iter().map(|step| steps[*step].count).sum::<f64>()
                / self.periods.duration_ms(selected.into_iter())
        };
        let normal = self.periods.baseline_steps().skip_while(|step| steps[*step].count == 0.0);
        rate(selected.collect()) / rate(normal.collect())
    }

    /// Returns the first service on the way to an overloaded suspect whose outside requests surged at the onset.
    fn find_surge(&self, suspect: &Suspect, symptom: &Symptom) -> Option<Finding> {
        let is_overload = matches!(symptom.kind, SymptomKind::Failures | SymptomKind::Slowness)
            && (self.is_waiting(symptom) || symptom.failure() == "status 429");
        let before = symptom.deviation.onset.checked_sub(SURGE_STEPS).filter(|_| is_overload)?;

        let nodes = suspect.harm.path.iter().map(|node| &self.graph.nodes[*node]);
        nodes.filter(|node| node.is_entry).find_map(|node| {
            let service = &node.service;
            let graph = self.counted.or(self.graph, service);
            let source = Self { graph, ..*self };
            let factor = source.traffic_factor(service, symptom.deviation.affected_steps(self.periods));
            let earlier_factor = source.traffic_factor(service, before.saturating_sub(SURGE_STEPS)..before);
            let is_surge = factor >= MIN_SURGE_FACTOR && factor >= 2.0 * earlier_factor;

            let description = format!(
                "the traffic of {service} has surged to {} times its usual request rate",
                format_number(factor)
            );
            let evidence =
                source.request_chart(service, EvidenceKind::CallCount, description).filter(|_| is_surge)?;
            let next_step = format!(
                "find the source of the added requests to {service} and limit it, or add capacity to {}",
                suspect.entity.name
            );
            let may_be_sampling = graph
                .parts_of(&graph.groups_of(service, |node| &node.inbound))
                .any(|one| one.span_key().is_some());
            Some(Finding { may_be_sampling, ..Finding::new(service.clone(), SCORE, evidence, next_step) })
        })
    }

    /// Returns whether the configuration of a service can produce a symptom: in the service, in its calls, or as
    /// requests that its callee rejects, abandons or never receives.
    fn is_configurable(&self, service: &ServiceId, symptom: &Symptom) -> bool {
        let operation = symptom.typical_operation(self.graph, self.periods);
        if symptom.site.service != *service {
            let mut sites = self.sites.keys().filter(|site| site.service == *service);
            return (operation.rejection.is_some()
                || symptom.kind == SymptomKind::Silence
                || self.is_premature_timeout(symptom))
                && sites.any(|site| site.target.service() == Some(&symptom.site.service));
        }

        // A proxy also reloads because one of its backends has stopped.
        let is_unreachable =
            self.classify(symptom).is_some_and(|failure| failure.class == FailureClass::Unreachable);
        !is_unreachable || self.graph.groups[symptom.groups[0]].baseline.count == 0.0
    }

    fn find_reload(&self, series: &MetricSeries, symptom: &Symptom) -> Option<Finding> {
        let periods = self.periods;
        let service = &series.process.service;
        let has_reload = |step: &usize| *step > 0 && series.values[*step] > series.values[*step - 1];
        let mut near_onset = (periods.first_recent_step..periods.step_count())
            .filter(|step| step.abs_diff(symptom.deviation.onset) <= MAX_RELOAD_DISTANCE_STEPS);
        let time_ms = periods.step_start_ms(near_onset.find(has_reload)?);

        let usual = periods.baseline_steps().filter(has_reload).count() as f64;
        if usual > MAX_RELOADING_SHARE * periods.baseline_steps().count() as f64
            || !self.is_configurable(service, symptom)
        {
            return None;
        }

        let evidence = CauseEvidence {
            kind: EvidenceKind::Change,
            description: format!("{service} reloaded its configuration at {}", format_time_of_day(time_ms)),
            language: QueryLanguage::Promql,
            query: series.query(),
            period: Period { start_ms: time_ms, ..periods.window }.widen(2 * MINUTE_MS, 0),
            count: None,
        };
        let finding = Finding::new(
            service.clone(),
            SCORE,
            evidence,
            format!("revert the latest configuration change of {service}"),
        );
        Some(Finding { onset_ms: Some(time_ms), ..finding })
    }

    fn find_trigger(&self, suspect: &Suspect, reloads: &[MetricSeries]) -> Option<Finding> {
        let is_broken = suspect.has_role(&[MetricRole::Up, MetricRole::Restarts]);
        let symptom = suspect.main_symptom().filter(|_| suspect.harm.is_reported() && !is_broken)?;
        let mut reloads = reloads.iter().filter(|_| !suspect.symptoms.is_empty());
        self.find_surge(suspect, symptom)
            .or_else(|| reloads.find_map(|series| self.find_reload(series, symptom)))
    }

    /// Replaces the suspects that a trigger explains, and none of `changes` does, with the service that has the trigger.
    pub(super) fn merge_by_trigger(
        &self,
        suspects: Vec<Suspect>,
        reloads: &[MetricSeries],
        changes: &[Change],
    ) -> Vec<Suspect> {
        let mut merged: Vec<Suspect> = Vec::new();
        for suspect in suspects {
            let trigger = self
                .find_trigger(&suspect, reloads)
                .filter(|_| self.find_change(&suspect, changes).is_none());
            let entity = trigger.as_ref().map_or(&suspect.entity, |trigger| &trigger.entity).clone();

            if let Some(known) = merged.iter_mut().find(|known| known.entity == entity) {
                let is_new = |trigger: &Finding| {
                    known.findings.iter().all(|own| own.evidence.kind != trigger.evidence.kind)
                };
                let trigger = trigger.filter(is_new);
                known.findings.splice(..0, trigger);
                known.absorb(suspect);
            } else if let Some(trigger) = trigger {
                let mut cause = Suspect { entity, findings: vec![trigger], ..Suspect::default() };
                cause.findings.extend_from_slice(&suspect.findings);
                cause.absorb(suspect);
                merged.push(cause);
            } else {
                merged.push(suspect);
            }
        }

        let harm = |suspect: &Suspect| suspect.harm.total().max(HARM_THRESHOLD);
        merged.sort_by(|a, b| harm(b).total_cmp(&harm(a)));
        merged
    }
}
