//! Rule groups and their assignment to rulers. Neither is part of the shard map, because rule groups can
//! total several megabytes.
//!
//! The state records which ruler owns each bucket of rule groups. The owner also needs a lease before it
//! evaluates the bucket. Only the leader tracks leases; see `ruler_leases`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tricord_metadata_client::namespaces::RULE_GROUPS;
use tricord_metadata_client::{RULE_BUCKETS, RuleGroup, RuleKey};
use tricord_wire::{Error, ErrorKind};

use super::{ClusterState, CommandReply, rejected};

const MAX_GROUPS_PER_TENANT: usize = 5_000;
/// Maximum size of one rule group. Members must be able to replicate an entire group between two Raft
/// heartbeats.
pub(crate) const MAX_GROUP_BYTES: usize = 256 << 10;
/// Size that is charged per rule group in addition to its text and names.
const GROUP_OVERHEAD_BYTES: usize = 64;
/// Maximum number of deletions that are retained for clients that fetch changes incrementally.
const MAX_TOMBSTONES: usize = 1_000;

/// The replicated state of rule groups and rulers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuleState {
    /// Incremented by every change to the rule groups or rulers.
    pub revision: u64,
    /// The rule groups of all tenants.
    #[serde(with = "map_as_list")]
    pub groups: BTreeMap<RuleKey, RuleGroup>,
    /// The most recently deleted rule groups, each with the revision of its deletion.
    #[serde(rename = "removed")]
    pub tombstones: VecDeque<(u64, RuleKey)>,
    /// Tombstones up to and including this revision have been dropped.
    #[serde(rename = "forgotten")]
    pub pruned_revision: u64,
    /// The processes that evaluate rules, by their self-generated IDs. A ruler is removed only after all its
    /// leases have expired.
    pub rulers: BTreeMap<String, RulerInfo>,
    /// The revision of the last change to `rulers`.
    #[serde(rename = "assigned")]
    pub assignment_revision: u64,
    /// The last revision that assigned buckets while `rulers` was empty. No lease from before this revision
    /// can be active.
    #[serde(rename = "first")]
    pub first_assignment_revision: u64,
    /// Whether the metadata group was recovered. If so, unknown rulers may still hold leases from the old
    /// group.
    #[serde(rename = "lost")]
    pub recovered: bool,
}

/// A process that evaluates rules.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RulerInfo {
    /// The address at which the ruler reports the status of its rules.
    pub address: String,
    /// The buckets that the ruler owns, each with its epoch: the revision in which the bucket was assigned to
    /// this ruler.
    pub buckets: BTreeMap<u32, u64>,
}

/// A change to one rule group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuleGroupChange {
    /// The rule group to change.
    pub key: RuleKey,
    /// The expected current revision: 0 if the group must not exist, or `None` to skip the check.
    pub expected: Option<u64>,
    /// The new definition, or `None` to delete the group.
    pub text: Option<Arc<str>>,
}

/// A new assignment of buckets to rulers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RulerAssignment {
    /// The expected current value of [`RuleState::assignment_revision`].
    pub expected: u64,
    /// The address and buckets of every ruler, by ruler ID.
    pub rulers: BTreeMap<String, (String, BTreeSet<u32>)>,
}

impl RuleState {
    /// Returns the state for a recovered metadata group. It has no rule groups, and `revision` must exceed
    /// all revisions of the old group.
    pub(super) fn after_recovery(revision: u64) -> Self {
        Self {
            revision,
            pruned_revision: revision,
            assignment_revision: revision,
            recovered: true,
            ..Self::default()
        }
    }

