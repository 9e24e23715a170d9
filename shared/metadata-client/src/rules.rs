//! Data types for the rule groups that the metadata service stores, and for the buckets that divide their
//! evaluation among processes. The RPCs are in `cluster/rules.rs`, and lease renewal is in
//! `cluster/leases.rs`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use tricord_model::{Labels, Tenant};
use tricord_wire::proto::metadata as pb;
use tricord_wire::{Error, ErrorKind};

/// Number of buckets that rule groups are hashed into. Changing it would reassign the groups, so that old and
/// new processes would evaluate the same groups during an upgrade.
pub const RULE_BUCKETS: u32 = 256;

/// The unique name of a rule group.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RuleKey {
    /// The tenant that owns the group.
    pub tenant: Tenant,
    /// A collection of related groups, comparable to a rule file.
    pub namespace: Arc<str>,
    /// The group name, which is unique within the namespace.
    pub group: Arc<str>,
}

impl RuleKey {
    /// Creates a key.
    #[must_use]
    pub fn new(tenant: Tenant, namespace: &str, group: &str) -> Self {
        Self { tenant, namespace: namespace.into(), group: group.into() }
    }

    /// Returns the group's bucket, which is less than [`RULE_BUCKETS`]. It uses the sharding hash of a series
    /// with the labels `group` and `namespace`.
    #[must_use]
    pub fn bucket(&self) -> u32 {
        let labels = [("group", &*self.group), ("namespace", &*self.namespace)];
        tricord_routing::series_shard(&self.tenant, &Labels::from_pairs(labels), RULE_BUCKETS).0
    }

    /// Returns the ID under which the group is leased if it comes from a file. The ID is at least [`RULE_BUCKETS`],
    /// and its remainder is the group's bucket. Two groups with the same ID share a lease.
    #[must_use]
    pub fn file_group_id(&self) -> u32 {
        let labels = Labels::from_pairs([("file", &*self.namespace), ("group", &*self.group)]);
        let hash = tricord_routing::series_shard(&self.tenant, &labels, u32::MAX / RULE_BUCKETS).0;
        (hash + 1) * RULE_BUCKETS + self.bucket()
    }

    /// Returns the key in the collection of rule groups. Names contain no control characters.
    #[must_use]
    pub fn to_record_key(&self) -> String {
        format!("{}\n{}\n{}", self.tenant, self.namespace, self.group)
    }

    /// The inverse of [`RuleKey::to_record_key`].
    ///
    /// # Errors
    /// `Invalid` if the key is malformed.
    pub fn from_record_key(key: &str) -> Result<Self, Error> {
        let parts: Vec<&str> = key.split('\n').collect();
        match parts[..] {
            [tenant, namespace, group] => Ok(Self::new(Tenant::new(tenant)?, namespace, group)),
            _ => Err(Error::new(ErrorKind::Invalid, format!("invalid rule group key {key:?}"))),
        }
    }

    /// Converts the key to protobuf.
    #[must_use]
    pub fn to_proto(&self) -> pb::RuleKey {
        pb::RuleKey {
            tenant: self.tenant.as_str().to_owned(),
            namespace: self.namespace.to_string(),
            group: self.group.to_string(),
        }
    }

    /// Converts a key from protobuf.
    ///
    /// # Errors
    /// `Invalid` if the key is missing or its tenant name is invalid.
    pub fn from_proto(key: Option<pb::RuleKey>) -> Result<Self, Error> {
        let key = key.ok_or_else(|| Error::new(ErrorKind::Invalid, "missing rule group key"))?;
        Ok(Self::new(Tenant::new(&key.tenant)?, &key.namespace, &key.group))
    }
}

impl fmt::Display for RuleKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "group {:?} of namespace {:?}", self.group, self.namespace)
    }
}

/// A stored rule group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuleGroup {
    /// Increases with each change to the group. Revisions are unique across all groups.
    pub revision: u64,
    /// The group's definition in YAML.
    pub text: Arc<str>,
}

/// The rule groups of all tenants, and the assignment of buckets to rulers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RuleGroups {
    /// Increases whenever a group or the assignment changes.
    pub revision: u64,
    /// The groups by key.
    pub groups: BTreeMap<RuleKey, RuleGroup>,
    /// The buckets of each ruler, by its advertised address.
    pub rulers: BTreeMap<String, BTreeSet<u32>>,
}

impl RuleGroups {
    /// Returns the address of the ruler that a group is assigned to, if any. That ruler may not hold the
    /// lease yet.
    #[must_use]
    pub fn ruler(&self, key: &RuleKey) -> Option<&str> {
        let bucket = key.bucket();
        self.rulers.iter().find(|(_, buckets)| buckets.contains(&bucket)).map(|(address, _)| address.as_str())
    }

    /// Returns a copy with the changes in `response` applied.
    ///
    /// # Errors
    /// `Invalid` if the response contains an invalid key.
    pub(crate) fn with_changes(&self, response: pb::RuleGroupsResponse) -> Result<Self, Error> {
        let mut groups = if response.whole { BTreeMap::new() } else { self.groups.clone() };
        for key in response.removed {
            groups.remove(&RuleKey::from_proto(Some(key))?);
        }
        for group in response.groups {
            let key = RuleKey::from_proto(group.key)?;
            groups.insert(key, RuleGroup { revision: group.revision, text: group.text.into() });
        }
        let mut rulers: BTreeMap<String, BTreeSet<u32>> = BTreeMap::new();
        for ruler in response.rulers {
            rulers.entry(ruler.address).or_default().extend(ruler.buckets);
        }
        Ok(Self { revision: response.revision, groups, rulers })
    }
}

