//! `tricord incidents`: lists and shows incidents, adds notes, and marks incidents as expected.

use anyhow::Result;
use clap::{Args, Subcommand};
use tricord_api::routes::incidents;
use tricord_api::types::incidents::{
    Incident, IncidentNote, IncidentParams, IncidentStatus, IncidentsParams,
};
use tricord_model::format_timestamp;

use crate::ServerConfig;
use crate::client::ReportOptions;
use crate::investigate::report::format_entity;
use crate::on_call::request::{ActorOption, render_table};
use crate::table::{escape_control_chars, variant_name};

const EXAMPLES: &str = "\
Examples:
  tricord incidents --status open
  tricord incidents show ID > postmortem.md
  tricord incidents note ID 'Rolled back to 1.4.1'
  tricord incidents expect ID 'Nightly load test'
  tricord incidents expect ID --undo";

const HEADERS: [&str; 6] = ["id", "status", "severity", "onset", "cause", "summary"];

/// Lists and shows the incidents that inspection has opened, adds notes, and marks incidents as expected
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, args_conflicts_with_subcommands = true)]
pub struct IncidentsArguments {
    #[command(subcommand)]
    command: Option<IncidentsCommand>,
    #[command(flatten)]
    list: ListArguments,
}

#[derive(Debug, Subcommand)]
enum IncidentsCommand {
    /// Lists incidents, open ones first (the default)
    List(ListArguments),
    /// Prints an incident with its evidence and timeline, as Markdown
    Show(IncidentOptions),
    /// Adds a note to the timeline of an incident
    Note {
        #[command(flatten)]
        incident: IncidentOptions,
        /// Text of the note
        text: String,
        #[command(flatten)]
        actor: ActorOption,
    },
    /// Marks an incident as expected, which resolves it and prevents its repetition for 30 days
    Expect {
        #[command(flatten)]
        incident: IncidentOptions,
        /// Reason to record in the timeline
        reason: Option<String>,
        /// Remove the mark instead
        #[arg(long, conflicts_with_all = ["reason", "by"])]
        undo: bool,
        #[command(flatten)]
        actor: ActorOption,
    },
}

#[derive(Debug, Args)]
struct ListArguments {
    /// List only the incidents with this status
    #[arg(long, value_parser = ["open", "resolved"])]
    status: Option<String>,
    /// Maximum number of incidents [default: 100]
    #[arg(long, value_name = "COUNT")]
    limit: Option<u64>,
    #[command(flatten)]
    options: ReportOptions,
}

#[derive(Debug, Args)]
struct IncidentOptions {
    /// ID of the incident, from `tricord incidents`
    id: String,
    #[command(flatten)]
    options: ReportOptions,
}

/// Runs the subcommand. The default is `list`.
pub async fn run(arguments: &IncidentsArguments, overrides: &dyn ServerConfig) -> Result<()> {
    let (incident, request, outcome) = match &arguments.command {
        None => return list(&arguments.list, overrides).await,
        Some(IncidentsCommand::List(arguments)) => return list(arguments, overrides).await,
        Some(IncidentsCommand::Show(incident)) => return show(incident, overrides).await,
        Some(IncidentsCommand::Note { incident, text, actor }) => {
            let note = IncidentNote { text: text.clone(), by: actor.name().unwrap_or_default() };
            (incident, incidents::ADD_NOTE.json_request(&note)?, "has a new note")
        }
        Some(IncidentsCommand::Expect { incident, undo: true, .. }) => {
            (incident, incidents::UNMARK_EXPECTED.request(&()), "is not marked as expected")
        }
        Some(IncidentsCommand::Expect { incident, reason, actor, .. }) => {
            let text = reason.clone().unwrap_or_default();
            let note = IncidentNote { text, by: actor.name().unwrap_or_default() };
            (incident, incidents::MARK_EXPECTED.json_request(&note)?, "is marked as expected")
        }
    };

    let IncidentOptions { id, options } = incident;
    let server = options.client.api_client(overrides)?;
    let (_, response) = server.call(request.with_segment(id)?).await?;
    response.print(options.json, format!("Incident {id} {outcome}.\n"))
}

async fn list(arguments: &ListArguments, overrides: &dyn ServerConfig) -> Result<()> {
    let ListArguments { status, limit, options } = arguments;
    let status = status.clone().unwrap_or_default();
    let params = IncidentsParams { status, limit: *limit, ..IncidentsParams::default() };

    let server = options.client.api_client(overrides)?;
    let (list, response) = server.call(incidents::LIST.request(&params)).await?;

    if !list.inspection_enabled {
        tracing::warn!(
            "continuous inspection is disabled; set rules.inspection_interval to open new incidents"
        );
    }
    options.print(&response, render_table("incidents", &HEADERS, list.incidents.iter().map(render_row)))
}

async fn show(incident: &IncidentOptions, overrides: &dyn ServerConfig) -> Result<()> {
    let IncidentOptions { id, options } = incident;
    let format = if options.json { "json" } else { "markdown" };
    let request = incidents::GET_INCIDENT.request(&IncidentParams { format: format.to_owned() });

    let server = options.client.api_client(overrides)?;
    let response = server.fetch(request.with_segment(id)?.returning()).await?;
    // Markdown has no envelope, but an error does.
    if !response.status.is_success() {
        response.ensure_success()?;
    }

    let markdown: String = response.body.lines().map(|line| escape_control_chars(line) + "\n").collect();
    options.print(&response, markdown)
}

fn render_row(incident: &Incident) -> Vec<String> {
    let status_note = match incident.status {
        IncidentStatus::Open if incident.recovered_s.is_some() => " (recovering)",
        IncidentStatus::Resolved if incident.expected_until_s.is_some() => " (expected)",
        _ => "",
    };

    vec![
        escape_control_chars(&incident.id),
        variant_name(&incident.status) + status_note,
        incident.severity.as_str().to_owned(),
        format_timestamp(incident.onset_s.saturating_mul(1000)),
        format_entity(&incident.cause.entity),
        escape_control_chars(&incident.summary),
    ]
}
