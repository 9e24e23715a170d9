//! Log rules apply to every ingestion protocol and are reloaded when their file changes.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::json;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tricord_testkit::{
    SingleProcess, TestClient, TestStream, eventually, free_ports, log_push_body, log_record, now_ns,
    resource_logs,
};

use crate::BINARY;
use crate::logs::shippers::check_lines;
use crate::rules::ensure_metric_value;

const TIMEOUT: Duration = Duration::from_secs(60);
const JSON: (&str, &str) = ("Content-Type", "application/json");

const INITIAL_RULES: &str = r#"
hash_key: { file: KEY }
rules:
  - { name: noise, match: '{service_name=~".+"} |= "noise"', action: drop }
  - { name: secrets, action: { mask: { find: 'password=(\S+)', hash: true } } }
"#;
/// The truncated HMAC of `hunter2`, from `printf hunter2 | openssl dgst -sha256 -hmac 0123456789abcdef`.
const HASHED_PASSWORD: &str = "deda27db21d02fd2c8f56d22f15960ff";

/// Replaces the rules file as Kubernetes updates a mounted ConfigMap: by switching a symlink to a new
/// directory.
fn mount_config_map(dir: &Path, version: &str, text: &str) -> Result<()> {
    fs::create_dir(dir.join(version))?;
    fs::write(dir.join(version).join("rules.yaml"), text)?;
    symlink(version, dir.join("next"))?;
    Ok(fs::rename(dir.join("next"), dir.join("data"))?)
}

/// Sends `line` once per protocol, each time with a service named after the protocol.
async fn send_via_all_protocols(tricord: &SingleProcess, syslog: &str, line: &str) -> Result<()> {
    let client = tricord.client();
    let time_ns = now_ns();
    let push = log_push_body(&[TestStream::new(&[("service", "loki")]).with_line(time_ns, line)]);
    let response = client.post("/loki/api/v1/push", &[JSON], push).await?;
    ensure!(response.status == 204, "{}", response.text());
    let document =
        format!("{{\"create\":{{}}}}\n{}\n", json!({"message": line, "service": {"name": "bulk"}}));
    let response = client.post("/elasticsearch/_bulk", &[JSON], document).await?.success()?.text();
    ensure!(response.contains("\"errors\":false"), "{response}");
    let journal = format!("_SYSTEMD_UNIT=journal.service\nMESSAGE={line}\n\n");
    let content_type = ("Content-Type", "application/vnd.fdo.journal");
    client.post("/journald/upload", &[content_type], journal).await?.success()?;
    let logs = resource_logs(&[("service.name", "otlp")], &[log_record(time_ns, line, &[])]);
    client.export_logs(&[logs]).await?;
    let mut stream = TcpStream::connect(syslog).await?;
    Ok(stream.write_all(format!("<30>1 - syslog syslog - - - {line}\n").as_bytes()).await?)
}

