//! Tests of the cluster view, built from synthetic status responses.

use tricord_wire::proto::metadata as pb;

use super::*;

/// Returns the status of four data nodes. Every shard has 10 entries and replicas on nodes 1, 2 and 3, with
/// node 1 as the primary.
fn healthy_status(shards: u32) -> pb::MetadataStatusResponse {
    let node = |node: u64| pb::NodeInfo {
        node,
        address: Some(pb::NodeAddress {
            role: "querier".into(),
            rpc: format!("n{node}:1"),
            ..Default::default()
        }),
        alive: true,
        draining: false,
        demotion: None,
    };
    let config =
        |shard: u32| pb::ShardConfig { shard, epoch: 1, primary: 1, in_sync: vec![1, 2, 3], joining: vec![] };
    let report = |node: u64| pb::NodeReport {
        node,
        heartbeat_age_ms: 100,
        replicas: (0..shards)
            .map(|shard| pb::ReplicaReport {
                shard,
                epoch: 1,
                durable_seq: 10,
                series: 5,
                ..Default::default()
            })
            .collect(),
        disk_used_bytes: 1 << 20,
        disk_free_bytes: 1 << 30,
        disk_total_bytes: 2 << 30,
    };
    let member = |member| pb::MemberStatus {
        member,
        rpc: format!("m{member}:1"),
        voter: true,
        heard_age_ms: Some(80),
    };
    pb::MetadataStatusResponse {
        map: Some(pb::ShardMap {
            version: 7,
            cluster_id: "c".into(),
            shards: (0..shards).map(config).collect(),
            nodes: (1..=4).map(node).collect(),
            replicas: 3,
            min_insync: 2,
            ..Default::default()
        }),
        leader: 1,
        members: (1..=3).map(member).collect(),
        reports: (1..=3).map(report).collect(),
        raft_term: 2,
        raft_applied: 9,
        homes: (0..shards).map(|_| pb::ShardHomes { nodes: vec![1, 2, 3] }).collect(),
        ..Default::default()
    }
}

fn mark_dead(status: &mut pb::MetadataStatusResponse, nodes: &[u64]) {
    let known = status.map.as_mut().unwrap().nodes.iter_mut();
    known.filter(|node| nodes.contains(&node.node)).for_each(|node| node.alive = false);
}

fn shard(status: &mut pb::MetadataStatusResponse, shard: usize) -> &mut pb::ShardConfig {
    &mut status.map.as_mut().unwrap().shards[shard]
}

#[test]
fn reports_healthy_cluster() {
    let view = ClusterView::new(&healthy_status(8));
    assert_eq!((view.level, view.notes.len()), (HealthLevel::Ok, 0));
    assert_eq!(view.headline, "everything is in sync: 8 shards with 3 replicas each");
    assert_eq!(view.shard_states, BTreeMap::from([(ShardState::Ok, 8)]));
    let node = &view.nodes[0];
    assert_eq!((node.primaries, node.copies, node.joining, node.leaving), (8, 8, 0, 0));
    assert_eq!((node.series, node.disk_used_bytes), (Some(40), Some(1 << 20)));
    let empty = &view.nodes[3];
    assert_eq!((empty.copies, empty.series, empty.heartbeat_age_ms), (0, None, None));
    assert!(view.shards.iter().all(|shard| shard.todo.is_empty() && shard.max_lag() == Some(0)));
    assert!(view.members.iter().all(|member| member.answers));
}

#[test]
fn shard_state_depends_on_live_in_sync_replicas() {
    let states = |nodes: &[u64]| {
        let mut status = healthy_status(2);
        shard(&mut status, 1).primary = 2;
        mark_dead(&mut status, nodes);
        let view = ClusterView::new(&status);
        (view.shards[0].state, view.shards[1].state, view.level, view.headline)
    };
    let (first, second, level, headline) = states(&[3]);
    assert_eq!((first, second, level), (ShardState::Degraded, ShardState::Degraded, HealthLevel::Degraded));
    assert_eq!(headline, "2 shards are under-replicated: fewer than 3 replicas are alive and in sync");
    let (first, second, level, headline) = states(&[1, 3]);
    assert_eq!((first, second, level), (ShardState::NoPrimary, ShardState::ReadOnly, HealthLevel::Trouble));
    assert_eq!(headline, "writes have stopped on 1 shard: a write needs 2 replicas alive and in sync");
    let (first, _, level, headline) = states(&[1, 2, 3]);
    assert_eq!((first, level), (ShardState::Down, HealthLevel::Trouble));
    assert_eq!(headline, "2 shards are down: no in-sync replica is alive");
    let mut status = healthy_status(1);
    mark_dead(&mut status, &[2]);
    let view = ClusterView::new(&status);
    assert_eq!(view.notes, ["data node 2 is unreachable at n2:1"]);
    assert_eq!(view.shards[0].todo, ["node 2 is unreachable"]);
}

