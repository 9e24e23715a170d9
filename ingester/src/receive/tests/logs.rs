//! Tests of the log receivers. Some compare against responses recorded from a reference server, if those are
//! stored next to the checkout.

use std::collections::BTreeMap;

use tricord_model::Labels;

use super::*;
use crate::testing::ReceivedRecord;

const JSON: (&str, &str) = ("content-type", "application/json");
const PUSH: &str = "/loki/api/v1/push";
const TWO_LINES: &str =
    r#"{"streams":[{"stream":{"app":"shop"},"values":[["1","an error"],["2","fine",{"id":"7"}]]}]}"#;

fn lines(setup: &IngesterFixture) -> Vec<String> {
    setup.records().into_iter().map(|record| record.line).collect()
}

#[tokio::test]
async fn push_accepts_every_content_encoding() {
    let setup = setup(Config::default());
    for (encoding, body) in [
        ("", TWO_LINES.as_bytes().to_vec()),
        ("gzip", gzip(TWO_LINES.as_bytes())),
        ("deflate", deflate(TWO_LINES.as_bytes())),
    ] {
        let response = post(&setup, PUSH, &[JSON, ("content-encoding", encoding)], body).await;
        assert_eq!((response.status, response.text()), (StatusCode::NO_CONTENT, String::new()), "{encoding}");
    }
    assert_eq!(lines(&setup), ["an error", "an error", "an error", "fine", "fine", "fine"]);
    let record = &setup.records()[0];
    assert_eq!(record.stream, Labels::from_pairs([("app", "shop"), ("service_name", "shop")]));
    assert_eq!(record.level(), "error");
    for headers in [&[][..], &[("content-type", V1), ("content-encoding", "snappy")]] {
        assert_eq!(
            post(&setup, PUSH, headers, snappy(&push_protobuf())).await.status,
            StatusCode::NO_CONTENT
        );
    }
    assert_eq!((setup.records().len(), setup.memory.usage()), (12, 0));
    let metrics = setup.metrics.encode();
    assert!(metrics.contains("tricord_ingester_log_records_total{protocol=\"loki\"} 12"), "{metrics}");
}

