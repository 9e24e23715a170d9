//! Kills and pauses the process that sends notifications, and the metadata group that stores their state.

pub(super) mod failover;
#[cfg(feature = "sql")]
mod ledger;
mod workload;

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use jiff::{SignedDuration, Timestamp};
use serde_json::json;
use tricord_testkit::{eventually, items};

use super::TIMEOUT;
use super::api_clients::{id_of, parse_time};
use super::fixture::{NotificationFixture, SINGLE_STEP_CHAIN, api_clients, paging_labels, sent_to};
use crate::correlation::incidents::write_outage;
use crate::webhook_receiver::ReceivedRequest;

pub(super) const SHORT_LEASE_FLAG: &str = "--metadata-service-rule-lease=1s";

#[tokio::test(flavor = "multi_thread")]
async fn single_process_keeps_its_state_and_repeats_only_the_interrupted_request() -> Result<()> {
    let mut fixture = NotificationFixture::with_chains(SINGLE_STEP_CHAIN).await?;
    fixture.flags.push(SHORT_LEASE_FLAG.to_owned());
    let (receiver, mut tricord) = (&fixture.receiver, fixture.start().await?);
    let (alerts, on_call) = api_clients(&tricord.client());

    alerts.fire(&json!({"alertname": "Delivered", "instance": "a"})).await?;
    alerts.fire(&paging_labels("Acknowledged")).await?;
    let page = receiver.wait_for(sent_to("first-responder", "Acknowledged")).await?;
    // The history reports a notification only after its result is durable.
    on_call.wait_for_events("event=notification_sent", 2).await?;
    let _response = receiver.hold_next("team");
    alerts.fire(&json!({"alertname": "Interrupted"})).await?;
    let interrupted = receiver.wait_for(sent_to("team", "Interrupted")).await?;
    let silence_id = alerts.silence("Silenced").await?;
    alerts.fire(&json!({"alertname": "Silenced"})).await?;
    on_call.acknowledge(page.text("/page/id")).await?;
    on_call.add_override().await?;
    tricord.kill().await?;
    tricord.restart().await?;

    let repeated = receiver.wait_for_nth(1, sent_to("team", "Interrupted")).await?;
    let key = interrupted.header("Idempotency-Key");
    ensure!(!key.is_empty() && repeated.header("Idempotency-Key") == key, "{interrupted:?} {repeated:?}");
    ensure!(repeated.body == interrupted.body, "{interrupted:?} {repeated:?}");
    let page = on_call.page(page.text("/page/id")).await?;
    ensure!(page["state"] == "acknowledged", "{page}");
    ensure!(alerts.get(&format!("silence/{silence_id}")).await?["status"]["state"] == "active");
    alerts.fire(&paging_labels("Later")).await?;
    receiver.wait_for(sent_to("substitute", "Later")).await?;

    // The group remembers its alert, and sends nothing until it changes.
    alerts.fire(&json!({"alertname": "Delivered", "instance": "b"})).await?;
    let next = receiver.wait_for_nth(1, sent_to("team", "Delivered")).await?;
    ensure!(next.alerts().len() == 2, "{next:?}");
    ensure!(receiver.filter(sent_to("team", "Silenced")).is_empty(), "a silenced alert was sent");
    ensure!(receiver.filter(sent_to("first-responder", "Acknowledged")).len() == 1, "a page was repeated");
    Ok(())
}

/// Escalates every second for longer than the test takes.
const REPEATING_CHAIN: &str = "
escalation_chains:
  default:
    receivers: [first-pager]
    steps: [STEPS]
    repeat: 9
    fallback_receiver: fallback
";
const BROKEN_RULE: &str = "
groups: [{name: g, interval: 1s, rules: [{alert: Broken, expr: broken > 0, labels: {pager: first-pager}}]}]
";

