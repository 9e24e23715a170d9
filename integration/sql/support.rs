//! Sends SQL queries, and writes log lines for them to read.

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tricord_runtime::now_ms;
use tricord_testkit::{HttpResponse, START_TIMEOUT, TestClient, TestStream, eventually};

pub(super) use crate::BINARY;

/// Sends a query with additional parameters, and returns the response regardless of its status.
pub(super) async fn send_query(
    client: &TestClient,
    query: &str,
    parameters: &[(&str, &str)],
) -> Result<HttpResponse> {
    let mut form = vec![("query", query)];
    form.extend_from_slice(parameters);
    client.post_form("/api/v1/sql", &form).await
}

/// Returns the rows of a query that must succeed, as an array of arrays.
pub(super) async fn query_rows(client: &TestClient, query: &str) -> Result<Value> {
    let response = send_query(client, query, &[]).await?;
    let body = response.success().with_context(|| format!("{query:.300}"))?.json()?;
    ensure!(body["status"] == "success", "{query:.300}: {body}");
    Ok(body["data"]["rows"].clone())
}

/// Writes `lines` distinct lines of 100 bytes to each of `streams` streams of the service `service`.
pub(super) async fn write_logs(
    client: &TestClient,
    service: &str,
    streams: usize,
    lines: usize,
) -> Result<()> {
    let start_ns = (now_ms() - 60_000) * 1_000_000;
    let stream = |pod: usize| {
        let entries = (0..lines).map(|line| (start_ns + line as i64, format!("{pod:050}{line:050}")));
        TestStream::new(&[("service_name", service), ("pod", &pod.to_string())]).with_lines(entries)
    };
    let streams: Vec<TestStream> = (0..streams).map(stream).collect();

    // A new cluster rejects writes until its shards have primaries. A retried request is stored once.
    eventually(START_TIMEOUT, || client.push_logs(&streams)).await
}
