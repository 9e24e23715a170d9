//! Tests that snapshots return the same results as the original data, and tests their quota and deletion.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tricord_testkit::{
    ClusterTopology, HttpResponse, LocalCluster, START_TIMEOUT, SingleProcess, SpanKind, TestClient,
    TestSpan, TestStream, eventually, otlp_attributes, resource_spans,
};

use crate::BINARY;
use crate::faults::oracle::now_ms;
use crate::faults::run_tricord;

const PATH: &str = "/api/v1/snapshots";
const SECOND_NS: i64 = 1_000_000_000;
/// The length of a snapshot's time range.
const RANGE_S: i64 = 120;
/// The fixture has a request to `pay` and one to `search` in every second from this long before the range
/// until this long after it.
const MARGIN_S: i64 = 10;
/// More lines than fit in one page of the copy, all with the same timestamp.
const BURST_LINES: i64 = 10_500;

fn trace_id(service: &str, offset_s: i64) -> String {
    format!("{:016x}{:016x}", service.len(), offset_s + 1_000)
}

/// The telemetry of `pay` and `search`, which `web` calls.
#[derive(Clone, Copy)]
struct Fixture {
    start_s: i64,
}

impl Fixture {
    fn hours_ago(hours: i64) -> Self {
        Self { start_s: now_ms() / 60_000 * 60 - hours * 3_600 }
    }

    fn time_ns(self, offset_s: i64, offset_ms: i64) -> String {
        ((self.start_s + offset_s) * SECOND_NS + offset_ms * 1_000_000).to_string()
    }

    fn spans(self, service: &str) -> [Value; 2] {
        let operation = format!("call {service}");
        [("web", 1_i64, SpanKind::Client), (service, 2, SpanKind::Server)].map(|(name, id, kind)| {
            let span = |second: i64| {
                let start_ns = self.time_ns(second, 500 + id);
                // Each request ends in the next second.
                let end_ns = self.time_ns(second, 1_200);
                TestSpan::new(trace_id(service, second), id, &operation, start_ns, end_ns)
                    .with_parent(id - 1)
                    .with_kind(kind)
                    .with_error(second % 7 == 0)
            };
            let spans: Vec<TestSpan> = (-MARGIN_S..RANGE_S + MARGIN_S).map(span).collect();
            resource_spans(&[("service.name", name)], &spans)
        })
    }

    fn metrics(self, service: &str) -> Value {
        let point = |second: i64| {
            let time = self.time_ns(second, 0);
            let exemplar =
                json!({ "timeUnixNano": time, "asDouble": 1.5, "traceId": trace_id(service, second) });
            json!({ "timeUnixNano": time, "asDouble": (second + 600) * (second + 600), "exemplars": [exemplar] })
        };
        let points: Vec<Value> = (-600..RANGE_S + MARGIN_S).step_by(15).map(point).collect();
        let sum = json!({ "isMonotonic": true, "aggregationTemporality": 2, "dataPoints": points });
        json!({
            "resource": { "attributes": otlp_attributes(&[("service.name", service)]) },
            "scopeMetrics": [{ "metrics": [{ "name": "requests", "sum": sum }] }],
        })
    }

    fn logs(self, service: &str) -> TestStream {
        let mut stream = TestStream::new(&[("service_name", service)]);
        for second in -MARGIN_S..RANGE_S + MARGIN_S {
            stream.add_line(
                self.time_ns(second, 1),
                "level=info ok",
                &[("trace_id", &trace_id(service, second))],
            );
        }

        let burst = if service == "pay" { BURST_LINES } else { 0 };
        stream.with_lines((0..burst).map(|number| (self.time_ns(30, 2), format!("level=error n={number}"))))
    }

    async fn write(self, client: &TestClient) -> Result<()> {
        let services = ["pay", "search"];
        let traces = services.map(|name| self.spans(name)).concat();
        let metrics = json!({ "resourceMetrics": services.map(|name| self.metrics(name)) });
        let logs = services.map(|name| self.logs(name));

        // A new cluster rejects writes until its shards have primaries.
        eventually(START_TIMEOUT, || client.export_traces(&traces)).await.context("traces")?;
        let write_metrics =
            || async { client.post_json("/api/v1/otlp/v1/metrics", &metrics).await?.success() };
        eventually(START_TIMEOUT, write_metrics).await.context("metrics")?;
        eventually(START_TIMEOUT, || client.push_logs(&logs)).await.context("logs")
    }

