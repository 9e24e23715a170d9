//! Codec for dense columns: long integer columns whose deltas are noise within a range, as in most counters
//! and gauges.
//!
//! Each delta is a digit whose radix is the size of the range, so a delta can use a fractional number of
//! bits. A group of digits is stored as a binary fraction, and each multiplication by the radix extracts the
//! next digit. The header has a checkpoint for every 256th integer, so any range can be decoded
//! independently. It also holds the few deltas outside the range (outliers), such as counter resets.

use std::ops::Range;

use tricord_model::codec::{Reader, Writer};

use super::bits::{self, BitReader, PEEK_BITS, width};
use super::floats::common_factor;
use crate::Error;

/// The number of integers between checkpoints.
const STRIDE: usize = 256;
/// One in this many deltas may be an outlier above the range, and one an outlier below it.
const OUTLIER_IN: usize = 50;
const MAX_RADIX: u64 = 1 << 48;

/// Describes how digits are packed into fixed-width groups.
#[derive(Clone, Copy)]
struct Groups {
    radix: u64,
    digits: usize,
    /// `radix` to the power of `digits`. A number below it fits in `bits` bits.
    power: u64,
    bits: u32,
}

impl Groups {
    fn new(radix: u64, digits: u32) -> Option<Self> {
        let power = radix.checked_pow(digits).filter(|power| (1..=1 << PEEK_BITS).contains(power))?;
        (1..=PEEK_BITS).contains(&digits).then(|| Self {
            radix,
            digits: digits as usize,
            power,
            bits: width(power - 1),
        })
    }

    /// Returns the number of bytes that `count` digits occupy.
    fn bytes(self, count: usize) -> usize {
        (count.div_ceil(self.digits) * self.bits as usize).div_ceil(8)
    }

    /// Returns the smallest binary fraction whose expansion in the radix starts with `digits`.
    fn fraction(self, digits: &[u64]) -> u64 {
        let number = (0..self.digits).fold(0, |all, at| all * self.radix + digits.get(at).unwrap_or(&0));
        (u128::from(number) << self.bits).div_ceil(u128::from(self.power)) as u64
    }

    /// Fills `out` with complete groups of `digits` digits each.
    #[inline(always)]
    fn split(self, digits: usize, mut input: BitReader<'_>, into: &mut [i64]) {
        let to_top = 1u64.unbounded_shl(u64::BITS - self.bits);
        for group in into.chunks_exact_mut(digits) {
            let mut fraction = input.peek().wrapping_mul(to_top);
            input.skip(self.bits);
            for digit in group {
                let product = u128::from(fraction) * u128::from(self.radix);
                (*digit, fraction) = ((product >> u64::BITS) as i64, product as u64);
            }
        }
    }
}

/// Returns the minimum and maximum of the deltas that are not outliers.
fn usual_range(steps: &[i64]) -> Option<(i64, i64)> {
    let (mut sorted, outliers) = (steps.to_vec(), steps.len() / OUTLIER_IN);
    let high = *sorted.select_nth_unstable(steps.len().checked_sub(outliers + 1)?).1;
    let low = *sorted.select_nth_unstable(outliers).1;
    let margin = (high - low) / 6;
    let usual = steps.iter().filter(|step| (low - margin..=high + margin).contains(step));
    Some(usual.fold((low, high), |(low, high), step| (low.min(*step), high.max(*step))))
}

/// An encoded column. `head` may benefit from compression, but `digits` does not.
pub(crate) struct Encoded {
    pub(crate) head: Vec<u8>,
    pub(crate) digits: Vec<u8>,
}

impl Encoded {
    pub(crate) fn len(&self) -> usize {
        self.head.len() + self.digits.len()
    }
}

/// Encodes integers of at most 56 bits. Returns `None` if there are fewer than two integers or the range of
/// their deltas is too wide.
pub(crate) fn encode(integers: &[i64]) -> Option<Encoded> {
    let (first, factor) = (*integers.first()?, common_factor(integers).max(1));
    let mut steps: Vec<i64> = integers.windows(2).map(|pair| pair[1] - pair[0]).collect();
    if factor > 1 {
        steps.iter_mut().for_each(|step| *step /= factor);
    }
    let (least, most) = usual_range(&steps)?;
    let radix = Some(most.abs_diff(least) + 1).filter(|radix| *radix <= MAX_RADIX)?;
    let all = (1..=PEEK_BITS).rev().filter_map(|digits| Groups::new(radix, digits));
    let groups = all.min_by_key(|groups| groups.bytes(steps.len()))?;
    let mut head = Vec::new();
    let out = &mut Writer::new(&mut head);
    out.i64(factor);
    out.u8(groups.digits as u8);
    out.i64(least);
    out.u64(radix);
    out.i64(first);
    for stride in steps.chunks_exact(STRIDE) {
        out.i64(stride.iter().sum::<i64>().wrapping_sub(usual_stride(least, radix)));
    }
    let (mut digits, mut before) = (vec![0; steps.len()], 0);
    for (at, step) in steps.into_iter().enumerate() {
        if (least..=most).contains(&step) {
            digits[at] = step.abs_diff(least);
        } else {
            out.u64((at - before) as u64);
            out.i64(step - least);
            before = at;
        }
    }
    let fractions = digits.chunks(groups.digits).map(|digits| groups.fraction(digits));
    Some(Encoded { head, digits: bits::write(fractions, groups.bits) })
}

