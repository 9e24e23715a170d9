//! An incident whose symptom and cause are in different clusters has one cause at the entry point.

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tricord_testkit::{SingleProcess, SpanKind, TestSpan};

use super::{BINARY, EntryPoint, local_member, remote_member};

const BASELINE_S: i64 = 900;
const WINDOW_S: i64 = 300;

/// Returns the spans of `web` and of `payments`, with one request per second. Every other request fails after `onset_s`.
/// Only the traces show that the address of the call belongs to `payments`.
fn build_spans(onset_s: i64) -> [Vec<TestSpan>; 2] {
    let mut web = Vec::new();
    let mut payments = Vec::new();
    for time_s in onset_s - BASELINE_S..onset_s + WINDOW_S {
        let span = |id: i64, name: &str, kind: SpanKind| {
            let start_ns = time_s * 1_000_000_000 + id * 1_000_000;
            TestSpan::new(time_s, id, name, start_ns, start_ns + (20 - 2 * id) * 1_000_000)
                .with_parent(id - 1)
                .with_kind(kind)
                .with_error(time_s >= onset_s && time_s % 2 == 0)
        };

        let call =
            span(2, "POST", SpanKind::Client).with_attributes(&[("server.address", "gateway.example")]);
        web.extend([span(1, "POST /order", SpanKind::Server), call]);
        payments.push(span(3, "POST /charge", SpanKind::Server));
    }
    [web, payments]
}

/// Returns the values at `pointer` in the items of a list.
fn pluck(list: &Value, pointer: &str) -> Value {
    list.as_array().into_iter().flatten().filter_map(|item| item.pointer(pointer)).cloned().collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn failures_that_cross_clusters_have_one_cause() -> Result<()> {
    let mut eu = SingleProcess::start(BINARY).await?;
    let entry = EntryPoint::start(&[local_member("hq"), remote_member("eu", &[&eu])], &[]).await?;
    let client = entry.client();

    let onset_s = tricord_runtime::now_ms() / 60_000 * 60 - 2 * WINDOW_S;
    let [web, payments] = build_spans(onset_s);
    client.export_spans(&[("service.name", "web")], &web).await?;
    eu.client().export_spans(&[("service.name", "payments")], &payments).await?;

    let end = (onset_s + WINDOW_S).to_string();
    let time = [("time", end.as_str())];
    let report = client.api("/api/v1/causes", &time).await?;
    ensure!(pluck(&report["causes"], "/service") == json!(["payments"]), "{report}");
    ensure!(pluck(&report["causes"][0]["path"], "/name") == json!(["web", "payments"]), "{report}");

    let map = client.api("/api/v1/service_map", &time).await?;
    ensure!(pluck(&map["edges"], "/server/service") == json!(["payments"]), "{map}");
    for (clusters, has_warning) in [("hq,eu", true), ("eu", false)] {
        let query = [("query", "traces_service_graph_request_total"), ("clusters", clusters)];
        let graph = client.get_json("/api/v1/query", &query).await?;
        ensure!(graph.to_string().contains("no edges between clusters") == has_warning, "{graph}");

        for path in ["/api/v1/service_map", "/api/v1/entities"] {
            let body = client.get_json(path, &[time[0], ("clusters", clusters)]).await?;
            ensure!(body.to_string().contains("one trace per kind of call") == has_warning, "{body}");
        }
    }

    let updated = client.post_form("/api/v1/incidents", &time).await?.success()?.json()?;
    let incidents = &updated["data"]["incidents"];
    ensure!(pluck(incidents, "/cause/entity/name") == json!(["payments"]), "{updated}");

    // Without the member, nothing shows whether its service has recovered.
    eu.kill().await?;
    let later = (onset_s + WINDOW_S + 240).to_string();
    let partial = client
        .post_form("/api/v1/incidents", &[("time", later.as_str()), ("partial_response", "allow")])
        .await?
        .success()?
        .json()?;
    ensure!(partial["warnings"].to_string().contains("cluster eu is unavailable"), "{partial}");
    ensure!(!partial.to_string().contains(r#""recovered""#), "{partial}");
    Ok(())
}
