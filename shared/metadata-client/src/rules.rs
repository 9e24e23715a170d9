//! Groups of rules as the metadata group keeps them, and the buckets by which processes share their evaluation. Plain values;
//! `cluster/rules.rs` has the calls, `cluster/leases.rs` the running leases.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use tricord_model::{Labels, Tenant};
use tricord_wire::proto::metadata as pb;
use tricord_wire::{Error, ErrorKind};

/// Groups of rules are evaluated by bucket. Another number would give every group another ruler, and old and new processes
/// would evaluate the same groups.
pub const RULE_BUCKETS: u32 = 256;

/// What names a group of rules.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RuleKey {
    /// Whose it is.
    pub tenant: Tenant,
    /// Groups that belong together, as those of a file do.
    pub namespace: Arc<str>,
    /// Its name, unique in the namespace.
    pub group: Arc<str>,
}

impl RuleKey {
    /// The key of that name.
    #[must_use]
    pub fn new(tenant: Tenant, namespace: &str, group: &str) -> Self {
        Self { tenant, namespace: namespace.into(), group: group.into() }
    }

    /// The group's bucket, below [`RULE_BUCKETS`]: as the sharding rule has it for a series with these two labels.
    #[must_use]
    pub fn bucket(&self) -> u32 {
        let names = [("group", &*self.group), ("namespace", &*self.namespace)];
        tricord_routing::series_shard(&self.tenant, &Labels::from_pairs(names), RULE_BUCKETS).0
    }

    /// The key as a message.
    #[must_use]
    pub fn to_proto(&self) -> pb::RuleKey {
        pb::RuleKey {
            tenant: self.tenant.as_str().to_owned(),
            namespace: self.namespace.to_string(),
            group: self.group.to_string(),
        }
    }

    /// The key from a message.
    ///
    /// # Errors
    /// `Invalid` where there is none, or its tenant cannot be.
    pub fn from_proto(key: Option<pb::RuleKey>) -> Result<Self, Error> {
        let key = key.ok_or_else(|| Error::new(ErrorKind::Invalid, "a group of rules without a name"))?;
        Ok(Self::new(Tenant::new(&key.tenant)?, &key.namespace, &key.group))
    }
}

impl fmt::Display for RuleKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "group {:?} of namespace {:?}", self.group, self.namespace)
    }
}

/// A group of rules.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuleGroup {
    /// Raised by each change of the group. Never the same for two changes, also of different groups.
    pub revision: u64,
    /// YAML of one group.
    pub text: Arc<str>,
}

/// All groups of rules of all tenants, and who evaluates them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RuleGroups {
    /// Raised by every change of anything here.
    pub revision: u64,
    /// The groups.
    pub groups: BTreeMap<RuleKey, RuleGroup>,
    /// The processes that evaluate them, by the address that each gave.
    pub rulers: BTreeMap<String, BTreeSet<u32>>,
}

impl RuleGroups {
    /// The address of the process that evaluates a group, or is about to; none while there is no ruler.
    #[must_use]
    pub fn ruler(&self, key: &RuleKey) -> Option<&str> {
        let bucket = key.bucket();
        self.rulers.iter().find(|(_, buckets)| buckets.contains(&bucket)).map(|(address, _)| address.as_str())
    }

    /// These with what metadata says has changed since.
    ///
    /// # Errors
    /// `Invalid` for a key that cannot be.
    pub(crate) fn with(&self, news: pb::RuleGroupsResponse) -> Result<Self, Error> {
        let mut groups = if news.whole { BTreeMap::new() } else { self.groups.clone() };
        for key in news.removed {
            groups.remove(&RuleKey::from_proto(Some(key))?);
        }
        for group in news.groups {
            let key = RuleKey::from_proto(group.key)?;
            groups.insert(key, RuleGroup { revision: group.revision, text: group.text.into() });
        }
        let mut rulers: BTreeMap<String, BTreeSet<u32>> = BTreeMap::new();
        for ruler in news.rulers {
            rulers.entry(ruler.address).or_default().extend(ruler.buckets);
        }
        Ok(Self { revision: news.revision, groups, rulers })
    }
}

/// That a process alone may evaluate the groups of a bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RuleLease {
    /// Raised whenever the bucket changes hands.
    pub epoch: u64,
    /// Until when, if it is not renewed.
    pub until: Instant,
}

/// The buckets that a process was lent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RuleBuckets(BTreeMap<u32, RuleLease>);

impl RuleBuckets {
    /// The lease of a bucket, where it runs at that time.
    #[must_use]
    pub fn lease(&self, bucket: u32, now: Instant) -> Option<RuleLease> {
        self.0.get(&bucket).copied().filter(|lease| now < lease.until)
    }

