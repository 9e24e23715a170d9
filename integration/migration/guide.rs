//! Runs the commands of the migration guide against Debian's Prometheus. A second Tricord process stands in
//! for Loki and Tempo, whose APIs it serves.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::json;
use tempfile::TempDir;
use tricord_testkit::{SingleProcess, TestClient, TestProcess, eventually, free_ports};

use crate::BINARY;
use crate::server::manual::{code_blocks, run_script};

const TIMEOUT: Duration = Duration::from_secs(60);
const TRACE_ID: &str = "7c31a09d54e2486fb1d8c3a65f0e92b4";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus"]
async fn the_guide_moves_metrics_logs_and_traces() -> Result<()> {
    let dir = TempDir::new()?;
    let [address, node] = free_ports::<2>()?.map(|port| format!("127.0.0.1:{port}"));
    let (config, data) = (dir.path().join("prometheus.yml"), dir.path().join("data"));
    let global = json!({"scrape_interval": "1s", "external_labels": {"region": "eu"}});
    let job = json!({"job_name": "node", "static_configs": [{"targets": [node]}]});
    std::fs::write(&config, json!({"global": global, "scrape_configs": [job]}).to_string())?;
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
    let (prometheus, client) = (TestClient::new(&address), server.client());
    eventually(TIMEOUT, || prometheus.value("count_over_time(up[1m]) >= 3", None)).await?;
    let imported_s = tricord_runtime::now_ms() as f64 / 1000.0;

    let (mut output, mut flag_count) = (String::new(), 0);
    for block in code_blocks("sh")?.iter().filter(|block| block.page == "docs/start/migration.md") {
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
                ensure!(targets["data"]["activeTargets"][0]["health"] == "up", "{targets}");
                Ok(())
            })
            .await?;
        }
    }
    let counts = output.lines().filter_map(|line| line.strip_prefix("{job=\"node\"} => ")?.split(' ').next());
    let counts: Vec<_> = counts.collect();
    ensure!(counts.len() == 2 && counts[0] == counts[1], "{output}");
    let history = "sum_over_time(node_time_seconds[1h])";
    ensure!(
        client.query(history, Some(imported_s)).await? == prometheus.query(history, Some(imported_s)).await?
    );
    let logs = client.get("/loki/api/v1/query_range", &[("query", "{service_name=\"shop\"}")]).await?.text();
    ensure!(logs.contains("payment failed: card declined"), "{logs}");
    let trace = client.get(&format!("/tempo/api/traces/{TRACE_ID}"), &[]).await?.text();
    ensure!(trace.contains("checkout"), "{trace}");
    Ok(())
}
