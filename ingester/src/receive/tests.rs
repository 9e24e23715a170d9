//! Tests of the receivers through the HTTP router, checking both the responses and the data that reaches the
//! data nodes.

use std::io::Write;

use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::response::Response;
use bytes::Bytes;
use http::StatusCode;
use prost::Message;
use tower::ServiceExt;
use tricord_model::protobuf::put;
use tricord_model::{ByteSize, HumanDuration, SampleValue};
use tricord_runtime::now_ms;
use tricord_testkit::decoder_fixtures::loki::push_protobuf;
use tricord_testkit::decoder_fixtures::remote_write::{
    self as pb, float_sample, integer_histogram, labels, symbols,
};

use super::*;
use crate::Config;
use crate::testing::{IngesterFixture, InjectedFault, setup};

mod json_lines;
mod json_logs;
mod logs;
mod pyroscope;
mod rejections;
mod sockets;
mod zipkin;

const V1: &str = "application/x-protobuf";
const V2: &str = "application/x-protobuf;proto=io.prometheus.write.v2.Request";
const OTLP_TRACE: &str = r#"{"resourceSpans":[{"scopeSpans":[{"spans":[
    {"traceId":"5b8efff798038103d269b633813fc60c","spanId":"eee19b7ec3c1b174","name":"a"},
    {"traceId":"","spanId":"eee19b7ec3c1b174","name":"b"}]}]}]}"#;
const OTLP_GAUGE: &str = r#"{"resourceMetrics":[{"scopeMetrics":[{"metrics":[
    {"name":"temp","gauge":{"dataPoints":[{"timeUnixNano":"60000000000","asInt":"3"}]}}]}]}]}"#;

struct HttpResponse {
    status: StatusCode,
    headers: HeaderMap,
    body: Bytes,
}

impl HttpResponse {
    fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().unwrap())
    }

    async fn from_response(response: Response) -> Self {
        let (parts, body) = response.into_parts();
        Self { status: parts.status, headers: parts.headers, body: to_bytes(body, 1 << 20).await.unwrap() }
    }
}

async fn post(
    setup: &IngesterFixture,
    path: &str,
    headers: &[(&str, &str)],
    body: impl Into<Body>,
) -> HttpResponse {
    let mut request = Request::post(path);
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let request = request.body(body.into()).unwrap();
    HttpResponse::from_response(router(Arc::clone(&setup.ingester)).oneshot(request).await.unwrap()).await
}

fn snappy(bytes: &[u8]) -> Vec<u8> {
    snap::raw::Encoder::new().compress_vec(bytes).unwrap()
}

fn snappy_framed(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = snap::write::FrameEncoder::new(Vec::new());
    encoder.write_all(bytes).unwrap();
    encoder.into_inner().unwrap()
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::best());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

