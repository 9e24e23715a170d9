//! The types of `/api/v1/profiles`. Values are in the unit of the profile type.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tricord_model::Labels;

use crate::parameters::parameters;
use crate::time::{DurationParam, TimeParam};

parameters! {
    /// A selection of profiles.
    pub struct ProfileParams {
        /// A profile type and label matchers. Defaults to all profiles.
        pub query: String,
        /// Defaults to one hour before `end`.
        pub start: Option<TimeParam>,
        /// Defaults to now.
        pub end: Option<TimeParam>,
        /// Selects only these uploads.
        pub profile_id: Vec<String>,
    }
}

parameters! {
    /// A request for the newest profiles.
    pub struct ProfileListParams {
        /// The profiles to list.
        pub profiles: ProfileParams,
        /// Maximum number of profiles. Defaults to 100.
        pub limit: Option<u64>,
    }
}

parameters! {
    /// A request for totals over time.
    pub struct ProfileTotalsParams {
        /// The profiles to aggregate.
        pub profiles: ProfileParams,
        /// Defaults to 1/120 of the time range, but at least 15 seconds.
        pub step: Option<DurationParam>,
        /// The labels that identify a series.
        pub group_by: Vec<String>,
    }
}

parameters! {
    /// A selection of stack traces to merge.
    pub struct StackParams {
        /// The profiles to read.
        pub profiles: ProfileParams,
        /// Selects only the samples of these spans.
        pub span_id: Vec<String>,
        /// Selects only the samples of these traces.
        pub trace_id: Vec<String>,
        /// Maximum size of the call tree. Defaults to 2,048 in a flame graph, and to no limit in a pprof file.
        pub max_nodes: Option<u64>,
    }
}

parameters! {
    /// A request for a flame graph. Any baseline parameter makes it a diff.
    pub struct FlameGraphParams {
        /// The stack traces to merge.
        pub stacks: StackParams,
        /// The number of top functions. Defaults to 200.
        pub max_functions: Option<u64>,
        /// The baseline of a diff. Defaults to `query`.
        pub baseline_query: String,
        /// Defaults to `start`.
        pub baseline_start: Option<TimeParam>,
        /// Defaults to `end`.
        pub baseline_end: Option<TimeParam>,
    }
}

parameters! {
    /// A request for a pprof file.
    pub struct PprofParams {
        /// The stack traces to merge.
        pub stacks: StackParams,
        /// Ignored. `go tool pprof` may add it.
        pub seconds: String,
    }
}

/// A profile type and the services that have it.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ProfileTypeSummary {
    pub id: String,
    pub name: String,
    pub sample_type: String,
    pub unit: String,
    /// Whether queries average the values over time instead of adding them.
    pub is_level: bool,
    pub services: Vec<String>,
}

/// An uploaded profile without its stack traces.
#[derive(Debug, Serialize, JsonSchema)]
pub struct ProfileSummary {
    pub id: String,
    pub time_ms: i64,
    pub duration_ns: u64,
    pub total: u64,
    #[schemars(with = "BTreeMap<String, String>")]
    pub labels: Labels,
}

/// The totals of profiles over time.
#[derive(Debug, Serialize, JsonSchema)]
pub struct ProfileTotals {
    #[serde(rename = "type")]
    pub profile_type: String,
    pub unit: String,
    pub step_ms: i64,
    pub series: Vec<ProfileSeries>,
}

/// The totals of one group of profiles.
#[derive(Debug, Serialize, JsonSchema)]
pub struct ProfileSeries {
    #[schemars(with = "BTreeMap<String, String>")]
    pub labels: Labels,
    /// The start of each step in Unix milliseconds, and its value.
    pub points: Vec<(i64, u64)>,
}

/// A table of functions, and a call tree that refers to it. Only a diff has the baseline fields.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct FlameGraphData {
    #[serde(rename = "type")]
    pub profile_type: String,
    pub unit: String,
    /// Whether the values are averages over time instead of sums.
    pub is_level: bool,
    pub total: u64,
    /// The number of merged profiles.
    pub profiles: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub baseline_total: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub baseline_profiles: Option<u64>,
    pub functions: Vec<ProfileFunction>,
    /// The call tree in preorder.
    pub nodes: Vec<ProfileNode>,
}

/// A function of a flame graph.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ProfileFunction {
    pub name: String,
    pub file: String,
    pub line: u32,
    #[serde(flatten)]
    pub values: ProfileValues,
}

/// A node of a call tree.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ProfileNode {
    /// An index into the nodes, or -1 for the root.
    pub parent: i64,
    /// An index into the functions, -1 for the root, or -2 for a node that replaces pruned nodes.
    pub function: i64,
    #[serde(flatten)]
    pub values: ProfileValues,
}

/// The values of a function or node, without and with its callees.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ProfileValues {
    #[serde(rename = "self")]
    pub self_value: u64,
    pub total: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub baseline_self: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub baseline_total: Option<u64>,
}
