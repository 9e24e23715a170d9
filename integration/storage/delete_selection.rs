//! Tests that a destructive request removes what the client meant, everywhere, and nothing else.

use anyhow::{Result, ensure};
use serde_json::json;
use tricord_runtime::now_ms;
use tricord_testkit::TestProfile;

use super::retries::{read_lines, start_server, stream, write_traces};
use crate::faults::run_tricord;

const DELETE_LOGS: &str = r#"/loki/api/v1/delete?query={service_name="shop"}|="card""#;
const DELETE_SERIES: &str = "/api/v1/admin/tsdb/delete_series?match[]=cards";
const ERASE_TRACES: &str = "/api/v1/admin/traces/erase";

#[tokio::test(flavor = "multi_thread")]
async fn ambiguous_times_are_rejected() -> Result<()> {
    let server = start_server().await?;
    let client = server.client();
    let now_ms = now_ms();
    client.push_logs(&[stream("shop", now_ms - 60_000, &["card"])]).await?;

    for path in [DELETE_LOGS, DELETE_SERIES, &format!("{ERASE_TRACES}?attribute=a=b")] {
        for range in [
            format!("start={now_ms}"),
            format!("start={now_ms}000"),
            format!("start=0&end={now_ms}"),
            format!("start=0&start={}", now_ms / 1000),
            "start=20260501".to_owned(),
        ] {
            let response = client.post(&format!("{path}&{range}"), &[], "").await?;
            ensure!(response.status == 400, "{path}&{range}: {} {}", response.status, response.text());
        }
    }

    assert_eq!(read_lines(&client, "").await?, ["card"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn deletes_apply_to_snapshots_and_report_when_nothing_matches() -> Result<()> {
    let mut server = start_server().await?;
    let client = server.client();
    let time_ms = now_ms() - 60_000;
    client.push_logs(&[stream("shop", time_ms, &["card", "paid"])]).await?;
    client
        .import(&format!("cards{{job=\"shop\"}} 1 {time_ms}\norders{{job=\"shop\"}} 2 {time_ms}\n"))
        .await?;

    let start = (time_ms / 1000 - 60).to_string();
    client
        .post_form("/api/v1/snapshots", &[("name", "scene"), ("service", "shop"), ("start", &start)])
        .await?
        .success()?;
    client.flush().await?;
    let sum_samples = async || {
        let parameters = [("query", r#"sum({job="shop"})"#), ("snapshot", "scene")];
        let response = client.get_json("/api/v1/query", &parameters).await?;
        anyhow::Ok(response["data"]["result"][0]["value"][1].clone())
    };
    assert_eq!(read_lines(&client, "scene").await?, ["card", "paid"]);
    assert_eq!(sum_samples().await?, "3");

    for path in [DELETE_LOGS, DELETE_SERIES] {
        for (range, is_match) in [("start=0&end=1", false), ("start=0", true), ("start=0", false)] {
            let response = client.post(&format!("{path}&{range}"), &[], "").await?.success()?;
            ensure!(
                response.headers.contains_key("x-tricord-warning") != is_match,
                "{path}&{range} {is_match}"
            );
        }
    }

    client.admin("tsdb/clean_tombstones").await?;
    server.kill().await?;
    server.restart().await?;
    assert_eq!(read_lines(&client, "scene").await?, ["paid"]);
    assert_eq!(sum_samples().await?, "2");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn erasure_compares_the_text_of_values() -> Result<()> {
    let server = start_server().await?;
    let client = server.client();
    let users = [
        json!({"stringValue": "04711"}),
        json!({"intValue": 4711}),
        json!({"doubleValue": 4711}),
        json!({"boolValue": true}),
    ];
    write_traces(&client, now_ms() - 60_000, &users).await?;

    for (value, count) in
        [("04711", 1), ("4711", 2), ("+4711", 0), ("4711e0", 0), ("4.11", 0), ("TRUE", 0), ("true", 1)]
    {
        let attribute = format!("user.id={value}");
        let response =
            client.post_form(ERASE_TRACES, &[("attribute", &attribute), ("dry_run", "true")]).await?;
        assert_eq!(response.success()?.json()?["data"]["trace_count"], count, "{value}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn tenant_deletion_warns_about_an_unknown_name() -> Result<()> {
    let server = start_server().await?;
    server.client().with_tenant("acme").push_logs(&[stream("shop", now_ms(), &["paid"])]).await?;

    for (name, has_warning) in [("Acme", true), ("acme", false)] {
        let output = run_tricord(&["tenant", "delete", name, "--yes", "--metadata", server.rpc()]).await?;
        ensure!(output.contains("no node reports data") == has_warning, "{output}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn profiles_are_deleted_from_memory_disk_and_snapshots() -> Result<()> {
    let mut server = start_server().await?;
    let client = server.client();
    let now_s = now_ms() / 1000;
    let start = (now_s - 600).to_string();
    let profiles = [("early", "a", 300), ("flushed", "a", 90), ("other", "b", 90), ("buffered", "a", 60)];

    let post = async |path: &str| client.post(&format!("/api/v1/{path}"), &[], "").await?.success();
    let write = async |profiles: &[(&str, &str, i64)]| {
        for (function, pod, age_s) in profiles {
            let profile = TestProfile::cpu((now_s - age_s) * 1000)
                .with_id(function)
                .with_stacks(&format!("fn_{function} 10"));
            client.push_profile(&[("service_name", "shop"), ("pod", pod)], &profile).await?;
        }
        anyhow::Ok(())
    };
    let read = async |snapshot: &str| {
        let query = "process_cpu:cpu:nanoseconds:cpu:nanoseconds{}";
        let parameters = [("query", query), ("start", &start), ("snapshot", snapshot)];
        let text =
            client.get("/api/v1/profiles/flamegraph", &parameters).await?.success()?.text().to_string();
        anyhow::Ok(profiles.map(|(function, ..)| text.contains(&format!("fn_{function}"))))
    };

    client.import("orders{pod=\"a\"} 7\n").await?;
    write(&profiles[..3]).await?;
    post("admin/flush").await?;
    write(&profiles[3..]).await?;
    post(&format!("snapshots?name=scene&service=shop&start={start}")).await?;
    assert_eq!(read("scene").await?, [true; 4]);

    let delete = format!("admin/profiles/delete?match[]={{pod=\"a\"}}&start={}", now_s - 120);
    for path in [&delete, "admin/flush", "admin/tsdb/clean_tombstones"] {
        ensure!(!post(path).await?.headers.contains_key("x-tricord-warning"));
        server.kill().await?;
        server.restart().await?;

        assert_eq!([read("").await?, read("scene").await?], [[true, false, true, false]; 2], "{path}");
        assert_eq!(client.value("orders", None).await?, 7.0);
    }
    ensure!(post(&delete).await?.headers.contains_key("x-tricord-warning"));

    write(&profiles).await?;
    assert_eq!(read("").await?, [true; 4]);
    Ok(())
}
