//! Tests `/api/v1/entities` and the operator's definitions file.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tricord_testkit::{
    ClusterTopology, LocalCluster, SingleProcess, SpanKind, TestClient, TestSpan, items, otlp_attributes,
};

use super::library_app::{LibraryApp, LibraryFault};
use crate::BINARY;

const PATH: &str = "/api/v1/entities";

async fn write(app: &LibraryApp, client: &TestClient) -> Result<()> {
    app.write(client).await?;
    app.write_metrics(client, |_, _| vec![r#"pg_up{job="postgres",instance="db:9187"} 1"#.to_owned()]).await
}

fn find<'a>(list: &'a Value, kind: &str, name: &str) -> Result<&'a Value> {
    let mut entities = items(&list["entities"]).iter();
    entities
        .find(|entity| entity["kind"] == kind && entity["name"] == name)
        .with_context(|| format!("no {kind} {name} in {list}"))
}

#[tokio::test(flavor = "multi_thread")]
async fn entities_have_relations_and_exact_figures_on_one_process_and_on_a_cluster() -> Result<()> {
    let app = LibraryApp::new(LibraryFault::Exception);
    let single = SingleProcess::start(BINARY).await?;
    write(&app, &single.client()).await?;
    let list = app.get(&single.client(), PATH, &[]).await?;

    for (kind, name, requests, errors, relation) in [
        ("service", "web", json!(300), json!(150), ["calls", "loans"]),
        ("endpoint", "POST /loans", json!(300), json!(150), ["calls", "isbn.example"]),
        ("instance", "loans-2", json!(300), json!(150), ["runs_on", "node-1"]),
        ("instance", "web-1", json!(300), json!(150), ["part_of", "web"]),
        ("statement", "SELECT title FROM books WHERE id = ?", json!(300), json!(0), ["part_of", "db"]),
        ("queue", "reminders", json!(150), json!(0), ["calls", "mailer"]),
        ("exception", "KeyError at lend (loans.py:42)", json!(150), json!(150), ["part_of", "loans"]),
    ] {
        let entity = find(&list, kind, name)?;
        let is_expected =
            |one: &Value| one["relation"] == relation[0] && one["target"]["name"] == relation[1];
        ensure!(entity["requests"] == requests && entity["errors"] == errors, "{entity}");
        ensure!(items(&entity["relations"]).iter().any(is_expected), "expected {relation:?}: {entity}");
    }
    find(&list, "workload", "mailer")?;
    find(&list, "host", "node-1")?;

    let database = find(&list, "database", "db")?;
    ensure!(
        database["system"] == "postgresql" && database["signals"] == json!(["metrics", "traces"]),
        "{database}"
    );
    ensure!(database["metrics"][0]["role"] == "up" && database["metrics"][0]["value"] == 1.0, "{database}");
    let p95 =
        find(&list, "external", "isbn.example")?["latency_seconds"]["p95"].as_f64().context("no p95")?;
    ensure!((p95 / 0.02 - 1.0).abs() < 0.03, "{p95}");

    let of_mailer = app.get(&single.client(), PATH, &[("service", "mailer"), ("kind", "queue")]).await?;
    ensure!(items(&of_mailer["entities"]) == [find(&list, "queue", "reminders")?.clone()], "{of_mailer}");
    let of_other_tenant = app.get(&single.client().with_tenant("other"), PATH, &[]).await?;
    ensure!(of_other_tenant["entities"] == json!([]), "{of_other_tenant}");
    let response = single.client().get(PATH, &[("kind", "pod")]).await?;
    ensure!(response.status == 400 && response.text().contains("workload"), "{}", response.text());

    let start_ns = (app.start_s + 10) * 1_000_000_000;
    let throw = |id: i64| {
        let exception = otlp_attributes(&[("exception.type", format!("Error{id}").as_str())]);
        TestSpan::new(id, id, "GET", start_ns, start_ns + 1_000)
            .with_kind(SpanKind::Server)
            .with_error(true)
            .with_field("events", json!([{ "name": "exception", "attributes": exception }]))
    };
    let faulty = single.client().with_tenant("faulty");
    faulty.export_spans(&[("service.name", "web")], &Vec::from_iter((1..=51).map(throw))).await?;
    let time = (app.start_s + 60).to_string();
    let body = faulty.get_json(PATH, &[("time", time.as_str())]).await?;
    ensure!(body["warnings"].to_string().contains("50 most frequent exceptions"), "{body}");

    let cluster =
        LocalCluster::start(BINARY, &ClusterTopology { metadata: 1, ..ClusterTopology::default() }).await?;
    write(&app, &cluster.ingester()?).await?;
    assert_eq!(app.get(&cluster.proxy()?, PATH, &[]).await?, list);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_can_define_the_metrics_of_another_exporter() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let path = directory.path().join("definitions.yaml");
    let flag = format!("--proxy-entity-definitions={}", path.display());
    let definition = "metrics:
      - {title: number of waiting jobs, names: [jobs_ready], entity: queue, name_labels: [tube], role: backlog,
         min_change: 100, next_step: start more workers for $name}";

    std::fs::write(&path, definition.replace("backlog", "backlogs"))?;
    let result = SingleProcess::builder(BINARY).flags([&flag]).start().await;
    let error = format!("{:#}", result.err().context("the server accepted an unknown role")?);
    ensure!(error.contains("definitions.yaml") && error.contains("backlogs"), "{error}");

    std::fs::write(&path, definition)?;
    let server = SingleProcess::builder(BINARY).flags([flag]).start().await?;
    let app = LibraryApp::new(LibraryFault::None);
    let series =
        |_, faulty_s| vec![format!(r#"jobs_ready{{job="beanstalkd",tube="thumbnails"}} {}"#, 10 * faulty_s)];
    app.write_metrics(&server.client(), series).await?;

    let list = app.get(&server.client(), PATH, &[]).await?;
    ensure!(find(&list, "queue", "thumbnails")?["metrics"][0]["value"] == 3_000.0, "{list}");
    let report = app.get(&server.client(), "/api/v1/causes", &[]).await?;
    ensure!(report["causes"][0]["next_step"] == "start more workers for thumbnails", "{report}");
    Ok(())
}
