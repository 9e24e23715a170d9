//! Tests the expiry of agent dictionaries, and the RPCs through which ingesters access them. Old records can
//! only be created by writing to the data node directly, which also pins their stored format.

use anyhow::{Context, Result, bail, ensure};
use tokio::time::Instant;
use tricord_fragment::log::{LogStreamsQuery, StreamDetail};
use tricord_fragment::{Fragment, FragmentBody, Partial, PartialBody, QueryLimits};
use tricord_metadata_client::{ClusterHandle, WriteCommand};
use tricord_model::{BatchWriter, LogRow, LogsWriter, ShardId, Tenant};
use tricord_runtime::now_ms;
use tricord_testkit::pinpoint::{self, TRANSACTION};
use tricord_testkit::{RawMessage, eventually};
use tricord_wire::proto::datanode as pb;
use xxhash_rust::xxh3::xxh3_64;

use super::{PING, SEND_SPAN, send_request, send_stream, start_collector};
use crate::agents::fixture::{TIMEOUT, call_grpc, fetch_trace, span_named};

const ARCHIVE: &str = "agent-dictionaries";
const READ_METHOD: &str = "/tricord.datanode.v1.DataNode/ReadAgentDictionary";
const DELETE_METHOD: &str = "/tricord.datanode.v1.DataNode/DeleteAgentDictionary";

async fn write_old_entry(cluster: &ClusterHandle, instance: &str, age_days: i64) -> Result<()> {
    let (mut chunk, mut batch) = (LogsWriter::new(), BatchWriter::default());
    let time_ns = (now_ms() - age_days * 86_400_000) * 1_000_000;
    chunk.push(
        &[("instance", instance), ("job", ARCHIVE)],
        &LogRow { time_ns, line: "api1 Old.method()", metadata: &[] },
    );
    batch.push_log_chunk(&chunk.finish());
    let (archive, parts) = (Tenant::default().archive(ARCHIVE)?, vec![(ShardId(0), batch.finish().into())]);
    let mut results = cluster
        .call_primaries(
            &WriteCommand { tenant: &archive, is_internal: false },
            parts,
            Instant::now() + TIMEOUT,
        )
        .await;
    results.remove(&ShardId(0)).context("no result")??;
    Ok(())
}

/// Checks the `instance` label and the number of records of each dictionary.
async fn check_dictionaries(cluster: &ClusterHandle, rpc: &str, expected: &[(&str, u64)]) -> Result<()> {
    let query = LogStreamsQuery {
        matchers: Vec::new(),
        start_ns: 0,
        end_ns: i64::MAX / 2,
        detail: StreamDetail::Counts,
    };
    let (body, limits, map) = (FragmentBody::LogStreams(query), QueryLimits::default(), cluster.map());
    let fragment =
        Fragment { now_ms: now_ms(), horizon_ms: i64::MIN, expired_logs: Vec::new(), limits, body };
    let request = pb::ExecuteRequest {
        cluster_id: map.cluster_id.clone(),
        tenant: format!("default/{ARCHIVE}"),
        shards: vec![pb::ShardEpoch { shard: 0, epoch: map.shards[0].epoch.0 }],
        fragment: fragment.encode()?.into(),
        ..pb::ExecuteRequest::default()
    };
    let encoded = call_grpc::<_, Vec<u8>>(rpc, READ_METHOD, &[], vec![request]).await?.concat();
    let PartialBody::LogStreams(streams) = Partial::decode(&encoded)?.body else {
        bail!("wrong result type")
    };
    let found: Vec<_> =
        streams.iter().map(|stream| (stream.labels.get("instance").unwrap_or(""), stream.lines)).collect();
    ensure!(found.len() == expected.len() && expected.iter().all(|entry| found.contains(entry)), "{found:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn dictionaries_expire_by_last_use() -> Result<()> {
    let (server, address) = start_collector().await?;
    let cluster = ClusterHandle::connect(&[server.rpc().to_owned()])?;
    let running = format!("{:016x}", xxh3_64(b"shop-1^1000"));
    for (instance, age_days) in [(running.as_str(), 40), ("recent", 29), ("stopped", 32)] {
        write_old_entry(&cluster, instance, age_days).await?;
    }
    server.client().flush().await?;

    send_stream(&address, PING, vec![RawMessage::default()]).await?;
    let renewed = [(running.as_str(), 2), ("recent", 1), ("stopped", 1)];
    eventually(TIMEOUT, || check_dictionaries(&cluster, server.rpc(), &renewed)).await?;

    // A write starts a sweep of its shard.
    let (path, agent_info) = pinpoint::metadata().remove(0);
    send_request(&address, path, agent_info).await?;
    let swept = [(running.as_str(), 3), ("recent", 1)];
    eventually(TIMEOUT, || check_dictionaries(&cluster, server.rpc(), &swept)).await?;

    send_stream(&address, SEND_SPAN, pinpoint::span_messages(now_ms())).await?;
    span_named(&fetch_trace(&server.client(), TRANSACTION, &[]).await?, "Old.method")?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn dictionary_rpcs_reject_other_tenants() -> Result<()> {
    let (server, _) = start_collector().await?;
    for tenant in ["default", "default/documents", ARCHIVE] {
        let read = pb::ExecuteRequest { tenant: tenant.to_owned(), ..pb::ExecuteRequest::default() };
        let delete = pb::DeleteRequest { tenant: tenant.to_owned(), ..pb::DeleteRequest::default() };
        for result in [
            call_grpc::<_, ()>(server.rpc(), READ_METHOD, &[], vec![read]).await,
            call_grpc::<_, ()>(server.rpc(), DELETE_METHOD, &[], vec![delete]).await,
        ] {
            assert!(format!("{result:?}").contains("not an archive of agent dictionaries"), "{result:?}");
        }
    }
    Ok(())
}
