//! Decides which entity each symptom points to, and merges the suspects that are consequences of others.

use std::collections::{BTreeMap, BTreeSet};

use tricord_api::types::entities::{EntityId, EntityKind, MetricRole};
use tricord_model::is_compatible;

use super::finding::Finding;
use super::graph::{CallGraph, HarmKind};
use super::harm::Harm;
use super::periods::AnalysisPeriods;
use super::symptom::{SiteGroups, Symptom, SymptomKind, SymptomSite};
use crate::definitions::{EntityDefinitions, FailureClass, FailureDefinition};
use crate::period::MINUTE_MS;
use crate::reader::{CallTarget, service_entity};
use crate::resource::ServiceId;

/// Calls are delayed alike if their added times differ by at most this factor.
const SIMILAR_DELAY_FACTOR: f64 = 2.5;
/// A severe slowdown multiplies the time by this factor, and adds this many seconds.
const SEVERE_SLOWDOWN_FACTOR: f64 = 5.0;
const SEVERE_ADDED_SECONDS: f64 = 0.1;
/// Failures are severe if they affect this share of their operations.
const SEVERE_FAILURE_SHARE: f64 = 0.2;
/// A suspect with less than this part of the harm of a suspect downstream is a side effect of it.
const MAX_SIDE_EFFECT_HARM: f64 = 0.15;
/// The onsets of a cause and its effect may be this far apart.
const MAX_ONSET_DISTANCE_MS: i64 = 2 * MINUTE_MS;
/// A call is skipped if it is missing in this share of the failed requests.
const MIN_SKIPPED_CALL_SHARE: f64 = 0.5;

/// A symptom with the harm that it causes.
#[derive(Clone, Debug)]
pub(super) struct HarmfulSymptom {
    pub(super) symptom: Symptom,
    pub(super) harm: Harm,
}

/// An entity and everything that points to it.
#[derive(Clone, Debug, Default)]
pub(super) struct Suspect {
    pub(super) entity: EntityId,
    /// The most harmful first.
    pub(super) symptoms: Vec<Symptom>,
    /// The strongest first.
    pub(super) findings: Vec<Finding>,
    /// The symptoms of other entities that this one explains.
    pub(super) consequences: Vec<Symptom>,
    /// The harm of its symptoms and their consequences.
    pub(super) harm: Harm,
}

impl Suspect {
    /// Returns the service itself or, for another entity, its most affected caller or its exporter.
    pub(super) fn service(&self) -> ServiceId {
        if self.entity.kind == EntityKind::Service {
            let EntityId { environment, namespace, name, .. } = self.entity.clone();
            return ServiceId { environment, namespace, name };
        }

        let observers = self.symptoms.iter().chain(&self.consequences).map(|symptom| &symptom.site.service);
        observers
            .chain(self.findings.iter().map(|finding| &finding.service))
            .next()
            .cloned()
            .unwrap_or_default()
    }

    fn absorb(&mut self, other: Self) {
        self.harm.absorb(&other.harm);
        self.consequences.extend(other.symptoms.into_iter().chain(other.consequences));
    }
}

/// The data from which blame is derived.
#[derive(Clone, Copy)]
pub(super) struct BlameContext<'a> {
    pub(super) graph: &'a CallGraph,
    pub(super) periods: &'a AnalysisPeriods,
    pub(super) sites: &'a SiteGroups,
    pub(super) definitions: &'a EntityDefinitions,
}