/// The exclusive, time-limited permission to evaluate the rule groups in a bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RuleLease {
    /// Increases whenever the bucket changes owner.
    pub epoch: u64,
    /// The time at which the lease expires unless it is renewed.
    pub until: Instant,
}

/// The buckets and [file groups](RuleKey::file_group_id) that are leased to a process.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RuleBuckets(BTreeMap<u32, RuleLease>);

impl RuleBuckets {
    /// Returns the lease on `bucket` if it is valid at `now`.
    #[must_use]
    pub fn lease(&self, bucket: u32, now: Instant) -> Option<RuleLease> {
        self.0.get(&bucket).copied().filter(|lease| now < lease.until)
    }

    /// Returns whether the last renewal included `bucket`, even if the lease has expired since.
    pub(crate) fn was_renewed(&self, bucket: u32) -> bool {
        self.0.get(&bucket).is_some_and(|lease| self.0.values().all(|other| other.until <= lease.until))
    }

    /// Returns all buckets whose lease is valid at `now`.
    pub fn active_leases(&self, now: Instant) -> impl Iterator<Item = (u32, RuleLease)> {
        self.0.iter().map(|(bucket, lease)| (*bucket, *lease)).filter(move |(_, lease)| now < lease.until)
    }

    /// Lists the buckets for a lease request. Expired leases are included, because any lease that this
    /// process was granted proves that the leases of the bucket's earlier owners have expired.
    #[must_use]
    pub fn to_proto(&self) -> Vec<pb::RuleBucket> {
        let convert =
            |(bucket, lease): (&u32, &RuleLease)| pb::RuleBucket { bucket: *bucket, epoch: lease.epoch };
        self.0.iter().map(convert).collect()
    }

    /// Returns the leases after applying `response`, whose request was sent at `sent_at`. A lease that is not
    /// renewed keeps its original expiry.
    #[must_use]
    pub fn with_renewal(&self, response: &pb::LeaseRulesResponse, sent_at: Instant) -> Self {
        let until = sent_at + Duration::from_millis(response.lease_ms);
        let mut leases = self.0.clone();
        leases.retain(|_, lease| sent_at < lease.until);
        leases.extend(
            response
                .buckets
                .iter()
                .map(|granted| (granted.bucket, RuleLease { epoch: granted.epoch, until })),
        );
        Self(leases)
    }

    /// Returns whether both sets have the same buckets and epochs, ignoring expiry times.
    pub(crate) fn has_same_assignment(&self, other: &Self) -> bool {
        self.to_proto() == other.to_proto()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(group: &str) -> RuleKey {
        RuleKey::new(Tenant::default(), "shop", group)
    }

    #[test]
    fn applies_incremental_changes() {
        let group = |name: &str, revision| pb::RuleGroup {
            key: Some(key(name).to_proto()),
            revision,
            text: format!("{name} {revision}"),
        };
        let snapshot = pb::RuleGroupsResponse {
            revision: 3,
            whole: true,
            groups: vec![group("a", 1), group("b", 2), group("c", 3)],
            ..Default::default()
        };
        let before = RuleGroups::default().with_changes(snapshot).unwrap();
        let response = pb::RuleGroupsResponse {
            revision: 6,
            groups: vec![group("b", 4)],
            removed: vec![key("a").to_proto()],
            rulers: vec![pb::Ruler { address: "p:1".into(), buckets: (0..RULE_BUCKETS).collect() }],
            ..Default::default()
        };
        let after = before.with_changes(response).unwrap();
        let revisions: Vec<u64> = after.groups.values().map(|group| group.revision).collect();
        assert_eq!((after.revision, revisions), (6, vec![4, 3]));
        assert_eq!((before.ruler(&key("b")), after.ruler(&key("b"))), (None, Some("p:1")));
        let invalid = pb::RuleGroupsResponse { removed: vec![pb::RuleKey::default()], ..Default::default() };
        assert_eq!(after.with_changes(invalid).unwrap_err().kind, ErrorKind::Invalid);
    }

    #[test]
    fn spreads_groups_over_buckets() {
        let spread: BTreeSet<u32> = (0..1000).map(|index| key(&index.to_string()).bucket()).collect();
        assert!(spread.len() > 200 && spread.iter().all(|bucket| *bucket < RULE_BUCKETS));
        let bucket_of =
            |namespace: &str, group: &str| RuleKey::new(Tenant::default(), namespace, group).bucket();
        let differs = |(first, second): &(&str, &str)| bucket_of(first, second) != bucket_of(second, first);
        assert!([("a", "b"), ("b", "c"), ("c", "d")].iter().any(differs));
    }

    #[test]
    fn lease_runs_from_send_time_and_expires_unless_renewed() {
        let start = Instant::now();
        let at = |s| start + Duration::from_secs(s);
        let response = |buckets: &[(u32, u64)]| pb::LeaseRulesResponse {
            buckets: buckets
                .iter()
                .map(|(bucket, epoch)| pb::RuleBucket { bucket: *bucket, epoch: *epoch })
                .collect(),
            lease_ms: 10_000,
            ..Default::default()
        };
        let first = RuleBuckets::default().with_renewal(&response(&[(1, 7), (2, 7)]), at(0));
        let second = first.with_renewal(&response(&[(1, 7)]), at(4));
        let until = |bucket, now| second.lease(bucket, at(now)).map(|lease| lease.until);
        assert_eq!((until(1, 5), until(2, 5)), (Some(at(14)), Some(at(10))));
        assert_eq!((until(1, 10), until(2, 10), until(1, 14)), (Some(at(14)), None, None));
        assert!(!first.has_same_assignment(&second.with_renewal(&response(&[(1, 7)]), at(11))));
        assert_eq!(second.to_proto().len(), 2, "a lease is reported until a later renewal drops it");
    }
}
