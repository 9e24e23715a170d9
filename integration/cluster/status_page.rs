//! The cluster status over HTTP: the redirect to the Status screen, agreement with `tricord cluster status`, and
//! behavior while the metadata group is unavailable.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use reqwest::header::{ACCEPT, LOCATION};
use serde_json::{Value, json};
use tricord_testkit::{ClusterTopology, LocalCluster, SingleProcess, TestClient, eventually};

use crate::BINARY;
use crate::faults::{cluster_status, run_tricord};

const TIMEOUT: Duration = Duration::from_secs(60);
const STATUS_PATH: &str = "/api/v1/status/cluster";

/// Clears the fields that change between requests.
fn without_volatile_fields(mut view: Value) -> Value {
    for (list, names) in [
        (
            "nodes",
            ["heartbeat_age_ms", "disk_used_bytes", "disk_free_bytes", "disk_room_bytes", "gone_in_ms"]
                .as_slice(),
        ),
        ("members", ["heard_age_ms"].as_slice()),
        ("processes", ["heartbeat_age_ms"].as_slice()),
    ] {
        for entry in view[list].as_array_mut().into_iter().flatten() {
            names.iter().for_each(|name| entry[*name] = Value::Null);
        }
    }
    view
}

/// Checks that the endpoint and `tricord cluster status` return the same status, and returns it.
async fn check_matches_cli(client: &TestClient, metadata: &str) -> Result<Value> {
    let response = client.get(STATUS_PATH, &[]).await?.success()?;
    ensure!(response.headers["cache-control"] == "no-store", "{:?}", response.headers);
    let body = response.json()?;
    ensure!(body["status"] == "success", "{body}");
    let (endpoint_status, cli_status) = (
        without_volatile_fields(body["data"].clone()),
        without_volatile_fields(cluster_status(metadata).await?),
    );
    ensure!(
        endpoint_status == cli_status,
        "the endpoint returned {endpoint_status}, but the command returned {cli_status}"
    );
    Ok(endpoint_status)
}

/// Requests `path` as a browser would, without following redirects. Returns the status and the `Location`
/// header.
async fn get_as_browser(client: &TestClient, path: &str) -> Result<(u16, String)> {
    let browser =
        tricord_testkit::http_client_builder().redirect(reqwest::redirect::Policy::none()).build()?;
    let request = browser.get(client.url(path)).header(ACCEPT, "text/html,application/xhtml+xml,*/*;q=0.8");
    let response = request.send().await?;
    let location = response
        .headers()
        .get(LOCATION)
        .and_then(|location| location.to_str().ok())
        .unwrap_or_default()
        .to_owned();
    Ok((response.status().as_u16(), location))
}

