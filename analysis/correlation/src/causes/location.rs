//! Narrows a suspect to an instance, a version or a host.

use std::collections::{BTreeMap, BTreeSet};

use tricord_api::types::entities::{EntityId, EntityKind};

use super::suspect::{BlameContext, Suspect};
use super::symptom::Symptom;
use crate::reader::{Operation, split_address};
use crate::resource::ResourceId;
use crate::significance::Proportion;

/// The share of the abnormal requests that must have a value for it to be named.
const DOMINANT_SHARE: f64 = 0.8;
/// The other values are healthy if they have this many requests, and at most this part of the abnormal share.
const MIN_SIBLING_SAMPLES: f64 = 5.0;
const MAX_SIBLING_RELATIVE_SHARE: f64 = 0.25;

/// The value of a property that most abnormal requests have.
#[derive(Clone, Debug)]
pub(super) struct DominantValue {
    pub(super) value: String,
    /// Whether requests with other values succeeded at the same time.
    pub(super) has_healthy_siblings: bool,
}

/// Where the abnormal requests of a suspect ran.
#[derive(Clone, Debug, Default)]
pub(super) struct FaultLocation {
    pub(super) instance: Option<DominantValue>,
    pub(super) node: Option<DominantValue>,
    pub(super) version: Option<DominantValue>,
}

fn find_dominant(counts: &BTreeMap<&str, Proportion>, normal_share: f64) -> Option<DominantValue> {
    let excess = |counts: &Proportion| (counts.hits - normal_share * counts.total).max(0.0);
    let total: f64 = counts.values().map(excess).sum();
    let (value, own) = counts
        .iter()
        .find(|(value, own)| !value.is_empty() && total > 0.0 && excess(own) >= DOMINANT_SHARE * total)?;

    let siblings: Proportion =
        counts.iter().filter(|(other, _)| *other != value).map(|(_, counts)| *counts).sum();
    let has_healthy_siblings = siblings.total >= MIN_SIBLING_SAMPLES
        && excess(&siblings) / siblings.total <= MAX_SIBLING_RELATIVE_SHARE * excess(own) / own.total;
    Some(DominantValue { value: (*value).to_owned(), has_healthy_siblings })
}

impl BlameContext<'_> {
    fn dominant_value(&self, symptom: &Symptom, property: fn(&Operation) -> &str) -> Option<DominantValue> {
        // The first step also has the requests from before the onset.
        let mut steps = symptom.deviation.affected_steps(self.periods);
        steps.start += usize::from(steps.len() > 2);

        let mut counts: BTreeMap<&str, Proportion> = BTreeMap::new();
        for group in &symptom.groups {
            for operation in self.graph.groups[*group].parts.iter().map(|part| &self.graph.operations[*part])
            {
                let count = counts.entry(property(operation)).or_default();
                for cell in operation.cells.iter().filter(|cell| steps.contains(&cell.step.into())) {
                    count.add(cell.samples.into(), symptom.test.is_hit(*group, operation, cell));
                }
            }
        }
        find_dominant(&counts, symptom.deviation.normal_share)
    }

    /// Returns the processes of the observing service that have a symptom.
    pub(super) fn locate_observer(&self, symptom: &Symptom) -> FaultLocation {
        FaultLocation {
            instance: self.dominant_value(symptom, |operation| &operation.process.instance),
            node: self.dominant_value(symptom, |operation| &operation.process.node),
            version: self.dominant_value(symptom, |operation| &operation.process.version),
        }
    }

    /// Returns whether an instance has all findings of a service, while other instances serve requests too.
    fn is_only_abnormal_instance(&self, suspect: &Suspect, instance: &str) -> bool {
        let service = suspect.service();
        let late_step = self.periods.window_steps.start.midpoint(self.periods.window_steps.end);
        let is_active = |operation: &&Operation| {
            *operation.service() == service
                && operation.cells.iter().any(|cell| usize::from(cell.step) >= late_step)
        };
        let active = self.graph.operations.iter().filter(is_active);
        let instances: BTreeSet<&str> = active.map(|operation| operation.process.instance.as_str()).collect();

        let mut abnormal = suspect.findings.iter().flat_map(|finding| &finding.processes);
        instances.len() > 1
            && instances.contains(instance)
            && abnormal.all(|process| process.instance == instance)
    }

    pub(super) fn locate(&self, suspect: &Suspect) -> FaultLocation {
        let service = suspect.service();
        if suspect.entity.kind != EntityKind::Service {
            return FaultLocation::default();
        }

        match suspect.symptoms.first() {
            Some(symptom) if symptom.site.service == service => self.locate_observer(symptom),
            Some(symptom) => {
                // The callers of a service that does not respond know only its addresses.
                let address = self.dominant_value(symptom, |operation| split_address(&operation.address).0);
                FaultLocation {
                    instance: address.filter(|address| address.has_healthy_siblings),
                    ..FaultLocation::default()
                }
            }
            None => {
                let dominant = |property: fn(&ResourceId) -> &str| {
                    let mut counts: BTreeMap<&str, Proportion> = BTreeMap::new();
                    for process in &suspect.findings.first()?.processes {
                        counts.entry(property(process)).or_default().add(1.0, true);
                    }
                    find_dominant(&counts, 0.0)
                };
                let instance = dominant(|process| &process.instance).map(|instance| DominantValue {
                    has_healthy_siblings: self.is_only_abnormal_instance(suspect, &instance.value),
                    ..instance
                });
                FaultLocation {
                    instance,
                    node: dominant(|process| &process.node),
                    version: dominant(|process| &process.version),
                }
            }
        }
    }

    /// Replaces services that are abnormal only on the same host with that host. A service counts only if it is
    /// healthy on another host, because otherwise each of its problems would point to its host.
    pub(super) fn merge_by_host(&self, suspects: Vec<Suspect>) -> Vec<Suspect> {
        let mut by_host: BTreeMap<Option<EntityId>, Vec<Suspect>> = BTreeMap::new();
        for suspect in suspects {
            let node = self.locate(&suspect).node.filter(|node| node.has_healthy_siblings);
            let environment = suspect.entity.environment.clone();
            let host = node.map(|node| EntityId {
                kind: EntityKind::Host,
                environment,
                name: node.value,
                ..EntityId::default()
            });
            by_host.entry(host).or_default().push(suspect);
        }

        let mut merged = by_host.remove(&None).unwrap_or_default();
        for (host, services) in by_host {
            let Some(host) = host.filter(|_| services.len() > 1) else {
                merged.extend(services);
                continue;
            };

            let known = merged.iter().position(|suspect| suspect.entity == host);
            let mut suspect = known
                .map_or_else(|| Suspect { entity: host, ..Suspect::default() }, |index| merged.remove(index));
            for service in services {
                suspect.harm.absorb(&service.harm);
                suspect.symptoms.extend(service.symptoms.into_iter().take(1));
            }
            merged.push(suspect);
        }

        merged.sort_by(|a, b| b.harm.total().total_cmp(&a.harm.total()));
        merged
    }
}
