//! Runs the commands of the migration guide against Debian's Prometheus. A second Tricord process stands in
//! for Loki and Tempo, whose APIs it serves.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::json;
use tempfile::TempDir;
use tricord_runtime::now_ms;
use tricord_testkit::{
    SingleProcess, TestClient, TestProcess, TestSpan, TestStream, eventually, free_ports, items,
};

use crate::BINARY;
use crate::server::manual::{code_blocks, run_script};

const TIMEOUT: Duration = Duration::from_secs(60);
const TRACE_ID: &str = "7c31a09d54e2486fb1d8c3a65f0e92b4";
const ROOT_SPAN_ID: &str = "3fa8d1c7062b95e4";

/// Adds 152 lines to the tutorial's line, which is more than a query returns by default, and a span to its trace.
async fn extend_tutorial_data(old: &TestClient) -> Result<()> {
    let time_ns = (now_ms() - 60_000) * 1_000_000;
    let retries = (time_ns..time_ns + 150).map(|time_ns| (time_ns, "retrying"));
    let mut stream = TestStream::new(&[("service_name", "shop"), ("pod", "a")]).with_lines(retries);
    for user in ["ann", "bob"] {
        stream.add_line(time_ns, "ERROR \"quoted\"\n\tcafé", &[("user", user)]);
    }
    old.push_logs(&[stream]).await?;

    let span = TestSpan::new(TRACE_ID, 1, "charge", time_ns, time_ns + 1234)
        .with_parent(ROOT_SPAN_ID)
        .with_error(true)
        .with_attributes(&[("card", "visa")])
        .with_field("events", json!([{"name": "declined", "timeUnixNano": time_ns.to_string()}]))
        .with_field("links", json!([{"traceId": TRACE_ID, "spanId": ROOT_SPAN_ID}]));
    old.export_spans(&[("service.name", "bank")], &[span]).await
}

/// Waits until Prometheus has scraped both jobs again, and returns the time of the earlier scrape. That time is not
/// after the current whole second, which the guide uses as the end of the gap.
async fn wait_for_gap(prometheus: &TestClient) -> Result<f64> {
    let query = format!("min(timestamp(up)) > {}", now_ms() as f64 / 1000.0);
    eventually(TIMEOUT, || prometheus.value(&query, Some((now_ms() / 1000) as f64))).await
}