    /// Checks that storing a rule group would not exceed the size and count limits. The leader calls this
    /// before it proposes the change. The state machine must not check, because other versions may have
    /// different limits.
    ///
    /// # Errors
    /// `Limit` if a limit would be exceeded.
    pub(crate) fn check_limits(&self, key: &RuleKey, text: &str) -> Result<(), Error> {
        let limit_error = |message: String| Err(Error::new(ErrorKind::Limit, message));
        if text.len() > MAX_GROUP_BYTES {
            let bytes = text.len();
            return limit_error(format!(
                "{key} has {bytes} bytes, which exceeds the limit of {MAX_GROUP_BYTES}; split it into \
                 several groups"
            ));
        }

        let is_new = !self.groups.contains_key(key);
        let tenant_groups = self.groups.keys().filter(|other| other.tenant == key.tenant).count();
        if is_new && tenant_groups >= MAX_GROUPS_PER_TENANT {
            let tenant = key.tenant.as_str();
            return limit_error(format!(
                "tenant {tenant} has reached the limit of {MAX_GROUPS_PER_TENANT} rule groups; delete \
                 or combine some"
            ));
        }

        let size = |key: &RuleKey, text: &str| {
            key.namespace.len() + key.group.len() + text.len() + GROUP_OVERHEAD_BYTES
        };
        let before = self.groups.get(key).map_or(0, |group| size(key, &group.text));
        let growth = size(key, text).saturating_sub(before);

        let sizes = self.groups.iter().map(|(other, group)| (&other.tenant, size(other, &group.text)));
        let total_bytes: usize = sizes.clone().map(|(_, bytes)| bytes).sum();
        let tenant_bytes: usize =
            sizes.filter(|(tenant, _)| **tenant == key.tenant).map(|(_, bytes)| bytes).sum();

        for (owner, bytes, limit) in [
            ("this tenant", tenant_bytes, RULE_GROUPS.max_tenant_bytes),
            ("all tenants", total_bytes, RULE_GROUPS.max_total_bytes),
        ] {
            if growth > 0 && bytes + growth > limit {
                let limit_mib = limit >> 20;
                return limit_error(format!(
                    "the rule groups of {owner} would exceed the limit of {limit_mib} MiB; {}",
                    RULE_GROUPS.quota_advice
                ));
            }
        }
        Ok(())
    }

    /// Returns true if [`RuleState::tombstones`] contains every deletion after `revision`.
    #[must_use]
    pub fn has_history_since(&self, revision: u64) -> bool {
        (self.pruned_revision..=self.revision).contains(&revision)
    }
}

impl ClusterState {
    pub(super) fn change_rules(
        &mut self,
        RuleGroupChange { key, expected, text }: RuleGroupChange,
    ) -> CommandReply {
        let existing = self.rules.groups.get(&key);
        let current_revision = existing.map_or(0, |group| group.revision);
        // Nothing changes. This also covers the retry of a change whose response was lost.
        if existing.map(|group| &group.text) == text.as_ref() {
            return CommandReply::Revision(current_revision);
        }
        if let Some(expected) = expected.filter(|expected| *expected != current_revision) {
            let message = match (current_revision, expected) {
                (0, _) => format!("{key} no longer exists"),
                (_, 0) => format!("{key} already exists"),
                _ => format!(
                    "{key} was modified concurrently: it has revision {current_revision}, not {expected}"
                ),
            };
            return rejected(ErrorKind::Conflict, message);
        }
        let rules = Arc::make_mut(&mut self.rules);
        rules.revision += 1;
        let revision = rules.revision;
        if let Some(text) = text {
            rules.groups.insert(key, RuleGroup { revision, text });
            return CommandReply::Revision(revision);
        }
        rules.groups.remove(&key);
        rules.tombstones.push_back((revision, key));
        if rules.tombstones.len() > MAX_TOMBSTONES
            && let Some((revision, _)) = rules.tombstones.pop_front()
        {
            rules.pruned_revision = revision;
        }
        CommandReply::Revision(0)
    }

