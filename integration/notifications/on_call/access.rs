//! Permissions, tenant isolation and signed links, with authentication enabled.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tricord_testkit::{SingleProcess, TestClient, items};

use crate::json_comparison::check_fields;
use crate::notifications::api_clients::{HOUR_S, equality_matcher, id_of, silence_body, time_from_now};
use crate::notifications::fixture::{
    EXTERNAL_URL, NotificationFixture, PAGING_CONFIG, SINGLE_STEP_CHAIN, api_clients, on_call_config,
    paging_labels, sent_to,
};
use crate::security::access::PASSWORD_HASH;

const ACCESS_POLICY: &str = "
users:
  reader: {tenants: [shop], rights: [read]}
  sender: {tenants: [shop], rights: [write]}
  responder: {tenants: [shop], rights: [read, write]}
  neighbor: {tenants: [pay, unconfigured], rights: [read, write, admin]}
";
const USERS: [&str; 4] = ["reader", "sender", "responder", "neighbor"];

/// Starts a server on which the tenants `shop` and `pay` have the same configuration.
async fn start_with_authentication() -> Result<(NotificationFixture, SingleProcess)> {
    let mut fixture = NotificationFixture::new().await?;
    let users = USERS.map(|name| format!("{name}: {PASSWORD_HASH}")).join(", ");
    fixture.add_file("--web-config", "web.yaml", &format!("basic_auth_users: {{{users}}}"))?;
    fixture.add_file("--access", "access.yaml", ACCESS_POLICY)?;
    let routing = fixture.write("alertmanager.yaml", PAGING_CONFIG)?;
    let on_call = fixture.write("on-call.yaml", &on_call_config(SINGLE_STEP_CHAIN))?;
    fixture.flags.push(format!("--alertmanager-config=shop@{0},pay@{0}", routing.display()));
    fixture.flags.push(format!("--on-call-config=shop@{0},pay@{0}", on_call.display()));
    let tricord = fixture.start().await?;
    Ok((fixture, tricord))
}

fn client_for(tricord: &SingleProcess, user: &str, tenant: &str) -> TestClient {
    tricord.client().with_basic_auth(user, "secret").with_tenant(tenant)
}

/// Sends a request such as `GET /path`, and returns the response's status.
async fn status_of(client: &TestClient, request: &str, body: &Value) -> Result<u16> {
    let response = match request.split_once(' ').context("no method")? {
        ("POST", path) => client.post_json(path, body).await?,
        (method, path) => client.request(method, path, "").await?,
    };
    Ok(response.status)
}

/// The IDs of the objects that the tenant `shop` has.
struct ShopObjects {
    page: String,
    silence: String,
    schedule_override: String,
}

impl ShopObjects {
    async fn create(fixture: &NotificationFixture, tricord: &SingleProcess) -> Result<Self> {
        let (alerts, on_call) = api_clients(&client_for(tricord, "responder", "shop"));
        alerts.fire(&paging_labels("ShopDown")).await?;
        let paged = fixture.receiver.wait_for(sent_to("first-responder", "ShopDown")).await?;
        Ok(Self {
            page: paged.text("/page/id").to_owned(),
            silence: alerts.silence("Shared").await?,
            schedule_override: id_of(&on_call.add_override().await?)?.to_owned(),
        })
    }

    /// Returns the requests that name an object. Only the first two do not change it.
    fn requests(&self) -> [String; 6] {
        let Self { page, silence, schedule_override } = self;
        [
            format!("GET /api/v1/on-call/pages/{page}"),
            format!("GET /alertmanager/api/v2/silence/{silence}"),
            format!("POST /api/v1/on-call/pages/{page}/acknowledge"),
            format!("POST /api/v1/on-call/pages/{page}/unacknowledge"),
            format!("DELETE /alertmanager/api/v2/silence/{silence}"),
            format!("DELETE /api/v1/on-call/overrides/{schedule_override}"),
        ]
    }
}

/// Returns valid requests for all routes, with their bodies.
fn all_requests(objects: &ShopObjects) -> Vec<(String, Value)> {
    let alert = json!({"status": "firing", "labels": {"alertname": "Posted"}, "startsAt": time_from_now(0)});
    let webhook =
        json!({"version": "4", "groupKey": "{}:{}", "receiver": "a", "status": "firing", "alerts": [alert]});
    let schedule_override =
        json!({"schedule": "primary", "person": "substitute", "end": time_from_now(HOUR_S)});
    let mut requests = Vec::new();
    for (path, body) in [
        ("/alertmanager/api/v2/alerts", json!([{"labels": {"alertname": "Posted"}}])),
        ("/alertmanager/api/v2/silences", silence_body(&[equality_matcher("alertname", "Posted")])),
        ("/api/v1/on-call/webhook/default", webhook),
        ("/api/v1/on-call/overrides", schedule_override),
        ("/api/v1/on-call/feedback", json!({"verdict": "false", "alertname": "Posted"})),
        ("/api/v1/on-call/test", json!({"receiver": "team"})),
    ] {
        requests.push((format!("POST {path}"), body));
    }
    for route in ["status", "receivers", "alerts", "alerts/groups", "silences"] {
        requests.push((format!("GET /alertmanager/api/v2/{route}"), Value::Null));
    }
    for route in ["status", "pages", "schedules", "history", "noise"] {
        requests.push((format!("GET /api/v1/on-call/{route}"), Value::Null));
    }
    requests.extend(objects.requests().map(|request| (request, json!({}))));
    requests
}

