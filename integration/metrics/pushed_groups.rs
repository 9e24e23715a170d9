//! The Pushgateway's API and heartbeats, on a cluster with two ingesters.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use serde_json::{Value, json};
use tricord_metadata_client::namespaces::PUSHED_GROUPS;
use tricord_metadata_client::{ClusterHandle, RecordChange};
use tricord_model::Tenant;
use tricord_runtime::now_ms;
use tricord_testkit::{ClusterTopology, LocalCluster, RawMessage, TestClient, eventually, gzip, items};

use crate::BINARY;

const TIMEOUT: Duration = Duration::from_secs(60);
/// The group `{job="a/b", zone="1"}`.
const GROUP: &str = "/metrics/job@base64/YS9i/zone/1";
const ALL_VALUES: &str = r#"{job="a/b", zone="1", __name__!~"push_.*"}"#;
const HEARTBEAT: &str = "/api/v1/heartbeats/backup";
/// Longer than the default retention.
const AGE_MS: i64 = 40 * 86_400_000;

/// Sends a request such as `PUT /path`, and checks its status.
async fn send(client: &TestClient, request: &str, body: &str, expected: u16) -> Result<()> {
    let (method, path) = request.split_once(' ').context("no path")?;
    let response = client.request(method, path, body).await?;
    ensure!(response.status == expected, "{request} {body:.80}: {} {}", response.status, response.text());
    Ok(())
}

/// Compares the sorted values of an instant query.
async fn check_values(proxy: &TestClient, query: &str, expected: &[&str]) -> Result<()> {
    let result = proxy.query(query, None).await?;
    let mut values: Vec<&str> = result.iter().map(|(_, value)| value.as_str()).collect();
    values.sort_unstable();
    ensure!(values == expected, "{query}: {result:?}");
    Ok(())
}

async fn check_changes_are_visible_at_once(ingesters: &[TestClient; 2], proxy: &TestClient) -> Result<()> {
    let histogram =
        "# TYPE wait histogram\nwait_bucket{le=\"1\"} 3\nwait_bucket{le=\"+Inf\"} 4\nwait_count 4\n";
    let steps: [(&str, &str, u16, &[&str]); 11] = [
        ("PUT", "rows{table=\"a\",zone=\"other\"} 1\nsize 2\n", 200, &["1", "2"]),
        ("POST", histogram, 200, &["1", "2", "3", "4", "4"]),
        ("POST", "rows{table=\"b\"} 5\n# TYPE wait summary\nwait_sum 6\n", 200, &["2", "5", "6"]),
        ("PUT", "# TYPE size gauge\r\nsize 7\r\n", 200, &["7"]),
        ("DELETE", "", 202, &[]),
        ("DELETE", "", 202, &[]),
        ("POST", "size 8\n", 200, &["8"]),
        ("PUT", "", 200, &[]),
        ("PUT", "size 9\n", 200, &["9"]),
        ("PUT", "size 1 1700000000000\n", 400, &["9"]),
        ("PUT", "size 1\nsize 2\n", 400, &["9"]),
    ];
    for (index, (method, body, status, values)) in steps.into_iter().enumerate() {
        send(&ingesters[index % 2], &format!("{method} {GROUP}"), body, status).await?;
        check_values(proxy, ALL_VALUES, values).await.with_context(|| format!("step {index}"))?;
    }
    check_values(proxy, "push_failure_time_seconds > bool push_time_seconds", &["1"]).await?;

    let listed = ingesters[0].get_json("/api/v1/metrics", &[]).await?["data"].clone();
    ensure!(items(&listed).len() == 1 && listed[0]["last_push_successful"] == false, "{listed}");
    ensure!(listed[0]["labels"] == json!({"job": "a/b", "zone": "1"}), "{listed}");

    // Neither a series of another group nor too many series are stored.
    send(&ingesters[0], "PUT /metrics/job@base64/YS9i", "size{zone=\"1\"} 1\n", 400).await?;
    let many: Vec<String> = (0..=10_000).map(|n| format!("rows{{n=\"{n}\"}} 1\n")).collect();
    send(&ingesters[0], &format!("PUT {GROUP}"), &many.concat(), 413).await?;
    check_values(proxy, ALL_VALUES, &["9"]).await
}