#[test]
fn reports_drain_and_catch_up_progress() {
    let mut status = healthy_status(4);
    let map = status.map.as_mut().unwrap();
    map.nodes[2].draining = true;
    // Shard 0 is being copied, shards 1 and 2 are queued, and shard 3 has moved.
    map.shards[0].joining = vec![4];
    map.shards[3].in_sync = vec![1, 2, 4];
    status.homes.iter_mut().for_each(|homes| homes.nodes = vec![1, 2, 4]);
    let lagging = pb::ReplicaReport { shard: 0, durable_seq: 4, ..Default::default() };
    status.reports.push(pb::NodeReport { node: 4, replicas: vec![lagging], ..Default::default() });
    let waits_for = "3 shards are being copied to other nodes".to_owned();
    status.drains.push(pb::DrainStatus { node: 3, remaining: 3, began_with: 4, waits_for });
    let view = ClusterView::new(&status);
    assert_eq!(view.level, HealthLevel::Working);
    assert_eq!(
        view.headline,
        "node 3 is draining: 3 of 4 replicas left; 3 shards are being copied to other nodes"
    );
    assert_eq!(view.notes, ["1 replica is catching up, 2 more queued"]);
    let (from, to) = (&view.nodes[2], &view.nodes[3]);
    assert_eq!((from.copies, from.leaving, from.drain.as_ref().unwrap().left), (3, 3, 3));
    assert_eq!((to.copies, to.joining, to.waiting), (1, 1, 2));
    assert_eq!(
        from.series,
        Some(15),
        "a replica that has moved is not counted, even if the node still reports it"
    );
    assert_eq!(view.shards[0].lag[&4], Some(6));
    assert_eq!(
        view.shards[0].todo,
        ["node 4 is catching up: 6 entries behind", "then the replica on node 3 is removed"]
    );
    status.reports[3].replicas[0].arrived_bytes = 3 << 19;
    let copied = &ClusterView::new(&status).shards[0];
    assert_eq!((copied.arrived_bytes[&4], copied.todo.len()), (3 << 19, 2));
    assert_eq!(copied.todo[0], "node 4 is receiving a snapshot: 1.5 MiB so far");
    assert_eq!(view.shards[1].todo[0], "node 4 is queued to receive a replica");
    assert!(view.shards[3].todo.is_empty());

    let primary = status.reports.iter_mut().find(|report| report.node == view.shards[0].primary).unwrap();
    primary.replicas[0].snapshots.push(pb::SnapshotReport {
        node: 4,
        estimated_bytes: 5 << 19,
        restarts: 2,
        resumes: 1,
        restart_reason: "snapshot transfer timed out".to_owned(),
    });
    let repeated = ClusterView::new(&status);
    assert_eq!(
        repeated.shards[0].todo[0],
        "node 4 is receiving a snapshot: 1.5 MiB of about 2.5 MiB, attempt 3, resumed 1 time"
    );
    assert_eq!(
        repeated.notes[1],
        "the copy of shard 0 to node 4 started over 2 times: snapshot transfer timed out"
    );

    status.drains[0].remaining = 0;
    let map = status.map.as_mut().unwrap();
    for config in &mut map.shards {
        (config.in_sync, config.joining) = (vec![1, 2, 4], vec![]);
    }
    let view = ClusterView::new(&status);
    assert_eq!(view.headline, "everything is in sync: 4 shards with 3 replicas each");
    assert_eq!(view.notes, ["node 3 is drained and can be shut down"]);

    status.members[1].rpc = "n3:1".into();
    let note = ClusterView::new(&status).notes.remove(0);
    assert!(note.contains("is still metadata member 2; run `tricord cluster replace 2 "), "{note}");

    mark_dead(&mut status, &[3]);
    let view = ClusterView::new(&status);
    assert_eq!(
        (view.level, view.notes),
        (HealthLevel::Ok, vec!["node 3 is drained and shut down".to_owned()])
    );
}

#[test]
fn reports_unreachable_metadata_members() {
    let mut status = healthy_status(1);
    status.members[1].heard_age_ms = Some(9_000);
    status.members[2].heard_age_ms = None;
    let view = ClusterView::new(&status);
    let reachable: Vec<_> = view.members.iter().map(|member| member.answers).collect();
    assert_eq!(reachable, [true, false, false]);
    assert_eq!(
        (view.level, view.headline.as_str()),
        (
            HealthLevel::Degraded,
            "2 of 3 metadata members are unreachable at m2:1, m3:1; if member 2 has lost its data directory, \
             run `tricord cluster replace 2 HOST:PORT`"
        )
    );
}

#[test]
fn joining_replica_without_a_report_has_no_lag() {
    let mut status = healthy_status(1);
    status.homes[0].nodes.push(4);
    shard(&mut status, 0).joining = vec![4];
    let shard = &ClusterView::new(&status).shards[0];
    assert_eq!((shard.waiting.len(), shard.leaving.len(), shard.lag[&4]), (0, 0, None));
    assert_eq!(shard.todo, ["node 4 is catching up"]);
}

