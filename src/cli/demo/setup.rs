//! Installs the demo's changes, tag table and rules. The demo continues without those that the server rejects.

use std::time::Duration;

use anyhow::Result;
use serde_json::json;
use tricord_api::client::prometheus::RuleAlertList;
use tricord_api::routes::{admin, correlation, incidents, rules};
use tricord_api::time::TimeParam;
use tricord_api::types::changes::NewChangeParams;
use tricord_api::types::correlation::ServiceParams;
use tricord_api::types::inspection::InspectParams;
use tricord_api::types::tags::TagUploadParams;
use tricord_cli::remote_write;
use tricord_demo::{NAMESPACE, SHOWCASE_ENVIRONMENT, Showcase};
use tricord_model::{Labels, METRIC_NAME, Sample};

use super::target::Target;

const TAG_TABLE: &str = "demo_owners";
const RULE_NAMESPACE: &str = "tricord-demo";
const RULES: &str = include_str!("rules.yaml");
/// The name and the interval of the group in [`RULES`].
const RULE_GROUP: &str = "shop";
const RULE_INTERVAL_MS: i64 = 15_000;
/// The series from which the ruler reads the time of a group's last evaluation.
const COMPLETED_METRIC: &str = "tricord_rule_group_completed";
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(60);
const INSPECTION_STEP_MS: usize = 120_000;
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Returns the notice that is printed before the demo writes to an existing server.
pub(super) fn describe_writes(tenant: Option<&str>) -> String {
    let tenant = tenant.map_or_else(|| "the default tenant".to_owned(), |name| format!("the tenant {name}"));
    format!(
        "Writing a simulated shop to {tenant}, with the environment {SHOWCASE_ENVIRONMENT}:
  - a week of metrics, an hour of traces, logs, profiles and changes, and live data until you press Ctrl-C
  - the tag table {TAG_TABLE}, and the incident that inspection finds
  - the rule namespace {RULE_NAMESPACE}, whose alerts go to the server's Alertmanagers
All of it stays on the server after the demo stops.
"
    )
}

pub(super) async fn record_changes(target: &Target, showcase: &Showcase) {
    for change in showcase.changes() {
        let service = ServiceParams {
            name: change.service.to_owned(),
            namespace: NAMESPACE.to_owned(),
            environment: SHOWCASE_ENVIRONMENT.to_owned(),
        };
        let params = NewChangeParams {
            service,
            kind: change.kind.to_owned(),
            version: change.version.clone(),
            description: change.description.to_owned(),
            time: Some(TimeParam(change.time_ms)),
            ..NewChangeParams::default()
        };

        let request = correlation::RECORD_CHANGE.request(&params).into_form();
        if let Err(rejection) = target.call_api(request.returning()).await {
            tracing::warn!(reason = rejection.reason, "cannot record a change; continuing without it");
        }
    }
}

/// Inspects the history of the incident up to `until_ms`, as the server would have if the data had arrived live.
pub(super) async fn inspect_history(target: &Target, incident_start_ms: i64, until_ms: i64) {
    for time_ms in (incident_start_ms..=until_ms).step_by(INSPECTION_STEP_MS).skip(1) {
        let request = incidents::UPDATE.request(&InspectParams { time: Some(TimeParam(time_ms)) });
        if let Err(rejection) = target.call_api(request.returning()).await {
            tracing::warn!(reason = rejection.reason, "cannot inspect the history; the incident opens later");
            return;
        }
    }
}

/// Moves the history from memory to disk, which frees memory and speeds up trace searches.
pub(super) async fn flush_history(target: &Target) {
    if let Err(rejection) = target.call_api(admin::FLUSH.request(&()).returning()).await {
        tracing::debug!(reason = rejection.reason, "cannot flush the history");
    }
}

pub(super) async fn upload_owners(target: &Target, showcase: &Showcase) -> Result<()> {
    let to_row = |service: &str| {
        let team = match service {
            "frontend" | "cart" | "checkout" => "storefront",
            "catalog" | "recommendation" | "ads" => "discovery",
            "payment" | "currency" => "payments",
            _ => "fulfillment",
        };
        json!({
            "service": service,
            "environment": SHOWCASE_ENVIRONMENT,
            "team": team,
            "owner": format!("{team}-oncall@example.com"),
            "runbook": format!("https://runbooks.example.com/shop/{service}"),
        })
    };
    let rows: Vec<_> = showcase.services().into_iter().map(to_row).collect();

    let request = correlation::PUT_TAG_TABLE.request(&TagUploadParams::default()).with_segment(TAG_TABLE)?;
    let request = request.with_body("application/json", serde_json::to_vec(&rows)?);
    if let Err(rejection) = target.call_api(request.returning()).await {
        tracing::warn!(reason = rejection.reason, "cannot upload the tag table; continuing without owners");
    }
    Ok(())
}

/// Installs the rules, and returns whether the server accepted them.
///
/// The group is first marked as evaluated up to `since_ms`. The ruler then catches up from there, as it does
/// after a restart, so that alerts get their real start times and recorded series get a history.
pub(super) async fn install_rules(target: &Target, since_ms: i64) -> Result<bool> {
    let time_ms = since_ms / RULE_INTERVAL_MS * RULE_INTERVAL_MS;
    let labels = Labels::from_pairs([
        (METRIC_NAME, COMPLETED_METRIC),
        ("namespace", RULE_NAMESPACE),
        ("rule_group", RULE_GROUP),
    ]);
    let marker = [(labels, Sample::float(time_ms, time_ms as f64 / 1e3))];
    target.remote_write(&remote_write::encode_request(&marker)?).await?;

    let request = rules::SET_GROUP.request(&()).with_segment(RULE_NAMESPACE)?;
    let result = target.call_api(request.with_body("application/yaml", RULES.into())).await;
    if let Err(rejection) = &result {
        tracing::warn!(reason = rejection.reason, "cannot install the rules; continuing without alerts");
    }
    Ok(result.is_ok())
}

/// Waits until the rules are evaluated up to `until_ms`, and until an alert fires if `expects_alert` is set.
/// Logs a warning after a timeout.
pub(super) async fn wait_for_rules(target: &Target, until_ms: i64, expects_alert: bool) {
    let last_evaluation_s = until_ms / RULE_INTERVAL_MS * RULE_INTERVAL_MS / 1_000;
    let query = format!(r#"{COMPLETED_METRIC}{{namespace="{RULE_NAMESPACE}"}} >= {last_evaluation_s}"#);
    let poll = async {
        while !target.has_results(&query).await.unwrap_or(false) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        while expects_alert && !has_firing_alert(target).await.unwrap_or(false) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    if tokio::time::timeout(CATCH_UP_TIMEOUT, poll).await.is_err() {
        tracing::warn!("timeout while waiting for the demo's rules; see /api/v1/rules for their state");
    }
}

async fn has_firing_alert(target: &Target) -> Result<bool> {
    let (list, _) = target.api.call(rules::ALERTS.request(&()).returning::<RuleAlertList>()).await?;
    Ok(list.alerts.iter().any(|alert| {
        let environment = alert.labels.get("deployment_environment_name");
        alert.state == "firing" && environment.is_some_and(|name| name == SHOWCASE_ENVIRONMENT)
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn constants_match_the_rule_group() {
        let group = tricord_rules::RuleGroup::parse(RULES).unwrap();
        assert_eq!((group.name.as_str(), group.interval_ms), (RULE_GROUP, Some(RULE_INTERVAL_MS)));
        assert!(group.align_to_interval);
    }
}
