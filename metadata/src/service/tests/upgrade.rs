//! Tests of the finalization of upgrades, and of the refusal of older releases.

use tricord_metadata_client::RecordChange;
use tricord_metadata_client::namespaces::PUSHED_GROUPS;
use tricord_model::Tenant;
use tricord_routing::FORMAT_LEVEL;

use super::*;
use crate::finalization_timer::{CHECKPOINT_COLLECTION, CHECKPOINT_KEY};

const TOO_OLD: &str = "upgrade to 0.3.0 first, or stop all processes";
const FINALIZED: &str = "upgrade is finalized";

impl Fixture {
    /// Creates a cluster whose third member poses as the previous release.
    async fn mixed() -> Self {
        let fixture = Self::empty(&MEMBERS).await;
        fixture.network.old_levels.lock().insert("m3:1".to_owned(), PREVIOUS_FORMAT_LEVEL);
        fixture.client().init(init_request(&MEMBERS), TIMEOUT).await.unwrap();
        fixture
    }

    async fn leading_member(&self, cluster: &ClusterHandle) -> Arc<MetadataMember> {
        let leader = self.leader(cluster).await;
        self.network.members.lock()[&leader].clone()
    }
}

/// Returns the registration of a data node that runs an older release.
fn old_registration(version: &str) -> pb::RegisterRequest {
    let address = NodeAddress {
        role: "querier".into(),
        rpc: "old:1".into(),
        version: version.into(),
        ..Default::default()
    };
    pb::RegisterRequest { token: "old".into(), address: Some(address), ..Default::default() }
}

fn proxy_heartbeat(format_level: u32) -> pb::HeartbeatRequest {
    let address = NodeAddress { role: "proxy".into(), http: "p:1".into(), ..Default::default() };
    pb::HeartbeatRequest { address: Some(address), format_level, ..Default::default() }
}

#[track_caller]
fn check_error<T>(result: Result<T, Error>, expected: &str) {
    let error = result.err().unwrap();
    assert!(error.message.contains(expected), "{error}");
}

