//! Soak test that repeatedly kills and pauses the proxies that evaluate rules. No evaluation may be missing
//! or incorrect, and no alert may restart or resolve. `make soak` runs it.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use jiff::Timestamp;
use serde_json::Value;
use tricord_testkit::{ClusterTopology, LocalCluster, TestClient, env_number, eventually};

use super::mock_alertmanager::MockAlertmanager;
use super::{BINARY, TIMEOUT, recent_samples, write_file};

/// Number of series that are written continuously.
const SERIES_COUNT: usize = 30;

/// Duration of a data node outage. It is longer than a lease and than the alert resend delay.
const OUTAGE_DURATION_S: f64 = 20.0;

/// The `Long` alert stays pending across several kills.
const RULES: &str = r#"
groups:
- name: chain
  interval: 1s
  rules:
  - { record: "chain:seconds", expr: time() }
  - { record: "chain:twice", expr: "chain:seconds * 2" }
  - { alert: Short, expr: "chain:twice > 0", for: 5s }
- name: load
  interval: 5s
  rules:
  - { record: "load:count", expr: count(load) }
  - { alert: Long, expr: "load:count > 0", for: 1m }
"#;

/// Each group's name and evaluation interval in milliseconds.
const GROUPS: [(&str, i64); 2] = [("chain", 1000), ("load", 5000)];
/// The series that the rules write, with their intervals in milliseconds.
const RECORDED_SERIES: [(&str, i64); 5] = [
    ("chain:seconds", 1000),
    ("chain:twice", 1000),
    ("ALERTS_FOR_STATE{alertname=\"Short\"}", 1000),
    ("load:count", 5000),
    ("ALERTS_FOR_STATE{alertname=\"Long\"}", 5000),
];

async fn write_load_series(client: &TestClient) -> Result<()> {
    let text: String = (0..SERIES_COUNT).map(|n| format!("load{{n=\"{n}\"}} {n}\n")).collect();
    client.import(&text).await
}

fn completion_selector(group: &str) -> String {
    format!("tricord_rule_group_completed{{rule_group=\"{group}\"}}")
}

/// Checks that every group has completed an evaluation after `after_s`.
async fn ensure_evaluated_after(client: &TestClient, after_s: f64) -> Result<()> {
    for (group, _) in GROUPS {
        let last =
            recent_samples(client, &completion_selector(group)).await?.last().context("no evaluations")?.1;
        ensure!(last > after_s, "the last evaluation of {group} is {:.1} s too old", after_s - last);
    }
    Ok(())
}

/// Checks that every recent evaluation was recorded exactly once with the correct value. Returns the number
/// of samples checked.
async fn check_recorded_samples(client: &TestClient) -> Result<usize> {
    let mut count = 0;
    let completions = GROUPS.map(|(group, interval_ms)| (completion_selector(group), interval_ms));
    let recorded = RECORDED_SERIES.map(|(selector, interval_ms)| (selector.to_owned(), interval_ms));
    for (selector, interval_ms) in completions.into_iter().chain(recorded) {
        let found = recent_samples(client, &selector).await?;
        let first = found.first().with_context(|| format!("no {selector}"))?.1;
        for pair in found.windows(2) {
            ensure!(
                pair[1].0 - pair[0].0 == interval_ms,
                "{selector}: missing or duplicate evaluation at {pair:?}"
            );
        }
        for (time_ms, value) in &found {
            let expected = match selector.as_str() {
                "chain:twice" => *time_ms as f64 / 500.0,
                "load:count" => SERIES_COUNT as f64,
                alert if alert.starts_with("ALERTS") => first,
                _ => *time_ms as f64 / 1000.0,
            };
            ensure!((value - expected).abs() < 1e-3, "{selector}: {value} at {time_ms}, expected {expected}");
        }
        count += found.len();
    }
    Ok(count)
}

async fn write_continuously(client: TestClient) -> Result<()> {
    let mut ticker = tokio::time::interval(Duration::from_secs(1));
    loop {
        ticker.tick().await;
        // Retry during an outage, as real clients do.
        eventually(TIMEOUT, || write_load_series(&client)).await?;
    }
}