#[tokio::test]
async fn push_reports_permanent_failures() {
    let setup = setup(Config { max_body_bytes: ByteSize::kib(64), ..Config::default() });
    let body = TWO_LINES.replace("\"1\"", "\"one\"");
    let response = post(&setup, PUSH, &[JSON], body).await;
    assert_eq!(response.status, StatusCode::BAD_REQUEST);
    assert!(response.text().starts_with("1 log records were written, 1 rejected: "), "{}", response.text());
    assert_eq!(lines(&setup), ["fine"]);
    // The status is 400 because some shippers retry 413 and 415 indefinitely.
    let long = format!(r#"{{"streams":[{{"stream":{{}},"values":[["1","{}"]]}}]}}"#, "x".repeat(70_000));
    let bad_request = StatusCode::BAD_REQUEST;
    assert_eq!(post(&setup, PUSH, &[JSON], long).await.status, bad_request);
    assert_eq!(post(&setup, PUSH, &[JSON, ("content-encoding", "br")], "{}").await.status, bad_request);
    assert_eq!(post(&setup, PUSH, &[JSON, ("x-scope-orgid", "a/b")], TWO_LINES).await.status, bad_request);
    assert_eq!(post(&setup, PUSH, &[], "not snappy").await.status, bad_request);
    assert_eq!(post(&setup, PUSH, &[JSON], "{}").await.status, StatusCode::UNPROCESSABLE_ENTITY);
    for node in &setup.nodes {
        node.inject(InjectedFault::RejectLogs(1));
    }
    let response = post(&setup, PUSH, &[JSON], TWO_LINES).await;
    assert!(
        response.status == bad_request && response.text().starts_with("1 log records were written, 1"),
        "{}",
        response.text()
    );
    assert_eq!(setup.memory.usage(), 0);
}

#[tokio::test]
async fn push_returns_503_for_transient_failures() {
    let mut config = Config { request_timeout: HumanDuration::from_millis(100), ..Config::default() };
    (config.limits.named.rate, config.limits.named.burst) = (1.0, 2.0);
    let setup = setup(config);
    let shop = ("x-scope-orgid", "shop");
    assert_eq!(post(&setup, PUSH, &[JSON, shop], TWO_LINES).await.status, StatusCode::NO_CONTENT);
    let response = post(&setup, PUSH, &[JSON, shop], TWO_LINES).await;
    assert_eq!(response.status, StatusCode::SERVICE_UNAVAILABLE);
    assert!(response.header("retry-after").parse::<u32>().unwrap() > 0);
    for node in &setup.nodes {
        (0..100).for_each(|_| {
            node.inject(InjectedFault::Fail(tricord_wire::Error::new(
                tricord_wire::ErrorKind::Unavailable,
                "away",
            )))
        });
    }
    let response = post(&setup, PUSH, &[JSON], TWO_LINES).await;
    assert_eq!((response.status, response.header("retry-after")), (StatusCode::SERVICE_UNAVAILABLE, "1"));
}

#[tokio::test]
async fn chunk_that_a_data_node_rejects_is_retryable() {
    let setup = setup(Config::default());
    let unreadable = "cannot read a batch: unknown item in a batch";
    for node in &setup.nodes {
        node.inject(InjectedFault::Fail(tricord_wire::Error::new(
            tricord_wire::ErrorKind::Invalid,
            unreadable,
        )));
    }
    let response = post(&setup, PUSH, &[JSON], TWO_LINES).await;
    assert_eq!(response.status, StatusCode::SERVICE_UNAVAILABLE, "{}", response.text());
    assert!(response.text().contains(unreadable), "{}", response.text());
}

#[tokio::test]
async fn push_during_tenant_deletion_is_rejected() {
    let setup = setup(Config::default());
    let error =
        tricord_wire::Error::new(tricord_wire::ErrorKind::TenantDeleted, "tenant default was deleted");
    for node in &setup.nodes {
        node.inject(InjectedFault::Fail(error.clone()));
    }

    let response = post(&setup, PUSH, &[JSON], TWO_LINES).await;
    let text = response.text();
    assert_eq!(response.status, StatusCode::BAD_REQUEST, "{text}");
    assert!(text.contains("was deleted"), "{text}");
}

const OTLP: &str = r#"{"resourceLogs":[{"resource":{"attributes":[{"key":"service.name","value":{"stringValue":"shop"}}]},
    "scopeLogs":[{"logRecords":[{"timeUnixNano":"5","severityNumber":"SEVERITY_NUMBER_ERROR","body":{"stringValue":"sold out"}},
    {"timeUnixNano":"18446744073709551615","body":{"stringValue":"never"}}]}]}]}"#;

#[tokio::test]
async fn otlp_reports_rejected_record_count() {
    let setup = setup(Config::default());
    for path in ["/v1/logs", "/otlp/v1/logs", "/api/v1/otlp/v1/logs"] {
        let response = post(&setup, path, &[JSON], OTLP).await;
        assert_eq!(response.status, StatusCode::OK, "{}", response.text());
        let response: serde_json::Value = serde_json::from_slice(&response.body).unwrap();
        assert_eq!(response["partialSuccess"]["rejectedLogRecords"], "1");
    }
    assert_eq!(lines(&setup), ["sold out"; 3]);
    assert_eq!(setup.records()[0].level(), "error");
    let bytes = crate::decode::otlp::to_protobuf(OtlpSignal::Logs, OTLP.as_bytes()).unwrap();
    let response =
        post(&setup, "/v1/logs", &[("content-type", V1), ("content-encoding", "gzip")], gzip(&bytes)).await;
    type ExportResponse = opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceResponse;
    assert_eq!(
        ExportResponse::decode(response.body).unwrap().partial_success.unwrap().rejected_log_records,
        1
    );
}

async fn elasticsearch(
    setup: &IngesterFixture,
    method: &str,
    path: &str,
    agent: &str,
) -> (u16, serde_json::Value) {
    let request =
        Request::builder().method(method).uri(format!("/elasticsearch{path}")).header("user-agent", agent);
    let request = request.body(Body::empty()).unwrap();
    let response =
        HttpResponse::from_response(router(Arc::clone(&setup.ingester)).oneshot(request).await.unwrap())
            .await;
    assert_eq!(response.header("x-elastic-product"), "Elasticsearch");
    (response.status.as_u16(), serde_json::from_slice(&response.body).unwrap_or_default())
}

