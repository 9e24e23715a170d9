//! Log ingestion from the OpenTelemetry SDK, Elasticsearch and Loki shippers, and syslog. Each test queries
//! the lines that it sent.

use std::process::Command;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};
use tricord_testkit::{Client, Single, eventually, free_ports};

use crate::api::otel_sdk::send;

const BINARY: &str = env!("CARGO_BIN_EXE_tricord");
const JSON: (&str, &str) = ("Content-Type", "application/json");
const NDJSON: (&str, &str) = ("Content-Type", "application/x-ndjson");

pub(crate) fn now_ns() -> Result<u128> {
    Ok(SystemTime::now().duration_since(SystemTime::UNIX_EPOCH)?.as_nanos())
}

/// Returns the lines of the last hour that match `query`, oldest first, each with its labels and structured
/// metadata.
async fn lines(client: &Client, query: &str) -> Result<Vec<(String, Value)>> {
    let parameters = [("query", query), ("limit", "1000"), ("direction", "forward")];
    let answer = client.get("/loki/api/v1/query_range", &parameters).await?.success()?.json()?;
    let streams = answer["data"]["result"].as_array().context("no streams")?;
    let mut lines = Vec::new();
    for stream in streams {
        for value in stream["values"].as_array().into_iter().flatten() {
            let text = |at: usize| value[at].as_str().map(str::to_owned).context("a value has no text");
            lines.push((text(0)?, text(1)?, stream["stream"].clone()));
        }
    }
    lines.sort_by(|a, b| a.0.cmp(&b.0));
    Ok(lines.into_iter().map(|(_, line, labels)| (line, labels)).collect())
}

/// Checks that `query` returns exactly the `expected` lines, and returns their labels.
pub(crate) async fn finds(client: &Client, query: &str, expected: &[&str]) -> Result<Vec<Value>> {
    let (found, labels): (Vec<String>, Vec<Value>) = lines(client, query).await?.into_iter().unzip();
    ensure!(found == expected, "{query}: {found:?}, not {expected:?}");
    Ok(labels)
}

#[tokio::test(flavor = "multi_thread")]
async fn records_of_the_sdk_lead_to_their_trace() -> Result<()> {
    let tricord = Single::start(BINARY).await?;
    let endpoints = [
        ("grpc", format!("http://{}", tricord.otlp_grpc())),
        ("http", format!("http://{}", tricord.otlp_http())),
    ];
    for (protocol, endpoint) in endpoints {
        let service = format!("cart-{protocol}");
        let sent = tokio::task::block_in_place(|| send("otel_logs.py", protocol, &endpoint, &service))?;
        let client = tricord.client();
        let all = ["cart c-17 is empty", "all is well", "cannot load the cart"];
        let labels = finds(&client, &format!("{{service_name=\"{service}\"}}"), &all).await?;
        ensure!(
            labels[0]["detected_level"] == "warn" && labels[2]["detected_level"] == "error",
            "{labels:?}"
        );
        let id = sent["trace_id"].as_str().context("no trace id")?;
        let of_trace = format!("{{service_name=\"{service}\"}} | trace_id=\"{id}\"");
        finds(&client, &of_trace, &all[..1]).await?;
    }
    Ok(())
}

/// Replays the requests that a shipper sends before its first batch. Each of `calls` is a path and a
/// substring that its response must contain.
async fn begins(client: &Client, agent: &str, calls: &[(&str, &str)]) -> Result<()> {
    for (path, part) in calls {
        let http = raw_get(client, agent, path).await?;
        ensure!(
            http.contains("x-elastic-product: Elasticsearch") && http.contains(part),
            "{agent}, {path}: {http}"
        );
    }
    Ok(())
}

/// Sends a GET request with `user_agent` and returns the raw response, including its headers.
async fn raw_get(client: &Client, agent: &str, path: &str) -> Result<String> {
    let url = client.url("");
    let address = url.trim_start_matches("http://").trim_end_matches('/');
    let mut stream = TcpStream::connect(address).await?;
    let head =
        format!("GET {path} HTTP/1.1\r\nhost: {address}\r\nuser-agent: {agent}\r\nconnection: close\r\n\r\n");
    stream.write_all(head.as_bytes()).await?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await?;
    ensure!(answer.starts_with("HTTP/1.1 200"), "{answer}");
    Ok(answer)
}

