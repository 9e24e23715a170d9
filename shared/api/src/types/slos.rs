//! Service level objectives.

use std::time::Duration;

use jiff::SignedDuration;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tricord_model::HumanDuration;
use tricord_model::period::Period;

use super::correlation::QueryLanguage;
use super::inspection::Severity;
use crate::parameters::parameters;
use crate::time::TimeParam;

parameters! {
    /// The parameters of a request for the status of SLOs.
    pub struct SloParams {
        /// The end of each SLO's period. The default is now.
        pub time: Option<TimeParam>,
    }
}

/// An objective for the requests of a service, or for the events that two PromQL queries count.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SloDefinition {
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// The percentage of events that must be good, such as 99.9.
    pub objective: f64,
    /// The length of the rolling period, from `1d` to `90d`. The default is `30d`.
    #[serde(default = "default_period")]
    pub period: HumanDuration,
    /// The service whose request spans are counted. With queries, it only links the SLO to the service.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub service: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub environment: String,
    /// The name of an endpoint of the service, as `/api/v1/entities` lists it. The default is all endpoints.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub endpoint: String,
    /// If set, a request is bad if it fails or takes longer than this, such as `300ms` or `1.5s`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub latency_threshold: Option<LatencyThreshold>,
    /// PromQL for the number of bad events in `$window`, such as `sum(increase(errors_total[$window]))`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub bad_query: String,
    /// PromQL for the number of all events in `$window`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub total_query: String,
}

fn default_period() -> HumanDuration {
    HumanDuration::from_days(30)
}

/// A duration that may also be written as in TraceQL, such as `1.5s` or `500us`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct LatencyThreshold(pub Duration);

impl TryFrom<String> for LatencyThreshold {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let whole = text.parse::<HumanDuration>().ok().map(Duration::from);
        let fractional = || Duration::try_from(text.parse::<SignedDuration>().ok()?).ok();
        let duration =
            whole.or_else(fractional).filter(|duration| i64::try_from(duration.as_nanos()).is_ok());
        duration.map(Self).ok_or_else(|| format!("{text:?} is not a duration such as 300ms or 1.5s"))
    }
}

impl From<LatencyThreshold> for String {
    fn from(LatencyThreshold(duration): LatencyThreshold) -> Self {
        match duration.as_nanos() {
            ns if ns % 1_000_000 == 0 => HumanDuration::from_millis(duration.as_millis() as u64).to_string(),
            ns => format!("{}us", ns as f64 / 1e3),
        }
    }
}

/// An SLO with its figures, which are computed from the stored data.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Slo {
    pub name: String,
    pub definition: SloDefinition,
    /// Absent if the figures cannot be computed. A warning then states the reason.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<SloStatus>,
}

/// The events of an SLO in its period.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct SloStatus {
    pub period: Period,
    /// The time from the first to the last step that has events. Absent if there are none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub covered: Option<Period>,
    pub total: f64,
    pub bad: f64,
    /// The percentage of good events. Absent if there are no events, or if a gap in the data may hide an outage that misses the objective.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compliance: Option<f64>,
    /// The unused share of the error budget. It is 1 without bad events, and negative if the objective is missed.
    pub budget_remaining: f64,
    pub burn_rates: Vec<SloBurnRate>,
    /// One point for each step of the period, from the first step with events.
    pub history: Vec<SloPoint>,
    /// `traceql` for span selectors, or `promql` for queries with `$window`.
    pub language: QueryLanguage,
    pub bad_query: String,
    pub total_query: String,
}

/// The speed at which the error budget is used. At a rate of 1, it lasts exactly one period.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct SloBurnRate {
    pub long_window: HumanDuration,
    pub short_window: HumanDuration,
    pub long_rate: f64,
    pub short_rate: f64,
    /// Both rates must exceed this rate.
    pub threshold: f64,
    pub severity: Severity,
    pub is_exceeded: bool,
}

/// The events in one step, and the budget at its end.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct SloPoint {
    /// The end of the step, in Unix seconds.
    #[serde(rename = "time")]
    pub time_s: i64,
    pub total: f64,
    pub bad: f64,
    /// The share of the whole period's budget that the bad events up to this time leave.
    pub budget_remaining: f64,
}

/// SLOs, sorted by name.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct SloList {
    pub slos: Vec<Slo>,
}
