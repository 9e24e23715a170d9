//! Merges the suspects that only suffer from others.

use std::collections::BTreeSet;

use tricord_api::types::causes::EvidenceKind;
use tricord_api::types::entities::{EntityKind, MetricRole};
use tricord_model::is_compatible;

use super::finding::Finding;
use super::graph::HarmKind;
use super::suspect::{BlameContext, Suspect, is_severe_slowdown, target_entity};
use super::symptom::{Symptom, SymptomKind};
use crate::definitions::FailureClass;
use crate::period::MINUTE_MS;
use crate::reader::CallTarget;
use crate::resource::ServiceId;

/// A suspect with less than this part of the harm of a suspect downstream is a side effect of it.
const MAX_SIDE_EFFECT_HARM: f64 = 0.15;
/// The onsets of a cause and its effect may be this far apart.
const MAX_ONSET_DISTANCE_MS: i64 = 2 * MINUTE_MS;
/// Two counts of failures or error lines describe the same requests only if they differ by at most this factor.
const MAX_COUNT_RATIO: f64 = 3.0;

impl BlameContext<'_> {
    /// Returns whether a symptom is what a service shows while it waits for a dependency: it is slow, repeats calls,
    /// falls behind, runs out of connections, or fails after a long time.
    pub(super) fn is_waiting(&self, symptom: &Symptom) -> bool {
        if symptom.kind != SymptomKind::Failures {
            return true;
        }
        if let Some(failure) = self.classify(symptom) {
            return matches!(failure.class, FailureClass::Pool | FailureClass::Timeout);
        }

        // Metrics have no duration for each outcome, so the added time is attributed to the failures.
        let group = &self.graph.groups[symptom.groups[0]];
        let normal = group.baseline.mean(group.baseline.seconds);
        let failed = symptom.typical_operation(self.graph, self.periods);
        let seconds = match failed.span_key() {
            Some(_) => failed.mean_seconds(),
            None if group.window.mean(group.window.seconds) < 2.0 * normal => normal,
            None => group.excess[HarmKind::Time as usize] / group.window.failures,
        };
        is_severe_slowdown(seconds, normal)
    }

    fn starts_with_finding(&self, symptom: &Symptom, finding: &Finding) -> bool {
        let onset_ms = self.periods.step_start_ms(symptom.deviation.onset);
        finding.onset_ms.is_some_and(|found_ms| (found_ms - onset_ms).abs() <= MAX_ONSET_DISTANCE_MS)
    }

    /// Returns whether `cause` measures no requests, but logs an error for about each failure of a symptom.
    fn logs_failures(&self, cause: &Suspect, symptom: &Symptom) -> bool {
        let failures: f64 = symptom
            .groups
            .iter()
            .map(|group| self.graph.groups[*group].excess[HarmKind::Failures as usize])
            .sum();
        let is_match = |finding: &Finding| {
            let lines = finding.evidence.count.unwrap_or(0) as f64;
            finding.evidence.kind == EvidenceKind::ErrorLogs
                && self.starts_with_finding(symptom, finding)
                && lines.max(failures) <= MAX_COUNT_RATIO * lines.min(failures)
        };
        symptom.is_unexplained_failure()
            && !self.graph.services.contains_key(&cause.service())
            && cause.findings.iter().any(is_match)
    }

    /// Returns whether a service calls a suspect. `downstream` are the services that it reaches.
    pub(super) fn depends_on(
        &self,
        service: &ServiceId,
        downstream: &BTreeSet<ServiceId>,
        suspect: &Suspect,
    ) -> bool {
        let mut own_sites = self.sites.keys().filter(|site| site.service == *service);
        own_sites.any(|site| target_entity(&site.target).as_ref() == Some(&suspect.entity))
            || suspect.symptoms.iter().any(|own| downstream.contains(&own.site.service))
    }

    /// Returns whether a dependency explains the symptoms of the service `effect`.
    fn explains_caller(&self, effect: &Suspect, symptom: &Symptom, cause: &Suspect) -> bool {
        let is_severe =
            cause.symptoms.iter().any(|own| self.is_severe(own)) || cause.has_role(&[MetricRole::Up]);
        // Behind a circuit breaker, only the first few failures are timeouts.
        let has_timeouts = symptom.site.service != effect.service()
            && effect.symptoms.iter().any(|own| own.kind == SymptomKind::Failures && self.is_waiting(own));
        let went_down = cause.findings.iter().any(|finding| {
            finding.role == Some(MetricRole::Up) && self.starts_with_finding(symptom, finding)
        });

        effect.harm.total() < MAX_SIDE_EFFECT_HARM * cause.harm.total()
            || (is_severe && (self.is_waiting(symptom) || has_timeouts))
            || (went_down && !effect.has_role(&[MetricRole::Up]))
            || self.logs_failures(cause, symptom)
    }

    /// Returns whether `cause` fails the requests of an entry point that may be the unidentified backend of a symptom.
    fn may_be_backend(&self, cause: &Suspect, symptom: &Symptom) -> bool {
        let Some(entry) = cause.harm.path.first().map(|node| &self.graph.nodes[*node]) else { return false };
        let is_same_onset = |own: &Symptom| {
            own.deviation.onset.abs_diff(symptom.deviation.onset) as i64 * self.periods.step_ms() <= MINUTE_MS
        };

        symptom.kind == SymptomKind::Failures
            && entry.excess[HarmKind::Failures as usize] * MAX_COUNT_RATIO
                >= self.graph.groups[symptom.groups[0]].excess[HarmKind::Failures as usize]
            && cause.main_symptom().is_some_and(is_same_onset)
            && !self.graph.reachable([entry.service.clone()]).contains(&symptom.site.service)
    }

    /// Returns how well a suspect would explain the service `effect` if it were a dependency. Metrics do not show all
    /// calls of a service, so any abnormal entity nearby may be one.
    fn assumed_strength(&self, effect: &Suspect, symptom: &Symptom, cause: &Suspect) -> Option<f64> {
        let is_traced = self.graph.operation(symptom.groups[0]).span_key().is_some();
        if is_traced
            || symptom.site.target != CallTarget::Unknown
            || !is_compatible(&cause.entity.environment, &effect.entity.environment)
        {
            return None;
        }

        if self.is_proxied(symptom) && self.may_be_backend(cause, symptom) {
            return Some(1.0 + cause.harm.total());
        }

        let is_own_problem = effect.findings.iter().any(|finding| finding.role.is_some());
        let is_store = matches!(cause.entity.kind, EntityKind::Database | EntityKind::Cache);
        let is_alike = |finding: &Finding| {
            (finding.role == Some(MetricRole::Errors)) != self.is_waiting(symptom)
                && self.starts_with_finding(symptom, finding)
        };
        let is_unhealthy =
            cause.has_role(&[MetricRole::Up, MetricRole::Waiting]) || cause.findings.iter().any(is_alike);
        if (is_store && is_unhealthy) || self.logs_failures(cause, symptom) {
            return Some(1.0 + cause.findings.first()?.score);
        }

        let has_calls = self.sites.keys().any(|site| site.target.service().is_some());
        let is_neighbor = cause.entity.kind == EntityKind::Service
            && is_compatible(&cause.entity.namespace, &effect.entity.namespace);
        if has_calls || !is_neighbor {
            return None;
        }

        // A slowdown may follow a leak at any time, but failures must start together with their cause.
        let onset_ms = self.periods.step_start_ms(symptom.deviation.onset);
        let is_timely = cause.findings.first().and_then(|finding| finding.onset_ms).is_some_and(|cause_ms| {
            cause_ms <= onset_ms + MAX_ONSET_DISTANCE_MS
                && (self.is_waiting(symptom) || cause_ms >= onset_ms - MAX_ONSET_DISTANCE_MS)
        });
        let score = |suspect: &Suspect| {
            suspect.findings.first().filter(|finding| finding.role.is_some()).map(|finding| finding.score)
        };
        let slowdown = |suspect: &Suspect| {
            let slow = suspect.symptoms.first().filter(|symptom| symptom.kind == SymptomKind::Slowness)?;
            let [seconds, normal] = slow.mean_seconds(self.graph, self.periods);
            (seconds > normal).then(|| 1.0 - normal / seconds)
        };
        match score(cause) {
            Some(found) => (is_timely && Some(found) > score(effect)).then_some(found),
            None => slowdown(cause).filter(|found| {
                !is_own_problem && self.is_waiting(symptom) && Some(*found) > slowdown(effect)
            }),
        }
    }

    /// Returns the index of the suspect that best explains the service `effect`, and whether recorded calls connect them.
    fn find_explanation(&self, effect: &Suspect, suspects: &[Suspect]) -> Option<(usize, bool)> {
        let symptom = effect.symptoms.first().filter(|_| effect.entity.kind == EntityKind::Service)?;
        let service = effect.service();
        let downstream = self.graph.reachable([service.clone()]);

        let others = suspects.iter().enumerate().filter(|(_, cause)| cause.entity != effect.entity);
        let explanations = others.filter_map(|(index, cause)| {
            let is_called = self.depends_on(&service, &downstream, cause);
            let strength = if is_called && self.explains_caller(effect, symptom, cause) {
                cause.harm.total()
            } else {
                self.assumed_strength(effect, symptom, cause)?
            };
            Some((strength, (index, is_called)))
        });
        explanations.max_by(|a, b| a.0.total_cmp(&b.0)).map(|(_, explanation)| explanation)
    }

    /// Moves the harm of each service that only suffers from another suspect to that suspect.
    pub(super) fn merge_consequences(&self, mut suspects: Vec<Suspect>) -> Vec<Suspect> {
        let mut index = 0;
        while let Some(effect) = suspects.get(index) {
            let Some((position, is_called)) = self.find_explanation(effect, &suspects) else {
                index += 1;
                continue;
            };

            let effect = suspects.remove(index);
            let cause = &mut suspects[position - usize::from(position > index)];
            if !is_called && effect.harm.total() > cause.harm.total() {
                cause.assumed_caller = Some(effect.entity.clone());
            }
            cause.absorb(effect);
        }

        suspects.sort_by(|a, b| b.harm.total().total_cmp(&a.harm.total()));
        suspects
    }
}
