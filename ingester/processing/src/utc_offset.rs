//! A UTC offset setting, such as `+01:00`.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::decode::logs::parse_utc_offset;

/// An offset from UTC.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String", into = "String")]
#[schemars(with = "String")]
pub struct UtcOffset(i64);

impl UtcOffset {
    /// Returns the offset in seconds east of UTC.
    #[must_use]
    pub fn seconds(self) -> i64 {
        self.0
    }
}

impl fmt::Display for UtcOffset {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = if self.0 < 0 { '-' } else { '+' };
        let minutes = self.0.abs() / 60;
        write!(f, "{sign}{:02}:{:02}", minutes / 60, minutes % 60)
    }
}

impl From<UtcOffset> for String {
    fn from(offset: UtcOffset) -> Self {
        offset.to_string()
    }
}

impl TryFrom<String> for UtcOffset {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let seconds = parse_utc_offset(text.trim()).filter(|seconds| seconds.abs() <= 18 * 3600);
        seconds
            .map(Self)
            .ok_or_else(|| format!("invalid UTC offset {text:?}; expected a value such as +01:00"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_round_trip() {
        for (text, seconds) in [("+01:00", 3600), ("-03:30", -12_600), ("+00:00", 0)] {
            let offset = UtcOffset::try_from(text.to_owned()).unwrap();
            assert_eq!((offset.seconds(), offset.to_string().as_str()), (seconds, text));
        }
        assert_eq!(UtcOffset::try_from("Z".to_owned()), Ok(UtcOffset::default()));
        for text in ["", "CET", "+1", "+99:00"] {
            assert!(UtcOffset::try_from(text.to_owned()).is_err(), "{text}");
        }
    }
}
