//! Sends every instrument type and a trace with the OpenTelemetry Python SDK, over gRPC and HTTP, and pushes groups with
//! prometheus_client.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tricord_testkit::{SingleProcess, TestClient};

use crate::BINARY;
use crate::client_scripts::client_file;

/// Returns the interpreter of the virtual environment that `make test-all` creates, or `python3` if there is
/// none.
fn python() -> PathBuf {
    match std::env::var("TRICORD_VENV") {
        Ok(venv) => Path::new(&venv).join("bin/python3"),
        Err(_) => PathBuf::from("python3"),
    }
}

/// Runs a client script that exports telemetry to `endpoint`, and returns its JSON output.
pub(crate) fn run_sdk_script(script: &str, protocol: &str, endpoint: &str, service: &str) -> Result<Value> {
    run_script(script, &[protocol, endpoint, service])
}

/// Runs a script in `integration/clients` with arbitrary arguments, and returns its JSON output.
pub(crate) fn run_script(script: &str, arguments: &[&str]) -> Result<Value> {
    let output = Command::new(python()).arg(client_file(script)).args(arguments).output()?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(
        output.status.success(),
        "the SDK script failed (`make test-all` installs its packages): {stderr}"
    );
    ensure!(!stderr.contains("Failed to export"), "{stderr}");
    serde_json::from_slice(&output.stdout).context("cannot parse the output of the SDK script")
}

async fn check_metrics(client: &TestClient, service: &str) -> Result<()> {
    let selector = |name: &str, extra_matchers: &str| {
        format!("{name}{{job=\"{service}\",instance=\"sdk-1\"{extra_matchers}}}")
    };
    let expected = [
        (selector("sdk_requests_total", ",code=\"200\""), 5.0),
        (selector("sdk_connections", ""), 3.0),
        (selector("sdk_temperature_celsius", ",room=\"kitchen\""), 21.5),
        (selector("sdk_duration_seconds_count", ""), 4.0),
        (selector("sdk_duration_seconds_sum", ""), 55.55),
        (selector("sdk_duration_seconds_bucket", ",le=\"1\""), 2.0),
        (selector("sdk_duration_seconds_bucket", ",le=\"+Inf\""), 4.0),
        (format!("histogram_count({})", selector("sdk_exponential_bytes", "")), 4.0),
        (format!("histogram_sum({})", selector("sdk_exponential_bytes", "")), 55.55),
        (selector("sdk_ticks_total", ""), 7.0),
        (selector("sdk_queue", ""), -2.0),
        (selector("sdk_load_ratio", ""), 0.25),
        (selector("sdk_delta_requests_total", ",code=\"200\""), 5.0),
        (selector("sdk_delta_duration_seconds_count", ""), 4.0),
        (format!("histogram_count({})", selector("sdk_delta_exponential_bytes", "")), 4.0),
        (selector("target_info", ",deployment_environment_name=\"test\""), 1.0),
    ];
    for (query, value) in expected {
        let found = client.value(&query, None).await.with_context(|| query.clone())?;
        ensure!((found - value).abs() < 1e-9, "{query}: got {found}, expected {value}");
    }
    Ok(())
}

async fn check_trace(client: &TestClient, sent: &Value, service: &str) -> Result<()> {
    let id = sent["trace_id"].as_str().context("no trace id")?;
    let tempo = client.get(&format!("/tempo/api/traces/{id}"), &[]).await?.success()?.text();
    for name in ["GET /cart", "SELECT cart", "retry", "no such table", service] {
        ensure!(tempo.contains(name), "no {name:?} in Tempo's trace {tempo}");
    }
    let jaeger = client.get_json(&format!("/jaeger/api/traces/{id}"), &[]).await?;
    ensure!(jaeger["data"][0]["spans"].as_array().map(Vec::len) == Some(2), "{jaeger}");
    let query = format!("{{ resource.service.name = \"{service}\" && status = error }}");
    let found = client.get_json("/tempo/api/search", &[("q", &query)]).await?;
    ensure!(found["traces"][0]["traceID"] == id, "{query}: {found}");
    let services = client.get("/jaeger/api/services", &[]).await?.success()?.text();
    ensure!(services.contains(service), "{services}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the Python clients"]
async fn ingests_all_sdk_instruments_and_a_trace() -> Result<()> {
    let tricord = SingleProcess::start(BINARY).await?;
    let endpoints = [
        ("grpc", format!("http://{}", tricord.otlp_grpc())),
        ("http", format!("http://{}", tricord.otlp_http())),
    ];
    for (protocol, endpoint) in endpoints {
        let service = format!("cart-{protocol}");
        let sent =
            tokio::task::block_in_place(|| run_sdk_script("otel_sdk.py", protocol, &endpoint, &service))?;
        check_metrics(&tricord.client(), &service).await.with_context(|| protocol)?;
        check_trace(&tricord.client(), &sent, &service).await.with_context(|| protocol)?;
    }

    tokio::task::block_in_place(|| run_script("pushgateway.py", &[tricord.http()]))?;
    let pushed = tricord.client().value(r#"sum({__name__=~".+_sum", dir="/var/my files"})"#, None).await?;
    ensure!(pushed == 6.0, "the pushed histograms have the sum {pushed}");

    tricord.client().ensure_no_slow_paths().await
}
