//! Tests of `/api/v1/whoami`.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use tricord_testkit::{ClusterTopology, LocalCluster, SingleProcess, TestClient, eventually};

use super::browsers::{send, write_auth_files};
use crate::BINARY;
use crate::json_comparison::check_fields;

const TIMEOUT: Duration = Duration::from_secs(60);
const WHOAMI_PATH: &str = "/api/v1/whoami";

pub(super) fn basic_auth(name: &str) -> String {
    format!("Basic {}", STANDARD.encode(format!("{name}:secret")))
}

fn port(address: &str) -> Result<u16> {
    Ok(address.rsplit_once(':').context("no port")?.1.parse()?)
}

async fn fetch_identity(client: &TestClient) -> Result<Value> {
    Ok(client.get_json(WHOAMI_PATH, &[]).await?["data"].clone())
}

#[tokio::test(flavor = "multi_thread")]
async fn reports_the_permissions_of_each_client() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let tricord = SingleProcess::builder(BINARY).flags(write_auth_files(dir.path())?).start().await?;
    for headers in [vec![], vec![("Authorization", "Bearer wrong")]] {
        let status = send(tricord.http(), "GET", WHOAMI_PATH, &headers).await?.status;
        ensure!(status == 401, "{headers:?}: {status}");
    }
    for (authorization, expected) in [
        (
            basic_auth("reader"),
            json!({
                "name": "reader", "authenticated": true, "tenants": ["pay", "shop"], "all_tenants": false,
                "default_tenant": "pay", "rights": ["read"],
            }),
        ),
        (
            "Bearer abc".to_owned(),
            json!({"name": "ci", "tenants": ["tricord"], "default_tenant": "tricord", "rights": ["write"]}),
        ),
        (basic_auth("operator"), json!({"all_tenants": true, "rights": ["read", "write", "admin"]})),
        (
            basic_auth("unlisted"),
            json!({"name": "unlisted", "tenants": [], "all_tenants": false, "rights": []}),
        ),
    ] {
        // The tenant header is ignored, so a link to an inaccessible tenant does not prevent signing in.
        let headers = [("Authorization", authorization.as_str()), ("X-Scope-OrgID", "other")];
        let response = send(tricord.http(), "GET", WHOAMI_PATH, &headers).await?.success()?;
        ensure!(response.headers["cache-control"] == "no-store", "{:?}", response.headers);
        check_fields(&response.json()?["data"], &expected)?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_known_tenants_without_authentication() -> Result<()> {
    let flags = ["--proxy-enable-admin-api", "--own-telemetry=false"];
    let tricord = SingleProcess::builder(BINARY).flags(flags).start().await?;
    let client = tricord.client();
    let expected = json!({
        "name": null, "authenticated": false, "tenants": ["default"], "all_tenants": true,
        "default_tenant": "default", "rights": ["read", "write", "admin"],
        "features": {"admin_api": true, "ingestion": true},
        "otlp": {"grpc_port": port(tricord.otlp_grpc())?, "http_port": port(tricord.otlp_http())?},
        "version": env!("CARGO_PKG_VERSION"),
    });
    check_fields(&fetch_identity(&client).await?, &expected)?;

    // The UI opens the tenant that has data, and `default` once that has data too.
    for tenant in ["shop", "default"] {
        tricord.client().with_tenant(tenant).import("orders 7").await?;
        let expected = json!({"tenants": ["default", "shop"], "default_tenant": tenant});
        eventually(TIMEOUT, || async { check_fields(&fetch_identity(&client).await?, &expected) }).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn proxy_reports_no_ingestion_and_responds_without_metadata() -> Result<()> {
    let topology = ClusterTopology {
        metadata: 1,
        data_nodes: 1,
        replicas: 1,
        min_insync: 1,
        ..ClusterTopology::default()
    };
    let mut cluster = LocalCluster::start(BINARY, &topology).await?;
    let proxy = cluster.proxy()?;
    let features = json!({"admin_api": false, "ingestion": false});
    check_fields(&fetch_identity(&proxy).await?, &json!({"features": features, "otlp": null}))?;

    cluster.kill("metadata-1").await?;
    // The tenant list is cached for a second.
    eventually(TIMEOUT, || async {
        let body = proxy.get_json(WHOAMI_PATH, &[]).await?;
        ensure!(body["warnings"][0].as_str().is_some_and(|text| text.contains("incomplete")), "{body}");
        check_fields(&body["data"], &json!({"tenants": ["default"], "default_tenant": "default"}))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_a_tenant_with_only_logs_after_restarts() -> Result<()> {
    let flags = ["--proxy-enable-admin-api", "--own-telemetry=false"];
    let mut tricord = SingleProcess::builder(BINARY).flags(flags).start().await?;

    let time_ns = tricord_runtime::now_ms() * 1_000_000;
    tricord.client().with_tenant("archive").push_line(&[("app", "audit")], time_ns, "signed in").await?;

    // A restart resets the ingester's usage. The record is first in the WAL, and then flushed.
    for _ in 0..2 {
        tricord.kill().await?;
        tricord.restart().await?;

        let client = tricord.client();
        let expected = json!({"tenants": ["archive", "default"]});
        eventually(TIMEOUT, || async { check_fields(&fetch_identity(&client).await?, &expected) }).await?;
        client.flush().await?;
    }
    Ok(())
}
