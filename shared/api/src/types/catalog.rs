//! The resource catalog and the service map.

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tricord_model::period::{Period, unix_seconds};
use tricord_model::{ResourceIdentity, Signal};

use super::correlation::{ServiceId, ServiceParams};
use crate::parameters::parameters;
use crate::time::{DurationParam, TimeParam};

parameters! {
    /// The parameters of the resource list, the service list and the service map.
    pub struct CatalogParams {
        /// Restricts the result to matching services.
        pub service: ServiceParams,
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
        /// Whether to add the symptoms of services, and the traffic of those that have only request metrics.
        pub health: Option<bool>,
    }
}

/// The signals of some catalog entries, and the times of their first and last data.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct SignalActivity {
    /// The signals that have data.
    pub signals: BTreeSet<Signal>,
    /// The time of the first data. JSON has it in Unix seconds.
    #[serde(rename = "first_seen", with = "unix_seconds")]
    #[schemars(with = "f64")]
    pub first_seen_ms: i64,
    /// The time of the last data. JSON has it in Unix seconds.
    #[serde(rename = "last_seen", with = "unix_seconds")]
    #[schemars(with = "f64")]
    pub last_seen_ms: i64,
    /// Whether scrapes are failing, and there is no other data since they began to fail. Failed scrapes do not
    /// count toward `last_seen`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_down: bool,
}

/// A resource and the data that it produced.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ResourceSummary {
    /// The process, pod or node.
    #[serde(flatten)]
    pub resource: ResourceIdentity,
    /// The signals and times of its data.
    #[serde(flatten)]
    pub activity: SignalActivity,
}

/// Resources, sorted by environment, namespace, service and instance.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ResourceList {
    pub window: Period,
    /// The resources that produced data in the window.
    pub resources: Vec<ResourceSummary>,
}

/// The signals, instances, versions and traffic of a service.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ServiceDetails {
    #[serde(flatten)]
    pub activity: SignalActivity,
    /// The number of pods, plus the number of instances outside of pods. Those that were replaced, have stopped
    /// or are down do not count.
    pub instances: usize,
    /// All versions in the window, in the order of their first data.
    pub versions: Vec<String>,
    /// The versions that were running at the time of the service's last data, in the same order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub current_versions: Vec<String>,
    /// Whether some spans are DeepFlow captures, which a query for requests must exclude.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_captures: bool,
    /// Absent if the requests of the service are not measured.
    #[serde(flatten)]
    pub traffic: Option<ServiceTraffic>,
    /// With `health`, the ways in which the service is unhealthy.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub symptoms: Vec<ServiceSymptom>,
    /// With `health`, the traffic in the hour before the window.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub previous_hour: Option<ServiceTraffic>,
}

/// A way in which a service is unhealthy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ServiceSymptom {
    Down,
    Errors,
    Latency,
    NoRequests,
    Incident,
}

/// A service in the catalog.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ServiceSummary {
    #[serde(flatten)]
    pub service: ServiceId,
    #[serde(flatten)]
    pub details: ServiceDetails,
}

/// Services, sorted by environment, namespace and name.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ServiceList {
    pub window: Period,
    pub services: Vec<ServiceSummary>,
}

/// The kind of a node in the service map. If several kinds apply, the first one is used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum MapNodeKind {
    Database,
    Service,
    /// An edge has no namespace or environment, and several services have the name.
    Ambiguous,
    Queue,
    Virtual,
}

/// A service, or another system, in the service map.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct MapNode {
    #[serde(flatten)]
    pub service: ServiceId,
    pub kind: MapNodeKind,
    /// Absent if the node is not in the catalog.
    #[serde(flatten)]
    pub details: Option<ServiceDetails>,
}

/// The calls from one node of the service map to another.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct MapEdge {
    pub client: ServiceId,
    pub server: ServiceId,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub connection_type: String,
    #[serde(flatten)]
    pub stats: RequestStats,
}

/// A graph of calls. Both ends of every edge are in `services`.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ServiceMap {
    pub window: Period,
    pub services: Vec<MapNode>,
    pub edges: Vec<MapEdge>,
    /// The approximate number of traces that were read, if some edges are estimated from a sample.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sampled_traces: Option<usize>,
}

/// A number of requests and how many of them failed.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct RequestStats {
    pub requests: u64,
    pub errors: u64,
    /// Requests per second, since the later of the window's start and the first span.
    pub request_rate: f64,
    pub error_ratio: f64,
    /// Whether the errors are frequent enough to be a symptom.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_failing: bool,
}

impl RequestStats {
    /// Most services fail now and then, so fewer errors are never a symptom.
    pub const MIN_ERRORS: u64 = 3;
    /// This error ratio is a symptom even if it is usual.
    const HIGH_ERROR_RATIO: f64 = 0.05;

    pub fn new(requests: f64, errors: f64, window: Period) -> Self {
        // The counts come from separate queries, and spans may have arrived between them.
        let (requests, errors) = (requests.max(errors).round(), errors.round());
        Self {
            requests: requests as u64,
            errors: errors as u64,
            request_rate: requests * 1000.0 / window.duration_ms() as f64,
            error_ratio: errors / requests.max(1.0),
            is_failing: errors as u64 >= Self::MIN_ERRORS && errors >= Self::HIGH_ERROR_RATIO * requests,
        }
    }
}

/// The requests that a service received.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ServiceTraffic {
    #[serde(flatten)]
    pub stats: RequestStats,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub latency_seconds: Option<LatencyQuantiles>,
}

/// Quantiles of the request duration, in seconds.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
pub struct LatencyQuantiles {
    pub p50: f64,
    pub p95: f64,
    pub p99: f64,
}
