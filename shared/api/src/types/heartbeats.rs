//! The types of `/api/v1/heartbeats`, and the series that ingesters write for proxies to read.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::parameters::parameters;
use crate::time::DurationParam;

/// The label with the name of a job.
pub const NAME_LABEL: &str = "heartbeat";

// The gauges that have one sample for each run.
pub const LAST_TIME: &str = "heartbeat_last_timestamp_seconds";
pub const EXIT_CODE: &str = "heartbeat_exit_code";

// The gauges that are repeated while the job is registered.
pub const PERIOD: &str = "heartbeat_period_seconds";
pub const GRACE: &str = "heartbeat_grace_seconds";
pub const CREATED_TIME: &str = "heartbeat_created_timestamp_seconds";

parameters! {
    /// A finished run of a job. The parameters can also be sent as a form or a JSON object.
    pub struct HeartbeatParams {
        /// The longest time between two runs. The first heartbeat requires it.
        pub period: Option<DurationParam>,
        /// How late a run may be. Defaults to a tenth of `period`, but at least a minute and at most a day.
        pub grace: Option<DurationParam>,
        /// Any value but the default of 0 reports a failure.
        pub exit_code: Option<u64>,
    }
}

/// Whether a job is overdue, or else whether its last run failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum HeartbeatStatus {
    Ok,
    Failed,
    Missed,
}

/// The last heartbeat of a job.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct JobHeartbeat {
    pub name: String,
    pub status: HeartbeatStatus,
    /// Its time, in Unix seconds.
    #[serde(rename = "last")]
    pub last_s: f64,
    #[serde(rename = "period_seconds")]
    pub period_s: f64,
    #[serde(rename = "grace_seconds")]
    pub grace_s: f64,
    pub exit_code: u64,
}

/// Heartbeats, sorted by name.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct HeartbeatList {
    pub heartbeats: Vec<JobHeartbeat>,
}
