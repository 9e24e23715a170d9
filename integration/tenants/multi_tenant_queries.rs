//! Tests that every API returns the data of exactly the tenants listed in `X-Scope-OrgID: a|b`.

use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tricord_testkit::remote_read::{ReadQuery, SAMPLES, remote_read_body, samples};
use tricord_testkit::{Client, Single};

const BINARY: &str = env!("CARGO_BIN_EXE_tricord");
/// Every tenant has a span in this trace.
const TRACE: &str = "5b8efff798038103d269b633813fc60c";
const JSON: &[(&str, &str)] = &[("Content-Type", "application/json")];
const SERIES: &str = "orders";
const STREAMS: &str = "{app=\"x\"}";

/// Requests whose responses contain the marker of each tenant that contributed data. The marker of tenant `a`
/// is `of-a`.
const TELLING: &[(&str, &[(&str, &str)])] = &[
    ("/api/v1/query", &[("query", SERIES)]),
    ("/api/v1/query", &[("query", "sum by (who) (orders)")]),
    ("/api/v1/series", &[("match[]", SERIES)]),
    ("/api/v1/label/who/values", &[("match[]", SERIES)]),
    ("/api/v1/cardinality/active_series", &[("selector", SERIES)]),
    ("/api/v1/cardinality/label_values", &[("selector", SERIES), ("label_names[]", "who")]),
    ("/loki/api/v1/query_range", &[("query", STREAMS)]),
    ("/loki/api/v1/query_range", &[("query", "count_over_time({app=\"x\"}[1h])")]),
    ("/loki/api/v1/query", &[("query", "sum by (who) (count_over_time({app=\"x\"}[1h]))")]),
    ("/loki/api/v1/series", &[("match[]", STREAMS)]),
    ("/loki/api/v1/label/who/values", &[("query", STREAMS)]),
    ("/loki/api/v1/index/volume", &[("query", STREAMS), ("targetLabels", "who")]),
    ("/api/v1/logs/export", &[("query", STREAMS)]),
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
const ANSWERING: &[(&str, &[(&str, &str)])] = &[
    ("/api/v1/labels", &[]),
    ("/api/v1/metadata", &[]),
    ("/api/v1/explain", &[("query", SERIES), ("analyze", "true")]),
    ("/api/v1/query_exemplars", &[("query", SERIES)]),
    ("/api/v1/cardinality/label_names", &[]),
    ("/api/v1/status/tsdb", &[]),
    ("/api/v1/status/runtimeinfo", &[]),
    ("/loki/api/v1/labels", &[]),
    ("/loki/api/v1/explain", &[("query", STREAMS), ("analyze", "true")]),
    ("/loki/api/v1/detected_labels", &[]),
    ("/loki/api/v1/detected_fields", &[("query", STREAMS)]),
    ("/loki/api/v1/index/volume_range", &[("query", STREAMS), ("aggregateBy", "labels")]),
    ("/loki/api/v1/patterns", &[("query", STREAMS)]),
    ("/loki/api/v1/drilldown-limits", &[]),
    ("/tempo/api/v2/search/tags", &[]),
    ("/tempo/api/explain", &[("q", "{}"), ("analyze", "true")]),
    ("/jaeger/api/services/of-a/operations", &[]),
    ("/jaeger/api/dependencies", &[]),
    ("/jaeger/api/v3/trace-summaries", &[]),
    ("/api/v1/traces/5b8efff798038103d269b633813fc60c/analysis", &[]),
];

/// Writes a sample, a log line and a span that contain the tenant's marker.
async fn write(client: &Client, tenant: &str, value: u32) -> Result<()> {
    let (client, who) = (client.clone().tenant(tenant), format!("of-{tenant}"));
    client.import(&format!("orders{{who=\"{who}\"}} {value}\n")).await?;
    let at_ns = SystemTime::now().duration_since(UNIX_EPOCH)?.as_nanos() as u64 - 10_000_000_000;
    let stream = json!({ "stream": { "app": "x", "who": who }, "values": [[at_ns.to_string(), format!("line {who}")]] });
    let body = json!({ "streams": [stream] }).to_string();
    client.post("/loki/api/v1/push", JSON, body).await?.success()?;
    let span = json!({
        "traceId": TRACE, "spanId": format!("{value:016x}"), "name": format!("span {who}"),
        "startTimeUnixNano": at_ns.to_string(), "endTimeUnixNano": (at_ns + 1_000_000).to_string(),
    });
    let attribute = json!({ "key": "service.name", "value": { "stringValue": who } });
    let group = json!({ "resource": { "attributes": [attribute] }, "scopeSpans": [{ "spans": [span] }] });
    let body = json!({ "resourceSpans": [group] }).to_string();
    client.post("/v1/traces", JSON, body).await?.success().map(|_| ())
}

/// Returns the tenant markers that appear in a response.
fn told(text: &str) -> Vec<&'static str> {
    ["of-a", "of-b", "of-c"].into_iter().filter(|who| text.contains(who)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn each_api_reads_several_and_no_other() -> Result<()> {
    let tricord = Single::builder(BINARY).flags(["--proxy-enable-admin-api"]).start().await?;
    let client = tricord.client();
    for (tenant, value) in [("a", 7), ("b", 8), ("c", 9)] {
        write(&client, tenant, value).await?;
    }
    let both = client.clone().tenant("b|a");
    for (path, parameters) in TELLING {
        let text = both.get(path, parameters).await?.success().with_context(|| (*path).to_owned())?.text();
        ensure!(told(&text) == ["of-a", "of-b"], "{path} {parameters:?}: {text}");
        let narrowed = |value: &str| {
            value
                .replace("orders", "orders{__tenant_id__=\"a\"}")
                .replace("=\"x\"}", "=\"x\", __tenant_id__=\"a\"}")
        };
        let narrow: Vec<(&str, String)> =
            parameters.iter().map(|(name, value)| (*name, narrowed(value))).collect();
        if narrow.iter().zip(*parameters).any(|((_, narrow), (_, value))| narrow != value) {
            let narrow: Vec<(&str, &str)> =
                narrow.iter().map(|(name, value)| (*name, value.as_str())).collect();
            let text =
                both.get(path, &narrow).await?.success().with_context(|| format!("{narrow:?}"))?.text();
            ensure!(told(&text) == ["of-a"], "{path} {narrow:?}: {text}");
        }
    }
    for (path, parameters) in ANSWERING {
        let text = both.get(path, parameters).await?.success().with_context(|| (*path).to_owned())?.text();
        ensure!(!told(&text).contains(&"of-c"), "{path}: {text}");
    }

    let labelled = |tenant: &str, value: &str| {
        (format!("orders{{__tenant_id__=\"{tenant}\",who=\"of-{tenant}\"}}"), value.to_owned())
    };
    ensure!(both.query(SERIES, None).await? == [labelled("a", "7"), labelled("b", "8")]);
    ensure!(both.value("sum(orders)", None).await? == 15.0);
    let others = both.query("sum by (__tenant_id__) (orders{__tenant_id__!=\"a\"})", None).await?;
    ensure!(others == [("{__tenant_id__=\"b\"}".to_owned(), "8".to_owned())], "{others:?}");
    for path in ["/api/v1/label/__tenant_id__/values", "/loki/api/v1/label/__tenant_id__/values"] {
        let values = both.get(path, &[]).await?.success()?.json()?;
        ensure!(values["data"] == json!(["a", "b"]), "{path}: {values}");
    }
    let trace = both.get(&format!("/jaeger/api/traces/{TRACE}"), &[]).await?.success()?.json()?;
    ensure!(trace["data"][0]["spans"].as_array().map(Vec::len) == Some(2), "{trace}");
    let found = both.get("/tempo/api/search", &[("q", "{}")]).await?.success()?.json()?;
    ensure!(found["traces"].as_array().map(Vec::len) == Some(1), "one trace of two tenants: {found}");
    remote_read(&both).await?;
    changes_are_refused(&both).await
}

async fn remote_read(client: &Client) -> Result<()> {
    let now_ms = SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis() as i64;
    let body = remote_read_body(&[ReadQuery::named("orders", now_ms - 600_000, now_ms)], &[SAMPLES])?;
    let headers = [("Content-Type", "application/x-protobuf"), ("Content-Encoding", "snappy")];
    let answer = client.post("/api/v1/read", &headers, body).await?.success()?;
    let found = samples(&answer.body)?;
    let tenant = |labels: &[(String, String)]| {
        labels.iter().find(|(name, _)| name == "__tenant_id__").map(|(_, tenant)| tenant.clone())
    };
    let tenants: Vec<_> = found.iter().flatten().filter_map(|series| tenant(&series.labels)).collect();
    ensure!(tenants == ["a", "b"], "{tenants:?}");
    Ok(())
}

async fn changes_are_refused(client: &Client) -> Result<()> {
    for path in [
        "/api/v1/import/prometheus",
        "/api/v1/admin/tsdb/delete_series?match[]=orders",
        "/loki/api/v1/delete?query={app=\"x\"}&start=0",
        "/api/v1/traces/pin?q={}&start=0",
    ] {
        let answer = client.post(path, &[], "orders 1\n").await?;
        ensure!(answer.status == 400, "{path}: {} {}", answer.status, answer.text());
    }
    let wrong = client.clone().tenant("a|").get("/api/v1/labels", &[]).await?;
    let error: Value = wrong.json()?;
    ensure!(wrong.status == 400 && error["errorType"] == "bad_data", "{error}");
    ensure!(client.value("sum(orders)", None).await? == 15.0, "something was changed");
    Ok(())
}
