//! Codec for dense columns: long integer columns whose deltas are noise within a range, as in most counters
//! and gauges.
//!
//! Each delta is a digit whose radix is the size of the range, so a delta can use a fractional number of
//! bits. A group of digits is stored as a binary fraction, and each multiplication by the radix extracts the
//! next digit. The header has a checkpoint for every 256th integer, so any range can be decoded
//! independently. It also holds the few deltas outside the range (outliers), such as counter resets.

use std::ops::Range;

use tricord_model::codec::{Reader, Writer};

use super::bits::{self, BitReader, PEEK_BITS, bit_width};
use super::floats::common_factor;
use crate::Error;

/// The number of integers between checkpoints.
const STRIDE_LEN: usize = 256;
/// Limits the share of outliers: at most one delta in this many is above the range, and the same share below
/// it.
const DELTAS_PER_OUTLIER: usize = 50;
const MAX_RADIX: u64 = 1 << 48;

/// Describes how digits are packed into fixed-width groups.
#[derive(Clone, Copy)]
struct GroupLayout {
    radix: u64,
    digits_per_group: usize,
    /// `radix` to the power of `digits_per_group`. A number below it fits in `bits` bits.
    power: u64,
    bits: u32,
}

impl GroupLayout {
    fn new(radix: u64, digits: u32) -> Option<Self> {
        let power = radix.checked_pow(digits).filter(|power| (1..=1 << PEEK_BITS).contains(power))?;
        (1..=PEEK_BITS).contains(&digits).then(|| Self {
            radix,
            digits_per_group: digits as usize,
            power,
            bits: bit_width(power - 1),
        })
    }

    /// Returns the number of bytes that `count` digits occupy.
    fn encoded_len(self, count: usize) -> usize {
        (count.div_ceil(self.digits_per_group) * self.bits as usize).div_ceil(8)
    }

    /// Returns the smallest binary fraction whose expansion in the radix starts with `digits`.
    fn to_fraction(self, digits: &[u64]) -> u64 {
        let number = (0..self.digits_per_group)
            .fold(0, |number, index| number * self.radix + digits.get(index).unwrap_or(&0));
        (u128::from(number) << self.bits).div_ceil(u128::from(self.power)) as u64
    }

    /// Fills `out` with complete groups of `digits` digits each.
    #[inline(always)]
    fn decode_groups(self, digits: usize, mut input: BitReader<'_>, out: &mut [i64]) {
        let align_multiplier = 1u64.unbounded_shl(u64::BITS - self.bits);
        for group in out.chunks_exact_mut(digits) {
            let mut fraction = input.peek().wrapping_mul(align_multiplier);
            input.skip(self.bits);
            for digit in group {
                let product = u128::from(fraction) * u128::from(self.radix);
                (*digit, fraction) = ((product >> u64::BITS) as i64, product as u64);
            }
        }
    }
}

/// Returns the minimum and maximum of the deltas that are not outliers.
fn inlier_range(deltas: &[i64]) -> Option<(i64, i64)> {
    let mut sorted = deltas.to_vec();
    let outliers = deltas.len() / DELTAS_PER_OUTLIER;
    let high = *sorted.select_nth_unstable(deltas.len().checked_sub(outliers + 1)?).1;
    let low = *sorted.select_nth_unstable(outliers).1;
    let margin = (high - low) / 6;
    let inliers = deltas.iter().filter(|delta| (low - margin..=high + margin).contains(delta));
    Some(inliers.fold((low, high), |(low, high), delta| (low.min(*delta), high.max(*delta))))
}

/// An encoded column. `header` may benefit from compression, but `digits` does not.
pub(crate) struct EncodedColumn {
    pub(crate) header: Vec<u8>,
    pub(crate) digits: Vec<u8>,
}

impl EncodedColumn {
    pub(crate) fn len(&self) -> usize {
        self.header.len() + self.digits.len()
    }
}

