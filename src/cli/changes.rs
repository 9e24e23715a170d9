//! `tricord changes`: lists and records changes, and rates deployments.

use std::process::ExitCode;

use anyhow::{Result, bail};
use clap::{Args, Subcommand};
use serde_json::Value;

use crate::cli::client::{ClientOptions, HttpResponse};
use crate::cli::investigate::report::{format_command, format_service};
use crate::cli::json_response::{format_time, items, log_annotations, parse_response, text};
use crate::cli::table;
use crate::config::CliOverrides;

/// The exit status without a verdict. It is not 0, so that a pipeline does not pass an unrated deployment.
const NO_VERDICT_STATUS: u8 = 3;

const EXAMPLES: &str = "\
Examples:
  tricord changes
  tricord changes --service checkout --start 2026-05-01T00:00:00Z --json
  tricord changes record checkout --version 1.4.2 --revision 0a1b2c3
  tricord changes verdict checkout --environment production";

/// Lists deployments and other changes, records a change, or rates a deployment
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, args_conflicts_with_subcommands = true)]
pub(crate) struct ChangesArguments {
    #[command(subcommand)]
    command: Option<ChangesCommand>,
    #[command(flatten)]
    list: ListArguments,
}

#[derive(Debug, Subcommand)]
enum ChangesCommand {
    /// Lists recorded and detected changes, newest first (the default)
    List(ListArguments),
    /// Records a change, such as a deployment or a configuration change
    Record(RecordArguments),
    /// Rates a deployment as good (exit status 0), bad (1) or not_enough_data (3)
    Verdict(VerdictArguments),
}

// Not a doc comment: that would become the help of the commands.
#[derive(Debug, Args)]
struct SharedOptions {
    /// Namespace of the service (service.namespace)
    #[arg(long)]
    namespace: Option<String>,
    /// Environment of the service (deployment.environment.name)
    #[arg(long)]
    environment: Option<String>,
    #[command(flatten)]
    client: ClientOptions,
    /// Print the JSON response
    #[arg(long)]
    json: bool,
    /// Succeed even if shards are missing from the result or may be missing their newest writes
    #[arg(long)]
    allow_partial: bool,
}

#[derive(Debug, Args)]
struct ListArguments {
    /// List only the changes of this service (service.name)
    #[arg(long)]
    service: Option<String>,
    /// List only changes of this kind, such as deployment or feature_flag
    #[arg(long)]
    kind: Option<String>,
    /// Start of the time range, as RFC 3339 or Unix seconds [default: 24 hours before the end]
    #[arg(long, value_name = "TIME")]
    start: Option<String>,
    /// End of the time range, as RFC 3339 or Unix seconds [default: now]
    #[arg(long, value_name = "TIME")]
    end: Option<String>,
    /// Maximum number of changes [default: 100]
    #[arg(long, value_name = "COUNT")]
    limit: Option<String>,
    #[command(flatten)]
    options: SharedOptions,
}

#[derive(Debug, Args)]
struct RecordArguments {
    /// The changed service (service.name)
    service: String,
    /// Kind of change, such as rollback, config or migration [default: deployment]
    #[arg(long)]
    kind: Option<String>,
    /// The new version (service.version)
    #[arg(long)]
    version: Option<String>,
    /// The commit of the new version
    #[arg(long)]
    revision: Option<String>,
    /// Text that describes the change
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// Time of the change, as RFC 3339 or Unix seconds [default: now]
    #[arg(long)]
    time: Option<String>,
    #[command(flatten)]
    options: SharedOptions,
}

#[derive(Debug, Args)]
struct VerdictArguments {
    /// The deployed service (service.name)
    service: String,
    /// The deployed version [default: that of the newest deployment]
    #[arg(long)]
    version: Option<String>,
    /// Time of the deployment, as RFC 3339 or Unix seconds [default: that of the newest deployment]
    #[arg(long)]
    time: Option<String>,
    /// Length of the rated period after the deployment [default: 5m]
    #[arg(long, value_name = "DURATION")]
    window: Option<String>,
    #[command(flatten)]
    options: SharedOptions,
}

impl SharedOptions {
    /// Returns the parameters that are set, including the namespace and the environment.
    fn params<'a>(&'a self, own: &[(&'static str, Option<&'a String>)]) -> Vec<(&'static str, &'a str)> {
        let scope = [("namespace", self.namespace.as_ref()), ("environment", self.environment.as_ref())];
        own.iter().copied().chain(scope).filter_map(|(name, value)| Some((name, value?.as_str()))).collect()
    }

    /// Prints a response and its warnings, and returns its body.
    fn print(&self, response: &HttpResponse, render: impl Fn(&Value) -> String) -> Result<Value> {
        let body = parse_response(response)?;
        table::print(&if self.json { format!("{body}\n") } else { render(&body["data"]) })?;
        log_annotations(&[&body]);
        response.ensure_complete(self.allow_partial)?;
        Ok(body)
    }
}

