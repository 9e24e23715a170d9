//! Plants a secret in every position of generated requests, and searches all APIs and the data directory for it.
//! `MASK_SEED` selects other requests.

use std::fs;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use prost::Message;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tricord_testkit::decoder_fixtures::loki::{PushRequest, PushStream, push_entry};
use tricord_testkit::prompb::{Exemplar, Label, Sample, TimeSeries, snappy_compress, write_request_body};
use tricord_testkit::{SingleProcess, TestClient, env_number, eventually, free_ports, now_ns};

use crate::BINARY;
use crate::cold::tenant_deletion::markers;

const TIMEOUT: Duration = Duration::from_secs(60);
const JSON: &str = "application/json";
const RULES: &str = r"rules: [{name: passwords, action: {mask: {find: 'password=(\S+)', signals: [logs, spans, exemplars]}}}]";
const TRACE_ID: &str = "0102030405060708090a0b0c0d0e0f10";
/// Compression finds no repetition in these, so they stay whole where they first occur in a file.
const SECRET: &str = "Zq7Xv2Kj9Wy4";
const HARMLESS: &str = "Hb5Qz8Jx3Vk6";

/// Generates values in which each string has the secret, followed by a numbered word that must be stored.
struct ValueGenerator {
    rng: StdRng,
    words: usize,
}

impl ValueGenerator {
    fn text(&mut self) -> String {
        self.words += 1;
        format!("password={SECRET} {HARMLESS}-{}-", self.words)
    }

    /// Returns plain text or JSON text.
    fn string(&mut self, depth: u32) -> String {
        if depth == 0 || self.rng.random() { self.text() } else { self.json_text(depth - 1) }
    }

    /// Returns an object as text, in which escapes may hide the pattern.
    fn json_text(&mut self, depth: u32) -> String {
        let text = json!({"a": self.json(depth), "b": self.json(depth)}).to_string();
        if self.rng.random() { text.replace('=', r"\u003d") } else { text }
    }

    fn json(&mut self, depth: u32) -> Value {
        match if depth == 0 { 0 } else { self.rng.random_range(0..3) } {
            0 => json!(self.string(depth)),
            1 => json!([self.json(depth - 1), 1, self.json(depth - 1)]),
            _ => json!({"c": self.json(depth - 1), "d": self.json(depth - 1)}),
        }
    }

    fn any_value(&mut self, depth: u32) -> Value {
        match if depth == 0 { 0 } else { self.rng.random_range(0..3) } {
            0 => json!({"stringValue": self.string(depth)}),
            1 => json!({"arrayValue": {"values": [self.any_value(depth - 1), self.any_value(depth - 1)]}}),
            _ => json!({"kvlistValue": {"values": self.attributes("member", depth - 1)}}),
        }
    }

    fn attributes(&mut self, name: &str, depth: u32) -> Vec<Value> {
        (0..2)
            .map(|index| json!({"key": format!("{name}.{index}"), "value": self.any_value(depth)}))
            .collect()
    }

    fn resource(&mut self) -> Value {
        let mut attributes = self.attributes("resource", 2);
        attributes.push(json!({"key": "service.name", "value": {"stringValue": "shop"}}));
        let members = json!([{"key": format!("password={SECRET}"), "value": {"stringValue": self.text()}}]);
        attributes.push(json!({"key": "by.login", "value": {"kvlistValue": {"values": members}}}));
        attributes.push(json!({"key": "host.name", "value": {"stringValue": self.text()}}));
        json!({"attributes": attributes})
    }

    fn scope(&mut self) -> Value {
        json!({"name": self.text(), "version": self.text(), "attributes": self.attributes("scope", 1)})
    }
}

async fn post(client: &TestClient, path: &str, content_type: &str, body: String) -> Result<()> {
    client.post(path, &[("Content-Type", content_type)], body).await?.success().map(drop)
}