/// Returns the labels, time and value of each scraped sample up to `end_s`.
async fn read_samples(client: &TestClient, end_s: f64) -> Result<BTreeSet<String>> {
    let end = end_s.to_string();
    let data =
        client.api("/api/v1/query", &[("query", r#"{job=~"node|regional"}[1h]"#), ("time", &end)]).await?;

    let mut samples = BTreeSet::new();
    for series in items(&data["result"]) {
        for sample in items(&series["values"]) {
            let time_s = sample[0].as_f64().context("a sample has no time")?;
            samples.insert(format!("{} {time_s:.3} {}", series["metric"], sample[1]));
        }
    }
    Ok(samples)
}

/// Returns the labels, metadata, time and line of each log record.
async fn read_logs(client: &TestClient) -> Result<BTreeSet<String>> {
    let parameters = [("query", r#"{service_name="shop"}"#), ("limit", "1000")];
    let response = client.get_json("/loki/api/v1/query_range", &parameters).await?;

    let mut records = BTreeSet::new();
    for stream in items(&response["data"]["result"]) {
        let labels = stream["stream"].as_object().context("a stream has no labels")?;
        // The copy has `detected_level` as a stream label too, so queries rename the metadata field.
        let labels: Vec<_> = labels.iter().filter(|(name, _)| *name != "detected_level_extracted").collect();
        records.extend(items(&stream["values"]).iter().map(|entry| format!("{labels:?} {entry}")));
    }
    Ok(records)
}

/// Checks that a copy has no missing and no additional entries.
fn check_copy(copy: &BTreeSet<String>, original: &BTreeSet<String>) -> Result<()> {
    let missing: Vec<_> = original.difference(copy).take(5).collect();
    let added: Vec<_> = copy.difference(original).take(5).collect();
    ensure!(missing.is_empty() && added.is_empty(), "missing: {missing:#?}, added: {added:#?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus"]
async fn the_guide_moves_metrics_logs_and_traces() -> Result<()> {
    let dir = TempDir::new()?;
    let [address, node] = free_ports::<2>()?.map(|port| format!("127.0.0.1:{port}"));
    let (config, data) = (dir.path().join("prometheus.yml"), dir.path().join("data"));
    let global = json!({"scrape_interval": "1s", "external_labels": {"region": "eu"}});
    let job = json!({"job_name": "node", "static_configs": [{"targets": [node]}]});
    // This job's own label equals the external label.
    let regional = json!({"targets": [address], "labels": {"region": "eu"}});
    let regional = json!({"job_name": "regional", "static_configs": [regional]});
    std::fs::write(&config, json!({"global": global, "scrape_configs": [job, regional]}).to_string())?;
    let start = |program: &str, args: &[String]| {
        TestProcess::start_with_exact_args(program, Path::new(program), args, &dir.path().join(program))
    };
    let _node = start("prometheus-node-exporter", &[format!("--web.listen-address={node}")])?;
    let args = [
        format!("--config.file={}", config.display()),
        format!("--storage.tsdb.path={}", data.display()),
        format!("--web.listen-address={address}"),
        "--web.enable-admin-api".to_owned(),
    ];
    let _prometheus = start("prometheus", &args)?;
    let (mut server, old) = (SingleProcess::start(BINARY).await?, SingleProcess::start(BINARY).await?);
    for block in
        code_blocks("sh")?.iter().filter(|block| block.page == "docs/start/first-data.md" && block.is_tested)
    {
        run_script(&old, &block.text).await?;
    }
    extend_tutorial_data(&old.client()).await?;
    let (prometheus, client) = (TestClient::new(&address), server.client());
    eventually(TIMEOUT, || prometheus.value("count(count_over_time(up[1m]) >= 3) == 2", None)).await?;

    let (mut output, mut flag_count) = (String::new(), 0);
    let mut gap_end_s = None;
    for block in code_blocks("sh")?.iter().filter(|block| block.page == "docs/start/migration.md") {
        if block.text.starts_with("scrape_start=") {
            gap_end_s = Some(wait_for_gap(&prometheus).await?);
        }
        let script = block
            .text
            .replace("/etc/prometheus/prometheus.yml", &config.to_string_lossy())
            .replace("/var/lib/prometheus", &data.to_string_lossy())
            .replace("127.0.0.1:9090", &address)
            .replace("127.0.0.1:3100", old.http())
            .replace("127.0.0.1:3200", &format!("{}/tempo", old.http()));
        // A block may end with a command that starts the server.
        let (script, flags) = script.split_once("tricord --").unwrap_or((&script, ""));
        let script = format!("touch variables; . ./variables; set -a\n{script}\nexport -p > variables");
        output += &run_script(&server, &script).await.with_context(|| block.text.clone())?;
        if !flags.is_empty() {
            server.terminate().await?;
            // Each start repeats the flags of the previous one, which the server keeps.
            let flags = format!("--{flags}");
            let added: Vec<_> = flags.split_whitespace().skip(flag_count).collect();
            flag_count += added.len();
            server.restart_with(&added).await?;
        }
        if flags.contains("--scrape-config") {
            eventually(TIMEOUT, || async {
                let targets = client.get("/api/v1/targets", &[]).await?.json()?;
                let active = &targets["data"]["activeTargets"];
                ensure!(active[0]["health"] == "up" && active[1]["health"] == "up", "{targets}");
                Ok(())
            })
            .await?;
        }
    }
    let counts = output.lines().filter_map(|line| line.strip_prefix("{job=\"node\"} => ")?.split(' ').next());
    let counts: Vec<_> = counts.collect();
    ensure!(counts.len() == 2 && counts[0] == counts[1], "{output}");

    let gap_end_s = gap_end_s.context("the guide does not set scrape_start")?;
    let samples = read_samples(&prometheus, gap_end_s).await?;
    ensure!(!samples.is_empty(), "Prometheus has no samples");
    check_copy(&read_samples(&client, gap_end_s).await?, &samples)?;

    let label_sets = "count by (job, region) (count_over_time(up[1h]))";
    let (mut imported, mut original) =
        (client.query(label_sets, None).await?, prometheus.query(label_sets, None).await?);
    imported.sort();
    original.sort();
    ensure!(imported == original, "{imported:?}, but Prometheus has {original:?}");

    let records = read_logs(&old.client()).await?;
    assert_eq!(records.len(), 153);
    check_copy(&read_logs(&client).await?, &records)?;

    let path = format!("/tempo/api/traces/{TRACE_ID}");
    let trace = old.client().get_json(&path, &[]).await?;
    assert_eq!(items(&trace["batches"]).len(), 2, "{trace}");
    assert_eq!(client.get_json(&path, &[]).await?, trace);
    Ok(())
}
