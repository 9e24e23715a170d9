//! Scraping, rules and notifications through jumps of the wall clock.

use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use axum::Router;
use parking_lot::Mutex;
use serde_json::json;
use tricord_model::format_timestamp;
use tricord_runtime::now_ms;
use tricord_testkit::{FakeClock, SingleProcess, TestClient, eventually};

use super::{BINARY, TIMEOUT, fetch_rule, recent_samples, write_file};
use crate::mock_server::serve;
use crate::webhook_receiver::WebhookReceiver;

const HOUR_S: i64 = 3600;
const ALERTS_API: &str = "/alertmanager/api/v2/alerts";
const SILENCES_API: &str = "/alertmanager/api/v2/silences";

async fn start_server(clock: &FakeClock, flags: &[String]) -> Result<SingleProcess> {
    SingleProcess::builder(BINARY).clock(clock).flags(["--shards=1"]).flags(flags).start().await
}

/// Waits until a series has a sample after the server's current time.
async fn wait_for_new_sample(client: &TestClient, selector: &str) -> Result<()> {
    let after_ms = (client.value("time()", None).await? * 1000.0) as i64;
    eventually(TIMEOUT, || async {
        let samples = recent_samples(client, selector).await?;
        ensure!(
            samples.last().is_some_and(|(time_ms, _)| *time_ms > after_ms),
            "no new sample of {selector}"
        );
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs faketime"]
async fn scrapes_and_alerts_continue_after_clock_jumps() -> Result<()> {
    let clock = Arc::new(FakeClock::new()?);
    clock.set_offset(2 * HOUR_S)?;

    // The target sets the clock, so that each jump happens during a scrape.
    let next_offset: Arc<Mutex<Option<i64>>> = Arc::default();
    let target: Router = Router::new().fallback({
        let clock = Arc::clone(&clock);
        let next_offset = Arc::clone(&next_offset);
        move || {
            let mut next_offset = next_offset.lock();
            if let Some(offset_s) = next_offset.take() {
                assert!(clock.set_offset(offset_s).is_ok());
            }
            std::future::ready(([("content-type", "text/plain; version=0.0.4")], "doors_open 1\n"))
        }
    });
    let address = serve(target).await?.to_string();

    let dir = tempfile::tempdir()?;
    let rules =
        "groups: [{name: g, interval: 1s, rules: [{alert: DoorOpen, expr: doors_open > 0, for: 2s}]}]";
    let job = json!({"job_name": "gate", "static_configs": [{"targets": [address]}]});
    let jobs = json!({"global": {"scrape_interval": "1s"}, "scrape_configs": [job]});
    let flags = [
        format!("--rule-files={}", write_file(dir.path(), "rules.yaml", rules)?.display()),
        format!("--scrape-config={}", write_file(dir.path(), "jobs.yaml", &jobs.to_string())?.display()),
    ];
    let tricord = start_server(&clock, &flags).await?;
    let client = tricord.client();
    let firing = r#"ALERTS{alertstate="firing"}"#;
    wait_for_new_sample(&client, firing).await?;

    for offset_s in [0, HOUR_S, -HOUR_S] {
        *next_offset.lock() = Some(offset_s);
        eventually(TIMEOUT, || async {
            ensure!(next_offset.lock().is_none(), "no scrape");
            Ok(())
        })
        .await?;

        wait_for_new_sample(&client, "doors_open").await?;
        wait_for_new_sample(&client, firing).await?;
        let pending = recent_samples(&client, r#"ALERTS{alertstate="pending"}"#).await?;
        ensure!(pending.is_empty(), "the alert started again at the offset {offset_s}: {pending:?}");
    }
    Ok(())
}

/// Waits until a scheduled rule is healthy and has reached the real time. Fails if it has run ahead.
async fn wait_for_real_time(client: &TestClient, name: &str) -> Result<()> {
    let after_ms = now_ms();
    eventually(TIMEOUT, || async {
        let rule = fetch_rule(client, name).await?;
        let progress: jiff::Timestamp = rule["completedUntil"].as_str().context("no progress")?.parse()?;
        let is_current = (after_ms + 2000..=now_ms()).contains(&progress.as_millisecond());
        ensure!(rule["health"] == "ok" && is_current, "{rule}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs faketime"]
async fn scheduled_rules_never_run_early_and_report_a_clock_that_is_behind() -> Result<()> {
    let mut names = vec!["all:orders"];
    let mut rules = vec![json!({"rollup": "all:orders", "selector": "orders", "type": "counter"})];
    if cfg!(feature = "sql") {
        names.push("one");
        rules.push(json!({"table": "one", "sql": "SELECT 1 AS value"}));
    }

    let dir = tempfile::tempdir()?;
    let groups = json!({"groups": [{"name": "g", "interval": "1s", "query_offset": "0s", "rules": rules}]});
    let file = write_file(dir.path(), "rules.yaml", &groups.to_string())?;
    let clock = FakeClock::new()?;
    let tricord = start_server(&clock, &[format!("--rule-files={}", file.display())]).await?;
    let client = tricord.client();

    for offset_s in [0, 2 * HOUR_S, -HOUR_S, 0] {
        clock.set_offset(offset_s)?;
        for name in &names {
            if offset_s >= 0 {
                wait_for_real_time(&client, name).await?;
                continue;
            }

            eventually(TIMEOUT, || async {
                let rule = fetch_rule(&client, name).await?;
                ensure!(
                    rule["lastError"].as_str().is_some_and(|error| error.contains("already run")),
                    "{rule}"
                );
                Ok(())
            })
            .await?;
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs faketime"]
async fn rule_that_started_with_a_clock_ahead_restarts_as_its_error_describes() -> Result<()> {
    let rule = json!({"rollup": "all:orders", "selector": "orders", "type": "counter"});
    let groups = json!({"groups": [{"name": "g", "interval": "1s", "query_offset": "0s", "rules": [rule]}]});
    let dir = tempfile::tempdir()?;
    let file = write_file(dir.path(), "rules.yaml", &groups.to_string())?;

    let clock = FakeClock::new()?;
    clock.set_offset(12 * HOUR_S)?;
    let tricord = start_server(&clock, &[format!("--rule-files={}", file.display())]).await?;
    let client = tricord.client();
    wait_for_field(&client, "all:orders", "health", "ok").await?;

    clock.set_offset(0)?;
    wait_for_field(&client, "all:orders", "lastError", "Restarting a rule that ran ahead").await?;

    std::fs::write(&file, groups.to_string().replace("all:orders", "all:orders_v2"))?;
    wait_for_real_time(&client, "all:orders_v2").await
}

/// Waits until a field of a rule's status contains `text`.
async fn wait_for_field(client: &TestClient, name: &str, field: &str, text: &str) -> Result<()> {
    eventually(TIMEOUT, || async {
        let rule = fetch_rule(client, name).await?;
        ensure!(rule[field].as_str().is_some_and(|value| value.contains(text)), "{rule}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs faketime"]
async fn clock_jumps_resolve_no_alert_and_delete_no_silence() -> Result<()> {
    let receiver = WebhookReceiver::start().await?;
    let dir = tempfile::tempdir()?;
    let config = json!({
        "route": {"receiver": "team", "group_wait": "0s", "group_interval": "1s"},
        "receivers": [{"name": "team", "webhook_configs": [{"url": receiver.url}]}],
    });
    let file = write_file(dir.path(), "routes.yaml", &config.to_string())?;
    let clock = FakeClock::new()?;
    let tricord = start_server(&clock, &[format!("--alertmanager-config={}", file.display())]).await?;
    let client = tricord.client();

    let silence = json!({
        "matchers": [{"name": "job", "value": "bank", "isRegex": false}],
        "startsAt": format_timestamp(now_ms()), "endsAt": format_timestamp(now_ms() + HOUR_S * 1000),
        "createdBy": "operator", "comment": "maintenance",
    });
    eventually(TIMEOUT, || async { client.post_json(SILENCES_API, &silence).await?.success() }).await?;

    for (index, offset_s) in [0, 7 * 24 * HOUR_S, 0].into_iter().enumerate() {
        clock.set_offset(offset_s)?;
        let alerts = json!([{"labels": {"alertname": format!("Alert{index}")}}]);
        client.post_json(ALERTS_API, &alerts).await?.success()?;

        let request = receiver.wait_for(|request| request.alerts().len() == index + 1).await?;
        ensure!(request.alerts().iter().all(|alert| alert["status"] == "firing"), "{}", request.body);
    }

    let silences = client.get_json(SILENCES_API, &[]).await?;
    ensure!(silences[0]["status"]["state"] == "active", "{silences}");
    Ok(())
}
