//! Divides the scrape targets of one HA cluster into groups, each with its own election. It reads no clock.
//!
//! Replicas with the same cluster label do not always send the same series: they may be different Prometheus
//! shards, or the label may come from an exporter. A standby's samples may be discarded only if the elected
//! replica sends their target, so a target always joins a group in which its sender is elected.
//!
//! If the owners of two groups send a target, it moves to the older group. All targets of an ordinary pair
//! therefore end up in the main group.

use std::collections::{BTreeMap, BTreeSet};

use foldhash::HashMap;
use serde::{Deserialize, Serialize};
use tricord_wire::proto::datanode as pb;

use super::election::{ClaimOutcome, Election, Grants};

/// The ID of the first group. The IDs of other groups ascend with their creation time.
pub(super) const MAIN_GROUP: u64 = 0;
/// Maximum number of groups in an HA cluster.
const MAX_GROUPS: usize = 1000;
/// A target leaves its group after this many misses. One miss can result from a long scrape interval, and
/// another from a delayed request.
const MAX_MISSES: u8 = 3;
/// A target without claims is deleted after this time, which allows for hourly scrapes and rules.
const TARGET_TTL_MS: i64 = 90 * 60_000;

/// A replica's claim for its samples up to `max_time_ms`.
pub(super) struct Claim<'a> {
    pub(super) replica: &'a str,
    /// Empty if the ingester runs a version that does not report targets.
    pub(super) targets: &'a [pb::HaTarget],
    pub(super) max_time_ms: i64,
    pub(super) now_ms: i64,
    pub(super) timeout_ms: i64,
    /// The number of targets that the claim may add.
    pub(super) max_new_targets: usize,
}

/// The result of a [`Claim`].
#[derive(Default)]
pub(super) struct ClaimDecision {
    /// The outcome in each group that has one of the claim's targets or that the replica owns.
    pub(super) outcomes: BTreeMap<u64, ClaimOutcome>,
    /// The targets whose group differs from the one in the claim.
    pub(super) moved_targets: Vec<pb::HaTarget>,
    /// Whether a limit has left a target with an owner that may not send it.
    pub(super) is_over_limit: bool,
}

#[derive(Clone, Copy)]
struct TargetState {
    group: u64,
    last_claim_ms: i64,
    /// The newest sample time at which the group's owner sent or missed the target.
    checked_ms: i64,
    /// The number of consecutive periods, each longer than the failover timeout, in which only standbys sent
    /// the target although the owner was active.
    misses: u8,
}

impl TargetState {
    fn new(group: u64, now_ms: i64) -> Self {
        Self { group, last_claim_ms: now_ms, checked_ms: i64::MIN, misses: 0 }
    }

    /// Records a claim for the target, given the election of its group.
    fn record_claim(&mut self, claim: &Claim<'_>, election: &Election) {
        let time_ms = claim.max_time_ms.min(claim.now_ms.saturating_add(claim.timeout_ms));
        let has_owner_passed = election.grants().newest_ms >= time_ms;

        self.last_claim_ms = claim.now_ms;
        if is_available_to(election, claim.replica) {
            self.checked_ms = self.checked_ms.max(time_ms);
            self.misses = 0;
        } else if has_owner_passed && time_ms.saturating_sub(self.checked_ms) > claim.timeout_ms {
            self.checked_ms = time_ms;
            self.misses = self.misses.saturating_add(1);
        }
    }
}

/// The stored form of a group.
#[derive(Serialize, Deserialize)]
pub(super) struct SavedGroup {
    grants: Grants,
    targets: Vec<u64>,
}

/// The groups and targets of an HA cluster.
#[derive(Default)]
pub(super) struct TargetGroups {
    /// By group ID.
    elections: BTreeMap<u64, Election>,
    /// By target hash.
    targets: HashMap<u64, TargetState>,
    /// Whether the last claim of the main group's owner listed no targets, as during an upgrade. The owner is
    /// then assumed to send all new targets.
    has_unlisted_targets: bool,
}

impl TargetGroups {
    pub(super) fn target_count(&self) -> usize {
        self.targets.len()
    }

    /// Returns the grants of a group, which are empty if it does not exist.
    pub(super) fn grants(&self, group: u64) -> Grants {
        self.elections.get(&group).map(|election| election.grants().clone()).unwrap_or_default()
    }

    /// Returns the replica that is elected in the main group.
    pub(super) fn main_owner(&self) -> Option<&str> {
        self.elections.get(&MAIN_GROUP)?.owner()
    }

    /// Merges a copy of a group's grants.
    pub(super) fn merge(&mut self, group: u64, grants: Grants) {
        let has_capacity = self.elections.len() < MAX_GROUPS || self.elections.contains_key(&group);
        if has_capacity && !grants.changes.is_empty() {
            self.elections.entry(group).or_default().merge(grants);
        }
    }