async fn check_concurrent_pushes(ingesters: &[TestClient; 2], proxy: &TestClient) -> Result<()> {
    for (method, expected) in [("POST", "8"), ("PUT", "1")] {
        let request = format!("{method} /metrics/job/parallel");
        let bodies: Vec<String> = (0..8).map(|n| format!("worker_{n} 1\n")).collect();
        let pushes = bodies.iter().enumerate().map(|(n, body)| send(&ingesters[n % 2], &request, body, 200));
        try_join_all(pushes).await?;

        check_values(proxy, r#"count({__name__=~"worker_.*"})"#, &[expected]).await?;
    }
    Ok(())
}

async fn check_encodings(ingester: &TestClient, proxy: &TestClient) -> Result<()> {
    let gauge = RawMessage::default().fixed(1, 2.5_f64.to_bits() as i64);
    let metric = RawMessage::default().nested(2, gauge);
    let family = RawMessage::default().text(1, "ratio").int(3, 1).nested(4, metric).0;
    let delimited = [vec![family.len() as u8], family].concat();

    let content_type =
        "application/vnd.google.protobuf; proto=io.prometheus.client.MetricFamily; encoding=delimited";
    let headers = [("content-type", content_type), ("content-encoding", "snappy")];
    ingester.post(GROUP, &headers, snap::raw::Encoder::new().compress_vec(&delimited)?).await?.success()?;

    ingester.post(GROUP, &[("content-encoding", "gzip")], gzip(b"size 3\n")?).await?.success()?;

    check_values(proxy, ALL_VALUES, &["2.5", "3"]).await
}

async fn read_heartbeat(proxy: &TestClient) -> Result<Value> {
    Ok(proxy.get_json("/api/v1/heartbeats", &[]).await?["data"]["heartbeats"][0].clone())
}

async fn check_heartbeat_requests(ingesters: &[TestClient; 2], proxy: &TestClient) -> Result<()> {
    for query in ["", "period=0", "period=1d&exitcode=1", "period=1d&grace=soon"] {
        send(&ingesters[0], &format!("POST {HEARTBEAT}?{query}"), "", 400).await?;
    }
    for body in ["exitcode=1", "it failed", r#"{"exit_code": true}"#] {
        send(&ingesters[0], &format!("POST {HEARTBEAT}?period=1d"), body, 400).await?;
    }

    for (query, body, status, grace_s) in [
        ("period=1d", "grace=1h\n", "ok", 3_600.0),
        ("", r#"{"exit_code": 2, "period": null}"#, "failed", 3_600.0),
        ("", r#"{"period": 3600}"#, "ok", 360.0),
        ("", r#"{"period": "31d"}"#, "ok", 86_400.0),
    ] {
        send(&ingesters[0], &format!("POST {HEARTBEAT}?{query}"), body, 204).await?;
        let listed = read_heartbeat(proxy).await?;
        ensure!(listed["status"] == status && listed["grace_seconds"] == grace_s, "{query} {body}: {listed}");
    }
    Ok(())
}

/// Gives `tenant` the groups of the default tenant, as if they had been pushed long ago and their samples had expired.
async fn copy_as_old(store: &ClusterHandle, tenant: &Tenant) -> Result<()> {
    let mut records =
        store.read_records(&PUSHED_GROUPS.collection(&Tenant::default()), 0, true).await?.records;
    for RecordChange { value, .. } in &mut records {
        let mut group: Value = serde_json::from_str(value.as_deref().context("no value")?)?;
        group["updated_ms"] = json!(now_ms() - AGE_MS);
        if let Some(created) = group["gauges"].get_mut("heartbeat_created_timestamp_seconds") {
            *created = json!((now_ms() - AGE_MS) / 1000);
        }
        *value = Some(group.to_string());
    }

    store.commit_records(&PUSHED_GROUPS.collection(tenant), 0, 1, records).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn pushed_values_last_and_a_missed_heartbeat_opens_an_incident() -> Result<()> {
    let topology = ClusterTopology {
        metadata: 1,
        data_nodes: 1,
        ingesters: 2,
        shards: 2,
        replicas: 1,
        min_insync: 1,
        ..ClusterTopology::default()
    };
    let mut cluster = LocalCluster::start(BINARY, &topology).await?;
    let store = ClusterHandle::connect(&[cluster.metadata_addresses()])?;
    store.wait_ready(TIMEOUT).await?;
    let proxy = cluster.proxy()?;
    let ingesters = [cluster.ingester()?, TestClient::new(&cluster.member("ingester-2")?.http)];

    check_changes_are_visible_at_once(&ingesters, &proxy).await?;
    check_concurrent_pushes(&ingesters, &proxy).await?;
    check_encodings(&ingesters[0], &proxy).await?;
    check_heartbeat_requests(&ingesters, &proxy).await?;

    // A run with the same period is no change of the store.
    let collection = PUSHED_GROUPS.collection(&Tenant::default());
    let revision = store.read_records(&collection, 0, true).await?.revision;
    send(&ingesters[1], &format!("POST {HEARTBEAT}?period=31d"), "", 204).await?;
    ensure!(store.read_records(&collection, 0, true).await?.revision == revision);

    cluster.kill("ingester-1").await?;
    copy_as_old(&store, &Tenant::new("old")?).await?;
    let proxy = proxy.with_tenant("old");
    let ingester = ingesters[1].clone().with_tenant("old");

    eventually(TIMEOUT, || async {
        check_values(&proxy, ALL_VALUES, &["2.5", "3"]).await?;

        let updated = proxy.request("POST", "/api/v1/incidents", "").await?.success()?.json()?;
        let incident = &updated["data"]["incidents"][0];
        let cause = &incident["cause"];
        ensure!(incident["severity"] == "critical" && cause["check"] == "missed heartbeat", "{updated}");
        ensure!(cause["entity"]["name"] == "backup", "{updated}");
        ensure!(cause["summary"].to_string().contains("no heartbeat within its period"), "{updated}");
        Ok(())
    })
    .await?;
    ensure!(read_heartbeat(&proxy).await?["status"] == "missed");

    // Without a quorum, a run outlasts the ingester, and only a new period is rejected.
    cluster.kill("metadata-1").await?;
    let new_period = format!("POST {HEARTBEAT}?period=1d");
    send(&ingester, &new_period, "", 503).await?;
    ensure!(read_heartbeat(&proxy).await?["status"] == "ok");
    send(&ingester, &format!("POST {HEARTBEAT}?period=31d&exit_code=3"), "", 204).await?;

    cluster.kill("ingester-2").await?;
    cluster.restart("metadata-1").await?;
    cluster.restart("ingester-2").await?;
    let listed = read_heartbeat(&proxy).await?;
    ensure!(listed["status"] == "failed" && listed["exit_code"] == 3, "{listed}");

    eventually(TIMEOUT, || send(&ingester, &new_period, "", 204)).await?;
    send(&ingester, &format!("DELETE {HEARTBEAT}"), "", 204).await?;
    ensure!(read_heartbeat(&proxy).await?.is_null());
    send(&ingester, &format!("DELETE {HEARTBEAT}"), "", 404).await
}
