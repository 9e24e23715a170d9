//! Equal log records are all stored, and only a repeated request is treated as a retry.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tricord_testkit::{
    SingleProcess, TestClient, TestStream, eventually, free_ports, log_record, now_ns, resource_logs,
};

use crate::BINARY;
use crate::logs::shippers::check_lines;

const JSON: (&str, &str) = ("Content-Type", "application/json");

/// Returns a Unix time in seconds that is one minute old.
fn recent_s() -> u64 {
    now_ns() / 1_000_000_000 - 60
}

async fn send_bulk(client: &TestClient, documents: &[Value]) -> Result<()> {
    let body: String =
        documents.iter().map(|document| format!("{{\"create\":{{}}}}\n{document}\n")).collect();
    client.post("/elasticsearch/_bulk", &[JSON], body).await?.success()?;
    Ok(())
}

/// Checks how many lines of the last hour match `selector`.
async fn check_count(client: &TestClient, selector: &str, expected: usize) -> Result<()> {
    let query = format!("sum(count_over_time({selector}[1h]))");
    let response = client.get_json("/loki/api/v1/query", &[("query", query.as_str())]).await?;
    let count: usize = response["data"]["result"][0]["value"][1].as_str().context("no lines")?.parse()?;
    ensure!(count == expected, "{selector}: {count} lines, expected {expected}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn equal_records_are_stored_and_retries_are_not() -> Result<()> {
    let tricord = SingleProcess::start(BINARY).await?;
    let (client, time_s) = (tricord.client(), recent_s());
    let time_ns = time_s * 1_000_000_000;
    let document = |app: &str, line: &str| json!({"@timestamp": time_s, "app": app, "message": line});
    let record = log_record(time_ns, "tick", &[]);
    let otlp = [resource_logs(&[("service.name", "otlp")], &[record.clone(), record])];
    let loki = [TestStream::new(&[("app", "loki")]).with_lines([(time_ns, "tick"); 2])];
    for _attempt in 0..2 {
        send_bulk(&client, &vec![document("bulk", "tick"); 12]).await?;
        // Split two equal lines across two requests, so that both requests have the same content for the
        // stream `split`.
        send_bulk(&client, &[document("other", "before"), document("split", "tick")]).await?;
        send_bulk(&client, &[document("split", "tick"), document("other", "after")]).await?;
        client.export_logs(&otlp).await?;
        client.push_logs(&loki).await?;
        for (service, count) in [("bulk", 12), ("split", 2), ("otlp", 2), ("loki", 1)] {
            check_lines(&client, &format!("{{service_name=\"{service}\"}}"), &vec!["tick"; count]).await?;
        }
    }

    for mode in ["--limit=100", "--all", "--context=1"] {
        let mut command = tokio::process::Command::new(BINARY);
        let output = command.args(["logs", "{app=\"bulk\"}", mode, "--url", tricord.http()]).output().await?;
        let printed = String::from_utf8(output.stdout)?;
        ensure!(printed.lines().count() == 12, "{mode}: {printed}");
    }

    let frames = ["at parse", "at eval", "at parse", "at eval", "at run"];
    send_bulk(&client, &frames.map(|line| json!({"app": "untimed", "message": line}))).await?;
    eventually(Duration::from_secs(30), || check_lines(&client, "{app=\"untimed\"}", &frames)).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn equal_syslog_batches_are_all_stored() -> Result<()> {
    let [port] = free_ports::<1>()?;
    let address = format!("127.0.0.1:{port}");
    let tricord =
        SingleProcess::builder(BINARY).flags([format!("--syslog-listen={address}")]).start().await?;
    let client = tricord.client();
    let time = jiff::Timestamp::from_second(recent_s() as i64)?;
    let messages = format!("<30>1 {time} web cron - - - tick\n").repeat(2);
    let mut socket = TcpStream::connect(&address).await?;
    for expected in [2, 4] {
        socket.write_all(messages.as_bytes()).await?;
        eventually(Duration::from_secs(30), || check_count(&client, "{app_name=\"cron\"}", expected)).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn journal_upload_finishes_under_a_rate_limit_and_can_be_repeated() -> Result<()> {
    const ENTRIES: usize = 600;
    let flags = [
        "--ingester-limits-unnamed-rate=200",
        "--ingester-limits-unnamed-burst=50",
        "--ingester-spread-streams-above=0",
    ];
    let tricord = SingleProcess::builder(BINARY).flags(flags).start().await?;
    let client = tricord.client().with_timeout(Duration::from_secs(120));
    let (time_s, line) = (recent_s(), "x".repeat(10_000));
    let entry = |cursor: usize| {
        format!("__CURSOR=i={cursor}\n__REALTIME_TIMESTAMP={time_s}000000\n_HOSTNAME=web\nMESSAGE={line}\n\n")
    };
    let journal: String = (0..ENTRIES).map(entry).collect();
    // The server reads the compressed body in different chunk sizes than the plain one, and must still
    // recognize it as a retry.
    let compressed = zstd::encode_all(journal.as_bytes(), 1)?;
    for (encoding, body) in [("identity", journal.into_bytes()), ("zstd", compressed)] {
        client.post("/journald/upload", &[("Content-Encoding", encoding)], body).await?.success()?;
        check_count(&client, "{_HOSTNAME=\"web\"}", ENTRIES).await?;
    }
    Ok(())
}
