//! Spreading a high-volume stream over several shards is invisible to queries. A cluster returns the same
//! results as a single process that does not spread the stream, even after client retries.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tricord_testkit::{ClusterTopology, LocalCluster, SingleProcess, TestClient, TestStream};

use crate::BINARY;
use crate::faults::oracle::now_ms;

const ADMIN_API_FLAG: &str = "--proxy-enable-admin-api=true";
/// Each pair of consecutive lines shares a timestamp.
const LINES_PER_REQUEST: i64 = 20;
/// Maximum number of requests to send before the stream must be spread. Each covers one second.
const MAX_REQUESTS: i64 = 3000;
/// The number of lines that must be routed away from the stream's home shard.
const MIN_SPREAD_LINES: f64 = 500.0;

/// Pushes until enough lines have been spread to other shards. Returns the streams of each request.
async fn push_until_spread(client: &TestClient, start_ms: i64) -> Result<Vec<[TestStream; 1]>> {
    let mut sent = Vec::new();
    for request in 0..MAX_REQUESTS {
        let line = |index: i64| {
            let (n, time_ms) =
                (request * LINES_PER_REQUEST + index, start_ms + request * 1000 + index / 2 * 100);
            (time_ms * 1_000_000, format!("n={n} user=u{} took={}ms", n % 7, n % 13))
        };
        let streams = [TestStream::new(&[("app", "heavy")]).with_lines((0..LINES_PER_REQUEST).map(line))];
        client.push_logs(&streams).await?;
        // Simulate a client that missed the response and retries.
        if request % 5 == 0 {
            client.push_logs(&streams).await?;
        }
        sent.push(streams);
        if client.sum_metric("tricord_ingester_spread_log_records_total").await? >= MIN_SPREAD_LINES {
            return Ok(sent);
        }
    }
    anyhow::bail!("the stream was not spread after {MAX_REQUESTS} requests")
}

/// Runs a query over `range_ms` and returns the response.
async fn run_query(
    client: &TestClient,
    (path, query, extra_parameters): (&str, &str, &str),
    range_ms: (i64, i64),
) -> Result<Value> {
    let (start, end) = (format!("{}000000", range_ms.0), format!("{}000000", range_ms.1));
    let mut parameters = vec![("query", query), ("start", &start), ("end", &end)];
    parameters.extend(extra_parameters.split('&').filter_map(|pair| pair.split_once('=')));
    client.get_json(&format!("/loki/api/v1/{path}"), &parameters).await
}

const SELECTOR: &str = "{app=\"heavy\"}";
const QUERIES: [(&str, &str, &str); 14] = [
    ("query_range", SELECTOR, "limit=50000&direction=forward"),
    ("query_range", SELECTOR, "limit=333&direction=forward"),
    ("query_range", SELECTOR, "limit=333&direction=backward"),
    ("query_range", SELECTOR, "limit=50&interval=3s"),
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
    ("index/stats", SELECTOR, ""),
    ("index/volume", SELECTOR, ""),
    ("detected_fields", SELECTOR, ""),
    ("patterns", SELECTOR, "step=60"),
];

#[tokio::test(flavor = "multi_thread")]
async fn spreading_a_stream_does_not_change_query_results() -> Result<()> {
    let mut topology = ClusterTopology { ingesters: 2, ..ClusterTopology::default() };
    topology.flags.extend([ADMIN_API_FLAG.to_owned(), "--ingester-spread-streams-above=1KiB".to_owned()]);
    let mut cluster = LocalCluster::start(BINARY, &topology).await?;
    let single = SingleProcess::builder(BINARY)
        .flags([ADMIN_API_FLAG, "--ingester-spread-streams-above=0"])
        .start()
        .await?;
    let (ingester, proxy, reference) = (cluster.ingester()?, cluster.proxy()?, single.client());

    let start_ms = now_ms() - MAX_REQUESTS * 1000;
    let sent = push_until_spread(&ingester, start_ms).await?;
    for streams in &sent {
        reference.push_logs(streams).await?;
    }

    // Retry all earlier requests now that the stream is spread, also through a restarted ingester and another one.
    for streams in &sent {
        ingester.push_logs(streams).await?;
    }
    cluster.kill("ingester-1").await?;
    cluster.restart("ingester-1").await?;
    for client in [&ingester, &TestClient::new(&cluster.member("ingester-2")?.http)] {
        // The newest request is first, so that the ingesters see the stream's latest timestamp, as with live data.
        for streams in sent.iter().rev() {
            client.push_logs(streams).await?;
        }
    }

    let range_ms = (start_ms, start_ms + sent.len() as i64 * 1000);
    let all = run_query(&proxy, QUERIES[0], range_ms).await?;
    let mut found = Vec::new();
    for stream in all["data"]["result"].as_array().context("no streams")? {
        for value in stream["values"].as_array().into_iter().flatten() {
            found.push(value[1].as_str().context("no line")?.to_owned());
        }
    }
    let expected = (0..sent.len() as i64 * LINES_PER_REQUEST)
        .map(|n| format!("n={n} user=u{} took={}ms", n % 7, n % 13));
    ensure!(
        found.iter().eq(expected.collect::<Vec<_>>().iter()),
        "{} lines, not in order: {found:?}",
        found.len()
    );
    let empty_range = (start_ms - 60_000, start_ms - 30_000);
    for case in QUERIES {
        let (response, empty_response) =
            (run_query(&proxy, case, range_ms).await?, run_query(&proxy, case, empty_range).await?);
        ensure!(response != empty_response, "{case:?} finds nothing: {response}");
    }
    check_same_results(&proxy, &reference, range_ms).await.context("from memory")?;

    for client in [&proxy, &reference] {
        client.admin("merge").await?;
    }
    check_same_results(&proxy, &reference, range_ms).await.context("from disk")?;

    let start = (start_ms / 1000).to_string();
    let delete = [("query", "{app=\"heavy\"} |= \"user=u3\""), ("start", start.as_str())];
    for client in [&proxy, &reference] {
        client.post_form("/loki/api/v1/delete", &delete).await?.success()?;
    }
    let remaining = run_query(&proxy, QUERIES[4], range_ms).await?;
    ensure!(remaining["data"]["result"] == json!([]), "the lines were not deleted: {remaining}");
    check_same_results(&proxy, &reference, range_ms).await.context("after a delete")
}

async fn check_same_results(spread: &TestClient, reference: &TestClient, range_ms: (i64, i64)) -> Result<()> {
    for case in QUERIES {
        let (actual, expected) =
            (run_query(spread, case, range_ms).await?, run_query(reference, case, range_ms).await?);
        ensure!(actual == expected, "{case:?}: got {actual}, expected {expected}");
    }
    Ok(())
}