/// Pauses all data nodes for `OUTAGE_DURATION_S`, then checks that the groups catch up.
async fn simulate_data_node_outage(cluster: &mut LocalCluster, proxy: &TestClient) -> Result<()> {
    let nodes = ["querier-1", "querier-2", "querier-3"];
    let paused_s = proxy.value("time()", None).await?;
    nodes.iter().try_for_each(|node| cluster.process(node)?.pause())?;
    eventually(TIMEOUT, || async {
        ensure!(
            proxy.value("time()", None).await? > paused_s + OUTAGE_DURATION_S,
            "leases may not have expired yet"
        );
        Ok(())
    })
    .await?;
    nodes.iter().try_for_each(|node| cluster.process(node)?.resume())?;
    eventually(TIMEOUT, || ensure_evaluated_after(proxy, paused_s + OUTAGE_DURATION_S))
        .await
        .context("after the data node outage")
}

/// Checks that each firing alert keeps its start time, is resent before it expires, and is never reported as
/// resolved.
fn check_notifications(notifications: &[(Value, Timestamp)]) -> Result<()> {
    let mut previous: BTreeMap<String, (Timestamp, Timestamp)> = BTreeMap::new();
    for (notification, received_at) in notifications {
        let time = |key: &str| -> Result<Timestamp> {
            Ok(notification[key].as_str().context("no timestamp")?.parse()?)
        };
        let (starts_at, ends_at) = (time("startsAt")?, time("endsAt")?);
        ensure!(
            ends_at > *received_at,
            "the alert is still firing, but {notification} resolved it at {received_at}"
        );
        if let Some((previous_start, previous_end)) =
            previous.insert(notification["labels"]["alertname"].to_string(), (starts_at, ends_at))
        {
            ensure!(
                previous_start == starts_at,
                "the alert started at {previous_start}, but {notification} has a different start"
            );
            ensure!(
                previous_end > *received_at,
                "the alert expired at {previous_end}, before {notification} arrived at {received_at}"
            );
        }
    }
    ensure!(previous.contains_key("\"Short\""), "no notification for Short: {notifications:?}");
    Ok(())
}

/// `SOAK_RULER_KILLS` sets the number of rounds. Every fifth round pauses the proxy instead of killing it,
/// and resumes it after the takeover. Every tenth round adds a data node outage.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak test"]
async fn groups_miss_no_evaluation_when_proxies_are_killed() -> Result<()> {
    let kills = env_number("SOAK_RULER_KILLS", 12);
    let mut alertmanager = MockAlertmanager::start().await?;
    let dir = tempfile::tempdir()?;
    let rules = write_file(dir.path(), "rules.yaml", "groups: []\n")?;
    let flags = vec![
        "--own-telemetry=false".to_owned(),
        format!("--rule-files={}", rules.display()),
        format!("--alertmanager=http://{}", alertmanager.address),
        "--rules-resend-delay=15s".to_owned(),
    ];
    let mut cluster =
        LocalCluster::start(BINARY, &ClusterTopology { proxies: 2, flags, ..ClusterTopology::default() })
            .await?;
    let names = ["proxy-1", "proxy-2"];
    let proxies = [cluster.proxy()?, TestClient::new(&cluster.member("proxy-2")?.http)];
    let ingester = cluster.ingester()?;
    // Write before loading the rules, so that the first evaluation sees all series.
    write_load_series(&ingester).await?;
    write_file(dir.path(), "rules.yaml", RULES)?;
    let mut writer = tokio::spawn(write_continuously(ingester));
    eventually(TIMEOUT, || ensure_evaluated_after(&proxies[0], 0.0)).await?;
    let mut checked = 0;
    for round in 0..kills {
        // Stop the proxy that took over in the previous round.
        let (name, survivor) = (names[round % 2], &proxies[(round + 1) % 2]);
        let is_paused = round % 5 == 4;
        if is_paused {
            cluster.process(name)?.pause()?
        } else {
            cluster.kill(name).await?
        }
        let stopped_s = survivor.value("time()", None).await?;
        eventually(TIMEOUT, || ensure_evaluated_after(survivor, stopped_s))
            .await
            .with_context(|| format!("while {name} is down"))?;
        if is_paused {
            cluster.process(name)?.resume()?
        } else {
            cluster.restart(name).await?
        }
        if round % 10 == 2 {
            simulate_data_node_outage(&mut cluster, survivor).await?;
        }
        checked =
            check_recorded_samples(survivor).await.with_context(|| format!("after {} kills", round + 1))?;
        if writer.is_finished() {
            (&mut writer).await?.context("a write was rejected")?;
        }
    }
    writer.abort();
    let mut notifications = alertmanager.drain();
    // Each outage of the data nodes may start this alert again.
    notifications.retain(|(alert, _)| alert["labels"]["alertname"] != "TricordRulesStalled");
    check_notifications(&notifications)?;
    println!(
        "{kills} kills and pauses: checked {checked} recent samples and {} notifications",
        notifications.len()
    );
    Ok(())
}
