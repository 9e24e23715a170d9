//! Tests of a real Collector that exports OTLP to Tricord, with the configurations in the manual.

use std::fs;

use anyhow::{Context, Result, anyhow, ensure};
use serde_json::{Map, json};
use tricord_runtime::now_ms;
use tricord_testkit::{START_TIMEOUT, SingleProcess, TestClient, eventually, free_ports};

use super::collector_process::CollectorProcess;
use super::telemetry::{OrderSender, SERVICE};
use crate::BINARY;
use crate::security::access::{PASSWORD_HASH, TOKEN_SHA256};
use crate::security::web_config::write_certificate;
use crate::server::manual::code_blocks;

const PAGE: &str = "docs/send/opentelemetry.md";
/// The Collector logs this message when an export has failed with a retryable error.
const RETRY_MESSAGE: &str = "Will retry the request";
const BOTH_TRANSPORTS: [&str; 2] = ["otlp_grpc/gzip", "otlp_http/gzip"];

/// The Collector configurations of the manual, with the addresses and paths of a test.
struct ManualConfigs {
    basic: String,
    /// An addition to `basic` that keeps the queue on disk.
    persistent_queue: String,
    /// An addition to `basic` with TLS, a token and a tenant.
    remote: String,
    /// Sends to the OTLP/HTTP receiver of `basic`.
    sender: OrderSender,
}

impl ManualConfigs {
    fn read(tricord: &SingleProcess) -> Result<Self> {
        let [grpc, http] = free_ports::<2>()?.map(|port| format!("127.0.0.1:{port}"));
        let localize = |text: &str| {
            text.replace("127.0.0.1:14318", &http)
                .replace("127.0.0.1:14317", &grpc)
                .replace("127.0.0.1:4317", tricord.otlp_grpc())
                .replace("HOST:4317", tricord.otlp_grpc())
                .replace("/var/lib/otelcol/queue", "'${env:COLLECTOR_DIR}/queue'")
                .replace("ca.pem", "'${env:CA_FILE}'")
        };

        let blocks = code_blocks("yaml")?;
        let configs: Vec<String> =
            blocks.iter().filter(|block| block.page == PAGE).map(|block| localize(&block.text)).collect();
        let [basic, persistent_queue, remote] =
            configs.try_into().map_err(|_| anyhow!("{PAGE} has a configuration that no test runs"))?;
        Ok(Self { basic, persistent_queue, remote, sender: OrderSender::new(&http) })
    }
}

/// Starts a Collector that sends all data to each of `exporters`. An exporter's name is `TYPE/COMPRESSION`, and
/// it writes to the tenant that [`exporter_client`] queries.
async fn start_fan_out(
    tricord: &SingleProcess,
    exporters: &[&str],
) -> Result<(CollectorProcess, OrderSender)> {
    let mut settings = Map::new();
    for name in exporters {
        let (kind, compression) = name.split_once('/').context("missing compression")?;
        let address = if kind == "otlp_grpc" { tricord.otlp_grpc() } else { tricord.otlp_http() };
        let exporter = json!({
            "endpoint": format!("http://{address}"),
            "tls": {"insecure": true},
            "compression": compression,
            "headers": {"X-Scope-OrgID": exporter_tenant(name)},
            "retry_on_failure": {"initial_interval": "10ms", "max_interval": "100ms"},
        });
        settings.insert((*name).to_owned(), exporter);
    }

    let pipeline = json!({"exporters": exporters});
    let pipelines = json!({"metrics": pipeline, "traces": pipeline, "logs": pipeline});
    let overrides = json!({"exporters": settings, "service": {"pipelines": pipelines}}).to_string();
    let manual = ManualConfigs::read(tricord)?;
    Ok((CollectorProcess::start_with(&[&manual.basic, &overrides], &[]).await?, manual.sender))
}

fn exporter_tenant(exporter: &str) -> String {
    exporter.replace('/', "-")
}

fn exporter_client(tricord: &SingleProcess, exporter: &str) -> TestClient {
    tricord.client().with_tenant(&exporter_tenant(exporter))
}

/// Waits until the tenant of each exporter has exactly `orders` orders, and checks that none took a slow path.
async fn wait_for_orders(tricord: &SingleProcess, exporters: &[&str], orders: u64) -> Result<()> {
    for exporter in exporters {
        let client = exporter_client(tricord, exporter);
        let stored = OrderSender::expected_counts(orders).wait_until_stored(&client, SERVICE).await;
        stored.with_context(|| (*exporter).to_owned())?;
    }
    tricord.client().ensure_no_slow_paths().await
}

