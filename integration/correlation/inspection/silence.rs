//! Tests that silence is not taken for health: that of hosts, that which rules cover, and that which outlasts its finding.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tricord_testkit::{START_TIMEOUT, SingleProcess, TestClient, TestStream, eventually, items};

use super::{check_problems, find_problems, write_minutes};
use crate::BINARY;
use crate::faults::oracle::now_ms;

async fn start_server() -> Result<SingleProcess> {
    SingleProcess::builder(BINARY).flags(["--shards=1", "--rules-inspection-interval=0s"]).start().await
}

/// Updates the incidents at a time, and returns the open ones.
async fn update_incidents(client: &TestClient, time_s: i64) -> Result<Vec<Value>> {
    let response = client.post_form("/api/v1/incidents", &[("time", &time_s.to_string())]).await?;
    Ok(items(&response.success()?.json()?["data"]["incidents"]).to_vec())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_lived_host_that_stops_pushing_is_a_problem() -> Result<()> {
    let server = start_server().await?;
    let time_s = now_ms() / 1000 - 3600;
    let dead: &[&str] = &["warning silence db"];

    // Each case has the series of all hosts, and the first minute of the one that stops.
    let cases: [(&str, &[&str], i64, &[&str]); 5] = [
        (
            "agent",
            &[r#"node_load1{job="node",instance="HOST:9100"}"#, r#"up{job="node",instance="HOST:9100"}"#],
            -90,
            dead,
        ),
        ("collector", &[r#"system_cpu_load_average_1m{host_name="HOST"}"#], -90, dead),
        ("autoscaled", &[r#"node_load1{job="node",instance="HOST:9100"}"#], -60, &[]),
        ("container", &[r#"system_cpu_usage{job="cart",instance="HOST"}"#], -90, &[]),
        ("pod", &[r#"node_load1{job="node",instance="HOST:9100",pod="HOST"}"#], -90, &[]),
    ];
    for (tenant, templates, first_minute, expected) in cases {
        let series = |minute: i64| {
            let hosts = ["web", "db"]
                .into_iter()
                .filter(|host| *host == "web" || (first_minute..-10).contains(&minute));
            hosts
                .flat_map(|host| templates.iter().map(move |text| text.replace("HOST", host) + " 1"))
                .collect()
        };
        let client = server.client().with_tenant(tenant);
        write_minutes(&client, time_s, -90..=0, &series).await?;
        check_problems(&client, time_s, expected).await.context(tenant)?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn only_sent_data_shows_what_is_alive() -> Result<()> {
    let server = start_server().await?;
    let time_s = now_ms() / 1000;

    // The results of one rule have the same labels as its input, and those of the other only the job.
    let client = server.client().with_tenant("rules");
    let series =
        |_| ["bank", "cart"].map(|job| format!(r#"queue_length{{job="{job}",instance="a"}} 1"#)).into();
    write_minutes(&client, time_s, -60..=-10, &series).await?;
    let group = json!({"name": "queues", "interval": "1s", "rules": [
        {"record": "queue_peak", "expr": "max_over_time(queue_length[1h])"},
        {"record": "queue_peak_sum", "expr": "sum by (job) (max_over_time(queue_length[1h]))"},
    ]});
    client.request("POST", "/prometheus/config/v1/rules/shop", group.to_string()).await?.success()?;
    eventually(START_TIMEOUT, || async {
        let count = client
            .value("count(tricord_rule_results) + count(queue_peak) + count(queue_peak_sum)", None)
            .await?;
        ensure!(count == 6.0, "the rules have written only {count} series");
        Ok(())
    })
    .await?;

    // An inspection ends before the newest data, so these samples represent the earlier evaluations.
    let results = |_| {
        let marker = r#"tricord_rule_results{metric="queue_peak"} 1"#.to_owned();
        vec![
            marker,
            r#"queue_peak{job="bank",instance="a"} 1"#.to_owned(),
            r#"queue_peak{job="cart"} 1"#.to_owned(),
        ]
    };
    write_minutes(&client, time_s, -60..0, &results).await?;
    check_problems(&client, time_s, &["critical ingestion_outage all signals"]).await?;

    // One group has the job of a service, and the other has a series with a further identity label.
    let client = server.client().with_tenant("pushed");
    write_minutes(&client, time_s, -60..=-10, &series).await?;
    let repeated = |_| {
        let groups = ["bank", "backup"].map(|job| format!(r#"push_time_seconds{{job="{job}"}} 1"#));
        groups.into_iter().chain([r#"backup_bytes{job="backup",host="db"} 1"#.to_owned()]).collect()
    };
    write_minutes(&client, time_s + 5, -61..0, &repeated).await?;
    check_problems(&client, time_s, &["critical ingestion_outage all signals"]).await?;

    let client = server.client().with_tenant("colons");
    let series = |minute: i64| {
        let mut lines = vec![r#"queue_length{job="cart",instance="a"} 1"#.to_owned()];
        lines.extend(
            (minute <= -10).then(|| r#"vllm:num_requests_running{job="llm",instance="b"} 1"#.to_owned()),
        );
        lines
    };
    write_minutes(&client, time_s, -60..=0, &series).await?;
    check_problems(&client, time_s, &["warning silence llm"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pause_of_all_live_sources_hides_no_earlier_silence() -> Result<()> {
    let server = start_server().await?;
    let time_s = now_ms() / 1000 - 3600;
    let write_until = async |client: &TestClient, job: &str, last_minute: i64| {
        let series = |_| vec![format!(r#"queue_length{{job="{job}"}} 1"#)];
        write_minutes(client, time_s, -60..=last_minute, &series).await
    };

    // The only live source is between two samples, or its next ones are late.
    let client = server.client().with_tenant("lone");
    write_until(&client, "mail", -10).await?;
    write_until(&client, "web", 0).await?;
    for pause_s in [45, 150] {
        check_problems(&client, time_s + pause_s, &["warning silence mail"]).await?;
    }

    // At the start of an outage, the first source to stop is overdue before the others are silent.
    write_until(&client, "bank", -2).await?;
    check_problems(&client, time_s + 70, &["warning silence mail"]).await?;
    check_problems(&client, time_s + 130, &["critical ingestion_outage all signals"]).await?;

    // The sources of a failed pipeline still share one finding.
    let client = server.client().with_tenant("pipeline");
    write_until(&client, "bank", -10).await?;
    write_until(&client, "mail", -10).await?;
    let lines = (-60..=0).map(|minute| ((time_s + minute * 60) * 1_000_000_000, "ready".to_owned()));
    client.push_logs(&[TestStream::new(&[("service_name", "web")]).with_lines(lines)]).await?;
    check_problems(&client, time_s + 45, &["critical ingestion_outage metrics"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_are_missing_only_if_a_sample_is_late() -> Result<()> {
    let server = start_server().await?;
    // The boundaries of the catalog's buckets fall between the samples of the two instances, which are 10 seconds apart.
    let time_s = now_ms() / 600_000 * 600 - 3595;

    // The function `counts` returns the successes and the failures of an instance until a minute.
    let write_until = async |client: &TestClient, last_minute: i64, counts: fn(i64) -> [i64; 2]| {
        for (instance, offset_s) in [("a", -10), ("b", 0)] {
            let series = |minute: i64| {
                let lines = [200, 500].into_iter().zip(counts(minute)).flat_map(|(code, count)| {
                    let name = "http_server_request_duration_seconds";
                    let labels = format!(r#"{{job="shop",instance="{instance}",code="{code}"}}"#);
                    [format!("{name}_count{labels} {count}"), format!("{name}_sum{labels} {}", count / 20)]
                });
                lines.collect()
            };
            write_minutes(client, time_s + offset_s, -180..=last_minute, &series).await?;
        }
        anyhow::Ok(())
    };

    let client = server.client().with_tenant("outage");
    write_until(&client, 0, |minute: i64| [600 * (minute + 180), 0]).await?;
    for pause_s in [45, 60, 100, 115] {
        check_problems(&client, time_s + pause_s, &[]).await.with_context(|| format!("after {pause_s}s"))?;
    }
    // After two minutes the silence is a finding, but still no loss of traffic.
    check_problems(&client, time_s + 165, &["critical silence shop"]).await?;

    let client = server.client().with_tenant("drop");
    write_until(&client, 0, |minute: i64| [600 * (minute.min(-4) + 180), 0]).await?;
    let findings = find_problems(&client, time_s + 45).await?;
    ensure!(findings.len() == 1 && findings[0]["kind"] == "harm", "{findings:?}");

    let client = server.client().with_tenant("recovery");
    for (last_minute, pause_s, has_recovered) in [(-40, 45, false), (-5, 100, false), (0, 45, true)] {
        write_until(&client, last_minute, |minute: i64| {
            let failures = 300 * (minute + 45).clamp(0, 5);
            [600 * (minute + 180) - failures, failures]
        })
        .await?;

        let open = update_incidents(&client, time_s + last_minute * 60 + pause_s).await?;
        let recovered = Vec::from_iter(open.iter().map(|incident| !incident["recovered"].is_null()));
        ensure!(recovered == [has_recovered], "minute {last_minute}: {open:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_incident_of_a_silent_service_lasts_until_it_returns() -> Result<()> {
    let server = start_server().await?;
    let time_s = now_ms() / 1000 - 60;
    let series = |minute: i64| {
        let jobs = [
            ("web", true),
            ("cart", true),
            ("dead", minute < -150),
            ("back", !(-150..-30).contains(&minute)),
        ];
        let running = jobs.into_iter().filter(|(_, is_running)| *is_running);
        running.map(|(job, _)| format!(r#"queue_length{{job="{job}"}} 1"#)).collect()
    };
    let client = server.client();
    write_minutes(&client, time_s, -200..=0, &series).await?;

    for (minute, count) in [(-140, 2), (-70, 2), (-50, 2), (-20, 2), (0, 1)] {
        let open = update_incidents(&client, time_s + minute * 60).await?;
        ensure!(open.len() == count && open[0]["recovered"].is_null(), "minute {minute}: {open:?}");
    }

    // An outage also ends if the data returns under other names.
    let series = |minute: i64| {
        let jobs = ["web", "cart"].into_iter().filter(|_| !(-150..-140).contains(&minute));
        let generation = u8::from(minute >= -140);
        jobs.map(|job| format!(r#"queue_length{{job="{job}-{generation}"}} 1"#)).collect()
    };
    let client = server.client().with_tenant("renamed");
    write_minutes(&client, time_s, -200..=0, &series).await?;

    for (minute, has_recovered) in [(-145, false), (-120, true)] {
        let open = update_incidents(&client, time_s + minute * 60).await?;
        let outage = open.iter().find(|incident| incident["cause"]["kind"] == "ingestion_outage");
        let recovered = outage.map(|incident| !incident["recovered"].is_null());
        ensure!(recovered == Some(has_recovered), "minute {minute}: {open:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn failures_do_not_become_normal_after_a_day() -> Result<()> {
    let server = start_server().await?;
    let client = server.client();
    let time_s = now_ms() / 1000 - 60;
    let onset_minute = -26 * 60;

    let series = |minute: i64| {
        let failed = 300 * (minute - onset_minute).max(0);
        let counts: [(u16, i64); 2] = [(200, 600 * (minute + 28 * 60) - failed), (500, failed)];
        let lines = counts.into_iter().flat_map(|(code, count)| {
            let labels = format!(r#"{{job="shop",http_response_status_code="{code}"}}"#);
            [("count", count), ("sum", count / 100)]
                .map(|(part, value)| format!("http_server_request_duration_seconds_{part}{labels} {value}"))
        });
        lines.collect()
    };
    write_minutes(&client, time_s, -28 * 60..=0, &series).await?;

    for minute in [onset_minute + 5, -60, 0] {
        let open = update_incidents(&client, time_s + minute * 60).await?;
        ensure!(open.len() == 1 && open[0]["recovered"].is_null(), "minute {minute}: {open:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gradual_slowdown_does_not_become_normal() -> Result<()> {
    const DAY: i64 = 24 * 60;
    let server = start_server().await?;
    let client = server.client();
    let time_s = now_ms() / 1000 - 60;
    let [first_minute, onset_minute, slowest_minute] = [-10 * DAY, -6 * DAY - DAY / 2, -6 * DAY];

    // The latency of 600 requests a minute rises from 100 to 300 ms.
    let series = |minute: i64| {
        let rising = minute.clamp(onset_minute, slowest_minute) - onset_minute;
        let seconds =
            60 * (minute - first_minute) + rising * rising / 12 + 120 * (minute - slowest_minute).max(0);
        let parts = [("count", 600 * (minute - first_minute)), ("sum", seconds)];
        let labels = r#"{job="shop",http_response_status_code="200"}"#;
        parts
            .map(|(part, value)| format!("http_server_request_duration_seconds_{part}{labels} {value}"))
            .into()
    };
    write_minutes(&client, time_s, first_minute..=0, &series).await?;

    for minute in [slowest_minute + 120, 0] {
        let open = update_incidents(&client, time_s + minute * 60).await?;
        ensure!(open.len() == 1 && open[0]["recovered"].is_null(), "minute {minute}: {open:?}");
    }
    Ok(())
}
