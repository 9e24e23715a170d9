//! Rule groups and their assignment to rulers. Neither is part of the shard map, because rule groups can
//! total several megabytes.
//!
//! The state records which ruler owns each bucket of rule groups. The owner also needs a lease before it
//! evaluates the bucket. Only the leader tracks leases; see `ruler_leases`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tricord_metadata_client::{RULE_BUCKETS, RuleGroup, RuleKey};
use tricord_wire::{Error, ErrorKind};

use super::{Reply, State, refused};

const MAX_GROUPS: usize = 5_000;
/// Maximum size of one rule group. Members must be able to replicate an entire group between two Raft
/// heartbeats.
pub(crate) const MAX_GROUP_BYTES: usize = 256 << 10;
/// Maximum total size of all rule groups. Every snapshot and every ruler holds all of them.
const MAX_BYTES: usize = 16 << 20;
/// Size that is charged per rule group in addition to its text and names.
const OVERHEAD_BYTES: usize = 64;
/// Maximum number of deletions that are retained for clients that fetch changes incrementally.
const MAX_REMOVED: usize = 1_000;

/// The replicated state of rule groups and rulers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rules {
    /// Incremented by every change to the rule groups or rulers.
    pub revision: u64,
    /// The rule groups of all tenants.
    #[serde(with = "listed")]
    pub groups: BTreeMap<RuleKey, RuleGroup>,
    /// The most recently deleted rule groups, each with the revision of its deletion.
    pub removed: VecDeque<(u64, RuleKey)>,
    /// Tombstones up to and including this revision have been dropped.
    pub forgotten: u64,
    /// The processes that evaluate rules, by their self-generated IDs. A ruler is removed only after all its
    /// leases have expired.
    pub rulers: BTreeMap<String, Ruler>,
    /// The revision of the last change to `rulers`.
    pub assigned: u64,
    /// The last revision that assigned buckets while `rulers` was empty. No lease from before this revision
    /// can be active.
    pub first: u64,
    /// Whether the metadata group was recovered. If so, unknown rulers may still hold leases from the old
    /// group.
    pub lost: bool,
}

/// A process that evaluates rules.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ruler {
    /// The address at which the ruler reports the status of its rules.
    pub address: String,
    /// The buckets that the ruler owns, each with the revision in which it was assigned to this ruler.
    pub buckets: BTreeMap<u32, u64>,
}

/// A change to one rule group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuleChange {
    /// The rule group to change.
    pub key: RuleKey,
    /// The expected current revision: 0 if the group must not exist, or `None` to skip the check.
    pub expected: Option<u64>,
    /// The new definition, or `None` to delete the group.
    pub text: Option<Arc<str>>,
}

/// A new assignment of buckets to rulers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assignment {
    /// The expected current value of [`Rules::assigned`].
    pub expected: u64,
    /// The address and buckets of every ruler, by ruler ID.
    pub rulers: BTreeMap<String, (String, BTreeSet<u32>)>,
}

impl Rules {
    /// Returns the state for a recovered metadata group. It has no rule groups, and `revision` must exceed
    /// all revisions of the old group.
    pub(super) fn after_loss(revision: u64) -> Self {
        Self { revision, forgotten: revision, assigned: revision, lost: true, ..Self::default() }
    }

    /// Checks that storing a rule group would not exceed the size and count limits. The leader calls this
    /// before it proposes the change. The state machine must not check, because other versions may have
    /// different limits.
    ///
    /// # Errors
    /// `Limit` if a limit would be exceeded.
    pub(crate) fn check_room(&self, key: &RuleKey, text: &str) -> Result<(), Error> {
        let full = |text: String| Err(Error::new(ErrorKind::Limit, text));
        if text.len() > MAX_GROUP_BYTES {
            let bytes = text.len();
            return full(format!(
                "{key} has {bytes} bytes, the most are {MAX_GROUP_BYTES}: make several groups of it"
            ));
        }
        let is_new = !self.groups.contains_key(key);
        let of_tenant = self.groups.keys().filter(|other| other.tenant == key.tenant).count();
        if is_new && of_tenant >= MAX_GROUPS {
            let tenant = key.tenant.as_str();
            return full(format!(
                "tenant {tenant} has {MAX_GROUPS} groups of rules already: remove some, or join them"
            ));
        }
        let size =
            |key: &RuleKey, text: &str| key.namespace.len() + key.group.len() + text.len() + OVERHEAD_BYTES;
        let all: usize = self.groups.iter().map(|(key, group)| size(key, &group.text)).sum();
        let before = self.groups.get(key).map_or(0, |group| size(key, &group.text));
        let after = size(key, text);
        if after > before && all - before + after > MAX_BYTES {
            let most = MAX_BYTES >> 20;
            return full(format!(
                "the rules of all tenants would have more than {most} MiB: remove some groups first"
            ));
        }
        Ok(())
    }

