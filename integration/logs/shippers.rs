//! Log ingestion from the OpenTelemetry SDK, Elasticsearch and Loki shippers, and syslog. Each test queries
//! the lines that it sent.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};
use tricord_testkit::{SingleProcess, TestClient, eventually, free_ports, now_ns};

use crate::BINARY;
use crate::api::otel_sdk::run_sdk_script;

const JSON: (&str, &str) = ("Content-Type", "application/json");
const NDJSON: (&str, &str) = ("Content-Type", "application/x-ndjson");

/// Returns the lines of the last hour that match `query`, oldest first, each with its labels and structured
/// metadata.
async fn query_lines(client: &TestClient, query: &str) -> Result<Vec<(String, Value)>> {
    let parameters = [("query", query), ("limit", "1000"), ("direction", "forward")];
    let response = client.get_json("/loki/api/v1/query_range", &parameters).await?;
    let streams = response["data"]["result"].as_array().context("no streams")?;
    let mut lines = Vec::new();
    for stream in streams {
        for value in stream["values"].as_array().into_iter().flatten() {
            let text = |index: usize| value[index].as_str().map(str::to_owned).context("a value has no text");
            lines.push((text(0)?, text(1)?, stream["stream"].clone()));
        }
    }
    lines.sort_by(|a, b| a.0.cmp(&b.0));
    Ok(lines.into_iter().map(|(_, line, labels)| (line, labels)).collect())
}