async fn push_group(cluster: &ClusterHandle) -> Result<(), Error> {
    let change = RecordChange { key: "job".into(), value: Some("{}".into()) };
    cluster.commit_records(&PUSHED_GROUPS.collection(&Tenant::default()), 0, 1, vec![change]).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn finalization_requires_that_all_processes_run_this_release() {
    let mut fixture = Fixture::mixed().await;
    let cluster = fixture.client();
    let map = cluster.wait_for_newer_map(0, TIMEOUT).await.unwrap();
    assert_eq!(map.format_level, PREVIOUS_FORMAT_LEVEL);
    check_error(push_group(&cluster).await, "tricord cluster finalize");

    // A leader knows its own release, so the member that poses as the previous one must not lead.
    fixture.stop("m3:1");
    let leader = fixture.leading_member(&cluster).await;
    check_error(cluster.finalize_upgrade().await, "member 3 (m3:1) has not reported its version");
    fixture.start("m3:1").await;

    let node = leader.register(old_registration("0.3.0")).await.unwrap().node;
    leader.visit(proxy_heartbeat(PREVIOUS_FORMAT_LEVEL)).await.unwrap();
    let heartbeat = |format_level| pb::HeartbeatRequest { node, format_level, ..Default::default() };
    for (level, is_listed) in [(PREVIOUS_FORMAT_LEVEL, true), (FORMAT_LEVEL, false)] {
        leader.heartbeat(pb::HeartbeatRequest { leaving: true, ..heartbeat(level) }).await.unwrap();
        let behind = cluster.status(TIMEOUT).await.unwrap().behind;
        assert_eq!(behind.iter().any(|text| text.contains("(old:1)")), is_listed, "{behind:?}");
    }
    leader.heartbeat(heartbeat(FORMAT_LEVEL)).await.unwrap();

    let error = cluster.finalize_upgrade().await.unwrap_err();
    assert_eq!(error.kind, ErrorKind::Conflict);
    for blocker in
        ["(m3:1) runs an older version", "proxy p:1 runs an older version", "(old:1) has not reported"]
    {
        assert!(error.message.contains(blocker), "{error}");
    }

    fixture.network.old_levels.lock().clear();
    leader.visit(proxy_heartbeat(FORMAT_LEVEL)).await.unwrap();
    let identity =
        NodeIdentity { node_id: NodeId(node), cluster_id: map.cluster_id.clone(), token: "old".into() };
    let _heartbeat =
        cluster.start_heartbeat(&identity, &NodeAddress::default(), HeartbeatReport::default).unwrap();

    assert!(!leader.state().is_finalized());
    assert!(cluster.finalize_upgrade().await.unwrap());
    assert!(!cluster.finalize_upgrade().await.unwrap());
    push_group(&cluster).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_metadata_is_raised_to_the_previous_level_and_finalized_by_the_timer() {
    let dir = tempfile::tempdir().unwrap();
    let config =
        Config { finalize_after: HumanDuration::from_secs(4), ..Config::single(dir.path().to_owned()) };
    let bootstrap = BootstrapParams { format_level: None, ..config.bootstrap_params("old".into()) };
    let identity = MemberIdentity::initial(0, &bootstrap, None);
    RaftDb::open(dir.path()).unwrap().put(MetaKey::Identity, &identity, true).unwrap();

    let shutdown = Shutdown::new();
    let member = start(config, MemberDeps::new(Metrics::new()), shutdown.clone()).await.unwrap();
    let mut states = member.states.subscribe();
    let has_checkpoint =
        |state: &ClusterState| state.records.has_record(CHECKPOINT_COLLECTION, CHECKPOINT_KEY);

    let reversible = wait_for_state(&mut states, has_checkpoint).await;
    assert_eq!((reversible.format_level, reversible.schema), (PREVIOUS_FORMAT_LEVEL, 3));

    let finalized = wait_for_state(&mut states, ClusterState::is_finalized).await;
    assert_eq!((finalized.schema, has_checkpoint(&finalized)), (4, false));
    shutdown.trigger();
}

#[tokio::test(flavor = "multi_thread")]
async fn refuses_releases_older_than_the_previous_one() {
    let fixture = Fixture::empty(&MEMBERS).await;
    fixture.network.old_levels.lock().insert("m3:1".to_owned(), PREVIOUS_FORMAT_LEVEL - 1);
    check_error(fixture.client().init(init_request(&MEMBERS), TIMEOUT).await, TOO_OLD);

    let fixture = Fixture::mixed().await;
    let leader = fixture.leading_member(&fixture.client()).await;
    check_error(leader.register(old_registration("0.2.0")).await, TOO_OLD);
    check_error(leader.visit(proxy_heartbeat(PREVIOUS_FORMAT_LEVEL - 1)).await, TOO_OLD);

    let node = leader.register(old_registration("0.3.0")).await.unwrap().node;
    let heartbeat =
        pb::HeartbeatRequest { node, format_level: PREVIOUS_FORMAT_LEVEL - 1, ..Default::default() };
    check_error(leader.heartbeat(heartbeat).await, TOO_OLD);
}

#[tokio::test(flavor = "multi_thread")]
async fn finalized_cluster_refuses_the_previous_release() {
    let mut fixture = Fixture::bootstrapped().await;
    let cluster = fixture.client();
    let leader = fixture.leading_member(&cluster).await;
    check_error(leader.register(old_registration("0.3.0")).await, FINALIZED);

    let old_watch = |version| pb::WatchRequest { version, format_level: 0, ..watch_request() };
    check_error(leader.watch(old_watch(0)).await, FINALIZED);
    assert!(leader.watch(old_watch(1)).await.is_ok());

    check_error(leader.visit(proxy_heartbeat(PREVIOUS_FORMAT_LEVEL)).await, FINALIZED);
    let problems = cluster.status(TIMEOUT).await.unwrap().problems;
    assert!(problems[0].starts_with("proxy p:1 runs release 0.3.0"), "{problems:?}");

    let vote = pb::RaftRequest {
        kind: pb::raft_request::Kind::Vote.into(),
        cluster_id: leader.state().cluster_id.clone(),
        to_member: leader.group().unwrap().identity().member,
        ..Default::default()
    };
    check_error(leader.raft(vote).await, FINALIZED);

    fixture.dirs.insert("m4:1".into(), tempfile::tempdir().unwrap());
    fixture.start("m4:1").await;
    fixture.network.old_levels.lock().insert("m4:1".to_owned(), PREVIOUS_FORMAT_LEVEL);
    let add = pb::ChangeMemberRequest { rpc: "m4:1".into(), ..Default::default() };
    check_error(cluster.change_member(add, TIMEOUT).await, FINALIZED);
}
