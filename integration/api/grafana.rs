//! Replays the requests that Grafana's Prometheus, Tempo and Jaeger data sources send.

use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tricord_testkit::{SingleProcess, SpanKind, TestClient, TestSpan};

use crate::BINARY;

fn now_s() -> f64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs_f64()
}

async fn get_data(client: &TestClient, path: &str, parameters: &[(&str, &str)]) -> Result<Value> {
    let response = client.get(path, parameters).await?;
    let text = response.text();
    let body = response.success().with_context(|| path.to_owned())?.json()?;
    ensure!(body["status"] == "success", "{path}: {text}");
    Ok(body["data"].clone())
}

#[tokio::test(flavor = "multi_thread")]
async fn serves_prometheus_data_source_requests() -> Result<()> {
    let tricord = SingleProcess::start(BINARY).await?;
    let client = tricord.client();
    client
        .import("# HELP requests_total Requests.\n# TYPE requests_total counter\nrequests_total{job=\"a\",code=\"200\"} 7\n")
        .await?;

    // The "Save & test" button.
    let connection_test =
        client.post_form("/api/v1/query", &[("query", "1+1"), ("time", "4")]).await?.success()?.json()?;
    ensure!(
        connection_test["data"] == json!({"resultType": "scalar", "result": [4, "2"]}),
        "{connection_test}"
    );
    let build = get_data(&client, "/api/v1/status/buildinfo", &[]).await?;
    ensure!(build["version"].as_str().is_some_and(|version| version.starts_with("3.")), "{build}");
    // This feature flag makes Grafana allow rule editing.
    ensure!(build["features"] == json!({"ruler_config_api": "true"}), "{build}");
    ensure!(
        client.get("/api/v1/status/flags", &[]).await?.status == 404,
        "Grafana would detect the server as Thanos"
    );

    // A panel query. Timestamps are in fractional seconds.
    let (start, end) = (format!("{:.3}", now_s() - 300.0), format!("{:.3}", now_s()));
    let range = [("start", start.as_str()), ("end", end.as_str()), ("step", "15")];
    let mut panel = vec![("query", "sum by (code) (requests_total)")];
    panel.extend(range);
    let panel_result = client.post_form("/api/v1/query_range", &panel).await?.success()?.json()?;
    ensure!(panel_result["data"]["result"][0]["metric"] == json!({"code": "200"}), "{panel_result}");

    // Autocompletion and variables. A data source can be configured to use GET or POST.
    let window = [("start", start.as_str()), ("end", end.as_str()), ("limit", "40000")];
    for response in
        [client.post_form("/api/v1/labels", &window).await?, client.get("/api/v1/labels", &window).await?]
    {
        ensure!(response.success()?.json()?["data"] == json!(["__name__", "code", "job"]), "labels");
    }
    let values = get_data(&client, "/api/v1/label/code/values", &window).await?;
    ensure!(values == json!(["200"]), "{values}");
    let mut matching = window.to_vec();
    matching.push(("match[]", "requests_total"));
    let series = client.post_form("/api/v1/series", &matching).await?.success()?.json()?;
    ensure!(series["data"] == json!([{"__name__": "requests_total", "code": "200", "job": "a"}]), "{series}");
    let metadata = get_data(&client, "/api/v1/metadata", &[("limit", "40000")]).await?;
    ensure!(metadata["requests_total"][0]["type"] == "counter", "{metadata}");
    for list in ["rules", "alerts", "targets"] {
        get_data(&client, &format!("/api/v1/{list}"), &[]).await?;
    }

    // Grafana's probe for exemplar support sends timestamps in milliseconds.
    let (start, end) = (format!("{:.0}", (now_s() - 60.0) * 1000.0), format!("{:.0}", now_s() * 1000.0));
    let probe = [("query", "requests_total"), ("start", start.as_str()), ("end", end.as_str())];
    get_data(&client, "/api/v1/query_exemplars", &probe).await?;

    // Errors use the JSON envelope that the data source expects.
    let invalid = client.post_form("/api/v1/query", &[("query", "sum(")]).await?;
    ensure!(invalid.status == 400 && invalid.json()?["errorType"] == "bad_data", "{}", invalid.text());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn serves_tempo_and_jaeger_data_source_requests() -> Result<()> {
    let tricord = SingleProcess::start(BINARY).await?;
    let client = tricord.client();
    let now_ns = (now_s() * 1e9) as u64;
    let span = |id: &str, name: &str| {
        TestSpan::new("5B8EFFF798038103D269B633813FC60C", id, name, now_ns, now_ns + 2_000_000)
    };
    let spans = [
        span("EEE19B7EC3C1B174", "GET /").with_parent("").with_kind(SpanKind::Server),
        span("EEE19B7EC3C1B173", "SELECT").with_parent("EEE19B7EC3C1B174").with_kind(SpanKind::Client),
    ];
    client.export_spans(&[("service.name", "shop")], &spans).await?;

    // Tempo.
    ensure!(client.get("/tempo/api/echo", &[]).await?.status == 200, "health");
    let id = "5b8efff798038103d269b633813fc60c";
    let http = tricord_testkit::http_client_builder().build()?;
    let url = client.url(&format!("/tempo/api/v2/traces/{id}"));
    let trace = http.get(url).header("Accept", "application/protobuf").send().await?;
    ensure!(trace.status() == 200, "trace by id v2: {}", trace.status());
    ensure!(trace.headers()["content-type"] == "application/protobuf", "{:?}", trace.headers());
    ensure!(!trace.bytes().await?.is_empty(), "the trace is empty");
    let window = [(now_s() - 60.0) as u64, now_s() as u64 + 60].map(|second| second.to_string());
    let search = [
        ("q", "{ resource.service.name = \"shop\" && duration > 1ms }"),
        ("limit", "20"),
        ("spss", "3"),
        ("start", window[0].as_str()),
        ("end", window[1].as_str()),
    ];
    let found = client.get_json("/tempo/api/search", &search).await?;
    ensure!(found["traces"][0]["rootServiceName"] == "shop", "{found}");
    ensure!(found["traces"][0]["startTimeUnixNano"] == json!(now_ns.to_string()), "{found}");
    let absent = client.get("/tempo/api/traces/00000000000000000000000000000001", &[]).await?;
    ensure!(absent.status == 404, "unexpected status for an unknown trace: {}", absent.status);

    // Jaeger.
    let services = client.get_json("/jaeger/api/services", &[]).await?;
    ensure!(services["data"] == json!(["shop"]), "{services}");
    let operations = client.get("/jaeger/api/services/shop/operations", &[]).await?.success()?.text();
    ensure!(operations.contains("GET /"), "{operations}");
    let window = [now_s() - 60.0, now_s() + 60.0].map(|second| format!("{:.0}", second * 1e6));
    let search =
        [("service", "shop"), ("limit", "20"), ("start", window[0].as_str()), ("end", window[1].as_str())];
    let found = client.get_json("/jaeger/api/traces", &search).await?;
    ensure!(found["data"][0]["traceID"] == id, "{found}");
    ensure!(found["data"][0]["spans"].as_array().map(Vec::len) == Some(2), "{found}");
    Ok(())
}