    /// Returns true if [`Rules::removed`] contains every deletion after `revision`.
    #[must_use]
    pub fn remembers(&self, revision: u64) -> bool {
        (self.forgotten..=self.revision).contains(&revision)
    }
}

impl State {
    pub(super) fn change_rules(&mut self, RuleChange { key, expected, text }: RuleChange) -> Reply {
        let known = self.rules.groups.get(&key);
        let now = known.map_or(0, |group| group.revision);
        // Nothing changes. This also covers the retry of a change whose response was lost.
        if known.map(|group| &group.text) == text.as_ref() {
            return Reply::Revision(now);
        }
        if let Some(expected) = expected.filter(|expected| *expected != now) {
            let text = match (now, expected) {
                (0, _) => format!("{key} is gone"),
                (_, 0) => format!("{key} exists already"),
                _ => format!("{key} was changed meanwhile: it has revision {now}, not {expected}"),
            };
            return refused(ErrorKind::Conflict, text);
        }
        let rules = Arc::make_mut(&mut self.rules);
        rules.revision += 1;
        let revision = rules.revision;
        if let Some(text) = text {
            rules.groups.insert(key, RuleGroup { revision, text });
            return Reply::Revision(revision);
        }
        rules.groups.remove(&key);
        rules.removed.push_back((revision, key));
        if rules.removed.len() > MAX_REMOVED
            && let Some((revision, _)) = rules.removed.pop_front()
        {
            rules.forgotten = revision;
        }
        Reply::Revision(0)
    }

    pub(super) fn assign_rules(&mut self, to: Assignment) -> Reply {
        let mut given = BTreeSet::new();
        let mut buckets = to.rulers.values().flat_map(|(_, buckets)| buckets);
        let is_legal = buckets.all(|bucket| *bucket < RULE_BUCKETS && given.insert(*bucket));
        if to.expected != self.rules.assigned || !is_legal {
            return Reply::Taken(0);
        }
        let rules = Arc::make_mut(&mut self.rules);
        rules.revision += 1;
        let revision = rules.revision;
        if rules.rulers.is_empty() && !rules.lost {
            rules.first = revision;
        }
        let before = std::mem::take(&mut rules.rulers);
        let ruler = |(id, (address, buckets)): (String, (String, BTreeSet<u32>))| {
            let had = before.get(&id).map(|ruler| &ruler.buckets);
            let since = |bucket| had.and_then(|had| had.get(&bucket)).copied().unwrap_or(revision);
            let buckets = buckets.into_iter().map(|bucket| (bucket, since(bucket))).collect();
            (id, Ruler { address, buckets })
        };
        rules.rulers = to.rulers.into_iter().map(ruler).collect();
        rules.assigned = revision;
        Reply::Taken(1)
    }
}

/// Serializes a map as a list of pairs, because JSON object keys must be strings.
mod listed {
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
    use crate::state::Command;

    fn key(group: &str) -> RuleKey {
        RuleKey::new(Tenant::default(), "shop", group)
    }

    fn set(state: &mut State, group: &str, expected: Option<u64>, text: Option<&str>) -> Result<u64, String> {
        let text = text.map(Into::into);
        match state.apply(Command::Rules(RuleChange { key: key(group), expected, text })) {
            Reply::Revision(revision) => Ok(revision),
            Reply::Refused { message, .. } => Err(message),
            other => panic!("{other:?}"),
        }
    }

    fn assign(state: &mut State, rulers: &[(&str, &[u32])]) -> Reply {
        let ruler = |(id, buckets): &(&str, &[u32])| {
            ((*id).to_owned(), (format!("{id}:1"), buckets.iter().copied().collect()))
        };
        let rulers = rulers.iter().map(ruler).collect();
        state.apply(Command::Rulers(Assignment { expected: state.rules.assigned, rulers }))
    }

