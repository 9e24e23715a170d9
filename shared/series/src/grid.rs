//! The evenly spaced timestamps at which a metric query is evaluated.

/// Returns the number of timestamps `start`, `start + step`, … up to and including `end`.
///
/// All arguments have the same unit. A step below 1 counts as 1.
#[must_use]
#[inline]
pub fn step_count(start: i64, end: i64, step: i64) -> usize {
    if end < start {
        return 0;
    }
    (end.abs_diff(start) / step.max(1) as u64) as usize + 1
}

/// Evenly spaced evaluation timestamps, in nanoseconds since the Unix epoch.
///
/// The bucket of the point at time `t` is the interval `(t - step_ns, t]`. Timestamp arithmetic saturates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StepGrid {
    /// Timestamp of the first point.
    pub start_ns: i64,
    /// Inclusive upper bound of the points; not necessarily a point itself.
    pub end_ns: i64,
    /// Distance between points.
    pub step_ns: i64,
    /// Number of points.
    pub points: usize,
}

impl StepGrid {
    /// Creates the grid from `start_ns` up to and including `end_ns`.
    ///
    /// The grid has at most `u32::MAX` points, so that an index fits in 32 bits. It is empty if the length of
    /// the range is negative or overflows.
    #[must_use]
    pub fn from_range(start_ns: i64, end_ns: i64, step_ns: i64) -> Self {
        let overflows = end_ns.checked_sub(start_ns).is_none();
        let points = if overflows { 0 } else { step_count(start_ns, end_ns, step_ns).min(u32::MAX as usize) };
        Self { start_ns, end_ns, step_ns, points }
    }

    /// Creates a grid with the given number of points.
    #[must_use]
    pub const fn with_points(start_ns: i64, step_ns: i64, points: usize) -> Self {
        let end_ns = start_ns.saturating_add(step_ns.saturating_mul(points.saturating_sub(1) as i64));
        Self { start_ns, end_ns, step_ns, points }
    }

    /// Creates the grid of an instant query.
    #[must_use]
    pub const fn instant(time_ns: i64) -> Self {
        Self::with_points(time_ns, 1, 1)
    }

    /// Creates the smallest grid that covers a range and whose points are multiples of the step.
    #[must_use]
    pub fn covering(start_ns: i64, end_ns: i64, step_ns: i64) -> Self {
        let step_ns = step_ns.max(1);
        let first_ns = start_ns.div_euclid(step_ns).saturating_mul(step_ns);
        let length_ns = end_ns.saturating_sub(first_ns);
        let points = length_ns.max(0) / step_ns + 1 + i64::from(length_ns % step_ns != 0);
        Self::with_points(first_ns, step_ns, points as usize)
    }

    /// Returns the timestamp of the point at `index`.
    #[must_use]
    #[inline]
    pub fn time(&self, index: usize) -> i64 {
        let index = i64::try_from(index).unwrap_or(i64::MAX);
        self.start_ns.saturating_add(index.saturating_mul(self.step_ns.max(1)))
    }

    /// Returns all timestamps in ascending order.
    pub fn times(&self) -> impl Iterator<Item = i64> + use<> {
        let grid = *self;
        (0..grid.points).map(move |index| grid.time(index))
    }

    /// Returns the index of the point whose bucket contains `time_ns`. The step must be positive.
    #[must_use]
    #[inline]
    pub fn bucket_index(&self, time_ns: i64) -> Option<usize> {
        if time_ns <= self.after_ns() {
            return None;
        }

        let offset_ns = time_ns.max(self.start_ns).abs_diff(self.start_ns);
        let index = usize::try_from(offset_ns.div_ceil(self.step_ns.unsigned_abs())).ok()?;
        (index < self.points).then_some(index)
    }

    /// Returns the exclusive lower bound of the first bucket.
    #[must_use]
    #[inline]
    pub fn after_ns(&self) -> i64 {
        self.start_ns.saturating_sub(self.step_ns)
    }

    /// Returns the inclusive upper bound of the last bucket.
    #[must_use]
    #[inline]
    pub fn until_ns(&self) -> i64 {
        self.points.checked_sub(1).map_or(self.after_ns(), |last| self.time(last))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bucket_ends_at_its_point() {
        let grid = StepGrid::covering(301, 599, 60);
        assert_eq!((grid.start_ns, grid.points, grid.after_ns(), grid.until_ns()), (300, 6, 240, 600));
        assert_eq!(
            [240, 241, 300, 301, 600, 601].map(|time_ns| grid.bucket_index(time_ns)),
            [None, Some(0), Some(0), Some(1), Some(5), None]
        );
        assert_eq!(StepGrid::covering(0, 1800, 300).points, 7);
    }

    #[test]
    fn buckets_of_a_huge_step_cover_the_range() {
        let grid = StepGrid::covering(100, 200, i64::MAX - 1);

        assert_eq!(grid.until_ns(), i64::MAX - 1);
        assert_eq!(grid.bucket_index(150), Some(1));
    }

    #[test]
    fn range_includes_end_only_if_aligned_to_step() {
        let times = |start, end, step| StepGrid::from_range(start, end, step).times().collect::<Vec<_>>();
        assert_eq!(times(10, 30, 10), [10, 20, 30]);
        assert_eq!(times(10, 29, 10), [10, 20]);
        assert_eq!(times(10, 10, 0), [10]);
        assert!(times(30, 10, 10).is_empty());
        assert_eq!(StepGrid::instant(7), StepGrid::from_range(7, 7, 1));
    }

    #[test]
    fn limits_point_count_of_huge_ranges() {
        assert_eq!(StepGrid::from_range(0, i64::MAX, 1).points, u32::MAX as usize);
        assert_eq!(StepGrid::from_range(i64::MIN, i64::MAX, 1).points, 0);
    }
}
