//! Tests of self-monitoring: Tricord stores its own metrics, traces and logs in the tenant `tricord`, and a
//! slow query's log line links to its trace.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tricord_testkit::{Single, eventually};

const BINARY: &str = env!("CARGO_BIN_EXE_tricord");
const LIMIT: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread")]
async fn a_fresh_start_has_something_to_look_at() -> Result<()> {
    let flags = ["--own-telemetry=true", "--own-telemetry-interval-s=1"];
    let tricord = Single::builder(BINARY).flags(flags).start().await?;
    let (client, own) = (tricord.client(), tricord.client().tenant("tricord"));
    client.import("hello 1\n").await?;

    let line = || async {
        let rates = own.query("rate(tricord_ingester_samples_total[1m])", None).await?;
        ensure!(rates.iter().any(|(_, rate)| rate.parse::<f64>().is_ok_and(|rate| rate > 0.0)), "{rates:?}");
        Ok(())
    };
    eventually(LIMIT, line).await.context("a line under tenant tricord")?;

    let trace = || async {
        client.api("/api/v1/query", &[("query", "hello")]).await?;
        let search = [("q", "{ name =~ \".*query.*\" }"), ("limit", "5")];
        let found = own.get("/tempo/api/search", &search).await?.success()?.json()?;
        let id = found["traces"][0]["traceID"].as_str().with_context(|| format!("no trace yet: {found}"))?;
        own.get(&format!("/tempo/api/traces/{id}"), &[]).await?.success()?;
        Ok(())
    };
    eventually(LIMIT, trace).await.context("a query's own trace")?;
    let others = client.get("/jaeger/api/services", &[]).await?.success()?.json()?;
    ensure!(others["data"].as_array().is_some_and(Vec::is_empty), "other tenants do not see it: {others}");

    let metrics = client.get("/metrics", &[]).await?.success()?.text();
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
async fn a_slow_query_names_its_dashboard() -> Result<()> {
    let tricord = Single::builder(BINARY).flags(["--proxy-slow-query=1ms"]).start().await?;
    let http = tricord_testkit::http().build()?;
    let url = tricord.client().url("/api/v1/query");
    let asked = http.get(url).query(&[("query", "count_over_time(vector(4711)[400h:1s])")]);
    let asked = asked.header("X-Dashboard-Uid", "board-1").header("X-Panel-Id", "7").send().await?;
    ensure!(asked.status() == 200, "{}", asked.status());
    let logged = || async {
        let log = tricord.log();
        let line =
            log.lines().find(|line| line.contains("vector(4711)")).context("the query is not in the log")?;
        ensure!(line.contains("board-1") && line.contains('7'), "{line}");
        Ok(())
    };
    eventually(Duration::from_secs(20), logged).await
}

#[tokio::test(flavor = "multi_thread")]
async fn its_log_lines_are_logs_too() -> Result<()> {
    let flags = ["--own-telemetry=true", "--proxy-slow-query=1ms"];
    let tricord = Single::builder(BINARY).flags(flags).start().await?;
    let (client, own) = (tricord.client(), tricord.client().tenant("tricord"));
    let slow = |number: u32| format!("count_over_time(vector({number})[400h:1s])");
    let lines = async |query: &str| -> Result<Vec<Value>> {
        let answer = own.get("/loki/api/v1/query_range", &[("query", query)]).await?.success()?.json()?;
        Ok(answer["data"]["result"].as_array().context("no streams")?.clone())
    };
    // Queries of the tenant `tricord` are logged only to the terminal. Once the second query's line is
    // stored, the first would be too.
    own.query(&slow(4711), None).await?;
    client.query(&slow(4712), None).await?;
    let found = || async {
        let found = lines("{service_name=\"tricord\"} |= \"vector(4712)\"").await?;
        found.first().cloned().context("the line is not there yet")
    };
    let line = eventually(LIMIT, found).await?;
    let labels = &line["stream"];
    for (name, value) in
        [("detected_level", "warn"), ("role", "all"), ("service_instance_id", tricord.http())]
    {
        ensure!(labels[name] == value, "{name} is not {value}: {line}");
    }
    ensure!(labels["target"].as_str().is_some_and(|target| target.starts_with("tricord_proxy")), "{line}");
    let trace = labels["trace_id"].as_str().context("no trace id")?;
    let path = format!("/tempo/api/traces/{trace}");
    eventually(LIMIT, || async { own.get(&path, &[]).await?.success() }).await?;
    ensure!(tricord.log().contains("vector(4711)"), "the terminal has every line");
    let none = lines("{service_name=\"tricord\"} |= \"vector(4711)\"").await?;
    ensure!(none.is_empty(), "{none:?}");
    ensure!(
        !lines("{service_name=\"tricord\"} | detected_level=\"info\"").await?.is_empty(),
        "none of the start"
    );
    let others = client.get("/loki/api/v1/labels", &[]).await?.success()?.json()?;
    ensure!(others["data"].as_array().is_none_or(Vec::is_empty), "other tenants do not see them: {others}");
    Ok(())
}
