//! Schedules, their shifts and their overrides.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::OnCallTime;

/// Adds an override to a schedule. It starts now by default.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ScheduleOverrideRequest {
    pub schedule: String,
    pub person: String,
    pub replaces: Option<String>,
    pub start: Option<OnCallTime>,
    pub end: OnCallTime,
    pub comment: Option<String>,
    /// The name to record if the client is not authenticated.
    pub by: Option<String>,
}

/// A tenant's on-call schedules.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ScheduleList {
    pub schedules: Vec<OnCallSchedule>,
}

/// A schedule within the requested time range.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct OnCallSchedule {
    pub name: String,
    pub time_zone: String,
    pub people: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub on_call: Option<CurrentShift>,
    pub shifts: Vec<OnCallShift>,
    pub gaps: Vec<OnCallGap>,
    pub overrides: Vec<OnCallOverride>,
}

/// The shift in progress, regardless of the requested time range.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct CurrentShift {
    pub person: String,
    /// Absent if the shift does not end within 400 days.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub override_id: Option<String>,
}

/// A period in which one person is on call.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct OnCallShift {
    pub person: String,
    pub start: String,
    pub end: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub override_id: Option<String>,
}

/// A period in which no person is on call.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct OnCallGap {
    pub start: String,
    pub end: String,
}

/// A period in which a substitute is on call.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct OnCallOverride {
    pub id: String,
    pub schedule: String,
    pub person: String,
    /// Limits the override to the shifts of this person.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaces: Option<String>,
    pub start: String,
    pub end: String,
    pub comment: String,
    pub created_by: String,
}
