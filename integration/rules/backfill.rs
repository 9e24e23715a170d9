//! Tests of `tricord rules backfill`, which evaluates recording rules for the past while the ruler evaluates
//! the present.

use std::process::{Command, Output};
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Result, ensure};
use serde_json::json;
use tricord_testkit::{Single, eventually};

use super::{BINARY, LIMIT, samples, write};
use crate::security::access::{HASH, TOKEN};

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

fn backfill(arguments: &[&str]) -> Result<Output> {
    Ok(Command::new(BINARY).args(["rules", "backfill"]).args(arguments).output()?)
}

fn text(output: &Output) -> String {
    let [out, errors] = [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));
    format!("{out}{errors}")
}

#[tokio::test(flavor = "multi_thread")]
async fn the_past_joins_what_the_ruler_writes() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let rules = write(dir.path(), "rules.yaml", RULES)?;
    let tricord =
        Single::builder(BINARY).flags([format!("--rule-files={}", rules.display())]).start().await?;
    let client = tricord.client();
    let now_s = i64::try_from(SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs())?;
    // Series `a` counts seconds and continues while the ruler evaluates it. Series `b` ends in the past.
    let (begin_s, end_s) = (now_s - 300, now_s - 100);
    let counts = (begin_s..now_s + 500).map(|at| format!("work{{app=\"a\"}} {} {at}000\n", at - begin_s));
    let ends = (begin_s..end_s).map(|at| format!("work{{app=\"b\"}} 7 {at}000\n"));
    client.import(&counts.chain(ends).collect::<String>()).await?;
    let line = json!({"streams": [{"stream": {"app": "shop"}, "values": [[format!("{}000000000", now_s - 50), "an error"]]}]});
    let kind = ("Content-Type", "application/json");
    client.post("/loki/api/v1/push", &[kind], line.to_string()).await?.success()?;
    let counted = "work:twice{app=\"a\"}";
    eventually(LIMIT, || async {
        ensure!(samples(&client, counted).await?.len() >= 3, "the ruler has not written yet");
        Ok(())
    })
    .await?;
    let live = samples(&client, counted).await?;

    // The file's path need not match the path that the server loaded.
    let copy = tempfile::tempdir()?;
    let copy = write(copy.path(), "rules.yaml", RULES).map(|path| (copy, path))?;
    let (url, start_s) = (format!("http://{}", tricord.http()), now_s - 200);
    let (start, file) = (start_s.to_string(), copy.1.display().to_string());
    let planned = backfill(&["--url", &url, "--start", &start, "--dry-run", &file])?;
    ensure!(planned.status.success() && text(&planned).contains("work"), "{}", text(&planned));
    ensure!(samples(&client, counted).await?[0] == live[0], "--dry-run has written");
    let done = backfill(&["--url", &url, "--start", &start, &file])?;
    ensure!(done.status.success() && text(&done).contains("1 alerting rule"), "{}", text(&done));

    // No evaluation is missing, and each rule saw the output of the previous rule.
    let all = samples(&client, counted).await?;
    ensure!((start_s * 1000..start_s * 1000 + 1000).contains(&all[0].0), "it begins at {:?}", all[0]);
    for pair in all.windows(2) {
        ensure!(pair[1].0 - pair[0].0 == 1000, "a hole or another time: {pair:?}");
    }
    for (time_ms, value) in &all {
        ensure!(*value == 2.0 * (time_ms / 1000 - begin_s) as f64, "{value} at {time_ms}");
    }
    ensure!(live.iter().all(|sample| all.contains(sample)), "what the ruler wrote has changed");
    let ended = "work:max{app=\"b\"}";
    ensure!(client.query(ended, Some((end_s - 5) as f64)).await?.len() == 1, "no series {ended}");
    let after = client.query(ended, Some((end_s + 5) as f64)).await?;
    ensure!(after.is_empty(), "it has ended: {after:?}");
    let errors = samples(&client, "shop:errors").await?;
    ensure!(errors.len() == 10 && errors.iter().all(|(_, value)| *value == 1.0), "{errors:?}");

    let again = backfill(&["--url", &url, "--start", &start, "--rule", "^work:", &file])?;
    ensure!(again.status.success(), "{}", text(&again));
    ensure!(samples(&client, counted).await?.starts_with(&all), "the second time has changed something");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn who_may_not_write_is_told_before_anything_is_evaluated() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let web = write(dir.path(), "web.yaml", &format!("basic_auth_users: {{shop: {HASH}}}"))?;
    let access = format!(
        "users: {{shop: {{tenants: [shop], rights: [read]}}}}\n\
         tokens: {{ci: {{sha256: [{TOKEN}], tenants: [shop], rights: [read, write]}}}}\n"
    );
    let access = write(dir.path(), "access.yaml", &access)?;
    let flags = [format!("--web-config={}", web.display()), format!("--access={}", access.display())];
    let tricord = Single::builder(BINARY).flags(flags).start().await?;
    let rules = "groups: [{name: g, interval: 1s, rules: [{record: one, expr: vector(1)}]}]";
    let file = write(dir.path(), "rules.yaml", rules)?.display().to_string();
    let token = write(dir.path(), "token", "abc\n")?.display().to_string();
    let start = (SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs() - 60).to_string();
    for (login, why) in [("shop:wrong@", "401"), ("shop:secret@", "right to write")] {
        let url = format!("http://{login}{}", tricord.http());
        let refused = backfill(&["--url", &url, "--start", &start, &file])?;
        ensure!(refused.status.code() == Some(1) && text(&refused).contains(why), "{}", text(&refused));
        ensure!(!text(&refused).contains("secret"), "the password is shown");
    }
    let url = format!("http://{}", tricord.http());
    let done = backfill(&["--url", &url, "--token-file", &token, "--start", &start, &file])?;
    ensure!(done.status.success() && !text(&done).contains(" 0 samples"), "{}", text(&done));
    Ok(())
}
