//! Tests that every API returns the data of exactly the tenants listed in `X-Scope-OrgID: a|b`.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tricord_testkit::remote_read::{ReadQuery, SAMPLES, decode_samples, remote_read_body};
use tricord_testkit::{SingleProcess, TestClient, TestSpan, now_ns};

use crate::BINARY;

/// Every tenant has a span in this trace.
const TRACE_ID: &str = "5b8efff798038103d269b633813fc60c";
const SERIES_SELECTOR: &str = "orders";
const STREAM_SELECTOR: &str = "{app=\"x\"}";

/// Requests whose responses contain the marker of each tenant that contributed data. The marker of tenant `a`
/// is `of-a`.
const MARKED_REQUESTS: &[(&str, &[(&str, &str)])] = &[
    ("/api/v1/query", &[("query", SERIES_SELECTOR)]),
    ("/api/v1/query", &[("query", "sum by (who) (orders)")]),
    ("/api/v1/series", &[("match[]", SERIES_SELECTOR)]),
    ("/api/v1/label/who/values", &[("match[]", SERIES_SELECTOR)]),
    ("/api/v1/cardinality/active_series", &[("selector", SERIES_SELECTOR)]),
    ("/api/v1/cardinality/label_values", &[("selector", SERIES_SELECTOR), ("label_names[]", "who")]),
    ("/loki/api/v1/query_range", &[("query", STREAM_SELECTOR)]),
    ("/loki/api/v1/query_range", &[("query", "count_over_time({app=\"x\"}[1h])")]),
    ("/loki/api/v1/query", &[("query", "sum by (who) (count_over_time({app=\"x\"}[1h]))")]),
    ("/loki/api/v1/series", &[("match[]", STREAM_SELECTOR)]),
    ("/loki/api/v1/label/who/values", &[("query", STREAM_SELECTOR)]),
    ("/loki/api/v1/index/volume", &[("query", STREAM_SELECTOR), ("targetLabels", "who")]),
    ("/api/v1/logs/export", &[("query", STREAM_SELECTOR)]),
    ("/tempo/api/search", &[("q", "{}")]),
    ("/tempo/api/v2/search/tag/resource.service.name/values", &[]),
    ("/tempo/api/metrics/query_range", &[("q", "{} | rate() by(resource.service.name)")]),
    ("/tempo/api/traces/5b8efff798038103d269b633813fc60c", &[]),
    ("/tempo/api/v2/traces/5b8efff798038103d269b633813fc60c", &[]),
    ("/jaeger/api/services", &[]),
    ("/jaeger/api/traces", &[("service", "of-a")]),
    ("/jaeger/api/traces/5b8efff798038103d269b633813fc60c", &[]),
    ("/jaeger/api/v3/services", &[]),
];

/// Requests that only have to succeed without exposing another tenant's data.
const OTHER_REQUESTS: &[(&str, &[(&str, &str)])] = &[
    ("/api/v1/labels", &[]),
    ("/api/v1/metadata", &[]),
    ("/api/v1/explain", &[("query", SERIES_SELECTOR), ("analyze", "true")]),
    ("/api/v1/query_exemplars", &[("query", SERIES_SELECTOR)]),
    ("/api/v1/cardinality/label_names", &[]),
    ("/api/v1/status/tsdb", &[]),
    ("/api/v1/status/runtimeinfo", &[]),
    ("/loki/api/v1/labels", &[]),
    ("/loki/api/v1/explain", &[("query", STREAM_SELECTOR), ("analyze", "true")]),
    ("/loki/api/v1/detected_labels", &[]),
    ("/loki/api/v1/detected_fields", &[("query", STREAM_SELECTOR)]),
    ("/loki/api/v1/index/volume_range", &[("query", STREAM_SELECTOR), ("aggregateBy", "labels")]),
    ("/loki/api/v1/patterns", &[("query", STREAM_SELECTOR)]),
    ("/loki/api/v1/drilldown-limits", &[]),
    ("/tempo/api/v2/search/tags", &[]),
    ("/tempo/api/explain", &[("q", "{}"), ("analyze", "true")]),
    ("/jaeger/api/services/of-a/operations", &[]),
    ("/jaeger/api/dependencies", &[]),
    ("/jaeger/api/v3/trace-summaries", &[]),
    ("/api/v1/traces/5b8efff798038103d269b633813fc60c/analysis", &[]),
];

/// Writes a sample, a log line and a span that contain the tenant's marker.
async fn write_all_signals(client: &TestClient, tenant: &str, value: u32) -> Result<()> {
    let (client, marker) = (client.clone().with_tenant(tenant), format!("of-{tenant}"));
    client.import(&format!("orders{{who=\"{marker}\"}} {value}\n")).await?;

    let time_ns = now_ns() - 10_000_000_000;
    client.push_line(&[("app", "x"), ("who", &marker)], time_ns, &format!("line {marker}")).await?;

    let span = TestSpan::new(TRACE_ID, value, &format!("span {marker}"), time_ns, time_ns + 1_000_000);
    client.export_spans(&[("service.name", &marker)], &[span]).await
}

