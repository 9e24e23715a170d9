//! Tests of calls to primaries that do not respond.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use tokio::time::Instant;
use tricord_model::{NodeId, ShardId};
use tricord_routing::{Demotion, ShardConfig, ShardMap};
use tricord_wire::proto::datanode as dn;
use tricord_wire::{Error, ErrorKind};

use super::{FakeDataNode, TIMEOUT, map};
use crate::{ClusterHandle, PrimaryMessage, PrimaryRequest, ShardPart};

fn with_fake_nodes(map: ShardMap) -> ClusterHandle {
    let cluster = ClusterHandle::fixed(map);
    for node in [1, 2] {
        cluster.set_local(NodeId(node), Arc::new(FakeDataNode(String::new())));
    }
    cluster
}

/// A request whose first call moves shard 0 to node 2 and never responds.
struct HangingRequest {
    cluster: ClusterHandle,
    calls: AtomicUsize,
}

impl PrimaryRequest for HangingRequest {
    async fn send(&self, message: &PrimaryMessage) -> Result<dn::WriteResponse, Error> {
        if self.calls.fetch_add(1, Ordering::SeqCst) == 0 {
            let mut next = (*message.map).clone();
            next.shards[0].primary = Some(NodeId(2));
            self.cluster.set_map(next);
            return message.with_deadline(std::future::pending()).await;
        }

        let acknowledge =
            |part: &ShardPart| dn::ShardWriteResult { shard: part.shard.0, ..Default::default() };
        Ok(dn::WriteResponse { shards: message.parts.iter().map(acknowledge).collect() })
    }
}

#[tokio::test]
async fn pending_call_is_retried_when_one_of_its_shards_moves() {
    let mut map = map(1);
    let second = ShardConfig { shard: ShardId(1), ..map.shards[0].clone() };
    map.shards.push(second);
    let cluster = with_fake_nodes(map);

    let request = HangingRequest { cluster: cluster.clone(), calls: AtomicUsize::new(0) };
    let parts = vec![(ShardId(0), Bytes::new()), (ShardId(1), Bytes::new())];
    let outcomes = cluster.call_primaries(&request, parts, Instant::now() + TIMEOUT).await;

    assert_eq!(outcomes.values().filter(|outcome| outcome.is_ok()).count(), 2, "{outcomes:?}");
    assert_eq!(request.calls.load(Ordering::SeqCst), 3);
}

/// A request that reaches no node.
struct UnreachableRequest;

impl PrimaryRequest for UnreachableRequest {
    async fn send(&self, _: &PrimaryMessage) -> Result<dn::WriteResponse, Error> {
        Err(Error::new(ErrorKind::Unavailable, "connection timeout"))
    }
}

#[tokio::test]
async fn demoted_process_stops_retrying_an_unreachable_primary() {
    let mut map = map(1);
    map.nodes[1].demotion = Some(Demotion { reason: "partitioned".into(), detail: String::new() });
    let cluster = with_fake_nodes(map);
    cluster.0.probes.lock().peers.entry(NodeId(1)).or_default().start(tricord_runtime::monotonic_ms());

    let parts = vec![(ShardId(0), Bytes::new())];
    let call = cluster.call_primaries(&UnreachableRequest, parts, Instant::now() + TIMEOUT * 2);
    let outcomes = tokio::time::timeout(TIMEOUT, call).await.unwrap();

    assert_eq!(outcomes[&ShardId(0)].as_ref().unwrap_err().kind, ErrorKind::Unavailable);
}