/// Waits until the stream of each protocol contains exactly the `expected` lines.
async fn wait_for_lines_in_all_streams(client: &TestClient, expected: &[&str]) -> Result<()> {
    for selector in [
        "{service=\"loki\"}",
        "{service_name=\"bulk\"}",
        "{_SYSTEMD_UNIT=\"journal.service\"}",
        "{service_name=\"otlp\"}",
        "{app_name=\"syslog\"}",
    ] {
        eventually(TIMEOUT, || check_lines(client, selector, expected)).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn rules_apply_to_all_protocols_and_reload() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let key = dir.path().join("key");
    fs::write(&key, "0123456789abcdef\n")?;
    let initial_rules = INITIAL_RULES.replace("KEY", &key.display().to_string());
    mount_config_map(dir.path(), "v1", &initial_rules)?;
    let file = dir.path().join("data/rules.yaml");
    let [port] = free_ports::<1>()?;
    let syslog = format!("127.0.0.1:{port}");
    let flags = [format!("--log-rules={}", file.display()), format!("--syslog-listen={syslog}")];
    let tricord = SingleProcess::builder(BINARY).flags(flags).start().await?;
    let client = tricord.client();

    send_via_all_protocols(&tricord, &syslog, "only noise").await?;
    send_via_all_protocols(&tricord, &syslog, "password=hunter2 one").await?;
    let hashed = format!("password={HASHED_PASSWORD} one");
    wait_for_lines_in_all_streams(&client, &[&hashed]).await?;
    let noise = "tricord_ingester_log_rule_records_total{rule=\"noise\",result=\"dropped\"}";
    eventually(TIMEOUT, || ensure_metric_value(&client, noise, "5")).await?;

    // An invalid file is reported in the metric and the log, and the previous rules stay active.
    let reload = "tricord_ingester_log_rules_last_reload_successful";
    ensure_metric_value(&client, reload, "1").await?;
    mount_config_map(dir.path(), "v2", "rules: [{name: secrets, action: {mask: {find: '('}}}]")?;
    eventually(TIMEOUT, || ensure_metric_value(&client, reload, "0")).await?;
    let log = tricord.log();
    let error_line =
        log.lines().find(|line| line.contains("keeping the previous configuration")).context("no error")?;
    ensure!(
        error_line.contains("rules.yaml") && error_line.contains("secrets") && error_line.contains("find: "),
        "{error_line}"
    );
    ensure!(!log.contains("0123456789abcdef"), "the log contains the hash key");
    send_via_all_protocols(&tricord, &syslog, "more noise").await?;
    eventually(TIMEOUT, || ensure_metric_value(&client, noise, "10")).await?;

    mount_config_map(
        dir.path(),
        "v3",
        "rules: [{name: new, action: {mask: {find: 'hunter2', replace: '***'}}}]",
    )?;
    eventually(TIMEOUT, || ensure_metric_value(&client, reload, "1")).await?;
    send_via_all_protocols(&tricord, &syslog, "noise by hunter2").await?;
    wait_for_lines_in_all_streams(&client, &[&hashed, "noise by ***"]).await?;
    Ok(())
}

/// Sends records with one timestamp that differ only in what the rules remove.
async fn send_records_that_rules_make_equal(client: &TestClient, time_ns: &str) -> Result<()> {
    for (pod, guesses) in [("a", ["1", "2"]), ("a", ["3", "4"]), ("b", ["1", "2"])] {
        let lines = guesses.map(|guess| (time_ns, format!("password={guess}")));
        let push = log_push_body(&[TestStream::new(&[("service", "loki"), ("pod", pod)]).with_lines(lines)]);
        client.post("/loki/api/v1/push", &[JSON], push).await?.success()?;
    }
    for line in ["password=1", "password=2"] {
        let logs = resource_logs(&[("service.name", "otlp")], &[log_record(time_ns, line, &[])]);
        client.export_logs(&[logs]).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn records_that_rules_make_equal_stay_distinct_and_are_retried_safely() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let file = dir.path().join("rules.yaml");
    let rules = r"rules:
  - { name: passwords, action: { mask: { find: 'password=(\S+)' } } }
  - { name: pods, action: { drop_labels: [pod] } }";
    fs::write(&file, rules)?;
    let flags = [format!("--log-rules={}", file.display())];
    let mut tricord = SingleProcess::builder(BINARY).flags(flags).start().await?;
    let time_ns = now_ns().to_string();
    send_records_that_rules_make_equal(&tricord.client(), &time_ns).await?;

    // Like any other ingester, the new process must get the key from the configuration store.
    tricord.terminate().await?;
    tricord.restart().await?;
    let client = tricord.client();
    send_records_that_rules_make_equal(&client, &time_ns).await?;

    check_lines(&client, "{service=\"loki\"}", &["password="; 6]).await?;
    check_lines(&client, "{service_name=\"otlp\"}", &["password="; 2]).await?;
    Ok(())
}

fn run_with_stdin(args: &[&str], stdin: &Path) -> Result<Output> {
    let stdin = Stdio::from(fs::File::open(stdin)?);
    Ok(Command::new(BINARY).args(args).stdin(stdin).output()?)
}

#[test]
fn invalid_rules_fail_startup_and_check_command() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let (file, lines) = (dir.path().join("rules.yaml"), dir.path().join("lines"));
    let path = file.display().to_string();
    fs::write(&lines, "one secret\nnoise\n")?;
    fs::write(&file, "rules: [{name: typo, action: dorp}]")?;
    let data = format!("--data-dir={}", dir.path().join("data").display());
    for args in [&["--log-rules", &path, &data][..], &["check-log-rules", &path]] {
        let output = run_with_stdin(args, &lines)?;
        let error = String::from_utf8(output.stderr)?;
        ensure!(!output.status.success() && error.contains(&path), "{error}");
        ensure!(error.contains("rule \"typo\": unknown variant `dorp`"), "{error}");
    }
    ensure!(!dir.path().join("data").exists(), "the server created its data directory despite invalid rules");

    let rules = r#"rules:
  - { name: noise, match: '{app="shop"} |= "noise"', action: drop }
  - { name: secrets, action: { mask: { find: secret } } }"#;
    fs::write(&file, rules)?;
    let output = run_with_stdin(&["check-log-rules", &path, "--stream", "{app=\"shop\"}"], &lines)?;
    let expected =
        "{app=\"shop\", service_name=\"shop\"} {detected_level=\"unknown\"} one \ndropped: noise\n";
    ensure!(String::from_utf8_lossy(&output.stdout) == expected, "{output:?}");
    Ok(())
}
