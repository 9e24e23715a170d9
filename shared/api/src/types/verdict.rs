//! Deployment verdicts.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tricord_model::period::Period;

use super::changes::Change;
use super::correlation::{QueryLanguage, ServiceId, ServiceParams};
use crate::parameters::parameters;
use crate::time::{DurationParam, TimeParam};

parameters! {
    /// The parameters that select the deployment to rate.
    pub struct VerdictParams {
        /// The service, whose name is required.
        pub service: ServiceParams,
        /// The deployed version.
        pub version: String,
        /// The time of the deployment.
        pub time: Option<TimeParam>,
        /// The length of the rated period after the deployment. The default is 5m.
        pub window: Option<DurationParam>,
    }
}

/// Whether a deployment caused a regression.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum DeploymentVerdict {
    Good,
    Bad,
    NotEnoughData,
}

/// The choice of the control.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ComparisonMethod {
    /// The old version, which is still running.
    Versions,
    /// The same time on previous days.
    BeforeAfter,
}

/// The measurements of a deployment.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct DeploymentAnalysis {
    pub method: ComparisonMethod,
    pub window: Period,
    pub baseline: Period,
    /// The number of previous days that have data of the service.
    pub control_days: usize,
    /// Regressions come first.
    pub measurements: Vec<VerdictMeasurement>,
}

/// The rating of a deployment.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct VerdictReport {
    pub verdict: DeploymentVerdict,
    pub summary: String,
    #[serde(flatten)]
    pub service: ServiceId,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub change: Option<Change>,
    #[serde(flatten)]
    pub analysis: Option<DeploymentAnalysis>,
}

/// A quantity that a deployment can make worse.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum MeasurementKind {
    Errors,
    Latency,
    SlowRequests,
    Requests,
    ErrorLogs,
    Cpu,
    Memory,
    Calls,
}

/// The result of one test, with the queries that return its data in the window and in the baseline.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct VerdictMeasurement {
    pub kind: MeasurementKind,
    #[serde(flatten)]
    pub assessment: RegressionAssessment,
    pub description: String,
    pub language: QueryLanguage,
    pub query: String,
    pub baseline_query: String,
}

impl VerdictMeasurement {
    pub fn is_regression(&self) -> bool {
        self.assessment.is_regression
    }
}

/// The result of a test.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RegressionAssessment {
    pub value: f64,
    pub baseline: f64,
    /// The baseline, adjusted by the change in the controls.
    pub expected: f64,
    #[serde(rename = "regression")]
    pub is_regression: bool,
}
