//! Tests of [`ClusterHandle`] against fake metadata members and data nodes.
use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures::StreamExt;
use tricord_model::{Epoch, ShardId};
use tricord_routing::{NodeInfo, PREVIOUS_FORMAT_LEVEL, ShardConfig};
use tricord_wire::{ResponseStream, proto::datanode as dn};

use super::*;
use crate::convert;

mod primaries;

const TIMEOUT: Duration = Duration::from_secs(20);

fn node(id: u64, rpc: &str) -> NodeInfo {
    NodeInfo::querier(NodeId(id), rpc)
}

fn map(version: u64) -> ShardMap {
    let config = ShardConfig {
        shard: ShardId(0),
        epoch: Epoch(3),
        primary: Some(NodeId(1)),
        in_sync: vec![NodeId(1), NodeId(2)],
        joining: vec![],
    };
    ShardMap {
        version,
        cluster_id: "c".into(),
        shards: vec![config],
        nodes: vec![node(1, "a:1"), node(2, "b:1")],
        replicas: 2,
        min_insync: 1,
        format_level: PREVIOUS_FORMAT_LEVEL,
        ..ShardMap::default()
    }
}

/// A scripted metadata member. If `leader` is set, it redirects calls to that address.
struct FakeMember {
    leader: Option<&'static str>,
    maps: watch::Sender<ShardMap>,
    heartbeats: AtomicUsize,
    deregistrations: AtomicUsize,
    registrations: AtomicUsize,
    not_found_responses: AtomicUsize,
}

impl FakeMember {
    fn new(leader: Option<&'static str>, map: ShardMap) -> Arc<Self> {
        let maps = watch::Sender::new(map);
        let zero = AtomicUsize::default;
        Arc::new(Self {
            leader,
            maps,
            heartbeats: zero(),
            deregistrations: zero(),
            registrations: zero(),
            not_found_responses: zero(),
        })
    }

    fn check_leader(&self) -> Result<(), Error> {
        let not_leader =
            |leader| Error::new(ErrorKind::NotServing, format!("this member does not lead, ask {leader}"));
        self.leader.map_or(Ok(()), |leader| Err(not_leader(leader)))
    }
}

#[async_trait::async_trait]
impl Metadata for FakeMember {
    async fn register(&self, request: pb::RegisterRequest) -> Result<pb::RegisterResponse, Error> {
        self.check_leader()?;
        self.registrations.fetch_add(1, Ordering::SeqCst);
        let node = if request.node == 0 { 7 } else { request.node };
        Ok(pb::RegisterResponse { node, cluster_id: "c".into(), shards: 1 })
    }
    async fn heartbeat(&self, request: pb::HeartbeatRequest) -> Result<pb::HeartbeatResponse, Error> {
        self.check_leader()?;
        let decrement = |remaining: usize| remaining.checked_sub(1);
        if self.not_found_responses.fetch_update(Ordering::SeqCst, Ordering::SeqCst, decrement).is_ok() {
            return Err(Error::new(ErrorKind::NotFound, "node 7 is not registered"));
        }
        let counter = if request.leaving { &self.deregistrations } else { &self.heartbeats };
        counter.fetch_add(1, Ordering::SeqCst);
        Ok(pb::HeartbeatResponse { map_version: 1, lease_ms: 150 })
    }
    async fn status(&self, _: pb::MetadataStatusRequest) -> Result<pb::MetadataStatusResponse, Error> {
        self.check_leader()?;
        let map = Some(convert::map_to_proto(&self.maps.borrow()));
        Ok(pb::MetadataStatusResponse { map, raft_term: 5, ..Default::default() })
    }
    async fn init(&self, _: pb::InitRequest) -> Result<pb::InitResponse, Error> {
        Ok(pb::InitResponse { cluster_id: self.leader.unwrap_or("first").to_owned() })
    }
    async fn watch(&self, _: pb::WatchRequest) -> Result<ResponseStream<pb::ShardMap>, Error> {
        let maps = self.maps.subscribe();
        let next = |mut maps: watch::Receiver<ShardMap>| async move {
            let map = convert::map_to_proto(&maps.borrow_and_update());
            let first_item = if map.version == u64::MAX {
                Err(Error::new(ErrorKind::Unavailable, "this member stops"))
            } else {
                Ok(map)
            };
            let rest = futures::stream::unfold(maps, |mut maps| async move {
                maps.changed().await.ok()?;
                let map = convert::map_to_proto(&maps.borrow_and_update());
                let stops = map.version == u64::MAX;
                let stop = || Error::new(ErrorKind::Unavailable, "this member stops");
                Some((if stops { Err(stop()) } else { Ok(map) }, maps))
            });
            futures::stream::iter([first_item]).chain(rest)
        };
        Ok(next(maps).await.boxed())
    }
}