    /// All buckets with a lease that runs at that time.
    pub fn running(&self, now: Instant) -> impl Iterator<Item = (u32, RuleLease)> {
        self.0.iter().map(|(bucket, lease)| (*bucket, *lease)).filter(move |(_, lease)| now < lease.until)
    }

    /// What metadata is told of them. Leases that are over count too: they show that those before them are.
    #[must_use]
    pub fn held(&self) -> Vec<pb::RuleBucket> {
        let held =
            |(bucket, lease): (&u32, &RuleLease)| pb::RuleBucket { bucket: *bucket, epoch: lease.epoch };
        self.0.iter().map(held).collect()
    }

    /// These after metadata's answer to a request that was sent then. What it does not lend again ends when it was to end.
    #[must_use]
    pub fn renewed(&self, answer: &pb::LeaseRulesResponse, sent: Instant) -> Self {
        let until = sent + Duration::from_millis(answer.lease_ms);
        let mut leases = self.0.clone();
        leases.retain(|_, lease| sent < lease.until);
        leases.extend(answer.buckets.iter().map(|of| (of.bucket, RuleLease { epoch: of.epoch, until })));
        Self(leases)
    }

    /// Whether both have the same buckets under the same epochs.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.held() == other.held()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(group: &str) -> RuleKey {
        RuleKey::new(Tenant::default(), "shop", group)
    }

    #[test]
    fn what_has_changed_is_laid_over_what_is_known() {
        let group = |name: &str, revision| pb::RuleGroup {
            key: Some(key(name).to_proto()),
            revision,
            text: format!("{name} {revision}"),
        };
        let all = pb::RuleGroupsResponse {
            revision: 3,
            whole: true,
            groups: vec![group("a", 1), group("b", 2), group("c", 3)],
            ..Default::default()
        };
        let before = RuleGroups::default().with(all).unwrap();
        let news = pb::RuleGroupsResponse {
            revision: 6,
            groups: vec![group("b", 4)],
            removed: vec![key("a").to_proto()],
            rulers: vec![pb::Ruler { address: "p:1".into(), buckets: (0..RULE_BUCKETS).collect() }],
            ..Default::default()
        };
        let after = before.with(news).unwrap();
        let revisions: Vec<u64> = after.groups.values().map(|group| group.revision).collect();
        assert_eq!((after.revision, revisions), (6, vec![4, 3]));
        assert_eq!((before.ruler(&key("b")), after.ruler(&key("b"))), (None, Some("p:1")));
        let odd = pb::RuleGroupsResponse { removed: vec![pb::RuleKey::default()], ..Default::default() };
        assert_eq!(after.with(odd).unwrap_err().kind, ErrorKind::Invalid);
    }

    #[test]
    fn names_do_not_run_into_each_other() {
        let spread: BTreeSet<u32> = (0..1000).map(|at| key(&at.to_string()).bucket()).collect();
        assert!(spread.len() > 200 && spread.iter().all(|bucket| *bucket < RULE_BUCKETS));
        let of = |namespace: &str, group: &str| RuleKey::new(Tenant::default(), namespace, group).bucket();
        let differs = |(one, other): &(&str, &str)| of(one, other) != of(other, one);
        assert!([("a", "b"), ("b", "c"), ("c", "d")].iter().any(differs));
    }

    #[test]
    fn a_lease_is_counted_from_the_request_and_ends_when_it_was_to_end() {
        let start = Instant::now();
        let at = |s| start + Duration::from_secs(s);
        let answer = |buckets: &[(u32, u64)]| pb::LeaseRulesResponse {
            buckets: buckets
                .iter()
                .map(|(bucket, epoch)| pb::RuleBucket { bucket: *bucket, epoch: *epoch })
                .collect(),
            lease_ms: 10_000,
            next_ms: 0,
        };
        let first = RuleBuckets::default().renewed(&answer(&[(1, 7), (2, 7)]), at(0));
        let then = first.renewed(&answer(&[(1, 7)]), at(4));
        let until = |bucket, now| then.lease(bucket, at(now)).map(|lease| lease.until);
        assert_eq!((until(1, 5), until(2, 5)), (Some(at(14)), Some(at(10))));
        assert_eq!((until(1, 10), until(2, 10), until(1, 14)), (Some(at(14)), None, None));
        assert!(!first.is_same(&then.renewed(&answer(&[(1, 7)]), at(11))));
        assert_eq!(then.held().len(), 2, "until metadata says otherwise");
    }
}
