//! Tests of Pyroscope's write APIs: formats, retries, limits and failover.

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tricord_runtime::now_ms;
use tricord_testkit::{
    ClusterTopology, LocalCluster, START_TIMEOUT, SingleProcess, TestClient, TestProfile, eventually, gzip,
    profile_push_body,
};

use super::clients::cpu_query;
use crate::BINARY;
use crate::faults::{check_healthy, cluster_status};

const PUSH_PATH: &str = "/push.v1.PusherService/Push";
const PROTO: (&str, &str) = ("Content-Type", "application/proto");

async fn flame_graph(client: &TestClient, service: &str) -> Result<Value> {
    client.api("/api/v1/profiles/flamegraph", &[("query", cpu_query(service).as_str())]).await
}

async fn check_totals(client: &TestClient, service: &str, profiles: u64, total: u64) -> Result<()> {
    let graph = flame_graph(client, service).await?;
    ensure!(graph["profiles"] == profiles && graph["total"] == total, "{service}: {graph}");
    Ok(())
}

#[tokio::test]
async fn valid_uploads_are_stored_once_and_others_are_rejected() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let client = server.client();
    check_formats(&client).await?;
    check_forked_workers(&client).await?;
    check_rejections(&client).await
}

async fn check_formats(client: &TestClient) -> Result<()> {
    let from_s = now_ms() / 1000 - 120;
    // A py-spy file, as Windows PowerShell saves redirected output.
    let folded = "\u{feff}main (app.py:3);visit (ast.py:418) 12\r\nmain (app.py:3) 3\r\n";
    let utf16: Vec<u8> = folded.encode_utf16().flat_map(u16::to_le_bytes).collect();
    client.post(&format!("/ingest?name=spy&from={from_s}"), &[], utf16).await?.success()?;
    let graph = flame_graph(client, "spy").await?;
    let top = &graph["functions"][0];
    ensure!(graph["total"] == 150_000_000 && top["name"] == "visit" && top["file"] == "ast.py", "{graph}");

    // The Node SDK does not declare its compression, and its timestamp is the end of the profile.
    let profile = TestProfile::cpu((from_s + 60) * 1000).with_stacks("main;f 7");
    let path = format!("/pyroscope//ingest?name=web.front%7Bapp.zone=b%7D&format=pprof&from={from_s}");
    client.post(&path, &[], gzip(&profile.encode())?).await?.success()?;
    let query = format!("{}{{service_name=\"web.front\",app_zone=\"b\"}}", TestProfile::CPU);
    let list = client.api("/api/v1/profiles/list", &[("query", query.as_str())]).await?;
    ensure!(list[0]["time_ms"] == from_s * 1000 && list[0]["total"] == 7, "{list}");
    Ok(())
}

async fn check_forked_workers(client: &TestClient) -> Result<()> {
    let (labels, empty) = ([("service_name", "forked")], TestProfile::cpu(now_ms() - 60_000));
    // The first two workers differ only in their UUIDs, and the last two only in their samples.
    let workers = [
        empty.clone().with_stacks("main;f 1").with_id("00000000-0000-4000-8000-000000000001"),
        empty.clone().with_stacks("main;f 1").with_id("00000000-0000-4000-8000-000000000002"),
        empty.clone().with_stacks("main;f 10"),
        empty.with_stacks("main;g 100"),
    ];
    // The second round consists of retries.
    for _ in 0..2 {
        for profile in &workers {
            client.push_profile(&labels, profile).await?;
        }
        check_totals(client, "forked", 4, 112).await?;
    }
    Ok(())
}

async fn check_rejections(client: &TestClient) -> Result<()> {
    let empty = TestProfile::cpu(now_ms() - 60_000);
    let nested = |depth: usize| empty.clone().with_stacks(&vec!["f"; depth].join(";"));
    let push_body = |profile: &TestProfile| profile_push_body(&[("service_name", "limits")], profile);
    // 1 GiB after decompression, followed by garbage that only a decoder without a limit would reach.
    let oversized = [gzip(&vec![0; 1 << 20])?.repeat(1024), b"garbage".to_vec()].concat();
    let ingest_path = "/ingest?name=limits";
    for (path, body, status, expected) in [
        ("/ingest?name=limits&format=pprof", oversized, 413, "max_profile_bytes"),
        (ingest_path, format!("{} 1", "f;".repeat(1_000_000)).into_bytes(), 413, "4096 frames"),
        (PUSH_PATH, [push_body(&nested(1)), push_body(&nested(4097))].concat(), 413, "4096 frames"),
        (PUSH_PATH, push_body(&TestProfile::cpu(now_ms() + 3_600_000)), 400, "1 rejected"),
        (ingest_path, b"f 1\nf 1,200\n".to_vec(), 400, "line 2"),
    ] {
        let response = client.post(path, &[PROTO], body).await?;
        let text = response.text();
        ensure!(response.status == status && text.contains(expected), "{path}: {} {text}", response.status);
    }
    client.post(PUSH_PATH, &[PROTO], push_body(&nested(4096))).await?.success()?;
    check_totals(client, "limits", 1, 1).await
}

#[tokio::test(flavor = "multi_thread")]
async fn push_waits_through_a_failover() -> Result<()> {
    let mut topology = ClusterTopology { metadata: 1, shards: 1, ..ClusterTopology::default() };
    // Other writes would time out before the failover ends.
    topology.flags.push("--ingester-request-timeout=1s".to_owned());
    let mut cluster = LocalCluster::start(BINARY, &topology).await?;
    let (ingester, proxy, metadata) = (cluster.ingester()?, cluster.proxy()?, cluster.metadata_addresses());
    let (labels, empty) = ([("service_name", "cart")], TestProfile::cpu(now_ms() - 60_000));
    let before = empty.clone().with_stacks("main;before 1");
    eventually(START_TIMEOUT, || check_healthy(&metadata)).await?;
    eventually(START_TIMEOUT, || ingester.push_profile(&labels, &before)).await?;

    let status = cluster_status(&metadata).await?;
    let primary = &status["shards"][0]["primary"];
    let member = cluster.members().find(|member| member.role == "querier" && *primary == member.id);
    let name = member.context("the shard has no primary")?.name.clone();
    cluster.kill(&name).await?;
    // Like the SDKs, the test sends the profile only once.
    ingester.push_profile(&labels, &empty.with_stacks("main;during 10")).await?;
    // The new primary must recognize a retry of a profile that the old primary acknowledged.
    ingester.push_profile(&labels, &before).await?;
    eventually(START_TIMEOUT, || check_totals(&proxy, "cart", 2, 11)).await
}