/// Sends a bulk request and returns the response body.
async fn bulk(client: &Client, path: &str, action: &str, documents: &[Value]) -> Result<String> {
    let body: String =
        documents.iter().map(|document| format!("{{\"{action}\":{{}}}}\n{document}\n")).collect();
    Ok(client.post(path, &[NDJSON], body).await?.success()?.text())
}

#[tokio::test(flavor = "multi_thread")]
async fn shippers_for_elasticsearch_begin_and_send() -> Result<()> {
    let tricord = Single::start(BINARY).await?;
    let client = tricord.client();
    let license = ("/elasticsearch/_license", "\"active\"");

    let filebeat = "Elastic-filebeat/8.19.2 (linux; amd64; 0; 0)";
    let start = [("/elasticsearch", "\"8.19.2\""), license, ("/elasticsearch/_ilm/policy/filebeat", "{}")];
    begins(&client, filebeat, &start).await?;
    let now_s = (now_ns()? / 1_000_000_000) as u64;
    let document = |mut document: Value| {
        document["@timestamp"] = now_s.into();
        document
    };
    let sent =
        [document(json!({"message": "by filebeat", "service": {"name": "beat"}, "log": {"level": "error"}}))];
    let answer = bulk(&client, "/elasticsearch/_bulk?filter_path=errors", "create", &sent).await?;
    ensure!(answer == "{\"took\":1,\"errors\":false,\"items\":[{\"create\":{\"status\":201}}]}", "{answer}");
    let labels = finds(&client, "{service_name=\"beat\"}", &["by filebeat"]).await?;
    ensure!(labels[0]["detected_level"] == "error", "{labels:?}");

    begins(&client, "logstash/8.17.0", &[("/elasticsearch/", "You Know"), license]).await?;
    let sent = [document(json!({"message": "by logstash", "host": {"name": "web"}, "app": "stash"}))];
    bulk(&client, "/elasticsearch/_bulk", "create", &sent).await?;
    finds(&client, "{app=\"stash\",host_name=\"web\"}", &["by logstash"]).await?;

    begins(&client, "Vector/0.50.0", &[("/elasticsearch/_cluster/health", "green")]).await?;
    let sent = [document(json!({"message": "by vector", "host": "vec"}))];
    let answer = bulk(&client, "/elasticsearch/_bulk", "create", &sent).await?;
    ensure!(!answer.contains("\"errors\":true"), "{answer}");
    finds(&client, "{host=\"vec\"}", &["by vector"]).await?;

    let sent = [document(
        json!({"log": "by fluent bit", "kubernetes": {"container_name": "bit", "pod_name": "bit-1"}}),
    )];
    let answer = bulk(&client, "/elasticsearch/_bulk", "index", &sent).await?;
    ensure!(answer.contains("\"errors\":false,\"items\":["), "{answer}");
    finds(&client, "{service_name=\"bit\"} | kubernetes_pod_name=\"bit-1\"", &["by fluent bit"]).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn each_document_learns_whether_it_was_taken() -> Result<()> {
    let tricord = Single::builder(BINARY).flags(["--retention=1d"]).start().await?;
    let client = tricord.client();
    let now_s = (now_ns()? / 1_000_000_000) as u64;
    let document =
        |app: &str, text: &str, time_s: u64| json!({"app": app, "message": text, "@timestamp": time_s});
    let sent = [
        document("a", "today", now_s),
        document("a", "last week", now_s - 7 * 86_400),
        document("b", "tomorrow", now_s + 86_400),
        document("c", "a minute ago", now_s - 60),
    ];
    // A retry gets the same response, although it writes nothing.
    for _ in 0..2 {
        let answer: Value =
            serde_json::from_str(&bulk(&client, "/elasticsearch/_bulk", "create", &sent).await?)?;
        let item = |at: usize| &answer["items"][at]["create"];
        let statuses: Vec<_> = (0..4).map(|at| item(at)["status"].as_u64()).collect();
        ensure!(statuses == [201, 400, 400, 201].map(Some) && answer["errors"] == true, "{answer}");
        let reason = |at: usize| item(at)["error"]["reason"].as_str().unwrap_or_default();
        ensure!(
            reason(1).contains("where retention ends") && reason(2).contains("is a clock wrong?"),
            "{answer}"
        );
    }
    finds(&client, "{app=~\".+\"}", &["a minute ago", "today"]).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_push_keeps_what_is_good() -> Result<()> {
    let tricord = Single::start(BINARY).await?;
    let client = tricord.client();
    let push = async |values: Value| -> Result<u16> {
        let body = json!({"streams": [{"stream": {"job": "fluent-bit"}, "values": values}]}).to_string();
        Ok(client.post("/loki/api/v1/push", &[JSON], body).await?.status)
    };
    let now = now_ns()?;
    let at = |more: u128| (now + more).to_string();
    ensure!(push(json!([[at(0), "one"], [at(1), "two", {"id": "7"}]])).await? == 204);
    ensure!(push(json!([["today", "bad"], [at(2), "three"]])).await? == 400);
    finds(&client, "{job=\"fluent-bit\"}", &["one", "two", "three"]).await?;
    finds(&client, "{job=\"fluent-bit\"} | id=\"7\"", &["two"]).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn syslog_comes_as_daemons_write_it() -> Result<()> {
    let [port, of_shop] = free_ports::<2>()?;
    let (address, of_shop) = (format!("127.0.0.1:{port}"), format!("127.0.0.1:{of_shop}"));
    let flag = format!("--syslog-listen={address},shop@{of_shop}");
    let tricord = Single::builder(BINARY).flags([flag]).start().await?;
    let udp = UdpSocket::bind("127.0.0.1:0").await?;
    udp.send_to(b"<11>web-1 is no host here", &address).await?;
    let mut tcp = TcpStream::connect(&address).await?;
    // RFC 5424 messages as rsyslog forwards them, without and with structured data.
    tcp.write_all(b"<38>1 - web sshd 71 - - session opened\n<30>1 - web cron 72 - [job@1 id=\"9\"] done\n")
        .await?;
    let client = tricord.client();
    let limit = Duration::from_secs(30);
    eventually(limit, || finds(&client, "{app_name=\"sshd\"}", &["session opened"])).await?;
    eventually(limit, || finds(&client, "{app_name=\"cron\"} | job_1_id=\"9\"", &["done"])).await?;
    let by_udp = || finds(&client, "{hostname=\"127.0.0.1\"}", &["web-1 is no host here"]);
    ensure!(eventually(limit, by_udp).await?[0]["detected_level"] == "error");
    udp.send_to(b"<11>1 - web till - - - of a tenant", &of_shop).await?;
    let (shop, query) = (tricord.client().tenant("shop"), "{app_name=\"till\"}");
    eventually(limit, || finds(&shop, query, &["of a tenant"])).await?;
    finds(&client, query, &[]).await?;

    // Timestamps outside the accepted range, in NUL-terminated frames on a connection that stays open.
    for (app, time) in [("future", "2200-01-01T00:00:00Z"), ("expired", "1970-01-01T00:00:09Z")] {
        tcp.write_all(format!("<14>1 {time} web {app} - - - link down\0").as_bytes()).await?;
        let query = format!("{{app_name=\"{app}\"}} | original_timestamp=\"{time}\"");
        eventually(limit, || finds(&client, &query, &["link down"])).await?;
    }
    // The connection closes before the announced length.
    tcp.write_all(b"99 <14>1 - web partial - - - first half").await?;
    tcp.shutdown().await?;
    let query = "{app_name=\"partial\"} | truncated=\"true\"";
    eventually(limit, || finds(&client, query, &["first half"])).await?;

    // Use the `logger` client of util-linux, if it is installed.
    let port = port.to_string();
    let mut logger = Command::new("logger");
    logger.args([
        "--server",
        "127.0.0.1",
        "--port",
        &port,
        "--tcp",
        "--tag",
        "by-logger",
        "--priority",
        "user.warning",
        "hello",
    ]);
    if logger.status().is_ok_and(|status| status.success()) {
        let labels = eventually(limit, || finds(&client, "{app_name=\"by-logger\"}", &["hello"])).await?;
        ensure!(labels[0]["detected_level"] == "warn", "{labels:?}");
    }
    Ok(())
}