#[tokio::test]
async fn push_and_query_routes_share_the_loki_prefix() {
    let setup = setup(Config::default());
    let not_found = || async { StatusCode::NOT_FOUND };
    let queries = axum::Router::new()
        .route("/api/v1/query", axum::routing::get(not_found))
        .route("/{*rest}", axum::routing::any(not_found));
    let routes = axum::Router::new().nest("/loki", queries).merge(router(Arc::clone(&setup.ingester)));
    let status = async |request: http::request::Builder| {
        routes.clone().oneshot(request.body(Body::from(TWO_LINES)).unwrap()).await.unwrap().status()
    };
    assert_eq!(status(Request::post(PUSH).header(JSON.0, JSON.1)).await, StatusCode::NO_CONTENT);
    assert_eq!(status(Request::post("/loki/api/v1/other")).await, StatusCode::NOT_FOUND);
    assert_eq!(status(Request::get("/ready")).await, StatusCode::OK);
}

#[tokio::test]
async fn elasticsearch_startup_checks_succeed() {
    let setup = setup(Config::default());
    let send = async |method, path| elasticsearch(&setup, method, path, "x").await;
    let version = async |agent| elasticsearch(&setup, "GET", "", agent).await.1["version"]["number"].clone();
    assert_eq!(version("Elastic-filebeat/8.19.2 (linux; amd64; abc)").await, "8.19.2");
    assert_eq!(version("Vector/0.40.1").await, "8.17.0");
    assert_eq!(version("filebeat/8.\"x").await, "8.17.0");
    assert_eq!(send("GET", "/").await.1["tagline"], "You Know, for Search");
    assert_eq!(send("HEAD", "/").await.0, 200);
    assert_eq!(send("GET", "/_license").await.1["license"]["status"], "active");
    assert_eq!(send("GET", "/_cluster/health").await.0, 200);
    assert_eq!(send("GET", "/_nodes/http").await.0, 200);
    assert_eq!(send("HEAD", "/_index_template/logs").await.0, 200);
    assert_eq!(send("GET", "/_ilm/policy/filebeat").await, (200, serde_json::json!({})));
    assert_eq!(send("PUT", "/_data_stream/logs").await.1["acknowledged"], true);
    assert_eq!(send("POST", "/logs/_search").await.0, 404);
}

#[tokio::test]
async fn logstash_can_set_up_templates_and_ilm() {
    let setup = setup(Config::default());
    for (method, path, expected) in [
        ("HEAD", "/", 200),
        ("GET", "/", 200),
        ("GET", "/_license", 200),
        ("HEAD", "/_index_template/ecs-logstash", 200),
        ("PUT", "/_template/logstash", 200),
        ("HEAD", "/logstash", 200),
        ("PUT", "/%3Clogstash-%7Bnow%2Fd%7D-000001%3E", 200),
        ("GET", "/_ilm/policy/logstash-policy", 200),
        // These requests store nothing, so they must not be acknowledged.
        ("PUT", "/logstash/_doc/1", 400),
        ("POST", "/logstash", 404),
    ] {
        assert_eq!(
            elasticsearch(&setup, method, path, "Logstash/8.17.0").await.0,
            expected,
            "{method} {path}"
        );
    }
}

#[tokio::test]
async fn bulk_request_reports_status_per_item() {
    let setup = setup(Config::default());
    let body =
        "{\"create\":{}}\n{\"@timestamp\":1,\"text\":\"an error\",\"host\":\"h\"}\n{\"index\":{}}\n[]\n";
    let path = "/elasticsearch/logs-x/_bulk?_msg_field=text&filter_path=errors";
    let response = post(&setup, path, &[("content-encoding", "gzip")], gzip(body.as_bytes())).await;
    assert_eq!(response.status, StatusCode::OK);
    let expected_prefix =
        "{\"took\":1,\"errors\":true,\"items\":[{\"create\":{\"status\":201}},{\"index\":{\"status\":400,";
    assert!(response.text().starts_with(expected_prefix), "{}", response.text());
    assert_eq!(
        (lines(&setup), setup.records()[0].stream.get("host")),
        (vec!["an error".to_owned()], Some("h"))
    );
    // Documents that exceed a limit are also reported as errors.
    let labels: String = (0..300).map(|index| format!("l{index},")).collect();
    let fields: Vec<String> = (0..300).map(|index| format!("\"l{index}\":1")).collect();
    let body = format!("{{\"create\":{{}}}}\n{{{}}}\n", fields.join(","));
    let response = post(&setup, "/elasticsearch/_bulk", &[("vl-stream-fields", &labels)], body).await;
    assert!(response.text().contains("\"errors\":true"), "{}", response.text());
    let response = post(&setup, "/elasticsearch/_bulk", &[], "{\"find\":{}}\n{}\n").await;
    assert_eq!(
        (response.status, response.header("x-elastic-product")),
        (StatusCode::BAD_REQUEST, "Elasticsearch")
    );
}

