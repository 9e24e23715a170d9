//! Finds the reason to doubt a suspect, and the check that would remove the doubt.

use std::collections::BTreeSet;

use tricord_api::types::entities::{EntityKind, MetricRole};
use tricord_fragment::operation_stats::OperationRole;

use super::suspect::{BlameContext, Suspect, target_entity};
use super::symptom::{Symptom, SymptomKind};
use crate::definitions::FailureClass;
use crate::reader::{CallTarget, service_entity};
use crate::wording::describe_entity;

/// A connected suspect competes if it has this part of the harm.
const MIN_RIVAL_HARM: f64 = 0.5;
const MAX_NAMED_CANDIDATES: usize = 3;

/// Another explanation for the symptoms of a suspect.
pub(super) struct AlternativeCause {
    /// A noun phrase that names the other candidates.
    pub(super) candidates: String,
    /// The check that decides between them and the suspect.
    pub(super) check: String,
}

fn compare_requests(callee: &str) -> String {
    format!("compare a rejected request to {callee} with an earlier successful one")
}

impl BlameContext<'_> {
    fn is_upstream(&self, caller: &Suspect, callee: &Suspect) -> bool {
        let service = caller.service();
        caller.entity.kind == EntityKind::Service
            && self.depends_on(&service, &self.graph.reachable([service.clone()]), callee)
    }

    /// Returns another suspect that may explain the same harm. Suspects without calls between them are separate faults.
    fn find_rival(&self, suspect: &Suspect, suspects: &[Suspect]) -> Option<AlternativeCause> {
        let rival = suspects.iter().filter(|other| other.entity != suspect.entity).find(|other| {
            let is_close = other.harm.total() >= MIN_RIVAL_HARM * suspect.harm.total();
            let is_severe = other.symptoms.iter().any(|symptom| self.is_severe(symptom));
            !suspect.harm.is_reported()
                || ((is_close || is_severe) && self.is_upstream(suspect, other))
                || (is_close && self.is_upstream(other, suspect))
        })?;

        let check = format!("{}; if that shows nothing, {}", self.next_step(suspect), self.next_step(rival));
        Some(AlternativeCause { candidates: describe_entity(&rival.entity), check })
    }

    /// Returns the neighbors of a service whose own work is abnormal, if nothing shows that the fault is inside it.
    fn find_neighbors(&self, symptom: &Symptom) -> Option<AlternativeCause> {
        let service = &symptom.site.service;
        let operation = symptom.typical_operation(self.graph, self.periods);
        let is_entry = self.graph.nodes[self.graph.groups[symptom.groups[0]].node].is_entry;
        let is_bare_failure = symptom.is_unexplained_failure() && symptom.example.message.is_empty();

        if symptom.kind == SymptomKind::Silence && is_entry && operation.role == OperationRole::Serve {
            let candidates = "its clients, or the network in front of it".to_owned();
            return Some(AlternativeCause {
                candidates,
                check: format!("send a request to {service} from outside, and one directly"),
            });
        }
        if is_bare_failure && operation.rejection.is_some() {
            let callers = self
                .sites
                .keys()
                .filter(|site| site.target.service() == Some(service))
                .map(|site| service_entity(&site.service));
            let callees = self
                .sites
                .keys()
                .filter(|site| site.service == *service)
                .filter_map(|site| target_entity(&site.target));
            let names: BTreeSet<String> = callers
                .chain(callees)
                .map(|entity| describe_entity(&entity))
                .take(MAX_NAMED_CANDIDATES)
                .collect();

            let candidates = Vec::from_iter(names.into_iter().chain(["the clients".to_owned()])).join(" or ");
            let check = compare_requests(&service.name);
            return Some(AlternativeCause { candidates, check });
        }

        (operation.span_key().is_none() && (is_bare_failure || symptom.kind == SymptomKind::Slowness)).then(|| AlternativeCause {
            candidates: "a dependency whose calls are not measured".to_owned(),
            check: format!("find out from the logs or a trace of {service} whether it waits for a database or another service"),
        })
    }

    /// Returns what else may explain the symptoms of one of `suspects`. `has_change` is whether a change explains it.
    pub(super) fn find_alternative(
        &self,
        suspect: &Suspect,
        suspects: &[Suspect],
        has_change: bool,
    ) -> Option<AlternativeCause> {
        if has_change || suspect.has_role(&[MetricRole::Up, MetricRole::Restarts]) {
            return None;
        }

        let name = &suspect.entity.name;
        if let Some(caller) = &suspect.assumed_caller {
            let check =
                format!("check that {} depends on {name}, and then {}", caller.name, self.next_step(suspect));
            return Some(AlternativeCause {
                candidates: format!("{} itself", describe_entity(caller)),
                check,
            });
        }

        if suspect.findings.first().is_some_and(|finding| finding.may_be_sampling) {
            let candidates = "that component itself, if a sampler prefers slow or failed traces".to_owned();
            let check = format!("confirm the surge in unsampled data, and then {}", self.next_step(suspect));
            return Some(AlternativeCause { candidates, check });
        }

        self.find_rival(suspect, suspects).or_else(|| {
            let symptom = suspect.symptoms.first()?;
            let is_unreachable =
                self.classify(symptom).is_some_and(|failure| failure.class == FailureClass::Unreachable);
            if symptom.site.target.is_unresolved() && !is_unreachable {
                let check = format!("find out which service runs at {name}, and investigate it");
                return Some(AlternativeCause { candidates: format!("any service behind {name}"), check });
            }

            let backend = suspect.service();
            if self.is_proxied(symptom)
                && symptom.kind == SymptomKind::Failures
                && suspect.findings.is_empty()
                && let Some(call) = [&symptom.site]
                    .into_iter()
                    .chain(self.sites.keys())
                    .find(|site| site.target.service() == Some(&backend))
            {
                let proxy = &call.service;
                let check = format!("send a request to {name} through {proxy}, and one directly");
                return Some(AlternativeCause {
                    candidates: format!("the routes, limits or timeouts of {proxy}"),
                    check,
                });
            }

            let is_rejected = symptom.typical_operation(self.graph, self.periods).rejection.is_some();
            if is_rejected && symptom.site.target != CallTarget::Unknown && self.classify(symptom).is_none() {
                let candidates = format!("wrong requests from {}", symptom.site.service);
                return Some(AlternativeCause { candidates, check: compare_requests(name) });
            }

            let is_own_work = symptom.site.target == CallTarget::Unknown
                && suspect.entity == service_entity(&symptom.site.service);
            self.find_neighbors(symptom)
                .filter(|_| is_own_work && suspect.findings.iter().all(|finding| finding.score < 1.0))
        })
    }
}
