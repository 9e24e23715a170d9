//! Tests that alerts carry the ranked cause, recent changes and the owner from a tag table, and that incidents
//! keep environments and tenants apart.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tokio::time::timeout;
use tricord_testkit::{
    ClusterTopology, LocalCluster, SingleProcess, SpanKind, TestClient, TestSpan, eventually, resource_spans,
};

use super::mock_alertmanager::MockAlertmanager;
use super::{BINARY, TIMEOUT, write_file};
use crate::faults::oracle::now_ms;

const RULES: &str = "groups: [{name: g, interval: 1s, rules: [{alert: Broken, expr: broken > 0}]}]";
/// How long before the test the incident starts.
const INCIDENT_AGE_MS: i64 = 280_000;
/// How long before the test the first trace starts.
const HISTORY_MS: i64 = 65 * 60_000;

/// The latest notification of each alert, by its `case` label.
type Notifications = BTreeMap<String, Value>;

/// One call from `web` to another service. Both are in the namespace `store`.
struct Call {
    environment: &'static str,
    callee: &'static str,
    version: &'static str,
    duration_ms: i64,
    is_failed: bool,
}

impl Call {
    /// Returns the resource spans of a trace that starts at `start_ms`.
    fn to_resources(&self, start_ms: i64) -> [Value; 2] {
        // Span metrics deduplicate spans by the last 8 bytes of the trace ID, so these must be unique.
        let trace_id = format!("{start_ms:031x}{}", u8::from(self.is_failed));
        let duration_ms = self.duration_ms + start_ms / 1000 % 3;
        let span = |id: i64, kind: SpanKind| {
            let [start_ns, end_ns] = [id, duration_ms + 8 - id].map(|ms| (start_ms + ms) * 1_000_000);
            TestSpan::new(trace_id.as_str(), id, "pay", start_ns, end_ns)
                .with_parent(id - 1)
                .with_kind(kind)
                .with_error(self.is_failed)
        };
        let resource = |name: &str, version: &str, spans: &[TestSpan]| {
            let attributes = [
                ("service.name", name),
                ("service.namespace", "store"),
                ("service.version", version),
                ("deployment.environment.name", self.environment),
                ("team", "Attribute team"),
            ];
            resource_spans(&attributes, spans)
        };
        [
            resource("web", "1", &[span(1, SpanKind::Server), span(2, SpanKind::Client)]),
            resource(self.callee, self.version, &[span(3, SpanKind::Server)]),
        ]
    }
}

/// Returns resource spans. In production, a deployment makes `bank` slow, but no call fails. In staging, the
/// calls to `mail` fail, and there is no baseline for a ranking.
pub(crate) fn incident_traces() -> Vec<Value> {
    let now_ms = now_ms();
    let incident_ms = now_ms - INCIDENT_AGE_MS;
    let healthy =
        Call { environment: "production", callee: "bank", version: "1", duration_ms: 10, is_failed: false };
    let slow = Call { version: "2", duration_ms: 500, ..healthy };
    let failing = Call { environment: "staging", callee: "mail", is_failed: true, ..healthy };
    let mut resources = Vec::new();
    for (call, range_ms, step_ms) in [
        (&healthy, now_ms - HISTORY_MS..incident_ms, 10_000),
        (&slow, incident_ms..now_ms, 2_000),
        (&failing, now_ms - 40_000..now_ms, 2_000),
    ] {
        resources.extend(range_ms.step_by(step_ms).flat_map(|start_ms| call.to_resources(start_ms)));
    }
    resources
}

fn flags(dir: &Path, alertmanager: &MockAlertmanager) -> Result<Vec<String>> {
    let rules = write_file(dir, "rules.yaml", RULES)?;
    Ok(vec![
        format!("--rule-files={0},other@{0}", rules.display()),
        format!("--alertmanager=http://{}", alertmanager.address),
        "--rules-incidents=true".to_owned(),
        "--rules-resend-delay=2s".to_owned(),
        "--rules-services=[{service: mail, owner: Configured team}]".to_owned(),
        "--querier-span-metrics-interval=1s".to_owned(),
    ])
}

