//! The in-memory encoding of the timestamps and floats of one series. Samples are appended to a row of bits
//! and decoded from its start.
//!
//! Most values are decimals with few digits, and are stored as the difference between scaled integers. Any
//! other value is stored as the XOR with the previous value. A sample has one of two forms:
//!
//! - If the time step is unchanged and the value fits the current [`ValueLayout`]: a zero bit, then the
//!   difference.
//! - Otherwise: a one bit, two bits for the step encoding, and one bit for whether a new layout follows. Then
//!   come the step, the layout and the difference.
//!
//! This encoding never outlives the process. Blocks on disk use different codecs.

use tricord_model::codec::{Reader, Writer};

use super::chunks::{Chunks, Row, RowBytes};
use crate::block::bits::{BitReader, PEEK_BITS, mask, width};
use crate::block::floats::POWERS;
use crate::block::integers::{fold, unfold};

/// Encodes the samples of one series in arrival order. Timestamps are millisecond offsets and may be out of
/// order.
#[derive(Clone, Copy, Debug, Default)]
#[repr(Rust, packed(4))]
pub(crate) struct Stream {
    /// The last value, as a scaled integer or as float bits, depending on the layout.
    last: u64,
    len: u32,
    /// The last timestamp offset.
    offset: u32,
    /// The difference between the last two timestamps.
    step: u32,
    row: Row,
    layout: Layout,
    /// Approximate number of bits that a narrower layout would have saved recently.
    waste: u8,
    /// Whether any timestamp is out of order or duplicated.
    is_unsorted: bool,
    /// Whether the start of the row is in a scratch file.
    is_spilled: bool,
}

/// The parameters for encoding value differences.
#[derive(Clone, Copy, Debug, Default)]
struct Layout {
    /// Number of decimal places, or [`XOR_SCALE`].
    scale: u8,
    /// Number of bits per difference.
    width: u8,
    /// For decimals, 1 if differences are signed. For XOR encoding, the number of trailing zero bits that are
    /// omitted.
    shift: u8,
}

/// The scale that selects XOR encoding, for values that are not decimals.
const XOR: u8 = POWERS.len() as u8;
const SCALE_BITS: u32 = 4;
const WIDTH_BITS: u32 = 7;
/// Unused bits per sample that do not count as waste, because differences vary in size.
const USUAL_WASTE: u32 = 3;
/// When the accumulated waste exceeds this value, a new layout is worth its encoding cost.
const MAX_WASTE: u8 = 32;

/// The time step is unchanged.
const SAME_STEP: u32 = 0;
/// The change of the step follows as a signed byte.
const NEAR_STEP: u32 = 1;
/// The step follows in 16 bits.
const SHORT_STEP: u32 = 2;
/// The step follows in 32 bits.
const LONG_STEP: u32 = 3;
/// Number of bits that follow for each step encoding.
const TIME_BITS: [u32; 4] = [0, 8, 16, 32];

impl Layout {
    /// Returns the nearest scaled integer, or the float's bits for XOR encoding.
    #[inline]
    fn nearest(self, value: f64) -> u64 {
        let power = POWERS.get(usize::from(self.scale));
        power.map_or(value.to_bits(), |power| ((value * power).round_ties_even() as i64).cast_unsigned())
    }

    #[inline]
    fn value(self, number: u64) -> f64 {
        let power = POWERS.get(usize::from(self.scale));
        power.map_or(f64::from_bits(number), |power| number.cast_signed() as f64 / power)
    }

    /// Converts a value like [`Self::to_nearest_number`], but returns `None` unless it round-trips exactly.
    #[inline]
    fn number(self, value: f64) -> Option<u64> {
        Some(self.nearest(value)).filter(|number| self.value(*number).to_bits() == value.to_bits())
    }

    /// Returns the difference to encode. A difference that does not suit `shift` becomes very wide, which
    /// forces a new layout.
    #[inline]
    fn difference(self, last: u64, number: u64) -> u64 {
        match (self.scale, self.shift) {
            (XOR, shift) => (last ^ number).rotate_right(shift.into()),
            (_, 0) => number.wrapping_sub(last),
            _ => fold(number.wrapping_sub(last).cast_signed()),
        }
    }

    /// The inverse of [`ValueLayout::difference`].
    #[inline]
    fn next(self, last: u64, difference: u64) -> u64 {
        match (self.scale, self.shift) {
            (XOR, shift) => last ^ difference.rotate_left(shift.into()),
            (_, 0) => last.wrapping_add(difference),
            _ => last.wrapping_add_signed(unfold(difference)),
        }
    }

    fn shift_bits(scale: u8) -> u32 {
        if scale == XOR { 6 } else { 1 }
    }