    /// Requests a snapshot of `pay`.
    async fn create(self, client: &TestClient, name: &str) -> Result<HttpResponse> {
        let (start, end) = (self.start_s.to_string(), (self.start_s + RANGE_S).to_string());
        client.post_form(PATH, &[("name", name), ("service", "pay"), ("start", &start), ("end", &end)]).await
    }

    /// Returns the results of queries about `pay` in all languages. An empty `snapshot` reads the live data.
    async fn results(self, client: &TestClient, snapshot: &str) -> Result<Vec<Value>> {
        let (start, end) = (self.start_s.to_string(), (self.start_s + RANGE_S).to_string());
        // Metric queries of logs and spans look back one step, and a snapshot has only samples before its start.
        let later = (self.start_s + 60).to_string();
        let id = trace_id("pay", 14);
        let (tempo_trace, jaeger_trace) =
            (format!("/tempo/api/v2/traces/{id}"), format!("/jaeger/api/traces/{id}"));
        let mut results = Vec::new();
        for (path, query, start, pointer) in [
            ("/api/v1/query_range", r#"rate(requests_total{job="pay"}[5m])"#, &start, "/data/result/0"),
            ("/api/v1/query_exemplars", r#"requests_total{job="pay"}"#, &start, "/data/0"),
            ("/loki/api/v1/query_range", r#"{service_name="pay"}"#, &start, "/data/result"),
            (
                "/loki/api/v1/query_range",
                r#"sum by (detected_level) (count_over_time({service_name="pay"}[1m]))"#,
                &later,
                "/data/result",
            ),
            ("/tempo/api/search", r#"{ resource.service.name = "pay" }"#, &start, "/traces"),
            (
                "/tempo/api/metrics/query_range",
                r#"{ name = "call pay" } | count_over_time() by (resource.service.name, status)"#,
                &later,
                "/series",
            ),
            (tempo_trace.as_str(), "", &start, "/trace/resourceSpans"),
            (jaeger_trace.as_str(), "", &start, "/data/0"),
        ] {
            let mut parameters = vec![("snapshot", snapshot)];
            if !query.is_empty() {
                let name = if path.starts_with("/tempo") { "q" } else { "query" };
                parameters.extend([(name, query), ("start", start.as_str()), ("end", end.as_str())]);
                parameters.extend([("step", "30s"), ("limit", "1000"), ("exemplars", "0")]);
            }
            let body = client.get_json(path, &parameters).await?;
            let result = body.pointer(pointer).filter(|result| **result != json!([]));
            results.push(result.with_context(|| format!("no data for {path} {query}: {body}"))?.clone());
        }
        let window = format!("{RANGE_S}s");
        let parameters = [("service", "pay"), ("time", &end), ("window", &window), ("snapshot", snapshot)];
        results.push(client.api("/api/v1/impact", &parameters).await?["requests"]["affected"].clone());
        Ok(results)
    }

    async fn check_results(self, client: &TestClient, snapshot: &str, expected: &[Value]) -> Result<()> {
        for (actual, expected) in self.results(client, snapshot).await?.iter().zip(expected) {
            ensure!(actual == expected, "expected {expected}, got {actual}");
        }
        Ok(())
    }
}

fn check_error(response: &HttpResponse, status: u16, message: &str) -> Result<()> {
    let text = response.text();
    ensure!(response.status == status && text.contains(message), "{message}: {} {text}", response.status);
    Ok(())
}

async fn list_names(client: &TestClient) -> Result<Vec<Value>> {
    let body = client.get_json(PATH, &[]).await?;
    Ok(body["data"].as_array().context("no list")?.iter().map(|snapshot| snapshot["name"].clone()).collect())
}

async fn delete(client: &TestClient, name: &str) -> Result<HttpResponse> {
    client.request("DELETE", &format!("{PATH}/{name}"), "").await
}

#[tokio::test(flavor = "multi_thread")]
async fn results_are_identical_before_and_after_retention() -> Result<()> {
    let mut server =
        SingleProcess::builder(BINARY).flags(["--proxy-max-concurrent-queries=1"]).start().await?;
    let (client, fixture) = (server.client(), Fixture::hours_ago(30));
    fixture.write(&client).await?;
    let expected = fixture.results(&client, "").await?;
    let created = fixture.create(&client, "outage").await?.success()?.json()?["data"].clone();
    ensure!(created["state"] == "ready" && created["warnings"] == json!([]), "{created}");
    // The range includes its last second, and one request that began before it.
    ensure!(created["size"]["spans"] == 2 * (RANGE_S + 2), "{created}");
    ensure!(created["size"]["lines"] == RANGE_S + 1 + BURST_LINES, "{created}");
    fixture.check_results(&client, "outage", &expected).await?;
    let start = fixture.start_s.to_string();
    let parameters = [("start", start.as_str()), ("snapshot", "outage")];
    for path in ["/api/v1/label/job/values", "/loki/api/v1/label/service_name/values"] {
        let body = client.get_json(path, &parameters).await?;
        ensure!(body["data"] == json!(["pay"]), "{body}");
    }

    server.kill().await?;
    server.restart_with(&["--retention=1h"]).await?;
    ensure!(client.query("requests_total", Some(fixture.start_s as f64)).await?.is_empty());
    fixture.check_results(&client, "outage", &expected).await?;
    client.admin("merge").await?;
    fixture.check_results(&client, "outage", &expected).await?;
    ensure!(client.get(&format!("{PATH}/outage"), &[]).await?.json()?["data"] == created);
    check_error(&fixture.create(&client, "late").await?, 400, "retention has already removed")
}

#[tokio::test(flavor = "multi_thread")]
async fn includes_span_metrics_service_graph_and_changes() -> Result<()> {
    let server = SingleProcess::builder(BINARY).flags(["--querier-span-metrics-interval=1s"]).start().await?;
    let (client, fixture) = (server.client(), Fixture::hours_ago(1));
    fixture.write(&client).await?;
    let (calls, edges) = ("traces_spanmetrics_calls_total", "traces_service_graph_request_total");
    eventually(START_TIMEOUT, || async {
        ensure!(client.value(&format!("count(count by (server) ({edges}))"), None).await? >= 2.0);
        ensure!(client.value(&format!("count(count by (service) ({calls}))"), None).await? == 3.0);
        Ok(())
    })
    .await?;
    let start = fixture.start_s.to_string();
    let change = [("service", "pay"), ("version", "2.0.1"), ("time", start.as_str())];
    client.post_form("/api/v1/changes", &change).await?.success()?;
    let tomorrow = (fixture.start_s + 86_400).to_string();
    let parameters = [
        ("name", "now"),
        ("service", "pay"),
        ("service", "typo"),
        ("start", start.as_str()),
        ("end", tomorrow.as_str()),
    ];
    let created = client.post_form(PATH, &parameters).await?.success()?.json()?;
    ensure!(created["data"]["end"].as_i64().is_some_and(|end_s| end_s <= now_ms() / 1000), "{created}");
    ensure!(created["warnings"] == json!(["service \"typo\" has no data in the time range"]), "{created}");
    for (metric, label) in [(calls, "service"), (edges, "server")] {
        let path = format!("/api/v1/label/{label}/values");
        let body = client.get_json(&path, &[("match[]", metric), ("snapshot", "now")]).await?;
        ensure!(body["data"] == json!(["pay"]), "{metric}: {body}");
    }
    let changes = client.get("/api/v1/changes", &[("snapshot", "now")]).await?.success()?.text();
    ensure!(changes.contains("2.0.1"), "{changes}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshots_are_private_and_read_only() -> Result<()> {
    let server = SingleProcess::builder(BINARY).flags(["--proxy-enable-admin-api=true"]).start().await?;
    let [shop, other] = ["shop", "other"].map(|tenant| server.client().with_tenant(tenant));
    let fixture = Fixture::hours_ago(2);
    fixture.write(&shop).await?;
    let expected = fixture.results(&shop, "").await?;
    fixture.create(&shop, "outage").await?.success()?;

    let header = [("X-Tricord-Snapshot", "outage")];
    let jobs = shop.post("/api/v1/series?match[]=requests_total", &header, "").await?.success()?.json()?;
    ensure!(jobs["data"].as_array().is_some_and(|series| series.len() == 1), "{jobs}");
    ensure!(list_names(&other).await?.is_empty());
    check_error(&other.post("/api/v1/query?query=up", &header, "").await?, 404, "does not exist")?;
    check_error(&delete(&other, "outage").await?, 404, "does not exist")?;
    check_error(&fixture.create(&other, "outage").await?, 400, "nothing to copy")?;
    let both = server.client().with_tenant("shop|other");
    check_error(&both.post("/api/v1/query?query=up", &header, "").await?, 400, "a single tenant")?;

    for path in ["/api/v1/admin/tsdb/delete_series", "/loki/api/v1/delete", "/api/v1/traces/pin", PATH] {
        check_error(&shop.post(path, &header, "").await?, 400, "read-only")?;
    }
    let upload = shop.request("PUT", "/api/v1/tags/owners?snapshot=outage", "service,team\npay,a\n").await?;
    check_error(&upload, 400, "read-only")?;
    other.post_form("/api/v1/admin/tsdb/delete_series", &[("match[]", "requests_total")]).await?.success()?;
    fixture.check_results(&shop, "outage", &expected).await?;

    for (parameters, message) in [
        ("name=a/b&service=pay&start=1&end=2", "letters, digits"),
        ("name=a&start=1&end=2", "service names"),
        ("name=a&service=pay", "a start time is required"),
        ("name=a&service=pay&start=2&end=1", "must start before it ends"),
        ("name=a&service=pay&start=1", "31 days"),
        ("name=outage&service=pay&start=1&end=2", "already exists"),
    ] {
        check_error(&shop.post(&format!("{PATH}?{parameters}"), &[], "").await?, 400, message)?;
    }
    Ok(())
}

/// Flushes and cleans up until the data nodes have `expected` spans on disk.
async fn wait_for_stored_spans(client: &TestClient, expected: i64) -> Result<()> {
    eventually(START_TIMEOUT, || async {
        client.admin("tsdb/clean_tombstones").await?;
        let metrics = client.metrics_text().await?;
        let lines = metrics.lines().filter(|line| line.starts_with("tricord_querier_class_spans"));
        let spans: f64 = lines.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum();
        ensure!(spans == expected as f64, "{spans} spans are stored, expected {expected}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn deletion_frees_the_quota_and_the_disk() -> Result<()> {
    let flags =
        ["--proxy-max-snapshots=2", "--proxy-enable-admin-api=true", "--querier-span-metrics-interval=1s"];
    let mut server = SingleProcess::builder(BINARY).flags(flags).start().await?;
    let (client, fixture) = (server.client(), Fixture::hours_ago(2));
    let (live_spans, copied_spans) = (4 * (RANGE_S + 2 * MARGIN_S), 2 * (RANGE_S + 2));
    fixture.write(&client).await?;
    let expected = fixture.results(&client, "").await?;
    let created = fixture.create(&client, "a").await?.success()?.json()?;
    fixture.create(&client, "b").await?.success()?;
    check_error(&fixture.create(&client, "c").await?, 422, "max_snapshots")?;
    wait_for_stored_spans(&client, live_spans + 2 * copied_spans).await?;

    ensure!(delete(&client, "a").await?.status == 204);
    check_error(&client.get("/tempo/api/search", &[("snapshot", "a")]).await?, 404, "does not exist")?;
    // This snapshot is deleted while its data is still in memory.
    fixture.create(&client, "a").await?.success()?;
    delete(&client, "a").await?.success()?;

    let bytes = created["data"]["size"]["bytes"].as_u64().context("no size")?;
    server.terminate().await?;
    server.restart_with(&[&format!("--proxy-max-snapshot-bytes={}", 2 * bytes - 1)]).await?;
    check_error(&fixture.create(&client, "c").await?, 422, "max_snapshot_bytes")?;
    ensure!(list_names(&client).await? == ["b"]);
    wait_for_stored_spans(&client, live_spans + copied_spans).await?;
    fixture.check_results(&client, "b", &expected).await?;
    fixture.check_results(&client, "", &expected).await?;

    server.terminate().await?;
    run_tricord(&["check", &server.data_dir().display().to_string()]).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_matches_one_process_and_survives_the_loss_of_a_replica() -> Result<()> {
    let fixture = Fixture::hours_ago(2);
    let single = SingleProcess::start(BINARY).await?;
    fixture.write(&single.client()).await?;
    let expected = fixture.results(&single.client(), "").await?;
    let size = fixture.create(&single.client(), "outage").await?.success()?.json()?["data"]["size"].clone();

    let topology = ClusterTopology { metadata: 1, shards: 6, ..ClusterTopology::default() };
    let mut cluster = LocalCluster::start(BINARY, &topology).await?;
    let proxy = cluster.proxy()?;
    fixture.write(&cluster.ingester()?).await?;
    let created = fixture.create(&proxy, "outage").await?.success()?.json()?;
    ensure!(created["data"]["size"] == size, "expected {size}: {created}");

    cluster.kill("querier-1").await?;
    eventually(START_TIMEOUT, || fixture.check_results(&proxy, "outage", &expected)).await?;
    cluster.kill("querier-2").await?;
    cluster.kill("querier-3").await?;
    ensure!(fixture.create(&proxy, "second").await?.status == 503);
    Ok(())
}
