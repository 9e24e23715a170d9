//! Ordering of sample values and top-k selection, for `topk`, `bottomk` and `sort`.

use std::cmp::Ordering;

/// An order of sample values. NaN ranks last in both directions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RankOrder {
    /// Whether larger values rank first.
    pub descending: bool,
    /// Whether -0 is less than 0. Otherwise they tie.
    pub signed_zeros: bool,
}

impl RankOrder {
    /// Compares two values; the value that ranks first is `Less`.
    #[must_use]
    #[inline]
    pub fn compare(self, a: f64, b: f64) -> Ordering {
        let ascending = match a.partial_cmp(&b) {
            None => return a.is_nan().cmp(&b.is_nan()),
            Some(Ordering::Equal) if self.signed_zeros => a.total_cmp(&b),
            Some(order) => order,
        };
        if self.descending { ascending.reverse() } else { ascending }
    }

    /// Splits `candidates` into the `k` that rank first and the rest, in linear time. Neither part is sorted.
    ///
    /// `tie_break` orders candidates of equal rank. It must never return `Equal` for two different
    /// candidates, or the result would depend on their initial order.
    #[inline]
    pub fn split_top_k<T>(
        self,
        candidates: &mut [T],
        k: usize,
        value: impl Fn(&T) -> f64,
        tie_break: impl Fn(&T, &T) -> Ordering,
    ) -> (&[T], &[T]) {
        let k = k.min(candidates.len());
        if k > 0 && k < candidates.len() {
            candidates.select_nth_unstable_by(k - 1, |a, b| {
                self.compare(value(a), value(b)).then_with(|| tie_break(a, b))
            });
        }
        candidates.split_at(k)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOP: RankOrder = RankOrder { descending: true, signed_zeros: true };
    const BOTTOM: RankOrder = RankOrder { descending: false, signed_zeros: true };

    /// Checks the indexes of the selected values. The lower index wins a tie.
    #[track_caller]
    fn check(ranking: RankOrder, values: &[f64], k: usize, expected: &[usize]) {
        let mut indexes: Vec<usize> = (0..values.len()).rev().collect();
        let (selected, _) = ranking.split_top_k(&mut indexes, k, |index| values[*index], |a, b| a.cmp(b));
        let mut selected = selected.to_vec();
        selected.sort_unstable();
        assert_eq!(selected, expected);
    }

    #[test]
    fn selects_at_most_k_values() {
        check(TOP, &[1.0, 3.0, 2.0], 0, &[]);
        check(TOP, &[1.0, 3.0, 2.0], 2, &[1, 2]);
        check(BOTTOM, &[1.0, 3.0, 2.0], 2, &[0, 2]);
        check(TOP, &[1.0, 3.0, 2.0], 4, &[0, 1, 2]);
    }

    #[test]
    fn nan_ranks_last_in_both_directions() {
        check(TOP, &[f64::NAN, f64::NEG_INFINITY], 1, &[1]);
        check(BOTTOM, &[f64::NAN, f64::INFINITY, f64::NAN], 2, &[0, 1]);
    }

    #[test]
    fn zeros_tie_unless_they_are_signed() {
        check(TOP, &[-0.0, 0.0], 1, &[1]);
        check(RankOrder { signed_zeros: false, ..TOP }, &[-0.0, 0.0], 1, &[0]);
    }
}