    fn read(input: &mut BitReader<'_>) -> Self {
        let (scale, width) = (input.take(SCALE_BITS) as u8, input.take(WIDTH_BITS) as u8);
        Self { scale, width, shift: input.take(Self::shift_bits(scale)) as u8 }
    }
}

impl Stream {
    /// Maximum bytes that [`EncodedSamples::pack`] writes in addition to the chunks: two varints and the
    /// pending bits.
    pub(crate) const PACKED_EXTRA: usize = 14;

    /// Returns the number of samples.
    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.len as usize
    }

    /// Returns a readable view of the samples.
    #[inline]
    pub(crate) fn floats<'a>(&self, chunks: &'a Chunks) -> Floats<'a> {
        let Self { len, is_unsorted, is_spilled, row, .. } = *self;
        Floats { len, is_unsorted, is_spilled, bits: Bits::Chunked(row, chunks) }
    }

    /// Detaches the row from its chunks after its [complete bytes](EncodedSamples::copy_complete_bytes) were
    /// spilled.
    pub(crate) fn spilled(&mut self) {
        (self.row, self.is_spilled) = (self.row.without_words(), true);
    }

    /// Removes all samples and releases their chunks.
    pub(crate) fn clear(&mut self, chunks: &mut Chunks) {
        chunks.release(std::mem::take(self).row);
    }

    /// Appends a sample.
    #[inline]
    pub(crate) fn push(&mut self, chunks: &mut Chunks, offset: u32, value: f64) {
        let step = offset.wrapping_sub(self.offset);
        self.is_unsorted |= self.len > 0 && offset <= self.offset;
        let width = u32::from(self.layout.width);
        match self.fit(value) {
            Some(difference) if step == self.step && width < u32::BITS => {
                chunks.put(&mut self.row, (difference as u32) << 1, width + 1);
            }
            fitted => self.push_change(chunks, step, value, fitted),
        }
        (self.offset, self.step) = (offset, step);
        self.len += 1;
    }

    /// Advances to `value` and returns the difference to encode. Returns `None` if the current layout does
    /// not fit the value or wastes too many bits.
    #[inline]
    fn fit(&mut self, value: f64) -> Option<u64> {
        let number = self.layout.number(value)?;
        let difference = self.layout.difference(self.last, number);
        let mut unused = u32::from(self.layout.width).checked_sub(width(difference))?;
        if self.layout.scale == XOR {
            unused += difference.trailing_zeros() % u64::BITS;
        }
        // For a constant value, every bit counts as waste.
        let usual = if difference == 0 && unused > 0 { 0 } else { USUAL_WASTE };
        let waste = (u32::from(self.waste) + unused).saturating_sub(usual);
        if waste > u32::from(MAX_WASTE) {
            return None;
        }
        (self.last, self.waste) = (number, waste as u8);
        Some(difference)
    }

    /// Advances to `value` with the layout that fits it best, and returns the difference to encode.
    fn refit(&mut self, value: f64) -> u64 {
        let old = self.layout;
        // Try the current scale first, so that an occasional trailing zero does not change it.
        let scales = [old.scale % XOR].into_iter().chain(0..XOR);
        let mut decimals = scales.map(|scale| Layout { scale, ..old });
        let mut new =
            decimals.find(|layout| layout.number(value).is_some()).unwrap_or(Layout { scale: XOR, ..old });
        let (last, number) = (new.nearest(old.value(self.last)), new.nearest(value));
        new.shift = match new.scale {
            XOR => ((last ^ number).trailing_zeros() % u64::BITS) as u8,
            _ => u8::from(number.cast_signed() < last.cast_signed() || old.scale != XOR && old.shift > 0),
        };
        let difference = new.difference(last, number);
        new.width = width(difference) as u8;
        // The first value does not predict the size of later differences, so let its layout be replaced
        // early.
        (self.layout, self.last, self.waste) = (new, number, if self.len == 0 { MAX_WASTE } else { 0 });
        difference
    }

    /// Appends a sample that changes the step or the layout, or whose difference is at least 32 bits wide.
    fn push_change(&mut self, chunks: &mut Chunks, step: u32, value: f64, fitted: Option<u64>) {
        let (kind, time) = match i8::try_from(step.wrapping_sub(self.step).cast_signed()) {
            Ok(0) => (SAME_STEP, 0),
            Ok(change) => (NEAR_STEP, u32::from(change.cast_unsigned())),
            Err(_) if step <= u32::from(u16::MAX) => (SHORT_STEP, step),
            Err(_) => (LONG_STEP, step),
        };
        let difference = fitted.unwrap_or_else(|| self.refit(value));
        let (Layout { scale, width, shift }, row) = (self.layout, &mut self.row);
        if kind == SAME_STEP && fitted.is_some() {
            chunks.put(row, 0, 1);
        } else {
            chunks.put(row, 1 | kind << 1 | u32::from(fitted.is_none()) << 3, 4);
            chunks.put(row, time, TIME_BITS[kind as usize]);
        }
        if fitted.is_none() {
            let layout = u32::from(scale) | (u32::from(width) | u32::from(shift) << WIDTH_BITS) << SCALE_BITS;
            chunks.put(row, layout, SCALE_BITS + WIDTH_BITS + Layout::shift_bits(scale));
        }
        chunks.put_long(row, difference, width.into());
    }
}