    #[test]
    fn a_group_is_changed_by_compare_and_set() {
        let mut state = State::default();
        assert_eq!(set(&mut state, "a", Some(0), Some("one")), Ok(1));
        assert!(set(&mut state, "a", Some(0), Some("two")).unwrap_err().contains("exists already"));
        assert_eq!(set(&mut state, "a", Some(0), Some("one")), Ok(1), "the answer was lost");
        assert_eq!(set(&mut state, "b", None, Some("one")), Ok(2));
        assert_eq!(set(&mut state, "a", Some(1), Some("two")), Ok(3));
        let late = set(&mut state, "a", Some(1), None).unwrap_err();
        assert_eq!(late, "group \"a\" of namespace \"shop\" was changed meanwhile: it has revision 3, not 1");
        assert_eq!(set(&mut state, "a", Some(3), None), Ok(0));
        assert_eq!(set(&mut state, "a", Some(3), None), Ok(0), "it is as wanted");
        assert!(set(&mut state, "a", Some(3), Some("three")).unwrap_err().contains("is gone"));
        assert_eq!((state.version, state.rules.revision), (0, 4), "the shard map is as before");
        let text = serde_json::to_string(&state).unwrap();
        assert_eq!(serde_json::from_str::<State>(&text).unwrap(), state);
    }

    #[test]
    fn removed_groups_are_remembered_for_a_while() {
        let mut state = State::default();
        for round in 0..=MAX_REMOVED {
            set(&mut state, "a", None, Some(&round.to_string())).unwrap();
            set(&mut state, "a", None, None).unwrap();
        }
        // The tombstone of the first deletion, in revision 2, has been dropped.
        let rules = &state.rules;
        assert_eq!((rules.removed.len(), rules.removed[0].0), (MAX_REMOVED, 4));
        assert_eq!(
            [0, 1, 2, rules.revision, rules.revision + 1].map(|revision| rules.remembers(revision)),
            [false, false, true, true, false]
        );
    }

    #[test]
    fn groups_that_do_not_fit_are_refused() {
        let mut state = State::default();
        let check = |state: &State, group: &str, text: &str| state.rules.check_room(&key(group), text);
        let large = "x".repeat(MAX_GROUP_BYTES);
        assert!(
            check(&state, "a", &format!("{large}x")).unwrap_err().message.contains("make several groups")
        );
        let fitting = MAX_BYTES / (MAX_GROUP_BYTES + 100);
        for group in 0..fitting {
            check(&state, &group.to_string(), &large).unwrap();
            set(&mut state, &group.to_string(), None, Some(&large)).unwrap();
        }
        assert!(check(&state, "new", &large).unwrap_err().message.contains("16 MiB"));
        check(&state, "0", &large).unwrap();
        let mut state = State::default();
        for group in 0..MAX_GROUPS {
            set(&mut state, &group.to_string(), None, Some("")).unwrap();
        }
        assert!(check(&state, "new", "").unwrap_err().message.contains("5000 groups"));
        check(&state, "7", "longer").unwrap();
        let other = RuleKey::new(Tenant::own(), "shop", "new");
        state.rules.check_room(&other, "").unwrap();
    }

    #[test]
    fn a_bucket_has_one_ruler_and_keeps_its_epoch_there() {
        let mut state = State::default();
        assert_eq!(assign(&mut state, &[("a", &[1, 2, 3])]), Reply::Taken(1));
        assert_eq!(assign(&mut state, &[("a", &[1, 2]), ("b", &[2, 3])]), Reply::Taken(0), "two rulers");
        assert_eq!(assign(&mut state, &[("a", &[RULE_BUCKETS])]), Reply::Taken(0), "no such bucket");
        assert_eq!(assign(&mut state, &[("a", &[1, 2]), ("b", &[3])]), Reply::Taken(1));
        let epochs = |state: &State, id: &str| state.rules.rulers[id].buckets.clone();
        assert_eq!(epochs(&state, "a"), [(1, 1), (2, 1)].into());
        assert_eq!((epochs(&state, "b"), state.rules.first), ([(3, 2)].into(), 1));
        let late = Assignment { expected: 1, rulers: BTreeMap::new() };
        assert_eq!(state.apply(Command::Rulers(late)), Reply::Taken(0), "the rulers have changed since");
        assign(&mut state, &[]);
        assign(&mut state, &[("a", &[1])]);
        assert_eq!((epochs(&state, "a"), state.rules.first), ([(1, 4)].into(), 4));
    }

    #[test]
    fn after_a_loss_nobody_knows_who_held_leases() {
        let mut state = State { rules: Arc::new(Rules::after_loss(70)), ..State::default() };
        assign(&mut state, &[("a", &[1])]);
        assert_eq!((state.rules.first, state.rules.rulers["a"].buckets[&1]), (0, 71));
        assert!(!state.rules.remembers(3), "whoever knows the old groups is told everything");
    }
}
