//! The log commands of the CLI: `tricord query` with LogQL, and `tricord logs`, including `--follow` across a
//! server restart.

use std::io::{BufRead, BufReader};
use std::process::{Command, Output, Stdio};
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, ensure};
use rustix::process::Signal;
use serde_json::{Value, json};
use tricord_testkit::{Client, Process, Single, eventually};

const BINARY: &str = env!("CARGO_BIN_EXE_tricord");
const LIMIT: Duration = Duration::from_secs(60);

/// Pushes `lines` for a service, with timestamps `age_s` seconds in the past.
async fn push(client: &Client, service: &str, age_s: u64, lines: &[&str]) -> Result<()> {
    let time = SystemTime::now() - Duration::from_secs(age_s);
    let time_ns = time.duration_since(SystemTime::UNIX_EPOCH)?.as_nanos();
    let values = (time_ns..).zip(lines).map(|(time_ns, line)| json!([time_ns.to_string(), line]));
    let stream = json!({"stream": {"service_name": service}, "values": values.collect::<Vec<_>>()});
    let body = json!({"streams": [stream]}).to_string();
    client.post("/loki/api/v1/push", &[("Content-Type", "application/json")], body).await?.success()?;
    Ok(())
}

async fn tricord(url: &str, arguments: &[&str]) -> Result<Output> {
    let mut command = tokio::process::Command::new(BINARY);
    Ok(command.args(arguments).args(["--url", url]).output().await?)
}

/// Runs a command that must succeed, and returns its stdout.
async fn printed(url: &str, arguments: &[&str]) -> Result<String> {
    let output = tricord(url, arguments).await?;
    ensure!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

fn untimed(printed: &str) -> Vec<&str> {
    printed.lines().map(|line| line.split_once(' ').map_or(line, |(_, rest)| rest)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn queries_are_in_both_languages() -> Result<()> {
    let single = Single::start(BINARY).await?;
    let (client, url) = (single.client(), single.http());
    client.import("up{service_name=\"shop\"} 7\n").await?;
    push(&client, "shop", 9, &["error: no tea", "all is well"]).await?;
    push(&client, "cart", 5, &["level=warn msg=slow took=7"]).await?;

    let found = printed(url, &["query", "{service_name=\"shop\"} |= \"tea\""]).await?;
    ensure!(untimed(&found) == ["ERROR shop: error: no tea"], "{found}");
    // A bare selector is parsed as PromQL unless `--language logql` is given.
    let found = printed(url, &["query", "{service_name=\"shop\"}"]).await?;
    ensure!(found.contains("up{service_name=\"shop\"}  7"), "{found}");
    let hint = tricord(url, &["query", "{service_name=\"cart\"}"]).await?;
    ensure!(String::from_utf8_lossy(&hint.stderr).contains("--language logql"), "{hint:?}");
    let of_logs = ["query", "--language", "logql", "{service_name=~\".+\"}", "--limit", "2", "--since", "5m"];
    let found = printed(url, &of_logs).await?;
    ensure!(found.contains("shop: all is well") && found.lines().count() == 2, "{found}");
    let numbers = "sum by (msg) (sum_over_time({service_name=\"cart\"} | logfmt | unwrap took [5m]))";
    let found = printed(url, &["query", numbers]).await?;
    ensure!(found.contains("{msg=\"slow\"}  7"), "{found}");
    let found: Value = serde_json::from_str(&printed(url, &["query", "--json", numbers]).await?)?;
    ensure!(found["data"]["resultType"] == "vector", "{found}");
    let found = printed(url, &["query", "--explain", "{service_name=\"shop\"} |= \"tea\""]).await?;
    for expected in ["each line needs \"tea\"", "[2 lines of 1 stream", "node 1, "] {
        ensure!(found.contains(expected), "{expected:?} is not in {found}");
    }
    let refused = tricord(url, &["query", "{service_name=\"shop\"} |= tea"]).await?;
    ensure!(!refused.status.success() && refused.stdout.is_empty(), "{refused:?}");

    let found = printed(url, &["logs"]).await?;
    let all = ["ERROR shop: error: no tea", "shop: all is well", " WARN cart: level=warn msg=slow took=7"];
    let lines = untimed(&found);
    ensure!(lines.len() == 3 && lines.iter().zip(all).all(|(line, end)| line.ends_with(end)), "{found}");
    let found = printed(url, &["logs", "-n", "1", "--json", "!= \"warn\""]).await?;
    let line: Value = serde_json::from_str(&found).with_context(|| found.clone())?;
    ensure!(line["line"] == "all is well" && line["labels"]["service_name"] == "shop", "{found}");
    let others = printed(url, &["logs", "--tenant", "other"]).await?;
    ensure!(others.is_empty(), "{others}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn lines_are_followed_through_a_restart() -> Result<()> {
    let mut single = Single::start(BINARY).await?;
    let (client, url) = (single.client(), single.http().to_owned());
    push(&client, "shop", 40, &["long ago"]).await?;
    push(&client, "shop", 3, &["hidden", "first"]).await?;
    let arguments = ["logs", "-f", "-n", "1", "{service_name=\"shop\"}", "--url", &url].map(str::to_owned);
    let log = single.dir().join("followed.log");
    let mut following = Process::start_as_given("tricord logs", BINARY.as_ref(), &arguments, &log)?;
    let shows = async |line: &str| {
        let shown = async || {
            let text = following.log();
            ensure!(text.lines().any(|shown| shown.ends_with(&format!("shop: {line}"))), "no {line}: {text}");
            Ok(())
        };
        eventually(LIMIT, shown).await
    };
    shows("first").await?;
    push(&client, "shop", 0, &["twice", "twice"]).await?;
    push(&client, "cart", 0, &["of another"]).await?;
    shows("twice").await?;
    push(&client, "shop", 6, &["late"]).await?;
    shows("late").await?;
    single.kill().await?;
    let complains = async || {
        ensure!(following.log().contains("asking again"), "{}", following.log());
        Ok(())
    };
    eventually(LIMIT, complains).await?;
    single.restart().await?;
    push(&client, "shop", 0, &["after the restart"]).await?;
    shows("after the restart").await?;

    following.signal(Signal::INT)?;
    let ended = following.wait_ended(LIMIT).await?.context("an own child has a status")?;
    let text = following.log();
    ensure!(ended.success(), "{ended}: {text}");
    let shown = text.lines().filter_map(|line| line.split_once(" shop: ")).map(|(_, line)| line);
    let shown = shown.collect::<Vec<_>>();
    ensure!(shown == ["first", "twice", "twice", "late", "after the restart"], "{text}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn following_ends_with_its_reader() -> Result<()> {
    let single = Single::start(BINARY).await?;
    push(&single.client(), "shop", 1, &["only one"]).await?;
    let mut following = Command::new(BINARY)
        .args(["logs", "--follow", "--url", single.http()])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    let mut line = String::new();
    let stdout = following.stdout.take().context("it has a pipe")?;
    tokio::task::block_in_place(|| BufReader::new(stdout).read_line(&mut line))?;
    // The pipe is now closed. The command must detect that even though it has no further line to write.
    let mut ended = None;
    let has_ended = eventually(LIMIT, || {
        ended = following.try_wait().ok().flatten();
        std::future::ready(ended.context("it goes on"))
    });
    let waited = has_ended.await;
    // Kill the command in any case, so that it does not outlive the test.
    let _ = following.kill();
    let output = following.wait_with_output()?;
    let told = String::from_utf8_lossy(&output.stderr);
    ensure!(waited?.success() && line.ends_with("shop: only one\n") && told.is_empty(), "{line}{told}");
    Ok(())
}
