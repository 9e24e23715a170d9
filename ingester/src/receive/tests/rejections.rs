//! Tests of how the receivers report and count data that rate limits, label limits or data nodes reject.

use super::*;
use crate::testing::another_ingester;

#[tokio::test]
async fn rate_limit_returns_503_with_retry_after() {
    let mut config = Config::default();
    config.limits.named.rate = 1.0;
    config.limits.named.burst = 1.0;
    let setup = setup(config);
    let headers = [("content-type", "application/json"), ("x-scope-orgid", "shop")];
    assert_eq!(post(&setup, "/v1/metrics", &headers, OTLP_GAUGE).await.status, StatusCode::OK);
    let response = post(&setup, "/v1/metrics", &headers, OTLP_GAUGE).await;
    // The status is 503 because Prometheus drops the data on 429.
    assert_eq!((response.status, response.header("retry-after")), (StatusCode::SERVICE_UNAVAILABLE, "1"));
    assert!(response.text().contains("tricord tenant limits shop --rate"), "{}", response.text());
}

#[tokio::test]
async fn rate_limit_is_shared_by_all_ingesters() {
    let mut config = Config::default();
    config.limits.named.rate = 10.0;
    config.limits.named.burst = 3.0;
    let first = setup(config.clone());
    let second = IngesterFixture { ingester: another_ingester(&first, config), ..setup(Config::default()) };
    let headers = [("content-type", "application/json"), ("x-scope-orgid", "shop")];
    let count_accepted = async |setup: &IngesterFixture| {
        let mut accepted = 0;
        while post(setup, "/v1/metrics", &headers, OTLP_GAUGE).await.status == StatusCode::OK {
            accepted += 1;
        }
        accepted
    };
    assert_eq!([count_accepted(&first).await, count_accepted(&second).await], [3, 0]);
    // If the shared buckets are unavailable, each ingester enforces the limit locally.
    for node in &first.nodes {
        node.fails_rate_calls.store(true, std::sync::atomic::Ordering::Relaxed);
    }
    let polling = async { while count_accepted(&first).await < 3 {} };
    tokio::time::timeout(std::time::Duration::from_secs(20), polling).await.unwrap();
}

/// Clients count data points, not series. The histogram point becomes five series, and `target_info` has no
/// data point.
#[tokio::test]
async fn rejections_are_counted_in_data_points() {
    let point = |seconds: u64| format!(r#""timeUnixNano":"{}""#, seconds * 1_000_000_000);
    let body = format!(
        r#"{{"resourceMetrics":[{{"resource":{{"attributes":[
            {{"key":"service.name","value":{{"stringValue":"shop"}}}},{{"key":"host.name","value":{{"stringValue":"a"}}}}]}},
            "scopeMetrics":[{{"metrics":[
            {{"name":"size","histogram":{{"aggregationTemporality":2,"dataPoints":[
                {{{},"count":"3","sum":4,"explicitBounds":[1,2],"bucketCounts":["1","1","1"]}}]}}}},
            {{"name":"temp","gauge":{{"dataPoints":[{{{},"asInt":"3"}},{{{},"asInt":"4"}}]}}}}]}}]}}]}}"#,
        point(60),
        point(60),
        point(600)
    );
    let rejected = async |config: Config, reject_before_ms: i64| {
        let setup = setup(config);
        for node in &setup.nodes {
            node.inject(InjectedFault::RejectBefore(reject_before_ms));
        }
        let response =
            post(&setup, "/v1/metrics", &[("content-type", "application/json")], body.clone()).await;
        let response: serde_json::Value = serde_json::from_slice(&response.body).unwrap();
        response["partialSuccess"]["rejectedDataPoints"].as_str().map(str::to_owned)
    };
    assert_eq!(rejected(Config::default(), 0).await, None);
    assert_eq!(rejected(Config::default(), 200_000).await.unwrap(), "2");
    // The gauge has two labels and is accepted. The bucket series have three and are rejected.
    let mut config = Config::default();
    config.limits.unnamed.max_labels = 2;
    assert_eq!(rejected(config, 0).await.unwrap(), "1");
}

