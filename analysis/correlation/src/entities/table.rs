//! Collects entities and their relations from catalog entries, operations, metrics and exceptions.

use std::collections::{BTreeMap, BTreeSet};

use tricord_api::types::entities::{
    Entity, EntityExamples, EntityId, EntityKind, EntityMetric, EntityRelation, RelationKind, TimeSpent,
};
use tricord_engine::catalog::CatalogEntry;
use tricord_fragment::operation_stats::OperationRole;
use tricord_model::{Signal, TraceId};

use super::exceptions::{ExceptionGroup, span_both};
use crate::QueryLanguage;
use crate::definitions::HarmfulDirection;
use crate::period::Period;
use crate::reader::{
    CallTarget, MetricSeries, Operation, OperationSource, PeerSystem, host_entity, service_entity,
    workload_name,
};
use crate::resource::{ResourceId, ServiceId};
use crate::services::{ActivePeriods, RequestTotals};

/// An entity, and the requests or calls that it received.
#[derive(Default)]
struct EntityRow {
    entity: Entity,
    requests: Option<RequestTotals>,
    /// The services that reported those requests or calls.
    observers: BTreeSet<ServiceId>,
    /// The total time and the number of calls by target. The own code has no target.
    time_spent: BTreeMap<Option<EntityId>, CallTotals>,
}

#[derive(Default)]
struct CallTotals {
    seconds: f64,
    calls: f64,
}

/// Returns the search for the spans of an operation.
pub(super) fn span_examples(operation: &Operation, condition: &str) -> Option<EntityExamples> {
    let OperationSource::Spans { example, .. } = &operation.source else { return None };
    Some(EntityExamples {
        language: QueryLanguage::Traceql,
        query: format!("{{ {}{condition} }}", operation.named_span_condition()?),
        trace_id: example.map(|span| TraceId(span.trace_id).to_string()).unwrap_or_default(),
    })
}

impl EntityRow {
    fn relate(&mut self, relation: RelationKind, target: &EntityId) {
        self.entity.relations.insert(EntityRelation { relation, target: target.clone() });
    }

    fn count(&mut self, operation: &Operation) {
        self.observers.insert(operation.service().clone());
        self.requests.get_or_insert_default().add_operation(operation);
    }

    /// Adds the own time of requests, or the time of their calls to `target`.
    fn add_time(&mut self, operation: &Operation, target: Option<&EntityId>) {
        if target.is_none() && operation.span_key().is_none() {
            return;
        }

        let totals = self.time_spent.entry(target.cloned()).or_default();
        for cell in &operation.cells {
            totals.seconds += if target.is_some() { cell.seconds } else { cell.self_seconds };
            totals.calls += if target.is_some() { cell.count } else { 0.0 };
        }
    }

    fn add_examples(&mut self, operation: &Operation) {
        if self.entity.examples.is_none() {
            self.entity.examples = span_examples(operation, "");
        }
    }

    fn time_per_request(&self) -> Vec<TimeSpent> {
        let Some(requests) =
            self.requests.as_ref().map(|totals| totals.failures.total).filter(|total| *total > 0.0)
        else {
            return Vec::new();
        };

        let parts = self.time_spent.iter().map(|(target, totals)| TimeSpent {
            target: target.clone(),
            seconds: totals.seconds / requests,
            calls: totals.calls / requests,
        });
        let mut parts: Vec<TimeSpent> = parts.collect();
        parts.sort_by(|a, b| b.seconds.total_cmp(&a.seconds));
        parts
    }
}

/// Returns the ID of an entity that is part of a service.
fn part_of(service: &ServiceId, kind: EntityKind, name: &str) -> EntityId {
    EntityId { kind, parent: service.name.clone(), name: name.to_owned(), ..service_entity(service) }
}

pub(super) struct EntityTable {
    rows: BTreeMap<EntityId, EntityRow>,
    /// The name of the service whose entities get examples, or an empty string.
    detailed_service: String,
}

