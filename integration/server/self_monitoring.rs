//! Tests of self-monitoring: Tricord stores its own metrics, traces and logs in the tenant `tricord`, and a
//! slow query's log line links to its trace.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tricord_testkit::{SingleProcess, eventually};

use crate::BINARY;

const TIMEOUT: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread")]
async fn stores_its_own_metrics_and_traces() -> Result<()> {
    let flags = ["--own-telemetry=true", "--own-telemetry-interval=1s"];
    let tricord = SingleProcess::builder(BINARY).flags(flags).start().await?;
    let (client, system_tenant) = (tricord.client(), tricord.client().with_tenant("tricord"));
    client.import("hello 1\n").await?;

    let has_ingest_rate = || async {
        let rates = system_tenant.query("rate(tricord_ingester_samples_total[1m])", None).await?;
        ensure!(rates.iter().any(|(_, rate)| rate.parse::<f64>().is_ok_and(|rate| rate > 0.0)), "{rates:?}");
        Ok(())
    };
    eventually(TIMEOUT, has_ingest_rate).await.context("waiting for self-monitoring metrics")?;

    let has_query_trace = || async {
        client.api("/api/v1/query", &[("query", "hello")]).await?;
        let search = [("q", "{ name =~ \".*query.*\" }"), ("limit", "5")];
        let found = system_tenant.get_json("/tempo/api/search", &search).await?;
        let id = found["traces"][0]["traceID"].as_str().with_context(|| format!("no trace yet: {found}"))?;
        system_tenant.get(&format!("/tempo/api/traces/{id}"), &[]).await?.success()?;
        Ok(())
    };
    eventually(TIMEOUT, has_query_trace).await.context("waiting for the trace of a query")?;
    let default_tenant_response = client.get_json("/jaeger/api/services", &[]).await?;
    ensure!(
        default_tenant_response["data"].as_array().is_some_and(Vec::is_empty),
        "self-monitoring traces are visible to another tenant: {default_tenant_response}"
    );

    let metrics = client.metrics_text().await?;
    for name in [
        "tricord_ingester_samples_total",
        "tricord_querier_",
        "tricord_proxy_",
        "tricord_metadata_",
        "tricord_replication_",
    ] {
        ensure!(metrics.contains(name), "no {name} in /metrics");
    }
    client.get("/health/live", &[]).await?.success().map(|_| ())
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_query_log_includes_dashboard_and_panel() -> Result<()> {
    let tricord = SingleProcess::builder(BINARY).flags(["--proxy-slow-query=1ms"]).start().await?;
    let http = tricord_testkit::http_client_builder().build()?;
    let url = tricord.client().url("/api/v1/query");
    let request = http.get(url).query(&[("query", "count_over_time(vector(4711)[400h:1s])")]);
    let response =
        request.header("X-Dashboard-Uid", "board-1").header("X-Panel-Id", "panel-7").send().await?;
    ensure!(response.status() == 200, "{}", response.status());
    let logged = || async {
        let log = tricord.log();
        let line =
            log.lines().find(|line| line.contains("vector(4711)")).context("the query is not in the log")?;
        ensure!(line.contains("board-1") && line.contains("panel-7"), "{line}");
        Ok(())
    };
    eventually(Duration::from_secs(20), logged).await
}

#[tokio::test(flavor = "multi_thread")]
async fn stores_its_own_logs() -> Result<()> {
    let flags = ["--own-telemetry=true", "--proxy-slow-query=1ms"];
    let tricord = SingleProcess::builder(BINARY).flags(flags).start().await?;
    let (client, system_tenant) = (tricord.client(), tricord.client().with_tenant("tricord"));
    let slow_query = |number: u32| format!("count_over_time(vector({number})[400h:1s])");
    let query_streams = async |query: &str| -> Result<Vec<Value>> {
        let response = system_tenant.get_json("/loki/api/v1/query_range", &[("query", query)]).await?;
        Ok(response["data"]["result"].as_array().context("no streams")?.clone())
    };
    // Queries of the tenant `tricord` are logged to the terminal, but their log lines are not stored. Run
    // such a query first. If its line were stored, that line would be visible no later than the line of the
    // second query.
    system_tenant.query(&slow_query(4711), None).await?;
    client.query(&slow_query(4712), None).await?;
    let find_line = || async {
        let streams = query_streams("{service_name=\"tricord\"} |= \"vector(4712)\"").await?;
        streams.first().cloned().context("the line is not there yet")
    };
    let line = eventually(TIMEOUT, find_line).await?;
    let labels = &line["stream"];
    for (name, value) in
        [("detected_level", "warn"), ("role", "all"), ("service_instance_id", tricord.http())]
    {
        ensure!(labels[name] == value, "{name} is not {value}: {line}");
    }
    ensure!(labels["target"].as_str().is_some_and(|target| target.starts_with("tricord_proxy")), "{line}");
    let trace = labels["trace_id"].as_str().context("no trace id")?;
    let path = format!("/tempo/api/traces/{trace}");
    eventually(TIMEOUT, || async { system_tenant.get(&path, &[]).await?.success() }).await?;
    ensure!(tricord.log().contains("vector(4711)"), "the terminal log should contain every line");
    let unexpected = query_streams("{service_name=\"tricord\"} |= \"vector(4711)\"").await?;
    ensure!(unexpected.is_empty(), "{unexpected:?}");
    ensure!(
        !query_streams("{service_name=\"tricord\"} | detected_level=\"info\"").await?.is_empty(),
        "the startup log lines were not stored"
    );
    let default_tenant_response = client.get_json("/loki/api/v1/labels", &[]).await?;
    ensure!(
        default_tenant_response["data"].as_array().is_none_or(Vec::is_empty),
        "self-monitoring logs are visible to another tenant: {default_tenant_response}"
    );
    Ok(())
}
