//! Remediation hooks: the snapshot, the idempotency key, the cooldown, the run limit, the timeout and the dry run.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tricord_testkit::{TestClient, items, now_ns};

use crate::json_comparison::check_fields;
use crate::notifications::fixture::{NotificationFixture, api_clients, sent_to};

const CHAINS: &str = "
hooks:
  restart: {url: $RECEIVER/restart, cooldown: 1h, max_runs: 2, snapshot_range: 10m, require_snapshot: true}
  rehearsal: {url: $RECEIVER/rehearsal, dry_run: true}
escalation_chains:
  real:
    receivers: [first-pager]
    steps: [{hook: restart, wait: 500ms}, {schedules: [primary], wait: 1h}]
    fallback_receiver: fallback
  rehearsed:
    receivers: [second-pager]
    steps: [{hook: rehearsal, wait: 500ms}, {schedules: [primary], wait: 1h}]
    fallback_receiver: fallback
";
const EVIDENCE: &str = "error: out of memory";

fn labels(alertname: &str) -> Value {
    json!({"alertname": alertname, "pager": "first-pager", "service_name": "shop"})
}

async fn write_evidence(client: &TestClient) -> Result<()> {
    client.push_line(&[("service_name", "shop")], now_ns() - 30_000_000_000, EVIDENCE).await
}

async fn check_snapshot(client: &TestClient, name: &str) -> Result<()> {
    let listed = client.get_json("/api/v1/snapshots", &[]).await?;
    let snapshot = items(&listed["data"]).iter().find(|snapshot| snapshot["name"] == name);
    check_fields(
        snapshot.with_context(|| format!("no snapshot {name:?}: {listed}"))?,
        &json!({"state": "ready"}),
    )?;
    let parameters = [("query", "{service_name=\"shop\"}"), ("snapshot", name)];
    let logs = client.get_json("/loki/api/v1/query_range", &parameters).await?;
    ensure!(logs["data"]["result"][0]["values"][0][1] == EVIDENCE, "{logs}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn hook_takes_a_snapshot_first_and_respects_its_limits() -> Result<()> {
    let fixture = NotificationFixture::with_chains(CHAINS).await?;
    let (receiver, tricord) = (&fixture.receiver, fixture.start().await?);
    let client = tricord.client();
    let (alerts, on_call) = api_clients(&client);
    write_evidence(&client).await?;

    // The snapshot is complete while the call is still open. The call then fails, and is retried.
    let response = receiver.hold_next("restart");
    alerts.fire(&labels("First")).await?;
    let call = receiver.wait_for(sent_to("restart", "First")).await?;
    check_snapshot(&client, call.text("/snapshot/name")).await.with_context(|| call.body.to_string())?;
    drop(response);
    let key = call.header("Idempotency-Key");
    ensure!(!key.is_empty(), "{call:?}");
    let expected = json!({"hook": "restart", "idempotencyKey": key, "snapshot": call.body["snapshot"]});
    check_fields(&call.body, &expected)?;
    let retry = receiver.wait_for_nth(1, sent_to("restart", "First")).await?;
    check_fields(&retry.body, &expected)?;
    ensure!(retry.header("Idempotency-Key") == key, "{retry:?}");
    // The alert goes on, so the page escalates.
    receiver.wait_for(sent_to("first-responder", "First")).await?;

    // The group's next page is within the cooldown.
    alerts.resolve(&labels("First")).await?;
    receiver.wait_for_nth(1, sent_to("first-responder", "First")).await?;
    alerts.fire(&labels("First")).await?;
    receiver.wait_for_nth(2, sent_to("first-responder", "First")).await?;

    // Another group has its own cooldown, and uses the last run.
    alerts.fire(&labels("Second")).await?;
    let second = receiver.wait_for(sent_to("restart", "Second")).await?;
    ensure!(second.header("Idempotency-Key") != key, "{second:?}");
    alerts.fire(&labels("Third")).await?;
    alerts.fire(&json!({"alertname": "Rehearsed", "pager": "second-pager"})).await?;
    receiver.wait_for(sent_to("first-responder", "Third")).await?;
    receiver.wait_for(sent_to("first-responder", "Rehearsed")).await?;

    let skipped = on_call.wait_for_events("event=hook_skipped", 2).await?;
    for (event, (alertname, reason)) in skipped.iter().zip([("First", "cooldown"), ("Third", "run limit")]) {
        ensure!(
            event["alertnames"][0] == alertname && event["message"].to_string().contains(reason),
            "{event}"
        );
    }
    check_fields(&on_call.wait_for_events("event=hook_dry_run", 1).await?[0], &json!({"hook": "rehearsal"}))?;
    check_fields(&on_call.wait_for_events("event=hook_called", 2).await?[0], &json!({"key": key}))?;
    let calls = receiver.filter(|request| request.path != "first-responder");
    ensure!(calls.len() == 3, "{calls:?}");
    let status = on_call.get("status").await?;
    let restart = items(&status["hooks"]).iter().find(|hook| hook["name"] == "restart");
    check_fields(restart.context("no hook")?, &json!({"max_runs": 2, "recent_runs": 2}))
}

#[tokio::test(flavor = "multi_thread")]
async fn hook_that_times_out_is_not_called_again() -> Result<()> {
    let chains =
        CHAINS.replace("snapshot_range: 10m, require_snapshot: true", "snapshot_range: 0s, timeout: 1s");
    let fixture = NotificationFixture::with_chains(&chains).await?;
    let (receiver, tricord) = (&fixture.receiver, fixture.start().await?);
    let (alerts, on_call) = api_clients(&tricord.client());

    let _response = receiver.hold_next("restart");
    alerts.fire(&labels("Slow")).await?;
    receiver.wait_for(sent_to("restart", "Slow")).await?;

    // This event removes the call from the outbox. A second call would have succeeded instead.
    let failed = on_call.wait_for_events("event=hook_failed", 1).await?;
    ensure!(failed[0]["message"].to_string().contains("timeout after 1s"), "{failed:?}");
    let calls = receiver.filter(|request| request.path == "restart");
    ensure!(calls.len() == 1, "{calls:?}");
    Ok(())
}
