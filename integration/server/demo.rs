//! Tests of `tricord demo`.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::json;
use tempfile::TempDir;
use tricord_runtime::now_ms;
use tricord_testkit::{
    START_TIMEOUT, SingleProcess, TestClient, TestProcess, TestProfile, TestSpan, eventually, free_ports,
};

use crate::BINARY;

const FRONTEND_CALLS: &str =
    r#"traces_spanmetrics_calls_total{service="frontend", span_kind="SPAN_KIND_SERVER"}"#;

/// Starts the demo with its temporary files in `dir`, and waits until it prints `url`.
async fn start_demo(dir: &Path, flags: &[&str], url: &str) -> Result<TestProcess> {
    let mut args = vec![format!("TMPDIR={}", dir.display()), BINARY.to_owned(), "demo".to_owned()];
    args.extend(flags.iter().map(|flag| (*flag).to_owned()));
    let process = TestProcess::start("demo", Path::new("env"), &args, &dir.join("demo.log"))?;
    // The demo also loads its history, while other tests compete for the CPU.
    eventually(3 * START_TIMEOUT, || async {
        let log = process.log();
        ensure!(log.lines().any(|line| line == url), "no {url} in {log}");
        Ok(())
    })
    .await?;
    Ok(process)
}

/// A demo with its own temporary server.
pub(crate) struct LocalDemo {
    process: TestProcess,
    /// The HTTP listen address.
    pub(crate) address: String,
    dir: TempDir,
}

impl LocalDemo {
    /// Starts the demo with additional `flags`, and waits until it is ready.
    pub(crate) async fn start(flags: &[&str]) -> Result<Self> {
        // The demo would choose ephemeral ports, which another test can take before the server binds them.
        let addresses = free_ports::<4>()?.map(|port| format!("127.0.0.1:{port}"));
        let names = ["--http-listen", "--rpc-listen", "--otlp-grpc-listen", "--otlp-http-listen"];
        let mut all_flags = flags.to_vec();
        for (name, address) in names.into_iter().zip(&addresses) {
            all_flags.extend([name, address.as_str()]);
        }

        let dir = tempfile::tempdir()?;
        let address = addresses[0].clone();
        let process = start_demo(dir.path(), &all_flags, &format!("http://{address}/ui/overview")).await?;
        Ok(Self { process, address, dir })
    }
}

async fn check_alert(client: &TestClient) -> Result<()> {
    let alerts = client.get_data("/api/v1/alerts", &[]).await?;
    let mut list = alerts["alerts"].as_array().into_iter().flatten();
    let alert = list.find(|alert| alert["labels"]["service"] == "frontend").context("no frontend alert")?;
    let active_at: jiff::Timestamp = alert["activeAt"].as_str().context("no activeAt")?.parse()?;
    let age_minutes = (now_ms() - active_at.as_millisecond()) / 60_000;
    ensure!(alert["state"] == "firing" && (6..=14).contains(&age_minutes), "{alert}");
    Ok(())
}

async fn check_incident(client: &TestClient) -> Result<()> {
    let incident = &client.get_data("/api/v1/incidents", &[]).await?["incidents"][0];
    ensure!(incident["status"] == "open" && incident["cause"]["change"]["version"] == "2.4.0", "{incident}");
    ensure!(incident["alerts"][0]["labels"]["alertname"].is_string(), "{incident}");
    Ok(())
}

