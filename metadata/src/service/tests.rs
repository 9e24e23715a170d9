//! Tests with several members in one process, connected by a network that can partition any of them.

use std::collections::{HashMap, HashSet};
use std::path::Path;

use tempfile::TempDir;
use tricord_metadata_client::{ClusterHandle, HeartbeatHandle, HeartbeatReport, NodeAddress, NodeIdentity};
use tricord_model::{Epoch, HumanDuration, NodeId};
use tricord_wire::proto::metadata as pb;
use tricord_wire::{DataNode, Metadata};

use super::*;
use crate::raft::MemberIdentity;
use crate::state::BootstrapParams;

mod members;
mod records;
mod rules;
mod upgrade;
mod watch;

const TIMEOUT: Duration = Duration::from_secs(30);

/// The network between members and clients.
#[derive(Default)]
struct TestNetwork {
    members: Mutex<HashMap<String, Arc<MetadataMember>>>,
    partitioned: Mutex<HashSet<String>>,
    /// The format levels of the members that pose as older releases in their responses.
    old_levels: Mutex<HashMap<String, u32>>,
}

/// A connection from a member or client to an address.
struct TestConnection {
    network: Arc<TestNetwork>,
    from: String,
    to: String,
}

struct TestDialer {
    network: Arc<TestNetwork>,
    from: String,
}

impl Dialer for TestDialer {
    fn metadata(&self, address: &str) -> Result<Arc<dyn Metadata>, Error> {
        Ok(Arc::new(TestConnection {
            network: self.network.clone(),
            from: self.from.clone(),
            to: address.to_owned(),
        }))
    }

    fn data_node(&self, _address: &str) -> Result<Arc<dyn DataNode>, Error> {
        Err(Error::new(ErrorKind::Unavailable, "no data nodes here"))
    }
}

impl TestConnection {
    fn connect(&self) -> Result<Arc<MetadataMember>, Error> {
        let partitioned = self.network.partitioned.lock();
        let unavailable = || Error::new(ErrorKind::Unavailable, "connection refused");
        if partitioned.contains(&self.from) || partitioned.contains(&self.to) {
            return Err(unavailable());
        }
        self.network.members.lock().get(&self.to).cloned().ok_or_else(unavailable)
    }
}

macro_rules! forward_rpcs {
    ($($method:ident($request:ident) -> $response:ident;)*) => {
        #[async_trait::async_trait]
        impl Metadata for TestConnection {
            $(async fn $method(&self, request: pb::$request) -> Result<pb::$response, Error> {
                let response = self.connect()?.$method(request).await;
                // A partition also drops responses.
                self.connect()?;
                response
            })*

            async fn raft(&self, request: pb::RaftRequest) -> Result<pb::RaftResponse, Error> {
                let response = self.connect()?.raft(request).await;
                self.connect()?;
                let old_level = self.network.old_levels.lock().get(&self.to).copied();
                response.map(|response| pb::RaftResponse {
                    format_level: old_level.unwrap_or(response.format_level),
                    ..response
                })
            }

            async fn watch(
                &self,
                request: pb::WatchRequest,
            ) -> Result<tricord_wire::ResponseStream<pb::ShardMap>, Error> {
                self.connect()?.watch(request).await
            }
        }
    };
}
forward_rpcs! {
    register(RegisterRequest) -> RegisterResponse;
    heartbeat(HeartbeatRequest) -> HeartbeatResponse;
    visit(HeartbeatRequest) -> HeartbeatResponse;
    propose(ProposeRequest) -> ProposeResponse;
    status(MetadataStatusRequest) -> MetadataStatusResponse;
    init(InitRequest) -> InitResponse;
    change_member(ChangeMemberRequest) -> ChangeMemberResponse;
    drain(DrainRequest) -> DrainResponse;
    gone(GoneRequest) -> GoneResponse;
    set_replication(SetReplicationRequest) -> SetReplicationResponse;
    set_limits(SetLimitsRequest) -> SetLimitsResponse;
    delete_tenant(DeleteTenantRequest) -> DeleteTenantResponse;
    set_write_rules(SetWriteRulesRequest) -> SetWriteRulesResponse;
    set_credential(SetCredentialRequest) -> SetCredentialResponse;
    rule_groups(RuleGroupsRequest) -> RuleGroupsResponse;
    set_rule_group(SetRuleGroupRequest) -> SetRuleGroupResponse;
    lease_rules(LeaseRulesRequest) -> LeaseRulesResponse;
    lease_scraper(LeaseScraperRequest) -> LeaseScraperResponse;
    read_records(ReadRecordsRequest) -> RecordChanges;
    commit_records(CommitRecordsRequest) -> CommitRecordsResponse;
    demote(DemoteRequest) -> DemoteResponse;
    report_health(HealthReport) -> HealthResponse;
    commit_spread_streams(CommitRecordsRequest) -> CommitRecordsResponse;
    list_record_tenants(ListRecordTenantsRequest) -> ListRecordTenantsResponse;
    import_records(ImportRecordsRequest) -> ImportRecordsResponse;
    set_restoring(SetRestoringRequest) -> SetRestoringResponse;
    finalize_upgrade(FinalizeUpgradeRequest) -> FinalizeUpgradeResponse;
}

