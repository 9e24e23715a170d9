//! Attribute comparison.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tricord_model::period::Period;

use super::correlation::QueryLanguage;
use crate::parameters::parameters;
use crate::time::TimeParam;

parameters! {
    /// The parameters of an attribute comparison.
    pub struct CompareParams {
        /// `traces` or `logs`. Required.
        pub signal: String,
        /// The TraceQL or LogQL query that selects the spans or lines of interest. Required.
        pub selection: String,
        /// A query that restricts both sides of the comparison.
        pub baseline: String,
        /// The start of the time range. The default is one hour before the end.
        pub start: Option<TimeParam>,
        /// The end of the time range. The default is now.
        pub end: Option<TimeParam>,
        /// The start of the baseline period. Requires `baseline_end`.
        pub baseline_start: Option<TimeParam>,
        /// The end of the baseline period. Requires `baseline_start`.
        pub baseline_end: Option<TimeParam>,
        /// The maximum number of findings, up to 100. The default is 10.
        pub limit: Option<u64>,
    }
}

/// The result of a comparison.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct CompareReport {
    pub language: QueryLanguage,
    pub selection: PopulationSummary,
    pub baseline: PopulationSummary,
    /// The attributes that are not reported because the selection filters on them.
    pub ignored_attributes: Vec<String>,
    pub findings: Vec<CompareFinding>,
}

/// The spans or log lines on one side of a comparison.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct PopulationSummary {
    pub query: String,
    pub total: u64,
    #[serde(flatten)]
    pub period: Period,
}

/// An attribute and one of its values.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ComparedValue {
    pub attribute: String,
    pub value: String,
}

/// A value that is more frequent in the selection than in the baseline.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct CompareFinding {
    #[serde(flatten)]
    pub value: ComparedValue,
    /// The values that occur on exactly the same spans or lines.
    pub together_with: Vec<ComparedValue>,
    pub score: f64,
    pub selection_count: u64,
    pub baseline_count: u64,
    /// The TraceQL condition or the LogQL label filter that selects the value.
    pub condition: String,
    /// The selection, restricted to the value.
    pub query: String,
}