#[tokio::test(flavor = "multi_thread")]
async fn single_process_serves_status_page() -> Result<()> {
    let tricord = SingleProcess::start(BINARY).await?;
    let client = tricord.client();
    let page = client.get("/ui/status", &[]).await?.success()?;
    ensure!(page.headers["content-type"] == "text/html; charset=utf-8", "{:?}", page.headers);
    ensure!(page.headers["x-content-type-options"] == "nosniff", "{:?}", page.headers);
    ensure!(page.headers["cache-control"] == "no-store", "{:?}", page.headers);
    let policy = page.headers["content-security-policy"].to_str()?;
    for directive in ["default-src 'none'", "script-src 'self'", "frame-ancestors 'none'"] {
        ensure!(policy.contains(directive) && !policy.contains("unsafe"), "{policy}");
    }

    // Browsers are redirected to the web UI. Other clients get the usual 404.
    for (path, redirect) in
        [("/", "ui/overview"), ("/ui?tenant=a", "ui/overview?tenant=a"), ("/ui/", "overview")]
    {
        ensure!(get_as_browser(&client, path).await? == (307, redirect.to_owned()), "{path}");
        let api_response = client.get(path, &[]).await?;
        ensure!(
            api_response.status == 404 && api_response.json()?["errorType"] == "not_found",
            "{path}: {}",
            api_response.text()
        );
    }
    ensure!(get_as_browser(&client, "/ui/clusters").await?.0 == 404, "an unknown page must return 404");
    ensure!(client.post("/", &[], "").await?.status == 404, "a POST must not be redirected");

    let view = eventually(TIMEOUT, || check_matches_cli(&client, tricord.rpc())).await?;
    ensure!(view["level"] == "ok", "{view}");
    let shards = view["shards"].as_array().context("shards")?.len();
    let headline = format!("everything is in sync: {shards} shards with 1 replica each");
    ensure!(view["headline"] == headline.as_str(), "{view}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn status_reports_drains_failures_and_metadata_outage() -> Result<()> {
    let mut cluster = LocalCluster::start(BINARY, &ClusterTopology::default()).await?;
    let (proxy, metadata) = (cluster.proxy()?, cluster.metadata_addresses());
    let view = eventually(TIMEOUT, || check_matches_cli(&proxy, &metadata)).await?;
    ensure!(view["headline"] == "everything is in sync: 16 shards with 3 replicas each", "{view}");
    ensure!(view["members"].as_array().map(Vec::len) == Some(3), "{view}");

    // Drain a node.
    let id = cluster.member("querier-3")?.id;
    let node = id.to_string();
    let drain = ["cluster", "drain", &node, "--no-wait", "--allow-fewer-copies", "--metadata", &metadata];
    run_tricord(&drain).await?;
    eventually(TIMEOUT, async || {
        let view = check_matches_cli(&proxy, &metadata).await?;
        let nodes = view["nodes"].as_array().context("nodes")?;
        let node = nodes.iter().find(|node| node["id"] == id).context("the drained node is not listed")?;
        ensure!(node["drain"] == json!({ "left": 0, "of": 16, "waits_for": "" }), "{node}");
        let note = format!("node {id} is drained and can be shut down");
        ensure!(view["notes"].as_array().is_some_and(|notes| notes.contains(&note.into())), "{view}");
        Ok(())
    })
    .await?;

    // Kill one of the two remaining data nodes and a metadata member.
    let dead = cluster.member("querier-2")?.id;
    cluster.kill("querier-2").await?;
    cluster.kill("metadata-3").await?;
    eventually(TIMEOUT, async || {
        let view = check_matches_cli(&proxy, &metadata).await?;
        ensure!(view["level"] == "trouble" && view["shard_states"] == json!({ "read-only": 16 }), "{view}");
        ensure!(
            view["headline"].as_str().is_some_and(|text| text.starts_with("writes have stopped on 16")),
            "{view}"
        );
        let notes = view["notes"].to_string();
        ensure!(notes.contains(&format!("data node {dead} is unreachable")), "{notes}");
        ensure!(notes.contains("1 of 3 metadata members is unreachable"), "{notes}");
        Ok(())
    })
    .await?;

    // Without the metadata group, the endpoint fails quickly. The static page is still served.
    cluster.kill("metadata-1").await?;
    cluster.kill("metadata-2").await?;
    eventually(TIMEOUT, async || {
        let started = Instant::now();
        let response = proxy.get(STATUS_PATH, &[]).await?;
        let elapsed = started.elapsed();
        ensure!(
            response.status == 503 && elapsed < Duration::from_secs(5),
            "{} after {elapsed:?}",
            response.status
        );
        let body = response.json()?;
        ensure!(body["status"] == "error" && body["errorType"] == "unavailable", "{body}");
        let error = body["error"].as_str().unwrap_or_default();
        ensure!(error.starts_with("cannot get the cluster status from the metadata leader"), "{error}");
        Ok(())
    })
    .await?;
    proxy.get("/ui/status", &[]).await?.success()?;
    proxy.get("/ui/overview", &[]).await?.success()?;
    // Start both members before waiting, because neither is ready without a quorum.
    cluster.respawn("metadata-1", &[], &[])?;
    cluster.restart("metadata-2").await?;
    eventually(TIMEOUT, || check_matches_cli(&proxy, &metadata)).await.map(|_| ())
}
