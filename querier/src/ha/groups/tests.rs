//! Tests of the assignment of targets to groups.

use super::*;

fn new_claim<'a>(replica: &'a str, targets: &'a [pb::HaTarget], time_ms: i64) -> Claim<'a> {
    Claim { replica, targets, max_time_ms: time_ms, now_ms: time_ms, timeout_ms: 30, max_new_targets: 10 }
}

/// Runs claims, given as the replica, its target, the time and the expected result for its sample.
#[track_caller]
fn check(groups: &mut TargetGroups, claims: &[(&str, u64, i64, &str)]) {
    for &(replica, hash, time_ms, expected) in claims {
        let decision = groups.claim(&new_claim(replica, &[pb::HaTarget { hash, group: None }], time_ms));
        let grants = groups.grants(decision.moved_targets[0].group.unwrap());
        let owner = grants.changes.iter().rfind(|change| change.after_ms < time_ms).unwrap();

        let result = if decision.outcomes.values().any(|outcome| *outcome == ClaimOutcome::Wait) {
            "held"
        } else if owner.replica == replica {
            "stored"
        } else {
            "discarded"
        };
        assert_eq!(result, expected, "{replica} at {time_ms}");
    }
}

#[test]
fn pairs_with_different_targets_fail_over_separately() {
    let claims = [
        ("a", 1, 100, "stored"),
        ("c", 2, 90, "stored"),
        ("b", 1, 95, "discarded"),
        ("d", 2, 85, "discarded"),
        ("d", 2, 95, "held"),
        ("a", 1, 130, "stored"),
        ("d", 2, 125, "stored"),
        ("d", 2, 95, "stored"),
        ("b", 1, 125, "discarded"),
    ];
    check(&mut TargetGroups::default(), &claims);
}

#[test]
fn target_that_the_standby_found_first_moves_to_the_elected_replica() {
    let mut groups = TargetGroups::default();
    check(&mut groups, &[("a", 1, 100, "stored"), ("b", 2, 105, "stored")]);
    check(&mut groups, &[("a", 2, 120, "stored"), ("b", 2, 115, "discarded")]);

    groups.expire(120);
    assert_eq!((groups.elections.len(), groups.target_count()), (1, 2));
    groups.expire(TARGET_TTL_MS + 101);
    assert_eq!(groups.target_count(), 1);
}

#[test]
fn standby_takes_a_target_only_after_the_owner_stops_sending_it() {
    let mut groups = TargetGroups::default();
    for time_ms in [1000, 2000, 3000, 4000] {
        check(&mut groups, &[("a", 1, time_ms, "stored"), ("a", 2, time_ms + 600, "stored")]);
        check(&mut groups, &[("b", 1, time_ms + 500, "discarded")]);
    }

    check(&mut groups, &[("a", 2, 7000, "stored"), ("b", 1, 5500, "discarded"), ("b", 1, 6500, "stored")]);
}

#[test]
fn new_coordinator_recovers_groups_from_a_claim() {
    let mut old = TargetGroups::default();
    check(&mut old, &[("a", 1, 100, "stored"), ("c", 2, 110, "stored")]);
    let group = old.targets[&2].group;

    let mut new = TargetGroups::default();
    new.merge(MAIN_GROUP, old.grants(MAIN_GROUP));
    new.merge(group, old.grants(group));
    let decision = new.claim(&new_claim("d", &[pb::HaTarget { hash: 2, group: Some(group) }], 105));

    assert!(decision.moved_targets.is_empty());
    check(&mut new, &[("d", 2, 105, "discarded"), ("c", 2, 120, "stored")]);
}

#[test]
fn owner_behind_an_older_ingester_keeps_all_targets() {
    let mut groups = TargetGroups::default();
    groups.claim(&new_claim("a", &[], 100));
    check(&mut groups, &[("b", 1, 95, "discarded")]);
}

#[test]
fn targets_over_the_limit_are_reported() {
    let mut groups = TargetGroups::default();
    let targets: Vec<pb::HaTarget> = (0..11).map(|hash| pb::HaTarget { hash, group: None }).collect();

    assert!(groups.claim(&new_claim("a", &targets, 100)).is_over_limit);
    assert_eq!(groups.target_count(), 10);
}
