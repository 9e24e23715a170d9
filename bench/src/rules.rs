//! Part `rules`: measures the cost of evaluating 10,000 rules every 15 seconds.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde::Serialize;
use tricord_testkit::{RemoteSeries, TestClient};

use crate::proc;
use crate::server::{MetricsServer, ServerBinaries, ServerKind};

const GROUPS: usize = 100;
const RULES_PER_GROUP: usize = 100;
/// One in this many rules is an alerting rule. The others are recording rules.
const RULES_PER_ALERT: usize = 10;
/// Each rule queries the series of one team.
const TEAMS: usize = 1_000;
const SERIES_PER_TEAM: usize = 10;
const EVALUATION_INTERVAL: Duration = Duration::from_secs(15);
/// Evaluation intervals before the measurement starts.
const WARMUP_ROUNDS: u32 = 5;
const MEASURED_ROUNDS: u32 = 12;

/// The resources that one server used to evaluate the rules.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct RuleCost {
    server: &'static str,
    kind: &'static str,
    /// Average number of busy CPU cores.
    #[serde(rename = "processors")]
    cpu_cores: f64,
    /// Average evaluation time of a rule group.
    group_ms: f64,
    evaluated: f64,
    missed: f64,
    failed: f64,
    memory_bytes: u64,
}

/// Generates the rule file, which both Tricord and Prometheus load.
fn rule_file() -> String {
    let mut text = "groups:\n".to_owned();
    for group in 0..GROUPS {
        text.push_str(&format!("- name: g{group}\n  interval: 15s\n  rules:\n"));
        for rule in (group * RULES_PER_GROUP..).take(RULES_PER_GROUP) {
            let expr = format!("sum by (zone) (rate(load{{team=\"{}\"}}[1m]))", rule % TEAMS);
            text.push_str(&match rule % RULES_PER_ALERT {
                0 => format!("  - alert: Load{rule}\n    expr: {expr} > 1e9\n    for: 1m\n"),
                _ => format!("  - record: load:rate1m\n    labels: {{rule: \"{rule}\"}}\n    expr: {expr}\n"),
            });
        }
    }
    text
}

/// Runs a new server with the rules, and measures their cost.
///
/// # Errors
/// Fails if the server does not start, rejects a write or fails to evaluate the rules.
pub(crate) async fn run(kind: ServerKind, binaries: &ServerBinaries, data_dir: &Path) -> Result<RuleCost> {
    if data_dir.exists() {
        std::fs::remove_dir_all(data_dir).with_context(|| format!("cannot remove {}", data_dir.display()))?;
    }
    let rules = data_dir.with_extension("rules.yml");
    std::fs::write(&rules, rule_file())?;
    let server = MetricsServer::start_with_rules(kind, binaries, data_dir, Some(&rules)).await?;
    let client = server.client();
    let started = Instant::now();
    let mut before = None;
    for round in 0..WARMUP_ROUNDS + MEASURED_ROUNDS {
        if round == WARMUP_ROUNDS {
            before = Some((Instant::now(), proc::cpu_s(server.pid())?, RuleMetrics::fetch(&client).await?));
        }
        write_scrape(&client, u64::from(round)).await?;
        tokio::time::sleep((EVALUATION_INTERVAL * (round + 1)).saturating_sub(started.elapsed())).await;
    }
    let (since, cpu_s, before) = before.context("no round was measured")?;
    let after = RuleMetrics::fetch(&client).await?;
    let cost = RuleCost {
        server: kind.name(),
        kind: "rules",
        cpu_cores: (proc::cpu_s(server.pid())? - cpu_s) / since.elapsed().as_secs_f64(),
        group_ms: after.group_s * 1e3 / GROUPS as f64,
        evaluated: after.evaluated - before.evaluated,
        missed: after.missed - before.missed,
        failed: after.failed - before.failed,
        memory_bytes: proc::memory(server.pid())?.peak,
    };
    server.stop().await?;
    let expected = f64::from(MEASURED_ROUNDS - 1) * (GROUPS * RULES_PER_GROUP) as f64;
    ensure!(
        cost.failed == 0.0 && cost.evaluated + cost.missed > 0.0,
        "rule evaluations failed or did not run: {cost:?}"
    );
    if cost.evaluated < expected {
        crate::print_progress(&format!(
            "{} ran only {} of {expected} expected rule evaluations",
            kind.name(),
            cost.evaluated
        ));
    }
    std::fs::remove_dir_all(data_dir)?;
    Ok(cost)
}

/// A server's `prometheus_rule_*` metrics, summed over all rule groups.
struct RuleMetrics {
    evaluated: f64,
    failed: f64,
    missed: f64,
    group_s: f64,
}

impl RuleMetrics {
    async fn fetch(client: &TestClient) -> Result<Self> {
        let metrics = client.get("/metrics", &[]).await?.success()?.text();
        let sum = |name: &str| {
            let matching_lines = metrics
                .lines()
                .filter(|line| line.strip_prefix(name).is_some_and(|rest| rest.starts_with([' ', '{'])));
            matching_lines.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum::<f64>()
        };
        Ok(Self {
            evaluated: sum("prometheus_rule_evaluations_total"),
            failed: sum("prometheus_rule_evaluation_failures_total"),
            missed: sum("prometheus_rule_group_iterations_missed_total"),
            group_s: sum("prometheus_rule_group_last_duration_seconds"),
        })
    }
}

/// Writes one sample of every series.
async fn write_scrape(client: &TestClient, round: u64) -> Result<()> {
    let now_ms = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH)?.as_millis() as i64;
    for team in (0..TEAMS).step_by(200) {
        let series = (team * SERIES_PER_TEAM..).take(200 * SERIES_PER_TEAM).map(|n| {
            let (team, zone, n) = ((n / SERIES_PER_TEAM).to_string(), (n % 3).to_string(), n.to_string());
            RemoteSeries::new("load", &[("n", &n), ("team", &team), ("zone", &zone)])
                .with_sample(now_ms, (round * 10) as f64)
        });
        client.remote_write(&series.collect::<Vec<_>>()).await?;
    }
    Ok(())
}

/// Renders the results as a Markdown table.
pub(crate) fn render_table(costs: &[RuleCost]) -> String {
    let row = |cost: &RuleCost| {
        format!(
            "| {} | {:.2} | {:.1} | {:.0}, {:.0} | {:.0} |",
            cost.server,
            cost.cpu_cores,
            cost.group_ms,
            cost.evaluated,
            cost.missed,
            cost.memory_bytes as f64 / 1e6
        )
    };
    let rows: Vec<String> = costs.iter().map(row).collect();
    format!(
        "| 10,000 rules every 15 s | CPU cores | ms per group | rules evaluated, group evaluations \
         missed | peak memory, MB |\n|---|---|---|---|---|\n{}",
        rows.join("\n")
    )
}
