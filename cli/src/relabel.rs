//! `tricord relabel`: prints, replaces, tries and deletes a tenant's write relabeling rules.

use std::path::PathBuf;

use anyhow::Result;
use clap::{Args, Subcommand};
use tricord_api::routes::admin;
use tricord_api::types::relabeling::{
    RelabelChangeParams, RelabelDryRunParams, RelabelExample, RelabelReport, RelabelRules,
};
use tricord_config_file::read_rule_file;

use crate::ServerConfig;
use crate::client::{ApiClient, ClientOptions};
use crate::stderr;
use crate::table::{self, escape_control_chars, variant_name};

const EXAMPLES: &str = "Examples:
  tricord relabel set rules.yaml --dry-run
  tricord relabel set rules.yaml
  tricord relabel get --tenant shop";

/// Manages the rules that relabel or drop metrics when they are written
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct RelabelArguments {
    #[command(subcommand)]
    command: RelabelCommand,
}

#[derive(Debug, Subcommand)]
enum RelabelCommand {
    Get(GetArguments),
    Set(SetArguments),
    Delete(DeleteArguments),
}

/// Prints a tenant's write relabeling rules
#[derive(Debug, Args)]
struct GetArguments {
    #[command(flatten)]
    client: ClientOptions,
    /// Print the JSON response, which includes the revision
    #[arg(long)]
    json: bool,
}

/// Replaces a tenant's write relabeling rules
#[derive(Debug, Args)]
struct SetArguments {
    /// YAML file with a list of rules, as in Prometheus' write_relabel_configs
    file: PathBuf,
    #[command(flatten)]
    client: ClientOptions,
    /// Fail unless the current rules have this revision, which is 0 if there are none
    #[arg(long, conflicts_with = "dry_run")]
    revision: Option<u64>,
    /// Print the effect of the rules on recent series without changing anything
    #[arg(long)]
    dry_run: bool,
    /// Limit the dry run to the series that match this selector; may be repeated
    #[arg(long = "match", value_name = "SELECTOR", requires = "dry_run")]
    selectors: Vec<String>,
    /// Let the dry run succeed even if shards are missing or may be missing their newest writes
    #[arg(long, requires = "dry_run")]
    allow_partial: bool,
    /// Print the JSON response
    #[arg(long)]
    json: bool,
}

/// Deletes a tenant's write relabeling rules
#[derive(Debug, Args)]
struct DeleteArguments {
    #[command(flatten)]
    client: ClientOptions,
    /// Fail unless the current rules have this revision
    #[arg(long)]
    revision: Option<u64>,
}

/// Runs a `tricord relabel` subcommand.
pub async fn run(arguments: &RelabelArguments, overrides: &dyn ServerConfig) -> Result<()> {
    match &arguments.command {
        RelabelCommand::Get(arguments) => get(&arguments.client.api_client(overrides)?, arguments).await,
        RelabelCommand::Set(arguments) => set(&arguments.client.api_client(overrides)?, arguments).await,
        RelabelCommand::Delete(arguments) => {
            let server = arguments.client.api_client(overrides)?;
            let params = RelabelChangeParams { revision: arguments.revision };
            server.call(admin::DELETE_RELABELING.request(&params)).await?;
            table::print("Deleted the write relabeling rules.\n")
        }
    }
}

async fn get(server: &ApiClient, arguments: &GetArguments) -> Result<()> {
    let (RelabelRules { rules, .. }, response) = server.call(admin::GET_RELABELING.request(&())).await?;
    if arguments.json {
        return table::print(&format!("{}\n", response.to_json()?));
    }

    if rules.is_empty() {
        stderr::print("The tenant has no write relabeling rules.\n");
        return Ok(());
    }
    table::print(&format!("{}\n", rules.strip_suffix('\n').unwrap_or(&rules)))
}

async fn set(server: &ApiClient, arguments: &SetArguments) -> Result<()> {
    let rules = read_rule_file(&arguments.file)?;

    if !arguments.dry_run {
        let request = admin::PUT_RELABELING.request(&RelabelChangeParams { revision: arguments.revision });
        let (stored, response) = server.call(request.with_body("application/yaml", rules.into())).await?;
        let message = format!("Stored the write relabeling rules as revision {}.\n", stored.revision);
        return response.print(arguments.json, message);
    }

    let params = RelabelDryRunParams { rules, selectors: arguments.selectors.clone(), limit: None };
    let (report, response) = server.call(admin::TRY_RELABELING.request(&params).into_form()).await?;
    response.print(arguments.json, render_dry_run(&report))?;
    response.ensure_complete(arguments.allow_partial)
}

fn render_dry_run(report: &RelabelReport) -> String {
    let RelabelReport {
        series_before: before,
        series_after: after,
        dropped,
        changed,
        colliding,
        invalid,
        ..
    } = report;
    let summary = format!(
        "{before} series before, {after} after: {dropped} dropped, {changed} changed, {colliding} colliding, \
         {invalid} invalid\n"
    );

    let row = |example: &RelabelExample| {
        let outcome = example.after.as_deref().or(example.reason.as_deref()).unwrap_or_default();
        vec![
            variant_name(&example.result),
            escape_control_chars(&example.before),
            escape_control_chars(outcome),
        ]
    };
    let rows: Vec<Vec<String>> = report.examples.iter().map(row).collect();
    if rows.is_empty() {
        return summary;
    }
    format!("{summary}\n{}", table::render(&["example", "before", "after"], &rows))
}
