//! Tests of failover timing, merging and the invariants of an election.

use proptest::prelude::*;

use super::ClaimOutcome::{Decided, Elected, FailedOver, Wait};
use super::*;

const TIMEOUT_MS: i64 = 30;

/// Runs claims, given as the replica, its newest sample time, the clock and the expected outcome.
#[track_caller]
fn check(claims: &[(&str, i64, i64, ClaimOutcome)]) -> Election {
    let mut election = Election::default();
    for (replica, time_ms, now_ms, expected) in claims {
        let outcome = election.claim(replica, *time_ms, *now_ms, TIMEOUT_MS);
        assert_eq!(&outcome, expected, "{replica} at {now_ms}");
    }
    election
}

fn failed_over(after_ms: i64) -> ClaimOutcome {
    FailedOver { previous: "a".to_owned(), after_ms }
}

fn owner_at(election: &Election, time_ms: i64) -> Option<&str> {
    let change = election.grants.changes.iter().rfind(|change| change.after_ms < time_ms);
    change.map(|change| change.replica.as_str())
}

#[test]
fn standby_takes_over_after_waiting_for_the_timeout() {
    let election = check(&[
        ("a", 100, 100, Elected),
        ("b", 105, 105, Wait),
        ("a", 110, 110, Decided),
        ("b", 105, 111, Decided),
        ("b", 115, 115, Wait),
        ("b", 115, 144, Wait),
        ("b", 115, 145, failed_over(110)),
        ("a", 108, 146, Decided),
        ("a", 120, 146, Wait),
    ]);
    assert_eq!([0, 110, 111].map(|time_ms| owner_at(&election, time_ms)), [Some("a"), Some("a"), Some("b")]);
}

#[test]
fn standby_replaces_an_owner_that_stays_behind_the_clock() {
    check(&[
        ("a", 10, 100, Elected),
        ("b", 11, 100, Wait),
        ("a", 12, 115, Decided),
        ("b", 13, 115, Wait),
        ("a", 14, 130, Decided),
        ("b", 15, 130, failed_over(14)),
    ]);
}

#[test]
fn owner_that_catches_up_with_the_clock_stays_elected() {
    check(&[("a", 10, 100, Elected), ("b", 11, 100, Wait), ("a", 120, 125, Decided), ("b", 130, 130, Wait)]);
}

#[test]
fn future_sample_is_granted_only_up_to_the_timeout() {
    check(&[("a", 9999, 100, Elected), ("b", 130, 130, Decided), ("b", 131, 131, Wait)]);
}

#[test]
fn merge_undoes_an_election_that_was_made_without_the_earlier_state() {
    let earlier = check(&[("b", 100, 100, Elected)]);
    let mut election = check(&[("a", 105, 105, Elected)]);
    election.merge(earlier.grants);
    assert_eq!((election.owner(), election.grants.newest_ms), (Some("b"), 105));
}

/// Claims as the replica, the clock's advance and the offset of the sample time from the clock.
fn any_claims() -> impl Strategy<Value = Vec<(&'static str, i64, i64)>> {
    prop::collection::vec((prop::sample::select(vec!["a", "b", "c"]), 0..25_i64, -80..=TIMEOUT_MS), 1..200)
}

fn run_claims(claims: &[(&str, i64, i64)]) -> Election {
    let (mut election, mut now_ms) = (Election::default(), 0);
    for (replica, advance_ms, offset_ms) in claims {
        now_ms += advance_ms;
        election.claim(replica, now_ms + offset_ms, now_ms, TIMEOUT_MS);
    }
    election
}

proptest! {
    #[test]
    fn grants_never_overlap_and_newer_samples_are_never_discarded(claims in any_claims()) {
        let (mut election, mut now_ms) = (Election::default(), 0_i64);
        let mut decided: Vec<(i64, String)> = Vec::new();
        for (replica, advance_ms, offset_ms) in claims {
            now_ms += advance_ms;
            let time_ms = now_ms + offset_ms;
            let is_newer = election.owner().is_none() || time_ms > election.grants.newest_ms;
            if election.claim(replica, time_ms, now_ms, TIMEOUT_MS) != Wait {
                let owner = owner_at(&election, time_ms);
                prop_assert!(!is_newer || owner == Some(replica));
                decided.extend(owner.map(|owner| (time_ms, owner.to_owned())));
            }
            for (time_ms, owner) in &decided {
                prop_assert!(owner_at(&election, *time_ms).is_none_or(|current| current == owner.as_str()));
            }
            prop_assert!(election.grants.changes.len() <= MAX_CHANGES);
        }
    }

    #[test]
    fn merge_is_commutative_and_idempotent(first in any_claims(), second in any_claims()) {
        let (mut first, mut second) = (run_claims(&first), run_claims(&second));
        let original = first.grants.clone();
        first.merge(second.grants.clone());
        second.merge(original.clone());
        prop_assert_eq!(&first.grants, &second.grants);
        first.merge(original);
        prop_assert_eq!(&first.grants, &second.grants);
    }
}