async fn send_logs(client: &TestClient, syslog: &str, values: &mut ValueGenerator) -> Result<()> {
    let time = now_ns().to_string();
    let entries = json!([
        [time, values.text(), {"level": values.text(), "trace_id": values.text()}],
        [time, values.json_text(3), {"copy": values.json_text(2)}],
    ]);
    let push = json!({"streams": [{"stream": {"service_name": "shop"}, "values": entries}]});
    post(client, "/loki/api/v1/push", JSON, push.to_string()).await?;

    let entry = push_entry(time.parse()?, &values.json_text(2), &[("copy", values.text().as_str())]);
    let stream = PushStream { labels: r#"{service_name="shop"}"#.to_owned(), entries: vec![entry], hash: 0 };
    let body = snappy_compress(&PushRequest { streams: vec![stream] }.encode_to_vec())?;
    client.post("/loki/api/v1/push", &[("Content-Type", "application/x-protobuf")], body).await?.success()?;

    for (path, action) in [("/elasticsearch/_bulk", "{\"create\":{}}\n"), ("/insert/jsonline", "")] {
        let mut event = json!({"original": values.json_text(1), "details": values.json(3)});
        event[format!("password={SECRET}")] = json!({"attempt": values.text()});
        let with_message = json!({"message": values.string(2), "event": event});
        post(client, path, JSON, format!("{action}{with_message}\n{action}{}\n", values.json_text(3)))
            .await?;
    }

    let entry = format!("MESSAGE={}\nSYSLOG_RAW={}\n\n", values.json_text(2), values.text());
    post(client, "/journald/upload", "application/vnd.fdo.journal", entry).await?;

    let message = format!("<30>1 - host shop - - [a@1 b=\"{}\"] {}\n", values.text(), values.json_text(2));
    TcpStream::connect(syslog).await?.write_all(message.as_bytes()).await?;

    let records = json!([
        {"body": {"kvlistValue": {"values": values.attributes("body", 3)}}, "severityText": values.text()},
        {"body": values.any_value(3), "eventName": values.text(), "attributes": values.attributes("log", 3)},
    ]);
    let scopes = json!([{"scope": values.scope(), "logRecords": records}]);
    client.export_logs(&[json!({"resource": values.resource(), "scopeLogs": scopes})]).await
}

async fn send_spans(client: &TestClient, values: &mut ValueGenerator) -> Result<()> {
    let time_ns = now_ns() - 1_000_000_000;
    let (start, end) = (time_ns.to_string(), (time_ns + 1000).to_string());
    let mut attributes = values.attributes("span", 3);
    for key in ["db.system.name", "db.query.text", "server.address", "http.route"] {
        attributes.push(json!({"key": key, "value": {"stringValue": values.text()}}));
    }

    let span = json!({
        "traceId": TRACE_ID, "spanId": "01".repeat(8), "startTimeUnixNano": start, "endTimeUnixNano": end,
        "name": values.text(), "kind": 3, "attributes": attributes,
        "events": [{"timeUnixNano": start, "name": values.text(), "attributes": values.attributes("event", 2)}],
        "links": [{"traceId": TRACE_ID, "spanId": "02".repeat(8), "attributes": values.attributes("link", 2)}],
        "status": {"code": 2, "message": values.text()},
    });
    let without_ids = json!({"name": format!("password={SECRET}")});
    let scopes = json!([{"scope": values.scope(), "spans": [span, without_ids]}]);
    client.export_traces(&[json!({"resource": values.resource(), "scopeSpans": scopes})]).await?;

    let zipkin = json!([{
        "traceId": TRACE_ID, "id": "03".repeat(8), "timestamp": time_ns / 1000, "duration": 1, "kind": "SERVER",
        "name": values.text(), "localEndpoint": {"serviceName": "shop"},
        "tags": {"error": values.text(), "body": values.json_text(2)},
        "annotations": [{"timestamp": time_ns / 1000, "value": values.text()}],
    }]);
    post(client, "/api/v2/spans", JSON, zipkin.to_string()).await
}

async fn send_exemplars(client: &TestClient, values: &mut ValueGenerator) -> Result<()> {
    client.import(&format!("imported_total 1 # {{url=\"{}\"}} 1\n", values.text())).await?;

    let time_ns = now_ns();
    let exemplar = json!({"asDouble": 1, "filteredAttributes": values.attributes("url", 0)});
    let point = json!({"timeUnixNano": time_ns.to_string(), "asDouble": 1, "exemplars": [exemplar]});
    let metrics = json!([{"name": "exported", "gauge": {"dataPoints": [point]}}]);
    let request = json!({"resourceMetrics": [{"scopeMetrics": [{"metrics": metrics}]}]});
    post(client, "/v1/metrics", JSON, request.to_string()).await?;

    // The second request finds the series in the label cache.
    for age_ms in [2, 1] {
        let timestamp = i64::try_from(time_ns / 1_000_000)? - age_ms;
        let series = TimeSeries {
            labels: vec![Label::new("__name__", "written_total")],
            samples: vec![Sample::new(timestamp, 1.0)],
            exemplars: vec![Exemplar {
                labels: vec![Label::new("url", &values.text())],
                value: 1.0,
                timestamp,
            }],
            histograms: Vec::new(),
        };
        let headers = [("Content-Type", "application/x-protobuf"), ("Content-Encoding", "snappy")];
        let body = write_request_body(vec![series])?;
        client.post("/api/v1/write", &headers, body).await?.success()?;
    }
    Ok(())
}

/// Returns every column of the SQL tables that the requests reach.
async fn read_tables(client: &TestClient) -> Result<String> {
    let mut text = String::new();
    for table in ["logs", "spans", "exemplars", "series", "resources"] {
        let query = format!("SELECT * FROM {table}");
        text += &client.get("/api/v1/sql", &[("query", query.as_str())]).await?.success()?.text();
    }
    Ok(text)
}

/// Searches the response of every GET route that ends. Routes that need other parameters respond with an error.
async fn search_apis(client: &TestClient) -> Result<()> {
    let document = client.get_json("/api/openapi.json", &[]).await?;
    let mut with_data = Vec::new();

    for (route, methods) in document["paths"].as_object().context("no paths")? {
        if methods["get"].is_null() || route.ends_with("/tail") {
            continue;
        }

        let is_for_logs = route.contains("loki") || route.contains("logs");
        let query = if is_for_logs { r#"{service_name=~".+"}"# } else { r#"{__name__=~".+"}"# };
        let parameters = [("query", query), ("match[]", query), ("q", "{}"), ("service", "shop")];
        let path = route.replace("{id}", TRACE_ID).replace("{service}", "shop").replace("{tag}", "name");

        let text = client.get(&path.replace("{name}", "span_name"), &parameters).await?.text();
        ensure!(!text.contains(SECRET), "{route} returns the secret: {text}");
        with_data.extend(text.contains(HARMLESS).then_some(route.as_str()));
    }

    for route in [
        "/loki/api/v1/query_range",
        "/tempo/api/search",
        "/jaeger/api/traces/{id}",
        "/api/v1/query_exemplars",
    ] {
        ensure!(with_data.contains(&route), "{route} returns no data, unlike {with_data:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn masked_secret_is_in_no_response_and_no_file() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let file = dir.path().join("rules.yaml");
    fs::write(&file, RULES)?;
    let [port] = free_ports::<1>()?;
    let syslog = format!("127.0.0.1:{port}");
    let flags = [format!("--log-rules={}", file.display()), format!("--syslog-listen={syslog}")];
    let tricord = SingleProcess::builder(BINARY).flags(flags).flags(["--shards=1"]).start().await?;
    let client = tricord.client();

    let mut values = ValueGenerator { rng: StdRng::seed_from_u64(env_number("MASK_SEED", 1)), words: 0 };
    send_logs(&client, &syslog, &mut values).await?;
    send_spans(&client, &mut values).await?;
    send_exemplars(&client, &mut values).await?;

    let check_tables = || async {
        let text = read_tables(&client).await?;
        ensure!(!text.contains(SECRET), "SQL returns the secret: {text}");
        let lost = (1..=values.words).find(|number| !text.contains(&format!(" {HARMLESS}-{number}-")));
        ensure!(lost.is_none(), "word {lost:?} is lost: {text}");
        anyhow::Ok(())
    };
    let check_files = || {
        let found = markers::search(tricord.dir(), &[SECRET.to_owned(), HARMLESS.to_owned()])?;
        ensure!(!found.contains_key(SECRET) && found.contains_key(HARMLESS), "{found:?}");
        anyhow::Ok(())
    };

    eventually(TIMEOUT, check_tables).await?;
    check_files()?;
    client.flush().await?;
    check_files()?;

    search_apis(&client).await?;
    ensure!(!tricord.log().contains(SECRET), "the server logs the secret");
    Ok(())
}
