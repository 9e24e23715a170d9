//! `tricord on-call override`: puts substitutes on call.

use anyhow::Result;
use clap::{Args, Subcommand};
use jiff::SignedDuration;
use jiff::tz::TimeZone;
use tricord_api::routes::on_call;
use tricord_api::types::on_call::{OnCallActorParams, OnCallOverride, OnCallTime, ScheduleOverrideRequest};

use super::request::{ActorOption, RequestOptions, call, parse_id, render_table};
use super::schedules::{display_zone, fetch_schedules, fetch_time_zone};
use super::times::{Period, PeriodOptions, format_local, now_in};
use crate::ServerConfig;
use crate::client::ApiClient;
use crate::table::{escape_control_chars, escape_optional};

const ADD_EXAMPLES: &str = "\
Times without an offset are in the time zone of the schedule.

Examples:
  tricord on-call override add primary substitute --for 8h
  tricord on-call override add primary substitute --start 18:00 --end 09:00
  tricord on-call override add primary substitute --replaces team-lead --for 2w";

const HEADERS: [&str; 8] = ["id", "schedule", "person", "replaces", "start", "end", "created by", "comment"];
/// The longest range that the schedules API accepts.
const LIST_RANGE: SignedDuration = SignedDuration::from_hours(400 * 24);

#[derive(Debug, Subcommand)]
pub(super) enum OverrideCommand {
    /// Puts a substitute on call for a period. If overrides overlap, the newest wins
    #[command(after_help = ADD_EXAMPLES)]
    Add(Box<AddArguments>),
    /// Lists the current and future overrides
    List {
        /// List only the overrides of this schedule
        schedule: Option<String>,
        #[command(flatten)]
        options: RequestOptions,
    },
    /// Deletes an override
    Delete {
        /// ID of the override, from `tricord on-call override list`
        #[arg(value_parser = parse_id)]
        id: String,
        #[command(flatten)]
        actor: ActorOption,
        #[command(flatten)]
        options: RequestOptions,
    },
}

#[derive(Debug, Args)]
pub(super) struct AddArguments {
    /// Name of the schedule
    schedule: String,
    /// Name of the substitute
    person: String,
    #[command(flatten)]
    period: PeriodOptions,
    /// Take over only the shifts of this person [default: all shifts and gaps]
    #[arg(long, value_name = "PERSON")]
    replaces: Option<String>,
    /// Reason for the override
    #[arg(long, value_name = "TEXT")]
    comment: Option<String>,
    #[command(flatten)]
    actor: ActorOption,
    #[command(flatten)]
    options: RequestOptions,
}

pub(super) async fn run(command: &OverrideCommand, settings: &dyn ServerConfig) -> Result<()> {
    match command {
        OverrideCommand::Add(arguments) => add(arguments, settings).await,
        OverrideCommand::List { schedule, options } => list(schedule.as_deref(), options, settings).await,
        OverrideCommand::Delete { id, actor, options } => {
            let parameters = OnCallActorParams { by: actor.name().unwrap_or_default() };
            let request = on_call::DELETE_OVERRIDE.request(&parameters).with_segment(id)?;
            let (_, json) = call(&options.connect(settings)?, request).await?;
            options.print(&json, || format!("Deleted override {id}.\n"))
        }
    }
}

async fn add(arguments: &AddArguments, settings: &dyn ServerConfig) -> Result<()> {
    let AddArguments { schedule, person, period, replaces, comment, actor, options } = arguments;
    let client = options.connect(settings)?;
    let zone = fetch_time_zone(&client, schedule).await?;
    let Period { start, end } = period.resolve(&now_in(zone.clone()), None)?;

    let body = ScheduleOverrideRequest {
        schedule: schedule.clone(),
        person: person.clone(),
        replaces: replaces.clone(),
        // The server's clock decides when "now" is.
        start: period.has_start().then(|| OnCallTime(start.as_millisecond())),
        end: OnCallTime(end.as_millisecond()),
        comment: comment.clone(),
        by: actor.name(),
    };
    let (added, json) = call(&client, on_call::ADD_OVERRIDE.json_request(&body)?).await?;

    let row = render_row(&added, &zone);
    options.print(&json, || render_table("overrides", &HEADERS, std::iter::once(row)))?;
    // The override exists, so a failed check must not fail the command.
    if replaces.is_some()
        && matches!(has_shift(&client, schedule, &added.id, Period { start, end }).await, Ok(false))
    {
        tracing::warn!(
            "the override has no effect, because the person of --replaces has no shift in that period"
        );
    }
    Ok(())
}

/// Returns whether the override `id` puts its substitute on call during `period`.
async fn has_shift(client: &ApiClient, schedule: &str, id: &str, period: Period) -> Result<bool> {
    let (schedules, _) = fetch_schedules(client, Some(schedule), Some(period)).await?;
    let mut shifts = schedules.iter().flat_map(|schedule| &schedule.shifts);
    Ok(shifts.any(|shift| shift.override_id.as_deref() == Some(id)))
}

async fn list(schedule: Option<&str>, options: &RequestOptions, settings: &dyn ServerConfig) -> Result<()> {
    let start = now_in(TimeZone::UTC).timestamp();
    let period = Period { start, end: start.checked_add(LIST_RANGE)? };
    let (schedules, json) = fetch_schedules(&options.connect(settings)?, schedule, Some(period)).await?;
    let rows = schedules.iter().flat_map(|schedule| {
        let zone = display_zone(schedule);
        schedule.overrides.iter().map(move |entry| render_row(entry, &zone))
    });
    options.print(&json, || render_table("overrides", &HEADERS, rows))
}

fn render_row(entry: &OnCallOverride, zone: &TimeZone) -> Vec<String> {
    vec![
        escape_control_chars(&entry.id),
        escape_control_chars(&entry.schedule),
        escape_control_chars(&entry.person),
        escape_optional(&entry.replaces),
        format_local(&entry.start, zone),
        format_local(&entry.end, zone),
        escape_control_chars(&entry.created_by),
        escape_control_chars(&entry.comment),
    ]
}
