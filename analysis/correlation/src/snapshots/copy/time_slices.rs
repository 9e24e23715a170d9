//! Divides a time range into consecutive slices whose length adapts to the density of the data.

const FIRST_SLICE_MS: i64 = 30_000;
/// Bounds the size of the first slice with data after a gap.
const MAX_SLICE_MS: i64 = 30 * 60_000;
const MAX_GROWTH_FACTOR: i64 = 4;

/// A cursor over the slices of an inclusive time range.
pub(super) struct TimeSlices {
    next_ms: i64,
    end_ms: i64,
    length_ms: i64,
    /// The desired number of items in a slice.
    target_items: i64,
}

impl TimeSlices {
    pub(super) fn new(start_ms: i64, end_ms: i64, target_items: i64) -> Self {
        Self { next_ms: start_ms, end_ms, length_ms: FIRST_SLICE_MS, target_items }
    }

    /// Returns the first and last millisecond of the current slice, or `None` after the last slice.
    pub(super) fn current(&self) -> Option<(i64, i64)> {
        (self.next_ms <= self.end_ms)
            .then(|| (self.next_ms, self.end_ms.min(self.next_ms + self.length_ms - 1)))
    }

    /// Moves past the current slice, which had `items` items.
    pub(super) fn advance(&mut self, items: usize) {
        self.next_ms += self.length_ms;
        let ideal_ms = self.length_ms * self.target_items / items.max(1) as i64;
        self.length_ms = ideal_ms.clamp(1, MAX_SLICE_MS.min(self.length_ms * MAX_GROWTH_FACTOR));
    }

    /// Shortens the current slice after it has exceeded a query limit. Returns false if that is impossible.
    pub(super) fn shrink(&mut self) -> bool {
        let can_shrink = self.length_ms > 1;
        self.length_ms = (self.length_ms / 8).max(1);
        can_shrink
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slices_cover_the_range_exactly_once_within_the_limit() {
        let (mut slices, mut expected_ms) = (TimeSlices::new(-7, 999_999, 1_000), -7);
        while let Some((first_ms, last_ms)) = slices.current() {
            // The second half of the range has one item per millisecond.
            let items = (last_ms - first_ms.max(500_000) + 1).max(0);
            if items > 2_000 {
                assert!(slices.shrink());
                continue;
            }
            assert_eq!(first_ms, expected_ms);
            expected_ms = last_ms + 1;
            slices.advance(items as usize);
        }
        assert_eq!(expected_ms, 1_000_000);
        assert!((0..10).any(|_| !slices.shrink()));
    }
}
