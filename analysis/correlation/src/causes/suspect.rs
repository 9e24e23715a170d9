//! Decides which entity each symptom points to.

use std::collections::{BTreeMap, BTreeSet};

use tricord_api::types::entities::{EntityId, EntityKind, MetricRole};
use tricord_model::is_compatible;

use super::finding::Finding;
use super::graph::{CallGraph, HarmKind, Totals};
use super::harm::Harm;
use super::periods::AnalysisPeriods;
use super::symptom::{SiteGroups, Symptom, SymptomKind, SymptomSite};
use crate::definitions::{EntityDefinitions, FailureClass, FailureDefinition};
use crate::reader::{CallTarget, EntityDirectory, Operation, service_entity, split_address};
use crate::resource::ServiceId;

/// Calls are delayed alike if their added times differ by at most this factor.
const SIMILAR_DELAY_FACTOR: f64 = 2.5;
/// A duration is usual up to this multiple of the mean in the baseline.
const MAX_USUAL_DURATION_FACTOR: f64 = 1.5;
/// A severe slowdown multiplies the time by this factor, and adds this many seconds.
const SEVERE_SLOWDOWN_FACTOR: f64 = 5.0;
const SEVERE_ADDED_SECONDS: f64 = 0.1;
/// Failures are severe if they affect this share of their operations.
const SEVERE_FAILURE_SHARE: f64 = 0.2;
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
    /// A service whose harm this suspect has received, although no recorded call connects the two.
    pub(super) assumed_caller: Option<EntityId>,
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

    /// Returns the most harmful symptom, or else the first consequence.
    pub(super) fn main_symptom(&self) -> Option<&Symptom> {
        self.symptoms.first().or(self.consequences.first())
    }

    pub(super) fn has_role(&self, roles: &[MetricRole]) -> bool {
        self.findings.iter().any(|finding| finding.role.is_some_and(|role| roles.contains(&role)))
    }

    pub(super) fn absorb(&mut self, other: Self) {
        self.harm.absorb(&other.harm);
        self.consequences.extend(other.symptoms.into_iter().chain(other.consequences));
    }
}

/// The data from which blame is derived.
#[derive(Clone, Copy)]
pub(super) struct BlameContext<'a> {
    pub(super) graph: &'a CallGraph,
    pub(super) counted: &'a CallGraph,
    pub(super) periods: &'a AnalysisPeriods,
    pub(super) sites: &'a SiteGroups,
    pub(super) definitions: &'a EntityDefinitions,
    pub(super) directory: &'a EntityDirectory,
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
                is_severe_slowdown(seconds, normal)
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

    /// Returns the only system that the failing requests no longer call, among the calls that `is_candidate` accepts.
    fn skipped_dependency(
        &self,
        symptom: &Symptom,
        is_candidate: impl Fn(usize) -> bool,
    ) -> Option<EntityId> {
        let graph = self.graph;
        let node = &graph.nodes[graph.groups[symptom.groups[0]].node];
        let own_failures =
            node.inbound.iter().map(|group| graph.groups[*group].own_excess[HarmKind::Failures as usize]);
        let min_skipped = MIN_SKIPPED_CALL_SHARE * own_failures.sum::<f64>();

        let skipped = node
            .outbound
            .iter()
            .filter(|group| -graph.groups[**group].extra_calls >= min_skipped && is_candidate(**group));
        let targets: BTreeSet<EntityId> =
            skipped.filter_map(|group| target_entity(&graph.operation(*group).target)).collect();
        targets.first().filter(|_| targets.len() == 1).cloned()
    }

    /// Returns whether many of a group's operations have failed since the onset of a symptom.
    fn is_broken(&self, group: usize, symptom: &Symptom) -> bool {
        let normal = self.graph.groups[group].baseline;
        let recent = self.graph.totals(&[group], |step| step >= symptom.deviation.onset);
        recent.mean(recent.failures) - normal.mean(normal.failures) >= SEVERE_FAILURE_SHARE
    }

    /// Returns whether a symptom was observed only in the metrics of a proxy's backend.
    pub(super) fn is_proxied(&self, symptom: &Symptom) -> bool {
        self.graph.operation(symptom.groups[0]).is_proxied(self.definitions)
    }

    /// Returns whether calls time out within their usual duration, although the callee is as fast as before.
    pub(super) fn is_premature_timeout(&self, symptom: &Symptom) -> bool {
        let graph = self.graph;
        let failed = symptom.typical_operation(graph, self.periods);
        let is_usual = |seconds: f64, normal: &Totals| {
            seconds <= MAX_USUAL_DURATION_FACTOR * normal.mean(normal.seconds)
        };
        let mut callees = graph.callee_nodes(symptom.groups[0]).into_iter().map(|node| &graph.nodes[node]);

        self.classify(symptom).is_some_and(|failure| failure.class == FailureClass::Timeout)
            && failed.span_key().is_some_and(|key| key.callee.is_some())
            && is_usual(failed.mean_seconds(), &graph.groups[symptom.groups[0]].baseline)
            && callees.all(|node| is_usual(node.window.mean(node.window.seconds), &node.baseline))
    }

    /// Returns the system whose URL, or host and port, is in the message of a failure.
    fn addressed_dependency(&self, symptom: &Symptom) -> Option<EntityId> {
        let service = &symptom.site.service;
        let calls = self.graph.groups_of(service, |node| &node.outbound);
        let text = symptom.example.text();
        let words = text
            .split(|c: char| !c.is_alphanumeric() && !"-._:/".contains(c))
            .map(|word| word.trim_end_matches([':', '.']));

        words.filter(|word| word.contains(':')).find_map(|word| {
            let (host, port) = split_address(word);
            let is_called = |call: &&Operation| {
                let called = split_address(&call.address);
                !host.is_empty() && called.0 == host && is_compatible(called.1, port)
            };
            let named = self
                .directory
                .find_callee(service, word)
                .filter(|callee| *callee != service && word.contains("://"));
            self.graph
                .parts_of(&calls)
                .find(is_called)
                .and_then(|call| target_entity(&call.target))
                .or(named.map(service_entity))
        })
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
        let named = only_of_kind.cloned().or_else(|| self.addressed_dependency(symptom));
        if named.is_some() || definition.class != FailureClass::Unreachable {
            return named;
        }

        // Many clients record a span only after they have connected.
        dependencies.iter().find(is_named).cloned().or_else(|| self.skipped_dependency(symptom, |_| true))
    }

    fn blamed_entity(&self, symptom: &Symptom) -> EntityId {
        let definition = self.classify(symptom);
        let class = definition.map(|definition| definition.class);
        let blamed = match (symptom.kind, &symptom.site.target) {
            (SymptomKind::Failures, _)
                if class == Some(FailureClass::Pool) || self.is_premature_timeout(symptom) =>
            {
                None
            }
            (SymptomKind::Failures, CallTarget::Unknown) => {
                // An open circuit breaker skips most calls, and the remaining ones fail.
                let behind_breaker =
                    || self.skipped_dependency(symptom, |group| self.is_broken(group, symptom));
                definition
                    .and_then(|definition| self.named_dependency(symptom, definition))
                    .or_else(behind_breaker)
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
}

pub(super) fn is_severe_slowdown(seconds: f64, normal: f64) -> bool {
    seconds >= (normal * SEVERE_SLOWDOWN_FACTOR).max(normal + SEVERE_ADDED_SECONDS)
}

/// Returns the service or the system that a call goes to.
pub(super) fn target_entity(target: &CallTarget) -> Option<EntityId> {
    target.service().map(service_entity).or_else(|| target.peer().map(|peer| peer.id.clone()))
}
