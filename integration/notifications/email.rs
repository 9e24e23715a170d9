//! Sends mail to a real SMTP server, which requires STARTTLS and authentication.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use axum::http::StatusCode;
use serde_json::json;
use tricord_testkit::{TestProcess, free_ports};

use super::fixture::{NotificationFixture, api_clients};
use crate::client_scripts::python_script;
use crate::json_comparison::check_fields;
use crate::security::web_config::write_certificate;
use crate::webhook_receiver::ReceivedRequest;

const CONFIG: &str = "
global:
  smtp_smarthost: localhost:PORT
  smtp_from: Tricord <tricord@example.com>
  smtp_auth_username: tricord
  smtp_auth_password: right-password
route: {receiver: mail, group_by: [alertname], group_wait: 100ms}
receivers:
  - name: mail
    email_configs:
      - to: first-responder@example.com, substitute@example.com
        tls_config: {ca_file: ca.pem}
  - name: wrong-password
    email_configs: [{to: team@example.com, auth_password: incorrect-password, tls_config: {ca_file: ca.pem}}]
  - name: untrusted-certificate
    email_configs: [{to: team@example.com}]
";

/// Starts an SMTP server that forwards its messages to the fixture's receiver.
async fn start_smtp_server(fixture: &NotificationFixture, port: u16) -> Result<TestProcess> {
    let dir = fixture.dir.path();
    write_certificate(dir)?;
    let mut command = python_script("venv", "smtp_server.py")?;
    command.arg(port.to_string()).arg(dir).args(["tricord", "right-password", &fixture.receiver.url]);
    let args: Vec<String> = command.get_args().map(|arg| arg.to_string_lossy().into_owned()).collect();
    let python = Path::new(command.get_program());
    let server = TestProcess::start_with_exact_args("smtp", python, &args, &dir.join("smtp.log"))?;
    fixture.receiver.wait_for(|request| request.path == "ready").await.with_context(|| server.log())?;
    Ok(server)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the Python clients"]
async fn mail_is_escaped_and_keeps_its_message_id_when_retried() -> Result<()> {
    let [port] = free_ports::<1>()?;
    let fixture = NotificationFixture::with_routing(&CONFIG.replace("PORT", &port.to_string())).await?;
    let _server = start_smtp_server(&fixture, port).await?;
    let (receiver, tricord) = (&fixture.receiver, fixture.start().await?);
    let (alerts, on_call) = api_clients(&tricord.client());
    let is_mail = |request: &ReceivedRequest| request.path == "mail";

    receiver.respond_next("mail", StatusCode::SERVICE_UNAVAILABLE);
    let summary = "<script>alert(1)</script> & 磁盘已满";
    let labels = json!({"alertname": "DiskFull", "instance": "ü\r\nBcc: other@example.com"});
    let alert = json!({"labels": labels, "annotations": {"summary": summary}});
    alerts.post_alerts(&[alert]).await?;
    let (deferred, mail) = (receiver.wait_for(is_mail).await?, receiver.wait_for_nth(1, is_mail).await?);

    let recipients = ["first-responder@example.com", "substitute@example.com"];
    check_fields(&mail.body, &json!({"sender": "tricord@example.com", "recipients": recipients}))?;
    let headers = &mail.body["headers"];
    ensure!(mail.text("/headers/subject").starts_with("[FIRING:1] DiskFull"), "{headers}");
    ensure!(mail.text("/headers/subject").contains('ü') && headers["bcc"].is_null(), "{headers}");
    ensure!(mail.text("/headers/content-type").starts_with("multipart/alternative"), "{headers}");
    let html = mail.text("/parts/html");
    ensure!(html.contains("&lt;script&gt;alert(1)&lt;/script&gt; &amp; 磁盘已满"), "{html}");
    ensure!(!html.contains("<script"), "{html}");
    ensure!(mail.text("/parts/plain").contains(summary), "{}", mail.body);

    let sent = on_call.wait_for_events("event=notification_sent", 1).await?;
    let key = sent[0]["key"].as_str().context("no key")?;
    ensure!(mail.text("/headers/message-id").starts_with(&format!("<{key}@")), "{key}: {headers}");
    ensure!(deferred.body["headers"]["message-id"] == headers["message-id"], "{}", deferred.body);

    for (name, reason) in [("wrong-password", "535"), ("untrusted-certificate", "certificate")] {
        let results = on_call.post("test", &json!({"receiver": name})).await?;
        let error = results["results"][0]["error"].as_str().unwrap_or_default();
        ensure!(error.contains(reason) && !error.contains("incorrect-password"), "{results}");
    }
    ensure!(receiver.filter(is_mail).len() == 2, "mail was sent without authentication or verification");
    Ok(())
}
