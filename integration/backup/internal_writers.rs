//! Data that Tricord writes by itself never prevents a restore, but objects that clients store do.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use serde_json::json;
use tricord_testkit::{SingleProcess, TestClient, eventually};

use super::{BINARY, TIMEOUT, backup, restore, restore_error};
use crate::rules::write_file;

const NOTIFICATIONS: &str = "route: {receiver: team}\nreceivers: [{name: team}]\n";

async fn start_server(flags: Vec<String>) -> Result<SingleProcess> {
    SingleProcess::builder(BINARY).flags(["--shards=1"]).flags(flags).start().await
}

async fn create_backup(location: &Path) -> Result<()> {
    let source = start_server(Vec::new()).await?;
    source.client().import("restored 1\n").await?;
    backup(source.rpc(), location, &[]).await.map(drop)
}

/// Returns flags that enable every internal writer.
fn internal_writer_flags(dir: &Path) -> Result<Vec<String>> {
    let mut rules =
        vec![json!({"rollup": "all:requests_total", "selector": "requests_total", "type": "counter"})];
    if cfg!(feature = "sql") {
        rules.push(json!({"table": "counts", "sql": "SELECT count(*) AS n FROM logs", "delay": "0s"}));
    }
    let groups = json!({"groups": [
        {"name": "periodic", "interval": "1s", "rules": rules},
        {"name": "promql", "interval": "1s", "rules": [
            {"record": "one", "expr": "vector(1)"},
            {"alert": "Watchdog", "expr": "vector(1)"},
        ]},
    ]});

    Ok(vec![
        format!("--rule-files={}", write_file(dir, "rules.yaml", &groups.to_string())?.display()),
        format!("--alertmanager-config={}", write_file(dir, "alertmanager.yaml", NOTIFICATIONS)?.display()),
        "--metadata-service-rule-lease=2s".to_owned(),
        "--own-telemetry=true".to_owned(),
        "--own-telemetry-interval=1s".to_owned(),
    ])
}

/// Checks that rule results, the progress of scheduled rules and an audit record are stored.
async fn check_internal_writes(client: &TestClient) -> Result<()> {
    client.value("one", None).await?;

    let listing = client.get_json("/api/v1/rules", &[]).await?;
    let rules = listing["data"]["groups"][0]["rules"].as_array().context("no rules")?;
    let started = rules.iter().filter(|rule| rule["completedUntil"].is_string()).count();
    ensure!(started == 1 + usize::from(cfg!(feature = "sql")), "{listing}");

    let self_monitoring = client.clone().with_tenant("tricord");
    let query = [("query", r#"{service_name="tricord"} |= "administrative request""#)];
    let lines = self_monitoring.api("/loki/api/v1/query_range", &query).await?;
    ensure!(lines["result"][0].is_object(), "no audit record is stored");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn internal_writers_do_not_prevent_a_restore() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let location = dir.path().join("backup");
    let target = start_server(internal_writer_flags(dir.path())?).await?;
    let client = target.client();
    create_backup(&location).await?;

    // The table does not exist, so the request stores only its audit record.
    client.request("DELETE", "/api/v1/tags/owners", "").await?;
    eventually(TIMEOUT, || check_internal_writes(&client)).await?;

    restore(target.rpc(), &location).await?;
    eventually(TIMEOUT, || client.value("restored", None)).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_of_clients_prevent_a_restore() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let location = dir.path().join("backup");
    create_backup(&location).await?;

    for (path, body) in [
        ("/api/v1/tags/owners", "service,team\ncart,shop\n"),
        ("/api/v1/agents/policies/half", r#"{"sampling": {"rate": 0.5}}"#),
    ] {
        let target = start_server(Vec::new()).await?;
        target.client().request("PUT", path, body).await?.success()?;

        let error = restore_error(target.rpc(), &location).await.context(path)?;
        ensure!(error.contains("needs an empty cluster"), "{path}: {error}");
    }
    Ok(())
}
