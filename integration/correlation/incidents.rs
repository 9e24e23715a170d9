//! Tests the life of incidents: their notes and marks, their notifications, and their survival of kills.

mod consecutive_faults;

use std::ops::Range;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tricord_testkit::{
    ClusterTopology, LocalCluster, START_TIMEOUT, SingleProcess, TestClient, eventually, items,
};

use super::inspection::write_minutes;
use super::library_app::{LibraryApp, LibraryFault, SERVER, TraceBuilder, WINDOW_S, span};
use crate::BINARY;
use crate::backup::{backup, backup_dirs, restore};
use crate::faults::oracle::now_ms;
use crate::faults::run_tricord;
use crate::mcp::McpClient;
use crate::rules::mock_alertmanager::MockAlertmanager;

/// It includes the 20 seconds for which a killed proxy counts as live.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(90);

/// Inspects each minute of the fault, and returns the open incidents.
async fn replay(client: &TestClient, app: &LibraryApp) -> Result<Vec<Value>> {
    let mut open = Value::Null;
    for time_s in (app.start_s + 60..=app.start_s + WINDOW_S).step_by(60) {
        let response = client.post_form("/api/v1/incidents", &[("time", &time_s.to_string())]).await?;
        open = response.success()?.json()?;
    }
    Ok(items(&open["data"]["incidents"]).to_vec())
}

async fn list(client: &TestClient) -> Result<Vec<Value>> {
    let response = client.get_json("/api/v1/incidents", &[]).await?;
    Ok(items(&response["data"]["incidents"]).to_vec())
}

async fn only_incident(client: &TestClient) -> Result<Value> {
    let incidents = list(client).await?;
    ensure!(incidents.len() == 1, "expected one incident: {incidents:?}");
    Ok(incidents[0].clone())
}