/// Encodes integers of at most 56 bits. Returns `None` if there are fewer than two integers or the range of
/// their deltas is too wide.
pub(crate) fn encode(integers: &[i64]) -> Option<EncodedColumn> {
    let first = *integers.first()?;
    let factor = common_factor(integers).max(1);
    let mut deltas: Vec<i64> = integers.windows(2).map(|pair| pair[1] - pair[0]).collect();
    if factor > 1 {
        deltas.iter_mut().for_each(|delta| *delta /= factor);
    }

    let (min_delta, max_delta) = inlier_range(&deltas)?;
    let radix = Some(max_delta.abs_diff(min_delta) + 1).filter(|radix| *radix <= MAX_RADIX)?;
    let candidates = (1..=PEEK_BITS).rev().filter_map(|digits| GroupLayout::new(radix, digits));
    let layout = candidates.min_by_key(|layout| layout.encoded_len(deltas.len()))?;

    let mut header = Vec::new();
    let out = &mut Writer::new(&mut header);
    out.i64(factor);
    out.u8(layout.digits_per_group as u8);
    out.i64(min_delta);
    out.u64(radix);
    out.i64(first);
    for stride in deltas.chunks_exact(STRIDE_LEN) {
        out.i64(stride.iter().sum::<i64>().wrapping_sub(expected_stride_sum(min_delta, radix)));
    }

    let mut digits = vec![0; deltas.len()];
    let mut previous_outlier = 0;
    for (index, delta) in deltas.into_iter().enumerate() {
        if (min_delta..=max_delta).contains(&delta) {
            digits[index] = delta.abs_diff(min_delta);
        } else {
            out.u64((index - previous_outlier) as u64);
            out.i64(delta - min_delta);
            previous_outlier = index;
        }
    }

    let fractions = digits.chunks(layout.digits_per_group).map(|digits| layout.to_fraction(digits));
    Some(EncodedColumn { header, digits: bits::pack(fractions, layout.bits) })
}

/// Returns the sum of a stride's deltas if all of them are in the middle of the range. Checkpoints are stored
/// relative to this value.
fn expected_stride_sum(min_delta: i64, radix: u64) -> i64 {
    min_delta.wrapping_add_unsigned(radix / 2).wrapping_mul(STRIDE_LEN as i64)
}

/// Decodes a non-empty `range` of a column of `count` integers. `buffer` is scratch space for the digits.
pub(crate) fn decode<'r>(
    (header, digits): (&[u8], &[u8]),
    count: usize,
    range: Range<usize>,
    buffer: &'r mut Vec<i64>,
) -> Result<impl Iterator<Item = i64> + use<'r>, Error> {
    let header = &mut Reader::new(header);
    let factor = header.i64()?;
    let digits_per_group = header.u8()?;
    let min_delta = header.i64()?;
    let radix = header.u64()?;

    let is_consistent = |layout: &GroupLayout| {
        !range.is_empty() && range.end <= count && layout.encoded_len(count - 1) == digits.len()
    };
    let layout = GroupLayout::new(radix, digits_per_group.into()).filter(is_consistent);
    let layout = layout.ok_or_else(|| Error::corrupt("dense column is malformed"))?;

    let mut integer = header.i64()?;
    let skipped_strides = range.start / STRIDE_LEN;
    for stride in 0..(count - 1) / STRIDE_LEN {
        let stride_sum = header.i64()?.wrapping_add(expected_stride_sum(min_delta, radix));
        if stride < skipped_strides {
            integer = integer.wrapping_add(stride_sum.wrapping_mul(factor));
        }
    }

    let stride_start = skipped_strides * STRIDE_LEN;
    let decoded = read_digits(digits, layout, stride_start..range.end, buffer);
    let mut index = 0usize;
    while !header.is_empty() && index < range.end {
        index = index.saturating_add(header.u64()? as usize);
        let outlier = header.i64()?;
        if let Some(digit) = index.checked_sub(stride_start).and_then(|index| decoded.get_mut(index)) {
            *digit = outlier;
        }
    }

    let (leading, decoded) = decoded.split_at(range.start - stride_start);
    let skipped = leading.iter().fold(0i64, |sum, digit| sum.wrapping_add(digit.wrapping_add(min_delta)));
    integer = integer.wrapping_add(skipped.wrapping_mul(factor));
    Ok(decoded.iter().map(move |digit| {
        let next = integer.wrapping_add(digit.wrapping_add(min_delta).wrapping_mul(factor));
        std::mem::replace(&mut integer, next)
    }))
}

