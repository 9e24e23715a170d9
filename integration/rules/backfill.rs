//! Tests of `tricord rules backfill`, which evaluates recording rules for the past while the ruler evaluates
//! the present.

use std::process::{Command, Output};
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Result, ensure};
use tricord_testkit::{SingleProcess, eventually, output_text};

use super::{BINARY, TIMEOUT, recent_samples, write_file};
use crate::security::access::{PASSWORD_HASH, TOKEN_SHA256};

const RULES: &str = r#"
groups:
- name: work
  interval: 1s
  rules:
  - {record: 'work:max', expr: 'max by (app) (max_over_time(work[2s]))'}
  - {record: 'work:twice', expr: 'work:max * 2'}
  - {alert: TooMuch, expr: 'work:max > 1e9'}
  - {record: 'shop:errors', expr: 'sum by (app) (count_over_time({app="shop"} |= "error" [10s]))'}
"#;

fn run_backfill(arguments: &[&str]) -> Result<Output> {
    Ok(Command::new(BINARY).args(["rules", "backfill"]).args(arguments).output()?)
}

#[tokio::test(flavor = "multi_thread")]
async fn backfill_joins_live_results_without_gaps() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let rules = write_file(dir.path(), "rules.yaml", RULES)?;
    let tricord =
        SingleProcess::builder(BINARY).flags([format!("--rule-files={}", rules.display())]).start().await?;
    let client = tricord.client();
    let now_s = i64::try_from(SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs())?;
    // Series `a` counts seconds and continues while the ruler evaluates it. Series `b` ends in the past.
    let (first_sample_s, end_s) = (now_s - 300, now_s - 100);
    let continuing = (first_sample_s..now_s + 500)
        .map(|time_s| format!("work{{app=\"a\"}} {} {time_s}000\n", time_s - first_sample_s));
    let ending = (first_sample_s..end_s).map(|time_s| format!("work{{app=\"b\"}} 7 {time_s}000\n"));
    client.import(&continuing.chain(ending).collect::<String>()).await?;
    client.push_line(&[("app", "shop")], (now_s - 50) * 1_000_000_000, "an error").await?;
    let selector = "work:twice{app=\"a\"}";
    eventually(TIMEOUT, || async {
        ensure!(recent_samples(&client, selector).await?.len() >= 3, "the ruler has not written yet");
        Ok(())
    })
    .await?;
    let live = recent_samples(&client, selector).await?;

    // The file's path need not match the path that the server loaded.
    let copy = tempfile::tempdir()?;
    let copy = write_file(copy.path(), "rules.yaml", RULES).map(|path| (copy, path))?;
    let (url, start_s) = (format!("http://{}", tricord.http()), now_s - 200);
    let (start, file) = (start_s.to_string(), copy.1.display().to_string());
    let dry_run = run_backfill(&["--url", &url, "--start", &start, "--dry-run", &file])?;
    ensure!(dry_run.status.success() && output_text(&dry_run).contains("work"), "{}", output_text(&dry_run));
    ensure!(recent_samples(&client, selector).await?[0] == live[0], "--dry-run wrote samples");
    let output = run_backfill(&["--url", &url, "--start", &start, &file])?;
    ensure!(
        output.status.success() && output_text(&output).contains("1 alerting rule"),
        "{}",
        output_text(&output)
    );

    // No evaluation is missing, and each rule saw the output of the previous rule.
    let backfilled = recent_samples(&client, selector).await?;
    ensure!(
        (start_s * 1000..start_s * 1000 + 1000).contains(&backfilled[0].0),
        "unexpected first sample {:?}",
        backfilled[0]
    );
    for pair in backfilled.windows(2) {
        ensure!(pair[1].0 - pair[0].0 == 1000, "missing or misaligned evaluation at {pair:?}");
    }
    for (time_ms, value) in &backfilled {
        ensure!(*value == 2.0 * (time_ms / 1000 - first_sample_s) as f64, "{value} at {time_ms}");
    }
    ensure!(
        live.iter().all(|sample| backfilled.contains(sample)),
        "the backfill changed samples that the ruler wrote"
    );
    let ended_selector = "work:max{app=\"b\"}";
    ensure!(
        client.query(ended_selector, Some((end_s - 5) as f64)).await?.len() == 1,
        "no series {ended_selector}"
    );
    let after = client.query(ended_selector, Some((end_s + 5) as f64)).await?;
    ensure!(after.is_empty(), "the series should be stale: {after:?}");
    let error_counts = recent_samples(&client, "shop:errors").await?;
    // The line was late, so the ruler may also have written one current sample for it.
    let past_count = error_counts.iter().filter(|(time_ms, _)| *time_ms < (now_s - 10) * 1000).count();
    ensure!(
        past_count == 10 && error_counts.len() <= 11 && error_counts.iter().all(|(_, value)| *value == 1.0),
        "{error_counts:?}"
    );

    let second_run = run_backfill(&["--url", &url, "--start", &start, "--rule", "^work:", &file])?;
    ensure!(second_run.status.success(), "{}", output_text(&second_run));
    ensure!(
        recent_samples(&client, selector).await?.starts_with(&backfilled),
        "the second backfill changed existing samples"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn backfill_requires_write_permission() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let web = write_file(dir.path(), "web.yaml", &format!("basic_auth_users: {{shop: {PASSWORD_HASH}}}"))?;
    let access = format!(
        "users: {{shop: {{tenants: [shop], rights: [read]}}}}\n\
         tokens: {{ci: {{sha256: [{TOKEN_SHA256}], tenants: [shop], rights: [read, write]}}}}\n"
    );
    let access = write_file(dir.path(), "access.yaml", &access)?;
    let flags = [format!("--web-config={}", web.display()), format!("--access={}", access.display())];
    let tricord = SingleProcess::builder(BINARY).flags(flags).start().await?;
    let rules = "groups: [{name: g, interval: 1s, rules: [{record: one, expr: vector(1)}]}]";
    let file = write_file(dir.path(), "rules.yaml", rules)?.display().to_string();
    let token = write_file(dir.path(), "token", "abc\n")?.display().to_string();
    let start = (SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs() - 60).to_string();
    for (login, expected_error) in [("shop:wrong@", "401"), ("shop:secret@", "requires the write permission")]
    {
        let url = format!("http://{login}{}", tricord.http());
        let rejected = run_backfill(&["--url", &url, "--start", &start, &file])?;
        ensure!(
            rejected.status.code() == Some(1) && output_text(&rejected).contains(expected_error),
            "{}",
            output_text(&rejected)
        );
        ensure!(!output_text(&rejected).contains("secret"), "the output contains the password");
    }
    let url = format!("http://{}", tricord.http());
    let output = run_backfill(&["--url", &url, "--token-file", &token, "--start", &start, &file])?;
    ensure!(
        output.status.success() && !output_text(&output).contains(" 0 samples"),
        "{}",
        output_text(&output)
    );
    Ok(())
}
