//! The commands that show who is on call, now and later.

use anyhow::{Result, bail};
use clap::Args;
use jiff::tz::TimeZone;
use serde_json::Value;
use tricord_api::routes::on_call;
use tricord_api::types::on_call::{OnCallRangeParams, OnCallSchedule, OnCallTime, ScheduleList};
use tricord_model::HumanDuration;

use super::request::{RequestOptions, call, render_table};
use super::times::{Period, PeriodOptions, format_local, now_in, read_time};
use crate::ServerConfig;
use crate::client::ApiClient;
use crate::table::escape_control_chars;

const DEFAULT_PERIOD: HumanDuration = HumanDuration::from_days(14);
/// Shown in place of a person during a gap. The parentheses are not valid in a name.
const NOBODY: &str = "(nobody)";

#[derive(Debug, Args)]
pub(super) struct WhoArguments {
    /// Show only this schedule
    schedule: Option<String>,
    #[command(flatten)]
    options: RequestOptions,
}

#[derive(Debug, Args)]
pub(super) struct ScheduleArguments {
    /// Show only this schedule. Times without an offset are then in its time zone, and otherwise in UTC
    schedule: Option<String>,
    #[command(flatten)]
    period: PeriodOptions,
    #[command(flatten)]
    options: RequestOptions,
}

pub(super) async fn who(arguments: &WhoArguments, settings: &dyn ServerConfig) -> Result<()> {
    let WhoArguments { schedule, options } = arguments;
    let (schedules, json) = fetch_schedules(&options.connect(settings)?, schedule.as_deref(), None).await?;
    let rows = schedules.iter().map(render_current_shift);
    options.print(&json, || render_table("schedules", &["schedule", "on call", "until", "next"], rows))
}

pub(super) async fn list_shifts(arguments: &ScheduleArguments, settings: &dyn ServerConfig) -> Result<()> {
    let ScheduleArguments { schedule, period, options } = arguments;
    let client = options.connect(settings)?;
    let zone = match schedule {
        Some(name) => fetch_time_zone(&client, name).await?,
        None => TimeZone::UTC,
    };
    let period = period.resolve(&now_in(zone), Some(DEFAULT_PERIOD))?;
    let (schedules, json) = fetch_schedules(&client, schedule.as_deref(), Some(period)).await?;
    let rows = schedules.iter().flat_map(render_shifts);
    options
        .print(&json, || render_table("schedules", &["schedule", "start", "end", "person", "override"], rows))
}

/// Requests the schedules for `period`, and keeps only the schedule `name` if it is set. Also returns the body
/// for `--json`.
pub(super) async fn fetch_schedules(
    client: &ApiClient,
    name: Option<&str>,
    period: Option<Period>,
) -> Result<(Vec<OnCallSchedule>, Value)> {
    let range = OnCallRangeParams {
        start: period.as_ref().map(|period| OnCallTime(period.start.as_millisecond())),
        end: period.as_ref().map(|period| OnCallTime(period.end.as_millisecond())),
    };
    let (ScheduleList { mut schedules }, mut json) = call(client, on_call::SCHEDULES.request(&range)).await?;
    let Some(name) = name else { return Ok((schedules, json)) };

    let known: Vec<String> = schedules.iter().map(|schedule| escape_control_chars(&schedule.name)).collect();
    schedules.retain(|schedule| schedule.name == name);
    if known.is_empty() {
        bail!("unknown schedule {name:?}; the server's --on-call-config file defines none");
    } else if schedules.is_empty() {
        bail!("unknown schedule {name:?}; expected one of {}", known.join(", "));
    }

    if let Some(Value::Array(listed)) = json.pointer_mut("/data/schedules") {
        listed.retain(|entry| entry["name"] == name);
    }
    Ok((schedules, json))
}

/// Requests the time zone of the schedule `name`.
pub(super) async fn fetch_time_zone(client: &ApiClient, name: &str) -> Result<TimeZone> {
    let (schedules, _) = fetch_schedules(client, Some(name), None).await?;
    let zone =
        schedules.first().map(|schedule| escape_control_chars(&schedule.time_zone)).unwrap_or_default();
    let Ok(zone) = TimeZone::get(&zone) else {
        bail!("the time zone {zone} is unknown to this version of tricord; use the server's version");
    };
    Ok(zone)
}

/// Returns the zone in which to show the times of a schedule. The output names the zone, so UTC is a safe
/// fallback.
pub(super) fn display_zone(schedule: &OnCallSchedule) -> TimeZone {
    TimeZone::get(&schedule.time_zone).unwrap_or(TimeZone::UTC)
}

/// A shift or a gap.
struct TimelineEntry<'a> {
    person: &'a str,
    start: &'a str,
    end: &'a str,
    override_id: Option<&'a str>,
}

/// Returns the shifts and gaps of a schedule in time order.
fn timeline(schedule: &OnCallSchedule) -> Vec<TimelineEntry<'_>> {
    let mut periods = Vec::new();
    for shift in &schedule.shifts {
        let override_id = shift.override_id.as_deref();
        periods.push(TimelineEntry {
            person: &shift.person,
            start: &shift.start,
            end: &shift.end,
            override_id,
        });
    }
    for gap in &schedule.gaps {
        periods.push(TimelineEntry { person: NOBODY, start: &gap.start, end: &gap.end, override_id: None });
    }

    periods.sort_by_key(|period| read_time(period.start));
    periods
}

/// Renders the first two periods of a schedule whose range starts now.
fn render_current_shift(schedule: &OnCallSchedule) -> Vec<String> {
    let describe = |period: &TimelineEntry<'_>| {
        escape_control_chars(period.person) + if period.override_id.is_some() { " (override)" } else { "" }
    };
    let periods = timeline(schedule);
    let next = periods.get(1);
    // Without a next period, the current one outlasts the range.
    let until = next.map(|next| next.start).or_else(|| schedule.on_call.as_ref()?.until.as_deref());
    vec![
        escape_control_chars(&schedule.name),
        periods.first().map(describe).unwrap_or_default(),
        format_local(until.unwrap_or_default(), &display_zone(schedule)),
        next.map(describe).unwrap_or_default(),
    ]
}

fn render_shifts(schedule: &OnCallSchedule) -> Vec<Vec<String>> {
    let zone = display_zone(schedule);
    let render_row = |period: &TimelineEntry<'_>| {
        vec![
            escape_control_chars(&schedule.name),
            format_local(period.start, &zone),
            format_local(period.end, &zone),
            escape_control_chars(period.person),
            escape_control_chars(period.override_id.unwrap_or_default()),
        ]
    };
    timeline(schedule).iter().map(render_row).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn shows_gaps_between_shifts_in_local_time() {
        let schedule = json!({
            "name": "primary",
            "people": [],
            "overrides": [],
            "time_zone": "Europe/Berlin",
            "shifts": [{"person": "substitute", "start": "2026-01-05T08:00:00Z", "end": "2026-01-05T17:00:00Z", "override_id": "7"}],
            "gaps": [{"start": "2026-01-05T06:00:00Z", "end": "2026-01-05T08:00:00Z"}],
        });
        let schedule: OnCallSchedule = serde_json::from_slice(schedule.to_string().as_bytes()).unwrap();
        let handover = "Mon 2026-01-05 09:00 CET";
        assert_eq!(render_current_shift(&schedule), ["primary", NOBODY, handover, "substitute (override)"]);
        assert_eq!(
            render_shifts(&schedule)[1],
            ["primary", handover, "Mon 2026-01-05 18:00 CET", "substitute", "7"]
        );
    }
}
