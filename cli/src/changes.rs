//! `tricord changes`: lists and records changes, and rates deployments.

use std::process::ExitCode;

use anyhow::{Result, bail};
use clap::{Args, Subcommand};
use tricord_api::client::parse_parameter;
use tricord_api::routes::correlation;
use tricord_api::types::changes::{Change, ChangesParams, NewChangeParams};
use tricord_api::types::verdict::{ComparisonMethod, DeploymentVerdict, VerdictParams, VerdictReport};
use tricord_model::format_timestamp;

use crate::ServerConfig;
use crate::client::{ReportOptions, ServiceScope};
use crate::investigate::report::{format_command, format_period, format_service};
use crate::table::{self, escape_control_chars, variant_name};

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
pub struct ChangesArguments {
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
    #[command(flatten)]
    scope: ServiceScope,
    #[command(flatten)]
    report: ReportOptions,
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

/// Runs the subcommand. The default is `list`.
pub async fn run(arguments: &ChangesArguments, overrides: &dyn ServerConfig) -> Result<ExitCode> {
    match &arguments.command {
        None => list(&arguments.list, overrides).await?,
        Some(ChangesCommand::List(arguments)) => list(arguments, overrides).await?,
        Some(ChangesCommand::Record(arguments)) => record(arguments, overrides).await?,
        Some(ChangesCommand::Verdict(arguments)) => return verdict(arguments, overrides).await,
    }
    Ok(ExitCode::SUCCESS)
}

async fn list(arguments: &ListArguments, overrides: &dyn ServerConfig) -> Result<()> {
    let ListArguments { service, kind, start, end, limit, options } = arguments;
    let params = ChangesParams {
        service: options.scope.service(service.as_deref().unwrap_or_default()),
        kind: kind.clone().unwrap_or_default(),
        start: parse_parameter("start", start.as_deref())?,
        end: parse_parameter("end", end.as_deref())?,
        limit: parse_parameter("limit", limit.as_deref())?,
    };

    let server = options.report.client.api_client(overrides)?;
    let (report, response) = server.call(correlation::LIST_CHANGES.request(&params)).await?;
    options.report.print(&response, render_changes(&report.changes))
}

async fn record(arguments: &RecordArguments, overrides: &dyn ServerConfig) -> Result<()> {
    let RecordArguments { service, kind, version, revision, description, time, options } = arguments;
    let params = NewChangeParams {
        service: options.scope.service(service),
        kind: kind.clone().unwrap_or_default(),
        version: version.clone().unwrap_or_default(),
        revision: revision.clone().unwrap_or_default(),
        description: description.clone().unwrap_or_default(),
        time: parse_parameter("time", time.as_deref())?,
    };

    let server = options.report.client.api_client(overrides)?;
    let (change, response) = server.call(correlation::RECORD_CHANGE.request(&params).into_form()).await?;
    options.report.print(&response, render_changes(&[change]))
}

async fn verdict(arguments: &VerdictArguments, overrides: &dyn ServerConfig) -> Result<ExitCode> {
    let VerdictArguments { service, version, time, window, options } = arguments;
    let params = VerdictParams {
        service: options.scope.service(service),
        version: version.clone().unwrap_or_default(),
        time: parse_parameter("time", time.as_deref())?,
        window: parse_parameter("window", window.as_deref())?,
    };

    let server = options.report.client.api_client(overrides)?;
    let (report, response) = server.call(correlation::VERDICT.request(&params)).await?;
    options.report.print(&response, render_verdict(&report, &options.report.client.to_flags(&server)))?;

    match report.verdict {
        DeploymentVerdict::Good => Ok(ExitCode::SUCCESS),
        DeploymentVerdict::Bad => bail!("the deployment is bad"),
        DeploymentVerdict::NotEnoughData => Ok(ExitCode::from(NO_VERDICT_STATUS)),
    }
}

fn render_changes(changes: &[Change]) -> String {
    if changes.is_empty() {
        return "No changes\n".to_owned();
    }
    let row = |change: &Change| {
        let sources: Vec<String> = change.sources.iter().map(variant_name).collect();
        vec![
            format_timestamp(change.time_ms),
            format_service(&change.service, &[("version", Some(&change.version))]),
            escape_control_chars(&change.kind),
            sources.join(", "),
            escape_control_chars(&change.description),
        ]
    };
    let rows: Vec<Vec<String>> = changes.iter().map(row).collect();
    table::render(&["time", "service", "kind", "sources", "description"], &rows)
}

fn render_verdict(report: &VerdictReport, client_flags: &[String]) -> String {
    let mut out = format!("Service:  {}\n", format_service(&report.service, &[]));
    if let Some(change) = &report.change {
        let description = escape_control_chars(&change.description);
        out.push_str(&format!("Change:   {description} at {}\n", format_timestamp(change.time_ms)));
    }
    out.push_str(&format!("Verdict:  {}\n", variant_name(&report.verdict)));
    out.push_str(&format!("Summary:  {}\n", escape_control_chars(&report.summary)));

    let Some(analysis) = &report.analysis else { return out };
    let control = match analysis.control_days {
        _ if analysis.method == ComparisonMethod::Versions => "the old version".to_owned(),
        0 => "none".to_owned(),
        days => format!("the same time on {days} of the previous days"),
    };
    out.push_str(&format!("Window:   {}\nControl:  {control}\n\n", format_period(analysis.window)));

    for measurement in &analysis.measurements {
        let description = escape_control_chars(&measurement.description);
        if measurement.is_regression() {
            let command =
                format_command(measurement.language, &measurement.query, analysis.window, client_flags);
            out.push_str(&format!("bad  {description}\n       {command}\n"));
        } else {
            // Without a verdict, a measurement may still turn into a regression.
            let status = if matches!(report.verdict, DeploymentVerdict::NotEnoughData) { "?" } else { "ok" };
            out.push_str(&format!("{status:4} {description}\n"));
        }
    }
    out
}