fn deflate(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::ZlibEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

fn v1_request() -> pb::WriteRequest {
    let series = |name: &str| pb::TimeSeries {
        labels: labels(&[("job", "j"), ("__name__", name)]),
        samples: vec![float_sample(1000, 1.0)],
        ..pb::TimeSeries::default()
    };
    pb::WriteRequest { timeseries: vec![series("a"), series("b")], metadata: vec![] }
}

async fn remote_write(setup: &IngesterFixture, content_type: &str, bytes: &[u8]) -> HttpResponse {
    let headers = [("content-type", content_type), ("content-encoding", "snappy")];
    post(setup, "/api/v1/write", &headers, snappy(bytes)).await
}

#[tokio::test]
async fn mimir_path_accepts_remote_write_but_not_loki_push() {
    let setup = setup(Config::default());
    let loki_push = push_protobuf();
    for (body, status) in [(v1_request().encode_to_vec(), 204), (loki_push, 400)] {
        let response = post(&setup, "/api/v1/push", &[("content-type", V1)], snappy(&body)).await;
        assert_eq!(response.status.as_u16(), status, "{}", response.text());
    }
    assert_eq!(setup.batch().series.len(), 2);
}

#[tokio::test]
async fn remote_write_v1_stores_valid_series() {
    let setup = setup(Config::default());
    let response = remote_write(&setup, V1, &v1_request().encode_to_vec()).await;
    assert_eq!((response.status, response.text()), (StatusCode::NO_CONTENT, String::new()));
    assert!(response.headers.get("x-prometheus-remote-write-samples-written").is_none());
    assert_eq!(setup.batch().series.len(), 2);
    let mut mixed = v1_request();
    mixed.timeseries[0].labels = labels(&[("job", "j")]);
    let response = remote_write(&setup, V1, &mixed.encode_to_vec()).await;
    assert_eq!(response.status, StatusCode::BAD_REQUEST);
    assert!(response.text().contains("no metric name"), "{}", response.text());
    assert_eq!(setup.batch().series.len(), 3);
    let mut broken = v1_request();
    let duplicate_labels = labels(&[("a", "1"), ("a", "2")]);
    broken.timeseries[0].exemplars =
        vec![pb::Exemplar { labels: duplicate_labels, value: 1.0, timestamp: 1000 }];
    let response = remote_write(&setup, V1, &broken.encode_to_vec()).await;
    assert_eq!(response.status, StatusCode::NO_CONTENT, "an invalid exemplar must not fail the write");
    assert_eq!(setup.memory.usage(), 0);
    let metrics = setup.metrics.encode();
    assert!(metrics.contains("tricord_ingester_samples_total{protocol=\"remote_write\"} 5"), "{metrics}");
    assert!(
        metrics.contains("tricord_ingester_rejected_total{signal=\"samples\",reason=\"invalid\"} 1"),
        "{metrics}"
    );
}

#[tokio::test]
async fn omits_labels_until_data_node_reports_unknown_series() {
    let setup = setup(Config::default());
    let bytes = v1_request().encode_to_vec();
    let calls = || setup.nodes.each_ref().map(|node| *node.calls.lock());
    let sizes =
        || -> Vec<usize> { setup.nodes.iter().flat_map(|node| node.batch_sizes.lock().clone()).collect() };
    let send = async || assert_eq!(remote_write(&setup, V1, &bytes).await.status, StatusCode::NO_CONTENT);
    send().await;
    let bytes_with_labels: usize = sizes().iter().sum();
    send().await;
    let bytes_without_labels: usize = sizes().iter().sum::<usize>() - bytes_with_labels;
    assert!(
        bytes_without_labels < bytes_with_labels,
        "{bytes_without_labels} bytes without labels, {bytes_with_labels} with labels"
    );
    let calls_before = calls();
    setup.nodes.iter().for_each(|node| node.known_labels.lock().clear());
    send().await;
    // Both series are on one shard, which was called twice.
    let new_calls: usize = calls().iter().sum::<usize>() - calls_before.iter().sum::<usize>();
    assert_eq!(new_calls, 2);
    let received = setup.batch().series;
    assert_eq!(received.len(), 6);
    for (index, series) in received.iter().enumerate() {
        assert_eq!(series.labels.get("__name__"), Some(["a", "b"][index % 2]));
    }
    let metrics = setup.metrics.encode();
    assert!(metrics.contains("tricord_ingester_retries_total{kind=\"unknown_series\"} 1"), "{metrics}");
    assert!(metrics.contains("tricord_ingester_samples_total{protocol=\"remote_write\"} 6"), "{metrics}");
    assert_eq!(setup.memory.usage(), 0);
}

fn v2_request() -> pb::WriteRequestV2 {
    let exemplar = pb::ExemplarV2 { labels_refs: vec![3, 4], value: 0.5, timestamp: 6 };
    let floats = pb::TimeSeriesV2 {
        labels_refs: vec![1, 2],
        samples: vec![float_sample(1, 1.0), float_sample(2, 2.0)],
        exemplars: vec![exemplar],
        ..pb::TimeSeriesV2::default()
    };
    let native = pb::TimeSeriesV2 {
        labels_refs: vec![1, 5],
        histograms: vec![integer_histogram()],
        ..pb::TimeSeriesV2::default()
    };
    let symbols = symbols(&["", "__name__", "a", "trace_id", "cd", "b"]);
    pb::WriteRequestV2 { symbols, timeseries: vec![floats, native] }
}

fn written_headers(response: &HttpResponse) -> [&str; 3] {
    ["samples", "histograms", "exemplars"]
        .map(|kind| response.header(&format!("x-prometheus-remote-write-{kind}-written")))
}

#[tokio::test]
async fn remote_write_v2_reports_written_counts() {
    let setup = setup(Config { request_timeout: HumanDuration::from_millis(100), ..Config::default() });
    let response = remote_write(&setup, V2, &v2_request().encode_to_vec()).await;
    assert_eq!((response.status, written_headers(&response)), (StatusCode::NO_CONTENT, ["2", "1", "1"]));
    let mut mixed = v2_request();
    mixed.timeseries[0].labels_refs = vec![1, 2, 1];
    let response = remote_write(&setup, V2, &mixed.encode_to_vec()).await;
    assert_eq!((response.status, written_headers(&response)), (StatusCode::BAD_REQUEST, ["0", "1", "0"]));
    assert!(response.text().contains("2 samples and 1 exemplars were rejected"), "{}", response.text());
    let response = remote_write(&setup, V2, b"\xff\xff").await;
    assert_eq!((response.status, written_headers(&response)), (StatusCode::BAD_REQUEST, ["0", "0", "0"]));
    for node in &setup.nodes {
        (0..100).for_each(|_| {
            let unavailable = tricord_wire::Error::new(tricord_wire::ErrorKind::Unavailable, "away");
            node.inject(InjectedFault::Fail(unavailable));
        });
    }
    let response = remote_write(&setup, V2, &v2_request().encode_to_vec()).await;
    assert_eq!(
        (response.status, written_headers(&response)),
        (StatusCode::SERVICE_UNAVAILABLE, ["0", "0", "0"])
    );
    assert_eq!(response.header("retry-after"), "1");
}

#[tokio::test]
async fn remote_write_rejects_unsupported_formats() {
    let setup = setup(Config::default());
    let body = snappy(&v1_request().encode_to_vec());
    let status = async |content_type: &str, encoding: &str| {
        let headers = [("content-type", content_type), ("content-encoding", encoding)];
        post(&setup, "/api/v1/write", &headers, body.clone()).await.status
    };
    let unsupported = StatusCode::UNSUPPORTED_MEDIA_TYPE;
    assert_eq!(status("application/json", "snappy").await, unsupported);
    assert_eq!(status("application/x-protobuf;proto=other.Request", "snappy").await, unsupported);
    assert_eq!(status(V1, "gzip").await, unsupported);
    assert_eq!(
        status("application/x-protobuf; proto=prometheus.WriteRequest", "snappy").await,
        StatusCode::NO_CONTENT
    );
    assert_eq!(post(&setup, "/api/v1/write", &[], body.clone()).await.status, StatusCode::NO_CONTENT);
    assert_eq!(post(&setup, "/api/v1/write", &[], "not snappy").await.status, StatusCode::BAD_REQUEST);
    assert_eq!(remote_write(&setup, V1, b"garbage").await.status, StatusCode::BAD_REQUEST);
}

#[tokio::test]
async fn rejects_decompression_bombs() {
    let config = Config {
        max_body_bytes: ByteSize::mib(1),
        max_remote_write_bytes: ByteSize::mib(1),
        ..Config::default()
    };
    let setup = setup(config);
    let zeros = vec![0u8; 64 << 20];
    let response = remote_write(&setup, V1, &zeros).await;
    assert_eq!(response.status, StatusCode::PAYLOAD_TOO_LARGE);
    // Tiny Snappy blocks that declare 1 MiB and 4 GiB.
    for declared in [1u64 << 20, u64::from(u32::MAX)] {
        let mut block = Vec::new();
        put::raw_varint(declared, &mut block);
        block.extend([0xfe, 0x01, 0x00]);
        let response = post(&setup, "/api/v1/write", &[], block).await;
        assert!(response.status.is_client_error(), "{declared}: {}", response.status);
    }
    let compressed = [("gzip", gzip(&zeros)), ("zstd", zstd::encode_all(&*zeros, 19).unwrap())];
    for (encoding, body) in compressed {
        for path in ["/v1/traces", "/v1/metrics", "/api/v1/import/prometheus"] {
            let headers = [("content-type", V1), ("content-encoding", encoding)];
            let response = post(&setup, path, &headers, body.clone()).await;
            assert_eq!(response.status, StatusCode::PAYLOAD_TOO_LARGE, "{encoding} {path}");
        }
    }
    for body in [snappy(&zeros[..2 << 20]), snappy_framed(&zeros[..2 << 20])] {
        let headers = [("content-type", V1), ("content-encoding", "snappy")];
        assert_eq!(post(&setup, "/v1/traces", &headers, body).await.status, StatusCode::PAYLOAD_TOO_LARGE);
    }
    let response = post(&setup, "/v1/traces", &[("content-type", V1)], vec![0u8; (1 << 20) + 1]).await;
    assert_eq!(response.status, StatusCode::PAYLOAD_TOO_LARGE);
    for encoding in ["gzip", "deflate", "zstd", "snappy"] {
        let headers = [("content-type", V1), ("content-encoding", encoding)];
        assert_eq!(post(&setup, "/v1/traces", &headers, "garbage").await.status, StatusCode::BAD_REQUEST);
    }
    assert_eq!(setup.memory.usage(), 0);
}

#[tokio::test]
async fn incomplete_body_fails_the_request() {
    let setup = setup(Config { body_timeout: HumanDuration::from_millis(20), ..Config::default() });
    let stalled_body = || {
        let first_chunk =
            futures::stream::once(async { Ok::<_, std::io::Error>(Bytes::from_static(b"\x0a")) });
        Body::from_stream(futures::StreamExt::chain(first_chunk, futures::stream::pending()))
    };
    let response = post(&setup, "/v1/traces", &[("content-type", "application/json")], stalled_body()).await;
    assert!(response.text().contains("did not arrive within"), "{}", response.text());
    // The status is 503 because Prometheus and the Collector drop the data on 408.
    for response in [response, post(&setup, "/api/v1/write", &[], stalled_body()).await] {
        assert_eq!((response.status, response.header("retry-after")), (StatusCode::SERVICE_UNAVAILABLE, "1"));
    }
    let broken = futures::stream::iter([Ok(Bytes::from_static(b"{")), Err(std::io::Error::other("reset"))]);
    let json = [("content-type", "application/json")];
    let response = post(&setup, "/v1/traces", &json, Body::from_stream(broken)).await;
    assert_eq!(response.status, StatusCode::BAD_REQUEST);
    assert_eq!(setup.memory.usage(), 0);
}

#[tokio::test]
async fn exhausted_memory_returns_retryable_error() {
    let setup = setup(Config { max_in_flight_bytes: ByteSize::new(1000), ..Config::default() });
    let response = remote_write(&setup, V1, &v1_request().encode_to_vec()).await;
    assert_eq!((response.status, response.header("retry-after")), (StatusCode::SERVICE_UNAVAILABLE, "2"));
    let reservation = setup.memory.try_reserve((1 << 30) - 10).unwrap();
    let setup = IngesterFixture { ingester: setup.ingester, ..setup };
    let json = [("content-type", "application/json")];
    let response = post(&setup, "/v1/metrics", &json, OTLP_GAUGE).await;
    assert_eq!(response.status, StatusCode::SERVICE_UNAVAILABLE);
    drop(reservation);
}

#[tokio::test]
async fn otlp_response_uses_request_encoding() {
    let setup = setup(Config::default());
    let json = [("content-type", "application/json; charset=utf-8")];
    let response = post(&setup, "/v1/metrics", &json, OTLP_GAUGE).await;
    assert_eq!((response.status, response.text().as_str()), (StatusCode::OK, "{}"));
    assert_eq!(response.header("content-type"), "application/json");
    let response = post(&setup, "/v1/traces", &json, OTLP_TRACE).await;
    assert_eq!(response.status, StatusCode::OK);
    let partial: serde_json::Value = serde_json::from_slice(&response.body).unwrap();
    assert_eq!(partial["partialSuccess"]["rejectedSpans"], "1");
    assert!(
        partial["partialSuccess"]["errorMessage"].as_str().unwrap().contains("\"b\" has an invalid trace ID")
    );
    let response = post(&setup, "/v1/traces", &json, "{").await;
    let status: serde_json::Value = serde_json::from_slice(&response.body).unwrap();
    assert_eq!((response.status, &status["code"]), (StatusCode::BAD_REQUEST, &serde_json::json!(3)));

    let bytes = crate::decode::otlp::to_protobuf(OtlpSignal::Traces, OTLP_TRACE.as_bytes()).unwrap();
    for (encoding, body) in
        [("", bytes.clone()), ("gzip", gzip(&bytes)), ("zstd", zstd::encode_all(&*bytes, 1).unwrap())]
    {
        let headers = [("content-type", V1), ("content-encoding", encoding)];
        let response = post(&setup, "/v1/traces", &headers, body).await;
        assert_eq!((response.status, response.header("content-type")), (StatusCode::OK, V1));
        let export = ExportTrace::decode(response.body).unwrap();
        assert_eq!(export.partial_success.unwrap().rejected_spans, 1);
    }
    let response = post(&setup, "/v1/traces", &[("content-type", V1)], "\x0f").await;
    let status = RpcStatus::decode(response.body).unwrap();
    assert_eq!((response.status, status.code), (StatusCode::BAD_REQUEST, 3));
    for path in
        ["/v1/metrics", "/v1/traces", "/api/v1/otlp/v1/metrics", "/otlp/v1/metrics", "/otlp/v1/traces"]
    {
        let response = post(&setup, path, &[("content-type", V1)], "").await;
        assert_eq!((response.status, response.body.len()), (StatusCode::OK, 0), "{path}");
    }
    let response = post(&setup, "/v1/traces", &[("content-type", "text/plain")], "x").await;
    assert_eq!(response.status, StatusCode::UNSUPPORTED_MEDIA_TYPE);
    assert_eq!((setup.batch().spans.len(), setup.batch().sample_count()), (4, 1));
}

use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceResponse as ExportTrace;

/// `google.rpc.Status`, for decoding responses as a client would.
#[derive(Clone, PartialEq, Message)]
struct RpcStatus {
    #[prost(int32, tag = "1")]
    code: i32,
    #[prost(string, tag = "2")]
    message: String,
    #[prost(message, repeated, tag = "3")]
    details: Vec<Any>,
}

#[derive(Clone, PartialEq, Message)]
struct Any {
    #[prost(string, tag = "1")]
    type_url: String,
    #[prost(bytes = "vec", tag = "2")]
    value: Vec<u8>,
}

#[tokio::test]
async fn validates_and_forwards_tenant_header() {
    let setup = setup(Config::default());
    let json = ("content-type", "application/json");
    for (tenant, status) in [("shop", 200), ("a/b", 400), ("", 400), ("..", 400)] {
        let response = post(&setup, "/v1/metrics", &[json, ("x-scope-orgid", tenant)], OTLP_GAUGE).await;
        assert_eq!(response.status.as_u16(), status, "{tenant:?}");
    }
    post(&setup, "/v1/metrics", &[json], OTLP_GAUGE).await;
    let mut tenants: Vec<String> = setup
        .nodes
        .iter()
        .flat_map(|node| {
            node.writes.lock().iter().map(|(_, _, tenant, _)| tenant.clone()).collect::<Vec<_>>()
        })
        .collect();
    tenants.sort();
    assert_eq!(tenants, ["default", "shop"]);
    let duplicate_headers = [json, ("x-scope-orgid", "a"), ("x-scope-orgid", "b")];
    assert_eq!(
        post(&setup, "/v1/metrics", &duplicate_headers, OTLP_GAUGE).await.status,
        StatusCode::BAD_REQUEST
    );
}

#[tokio::test]
async fn text_import_defaults_to_arrival_time() {
    let setup = setup(Config::default());
    let start_ms = now_ms();
    let response = post(&setup, "/api/v1/import/prometheus", &[], "up{job=\"a\"} 1\n").await;
    assert_eq!(response.status, StatusCode::NO_CONTENT);
    let sample = setup.batch().series[0].samples[0].clone();
    assert!(sample.t_ms >= start_ms && sample.t_ms <= now_ms() && sample.value == SampleValue::Float(1.0));
    let path = "/api/v1/import/prometheus?timestamp=5&extra_label=job%3Dx";
    let response = post(&setup, path, &[("content-encoding", "gzip")], gzip(b"up 1\nbroken\n")).await;
    assert_eq!(response.status, StatusCode::BAD_REQUEST);
    assert!(response.text().starts_with("1 samples were written, 1 rejected: line 2"), "{}", response.text());
    let imported = setup.batch().series.into_iter().find(|s| s.labels.get("job") == Some("x")).unwrap();
    assert_eq!(imported.samples[0].t_ms, 5);
    let response = post(&setup, "/api/v1/import/prometheus?timestamp=x", &[], "up 1").await;
    assert_eq!(response.status, StatusCode::BAD_REQUEST);
}

fn grpc_frame(flag: u8, message: &[u8]) -> Vec<u8> {
    let mut out = vec![flag];
    out.extend((message.len() as u32).to_be_bytes());
    out.extend(message);
    out
}

async fn grpc_export(
    setup: &IngesterFixture,
    service: &str,
    headers: &[(&str, &str)],
    body: Vec<u8>,
) -> (String, HttpResponse) {
    let mut request = Request::post(format!("/opentelemetry.proto.collector.{service}/Export"));
    request = request.header("content-type", "application/grpc");
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let routes = grpc_routes(Arc::clone(&setup.ingester)).into_axum_router();
    let response = routes.oneshot(request.body(Body::from(body)).unwrap()).await.unwrap();
    let (parts, body) = response.into_parts();
    let collected = http_body_util::BodyExt::collect(body).await.unwrap();
    let trailers = collected.trailers().cloned().unwrap_or_default();
    let http_response =
        HttpResponse { status: parts.status, headers: parts.headers, body: collected.to_bytes() };
    let code = trailers
        .get("grpc-status")
        .or(http_response.headers.get("grpc-status"))
        .unwrap()
        .to_str()
        .unwrap()
        .to_owned();
    (code, http_response)
}

#[tokio::test]
async fn otlp_http_accepts_the_compressions_of_the_collector_but_not_remote_write() {
    let setup = setup(Config::default());
    let bytes = crate::decode::otlp::to_protobuf(OtlpSignal::Traces, OTLP_TRACE.as_bytes()).unwrap();
    let compressed = [
        ("zlib", deflate(&bytes)),
        ("snappy", snappy(&bytes)),
        ("snappy", snappy_framed(&bytes)),
        ("x-snappy-framed", snappy_framed(&bytes)),
    ];
    for (encoding, body) in compressed {
        let headers = [("content-type", V1), ("content-encoding", encoding)];
        assert_eq!(post(&setup, "/v1/traces", &headers, body).await.status, StatusCode::OK, "{encoding}");
    }
    assert_eq!(setup.batch().spans.len(), 4);

    let version = ("x-prometheus-remote-write-version", "0.1.0");
    let headers = [("content-type", V1), ("content-encoding", "snappy"), version];
    let response = post(&setup, "/v1/metrics", &headers, snappy(&v1_request().encode_to_vec())).await;
    assert_eq!(response.status, StatusCode::UNSUPPORTED_MEDIA_TYPE);
    assert!(response.text().contains("/api/v1/write"), "{}", response.text());
}

#[tokio::test]
async fn otlp_grpc_returns_expected_codes() {
    let mut config = Config { max_body_bytes: ByteSize::mib(1), ..Config::default() };
    config.limits.named.rate = 1.0;
    config.limits.named.burst = 1.0;
    let setup = setup(config);
    let bytes = crate::decode::otlp::to_protobuf(OtlpSignal::Traces, OTLP_TRACE.as_bytes()).unwrap();
    let traces = "trace.v1.TraceService";
    let compressed = [
        ("identity", 0, bytes.clone()),
        ("gzip", 1, gzip(&bytes)),
        ("deflate", 1, deflate(&bytes)),
        ("snappy", 1, snappy_framed(&bytes)),
        ("zstd", 1, zstd::encode_all(&*bytes, 1).unwrap()),
    ];
    for (encoding, flag, message) in compressed {
        let (code, response) =
            grpc_export(&setup, traces, &[("grpc-encoding", encoding)], grpc_frame(flag, &message)).await;
        assert_eq!(code, "0", "{encoding}");
        assert_eq!(
            ExportTrace::decode(&response.body[5..]).unwrap().partial_success.unwrap().rejected_spans,
            1
        );
    }
    assert_eq!(setup.batch().spans.len(), 5);
    let gauge =
        grpc_frame(0, &crate::decode::otlp::to_protobuf(OtlpSignal::Metrics, OTLP_GAUGE.as_bytes()).unwrap());
    let metrics = "metrics.v1.MetricsService";
    assert_eq!(grpc_export(&setup, metrics, &[("x-scope-orgid", "shop")], gauge.clone()).await.0, "0");
    // Throttled: UNAVAILABLE with RetryInfo.
    let (code, response) = grpc_export(&setup, metrics, &[("x-scope-orgid", "shop")], gauge.clone()).await;
    assert_eq!(code, "14");
    assert!(!response.header("grpc-status-details-bin").is_empty());
    let code = async |service: &str, headers: &[(&str, &str)], body: Vec<u8>| {
        grpc_export(&setup, service, headers, body).await.0
    };
    assert_eq!(code("logs.v1.LogsService", &[], grpc_frame(0, b"")).await, "0");
    assert_eq!(code(metrics, &[("x-scope-orgid", "a/b")], gauge).await, "3");
    assert_eq!(code(traces, &[], grpc_frame(0, b"\xff")).await, "3");
    assert_eq!(code(traces, &[], grpc_frame(1, &bytes)).await, "3");
    assert_eq!(code(traces, &[], vec![0, 0, 0]).await, "3");
    assert_eq!(code(traces, &[], [grpc_frame(0, &bytes), grpc_frame(0, &bytes)].concat()).await, "3");
    let (unsupported_code, response) =
        grpc_export(&setup, traces, &[("grpc-encoding", "lz4")], grpc_frame(1, &bytes)).await;
    assert_eq!(
        (&*unsupported_code, response.header("grpc-accept-encoding")),
        ("12", "identity,gzip,deflate,zstd,snappy")
    );
    let bomb = gzip(&vec![0u8; 64 << 20]);
    assert_eq!(code(traces, &[("grpc-encoding", "gzip")], grpc_frame(1, &bomb)).await, "8");
    assert_eq!(code(traces, &[], grpc_frame(0, &vec![0u8; 2 << 20])).await, "8");
    assert_eq!(setup.memory.usage(), 0);
}

#[test]
fn encodes_retry_info_in_status_details() {
    let error =
        Error::Overloaded { message: "full".into(), retry_after: std::time::Duration::from_millis(1500) };
    let status = RpcStatus::decode(&*super::status::encode_error_status(&error)).unwrap();
    assert_eq!((status.code, &*status.message), (14, "full"));
    assert_eq!(status.details[0].type_url, "type.googleapis.com/google.rpc.RetryInfo");
    assert_eq!(status.details[0].value, [0x0a, 8, 0x08, 1, 0x10, 0x80, 0xca, 0xb5, 0xee, 0x01]);
    let status =
        RpcStatus::decode(&*super::status::encode_error_status(&Error::TooLarge("big".into()))).unwrap();
    assert!(status.details.is_empty());
}
