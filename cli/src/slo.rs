//! `tricord slo`: manages SLOs, and prints their error budgets and burn rates.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use clap::{Args, Subcommand};
use tricord_api::client::parse_parameter;
use tricord_api::routes::incidents;
use tricord_api::types::slos::{Slo, SloBurnRate, SloParams};
use tricord_config_file::read_text;

use crate::ServerConfig;
use crate::client::ReportOptions;
use crate::on_call::request::render_table;
use crate::stderr;
use crate::table::{self, escape_control_chars};

const EXAMPLES: &str = "\
Examples:
  tricord slo set checkout-availability slo.yaml
  tricord slo list
  tricord slo show checkout-availability --time 2026-05-01T00:00:00Z
  tricord slo delete checkout-availability > slo.yaml";

const HEADERS: [&str; 7] =
    ["slo", "service", "objective", "period", "compliance", "budget left", "burn alert"];
const BURN_RATE_HEADERS: [&str; 4] = ["windows", "burn rates", "threshold", "severity"];

/// Manages service level objectives, and prints their error budgets and burn rates
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, args_conflicts_with_subcommands = true)]
pub struct SloArguments {
    #[command(subcommand)]
    command: Option<SloCommand>,
    #[command(flatten)]
    list: StatusOptions,
}

#[derive(Debug, Subcommand)]
enum SloCommand {
    /// Lists the SLOs with their remaining budgets (the default)
    List(StatusOptions),
    /// Prints the budget, burn rates and definition of an SLO
    Show {
        /// Name of the SLO
        name: String,
        #[command(flatten)]
        status: StatusOptions,
    },
    /// Creates or replaces an SLO
    Set {
        /// Name of the SLO
        name: String,
        /// YAML or JSON file with the definition
        file: PathBuf,
        #[command(flatten)]
        options: ReportOptions,
    },
    /// Deletes an SLO, and prints its definition, from which `set` restores it
    Delete {
        /// Name of the SLO
        name: String,
        #[command(flatten)]
        options: ReportOptions,
    },
}

#[derive(Debug, Args)]
struct StatusOptions {
    /// End of the SLO's period, as RFC 3339 or Unix seconds [default: now]
    #[arg(long)]
    time: Option<String>,
    #[command(flatten)]
    options: ReportOptions,
}

impl StatusOptions {
    fn params(&self) -> Result<SloParams> {
        Ok(SloParams { time: parse_parameter("time", self.time.as_deref())? })
    }
}

/// Runs the subcommand. The default is `list`.
pub async fn run(arguments: &SloArguments, overrides: &dyn ServerConfig) -> Result<()> {
    match &arguments.command {
        None => list(&arguments.list, overrides).await,
        Some(SloCommand::List(status)) => list(status, overrides).await,
        Some(SloCommand::Show { name, status }) => show(name, status, overrides).await,
        Some(SloCommand::Set { name, file, options }) => set(name, file, options, overrides).await,
        Some(SloCommand::Delete { name, options }) => delete(name, options, overrides).await,
    }
}

async fn list(status: &StatusOptions, overrides: &dyn ServerConfig) -> Result<()> {
    let request = incidents::LIST_SLOS.request(&status.params()?);
    let (list, response) = status.options.client.api_client(overrides)?.call(request).await?;
    status.options.print(&response, render_slos(&list.slos))
}

async fn show(name: &str, status: &StatusOptions, overrides: &dyn ServerConfig) -> Result<()> {
    let request = incidents::GET_SLO.request(&status.params()?).with_segment(name)?;
    let (slo, response) = status.options.client.api_client(overrides)?.call(request).await?;

    let mut sections = vec![render_slos(std::slice::from_ref(&slo))];
    if let Some(figures) = &slo.status {
        let rows: Vec<Vec<String>> = figures.burn_rates.iter().map(burn_rate_row).collect();
        sections.push(table::render(&BURN_RATE_HEADERS, &rows));
    }
    sections.push(tricord_yaml::to_string(&slo.definition)?);

    status.options.print(&response, sections.join("\n"))
}

async fn set(name: &str, file: &Path, options: &ReportOptions, overrides: &dyn ServerConfig) -> Result<()> {
    let definition = read_text(file).with_context(|| format!("cannot read {}", file.display()))?;
    let request = incidents::PUT_SLO.request(&()).with_body("application/yaml", definition.into());

    let (slo, response) = options.client.api_client(overrides)?.call(request.with_segment(name)?).await?;
    response.print(options.json, render_slos(&[slo]))
}

async fn delete(name: &str, options: &ReportOptions, overrides: &dyn ServerConfig) -> Result<()> {
    let request = incidents::DELETE_SLO.request(&()).with_segment(name)?;
    let (slo, response) = options.client.api_client(overrides)?.call(request).await?;

    stderr::print(&format!("Deleted SLO {name}. To restore it, pass its definition to `tricord slo set`.\n"));
    response.print(options.json, tricord_yaml::to_string(&slo.definition)?)
}

fn render_slos(slos: &[Slo]) -> String {
    render_table("SLOs", &HEADERS, slos.iter().map(slo_row))
}

fn slo_row(slo: &Slo) -> Vec<String> {
    let status = slo.status.as_ref();
    // Without events, a full budget would wrongly suggest that the objective is met.
    let figures = status.and_then(|status| Some((status.compliance?, status.budget_remaining)));
    let burn_rates = status.into_iter().flat_map(|status| &status.burn_rates);
    let alert = burn_rates.filter(|rate| rate.is_exceeded).map(|rate| rate.severity).max();

    vec![
        escape_control_chars(&slo.name),
        escape_control_chars(&slo.definition.service),
        format!("{}%", slo.definition.objective),
        slo.definition.period.to_string(),
        figures.map(|(compliance, _)| format!("{compliance:.3}%")).unwrap_or_default(),
        figures.map(|(_, budget)| format!("{:.1}%", budget * 100.0)).unwrap_or_default(),
        alert.map(|severity| severity.as_str().to_owned()).unwrap_or_default(),
    ]
}

fn burn_rate_row(rate: &SloBurnRate) -> Vec<String> {
    vec![
        format!("{} / {}", rate.long_window, rate.short_window),
        format!("{:.1} / {:.1}", rate.long_rate, rate.short_rate),
        format!("{:.1}{}", rate.threshold, if rate.is_exceeded { " (exceeded)" } else { "" }),
        rate.severity.as_str().to_owned(),
    ]
}
