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
use tricord_testkit::{Client, Single, eventually, free_ports};

use crate::logs::shippers::{finds, now_ns};

const BINARY: &str = env!("CARGO_BIN_EXE_tricord");
const LIMIT: Duration = Duration::from_secs(60);
const JSON: (&str, &str) = ("Content-Type", "application/json");

const FIRST: &str = r#"
hash_key: { file: KEY }
rules:
  - { name: noise, match: '{service_name=~".+"} |= "noise"', action: drop }
  - { name: secrets, action: { mask: { find: 'password=(\S+)', hash: true } } }
"#;
/// The truncated HMAC of `hunter2`, from `printf hunter2 | openssl dgst -sha256 -hmac 0123456789abcdef`.
const HASHED: &str = "deda27db21d02fd2c8f56d22f15960ff";

/// Replaces the rules file as Kubernetes updates a mounted ConfigMap: by switching a symlink to a new
/// directory.
fn mount(dir: &Path, version: &str, text: &str) -> Result<()> {
    fs::create_dir(dir.join(version))?;
    fs::write(dir.join(version).join("rules.yaml"), text)?;
    symlink(version, dir.join("next"))?;
    Ok(fs::rename(dir.join("next"), dir.join("data"))?)
}

/// Sends `line` once per protocol, each time with a service named after the protocol.
async fn send(tricord: &Single, syslog: &str, line: &str) -> Result<()> {
    let (client, now) = (tricord.client(), now_ns()?.to_string());
    let push = json!({"streams": [{"stream": {"service": "loki"}, "values": [[now, line]]}]});
    let answer = client.post("/loki/api/v1/push", &[JSON], push.to_string()).await?;
    ensure!(answer.status == 204, "{}", answer.text());
    let document =
        format!("{{\"create\":{{}}}}\n{}\n", json!({"message": line, "service": {"name": "bulk"}}));
    let answer = client.post("/elasticsearch/_bulk", &[JSON], document).await?.success()?.text();
    ensure!(answer.contains("\"errors\":false"), "{answer}");
    let journal = format!("_SYSTEMD_UNIT=journal.service\nMESSAGE={line}\n\n");
    let form = ("Content-Type", "application/vnd.fdo.journal");
    client.post("/journald/upload", &[form], journal).await?.success()?;
    let resource = json!({"attributes": [{"key": "service.name", "value": {"stringValue": "otlp"}}]});
    let record = json!({"timeUnixNano": now, "body": {"stringValue": line}});
    let logs = json!({"resourceLogs": [{"resource": resource, "scopeLogs": [{"logRecords": [record]}]}]});
    client.post("/v1/logs", &[JSON], logs.to_string()).await?.success()?;
    let mut stream = TcpStream::connect(syslog).await?;
    Ok(stream.write_all(format!("<30>1 - syslog syslog - - - {line}\n").as_bytes()).await?)
}

/// Waits until the stream of each protocol contains exactly the `expected` lines.
async fn all_have(client: &Client, expected: &[&str]) -> Result<()> {
    for selector in [
        "{service=\"loki\"}",
        "{service_name=\"bulk\"}",
        "{_SYSTEMD_UNIT=\"journal.service\"}",
        "{service_name=\"otlp\"}",
        "{app_name=\"syslog\"}",
    ] {
        eventually(LIMIT, || finds(client, selector, expected)).await?;
    }
    Ok(())
}

/// Checks that `/metrics` reports `value` for `series`, which includes the name and labels.
async fn metric(client: &Client, series: &str, value: &str) -> Result<()> {
    let metrics = client.get("/metrics", &[]).await?.success()?.text();
    ensure!(
        metrics.lines().any(|line| line == format!("{series} {value}")),
        "no {series} {value} in\n{metrics}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn rules_hold_for_all_protocols_and_follow_their_file() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let key = dir.path().join("key");
    fs::write(&key, "0123456789abcdef\n")?;
    let first = FIRST.replace("KEY", &key.display().to_string());
    mount(dir.path(), "v1", &first)?;
    let file = dir.path().join("data/rules.yaml");
    let [port] = free_ports::<1>()?;
    let syslog = format!("127.0.0.1:{port}");
    let flags = [format!("--log-rules={}", file.display()), format!("--syslog-listen={syslog}")];
    let tricord = Single::builder(BINARY).flags(flags).start().await?;
    let client = tricord.client();

    send(&tricord, &syslog, "only noise").await?;
    send(&tricord, &syslog, "password=hunter2 one").await?;
    let hashed = format!("password={HASHED} one");
    all_have(&client, &[&hashed]).await?;
    let noise = "tricord_ingester_log_rule_records_total{rule=\"noise\",result=\"dropped\"}";
    eventually(LIMIT, || metric(&client, noise, "5")).await?;

    // An invalid file is reported in the metric and the log, and the previous rules stay active.
    let reload = "tricord_ingester_log_rules_last_reload_successful";
    metric(&client, reload, "1").await?;
    mount(dir.path(), "v2", "rules: [{name: secrets, action: {mask: {find: '('}}}]")?;
    eventually(LIMIT, || metric(&client, reload, "0")).await?;
    let log = tricord.log();
    let told = log.lines().find(|line| line.contains("the former ones stay in force")).context("no error")?;
    ensure!(told.contains("rules.yaml") && told.contains("secrets") && told.contains("find: "), "{told}");
    ensure!(!log.contains("0123456789abcdef"), "the log has the key");
    send(&tricord, &syslog, "more noise").await?;
    eventually(LIMIT, || metric(&client, noise, "10")).await?;

    mount(dir.path(), "v3", "rules: [{name: new, action: {mask: {find: 'hunter2', replace: '***'}}}]")?;
    eventually(LIMIT, || metric(&client, reload, "1")).await?;
    send(&tricord, &syslog, "noise by hunter2").await?;
    all_have(&client, &[&hashed, "noise by ***"]).await?;
    Ok(())
}

fn run(args: &[&str], stdin: &Path) -> Result<Output> {
    let stdin = Stdio::from(fs::File::open(stdin)?);
    Ok(Command::new(BINARY).args(args).stdin(stdin).output()?)
}

#[test]
fn a_broken_file_is_refused_at_the_start_and_by_the_check() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let (file, lines) = (dir.path().join("rules.yaml"), dir.path().join("lines"));
    let path = file.display().to_string();
    fs::write(&lines, "one secret\nnoise\n")?;
    fs::write(&file, "rules: [{name: typo, action: dorp}]")?;
    let data = format!("--data-dir={}", dir.path().join("data").display());
    for args in [&["--log-rules", &path, &data][..], &["check-log-rules", &path]] {
        let output = run(args, &lines)?;
        let error = String::from_utf8(output.stderr)?;
        ensure!(!output.status.success() && error.contains(&path), "{error}");
        ensure!(error.contains("rule \"typo\": unknown variant `dorp`"), "{error}");
    }
    ensure!(!dir.path().join("data").exists(), "it has begun to start");

    let rules = r#"rules:
  - { name: noise, match: '{app="shop"} |= "noise"', action: drop }
  - { name: secrets, action: { mask: { find: secret } } }"#;
    fs::write(&file, rules)?;
    let output = run(&["check-log-rules", &path, "--stream", "{app=\"shop\"}"], &lines)?;
    let expected =
        "{app=\"shop\", service_name=\"shop\"} {detected_level=\"unknown\"} one \ndropped: noise\n";
    ensure!(String::from_utf8_lossy(&output.stdout) == expected, "{output:?}");
    Ok(())
}
