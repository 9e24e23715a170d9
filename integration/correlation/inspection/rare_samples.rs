//! Tests inspection with a sample every five minutes.

use anyhow::{Result, ensure};
use serde_json::json;
use tricord_testkit::{SingleProcess, items};

use super::{check_problems, describe, disk, find_problems, write_minutes};
use crate::BINARY;
use crate::faults::oracle::now_ms;

#[tokio::test(flavor = "multi_thread")]
async fn request_metrics_need_only_a_sample_every_five_minutes() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let time_s = now_ms() / 1000 - 3600;

    // The problems start at minute 0. The samples of minutes -10 and 20 are missing.
    let series = |minute: i64| {
        let requests = 600 * (minute + 120);
        let harmed = 120 * minute.max(0);
        let mut lines = vec![r#"frequent{job="other"} 1"#.to_owned()];
        for (job, failures, added_s) in [("failing", harmed, 0), ("slow", 0, 2 * harmed), ("healthy", 0, 0)] {
            if minute % 5 == 0 && ![-10, 20].contains(&minute) {
                let name = "http_server_request_duration_seconds";
                lines.push(format!(r#"{name}_count{{job="{job}",code="200"}} {}"#, requests - failures));
                lines.push(format!(r#"{name}_count{{job="{job}",code="500"}} {failures}"#));
                lines.push(format!(r#"{name}_sum{{job="{job}",code="200"}} {}"#, requests / 20 + added_s));
            }
        }
        lines
    };
    write_minutes(&server.client(), time_s, -120..=30, &series).await?;

    // A single bad sample may have been a brief problem, so it is not critical.
    for (minutes, prefix) in
        [(-10..5, None), (6..11, Some("warning")), (12..20, Some("critical")), (26..30, Some(""))]
    {
        for minute in minutes {
            let findings = find_problems(&server.client(), time_s + minute * 60).await?;
            let is_found = |job: &&str| {
                let expected = format!("{} harm {job}", prefix.unwrap_or_default());
                findings.iter().any(|finding| describe(finding).ends_with(&expected))
            };

            let jobs = if prefix.is_some() { &["failing", "slow"][..] } else { &[] };
            ensure!(
                findings.len() == jobs.len() && jobs.iter().all(is_found),
                "minute {minute}: {}",
                json!(findings)
            );
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_loss_of_traffic_in_rare_samples_differs_from_a_missed_sample() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    // The last complete ten minutes then still have most of the usual traffic.
    let time_s = now_ms() / 600_000 * 600 - 3540;

    for (tenant, history_minutes, lost_per_minute, missed_minute, expected) in
        [("lost", 180, 480, None, &["warning harm cart"][..]), ("missed", 4 * 1440, 30, Some(15), &[])]
    {
        let series = |minute: i64| {
            let requests = 600 * (minute + history_minutes) - lost_per_minute * minute.max(0);
            let name = "http_server_request_duration_seconds";
            vec![
                format!(r#"{name}_count{{job="cart",code="200"}} {requests}"#),
                format!(r#"{name}_sum{{job="cart",code="200"}} {}"#, requests / 20),
            ]
        };
        let client = server.client().with_tenant(tenant);
        let minutes = (-history_minutes..=15).step_by(5).filter(|minute| Some(*minute) != missed_minute);
        write_minutes(&client, time_s, minutes, &series).await?;
        write_minutes(&client, time_s, -120..=20, &|_| vec![r#"frequent{job="other"} 1"#.to_owned()]).await?;

        check_problems(&client, time_s + 18 * 60, expected).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_checks_of_a_host_are_listed_between_rare_samples() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let client = server.client();
    let time_s = now_ms() / 1000 - 3600;
    write_minutes(&client, time_s, (-64..0).step_by(5), &|_| disk("web-1", 0.5)).await?;

    let path = format!("/api/v1/checks?kind=host&name=web-1&time={time_s}");
    let listed = client.request("GET", &path, "").await?.success()?.json()?;
    ensure!(items(&listed["data"]["checks"]).iter().any(|check| check["value"] == 0.5), "{listed}");
    Ok(())
}
