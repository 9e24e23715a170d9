//! The types of the routes for usage, status and maintenance.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
pub use tricord_cluster_status::ClusterView;
use tricord_model::{LimitOverrides, MemberKind};

use crate::parameters::parameters;
use crate::time::TimeParam;

parameters! {
    /// The traces to protect from sampling rules.
    pub struct PinParams {
        /// A TraceQL search.
        pub query as "q": String,
        /// The earliest start of a span. Required.
        pub start: Option<TimeParam>,
        /// The latest start of a span. Defaults to now.
        pub end: Option<TimeParam>,
    }
}

/// The usage of all tenants that are active or have limit overrides.
#[derive(Debug, Serialize, JsonSchema)]
pub struct TenantUsageList {
    pub tenants: Vec<TenantUsage>,
}

/// The usage, limits and rejected data of a tenant.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct TenantUsage {
    pub tenant: String,
    /// The number of active series.
    pub series: u64,
    pub rates: IngestionRates,
    /// The configured limits with the tenant's overrides applied.
    pub limits: LimitOverrides,
    pub retention: TenantRetention,
    pub rejected: Vec<RejectedData>,
}

/// Ingested items per second.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct IngestionRates {
    pub items: f64,
    pub samples: f64,
    pub spans: f64,
    pub log_records: f64,
    pub profiles: f64,
}

/// The retention class of a tenant.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct TenantRetention {
    pub class: String,
    /// Null if data is kept forever.
    pub period_ms: Option<i64>,
    /// The time before which `retention_size` has expired all data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size_cutoff_ms: Option<i64>,
}

/// The number of items that were rejected for one reason.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct RejectedData {
    pub reason: String,
    pub items: u64,
    pub samples: u64,
    pub spans: u64,
    pub log_records: u64,
    pub profiles: u64,
    /// A recent error message.
    pub message: Option<String>,
    pub message_time_ms: Option<i64>,
}

/// The totals of a flush on all data nodes.
#[derive(Debug, Serialize, JsonSchema)]
pub struct FlushTotals {
    pub nodes: usize,
    pub windows: u64,
    pub bytes: u64,
}

/// The totals of a flush and the compaction after it.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CompactionTotals {
    #[serde(flatten)]
    pub flushed: FlushTotals,
    /// The number of windows that compaction wrote.
    pub merged: u64,
    pub merged_bytes: u64,
}

/// The federation members that a tenant can query.
#[derive(Debug, Serialize, JsonSchema)]
pub struct FederationStatus {
    /// The label whose value is the name of a member.
    pub label: &'static str,
    pub members: Vec<FederationMember>,
}

/// A federation member and its health.
#[derive(Debug, Serialize, JsonSchema)]
pub struct FederationMember {
    pub name: String,
    pub kind: MemberKind,
    pub local: bool,
    pub healthy: bool,
}
