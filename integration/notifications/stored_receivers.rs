//! Tests the receivers that are added through the API.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use axum::http::StatusCode;
use serde_json::{Value, json};
use tricord_testkit::{SingleProcess, TestClient, eventually};

use super::faults::SHORT_LEASE_FLAG;
use super::faults::failover::find_lease_holder;
use super::fixture::{NotificationFixture, api_clients, sent_to};
use super::{BINARY, TIMEOUT};
use crate::backup::{backup, restore};
use crate::correlation::incidents::write_outage;

const RECEIVERS: &str = "/api/v1/admin/receivers";
const TEAM: &str = "/api/v1/admin/receivers/team";
const STATUS: &str = "/api/v1/status/cluster";
const KEY_WARNING: &str = "if the secret key is missing";
/// The secret part of the webhook's URL.
const SECRET_PATH: &str = "hidden-path";
/// It includes the default `group_wait` of 30 seconds.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(120);

fn webhook(fixture: &NotificationFixture, settings: &Value) -> Value {
    let url = format!("{}/{SECRET_PATH}", fixture.receiver.url);
    json!({"kind": "webhook", "settings": settings, "secrets": {"url": url}})
}

async fn read_text(client: &TestClient, path: &str) -> Result<String> {
    Ok(client.get(path, &[]).await?.success()?.text())
}

