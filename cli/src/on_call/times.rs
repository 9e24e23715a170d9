//! Parses the times that users type, and formats the times of responses.

use anyhow::{Context, Result, ensure};
use clap::Args;
use jiff::civil::{DateTime, Time};
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Span, Timestamp, ZonedDateTime};
use tricord_model::HumanDuration;
use tricord_model::text::format_duration;
use tricord_model::time_units::DAY_MS;

use crate::query;

/// A shorter number is more likely a mistyped hour or year than Unix seconds.
const MIN_UNIX_SECONDS_DIGITS: usize = 9;

// Not a doc comment: that would become the help of the commands.
#[derive(Debug, Args)]
pub(super) struct PeriodOptions {
    /// Start, such as 18:00 (today), '2026-05-01 09:00' or an RFC 3339 time [default: now]
    #[arg(long, value_name = "TIME")]
    start: Option<String>,
    /// End, such as 09:00 (the next after the start), '2026-05-04 09:00' or an RFC 3339 time
    #[arg(long, value_name = "TIME", conflicts_with = "duration")]
    end: Option<String>,
    /// Length of the period, such as 8h or 1w
    #[arg(long = "for", value_name = "DURATION")]
    duration: Option<HumanDuration>,
}

/// A period whose start is before its end.
#[derive(Debug)]
pub(super) struct Period {
    pub(super) start: Timestamp,
    pub(super) end: Timestamp,
}

impl PeriodOptions {
    /// Returns whether `--start` is set.
    pub(super) fn has_start(&self) -> bool {
        self.start.is_some()
    }

    /// Returns the period. Local times are in the zone of `now`. Without `default_duration`, either `--end` or
    /// `--for` is required.
    pub(super) fn resolve(
        &self,
        now: &ZonedDateTime,
        default_duration: Option<HumanDuration>,
    ) -> Result<Period> {
        let start = match &self.start {
            Some(text) => parse_time("--start", text, now)?.to_zoned_datetime(now.time_zone().clone()),
            None => now.clone(),
        };
        let end = match &self.end {
            Some(text) => parse_end(text, &start)?,
            None => {
                let duration = self.duration.or(default_duration);
                let duration =
                    duration.context("the end is missing; use --for, such as --for 8h, or --end")?;
                add_duration(&start, duration).with_context(|| format!("--for {duration} is too long"))?
            }
        };
        let start = start.timestamp();
        ensure!(start < end, "the end ({end:.0}) must be after the start ({start:.0})");
        Ok(Period { start, end })
    }
}

/// Returns the current time in `zone`, in whole seconds.
pub(super) fn now_in(zone: TimeZone) -> ZonedDateTime {
    Timestamp::from_second(Timestamp::now().as_second()).unwrap_or_default().to_zoned_datetime(zone)
}

/// Parses the value of `flag`: RFC 3339, Unix seconds, or a local time in the zone of `reference`. A time
/// without a date is on the date of `reference`.
pub(super) fn parse_time(flag: &str, text: &str, reference: &ZonedDateTime) -> Result<Timestamp> {
    let absolute = query::parse_time(text).ok().filter(|_| text.len() >= MIN_UNIX_SECONDS_DIGITS);
    let local = || {
        let time = parse_time_of_day(text).map(|time| reference.date().to_datetime(time));
        reference.time_zone().to_timestamp(time.or_else(|| text.parse::<DateTime>().ok())?).ok()
    };
    absolute.or_else(local).with_context(|| {
        format!("{flag} {text:?} is not a time; use a value such as 18:00, '2026-05-01 09:00' or 2026-05-01T07:00:00Z")
    })
}

fn parse_time_of_day(text: &str) -> Option<Time> {
    Time::strptime("%H:%M", text).ok()
}

/// Parses `--end`. A time without a date is its first occurrence after `start`.
fn parse_end(text: &str, start: &ZonedDateTime) -> Result<Timestamp> {
    let end = parse_time("--end", text, start)?;
    if parse_time_of_day(text).is_some() && end <= start.timestamp() {
        return parse_time("--end", text, &start.tomorrow()?);
    }
    Ok(end)
}

/// Adds whole days in calendar time, so that a period that starts at a handover also ends at one.
fn add_duration(start: &ZonedDateTime, duration: HumanDuration) -> Option<Timestamp> {
    let duration_ms = duration.as_millis().cast_signed();
    let end = match duration_ms % DAY_MS {
        0 => start.checked_add(Span::new().try_days(duration_ms / DAY_MS).ok()?),
        _ => start.checked_add(SignedDuration::from_millis(duration_ms)),
    };
    Some(end.ok()?.timestamp())
}

