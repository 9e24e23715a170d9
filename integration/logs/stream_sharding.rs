//! Spreading a high-volume stream over several shards is invisible to queries. A cluster returns the same
//! results as a single process that does not spread the stream, even after client retries.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tricord_testkit::{Client, LocalCluster, Shape, Single};

use crate::faults::oracle::now_ms;
use crate::metrics::prometheus_api::metric;

const BINARY: &str = env!("CARGO_BIN_EXE_tricord");
const ADMIN: &str = "--proxy-enable-admin-api=true";
const JSON: (&str, &str) = ("Content-Type", "application/json");
/// Each pair of consecutive lines shares a timestamp.
const LINES: i64 = 20;
/// Maximum number of requests to send before the stream must be spread. Each covers one second.
const MAX_REQUESTS: i64 = 3000;
/// The number of lines that must be routed away from the stream's home shard.
const AWAY: f64 = 500.0;

async fn push(to: &Client, body: &str) -> Result<()> {
    to.post("/loki/api/v1/push", &[JSON], body.to_owned()).await?.success().map(drop)
}

/// Pushes until enough lines have been spread to other shards. Returns the request bodies.
async fn push_until_spread(to: &Client, start_ms: i64) -> Result<Vec<String>> {
    let mut sent = Vec::new();
    for request in 0..MAX_REQUESTS {
        let line = |at: i64| {
            let (n, time_ms) = (request * LINES + at, start_ms + request * 1000 + at / 2 * 100);
            json!([format!("{time_ms}000000"), format!("n={n} user=u{} took={}ms", n % 7, n % 13)])
        };
        let values: Vec<Value> = (0..LINES).map(line).collect();
        let body = json!({"streams": [{"stream": {"app": "heavy"}, "values": values}]}).to_string();
        push(to, &body).await?;
        // Simulate a client that missed the response and retries.
        if request % 5 == 0 {
            push(to, &body).await?;
        }
        sent.push(body);
        if metric(to, "tricord_ingester_spread_log_records_total").await? >= AWAY {
            return Ok(sent);
        }
    }
    anyhow::bail!("{MAX_REQUESTS} requests at once do not make a stream heavy")
}

/// Runs a query over `range_ms` and returns the response.
async fn ask(of: &Client, (path, query, more): (&str, &str, &str), times: (i64, i64)) -> Result<Value> {
    let (start, end) = (format!("{}000000", times.0), format!("{}000000", times.1));
    let mut parameters = vec![("query", query), ("start", &start), ("end", &end)];
    parameters.extend(more.split('&').filter_map(|pair| pair.split_once('=')));
    of.get(&format!("/loki/api/v1/{path}"), &parameters).await?.success()?.json()
}

const HEAVY: &str = "{app=\"heavy\"}";
const QUESTIONS: [(&str, &str, &str); 14] = [
    ("query_range", HEAVY, "limit=50000&direction=forward"),
    ("query_range", HEAVY, "limit=333&direction=forward"),
    ("query_range", HEAVY, "limit=333&direction=backward"),
    ("query_range", HEAVY, "limit=50&interval=3s"),
    ("query_range", "{app=\"heavy\"} | logfmt | user=\"u3\"", "limit=99"),
    ("query_range", "sum by (user) (count_over_time({app=\"heavy\"} | logfmt [7s]))", "step=5"),
    ("query_range", "first_over_time({app=\"heavy\"} | logfmt | unwrap n [1s]) by (app)", "step=1"),
    (
        "query_range",
        "quantile_over_time(0.9, {app=\"heavy\"} | logfmt | unwrap duration(took) [9s])",
        "step=9",
    ),
    ("series", "", "match[]={app=\"heavy\"}"),
    ("labels", "", ""),
    ("index/stats", HEAVY, ""),
    ("index/volume", HEAVY, ""),
    ("detected_fields", HEAVY, ""),
    ("patterns", HEAVY, "step=60"),
];

#[tokio::test(flavor = "multi_thread")]
async fn nobody_can_tell_that_a_heavy_stream_is_spread() -> Result<()> {
    let mut shape = Shape::default();
    shape.flags.extend([ADMIN.to_owned(), "--ingester-spread-streams-above=1KiB".to_owned()]);
    let cluster = LocalCluster::start(BINARY, &shape).await?;
    let one = Single::builder(BINARY).flags([ADMIN, "--ingester-spread-streams-above=0"]).start().await?;
    let (ingester, proxy, whole) = (cluster.ingester()?, cluster.proxy()?, one.client());

    let start_ms = now_ms() - MAX_REQUESTS * 1000;
    let sent = push_until_spread(&ingester, start_ms).await?;
    for body in &sent {
        push(&whole, body).await?;
    }
    // Retry all earlier requests now that the stream is spread.
    for body in &sent {
        push(&ingester, body).await?;
    }

    let times = (start_ms, start_ms + sent.len() as i64 * 1000);
    let all = ask(&proxy, QUESTIONS[0], times).await?;
    let mut found = Vec::new();
    for stream in all["data"]["result"].as_array().context("no streams")? {
        for value in stream["values"].as_array().into_iter().flatten() {
            found.push(value[1].as_str().context("no line")?.to_owned());
        }
    }
    let expected = (0..sent.len() as i64 * LINES).map(|n| format!("n={n} user=u{} took={}ms", n % 7, n % 13));
    ensure!(
        found.iter().eq(expected.collect::<Vec<_>>().iter()),
        "{} lines, not in order: {found:?}",
        found.len()
    );
    let before = (start_ms - 60_000, start_ms - 30_000);
    for question in QUESTIONS {
        let (answer, nothing) = (ask(&proxy, question, times).await?, ask(&proxy, question, before).await?);
        ensure!(answer != nothing, "{question:?} finds nothing: {answer}");
    }
    same_answers(&proxy, &whole, times).await.context("from memory")?;

    for client in [&proxy, &whole] {
        client.post("/api/v1/admin/merge", &[], "").await?.success()?;
    }
    same_answers(&proxy, &whole, times).await.context("from disk")?;

    let start = (start_ms / 1000).to_string();
    let delete = [("query", "{app=\"heavy\"} |= \"user=u3\""), ("start", start.as_str())];
    for client in [&proxy, &whole] {
        client.post_form("/loki/api/v1/delete", &delete).await?.success()?;
    }
    let left = ask(&proxy, QUESTIONS[4], times).await?;
    ensure!(left["data"]["result"] == json!([]), "they are deleted: {left}");
    same_answers(&proxy, &whole, times).await.context("after a delete")
}

async fn same_answers(spread: &Client, whole: &Client, times: (i64, i64)) -> Result<()> {
    for question in QUESTIONS {
        let (one, other) = (ask(spread, question, times).await?, ask(whole, question, times).await?);
        ensure!(one == other, "{question:?}: {one}, not {other}");
    }
    Ok(())
}
