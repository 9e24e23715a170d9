//! Tests of the page behind acknowledgement links.

use std::sync::atomic::Ordering;

use axum::extract::Request;
use tricord_http_client::Secret;
use tricord_model::Tenant;

use super::{HOUR_MS, LINK_SECRET, TestApi};
use crate::acknowledgement_link::AcknowledgementLink;

fn link_path(tenant: &str, page: &str, secret: &str, ttl_ms: i64) -> String {
    let link = AcknowledgementLink {
        tenant: Tenant::new(tenant).unwrap(),
        page: page.to_owned(),
        person: "first-responder".to_owned(),
        revision: None,
        expires_ms: tricord_runtime::now_ms() + ttl_ms,
    };
    format!("/on-call/acknowledge?token={}", link.sign(&Secret(secret.to_owned())))
}

#[tokio::test]
async fn only_post_acknowledges() {
    let api = TestApi::start(false).await;
    let id = api.post_webhook("<script>", "firing").await;
    let path = link_path("default", &id, LINK_SECRET, HOUR_MS);
    let page = async || api.get_data(&format!("pages/{id}")).await;

    let form = api.get(&path).await;
    form.check(200, "&lt;script&gt;").check(200, r#"<form method="post">"#);
    form.check(200, &format!(r#"href="../ui/on-call?page={id}&amp;tenant=default""#));
    assert!(form.headers["content-security-policy"].to_str().unwrap().starts_with("default-src 'none'"));
    assert_eq!(form.headers["referrer-policy"], "no-referrer");
    assert_eq!(page().await["state"], "open");

    // The token alone selects the tenant.
    api.send(Request::post(&path).header("x-scope-orgid", "shop"), "").await.check(200, "Page acknowledged");
    assert_eq!(page().await["acknowledged_by"], "first-responder");
    api.send(Request::post(&path), "").await.check(200, "Page already acknowledged");
    api.post_webhook("<script>", "resolved").await;
    assert!(!api.get(&path).await.check(200, "Page resolved").text.contains("<form"));
}

#[tokio::test]
async fn rejected_links_change_and_reveal_nothing() {
    let api = TestApi::start(false).await;
    let id = api.post_webhook("Down", "firing").await;
    let without_token = api.get("/on-call/acknowledge").await;
    for path in
        [link_path("default", &id, "another secret", HOUR_MS), link_path("shop", &id, LINK_SECRET, HOUR_MS)]
    {
        assert_eq!(
            api.send(Request::post(path), "").await.check(403, "Invalid link").text,
            without_token.text
        );
    }
    let expired = api.send(Request::post(link_path("default", &id, LINK_SECRET, -HOUR_MS)), "").await;
    assert!(!expired.check(410, "Link expired").text.contains("Down"));
    assert_eq!(api.get_data(&format!("pages/{id}")).await["state"], "open");
}

#[tokio::test]
async fn failure_offers_a_retry_without_internal_details() {
    let api = TestApi::start(false).await;
    let path = link_path("default", &api.post_webhook("Down", "firing").await, LINK_SECRET, HOUR_MS);
    api.data.is_unavailable.store(true, Ordering::SeqCst);
    let response = api.send(Request::post(path), "").await;
    assert!(!response.check(503, "Not acknowledged").check(503, "<form").text.contains("quorum"));
}
