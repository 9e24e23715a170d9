//! Tests of tokens stored in the metadata group. A stored token is valid in all processes as soon as it is created.
//! While the metadata group is down, an unknown token gets a retryable error instead of 401.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tricord_testkit::{ClusterTopology, LocalCluster, eventually};

use crate::BINARY;
use crate::faults::run_tricord;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Sends a POST if there is a body and a GET otherwise. Returns the status and the response body.
pub(super) async fn send_with_token(
    address: &str,
    token: &str,
    path: &str,
    body: Option<&str>,
) -> Result<(u16, String)> {
    let (client, url) = (tricord_testkit::http_client_builder().build()?, format!("http://{address}{path}"));
    let request = match body {
        Some(body) => client.post(url).body(body.to_owned()),
        None => client.get(url),
    };
    let response = request.bearer_auth(token).send().await?;
    Ok((response.status().as_u16(), response.text().await?))
}

pub(super) const IMPORT_PATH: &str = "/api/v1/import/prometheus";
const QUERY_PATH: &str = "/api/v1/query?query=orders";

#[tokio::test(flavor = "multi_thread")]
async fn token_is_valid_everywhere_from_creation_until_revocation() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let access = dir.path().join("access.yaml");
    std::fs::write(&access, "")?;
    let flags = vec!["--own-telemetry=false".to_owned(), format!("--access={}", access.display())];
    let mut cluster =
        LocalCluster::start(BINARY, &ClusterTopology { flags, ..ClusterTopology::default() }).await?;
    let metadata = cluster.metadata_addresses();
    let tenant_command = async |args: &[&str]| {
        let args = [&["tenant"], args, &["--metadata", &metadata]].concat();
        run_tricord(&args).await
    };
    let (ingester, proxy) =
        (cluster.member("ingester-1")?.http.clone(), cluster.member("proxy-1")?.http.clone());

    let error = tenant_command(&["token", "shop-sender"])
        .await
        .err()
        .context("a token without tenants was created")?
        .to_string();
    ensure!(error.contains("is new"), "{error}");
    let create_args = ["token", "shop-sender", "--tenants", "shop", "--rights", "write"];
    let first_secret = eventually(TIMEOUT, || tenant_command(&create_args)).await?.trim().to_owned();
    // Even the first request must be accepted, because a client drops its data after a 401.
    let (status, text) = send_with_token(&ingester, &first_secret, IMPORT_PATH, Some("orders 7\n")).await?;
    ensure!(status < 300, "{status} {text}");
    let read_secret =
        tenant_command(&["token", "grafana", "--tenants", "shop,pay", "--rights", "read"]).await?;
    let (status, text) = send_with_token(&proxy, read_secret.trim(), QUERY_PATH, None).await?;
    ensure!(
        status == 403 && text.contains("X-Scope-OrgID"),
        "a token with two tenants should require the tenant header: {status} {text}"
    );
    let (status, _) = send_with_token(&proxy, &first_secret, QUERY_PATH, None).await?;
    ensure!(status == 403, "a write-only token was allowed to read: {status}");
    let (status, _) = send_with_token(&ingester, "tricord_wrong", IMPORT_PATH, Some("orders 8\n")).await?;
    ensure!(status == 401, "{status}");

    // Rotate the token: add a second secret, then revoke the first.
    let second_secret = tenant_command(&["token", "shop-sender"]).await?.trim().to_owned();
    let list = async || -> Result<Value> {
        Ok(serde_json::from_str(&tenant_command(&["tokens", "--json"]).await?)?)
    };
    let find_used_secret = async || {
        let tokens = list().await?;
        let secrets = tokens["tokens"][1]["secrets"].as_array().context("no secrets")?.clone();
        let (used, unused): (Vec<Value>, Vec<Value>) =
            secrets.into_iter().partition(|secret| secret["last_used"].is_string());
        ensure!(used.len() == 1 && unused.len() == 1, "{tokens}");
        Ok(used[0]["id"].as_str().context("no id")?.to_owned())
    };
    let used_secret_id = eventually(TIMEOUT, find_used_secret).await?;
    tenant_command(&["revoke", "shop-sender", "--secret", &used_secret_id]).await?;
    let is_revoked = async || {
        let (status, text) =
            send_with_token(&ingester, &first_secret, IMPORT_PATH, Some("orders 9\n")).await?;
        ensure!(status == 401, "{status} {text}");
        Ok(())
    };
    eventually(TIMEOUT, is_revoked).await?;

    // While the metadata group is down, cached tokens keep working. An unknown token cannot be verified, so
    // it gets 503.
    for member in ["metadata-1", "metadata-2", "metadata-3"] {
        cluster.kill(member).await?;
    }
    let (status, text) = send_with_token(&ingester, &second_secret, IMPORT_PATH, Some("orders 10\n")).await?;
    ensure!(status < 300, "{status} {text}");
    let (status, text) = send_with_token(&ingester, "tricord_new", IMPORT_PATH, Some("orders 11\n")).await?;
    ensure!(status == 503, "{status} {text}");
    Ok(())
}