#[test]
fn only_mixed_versions_change_the_health_of_an_upgraded_cluster() {
    let mut status = healthy_status(1);
    let before = ClusterView::new(&status);
    assert_eq!(before.upgrade.state, UpgradeState::Mixed, "the leader runs the previous release");

    for (is_finalized, finalizes_in_ms, state, ending) in [
        (true, None, UpgradeState::Finalized, "earlier releases cannot run it"),
        (false, None, UpgradeState::Reversible, "`tricord cluster finalize`"),
        (false, Some(72 * 3_600_000), UpgradeState::Reversible, "finalize`, or automatically in 72 h"),
    ] {
        status.upgrade = Some(pb::UpgradeStatus { is_finalized, finalizes_in_ms });
        let view = ClusterView::new(&status);
        assert!(view.upgrade.state == state && view.upgrade.message.ends_with(ending), "{:?}", view.upgrade);
        assert_eq!((view.level, &view.headline, view.notes.len()), (HealthLevel::Ok, &before.headline, 0));
    }

    status.behind.push("data node 2 (n2:1) runs an older version".to_owned());
    let view = ClusterView::new(&status);
    assert_eq!((view.upgrade.state, view.level), (UpgradeState::Mixed, HealthLevel::Working));
    assert_eq!(view.headline, "the upgrade is not complete: data node 2 (n2:1) runs an older version");
}

#[test]
fn reports_too_few_data_nodes_for_placement() {
    let mut status = healthy_status(2);
    let map = status.map.as_mut().unwrap();
    map.nodes.truncate(1);
    for config in &mut map.shards {
        (config.primary, config.in_sync) = (0, vec![]);
    }
    status.homes.iter_mut().for_each(|homes| homes.nodes.clear());
    let view = ClusterView::new(&status);
    assert_eq!(view.headline, "no shards are placed yet: 1 data node is alive, and a write needs 2 replicas");
    assert_eq!(view.shards[0].state, ShardState::Down);
}

#[test]
fn json_field_names_are_stable() {
    let json = serde_json::to_value(ClusterView::new(&healthy_status(1))).unwrap();
    assert_eq!((&json["level"], &json["shard_states"]["ok"]), (&"ok".into(), &1.into()));
    assert_eq!(json["shards"][0]["state"], "ok");
    assert_eq!(json["shards"][0]["lag"]["2"], 0);
    assert_eq!(json["nodes"][0]["drain"], serde_json::Value::Null);
    assert_eq!((&json["members"][0]["leader"], &json["term"]), (&true.into(), &2.into()));
    assert_eq!(serde_json::to_value(ShardState::NoPrimary).unwrap(), ShardState::NoPrimary.as_str());
}

#[test]
fn warns_of_nearly_full_disk_and_ranks_full_disk_first() {
    let mut status = healthy_status(2);
    let mut view_with_free_space = |node: usize, free: u64| {
        let report = &mut status.reports[node];
        (report.disk_total_bytes, report.disk_free_bytes) = (1 << 40, free);
        report.disk_used_bytes = (1 << 40) - free;
        ClusterView::new(&status)
    };
    let view = view_with_free_space(1, 500 << 30);
    assert_eq!((view.level, view.nodes[1].disk_total_bytes), (HealthLevel::Ok, Some(1 << 40)));
    assert!(view.nodes[1].disk_room_bytes.unwrap() > 300 << 30);
    let view = view_with_free_space(1, 120 << 30);
    assert_eq!(view.level, HealthLevel::Degraded);
    let text = "the disk of a data node is nearly full: node 2 has 120.0 GiB of 1.0 TiB left; free up space or \
         add a data node";
    assert_eq!(view.headline, text);
    let view = view_with_free_space(2, 1 << 20);
    assert_eq!(view.level, HealthLevel::Trouble);
    assert!(
        view.headline.starts_with("the disk of a data node is full: node 3 has 1.0 MiB"),
        "{}",
        view.headline
    );
    assert_eq!(view.notes, [text]);
}

#[test]
fn reports_countdown_until_replicas_are_rebuilt() {
    let mut status = healthy_status(2);
    mark_dead(&mut status, &[3]);
    status.absent.push(pb::AbsentNode { node: 3, gone_in_ms: 14 * 60_000 });
    let view = ClusterView::new(&status);
    assert_eq!(view.nodes[2].gone_in_ms, Some(14 * 60_000));
    let text = "the replicas of node 3 will be rebuilt on other data nodes in 14 min; if a node is permanently \
         lost, run `tricord cluster gone 3` to start now";
    assert!(view.notes.contains(&text.to_owned()), "{:?}", view.notes);
    mark_dead(&mut status, &[4]);
    let notes = ClusterView::new(&status).notes;
    assert!(notes.iter().any(|note| note.contains("no other data node can take")), "{notes:?}");
    // Two of the three replica nodes are lost, and node 4 is available.
    let mut two_lost = healthy_status(2);
    mark_dead(&mut two_lost, &[2, 3]);
    two_lost.absent = [2, 3].map(|node| pb::AbsentNode { node, gone_in_ms: 60_000 }).to_vec();
    let notes = ClusterView::new(&two_lost).notes;
    assert!(notes.iter().any(|note| note.contains("rebuilt on other data nodes in 60 s")), "{notes:?}");
    status.absent[0].gone_in_ms = 0;
    let notes = ClusterView::new(&status).notes;
    assert!(notes.iter().all(|note| !note.contains("cluster gone")), "{notes:?}");
}