/// A set of members with their data directories.
struct Fixture {
    network: Arc<TestNetwork>,
    dirs: HashMap<String, TempDir>,
    shutdowns: HashMap<String, Shutdown>,
}

const MEMBERS: [&str; 3] = ["m1:1", "m2:1", "m3:1"];

fn fast_config(dir: &Path, advertise: &str) -> Config {
    Config {
        data_dir: dir.to_owned(),
        advertise: advertise.to_owned(),
        node_lease: HumanDuration::from_millis(1_500),
        rule_lease: HumanDuration::from_secs(6),
        settle: HumanDuration::from_millis(100),
        heartbeat_interval: HumanDuration::from_millis(50),
        election_timeout: HumanDuration::from_millis(400),
        ..Config::default()
    }
}

impl Fixture {
    async fn empty(members: &[&str]) -> Self {
        let mut fixture = Self { network: Arc::default(), dirs: HashMap::new(), shutdowns: HashMap::new() };
        for member in members {
            fixture.dirs.insert((*member).to_owned(), tempfile::tempdir().unwrap());
            fixture.start(member).await;
        }
        fixture
    }

    async fn bootstrapped() -> Self {
        let fixture = Self::empty(&MEMBERS).await;
        fixture.client().init(init_request(&MEMBERS), TIMEOUT).await.unwrap();
        fixture
    }

    async fn start(&mut self, member: &str) {
        let config = fast_config(self.dirs[member].path(), member);
        let shutdown = Shutdown::new();
        let deadline = Instant::now() + TIMEOUT;
        // The store of a member that was just stopped may still be closing.
        let started = loop {
            let dialer = Arc::new(TestDialer { network: self.network.clone(), from: member.to_owned() });
            let deps = MemberDeps { dialer, metrics: Metrics::new() };
            match start(config.clone(), deps, shutdown.clone()).await {
                Ok(started) => break started,
                Err(error) if Instant::now() > deadline => panic!("{error}"),
                Err(_) => tokio::time::sleep(Duration::from_millis(20)).await,
            }
        };
        self.network.members.lock().insert(member.to_owned(), started);
        self.shutdowns.insert(member.to_owned(), shutdown);
    }

    fn stop(&mut self, member: &str) {
        self.network.members.lock().remove(member);
        self.shutdowns.remove(member).unwrap().trigger();
    }

    fn client(&self) -> ClusterHandle {
        let addresses: Vec<String> = MEMBERS.iter().map(|member| (*member).to_owned()).collect();
        let dialer = Arc::new(TestDialer { network: self.network.clone(), from: "client".to_owned() });
        ClusterHandle::with_dialer(&addresses, dialer).unwrap()
    }

    async fn leader(&self, cluster: &ClusterHandle) -> String {
        let status = cluster.status(TIMEOUT).await.unwrap();
        status.members.into_iter().find(|member| member.member == status.leader).unwrap().rpc
    }
}

fn init_request(members: &[&str]) -> pb::InitRequest {
    let members = members.iter().map(|member| (*member).to_owned()).collect();
    pb::InitRequest { members, shards: 8, replicas: 3, min_insync: 2, recover: None }
}

