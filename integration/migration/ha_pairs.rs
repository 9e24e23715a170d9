//! Deduplication of HA pairs, with two real Prometheus servers and with synthetic requests.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tricord_model::{Labels, Sample, SeriesPoints};
use tricord_testkit::{
    RemoteSeries, SingleProcess, TestClient, TestProcess, eventually, free_ports, remote_write_body,
};

use crate::BINARY;
use crate::faults::oracle::now_ms;
use crate::prometheus_process::spawn_prometheus;

const TIMEOUT: Duration = Duration::from_secs(90);
const SCRAPE_INTERVAL_MS: i64 = 1000;
const DISCARDED: &str = "tricord_ingester_ha_discarded_samples_total";
const FAILOVERS: &str = "tricord_querier_ha_failovers_total";

/// Starts a Prometheus server that scrapes Tricord and writes to it. Dropping it sends `SIGKILL`.
fn start_replica(replica: &str, tricord: &str, dir: &Path) -> Result<TestProcess> {
    let config = format!(
        "global:\n  scrape_interval: {SCRAPE_INTERVAL_MS}ms\n  \
           external_labels: {{cluster: eu, __replica__: {replica}}}\n\
         scrape_configs:\n\
         - job_name: pair\n  static_configs: [{{targets: ['{tricord}']}}]\n  \
           metric_relabel_configs:\n  \
           - {{source_labels: [__name__], regex: tricord_ingester_samples_total, action: keep}}\n\
         remote_write:\n\
         - {{url: 'http://{tricord}/api/v1/write', queue_config: {{batch_send_deadline: 100ms}}}}\n"
    );
    let file = dir.join(format!("{replica}.yml"));
    std::fs::write(&file, config)?;
    let [port] = free_ports::<1>()?;
    Ok(spawn_prometheus(&file, port, &[])?.0)
}

async fn start_tricord(failover_timeout: &str) -> Result<SingleProcess> {
    let flags = [
        "--ingester-ha-replica-label=__replica__".to_owned(),
        format!("--ingester-ha-failover-timeout={failover_timeout}"),
        "--ingester-ha-max-clusters=1".to_owned(),
    ];
    SingleProcess::builder(BINARY).flags(flags).start().await
}

/// Returns the sum of the series at `/metrics` whose line contains `pattern`.
async fn metric(client: &TestClient, pattern: &str) -> Result<f64> {
    let text = client.metrics_text().await?;
    let lines = text.lines().filter(|line| !line.starts_with('#') && line.contains(pattern));
    Ok(lines.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum())
}

/// Returns the sample times of a metric, which must have exactly one series, without the replica label.
async fn stored_times(client: &TestClient, name: &str) -> Result<Vec<i64>> {
    let query = format!("{name}[10m]");
    let data = client.api("/api/v1/query", &[("query", query.as_str())]).await?;
    let series = &data["result"][0];
    ensure!(data["result"][1].is_null() && series["metric"]["cluster"] == "eu", "{data}");
    ensure!(series["metric"]["__replica__"].is_null(), "{data}");
    let points = series["values"].as_array().into_iter().flatten();
    Ok(points.filter_map(|point| point[0].as_f64()).map(|time_s| (time_s * 1000.0).round() as i64).collect())
}

