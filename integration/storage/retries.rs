//! Tests that a repeated request stores exactly the data that is missing.

use anyhow::Result;
use serde_json::{Value, json};
use tricord_runtime::now_ms;
use tricord_testkit::{SingleProcess, TestClient, TestSpan, TestStream};

use crate::BINARY;

pub(super) async fn start_server() -> Result<SingleProcess> {
    SingleProcess::builder(BINARY).flags(["--shards=1", "--proxy-enable-admin-api"]).start().await
}

pub(super) fn stream(service: &str, time_ms: i64, lines: &[&str]) -> TestStream {
    TestStream::new(&[("service_name", service)])
        .with_lines(lines.iter().map(|line| (time_ms * 1_000_000, line)))
}

/// Returns the sorted lines of the last hour. An empty `snapshot` selects the live data.
pub(super) async fn read_lines(client: &TestClient, snapshot: &str) -> Result<Vec<String>> {
    let parameters = [("query", r#"{service_name=~".+"}"#), ("snapshot", snapshot)];
    let response = client.get_json("/loki/api/v1/query_range", &parameters).await?;

    let streams = response["data"]["result"].as_array().into_iter().flatten();
    let entries = streams.filter_map(|stream| stream["values"].as_array()).flatten();
    let mut lines: Vec<String> = entries.filter_map(|entry| entry[1].as_str()).map(str::to_owned).collect();
    lines.sort();
    Ok(lines)
}

/// Writes one trace for each value of `user.id`. The trace IDs count from 1.
pub(super) async fn write_traces(client: &TestClient, time_ms: i64, users: &[Value]) -> Result<()> {
    let start_ns = time_ms * 1_000_000;
    let span = |(user, id): (&Value, u64)| {
        TestSpan::new(id, id, "pay", start_ns, start_ns + 500_000)
            .with_field("attributes", json!([{"key": "user.id", "value": user}]))
    };

    let spans: Vec<TestSpan> = users.iter().zip(1..).map(span).collect();
    client.export_spans(&[], &spans).await
}

#[tokio::test(flavor = "multi_thread")]
async fn retry_is_stored_once_beside_a_busy_tenant() -> Result<()> {
    let mut server = start_server().await?;
    let client = server.client();
    let time_ms = now_ms() - 60_000;
    let request = [stream("shop", time_ms, &["paid"])];
    client.push_logs(&request).await?;

    for batch in 0..34 {
        let streams: Vec<TestStream> =
            (0..1_000).map(|pod| stream(&pod.to_string(), time_ms + batch, &["busy"])).collect();
        server.client().with_tenant("neighbor").push_logs(&streams).await?;
    }
    client.push_logs(&request).await?;

    client.flush().await?;
    server.kill().await?;
    server.restart().await?;
    client.push_logs(&request).await?;

    assert_eq!(read_lines(&client, "").await?, ["paid"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn repeated_request_restores_only_the_deleted_lines() -> Result<()> {
    let mut server = start_server().await?;
    let client = server.client();
    let time_ms = now_ms() - 60_000;
    let request = [stream("shop", time_ms, &["card", "paid"]), stream("bank", time_ms, &["other card"])];
    client.push_logs(&request).await?;

    for (cleans, restarts) in [(false, false), (false, true), (true, false), (true, true)] {
        let form = [("query", r#"{service_name="shop"} |= "card""#), ("start", "0")];
        client.post_form("/loki/api/v1/delete", &form).await?.success()?;
        assert_eq!(read_lines(&client, "").await?, ["other card", "paid"]);

        if cleans {
            client.admin("tsdb/clean_tombstones").await?;
        }
        if restarts {
            server.kill().await?;
            server.restart().await?;
        }

        for _ in 0..2 {
            client.push_logs(&request).await?;
            assert_eq!(read_lines(&client, "").await?, ["card", "other card", "paid"], "{cleans} {restarts}");
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn repeated_request_restores_erased_traces() -> Result<()> {
    let server = start_server().await?;
    let client = server.client();
    let time_ms = now_ms() - 60_000;
    let users = [json!({"intValue": 1}), json!({"intValue": 2})];

    write_traces(&client, time_ms, &users).await?;
    client.post_form("/api/v1/admin/traces/erase", &[("trace_id", "1")]).await?.success()?;
    write_traces(&client, time_ms, &users).await?;

    let count = client.get_json("/tempo/api/metrics/query", &[("q", "{} | count_over_time()")]).await?;
    assert_eq!(count["series"][0]["value"].as_f64(), Some(2.0), "{count}");
    Ok(())
}