/// Returns the tenant markers that appear in a response.
fn markers_in(text: &str) -> Vec<&'static str> {
    ["of-a", "of-b", "of-c"].into_iter().filter(|marker| text.contains(marker)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_api_reads_exactly_the_requested_tenants() -> Result<()> {
    let tricord = SingleProcess::builder(BINARY).flags(["--proxy-enable-admin-api"]).start().await?;
    let client = tricord.client();
    for (tenant, value) in [("a", 7), ("b", 8), ("c", 9)] {
        write_all_signals(&client, tenant, value).await?;
    }
    let both = client.clone().with_tenant("b|a");
    let structural = both.get("/tempo/api/search", &[("q", "{} >> {}")]).await?.success()?;
    let headers = format!("{:?}", structural.headers);
    ensure!(headers.contains("traces that cross tenants"), "{headers}");
    for path in ["/api/v1/query", "/jaeger/api/dependencies"] {
        let graph = both.get(path, &[("query", "traces_service_graph_request_total")]).await?.success()?;
        let text = format!("{:?} {}", graph.headers, graph.text());
        ensure!(text.contains("no edges between tenants"), "{path}: {text}");
    }
    for (path, parameters) in MARKED_REQUESTS {
        let text = both.get(path, parameters).await?.success().with_context(|| (*path).to_owned())?.text();
        ensure!(markers_in(&text) == ["of-a", "of-b"], "{path} {parameters:?}: {text}");
        let add_tenant_matcher = |value: &str| {
            value
                .replace("orders", "orders{__tenant_id__=\"a\"}")
                .replace("=\"x\"}", "=\"x\", __tenant_id__=\"a\"}")
        };
        let filtered: Vec<(&str, String)> =
            parameters.iter().map(|(name, value)| (*name, add_tenant_matcher(value))).collect();
        if filtered.iter().zip(*parameters).any(|((_, filtered), (_, value))| filtered != value) {
            let filtered: Vec<(&str, &str)> =
                filtered.iter().map(|(name, value)| (*name, value.as_str())).collect();
            let text =
                both.get(path, &filtered).await?.success().with_context(|| format!("{filtered:?}"))?.text();
            ensure!(markers_in(&text) == ["of-a"], "{path} {filtered:?}: {text}");
        }
    }
    for (path, parameters) in OTHER_REQUESTS {
        let text = both.get(path, parameters).await?.success().with_context(|| (*path).to_owned())?.text();
        ensure!(!markers_in(&text).contains(&"of-c"), "{path}: {text}");
    }

    let expected_sample = |tenant: &str, value: &str| {
        (format!("orders{{__tenant_id__=\"{tenant}\",who=\"of-{tenant}\"}}"), value.to_owned())
    };
    ensure!(
        both.query(SERIES_SELECTOR, None).await? == [expected_sample("a", "7"), expected_sample("b", "8")]
    );
    ensure!(both.value("sum(orders)", None).await? == 15.0);
    let without_a = both.query("sum by (__tenant_id__) (orders{__tenant_id__!=\"a\"})", None).await?;
    ensure!(without_a == [("{__tenant_id__=\"b\"}".to_owned(), "8".to_owned())], "{without_a:?}");
    for path in ["/api/v1/label/__tenant_id__/values", "/loki/api/v1/label/__tenant_id__/values"] {
        let values = both.get_json(path, &[]).await?;
        ensure!(values["data"] == json!(["a", "b"]), "{path}: {values}");
    }
    let trace = both.get_json(&format!("/jaeger/api/traces/{TRACE_ID}"), &[]).await?;
    ensure!(trace["data"][0]["spans"].as_array().map(Vec::len) == Some(2), "{trace}");
    let found = both.get_json("/tempo/api/search", &[("q", "{}")]).await?;
    ensure!(
        found["traces"].as_array().map(Vec::len) == Some(1),
        "the spans of both tenants should form one trace: {found}"
    );
    check_remote_read(&both).await?;
    check_writes_are_rejected(&both).await
}

async fn check_remote_read(client: &TestClient) -> Result<()> {
    let now_ms = tricord_runtime::now_ms();
    let body = remote_read_body(&[ReadQuery::for_metric("orders", now_ms - 600_000, now_ms)], &[SAMPLES])?;
    let headers = [("Content-Type", "application/x-protobuf"), ("Content-Encoding", "snappy")];
    let response = client.post("/api/v1/read", &headers, body).await?.success()?;
    let found = decode_samples(&response.body)?;
    let tenant = |labels: &[(String, String)]| {
        labels.iter().find(|(name, _)| name == "__tenant_id__").map(|(_, tenant)| tenant.clone())
    };
    let tenants: Vec<_> = found.iter().flatten().filter_map(|series| tenant(&series.labels)).collect();
    ensure!(tenants == ["a", "b"], "{tenants:?}");
    Ok(())
}

async fn check_writes_are_rejected(client: &TestClient) -> Result<()> {
    for path in [
        "/api/v1/import/prometheus",
        "/api/v1/admin/tsdb/delete_series?match[]=orders",
        "/loki/api/v1/delete?query={app=\"x\"}&start=0",
        "/api/v1/traces/pin?q={}&start=0",
    ] {
        let response = client.post(path, &[], "orders 1\n").await?;
        ensure!(response.status == 400, "{path}: {} {}", response.status, response.text());
    }
    let invalid = client.clone().with_tenant("a|").get("/api/v1/labels", &[]).await?;
    let error: Value = invalid.json()?;
    ensure!(invalid.status == 400 && error["errorType"] == "bad_data", "{error}");
    ensure!(client.value("sum(orders)", None).await? == 15.0, "a rejected request modified the data");
    Ok(())
}