#[tokio::test]
#[ignore = "needs Prometheus"]
async fn killing_the_elected_prometheus_causes_no_gap_and_no_reset() -> Result<()> {
    const COUNTER: &str = "tricord_ingester_samples_total";
    let tricord = start_tricord("4s").await?;
    let client = tricord.client();
    let first = start_replica("a", tricord.http(), tricord.dir())?;
    let second = start_replica("b", tricord.http(), tricord.dir())?;
    eventually(TIMEOUT, || async {
        ensure!(metric(&client, DISCARDED).await? > 0.0 && stored_times(&client, COUNTER).await?.len() >= 3);
        Ok(())
    })
    .await?;

    let is_first_elected = metric(&client, r#"ha_cluster="eu",replica="a""#).await? > 0.0;
    let (elected, _standby) = if is_first_elected { (first, second) } else { (second, first) };
    drop(elected);
    let killed_ms = now_ms();
    let times = eventually(TIMEOUT, || async {
        let times = stored_times(&client, COUNTER).await?;
        ensure!(times.last().is_some_and(|time_ms| *time_ms > killed_ms + 5 * SCRAPE_INTERVAL_MS));
        Ok(times)
    })
    .await?;

    let gaps: Vec<i64> = times.windows(2).map(|pair| pair[1] - pair[0]).collect();
    ensure!(gaps.iter().all(|gap| *gap <= 2 * SCRAPE_INTERVAL_MS), "gaps: {gaps:?}");
    let failovers = metric(&client, FAILOVERS).await?;
    let intervals = gaps.iter().sum::<i64>() as f64 / SCRAPE_INTERVAL_MS as f64;
    ensure!(failovers >= 1.0 && gaps.len() as f64 <= intervals + failovers + 1.0, "duplicates: {gaps:?}");
    assert_eq!(client.value(&format!("resets({COUNTER}[10m])"), None).await?, 0.0);
    Ok(())
}

/// Returns a counter of an HA replica, with a sample at each offset from `start_ms`.
fn counter(cluster: &str, replica: &str, start_ms: i64, offsets: &[i64]) -> RemoteSeries {
    let series = RemoteSeries::new("jobs_total", &[("cluster", cluster), ("__replica__", replica)]);
    offsets.iter().fold(series, |series, offset| series.with_sample(start_ms + offset, *offset as f64))
}

#[tokio::test]
async fn delayed_samples_do_not_interleave_across_a_failover_and_a_restart() -> Result<()> {
    let mut tricord = start_tricord("1s").await?;
    let (client, start_ms) = (tricord.client(), now_ms() - 60_000);
    let series = |replica: &str, offsets: &[i64]| [counter("eu", replica, start_ms, offsets)];
    client.remote_write(&series("a", &[10, 30])).await?;
    client.remote_write(&series("b", &[15, 25])).await?;
    assert_eq!((metric(&client, DISCARDED).await?, metric(&client, FAILOVERS).await?), (2.0, 0.0));

    // The client checks that the response headers report the discarded sample as written.
    let labels = Labels::from_pairs([("__name__", "jobs_total"), ("__replica__", "b"), ("cluster", "eu")]);
    let mut points = SeriesPoints::default();
    points.push(Sample::float(start_ms + 28, 28.0));
    points.push(Sample::float(start_ms + 35, 35.0));
    client.remote_write_v2(&[(labels, points)]).await?;
    assert_eq!((metric(&client, DISCARDED).await?, metric(&client, FAILOVERS).await?), (3.0, 1.0));
    client.remote_write(&series("b", &[45])).await?;

    // Each tenant has its own election and its own limit.
    let other = tricord.client().with_tenant("other");
    other.remote_write(&series("b", &[15])).await?;
    assert_eq!(stored_times(&other, "jobs_total").await?, [start_ms + 15]);
    let error = other.remote_write(&[counter("us", "a", start_ms, &[10])]).await.err().context("no limit")?;
    ensure!(error.to_string().contains("ingester.ha_max_clusters"), "{error}");

    // A series without the cluster label is stored unchanged.
    let unpaired = RemoteSeries::new("unpaired", &[("__replica__", "a")]).with_sample(start_ms, 1.0);
    client.remote_write(&[unpaired]).await?;
    assert_eq!(client.value(r#"unpaired{__replica__="a"}"#, None).await?, 1.0);

    // After a restart, a late request of the old owner is stored only up to the failover.
    ensure!(tricord.terminate().await?.success());
    tricord.restart_with(&["--ingester-ha-failover-timeout=1h"]).await?;
    let client = tricord.client();
    client.remote_write(&series("a", &[20, 40])).await?;
    assert_eq!(
        stored_times(&client, "jobs_total").await?,
        [10, 20, 30, 35, 45].map(|offset| start_ms + offset)
    );

    // A standby that stays ahead must retry, which does not count as a failure.
    let response = client.post("/api/v1/write", &[], remote_write_body(&series("a", &[50]))?).await?;
    ensure!(response.status == 503 && response.text().contains("is ahead"), "{}", response.text());
    assert_eq!(metric(&client, r#"protocol="remote_write",code="standby""#).await?, 1.0);
    assert_eq!(metric(&client, r#"protocol="remote_write",code="503""#).await?, 0.0);
    Ok(())
}

#[tokio::test]
async fn two_pairs_with_the_same_cluster_label_are_both_stored_once() -> Result<()> {
    let mut tricord = start_tricord("1h").await?;
    let start_ms = now_ms() - 60_000;
    let scrape = |site: &str, replica: &str, offset: i64| {
        // The second series is the result of a recording rule.
        [("healthy", "instance"), ("site:healthy:sum", "site")].map(|(name, label)| {
            let labels = [("cluster", "eu"), ("__replica__", replica), (label, site)];
            RemoteSeries::new(name, &labels).with_sample(start_ms + offset, 1.0)
        })
    };

    let client = tricord.client();
    client.remote_write(&scrape("north", "north-0", 20)).await?;
    client.remote_write(&scrape("south", "south-0", 10)).await?;
    client.remote_write(&scrape("south", "south-0", 30)).await?;
    client.remote_write(&scrape("south", "south-1", 15)).await?;

    ensure!(tricord.terminate().await?.success());
    tricord.restart().await?;
    let client = tricord.client();
    client.remote_write(&scrape("south", "south-1", 25)).await?;
    client.remote_write(&scrape("north", "north-1", 15)).await?;
    client.remote_write(&scrape("south", "south-0", 50)).await?;

    let north = [start_ms + 20];
    let south = [10, 30, 50].map(|offset| start_ms + offset);
    assert_eq!(stored_times(&client, r#"healthy{instance="north"}"#).await?, north);
    assert_eq!(stored_times(&client, r#"healthy{instance="south"}"#).await?, south);
    assert_eq!(stored_times(&client, r#"site:healthy:sum{site="north"}"#).await?, north);
    assert_eq!(stored_times(&client, r#"site:healthy:sum{site="south"}"#).await?, south);
    Ok(())
}
