//! Pages escalate until someone acknowledges them, whether they come from Tricord or from an Alertmanager.

use anyhow::{Result, ensure};
use jiff::SignedDuration;
use serde_json::json;
use tricord_testkit::items;

use crate::json_comparison::check_fields;
use crate::notifications::api_clients::{AlertmanagerApi, id_of, parse_time};
use crate::notifications::fixture::{
    EXTERNAL_URL, NotificationFixture, SINGLE_STEP_CHAIN, api_clients, paging_labels, sent_to,
};
use crate::rules::real_alertmanager::RealAlertmanager;
use crate::webhook_receiver::ReceivedRequest;

/// The time in which the test must acknowledge a page.
const FIRST_STEP_WAIT: SignedDuration = SignedDuration::from_secs(5);
/// The documented limit on the time between the deadline of a step and its notification.
const MAX_ESCALATION_DELAY: SignedDuration = SignedDuration::from_secs(5);

const TWO_STEP_CHAIN: &str = "
escalation_chains:
  default:
    receivers: [first-pager]
    steps: [{receivers: [team], wait: 5s}, {schedules: [primary], wait: 500ms}]
    fallback_receiver: fallback
";

#[tokio::test(flavor = "multi_thread")]
async fn only_an_unacknowledged_page_reaches_the_substitute() -> Result<()> {
    let fixture = NotificationFixture::with_chains(TWO_STEP_CHAIN).await?;
    let (receiver, tricord) = (&fixture.receiver, fixture.start().await?);
    let (alerts, on_call) = api_clients(&tricord.client());

    alerts.fire(&paging_labels("Acknowledged")).await?;
    let acknowledged = receiver.wait_for(sent_to("team", "Acknowledged")).await?;
    on_call.acknowledge(acknowledged.text("/page/id")).await?;
    alerts.fire(&paging_labels("Ignored")).await?;
    let first = receiver.wait_for(sent_to("team", "Ignored")).await?;
    // The person on call is looked up when the step runs, not when the page opens.
    on_call.add_override().await?;

    let escalated = receiver.wait_for(sent_to("substitute", "Ignored")).await?;
    let id = first.text("/page/id");
    let deadline = parse_time(&on_call.page(id).await?["opened_at"])? + FIRST_STEP_WAIT;
    let delay = escalated.received_at.duration_since(deadline);
    ensure!((SignedDuration::ZERO..=MAX_ESCALATION_DELAY).contains(&delay), "the delay is {delay:#}");
    let url = format!("{EXTERNAL_URL}/ui/on-call?page={id}&tenant=default");
    let expected = json!({"id": id, "chain": "default", "step": 2, "person": "substitute", "url": url});
    check_fields(&escalated.body["page"], &expected)?;

    // The chain ends at the fallback receiver. Everyone who was notified also learns of the resolution.
    receiver.wait_for(sent_to("fallback", "Ignored")).await?;
    alerts.resolve(&paging_labels("Ignored")).await?;
    for path in ["team", "substitute", "fallback"] {
        let resolved = receiver.wait_for_nth(1, sent_to(path, "Ignored")).await?;
        ensure!(resolved.body["status"] == "resolved", "{resolved:?}");
    }
    let about_acknowledged =
        receiver.filter(|request| request.text("/groupLabels/alertname") == "Acknowledged");
    ensure!(about_acknowledged.len() == 1, "{about_acknowledged:?}");
    ensure!(
        receiver.filter(|request| request.path == "first-responder").is_empty(),
        "the override was ignored"
    );
    let expected = json!({"state": "acknowledged", "acknowledged_by": "first-responder", "step": 1});
    check_fields(&on_call.page(acknowledged.text("/page/id")).await?, &expected)
}