#[inline(never)]
fn read_digits<'r>(
    bytes: &[u8],
    layout: GroupLayout,
    range: Range<usize>,
    buffer: &'r mut Vec<i64>,
) -> &'r mut [i64] {
    let first_group = range.start / layout.digits_per_group;
    let skipped = range.start % layout.digits_per_group;
    let count = (skipped + range.len()).next_multiple_of(layout.digits_per_group);
    buffer.resize(buffer.len().max(count), 0);

    let input = BitReader::new(bytes, first_group * layout.bits as usize);
    let out = &mut buffer[..count];
    // Constant arguments let the compiler unroll the inner loop, whose overhead would dominate for small
    // groups.
    match layout.digits_per_group {
        1 => layout.decode_groups(1, input, out),
        2 => layout.decode_groups(2, input, out),
        3 => layout.decode_groups(3, input, out),
        4 => layout.decode_groups(4, input, out),
        5 => layout.decode_groups(5, input, out),
        6 => layout.decode_groups(6, input, out),
        7 => layout.decode_groups(7, input, out),
        8 => layout.decode_groups(8, input, out),
        digits => layout.decode_groups(digits, input, out),
    }
    &mut buffer[skipped..][..range.len()]
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use xxhash_rust::xxh3::xxh3_64;

    use super::*;

    /// Returns the values of a counter whose increments are pseudorandom and less than `radix`.
    fn counter(count: u64, radix: u64) -> Vec<i64> {
        let mut total = 1_000_000;
        let next = |n: u64| {
            total += (xxh3_64(&n.to_le_bytes()) % radix) as i64;
            total
        };
        (0..count).map(next).collect()
    }

    #[test]
    fn size_is_near_entropy_and_resets_are_cheap() {
        for radix in [1, 2, 3, 41, 150, 1400, 2_000_000] {
            let mut integers = counter(1440, radix);
            let len = encode(&integers).unwrap().len();
            assert!(len as f64 <= 1440.0 * (radix as f64).log2() / 8.0 * 1.01 + 30.0, "{radix}: {len}");
            let reset = integers[700];
            integers[700..].iter_mut().for_each(|integer| *integer -= reset);
            assert!(encode(&integers).unwrap().len() <= len + 12, "{radix}");
        }
    }

    proptest! {
        #[test]
        fn any_range_round_trips(
            (count, radix, cut, factor) in (2u64..800, any::<u64>(), 28u32..64, -3i64..4),
            outliers in prop::collection::vec((0usize..800, -(1i64 << 44)..1 << 44), 0..9),
            (a, b) in (0usize..800, 0usize..800),
        ) {
            let mut integers = counter(count, (radix >> cut) + 1);
            let count = integers.len();
            outliers.iter().for_each(|(index, integer)| integers[index % count] = *integer);
            integers.iter_mut().for_each(|integer| *integer *= factor);
            let Some(EncodedColumn { header, digits }) = encode(&integers) else { return Err(TestCaseError::reject("wide")) };
            let (a, b, mut buffer) = (a % count, b % count, Vec::new());
            for range in [a.min(b)..a.max(b) + 1, 0..count, count - 1..count] {
                prop_assert_eq!(decode((&header, &digits), count, range.clone(), &mut buffer).unwrap().collect::<Vec<_>>(), &integers[range]);
            }
        }

        #[test]
        fn corrupt_header_does_not_panic(changes in prop::collection::vec(any::<(usize, u8)>(), 1..4), from in 0usize..600) {
            let EncodedColumn { mut header, digits } = encode(&counter(600, 150)).unwrap();
            let len = header.len();
            changes.iter().for_each(|(index, byte)| header[index % len] = *byte);
            if let Ok(integers) = decode((&header, &digits), 600, from..600, &mut Vec::new()) {
                prop_assert_eq!(integers.count(), 600 - from);
            }
        }
    }
}
