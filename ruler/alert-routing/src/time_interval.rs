//! Recurring periods of calendar time, such as business hours, that mute or activate routes.

mod ranges;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};

use jiff::Timestamp;
use jiff::civil::Date;
use jiff::tz::TimeZone;
use serde::{Deserialize, Serialize};

use crate::error::ConfigError;
use crate::route::RouteOptions;

/// A set of times in Alertmanager's syntax. A time must satisfy every field that is present, and any one
/// range of each field.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(try_from = "TimeIntervalConfig", into = "TimeIntervalConfig")]
pub struct TimeInterval {
    config: TimeIntervalConfig,
    /// Minutes since midnight. Only in [`ScheduleHours`] can a range extend into the next day.
    times: Option<Vec<Range<i32>>>,
    /// Sunday is 0.
    weekdays: Option<Vec<RangeInclusive<i32>>>,
    /// The last day of a month is -1.
    days_of_month: Option<Vec<RangeInclusive<i32>>>,
    months: Option<Vec<RangeInclusive<i32>>>,
    years: Option<Vec<RangeInclusive<i32>>>,
    location: Option<TimeZone>,
}

/// A time interval of an on-call schedule. Unlike in Alertmanager, a range of `times` may cross midnight. The other
/// fields then apply to the day on which it starts.
#[derive(Clone, Debug, Deserialize)]
#[serde(try_from = "TimeIntervalConfig")]
pub(crate) struct ScheduleHours(pub(crate) TimeInterval);

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a time interval")]
struct TimeIntervalConfig {
    #[serde(skip_serializing_if = "Option::is_none")]
    times: Option<Vec<TimeRangeConfig>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    weekdays: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    days_of_month: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    months: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    years: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    location: Option<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a map with start_time and end_time")]
struct TimeRangeConfig {
    start_time: String,
    end_time: String,
}

impl TimeInterval {
    fn from_config(config: TimeIntervalConfig, allows_overnight: bool) -> Result<Self, String> {
        let parse_field = |name: &str, field: &Option<Vec<String>>, parse: fn(&str) -> Result<_, String>| {
            let parse =
                |text: &String| parse(text).map_err(|reason| format!("invalid {name} {text:?}: {reason}"));
            field.as_ref().map(|texts| texts.iter().map(parse).collect()).transpose()
        };
        let parse_times = |times: &TimeRangeConfig| {
            ranges::parse_times(&times.start_time, &times.end_time, allows_overnight)
        };
        Ok(Self {
            times: config.times.as_ref().map(|times| times.iter().map(parse_times).collect()).transpose()?,
            weekdays: parse_field("weekdays", &config.weekdays, ranges::parse_weekdays)?,
            days_of_month: parse_field("days_of_month", &config.days_of_month, ranges::parse_days_of_month)?,
            months: parse_field("months", &config.months, ranges::parse_months)?,
            years: parse_field("years", &config.years, ranges::parse_years)?,
            location: config.location.as_deref().map(parse_location).transpose()?,
            config,
        })
    }

    /// Returns whether the interval contains `time`. `default_zone` applies if there is no `location`.
    #[must_use]
    pub fn contains(&self, time: &Timestamp, default_zone: &TimeZone) -> bool {
        let local = self.location().unwrap_or(default_zone).to_datetime(*time);
        let minute = i32::from(local.hour()) * 60 + i32::from(local.minute());
        let has_minute = |minute: i32| self.times.iter().flatten().any(|minutes| minutes.contains(&minute));

        let starts_today = (self.times.is_none() || has_minute(minute)) && self.contains_date(local.date());
        let starts_yesterday = has_minute(minute + ranges::MINUTES_PER_DAY)
            && local.date().yesterday().is_ok_and(|date| self.contains_date(date));
        starts_today || starts_yesterday
    }

    fn contains_date(&self, date: Date) -> bool {
        let weekday = i32::from(date.weekday().to_sunday_zero_offset());
        let resolve_day = |day: i32| if day < 0 { i32::from(date.days_in_month()) + 1 + day } else { day };
        let has_day = |days: &RangeInclusive<i32>| {
            (resolve_day(*days.start())..=resolve_day(*days.end())).contains(&i32::from(date.day()))
        };
        is_satisfied(self.weekdays.as_deref(), |weekdays| weekdays.contains(&weekday))
            && is_satisfied(self.days_of_month.as_deref(), has_day)
            && is_satisfied(self.months.as_deref(), |months| months.contains(&i32::from(date.month())))
            && is_satisfied(self.years.as_deref(), |years| years.contains(&i32::from(date.year())))
    }