#[tokio::test(flavor = "multi_thread")]
async fn acknowledgement_ends_at_its_timeout_and_does_not_cover_a_new_alert() -> Result<()> {
    let fixture = NotificationFixture::with_chains(SINGLE_STEP_CHAIN).await?;
    let (receiver, tricord) = (&fixture.receiver, fixture.start().await?);
    let (alerts, on_call) = api_clients(&tricord.client());
    let labels = |severity: &str| json!({"alertname": "Down", "pager": "first-pager", "severity": severity});

    alerts.fire(&labels("warning")).await?;
    let first = receiver.wait_for(sent_to("first-responder", "Down")).await?;
    let id = first.text("/page/id");
    on_call.post(&format!("pages/{id}/acknowledge"), &json!({"duration": "500ms"})).await?;
    receiver.wait_for_nth(1, sent_to("first-responder", "Down")).await?;

    on_call.acknowledge(id).await?;
    alerts.fire(&labels("info")).await?;
    let joined = receiver.wait_for_nth(2, sent_to("first-responder", "Down")).await?;
    ensure!(joined.text("/alerts/0/labels/severity") == "info", "{joined:?}");

    // The link of the first notification covers only its alert.
    let link = |request: &ReceivedRequest| request.text("/page/acknowledgeURL").replace(EXTERNAL_URL, "");
    tricord.client().post_form(&link(&first), &[]).await?.success()?;
    check_fields(&on_call.page(id).await?, &json!({"state": "open", "alert_count": 2}))?;
    tricord.client().post_form(&link(&joined), &[]).await?.success()?;
    check_fields(&on_call.page(id).await?, &json!({"state": "acknowledged"}))?;

    // So does the revision of a screen.
    let shown = on_call.page(id).await?["revision"].take();
    alerts.fire(&labels("critical")).await?;
    let reopened = receiver.wait_for_nth(3, sent_to("first-responder", "Down")).await?;
    ensure!(reopened.alerts().len() == 3 && reopened.text("/page/id") == id, "{reopened:?}");
    on_call.post(&format!("pages/{id}/acknowledge?revision={shown}"), &json!({})).await?;
    check_fields(&on_call.page(id).await?, &json!({"state": "open", "severity": "critical"}))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Alertmanager"]
async fn webhook_of_a_real_alertmanager_opens_and_resolves_a_page() -> Result<()> {
    let fixture = NotificationFixture::with_chains(SINGLE_STEP_CHAIN).await?;
    let (receiver, tricord) = (&fixture.receiver, fixture.start().await?);
    let (own_alerts, on_call) = api_clients(&tricord.client());
    let url = tricord.client().url("/api/v1/on-call/webhook/default");
    let config = format!(
        "route: {{receiver: tricord, group_by: [alertname], group_wait: 100ms, group_interval: 500ms}}\n\
         receivers: [{{name: tricord, webhook_configs: [{{url: '{url}'}}]}}]\n"
    );
    let dir = tempfile::tempdir()?;
    let alertmanager = RealAlertmanager::start(dir.path(), &config)?;
    alertmanager.wait_ready().await?;
    let external = AlertmanagerApi::for_alertmanager(alertmanager.client.clone());

    let labels = json!({"alertname": "DiskFull", "instance": "a"});
    external.post_alerts(&[json!({"labels": labels, "annotations": {"summary": "5% left"}})]).await?;
    let paged = receiver.wait_for(sent_to("first-responder", "DiskFull")).await?;
    check_fields(
        &paged.body["alerts"][0],
        &json!({"labels": labels, "annotations": {"summary": "5% left"}}),
    )?;
    let id = paged.text("/page/id");
    let expected = json!({"state": "acknowledged", "source": "webhook", "title": "DiskFull: 5% left"});
    check_fields(&on_call.acknowledge(id).await?, &expected)?;
    ensure!(own_alerts.get("alerts").await? == json!([]), "the alert was routed a second time");

    external.resolve(&labels).await?;
    let resolved = receiver.wait_for_nth(1, sent_to("first-responder", "DiskFull")).await?;
    ensure!(resolved.body["status"] == "resolved" && resolved.text("/page/id") == id, "{resolved:?}");
    let pages = on_call.get("pages?state=resolved").await?;
    ensure!(items(&pages["pages"]).len() == 1 && id_of(&pages["pages"][0])? == id, "{pages}");
    Ok(())
}
