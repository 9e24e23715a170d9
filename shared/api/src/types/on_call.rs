//! The types of the on-call API. Times in responses are RFC 3339.

mod history;
mod pages;
mod schedules;
mod status;

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;
use tricord_model::format_timestamp;

use crate::parameters::{InvalidParameter, ParameterValue, parameters};
use crate::time::TimeParam;
pub use history::*;
pub use pages::*;
pub use schedules::*;
pub use status::*;

/// The start of the year 2200. Log timestamps overflow in 2262, and a later time is probably in the wrong
/// unit.
const MAX_ON_CALL_TIME_MS: i64 = 7_258_118_400_000;

type LabelSet = BTreeMap<String, String>;

parameters! {
    /// A time range, whose default depends on the route.
    pub struct OnCallRangeParams {
        /// The start of the time range.
        pub start: Option<OnCallTime>,
        /// The end of the time range.
        pub end: Option<OnCallTime>,
    }
}

parameters! {
    /// The author of a change without a body.
    pub struct OnCallActorParams {
        /// The name to record if the client is not authenticated.
        pub by: String,
    }
}

parameters! {
    /// An alert whose routing is tested.
    pub struct AlertRecipientParams {
        /// The alert's labels, as a JSON object.
        pub labels: String,
    }
}

/// The receivers that would be notified of an alert, sorted by name.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct AlertRecipientList {
    pub recipients: Vec<AlertRecipient>,
}

/// A receiver that has an integration or an escalation chain.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct AlertRecipient {
    pub receiver: String,
    /// The kind of each integration, such as `slack`.
    pub integrations: Vec<String>,
    /// Whether one of its integrations is failing.
    pub is_unavailable: bool,
    /// The error of that integration.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_error: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub chain: Option<String>,
}

/// The empty object that confirms a change.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct OnCallConfirmation {}

/// A time in a request, in Unix milliseconds: a [`TimeParam`] from 1970 to 2199.
#[derive(Clone, Copy, Debug, PartialEq, Eq, JsonSchema)]
#[schemars(description = "RFC 3339 or Unix seconds, from 1970 to 2199.")]
pub struct OnCallTime(#[schemars(schema_with = "time_schema")] pub i64);

fn time_schema(_: &mut SchemaGenerator) -> Schema {
    Schema::try_from(TimeParam::schema()).unwrap_or_default()
}

impl FromStr for OnCallTime {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.parse::<TimeParam>() {
            Ok(TimeParam(time_ms @ 0..MAX_ON_CALL_TIME_MS)) => Ok(Self(time_ms)),
            _ => Err(format!(
                "invalid time \"{text:.64}\"; use RFC 3339 with an offset or Unix seconds, from 1970 to 2199"
            )),
        }
    }
}

impl fmt::Display for OnCallTime {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&format_timestamp(self.0))
    }
}

impl ParameterValue for OnCallTime {
    fn parse(name: &'static str, text: &str) -> Result<Self, InvalidParameter> {
        Self::from_str(text).map_err(|error| InvalidParameter::new(name, error))
    }

    fn schema() -> Value {
        TimeParam::schema()
    }
}

impl<'de> Deserialize<'de> for OnCallTime {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        match Value::deserialize(deserializer)? {
            Value::String(text) => Self::from_str(&text),
            other => Self::from_str(&other.to_string()),
        }
        .map_err(D::Error::custom)
    }
}

impl Serialize for OnCallTime {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn on_call_times_are_unambiguous() {
        for input in [json!(1_767_600_000.5), json!("1767600000.5"), json!("2026-01-05T09:00:00.5+01:00")] {
            assert_eq!(json!(from_value::<OnCallTime>(input).unwrap()), "2026-01-05T08:00:00.5Z");
        }
        for input in ["2026-01-05T09:00:00", "1767600000000", "-1", "NaN", "inf"] {
            assert!(input.parse::<OnCallTime>().is_err(), "{input}");
        }
    }
}