#[tokio::test(flavor = "multi_thread")]
async fn each_fault_opens_one_incident_and_a_harmless_deployment_none() -> Result<()> {
    let server = SingleProcess::builder(BINARY).flags(["--rules-inspection-interval=0s"]).start().await?;
    for (fault, culprit) in [
        (LibraryFault::None, None),
        (LibraryFault::RateLimit, Some("isbn.example")),
        (LibraryFault::LockedTable, Some("db")),
        (LibraryFault::Exception, Some("loans")),
        (LibraryFault::StuckConsumer, Some("mailer")),
    ] {
        let client = server.client().with_tenant(&format!("{fault:?}"));
        let app = LibraryApp::new(fault);
        app.write(&client).await?;

        // A second replay must find its incidents again.
        replay(&client, &app).await?;
        let open = replay(&client, &app).await?;
        let causes: Vec<_> = open.iter().filter_map(|one| one["cause"]["entity"]["name"].as_str()).collect();
        ensure!(causes == Vec::from_iter(culprit), "{fault:?}: {open:?}");
        ensure!(open.iter().all(|incident| incident["severity"] == "critical"), "{fault:?}: {open:?}");
    }
    ensure!(list(&server.client()).await?.is_empty(), "another tenant has incidents");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_incident_does_not_recover_while_its_data_is_late() -> Result<()> {
    let server = SingleProcess::builder(BINARY).flags(["--rules-inspection-interval=0s"]).start().await?;
    let client = server.client();
    let app = LibraryApp::new(LibraryFault::Exception);
    app.write(&client).await?;
    replay(&client, &app).await?;

    // The data ends with the window. After two minutes, that counts as an outage of ingestion.
    for silence_s in [100, 110, 118] {
        let time_s = app.start_s + WINDOW_S + silence_s;
        client.post_form("/api/v1/incidents", &[("time", &time_s.to_string())]).await?.success()?;
    }
    let incident = only_incident(&client).await?;
    ensure!(!incident["timeline"].to_string().contains("recovered"), "{incident}");

    // The missing requests do not count as failed.
    let failed_share = incident["affected"][0]["failed_share"].as_f64().context("no share")?;
    ensure!((0.45..0.55).contains(&failed_share), "{incident}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gradual_rollout_counts_from_its_first_failures() -> Result<()> {
    let server = SingleProcess::builder(BINARY).flags(["--rules-inspection-interval=0s"]).start().await?;
    let client = server.client();
    let app = LibraryApp::new(LibraryFault::None);

    // Of five requests per second, one fails for 100 seconds, and then four do: 60% of the window.
    let request = |time_s: i64, index: i64| {
        let (version, failures) = match time_s - app.start_s {
            ..0 => ("1", 0),
            0..100 => ("2", 1),
            _ => ("2", 4),
        };
        let mut trace = TraceBuilder::new(time_s, index, version);
        trace.add("loans", [1, 0], [0, 20], span("POST /loans", SERVER, index < failures, &[]));
        trace.resources
    };
    app.write_spans(&client, |time_s| (0..5).flat_map(|index| request(time_s, index)).collect()).await?;

    let time = (app.start_s + WINDOW_S).to_string();
    let report = client.api("/api/v1/causes", &[("time", &time)]).await?;
    let cause = &report["causes"][0];
    ensure!(cause["onset"].as_f64() == Some(app.start_s as f64), "{cause}");
    ensure!(cause["summary"].to_string().contains("fails 60% of"), "{cause}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn persisting_problem_reopens_a_resolved_incident_without_its_acknowledgement() -> Result<()> {
    let server = SingleProcess::builder(BINARY).flags(["--rules-inspection-interval=0s"]).start().await?;
    let client = server.client();
    let inspect = || async {
        client.post_form("/api/v1/incidents", &[]).await?.success()?;
        let incident = only_incident(&client).await?;
        ensure!(incident["status"] == "open", "{incident}");
        Ok(incident)
    };
    write_outage(&client, -300..i64::MAX).await?;
    let incident = eventually(START_TIMEOUT, inspect).await?;
    let path = format!("/api/v1/incidents/{}", incident["id"].as_str().context("no ID")?);

    client.post_json(&format!("{path}/acknowledge"), &json!({"by": "on-call"})).await?.success()?;
    client.put_json(&format!("{path}/assignee"), &json!({"assignee": "lead"})).await?.success()?;
    client.post_json(&format!("{path}/resolve"), &json!({})).await?.success()?;
    let resolved = only_incident(&client).await?;
    ensure!(resolved["status"] == "resolved" && resolved["acknowledged_by"] == "on-call", "{resolved}");

    let reopened = eventually(START_TIMEOUT, inspect).await?;
    ensure!(reopened["acknowledged_by"].is_null() && reopened["assignee"] == "lead", "{reopened}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn notes_and_marks_survive_a_kill_and_a_restore() -> Result<()> {
    let mut server = SingleProcess::builder(BINARY).flags(["--rules-inspection-interval=0s"]).start().await?;
    let client = server.client();
    let url = server.http().to_owned();
    let run = async |args: &[&str]| run_tricord(&[args, &["--url", &url]].concat()).await;

    let app = LibraryApp::new(LibraryFault::Exception);
    app.write(&client).await?;
    replay(&client, &app).await?;
    let incident = only_incident(&client).await?;
    let id = incident["id"].as_str().context("no ID")?;
    ensure!(
        incident["changes"][0]["version"] == "2" && incident["affected"][0]["service"] == "web",
        "{incident}"
    );

    let overview = McpClient::new(server.client(), &[]).call("overview", json!({})).await?;
    ensure!(overview.to_string().contains(id), "{overview}");
    ensure!(run(&["incidents"]).await?.contains(id));

    let notes = format!("/api/v1/incidents/{id}/notes");
    assert_eq!(client.request("POST", &notes, r#"{"text": " "}"#).await?.status, 400);
    assert_eq!(
        client.request("POST", "/api/v1/incidents/other/notes", r#"{"text": "a"}"#).await?.status,
        404
    );
    run(&["incidents", "note", id, "Rolling back <now>", "--by", "on-call"]).await?;
    run(&["incidents", "expect", id, "A planned test"]).await?;

    server.kill().await?;
    server.restart().await?;
    let show = ["incidents", "show", id];
    let markdown = eventually(START_TIMEOUT, || run(&show)).await?;
    for phrase in ["KeyError", "**Status:** resolved", r"on-call: Rolling back \<now\>", "A planned test"] {
        ensure!(markdown.contains(phrase), "expected {phrase:?}: {markdown}");
    }
    ensure!(replay(&client, &app).await?.is_empty(), "an expected problem has opened an incident");

    // Another tenant deletes its incident and a snapshot after the first backup.
    let shop = server.client().with_tenant("shop");
    app.write(&shop).await?;
    replay(&shop, &app).await?;
    let shop_incident = only_incident(&shop).await?;
    let shop_id = shop_incident["id"].as_str().context("no ID")?;
    let (start, end) = (app.start_s.to_string(), (app.start_s + 10).to_string());
    for name in ["kept", "unwanted"] {
        let parameters = [("name", name), ("service", "web"), ("start", &start), ("end", &end)];
        shop.post_form("/api/v1/snapshots", &parameters).await?.success()?;
    }

    let location = server.dir().join("backup");
    backup(server.rpc(), &location, &[]).await?;
    let first_backup = backup_dirs(&location)?.pop().context("no backup")?;
    shop.request("DELETE", &format!("/api/v1/incidents/{shop_id}"), "").await?.success()?;
    shop.request("DELETE", "/api/v1/snapshots/unwanted", "").await?.success()?;
    backup(server.rpc(), &location, &[]).await?;

    let target = SingleProcess::builder(BINARY).start().await?;
    restore(target.rpc(), &first_backup).await?;
    let restored = target.client();
    assert_eq!(eventually(START_TIMEOUT, || only_incident(&restored)).await?, only_incident(&client).await?);

    let restored_shop = target.client().with_tenant("shop");
    for (path, status) in [("snapshots/kept", 200), ("snapshots/unwanted", 404)] {
        assert_eq!(restored_shop.get(&format!("/api/v1/{path}"), &[]).await?.status, status, "{path}");
    }
    assert_eq!(restored_shop.get(&format!("/api/v1/incidents/{shop_id}"), &[]).await?.status, 404);

    let path = format!("/api/v1/incidents/{id}");
    for (method, status) in [("DELETE", 200), ("GET", 404), ("DELETE", 404)] {
        assert_eq!(restored.request(method, &path, "").await?.status, status, "{method}");
    }

    run(&["incidents", "expect", id, "--undo"]).await?;
    assert_eq!(replay(&client, &app).await?.len(), 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn quotes_follow_deletes_erasures_and_retention() -> Result<()> {
    const SECRET: &str = "swordfish";
    let flags = ["--rules-inspection-interval=0s", "--proxy-enable-admin-api"];
    let mut server = SingleProcess::builder(BINARY).flags(flags).start().await?;
    let quotes = async |client: &TestClient, text: &str| {
        let incidents = list(client).await?;
        ensure!(!incidents.is_empty(), "no incident");
        anyhow::Ok(incidents.iter().any(|incident| incident.to_string().contains(text)))
    };

    let now_s = now_ms() / 1000;
    let open_incident = async |tenant: &str, time_s: i64| {
        let stream = |service: &str, ages_s: Range<i64>, step_s: usize, line: &str| {
            let entry = |age_s: i64| json!([format!("{}000000000", time_s - age_s), line]);
            json!({"stream": {"service_name": service}, "values": Vec::from_iter(ages_s.step_by(step_s).map(entry))})
        };
        let logs = json!({"streams": [
            stream("shop", 0..7_200, 10, "level=info order stored"),
            stream("shop", 0..600, 1, &format!(r#"level=error login "{SECRET}" was rejected"#)),
            stream("unrelated", 0..600, 10, "level=info tick"),
        ]});
        let client = server.client().with_tenant(tenant);
        client.post_json("/loki/api/v1/push", &logs).await?.success()?;
        client.post_form("/api/v1/incidents", &[("time", &time_s.to_string())]).await?.success()?;
        ensure!(quotes(&client, SECRET).await?, "the incident of {tenant} has no quote");
        anyhow::Ok(client)
    };
    let deleting = open_incident("deleting", now_s).await?;
    let expiring = open_incident("expiring", now_s).await?;
    let aged = open_incident("aged", now_s - 3_600).await?;

    let start = (now_s - 7_200).to_string();
    for (service, is_kept) in [("unrelated", true), ("shop", false)] {
        let query = format!(r#"{{service_name="{service}"}}"#);
        deleting
            .post_form("/loki/api/v1/delete", &[("query", &query), ("start", &start)])
            .await?
            .success()?;
        assert_eq!(quotes(&deleting, SECRET).await?, is_kept, "{service}");
    }

    let erasing = server.client().with_tenant("erasing");
    let app = LibraryApp::new(LibraryFault::Exception);
    app.write(&erasing).await?;
    replay(&erasing, &app).await?;
    for (dry_run, is_redacted) in [("true", false), ("false", true)] {
        let parameters = [("q", "{ status = error }"), ("dry_run", dry_run)];
        erasing.post_form("/api/v1/admin/traces/erase", &parameters).await?.success()?;
        assert_eq!(quotes(&erasing, r#"\"…\""#).await?, is_redacted);
    }

    // A user's snapshot does not expire, even with a name like that of an incident's.
    let name = "incident-20260304-1402-9f3c07";
    let snapshot = [("name", name), ("service", "shop"), ("start", start.as_str())];
    expiring.post_form("/api/v1/snapshots", &snapshot).await?.success()?;

    // Only the hourly check applies log retention rules to quotes. Its first run follows the first inspection.
    let rule = r#"--retention-logs=[{tenant: aged, selector: '{service_name="shop"}', period: 1h}]"#;
    server.terminate().await?;
    server.restart_with(&[rule, "--rules-inspection-interval=1s"]).await?;
    eventually(START_TIMEOUT, || async {
        ensure!(!quotes(&aged, SECRET).await?, "the incident quotes a line that a rule has removed");
        Ok(())
    })
    .await?;
    ensure!(quotes(&expiring, SECRET).await?);

    server.terminate().await?;
    server.restart_with(&["--retention=5m", "--rules-inspection-interval=0s"]).await?;
    eventually(START_TIMEOUT, || async {
        ensure!(!quotes(&expiring, SECRET).await?, "the incident quotes an expired line");
        Ok(())
    })
    .await?;

    assert_eq!(query_snapshot(&expiring, name).await?, 200);
    Ok(())
}

/// Returns the status of a query in the snapshot `name`.
async fn query_snapshot(client: &TestClient, name: &str) -> Result<u16> {
    let parameters = [("query", r#"{service_name="shop"}"#), ("snapshot", name)];
    Ok(client.get("/loki/api/v1/query_range", &parameters).await?.status)
}

/// Writes a target that is down during `outage_s`, in seconds from now, and one that is always up.
pub(crate) async fn write_outage(client: &TestClient, outage_s: Range<i64>) -> Result<()> {
    let now_s = now_ms() / 1000;
    let lines = (outage_s.start - 1500..=300).step_by(15).map(|offset_s| {
        let time_ms = (now_s + offset_s) * 1000;
        let up = u8::from(!outage_s.contains(&offset_s));
        format!("up{{job=\"bank\",instance=\"a:80\"}} {up} {time_ms}\nup{{job=\"web\",instance=\"b:80\"}} 1 {time_ms}\n")
    });
    let text: String = lines.collect();
    eventually(START_TIMEOUT, || client.import(&text)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_incident_opens_notifies_and_keeps_a_snapshot_without_rules() -> Result<()> {
    let mut alertmanager = MockAlertmanager::start().await?;
    let flags = [
        "--rules-inspection-interval=1s".to_owned(),
        format!("--alertmanager=http://{}", alertmanager.address),
    ];
    let mut server = SingleProcess::builder(BINARY).flags(flags).start().await?;
    let client = server.client();
    write_outage(&client, -300..i64::MAX).await?;

    let incident = eventually(START_TIMEOUT, || only_incident(&client)).await?;
    ensure!(incident["cause"]["kind"] == "unavailable" && incident["severity"] == "critical", "{incident}");
    let alert = alertmanager.next_alert(START_TIMEOUT).await?;
    ensure!(
        alert["labels"]["incident_id"] == incident["id"] && alert["labels"]["service"] == "bank",
        "{alert}"
    );

    // The incidents of these tenants have been open for long enough to be preserved.
    let [expiring, keeping] = ["expiring", "keeping"].map(|tenant| server.client().with_tenant(tenant));
    let app = LibraryApp::new(LibraryFault::Exception);
    server.terminate().await?;
    server.restart_with(&["--rules-inspection-interval=0s"]).await?;
    let open_incident = async |client: &TestClient| {
        app.write(client).await?;
        let open = replay(client, &app).await?;
        let id = open.first().and_then(|incident| incident["id"].as_str()).context("no incident")?;
        anyhow::Ok(format!("incident-{id}"))
    };
    let expired = open_incident(&expiring).await?;
    let renamed = open_incident(&keeping).await?;
    server.terminate().await?;
    server.restart_with(&["--rules-inspection-interval=1s"]).await?;

    // The tenants are found although they send no new data.
    eventually(START_TIMEOUT, || async {
        for (client, name) in [(&expiring, &expired), (&keeping, &renamed)] {
            let incidents = list(client).await?;
            ensure!(incidents.iter().any(|incident| incident["snapshot"] == name.as_str()), "{incidents:?}");
        }
        Ok(())
    })
    .await?;
    let path = format!("/api/v1/snapshots/{expired}");
    let snapshot = expiring.get_json(&path, &[]).await?;
    ensure!(snapshot["data"]["size"]["spans"].as_u64() > Some(0), "{snapshot}");

    server.terminate().await?;
    server.restart_with(&["--retention=5m"]).await?;
    eventually(START_TIMEOUT, || async {
        ensure!(query_snapshot(&keeping, &renamed).await? == 404, "the snapshot has not expired");
        Ok(())
    })
    .await?;
    keeping
        .post_form("/api/v1/snapshots", &[("name", "kept"), ("rename", renamed.as_str())])
        .await?
        .success()?;

    server.terminate().await?;
    server.restart_with(&["--querier-retention-grace=0"]).await?;
    eventually(START_TIMEOUT, || async {
        ensure!(expiring.get(&path, &[]).await?.status == 404, "the expired snapshot still exists");
        Ok(())
    })
    .await?;
    assert_eq!(query_snapshot(&keeping, "kept").await?, 200);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn another_proxy_continues_the_incident_of_a_killed_proxy() -> Result<()> {
    let mut alertmanager = MockAlertmanager::start().await?;
    let mut topology = ClusterTopology { proxies: 2, auto_restart: false, ..ClusterTopology::default() };
    topology.flags.extend([
        "--rules-inspection-interval=1s".to_owned(),
        "--rules-incident-notifications=critical".to_owned(),
        format!("--alertmanager=http://{}", alertmanager.address),
    ]);
    let mut cluster = LocalCluster::start(BINARY, &topology).await?;
    write_outage(&cluster.ingester()?, -300..i64::MAX).await?;
    let first = alertmanager.next_alert(START_TIMEOUT).await?;

    // The responsible proxy has done more inspections.
    let mut proxies = Vec::new();
    for name in ["proxy-1", "proxy-2"] {
        let client = TestClient::new(&cluster.member(name)?.http);
        let metrics = client.metrics_text().await?;
        let count =
            metrics.lines().find_map(|line| line.strip_prefix("tricord_inspection_duration_seconds_count "));
        proxies.push((count.context("no inspection metric")?.parse::<u64>()?, name, client));
    }
    proxies.sort_by_key(|(count, ..)| *count);
    cluster.kill(proxies[1].1).await?;

    // Only an alert that was sent after the kill expires this late.
    let expiry = jiff::Timestamp::now() + Duration::from_secs(61);
    loop {
        let alert = alertmanager.next_alert(FAILOVER_TIMEOUT).await?;
        ensure!(alert["labels"] == first["labels"], "{alert} differs from {first}");
        if alert["endsAt"].as_str().context("no end")?.parse::<jiff::Timestamp>()? > expiry {
            break;
        }
    }
    assert_eq!(only_incident(&proxies[0].2).await?["id"], first["labels"]["incident_id"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn first_inspection_resolves_the_alert_of_an_inherited_incident() -> Result<()> {
    let mut alertmanager = MockAlertmanager::start().await?;
    let flags = [
        "--rules-inspection-interval=0s".to_owned(),
        "--rules-incident-notifications=critical".to_owned(),
        format!("--alertmanager=http://{}", alertmanager.address),
    ];
    let mut server = SingleProcess::builder(BINARY).flags(flags).start().await?;
    let client = server.client();
    write_outage(&client, -2100..-1500).await?;

    // The incident opens and recovers, so that the next inspection resolves it.
    for age_s in [1800, 900] {
        let time_s = now_ms() / 1000 - age_s;
        client.post_form("/api/v1/incidents", &[("time", &time_s.to_string())]).await?.success()?;
    }
    let incident = only_incident(&client).await?;
    ensure!(incident["status"] == "open", "{incident}");

    server.terminate().await?;
    server.restart_with(&["--rules-inspection-interval=1s"]).await?;
    let alert = alertmanager.next_resolved(START_TIMEOUT).await?;
    ensure!(alert["labels"]["incident_id"] == incident["id"], "{alert}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn one_inspecting_proxy_covers_all_tenants_and_ignores_an_import() -> Result<()> {
    let mut topology = ClusterTopology { proxies: 2, auto_restart: false, ..ClusterTopology::default() };
    topology.flags.push("--rules-inspection-interval=0s".to_owned());
    let mut cluster = LocalCluster::start(BINARY, &topology).await?;

    let series = |_| ["a", "b"].map(|job| format!("up{{job=\"{job}\"}} 1")).into();
    write_minutes(&cluster.ingester()?.with_tenant("import"), now_ms() / 1000, -180..-60, &series).await?;
    cluster.kill("proxy-1").await?;
    cluster.restart_with("proxy-1", &[], &["--rules-inspection-interval=1s"]).await?;

    let tenants = Vec::from_iter((0..8).map(|index| format!("team-{index}")));
    for tenant in &tenants {
        write_outage(&cluster.ingester()?.with_tenant(tenant), -300..i64::MAX).await?;
    }

    let address = &cluster.member("proxy-2")?.http;
    for tenant in &tenants {
        let client = TestClient::new(address).with_tenant(tenant);
        eventually(START_TIMEOUT, || only_incident(&client)).await?;
    }
    assert_eq!(list(&TestClient::new(address).with_tenant("import")).await?, Vec::<Value>::new());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bad_state_does_not_become_usual_while_its_incident_is_open() -> Result<()> {
    let server = SingleProcess::builder(BINARY).flags(["--rules-inspection-interval=0s"]).start().await?;
    let client = server.client();
    let time_s = now_ms() / 1000 - 60;
    let labels = r#"{job="node",instance="db:9100",mountpoint="/",fstype="ext4"}"#;
    let series = |minute| vec![format!("node_filesystem_readonly{labels} {}", u8::from(minute > -200))];
    write_minutes(&client, time_s, -300..=0, &series).await?;

    for minute in [-170, 0] {
        client
            .post_form("/api/v1/incidents", &[("time", &(time_s + minute * 60).to_string())])
            .await?
            .success()?;
        assert_eq!(only_incident(&client).await?["recovered"], Value::Null);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backfill_has_ten_inspections_to_reach_the_present() -> Result<()> {
    let flags = ["--rules-inspection-interval=1s", "--proxy-enable-admin-api=true"];
    let server = SingleProcess::builder(BINARY).flags(flags).start().await?;
    let client = server.client();
    let time_s = now_ms() / 1000;
    write_minutes(&client, time_s, -60..-10, &|_| vec!["up{job=\"cart\"} 1".to_owned()]).await?;

    // The repeated samples of a heartbeat do not make an old outage look like an import.
    let with_jobs = server.client().with_tenant("jobs");
    let run_s = time_s - 80 * 60;
    let gauge = |name: &str, value: i64| format!("heartbeat_{name}{{heartbeat=\"backup\"}} {value}");
    let series = |minute: i64| {
        let mut lines = vec![
            gauge("period_seconds", 86_400),
            gauge("grace_seconds", 60),
            gauge("created_timestamp_seconds", time_s - 90 * 60),
        ];
        if minute == -80 {
            lines.extend([gauge("last_timestamp_seconds", run_s), gauge("exit_code", 0)]);
        }
        lines.extend((minute < -45).then(|| "up{job=\"cart\"} 1".to_owned()));
        lines
    };
    write_minutes(&with_jobs, time_s, -90..=0, &series).await?;

    eventually(START_TIMEOUT, || only_incident(&client)).await?;
    ensure!(now_ms() / 1000 - time_s >= 10, "the incident opened during the backfill");
    eventually(START_TIMEOUT, || only_incident(&with_jobs)).await?;

    // The inspections have kept the last run, so it outlasts its samples.
    let runs = [("match[]", "heartbeat_last_timestamp_seconds")];
    with_jobs.post_form("/api/v1/admin/tsdb/delete_series", &runs).await?.success()?;
    let listed = with_jobs.get_json("/api/v1/heartbeats", &[]).await?;
    ensure!(listed["data"]["heartbeats"][0]["last"] == run_s as f64, "{listed}");
    Ok(())
}
