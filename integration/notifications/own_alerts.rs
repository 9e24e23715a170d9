//! Tricord's alerts and warnings about itself, and the watchdog.

use anyhow::{Result, ensure};
use tricord_testkit::{START_TIMEOUT, eventually};

use super::fixture::{NotificationFixture, sent_to};
use crate::webhook_receiver::ReceivedRequest;

const ROUTING: &str = "
route: {receiver: team, group_by: [alertname], group_wait: 0s, group_interval: 500ms, repeat_interval: 1s}
receivers: [{name: team, webhook_configs: [{url: $RECEIVER/TENANT}]}]
";
/// Makes the provided alert `TricordPanic` fire.
const PANIC_RULES: &str = "groups: [{name: g, rules: [{record: tricord_proxy_panics_total, expr: time()}]}]";
const USER_RULES: &str = "
groups:
  - {name: watchdog, rules: [{alert: Heartbeat, expr: vector(1)}]}
  - {name: shop, interval: 2s, rules: [{alert: Missing, expr: absent(orders)}]}
";

/// Returns a fixture with self-monitoring, in which each of `tenants` notifies the path of its name.
async fn fixture_with_routes(tenants: &[&str]) -> Result<NotificationFixture> {
    let mut fixture = NotificationFixture::new().await?;
    let mut routes = Vec::new();
    for tenant in tenants {
        let path = fixture.write(&format!("{tenant}.yaml"), &ROUTING.replace("TENANT", tenant))?;
        routes.push(format!("{tenant}@{}", path.display()));
    }

    let user_rules = fixture.write("rules.yaml", USER_RULES)?;
    let panic_rules = fixture.write("panics.yaml", PANIC_RULES)?;
    fixture.flags.extend([
        format!("--alertmanager-config={}", routes.join(",")),
        format!("--rule-files={},tricord@{}", user_rules.display(), panic_rules.display()),
        "--own-telemetry=true".to_owned(),
        "--rules-evaluation-interval=1s".to_owned(),
        "--rules-resend-delay=1s".to_owned(),
    ]);
    Ok(fixture)
}

#[tokio::test(flavor = "multi_thread")]
async fn provided_alerts_prefer_the_route_of_the_self_monitoring_tenant() -> Result<()> {
    let fixture = fixture_with_routes(&["default", "tricord"]).await?;
    let _tricord = fixture.start().await?;

    fixture.receiver.wait_for_nth(1, sent_to("tricord", "TricordPanic")).await?;
    ensure!(fixture.receiver.filter(sent_to("default", "TricordPanic")).is_empty());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn failing_alertmanager_shows_in_the_api_and_the_cluster_status() -> Result<()> {
    let mut fixture = fixture_with_routes(&["default"]).await?;
    // Requests to this port time out.
    let listener = std::net::TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?;
    let text = format!(
        "alerting: {{alertmanagers: [{{timeout: 100ms, static_configs: [{{targets: ['{address}']}}]}}]}}"
    );
    let alerting = fixture.write("alerting.yaml", &text)?;
    fixture.flags.push(format!("--alerting-config={}", alerting.display()));
    let tricord = fixture.start().await?;

    let client = tricord.client();
    for path in ["/api/v1/alertmanagers", "/api/v1/status/cluster"] {
        eventually(START_TIMEOUT, || async {
            let body = client.get(path, &[]).await?.success()?.text();
            ensure!(body.contains("cannot send alerts to"), "{body}");
            Ok(())
        })
        .await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn losing_the_data_nodes_stops_the_watchdog_and_alerts_the_default_route() -> Result<()> {
    check_loss_of_data_nodes(&[]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn losing_the_data_nodes_resolves_no_alert_of_restarted_proxies() -> Result<()> {
    check_loss_of_data_nodes(&["proxy-1", "proxy-2"]).await
}

async fn check_loss_of_data_nodes(restarted: &[&str]) -> Result<()> {
    let fixture = fixture_with_routes(&["default", "shop"]).await?;
    let receiver = &fixture.receiver;
    let mut cluster = fixture.start_cluster(1).await?;
    for alertname in ["TricordPanic", "Missing", "Heartbeat"] {
        receiver.wait_for(sent_to("default", alertname)).await?;
    }

    for name in restarted {
        cluster.process(name)?.terminate(START_TIMEOUT).await?;
    }
    cluster.kill("querier-1").await?;
    for name in restarted {
        cluster.respawn(name, &[], &[])?;
    }
    let stalled = receiver.wait_for(sent_to("default", "TricordRulesStalled")).await?;

    // A real alert is still repeated.
    let is_missing = sent_to("default", "Missing");
    let is_repeat = |request: &ReceivedRequest| {
        is_missing(request) && request.received_at > stalled.received_at && request.body["status"] == "firing"
    };
    receiver.wait_for_nth(1, is_repeat).await?;

    let heartbeats = receiver.filter(sent_to("default", "Heartbeat"));
    ensure!(heartbeats.last().is_some_and(|last| last.body["status"] == "resolved"), "{heartbeats:?}");
    ensure!(receiver.filter(|request| request.path == "shop").is_empty());
    Ok(())
}
