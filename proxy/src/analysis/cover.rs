//! Finds the shortest enclosing interval for each of many time intervals, in a single sweep.

/// A time interval that belongs to a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Stretch {
    pub(super) start_ns: i64,
    pub(super) end_ns: i64,
    /// An interval never counts as enclosing another interval of the same group.
    pub(super) group: u32,
}

/// An interval's length, index and group.
type Candidate = (i64, u32, u32);

/// The shortest interval, and the shortest interval in any other group.
type Best = [Option<Candidate>; 2];

fn offer(best: &mut Best, candidate: Candidate) {
    let [first, second] = best;
    let is_less = |than: &Option<Candidate>| than.is_none_or(|than| candidate < than);
    let is_other = first.is_some_and(|(.., group)| group != candidate.2);
    if is_less(first) {
        if is_other {
            *second = *first;
        }
        *first = Some(candidate);
    } else if is_other && is_less(second) {
        *second = Some(candidate);
    }
}

/// Finds the shortest intervals that end at or after a given time. This is a Fenwick tree over the end times
/// in descending order.
struct Ends {
    ends: Vec<i64>,
    tree: Vec<Best>,
}

impl Ends {
    fn new(stretches: &[Stretch]) -> Self {
        let mut ends: Vec<i64> = stretches.iter().map(|stretch| stretch.end_ns).collect();
        ends.sort_unstable_by(|a, b| b.cmp(a));
        ends.dedup();
        Self { tree: vec![[None; 2]; ends.len() + 1], ends }
    }

    /// Returns the number of distinct end times at or after `end_ns`.
    fn rank(&self, end_ns: i64) -> usize {
        self.ends.partition_point(|end| *end >= end_ns)
    }

    fn add(&mut self, end_ns: i64, candidate: Candidate) {
        let mut at = self.rank(end_ns);
        while let Some(best) = self.tree.get_mut(at).filter(|_| at > 0) {
            offer(best, candidate);
            at += at & at.wrapping_neg();
        }
    }

    /// Returns the best candidates among the added intervals that end at or after `end_ns`.
    fn best(&self, end_ns: i64) -> Best {
        let (mut at, mut best) = (self.rank(end_ns), [None; 2]);
        while at > 0 {
            self.tree[at].iter().flatten().for_each(|candidate| offer(&mut best, *candidate));
            at &= at - 1;
        }
        best
    }
}

/// For each of `targets`, returns the index of the shortest of `intervals` that encloses it and belongs to
/// another group.
pub(super) fn shortest(stretches: &[Stretch], gaps: &[Stretch]) -> Vec<Option<u32>> {
    let by_start = |of: &[Stretch]| {
        let mut order: Vec<usize> = (0..of.len()).collect();
        order.sort_by_key(|at| of[*at].start_ns);
        order
    };
    let mut ends = Ends::new(stretches);
    let mut next = by_start(stretches).into_iter().peekable();
    let mut found = vec![None; gaps.len()];
    for gap_at in by_start(gaps) {
        let gap = gaps[gap_at];
        while let Some(at) = next.next_if(|at| stretches[*at].start_ns <= gap.start_ns) {
            let Stretch { start_ns, end_ns, group } = stretches[at];
            ends.add(end_ns, (end_ns - start_ns, at as u32, group));
        }
        let mut others =
            ends.best(gap.end_ns).into_iter().flatten().filter(|(.., group)| *group != gap.group);
        found[gap_at] = others.next().map(|(_, at, _)| at);
    }
    found
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn stretches() -> impl Strategy<Value = Vec<Stretch>> {
        let one = (0..20i64, 0..20i64, 0..4u32).prop_map(|(start_ns, length, group)| Stretch {
            start_ns,
            end_ns: start_ns + length,
            group,
        });
        proptest::collection::vec(one, 0..40)
    }

    proptest! {
        #[test]
        fn the_shortest_is_found_as_by_looking_at_all((all, gaps) in (stretches(), stretches())) {
            let by_looking = |gap: &Stretch| {
                let covers = |of: &&(usize, &Stretch)| {
                    of.1.start_ns <= gap.start_ns && of.1.end_ns >= gap.end_ns && of.1.group != gap.group
                };
                let shortest = all.iter().enumerate().filter(|of| covers(&of));
                shortest.min_by_key(|(at, of)| (of.end_ns - of.start_ns, *at)).map(|(at, _)| at as u32)
            };
            let expected: Vec<_> = gaps.iter().map(by_looking).collect();
            prop_assert_eq!(shortest(&all, &gaps), expected);
        }
    }
}
