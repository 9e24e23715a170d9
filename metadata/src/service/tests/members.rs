//! Tests of membership changes, lost disks and group recovery.

use tricord_routing::{ShardMap, VERSIONS_PER_GROUP};

use super::*;
use crate::state::RecoveryParams;

fn replace_request(member: u64, address: &str) -> pb::ChangeMemberRequest {
    pb::ChangeMemberRequest { rpc: address.into(), member, remove: false }
}

impl Fixture {
    /// Restarts a member at the same address with an empty directory.
    async fn lose_disk(&mut self, member: &str) {
        self.stop(member);
        self.dirs.insert(member.to_owned(), tempfile::tempdir().unwrap());
        self.start(member).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn member_with_lost_disk_is_replaced_at_same_address() {
    let mut fixture = Fixture::bootstrapped().await;
    let cluster = fixture.client();
    for (lost, address) in [(1, "m1:1"), (2, "m2:1"), (3, "m3:1")] {
        let replace_error = cluster.change_member(replace_request(lost, address), TIMEOUT).await.unwrap_err();
        assert!(replace_error.message.contains("nothing to replace"), "{replace_error}");
        fixture.lose_disk(address).await;
        let join_error = cluster.change_member(replace_request(0, address), TIMEOUT).await.unwrap_err();
        assert!(join_error.message.contains(&format!("replace {lost} {address}")), "{join_error}");
        let members = cluster.change_member(replace_request(lost, address), TIMEOUT).await.unwrap();
        let ids: Vec<u64> =
            members.iter().filter(|member| member.voter).map(|member| member.member).collect();
        assert!(ids.len() == 3 && ids.contains(&(lost + 3)) && !ids.contains(&lost), "{ids:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn empty_member_detects_existing_cluster() {
    let mut fixture = Fixture::bootstrapped().await;
    fixture.lose_disk("m1:1").await;
    let empty = fixture.network.members.lock()["m1:1"].clone();
    // If the empty member is the only member in the request, it detects the cluster from incoming calls.
    // Otherwise it queries the other members.
    for members in [&MEMBERS[..1], &MEMBERS[..]] {
        let error = empty.init(init_request(members)).await.unwrap_err();
        assert!(error.kind == ErrorKind::Conflict && error.message.contains("already exists"), "{error}");
    }
    assert!(empty.readiness().unwrap_err().contains("tricord cluster replace 1 m1:1"));
}

#[tokio::test(flavor = "multi_thread")]
async fn empty_member_detects_cluster_from_watch_request() {
    let fixture = Fixture::empty(&MEMBERS).await;
    let member = fixture.network.members.lock()["m1:1"].clone();
    let watch = pb::WatchRequest { version: 7, cluster_id: "known".into(), ..watch_request() };
    assert!(member.watch(watch).await.is_err());
    let error = member.init(init_request(&MEMBERS)).await.unwrap_err();
    assert!(error.kind == ErrorKind::Conflict && error.message.contains("cluster known"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn old_group_steps_down_after_recovery() {
    let mut fixture = Fixture::bootstrapped().await;
    let member = fixture.network.members.lock()["m1:1"].clone();
    let mut states = member.states.subscribe();
    let cluster_id = wait_for_state(&mut states, |state| state.is_bootstrapped()).await.cluster_id.clone();
    let watch = |cluster_id: &str| pb::WatchRequest {
        version: VERSIONS_PER_GROUP,
        cluster_id: cluster_id.into(),
        ..watch_request()
    };
    // A newer version from a different cluster has no effect.
    assert!(member.watch(watch("other")).await.is_ok());
    let error = member.watch(watch(&cluster_id)).await.err().unwrap();
    assert!(error.message.contains("recovered without this member"), "{error}");
    drop((member, states));
    fixture.stop("m1:1");
    fixture.start("m1:1").await;
    let member = fixture.network.members.lock()["m1:1"].clone();
    assert!(member.readiness().unwrap_err().contains("was recovered"), "the member must stay disabled");
    // A restarted data node has no shard map, but reports the version that it stored on disk.
    let member = fixture.network.members.lock()["m2:1"].clone();
    wait_for_state(&mut member.states.subscribe(), |state| state.is_bootstrapped()).await;
    let request =
        pb::HeartbeatRequest { cluster_id, followed_version: VERSIONS_PER_GROUP, ..Default::default() };
    let error = member.heartbeat(request).await.unwrap_err();
    assert!(error.message.contains("recovered without this member"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn recovered_group_uses_higher_versions_epochs_and_ids() {
    let fixture = Fixture::bootstrapped().await;
    let cluster = fixture.client();
    let nodes = three_nodes(&cluster).await;
    let before = cluster.wait_ready(TIMEOUT).await.unwrap();
    for member in MEMBERS {
        fixture.shutdowns[member].trigger();
        fixture.network.members.lock().remove(member);
    }
    let mut fixture = Fixture::empty(&MEMBERS).await;
    let recover_request = |map: &ShardMap| {
        let map = tricord_metadata_client::convert::map_to_proto(map);
        pb::InitRequest { recover: Some(map), ..init_request(&MEMBERS) }
    };
    // Simulate an interrupted recovery, after which the data nodes report a different configuration.
    let member = fixture.network.members.lock()["m1:1"].clone();
    let bootstrap = BootstrapParams {
        cluster_id: before.cluster_id.clone(),
        derives_instances: true,
        format_level: None,
        shards: 8,
        replicas: 3,
        min_insync: 2,
        members: MEMBERS.map(str::to_owned).to_vec(),
    };
    let recovery = RecoveryParams::from_map(ShardMap::clone(&before), MEMBERS.len()).unwrap();
    member.adopt_identity(MemberIdentity::initial(0, &bootstrap, Some(&recovery))).await.unwrap();
    let mut newer = ShardMap::clone(&before);
    newer.shards[0].in_sync.pop();
    let error = fixture.client().init(recover_request(&newer), TIMEOUT).await.unwrap_err();
    assert!(
        error.kind == ErrorKind::Conflict && error.message.contains("unfinished earlier attempt"),
        "{error}"
    );
    drop(member);
    let recovered = fixture.client().init(recover_request(&before), TIMEOUT).await.unwrap();
    assert_eq!(recovered.cluster_id, before.cluster_id);
    let cluster = fixture.client();
    let after = cluster.wait_ready(TIMEOUT).await.unwrap();
    assert!(after.version > before.version + VERSIONS_PER_GROUP / 2);
    for (new, old) in after.shards.iter().zip(&before.shards) {
        assert!(new.epoch.0 > old.epoch.0 + 1_000 && new.in_sync == old.in_sync, "{new:?} after {old:?}");
    }
    // A known node keeps its identity, and a new node gets an ID that the old group never used.
    let address = NodeAddress { role: "querier".into(), rpc: "a:1".into(), ..Default::default() };
    let dir = tempfile::tempdir().unwrap();
    nodes[0].identity.store(dir.path()).unwrap();
    let again = cluster.register(Some(dir.path()), &address, TIMEOUT).await.unwrap();
    assert_eq!(again, nodes[0].identity);
    assert!(FakeDataNode::new(&cluster, "d").await.id().0 > 100);
    // The recovered group supports membership changes.
    fixture.lose_disk("m2:1").await;
    let members = cluster.change_member(replace_request(1002, "m2:1"), TIMEOUT).await.unwrap();
    assert_eq!(members.iter().map(|member| member.member).collect::<Vec<_>>(), [1001, 1003, 1004]);
}

#[tokio::test(flavor = "multi_thread")]
async fn adds_and_removes_members() {
    let mut fixture = Fixture::bootstrapped().await;
    let cluster = fixture.client();
    fixture.dirs.insert("m4:1".into(), tempfile::tempdir().unwrap());
    fixture.start("m4:1").await;
    let add = pb::ChangeMemberRequest { rpc: "m4:1".into(), member: 0, remove: false };
    let members = cluster.change_member(add, TIMEOUT).await.unwrap();
    let added = members.iter().find(|member| member.rpc == "m4:1").unwrap();
    assert_eq!((added.member, added.voter), (4, true));
    // Remove a stopped member.
    fixture.stop("m1:1");
    let remove = pb::ChangeMemberRequest { rpc: String::new(), member: 1, remove: true };
    let members = cluster.change_member(remove, TIMEOUT).await.unwrap();
    assert_eq!(members.iter().map(|member| member.member).collect::<Vec<_>>(), [2, 3, 4]);
    let member = fixture.network.members.lock()["m4:1"].clone();
    let mut states = member.states.subscribe();
    wait_for_state(&mut states, |state| state.is_bootstrapped()).await;
}
