//! Tests of the Zipkin receiver.

use super::*;

const PATH: &str = "/api/v2/spans";
const SPANS: &str = r#"[
    {"traceId":"5b8efff798038103d269b633813fc60c","id":"eee19b7ec3c1b174","name":"a","timestamp":1},
    {"traceId":"5b8efff798038103d269b633813fc60c","id":"eee19b7ec3c1b175","name":"b","timestamp":2}]"#;

#[tokio::test]
async fn accepts_valid_spans_and_reports_invalid_spans() {
    let setup = setup(Config::default());
    let json = ("content-type", "application/json");
    for headers in [&[json][..], &[], &[json, ("content-encoding", "gzip")]] {
        let body = if headers.len() == 2 { gzip(SPANS.as_bytes()) } else { SPANS.into() };
        let response = post(&setup, PATH, headers, body).await;
        assert_eq!((response.status, response.text()), (StatusCode::ACCEPTED, String::new()), "{headers:?}");
    }
    assert_eq!(setup.batch().spans.len(), 6);
    let protobuf = ("content-type", "application/x-protobuf");
    let mut span = Vec::new();
    put::bytes(1, &[1; 16], &mut span);
    put::bytes(3, &[1; 8], &mut span);
    put::fixed64(6, 5, &mut span);
    let mut list = Vec::new();
    put::bytes(1, &span, &mut list);
    assert_eq!(post(&setup, PATH, &[protobuf], list.clone()).await.status, StatusCode::ACCEPTED);
    assert_eq!(post(&setup, PATH, &[protobuf], "").await.status, StatusCode::ACCEPTED);
    assert_eq!(post(&setup, PATH, &[json], "[]").await.status, StatusCode::ACCEPTED);

    put::bytes(1, b"", &mut list);
    let response = post(&setup, PATH, &[protobuf], list).await;
    assert_eq!(
        response.status,
        StatusCode::ACCEPTED,
        "on an error status, the client would drop or retry all spans"
    );
    assert!(response.text().starts_with("1 spans were written, 1 rejected: "), "{}", response.text());
    assert_eq!(setup.batch().spans.len(), 8);
    let response = post(&setup, PATH, &[json], r#"[{"traceId":"x"}]"#).await;
    assert_eq!(response.status, StatusCode::BAD_REQUEST);
    assert!(response.text().starts_with("0 spans were written, 1 rejected: "), "{}", response.text());
    for (headers, body, status) in [
        (&[json][..], "{}", StatusCode::BAD_REQUEST),
        (&[protobuf], "[]", StatusCode::BAD_REQUEST),
        (&[("content-type", "application/x-thrift")], "", StatusCode::UNSUPPORTED_MEDIA_TYPE),
        (&[json, ("content-encoding", "br")], "[]", StatusCode::UNSUPPORTED_MEDIA_TYPE),
        (&[json, ("x-scope-orgid", "a/b")], "[]", StatusCode::BAD_REQUEST),
    ] {
        assert_eq!(post(&setup, PATH, headers, body).await.status, status, "{headers:?} {body}");
    }
    assert_eq!(setup.memory.usage(), 0);
    let metrics = setup.metrics.encode();
    assert!(metrics.contains("tricord_ingester_spans_total{protocol=\"zipkin\"} 8"), "{metrics}");
}
