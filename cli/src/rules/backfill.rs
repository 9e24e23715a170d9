//! `tricord rules backfill`: evaluates recording rules over a past time range and writes the results, using
//! the server's HTTP APIs.

mod evaluate;
mod files;
mod order;
mod progress;
mod remote;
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
use tricord_api::client::prometheus::ServerGroup;
use tricord_model::{HumanDuration, format_timestamp};
use tricord_rules::{EvaluationSettings, GroupSchedule};
use tricord_runtime::{Shutdown, now_ms};

use self::evaluate::GroupPlan;
use self::files::SelectedGroup;
use self::order::RuleBatch;
use self::progress::BackfillProgress;
use self::remote::BackfillClient;
use crate::ServerConfig;
use crate::client::ClientOptions;
use crate::progress::{print_message, report_during};
use crate::{query, server_checks, table};

/// The evaluation interval if neither the group, `--eval-interval` nor the server specifies one.
const DEFAULT_INTERVAL_MS: i64 = 60_000;
/// Maximum number of group names in a message.
const MAX_LISTED_NAMES: usize = 5;

const HELP: &str = "\
Evaluation timestamps match the server's schedule and existing samples are kept, so it is safe to run the command again.
The exit code is 1 if any evaluation or write failed.

Examples:
  tricord rules backfill --start 2026-12-01T00:00:00Z rules/*.yaml
  tricord rules backfill --start 2026-12-01T00:00:00Z --rule '^shop:' --dry-run rules.yaml
  tricord rules backfill --start 2026-12-01T00:00:00Z --url PROXY:7300 --write-url INGESTER:7300 rules.yaml";

/// Evaluates recording rules over a past time range and writes the results
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(super) struct BackfillArguments {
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
    #[arg(long, value_name = "DURATION", value_parser = crate::parse_duration)]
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
struct BackfillRange {
    start_ms: i64,
    end_ms: i64,
    now_ms: i64,
}

/// Runs the command.
pub(super) async fn run(
    arguments: &BackfillArguments,
    overrides: &dyn ServerConfig,
    shutdown: Shutdown,
) -> Result<ExitCode> {
    let group_filter = files::name_filter("--group", &arguments.groups)?;
    let rule_filter = files::name_filter("--rule", &arguments.rules)?;
    let (selected, skipped_alerts) = files::select_groups(&arguments.files, group_filter, rule_filter)?;
    let mut range = arguments.time_range(now_ms())?;
    let server = arguments.client.api_client(overrides)?;
    let writer = match &arguments.write_url {
        Some(url) => arguments.client.api_client_for_url(url).context("--write-url")?,
        None => server.clone(),
    };
    let retention_ms = server_checks::fetch_retention_ms(&server).await?;
    let server_groups = server_info::fetch_groups(&server).await?;
    if skipped_alerts > 0 {
        print_message(&format!(
            "skipping {}: alerts cannot be backfilled",
            table::format_count(skipped_alerts, "alerting rule")
        ));
    }
    if let Some(retention_ms) =
        retention_ms.filter(|retention_ms| range.start_ms < range.now_ms.saturating_sub(*retention_ms))
    {
        range.start_ms = range.now_ms.saturating_sub(retention_ms);
        let start = format_timestamp(range.start_ms);
        ensure!(
            range.start_ms < range.end_ms,
            "the entire time range is outside the retention period, which starts at {start}"
        );
        print_message(&format!("--start is outside the retention period; starting at {start} instead"));
    }
    let plans = arguments.plan_groups(selected, &server_groups, range)?;
    let evaluations: u64 = plans.iter().map(GroupPlan::evaluation_count).sum();
    if arguments.dry_run {
        table::print(&render_plans(&plans))?;
        return Ok(ExitCode::SUCCESS);
    }
    ensure!(evaluations > 0, "no evaluation is scheduled between --start and --end");
    server_checks::check_write_access(&writer).await?;

    let progress = BackfillProgress::new(evaluations, plans.iter().map(GroupPlan::total_cost).sum());
    let work = async {
        let mut failures = Vec::new();
        for plan in &plans {
            let reader = match plan.group.source_tenants.as_slice() {
                [] => server.clone(),
                tenants => server.with_tenant(tenants.join("|")),
            };
            let (tenant_reader, writer) = (server.clone(), writer.clone());
            let client = BackfillClient { reader, tenant_reader, writer, progress: &progress };
            let result = evaluate::backfill_group(plan, &client, retention_ms).await;
            failures.extend(result.with_context(|| format!("group {}", plan.group.name))?);
        }
        anyhow::Ok(failures)
    };
    let Some(failures) = report_during(&shutdown, |elapsed| progress.status_line(elapsed), work).await else {
        bail!("interrupted; the samples written so far are kept, and it is safe to run the command again");
    };
    let failures = failures.map_err(|error| {
        anyhow!("{error:#}; the samples written so far are kept, and it is safe to run the command again")
    })?;
    failures.iter().for_each(|failure| print_message(failure));
    let (evaluations, samples) =
        (table::format_count(evaluations, "evaluation"), table::format_count(progress.samples(), "sample"));
    table::print(&format!("{evaluations} completed, {samples} written\n"))?;
    Ok(if failures.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

impl BackfillArguments {
    fn time_range(&self, now_ms: i64) -> Result<BackfillRange> {
        let time = |text: &str| query::parse_time(text).map(jiff::Timestamp::as_millisecond);
        let start_ms = time(&self.start).context("--start")?;
        let end_ms = self.end.as_deref().map(time).transpose().context("--end")?.unwrap_or(now_ms);
        ensure!(start_ms < now_ms, "--start is in the future; only the past can be backfilled");
        ensure!(start_ms < end_ms, "--end must be later than --start");
        Ok(BackfillRange { start_ms, end_ms, now_ms })
    }

    /// Plans the evaluations of all groups and returns the plans in execution order.
    fn plan_groups(
        &self,
        selected: Vec<SelectedGroup>,
        server_groups: &[ServerGroup],
        range: BackfillRange,
    ) -> Result<Vec<GroupPlan>> {
        let rules: Vec<_> =
            selected.iter().map(|selected| (&selected.group, selected.rules.as_slice())).collect();
        let order = order::order_batches(&rules);
        for group in order.iter().filter(|batch| batch.in_cycle).filter_map(|batch| selected.get(batch.group))
        {
            let name = &group.group.name;
            print_message(&format!(
                "group {name} has a cyclic dependency on other groups; it will see only the results \
                 that they have written so far"
            ));
        }
        let (mut plans, mut unknown_groups) = (Vec::new(), BTreeMap::new());
        for selected in selected {
            plans.push(self.plan_group(selected, server_groups, range, &mut unknown_groups)?);
        }
        for (namespace, names) in &unknown_groups {
            print_message(&format!(
                "the server does not evaluate {} of {namespace} yet ({}); if it later loads them from \
                 another path, its evaluation timestamps will differ from the backfilled ones",
                table::format_count(names.len() as u64, "group"),
                abbreviate_list(names)
            ));
        }
        let plan_batch =
            |batch: RuleBatch| Some(GroupPlan { rules: batch.rules, ..plans.get(batch.group)?.clone() });
        Ok(order.into_iter().filter_map(plan_batch).collect())
    }

    /// Plans a group's evaluations at the timestamps that the server uses for it. If the server does not have
    /// the group, adds it to `unknown` under its namespace.
    fn plan_group(
        &self,
        selected: SelectedGroup,
        server_groups: &[ServerGroup],
        range: BackfillRange,
        unknown_groups: &mut BTreeMap<String, Vec<String>>,
    ) -> Result<GroupPlan> {
        let SelectedGroup { path, group, rules } = selected;
        let server_group =
            server_info::find_group(server_groups, &path, &group.name, self.namespace.as_deref())?;
        let flag_interval_ms =
            self.eval_interval.and_then(|interval| i64::try_from(interval.as_millis()).ok());
        let interval_ms =
            group.interval_ms.or(flag_interval_ms).or(server_group.map(ServerGroup::interval_ms));
        let interval_ms = interval_ms.unwrap_or(DEFAULT_INTERVAL_MS).max(1);
        let phase_ms = server_group
            .filter(|server_group| server_group.interval_ms() == interval_ms)
            .and_then(ServerGroup::phase_ms);
        let schedule = match phase_ms {
            Some(phase_ms) => GroupSchedule::with_phase(interval_ms, phase_ms),
            None => {
                let namespace =
                    server_group.map(|server_group| server_group.file.as_str()).or(self.namespace.as_deref());
                let (namespace, name) = (namespace.unwrap_or(&path), &group.name);
                match server_group {
                    Some(server_group) if server_group.interval_ms() != interval_ms => {
                        print_message(&format!(
                            "the server evaluates group {name} at a different interval; its evaluation \
                         timestamps will differ from the backfilled ones"
                        ))
                    }
                    Some(_) => {}
                    None => unknown_groups.entry(namespace.to_owned()).or_default().push(name.clone()),
                }
                let tenant = self.client.tenant().map(str::to_owned);
                let tenant = tenant.unwrap_or_else(|| tricord_model::Tenant::default().to_string());
                GroupSchedule::new(&tenant, namespace, &group, interval_ms)
            }
        };
        let query_offset_ms = server_group.map_or(0, ServerGroup::query_offset_ms);
        let settings = EvaluationSettings { interval_ms, query_offset_ms, ..EvaluationSettings::default() };
        // The range applies to sample timestamps, which precede the evaluation times by the query offset.
        let offset_ms = group.query_offset_ms.unwrap_or(query_offset_ms);
        let first_ms = schedule.at_or_after(range.start_ms.saturating_add(offset_ms));
        let last_ms = schedule.at_or_before(range.end_ms.saturating_add(offset_ms).min(range.now_ms));
        let (group, settings) = (Arc::new(group), Arc::new(settings));
        Ok(GroupPlan { path, group, rules, settings, schedule, first_ms, last_ms })
    }
}

/// Joins the first [`MAX_LISTED_NAMES`] names and appends the number of remaining names.
fn abbreviate_list(names: &[String]) -> String {
    let listed = names.iter().take(MAX_LISTED_NAMES).cloned().collect::<Vec<_>>().join(", ");
    match names.len().saturating_sub(MAX_LISTED_NAMES) {
        0 => listed,
        more => format!("{listed} and {more} more"),
    }
}

/// Renders the planned evaluations as a table.
fn render_plans(plans: &[GroupPlan]) -> String {
    let row = |plan: &GroupPlan| {
        let interval_ms = plan.schedule.interval_ms().unsigned_abs();
        vec![
            plan.path.clone(),
            plan.group.name.clone(),
            plan.rules.len().to_string(),
            plan.evaluation_count().to_string(),
            HumanDuration::from_millis(interval_ms).to_string(),
            format_timestamp(plan.first_ms),
            format_timestamp(plan.last_ms),
        ]
    };
    let headers = ["file", "group", "rules", "evaluations", "interval", "first", "last"];
    table::render(&headers, &plans.iter().map(row).collect::<Vec<_>>())
}
