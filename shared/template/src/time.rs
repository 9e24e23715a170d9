//! Go's `time.Time`: an instant with a time zone.

pub(crate) mod layout;
mod parse;

use std::fmt::{self, Display, Formatter};
use std::sync::Arc;

use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};

pub use parse::parse;

/// Go's zero time, 0001-01-01T00:00:00Z, in seconds since the Unix epoch.
pub(crate) const ZERO_TIME_S: i64 = -62_135_596_800;

/// An instant with the time zone that it is displayed in.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GoTime {
    /// The instant.
    pub timestamp: Timestamp,
    /// The zone's offset east of UTC.
    offset_s: i32,
    zone: GoZone,
}

/// Go's `time.Location`.
#[derive(Clone, Debug, PartialEq, Eq)]
enum GoZone {
    /// A zone whose offset and abbreviation depend on the instant.
    Rules(TimeZone),
    /// The abbreviation of a fixed offset. It is empty if the offset has none.
    Fixed(Arc<str>),
}

impl Default for GoZone {
    fn default() -> Self {
        Self::Rules(TimeZone::UTC)
    }
}

impl GoTime {
    /// Returns `timestamp` in UTC.
    #[inline]
    pub fn utc(timestamp: Timestamp) -> Self {
        Self { timestamp, offset_s: 0, zone: GoZone::Rules(TimeZone::UTC) }
    }

    /// Returns the UTC time `ns` nanoseconds after the Unix epoch.
    pub fn from_ns(ns: i64) -> Self {
        Self::utc(Timestamp::from_nanosecond(ns.into()).unwrap_or_default())
    }

    /// Returns Go's zero time.
    pub fn zero() -> Self {
        Self::utc(Timestamp::from_second(ZERO_TIME_S).unwrap_or_default())
    }

    /// Resolves a wall-clock time in `zone`. A skipped or repeated time gets the same offset as in Go.
    fn from_civil_in_zone(time: DateTime, zone: &TimeZone) -> Option<Self> {
        let estimate = subtract_seconds(as_utc(time)?, zone.to_offset(as_utc(time)?).seconds())?;
        let timestamp = subtract_seconds(as_utc(time)?, zone.to_offset(estimate).seconds())?;
        Some(Self::from_timestamp_in_zone(timestamp, zone))
    }

    /// Returns `timestamp` in `zone`.
    pub fn from_timestamp_in_zone(timestamp: Timestamp, zone: &TimeZone) -> Self {
        Self { timestamp, offset_s: zone.to_offset(timestamp).seconds(), zone: GoZone::Rules(zone.clone()) }
    }

    /// Returns `timestamp` in this time's zone.
    pub(crate) fn with_timestamp(&self, timestamp: Timestamp) -> Self {
        match &self.zone {
            GoZone::Rules(zone) => Self::from_timestamp_in_zone(timestamp, zone),
            GoZone::Fixed(_) => Self { timestamp, ..self.clone() },
        }
    }

    /// Resolves a wall-clock time in this time's zone.
    pub(crate) fn with_civil(&self, time: DateTime) -> Option<Self> {
        match &self.zone {
            GoZone::Rules(zone) => Self::from_civil_in_zone(time, zone),
            GoZone::Fixed(name) => Self::from_civil_with_offset(time, self.offset_s, name),
        }
    }

    /// Resolves a wall-clock time at a fixed offset with the abbreviation `name`.
    fn from_civil_with_offset(time: DateTime, offset_s: i32, name: &str) -> Option<Self> {
        let timestamp = subtract_seconds(as_utc(time)?, offset_s)?;
        Some(Self { timestamp, offset_s, zone: GoZone::Fixed(name.into()) })
    }

    /// Returns whether daylight saving time is in effect.
    pub(crate) fn is_dst(&self) -> bool {
        matches!(&self.zone, GoZone::Rules(zone) if zone.to_offset_info(self.timestamp).dst().is_dst())
    }

    /// Returns the wall-clock time in the time's zone.
    pub(crate) fn civil(&self) -> DateTime {
        let timestamp = subtract_seconds(self.timestamp, -self.offset_s).unwrap_or(self.timestamp);
        TimeZone::UTC.to_datetime(timestamp)
    }

    /// Returns the English name of the month.
    pub fn month_name(&self) -> &'static str {
        layout::month_name(self.civil())
    }

    /// Returns the English name of the weekday.
    pub fn weekday_name(&self) -> &'static str {
        layout::weekday_name(self.civil())
    }

    /// Formats the time with a Go layout, such as `2006-01-02`.
    pub fn format(&self, layout: &str) -> String {
        layout::format(self, layout)
    }
}

fn as_utc(time: DateTime) -> Option<Timestamp> {
    TimeZone::UTC.to_timestamp(time).ok()
}

fn subtract_seconds(timestamp: Timestamp, seconds: i32) -> Option<Timestamp> {
    timestamp.checked_sub(SignedDuration::from_secs(seconds.into())).ok()
}

impl Display for GoTime {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        out.write_str(&self.format("2006-01-02 15:04:05.999999999 -0700 MST"))
    }
}