/// For example, a bot sends a malformed header, which ends up in an attribute of one span among thousands.
#[tokio::test]
async fn invalid_utf8_in_otlp_protobuf_is_replaced() {
    let spans = OTLP_TRACE.replace("\"traceId\":\"\"", "\"traceId\":\"5b8efff798038103d269b633813fc60c\"");
    let requests = [
        (OtlpSignal::Traces, "/v1/traces", spans.replace("\"b\"", "\"b??\"")),
        (OtlpSignal::Metrics, "/v1/metrics", OTLP_GAUGE.replace("temp", "temp\",\"description\":\"b??")),
    ];
    let setup = setup(Config::default());
    for (signal, path, json) in requests {
        let mut bytes = crate::decode::otlp::to_protobuf(signal, json.as_bytes()).unwrap();
        let offset = bytes.windows(3).position(|window| window == b"b??").unwrap();
        bytes[offset + 1..offset + 3].copy_from_slice(b"\xfe\xff");
        let headers = [("content-type", V1), ("content-encoding", "gzip")];
        let response = post(&setup, path, &headers, gzip(&bytes)).await;
        assert!(
            response.status == StatusCode::OK && response.text().contains("U+FFFD"),
            "{}",
            response.text()
        );
    }
    let batch = setup.batch();
    let encoded_span = &batch.spans[1].span;
    assert!(
        batch.spans.len() == 2
            && encoded_span.windows(7).any(|window| window == "b\u{fffd}\u{fffd}".as_bytes())
    );
    assert_eq!((batch.sample_count(), &*batch.metadata[0].1.help), (1, "b\u{fffd}\u{fffd}"));
    assert_eq!(setup.memory.usage(), 0);
}

#[tokio::test]
async fn invalid_text_in_otlp_json_is_replaced() {
    let spans = OTLP_TRACE.replace("\"traceId\":\"\"", "\"traceId\":\"5b8efff798038103d269b633813fc60c\"");
    let logs = r#"{"resourceLogs":[{"scopeLogs":[{"logRecords":[{"timeUnixNano":"5","body":{"stringValue":"b?"}}]}]}]}"#;
    let requests = [
        ("/v1/traces", spans.replace("\"b\"", "\"b?\"")),
        ("/v1/metrics", OTLP_GAUGE.replace("temp", "temp\",\"description\":\"b?")),
        // With a byte order mark.
        ("/v1/logs", format!("\u{feff}{logs}")),
    ];
    for invalid in [br"\ud83d".as_slice(), br"\ude00".as_slice(), b"\xff".as_slice()] {
        let setup = setup(Config::default());
        for (path, json) in &requests {
            let (before, after) = json.split_once('?').unwrap();
            let body = [before.as_bytes(), invalid, after.as_bytes()].concat();
            let response = post(&setup, path, &[("content-type", "application/json")], body).await;
            assert!(
                response.status == StatusCode::OK && response.text().contains("U+FFFD"),
                "{}",
                response.text()
            );
        }
        let batch = setup.batch();
        assert_eq!(
            (batch.spans.len(), batch.sample_count(), &*batch.metadata[0].1.help),
            (2, 1, "b\u{fffd}")
        );
        assert_eq!(setup.records()[0].line, "b\u{fffd}");
        assert_eq!(setup.memory.usage(), 0);
    }
}

#[tokio::test]
async fn errors_name_the_missing_header() {
    let setup = setup(Config::default());
    let (push, json, form) = ("/loki/api/v1/push", "application/json", "application/x-www-form-urlencoded");
    let (plain, gzipped) = (OTLP_GAUGE.as_bytes().to_vec(), gzip(OTLP_GAUGE.as_bytes()));
    for (path, content_type, encoding, body, expected) in [
        (push, form, "", &plain, "Content-Type: application/json"),
        (push, form, "gzip", &gzipped, "Content-Type: application/json"),
        (push, json, "", &gzipped, "Content-Encoding: gzip"),
        ("/v1/metrics", V1, "", &plain, "Content-Type: application/json"),
        ("/v1/metrics", json, "", &gzipped, "Content-Encoding: gzip"),
        ("/api/v1/write", form, "", &plain, "/api/v1/import/prometheus"),
    ] {
        let headers = [("content-type", content_type), ("content-encoding", encoding)];
        let response = post(&setup, path, &headers, body.clone()).await;
        assert!(
            response.status.is_client_error() && response.text().contains(expected),
            "{path}: {}",
            response.text()
        );
    }
}

#[tokio::test]
async fn a_lone_surrogate_does_not_reject_a_zipkin_span() {
    let setup = setup(Config::default());
    let body = r#"[{"traceId":"5b8efff798038103d269b633813fc60c","id":"eee19b7ec3c1b174","name":"chat",
        "timestamp":60000000,"duration":5,"tags":{"prompt":"hello \ud83d"}}]"#;
    let response = post(&setup, "/api/v2/spans", &[("content-type", "application/json")], body).await;
    assert_eq!((response.status, response.text()), (StatusCode::ACCEPTED, String::new()));
    assert!(String::from_utf8_lossy(&setup.batch().spans[0].span).contains("hello \u{fffd}"));
}
