//! Finds the shortest enclosing interval for each of many time intervals, in a single sweep.

/// A time interval that belongs to a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct TimeInterval {
    pub(super) start_ns: i64,
    pub(super) end_ns: i64,
    /// An interval never counts as enclosing another interval of the same group.
    pub(super) group: u32,
}

/// An interval's length, index and group.
type Candidate = (i64, u32, u32);

/// The shortest interval, and the shortest interval of a different group than the first.
type ShortestTwo = [Option<Candidate>; 2];

fn offer_candidate(best: &mut ShortestTwo, candidate: Candidate) {
    let [first, second] = best;
    let is_shorter = |current: &Option<Candidate>| current.is_none_or(|current| candidate < current);
    let is_other_group = first.is_some_and(|(.., group)| group != candidate.2);
    if is_shorter(first) {
        if is_other_group {
            *second = *first;
        }
        *first = Some(candidate);
    } else if is_other_group && is_shorter(second) {
        *second = Some(candidate);
    }
}

/// Finds the shortest intervals that end at or after a given time. This is a Fenwick tree over the end times
/// in descending order.
struct EndTimeIndex {
    ends: Vec<i64>,
    tree: Vec<ShortestTwo>,
}

impl EndTimeIndex {
    fn new(intervals: &[TimeInterval]) -> Self {
        let mut ends: Vec<i64> = intervals.iter().map(|interval| interval.end_ns).collect();
        ends.sort_unstable_by(|a, b| b.cmp(a));
        ends.dedup();
        Self { tree: vec![[None; 2]; ends.len() + 1], ends }
    }

    /// Returns the number of distinct end times at or after `end_ns`.
    fn rank(&self, end_ns: i64) -> usize {
        self.ends.partition_point(|end| *end >= end_ns)
    }

    fn add(&mut self, end_ns: i64, candidate: Candidate) {
        let mut node = self.rank(end_ns);
        while let Some(best) = self.tree.get_mut(node).filter(|_| node > 0) {
            offer_candidate(best, candidate);
            node += node & node.wrapping_neg();
        }
    }

    /// Returns the best candidates among the added intervals that end at or after `end_ns`.
    fn shortest_candidates(&self, end_ns: i64) -> ShortestTwo {
        let (mut node, mut best) = (self.rank(end_ns), [None; 2]);
        while node > 0 {
            self.tree[node].iter().flatten().for_each(|candidate| offer_candidate(&mut best, *candidate));
            node &= node - 1;
        }
        best
    }
}

/// For each of `targets`, returns the index of the shortest of `intervals` that encloses it and belongs to
/// another group.
pub(super) fn find_shortest_enclosing(
    intervals: &[TimeInterval],
    targets: &[TimeInterval],
) -> Vec<Option<u32>> {
    let by_start = |intervals: &[TimeInterval]| {
        let mut order: Vec<usize> = (0..intervals.len()).collect();
        order.sort_by_key(|index| intervals[*index].start_ns);
        order
    };
    let mut ends = EndTimeIndex::new(intervals);
    let mut pending_indexes = by_start(intervals).into_iter().peekable();
    let mut enclosing = vec![None; targets.len()];
    for target_index in by_start(targets) {
        let target = targets[target_index];
        while let Some(index) = pending_indexes.next_if(|index| intervals[*index].start_ns <= target.start_ns)
        {
            let TimeInterval { start_ns, end_ns, group } = intervals[index];
            ends.add(end_ns, (end_ns - start_ns, index as u32, group));
        }
        let mut others = ends
            .shortest_candidates(target.end_ns)
            .into_iter()
            .flatten()
            .filter(|(.., group)| *group != target.group);
        enclosing[target_index] = others.next().map(|(_, index, _)| index);
    }
    enclosing
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn intervals() -> impl Strategy<Value = Vec<TimeInterval>> {
        let interval = (0..20i64, 0..20i64, 0..4u32).prop_map(|(start_ns, length, group)| TimeInterval {
            start_ns,
            end_ns: start_ns + length,
            group,
        });
        proptest::collection::vec(interval, 0..40)
    }

    proptest! {
        #[test]
        fn matches_brute_force_search((all, targets) in (intervals(), intervals())) {
            let brute_force = |target: &TimeInterval| {
                let covers = |entry: &&(usize, &TimeInterval)| {
                    entry.1.start_ns <= target.start_ns && entry.1.end_ns >= target.end_ns && entry.1.group != target.group
                };
                let shortest = all.iter().enumerate().filter(|entry| covers(&entry));
                shortest.min_by_key(|(index, interval)| (interval.end_ns - interval.start_ns, *index)).map(|(index, _)| index as u32)
            };
            let expected: Vec<_> = targets.iter().map(brute_force).collect();
            prop_assert_eq!(find_shortest_enclosing(&all, &targets), expected);
        }
    }
}
