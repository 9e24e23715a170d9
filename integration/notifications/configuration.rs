//! Invalid configurations, reloads, and the secrets in a configuration.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use axum::http::StatusCode;
use serde_json::json;
use tricord_testkit::free_ports;

use super::TIMEOUT;
use super::amtool::amtool;
use super::fixture::{NotificationFixture, PAGING_CONFIG, api_clients, sent_to};
use crate::storage::check::read_all_files;

const RELOAD_METRIC: &str = "tricord_notifications_config_last_reload_successful";

const UNSUPPORTED_RECEIVER: &str =
    "  - {name: legacy-pager, sns_configs: [{sigv4: {secret_key: hidden-key}, api_url: $RECEIVER/sns/}]}\n";

#[tokio::test(flavor = "multi_thread")]
async fn unsupported_receiver_is_rejected_by_name_at_startup() -> Result<()> {
    let fixture =
        NotificationFixture::with_routing(&format!("{PAGING_CONFIG}{UNSUPPORTED_RECEIVER}")).await?;
    let error = format!("{:#}", fixture.start().await.err().context("the server started")?);
    for expected in ["exited during startup", "alertmanager.yaml", "legacy-pager", "sns_configs"] {
        ensure!(error.contains(expected), "no {expected} in {error}");
    }
    ensure!(!error.contains(SECRET_PREFIX), "{error}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_reload_keeps_the_previous_configuration() -> Result<()> {
    let fixture = NotificationFixture::with_routing(PAGING_CONFIG).await?;
    let (receiver, tricord) = (&fixture.receiver, fixture.start().await?);
    let client = tricord.client();
    let (alerts, _) = api_clients(&client);
    let moved = PAGING_CONFIG.replace("$RECEIVER/team", "$RECEIVER/moved");

    fixture.write("alertmanager.yaml", &format!("{moved}{UNSUPPORTED_RECEIVER}"))?;
    client.wait_for_metric(TIMEOUT, RELOAD_METRIC, 0.0).await?;
    alerts.fire(&json!({"alertname": "Down", "instance": "a"})).await?;
    receiver.wait_for(sent_to("team", "Down")).await?;

    // A valid file takes effect, and does not cause notifications by itself.
    fixture.write("alertmanager.yaml", &moved)?;
    client.wait_for_metric(TIMEOUT, RELOAD_METRIC, 1.0).await?;
    alerts.fire(&json!({"alertname": "Down", "instance": "b"})).await?;
    let next = receiver.wait_for(sent_to("moved", "Down")).await?;
    ensure!(next.alerts().len() == 2 && receiver.requests().len() == 2, "{:?}", receiver.requests());
    let log = tricord.log();
    ensure!(log.contains("legacy-pager") && !log.contains(SECRET_PREFIX), "{log}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_file_of_another_tenant_does_not_block_a_reload() -> Result<()> {
    let fixture = NotificationFixture::new().await?;
    let own = fixture.write("own.yaml", PAGING_CONFIG)?;
    let other = fixture.write("other.yaml", PAGING_CONFIG)?;
    let flag = format!("--alertmanager-config={},bank@{}", own.display(), other.display());
    let tricord = tricord_testkit::SingleProcess::builder(crate::BINARY).flags([flag]).start().await?;
    let client = tricord.client();

    fixture.write("other.yaml", "route: [")?;
    fixture.write("own.yaml", &PAGING_CONFIG.replace("$RECEIVER/team", "$RECEIVER/moved"))?;
    let response = client.post("/-/reload", &[], "").await?;
    ensure!(response.text().contains("tenant bank"), "{}", response.text());

    api_clients(&client).0.fire(&json!({"alertname": "Down"})).await?;
    fixture.receiver.wait_for(sent_to("moved", "Down")).await?;
    client.wait_for_metric(TIMEOUT, RELOAD_METRIC, 0.0).await
}

/// Every secret in this module starts with this text.
const SECRET_PREFIX: &str = "hidden-";

/// Nothing listens on `CLOSED_ADDRESS`. The other integrations fail with a response that repeats their
/// secrets.
const CONFIG_WITH_SECRETS: &str = "
global:
  smtp_smarthost: CLOSED_ADDRESS
  smtp_from: tricord@example.com
  smtp_auth_username: tricord
  smtp_auth_password: hidden-smtp-password
  slack_api_url: $RECEIVER/slack/hidden-slack-path
route: {receiver: all, group_by: [alertname], group_wait: 100ms}
receivers:
  - name: all
    webhook_configs:
      - url: $RECEIVER/webhook?token=hidden-webhook-token
        http_config: {authorization: {credentials: hidden-bearer-token}}
      - url: http://CLOSED_ADDRESS/hidden-webhook-path
        http_config: {basic_auth: {username: tricord, password: hidden-basic-password}}
    email_configs: [{to: team@example.com}]
    slack_configs: [{channel: '#alerts'}]
    pagerduty_configs: [{url: $RECEIVER/pagerduty, routing_key: hidden-routing-key}]
    dingtalk_configs:
      - {url: '$RECEIVER/dingtalk?access_token=hidden-dingtalk-token', secret: hidden-dingtalk-secret}
    wecom_configs: [{url: '$RECEIVER/wecom?key=hidden-wecom-key'}]
    feishu_configs: [{url: $RECEIVER/feishu/hidden-feishu-token, secret: hidden-feishu-secret}]
";
const ON_CALL_WITH_SECRETS: &str = "
link_secret: hidden-link-secret-0123456789
hooks:
  restart: {url: '$RECEIVER/restart?token=hidden-hook-token', snapshot_range: 0s}
escalation_chains:
  default: {receivers: [all], steps: [{hook: restart, wait: 1h}], fallback_receiver: all}
";
/// The path of each integration that reaches the receiver, and its secrets.
const ECHOED_SECRETS: [(&str, &str); 7] = [
    ("webhook", "token=hidden-webhook-token Bearer hidden-bearer-token"),
    ("slack/hidden-slack-path", "/slack/hidden-slack-path"),
    ("pagerduty", "hidden-routing-key"),
    ("dingtalk", "access_token=hidden-dingtalk-token"),
    ("wecom", "key=hidden-wecom-key"),
    ("feishu/hidden-feishu-token", "/feishu/hidden-feishu-token"),
    ("restart", "token=hidden-hook-token"),
];
/// The number of integrations and hooks in the two files.
const DESTINATION_COUNT: usize = 9;

/// Returns whether a file below `dir` contains `text`.
fn is_stored(dir: &Path, text: &str) -> Result<bool> {
    Ok(read_all_files(dir)?.values().any(|bytes| String::from_utf8_lossy(bytes).contains(text)))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Alertmanager"]
async fn secrets_stay_out_of_responses_logs_metrics_and_stored_data() -> Result<()> {
    let [closed_port] = free_ports::<1>()?;
    let config = CONFIG_WITH_SECRETS.replace("CLOSED_ADDRESS", &format!("127.0.0.1:{closed_port}"));
    let mut fixture = NotificationFixture::with_routing(&config).await?;
    fixture.add_file("--on-call-config", "on-call.yaml", ON_CALL_WITH_SECRETS)?;
    let (receiver, mut tricord) = (&fixture.receiver, fixture.start().await?);
    let client = tricord.client();
    let (alerts, on_call) = api_clients(&client);
    let reject_next_requests = || {
        for (path, secrets) in ECHOED_SECRETS {
            receiver.respond_next(path, (StatusCode::FORBIDDEN, format!("access denied for {secrets}")));
        }
    };

    reject_next_requests();
    alerts.fire(&json!({"alertname": "Down"})).await?;
    on_call.wait_for_events("event=notification_retrying", DESTINATION_COUNT).await?;
    reject_next_requests();
    let mut outputs = vec![on_call.post("test", &json!({"receiver": "all"})).await?.to_string()];
    for route in ["status", "receivers", "alerts", "alerts/groups"] {
        outputs.push(alerts.get(route).await?.to_string());
    }
    for route in ["status", "pages", "schedules", "history", "noise"] {
        outputs.push(on_call.get(route).await?.to_string());
    }
    outputs.push(client.metrics_text().await?);
    // amtool must be able to load the redacted configuration, although it knows none of the chat services.
    outputs.push(amtool(&tricord, "config routes test alertname=Down").await?);
    // Without a shutdown, the logs of the storage engines are neither flushed nor compressed.
    tricord.kill().await?;
    outputs.push(tricord.log());

    for output in &outputs {
        ensure!(!output.contains(SECRET_PREFIX), "a secret is in {output}");
    }
    ensure!(outputs[0].contains("access denied"), "the errors have no details: {}", outputs[0]);
    ensure!(is_stored(&tricord.data_dir(), "access denied")?, "the search cannot read the stored errors");
    ensure!(!is_stored(&tricord.data_dir(), SECRET_PREFIX)?, "a secret is in the data directory");
    Ok(())
}
