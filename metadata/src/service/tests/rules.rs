//! Tests of the rule group and rule lease RPCs.

use tricord_metadata_client::{RULE_BUCKETS, RuleKey, RuleLeases};
use tricord_model::Tenant;

use super::*;

fn key(group: &str) -> RuleKey {
    RuleKey::new(Tenant::default(), "shop", group)
}

impl Scene {
    /// Like [`Scene::bootstrapped`], but also waits for the format level that rule groups require.
    async fn with_rules() -> (Self, Cluster) {
        let scene = Self::bootstrapped().await;
        let cluster = scene.client();
        cluster.wait_for(LIMIT, |map| map.format_level >= 2).await.unwrap();
        (scene, cluster)
    }
}

/// Waits until a ruler holds leases on `expected` buckets.
async fn holds(leases: &RuleLeases, wanted: usize) {
    let deadline = Instant::now() + LIMIT;
    loop {
        let count = leases.buckets().running(Instant::now()).count();
        if count == wanted {
            return;
        }
        assert!(Instant::now() < deadline, "it has {count} buckets, not {wanted}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn groups_of_rules_are_changed_here_and_read_there() {
    let (mut scene, cluster) = Scene::with_rules().await;
    let map = cluster.map().version;
    let first = cluster.set_rule_group(&key("a"), Some(0), Some("one"), LIMIT).await.unwrap();
    cluster.set_rule_group(&key("b"), None, Some("two"), LIMIT).await.unwrap();
    let other = scene.client();
    let before = other.rule_groups(LIMIT).await.unwrap();
    assert_eq!((before.groups.len(), &*before.groups[&key("a")].text), (2, "one"));
    assert!(Arc::ptr_eq(&before, &other.rule_groups(LIMIT).await.unwrap()), "nothing is sent again");

    let late = cluster.set_rule_group(&key("a"), Some(first + 1), Some("three"), LIMIT).await.unwrap_err();
    assert_eq!(late.kind, ErrorKind::Conflict, "{late}");
    let mut changed = other.rules_changed();
    let second = cluster.set_rule_group(&key("a"), Some(first), Some("three"), LIMIT).await.unwrap();
    assert_eq!(cluster.set_rule_group(&key("b"), None, None, LIMIT).await.unwrap(), 0);
    tokio::time::timeout(LIMIT, changed.wait_for(|revision| *revision > second)).await.unwrap().unwrap();
    let after = other.rule_groups(LIMIT).await.unwrap();
    assert_eq!((after.groups.len(), after.groups[&key("a")].revision), (1, second));
    assert_eq!(cluster.map().version, map, "the shard map is as before");

    let large = "x".repeat(1 << 20);
    let refused = cluster.set_rule_group(&key("c"), None, Some(&large), LIMIT).await.unwrap_err();
    assert_eq!(refused.kind, ErrorKind::Limit, "{refused}");
    let refused = cluster.set_rule_group(&key(""), None, Some("x"), LIMIT).await.unwrap_err();
    assert_eq!(refused.kind, ErrorKind::Invalid, "{refused}");

    let leader = scene.leader(&cluster).await;
    scene.stop(&leader);
    assert_eq!(scene.client().rule_groups(LIMIT).await.unwrap().groups, after.groups);
}

#[tokio::test(flavor = "multi_thread")]
async fn rulers_share_the_buckets_and_renewing_writes_nothing() {
    let (mut scene, cluster) = Scene::with_rules().await;
    let all = RULE_BUCKETS as usize;
    let first = cluster.rule_leases("p1:1").unwrap();
    holds(&first, all).await;
    let second = scene.client().rule_leases("p2:1").unwrap();
    holds(&second, all / 2).await;
    holds(&first, all / 2).await;
    let groups = cluster.rule_groups(LIMIT).await.unwrap();
    let owner = if first.lease(&key("a")).is_some() { "p1:1" } else { "p2:1" };
    assert_eq!(groups.ruler(&key("a")), Some(owner));

    // Both rulers renew their leases without adding Raft log entries.
    let until =
        || [&first, &second].map(|of| of.buckets().running(Instant::now()).map(|(_, of)| of.until).min());
    let applied = cluster.status(LIMIT).await.unwrap().raft_applied;
    let (before, deadline) = (until(), Instant::now() + LIMIT);
    while until().iter().zip(&before).any(|(now, before)| now <= before) {
        assert!(Instant::now() < deadline, "they are not renewed");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert_eq!(cluster.status(LIMIT).await.unwrap().raft_applied, applied);

    // No ruler loses a bucket during a leader change.
    let leader = scene.leader(&cluster).await;
    scene.stop(&leader);
    let before = until();
    while until().iter().zip(&before).any(|(now, before)| now <= before) {
        for of in [&first, &second] {
            assert_eq!(of.buckets().running(Instant::now()).count(), all / 2);
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }

    // A ruler that shuts down releases its buckets before its leases expire.
    let end = until()[1].unwrap();
    second.stop().await;
    holds(&first, all).await;
    assert!(Instant::now() < end);
}
