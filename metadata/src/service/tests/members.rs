//! Tests of membership changes, lost disks and group recovery.

use tricord_routing::{ShardMap, VERSIONS_EACH};

use super::*;
use crate::state::Recovery;

fn replace(member: u64, address: &str) -> pb::ChangeMemberRequest {
    pb::ChangeMemberRequest { rpc: address.into(), member, remove: false }
}

impl Scene {
    /// Restarts a member at the same address with an empty directory.
    async fn lose_disk(&mut self, member: &str) {
        self.stop(member);
        self.dirs.insert(member.to_owned(), tempfile::tempdir().unwrap());
        self.start(member).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_disk_is_another_member_at_the_same_address() {
    let mut scene = Scene::bootstrapped().await;
    let cluster = scene.client();
    for (lost, address) in [(1, "m1:1"), (2, "m2:1"), (3, "m3:1")] {
        let itself = cluster.change_member(replace(lost, address), LIMIT).await.unwrap_err();
        assert!(itself.message.contains("nothing is to be replaced"), "{itself}");
        scene.lose_disk(address).await;
        let joins = cluster.change_member(replace(0, address), LIMIT).await.unwrap_err();
        assert!(joins.message.contains(&format!("replace {lost} {address}")), "{joins}");
        let members = cluster.change_member(replace(lost, address), LIMIT).await.unwrap();
        let ids: Vec<u64> =
            members.iter().filter(|member| member.voter).map(|member| member.member).collect();
        assert!(ids.len() == 3 && ids.contains(&(lost + 3)) && !ids.contains(&lost), "{ids:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_member_finds_the_cluster_that_counts_on_it() {
    let mut scene = Scene::bootstrapped().await;
    scene.lose_disk("m1:1").await;
    let empty = scene.hub.members.lock()["m1:1"].clone();
    // If it is the only listed member, it detects the cluster from incoming calls. Otherwise it queries the
    // other members.
    for members in [&MEMBERS[..1], &MEMBERS[..]] {
        let error = empty.init(request(members)).await.unwrap_err();
        assert!(error.kind == ErrorKind::Conflict && error.message.contains("exists already"), "{error}");
    }
    assert!(empty.readiness().unwrap_err().contains("tricord cluster replace 1 m1:1"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_member_hears_of_the_cluster_from_whoever_watches_its_map() {
    let scene = Scene::empty(&MEMBERS).await;
    let member = scene.hub.members.lock()["m1:1"].clone();
    let watch = pb::WatchRequest { version: 7, cluster_id: "known".into() };
    assert!(member.watch(watch).await.is_err());
    let error = member.init(request(&MEMBERS)).await.unwrap_err();
    assert!(error.kind == ErrorKind::Conflict && error.message.contains("cluster known"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_gives_way_to_the_one_that_was_formed_anew() {
    let mut scene = Scene::bootstrapped().await;
    let member = scene.hub.members.lock()["m1:1"].clone();
    let mut states = member.states.subscribe();
    let own = timeout_wait(&mut states, |state| state.is_bootstrapped()).await.cluster_id.clone();
    let watch = |cluster_id: &str| pb::WatchRequest { version: VERSIONS_EACH, cluster_id: cluster_id.into() };
    // A newer version from a different cluster has no effect.
    assert!(member.watch(watch("other")).await.is_ok());
    let error = member.watch(watch(&own)).await.err().unwrap();
    assert!(error.message.contains("formed anew without this member"), "{error}");
    drop((member, states));
    scene.stop("m1:1");
    scene.start("m1:1").await;
    let member = scene.hub.members.lock()["m1:1"].clone();
    assert!(member.readiness().unwrap_err().contains("formed anew"), "it is for good");
    // A restarted data node has no shard map, but reports the version that it stored on disk.
    let member = scene.hub.members.lock()["m2:1"].clone();
    timeout_wait(&mut member.states.subscribe(), |state| state.is_bootstrapped()).await;
    let beat =
        pb::HeartbeatRequest { cluster_id: own, followed_version: VERSIONS_EACH, ..Default::default() };
    let error = member.heartbeat(beat).await.unwrap_err();
    assert!(error.message.contains("formed anew without this member"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_formed_anew_begins_above_all_that_was_seen() {
    let scene = Scene::bootstrapped().await;
    let cluster = scene.client();
    let nodes = three_nodes(&cluster).await;
    let before = cluster.wait_ready(LIMIT).await.unwrap();
    for member in MEMBERS {
        scene.stops[member].trigger();
        scene.hub.members.lock().remove(member);
    }
    let mut scene = Scene::empty(&MEMBERS).await;
    let form = |map: &ShardMap| {
        let map = tricord_metadata_client::convert::map_to_proto(map);
        pb::InitRequest { recover: Some(map), ..request(&MEMBERS) }
    };
    // Simulate an interrupted recovery, after which the data nodes report a different configuration.
    let member = scene.hub.members.lock()["m1:1"].clone();
    let bootstrap = Bootstrap {
        cluster_id: before.cluster_id.clone(),
        shards: 8,
        replicas: 3,
        min_insync: 2,
        members: MEMBERS.map(str::to_owned).to_vec(),
    };
    let recovery = Recovery::of(ShardMap::clone(&before), MEMBERS.len()).unwrap();
    member.adopt(MemberIdentity::first(0, &bootstrap, Some(&recovery))).await.unwrap();
    let mut newer = ShardMap::clone(&before);
    newer.shards[0].in_sync.pop();
    let error = scene.client().init(form(&newer), LIMIT).await.unwrap_err();
    assert!(error.kind == ErrorKind::Conflict && error.message.contains("began earlier"), "{error}");
    drop(member);
    let formed = scene.client().init(form(&before), LIMIT).await.unwrap();
    assert_eq!(formed.cluster_id, before.cluster_id);
    let cluster = scene.client();
    let after = cluster.wait_ready(LIMIT).await.unwrap();
    assert!(after.version > before.version + VERSIONS_EACH / 2);
    for (new, old) in after.shards.iter().zip(&before.shards) {
        assert!(new.epoch.0 > old.epoch.0 + 1_000 && new.in_sync == old.in_sync, "{new:?} after {old:?}");
    }
    // A known node keeps its identity, and a new node gets an ID that the old group never used.
    let address = NodeAddress { role: "querier".into(), rpc: "a:1".into(), ..Default::default() };
    let dir = tempfile::tempdir().unwrap();
    nodes[0].identity.store(dir.path()).unwrap();
    let again = cluster.register(Some(dir.path()), &address, LIMIT).await.unwrap();
    assert_eq!(again, nodes[0].identity);
    assert!(Node::new(&cluster, "d").await.id().0 > 100);
    // The recovered group supports membership changes.
    scene.lose_disk("m2:1").await;
    let members = cluster.change_member(replace(1002, "m2:1"), LIMIT).await.unwrap();
    assert_eq!(members.iter().map(|member| member.member).collect::<Vec<_>>(), [1001, 1003, 1004]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_is_added_and_an_old_one_removed() {
    let mut scene = Scene::bootstrapped().await;
    let cluster = scene.client();
    scene.dirs.insert("m4:1".into(), tempfile::tempdir().unwrap());
    scene.start("m4:1").await;
    let add = pb::ChangeMemberRequest { rpc: "m4:1".into(), member: 0, remove: false };
    let members = cluster.change_member(add, LIMIT).await.unwrap();
    let added = members.iter().find(|member| member.rpc == "m4:1").unwrap();
    assert_eq!((added.member, added.voter), (4, true));
    // Remove a stopped member.
    scene.stop("m1:1");
    let remove = pb::ChangeMemberRequest { rpc: String::new(), member: 1, remove: true };
    let members = cluster.change_member(remove, LIMIT).await.unwrap();
    assert_eq!(members.iter().map(|member| member.member).collect::<Vec<_>>(), [2, 3, 4]);
    let member = scene.hub.members.lock()["m4:1"].clone();
    let mut states = member.states.subscribe();
    timeout_wait(&mut states, |state| state.is_bootstrapped()).await;
}
