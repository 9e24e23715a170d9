//! Alerts of different tenants stay separate in Alertmanager.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tricord_testkit::{SingleProcess, TestClient, eventually};

use super::real_alertmanager::RealAlertmanager;
use super::{BINARY, TIMEOUT, write_file};

const RULES: &str = "groups: [{name: g, interval: 1s, rules: [{alert: Full, expr: disk_full > 0}]}]";

/// Waits until the active alerts have exactly these label sets.
async fn wait_for_alerts(alertmanager: &TestClient, expected: &[&Value]) -> Result<()> {
    let expected: BTreeSet<String> = expected.iter().map(ToString::to_string).collect();
    eventually(TIMEOUT, || async {
        let alerts = alertmanager.get_json("/api/v2/alerts", &[]).await?;
        let alerts = alerts.as_array().context("not a list")?;
        let active: BTreeSet<String> = alerts.iter().map(|alert| alert["labels"].to_string()).collect();
        ensure!(active == expected, "active alerts: {active:?}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Alertmanager"]
async fn resolving_an_alert_keeps_the_same_alert_of_other_tenants_active() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let alertmanager =
        RealAlertmanager::start(dir.path(), "route: {receiver: none}\nreceivers: [{name: none}]\n")?;
    let rules = write_file(dir.path(), "rules.yaml", RULES)?;
    let flags = [
        format!("--rule-files={0},shop@{0},bank@{0}", rules.display()),
        format!("--alertmanager=http://{}", alertmanager.address),
        "--rules-resend-delay=1s".to_owned(),
    ];
    let tricord = SingleProcess::builder(BINARY).flags(flags).start().await?;
    for tenant in ["default", "shop", "bank"] {
        tricord.client().with_tenant(tenant).import("disk_full 1\n").await?;
    }
    let default = json!({"alertname": "Full"});
    let shop = json!({"alertname": "Full", "tricord_tenant": "shop"});
    let bank = json!({"alertname": "Full", "tricord_tenant": "bank"});
    wait_for_alerts(&alertmanager.client, &[&default, &shop, &bank]).await?;

    tricord.client().with_tenant("shop").import("disk_full 0\n").await?;
    wait_for_alerts(&alertmanager.client, &[&default, &bank]).await
}
