//! `tricord rules backfill`: evaluates recording rules over a past time range and writes the results, using
//! the server's HTTP APIs.

mod evaluate;
mod files;
mod order;
mod progress;
mod remote;
mod remote_write;
mod response;
mod server_info;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use clap::Args;
use tricord_model::{HumanDuration, moment};
use tricord_rules::{Schedule, Settings};
use tricord_runtime::{Shutdown, now_ms};

use self::evaluate::GroupPlan;
use self::files::SelectedGroup;
use self::order::RuleBatch;
use self::progress::Progress;
use self::remote::Remote;
use self::server_info::ServerGroup;
use crate::cli::client::ClientOptions;
use crate::cli::{self, query, stderr, table};
use crate::config::CliOverrides;

/// The evaluation interval if neither the group, `--eval-interval` nor the server specifies one.
const DEFAULT_INTERVAL_MS: i64 = 60_000;
/// Maximum number of group names in a message.
const MAX_NAMES: usize = 5;

const HELP: &str = "\
Rounds lie where the server has them, and what is there already stays: running it again does no harm.
Ends with 1 where something failed.

Examples:
  tricord rules backfill --start 2026-12-01T00:00:00Z rules/*.yaml
  tricord rules backfill --start 2026-12-01T00:00:00Z --rule '^shop:' --dry-run rules.yaml
  tricord rules backfill --start 2026-12-01T00:00:00Z --url PROXY:7300 --write-url INGESTER:7300 rules.yaml";

/// Evaluates recording rules over a past time range and writes the results
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(super) struct Arguments {
    /// Rule files
    #[arg(required = true)]
    files: Vec<PathBuf>,
    #[command(flatten)]
    client: ClientOptions,
    /// URL of the ingester that receives the results [default: --url]
    #[arg(long, value_name = "URL")]
    write_url: Option<String>,
    /// Start of the time range, as RFC 3339 or Unix seconds
    #[arg(long)]
    start: String,
    /// End of the time range, as RFC 3339 or Unix seconds [default: now]
    #[arg(long)]
    end: Option<String>,
    /// Backfill only rules whose name matches; can be repeated
    #[arg(long = "rule", value_name = "REGEX")]
    rules: Vec<String>,
    /// Backfill only groups whose name matches; can be repeated
    #[arg(long = "group", value_name = "REGEX")]
    groups: Vec<String>,
    /// Evaluation interval for groups that do not set one [default: the server's interval]
    #[arg(long, value_name = "DURATION", value_parser = cli::seconds)]
    eval_interval: Option<Duration>,
    /// File path or namespace of the groups on the server, needed if the group names are ambiguous
    #[arg(long)]
    namespace: Option<String>,
    /// Print the planned evaluations without running them
    #[arg(long)]
    dry_run: bool,
}

/// The time range to backfill, and the time at which the command started.
#[derive(Clone, Copy, Debug)]
struct Span {
    start_ms: i64,
    end_ms: i64,
    now_ms: i64,
}

/// Runs the command.
pub(super) async fn run(
    arguments: &Arguments,
    overrides: &CliOverrides,
    shutdown: Shutdown,
) -> Result<ExitCode> {
    let is_group = files::is_named("--group", &arguments.groups)?;
    let is_rule = files::is_named("--rule", &arguments.rules)?;
    let (chosen, alerting) = files::choose(&arguments.files, is_group, is_rule)?;
    let mut span = arguments.span(now_ms())?;
    let server = arguments.client.server(overrides)?;
    let writer = match &arguments.write_url {
        Some(url) => arguments.client.other(url).context("--write-url")?,
        None => server.clone(),
    };
    let keep_ms = server_info::retention_ms(&server).await?;
    let known = server_info::groups(&server).await?;
    if alerting > 0 {
        note(&format!(
            "left out: {}, as alerts have no past to write",
            table::many(alerting, "alerting rule")
        ));
    }
    if let Some(keep_ms) = keep_ms.filter(|keep_ms| span.start_ms < span.now_ms.saturating_sub(*keep_ms)) {
        span.start_ms = span.now_ms.saturating_sub(keep_ms);
        let start = moment(span.start_ms);
        ensure!(span.start_ms < span.end_ms, "all of that is past the retention, which begins at {start}");
        note(&format!("--start is past the retention: it begins at {start}"));
    }
    let planned = arguments.plan(chosen, &known, span)?;
    let rounds: u64 = planned.iter().map(GroupPlan::rounds).sum();
    if arguments.dry_run {
        table::print(&shown(&planned))?;
        return Ok(ExitCode::SUCCESS);
    }
    ensure!(rounds > 0, "no round lies between --start and --end");
    remote::check_writes(&writer).await?;

    let progress = Progress::new(rounds, planned.iter().map(GroupPlan::work).sum());
    let work = async {
        let mut failures = Vec::new();
        for planned in &planned {
            let reader = match planned.group.source_tenants.as_slice() {
                [] => server.clone(),
                tenants => server.of_tenant(tenants.join("|")),
            };
            let (own, writer) = (server.clone(), writer.clone());
            let remote = Remote { reader, own, writer, progress: &progress };
            let written = evaluate::write(planned, &remote, keep_ms).await;
            failures.extend(written.with_context(|| format!("group {}", planned.group.name))?);
        }
        anyhow::Ok(failures)
    };
    let Some(failures) = progress.watch(&shutdown, work).await else {
        bail!("stopped; what is written stays, and the same command can be given again");
    };
    let failures = failures.map_err(|error| {
        anyhow!("{error:#}; what is written stays, and the same command can be given again")
    })?;
    failures.iter().for_each(|failure| note(failure));
    let (rounds, samples) = (table::many(rounds, "round"), table::many(progress.samples(), "sample"));
    table::print(&format!("{rounds} evaluated, {samples} written\n"))?;
    Ok(if failures.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn note(text: &str) {
    stderr::print(&format!("tricord: {text}\n"));
}

impl Arguments {
    fn span(&self, now_ms: i64) -> Result<Span> {
        let time = |text: &str| query::time(text).map(jiff::Timestamp::as_millisecond);
        let start_ms = time(&self.start).context("--start")?;
        let end_ms = self.end.as_deref().map(time).transpose().context("--end")?.unwrap_or(now_ms);
        ensure!(start_ms < now_ms, "--start lies in the future: rules are evaluated there by themselves");
        ensure!(start_ms < end_ms, "--end is not later than --start");
        Ok(Span { start_ms, end_ms, now_ms })
    }

    /// Plans the evaluations of all groups and returns the plans in execution order.
    fn plan(&self, chosen: Vec<SelectedGroup>, known: &[ServerGroup], span: Span) -> Result<Vec<GroupPlan>> {
        let rules: Vec<_> = chosen.iter().map(|chosen| (&chosen.group, chosen.rules.as_slice())).collect();
        let order = order::order(&rules);
        for group in order.iter().filter(|part| part.in_circle).filter_map(|part| chosen.get(part.group)) {
            let name = &group.group.name;
            note(&format!("group {name} and others read each other: it reads what they have written so far"));
        }
        let (mut planned, mut unknown) = (Vec::new(), BTreeMap::new());
        for chosen in chosen {
            planned.push(self.rounds(chosen, known, span, &mut unknown)?);
        }
        for (namespace, names) in &unknown {
            note(&format!(
                "the server does not evaluate {} of {namespace} yet ({}): where it gets them under another path, their \
                 rounds lie beside these",
                table::many(names.len() as u64, "group"),
                few(names)
            ));
        }
        let part =
            |part: RuleBatch| Some(GroupPlan { rules: part.rules, ..planned.get(part.group)?.clone() });
        Ok(order.into_iter().filter_map(part).collect())
    }

    /// Plans a group's evaluations at the timestamps that the server uses for it. If the server does not have
    /// the group, adds it to `unknown` under its namespace.
    fn rounds(
        &self,
        chosen: SelectedGroup,
        known: &[ServerGroup],
        span: Span,
        unknown: &mut BTreeMap<String, Vec<String>>,
    ) -> Result<GroupPlan> {
        let SelectedGroup { path, group, rules } = chosen;
        let found = server_info::find(known, &path, &group.name, self.namespace.as_deref())?;
        let given_ms = self.eval_interval.and_then(|interval| i64::try_from(interval.as_millis()).ok());
        let interval_ms = group.interval_ms.or(given_ms).or(found.map(ServerGroup::interval_ms));
        let interval_ms = interval_ms.unwrap_or(DEFAULT_INTERVAL_MS).max(1);
        let phase_ms =
            found.filter(|found| found.interval_ms() == interval_ms).and_then(ServerGroup::phase_ms);
        let schedule = match phase_ms {
            Some(phase_ms) => Schedule::at_phase(interval_ms, phase_ms),
            None => {
                let namespace = found.map(|found| found.file.as_str()).or(self.namespace.as_deref());
                let (namespace, name) = (namespace.unwrap_or(&path), &group.name);
                match found {
                    Some(found) if found.interval_ms() != interval_ms => note(&format!(
                        "the server evaluates group {name} at another interval: its rounds lie beside these"
                    )),
                    Some(_) => {}
                    None => unknown.entry(namespace.to_owned()).or_default().push(name.clone()),
                }
                let tenant = self.client.tenant().map(str::to_owned);
                let tenant = tenant.unwrap_or_else(|| tricord_model::Tenant::default().to_string());
                Schedule::new(&tenant, namespace, &group, interval_ms)
            }
        };
        let query_offset_ms = found.map_or(0, ServerGroup::query_offset_ms);
        let settings = Settings { interval_ms, query_offset_ms, ..Settings::default() };
        // The range applies to sample timestamps, which precede the evaluation times by the query offset.
        let offset_ms = group.query_offset_ms.unwrap_or(query_offset_ms);
        let first_ms = schedule.at_or_after(span.start_ms.saturating_add(offset_ms));
        let last_ms = schedule.at_or_before(span.end_ms.saturating_add(offset_ms).min(span.now_ms));
        let (group, settings) = (Arc::new(group), Arc::new(settings));
        Ok(GroupPlan { path, group, rules, settings, schedule, first_ms, last_ms })
    }
}

/// Joins the first [`MAX_LISTED_NAMES`] names and appends the number of remaining names.
fn few(names: &[String]) -> String {
    let shown = names.iter().take(MAX_NAMES).cloned().collect::<Vec<_>>().join(", ");
    match names.len().saturating_sub(MAX_NAMES) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

/// Renders the planned evaluations as a table.
fn shown(planned: &[GroupPlan]) -> String {
    let row = |planned: &GroupPlan| {
        let interval_ms = planned.schedule.interval_ms().unsigned_abs();
        vec![
            planned.path.clone(),
            planned.group.name.clone(),
            planned.rules.len().to_string(),
            planned.rounds().to_string(),
            HumanDuration::from_millis(interval_ms).to_string(),
            moment(planned.first_ms),
            moment(planned.last_ms),
        ]
    };
    let heads = ["file", "group", "rules", "rounds", "every", "first", "last"];
    table::render(&heads, &planned.iter().map(row).collect::<Vec<_>>())
}