impl EntityTable {
    pub(super) fn new(detailed_service: String) -> Self {
        Self { rows: BTreeMap::new(), detailed_service }
    }

    fn row(&mut self, id: &EntityId, signal: Signal) -> &mut EntityRow {
        let row = self.rows.entry(id.clone()).or_default();
        row.entity.signals.insert(signal);
        row
    }

    /// Adds an entity that is part of a service.
    fn part_row(
        &mut self,
        service: &ServiceId,
        kind: EntityKind,
        name: &str,
        signal: Signal,
    ) -> &mut EntityRow {
        let parent = service_entity(service);
        self.row(&parent, signal);
        let row = self.row(&part_of(service, kind, name), signal);
        row.relate(RelationKind::PartOf, &parent);
        row
    }

    /// Adds a process and its host, and returns the row of its instance or else of its service.
    fn process_row(&mut self, process: &ResourceId, signal: Signal) -> &mut EntityRow {
        let host = host_entity(&process.service.environment, &process.node);
        if !host.name.is_empty() {
            self.row(&host, signal);
        }

        let row = match process.instance.as_str() {
            "" => self.row(&service_entity(&process.service), signal),
            instance => self.part_row(&process.service, EntityKind::Instance, instance, signal),
        };
        if !host.name.is_empty() {
            row.relate(RelationKind::RunsOn, &host);
        }
        row
    }

    fn peer_row(&mut self, peer: &PeerSystem, signal: Signal) -> &mut EntityRow {
        let row = self.row(&peer.id, signal);
        if row.entity.system.is_empty() {
            row.entity.system = peer.system.to_string();
        }
        row
    }

    pub(super) fn add_catalog(&mut self, entries: &[CatalogEntry]) {
        for entry in
            entries.iter().filter(|entry| !entry.is_span_metrics() && !entry.resource.service.is_empty())
        {
            let resource = &entry.resource;
            let workload = EntityId {
                kind: EntityKind::Workload,
                environment: resource.environment.clone(),
                namespace: resource.pod_namespace.clone(),
                name: workload_name(&entry.labels, &resource.pod).to_owned(),
                parent: String::new(),
            };

            let row = self.process_row(&resource.clone().into(), entry.signal);
            if !workload.name.is_empty() {
                row.relate(RelationKind::PartOf, &workload);
                self.row(&workload, entry.signal);
            }
        }
    }

    pub(super) fn add_operation(&mut self, operation: &Operation) {
        let signal = operation.signal();
        let service = operation.service();
        let caller = service_entity(service);
        if !operation.role.is_inbound() {
            return self.add_call(operation, &caller);
        }

        let row = self.row(&caller, signal);
        row.count(operation);
        row.add_time(operation, None);
        if !operation.process.instance.is_empty() {
            self.process_row(&operation.process, signal).count(operation);
        }
        let endpoint = if operation.endpoint.is_empty() { &operation.name } else { &operation.endpoint };
        if !endpoint.is_empty() {
            let is_detailed = service.name == self.detailed_service;
            let row = self.part_row(service, EntityKind::Endpoint, endpoint, signal);
            row.count(operation);
            row.add_time(operation, None);
            if is_detailed {
                row.add_examples(operation);
            }
        }
        if let Some(queue) = operation.target.peer() {
            self.peer_row(queue, signal).relate(RelationKind::Calls, &caller);
        }
    }