/// Reads an RFC 3339 time of a response.
pub(super) fn read_time(time: &str) -> Option<Timestamp> {
    time.parse().ok()
}

/// Formats a time of a response in UTC, in whole seconds. An empty time stays empty.
pub(super) fn format_utc(time: &str) -> String {
    read_time(time).map(|time| format!("{time:.0}")).unwrap_or_default()
}

/// Formats a time of a response as `Mon 2026-01-05 09:00 CET`. An empty time stays empty.
pub(super) fn format_local(time: &str, zone: &TimeZone) -> String {
    let local = read_time(time).map(|time| time.to_zoned_datetime(zone.clone()));
    local.map(|local| local.strftime("%a %Y-%m-%d %H:%M %Z").to_string()).unwrap_or_default()
}

/// Formats a time of a response as `in 4m10s` or `2h5m ago`. An empty time stays empty.
pub(super) fn format_relative(time: &str, now: Timestamp) -> String {
    match read_time(time).map(|time| time.as_second() - now.as_second()) {
        None => String::new(),
        Some(0) => "now".to_owned(),
        Some(seconds @ 1..) => format!("in {}", format_seconds(seconds)),
        Some(seconds) => format!("{} ago", format_seconds(-seconds)),
    }
}

/// Formats a duration, rounded to its two largest units.
pub(super) fn format_seconds(seconds: i64) -> String {
    let unit = match seconds {
        ..3_600 => 1,
        3_600..86_400 => 60,
        86_400.. => 3_600,
    };
    format_duration((seconds.saturating_add(unit / 2) / unit).saturating_mul(unit * 1_000))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Resolves a period at noon on the Saturday before Berlin changes to summer time.
    fn resolve(start: Option<&str>, end: Option<&str>, duration: Option<&str>) -> Result<String> {
        let options = PeriodOptions {
            start: start.map(str::to_owned),
            end: end.map(str::to_owned),
            duration: duration.map(|text| text.parse().unwrap()),
        };
        let now: ZonedDateTime = "2026-03-28T12:00[Europe/Berlin]".parse().unwrap();
        let Period { start, end } = options.resolve(&now, None)?;
        Ok(format!("{} to {}", start.strftime("%d %H:%M"), end.strftime("%d %H:%M")))
    }

    #[test]
    fn resolves_local_and_absolute_times() {
        for (start, end, duration, expected_utc) in [
            (None, None, Some("8h"), "28 11:00 to 28 19:00"),
            (None, None, Some("1d"), "28 11:00 to 29 10:00"),
            (None, Some("18:00"), None, "28 11:00 to 28 17:00"),
            (Some("18:00"), Some("9:00"), None, "28 17:00 to 29 07:00"),
            (Some("2026-03-30 09:00"), Some("2026-03-31"), None, "30 07:00 to 30 22:00"),
            (Some("2026-03-30T09:00:00-04:00"), Some("18:00"), None, "30 13:00 to 30 16:00"),
            (Some("1774872000"), None, Some("90m"), "30 12:00 to 30 13:30"),
        ] {
            assert_eq!(resolve(start, end, duration).unwrap(), expected_utc);
        }
    }

    #[test]
    fn rejects_invalid_periods() {
        for (end, duration, expected) in [
            (None, None, "use --for"),
            (Some("18"), None, "--end \"18\" is not a time"),
            (Some("2026-03-27"), None, "must be after the start"),
            (None, Some("0"), "must be after the start"),
            (None, Some("99999y"), "too long"),
        ] {
            let error = resolve(None, end, duration).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn formats_times_of_responses() {
        let now: Timestamp = "2026-01-05T08:00:00Z".parse().unwrap();
        for (time, expected) in
            [("2026-01-05T08:04:10Z", "in 4m10s"), ("2026-01-05T05:55:20Z", "2h5m ago"), ("\u{1b}[2J", "")]
        {
            assert_eq!(format_relative(time, now), expected);
        }
        let (time, berlin) = ("2026-01-05T08:00:00.25Z", TimeZone::get("Europe/Berlin").unwrap());
        assert_eq!(format_local(time, &berlin), "Mon 2026-01-05 09:00 CET");
        assert_eq!(format_utc(time), "2026-01-05T08:00:00Z");
    }
}
