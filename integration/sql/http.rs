//! Tests of `/api/v1/sql`, `tricord sql` and Parquet uploads.

use std::process::{Output, Stdio};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt;
use tricord_runtime::now_ms;
use tricord_testkit::{
    ClusterTopology, HttpResponse, LocalCluster, START_TIMEOUT, SingleProcess, TestClient, TestStream,
    eventually, http_client_builder,
};

use super::support::{BINARY, send_query};

const PATH: &str = "/api/v1/sql";
const LINES: &str = "SELECT line FROM logs ORDER BY time";
/// Divides by zero after several MiB of output.
const LATE_FAILURE: &str = "SELECT repeat('x', 100) AS filler, 1 / (value - 100000) AS n FROM range(200000)";

async fn run_json(client: &TestClient, query: &str, extra: &[(&str, &str)]) -> Result<Value> {
    Ok(send_query(client, query, extra).await?.success()?.json()?["data"].take())
}

async fn export(client: &TestClient, query: &str, format: &str) -> Result<HttpResponse> {
    send_query(client, query, &[("format", format)]).await?.success()
}

async fn check_formats(client: &TestClient) -> Result<()> {
    let query = "SELECT to_timestamp_nanos(1) AS t, 9007199254740993 AS i, 'NaN'::float8 AS f, '' AS s, \
                 NULL::text AS n, ARRAY[1, 2] AS l, interval '90 seconds' AS d";
    let data = run_json(client, query, &[]).await?;
    let time = "1970-01-01T00:00:00.000000001Z";
    assert_eq!(data["rows"], json!([[time, 9_007_199_254_740_993_u64, "NaN", "", null, [1, 2], "PT90S"]]));
    let types: Value =
        data["columns"].as_array().context("no columns")?.iter().map(|c| c["type"].clone()).collect();
    assert_eq!(types, json!(["timestamp", "integer", "float", "text", "text", "list", "interval"]));
    let csv = format!("t,i,f,s,n,l,d\n{time},9007199254740993,NaN,\"\",,\"[1,2]\",PT90S\n");
    assert_eq!(export(client, query, "csv").await?.text(), csv);
    let arrow = export(client, query, "arrow").await?;
    assert_eq!(arrow.headers["content-type"], "application/vnd.apache.arrow.stream");
    ensure!(arrow.body.ends_with(&[255, 255, 255, 255, 0, 0, 0, 0]), "no end-of-stream marker");
    ensure!(export(client, query, "parquet").await?.body.ends_with(b"PAR1"), "no Parquet footer");

    let joined = "SELECT a.x, b.x FROM (SELECT 1 AS x) a, (SELECT 2 AS x) b";
    assert_eq!(export(client, joined, "jsonl").await?.text(), "{\"x\":1,\"x_2\":2}\n");
    assert_eq!(export(client, LINES, "csv").await?.text(), "line\n\"'=1+1\"\nred \u{1b}[31m\n");
    let verbatim = send_query(client, LINES, &[("format", "csv"), ("escape_formulas", "false")]).await?;
    ensure!(verbatim.text().starts_with("line\n=1+1\n"), "{}", verbatim.text());

    // A result beyond the read-ahead is streamed.
    let data = run_json(client, "SELECT value, repeat('x', 100) FROM range(30000)", &[]).await?;
    assert_eq!(data["rows"].as_array().map(Vec::len), Some(30_000));
    Ok(())
}

