//! Seeded ledger test from event to notification.
//!
//! A seed plans one alert for each source: its events, and perhaps a silence. The ledger records when the cluster
//! acknowledged each step, and `check` derives the required and the permitted notifications from those times. The seeds
//! of a batch differ in the label `seed`, and share one cluster, its rules and its faults.

mod check;
mod clients;
mod entry;
mod fault_log;
mod inbox;
mod plan;
mod schedule;
mod source;

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use tricord_runtime::now_ms;
use tricord_testkit::{ClusterTopology, LocalCluster, eventually};

use crate::BINARY;
use crate::metrics::differential::parse_seeds;
use crate::notifications::fixture::NotificationFixture;
use check::{check_entry, is_in_failover};
use clients::ClusterClients;
use entry::LedgerEntry;
use fault_log::FaultLog;
use inbox::Inbox;
use plan::{AlertPlan, REPEAT_INTERVAL_MS};
use schedule::BatchSchedule;
use source::{RULES, Source};

const DEFAULT_SEEDS: &str = "1..9";
const SEEDS_PER_BATCH: usize = 250;
/// Rules find a late event within 30 seconds, and its alert then fires for more than a minute.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(180);
/// Slightly more than the interval of the rules, so that a check need not poll for their next evaluation.
const CHECK_DELAY: Duration = Duration::from_millis(2_500);
const MAX_REPORTED_FAILURES: usize = 20;

const FLAGS: [&str; 4] = [
    "--metadata-service-rule-lease=2s",
    "--rules-resend-delay=10s",
    "--rules-hints=false",
    "--rules-inspection-interval=0s",
];

/// Returns a configuration with one group per alert. The route with repeats matches [`AlertPlan::has_repeats`].
fn routing_config() -> String {
    format!(
        "
route:
  receiver: team
  group_by: [alertname, seed]
  group_wait: 200ms
  group_interval: 1s
  routes: [{{matchers: ['seed=~\".*[05]\"'], repeat_interval: {REPEAT_INTERVAL_MS}ms}}]
receivers: [{{name: team, webhook_configs: [{{url: $RECEIVER/team}}]}}]
"
    )
}

/// `LEDGER_SEEDS` selects the seeds, and the full schedule instead of the short one.
#[tokio::test(flavor = "multi_thread")]
async fn every_condition_that_held_notifies_unless_it_was_silenced() -> Result<()> {
    let selected = std::env::var("LEDGER_SEEDS").ok();
    let seeds = parse_seeds(selected.as_deref().unwrap_or(DEFAULT_SEEDS))?;

    for batch in seeds.chunks(SEEDS_PER_BATCH) {
        let schedule =
            if selected.is_some() { BatchSchedule::full(batch[0]) } else { BatchSchedule::short() };
        let name = format!("seeds {}..{}", batch[0], batch[0] + batch.len() as u64);
        let faults = FaultLog::default();

        let result = run_batch(batch, &schedule, &faults).await;
        let summary = result.with_context(|| format!("{name} with {faults}"))?;
        println!("{name}: {summary}");
    }
    Ok(())
}

/// Runs the seeds on a new cluster, and returns a summary.
async fn run_batch(seeds: &[u64], schedule: &BatchSchedule, faults: &FaultLog) -> Result<String> {
    let mut fixture = NotificationFixture::with_routing(&routing_config()).await?;
    fixture.add_file("--rule-files", "rules.yaml", RULES)?;
    let mut topology = ClusterTopology {
        data_nodes: 2,
        ingesters: 2,
        proxies: 2,
        shards: 4,
        replicas: 2,
        min_insync: 1,
        ..ClusterTopology::default()
    };
    topology.flags.extend(fixture.flags.iter().cloned().chain(FLAGS.map(str::to_owned)));
    let mut cluster = LocalCluster::start(BINARY, &topology).await?;
    let clients = ClusterClients::new(&cluster)?;
    clients.wait_for_rules().await?;

    let inbox = Inbox::default();
    let run_and_check = async {
        let (entries, ()) = tokio::try_join!(
            run_plans(seeds, schedule.period_ms, &clients, &inbox),
            faults.apply(&schedule.faults, &mut cluster, &clients)
        )?;
        eventually(SETTLE_TIMEOUT, || check_ledger(&entries, schedule, &clients, &inbox, faults)).await?;
        anyhow::Ok(summarize(&entries, &inbox, faults))
    };

    tokio::select! {
        summary = run_and_check => summary,
        () = inbox.collect(&fixture.receiver) => unreachable!(),
        () = faults.detect_stalls(&clients) => unreachable!(),
    }
}

async fn run_plans(
    seeds: &[u64],
    period_ms: u64,
    clients: &ClusterClients,
    inbox: &Inbox,
) -> Result<Vec<LedgerEntry>> {
    let plans = seeds.iter().flat_map(|seed| AlertPlan::for_seed(*seed));

    try_join_all(plans.map(|plan| async move {
        let mut entry = LedgerEntry::new(plan);
        let result = entry.run(period_ms, clients, inbox).await;
        result.with_context(|| entry.describe(inbox))?;
        anyhow::Ok(entry)
    }))
    .await
}

/// Checks all entries, and that no other alert has notified.
async fn check_ledger(
    entries: &[LedgerEntry],
    schedule: &BatchSchedule,
    clients: &ClusterClients,
    inbox: &Inbox,
    faults: &FaultLog,
) -> Result<()> {
    let start_ms = now_ms();
    tokio::time::sleep(CHECK_DELAY).await;
    clients.wait_for_evaluations(start_ms).await?;

    let mut totals = BTreeMap::new();
    for source in Source::ALL {
        if let Some(query) = source.total_query() {
            totals.insert(source, clients.values_by_seed(query).await?);
        }
    }

    let (mut unplanned, failovers) = (inbox.all(), faults.failovers());
    let mut failures = Vec::new();
    for entry in entries {
        let received = unplanned.remove(&entry.plan.key()).unwrap_or_default();
        let by_seed = totals.get(&entry.plan.source);
        let total = by_seed.map(|by_seed| by_seed.get(&entry.plan.seed).copied().unwrap_or(0.0));
        let must_resolve =
            schedule.awaits_late_alerts || !matches!(entry.plan.source, Source::Lines | Source::Spans);
        if let Err(error) = check_entry(entry, &received, total, must_resolve, &failovers) {
            failures.push(format!("{error:#}: {}", entry.describe(inbox)));
        }
    }
    failures.extend(unplanned.iter().map(|(key, received)| format!("unplanned {key:?}: {received:?}")));

    let count = failures.len();
    failures.truncate(MAX_REPORTED_FAILURES);
    ensure!(count == 0, "{count} alerts failed the check, including\n\n{}", failures.join("\n\n"));
    Ok(())
}

/// Shows how much a passed batch has checked. An overloaded machine leaves few notifications outside of failovers.
fn summarize(entries: &[LedgerEntry], inbox: &Inbox, faults: &FaultLog) -> String {
    let required = entries.iter().filter(|entry| entry.must_notify()).count();
    let received: Vec<_> = inbox.all().into_values().flatten().collect();
    let failovers = faults.failovers();
    let outside = received.iter().filter(|notification| !is_in_failover(notification, &failovers)).count();

    format!(
        "{required} of {} alerts had to notify; {} notifications, of which {outside} were outside of failovers",
        entries.len(),
        received.len()
    )
}
