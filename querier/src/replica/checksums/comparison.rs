//! Finds the differences between the checksums of replicas, and decides which replica may be replaced.

use std::collections::{BTreeMap, BTreeSet};

use tricord_model::NodeId;
use tricord_wire::proto::datanode as pb;

/// The data that one checksum covers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct WindowKey<'a> {
    pub(super) window_ms: i64,
    pub(super) tenant: &'a str,
    pub(super) signal: &'a str,
}

/// A window in which replicas differ.
pub(super) struct WindowDifference<'a> {
    pub(super) key: WindowKey<'a>,
    /// The record count of each replica, for the log.
    pub(super) records_by_node: String,
}

/// The checksums of one window, from the replicas that have records in it.
#[derive(Default)]
struct WindowCopies<'a>(BTreeMap<NodeId, &'a pb::WindowChecksum>);

impl WindowCopies<'_> {
    fn may_differ(&self) -> bool {
        self.0.values().any(|checksum| checksum.may_differ)
    }

    fn records(&self, node: NodeId) -> u64 {
        self.0.get(&node).map_or(0, |checksum| checksum.records)
    }

    fn has_difference(&self, first: NodeId, second: NodeId) -> bool {
        let content = |node: NodeId| self.0.get(&node).map(|checksum| (checksum.records, checksum.hash));
        !self.may_differ() && content(first) != content(second)
    }

    /// Returns whether the copy of `source` may replace that of `target`. A majority alone is not enough,
    /// because one mistake can make several replicas lose the same data.
    fn may_replace(&self, source: NodeId, target: NodeId, replica_count: usize) -> bool {
        if self.records(target) == 0 {
            return true;
        }
        if !self.has_difference(source, target) {
            return self.records(source) > 0;
        }

        let votes = self.0.keys().filter(|node| !self.has_difference(source, **node)).count();
        votes * 2 > replica_count && self.records(source) >= self.records(target)
    }
}

/// The responses of all in-sync replicas for one time range.
pub(super) struct RangeChecksums(pub(super) BTreeMap<NodeId, pb::ChecksumResponse>);

impl RangeChecksums {
    /// Includes the checksums of metric groups if every replica has sent them.
    pub(super) fn new(mut responses: BTreeMap<NodeId, pb::ChecksumResponse>) -> Self {
        if responses.values().all(|response| response.metric_groups.is_some()) {
            for response in responses.values_mut() {
                response.checksums.extend(response.metric_groups.take().unwrap_or_default().checksums);
            }
        }
        Self(responses)
    }

    /// Returns the start of the next range in which any replica has data.
    pub(super) fn next_start_ms(&self) -> Option<i64> {
        self.0.values().filter_map(|response| response.next_start_ms).min()
    }

    /// Returns whether every replica had applied all changes to the range before it started to read.
    pub(super) fn is_settled(&self) -> bool {
        let last_change = self.0.values().map(|response| response.last_change_seq).max();
        let committed = self.0.values().map(|response| response.committed_seq).min();
        last_change <= committed
    }

    /// Returns whether these responses are settled and repeat the checksums of `earlier`.
    pub(super) fn confirms(&self, earlier: &Self) -> bool {
        let mut pairs = self.0.values().zip(earlier.0.values());
        self.is_settled() && pairs.all(|(first, second)| first.checksums == second.checksums)
    }

    pub(super) fn first_difference(&self) -> Option<WindowDifference<'_>> {
        let first = *self.0.keys().next()?;
        let mut windows = self.windows().into_iter();
        let (key, copies) =
            windows.find(|(_, copies)| self.0.keys().any(|node| copies.has_difference(first, *node)))?;

        let counts: Vec<String> =
            self.0.keys().map(|node| format!("node {node}: {}", copies.records(*node))).collect();
        Some(WindowDifference { key, records_by_node: counts.join(", ") })
    }

    fn windows(&self) -> BTreeMap<WindowKey<'_>, WindowCopies<'_>> {
        let mut windows: BTreeMap<WindowKey<'_>, WindowCopies<'_>> = BTreeMap::new();
        for (node, response) in &self.0 {
            for checksum in &response.checksums {
                let key = WindowKey {
                    window_ms: checksum.window_ms,
                    tenant: &checksum.tenant,
                    signal: &checksum.signal,
                };
                windows.entry(key).or_default().0.insert(*node, checksum);
            }
        }
        windows
    }
}