/// Runs the subcommand. The default is `list`.
pub(crate) async fn run(arguments: &ChangesArguments, overrides: &CliOverrides) -> Result<ExitCode> {
    match &arguments.command {
        None => list(&arguments.list, overrides).await?,
        Some(ChangesCommand::List(arguments)) => list(arguments, overrides).await?,
        Some(ChangesCommand::Record(arguments)) => record(arguments, overrides).await?,
        Some(ChangesCommand::Verdict(arguments)) => return verdict(arguments, overrides).await,
    }
    Ok(ExitCode::SUCCESS)
}

async fn list(arguments: &ListArguments, overrides: &CliOverrides) -> Result<()> {
    let ListArguments { service, kind, start, end, limit, options } = arguments;
    let params = options.params(&[
        ("service", service.as_ref()),
        ("kind", kind.as_ref()),
        ("start", start.as_ref()),
        ("end", end.as_ref()),
        ("limit", limit.as_ref()),
    ]);
    let response = options.client.api_client(overrides)?.get_prometheus("changes", &params).await?;
    options.print(&response, |data| render_changes(items(&data["changes"]))).map(drop)
}

async fn record(arguments: &RecordArguments, overrides: &CliOverrides) -> Result<()> {
    let RecordArguments { service, kind, version, revision, description, time, options } = arguments;
    let params = options.params(&[
        ("service", Some(service)),
        ("kind", kind.as_ref()),
        ("version", version.as_ref()),
        ("revision", revision.as_ref()),
        ("description", description.as_ref()),
        ("time", time.as_ref()),
    ]);
    let response = options.client.api_client(overrides)?.post_prometheus("changes", &params).await?;
    options.print(&response, |change| render_changes(std::slice::from_ref(change))).map(drop)
}

async fn verdict(arguments: &VerdictArguments, overrides: &CliOverrides) -> Result<ExitCode> {
    let VerdictArguments { service, version, time, window, options } = arguments;
    let params = options.params(&[
        ("service", Some(service)),
        ("version", version.as_ref()),
        ("time", time.as_ref()),
        ("window", window.as_ref()),
    ]);
    let server = options.client.api_client(overrides)?;
    let response = server.get_prometheus("changes/verdict", &params).await?;
    let body =
        options.print(&response, |report| render_verdict(report, &options.client.to_flags(&server)))?;
    match body["data"]["verdict"].as_str() {
        Some("good") => Ok(ExitCode::SUCCESS),
        Some("bad") => bail!("the deployment is bad"),
        _ => Ok(ExitCode::from(NO_VERDICT_STATUS)),
    }
}

fn render_changes(changes: &[Value]) -> String {
    if changes.is_empty() {
        return "No changes\n".to_owned();
    }
    let row = |change: &Value| {
        let sources: Vec<String> = items(&change["sources"]).iter().map(text).collect();
        vec![
            format_time(&change["time"]),
            format_service(change),
            text(&change["kind"]),
            sources.join(", "),
            text(&change["description"]),
        ]
    };
    let rows: Vec<Vec<String>> = changes.iter().map(row).collect();
    table::render(&["time", "service", "kind", "sources", "description"], &rows)
}

fn render_verdict(report: &Value, client_flags: &[String]) -> String {
    let mut out = format!("Service:  {}\n", format_service(report));
    if let Some(change) = report.get("change") {
        out.push_str(&format!(
            "Change:   {} at {}\n",
            text(&change["description"]),
            format_time(&change["time"])
        ));
    }
    out.push_str(&format!(
        "Verdict:  {}\nSummary:  {}\n",
        text(&report["verdict"]),
        text(&report["summary"])
    ));
    let Some(window) = report.get("window") else { return out };
    let control = match report["control_days"].as_u64().unwrap_or(0) {
        _ if report["method"] == "versions" => "the old version".to_owned(),
        0 => "none".to_owned(),
        days => format!("the same time on {days} of the previous days"),
    };
    let (start, end) = (format_time(&window["start"]), format_time(&window["end"]));
    out.push_str(&format!("Window:   {start} to {end}\nControl:  {control}\n\n"));
    for measurement in items(&report["measurements"]) {
        let description = text(&measurement["description"]);
        if measurement["regression"] == true {
            let mut evidence = window.clone();
            evidence["language"] = measurement["language"].clone();
            evidence["query"] = measurement["query"].clone();
            out.push_str(&format!(
                "bad  {description}\n       {}\n",
                format_command(&evidence, client_flags)
            ));
        } else {
            // Without a verdict, a measurement may still turn into a regression.
            let status = if report["verdict"] == "not_enough_data" { "?" } else { "ok" };
            out.push_str(&format!("{status:4} {description}\n"));
        }
    }
    out
}