    pub(super) fn assign_rules(&mut self, assignment: RulerAssignment) -> CommandReply {
        let mut seen = BTreeSet::new();
        let mut buckets = assignment.rulers.values().flat_map(|(_, buckets)| buckets);
        let is_valid = buckets.all(|bucket| *bucket < RULE_BUCKETS && seen.insert(*bucket));
        if assignment.expected != self.rules.assignment_revision || !is_valid {
            return CommandReply::AppliedCount(0);
        }

        let rules = Arc::make_mut(&mut self.rules);
        rules.revision += 1;
        let revision = rules.revision;
        if rules.rulers.is_empty() && !rules.recovered {
            rules.first_assignment_revision = revision;
        }

        let before = std::mem::take(&mut rules.rulers);
        let ruler = |(id, (address, buckets)): (String, (String, BTreeSet<u32>))| {
            let previous = before.get(&id).map(|ruler| &ruler.buckets);
            let assigned_in =
                |bucket| previous.and_then(|previous| previous.get(&bucket)).copied().unwrap_or(revision);
            let buckets = buckets.into_iter().map(|bucket| (bucket, assigned_in(bucket))).collect();
            (id, RulerInfo { address, buckets })
        };

        rules.rulers = assignment.rulers.into_iter().map(ruler).collect();
        rules.assignment_revision = revision;
        CommandReply::AppliedCount(1)
    }
}

/// Serializes a map as a list of pairs, because JSON object keys must be strings.
mod map_as_list {
    use std::collections::BTreeMap;

    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub(super) fn serialize<K: Serialize, V: Serialize, S: Serializer>(
        map: &BTreeMap<K, V>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(map)
    }

    pub(super) fn deserialize<'de, K, V, D>(deserializer: D) -> Result<BTreeMap<K, V>, D::Error>
    where
        K: Deserialize<'de> + Ord,
        V: Deserialize<'de>,
        D: Deserializer<'de>,
    {
        Ok(Vec::<(K, V)>::deserialize(deserializer)?.into_iter().collect())
    }
}

#[cfg(test)]
mod tests {
    use tricord_model::Tenant;

    use super::*;
    use crate::state::MetadataCommand;

    fn key(group: &str) -> RuleKey {
        RuleKey::new(Tenant::default(), "shop", group)
    }

    fn set(
        state: &mut ClusterState,
        group: &str,
        expected: Option<u64>,
        text: Option<&str>,
    ) -> Result<u64, String> {
        let text = text.map(Into::into);
        match state.apply(MetadataCommand::Rules(RuleGroupChange { key: key(group), expected, text })) {
            CommandReply::Revision(revision) => Ok(revision),
            CommandReply::Rejected { message, .. } => Err(message),
            other => panic!("{other:?}"),
        }
    }

    fn assign(state: &mut ClusterState, rulers: &[(&str, &[u32])]) -> CommandReply {
        let ruler = |(id, buckets): &(&str, &[u32])| {
            ((*id).to_owned(), (format!("{id}:1"), buckets.iter().copied().collect()))
        };
        let rulers = rulers.iter().map(ruler).collect();
        state.apply(MetadataCommand::Rulers(RulerAssignment {
            expected: state.rules.assignment_revision,
            rulers,
        }))
    }

    #[test]
    fn changes_group_with_compare_and_set() {
        let mut state = ClusterState::default();
        assert_eq!(set(&mut state, "a", Some(0), Some("one")), Ok(1));
        assert!(set(&mut state, "a", Some(0), Some("two")).unwrap_err().contains("already exists"));
        assert_eq!(set(&mut state, "a", Some(0), Some("one")), Ok(1), "a retry must succeed");
        assert_eq!(set(&mut state, "b", None, Some("one")), Ok(2));
        assert_eq!(set(&mut state, "a", Some(1), Some("two")), Ok(3));
        let stale = set(&mut state, "a", Some(1), None).unwrap_err();
        assert_eq!(
            stale,
            "group \"a\" of namespace \"shop\" was modified concurrently: it has revision 3, not 1"
        );
        assert_eq!(set(&mut state, "a", Some(3), None), Ok(0));
        assert_eq!(set(&mut state, "a", Some(3), None), Ok(0), "the group is already deleted");
        assert!(set(&mut state, "a", Some(3), Some("three")).unwrap_err().contains("no longer exists"));
        assert_eq!((state.version, state.rules.revision), (0, 4), "the shard map must not change");
        let text = serde_json::to_string(&state).unwrap();
        assert_eq!(serde_json::from_str::<ClusterState>(&text).unwrap(), state);
    }

