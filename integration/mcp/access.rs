//! Tests that the credentials, tenants and limits of the HTTP API apply to `/mcp`.

use std::fs;

use anyhow::{Result, ensure};
use serde_json::json;
use tricord_testkit::SingleProcess;

use super::{BINARY, McpClient, instant_query};
use crate::security::access::{PASSWORD_HASH, TOKEN_SHA256};

const READER: (&str, &str) = ("Authorization", "Bearer abc");
/// The user `sender` with the password `secret`.
const SENDER: (&str, &str) = ("Authorization", "Basic c2VuZGVyOnNlY3JldA==");

#[tokio::test(flavor = "multi_thread")]
async fn a_token_reads_only_its_tenant() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let (web, access) = (dir.path().join("web.yaml"), dir.path().join("access.yaml"));
    fs::write(&web, format!("basic_auth_users: {{sender: {PASSWORD_HASH}}}"))?;
    let users = "users: {sender: {tenants: ['*'], rights: [write]}}";
    let tokens = format!("tokens: {{agent: {{sha256: [{TOKEN_SHA256}], tenants: [shop], rights: [read]}}}}");
    fs::write(&access, format!("{users}\n{tokens}\n"))?;
    let flags = [format!("--web-config={}", web.display()), format!("--access={}", access.display())];
    let server = SingleProcess::builder(BINARY).flags(flags).start().await?;
    for (tenant, sample) in [("shop", "orders 1\n"), ("pay", "orders 2\n"), ("default", "orders 3\n")] {
        let sender = server.client().with_tenant(tenant);
        sender.post("/api/v1/import/prometheus", &[SENDER], sample).await?.success()?;
    }

    // A token for one tenant needs no tenant header, and a server with authentication accepts any host name.
    let reader = McpClient::new(server.client(), &[READER, ("Host", "tricord.example")]);
    let result = reader.call("query", instant_query("sum(orders)")).await?;
    assert_eq!(result["data"]["series"], json!([{"labels": {}, "value": 1}]));
    ensure!(result["ui"].as_str().is_some_and(|link| link.ends_with("&tenant=shop")), "{result}");

    for (headers, status) in [
        (vec![], 401),
        (vec![("Authorization", "Bearer wrong")], 401),
        (vec![SENDER], 403),
        (vec![READER, ("X-Scope-OrgID", "pay")], 403),
        (vec![READER, ("X-Scope-OrgID", "shop|pay")], 403),
    ] {
        let response =
            McpClient::new(server.client(), &headers).send("query", instant_query("orders")).await?;
        assert_eq!(response.status, status, "{headers:?}");
    }

    // Arguments that become path segments cannot reach the routes that need other permissions.
    let error = reader.call_failing("get_trace", json!({"trace_id": "../status/cluster?"})).await?;
    ensure!(error["error"].as_str().is_some_and(|text| text.contains("invalid trace ID")), "{error}");
    let result =
        reader.call("discover", json!({"signal": "metrics", "values_of": "../status/cluster#"})).await?;
    assert_eq!(result["data"], json!({"values": []}));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_server_checks_hosts_and_applies_limits() -> Result<()> {
    let flags = ["--external-url=https://obs.example/tricord", "--proxy-max-samples=100"];
    let server = SingleProcess::builder(BINARY).flags(flags).start().await?;

    let foreign = McpClient::new(server.client(), &[("Host", "other.example")]);
    let response = foreign.send("overview", json!({})).await?;
    ensure!(response.status == 403 && response.text().contains("--external-url"), "{}", response.text());
    let client = McpClient::new(server.client(), &[("Host", "obs.example")]);
    let result = client.call("overview", json!({})).await?;
    let prefix = "https://obs.example/tricord/ui/overview?from=";
    ensure!(result["ui"].as_str().is_some_and(|link| link.starts_with(prefix)), "{result}");

    let samples: String = (0..200).map(|index| format!("orders{{id=\"{index}\"}} 1\n")).collect();
    server.client().import(&samples).await?;
    let direct = server.client().get("/api/v1/query", &[("query", "orders[1h]")]).await?;
    assert_eq!(direct.status, 422);
    let error = client.call_failing("query", instant_query("orders[1h]")).await?;
    ensure!(error["error"].as_str().is_some_and(|text| text.contains("samples")), "{error}");

    assert_eq!(client.send("query", instant_query(&"x".repeat(70_000))).await?.status, 413);

    let snapshot = McpClient::new(server.client(), &[("X-Tricord-Snapshot", "absent")]);
    let error = snapshot.call_failing("query", instant_query("1")).await?;
    ensure!(error["error"].as_str().is_some_and(|text| text.contains("absent")), "{error}");
    Ok(())
}