    fn add_call(&mut self, operation: &Operation, caller: &EntityId) {
        let signal = operation.signal();
        let mut targets = Vec::new();
        match &operation.target {
            CallTarget::Unknown => return,
            CallTarget::Service(callee, endpoint) => {
                targets.push(service_entity(callee));
                targets
                    .extend((!endpoint.is_empty()).then(|| part_of(callee, EntityKind::Endpoint, endpoint)));
                self.rows.entry(service_entity(callee)).or_default();
            }
            CallTarget::Connection(peer) => {
                let row = self.peer_row(peer, signal);
                if operation.requested_peer().is_some() {
                    row.count(operation);
                }
                targets.push(peer.id.clone());
            }
            CallTarget::Peer(peer) => {
                let row = self.peer_row(peer, signal);
                if peer.id.kind != EntityKind::Queue || operation.role == OperationRole::Produce {
                    row.count(operation);
                }
                if let Some(consumer) = &operation.consumer {
                    row.relate(RelationKind::Calls, &service_entity(consumer));
                }
                targets.push(peer.id.clone());

                if let Some(text) = operation.statement() {
                    let parent = peer.id.name.clone();
                    let statement = EntityId {
                        kind: EntityKind::Statement,
                        parent,
                        name: text.to_owned(),
                        ..peer.id.clone()
                    };
                    let is_detailed =
                        self.detailed_service.is_empty() || caller.name == self.detailed_service;
                    let row = self.row(&statement, signal);
                    row.count(operation);
                    if is_detailed {
                        row.add_examples(operation);
                    }
                    row.relate(RelationKind::PartOf, &peer.id);
                    targets.push(statement);
                }
            }
        }

        let row = self.row(caller, signal);
        row.relate(RelationKind::Calls, &targets[0]);
        row.add_time(operation, Some(&targets[0]));
        if !operation.endpoint.is_empty() {
            let row = self.part_row(operation.service(), EntityKind::Endpoint, &operation.endpoint, signal);
            row.relate(RelationKind::Calls, &targets[targets.len() - 1]);
            row.add_time(operation, Some(&targets[0]));
        }
    }

    /// Adds the last value of a series, if it is the worst of its metric.
    pub(super) fn add_metric(&mut self, series: &MetricSeries) {
        let definition = &series.definition;
        let is_of_process = series.entity.kind == EntityKind::Service;
        let row = self.row(&series.entity, Signal::Metrics);
        if row.entity.system.is_empty() {
            row.entity.system.clone_from(&definition.system);
        }

        let Some(&value) = series.values.last().filter(|value| !value.is_nan()) else { return };
        let unit = definition.unit.name().to_owned();
        let metric = EntityMetric {
            title: definition.title.clone(),
            role: definition.role,
            unit,
            value,
            query: series.query(),
        };
        let add = |row: &mut EntityRow| match row
            .entity
            .metrics
            .iter_mut()
            .find(|known| known.title == metric.title)
        {
            Some(known) if (value > known.value) == (definition.harmful == HarmfulDirection::Rise) => {
                *known = metric.clone()
            }
            Some(_) => {}
            None => row.entity.metrics.push(metric.clone()),
        };

        add(row);
        if is_of_process {
            add(self.process_row(&series.process, Signal::Metrics));
        }
    }

    pub(super) fn add_exception(&mut self, group: ExceptionGroup) {
        let is_detailed = group.service.name == self.detailed_service;
        let row = self.part_row(&group.service, EntityKind::Exception, &group.name, group.signal);
        row.requests.get_or_insert_default().failures.add(group.count, true);
        row.observers.insert(group.service);
        if row.entity.message.is_empty() {
            row.entity.message = group.message;
            row.entity.examples = group.examples.filter(|_| is_detailed);
        }

        row.entity.versions.extend(group.versions);
        row.entity.occurred = row.entity.occurred.into_iter().chain(group.occurred).reduce(span_both);
    }

    pub(super) fn finish(self, window: Period, periods: &ActivePeriods) -> Vec<Entity> {
        let entities = self.rows.into_iter().map(|(id, row)| {
            let active =
                row.observers.iter().map(|service| periods.get(service)).min_by_key(|period| period.start_ms);
            let traffic = row.requests.as_ref().map(|totals| totals.to_traffic(active.unwrap_or(window)));
            Entity { id, traffic, time_spent: row.time_per_request(), ..row.entity }
        });
        entities.collect()
    }
}
