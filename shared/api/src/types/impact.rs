//! Impact analysis.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tricord_model::period::Period;

use super::correlation::{ServiceId, ServiceParams};
use crate::parameters::parameters;
use crate::time::{DurationParam, TimeParam};

parameters! {
    /// The parameters of an impact analysis.
    pub struct ImpactParams {
        /// The service, whose name is required.
        pub service: ServiceParams,
        /// The end of the analyzed window. The default is now.
        pub time: Option<TimeParam>,
        /// The length of the analyzed window. The default is 5m.
        pub window: Option<DurationParam>,
        /// Counts only the requests in which the service failed.
        pub failed: Option<bool>,
        /// The attributes by which the affected requests are grouped.
        pub by: Vec<String>,
    }
}

/// The affected part of a group of requests.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct AffectedShare {
    pub affected: u64,
    pub total: u64,
    /// `affected / total`, or 0 if there are no requests.
    pub share: f64,
    /// The TraceQL search that matches one span for each affected request.
    pub query: String,
}

impl AffectedShare {
    pub fn new(affected: u64, total: u64, query: String) -> Self {
        // The counts come from separate queries, and only one of them may have missed a shard.
        let total = total.max(affected);
        Self { affected, total, share: affected as f64 / total.max(1) as f64, query }
    }
}

/// The service and name of a root span.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct EndpointImpact {
    #[serde(flatten)]
    pub service: ServiceId,
    pub name: String,
    #[serde(flatten)]
    pub requests: AffectedShare,
}

/// An upstream service. Its requests are the spans through which calls enter it.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct CallerImpact {
    #[serde(flatten)]
    pub service: ServiceId,
    /// Whether any of its spans is the parent of a span of the analyzed service.
    pub direct: bool,
    #[serde(flatten)]
    pub requests: AffectedShare,
}

/// The result of an impact analysis. Each list starts with the row that has the most affected requests.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ImpactReport {
    #[serde(flatten)]
    pub service: ServiceId,
    pub window: Period,
    /// The requests in the namespaces and environments of the affected endpoints.
    pub requests: AffectedShare,
    pub endpoints: Vec<EndpointImpact>,
    pub callers: Vec<CallerImpact>,
    pub attributes: Vec<AttributeImpact>,
}

/// The values that an attribute has in the affected requests.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct AttributeImpact {
    /// The attribute in TraceQL syntax.
    pub attribute: String,
    pub values: Vec<ValueImpact>,
}

/// The affected requests that have one value of an attribute.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ValueImpact {
    pub value: String,
    #[serde(flatten)]
    pub requests: AffectedShare,
}
