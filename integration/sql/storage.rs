//! Tests that results do not depend on how data is stored: in memory, after a flush and after compaction.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tricord_runtime::now_ms;
use tricord_testkit::{SingleProcess, TestClient, TestSpan, TestStream};

use super::support::{BINARY, query_rows, write_logs};

/// Enough spans for a roll-up. Every tenth span is an error.
const SPANS: i64 = 500;
const TRACE_ID: &str = "000000000000000000000000000000ab";

async fn write_trace(client: &TestClient, start_ms: i64) -> Result<()> {
    let start_ns = start_ms * 1_000_000;
    let span =
        |id: i64| TestSpan::new(TRACE_ID, id, "order", start_ns, start_ns + 500).with_error(id % 10 == 0);
    let spans: Vec<TestSpan> = (1..=SPANS).map(span).collect();
    client.export_spans(&[("service.name", "shop")], &spans).await
}

async fn delete(client: &TestClient, log_query: &str, selector: &str) -> Result<()> {
    let start = (now_ms() / 1000 - 3600).to_string();
    client
        .post_form("/loki/api/v1/delete", &[("query", log_query), ("start", start.as_str())])
        .await?
        .success()?;
    client.post_form("/api/v1/admin/tsdb/delete_series", &[("match[]", selector)]).await?.success().map(drop)
}

/// Checks counts and rows. `digits` has the last digit of each remaining line of a stream, and `jobs` has the
/// remaining series.
async fn check(client: &TestClient, digits: &[&str], jobs: &[&str]) -> Result<()> {
    let to_rows = |values: &[&str]| values.iter().map(|value| json!([value])).collect::<Value>();
    let by_trace = format!("SELECT count(span_id) FROM spans WHERE trace_id = '{TRACE_ID}'");
    for (query, expected) in [
        ("SELECT count(*) FROM logs", json!([[2 * digits.len()]])),
        ("SELECT substr(line, 100) FROM logs WHERE labels->>'pod' = '1' ORDER BY time", to_rows(digits)),
        ("SELECT count(*) FROM samples WHERE name = 'orders'", json!([[jobs.len()]])),
        ("SELECT job FROM samples WHERE name = 'orders' ORDER BY job", to_rows(jobs)),
        ("SELECT job FROM series WHERE name = 'orders' ORDER BY job", to_rows(jobs)),
        ("SELECT count(*) FROM spans", json!([[SPANS]])),
        ("SELECT count(span_id), count(DISTINCT span_id) FROM spans", json!([[SPANS, SPANS]])),
        ("SELECT count(DISTINCT time), count(*) FROM spans WHERE status = 'error'", json!([[1, SPANS / 10]])),
        (by_trace.as_str(), json!([[SPANS]])),
    ] {
        let actual = query_rows(client, query).await?;
        ensure!(actual == expected, "{query}: expected {expected}, got {actual}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_data_and_duplicate_spans_stay_hidden() -> Result<()> {
    let server =
        SingleProcess::builder(BINARY).flags(["--proxy-enable-admin-api=true", "--shards=4"]).start().await?;
    let (client, start_ms) = (server.client(), now_ms() - 60_000);
    write_logs(&client, "shop", 2, 5).await?;
    client
        .import(&["a", "b", "c"].map(|job| format!("orders{{job=\"{job}\"}} 1 {start_ms}\n")).concat())
        .await?;
    write_trace(&client, start_ms).await?;

    delete(&client, r#"{service_name="shop"} |= "2""#, r#"orders{job="a"}"#).await?;
    check(&client, &["0", "1", "3", "4"], &["b", "c"]).await.context("in memory")?;
    client.flush().await?;
    check(&client, &["0", "1", "3", "4"], &["b", "c"]).await.context("after the first flush")?;

    // These deletes leave tombstones, and the first copy of the trace is on disk.
    delete(&client, r#"{service_name="shop"} |= "3""#, r#"orders{job="b"}"#).await?;
    write_trace(&client, start_ms).await?;
    check(&client, &["0", "1", "4"], &["c"]).await.context("with tombstones")?;
    for action in ["flush", "merge"] {
        client.admin(action).await?;
        check(&client, &["0", "1", "4"], &["c"]).await.with_context(|| format!("after {action}"))?;
    }
    // Compaction skips shards that have only one generation, so their tombstones remain until cleanup.
    client.admin("tsdb/clean_tombstones").await?;
    check(&client, &["0", "1", "4"], &["c"]).await.context("after cleanup")
}

/// Returns a JSON line with enough fields to be stored as columns. Every ninth line is not valid JSON.
fn wide_line(n: i64) -> String {
    let status =
        ["200", "\"500\"", "null", "1.50", "[1, 2]", "\"\"", "\"a\\nb\"", "true", "007"][n as usize % 9];
    let padding: String = (0..12).map(|field| format!(r#""f{field}":{n},"#)).collect();
    format!(r#"{{{padding} "status": {status},"user":{{"id":"u{}"}},"status":0}}"#, n % 5)
}

#[tokio::test(flavor = "multi_thread")]
async fn members_of_json_lines_equal_those_of_the_whole_line() -> Result<()> {
    let server = SingleProcess::builder(BINARY).flags(["--proxy-enable-admin-api=true"]).start().await?;
    let client = server.client();
    write_logs(&client, "plain", 1, 5).await?;

    let start_ns = (now_ms() - 60_000) * 1_000_000;
    let lines = (0..400).map(|n| (start_ns + n, wide_line(n)));
    client.push_logs(&[TestStream::new(&[("service_name", "shop")]).with_lines(lines)]).await?;

    let query = |line: &str| {
        format!(
            "SELECT {line}->>'status' AS s, {line}->'status' AS j, {line}->'user'->>'id' AS u, count(*) FROM logs \
             WHERE {line}->>'missing' IS NULL GROUP BY 1, 2, 3 ORDER BY 1, 2, 3"
        )
    };
    let plan = query_rows(&client, &format!("EXPLAIN {}", query("line"))).await?.to_string();
    ensure!(plan.contains("line_members"), "{plan}");

    for _ in ["in memory", "flushed"] {
        let expected = query_rows(&client, &query("trim(line)")).await?;
        ensure!(expected.as_array().context("no rows")?.len() == 41, "{expected}");
        assert_eq!(query_rows(&client, &query("line")).await?, expected);
        client.flush().await?;
    }
    Ok(())
}
