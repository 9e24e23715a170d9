//! The log records of the fixture, and the queries that read them.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tricord_testkit::{TestClient, TestStream, otlp_attributes};

use super::noise;

/// Each request divides its records between two streams.
const RECORDS_PER_REQUEST: i64 = 120;

/// Pushes records with several levels, some with structured metadata. Each pair of records shares a
/// timestamp.
pub(super) async fn push(writer: &TestClient, app: &str, time_ms: i64, noise_bytes: usize) -> Result<()> {
    let streams = [("a", 0), ("b", RECORDS_PER_REQUEST / 2)].map(|(pod, from)| {
        let mut stream = TestStream::new(&[("app", app), ("pod", pod)]);
        for n in from..from + RECORDS_PER_REQUEST / 2 {
            let level = ["info", "warn", "error"][n as usize % 3];
            let line =
                format!("level={level} card {} of {time_ms} {}", n % 7, noise(n as u32, noise_bytes / 10));
            let order = n.to_string();
            let metadata = (n % 4 == 0).then_some(("order", order.as_str()));
            stream.add_line((time_ms + n / 2) * 1_000_000, &line, metadata.as_slice());
        }
        stream
    });
    writer.push_logs(&streams).await.context(app.to_owned())
}

/// Returns OTLP log records that refer to `trace_id`.
pub(super) fn records_for_trace(trace_id: &str, time_ns_at: &dyn Fn(i64) -> String) -> [Value; 3] {
    let record = |ms: i64, severity: u8, text: &str| {
        json!({"timeUnixNano": time_ns_at(ms), "severityNumber": severity, "body": {"stringValue": text},
               "traceId": trace_id, "spanId": "00000000000000aa",
               "attributes": otlp_attributes(&[("http.route", "/cart")])})
    };
    [record(1_000, 9, "bought"), record(1_000, 17, "not paid"), record(1_500, 9, "paid")]
}

/// Deletes all records that match `query`, regardless of their timestamp.
pub(super) async fn delete(client: &TestClient, query: &str) -> Result<()> {
    client.post_form("/loki/api/v1/delete", &[("query", query), ("start", "0")]).await?.success().map(drop)
}

/// Returns the records in a time range that match `query`, oldest first.
pub(super) async fn query_lines(client: &TestClient, query: &str, times_ms: [i64; 2]) -> Result<Value> {
    let [start, end] = times_ms.map(|ms| (ms * 1_000_000).to_string());
    let parameters = [
        ("query", query),
        ("start", &start),
        ("end", &end),
        ("limit", "5000"),
        ("direction", "forward"),
        ("partial_response", "deny"),
    ];
    query_result(client, "/loki/api/v1/query_range", &parameters).await
}

/// Runs all log queries and returns each query with its result.
pub(super) async fn run_queries(client: &TestClient, times_ms: [i64; 2]) -> Result<Vec<(String, Value)>> {
    let mut results = Vec::new();
    for query in [
        "{app=\"shop\"}",
        "{app=~\"gone|later\"}",
        "{service_instance_id=~\".+\"}",
        "{app=\"shop\"} | logfmt | level=\"warn\" | order=\"4\"",
    ] {
        results.push((query.to_owned(), query_lines(client, query, times_ms).await?));
    }
    let counts = results.iter().map(|(_, streams)| count_lines(streams)).collect::<Vec<_>>();
    // The delete with a line filter removed one record in seven.
    let remaining = (0..RECORDS_PER_REQUEST).filter(|n| n % 7 != 1).count();
    ensure!(
        counts[..3] == [3 * RECORDS_PER_REQUEST as usize, remaining, 6],
        "unexpected record counts after deletes: {counts:?}"
    );
    let end = (times_ms[1] * 1_000_000).to_string();
    for query in [
        "sum by (app, detected_level) (count_over_time({app=~\".+\"}[6h]))",
        "sum by (pod) (bytes_over_time({app=\"shop\"}[6h]))",
    ] {
        let parameters = [("query", query), ("time", &end), ("partial_response", "deny")];
        results.push((query.to_owned(), query_result(client, "/loki/api/v1/query", &parameters).await?));
    }
    Ok(results)
}

fn count_lines(streams: &Value) -> usize {
    let streams = streams.as_array().into_iter().flatten();
    streams.map(|stream| stream["values"].as_array().map_or(0, Vec::len)).sum()
}

/// Returns the result of a query without its statistics, sorted by labels.
async fn query_result(client: &TestClient, path: &str, parameters: &[(&str, &str)]) -> Result<Value> {
    let mut result = client.get_json(path, parameters).await?["data"]["result"].take();
    let rows = result.as_array_mut().context("no result")?;
    rows.sort_by_key(|row| [&row["stream"], &row["metric"]].map(Value::to_string));
    Ok(result)
}