/// The combined result of a shard's settled ranges.
#[derive(Default)]
pub(super) struct ShardComparison {
    /// The pairs of replicas that differ, in both orders.
    different_pairs: BTreeSet<(NodeId, NodeId)>,
    /// The replicas that could lose good data in a resync. Every other replica counts as a possible source,
    /// because the primary can change before the resync starts.
    irreplaceable: BTreeSet<NodeId>,
}

impl ShardComparison {
    pub(super) fn add(&mut self, range: &RangeChecksums) {
        for copies in range.windows().values() {
            for source in range.0.keys() {
                for target in range.0.keys() {
                    if copies.has_difference(*source, *target) {
                        self.different_pairs.insert((*source, *target));
                    }
                    if !copies.may_replace(*source, *target, range.0.len()) {
                        self.irreplaceable.insert(*target);
                    }
                }
            }
        }
    }

    /// Returns a replica that a resync would improve without a loss of data. A follower copies the primary,
    /// and the primary copies whichever follower succeeds it.
    pub(super) fn replaceable_replica(&self, nodes: &[NodeId], primary: NodeId) -> Option<NodeId> {
        let differs_from_primary = |node: &NodeId| self.different_pairs.contains(&(primary, *node));
        let is_primary_alone = nodes.iter().all(|node| *node == primary || differs_from_primary(node));

        nodes.iter().copied().find(|node| {
            let would_change = if *node == primary { is_primary_alone } else { differs_from_primary(node) };
            would_change && !self.irreplaceable.contains(node)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a range from one word per replica. Each letter is a record, `-` is an empty window, and `~`
    /// marks expiring data.
    fn range(words: &str) -> RangeChecksums {
        let response = |word: &str| {
            let checksum = pb::WindowChecksum {
                records: word.len() as u64,
                hash: word.bytes().map(u64::from).sum(),
                may_differ: word.starts_with('~'),
                ..pb::WindowChecksum::default()
            };
            let checksums = if word == "-" { Vec::new() } else { vec![checksum] };
            pb::ChecksumResponse { checksums, ..pb::ChecksumResponse::default() }
        };
        RangeChecksums((1..).map(NodeId).zip(words.split(' ').map(response)).collect())
    }

    /// Checks which node is resynced if node 1 is the primary.
    fn check(ranges: &[&str], expected: Option<u64>) {
        let mut comparison = ShardComparison::default();
        ranges.iter().for_each(|words| comparison.add(&range(words)));

        let nodes: Vec<NodeId> = range(ranges[0]).0.into_keys().collect();
        assert_eq!(comparison.replaceable_replica(&nodes, NodeId(1)), expected.map(NodeId), "{ranges:?}");
    }

    #[test]
    fn outvoted_or_empty_replica_is_replaced() {
        check(&["ab ab ab"], None);
        check(&["ab ab a"], Some(3));
        check(&["ax ab ab"], Some(1));
        check(&["ab - -"], Some(2));
        check(&["- ab"], Some(1));
        check(&["ab ab a", "~cd ~c ~cd"], Some(3));
    }

    #[test]
    fn replica_with_the_only_good_copy_is_never_replaced() {
        check(&["a a ab"], None);
        check(&["- - ab"], None);
        check(&["ab a"], None);
        check(&["ab ax"], None);
        check(&["ab ax ay"], None);
        check(&["ab -", "- cd"], None);
        check(&["ab ab -", "- - cd"], None);
        check(&["ab ab -", "- - ~cd"], None);
    }

    #[test]
    fn expiring_data_is_not_a_difference() {
        assert!(range("~ab a -").first_difference().is_none());
        assert_eq!(range("ab -").first_difference().unwrap().records_by_node, "node 1: 2, node 2: 0");
    }

    #[test]
    fn metric_groups_are_compared_only_if_all_replicas_have_them() {
        let has_difference = |groups: &str, replicas_with_groups: usize| {
            let mut responses = range("~abc ~ab").0;
            let pairs = responses.values_mut().zip(range(groups).0.into_values());
            for (response, mut group) in pairs.take(replicas_with_groups) {
                group.checksums[0].signal = "metrics/1".to_owned();
                response.metric_groups = Some(pb::MetricGroupChecksums { checksums: group.checksums });
            }
            RangeChecksums::new(responses).first_difference().is_some()
        };

        assert!(has_difference("ab a", 2));
        assert!(!has_difference("ab ~a", 2));
        assert!(!has_difference("ab a", 1));
    }

    #[test]
    fn range_is_unsettled_while_a_replica_lags() {
        let mut range = range("ab a");
        assert!(range.is_settled());

        let primary = range.0.get_mut(&NodeId(1)).unwrap();
        primary.last_change_seq = 2;
        primary.committed_seq = 2;
        assert!(!range.is_settled());
    }
}
