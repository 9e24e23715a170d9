//! `tricord traces`: erases traces, and shows whether their bytes are gone.

use std::io::IsTerminal;
use std::process::ExitCode;

use anyhow::{Result, ensure};
use clap::{ArgGroup, Args, Subcommand};
use tricord_api::client::parse_parameter;
use tricord_api::routes::admin;
use tricord_api::types::erasure::{ErasedTrace, ErasureParams, ErasureReport};
use tricord_model::format_timestamp;

use crate::ServerConfig;
use crate::client::{ApiClient, ClientOptions};
use crate::stderr;
use crate::table::{self, escape_control_chars, format_count};

/// The exit status of `erasure-status` while an erasure is unfinished.
const UNFINISHED_STATUS: u8 = 3;
const MAX_PRINTED_TRACES: usize = 20;

const EXAMPLES: &str = "\
Examples:
  tricord traces erase --attribute user.id=4711 --dry-run
  tricord traces erase --attribute user.id=4711 --tenant shop
  tricord traces erase --id 4bf92f3577b34da6a3ce929d0e0e4736 --yes
  tricord traces erasure-status";

/// Erases traces, for example for a privacy request
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct TracesArguments {
    #[command(subcommand)]
    command: TracesCommand,
}

#[derive(Debug, Subcommand)]
enum TracesCommand {
    Erase(EraseArguments),
    ErasureStatus(StatusArguments),
}

/// Permanently erases whole traces, including their copies in snapshots
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("selection").required(true))]
struct EraseArguments {
    /// Erase the trace with this ID; may be repeated
    #[arg(long = "id", value_name = "TRACE_ID", group = "selection")]
    trace_ids: Vec<String>,
    /// Erase the traces that have this attribute anywhere
    #[arg(long, value_name = "NAME=VALUE", group = "selection")]
    attribute: Option<String>,
    /// Erase the traces that match this TraceQL search
    #[arg(long, value_name = "TRACEQL", group = "selection")]
    query: Option<String>,
    /// Search from this time, in RFC 3339 or Unix seconds [default: all stored data]
    #[arg(long, value_name = "TIME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    start: Option<String>,
    /// Search until this time
    #[arg(long, value_name = "TIME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    end: Option<String>,
    /// List the traces without erasing them
    #[arg(long)]
    dry_run: bool,
    /// Erase without a confirmation prompt
    #[arg(long, conflicts_with = "dry_run")]
    yes: bool,
    /// Print the JSON response
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    client: ClientOptions,
}

/// Shows whether all erased traces are gone from disk (exit status 0) or not yet (3)
#[derive(Debug, Args)]
struct StatusArguments {
    /// Print the JSON response
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    client: ClientOptions,
}

/// Runs a `tricord traces` subcommand.
pub async fn run(arguments: &TracesArguments, overrides: &dyn ServerConfig) -> Result<ExitCode> {
    match &arguments.command {
        TracesCommand::Erase(arguments) => {
            erase(&arguments.client.api_client(overrides)?, arguments).await?;
            Ok(ExitCode::SUCCESS)
        }
        TracesCommand::ErasureStatus(arguments) => {
            print_status(&arguments.client.api_client(overrides)?, arguments.json).await
        }
    }
}

async fn erase(server: &ApiClient, arguments: &EraseArguments) -> Result<()> {
    let mut params = ErasureParams {
        trace_ids: arguments.trace_ids.clone(),
        attribute: arguments.attribute.clone().unwrap_or_default(),
        query: arguments.query.clone().unwrap_or_default(),
        start: parse_parameter("start", arguments.start.as_deref())?,
        end: parse_parameter("end", arguments.end.as_deref())?,
        dry_run: Some(true),
    };

    if !arguments.dry_run && !arguments.yes {
        let (preview, _) = server.call(admin::ERASE_TRACES.request(&params).into_form()).await?;
        stderr::print(&render_report(&preview));
        confirm()?;
    }

    // A form keeps the searched value out of the access logs of reverse proxies.
    params.dry_run = Some(arguments.dry_run);
    let (report, response) = server.call(admin::ERASE_TRACES.request(&params).into_form()).await?;
    response.print(arguments.json, render_report(&report))
}

fn confirm() -> Result<()> {
    ensure!(std::io::stdin().is_terminal(), "nothing was erased; add --yes to erase without a prompt");

    stderr::print("An erasure cannot be undone. Type \"erase\" to continue: ");
    let mut input = String::new();
    std::io::stdin().read_line(&mut input)?;
    ensure!(input.trim() == "erase", "nothing was erased");
    Ok(())
}

fn render_report(report: &ErasureReport) -> String {
    let to_row = |trace: &ErasedTrace| {
        let cells = [
            trace.trace_id.clone(),
            format_timestamp(trace.start_ms),
            trace.spans.to_string(),
            trace.service.clone(),
            trace.name.clone(),
            trace.snapshots.join(","),
        ];
        cells.iter().map(|cell| escape_control_chars(cell)).collect::<Vec<_>>()
    };
    let rows: Vec<Vec<String>> = report.traces.iter().take(MAX_PRINTED_TRACES).map(to_row).collect();

    let mut text = String::new();
    if !rows.is_empty() {
        text = table::render(&["TRACE ID", "START", "SPANS", "SERVICE", "NAME", "SNAPSHOTS"], &rows);
    }
    if report.trace_count > rows.len() as u64 {
        text.push_str("Only the newest traces are shown; --json lists up to 10,000.\n");
    }

    let count = format_count(report.trace_count, "trace");
    text.push_str(&match (report.dry_run, report.has_more) {
        (true, true) => format!("Would erase at least {count}.\n"),
        (true, false) => format!("Would erase {count}.\n"),
        (false, _) => {
            format!("Erased {count}. `tricord traces erasure-status` shows when the bytes are gone.\n")
        }
    });
    text
}

async fn print_status(server: &ApiClient, as_json: bool) -> Result<ExitCode> {
    let (status, response) = server.call(admin::ERASURE_STATUS.request(&())).await?;
    if status.complete {
        response
            .print(as_json, "Complete: no erased spans remain on disk or in cold storage.\n".to_owned())?;
        return Ok(ExitCode::SUCCESS);
    }

    let text = format!(
        "Not complete yet.\n\
         Replicas that are rewriting their files:                    {}\n\
         Replicas whose replaced cold objects are not deleted yet:   {}\n\
         Data nodes that are unreachable or catching up:             {}\n",
        status.replicas_on_disk, status.replicas_in_cold_storage, status.unverified_nodes
    );
    response.print(as_json, text)?;
    Ok(ExitCode::from(UNFINISHED_STATUS))
}
