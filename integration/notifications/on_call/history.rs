//! The history through its API and through LogQL, and the ranking of noisy rules from feedback.

use anyhow::{Result, bail, ensure};
use serde_json::{Value, json};
use tricord_testkit::items;

use crate::json_comparison::check_fields;
use crate::notifications::api_clients::{OnCallApi, id_of};
use crate::notifications::fixture::{
    NotificationFixture, SINGLE_STEP_CHAIN, api_clients, paging_labels, sent_to,
};

fn kinds(events: &[Value]) -> Vec<&str> {
    events.iter().filter_map(|event| event["event"].as_str()).collect()
}

async fn check_noise_ranking(on_call: &OnCallApi, page_id: &str) -> Result<()> {
    let feedback = [
        json!({"verdict": "false", "page": page_id, "by": "first-responder", "comment": "the disk is fine"}),
        json!({"verdict": "not_actionable", "alertname": "DiskFull"}),
        json!({"verdict": "badly_described", "alertname": "Vague"}),
    ];
    for body in &feedback {
        on_call.post("feedback", body).await?;
    }
    let recorded = on_call.wait_for_events("event=feedback", 3).await?;
    let expected = json!({"verdict": "false", "actor": "first-responder", "message": "the disk is fine"});
    check_fields(&recorded[0], &expected)?;

    let noise = on_call.get("noise").await?;
    let [noisiest, vague] = items(&noise["rules"]) else { bail!("expected two rules: {noise}") };
    let expected = json!({
        "alertname": "DiskFull", "firings": 1, "notifications": 2, "pages": 1, "acknowledged": 1,
        "feedback": {"false": 1, "not_actionable": 1, "badly_described": 0},
    });
    check_fields(noisiest, &expected)?;
    check_fields(&noisiest["proposal"], &json!({"kind": "silence", "matchers": ["alertname=\"DiskFull\""]}))?;
    ensure!(vague["alertname"] == "Vague" && vague["proposal"]["kind"] == "describe", "{vague}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn history_records_every_change_and_ranks_noisy_rules() -> Result<()> {
    let fixture = NotificationFixture::with_chains(SINGLE_STEP_CHAIN).await?;
    let (receiver, tricord) = (&fixture.receiver, fixture.start().await?);
    let (alerts, on_call) = api_clients(&tricord.client());

    alerts.fire(&paging_labels("DiskFull")).await?;
    let paged = receiver.wait_for(sent_to("first-responder", "DiskFull")).await?;
    let page_id = paged.text("/page/id");
    let sent = on_call.wait_for_events("receiver=first-responder-phone", 1).await?;
    let expected = json!({
        "event": "notification_sent", "page": page_id, "person": "first-responder",
        "integration": "webhook[0]", "key": paged.header("Idempotency-Key"),
    });
    check_fields(&sent[0], &expected)?;
    on_call.acknowledge(page_id).await?;
    alerts.resolve(&paging_labels("DiskFull")).await?;

    let of_alert = on_call.wait_for_events("alertname=DiskFull", 8).await?;
    let expected = [
        "alert_firing",
        "page_opened",
        "page_escalated",
        "notification_sent",
        "page_acknowledged",
        "alert_resolved",
        "page_resolved",
        "notification_sent",
    ];
    ensure!(kinds(&of_alert) == expected, "{of_alert:?}");
    let of_page = on_call.wait_for_events(&format!("page={page_id}"), 6).await?;
    let logged = on_call.wait_for_logged_events(&format!("| json | page=\"{page_id}\""), 6).await?;
    ensure!(of_page.len() == 6 && logged == of_page, "{logged:?} differs from {of_page:?}");

    let silence_id = alerts.silence("Other").await?;
    alerts.expire_silence(&silence_id).await?;
    let created = on_call.add_override().await?;
    on_call.delete(&format!("overrides/{}", id_of(&created)?)).await?;
    let expected = ["silence_created", "silence_expired", "override_created", "override_deleted"];
    let changes = on_call.wait_for_events(&expected.map(|kind| format!("event={kind}")).join("&"), 4).await?;
    ensure!(kinds(&changes) == expected && changes[1]["silence"] == silence_id, "{changes:?}");

    check_noise_ranking(&on_call, page_id).await?;
    ensure!(items(&alerts.get("silences").await?).len() == 1, "a proposal was applied");
    Ok(())
}