/// Checks that `query` returns exactly the `expected` lines, and returns their labels.
pub(crate) async fn check_lines(client: &TestClient, query: &str, expected: &[&str]) -> Result<Vec<Value>> {
    let (found, labels): (Vec<String>, Vec<Value>) = query_lines(client, query).await?.into_iter().unzip();
    ensure!(found == expected, "{query}: got {found:?}, expected {expected:?}");
    Ok(labels)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the Python clients"]
async fn sdk_log_records_carry_their_trace_id() -> Result<()> {
    let tricord = SingleProcess::start(BINARY).await?;
    let endpoints = [
        ("grpc", format!("http://{}", tricord.otlp_grpc())),
        ("http", format!("http://{}", tricord.otlp_http())),
    ];
    for (protocol, endpoint) in endpoints {
        let service = format!("cart-{protocol}");
        let sent =
            tokio::task::block_in_place(|| run_sdk_script("otel_logs.py", protocol, &endpoint, &service))?;
        let client = tricord.client();
        let expected = ["cart c-17 is empty", "all is well", "cannot load the cart"];
        let labels = check_lines(&client, &format!("{{service_name=\"{service}\"}}"), &expected).await?;
        ensure!(
            labels[0]["detected_level"] == "warn" && labels[2]["detected_level"] == "error",
            "{labels:?}"
        );
        let id = sent["trace_id"].as_str().context("no trace id")?;
        let trace_query = format!("{{service_name=\"{service}\"}} | trace_id=\"{id}\"");
        check_lines(&client, &trace_query, &expected[..1]).await?;
    }
    Ok(())
}

/// Replays the requests that a shipper sends before its first batch. Each of `calls` is a path and a
/// substring that its response must contain.
async fn check_startup_requests(client: &TestClient, user_agent: &str, calls: &[(&str, &str)]) -> Result<()> {
    for (path, expected) in calls {
        let response = raw_get(client, user_agent, path).await?;
        ensure!(
            response.contains("x-elastic-product: Elasticsearch") && response.contains(expected),
            "{user_agent}, {path}: {response}"
        );
    }
    Ok(())
}

/// Sends a GET request with `user_agent` and returns the raw response, including its headers.
async fn raw_get(client: &TestClient, user_agent: &str, path: &str) -> Result<String> {
    let url = client.url("");
    let address = url.trim_start_matches("http://").trim_end_matches('/');
    let mut stream = TcpStream::connect(address).await?;
    let head = format!(
        "GET {path} HTTP/1.1\r\nhost: {address}\r\nuser-agent: {user_agent}\r\nconnection: close\r\n\r\n"
    );
    stream.write_all(head.as_bytes()).await?;
    let mut response = String::new();
    stream.read_to_string(&mut response).await?;
    ensure!(response.starts_with("HTTP/1.1 200"), "{response}");
    Ok(response)
}

/// Sends a bulk request and returns the response body.
async fn send_bulk(client: &TestClient, path: &str, action: &str, documents: &[Value]) -> Result<String> {
    let body: String =
        documents.iter().map(|document| format!("{{\"{action}\":{{}}}}\n{document}\n")).collect();
    Ok(client.post(path, &[NDJSON], body).await?.success()?.text())
}

#[tokio::test(flavor = "multi_thread")]
async fn elasticsearch_shippers_connect_and_send() -> Result<()> {
    let tricord = SingleProcess::start(BINARY).await?;
    let client = tricord.client();
    let license = ("/elasticsearch/_license", "\"active\"");

    let filebeat = "Elastic-filebeat/8.19.2 (linux; amd64; 0; 0)";
    let startup_requests =
        [("/elasticsearch", "\"8.19.2\""), license, ("/elasticsearch/_ilm/policy/filebeat", "{}")];
    check_startup_requests(&client, filebeat, &startup_requests).await?;
    let now_s = now_ns() / 1_000_000_000;
    let document = |mut document: Value| {
        document["@timestamp"] = now_s.into();
        document
    };
    let sent =
        [document(json!({"message": "by filebeat", "service": {"name": "beat"}, "log": {"level": "error"}}))];
    let response = send_bulk(&client, "/elasticsearch/_bulk?filter_path=errors", "create", &sent).await?;
    ensure!(
        response == "{\"took\":1,\"errors\":false,\"items\":[{\"create\":{\"status\":201}}]}",
        "{response}"
    );
    let labels = check_lines(&client, "{service_name=\"beat\"}", &["by filebeat"]).await?;
    ensure!(labels[0]["detected_level"] == "error", "{labels:?}");

    check_startup_requests(&client, "logstash/8.17.0", &[("/elasticsearch/", "You Know"), license]).await?;
    let sent = [document(json!({"message": "by logstash", "host": {"name": "web"}, "app": "stash"}))];
    send_bulk(&client, "/elasticsearch/_bulk", "create", &sent).await?;
    check_lines(&client, "{app=\"stash\",host_name=\"web\"}", &["by logstash"]).await?;

    check_startup_requests(&client, "Vector/0.50.0", &[("/elasticsearch/_cluster/health", "green")]).await?;
    let sent = [document(json!({"message": "by vector", "host": "vec"}))];
    let response = send_bulk(&client, "/elasticsearch/_bulk", "create", &sent).await?;
    ensure!(!response.contains("\"errors\":true"), "{response}");
    check_lines(&client, "{host=\"vec\"}", &["by vector"]).await?;

    let sent = [document(
        json!({"log": "by fluent bit", "kubernetes": {"container_name": "bit", "pod_name": "bit-1"}}),
    )];
    let response = send_bulk(&client, "/elasticsearch/_bulk", "index", &sent).await?;
    ensure!(response.contains("\"errors\":false,\"items\":["), "{response}");
    check_lines(&client, "{service_name=\"bit\"} | kubernetes_pod_name=\"bit-1\"", &["by fluent bit"])
        .await?;

    // A single document is a retry only if its ID is also the same.
    let single = document(json!({"message": "single", "app": "library"})).to_string();
    for id in [1, 2, 2] {
        client.post(&format!("/elasticsearch/logs/_doc/{id}"), &[JSON], single.clone()).await?.success()?;
    }
    check_lines(&client, "{app=\"library\"}", &["single", "single"]).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn bulk_response_has_a_status_per_document() -> Result<()> {
    let tricord = SingleProcess::builder(BINARY).flags(["--retention=1d"]).start().await?;
    let client = tricord.client();
    let now_s = now_ns() / 1_000_000_000;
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
        let response: Value =
            serde_json::from_str(&send_bulk(&client, "/elasticsearch/_bulk", "create", &sent).await?)?;
        let item = |index: usize| &response["items"][index]["create"];
        let statuses: Vec<_> = (0..4).map(|index| item(index)["status"].as_u64()).collect();
        ensure!(statuses == [201, 400, 400, 201].map(Some) && response["errors"] == true, "{response}");
        let reason = |index: usize| item(index)["error"]["reason"].as_str().unwrap_or_default();
        ensure!(
            reason(1).contains("before the retention horizon")
                && reason(2).contains("check the client's clock"),
            "{response}"
        );
    }
    check_lines(&client, "{app=~\".+\"}", &["a minute ago", "today"]).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn push_stores_valid_lines_despite_invalid_ones() -> Result<()> {
    let tricord = SingleProcess::start(BINARY).await?;
    let client = tricord.client();
    let push = async |values: Value| -> Result<u16> {
        let body = json!({"streams": [{"stream": {"job": "fluent-bit"}, "values": values}]}).to_string();
        Ok(client.post("/loki/api/v1/push", &[JSON], body).await?.status)
    };
    let now = now_ns();
    let time_plus = |offset_ns: u64| (now + offset_ns).to_string();
    ensure!(push(json!([[time_plus(0), "one"], [time_plus(1), "two", {"id": "7"}]])).await? == 204);
    ensure!(push(json!([["today", "bad"], [time_plus(2), "three"]])).await? == 400);
    check_lines(&client, "{job=\"fluent-bit\"}", &["one", "two", "three"]).await?;
    check_lines(&client, "{job=\"fluent-bit\"} | id=\"7\"", &["two"]).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn ingests_syslog_over_udp_and_tcp() -> Result<()> {
    let [port, shop_port] = free_ports::<2>()?;
    let (address, shop_address) = (format!("127.0.0.1:{port}"), format!("127.0.0.1:{shop_port}"));
    let flag = format!("--syslog-listen={address},shop@{shop_address}");
    let tricord = SingleProcess::builder(BINARY).flags([flag]).start().await?;
    let udp = UdpSocket::bind("127.0.0.1:0").await?;
    udp.send_to(b"<11>web-1 is no host here", &address).await?;
    let mut tcp = TcpStream::connect(&address).await?;
    // RFC 5424 messages as rsyslog forwards them, without and with structured data.
    tcp.write_all(b"<38>1 - web sshd 71 - - session opened\n<30>1 - web cron 72 - [job@1 id=\"9\"] done\n")
        .await?;
    let client = tricord.client();
    let timeout = Duration::from_secs(30);
    eventually(timeout, || check_lines(&client, "{app_name=\"sshd\"}", &["session opened"])).await?;
    eventually(timeout, || check_lines(&client, "{app_name=\"cron\"} | job_1_id=\"9\"", &["done"])).await?;
    let check_udp_line = || check_lines(&client, "{hostname=\"127.0.0.1\"}", &["web-1 is no host here"]);
    ensure!(eventually(timeout, check_udp_line).await?[0]["detected_level"] == "error");
    udp.send_to(b"<11>1 - web till - - - of a tenant", &shop_address).await?;
    let (shop, query) = (tricord.client().with_tenant("shop"), "{app_name=\"till\"}");
    eventually(timeout, || check_lines(&shop, query, &["of a tenant"])).await?;
    check_lines(&client, query, &[]).await?;

    // Timestamps outside the accepted range, in NUL-terminated frames on a connection that stays open.
    for (app, time) in [("future", "2200-01-01T00:00:00Z"), ("expired", "1970-01-01T00:00:09Z")] {
        tcp.write_all(format!("<14>1 {time} web {app} - - - link down\0").as_bytes()).await?;
        let query = format!("{{app_name=\"{app}\"}} | original_timestamp=\"{time}\"");
        eventually(timeout, || check_lines(&client, &query, &["link down"])).await?;
    }
    // The connection closes in the middle of a length-prefixed frame.
    tcp.write_all(b"99 <14>1 - web partial - - - first half").await?;
    tcp.shutdown().await?;
    let query = "{app_name=\"partial\"} | truncated=\"true\"";
    eventually(timeout, || check_lines(&client, query, &["first half"])).await?;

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
        let labels =
            eventually(timeout, || check_lines(&client, "{app_name=\"by-logger\"}", &["hello"])).await?;
        ensure!(labels[0]["detected_level"] == "warn", "{labels:?}");
    }
    Ok(())
}
