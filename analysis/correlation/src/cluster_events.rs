//! Reads Kubernetes events from log records, and finds the services that they are about.
//!
//! The query filters by metadata that ordinary records do not have, so the data nodes skip blocks without reading
//! their lines.

use std::collections::HashMap;

use tricord_engine::Error;
use tricord_engine::catalog::{CatalogEntry, resolve_labels};
use tricord_model::text::{quote, truncate_chars};
use tricord_model::{Labels, Signal, is_compatible};

use crate::definitions::{EventDefinition, EventSource};
use crate::log_fields::to_field_name;
use crate::period::{NANOS_PER_MS, Period};
use crate::reader::workload_name;
use crate::resource::{ServiceId, any_of};
use crate::session::CorrelationSession;

/// Only the newest events of a period are read.
const MAX_EVENTS: u32 = 5_000;
const MAX_MESSAGE_CHARS: usize = 250;
/// The most objects that the query of a piece of evidence selects.
const MAX_QUERIED_OBJECTS: usize = 20;

/// An event that has a definition.
pub(crate) struct ClusterEvent {
    /// The index of its definition.
    pub(crate) definition: usize,
    pub(crate) time_ms: i64,
    /// The environment of its log stream, if the Collector sets one.
    pub(crate) environment: String,
    /// The kind, name and namespace of the object.
    pub(crate) kind: String,
    pub(crate) name: String,
    pub(crate) namespace: String,
    pub(crate) message: String,
}

impl ClusterEvent {
    pub(crate) fn is_about_node(&self) -> bool {
        self.kind == "Node"
    }

    /// Returns the name of the workload that the object is, or belongs to.
    fn workload(&self) -> String {
        match self.kind.as_str() {
            "Pod" => workload_name(&Labels::empty(), &self.name).to_owned(),
            "ReplicaSet" => self.name.rsplit_once('-').map_or(self.name.as_str(), |pair| pair.0).to_owned(),
            _ => self.name.clone(),
        }
    }
}

/// Returns the events of `period` that match one of `definitions`, newest first.
#[tricord_runtime::boxed_future]
pub(crate) async fn read_events(
    session: &CorrelationSession<'_>,
    source: &EventSource,
    definitions: &[EventDefinition],
    period: Period,
) -> Result<Vec<ClusterEvent>, Error> {
    let query = source.query(&Vec::from_iter(definitions));
    let result = session.read_lines(&query, period, MAX_EVENTS, false).await;
    let Some((found, _memory)) = session.skip_over_limit("Kubernetes events", result)? else {
        return Ok(Vec::new());
    };
    if found.lines.len() >= MAX_EVENTS as usize {
        session.warn(format!("read only the newest {MAX_EVENTS} Kubernetes events of a period"));
    }

    let fields =
        [&source.reason, &source.kind, &source.name, &source.namespace].map(|name| to_field_name(name));
    let events = found.lines.iter().filter_map(|line| {
        let labels = found.labels.get(line.labels_index as usize)?;
        let [reason, kind, name, namespace] =
            fields.each_ref().map(|field| labels.get(field).unwrap_or_default());
        let definition = definitions.iter().position(|one| one.matches(reason, kind, &line.text))?;
        let stream =
            Labels::from_pairs(labels.stream.iter().map(|(name, value)| (name.as_str(), value.as_str())));

        (!name.is_empty()).then(|| ClusterEvent {
            definition,
            time_ms: line.time_ns / NANOS_PER_MS,
            environment: resolve_labels(Signal::Logs, &stream).environment,
            kind: kind.to_owned(),
            name: name.to_owned(),
            namespace: namespace.to_owned(),
            message: truncate_chars(line.text.trim(), MAX_MESSAGE_CHARS).to_owned(),
        })
    });
    Ok(events.collect())
}

/// Returns the LogQL query for `events`, which have the same definition and namespace.
pub(crate) fn events_query(
    source: &EventSource,
    definition: &EventDefinition,
    events: &[&ClusterEvent],
) -> String {
    let mut names: Vec<&str> = events.iter().map(|event| event.name.as_str()).collect();
    names.sort_unstable();
    names.dedup();
    names.truncate(MAX_QUERIED_OBJECTS);

    let query =
        format!("{} | {}=~{}", source.query(&[definition]), to_field_name(&source.name), any_of(names));
    match events.first().filter(|event| !event.namespace.is_empty()) {
        Some(event) => format!("{query} | {}={}", to_field_name(&source.namespace), quote(&event.namespace)),
        None => query,
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum NameKind {
    Pod,
    Workload,
    Service,
}

/// The catalog entries of services, by the names that Kubernetes objects may have.
pub(crate) struct WorkloadIndex<'a>(HashMap<NameKind, HashMap<&'a str, Vec<&'a CatalogEntry>>>);

impl<'a> WorkloadIndex<'a> {
    pub(crate) fn new(entries: &'a [CatalogEntry]) -> Self {
        let mut index = Self(HashMap::new());
        for entry in entries.iter().filter(|entry| !entry.resource.service.is_empty()) {
            let pod = entry.resource.pod.as_str();
            let names = [
                (NameKind::Pod, pod),
                (NameKind::Workload, workload_name(&entry.labels, pod)),
                (NameKind::Service, entry.resource.service.as_str()),
            ];
            for (kind, name) in names.into_iter().filter(|(_, name)| !name.is_empty()) {
                index.0.entry(kind).or_default().entry(name).or_default().push(entry);
            }
        }
        index
    }

    /// Returns an entry with the name in the namespace of the event, preferably of spans. A service that reports no
    /// Kubernetes namespace matches too, if no other service has the name.
    fn find(&self, kind: NameKind, name: &str, event: &ClusterEvent) -> Option<&'a CatalogEntry> {
        let named = self.0.get(&kind)?.get(name)?.iter().copied();
        let candidates = named.filter(|entry| is_compatible(&entry.resource.environment, &event.environment));
        let first = &candidates.clone().next()?.resource;
        let is_unlocated = candidates.clone().all(|entry| {
            entry.resource.pod_namespace.is_empty() && entry.resource.service_key() == first.service_key()
        });

        let located = candidates.filter(|entry| match entry.resource.pod_namespace.as_str() {
            "" => is_unlocated || entry.resource.namespace == event.namespace,
            namespace => namespace == event.namespace,
        });
        located.min_by_key(|entry| entry.signal != Signal::Traces)
    }

    /// Returns an entry of the pod that an event is about.
    pub(crate) fn pod_of(&self, event: &ClusterEvent) -> Option<&'a CatalogEntry> {
        self.find(NameKind::Pod, &event.name, event).filter(|_| event.kind == "Pod")
    }

    /// Returns the service of the event's pod, or else of its workload's other pods, or else with its workload's name.
    pub(crate) fn service_of(&self, event: &ClusterEvent) -> ServiceId {
        let workload = event.workload();
        let entry = self
            .pod_of(event)
            .or_else(|| self.find(NameKind::Workload, &workload, event))
            .or_else(|| self.find(NameKind::Service, &workload, event));

        match entry {
            Some(entry) => ServiceId::from(&entry.resource),
            None => ServiceId {
                environment: event.environment.clone(),
                namespace: event.namespace.clone(),
                name: workload,
            },
        }
    }
}