async fn check_cause(client: &TestClient) -> Result<()> {
    let causes = client.get_data("/api/v1/causes", &[("service", "frontend")]).await?;
    let first = &causes["causes"][0];
    ensure!(first["service"] == "payment" && first["change"]["version"] == "2.4.0", "{causes}");

    let parameters = [
        ("signal", "traces"),
        ("selection", "{ status = error }"),
        ("baseline", r#"{ resource.service.name = "payment" && kind = server }"#),
    ];
    let comparison = client.api("/api/v1/compare", &parameters).await?;
    let mut values = [0_usize, 1].map(|index| comparison["findings"][index]["value"].as_str());
    values.sort_unstable();
    ensure!(values == [Some("2.4.0"), Some("amex")], "{comparison}");
    Ok(())
}

/// Checks that a span of `payment` leads to a profile with its function.
async fn check_span_profile(client: &TestClient) -> Result<()> {
    let end_s = now_ms() / 1_000 - 120;
    let (start, end) = ((end_s - 300).to_string(), end_s.to_string());
    let query = r#"{ resource.service.name = "payment" && kind = server && status != error }"#;
    let search = [("q", query), ("start", start.as_str()), ("end", end.as_str())];
    let found = client.get_json("/tempo/api/search", &search).await?;
    let span_id = found["traces"][0]["spanSets"][0]["spans"][0]["spanID"].as_str().context("no span")?;
    let query = format!(r#"{}{{service_name="payment"}}"#, TestProfile::CPU);
    let parameters = [("query", query.as_str()), ("span_id", span_id)];
    let graph = client.api("/api/v1/profiles/flamegraph", &parameters).await?;
    ensure!(graph["profiles"] == 1, "{graph}");
    ensure!(graph["functions"][0]["name"] == "com.shop.payment.TokenVerifier.hashToken", "{graph}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn default_scenario_leads_from_an_alert_to_the_deployment() -> Result<()> {
    let mut demo = LocalDemo::start(&[]).await?;
    let client = TestClient::new(&demo.address);
    check_alert(&client).await?;
    check_incident(&client).await?;
    check_cause(&client).await?;
    check_span_profile(&client).await?;
    assert_eq!(client.value(r#"tricord_demo_info{scenario="bad-deployment"}"#, None).await?, 1.0);

    // Six days ago, the same time of day was about twice as busy as the night before it.
    let rate = |offset: &str| format!("sum(rate({FRONTEND_CALLS}[1h] offset {offset}))");
    let ratio = client.value(&format!("{} / {}", rate("6d"), rate("6d10h")), None).await?;
    ensure!((1.6..2.5).contains(&ratio), "{ratio}");
    assert_eq!(client.value("count_over_time(count(target_info)[1d:1h] offset 1d)", None).await?, 24.0);

    ensure!(std::fs::read_dir(demo.dir.path())?.count() == 2, "expected the log and the data directory");
    let status = demo.process.terminate(START_TIMEOUT).await?;
    ensure!(status.is_some_and(|status| status.success()), "{}", demo.process.log());
    ensure!(std::fs::read_dir(demo.dir.path())?.count() == 1, "the data directory was not removed");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn other_scenarios_fire_their_alerts_and_lead_to_their_causes() -> Result<()> {
    let scenarios = [
        ("slow-query", vec!["CheckoutLatencyHigh"], "inventory"),
        ("memory-leak", vec!["MemoryUsageHigh"], "recommendation"),
        ("cpu-regression", vec!["CheckoutLatencyHigh"], "payment"),
        ("network-delay", vec!["CheckoutLatencyHigh"], "inventory"),
        ("outage", vec!["CheckoutErrorRatioHigh", "FrontendErrorRatioHigh"], "shipping"),
    ];

    for (scenario, expected_alerts, culprit) in
        scenarios.into_iter().take(tricord_testkit::env_number("DEMO_SCENARIOS", 1))
    {
        let demo = LocalDemo::start(&["--scenario", scenario]).await?;
        let client = TestClient::new(&demo.address);
        let (alerts, mut names) = (client.get_data("/api/v1/alerts", &[]).await?, Vec::new());
        for alert in alerts["alerts"].as_array().context("no alerts")? {
            ensure!(alert["state"] == "firing", "{scenario}: {alert}");
            names.push(alert["labels"]["alertname"].as_str().context("no alert name")?);
            let service = alert["labels"]["service"].as_str().context("no service")?;
            let causes = client.get_data("/api/v1/causes", &[("service", service)]).await?;
            ensure!(causes["causes"][0]["service"] == culprit, "{scenario}: {causes}");
            let names_function = causes.to_string().contains("com.shop.payment.TokenVerifier.hashToken");
            ensure!(names_function == (scenario == "cpu-regression"), "{scenario}: {causes}");
        }
        names.sort_unstable();
        assert_eq!(names, expected_alerts, "{scenario}");
    }
    Ok(())
}

/// Waits until the server has generated span metrics from all spans that it has received so far.
async fn wait_for_span_metrics(client: &TestClient) -> Result<()> {
    let time_ns = now_ms() * 1_000_000;
    let span =
        TestSpan::new("5b8efff798038103d269b633813fc60c", "eee19b7ec3c1b174", "probe", time_ns, time_ns);
    client.export_spans(&[], &[span]).await?;

    let query = r#"traces_spanmetrics_calls_total{span_name="probe"} == 1"#;
    eventually(START_TIMEOUT, || client.value(query, None)).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn healthy_scenario_on_an_existing_server_has_steady_rates_and_no_cause() -> Result<()> {
    let server = SingleProcess::builder(BINARY).flags(["--querier-span-metrics-interval=1s"]).start().await?;
    let flags = ["--scenario", "healthy", "--url", server.http(), "--tenant", "demo"];
    let url = format!("http://{}/ui/overview?tenant=demo", server.http());
    let started_s = now_ms() / 1_000;
    let _demo = start_demo(server.dir(), &flags, &url).await?;
    let client = server.client().with_tenant("demo");

    assert_eq!(client.get_data("/api/v1/alerts", &[]).await?["alerts"], json!([]));
    assert_eq!(client.get_data("/api/v1/incidents", &[]).await?["incidents"], json!([]));
    assert_eq!(client.value("count(service:requests:rate5m offset 30m)", None).await?, 11.0);
    let causes = client.get_data("/api/v1/causes", &[("service", "frontend")]).await?;
    ensure!(causes["verdict"] == "inconclusive", "{causes}");

    wait_for_span_metrics(&client).await?;
    let live_sample = format!("timestamp(tricord_demo_info) > {}", started_s + 10);
    eventually(Duration::from_secs(60), || client.value(&live_sample, None)).await?;
    // The frontend receives 2 requests per second during the day.
    for function in ["min_over_time", "max_over_time"] {
        let rate =
            client.value(&format!("{function}(sum(rate({FRONTEND_CALLS}[5m]))[50m:5s])"), None).await?;
        ensure!((1.7..2.3).contains(&rate), "{function}: {rate}");
    }

    let second_run = tokio::process::Command::new(BINARY).arg("demo").args(flags).kill_on_drop(true).output();
    let output = tokio::time::timeout(START_TIMEOUT, second_run).await??;
    let error = String::from_utf8_lossy(&output.stderr);
    ensure!(!output.status.success() && error.contains("already has the data of a demo"), "{error}");
    Ok(())
}
