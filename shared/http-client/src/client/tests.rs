//! Tests the client against mock servers on loopback.

use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};

use axum::Router;
use axum::http::StatusCode;
use axum::routing::{any, post};
use tokio::net::TcpListener;

use super::*;
use crate::{HttpClientConfig, read_body};

const TEST_TIMEOUT: Duration = Duration::from_secs(60);

fn client(text: &str, dir: &Path) -> HttpClient {
    let config: HttpClientConfig = tricord_yaml::from_str(&format!("{{{text}}}")).unwrap();
    HttpClient::new(config.into_settings(dir).unwrap())
}

async fn fetch(client: &HttpClient, url: &str) -> Result<String, String> {
    let response = client.get(&Url::parse(url).unwrap(), HeaderMap::new()).await?;
    Ok(String::from_utf8(read_body(response, 100).await?).unwrap())
}

async fn serve(router: Router) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(axum::serve(listener, router).into_future());
    format!("http://{address}")
}

/// A server that responds with the request's `Authorization` and `X-Key` headers.
fn echo_router() -> Router {
    Router::new().fallback(any(|headers: HeaderMap| async move {
        let values = headers.get_all(AUTHORIZATION).iter().chain(headers.get_all("x-key").iter());
        values.map(|value| value.to_str().unwrap()).collect::<Vec<_>>().join(",")
    }))
}

#[tokio::test]
async fn sends_credentials_and_rereads_their_files() {
    let (url, dir) = (serve(echo_router()).await, tempfile::tempdir().unwrap());
    fs::write(dir.path().join("token"), "old\n").unwrap();
    for (text, expected) in [
        ("", ""),
        ("basic_auth: {username: ann, password: secret}", "Basic YW5uOnNlY3JldA=="),
        ("authorization: {type: Key, credentials_file: token}", "Key old"),
        ("http_headers: {X-Key: {values: [a], secrets: [b], files: [token]}}", "a,b,old"),
    ] {
        assert_eq!(fetch(&client(text, dir.path()), &url).await.unwrap(), expected, "{text}");
    }
    let error = fetch(&client("bearer_token_file: missing", dir.path()), &url).await.unwrap_err();
    assert!(error.contains("cannot read"), "{error}");
    let error = fetch(&client(&format!("bearer_token: {}", "x".repeat(100)), dir.path()), &url).await;
    assert_eq!(error.unwrap_err(), "response exceeds the size limit of 100 bytes");

    let rotating = client("bearer_token_file: token", dir.path());
    assert_eq!(fetch(&rotating, &url).await.unwrap(), "Bearer old");
    fs::write(dir.path().join("token"), "new\n").unwrap();
    let started = Instant::now();
    while fetch(&rotating, &url).await.unwrap() != "Bearer new" {
        assert!(started.elapsed() < TEST_TIMEOUT, "the new token was not read");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test]
async fn redirects_keep_credentials_only_for_the_same_origin() {
    let redirect =
        |location: String| any(move || async move { (StatusCode::FOUND, [(LOCATION, location)], "moved") });
    let other = serve(echo_router()).await;
    let router = echo_router()
        .route("/same", redirect("/".to_owned()))
        .route("/other", redirect(other))
        .route("/loop", redirect("/loop".to_owned()));
    let url = serve(router).await;
    let following = client("bearer_token: a, http_headers: {X-Key: {secrets: [b]}}", Path::new(""));
    assert_eq!(fetch(&following, &format!("{url}/same")).await.unwrap(), "Bearer a,b");
    assert_eq!(fetch(&following, &format!("{url}/other")).await.unwrap(), "");
    assert_eq!(fetch(&following, &format!("{url}/loop")).await.unwrap_err(), "more than 10 redirects");
    let fixed = client("follow_redirects: false", Path::new(""));
    assert_eq!(fetch(&fixed, &format!("{url}/same")).await.unwrap(), "moved");
}

#[test]
fn credentials_are_forwarded_only_to_the_same_host() {
    let configured = Url::parse("http://am:9093/api/v2/alerts").unwrap();
    for (target, expected) in [
        ("http://am:9093/alertmanager/api/v2/alerts", true),
        ("https://am/api/v2/alerts", true),
        ("http://am:9094/api/v2/alerts", false),
        ("http://other:9093/api/v2/alerts", false),
        ("https://other/api/v2/alerts", false),
    ] {
        assert_eq!(may_forward_credentials(&configured, &Url::parse(target).unwrap()), expected, "{target}");
    }
    let encrypted = Url::parse("https://am/api/v2/alerts").unwrap();
    assert!(!may_forward_credentials(&encrypted, &Url::parse("http://am/api/v2/alerts").unwrap()));
}

#[tokio::test]
async fn rejection_omits_a_body_that_echoes_credentials() {
    let url = serve(Router::new().fallback(any(|| async { (StatusCode::FORBIDDEN, "bad hunter2") }))).await;
    for (text, expected) in
        [("bearer_token: other", "Forbidden: bad hunter2"), ("bearer_token: hunter2", "Forbidden")]
    {
        let error = client(text, Path::new("")).post_json(&Url::parse(&url).unwrap(), Bytes::new()).await;
        assert_eq!(error.unwrap_err().0, format!("server responded with 403 {expected}"));
    }
}

#[tokio::test]
async fn uses_the_proxy_except_for_excluded_hosts() {
    let proxy = serve(Router::new().fallback(any(|| async { "proxy" }))).await;
    let url = serve(Router::new().fallback(any(|| async { "direct" }))).await;
    for (excluded, expected) in [("a.test", "proxy"), ("a.test, 127.0.0.0/8", "direct")] {
        let proxied = client(&format!("proxy_url: '{proxy}', no_proxy: '{excluded}'"), Path::new(""));
        assert_eq!(fetch(&proxied, &url).await.unwrap(), expected);
    }
}

#[tokio::test]
async fn oauth2_token_is_cached_until_it_expires() {
    let issued = Arc::new(AtomicUsize::new(0));
    // The mock accepts credentials only as form parameters, and uses the scope as the token's lifetime.
    let issue = move |form: String| async move {
        if !form.starts_with("grant_type=client_credentials")
            || !form.ends_with("client_id=a&client_secret=b")
        {
            return (StatusCode::UNAUTHORIZED, String::new());
        }
        let lifetime = if form.contains("scope=short") { 1 } else { 600 };
        let token = issued.fetch_add(1, Ordering::Relaxed).to_string();
        let body = serde_json::json!({"access_token": token, "token_type": "bearer", "expires_in": lifetime});
        (StatusCode::OK, body.to_string())
    };
    let url = serve(echo_router().route("/token", post(issue))).await;
    let oauth2 = |text: &str| {
        client(&format!("oauth2: {{client_id: a, token_url: '{url}/token', {text}}}"), Path::new(""))
    };
    for (scope, expected) in [("long", ["Bearer 0", "Bearer 0"]), ("short", ["Bearer 1", "Bearer 2"])] {
        let authorized = oauth2(&format!("client_secret: b, scopes: [{scope}]"));
        for header in expected {
            assert_eq!(fetch(&authorized, &url).await.unwrap(), header);
        }
    }
    let error = fetch(&oauth2("client_secret: wrong"), &url).await.unwrap_err();
    assert_eq!(error, "oauth2: cannot fetch a token: server responded with 401 Unauthorized");
}