fn watch_request() -> pb::WatchRequest {
    pb::WatchRequest {
        format_level: tricord_routing::FORMAT_LEVEL,
        accepts_deltas: true,
        ..Default::default()
    }
}

/// A data node that only registers and sends heartbeats.
struct FakeDataNode {
    identity: NodeIdentity,
    heartbeat: HeartbeatHandle,
}

impl FakeDataNode {
    async fn new(cluster: &ClusterHandle, name: &str) -> Self {
        let address = NodeAddress { role: "querier".into(), rpc: format!("{name}:1"), ..Default::default() };
        let identity = cluster.register(None, &address, TIMEOUT).await.unwrap();
        let heartbeat = cluster.start_heartbeat(&identity, &address, HeartbeatReport::default).unwrap();
        Self { identity, heartbeat }
    }

    fn id(&self) -> NodeId {
        self.identity.node_id
    }
}

async fn three_nodes(cluster: &ClusterHandle) -> Vec<FakeDataNode> {
    let mut nodes = Vec::new();
    for name in ["a", "b", "c"] {
        nodes.push(FakeDataNode::new(cluster, name).await);
    }
    nodes
}

#[tokio::test(flavor = "multi_thread")]
async fn single_member_bootstraps_once_and_persists() {
    let dir = tempfile::tempdir().unwrap();
    let config = Config { shards: 4, ..Config::single(dir.path().to_owned()) };
    let mut cluster_ids = Vec::new();
    let mut map_versions = Vec::new();
    for _ in 0..2 {
        let shutdown = Shutdown::new();
        let deadline = Instant::now() + TIMEOUT;
        let member = loop {
            match start(config.clone(), MemberDeps::new(Metrics::new()), shutdown.clone()).await {
                Ok(member) => break member,
                Err(error) if Instant::now() > deadline => panic!("{error}"),
                Err(_) => tokio::time::sleep(Duration::from_millis(20)).await,
            }
        };
        let cluster = ClusterHandle::local(member.clone()).unwrap();
        let address = NodeAddress { role: "all".into(), rpc: "127.0.0.1:7301".into(), ..Default::default() };
        let identity = cluster.register(Some(&dir.path().join("node")), &address, TIMEOUT).await.unwrap();
        assert_eq!(identity.node_id, NodeId(1));
        let map = cluster.wait_ready(TIMEOUT).await.unwrap();
        assert_eq!(map.shards.len(), 4);
        assert!(map.is_finalized());
        assert!(map.shards.iter().all(|shard| shard.in_sync == [NodeId(1)] && shard.epoch == Epoch(1)));
        assert_eq!(member.readiness(), Ok(()));
        let error = cluster.init(init_request(&["127.0.0.1:7301"]), TIMEOUT).await.unwrap_err();
        assert_eq!(error.kind, ErrorKind::Conflict, "{error}");
        cluster_ids.push(map.cluster_id.clone());
        map_versions.push(map.version);
        shutdown.trigger();
    }
    assert_eq!(cluster_ids[0], cluster_ids[1]);
    assert!(map_versions[1] >= map_versions[0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn members_wait_for_init_and_form_one_cluster() {
    let fixture = Fixture::empty(&MEMBERS).await;
    let cluster = fixture.client();
    let address = NodeAddress { role: "querier".into(), rpc: "a:1".into(), ..Default::default() };
    let early = cluster.register(None, &address, Duration::from_millis(200)).await.unwrap_err();
    assert_eq!(early.message, "no cluster yet: run `tricord cluster init` once");
    let created = cluster.init(init_request(&MEMBERS), TIMEOUT).await.unwrap();
    for member in MEMBERS {
        let member = fixture.network.members.lock()[member].clone();
        let mut states = member.states.subscribe();
        let state = wait_for_state(&mut states, |state| state.is_bootstrapped()).await;
        assert_eq!(state.cluster_id, created.cluster_id);
        assert!(state.is_finalized());
    }
    let again = cluster.init(init_request(&MEMBERS), TIMEOUT).await.unwrap_err();
    assert_eq!(again.kind, ErrorKind::Conflict);
}

async fn wait_for_state(
    states: &mut channel::Receiver<Arc<ClusterState>>,
    predicate: impl Fn(&ClusterState) -> bool,
) -> Arc<ClusterState> {
    tokio::time::timeout(TIMEOUT, states.wait_for(|state| predicate(state))).await.unwrap().unwrap().clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn interrupted_bootstrap_resumes() {
    let mut fixture = Fixture::empty(&MEMBERS).await;
    fixture.stop("m3:1");
    let member = fixture.network.members.lock()["m1:1"].clone();
    let error = member.init(init_request(&MEMBERS)).await.unwrap_err();
    assert!(error.message.contains("m3:1 is unreachable"), "{error}");
    assert!(member.group().is_none(), "nothing may be written before all members respond");
    // Simulate a crash after the member stored its own identity.
    let members = MEMBERS.map(str::to_owned).to_vec();
    let bootstrap = BootstrapParams {
        cluster_id: "half".into(),
        derives_instances: true,
        format_level: None,
        shards: 8,
        replicas: 3,
        min_insync: 2,
        members,
    };
    member.adopt_identity(MemberIdentity::initial(0, &bootstrap, None)).await.unwrap();
    let other = pb::InitRequest { shards: 99, ..init_request(&MEMBERS) };
    assert_eq!(member.init(other).await.unwrap_err().kind, ErrorKind::Conflict);
    drop(member);
    fixture.start("m3:1").await;
    let other_member = fixture.network.members.lock()["m2:1"].clone();
    let error = other_member.init(init_request(&MEMBERS)).await.unwrap_err();
    assert!(error.message.contains("unfinished earlier attempt"), "{error}");
    let member = fixture.network.members.lock()["m1:1"].clone();
    let created = member.init(init_request(&MEMBERS)).await.unwrap();
    assert_eq!((member.state().cluster_id.as_str(), created.cluster_id.as_str()), ("half", "half"));
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_node_fails_over_and_rejoins() {
    let fixture = Fixture::bootstrapped().await;
    let cluster = fixture.client();
    let mut nodes = three_nodes(&cluster).await;
    let map = cluster.wait_ready(TIMEOUT).await.unwrap();
    assert!(map.shards.iter().all(|shard| shard.in_sync.len() == 3));
    let dead = nodes.remove(0);
    let id = dead.id();
    drop(dead.heartbeat);
    let map = cluster
        .wait_for(TIMEOUT, |map| {
            map.shards.iter().all(|shard| shard.primary.is_some_and(|primary| primary != id))
        })
        .await
        .unwrap();
    let moved = map.shards.iter().find(|shard| !shard.in_sync.contains(&id)).unwrap();
    assert_eq!((moved.in_sync.len(), moved.epoch), (2, Epoch(2)));
    // The node returns with the same identity. Its replicas rejoin, and the primary proposes them for the
    // in-sync set.
    let address = NodeAddress { role: "querier".into(), rpc: "a:1".into(), ..Default::default() };
    let _heartbeat = cluster.start_heartbeat(&dead.identity, &address, HeartbeatReport::default).unwrap();
    let shard = moved.shard;
    let joined =
        |map: &tricord_routing::ShardMap| map.shard(shard).is_some_and(|shard| shard.joining.contains(&id));
    let map = cluster.wait_for(TIMEOUT, joined).await.unwrap();
    let config = map.shard(shard).unwrap().clone();
    let mut proposed = config.clone();
    proposed.joining.clear();
    proposed.in_sync.push(id);
    let proposal = cluster.propose(config.primary.unwrap(), config.epoch, &proposed, TIMEOUT).await.unwrap();
    assert!(proposal.accepted, "{}", proposal.message);
    let stale_proposal =
        cluster.propose(config.primary.unwrap(), config.epoch, &config, TIMEOUT).await.unwrap();
    assert!(!stale_proposal.accepted);
    assert_eq!(stale_proposal.config, proposal.config);
}

#[tokio::test(flavor = "multi_thread")]
async fn graceful_shutdown_fails_over_before_lease_expires() {
    let fixture = Fixture::bootstrapped().await;
    let cluster = fixture.client();
    let mut nodes = three_nodes(&cluster).await;
    cluster.wait_ready(TIMEOUT).await.unwrap();
    let leaving = nodes.remove(0);
    let id = leaving.id();
    leaving.heartbeat.stop().await;
    let dead = |map: &tricord_routing::ShardMap| map.node(id).is_some_and(|node| !node.alive);
    cluster.wait_for(Duration::from_millis(1_400), dead).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn status_reports_unresponsive_member() {
    let mut fixture = Fixture::bootstrapped().await;
    let cluster = fixture.client();
    let leader = fixture.leader(&cluster).await;
    let stopped = MEMBERS.into_iter().find(|member| *member != leader).unwrap();
    fixture.stop(stopped);
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let members = cluster.status(TIMEOUT).await.unwrap().members;
        let age = |rpc: &str| members.iter().find(|member| member.rpc == rpc).unwrap().heard_age_ms;
        let other = MEMBERS.into_iter().find(|member| *member != leader && *member != stopped).unwrap();
        let (silent, responsive) = (age(stopped), age(other).unwrap());
        if age(&leader) == Some(0) && silent.is_none_or(|ms| ms > 1_000) && responsive < 1_000 {
            return;
        }
        assert!(Instant::now() < deadline, "{stopped} {silent:?} ms, {other} {responsive} ms");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn shard_map_survives_leader_failure() {
    let mut fixture = Fixture::bootstrapped().await;
    let cluster = fixture.client();
    let _nodes = three_nodes(&cluster).await;
    let before = cluster.wait_ready(TIMEOUT).await.unwrap();
    let leader = fixture.leader(&cluster).await;
    fixture.stop(&leader);
    let next = fixture.leader(&cluster).await;
    assert_ne!(next, leader);
    let after = cluster.map();
    assert_eq!(after.shards, before.shards, "a new leader must not move shards while all nodes are alive");
    // Two of three members can still commit changes, and the third catches up when it returns.
    let config = after.shards[0].clone();
    let mut proposed = config.clone();
    proposed.in_sync.retain(|node| Some(*node) == config.primary || *node == NodeId(1) || *node == NodeId(2));
    proposed.in_sync.truncate(2);
    proposed.primary = proposed.in_sync.first().copied();
    let proposal = cluster.propose(config.primary.unwrap(), config.epoch, &proposed, TIMEOUT).await.unwrap();
    assert!(proposal.accepted, "{}", proposal.message);
    fixture.start(&leader).await;
    let member = fixture.network.members.lock()[&leader].clone();
    let mut states = member.states.subscribe();
    wait_for_state(&mut states, |state| state.shards.first().is_some_and(|shard| shard.epoch > config.epoch))
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn state_survives_restart_of_all_members() {
    let mut fixture = Fixture::bootstrapped().await;
    let cluster = fixture.client();
    let nodes = three_nodes(&cluster).await;
    let before = cluster.wait_ready(TIMEOUT).await.unwrap();
    for member in MEMBERS {
        fixture.stop(member);
    }
    assert_eq!(cluster.map().shards, before.shards, "the last map stays in use");

    // The stored votes name a leader, but it cannot reach anyone.
    fixture.network.partitioned.lock().extend(MEMBERS.map(str::to_owned));
    for name in MEMBERS {
        fixture.start(name).await;
        let member = fixture.network.members.lock()[name].clone();
        let deadline = Instant::now() + TIMEOUT;
        while member.group().unwrap().leader_status().term == 0 {
            assert!(Instant::now() < deadline, "{name} has not loaded its vote");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        assert!(member.readiness().is_err(), "{name} is ready without a leader");
    }
    fixture.network.partitioned.lock().clear();

    let fresh = fixture.client();
    let after = fresh.wait_ready(TIMEOUT).await.unwrap();
    assert_eq!((&after.shards, &after.cluster_id), (&before.shards, &before.cluster_id));
    assert_eq!(nodes.iter().map(FakeDataNode::id).collect::<Vec<_>>(), [NodeId(1), NodeId(2), NodeId(3)]);
    assert_eq!(FakeDataNode::new(&fresh, "d").await.id(), NodeId(4), "node IDs must not be reused");
}

#[tokio::test(flavor = "multi_thread")]
async fn partitioned_leader_rejects_heartbeats_and_watches() {
    let fixture = Fixture::bootstrapped().await;
    let cluster = fixture.client();
    let _nodes = three_nodes(&cluster).await;
    cluster.wait_ready(TIMEOUT).await.unwrap();
    let old = fixture.leader(&cluster).await;
    fixture.network.partitioned.lock().insert(old.clone());
    let member = fixture.network.members.lock()[&old].clone();
    let deadline = Instant::now() + TIMEOUT;
    while member.readiness().is_ok() {
        assert!(Instant::now() < deadline, "the partitioned leader is still ready");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let request = pb::HeartbeatRequest { node: 1, ..Default::default() };
    assert_eq!(member.heartbeat(request).await.unwrap_err().kind, ErrorKind::NotServing);
    let mut maps = member.watch(watch_request()).await.unwrap();
    assert!(futures::StreamExt::next(&mut maps).await.unwrap().is_err());
    // The other members elect a new leader, which the old leader follows after the partition heals.
    let new = fixture.leader(&cluster).await;
    assert_ne!(new, old);
    assert!(cluster.map().nodes.iter().all(|node| node.alive), "the leader change must not mark nodes dead");
    fixture.network.partitioned.lock().clear();
    while member.readiness().is_err() {
        assert!(Instant::now() < deadline, "the old leader did not rejoin");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_messages_for_another_member_or_cluster() {
    let fixture = Fixture::bootstrapped().await;
    let member = fixture.network.members.lock()["m2:1"].clone();
    let cluster_id = member.group().unwrap().identity().bootstrap.cluster_id.clone();
    let vote = |to_member, cluster_id: &str| pb::RaftRequest {
        kind: pb::raft_request::Kind::Vote.into(),
        cluster_id: cluster_id.to_owned(),
        to_member,
        body: bytes::Bytes::from_static(b"{}"),
        format_level: tricord_routing::FORMAT_LEVEL,
    };
    for (to, cluster) in [(1, cluster_id.as_str()), (2, "other")] {
        let error = member.raft(vote(to, cluster)).await.unwrap_err();
        assert!(error.message.contains("wrong recipient"), "{error}");
    }
    // The recipient is correct, but the body is not a vote request.
    let error = member.raft(vote(2, &cluster_id)).await.unwrap_err();
    assert!(error.message.starts_with("cannot parse the Raft message:"), "{error}");
    let cluster = fixture.client();
    let request = pb::HeartbeatRequest { node: 1, cluster_id: "other".into(), ..Default::default() };
    let leader = fixture.leader(&cluster).await;
    let leader = fixture.network.members.lock()[&leader].clone();
    assert_eq!(leader.heartbeat(request).await.unwrap_err().kind, ErrorKind::Invalid);
}

#[tokio::test(flavor = "multi_thread")]
async fn drain_reports_remaining_replicas() {
    let fixture = Fixture::bootstrapped().await;
    let cluster = fixture.client();
    let nodes = three_nodes(&cluster).await;
    cluster.wait_ready(TIMEOUT).await.unwrap();
    let drain = |node: NodeId, undo, allow_fewer_copies| {
        cluster.drain(pb::DrainRequest { node: node.0, undo, allow_fewer_copies }, TIMEOUT)
    };
    assert_eq!(drain(NodeId(99), false, true).await.unwrap_err().kind, ErrorKind::NotFound);
    // Two nodes satisfy `min_insync` but cannot hold three replicas, so the drain requires
    // `allow_fewer_copies`.
    let id = nodes[0].id();
    let error = drain(id, false, false).await.unwrap_err();
    assert_eq!(error.kind, ErrorKind::Conflict, "{error}");
    assert!(error.message.contains("left with 2"), "{error}");
    assert!(cluster.map().nodes.iter().all(|node| !node.draining));
    drain(id, false, true).await.unwrap();
    cluster.wait_for(TIMEOUT, |map| map.shards.iter().all(|shard| !shard.has_replica(id))).await.unwrap();
    let done = drain(id, false, false).await.unwrap();
    assert_eq!((done.remaining, done.waits_for.as_str()), (0, ""));
    // A second drain would leave a single node, but writes need two.
    assert_eq!(drain(nodes[1].id(), false, true).await.unwrap_err().kind, ErrorKind::Invalid);
    drain(id, true, false).await.unwrap();
    cluster.wait_for(TIMEOUT, |map| map.shards.iter().all(|shard| shard.has_replica(id))).await.unwrap();
}
