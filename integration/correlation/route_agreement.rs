//! Tests that the service list, the map, the entities and SLOs report the same requests and health.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tricord_testkit::{SingleProcess, TestClient, eventually, items};

use super::library_app::{
    BASELINE_S, CLIENT, LibraryApp, LibraryFault, SERVER, TraceBuilder, WINDOW_S, span,
};
use super::slos::put;
use crate::BINARY;

const INTERNAL: u8 = 1;
const FIGURES: [&str; 5] = ["requests", "errors", "request_rate", "is_failing", "latency_seconds"];

fn find<'a>(rows: &'a Value, pointer: &str, name: &str) -> Result<&'a Value> {
    let row = items(rows).iter().find(|row| row.pointer(pointer).is_some_and(|value| value == name));
    row.with_context(|| format!("{name} is not in {rows}"))
}

/// Returns a job of one span, a poll outside of any request, and a statement that an ORM and its driver both record.
fn unusual_spans(time_s: i64) -> Vec<Value> {
    let database =
        [("db.system", json!("mysql")), ("db.name", json!("sales")), ("net.peer.name", json!("warehouse"))];
    let mut trace = TraceBuilder::new(time_s, 1, "1");
    trace.add("reports", [1, 0], [0, 30], span("rotate files", INTERNAL, time_s % 3 == 0, &[]));
    trace.add("reports", [2, 0], [0, 1], span("poll", CLIENT, true, &[]));
    trace.add("reports", [3, 0], [0, 9], span("GET /", SERVER, false, &[]));
    trace.add("reports", [4, 3], [1, 7], span("Sale.all", CLIENT, false, &database));
    trace.add("reports", [5, 4], [2, 5], span("SELECT", CLIENT, false, &database));
    trace.resources
}

async fn compare_routes(client: &TestClient) -> Result<()> {
    let end = (tricord_runtime::now_ms() / 1000 + 1).to_string();
    let parameters = [("end", end.as_str()), ("health", "true")];
    let map = client.api("/api/v1/service_map", &parameters).await?;
    let list = client.api("/api/v1/services", &parameters).await?;
    let mut entities = client.api("/api/v1/entities", &parameters[..1]).await?["entities"].take();
    entities.as_array_mut().context("no entities")?.retain(|entity| entity["kind"] != "workload");

    for name in ["web", "loans", "mailer", "reports", "legacy"] {
        let listed = find(&list["services"], "/service", name)?;
        for other in [find(&map["services"], "/service", name)?, find(&entities, "/name", name)?] {
            ensure!(
                listed["requests"].is_u64() && FIGURES.iter().all(|field| listed[field] == other[field]),
                "{listed} {other}"
            );
        }

        if name != "legacy" {
            let status = put(client, name, &format!("{{objective: 99, service: {name}}}")).await?;
            ensure!(
                status["total"].as_f64() == listed["requests"].as_f64()
                    && status["bad"].as_f64() == listed["errors"].as_f64(),
                "{listed} {status}"
            );
        }
    }

    ensure!(find(&map["edges"], "/server/service", "sales").is_err(), "the database has two names: {map}");
    for name in ["loans", "mailer", "db", "warehouse", "isbn.example"] {
        let edge = find(&map["edges"], "/server/service", name)?;
        let entity = find(&entities, "/name", name)?;
        ensure!(FIGURES[..2].iter().all(|field| edge[field] == entity[field]), "{edge} {entity}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn all_routes_report_the_same_requests_and_health() -> Result<()> {
    let server = SingleProcess::builder(BINARY).flags(["--rules-inspection-interval=0s"]).start().await?;
    let client = server.client();
    let app = LibraryApp::new(LibraryFault::RateLimit);
    app.write(&client).await?;
    app.write_spans(&client, unusual_spans).await?;
    app.write_metrics(&client, |elapsed_s, _| {
        vec![format!(r#"http_requests_total{{job="legacy"}} {}"#, elapsed_s.min(BASELINE_S))]
    })
    .await?;

    let has_graph = || async {
        let result = client
            .api("/api/v1/query", &[("query", r#"traces_service_graph_request_total{client="user"} > 0"#)])
            .await?;
        items(&result["result"]).first().map(drop).context("the service graph is not ready")
    };
    eventually(Duration::from_secs(60), has_graph).await?;
    eventually(Duration::from_secs(30), || compare_routes(&client)).await?;
    client.flush().await?;
    compare_routes(&client).await?;

    client
        .post_form("/api/v1/incidents", &[("time", &(app.start_s + WINDOW_S).to_string())])
        .await?
        .success()?;
    for path in ["/api/v1/services", "/api/v1/service_map"] {
        let services = app.get(&client, path, &[("health", "true")]).await?["services"].take();
        ensure!(
            find(&services, "/service", "web")?["symptoms"] == json!(["errors", "incident"]),
            "{services}"
        );
        ensure!(find(&services, "/service", "legacy")?["symptoms"][0] == "no_requests", "{services}");
        ensure!(find(&services, "/service", "mailer")?["symptoms"].is_null(), "{services}");
    }
    Ok(())
}
