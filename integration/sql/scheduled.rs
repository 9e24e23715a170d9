//! Scheduled SQL: each period takes effect once in every sink, and failures are retried and reported.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tricord_runtime::now_ms;
use tricord_testkit::{FakeClock, SingleProcess, TestClient, env_number, eventually};

use super::support::{BINARY, query_rows, send_query};

const TIMEOUT: Duration = Duration::from_secs(60);
const CONFIG_API: &str = "/prometheus/config/v1/rules";

/// Returns three rows. Their value changes with each late sample, so repeated attempts have different
/// results.
const QUERY: &str = "SELECT p.part, c.n AS value FROM (VALUES ('a'), ('b'), ('c')) AS p(part) CROSS JOIN \
    (SELECT count(*) AS n FROM samples WHERE name = 'late' AND time <> $start AND time < $end) AS c";

async fn fetch_rules(client: &TestClient) -> Result<Vec<Value>> {
    let response = client.get_json("/api/v1/rules", &[]).await?;
    response["data"]["groups"][0]["rules"].as_array().cloned().context("no rules")
}

fn parse_time_ms(value: &Value) -> Result<i64> {
    Ok(value.as_str().context("not a timestamp")?.parse::<jiff::Timestamp>()?.as_millisecond())
}

/// Waits until all rules have completed their periods up to `time_ms`. Returns the highest progress.
async fn wait_for_progress(client: &TestClient, time_ms: i64) -> Result<i64> {
    eventually(TIMEOUT, || async {
        let mut highest_ms = 0;
        for rule in fetch_rules(client).await? {
            let progress_ms = parse_time_ms(&rule["completedUntil"]).with_context(|| rule.to_string())?;
            ensure!(rule["health"] == "ok" && progress_ms >= time_ms, "{rule}");
            highest_ms = highest_ms.max(progress_ms);
        }
        Ok(highest_ms)
    })
    .await
}

/// Checks that `ends_ms` has every second once, at least from `first_ms` to `last_ms`.
fn check_periods(sink: &str, mut ends_ms: Vec<i64>, first_ms: i64, last_ms: i64) -> Result<()> {
    ends_ms.sort_unstable();
    let is_complete = ends_ms.contains(&first_ms) && ends_ms.contains(&last_ms);
    let is_contiguous = ends_ms.windows(2).all(|pair| pair[1] - pair[0] == 1000);
    ensure!(is_complete && is_contiguous, "{sink}: expected {first_ms} to {last_ms}, got {ends_ms:?}");
    Ok(())
}

/// Returns the end of the period of each complete Parquet file of a rule.
fn list_file_periods(dir: &Path) -> Result<Vec<i64>> {
    let mut ends_ms = Vec::new();
    for day in std::fs::read_dir(dir)? {
        for file in std::fs::read_dir(day?.path())? {
            let file = file?;
            let name = file.file_name().to_string_lossy().into_owned();
            let Some(start) = name.strip_suffix(".parquet") else { continue };
            let content = std::fs::read(file.path())?;
            ensure!(content.starts_with(b"PAR1") && content.ends_with(b"PAR1"), "{name} is incomplete");
            ends_ms.push(start.parse::<jiff::Timestamp>()?.as_millisecond() + 1000);
        }
    }
    Ok(ends_ms)
}