#[tokio::test]
async fn streams_journal_larger_than_body_limit() {
    // Every batch is larger than `max_body_bytes`.
    let setup = setup(Config { max_body_bytes: ByteSize::kib(1), ..Config::default() });
    let entry =
        |index: usize| format!("__REALTIME_TIMESTAMP={index}\n_HOSTNAME=h\nMESSAGE={}\n\n", "x".repeat(1000));
    let chunks = (0..12_000).map(move |index| Ok::<_, std::convert::Infallible>(entry(index)));
    let headers = [("content-type", "application/vnd.fdo.journal")];
    let body = Body::from_stream(futures::stream::iter(chunks));
    let response = post(&setup, "/journald/upload", &headers, body).await;
    assert_eq!((response.status, &*response.text()), (StatusCode::OK, "OK\n"));
    assert_eq!((setup.records().len(), setup.memory.usage()), (12_000, 0));
    assert!(setup.nodes.iter().map(|node| *node.calls.lock()).sum::<usize>() > 2);
    let truncated = post(&setup, "/journald/upload", &headers, "MESSAGE=half").await;
    assert_eq!(truncated.status, StatusCode::BAD_REQUEST);
}

#[tokio::test]
async fn accepts_journal_with_multiple_zstd_frames() {
    let setup = setup(Config::default());
    let journal: String =
        (0..5000).map(|index| format!("__REALTIME_TIMESTAMP={index}\nMESSAGE=number {index}\n\n")).collect();
    let compress = |part: &[u8]| zstd::encode_all(part, 3).unwrap();
    let compressed: Vec<u8> = journal.as_bytes().chunks(16_384).flat_map(compress).collect();
    let headers = [("content-encoding", "zstd")];
    let response = post(&setup, "/journald/upload", &headers, compressed).await;
    assert_eq!(
        (response.status, response.header("accept-encoding")),
        (StatusCode::OK, "zstd"),
        "{}",
        response.text()
    );
    let lines = lines(&setup);
    assert!(
        lines.iter().enumerate().all(|(index, line)| *line == format!("number {index}"))
            && lines.len() == 5000
    );
    let bomb = compress(&vec![b'\n'; 64 << 20]);
    let response = post(&setup, "/journald/upload", &headers, bomb).await;
    assert!(
        response.status == StatusCode::BAD_REQUEST
            && response.text().contains("compression ratio is too high"),
        "{}",
        response.text()
    );
}

/// Loads a JSON or JSON Lines file from the directory of recorded responses.
fn load_fixture(name: &str) -> Vec<serde_json::Value> {
    let directory = std::env::var("CARGO_MANIFEST_DIR").unwrap() + "/../../shared/logql";
    let text = std::fs::read_to_string(format!("{directory}/{name}")).unwrap();
    if name.ends_with(".jsonl") {
        text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    } else {
        vec![serde_json::from_str(&text).unwrap()]
    }
}

/// Builds a push body from streams, converting their timestamps to strings.
fn push_body(streams: &[serde_json::Value]) -> String {
    let mut streams = streams.to_vec();
    for value in streams.iter_mut().flat_map(|stream| stream["values"].as_array_mut().unwrap()) {
        value[0] = value[0].to_string().into();
    }
    serde_json::json!({ "streams": streams }).to_string()
}

#[tokio::test]
#[ignore = "needs ../shared/logql"]
async fn push_statuses_match_recorded_responses() {
    let cases = load_fixture("cases.jsonl");
    // Tricord's limits are higher, and the ingester does not check the age of records.
    let accepted_only_by_tricord = ["a-push-011", "a-push-013", "a-push-029"];
    let mut checked = 0;
    for case in cases.iter().filter(|case| case["kind"] == "push") {
        let setup = setup(Config::default());
        let body = match case["body"].as_str() {
            Some(body) => body.to_owned(),
            None => push_body(case["body"].as_array().unwrap()),
        };
        let status = post(&setup, PUSH, &[JSON], body).await.status.as_u16();
        let id = case["id"].as_str().unwrap();
        let expected = if accepted_only_by_tricord.contains(&id) {
            204
        } else {
            case["answer"]["status"].as_u64().unwrap()
        };
        assert_eq!(u64::from(status), expected, "{case}");
        checked += 1;
    }
    assert!(checked > 15);
}

