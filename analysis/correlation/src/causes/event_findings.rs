//! Turns Kubernetes events, such as crash loops and evictions, into findings about services and nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tricord_api::types::causes::{CauseEvidence, EvidenceKind};
use tricord_api::types::entities::{EntityId, EntityKind};
use tricord_engine::Error;
use tricord_model::{Signal, agreed_value, is_compatible};

use super::finding::Finding;
use super::periods::AnalysisPeriods;
use super::request_analysis::is_selected;
use crate::QueryLanguage;
use crate::cluster_events::{ClusterEvent, WorkloadIndex, events_query, read_events};
use crate::period::{MINUTE_MS, Period};
use crate::reader::{SystemReader, host_entity, service_entity};
use crate::resource::{ResourceId, ServiceId};
use crate::wording::{count_of, describe_entity};

/// Events are read this long before the window, because the kubelet repeats an event only every 5 minutes.
const LOOKBACK_MS: i64 = 10 * MINUTE_MS;
/// Events are usual unless they are more than this many times as frequent as in the baseline.
const NORMAL_FACTOR: f64 = 2.0;
/// The highest score of events that are usual, that precede the window, or that are about the node of a service.
const MAX_SUPPORTING_SCORE: f64 = 0.9;

/// Events by their entity and the index of their definition, newest first.
type EventGroups<'e> = BTreeMap<(EntityId, usize), Vec<&'e ClusterEvent>>;

/// Assigns events to the entities of one analysis.
struct EventAnalysis<'a> {
    reader: &'a SystemReader<'a>,
    periods: &'a AnalysisPeriods,
    /// The window and the time before it.
    recent: Period,
    index: WorkloadIndex<'a>,
    /// The services in scope that recently ran on each node.
    node_services: BTreeMap<&'a str, BTreeSet<ServiceId>>,
}

/// Returns the findings about the services in `scope` and their nodes, and about other workloads that `filter` selects.
pub(super) async fn detect(
    reader: &SystemReader<'_>,
    filter: &ServiceId,
    scope: &BTreeSet<ServiceId>,
    periods: &AnalysisPeriods,
) -> Result<Vec<Finding>, Error> {
    if !reader.has_signal(Signal::Logs) {
        return Ok(Vec::new());
    }

    let definitions = reader.definitions;
    let read = |period| read_events(reader.session, &definitions.event_source, &definitions.events, period);
    let recent = periods.window.widen(LOOKBACK_MS, 0);
    let events = read(recent).await?;
    if events.is_empty() {
        return Ok(Vec::new());
    }
    let baseline_events = read(periods.baseline).await?;

    let analysis = EventAnalysis::new(reader, scope, periods, recent);
    let baseline = analysis.group(&baseline_events);
    let mut findings = Vec::new();
    for (key, group) in analysis.group(&events) {
        let usual_count = baseline.get(&key).map_or(0, Vec::len);
        let Some(finding) = analysis.to_finding(key.0, &group, usual_count) else { continue };

        let is_in_scope = if finding.entity.kind == EntityKind::Host {
            (filter.name.is_empty() && is_compatible(&filter.environment, &finding.entity.environment))
                || scope.contains(&finding.service)
        } else {
            scope.contains(&finding.service) || is_selected(filter, &finding.service)
        };
        findings.extend(is_in_scope.then_some(finding));
    }
    Ok(findings)
}

impl<'a> EventAnalysis<'a> {
    fn new(
        reader: &'a SystemReader<'a>,
        scope: &BTreeSet<ServiceId>,
        periods: &'a AnalysisPeriods,
        recent: Period,
    ) -> Self {
        let entries = reader.directory.entries();
        let mut node_services: BTreeMap<&str, BTreeSet<ServiceId>> = BTreeMap::new();
        for entry in entries.iter().filter(|entry| entry.last_seen_ms >= recent.start_ms) {
            let service = ServiceId::from(&entry.resource);
            if scope.contains(&service) {
                node_services.entry(entry.resource.node.as_str()).or_default().insert(service);
            }
        }
        Self { reader, periods, recent, index: WorkloadIndex::new(entries), node_services }
    }