    /// Returns the local times of day at which [`TimeInterval::contains`] can change, in minutes since
    /// midnight. They are sorted, distinct and less than 1,440, and always include midnight.
    #[must_use]
    pub fn boundary_minutes(&self) -> Vec<i32> {
        let bounds = self.times.iter().flatten().flat_map(|minutes| [minutes.start, minutes.end]);
        let mut minutes: Vec<_> = bounds.map(|minute| minute % ranges::MINUTES_PER_DAY).chain([0]).collect();
        minutes.sort_unstable();
        minutes.dedup();
        minutes
    }

    /// Returns the time zone that the `location` field names.
    #[must_use]
    pub fn location(&self) -> Option<&TimeZone> {
        self.location.as_ref()
    }
}

/// Returns whether a field is absent or has a range for which `contains` is true.
fn is_satisfied<R>(field: Option<&[R]>, contains: impl Fn(&R) -> bool) -> bool {
    field.is_none_or(|ranges| ranges.iter().any(contains))
}

impl TryFrom<TimeIntervalConfig> for TimeInterval {
    type Error = String;

    fn try_from(config: TimeIntervalConfig) -> Result<Self, String> {
        Self::from_config(config, false)
    }
}

impl TryFrom<TimeIntervalConfig> for ScheduleHours {
    type Error = String;

    fn try_from(config: TimeIntervalConfig) -> Result<Self, String> {
        TimeInterval::from_config(config, true).map(Self)
    }
}

impl From<TimeInterval> for TimeIntervalConfig {
    fn from(interval: TimeInterval) -> Self {
        // Zone names are case-sensitive in Alertmanager, so use the canonical spelling.
        let location = interval.location().and_then(TimeZone::iana_name).map(str::to_owned);
        Self { location, ..interval.config }
    }
}

fn parse_location(name: &str) -> Result<TimeZone, String> {
    let advice = "use a name from the IANA time zone database, such as Europe/Berlin or UTC";
    match name {
        "" => Ok(TimeZone::UTC),
        "Local" => {
            Err(format!("location \"Local\" is not supported, because it can differ between nodes; {advice}"))
        }
        _ => TimeZone::get(name).map_err(|_| format!("unknown location {name:?}; {advice}")),
    }
}

/// One element of the top-level `time_intervals` or `mute_time_intervals`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a map with name and time_intervals")]
pub struct NamedTimeInterval {
    name: String,
    #[serde(default)]
    time_intervals: Vec<TimeInterval>,
}

/// All named time intervals of a configuration.
#[derive(Clone, Debug, Default)]
pub struct TimeIntervals(BTreeMap<String, Vec<TimeInterval>>);

impl TimeIntervals {
    /// Adds a named interval.
    ///
    /// # Errors
    /// A message if the name is empty or already in use.
    pub fn insert(&mut self, interval: &NamedTimeInterval) -> Result<(), ConfigError> {
        let NamedTimeInterval { name, time_intervals } = interval;
        if name.is_empty() {
            return Err(ConfigError("the time interval has no name".to_owned()));
        }
        if self.0.contains_key(name) {
            return Err(ConfigError(format!("duplicate time interval {name:?}")));
        }
        self.0.insert(name.clone(), time_intervals.clone());
        Ok(())
    }

    /// Checks that all time intervals of `route` are defined.
    ///
    /// # Errors
    /// A message that names the first undefined interval.
    pub fn check_route(&self, route: &RouteOptions) -> Result<(), ConfigError> {
        let mut names = route.mute_time_intervals.iter().chain(&route.active_time_intervals);
        match names.find(|name| !self.0.contains_key(*name)) {
            Some(name) => Err(ConfigError(format!("undefined time interval {name:?}"))),
            None => Ok(()),
        }
    }

    /// Returns the intervals that keep `route` from notifying at `now_ms`: all of its active intervals if
    /// none contains that time, and otherwise the mute intervals that do. If the result is empty, the route
    /// may notify.
    #[must_use]
    pub fn muted_by(&self, route: &RouteOptions, now_ms: i64) -> Vec<String> {
        let Ok(now) = Timestamp::from_millisecond(now_ms) else { return Vec::new() };
        let is_current = |name: &String| {
            self.0.get(name).into_iter().flatten().any(|interval| interval.contains(&now, &TimeZone::UTC))
        };
        if !route.active_time_intervals.is_empty() && !route.active_time_intervals.iter().any(is_current) {
            return route.active_time_intervals.clone();
        }
        route.mute_time_intervals.iter().filter(|name| is_current(name)).cloned().collect()
    }
}