#[tokio::test(flavor = "multi_thread")]
async fn each_period_takes_effect_once_through_kills() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let rules =
        ["metrics", "table", "parquet"].map(|sink| json!({ sink: "counts", "sql": QUERY, "delay": "0s" }));
    let file = dir.path().join("rules.yaml");
    std::fs::write(
        &file,
        json!({ "groups": [{ "name": "g", "interval": "1s", "rules": rules }] }).to_string(),
    )?;
    let flags = [
        format!("--rule-files={}", file.display()),
        format!("--rules-parquet-location={}", dir.path().join("files").display()),
        // A restarted process waits until the leases of its predecessor have expired.
        "--metadata-service-rule-lease=500ms".to_owned(),
        "--metadata-service-node-lease=1500ms".to_owned(),
        "--shards=4".to_owned(),
    ];
    let mut tricord = SingleProcess::builder(BINARY).flags(flags).start().await?;
    let first_ms = wait_for_progress(&tricord.client(), 0).await?;
    let kills: i64 = env_number("SOAK_SQL_KILLS", 4);
    for kill in 0..kills {
        tricord.kill().await?;
        tricord.restart().await?;
        let client = tricord.client();
        client.import(&format!("late 1 {}\n", first_ms - 60_000 + kill)).await?;
        // The rules are catching up, so the others are in the middle of a period when one has completed its
        // own.
        eventually(TIMEOUT, || async {
            let rules = fetch_rules(&client).await?;
            ensure!(rules.iter().any(|rule| rule["health"] == "ok"), "{rules:?}");
            Ok(())
        })
        .await?;
    }
    let (client, last_ms) = (tricord.client(), now_ms() / 1000 * 1000 + 1000);
    wait_for_progress(&client, last_ms).await?;

    let query = "SELECT period_end, count(*) AS n, min(value) = max(value) AS same, max(value) AS top \
                 FROM scheduled.counts GROUP BY period_end ORDER BY period_end";
    let periods = query_rows(&client, query).await?;
    let periods = periods.as_array().context("no rows")?;
    ensure!(periods.iter().all(|row| row[1] == 3 && row[2] == true), "{periods:?}");
    ensure!(periods.last().is_some_and(|row| row[3] == kills), "{periods:?}");
    let ends_ms = periods.iter().map(|row| parse_time_ms(&row[0])).collect::<Result<_>>()?;
    check_periods("table", ends_ms, first_ms, last_ms)?;
    for column in ["period_start", "period_end"] {
        let time = tricord_model::format_timestamp(first_ms);
        let rows =
            query_rows(&client, &format!("SELECT count(*) FROM scheduled.counts WHERE {column} = '{time}'"))
                .await?;
        ensure!(rows == json!([[3]]), "{column}: {rows:?}");
    }

    let time = (last_ms / 1000).to_string();
    let data = client.api("/api/v1/query", &[("query", "counts[1h]"), ("time", time.as_str())]).await?;
    let series = data["result"].as_array().context("no series")?;
    ensure!(series.len() == 3 && series.iter().all(|one| one["values"] == series[0]["values"]), "{data}");
    let points = series[0]["values"].as_array().context("no samples")?;
    let ends_ms =
        points.iter().filter_map(|point| point[0].as_f64()).map(|seconds| (seconds * 1000.0) as i64);
    check_periods("metrics", ends_ms.collect(), first_ms, last_ms)?;

    tricord.kill().await?;
    check_periods("parquet", list_file_periods(&dir.path().join("files/default/counts"))?, first_ms, last_ms)
}