async fn wait_for_key_warning(client: &TestClient, is_expected: bool) -> Result<()> {
    eventually(TIMEOUT, || async {
        let status = read_text(client, STATUS).await?;
        ensure!(status.contains(KEY_WARNING) == is_expected, "{status}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn routes_alerts_and_incidents_without_a_restart() -> Result<()> {
    // A file with a receiver of the same name must not turn off the stored one.
    let file = "{route: {receiver: team}, receivers: [{name: team}]}";
    let mut fixture = NotificationFixture::with_routing(file).await?;
    fixture.flags.push("--rules-inspection-interval=1s".to_owned());
    let tricord = fixture.start().await?;
    let client = tricord.client();
    let (alerts, on_call) = api_clients(&client);

    let definition = webhook(&fixture, &json!({"alerts": "critical", "incidents": "all"}));
    client.put_json(TEAM, &definition).await?.success()?;
    for (severity, count) in [("critical", 1), ("warning", 0)] {
        let labels = json!({"alertname": severity, "severity": severity});
        let list =
            client.get("/api/v1/on-call/recipients", &[("labels", &labels.to_string())]).await?.json()?;
        ensure!(list["data"]["recipients"].as_array().map(Vec::len) == Some(count), "{list}");
    }

    alerts.fire(&json!({"alertname": "Minor", "severity": "warning"})).await?;
    alerts.fire(&json!({"alertname": "Major", "severity": "critical"})).await?;
    write_outage(&client, -300..i64::MAX).await?;
    fixture.receiver.wait_for(sent_to(SECRET_PATH, "Major")).await?;
    fixture.receiver.wait_for(|request| request.text("/alerts/0/labels/service") == "bank").await?;
    ensure!(fixture.receiver.filter(sent_to(SECRET_PATH, "Minor")).is_empty());

    let list = read_text(&client, RECEIVERS).await?;
    ensure!(list.contains("url_file") && !list.contains(SECRET_PATH), "{list}");
    let log = tricord.log();
    ensure!(log.lines().any(|line| line.contains("audit") && line.contains(TEAM)), "{log}");
    ensure!(!log.contains(SECRET_PATH), "{log}");

    // A receiver whose test has failed is reported wherever a delivery is promised.
    eventually(TIMEOUT, || async {
        let status = on_call.get("status").await?.to_string();
        ensure!(status.contains(r#""pending":0"#), "a success would clear the failure: {status}");
        Ok(())
    })
    .await?;
    fixture.receiver.respond_next(SECRET_PATH, StatusCode::FORBIDDEN);
    on_call.post("test", &json!({"receiver": "team (stored)"})).await?;
    let labels = json!({"alertname": "Next", "severity": "critical"}).to_string();
    let list = client.get_json("/api/v1/on-call/recipients", &[("labels", labels.as_str())]).await?;
    ensure!(list["data"]["recipients"][0]["last_error"].to_string().contains("403"), "{list}");
    eventually(TIMEOUT, || async {
        let status = read_text(&client, STATUS).await?;
        ensure!(status.contains("notifications to a receiver are failing"), "{status}");
        Ok(())
    })
    .await?;

    client.request("DELETE", TEAM, "").await?.success()?;
    let status = on_call.get("status").await?;
    ensure!(!status["receivers"].to_string().contains("team (stored)"), "{status}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn notifies_after_a_failover() -> Result<()> {
    let mut fixture = NotificationFixture::new().await?;
    fixture.add_file("--secret-key-file", "key", &"k".repeat(32))?;
    fixture.flags.push(SHORT_LEASE_FLAG.to_owned());
    // An on-call file needs no Alertmanager file.
    fixture.add_file("--on-call-config", "on-call.yaml", "people: {substitute: {receivers: [team]}}")?;
    let mut cluster = fixture.start_cluster(1).await?;
    let mut proxies = Vec::new();
    for name in ["proxy-1", "proxy-2"] {
        proxies.push((name, TestClient::new(&cluster.member(name)?.http)));
    }

    let definition = webhook(&fixture, &json!({}));
    eventually(TIMEOUT, || async { proxies[0].1.put_json(TEAM, &definition).await?.success() }).await?;
    let listed = read_text(&proxies[1].1, "/alertmanager/api/v2/receivers").await?;
    ensure!(listed.contains("team"), "the other proxy lacks the receiver: {listed}");

    let holder = find_lease_holder(&proxies).await?;
    cluster.kill(holder).await?;

    let (_, survivor) = proxies.iter().find(|(name, _)| *name != holder).context("no other proxy")?;
    let (alerts, _) = api_clients(survivor);
    let labels = json!({"alertname": "Later"});
    eventually(TIMEOUT, || alerts.fire(&labels)).await?;
    fixture.receiver.wait_for(sent_to(SECRET_PATH, "Later")).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_proxy_without_the_key_yields_to_a_peer() -> Result<()> {
    let mut fixture = NotificationFixture::new().await?;
    fixture.flags.push(SHORT_LEASE_FLAG.to_owned());
    let mut cluster = fixture.start_cluster(1).await?;

    let key_flag = format!("--secret-key-file={}", fixture.write("key", &"k".repeat(32))?.display());
    cluster.kill("proxy-2").await?;
    cluster.restart_with("proxy-2", &[], &[&key_flag]).await?;
    let keyless = TestClient::new(&cluster.member("proxy-1")?.http);
    let keyed = TestClient::new(&cluster.member("proxy-2")?.http);

    let definition = webhook(&fixture, &json!({}));
    eventually(TIMEOUT, || async { keyed.put_json(TEAM, &definition).await?.success() }).await?;

    // Without a peer, the proxy without the key takes the lease.
    cluster.kill("proxy-2").await?;
    find_lease_holder(&[("proxy-1", keyless.clone())]).await?;

    let (alerts, _) = api_clients(&keyless);
    let labels = json!({"alertname": "Waiting"});
    eventually(TIMEOUT, || alerts.fire(&labels)).await?;
    cluster.restart_with("proxy-2", &[], &[&key_flag]).await?;
    fixture.receiver.wait_for(sent_to(SECRET_PATH, "Waiting")).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn notifies_after_a_restore_once_the_key_is_back() -> Result<()> {
    let fixture = NotificationFixture::new().await?;
    let source = fixture.start().await?;
    source.client().import("orders 1\n").await?;
    source.client().put_json(TEAM, &webhook(&fixture, &json!({}))).await?.success()?;

    let location = fixture.dir.path().join("backup");
    backup(source.rpc(), &location, &[]).await?;
    let target = SingleProcess::start(BINARY).await?;
    restore(target.rpc(), &location).await?;

    let client = target.client();
    wait_for_key_warning(&client, true).await?;
    ensure!(read_text(&client, RECEIVERS).await?.contains("secret key is unavailable"));

    // The notification waits for the key.
    let (alerts, on_call) = api_clients(&client);
    let labels = json!({"alertname": "Restored"});
    eventually(TIMEOUT, || alerts.fire(&labels)).await?;
    eventually(DELIVERY_TIMEOUT, || async {
        let status = on_call.get("status").await?.to_string();
        ensure!(
            status.contains("secret key is unavailable") && status.contains(r#""pending":1"#),
            "{status}"
        );
        Ok(())
    })
    .await?;

    std::fs::copy(source.data_dir().join("secret.key"), target.data_dir().join("secret.key"))?;
    fixture.receiver.wait_for(sent_to(SECRET_PATH, "Restored")).await?;
    wait_for_key_warning(&client, false).await
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_files_changed_addresses_and_forwarded_requests() -> Result<()> {
    let fixture = NotificationFixture::new().await?;
    let tricord = fixture.start().await?;
    let client = tricord.client();

    let settings = json!({"url": "http://127.0.0.1:1/"});
    let stored = json!({"kind": "pagerduty", "settings": settings, "secrets": {"routing_key": "hidden"}});
    client.put_json(TEAM, &stored).await?.success()?;
    client.put_json(TEAM, &json!({"kind": "pagerduty", "settings": settings})).await?.success()?;

    for (definition, message) in [
        (json!({"kind": "pagerduty", "settings": {"url": "http://127.0.0.1:2/"}}), "entered again"),
        (json!({"kind": "slack", "settings": {"api_url_file": "url"}}), "may refer to files"),
        (webhook(&fixture, &json!({"matchers": "a=~\"(\""})), "regex"),
    ] {
        let response = client.put_json(TEAM, &definition).await?;
        ensure!(response.status == 400 && response.text().contains(message), "{}", response.text());
    }

    for header in
        [("X-Forwarded-For", "127.0.0.1"), ("Host", "rebound.example"), ("Sec-Fetch-Site", "cross-site")]
    {
        let response = crate::security::browsers::send(tricord.http(), "DELETE", TEAM, &[header]).await?;
        assert_eq!(response.status, 403, "{header:?}");
    }
    ensure!(read_text(&client, RECEIVERS).await?.contains("127.0.0.1:1/"));
    Ok(())
}