#[tokio::test(flavor = "multi_thread")]
async fn every_route_requires_its_permission() -> Result<()> {
    let (fixture, tricord) = start_with_authentication().await?;
    let objects = ShopObjects::create(&fixture, &tricord).await?;
    for (request, body) in all_requests(&objects) {
        let status = status_of(&tricord.client().with_tenant("shop"), &request, &body).await?;
        ensure!(status == 401, "{request} without credentials: {status}");
        let is_read = request.starts_with("GET");
        let sends_alerts = !is_read && (request.ends_with("/alerts") || request.contains("/webhook/"));
        for (user, is_allowed) in
            [("neighbor", false), ("reader", is_read), ("sender", sends_alerts), ("responder", true)]
        {
            let status = status_of(&client_for(&tricord, user, "shop"), &request, &body).await?;
            ensure!(status == if is_allowed { 200 } else { 403 }, "{request} as {user}: {status}");
        }
    }

    // A page on another site cannot use the credentials that a browser has stored.
    let responder = client_for(&tricord, "responder", "shop");
    let path = format!("/api/v1/on-call/pages/{}/acknowledge", objects.page);
    let headers = [("Content-Type", "application/json"), ("Origin", "https://other.example.com")];
    ensure!(responder.post(&path, &headers, "{}").await?.status == 403);
    // The authenticated name takes precedence over the name in the request.
    let page = api_clients(&responder).1.acknowledge(&objects.page).await?;
    check_fields(&page, &json!({"acknowledged_by": "responder"}))
}

#[tokio::test(flavor = "multi_thread")]
async fn tenants_share_no_alerts_silences_pages_or_history() -> Result<()> {
    let (fixture, tricord) = start_with_authentication().await?;
    let objects = ShopObjects::create(&fixture, &tricord).await?;
    let (shop_alerts, shop_on_call) = api_clients(&client_for(&tricord, "responder", "shop"));
    shop_on_call.wait_for_events("event=override_created", 1).await?;

    let pay = client_for(&tricord, "neighbor", "pay");
    for request in objects.requests() {
        let status = status_of(&pay, &request, &json!({})).await?;
        ensure!(status == 404, "{request} in another tenant: {status}");
    }
    // Neither the silence nor the override of `shop` applies.
    let (alerts, on_call) = api_clients(&pay);
    alerts.fire(&paging_labels("Shared")).await?;
    fixture.receiver.wait_for(sent_to("first-responder", "Shared")).await?;
    let history = json!(on_call.wait_for_events("", 4).await?);
    let mut responses = vec![history, alerts.get("alerts").await?, alerts.get("silences").await?];
    for route in ["pages", "schedules", "noise"] {
        responses.push(on_call.get(route).await?);
    }
    let text = json!(responses).to_string();
    for foreign in ["ShopDown", &objects.page, &objects.silence, &objects.schedule_override] {
        ensure!(!text.contains(foreign), "{foreign} in {text}");
    }
    ensure!(items(&shop_alerts.get("alerts").await?).len() == 1, "`shop` has the alert of `pay`");

    let unconfigured = client_for(&tricord, "neighbor", "unconfigured");
    check_fields(
        &api_clients(&unconfigured).1.get("status").await?,
        &json!({"enabled": false, "people": []}),
    )?;
    let response = unconfigured.get("/api/v1/on-call/pages", &[]).await?;
    ensure!(
        response.status == 404 && response.text().contains("--alertmanager-config"),
        "{}",
        response.text()
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn signed_link_acknowledges_with_post_and_without_credentials() -> Result<()> {
    let (fixture, tricord) = start_with_authentication().await?;
    let (alerts, on_call) = api_clients(&client_for(&tricord, "responder", "shop"));
    let alert =
        json!({"labels": paging_labels("Down"), "annotations": {"summary": "<script>alert(1)</script>"}});
    alerts.post_alerts(&[alert]).await?;
    let paged = fixture.receiver.wait_for(sent_to("first-responder", "Down")).await?;
    let link = paged.text("/page/acknowledgeURL").strip_prefix(EXTERNAL_URL).context("no link")?;
    let (id, browser) = (paged.text("/page/id"), tricord.client());

    // Mail scanners and chat previews open links.
    let form = browser.get(link, &[]).await?.success()?.text();
    ensure!(form.contains("<form") && !form.contains("<script>alert"), "{form}");
    let truncated = &link[..link.len() - 1];
    let status = browser.post_form(truncated, &[]).await?.status;
    ensure!((400..500).contains(&status), "an invalid token got the status {status}");
    check_fields(&on_call.page(id).await?, &json!({"state": "open"}))?;

    browser.post_form(link, &[]).await?.success()?;
    check_fields(
        &on_call.page(id).await?,
        &json!({"state": "acknowledged", "acknowledged_by": "first-responder"}),
    )
}