    /// Assigns the claim's targets to groups, and decides the claim in each of those groups.
    pub(super) fn claim(&mut self, claim: &Claim<'_>) -> ClaimDecision {
        if is_available_to(self.elections.entry(MAIN_GROUP).or_default(), claim.replica) {
            self.has_unlisted_targets = claim.targets.is_empty();
        }

        // An owner advances all of its groups, so that standbys do not wait for a group's next scrape.
        let owned = self.elections.iter().filter(|(_, election)| is_available_to(election, claim.replica));
        let mut groups: BTreeSet<u64> = owned.map(|(group, _)| *group).collect();
        let mut own_group = groups.first().copied();
        if claim.targets.is_empty() {
            groups.insert(MAIN_GROUP);
        }

        let mut decision = ClaimDecision::default();
        let max_targets = self.targets.len().saturating_add(claim.max_new_targets);
        for target in claim.targets {
            let has_capacity = self.targets.len() < max_targets || self.targets.contains_key(&target.hash);
            let assigned = if has_capacity { self.assign(target, claim, &mut own_group) } else { None };
            decision.is_over_limit |= assigned.is_none();

            let group = assigned.unwrap_or(MAIN_GROUP);
            groups.insert(group);
            if assigned != target.group {
                decision.moved_targets.push(pb::HaTarget { hash: target.hash, group: assigned });
            }
        }

        for group in groups {
            let election = self.elections.entry(group).or_default();
            let outcome = election.claim(claim.replica, claim.max_time_ms, claim.now_ms, claim.timeout_ms);
            decision.outcomes.insert(group, outcome);
        }
        decision
    }

    /// Updates and returns the group of a target. Returns `None` if it would exceed [`MAX_GROUPS`].
    /// `own_group` is the oldest group that the replica owns, and is created if the target needs it.
    fn assign(
        &mut self,
        target: &pb::HaTarget,
        claim: &Claim<'_>,
        own_group: &mut Option<u64>,
    ) -> Option<u64> {
        let recovered = target.group.map(|group| TargetState::new(group, claim.now_ms));
        if let Some(mut state) = self.targets.get(&target.hash).copied().or(recovered)
            && let Some(election) = self.elections.get(&state.group)
        {
            state.record_claim(claim, election);
            let should_move = state.misses >= MAX_MISSES || own_group.is_some_and(|own| own < state.group);
            if !should_move || is_available_to(election, claim.replica) {
                self.targets.insert(target.hash, state);
                return Some(state.group);
            }
        }

        let group = match *own_group {
            Some(group) => group,
            None if self.has_unlisted_targets => MAIN_GROUP,
            None => *own_group.insert(self.add_group(claim.now_ms)?),
        };

        let mut state = TargetState::new(group, claim.now_ms);
        state.record_claim(claim, self.elections.get(&group)?);
        self.targets.insert(target.hash, state);
        Some(group)
    }

    /// Adds a group without an owner. The ID is based on the time, because ingesters may still have cached
    /// groups that this node has deleted or has never seen.
    fn add_group(&mut self, now_ms: i64) -> Option<u64> {
        if self.elections.len() >= MAX_GROUPS {
            return None;
        }

        let (newest, _) = self.elections.last_key_value()?;
        let group = newest.checked_add(1)?.max(now_ms.unsigned_abs());
        self.elections.insert(group, Election::default());
        Some(group)
    }

    /// Deletes idle targets, and all groups without targets except the main group.
    pub(super) fn expire(&mut self, now_ms: i64) {
        self.targets.retain(|_, target| now_ms.saturating_sub(target.last_claim_ms) <= TARGET_TTL_MS);
        self.targets.shrink_to(2 * self.targets.len());

        let used: BTreeSet<u64> = self.targets.values().map(|target| target.group).collect();
        self.elections.retain(|group, _| *group == MAIN_GROUP || used.contains(group));
    }

    /// Returns the groups that have targets, by ID.
    pub(super) fn to_saved(&self) -> BTreeMap<u64, SavedGroup> {
        let mut saved: BTreeMap<u64, SavedGroup> = BTreeMap::new();
        for (hash, target) in &self.targets {
            let new_group = || SavedGroup { grants: self.grants(target.group), targets: Vec::new() };
            saved.entry(target.group).or_insert_with(new_group).targets.push(*hash);
        }
        saved
    }

    pub(super) fn clear_targets(&mut self) {
        self.targets.clear();
    }

    /// Merges the groups that [`TargetGroups::to_saved`] returned. Adds targets only up to a total of `max_targets`.
    pub(super) fn restore(
        &mut self,
        saved: BTreeMap<u64, SavedGroup>,
        last_claim_ms: i64,
        max_targets: usize,
    ) {
        for (group, SavedGroup { grants, targets }) in saved {
            let state = TargetState::new(group, last_claim_ms);
            let remaining = max_targets.saturating_sub(self.targets.len());
            self.targets.extend(targets.into_iter().take(remaining).map(|hash| (hash, state)));
            self.merge(group, grants);
        }
    }
}

/// Returns whether `replica` is elected, or would be elected by its first claim.
fn is_available_to(election: &Election, replica: &str) -> bool {
    election.owner().is_none_or(|owner| owner == replica)
}

#[cfg(test)]
mod tests;
