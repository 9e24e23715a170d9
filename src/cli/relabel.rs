//! `tricord relabel`: prints, replaces, tries and deletes a tenant's write relabeling rules.

use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::{Args, Subcommand};
use reqwest::Method;
use serde_json::Value;

use crate::cli::client::{ApiClient, ClientOptions};
use crate::cli::json_response::{items, log_annotations, parse_response, text};
use crate::cli::{stderr, table};
use crate::config::CliOverrides;

const ENDPOINT: &str = "write_relabel_configs";
const EXAMPLES: &str = "Examples:
  tricord relabel set rules.yaml --dry-run
  tricord relabel set rules.yaml
  tricord relabel get --tenant shop";

/// Manages the rules that relabel or drop metrics when they are written
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct RelabelArguments {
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
pub(crate) async fn run(arguments: &RelabelArguments, overrides: &CliOverrides) -> Result<()> {
    match &arguments.command {
        RelabelCommand::Get(arguments) => get(&arguments.client.api_client(overrides)?, arguments).await,
        RelabelCommand::Set(arguments) => set(&arguments.client.api_client(overrides)?, arguments).await,
        RelabelCommand::Delete(arguments) => {
            let server = arguments.client.api_client(overrides)?;
            change(&server, Method::DELETE, arguments.revision, String::new()).await?;
            table::print("Deleted the write relabeling rules.\n")
        }
    }
}

async fn get(server: &ApiClient, arguments: &GetArguments) -> Result<()> {
    let body = parse_response(&server.get_prometheus(ENDPOINT, &[]).await?)?;
    if arguments.json {
        return table::print(&format!("{body}\n"));
    }
    let rules = body["data"]["rules"].as_str().unwrap_or_default();
    if rules.is_empty() {
        stderr::print("The tenant has no write relabeling rules.\n");
        return Ok(());
    }
    table::print(&format!("{}\n", rules.strip_suffix('\n').unwrap_or(rules)))
}

async fn set(server: &ApiClient, arguments: &SetArguments) -> Result<()> {
    let path = &arguments.file;
    let rules = std::fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))?;
    if !arguments.dry_run {
        let body = change(server, Method::PUT, arguments.revision, rules).await?;
        let message =
            format!("Stored the write relabeling rules as revision {}.\n", body["data"]["revision"]);
        return table::print(&if arguments.json { format!("{body}\n") } else { message });
    }
    let mut form = vec![("rules", rules.as_str())];
    form.extend(arguments.selectors.iter().map(|selector| ("match[]", selector.as_str())));
    let response = server.post_prometheus(&format!("{ENDPOINT}/dry_run"), &form).await?;
    let body = parse_response(&response)?;
    table::print(&if arguments.json { format!("{body}\n") } else { render_dry_run(&body["data"]) })?;
    log_annotations(&[&body]);
    response.ensure_complete(arguments.allow_partial)
}

async fn change(server: &ApiClient, method: Method, revision: Option<u64>, rules: String) -> Result<Value> {
    let revision = revision.map(|revision| revision.to_string());
    let parameters: Vec<(&str, &str)> =
        revision.iter().map(|revision| ("revision", revision.as_str())).collect();
    parse_response(&server.send_prometheus(method, ENDPOINT, &parameters, rules).await?)
}

fn render_dry_run(report: &Value) -> String {
    let [before, after, dropped, changed, colliding, invalid] =
        ["series_before", "series_after", "dropped", "changed", "colliding", "invalid"]
            .map(|name| &report[name]);
    let summary = format!(
        "{before} series before, {after} after: {dropped} dropped, {changed} changed, {colliding} colliding, \
         {invalid} invalid\n"
    );
    let row = |example: &Value| {
        let outcome = example.get("after").unwrap_or(&example["reason"]);
        vec![text(&example["result"]), text(&example["before"]), text(outcome)]
    };
    let rows: Vec<Vec<String>> = items(&report["examples"]).iter().map(row).collect();
    if rows.is_empty() {
        return summary;
    }
    format!("{summary}\n{}", table::render(&["example", "before", "after"], &rows))
}
