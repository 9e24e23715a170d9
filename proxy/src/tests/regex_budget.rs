//! All regular expressions of a request share one memory budget.

use axum::body::Body;
use axum::http::{Request, StatusCode};
use tricord_testkit::remote_read::{ReadQuery, remote_read_body};

use super::cluster::{FakeCluster, MemoryStorage, url_encode};

/// A pattern that compiles to about 1 MiB.
fn pattern(index: usize) -> String {
    format!(r"\pL{{20}}x{index}")
}

/// Returns 150 copies of `item`, with a different pattern in place of each `RE`.
fn repeated(item: &str, separator: &str) -> String {
    let copies: Vec<String> = (0..150).map(|index| item.replace("RE", &pattern(index))).collect();
    copies.join(separator)
}

async fn check_rejected(request: Request<Body>) {
    let route = request.uri().path().to_owned();
    let (status, _, body) = FakeCluster::new(&MemoryStorage::default(), 1, 1, 1).send(request).await;
    let text = String::from_utf8_lossy(&body);
    assert!(status == StatusCode::BAD_REQUEST && text.contains("memory limit"), "{route}: {status}: {text}");
}

#[tokio::test]
async fn rejects_query_with_many_large_regexes() {
    for (route, query) in [
        ("/api/v1/query?query", format!("up{{{}}}", repeated("a!~`RE`", ","))),
        ("/api/v1/query?query", repeated(r#"label_replace(up, "a", "", "b", `RE`)"#, " or ")),
        ("/loki/api/v1/query_range?query", format!(r#"{{a="b"}} {}"#, repeated("|~ `RE`", " "))),
        (
            "/loki/api/v1/query_range?query",
            format!(r#"{{a="b"}} | line_format {:?}"#, repeated("{{ count `RE` .a }}", "")),
        ),
        ("/tempo/api/search?q", format!("{{{}}}", repeated("name=~`RE`", "||"))),
    ] {
        let path = format!("{route}={}", url_encode(&query));
        check_rejected(Request::get(path).body(Body::empty()).unwrap()).await;
    }
}

#[tokio::test]
async fn selectors_of_one_request_share_budget() {
    let selector = |index: usize| format!("match[]={}", url_encode(&format!("{{a=~`{}`}}", pattern(index))));
    let selectors: Vec<String> = (0..150).map(selector).collect();
    for route in ["/api/v1/series", "/loki/api/v1/series"] {
        let path = format!("{route}?{}", selectors.join("&"));
        check_rejected(Request::get(path).body(Body::empty()).unwrap()).await;
    }
    let query = (0..150)
        .fold(ReadQuery::for_metric("up", 0, 1), |query, index| query.with_matcher(2, "a", &pattern(index)));
    let body = remote_read_body(&[query], &[]).unwrap();
    check_rejected(Request::post("/api/v1/read").body(Body::from(body)).unwrap()).await;
}
