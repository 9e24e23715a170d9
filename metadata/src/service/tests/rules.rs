//! Tests of the rule group and rule lease RPCs.

use tricord_metadata_client::{RULE_BUCKETS, RuleKey, RuleLeases};
use tricord_model::Tenant;

use super::*;

fn key(group: &str) -> RuleKey {
    RuleKey::new(Tenant::default(), "shop", group)
}

impl Fixture {
    /// Like [`Fixture::bootstrapped`], but also returns a client that has a shard map.
    async fn with_rules() -> (Self, ClusterHandle) {
        let fixture = Self::bootstrapped().await;
        let cluster = fixture.client();
        cluster.wait_for_newer_map(0, TIMEOUT).await.unwrap();
        (fixture, cluster)
    }
}

/// Waits until a ruler holds leases on `expected` buckets.
async fn wait_for_buckets(leases: &RuleLeases, expected: usize) {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let count = leases.buckets().active_leases(Instant::now()).count();
        if count == expected {
            return;
        }
        assert!(Instant::now() < deadline, "the ruler has {count} buckets, expected {expected}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rule_group_changes_reach_other_clients() {
    let (mut fixture, cluster) = Fixture::with_rules().await;
    let map_version = cluster.map().version;
    let first = cluster.set_rule_group(&key("a"), Some(0), Some("one"), TIMEOUT).await.unwrap();
    cluster.set_rule_group(&key("b"), None, Some("two"), TIMEOUT).await.unwrap();
    let other = fixture.client();
    let before = other.rule_groups(TIMEOUT).await.unwrap();
    assert_eq!((before.groups.len(), &*before.groups[&key("a")].text), (2, "one"));
    assert!(
        Arc::ptr_eq(&before, &other.rule_groups(TIMEOUT).await.unwrap()),
        "unchanged rule groups must not be sent again"
    );

    let conflict =
        cluster.set_rule_group(&key("a"), Some(first + 1), Some("three"), TIMEOUT).await.unwrap_err();
    assert_eq!(conflict.kind, ErrorKind::Conflict, "{conflict}");
    let mut changed = other.subscribe_rules();
    let second = cluster.set_rule_group(&key("a"), Some(first), Some("three"), TIMEOUT).await.unwrap();
    assert_eq!(cluster.set_rule_group(&key("b"), None, None, TIMEOUT).await.unwrap(), 0);
    tokio::time::timeout(TIMEOUT, changed.wait_for(|revision| *revision > second)).await.unwrap().unwrap();
    let after = other.rule_groups(TIMEOUT).await.unwrap();
    assert_eq!((after.groups.len(), after.groups[&key("a")].revision), (1, second));
    assert_eq!(cluster.map().version, map_version, "the shard map must not change");

    let large = "x".repeat(1 << 20);
    let error = cluster.set_rule_group(&key("c"), None, Some(&large), TIMEOUT).await.unwrap_err();
    assert_eq!(error.kind, ErrorKind::Limit, "{error}");
    let error = cluster.set_rule_group(&key(""), None, Some("x"), TIMEOUT).await.unwrap_err();
    assert_eq!(error.kind, ErrorKind::Invalid, "{error}");

    let leader = fixture.leader(&cluster).await;
    fixture.stop(&leader);
    assert_eq!(fixture.client().rule_groups(TIMEOUT).await.unwrap().groups, after.groups);
}

#[tokio::test(flavor = "multi_thread")]
async fn rulers_share_buckets_and_renew_without_writes() {
    let (mut fixture, cluster) = Fixture::with_rules().await;
    let all = RULE_BUCKETS as usize;
    let no_files = || tokio::sync::watch::channel(Vec::new()).1;
    let first = cluster.start_rule_leases("p1:1", std::sync::Arc::default(), false, no_files()).unwrap();
    wait_for_buckets(&first, all).await;
    let second =
        fixture.client().start_rule_leases("p2:1", std::sync::Arc::default(), false, no_files()).unwrap();
    wait_for_buckets(&second, all / 2).await;
    wait_for_buckets(&first, all / 2).await;
    let groups = cluster.rule_groups(TIMEOUT).await.unwrap();
    let owner = if first.lease(&key("a")).is_some() { "p1:1" } else { "p2:1" };
    assert_eq!(groups.ruler(&key("a")), Some(owner));

    // Both rulers renew their leases without adding Raft log entries.
    let earliest_expiries = || {
        [&first, &second]
            .map(|leases| leases.buckets().active_leases(Instant::now()).map(|(_, lease)| lease.until).min())
    };
    let applied = cluster.status(TIMEOUT).await.unwrap().raft_applied;
    let (before, deadline) = (earliest_expiries(), Instant::now() + TIMEOUT);
    while earliest_expiries().iter().zip(&before).any(|(now, before)| now <= before) {
        assert!(Instant::now() < deadline, "the leases were not renewed");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert_eq!(cluster.status(TIMEOUT).await.unwrap().raft_applied, applied);

    // No ruler loses a bucket during a leader change.
    let leader = fixture.leader(&cluster).await;
    fixture.stop(&leader);
    let before = earliest_expiries();
    while earliest_expiries().iter().zip(&before).any(|(now, before)| now <= before) {
        for leases in [&first, &second] {
            assert_eq!(leases.buckets().active_leases(Instant::now()).count(), all / 2);
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }

    // A ruler that shuts down releases its buckets before its leases expire.
    let end = earliest_expiries()[1].unwrap();
    second.stop().await;
    wait_for_buckets(&first, all).await;
    assert!(Instant::now() < end);
}
