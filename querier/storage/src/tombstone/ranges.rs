//! The time ranges in which the samples of a series are deleted.

use std::ops::Range;

use smallvec::SmallVec;

/// Inclusive ranges in milliseconds. They are sorted, and neither overlap nor touch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct DeletedRanges(SmallVec<[(i64, i64); 2]>);

impl DeletedRanges {
    /// Creates the union of `ranges`.
    pub(crate) fn new(ranges: impl IntoIterator<Item = (i64, i64)>) -> Self {
        let mut sorted: SmallVec<[(i64, i64); 2]> =
            ranges.into_iter().filter(|(from, until)| from <= until).collect();
        sorted.sort_unstable();
        let mut merged: SmallVec<[(i64, i64); 2]> = SmallVec::new();
        for (from, until) in sorted {
            match merged.last_mut() {
                Some((_, last)) if from <= last.saturating_add(1) => *last = until.max(*last),
                _ => merged.push((from, until)),
            }
        }
        Self(merged)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether any range contains the timestamp.
    pub(crate) fn contains(&self, t_ms: i64) -> bool {
        self.0.iter().any(|(from, until)| (*from..=*until).contains(&t_ms))
    }

    /// Returns whether all of `[from_ms, until_ms]` is deleted.
    pub(crate) fn covers(&self, from_ms: i64, until_ms: i64) -> bool {
        self.0.iter().any(|(from, until)| *from <= from_ms && until_ms <= *until)
    }

    /// Returns the index ranges of the timestamps that are not deleted. `t_ms` must be sorted.
    pub(crate) fn surviving_runs<'a>(&'a self, t_ms: &'a [i64]) -> impl Iterator<Item = Range<usize>> + 'a {
        let gaps = self.0.iter().map(move |(from, until)| {
            (t_ms.partition_point(|t| t < from), t_ms.partition_point(|t| t <= until))
        });
        let mut start = 0;
        let runs = gaps.chain([(t_ms.len(), t_ms.len())]).map(move |(end, next)| {
            let run = start..end;
            start = next;
            run
        });
        runs.filter(|run| !run.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn ranges_match_naive_model(
            list in prop::collection::vec((-20i64..20, -3i64..12), 0..6),
            mut times in prop::collection::btree_set(-25i64..35, 0..30),
            (from, len) in (-20i64..30, 0i64..10),
        ) {
            let list: Vec<(i64, i64)> = list.into_iter().map(|(from, len)| (from, from + len)).collect();
            let inside = |t: i64| list.iter().any(|(from, until)| (*from..=*until).contains(&t));
            let ranges = DeletedRanges::new(list.iter().copied());
            prop_assert!((-30..45).all(|t| ranges.contains(t) == inside(t)));
            prop_assert_eq!(ranges.is_empty(), !(-30..45).any(inside));
            prop_assert_eq!(ranges.covers(from, from + len), (from..=from + len).all(inside));
            let timestamps: Vec<i64> = times.iter().copied().collect();
            let surviving: Vec<i64> = ranges.surviving_runs(&timestamps).flat_map(|run| timestamps[run].to_vec()).collect();
            times.retain(|t| !inside(*t));
            prop_assert_eq!(surviving, times.into_iter().collect::<Vec<_>>());
        }
    }
}
