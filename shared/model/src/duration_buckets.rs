//! Exponential duration buckets with 16 buckets per doubling. They nest in the power-of-two buckets of TraceQL.
//!
//! A bucket's midpoint is within 2.2% of every duration in the bucket.

/// The number of buckets between a duration and twice that duration.
pub const BUCKETS_PER_DOUBLING: u16 = 16;

/// The upper bounds of the buckets between 1 and 2, as multiples of 2^-32. Integers make the bucket of a duration
/// independent of the platform's logarithm.
const UPPER_BOUNDS: [u64; BUCKETS_PER_DOUBLING as usize] = [
    4_485_121_744,
    4_683_695_048,
    4_891_059_943,
    5_107_605_667,
    5_333_738_689,
    5_569_883_475,
    5_816_483_285,
    6_074_001_000,
    6_342_919_999,
    6_623_745_059,
    6_917_003_306,
    7_223_245_206,
    7_543_045_592,
    7_877_004_752,
    8_225_749_546,
    8_589_934_592,
];

/// Returns the index of the bucket that includes `nanos`. Bucket 0 has the durations below 2 ns.
#[must_use]
#[inline]
pub fn bucket_index(nanos: u64) -> u16 {
    if nanos < 2 {
        return 0;
    }

    let doublings = (nanos - 1).ilog2();
    let mantissa = (((u128::from(nanos) << 32) - 1) >> doublings) as u64;
    let position = UPPER_BOUNDS.partition_point(|bound| *bound <= mantissa);
    doublings as u16 * BUCKETS_PER_DOUBLING + position as u16 + 1
}

/// Returns the geometric midpoint of a bucket in nanoseconds.
#[must_use]
pub fn midpoint_ns(index: u16) -> f64 {
    if index == 0 {
        return 0.0;
    }
    ((f64::from(index) - 0.5) / f64::from(BUCKETS_PER_DOUBLING)).exp2()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn midpoints_are_close_and_buckets_nest_in_powers_of_two() {
        let durations = (1..64).flat_map(|power| [(1u64 << power) - 1, 1 << power, (1 << power) + 1]);
        for nanos in durations.chain((1..5_000).map(|step| step * 270_001)).filter(|nanos| *nanos >= 2) {
            let index = bucket_index(nanos);
            assert!((midpoint_ns(index) / nanos as f64 - 1.0).abs() < 0.022, "{nanos}");
            assert_eq!(u32::from(index.div_ceil(BUCKETS_PER_DOUBLING)), (nanos - 1).ilog2() + 1, "{nanos}");
        }
        assert_eq!([0, 1, u64::MAX].map(bucket_index), [0, 0, 1024]);
    }
}