/// A read-only view of the encoded samples of a growing or packed column.
#[derive(Clone, Copy)]
pub(crate) struct Floats<'a> {
    len: u32,
    is_unsorted: bool,
    is_spilled: bool,
    /// The bits that are in memory.
    bits: Bits<'a>,
}

#[derive(Clone, Copy)]
enum Bits<'a> {
    Chunked(Row, &'a Chunks),
    /// The length of the column in bytes, and a slice that starts with the column.
    Packed(usize, &'a [u8]),
}

impl<'a> Floats<'a> {
    /// Appends the packed form, which [`EncodedSamples::from_packed`] reads, to `buffer`.
    pub(crate) fn pack(&self, into: &mut Vec<u8>) {
        let (out, mut bytes) = (&mut Writer::new(into), RowBytes::new());
        match self.bits {
            Bits::Chunked(row, chunks) => chunks.copy(row, &mut bytes),
            Bits::Packed(..) => self.settled(&mut bytes),
        }
        out.u64(u64::from(self.len) << 2 | u64::from(self.is_spilled) << 1 | u64::from(self.is_unsorted));
        out.bytes(&bytes);
    }

    /// Returns a view of the samples that [`EncodedSamples::pack`] wrote at the start of `bytes`.
    pub(crate) fn packed(bytes: &'a [u8]) -> Self {
        let mut input = Reader::new(bytes);
        let (head, own) = (input.u64().unwrap_or(0), input.u64().unwrap_or(0));
        let bits = Bits::Packed(own as usize, input.rest());
        Self { len: (head >> 2) as u32, is_spilled: head & 2 != 0, is_unsorted: head & 1 != 0, bits }
    }

    /// Appends the in-memory bytes that later samples cannot change to `buffer`.
    pub(crate) fn settled(&self, into: &mut RowBytes) {
        match self.bits {
            Bits::Chunked(row, chunks) => chunks.words(row, into),
            Bits::Packed(own, bytes) => into.extend_from_slice(&bytes[..own]),
        }
    }

    /// Returns the view of a packed column after all of its bytes were spilled.
    pub(crate) fn all_spilled(self) -> Self {
        Self { is_spilled: true, bits: Bits::Packed(0, &[]), ..self }
    }

    /// Returns whether the start of the row is in a scratch file.
    #[inline]
    pub(crate) fn is_spilled(&self) -> bool {
        self.is_spilled
    }

    /// Returns the number of samples.
    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.len as usize
    }

    /// Returns whether any timestamp is out of order or duplicated.
    #[inline]
    pub(crate) fn is_unsorted(&self) -> bool {
        self.is_unsorted
    }

    /// Calls `visit` with each offset and value in arrival order, until it returns `false`. `buffer` must
    /// contain the spilled bytes, if there are any.
    #[inline]
    pub(crate) fn read(&self, joined: &mut RowBytes, mut each: impl FnMut(u32, f64) -> bool) {
        let bytes = match self.bits {
            // The bytes after the column are harmless, and let the bit reader use its fast path up to the
            // last sample.
            Bits::Packed(_, bytes) if joined.is_empty() => bytes,
            Bits::Packed(..) => {
                self.settled(joined);
                joined.extend_from_slice(&[0; size_of::<u128>()]);
                joined
            }
            Bits::Chunked(row, chunks) => {
                chunks.read(row, joined);
                joined
            }
        };
        let input = &mut BitReader::at(bytes, 0);
        let (mut offset, mut step, mut last, mut layout) = (0u32, 0u32, 0u64, Layout::default());
        for _ in 0..self.len {
            let (next, width) = (input.peek(), u32::from(layout.width));
            let difference = if next & 1 == 0 && width < PEEK_BITS {
                input.skip(width + 1);
                next >> 1 & mask(width)
            } else {
                if input.take(1) == 1 {
                    let (kind, has_layout) = (input.take(2) as u32, input.take(1) == 1);
                    let time = input.take(TIME_BITS[kind as usize]) as u32;
                    step =
                        if kind <= NEAR_STEP { step.wrapping_add_signed((time as i8).into()) } else { time };
                    if has_layout {
                        let value = layout.value(last);
                        layout = Layout::read(input);
                        last = layout.nearest(value);
                    }
                }
                input.take(layout.width.into())
            };
            (offset, last) = (offset.wrapping_add(step), layout.next(last, difference));
            if !each(offset, layout.value(last)) {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use tricord_model::STALE_NAN;

    use super::*;

    fn all(floats: Floats<'_>) -> Vec<(u32, u64)> {
        let mut read = Vec::new();
        floats.read(&mut RowBytes::new(), |offset, value| {
            read.push((offset, value.to_bits()));
            true
        });
        read
    }

    fn any_value() -> impl Strategy<Value = u64> {
        let odd = [-0.0, STALE_NAN, f64::INFINITY, i64::MAX as f64, i64::MIN as f64, 1e300, 5e-324];
        prop_oneof![
            3 => Just(0u64),
            3 => (0u32..2000).prop_map(|n| f64::from(n).to_bits()),
            3 => (any::<i64>(), 0..64, 0..12).prop_map(|(n, cut, scale)| ((n >> cut) as f64 / 10f64.powi(scale)).to_bits()),
            2 => any::<u64>(),
            1 => prop::sample::select(odd.map(f64::to_bits).to_vec()),
            1 => (any::<u8>(), 0u32..8).prop_map(|(byte, place)| u64::from(byte) << (8 * place)),
        ]
    }

    fn any_time() -> impl Strategy<Value = u32> {
        prop_oneof![4 => Just(15_000u32), 2 => 14_900u32..15_100, 1 => any::<u32>(), 1 => 0u32..3]
    }

    proptest! {
        /// The encoders share one pool and reuse each other's released chunks.
        #[test]
        fn what_is_pushed_is_read(
            samples in prop::collection::vec((0usize..3, any_time(), any_value(), 1usize..4, 0..60), 0..600),
        ) {
            let mut chunks = Chunks::default();
            let mut streams: [(Stream, Vec<(u32, u64)>); 3] = Default::default();
            for (which, step, bits, repeats, fate) in samples {
                let (stream, expected) = &mut streams[which];
                if fate == 0 {
                    stream.clear(&mut chunks);
                    expected.clear();
                }
                for _ in 0..repeats {
                    let offset = expected.last().map_or(0, |last| last.0).wrapping_add(step);
                    stream.push(&mut chunks, offset, f64::from_bits(bits));
                    expected.push((offset, bits));
                }
            }
            for (stream, expected) in &mut streams {
                let mut packed = Vec::new();
                stream.floats(&chunks).pack(&mut packed);
                packed.extend([0xff; 16]);
                for floats in [stream.floats(&chunks), Floats::packed(&packed)] {
                    prop_assert_eq!(all(floats), &expected[..]);
                    prop_assert_eq!(floats.len(), expected.len());
                    prop_assert_eq!(floats.is_unsorted(), !expected.is_sorted_by(|a, b| a.0 < b.0));
                }
                stream.clear(&mut chunks);
            }
            prop_assert_eq!(chunks.bytes(), 0);
        }
    }

    #[test]
    fn every_shape_of_a_change_comes_back() {
        for first in 0..64 {
            for last in first..64 {
                let (mut stream, mut chunks) = (Stream::default(), Chunks::default());
                let xor = 1 << first | 1 << last;
                let samples: Vec<(u32, u64)> = (0..).zip([xor, 0, xor, xor, 1]).collect();
                samples.iter().for_each(|(at, bits)| stream.push(&mut chunks, *at, f64::from_bits(*bits)));
                assert_eq!(all(stream.floats(&chunks)), samples);
            }
        }
    }

    /// Returns the chunk memory used by 120 samples, which is one window at a 15-second interval.
    fn bytes(value: impl Fn(u32) -> f64) -> usize {
        let (mut stream, mut chunks) = (Stream::default(), Chunks::default());
        (0..120).for_each(|n| stream.push(&mut chunks, n * 15_000, value(n)));
        chunks.bytes()
    }

    #[test]
    fn a_constant_takes_one_chunk_and_a_counter_about_a_byte_for_each_sample() {
        assert_eq!(bytes(|_| 42.5), 32);
        let counter = |n: u32| f64::from(1_000_000_000 + n * 60 + n * n % 53) / 100.0;
        assert!(bytes(counter) <= 160, "{}", bytes(counter));
        let marked = bytes(|n| if n == 9 { STALE_NAN } else { counter(n) });
        assert!(marked <= 224, "one odd value widens few others: {marked}");
    }

    #[test]
    fn reading_stops_when_told() {
        let (mut stream, mut chunks, mut seen) = (Stream::default(), Chunks::default(), 0);
        (0..1000).for_each(|n| stream.push(&mut chunks, n, 42.5));
        stream.floats(&chunks).read(&mut RowBytes::new(), |_, _| {
            seen += 1;
            seen < 700
        });
        assert_eq!(seen, 700);
    }
}