#[tokio::test(flavor = "multi_thread")]
async fn page_escalates_and_does_not_resolve_without_a_metadata_quorum() -> Result<()> {
    let steps = ["{schedules: [primary], wait: 1s}"; 15].join(", ");
    let mut fixture = NotificationFixture::with_chains(&REPEATING_CHAIN.replace("STEPS", &steps)).await?;
    fixture.add_file("--rule-files", "rules.yaml", BROKEN_RULE)?;
    // An alert of a rule expires after four times the resend delay.
    fixture.flags.extend(["--metadata-service-rule-lease=2s", "--rules-resend-delay=2s"].map(str::to_owned));
    let (receiver, mut cluster) = (&fixture.receiver, fixture.start_cluster(3).await?);
    let (ingester, (alerts, on_call)) = (cluster.ingester()?, api_clients(&cluster.proxy()?));
    eventually(TIMEOUT, || ingester.import("broken 1\n")).await?;
    let first = receiver.wait_for(sent_to("first-responder", "Broken")).await?;
    let page_id = first.text("/page/id");

    // A slow evaluation extends the alert to 20 seconds, until later ones have used up that time.
    let lifetime = eventually(TIMEOUT, || async {
        let listed = alerts.get("alerts").await?;
        let lifetime = parse_time(&listed[0]["endsAt"])?.duration_since(parse_time(&listed[0]["updatedAt"])?);
        ensure!(lifetime.as_secs() < 15, "the alert would outlast the outage: {listed}");
        Ok(lifetime)
    })
    .await?;
    cluster.kill("metadata-1").await?;
    cluster.kill("metadata-2").await?;
    let expired_at = Timestamp::now() + lifetime + SignedDuration::from_secs(2);
    let is_step_after = |time: Timestamp| move |request: &ReceivedRequest| request.received_at > time;
    receiver.wait_for(is_step_after(expired_at)).await.context("without a quorum")?;

    cluster.respawn("metadata-1", &[], &[])?;
    cluster.respawn("metadata-2", &[], &[])?;
    eventually(TIMEOUT, || async {
        let listed = alerts.get("alerts").await?;
        ensure!(parse_time(&listed[0]["updatedAt"])? > expired_at, "the rule has not resumed: {listed}");
        Ok(())
    })
    .await?;
    receiver.wait_for(is_step_after(Timestamp::now())).await.context("after the outage")?;
    let requests = receiver.requests();
    for request in &requests {
        ensure!(request.body["status"] == "firing" && request.text("/page/id") == page_id, "{request:?}");
    }
    // A step may be sent again after the outage, but only with the same key.
    let steps: BTreeSet<String> =
        requests.iter().map(|request| request.body["page"]["step"].to_string()).collect();
    let keys: BTreeSet<&str> = requests.iter().map(|request| request.header("Idempotency-Key")).collect();
    ensure!(steps.len() == keys.len(), "{} keys for the steps {steps:?}", keys.len());
    let pages = eventually(TIMEOUT, || on_call.get("pages")).await?;
    ensure!(items(&pages["pages"]).len() == 1 && id_of(&pages["pages"][0])? == page_id, "{pages}");

    eventually(TIMEOUT, || ingester.import("broken 0\n")).await?;
    receiver.wait_for(|request| request.body["status"] == "resolved").await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn new_alerts_are_sent_without_a_metadata_quorum() -> Result<()> {
    // With this many groups, both proxies evaluate some.
    let names = Vec::from_iter((0..8).map(|index| format!("Broken{index}")));
    let mut groups = Vec::from_iter(names.iter().map(|name| {
        let rules = json!([{"alert": name, "expr": "broken > 0", "for": "4s"}, {"alert": "Started", "expr": "vector(1)"}]);
        json!({"name": name, "interval": "1s", "rules": rules})
    }));
    let rollup = json!({"rollup": "all:broken", "selector": "broken", "type": "gauge", "delay": "2s"});
    let counter = json!({"rollup": "all:jobs", "selector": "jobs", "type": "counter", "delay": "2s"});
    groups.push(json!({"name": "rollups", "interval": "1s", "rules": [rollup, counter]}));
    groups.push(json!({"name": "totals", "interval": "1s", "rules": [{"alert": "RolledUp", "expr": "all:broken_max > 1"}]}));
    let mut fixture = NotificationFixture::with_chains(SINGLE_STEP_CHAIN).await?;
    fixture.add_file("--rule-files", "rules.yaml", &json!({"groups": groups}).to_string())?;
    fixture.flags.push("--metadata-service-rule-lease=2s".to_owned());
    fixture.flags.extend(
        ["--rules-inspection-interval=1s", "--rules-incident-notifications=critical"].map(str::to_owned),
    );
    let mut cluster = fixture.start_cluster(1).await?;
    fixture.receiver.wait_for(sent_to("team", "Started")).await?;

    cluster.kill("metadata-1").await?;
    cluster.ingester()?.import("broken 1\n").await?;
    for name in names {
        fixture.receiver.wait_for(sent_to("team", &name)).await.context(name)?;
    }

    // All leases have expired by now.
    cluster.ingester()?.import("broken 2\n").await?;
    let start_s = Timestamp::now().as_second() + 2;
    let jobs =
        Vec::from_iter((0..8).map(|second| format!("jobs {} {}000\n", second.min(4), start_s + second)));
    cluster.ingester()?.import(&jobs.concat()).await?;
    write_outage(&cluster.ingester()?, -300..i64::MAX).await?;
    fixture.receiver.wait_for(sent_to("team", "RolledUp")).await.context("no alert from the roll-up")?;
    fixture
        .receiver
        .wait_for(|request| request.text("/alerts/0/labels/service") == "bank")
        .await
        .context("no incident")?;

    // Both proxies may write the increments of a period, which must count once.
    let query = format!("all:jobs and timestamp(all:jobs) >= {}", start_s + 7);
    eventually(TIMEOUT, || async {
        let total = cluster.proxy()?.api("/api/v1/query", &[("query", &query)]).await?;
        ensure!(total["result"][0]["value"][1] == "4", "{total}");
        Ok(())
    })
    .await
}
