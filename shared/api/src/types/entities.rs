//! The entities of a system, their relations and their current figures.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tricord_model::Signal;
use tricord_model::period::Period;

use super::catalog::ServiceTraffic;
use super::correlation::{QueryLanguage, ServiceParams, compare_optional};
use crate::parameters::parameters;
use crate::time::{DurationParam, TimeParam};

parameters! {
    /// The parameters of the entity list.
    pub struct EntitiesParams {
        /// Restricts the result to matching services, their parts, and the entities that they call or run on.
        pub service: ServiceParams,
        /// Restricts the result to one kind of entity.
        pub kind: String,
        /// The start of the time range. Cannot be combined with `window`.
        pub start: Option<TimeParam>,
        /// The end of the time range. The default is now.
        pub end: Option<TimeParam>,
        /// An alias of `end`.
        pub time: Option<TimeParam>,
        /// The length of the time range. The default is 1h.
        pub window: Option<DurationParam>,
        /// The maximum number of results. The default is 10,000.
        pub limit: Option<u64>,
    }
}

/// The kind of an entity.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum EntityKind {
    #[default]
    Service,
    /// A route, RPC method, message handler or job of a service.
    Endpoint,
    /// A process or pod of a service.
    Instance,
    /// A Kubernetes Deployment, StatefulSet or DaemonSet.
    Workload,
    Host,
    Database,
    /// A statement without its literals, or a command of a cache.
    Statement,
    Cache,
    Queue,
    /// An API that is called but sends no telemetry.
    External,
    /// The exceptions of a service that have the same type and the same top application frame.
    Exception,
    /// An SLO. Only findings have this kind.
    Slo,
    /// The path of all data, or of one signal, from the senders to Tricord. Only findings have this kind.
    Pipeline,
}

/// Identifies an entity.
#[derive(Clone, Debug, Default, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[allow(clippy::derived_hash_with_manual_eq, reason = "equality compares all fields")]
pub struct EntityId {
    pub kind: EntityKind,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub environment: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    /// The name of the service of an endpoint, instance or exception, or of the database or cache of a statement.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub parent: String,
    pub name: String,
}

impl Ord for EntityId {
    fn cmp(&self, other: &Self) -> Ordering {
        self.kind
            .cmp(&other.kind)
            .then_with(|| compare_optional(&self.environment, &other.environment))
            .then_with(|| compare_optional(&self.namespace, &other.namespace))
            .then_with(|| compare_optional(&self.parent, &other.parent))
            .then_with(|| self.name.cmp(&other.name))
    }
}

impl PartialOrd for EntityId {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for EntityId {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name && self.cmp(other).is_eq()
    }
}

/// The way in which one entity relates to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum RelationKind {
    /// Sends requests or messages to the target. A queue calls its consumers.
    Calls,
    PartOf,
    RunsOn,
}

/// A relation from an entity to a target.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct EntityRelation {
    pub relation: RelationKind,
    pub target: EntityId,
}

/// What a metric shows about its entity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum MetricRole {
    /// Whether the entity is available.
    Up,
    /// Restarts and kills.
    Restarts,
    /// Failed operations.
    Errors,
    /// Work that is blocked, such as lock waits and CPU throttling.
    Waiting,
    /// Work that has not been processed yet.
    Backlog,
    /// The use of a resource.
    Usage,
    /// The time that operations take.
    Duration,
    /// The rate of operations.
    Requests,
    /// The time until something expires.
    Expiry,
}

/// The latest value of a metric of an entity. If it has several series, this is the worst value.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct EntityMetric {
    pub title: String,
    pub role: MetricRole,
    /// `ratio`, `bytes`, `seconds`, `cores` or `per_second`. Absent for a plain number.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub unit: String,
    pub value: f64,
    /// The PromQL query of the series that has the value.
    pub query: String,
}

/// A part of the observed system.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Entity {
    #[serde(flatten)]
    pub id: EntityId,
    /// The product of a database, cache or queue, such as `postgresql`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub system: String,
    /// An example message of an exception.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// The signals in which the entity was found.
    pub signals: BTreeSet<Signal>,
    /// The requests or calls that the entity received. For an exception, the number of its occurrences.
    #[serde(flatten)]
    pub traffic: Option<ServiceTraffic>,
    pub metrics: Vec<EntityMetric>,
    pub relations: BTreeSet<EntityRelation>,
    /// The parts of the mean request of a service or an endpoint, the largest first. Parallel calls overlap, so the
    /// parts can add up to more than the request.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub time_spent: Vec<TimeSpent>,
    /// The steps of the window in which an exception occurred first and last. A step is a 30th of the window, and
    /// at least a minute.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub occurred: Option<Period>,
    /// The versions of the service in which an exception occurred.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub versions: BTreeSet<String>,
    /// The traces or log lines of an endpoint, statement or exception. Except for statements, it needs a `service`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub examples: Option<EntityExamples>,
}

/// The time that the mean request spends in its own code, or in calls to one target.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct TimeSpent {
    /// Absent for the service's own code.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub target: Option<EntityId>,
    pub seconds: f64,
    /// The number of calls per request. It is 0 for the service's own code.
    pub calls: f64,
}

/// A search for examples of an entity.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct EntityExamples {
    /// `traceql` or `logql`.
    pub language: QueryLanguage,
    pub query: String,
    /// A recent trace, in hexadecimal.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub trace_id: String,
}

/// Entities, sorted by kind, environment, namespace, parent and name.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct EntityList {
    pub window: Period,
    pub entities: Vec<Entity>,
}