/// A data node that fails a flush with its name as the error message.
struct FakeDataNode(String);

#[async_trait::async_trait]
impl DataNode for FakeDataNode {
    async fn flush(&self, _: dn::FlushRequest) -> Result<dn::FlushResponse, Error> {
        Err(Error::new(ErrorKind::Invalid, self.0.clone()))
    }
}

struct FakeDialer(HashMap<&'static str, Arc<FakeMember>>);

impl Dialer for FakeDialer {
    fn metadata(&self, address: &str) -> Result<Arc<dyn Metadata>, Error> {
        match self.0.get(address) {
            Some(fake) => Ok(fake.clone()),
            None => Err(Error::new(ErrorKind::Invalid, "no such address")),
        }
    }
    fn data_node(&self, address: &str) -> Result<Arc<dyn DataNode>, Error> {
        Ok(Arc::new(FakeDataNode(address.to_owned())))
    }
}

fn connect_to_members(first: &Arc<FakeMember>, second: &Arc<FakeMember>) -> ClusterHandle {
    let dialer = FakeDialer(HashMap::from([("m1:1", first.clone()), ("m2:1", second.clone())]));
    ClusterHandle::with_dialer(&["m1:1".to_owned(), "m2:1".to_owned()], Arc::new(dialer)).unwrap()
}

#[tokio::test]
async fn calls_follow_leader_hint_except_init() {
    let (first, second) = (FakeMember::new(Some("m2:1"), map(1)), FakeMember::new(None, map(1)));
    let cluster = connect_to_members(&first, &second);
    assert_eq!(cluster.status(TIMEOUT).await.unwrap().raft_term, 5);
    let response = cluster.init(pb::InitRequest::default(), TIMEOUT).await.unwrap();
    assert_eq!(response.cluster_id, "m2:1", "init must go to the first member");
}

#[tokio::test]
async fn watch_fails_over_and_ignores_older_maps() {
    let (first, second) = (FakeMember::new(None, map(5)), FakeMember::new(None, map(4)));
    let cluster = connect_to_members(&first, &second);
    assert_eq!(cluster.wait_ready(TIMEOUT).await.unwrap().version, 5);
    // The first member stops. The second lags until it publishes version 6.
    first.maps.send_replace(map(u64::MAX));
    second.maps.send_replace(map(6));
    assert_eq!(cluster.wait_for_newer_map(5, TIMEOUT).await.unwrap().version, 6);
    assert!(cluster.map_age() < TIMEOUT);
}

#[tokio::test]
async fn ignores_map_from_another_cluster() {
    let (first, second) = (FakeMember::new(None, map(5)), FakeMember::new(None, map(5)));
    let cluster = connect_to_members(&first, &second);
    cluster.wait_ready(TIMEOUT).await.unwrap();
    first.maps.send_replace(ShardMap { cluster_id: "other".into(), ..map(8) });
    second.maps.send_replace(map(7));
    assert_eq!(cluster.wait_for_newer_map(5, TIMEOUT).await.unwrap().version, 7);
}

#[tokio::test]
async fn refuses_a_cluster_that_predates_the_previous_release() {
    let member = FakeMember::new(None, ShardMap { format_level: PREVIOUS_FORMAT_LEVEL - 1, ..map(5) });
    let cluster = connect_to_members(&member, &member);
    let advice = "upgrade to 0.3.0 first";

    let deadline = Instant::now() + TIMEOUT;
    while !cluster.check_connectivity().unwrap_err().contains(advice) {
        assert!(Instant::now() < deadline);
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert_eq!(cluster.map().version, 0);
    assert!(cluster.status(TIMEOUT).await.unwrap().problems[0].contains(advice));
    assert!(cluster.finalize_upgrade().await.unwrap_err().message.contains(advice));

    member.maps.send_replace(map(6));
    assert_eq!(cluster.wait_ready(TIMEOUT).await.unwrap().version, 6);
}

#[tokio::test]
async fn finalization_names_a_leader_that_runs_the_previous_release() {
    let member = FakeMember::new(None, map(1));
    let error = connect_to_members(&member, &member).finalize_upgrade().await.unwrap_err();
    assert!(error.kind == ErrorKind::Conflict && error.message.contains("runs an older version"), "{error}");
}

#[tokio::test]
async fn heartbeats_run_on_dedicated_thread_and_deregister() {
    let (first, second) = (FakeMember::new(Some("m2:1"), map(1)), FakeMember::new(None, map(1)));
    second.not_found_responses.store(1, Ordering::SeqCst);
    let cluster = connect_to_members(&first, &second);
    let dir = tempfile::tempdir().unwrap();
    let address = NodeAddress { role: "querier".into(), rpc: "x:1".into(), ..Default::default() };
    let identity = cluster.register(Some(dir.path()), &address, TIMEOUT).await.unwrap();
    assert_eq!(NodeIdentity::load(dir.path()).unwrap(), Some(identity.clone()));
    let heartbeat = cluster.start_heartbeat(&identity, &address, HeartbeatReport::default).unwrap();
    // Heartbeats must continue while this runtime's only thread is blocked.
    let deadline = std::time::Instant::now() + TIMEOUT;
    while second.heartbeats.load(Ordering::SeqCst) < 3 {
        assert!(std::time::Instant::now() < deadline);
        std::thread::sleep(Duration::from_millis(10));
    }
    assert_eq!(second.registrations.load(Ordering::SeqCst), 2, "a node must register again after NotFound");
    heartbeat.stop().await;
    assert_eq!(second.deregistrations.load(Ordering::SeqCst), 1);
}

#[tokio::test]
async fn reconnects_when_node_address_changes() {
    let (first, second) = (FakeMember::new(None, map(1)), FakeMember::new(None, map(1)));
    let cluster = connect_to_members(&first, &second);
    cluster.wait_ready(TIMEOUT).await.unwrap();
    let name_of = |node: Arc<dyn DataNode>| async move {
        node.flush(dn::FlushRequest::default()).await.unwrap_err().message
    };
    let client = cluster.data_node(NodeId(2)).unwrap();
    assert!(Arc::ptr_eq(&client, &cluster.data_node(NodeId(2)).unwrap()), "clients must be cached");
    assert_eq!(name_of(client).await, "b:1");
    first.maps.send_replace(ShardMap { nodes: vec![node(1, "a:1"), node(2, "c:1")], ..map(2) });
    cluster.wait_for_newer_map(1, TIMEOUT).await.unwrap();
    assert_eq!(name_of(cluster.data_node(NodeId(2)).unwrap()).await, "c:1");
    assert_eq!(cluster.data_node(NodeId(9)).err().unwrap().kind, ErrorKind::NotFound);
    cluster.set_local(NodeId(2), Arc::new(FakeDataNode("itself".into())));
    assert_eq!(name_of(cluster.data_node(NodeId(2)).unwrap()).await, "itself");
}

#[tokio::test]
async fn fixed_map_applies_proposals_by_compare_and_set() {
    let cluster = ClusterHandle::fixed(map(1));
    let mut proposed = map(1).shards[0].clone();
    proposed.in_sync = vec![NodeId(1)];
    let accepted = cluster.propose(NodeId(1), Epoch(3), &proposed, TIMEOUT).await.unwrap();
    assert!(accepted.accepted);
    assert_eq!(cluster.map().shards[0], accepted.config);
    assert_eq!((accepted.config.epoch, cluster.map().version), (Epoch(4), 2));
    let rejected = cluster.propose(NodeId(1), Epoch(3), &proposed, TIMEOUT).await.unwrap();
    assert_eq!((rejected.accepted, rejected.config.epoch), (false, Epoch(4)));
    proposed.in_sync.clear();
    assert!(!cluster.propose(NodeId(1), Epoch(4), &proposed, TIMEOUT).await.unwrap().accepted);
    let address = NodeAddress { rpc: "b:1".into(), ..Default::default() };
    assert_eq!(cluster.register(None, &address, TIMEOUT).await.unwrap().node_id, NodeId(2));
}

#[tokio::test]
async fn connect_rejects_invalid_addresses() {
    for invalid in ["", "host", "host:", ":7301", "host:http"] {
        let error = ClusterHandle::connect(&[invalid.to_owned()]).err().unwrap();
        assert_eq!(error.kind, ErrorKind::Invalid, "{invalid:?}");
    }
    assert!(ClusterHandle::connect(&[]).is_err());
    assert!(ClusterHandle::connect(&["127.0.0.1:7301".to_owned(), "[::1]:7301".to_owned()]).is_ok());
}
