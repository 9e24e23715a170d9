//! A four-byte timestamp, which keeps the per-series state in the head small.

use std::num::NonZeroU32;

/// Seconds since the Unix epoch, rounded up so that a series never appears older than it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct UnixSeconds(NonZeroU32);

impl UnixSeconds {
    /// The latest possible time. Times that do not fit in four bytes saturate to this value.
    pub(super) const NEVER: Self = Self(NonZeroU32::MAX);

    #[inline]
    pub(super) fn from_ms(time_ms: i64) -> Self {
        let seconds = u32::try_from(time_ms.max(0).cast_unsigned().div_ceil(1_000)).unwrap_or(u32::MAX);
        Self(NonZeroU32::new(seconds).unwrap_or(NonZeroU32::MIN))
    }

    pub(super) fn as_ms(self) -> i64 {
        if self == Self::NEVER { i64::MAX } else { i64::from(self.0.get()) * 1_000 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounds_up_and_saturates() {
        let times = [i64::MIN, 0, 1_000, 1_001, 1_798_000_000_999, 5_000_000_000_000, i64::MAX];
        let expected = [1_000, 1_000, 1_000, 2_000, 1_798_000_001_000, i64::MAX, i64::MAX];
        assert_eq!(times.map(|time_ms| UnixSeconds::from_ms(time_ms).as_ms()), expected);
    }
}
