//! Tests of the routes with small bundles, which do not depend on Node.js.

use std::collections::BTreeSet;
use std::io::Write;

use axum::body::{Body, Bytes, to_bytes};
use axum::http::{Request, Response, StatusCode};
use flate2::Compression;
use flate2::write::GzEncoder;
use tower::ServiceExt;

use crate::bundle::Bundle;
use crate::screens::SCREENS;
use crate::{assets, bundle_routes};

const NO_BUNDLE: Bundle = Bundle { index_html: None, files: &[] };
const BROWSER: &[(&str, &str)] = &[("accept", "text/html,*/*;q=0.8")];
const GZIP: &[(&str, &str)] = &[("accept-encoding", "gzip")];

fn gzip(text: &str) -> &'static [u8] {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(text.as_bytes()).unwrap();
    encoder.finish().unwrap().leak()
}

fn bundle() -> Bundle {
    let files = vec![
        ("main-A1.js.gz", gzip("script")),
        ("inter-B2.woff2", b"font".as_slice()),
        ("corrupt-C3.css.gz", b"not gzip".as_slice()),
        ("third-party-notices.txt.gz", gzip("notices")),
    ];
    Bundle { index_html: Some("__CSP_NONCE__"), files: files.leak() }
}

async fn send(bundle: Bundle, method: &str, uri: &str, headers: &[(&str, &str)]) -> Response<Bytes> {
    let router = bundle_routes(bundle, || async { (StatusCode::NOT_FOUND, "fallback") });
    let mut request = Request::builder().method(method).uri(uri);
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let (parts, body) = router.oneshot(request.body(Body::empty()).unwrap()).await.unwrap().into_parts();
    Response::from_parts(parts, to_bytes(body, usize::MAX).await.unwrap())
}

fn header<'a>(response: &'a Response<Bytes>, name: &str) -> &'a str {
    response.headers().get(name).map_or("", |value| value.to_str().unwrap())
}

fn text(response: &Response<Bytes>) -> &str {
    std::str::from_utf8(response.body()).unwrap()
}

#[tokio::test]
async fn every_page_has_a_new_nonce_that_matches_its_policy() {
    let mut nonces = BTreeSet::new();
    for screen in SCREENS.iter().chain(&SCREENS) {
        let page = send(bundle(), "GET", &format!("/ui/{screen}?q=up"), &[]).await;
        let (nonce, policy) = (text(&page), header(&page, "content-security-policy"));
        assert_eq!(nonce.len(), 32, "{screen}");
        assert!(policy.contains(&format!("; style-src 'self' 'nonce-{nonce}';")), "{policy}");
        assert!(nonces.insert(nonce.to_owned()), "{screen} repeats a nonce");
        assert_eq!(header(&page, "content-type"), "text/html; charset=utf-8");
        assert_eq!(header(&page, "cache-control"), "no-store");
        assert_eq!(header(&page, "x-content-type-options"), "nosniff");
        assert_eq!(header(&page, "referrer-policy"), "no-referrer");
    }
}

#[tokio::test]
async fn build_without_the_ui_serves_instructions() {
    for path in ["/ui/overview", "/ui/status"] {
        let page = send(NO_BUNDLE, "GET", path, &[]).await;
        assert!(text(&page).contains("install Node.js"), "{path}");
        assert!(text(&page).contains("tricord cluster status"), "{path}");
    }
    assert_eq!(assets::third_party_notices(NO_BUNDLE), None);
}

#[tokio::test]
async fn assets_are_gzipped_only_for_clients_that_accept_gzip() {
    for (accepted, is_gzipped) in [
        ("gzip", true),
        ("br, GZIP ; q=0.5", true),
        ("", false),
        ("identity", false),
        ("gzip;q=0", false),
        ("br, gzip; q=0.000", false),
    ] {
        let response = send(bundle(), "GET", "/ui/assets/main-A1.js", &[("accept-encoding", accepted)]).await;
        let expected = if is_gzipped { ("gzip", gzip("script")) } else { ("", b"script".as_slice()) };
        assert_eq!((header(&response, "content-encoding"), &response.body()[..]), expected, "{accepted}");
        assert_eq!(header(&response, "content-type"), "text/javascript; charset=utf-8");
        assert_eq!(header(&response, "cache-control"), "public, max-age=31536000, immutable");
        assert_eq!(header(&response, "vary"), "accept-encoding");
    }
    let font = send(bundle(), "GET", "/ui/assets/inter-B2.woff2", GZIP).await;
    assert_eq!((header(&font, "content-encoding"), text(&font)), ("", "font"));
    assert_eq!(header(&font, "content-type"), "font/woff2");
}

#[tokio::test]
async fn notices_are_not_immutable() {
    let notices = send(bundle(), "GET", "/ui/assets/third-party-notices.txt", &[]).await;
    assert_eq!((header(&notices, "cache-control"), text(&notices)), ("no-cache", "notices"));
    assert_eq!(assets::third_party_notices(bundle()), Some(b"notices".to_vec()));
}

#[tokio::test]
async fn errors_for_unknown_and_corrupt_assets_are_not_cached() {
    for (name, status) in [("main-Z9.js", 404), ("main-A1.js.gz", 404), ("%ff", 404), ("corrupt-C3.css", 500)]
    {
        let response = send(bundle(), "GET", &format!("/ui/assets/{name}"), &[]).await;
        assert_eq!((response.status().as_u16(), header(&response, "cache-control")), (status, ""), "{name}");
        assert_eq!(text(&response) == "fallback", status == 404, "{name}");
    }
}

#[tokio::test]
async fn only_browsers_are_redirected() {
    for (uri, location) in [
        ("/", "ui/overview"),
        ("/ui", "ui/overview"),
        ("/ui/", "overview"),
        ("/?tenant=a%20b&from=now-1h", "ui/overview?tenant=a%20b&from=now-1h"),
        ("/ui/?tenant=a", "overview?tenant=a"),
    ] {
        let response = send(bundle(), "GET", uri, BROWSER).await;
        assert_eq!((response.status().as_u16(), header(&response, "location")), (307, location), "{uri}");
        assert_eq!(text(&send(bundle(), "GET", uri, &[("accept", "*/*")]).await), "fallback", "{uri}");
        assert_eq!(text(&send(bundle(), "POST", uri, BROWSER).await), "fallback", "{uri}");
    }
}
