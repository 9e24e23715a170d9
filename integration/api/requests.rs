//! Requests that users type by hand: variants of the base URL, and unescaped characters in the query string.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tricord_testkit::{Single, eventually};

const BINARY: &str = env!("CARGO_BIN_EXE_tricord");
const LIMIT: Duration = Duration::from_secs(60);

/// Sends a request line without escaping it, which client libraries do not allow.
async fn raw(address: &str, line: &str) -> Result<String> {
    let mut stream = TcpStream::connect(address).await?;
    let head = format!("{line} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    stream.write_all(head.as_bytes()).await?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await?;
    Ok(answer)
}

#[tokio::test(flavor = "multi_thread")]
async fn base_urls_are_taken_as_they_are_typed() -> Result<()> {
    let tricord = Single::start(BINARY).await?;
    let client = tricord.client();
    client
        .post("/api/v1/import/prometheus/", &[("Content-Type", "text/plain")], "up 1\n")
        .await?
        .success()?;
    for base in
        ["", "/", "/api/v1", "/api/v1/", "/api/v1/query", "/prometheus", "/prometheus/", "/prometheus/api/v1"]
    {
        let answer = client.get(&format!("{base}/api/v1/query"), &[("query", "up")]).await?;
        let answer = answer.success().with_context(|| base.to_owned())?.json()?;
        ensure!(answer["data"]["result"][0]["value"][1] == "1", "{base}: {answer}");
        let url = format!("{}{base}", tricord.http());
        let asked =
            tokio::process::Command::new(BINARY).args(["query", "--url", &url, "up"]).output().await?;
        ensure!(asked.status.success(), "{url}: {}", String::from_utf8_lossy(&asked.stderr));
    }
    for (base, path) in [("/tempo/", "/api/echo"), ("/tempo/api", "/api/echo"), ("/jaeger/", "/api/services")]
    {
        client.get(&format!("{base}{path}"), &[]).await?.success().with_context(|| base.to_owned())?;
    }
    ensure!(
        client.get("/somewhere/api/v1/query", &[("query", "up")]).await?.status == 404,
        "any prefix is taken"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn quotes_and_braces_in_a_url_are_read() -> Result<()> {
    let tricord = Single::builder(BINARY).flags(["--proxy-enable-admin-api=true"]).start().await?;
    let client = tricord.client();
    client.import("up{job=\"old\"} 1\nup{job=\"new\"} 1\n").await?;
    let address = tricord.http().to_string();
    let found = raw(&address, "GET /api/v1/series?match[]=up{job=~\"old|x\",job!=\"<`>\"}").await?;
    ensure!(found.contains("200 OK") && found.contains(r#"[{"__name__":"up","job":"old"}]"#), "{found}");
    let deleted = raw(
        &address,
        "POST /api/v1/admin/tsdb/delete_series?match[]=up{job=\"old\"}&start=2026-05-01T00:00:00Z",
    )
    .await?;
    ensure!(deleted.starts_with("HTTP/1.1 204"), "{deleted}");
    let left = || async {
        let left = client.api("/api/v1/query", &[("query", "count by (job) (up)")]).await?;
        let jobs: Vec<_> =
            left["result"].as_array().into_iter().flatten().map(|one| &one["metric"]["job"]).collect();
        ensure!(jobs == [&json!("new")], "{left}");
        Ok(())
    };
    eventually(LIMIT, left).await?;
    let refused = raw(&address, "GET /api/v1/query?query=up or up").await?;
    ensure!(refused.starts_with("HTTP/1.1 400") && refused.contains("%20"), "{refused}");
    Ok(())
}
