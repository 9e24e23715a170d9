//! The log commands of the CLI: `tricord query` with LogQL, and `tricord logs`, including `--follow` across a
//! server restart.

use std::io::{BufRead, BufReader};
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rustix::process::Signal;
use serde_json::Value;
use tricord_testkit::{SingleProcess, TestClient, TestProcess, TestStream, eventually, now_ns};

use crate::BINARY;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Pushes `lines` for a service, with timestamps `age_s` seconds in the past.
async fn push(client: &TestClient, service: &str, age_s: u64, lines: &[&str]) -> Result<()> {
    let first_ns = now_ns() - age_s * 1_000_000_000;
    let stream = TestStream::new(&[("service_name", service)]).with_lines((first_ns..).zip(lines));
    client.push_logs(&[stream]).await
}

async fn run_tricord(url: &str, arguments: &[&str]) -> Result<Output> {
    let mut command = tokio::process::Command::new(BINARY);
    Ok(command.args(arguments).args(["--url", url]).output().await?)
}

/// Runs a command that must succeed, and returns its stdout.
async fn run_ok(url: &str, arguments: &[&str]) -> Result<String> {
    let output = run_tricord(url, arguments).await?;
    ensure!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

fn strip_timestamps(output: &str) -> Vec<&str> {
    output.lines().map(|line| line.split_once(' ').map_or(line, |(_, rest)| rest)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn query_command_supports_promql_and_logql() -> Result<()> {
    let single = SingleProcess::start(BINARY).await?;
    let (client, url) = (single.client(), single.http());
    client.import("up{service_name=\"shop\"} 7\n").await?;
    push(&client, "shop", 9, &["error: no tea", "all is well"]).await?;
    push(&client, "cart", 5, &["level=warn msg=slow took=7"]).await?;

    let found = run_ok(url, &["query", "{service_name=\"shop\"} |= \"tea\""]).await?;
    ensure!(strip_timestamps(&found) == ["ERROR shop: error: no tea"], "{found}");
    // A bare selector is parsed as PromQL unless `--language logql` is given.
    let found = run_ok(url, &["query", "{service_name=\"shop\"}"]).await?;
    ensure!(found.contains("up{service_name=\"shop\"}  7"), "{found}");
    let hint = run_tricord(url, &["query", "{service_name=\"cart\"}"]).await?;
    ensure!(String::from_utf8_lossy(&hint.stderr).contains("--language logql"), "{hint:?}");
    let logql_args =
        ["query", "--language", "logql", "{service_name=~\".+\"}", "--limit", "2", "--since", "5m"];
    let found = run_ok(url, &logql_args).await?;
    ensure!(found.contains("shop: all is well") && found.lines().count() == 2, "{found}");
    let metric_query = "sum by (msg) (sum_over_time({service_name=\"cart\"} | logfmt | unwrap took [5m]))";
    let found = run_ok(url, &["query", metric_query]).await?;
    ensure!(found.contains("{msg=\"slow\"}  7"), "{found}");
    let found: Value = serde_json::from_str(&run_ok(url, &["query", "--json", metric_query]).await?)?;
    ensure!(found["data"]["resultType"] == "vector", "{found}");
    let found = run_ok(url, &["query", "--explain", "{service_name=\"shop\"} |= \"tea\""]).await?;
    for expected in ["line must contain \"tea\"", "[2 lines of 1 stream", "node 1, "] {
        ensure!(found.contains(expected), "{expected:?} is not in {found}");
    }
    let rejected = run_tricord(url, &["query", "{service_name=\"shop\"} |= tea"]).await?;
    ensure!(!rejected.status.success() && rejected.stdout.is_empty(), "{rejected:?}");

    let found = run_ok(url, &["logs"]).await?;
    let expected_lines =
        ["ERROR shop: error: no tea", "shop: all is well", " WARN cart: level=warn msg=slow took=7"];
    let lines = strip_timestamps(&found);
    ensure!(
        lines.len() == 3 && lines.iter().zip(expected_lines).all(|(line, end)| line.ends_with(end)),
        "{found}"
    );
    let found = run_ok(url, &["logs", "-n", "1", "--json", "!= \"warn\""]).await?;
    let line: Value = serde_json::from_str(&found).with_context(|| found.clone())?;
    ensure!(line["line"] == "all is well" && line["labels"]["service_name"] == "shop", "{found}");
    let other_tenant = run_ok(url, &["logs", "--tenant", "other"]).await?;
    ensure!(other_tenant.is_empty(), "{other_tenant}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn follow_resumes_after_server_restart() -> Result<()> {
    let mut single = SingleProcess::start(BINARY).await?;
    let (client, url) = (single.client(), single.http().to_owned());
    push(&client, "shop", 40, &["long ago"]).await?;
    push(&client, "shop", 3, &["hidden", "first"]).await?;
    let arguments = ["logs", "-f", "-n", "1", "{service_name=\"shop\"}", "--url", &url].map(str::to_owned);
    let log = single.dir().join("followed.log");
    let mut following =
        TestProcess::start_with_exact_args("tricord logs", BINARY.as_ref(), &arguments, &log)?;
    let wait_for_line = async |line: &str| {
        let check_printed = async || {
            let text = following.log();
            ensure!(
                text.lines().any(|printed| printed.ends_with(&format!("shop: {line}"))),
                "no {line}: {text}"
            );
            Ok(())
        };
        eventually(TIMEOUT, check_printed).await
    };
    wait_for_line("first").await?;
    push(&client, "shop", 0, &["twice", "twice"]).await?;
    push(&client, "cart", 0, &["of another"]).await?;
    wait_for_line("twice").await?;
    push(&client, "shop", 600, &["late"]).await?;
    wait_for_line("late").await?;
    single.kill().await?;
    let check_retrying = async || {
        ensure!(following.log().contains("; retrying"), "{}", following.log());
        Ok(())
    };
    eventually(TIMEOUT, check_retrying).await?;
    single.restart().await?;
    push(&client, "shop", 0, &["after the restart"]).await?;
    wait_for_line("after the restart").await?;

    following.signal(Signal::INT)?;
    let status = following.wait_for_exit(TIMEOUT).await?.context("no exit status")?;
    let text = following.log();
    ensure!(status.success(), "{status}: {text}");
    let printed = text.lines().filter_map(|line| line.split_once(" shop: ")).map(|(_, line)| line);
    let printed = printed.collect::<Vec<_>>();
    ensure!(printed == ["first", "twice", "twice", "late", "after the restart"], "{text}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn follow_exits_when_stdout_is_closed() -> Result<()> {
    let single = SingleProcess::start(BINARY).await?;
    push(&single.client(), "shop", 1, &["only one"]).await?;
    let mut following = Command::new(BINARY)
        .args(["logs", "--follow", "--url", single.http()])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    let mut line = String::new();
    let stdout = following.stdout.take().context("stdout is not piped")?;
    tokio::task::block_in_place(|| BufReader::new(stdout).read_line(&mut line))?;
    // The pipe is now closed. The command must detect that even though it has no further line to write.
    let mut status = None;
    let wait_for_exit = eventually(TIMEOUT, || {
        status = following.try_wait().ok().flatten();
        std::future::ready(status.context("the command is still running"))
    });
    let exit_status = wait_for_exit.await;
    // Kill the command in any case, so that it does not outlive the test.
    let _ = following.kill();
    let output = following.wait_with_output()?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(
        exit_status?.success() && line.ends_with("shop: only one\n") && stderr.is_empty(),
        "{line}{stderr}"
    );
    Ok(())
}