fn ensure_no_warnings(collector: &CollectorProcess) -> Result<()> {
    let log = collector.log();
    ensure!(!log.contains("\twarn\t") && !log.contains("\terror\t"), "{log}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the pipeline programs"]
async fn basic_configuration_delivers_every_signal_without_warnings() -> Result<()> {
    let tricord = SingleProcess::start(BINARY).await?;
    let manual = ManualConfigs::read(&tricord)?;
    let collector = CollectorProcess::start(&manual.basic).await?;

    manual.sender.send(0..10).await?;

    OrderSender::expected_counts(10).wait_until_stored(&tricord.client(), SERVICE).await?;
    tricord.client().ensure_no_slow_paths().await?;
    ensure_no_warnings(&collector)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the pipeline programs"]
async fn remote_configuration_uses_tls_a_token_and_a_tenant() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let web_file = dir.path().join("web.yaml");
    let access_file = dir.path().join("access.yaml");
    let users = format!("basic_auth_users: {{ann: '{PASSWORD_HASH}'}}\n");
    let access = json!({
        "users": {"ann": {"tenants": ["*"], "rights": ["read", "admin"]}},
        "tokens": {"otlp": {"sha256": [TOKEN_SHA256], "tenants": ["pay", "shop"], "rights": ["write"]}},
    });
    write_certificate(dir.path())?;
    fs::write(&web_file, &users)?;
    fs::write(&access_file, access.to_string())?;
    let flags =
        [format!("--web-config={}", web_file.display()), format!("--access={}", access_file.display())];
    let tricord = SingleProcess::builder(BINARY).flags(flags).start().await?;

    // The test client has no TLS, so TLS is enabled only while the Collector exports.
    fs::write(&web_file, format!("{users}tls_server_config: {{cert_file: cert.pem, key_file: key.pem}}\n"))?;
    eventually(START_TIMEOUT, || async { tricord.client().ready().await.err().context("TLS is off") })
        .await?;

    let manual = ManualConfigs::read(&tricord)?;
    let synchronous = "exporters: {otlp_grpc: {sending_queue: {enabled: false}}}";
    let ca_file = dir.path().join("ca.pem").display().to_string();
    let variables = [("TOKEN", "abc"), ("CA_FILE", ca_file.as_str())];
    let collector =
        CollectorProcess::start_with(&[&manual.basic, &manual.remote, synchronous], &variables).await?;
    manual.sender.send(0..3).await?;
    ensure_no_warnings(&collector)?;

    fs::write(&web_file, users)?;
    let client = tricord.client().with_basic_auth("ann", "secret").with_tenant("shop");
    OrderSender::expected_counts(3).wait_until_stored(&client, SERVICE).await?;
    client.ensure_no_slow_paths().await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the pipeline programs"]
async fn persistent_queue_loses_and_doubles_nothing_across_kills() -> Result<()> {
    let mut tricord = SingleProcess::start(BINARY).await?;
    let manual = ManualConfigs::read(&tricord)?;
    let short_backoff =
        "exporters: {otlp_grpc: {retry_on_failure: {initial_interval: 100ms, max_interval: 1s}}}";
    let mut collector =
        CollectorProcess::start_with(&[&manual.basic, &manual.persistent_queue, short_backoff], &[]).await?;

    // Tricord is killed while the last of these requests are in flight.
    manual.sender.send(0..50).await?;
    tricord.kill().await?;
    manual.sender.send(50..100).await?;
    collector.wait_for_log(RETRY_MESSAGE, 1).await?;

    collector.kill().await?;
    collector.restart().await?;
    tricord.restart().await?;
    OrderSender::expected_counts(100).wait_until_stored(&tricord.client(), SERVICE).await?;

    // Any duplicates are ahead of these orders in the queue.
    manual.sender.send(100..120).await?;
    OrderSender::expected_counts(120).wait_until_stored(&tricord.client(), SERVICE).await?;
    tricord.client().ensure_no_slow_paths().await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the pipeline programs"]
async fn each_compression_reaches_its_tenant() -> Result<()> {
    let grpc = ["otlp_grpc/none", "otlp_grpc/zstd", "otlp_grpc/snappy"];
    let http = ["otlp_http/none", "otlp_http/zstd", "otlp_http/zlib", "otlp_http/deflate"];
    let snappy = ["otlp_http/snappy", "otlp_http/x-snappy-framed"];
    let exporters = [&BOTH_TRANSPORTS[..], &grpc, &http, &snappy].concat();
    let tricord = SingleProcess::start(BINARY).await?;
    let (collector, sender) = start_fan_out(&tricord, &exporters).await?;

    sender.send(0..2).await?;

    wait_for_orders(&tricord, &exporters, 2).await?;
    ensure_no_warnings(&collector)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the pipeline programs"]
async fn rate_limited_data_arrives_later() -> Result<()> {
    let limits = ["--ingester-limits-named-rate=20", "--ingester-limits-named-burst=10"];
    let tricord = SingleProcess::builder(BINARY).flags(limits).start().await?;
    let (collector, sender) = start_fan_out(&tricord, &BOTH_TRANSPORTS).await?;

    // Each of the three requests exceeds the burst by itself.
    let start_ms = now_ms() - 60_000;
    sender.send_at(&Vec::from_iter(start_ms..start_ms + 50)).await?;

    wait_for_orders(&tricord, &BOTH_TRANSPORTS, 50).await?;
    let log = collector.log();
    for exporter in BOTH_TRANSPORTS {
        // The Collector reports a throttle only if the response has `Retry-After` or RetryInfo.
        let parts = [exporter, RETRY_MESSAGE, "Throttle (", "exceeded its rate limit"];
        ensure!(log.lines().any(|line| parts.iter().all(|part| line.contains(part))), "{exporter}: {log}");
    }
    ensure_no_warnings(&collector)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the pipeline programs"]
async fn partial_success_is_logged_and_not_retried() -> Result<()> {
    let tricord = SingleProcess::start(BINARY).await?;
    let (mut collector, sender) = start_fan_out(&tricord, &BOTH_TRANSPORTS).await?;

    sender.send_at(&[now_ms() - 60_000, now_ms() + 3_600_000]).await?;

    for field in ["dropped_spans", "dropped_log_records", "dropped_data_points"] {
        collector.wait_for_log(&format!("\"{field}\": 1"), BOTH_TRANSPORTS.len()).await?;
    }
    wait_for_orders(&tricord, &BOTH_TRANSPORTS, 1).await?;

    let log = collector.log();
    ensure!(log.contains("in the future") && !log.contains(RETRY_MESSAGE), "{log}");
    Ok(())
}