/// Returns the sum of a stride's deltas if all of them are in the middle of the range. Checkpoints are stored
/// relative to this value.
fn usual_stride(least: i64, radix: u64) -> i64 {
    least.wrapping_add_unsigned(radix / 2).wrapping_mul(STRIDE as i64)
}

/// Decodes a non-empty `range` of a column of `count` integers. `buffer` is scratch space for the digits.
pub(crate) fn decode<'r>(
    (head, digits): (&[u8], &[u8]),
    count: usize,
    places: Range<usize>,
    room: &'r mut Vec<i64>,
) -> Result<impl Iterator<Item = i64> + use<'r>, Error> {
    let head = &mut Reader::new(head);
    let (factor, each, least, radix) = (head.i64()?, head.u8()?, head.i64()?, head.u64()?);
    let fits = |groups: &Groups| {
        !places.is_empty() && places.end <= count && groups.bytes(count - 1) == digits.len()
    };
    let groups = Groups::new(radix, each.into()).filter(fits);
    let groups = groups.ok_or_else(|| Error::corrupt("a column of digits is malformed"))?;
    let (mut integer, strides) = (head.i64()?, places.start / STRIDE);
    for stride in 0..(count - 1) / STRIDE {
        let steps = head.i64()?.wrapping_add(usual_stride(least, radix));
        if stride < strides {
            integer = integer.wrapping_add(steps.wrapping_mul(factor));
        }
    }
    let from = strides * STRIDE;
    let wanted = read_digits(digits, groups, from..places.end, room);
    let mut at = 0usize;
    while !head.is_empty() && at < places.end {
        at = at.saturating_add(head.u64()? as usize);
        let outlier = head.i64()?;
        if let Some(digit) = at.checked_sub(from).and_then(|at| wanted.get_mut(at)) {
            *digit = outlier;
        }
    }
    let (before, wanted) = wanted.split_at(places.start - from);
    let skipped = before.iter().fold(0i64, |sum, digit| sum.wrapping_add(digit.wrapping_add(least)));
    integer = integer.wrapping_add(skipped.wrapping_mul(factor));
    Ok(wanted.iter().map(move |digit| {
        let next = integer.wrapping_add(digit.wrapping_add(least).wrapping_mul(factor));
        std::mem::replace(&mut integer, next)
    }))
}

#[inline(never)]
fn read_digits<'r>(
    bytes: &[u8],
    groups: Groups,
    places: Range<usize>,
    room: &'r mut Vec<i64>,
) -> &'r mut [i64] {
    let (first, skipped) = (places.start / groups.digits, places.start % groups.digits);
    let count = (skipped + places.len()).next_multiple_of(groups.digits);
    room.resize(room.len().max(count), 0);
    let (input, all) = (BitReader::at(bytes, first * groups.bits as usize), &mut room[..count]);
    // Constant arguments let the compiler unroll the inner loop, whose overhead would dominate for small
    // groups.
    match groups.digits {
        1 => groups.split(1, input, all),
        2 => groups.split(2, input, all),
        3 => groups.split(3, input, all),
        4 => groups.split(4, input, all),
        5 => groups.split(5, input, all),
        6 => groups.split(6, input, all),
        7 => groups.split(7, input, all),
        8 => groups.split(8, input, all),
        digits => groups.split(digits, input, all),
    }
    &mut room[skipped..][..places.len()]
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
    fn noise_takes_hardly_more_than_its_entropy_and_a_reset_some_bytes() {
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
        fn any_part_comes_back(
            (count, radix, cut, factor) in (2u64..800, any::<u64>(), 28u32..64, -3i64..4),
            outliers in prop::collection::vec((0usize..800, -(1i64 << 44)..1 << 44), 0..9),
            (a, b) in (0usize..800, 0usize..800),
        ) {
            let mut integers = counter(count, (radix >> cut) + 1);
            let count = integers.len();
            outliers.iter().for_each(|(at, integer)| integers[at % count] = *integer);
            integers.iter_mut().for_each(|integer| *integer *= factor);
            let Some(Encoded { head, digits }) = encode(&integers) else { return Err(TestCaseError::reject("wide")) };
            let (a, b, mut room) = (a % count, b % count, Vec::new());
            for places in [a.min(b)..a.max(b) + 1, 0..count, count - 1..count] {
                prop_assert_eq!(decode((&head, &digits), count, places.clone(), &mut room).unwrap().collect::<Vec<_>>(), &integers[places]);
            }
        }

        #[test]
        fn damage_is_an_error_or_integers_but_no_panic(changes in prop::collection::vec(any::<(usize, u8)>(), 1..4), from in 0usize..600) {
            let Encoded { mut head, digits } = encode(&counter(600, 150)).unwrap();
            let len = head.len();
            changes.iter().for_each(|(at, byte)| head[at % len] = *byte);
            if let Ok(integers) = decode((&head, &digits), 600, from..600, &mut Vec::new()) {
                prop_assert_eq!(integers.count(), 600 - from);
            }
        }
    }
}