async fn check_parameters(client: &TestClient) -> Result<()> {
    let query = "SELECT count(*) FROM logs WHERE line = $line AND time > $start";
    let bound = [("param_line", "=1+1"), ("param_start", "2020-01-01T00:00:00Z"), ("param_unused", "x")];
    assert_eq!(run_json(client, query, &bound).await?["rows"], json!([[1]]));
    let bound = [("param_1", "2020-01-01T00:00:00Z"), ("param_2", "1 day"), ("param_3", "3")];
    for query in [
        "SELECT count(*) + 1 FROM logs WHERE time > now() - $2",
        "SELECT count(*) + 1 FROM logs WHERE time NOT BETWEEN $1 - interval '1 minute' AND $1",
        "SELECT count(*) FROM generate_series(1, $3)",
        "SELECT count(*) FROM promql('vector(1)', $1 - interval '2 minutes', $1, '1m')",
    ] {
        assert_eq!(run_json(client, query, &bound).await?["rows"], json!([[3]]), "{query}");
    }
    for (limit, rows, is_truncated) in [("1", 1, true), ("2", 2, false)] {
        let data = client.get(PATH, &[("query", LINES), ("limit", limit)]).await?.json()?["data"].take();
        assert_eq!(data["rows"].as_array().map(Vec::len), Some(rows));
        assert_eq!(data["truncated"], is_truncated);
    }
    let data = run_json(client, LINES, &[("validate", "true")]).await?;
    assert_eq!(data["columns"], json!([{"name": "line", "type": "text"}]));
    assert_eq!(data["rows"], json!([]));
    Ok(())
}

async fn check_errors(client: &TestClient) -> Result<()> {
    for (query, parameter, status, expected) in [
        (" ", ("format", "json"), 400, "query is required"),
        ("SELECT 1", ("format", "xml"), 400, "expected json"),
        ("SELECT 1", ("pushdown", "no"), 400, "expected true or false"),
        ("SELECT nope FROM logs", ("validate", "true"), 400, "nope"),
        ("SELECT 1 / (value - 9000) FROM range(10000)", ("format", "csv"), 422, "zero"),
    ] {
        let response = send_query(client, query, &[parameter]).await?;
        let body = response.json()?;
        let has_message = body["error"].as_str().is_some_and(|error| error.contains(expected));
        ensure!(response.status == status && has_message, "{query}: {} {body}", response.status);
    }
    let request = http_client_builder().build()?.post(client.url(PATH));
    let response = request.form(&[("query", LATE_FAILURE), ("format", "csv")]).send().await?;
    assert_eq!(response.status(), 200);
    ensure!(response.bytes().await.is_err(), "a failed response looks complete");
    Ok(())
}

async fn run_command(server: &SingleProcess, arguments: &[&str], stdin: &[u8]) -> Result<Output> {
    let mut command = tokio::process::Command::new(BINARY);
    command.args(["sql", "--url", server.http()]).args(arguments).current_dir(server.dir());
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    child.stdin.take().context("no stdin")?.write_all(stdin).await?;
    Ok(child.wait_with_output().await?)
}

async fn check_command(server: &SingleProcess) -> Result<()> {
    let saved = "\u{feff}-- a comment\r\nSELECT line\r\nFROM logs WHERE line = $line;\r\n";
    std::fs::write(server.dir().join("query.sql"), saved)?;
    let utf16: Vec<u8> = saved.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let cases: [(&[&str], &[u8], &str); 3] = [
        (&[LINES], b"", "line\n=1+1\nred \\u001b[31m\n"),
        (&["--file", "query.sql", "--param", "line==1+1", "--format", "csv"], b"", "line\n\"'=1+1\"\n"),
        (&["--param", "line==1+1", "--format", "jsonl"], utf16.as_slice(), "{\"line\":\"=1+1\"}\n"),
    ];
    for (arguments, stdin, expected) in cases {
        let output = run_command(server, arguments, stdin).await?;
        assert_eq!(String::from_utf8_lossy(&output.stdout), expected, "{output:?}");
    }
    let output = run_command(server, &[LINES, "--limit", "1"], b"").await?;
    ensure!(String::from_utf8_lossy(&output.stderr).contains("raise --limit"), "{output:?}");

    // A failed query neither replaces the file nor leaves another one behind.
    let directory = server.dir().join("results");
    std::fs::create_dir(&directory)?;
    for (query, succeeds) in [("SELECT 1 AS a", true), (LATE_FAILURE, false), ("SELEC", false)] {
        let output = run_command(server, &[query, "--output", "results/a.csv"], b"").await?;
        assert_eq!(output.status.success(), succeeds, "{output:?}");
        assert_eq!(std::fs::read_to_string(directory.join("a.csv"))?, "a\n1\n");
        assert_eq!(std::fs::read_dir(&directory)?.count(), 1);
    }
    Ok(())
}

