//! Soak test that repeatedly kills and pauses the proxies that evaluate rules. No evaluation may be missing
//! or incorrect, and no alert may restart or resolve. `make soak` runs it.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use jiff::Timestamp;
use serde_json::Value;
use tricord_testkit::{Client, LocalCluster, Shape, eventually};

use super::alertmanager::Alertmanager;
use super::{BINARY, LIMIT, samples, write};

/// Number of series that are written continuously.
const SERIES: usize = 30;

/// Duration of a data node outage. It is longer than a lease and than the alert resend delay.
const CUT_OFF_S: f64 = 20.0;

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
const WRITTEN: [(&str, i64); 5] = [
    ("chain:seconds", 1000),
    ("chain:twice", 1000),
    ("ALERTS_FOR_STATE{alertname=\"Short\"}", 1000),
    ("load:count", 5000),
    ("ALERTS_FOR_STATE{alertname=\"Long\"}", 5000),
];

async fn send(client: &Client) -> Result<()> {
    let text: String = (0..SERIES).map(|n| format!("load{{n=\"{n}\"}} {n}\n")).collect();
    client.import(&text).await
}

fn completed(group: &str) -> String {
    format!("tricord_rule_group_completed{{rule_group=\"{group}\"}}")
}

/// Checks that every group has completed an evaluation after `after_s`.
async fn goes_on(client: &Client, after_s: f64) -> Result<()> {
    for (group, _) in GROUPS {
        let last = samples(client, &completed(group)).await?.last().context("no rounds")?.1;
        ensure!(last > after_s, "{group} stands still {:.1} s before it", after_s - last);
    }
    Ok(())
}

/// Checks that every recent evaluation was recorded exactly once with the correct value. Returns the number
/// of samples checked.
async fn check(client: &Client) -> Result<usize> {
    let mut count = 0;
    let rounds = GROUPS.map(|(group, every_ms)| (completed(group), every_ms));
    let written = WRITTEN.map(|(selector, every_ms)| (selector.to_owned(), every_ms));
    for (selector, every_ms) in rounds.into_iter().chain(written) {
        let found = samples(client, &selector).await?;
        let first = found.first().with_context(|| format!("no {selector}"))?.1;
        for pair in found.windows(2) {
            ensure!(pair[1].0 - pair[0].0 == every_ms, "{selector}: a hole, or a second round, at {pair:?}");
        }
        for (time_ms, value) in &found {
            let expected = match selector.as_str() {
                "chain:twice" => *time_ms as f64 / 500.0,
                "load:count" => SERIES as f64,
                alert if alert.starts_with("ALERTS") => first,
                _ => *time_ms as f64 / 1000.0,
            };
            ensure!((value - expected).abs() < 1e-3, "{selector}: {value} at {time_ms}, not {expected}");
        }
        count += found.len();
    }
    Ok(count)
}

async fn keep_sending(client: Client) -> Result<()> {
    let mut turn = tokio::time::interval(Duration::from_secs(1));
    loop {
        turn.tick().await;
        // Retry during an outage, as real clients do.
        eventually(LIMIT, || send(&client)).await?;
    }
}

/// Pauses all data nodes for `OUTAGE_DURATION_S`, then checks that the groups catch up.
async fn cut_off_data(cluster: &mut LocalCluster, proxy: &Client) -> Result<()> {
    let nodes = ["querier-1", "querier-2", "querier-3"];
    let cut_s = proxy.value("time()", None).await?;
    nodes.iter().try_for_each(|node| cluster.process(node)?.pause())?;
    eventually(LIMIT, || async {
        ensure!(proxy.value("time()", None).await? > cut_s + CUT_OFF_S, "leases may still run");
        Ok(())
    })
    .await?;
    nodes.iter().try_for_each(|node| cluster.process(node)?.resume())?;
    eventually(LIMIT, || goes_on(proxy, cut_s + CUT_OFF_S)).await.context("the data was cut off")
}

/// Checks that each firing alert keeps its start time, is resent before it expires, and is never reported as
/// resolved.
fn check_notices(notices: &[(Value, Timestamp)]) -> Result<()> {
    let mut known: BTreeMap<String, (Timestamp, Timestamp)> = BTreeMap::new();
    for (notice, came) in notices {
        let time = |key: &str| -> Result<Timestamp> { Ok(notice[key].as_str().context("no time")?.parse()?) };
        let (starts, ends) = (time("startsAt")?, time("endsAt")?);
        ensure!(ends > *came, "it goes on firing, yet {notice} came at {came}");
        if let Some((first, until)) = known.insert(notice["labels"]["alertname"].to_string(), (starts, ends))
        {
            ensure!(first == starts, "it began at {first}, yet {notice} came");
            ensure!(until > *came, "it ended by itself at {until}, before {notice} came at {came}");
        }
    }
    ensure!(known.contains_key("\"Short\""), "no notice of Short: {notices:?}");
    Ok(())
}

/// `SOAK_RULER_KILLS` sets the number of rounds. Every fifth round pauses the proxy instead of killing it,
/// and resumes it after the takeover. Every tenth round adds a data node outage.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "minutes: make soak"]
async fn groups_lose_no_round_when_proxies_are_killed() -> Result<()> {
    let kills = std::env::var("SOAK_RULER_KILLS").ok().and_then(|text| text.parse().ok()).unwrap_or(12);
    let mut alertmanager = Alertmanager::start().await?;
    let dir = tempfile::tempdir()?;
    let rules = write(dir.path(), "rules.yaml", "groups: []\n")?;
    let flags = vec![
        "--own-telemetry=false".to_owned(),
        format!("--rule-files={}", rules.display()),
        format!("--alertmanager=http://{}", alertmanager.address),
        "--rules-resend-delay=15s".to_owned(),
    ];
    let mut cluster = LocalCluster::start(BINARY, &Shape { proxies: 2, flags, ..Shape::default() }).await?;
    let names = ["proxy-1", "proxy-2"];
    let proxies = [cluster.proxy()?, Client::new(&cluster.member("proxy-2")?.http)];
    let ingester = cluster.ingester()?;
    // Write before loading the rules, so that the first evaluation sees all series.
    send(&ingester).await?;
    write(dir.path(), "rules.yaml", RULES)?;
    let mut sender = tokio::spawn(keep_sending(ingester));
    eventually(LIMIT, || goes_on(&proxies[0], 0.0)).await?;
    let mut checked = 0;
    for round in 0..kills {
        // Stop the proxy that took over in the previous round.
        let (name, other) = (names[round % 2], &proxies[(round + 1) % 2]);
        let is_paused = round % 5 == 4;
        if is_paused {
            cluster.process(name)?.pause()?
        } else {
            cluster.kill(name).await?
        }
        let away_s = other.value("time()", None).await?;
        eventually(LIMIT, || goes_on(other, away_s)).await.with_context(|| format!("{name} is away"))?;
        if is_paused {
            cluster.process(name)?.resume()?
        } else {
            cluster.restart(name).await?
        }
        if round % 10 == 2 {
            cut_off_data(&mut cluster, other).await?;
        }
        checked = check(other).await.with_context(|| format!("after {} kills", round + 1))?;
        if sender.is_finished() {
            (&mut sender).await?.context("a write was refused")?;
        }
    }
    sender.abort();
    let notices = alertmanager.all();
    check_notices(&notices)?;
    println!("{kills} kills and pauses: {checked} samples of the last minutes, {} notices", notices.len());
    Ok(())
}