/// Returns the structured metadata of a recorded entry, without the `_extracted` suffix that queries add.
fn metadata(value: &serde_json::Value) -> Option<BTreeMap<String, String>> {
    let pairs = value.get(2)?.get("structuredMetadata")?.as_object()?;
    let name = |name: &str| name.strip_suffix("_extracted").unwrap_or(name).to_owned();
    Some(pairs.iter().map(|(key, value)| (name(key), value.as_str().unwrap().to_owned())).collect())
}

/// Compares `records` with the recorded results of queries that are plain stream selectors. Returns the
/// number of entries compared.
fn compare_with_recorded(
    cases: &[serde_json::Value],
    records: &[ReceivedRecord],
    is_wanted: impl Fn(&str) -> bool,
) -> usize {
    let mut compared = 0;
    for case in
        cases.iter().filter(|case| case["kind"] == "range" && is_wanted(case["area"].as_str().unwrap()))
    {
        let query = case["params"]["query"].as_str().unwrap();
        let is_plain_selector = query.starts_with('{') && query.ends_with('}') && !query.contains('|');
        for stream in case["answer"]["result"].as_array().into_iter().flatten().filter(|_| is_plain_selector)
        {
            let labels = stream["stream"].as_object().into_iter().flatten();
            let labels: Vec<(&str, &str)> =
                labels.map(|(name, value)| (&**name, value.as_str().unwrap())).collect();
            for value in stream["values"].as_array().into_iter().flatten() {
                let (time, line) = (value[0].as_i64().unwrap(), value[1].as_str().unwrap());
                let mut labels = labels.clone();
                // The reference server does not recognize this syslog severity in a line.
                for label in labels.iter_mut().filter(|_| line == "level=notice") {
                    if *label == ("detected_level", "unknown") {
                        label.1 = "info";
                    }
                }
                let is_match = |record: &&ReceivedRecord| {
                    // Unless labels are categorized, responses include metadata in the stream labels.
                    let field_value = |name: &str| {
                        record
                            .stream
                            .get(name)
                            .or_else(|| record.metadata.get(name.trim_end_matches("_extracted")))
                    };
                    record.time_ns == time
                        && record.line == line
                        && labels.iter().all(|(name, value)| field_value(name) == Some(value))
                };
                let found = records.iter().find(is_match);
                assert!(
                    found.is_some(),
                    "missing record {line:?} at {time} in {labels:?} for {query}; records at that time: {:?}",
                    records.iter().filter(|record| record.time_ns == time).collect::<Vec<_>>()
                );
                if let (Some(record), Some(expected)) = (found, metadata(value)) {
                    let mut actual: BTreeMap<String, String> = record
                        .metadata
                        .iter()
                        .map(|(name, value)| (name.to_owned(), value.to_owned()))
                        .collect();
                    // The reference server does not store this field.
                    actual.remove("event_name");
                    // It also does not recognize OpenTelemetry's numbered levels.
                    if actual.get("severity_text").is_some_and(|text| text == "ERROR2") {
                        let level = actual.insert("detected_level".to_owned(), "ERROR2".to_owned());
                        assert_eq!(level.as_deref(), Some("error"));
                    }
                    assert_eq!(actual, expected, "{line}");
                }
                compared += 1;
            }
        }
    }
    compared
}

#[tokio::test]
#[ignore = "needs ../shared/logql"]
async fn labels_and_levels_match_recorded_responses() {
    let (cases, data, otlp) =
        (load_fixture("cases.jsonl"), load_fixture("data.jsonl"), load_fixture("otlp_logs.json"));
    let pushes = setup(Config::default());
    for stream in &data {
        let response = post(&pushes, PUSH, &[JSON], push_body(std::slice::from_ref(stream))).await;
        assert_eq!(response.status, StatusCode::NO_CONTENT, "{}", response.text());
    }
    assert!(compare_with_recorded(&cases, &pushes.records(), |area| !matches!(area, "otlp" | "push")) > 100);
    let exports = setup(Config::default());
    let response = post(&exports, "/otlp/v1/logs", &[JSON], otlp[0].to_string()).await;
    assert_eq!((response.status, &*response.text()), (StatusCode::OK, "{}"));
    assert!(compare_with_recorded(&cases, &exports.records(), |area| area == "otlp") > 20);
}