    /// Returns the services on the node that an event is about.
    fn services_on_node(&self, event: &ClusterEvent) -> Vec<&ServiceId> {
        let services = self.node_services.get(event.name.as_str()).into_iter().flatten();
        services.filter(|service| is_compatible(&service.environment, &event.environment)).collect()
    }

    /// Assigns each event to its service, or to its node and to the services on that node.
    fn group<'e>(&self, events: &'e [ClusterEvent]) -> EventGroups<'e> {
        let mut groups = EventGroups::new();
        for event in events {
            let entities = if event.is_about_node() {
                let services = self.services_on_node(event);
                let environment = agreed_value(services.iter().map(|service| service.environment.as_str()));
                let host = host_entity(environment.unwrap_or(&event.environment), &event.name);
                services.iter().map(|service| service_entity(service)).chain([host]).collect()
            } else {
                vec![service_entity(&self.index.service_of(event))]
            };

            for entity in entities {
                groups.entry((entity, event.definition)).or_default().push(event);
            }
        }
        groups
    }

    /// Returns the finding of one group, which had `usual_count` events in the baseline.
    fn to_finding(&self, entity: EntityId, events: &[&ClusterEvent], usual_count: usize) -> Option<Finding> {
        let newest = *events.first()?;
        let definition = self.reader.definitions.events.get(newest.definition)?;
        let AnalysisPeriods { window, baseline, .. } = self.periods;

        let count = events.iter().filter(|event| event.time_ms >= window.start_ms).count();
        let expected = usual_count as f64 * window.duration_ms() as f64 / baseline.duration_ms() as f64;
        let is_host = entity.kind == EntityKind::Host;
        let is_own = is_host || !newest.is_about_node();
        let is_significant = is_own && definition.score >= 1.0 && count as f64 > NORMAL_FACTOR * expected;

        let service = if is_host {
            self.services_on_node(newest).into_iter().next().cloned().unwrap_or_default()
        } else {
            let EntityId { environment, namespace, name, .. } = entity.clone();
            ServiceId { environment, namespace, name }
        };
        let evidence = CauseEvidence {
            kind: EvidenceKind::NewLog,
            description: describe(&entity, &definition.title, newest, events),
            language: QueryLanguage::Logql,
            query: events_query(&self.reader.definitions.event_source, definition, events),
            period: self.recent,
            count: None,
        };
        let next_step =
            definition.next_step.replace("$name", if is_own { &entity.name } else { &newest.name });

        let score = definition.score.min(MAX_SUPPORTING_SCORE);
        let supporting = Finding { entity, ..Finding::new(service, score, evidence, next_step) };
        if !is_significant {
            return Some(supporting);
        }

        let pods = events.iter().filter_map(|event| self.index.pod_of(event));
        Some(Finding {
            score: definition.score,
            role: definition.role,
            onset_ms: events.last().map(|oldest| oldest.time_ms),
            processes: pods.map(|entry| Arc::new(ResourceId::from(entry.resource.clone()))).collect(),
            ..supporting
        })
    }
}

fn describe(entity: &EntityId, title: &str, newest: &ClusterEvent, events: &[&ClusterEvent]) -> String {
    let kind = newest.kind.to_lowercase();
    let names: BTreeSet<&str> = events.iter().map(|event| event.name.as_str()).collect();
    let objects = match names.len().saturating_sub(1) {
        0 => format!("{kind} {}", newest.name),
        others => format!("{kind} {} and {}", newest.name, count_of(others, "other")),
    };

    let subject = match entity.kind {
        EntityKind::Host => objects,
        _ if newest.is_about_node() => format!("{objects}, where {} runs", describe_entity(entity)),
        _ => format!("{objects} of {}", describe_entity(entity)),
    };
    format!("Kubernetes reports {title} for {subject}: \"{}\"", newest.message)
}