async fn check_uploads(client: &TestClient) -> Result<()> {
    const TABLE: &str = "/api/v1/tags/owners";
    let owners = "SELECT 'cart' AS service, 'Büro' AS team, 1 AS tier, \
                  timestamp '2026-11-01 00:00:00' AS valid_from, NULL::timestamp AS valid_to";
    for format in ["parquet", "jsonl"] {
        client.request("PUT", TABLE, export(client, owners, format).await?.body).await?.success()?;
        let expected = json!([{
            "service": "cart", "team": "Büro", "tier": "1", "valid_from": "2026-11-01T00:00:00Z", "valid_to": "",
        }]);
        assert_eq!(client.get(TABLE, &[]).await?.json()?["data"]["rows"], expected, "{format}");
        client.request("DELETE", TABLE, "").await?.success()?;
    }
    let mut truncated = export(client, owners, "parquet").await?.body;
    truncated.pop();
    let mut files = vec![(truncated, "truncated")];
    for (query, expected) in [
        ("SELECT 'a' AS service, ARRAY[1] AS team", "must hold text"),
        ("SELECT 'a' AS service, 'b' AS team FROM range(100001)", "100001 rows"),
        // The first file expands through its dictionary, and the second through compression.
        ("SELECT 'a' AS service, repeat('x', 1000) AS team FROM range(20000)", "decompressed"),
        ("SELECT 'a' AS service, concat(repeat('x', 1000), value) AS team FROM range(20000)", "decompressed"),
    ] {
        files.push((export(client, query, "parquet").await?.body, expected));
    }
    for (file, expected) in files {
        let response = client.request("PUT", TABLE, file).await?;
        ensure!(
            response.status == 400 && response.text().contains(expected),
            "{expected}: {}",
            response.text()
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn serves_results_in_every_format() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let client = server.client();
    let time = |age_ms: i64| (now_ms() - age_ms) * 1_000_000;
    let lines = [(time(2000), "=1+1"), (time(1000), "red \u{1b}[31m")];
    client.push_logs(&[TestStream::new(&[("service_name", "shop")]).with_lines(lines)]).await?;
    check_formats(&client).await?;
    check_parameters(&client).await?;
    check_errors(&client).await?;
    check_command(&server).await?;
    check_uploads(&client).await
}

#[tokio::test(flavor = "multi_thread")]
async fn partial_result_must_be_allowed() -> Result<()> {
    const COUNT: &str = "SELECT count(*) FROM spans";
    let topology =
        ClusterTopology { metadata: 1, data_nodes: 2, replicas: 1, min_insync: 1, ..Default::default() };
    let mut cluster = LocalCluster::start(BINARY, &topology).await?;
    let client = cluster.proxy()?;
    let node =
        cluster.members().find(|member| member.role == "querier").context("no data node")?.name.clone();
    cluster.kill(&node).await?;
    eventually(START_TIMEOUT, || async {
        let (json, csv, allowed) = tokio::try_join!(
            send_query(&client, COUNT, &[("partial_response", "allow")]),
            send_query(&client, COUNT, &[("format", "csv")]),
            send_query(&client, COUNT, &[("format", "csv"), ("partial_response", "allow")]),
        )?;
        ensure!(json.status == 200 && json.text().contains("partial result"), "{}", json.text());
        ensure!(csv.status == 503, "{}", csv.text());
        ensure!(allowed.headers.contains_key("x-tricord-missing-shards"), "{}", allowed.text());
        Ok(())
    })
    .await
}
