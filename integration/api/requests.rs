//! Requests that users type by hand: variants of the base URL, and unescaped characters in the query string.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tricord_testkit::{SingleProcess, eventually};

use crate::BINARY;
use crate::faults::run_tricord;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Sends a request line without escaping it, which client libraries do not allow.
pub(crate) async fn send_raw_request(address: &str, line: &str) -> Result<String> {
    let mut stream = TcpStream::connect(address).await?;
    let head = format!("{line} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    stream.write_all(head.as_bytes()).await?;
    let mut response = String::new();
    stream.read_to_string(&mut response).await?;
    Ok(response)
}

#[tokio::test(flavor = "multi_thread")]
async fn accepts_common_base_url_variants() -> Result<()> {
    let tricord = SingleProcess::start(BINARY).await?;
    let client = tricord.client();
    client
        .post("/api/v1/import/prometheus/", &[("Content-Type", "text/plain")], "up 1\n")
        .await?
        .success()?;
    for base in
        ["", "/", "/api/v1", "/api/v1/", "/api/v1/query", "/prometheus", "/prometheus/", "/prometheus/api/v1"]
    {
        let response = client.get(&format!("{base}/api/v1/query"), &[("query", "up")]).await?;
        let response = response.success().with_context(|| base.to_owned())?.json()?;
        ensure!(response["data"]["result"][0]["value"][1] == "1", "{base}: {response}");
        let url = format!("{}{base}", tricord.http());
        run_tricord(&["query", "--url", &url, "up"]).await.context(url)?;
    }
    for (base, path) in [("/tempo/", "/api/echo"), ("/tempo/api", "/api/echo"), ("/jaeger/", "/api/services")]
    {
        client.get(&format!("{base}{path}"), &[]).await?.success().with_context(|| base.to_owned())?;
    }
    ensure!(
        client.get("/somewhere/api/v1/query", &[("query", "up")]).await?.status == 404,
        "an unknown path prefix was accepted"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn accepts_unescaped_quotes_and_braces_in_urls() -> Result<()> {
    let tricord = SingleProcess::builder(BINARY).flags(["--proxy-enable-admin-api=true"]).start().await?;
    let client = tricord.client();
    client.import("up{job=\"old\"} 1\nup{job=\"new\"} 1\n").await?;
    let address = tricord.http().to_string();
    let found =
        send_raw_request(&address, "GET /api/v1/series?match[]=up{job=~\"old|x\",job!=\"<`>\"}").await?;
    ensure!(found.contains("200 OK") && found.contains(r#"[{"__name__":"up","job":"old"}]"#), "{found}");
    let deleted = send_raw_request(
        &address,
        "POST /api/v1/admin/tsdb/delete_series?match[]=up{job=\"old\"}&start=2026-05-01T00:00:00Z",
    )
    .await?;
    ensure!(deleted.starts_with("HTTP/1.1 204"), "{deleted}");
    let check_deleted = || async {
        let remaining = client.api("/api/v1/query", &[("query", "count by (job) (up)")]).await?;
        let jobs: Vec<_> = remaining["result"]
            .as_array()
            .into_iter()
            .flatten()
            .map(|series| &series["metric"]["job"])
            .collect();
        ensure!(jobs == [&json!("new")], "{remaining}");
        Ok(())
    };
    eventually(TIMEOUT, check_deleted).await?;
    let rejected = send_raw_request(&address, "GET /api/v1/query?query=up or up").await?;
    ensure!(rejected.starts_with("HTTP/1.1 400") && rejected.contains("%20"), "{rejected}");
    Ok(())
}
