//! The page for a rule's alert describes the incident, and external Alertmanagers still get the alert.

use anyhow::{Context, Result, bail, ensure};
use reqwest::Url;
use serde_json::{Value, json};
use tricord_testkit::eventually;

use crate::json_comparison::check_fields;
use crate::notifications::TIMEOUT;
use crate::notifications::fixture::{
    EXTERNAL_URL, NotificationFixture, SINGLE_STEP_CHAIN, api_clients, sent_to,
};
use crate::rules::causes::incident_traces;
use crate::rules::mock_alertmanager::MockAlertmanager;

const RULES: &str =
    "groups: [{name: g, interval: 1s, rules: [{alert: Slow, expr: slow > 0, labels: {pager: first-pager}}]}]";
/// The annotations that the ruler adds to this alert.
const HINTS: [&str; 6] =
    ["incident_cause", "incident_evidence", "logs_url", "owner", "recent_changes", "trace_url"];

#[tokio::test(flavor = "multi_thread")]
async fn page_names_the_cause_the_changes_and_the_owner() -> Result<()> {
    let mut external = MockAlertmanager::start().await?;
    let mut fixture = NotificationFixture::with_chains(SINGLE_STEP_CHAIN).await?;
    fixture.add_file("--rule-files", "rules.yaml", RULES)?;
    fixture.flags.push(format!("--alertmanager=http://{}", external.address));
    fixture
        .flags
        .extend(["--querier-span-metrics-interval=1s", "--rules-resend-delay=5s"].map(str::to_owned));
    let (receiver, tricord) = (&fixture.receiver, fixture.start().await?);
    let client = tricord.client();
    let (_, on_call) = api_clients(&client);

    client.export_traces(&incident_traces()).await?;
    client.request("PUT", "/api/v1/tags/owners", "service,team\nweb,Web team\n").await?.success()?;
    client.import("slow{job=\"k8s/web\",env=\"production\"} 1\n").await?;
    let first = receiver.wait_for(sent_to("first-responder", "Slow")).await?;

    // A notification waits only briefly for the analysis, so on a busy machine only a later one has the
    // cause.
    let page_id = first.text("/page/id");
    let paged = eventually(TIMEOUT, || async {
        let count = receiver.requests().len();
        let latest = receiver.wait_for_nth(count - 1, |_| true).await?;
        let expected = json!({"cause": "production/bank", "owner": "Web team"});
        let is_complete = latest.text("/context/recentChanges").contains("bank changed to version 2");
        if check_fields(&latest.body["context"], &expected).is_ok() && is_complete {
            return Ok(latest);
        }
        on_call.acknowledge(page_id).await?;
        on_call.post(&format!("pages/{page_id}/unacknowledge"), &json!({})).await?;
        receiver.wait_for_nth(count, |_| true).await?;
        bail!("incomplete context: {}", latest.body)
    })
    .await?;
    ensure!(paged.text("/context/evidence").contains(" Next: roll back "), "{paged:?}");
    let link = paged.text("/context/investigateURL");
    ensure!(link.starts_with(&format!("{EXTERNAL_URL}/ui/investigate?")), "{link}");
    let labels = json!({"alertname": "Slow", "env": "production", "job": "k8s/web", "pager": "first-pager"});
    let url = Url::parse(link)?;
    let (_, linked_alert) = url.query_pairs().find(|(name, _)| name == "alert").context("no alert")?;
    ensure!(serde_json::from_str::<Value>(&linked_alert)? == labels, "{link}");

    // An external Alertmanager gets the alert with its usual hints, and with nothing about the page.
    let notified = &paged.body["alerts"][0];
    check_fields(notified, &json!({"labels": labels}))?;
    let receive_hints = async {
        loop {
            let alert = external.next_alert(TIMEOUT).await?;
            check_fields(&alert, &json!({"labels": labels, "generatorURL": notified["generatorURL"]}))?;
            let mut annotations = alert["annotations"].as_object().into_iter().flatten();
            ensure!(annotations.all(|(name, _)| HINTS.contains(&name.as_str())), "{alert}");
            if alert["annotations"]["incident_cause"] == "production/bank" {
                return anyhow::Ok(());
            }
        }
    };
    tokio::time::timeout(TIMEOUT, receive_hints).await.context("the external Alertmanager got no cause")?
}