    #[test]
    fn prunes_oldest_tombstones() {
        let mut state = ClusterState::default();
        for round in 0..=MAX_TOMBSTONES {
            set(&mut state, "a", None, Some(&round.to_string())).unwrap();
            set(&mut state, "a", None, None).unwrap();
        }
        // The tombstone of the first deletion, in revision 2, has been dropped.
        let rules = &state.rules;
        assert_eq!((rules.tombstones.len(), rules.tombstones[0].0), (MAX_TOMBSTONES, 4));
        assert_eq!(
            [0, 1, 2, rules.revision, rules.revision + 1].map(|revision| rules.has_history_since(revision)),
            [false, false, true, true, false]
        );
    }

    #[test]
    fn rejects_groups_over_the_limits() {
        let mut state = ClusterState::default();
        let check =
            |state: &ClusterState, group: &str, text: &str| state.rules.check_limits(&key(group), text);
        let large = "x".repeat(MAX_GROUP_BYTES);
        assert!(
            check(&state, "a", &format!("{large}x"))
                .unwrap_err()
                .message
                .contains("split it into several groups")
        );
        let fitting = RULE_GROUPS.max_tenant_bytes / (MAX_GROUP_BYTES + 100);
        for group in 0..fitting {
            check(&state, &group.to_string(), &large).unwrap();
            set(&mut state, &group.to_string(), None, Some(&large)).unwrap();
        }
        assert!(check(&state, "new", &large).unwrap_err().message.contains("16 MiB"));
        check(&state, "0", &large).unwrap();
        let other = RuleKey::new(Tenant::self_monitoring(), "shop", "new");
        state.rules.check_limits(&other, &large).unwrap();

        let mut state = ClusterState::default();
        for group in 0..MAX_GROUPS_PER_TENANT {
            set(&mut state, &group.to_string(), None, Some("")).unwrap();
        }
        assert!(check(&state, "new", "").unwrap_err().message.contains("5000 rule groups"));
        check(&state, "7", "longer").unwrap();
        state.rules.check_limits(&other, "").unwrap();
    }

    #[test]
    fn bucket_has_one_owner_and_keeps_its_epoch() {
        let mut state = ClusterState::default();
        assert_eq!(assign(&mut state, &[("a", &[1, 2, 3])]), CommandReply::AppliedCount(1));
        assert_eq!(
            assign(&mut state, &[("a", &[1, 2]), ("b", &[2, 3])]),
            CommandReply::AppliedCount(0),
            "a bucket must not be assigned to two rulers"
        );
        assert_eq!(
            assign(&mut state, &[("a", &[RULE_BUCKETS])]),
            CommandReply::AppliedCount(0),
            "no such bucket"
        );
        assert_eq!(assign(&mut state, &[("a", &[1, 2]), ("b", &[3])]), CommandReply::AppliedCount(1));
        let epochs = |state: &ClusterState, id: &str| state.rules.rulers[id].buckets.clone();
        assert_eq!(epochs(&state, "a"), [(1, 1), (2, 1)].into());
        assert_eq!((epochs(&state, "b"), state.rules.first_assignment_revision), ([(3, 2)].into(), 1));
        let stale = RulerAssignment { expected: 1, rulers: BTreeMap::new() };
        assert_eq!(
            state.apply(MetadataCommand::Rulers(stale)),
            CommandReply::AppliedCount(0),
            "the rulers have changed since"
        );
        assign(&mut state, &[]);
        assign(&mut state, &[("a", &[1])]);
        assert_eq!((epochs(&state, "a"), state.rules.first_assignment_revision), ([(1, 4)].into(), 4));
    }

    #[test]
    fn recovery_assumes_unknown_leases_exist() {
        let mut state =
            ClusterState { rules: Arc::new(RuleState::after_recovery(70)), ..ClusterState::default() };
        assign(&mut state, &[("a", &[1])]);
        assert_eq!((state.rules.first_assignment_revision, state.rules.rulers["a"].buckets[&1]), (0, 71));
        assert!(!state.rules.has_history_since(3), "a client with an old revision must receive all groups");
    }
}