async fn put_rules(client: &TestClient, mut rules: Vec<Value>) -> Result<()> {
    for rule in &mut rules {
        rule["delay"] = json!("0s");
    }
    let group = json!({ "name": "g", "interval": "1s", "rules": rules });
    client.request("POST", &format!("{CONFIG_API}/jobs"), group.to_string()).await?.success().map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn failing_periods_are_retried_and_tables_follow_their_query() -> Result<()> {
    let tricord = SingleProcess::builder(BINARY).flags(["--rules-catch-up=1s", "--shards=4"]).start().await?;
    let client = tricord.client().with_tenant("shop");
    let failures = [
        (json!({ "table": "broken", "sql": "SELECT * FROM missing" }), "missing"),
        (json!({ "table": "volatile", "sql": "SELECT random() AS r" }), "random"),
        (json!({ "table": "reserved", "sql": "SELECT 1 AS period_end" }), "adds the column period_end"),
        (json!({ "metrics": "twice", "sql": "SELECT * FROM (VALUES (1), (2)) AS t(n)" }), "duplicate series"),
        (json!({ "metrics": "unnamed", "sql": "SELECT 1 AS \"a b\"" }), "not a valid metric or label name"),
        (json!({ "parquet": "nowhere", "sql": "SELECT 1 AS n" }), "rules.parquet_location"),
    ];
    let mut rules: Vec<Value> = failures.iter().map(|(rule, _)| rule.clone()).collect();
    rules.push(json!({ "table": "changing", "sql": "SELECT 1 AS kept, 2 AS dropped" }));
    put_rules(&client, rules).await?;
    // Wait until the failing period is older than the catch-up limit.
    let failing_ms = eventually(TIMEOUT, || async {
        let rules = fetch_rules(&client).await?;
        for (rule, (_, expected)) in rules.iter().zip(&failures) {
            let error = rule["lastError"].as_str().unwrap_or_default();
            ensure!(rule["health"] == "err" && error.contains(*expected), "{rule}");
        }
        let failing_ms = parse_time_ms(&rules[0]["completedUntil"])?;
        ensure!(parse_time_ms(&rules[failures.len()]["completedUntil"])? >= failing_ms + 4000, "{rules:?}");
        Ok(failing_ms)
    })
    .await?;

    let rules = vec![
        json!({ "table": "broken", "sql": "SELECT now() AS ended" }),
        json!({ "table": "changing", "sql": "SELECT 'new' AS added, 'x' AS kept" }),
        json!({ "table": "nothing", "sql": "SELECT 1 AS n WHERE false" }),
    ];
    put_rules(&client, rules).await?;
    wait_for_progress(&client, now_ms() + 1000).await?;
    let rows =
        query_rows(&client, "SELECT period_start, ended = period_end FROM scheduled.broken ORDER BY 1")
            .await?;
    ensure!(parse_time_ms(&rows[0][0])? == failing_ms && rows[0][1] == true, "{rows:?}");
    let skipped = fetch_rules(&client).await?[0]["lastSkipped"].clone();
    ensure!(parse_time_ms(&skipped["start"])? > failing_ms, "{skipped}");
    let rows =
        query_rows(&client, "SELECT DISTINCT kept, added FROM scheduled.changing ORDER BY kept").await?;
    ensure!(rows == json!([["1", null], ["x", "new"]]), "{rows:?}");
    ensure!(query_rows(&client, "SELECT n FROM scheduled.nothing").await? == json!([]));

    let list = "SELECT table_name FROM information_schema.tables WHERE table_schema = 'scheduled' ORDER BY 1";
    let tables = query_rows(&client, list).await?;
    ensure!(tables == json!([["broken"], ["changing"], ["nothing"]]), "{tables:?}");
    let other_tenant = tricord.client();
    ensure!(query_rows(&other_tenant, list).await? == json!([]));
    ensure!(send_query(&other_tenant, "SELECT * FROM scheduled.broken", &[]).await?.status == 400);

    ensure!(!client.get(CONFIG_API, &[]).await?.success()?.text().contains("changing"));
    ensure!(client.get(CONFIG_API, &[("sql", "true")]).await?.success()?.text().contains("table: changing"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn full_tables_take_no_more_rows() -> Result<()> {
    let tricord =
        SingleProcess::builder(BINARY).flags(["--rules-max-table-bytes=8KiB", "--shards=1"]).start().await?;
    let client = tricord.client();
    let sql = "SELECT md5(value::text) AS hash FROM range(150)";
    put_rules(&client, vec![json!({ "table": "hashes", "sql": sql })]).await?;

    eventually(TIMEOUT, || async {
        let rules = fetch_rules(&client).await?;
        ensure!(json!(rules).to_string().contains("rules.max_table_bytes"), "{rules:?}");
        Ok(())
    })
    .await?;
    ensure!(query_rows(&client, "SELECT count(*) >= 150 FROM scheduled.hashes").await? == json!([[true]]));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs faketime"]
async fn shorter_retention_can_be_undone_and_tables_without_rules_expire() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let file = dir.path().join("rules.yaml");
    let set_retention = |retention: &str| {
        let rule = json!({"table": "ones", "sql": "SELECT 1 AS n", "delay": "0s", "retention": retention});
        std::fs::write(
            &file,
            json!({"groups": [{"name": "g", "interval": "1s", "rules": [rule]}]}).to_string(),
        )
    };
    let age_s = 3 * 86_400;
    let clock = FakeClock::new()?;
    clock.set_offset(-age_s)?;
    set_retention("30d")?;

    let builder =
        SingleProcess::builder(BINARY).clock(&clock).flags([format!("--rule-files={}", file.display())]);
    let mut tricord =
        builder.flags(["--shards=1", "--rules-catch-up=1m", "--proxy-enable-admin-api"]).start().await?;
    let client = tricord.client();
    let first_ms = wait_for_progress(&client, 0).await?;
    wait_for_progress(&client, first_ms + 1000).await?;
    let query = "SELECT min(period_end) AS oldest FROM scheduled.ones";
    let oldest = query_rows(&client, query).await?;

    let former = tricord.client().with_tenant("former");
    put_rules(&former, vec![json!({"table": "ones", "sql": "SELECT 1 AS n", "retention": "1h"})]).await?;
    eventually(TIMEOUT, || query_rows(&former, query)).await?;
    former.request("DELETE", &format!("{CONFIG_API}/jobs"), String::new()).await?.success()?;

    tricord.kill().await?;
    clock.set_offset(0)?;
    set_retention("1h")?;
    tricord.restart().await?;
    client.admin("confirm_expiry").await?;
    tricord.wait_for_log(TIMEOUT * 2, "keeping expired results").await?;
    assert_ne!(query_rows(&client, query).await?, oldest);
    eventually(TIMEOUT, || async {
        ensure!(send_query(&former, query, &[]).await?.status == 400, "the expired table still exists");
        Ok(())
    })
    .await?;

    set_retention("30d")?;
    eventually(TIMEOUT, || async {
        ensure!(query_rows(&client, query).await? == oldest, "the oldest period is missing");
        Ok(())
    })
    .await
}