impl<'a> BlameContext<'a> {
    pub(super) fn classify(&self, symptom: &Symptom) -> Option<&'a FailureDefinition> {
        let text = format!("{} {}", symptom.failure(), symptom.example.text());
        self.definitions.classify_failure(&text).filter(|_| symptom.kind == SymptomKind::Failures)
    }

    /// Returns whether a symptom is too strong to be a side effect of a busy caller.
    pub(super) fn is_severe(&self, symptom: &Symptom) -> bool {
        match symptom.kind {
            SymptomKind::Failures => {
                symptom.share(self.periods) - symptom.deviation.normal_share >= SEVERE_FAILURE_SHARE
            }
            SymptomKind::Slowness => {
                let [seconds, normal] = symptom.mean_seconds(self.graph, self.periods);
                seconds >= (normal * SEVERE_SLOWDOWN_FACTOR).max(normal + SEVERE_ADDED_SECONDS)
            }
            SymptomKind::ExtraCalls | SymptomKind::Silence => false,
        }
    }

    /// Returns the own time that the mean operation of a site gained, if the site is active.
    fn added_seconds(&self, groups: &[usize]) -> Option<f64> {
        let groups = || {
            groups.iter().map(|group| &self.graph.groups[*group]).filter(|group| group.baseline.count > 0.0)
        };
        let count: f64 = groups().map(|group| group.window.count).sum();
        (count > 0.0)
            .then(|| groups().map(|group| group.own_excess[HarmKind::Time as usize]).sum::<f64>() / count)
    }

    /// Returns whether the calls of a site are slow because of the caller or its network. Then most of its calls are
    /// delayed alike, in either direction, and the target's other callers are not.
    pub(super) fn is_caller_delayed(&self, site: &SymptomSite) -> bool {
        let Some(added) = self.sites.get(site).and_then(|groups| self.added_seconds(groups)) else {
            return false;
        };
        let count_delayed = |is_selected: &dyn Fn(&SymptomSite) -> bool| {
            let selected = self.sites.iter().filter(|(other, _)| is_selected(other));
            let delays: Vec<f64> = selected.filter_map(|(_, groups)| self.added_seconds(groups)).collect();
            let similar = added / SIMILAR_DELAY_FACTOR..added * SIMILAR_DELAY_FACTOR;
            (delays.iter().filter(|delay| similar.contains(delay)).count(), delays.len())
        };

        let is_call =
            |other: &SymptomSite| matches!(other.target, CallTarget::Service(..) | CallTarget::Peer(_));
        let (outbound, targets) = count_delayed(&|other| other.service == site.service && is_call(other));
        let (inbound, _) = count_delayed(&|other| other.target.service() == Some(&site.service));
        let (other_callers, callers) =
            count_delayed(&|other| other.target == site.target && other.service != site.service);
        outbound + inbound.min(1) >= 2
            && 2 * outbound >= targets
            && 2 * other_callers <= callers
            && (other_callers == 0 || outbound > 1)
    }

    /// Returns the only system that the failing requests no longer call. Many clients record a span only after they
    /// have connected.
    fn skipped_dependency(&self, symptom: &Symptom) -> Option<EntityId> {
        let graph = self.graph;
        let node = &graph.nodes[graph.groups[symptom.groups[0]].node];
        let min_skipped = MIN_SKIPPED_CALL_SHARE * node.excess[HarmKind::Failures as usize];

        let skipped = node.outbound.iter().filter(|group| -graph.groups[**group].extra_calls >= min_skipped);
        let targets: BTreeSet<EntityId> =
            skipped.filter_map(|group| target_entity(&graph.operation(*group).target)).collect();
        targets.first().filter(|_| targets.len() == 1).cloned()
    }

    /// Returns the dependency that the failure of a service is about. The message may name its host, as in
    /// `connection to db:5432 refused`, or be typical of a kind of system of which the service uses only one.
    fn named_dependency(&self, symptom: &Symptom, definition: &FailureDefinition) -> Option<EntityId> {
        let sites = self.sites.keys().filter(|site| site.service == symptom.site.service);
        let dependencies: BTreeSet<EntityId> = sites.filter_map(|site| target_entity(&site.target)).collect();

        let text = symptom.example.text();
        let words: BTreeSet<&str> =
            text.split(|c: char| !c.is_alphanumeric() && !"-._".contains(c)).collect();
        let is_named = |entity: &&EntityId| words.contains(entity.name.split(':').next().unwrap_or_default());

        let mut of_kind = dependencies.iter().filter(|entity| Some(entity.kind) == definition.entity);
        let only_of_kind = of_kind.next().filter(|_| of_kind.next().is_none());
        if only_of_kind.is_some() || definition.class != FailureClass::Unreachable {
            return only_of_kind.cloned();
        }
        dependencies.iter().find(is_named).cloned().or_else(|| self.skipped_dependency(symptom))
    }

    fn blamed_entity(&self, symptom: &Symptom) -> EntityId {
        let definition = self.classify(symptom);
        let class = definition.map(|definition| definition.class);
        let blamed = match (symptom.kind, &symptom.site.target) {
            (SymptomKind::Failures, _) if class == Some(FailureClass::Pool) => None,
            (SymptomKind::Failures, CallTarget::Unknown) => {
                definition.and_then(|definition| self.named_dependency(symptom, definition))
            }
            (SymptomKind::Failures, target) => target_entity(target),
            (SymptomKind::Slowness, CallTarget::Connection(_)) => None,
            (SymptomKind::Slowness, target) => {
                target_entity(target).filter(|_| !self.is_caller_delayed(&symptom.site))
            }
            (SymptomKind::ExtraCalls | SymptomKind::Silence, _) => None,
        };
        blamed.unwrap_or_else(|| service_entity(&symptom.site.service))
    }

    /// Returns the suspects, the most harmful first.
    pub(super) fn find_suspects(
        &self,
        mut symptoms: Vec<HarmfulSymptom>,
        mut findings: Vec<Finding>,
    ) -> Vec<Suspect> {
        symptoms.sort_by(|a, b| {
            b.harm.total().total_cmp(&a.harm.total()).then(b.symptom.strength.total_cmp(&a.symptom.strength))
        });
        findings.sort_by(|a, b| b.score.total_cmp(&a.score));

        let mut by_entity: BTreeMap<EntityId, Suspect> = BTreeMap::new();
        for HarmfulSymptom { symptom, harm } in symptoms {
            let suspect = by_entity.entry(self.blamed_entity(&symptom)).or_default();
            suspect.harm.absorb(&harm);
            suspect.symptoms.push(symptom);
        }
        for finding in findings {
            by_entity.entry(finding.entity.clone()).or_default().findings.push(finding);
        }

        let mut suspects: Vec<Suspect> =
            by_entity.into_iter().map(|(entity, suspect)| Suspect { entity, ..suspect }).collect();
        suspects.sort_by(|a, b| b.harm.total().total_cmp(&a.harm.total()));
        suspects
    }

    /// Returns whether a symptom is what a service shows while it waits for a dependency: it is slow, repeats calls,
    /// falls behind, times out or runs out of connections.
    fn is_waiting(&self, symptom: &Symptom) -> bool {
        let class = self.classify(symptom).map(|failure| failure.class);
        symptom.kind != SymptomKind::Failures
            || matches!(class, Some(FailureClass::Pool | FailureClass::Timeout))
    }

    /// Returns how well `cause` explains the symptoms of `effect`, which is a service, if it does at all.
    fn explanation_strength(
        &self,
        effect: &Suspect,
        downstream: &BTreeSet<ServiceId>,
        cause: &Suspect,
    ) -> Option<f64> {
        let symptom = effect.symptoms.first()?;
        let service = effect.service();
        let calls = |site: &&SymptomSite| site.service == service && site.target != CallTarget::Unknown;
        let is_called = self
            .sites
            .keys()
            .filter(calls)
            .any(|site| target_entity(&site.target).as_ref() == Some(&cause.entity));
        let is_downstream =
            is_called || cause.symptoms.iter().any(|own| downstream.contains(&own.site.service));
        let has_role = |roles: &[MetricRole]| {
            cause.findings.iter().any(|finding| finding.role.is_some_and(|role| roles.contains(&role)))
        };

        if is_downstream && effect.harm.total() < MAX_SIDE_EFFECT_HARM * cause.harm.total() {
            return Some(cause.harm.total());
        }

        let is_severe = cause.symptoms.iter().any(|own| self.is_severe(own)) || has_role(&[MetricRole::Up]);
        if is_downstream && is_severe && self.is_waiting(symptom) {
            return Some(cause.harm.total());
        }

        // Metrics do not show all calls of a service. An abnormal entity nearby may be a dependency.
        let is_traced = self.graph.operation(symptom.groups[0]).span_key().is_some();
        if is_traced
            || symptom.site.target != CallTarget::Unknown
            || !is_compatible(&cause.entity.environment, &effect.entity.environment)
        {
            return None;
        }
        let is_own_problem = effect.findings.iter().any(|finding| finding.role.is_some());
        let is_store = matches!(cause.entity.kind, EntityKind::Database | EntityKind::Cache);
        if is_store && has_role(&[MetricRole::Up, MetricRole::Waiting]) {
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

    /// Moves the harm of each service that only suffers from another suspect to that suspect.
    pub(super) fn merge_consequences(&self, mut suspects: Vec<Suspect>) -> Vec<Suspect> {
        let mut index = 0;
        while let Some(effect) = suspects.get(index) {
            let is_service = effect.entity.kind == EntityKind::Service && !effect.symptoms.is_empty();
            let downstream =
                if is_service { self.graph.reachable([effect.service()]) } else { BTreeSet::new() };
            let others = suspects.iter().enumerate().filter(|(other, _)| is_service && *other != index);
            let explanations = others.filter_map(|(other, cause)| {
                Some((other, self.explanation_strength(effect, &downstream, cause)?))
            });

            match explanations.max_by(|a, b| a.1.total_cmp(&b.1)) {
                Some((cause, _)) => {
                    let effect = suspects.remove(index);
                    suspects[cause - usize::from(cause > index)].absorb(effect);
                }
                None => index += 1,
            }
        }

        suspects.sort_by(|a, b| b.harm.total().total_cmp(&a.harm.total()));
        suspects
    }
}

/// Returns the service or the system that a call goes to.
pub(super) fn target_entity(target: &CallTarget) -> Option<EntityId> {
    target.service().map(service_entity).or_else(|| target.peer().map(|peer| peer.id.clone()))
}
