//! The silences and times of Alertmanager's API. `M` is the type of a label matcher, which this crate cannot
//! import from the ruler.

use jiff::Timestamp;
use jiff::fmt::temporal::Pieces;
use jiff::tz::Offset;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// `0001-01-01T00:00:00Z`, which Go clients send for a time that is not set.
const GO_ZERO_TIME_MS: i64 = -62_135_596_800_000;

/// Creates or updates a silence. All fields except `id` are required. The server checks them after parsing,
/// because a missing field has its own status code.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", expecting = "a silence")]
pub struct PostedSilence<M> {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    pub matchers: Option<Vec<M>>,
    pub starts_at: Option<AlertmanagerTime>,
    pub ends_at: Option<AlertmanagerTime>,
    pub created_by: Option<String>,
    pub comment: Option<String>,
}

/// The response to a [`PostedSilence`].
#[derive(Debug, Serialize, Deserialize)]
pub struct SilenceReceipt {
    #[serde(rename = "silenceID")]
    pub id: String,
}

/// The computed part of a silence.
#[derive(Debug, Serialize, Deserialize)]
pub struct SilenceStatus {
    pub state: SilenceState,
}

/// A silence in a response.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SilenceView<M> {
    pub id: String,
    pub status: SilenceStatus,
    pub matchers: Vec<M>,
    pub starts_at: AlertmanagerTime,
    pub ends_at: AlertmanagerTime,
    pub updated_at: AlertmanagerTime,
    pub created_by: String,
    pub comment: String,
}

/// The state of a silence at some time, with the names of Alertmanager's API.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SilenceState {
    Active,
    Pending,
    Expired,
}

/// A time in Alertmanager's API, in Unix milliseconds. It is written with exactly three fractional digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AlertmanagerTime(pub i64);

impl AlertmanagerTime {
    /// Returns the time, unless it is absent or Go's zero time.
    #[must_use]
    pub fn to_optional_ms(time: Option<Self>) -> Option<i64> {
        time.map(|time| time.0).filter(|time_ms| *time_ms != GO_ZERO_TIME_MS)
    }

    /// Parses RFC 3339. As in Alertmanager, the default offset is UTC.
    fn parse(text: &str) -> Option<Self> {
        if text.is_empty() {
            return Some(Self(GO_ZERO_TIME_MS));
        }
        let pieces = Pieces::parse(text).ok().filter(|pieces| pieces.date().year() >= 0)?;
        let local = pieces.date().to_datetime(pieces.time().unwrap_or_default());
        // Clients end a permanent silence on the last day of the year 9999, which `Timestamp` cannot
        // represent.
        let time =
            pieces.to_numeric_offset().unwrap_or(Offset::UTC).to_timestamp(local).unwrap_or(Timestamp::MAX);
        Some(Self(time.as_millisecond().min(Timestamp::MAX.as_second() * 1000)))
    }
}

impl<'de> Deserialize<'de> for AlertmanagerTime {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        Self::parse(&text)
            .ok_or_else(|| D::Error::custom(format!("invalid time \"{text:.64}\"; use RFC 3339")))
    }
}

impl Serialize for AlertmanagerTime {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let time = Timestamp::from_millisecond(self.0).unwrap_or(Timestamp::MAX);
        serializer.collect_str(&format_args!("{time:.3}"))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    #[test]
    fn alertmanager_times_are_normalized() {
        for (input, expected) in [
            ("2026-01-05T09:00:00+01:00", json!("2026-01-05T08:00:00.000Z")),
            ("2026-01-05T09:00:00.123456789Z", json!("2026-01-05T09:00:00.123Z")),
            ("2026-01-05T09:00:00", json!("2026-01-05T09:00:00.000Z")),
            ("9999-12-31T23:59:59Z", json!("9999-12-30T22:00:00.000Z")),
            ("0001-01-01T00:00:00.000Z", Value::Null),
            ("", Value::Null),
        ] {
            let time_ms = AlertmanagerTime::to_optional_ms(from_value(json!(input)).unwrap());
            assert_eq!(json!(time_ms.map(AlertmanagerTime)), expected, "{input}");
        }
        for input in ["tomorrow", "-009999-01-01T00:00:00Z"] {
            assert_eq!(AlertmanagerTime::parse(input), None);
        }
    }
}