/// Receives notifications until the alert `case` has all `expected` annotations, and returns that alert.
/// Fails if the labels of any alert change.
async fn wait_for_alert(
    alertmanager: &mut MockAlertmanager,
    latest: &mut Notifications,
    case: &str,
    expected: &[(&str, &str)],
) -> Result<Value> {
    let is_complete =
        |alert: &&Value| expected.iter().all(|(name, text)| alert["annotations"][*name] == *text);
    let receive = async {
        loop {
            if let Some(alert) = latest.get(case).filter(is_complete) {
                return anyhow::Ok(alert.clone());
            }
            let alert = alertmanager.next_alert(TIMEOUT).await?;
            let (key, labels) = (alert["labels"]["case"].as_str().context("no case")?, &alert["labels"]);
            if let Some(previous) = latest.insert(key.to_owned(), alert.clone()) {
                ensure!(previous["labels"] == *labels, "the labels changed from {previous} to {alert}");
            }
        }
    };
    let result = timeout(TIMEOUT, receive).await;
    result.with_context(|| format!("expected {expected:?}, but the last alert is {:?}", latest.get(case)))?
}

async fn check_alerts(
    ingester: &TestClient,
    proxy: &TestClient,
    alertmanager: &mut MockAlertmanager,
) -> Result<()> {
    // A new cluster rejects writes until its shards have primaries.
    let resources = incident_traces();
    eventually(TIMEOUT, || ingester.export_traces(&resources)).await?;
    let owners = "service,team\nweb,Tagged team\nmail,Tagged team\n";
    eventually(TIMEOUT, || async { proxy.request("PUT", "/api/v1/tags/owners", owners).await?.success() })
        .await?;

    // The prefix of `job` is a Kubernetes namespace, which differs from `service.namespace`.
    let series = |case: &str, name: &str, environment: &str| {
        format!("broken{{case=\"{case}\",job=\"k8s/{name}\",env=\"{environment}\"}} 1\n")
    };
    let first_series = [
        series("slow", "web", "production"),
        series("failing", "web", "staging"),
        // `till` has no spans, so only `target_info` knows its namespace and its owner.
        series("untraced", "till", "production"),
        "target_info{job=\"store/till\",team=\"Till team\"} 1\n".to_owned(),
    ];
    ingester.import(&first_series.concat()).await?;
    ingester.clone().with_tenant("other").import(&series("other", "web", "production")).await?;
    let latest = &mut Notifications::new();
    let expected = [
        ("incident_cause", "production/bank"),
        ("recent_changes", "bank changed to version 2 within the last hour"),
        ("owner", "Tagged team"),
    ];
    wait_for_alert(alertmanager, latest, "slow", &expected).await?;
    let evidence = "20 of 20 calls to mail failed in the last 5 minutes; failing call path: web → mail";
    let expected = [("incident_cause", "staging/mail"), ("incident_evidence", evidence)];
    let failing = wait_for_alert(alertmanager, latest, "failing", &expected).await?;
    ensure!(failing["annotations"]["recent_changes"].is_null(), "{failing}");

    // Both causes are known now, so they decide the labels of new alerts.
    for (case, name, environment, owner, incident, role) in [
        ("ranked", "web", "production", "Tagged team", "production/bank", "symptom"),
        ("symptom", "web", "staging", "Tagged team", "staging/mail", "symptom"),
        ("cause", "mail", "staging", "Configured team", "staging/mail", "cause"),
    ] {
        ingester.import(&series(case, name, environment)).await?;
        let alert = wait_for_alert(alertmanager, latest, case, &[("owner", owner)]).await?;
        ensure!(
            alert["labels"]["incident"] == incident && alert["labels"]["incident_role"] == role,
            "{alert}"
        );
    }
    ingester.import(&series("attribute", "bank", "production")).await?;
    wait_for_alert(alertmanager, latest, "attribute", &[("owner", "Attribute team")]).await?;
    wait_for_alert(alertmanager, latest, "untraced", &[("owner", "Till team")]).await?;

    let other = wait_for_alert(alertmanager, latest, "other", &[]).await?;
    ensure!(other["labels"]["incident"] == "other:production/Broken web", "{other}");
    ensure!(other["annotations"].as_object().is_none_or(serde_json::Map::is_empty), "{other}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn single_process_enriches_alerts_with_causes_changes_and_owners() -> Result<()> {
    let (dir, mut alertmanager) = (tempfile::tempdir()?, MockAlertmanager::start().await?);
    let tricord = SingleProcess::builder(BINARY).flags(flags(dir.path(), &alertmanager)?).start().await?;
    check_alerts(&tricord.client(), &tricord.client(), &mut alertmanager).await
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_enriches_alerts_like_a_single_process() -> Result<()> {
    let (dir, mut alertmanager) = (tempfile::tempdir()?, MockAlertmanager::start().await?);
    let mut topology = ClusterTopology::default();
    topology.flags.extend(flags(dir.path(), &alertmanager)?);
    let cluster = LocalCluster::start(BINARY, &topology).await?;
    check_alerts(&cluster.ingester()?, &cluster.proxy()?, &mut alertmanager).await
}
