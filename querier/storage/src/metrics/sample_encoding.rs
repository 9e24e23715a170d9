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
//! Only checkpoints store this encoding, and only the release that wrote a checkpoint reads it. Blocks on
//! disk use different codecs.

use tricord_model::codec::{CodecError, Reader, Writer};

use super::chunks::{BitRow, ChunkPool, RowBytes};
use crate::codecs::bits::{BitReader, PEEK_BITS, bit_width, mask};
use crate::codecs::floats::POWERS_OF_TEN;
use crate::codecs::integers::{zigzag_decode, zigzag_encode};

/// Encodes the samples of one series in arrival order. Timestamps are millisecond offsets and may be out of
/// order.
#[derive(Clone, Copy, Debug, Default)]
#[repr(Rust, packed(4))]
pub(crate) struct SampleEncoder {
    /// The last value, as a scaled integer or as float bits, depending on the layout.
    last: u64,
    len: u32,
    /// The last timestamp offset.
    offset: u32,
    /// The difference between the last two timestamps.
    step: u32,
    row: BitRow,
    layout: ValueLayout,
    /// Approximate number of bits that a narrower layout would have saved recently.
    wasted_bits: u8,
    /// Whether any timestamp is out of order or duplicated.
    is_unsorted: bool,
    /// Whether the start of the row is in a scratch file.
    is_spilled: bool,
}

/// The parameters for encoding value differences.
#[derive(Clone, Copy, Debug, Default)]
struct ValueLayout {
    /// Number of decimal places, or [`XOR_SCALE`].
    scale: u8,
    /// Number of bits per difference.
    width: u8,
    /// For decimals, 1 if differences are signed. For XOR encoding, the number of trailing zero bits that are
    /// omitted.
    shift: u8,
}

/// The scale that selects XOR encoding, for values that are not decimals.
const XOR_SCALE: u8 = POWERS_OF_TEN.len() as u8;
const SCALE_BITS: u32 = 4;
const WIDTH_BITS: u32 = 7;
/// Unused bits per sample that do not count as waste, because differences vary in size.
const TOLERATED_WASTE_BITS: u32 = 3;
/// When the accumulated waste exceeds this value, a new layout is worth its encoding cost.
const MAX_WASTE_BITS: u8 = 32;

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

impl ValueLayout {
    /// Returns the nearest scaled integer, or the float's bits for XOR encoding.
    #[inline]
    fn to_nearest_number(self, value: f64) -> u64 {
        let power = POWERS_OF_TEN.get(usize::from(self.scale));
        power.map_or(value.to_bits(), |power| ((value * power).round_ties_even() as i64).cast_unsigned())
    }

    #[inline]
    fn to_value(self, number: u64) -> f64 {
        let power = POWERS_OF_TEN.get(usize::from(self.scale));
        power.map_or(f64::from_bits(number), |power| number.cast_signed() as f64 / power)
    }

    /// Converts a value like [`Self::to_nearest_number`], but returns `None` unless it round-trips exactly.
    #[inline]
    fn to_exact_number(self, value: f64) -> Option<u64> {
        Some(self.to_nearest_number(value))
            .filter(|number| self.to_value(*number).to_bits() == value.to_bits())
    }

    /// Returns the difference to encode. A difference that does not suit `shift` becomes very wide, which
    /// forces a new layout.
    #[inline]
    fn difference(self, last: u64, number: u64) -> u64 {
        match (self.scale, self.shift) {
            (XOR_SCALE, shift) => (last ^ number).rotate_right(shift.into()),
            (_, 0) => number.wrapping_sub(last),
            _ => zigzag_encode(number.wrapping_sub(last).cast_signed()),
        }
    }

    /// The inverse of [`ValueLayout::difference`].
    #[inline]
    fn apply_difference(self, last: u64, difference: u64) -> u64 {
        match (self.scale, self.shift) {
            (XOR_SCALE, shift) => last ^ difference.rotate_left(shift.into()),
            (_, 0) => last.wrapping_add(difference),
            _ => last.wrapping_add_signed(zigzag_decode(difference)),
        }
    }

    fn shift_bits(scale: u8) -> u32 {
        if scale == XOR_SCALE { 6 } else { 1 }
    }

    fn read(input: &mut BitReader<'_>) -> Self {
        let scale = input.read(SCALE_BITS) as u8;
        let width = input.read(WIDTH_BITS) as u8;
        Self { scale, width, shift: input.read(Self::shift_bits(scale)) as u8 }
    }
}

impl SampleEncoder {
    /// Maximum bytes that [`EncodedSamples::pack`] writes in addition to the chunks: two varints and the
    /// pending bits.
    pub(crate) const MAX_PACKED_OVERHEAD_BYTES: usize = 14;

    /// Returns the number of samples.
    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.len as usize
    }

    /// Returns a readable view of the samples.
    #[inline]
    pub(crate) fn floats<'a>(&self, chunks: &'a ChunkPool) -> EncodedSamples<'a> {
        let Self { len, is_unsorted, is_spilled, row, .. } = *self;
        EncodedSamples { len, is_unsorted, is_spilled, bits: BitStorage::Chunked(row, chunks) }
    }

    /// Detaches the row from its chunks after its [complete bytes](EncodedSamples::copy_complete_bytes) were
    /// spilled.
    pub(crate) fn mark_spilled(&mut self) {
        (self.row, self.is_spilled) = (self.row.without_words(), true);
    }

    /// Encodes the state of the encoder for a checkpoint, without its chunks.
    #[inline]
    pub(super) fn encode(&self, out: &mut Writer<'_>) {
        let Self { last, len, offset, step, row, layout, wasted_bits, is_unsorted, is_spilled } = *self;
        out.u64(last);
        [len, offset, step].into_iter().for_each(|number| out.u64(u64::from(number)));
        row.encode(out);
        let flags = u8::from(is_spilled) << 1 | u8::from(is_unsorted);
        out.raw(&[layout.scale, layout.width, layout.shift, wasted_bits, flags]);
    }

    /// Decodes the output of [`SampleEncoder::encode`].
    #[inline]
    pub(super) fn decode(input: &mut Reader<'_>) -> Result<Self, CodecError> {
        let last = input.u64()?;
        let len = input.u32()?;
        let offset = input.u32()?;
        let step = input.u32()?;
        let row = BitRow::decode(input)?;
        let layout = ValueLayout { scale: input.u8()?, width: input.u8()?, shift: input.u8()? };
        let wasted_bits = input.u8()?;
        let flags = input.u8()?;
        let is_unsorted = flags & 1 != 0;
        let is_spilled = flags & 2 != 0;
        Ok(Self { last, len, offset, step, row, layout, wasted_bits, is_unsorted, is_spilled })
    }

    /// Removes all samples and releases their chunks.
    pub(crate) fn clear(&mut self, chunks: &mut ChunkPool) {
        chunks.release(std::mem::take(self).row);
    }

    /// Appends a sample.
    #[inline]
    pub(crate) fn push(&mut self, chunks: &mut ChunkPool, offset: u32, value: f64) {
        let step = offset.wrapping_sub(self.offset);
        self.is_unsorted |= self.len > 0 && offset <= self.offset;
        let width = u32::from(self.layout.width);
        match self.try_current_layout(value) {
            Some(difference) if step == self.step && width < u32::BITS => {
                chunks.put(&mut self.row, (difference as u32) << 1, width + 1);
            }
            fitted => self.push_slow(chunks, step, value, fitted),
        }
        (self.offset, self.step) = (offset, step);
        self.len += 1;
    }

    /// Advances to `value` and returns the difference to encode. Returns `None` if the current layout does
    /// not fit the value or wastes too many bits.
    #[inline]
    fn try_current_layout(&mut self, value: f64) -> Option<u64> {
        let number = self.layout.to_exact_number(value)?;
        let difference = self.layout.difference(self.last, number);
        let mut unused = u32::from(self.layout.width).checked_sub(bit_width(difference))?;
        if self.layout.scale == XOR_SCALE {
            unused += difference.trailing_zeros() % u64::BITS;
        }
        // For a constant value, every bit counts as waste.
        let tolerated = if difference == 0 && unused > 0 { 0 } else { TOLERATED_WASTE_BITS };
        let wasted_bits = (u32::from(self.wasted_bits) + unused).saturating_sub(tolerated);
        if wasted_bits > u32::from(MAX_WASTE_BITS) {
            return None;
        }
        (self.last, self.wasted_bits) = (number, wasted_bits as u8);
        Some(difference)
    }

    /// Advances to `value` with the layout that fits it best, and returns the difference to encode.
    fn choose_layout(&mut self, value: f64) -> u64 {
        let old = self.layout;
        // Try the current scale first, so that an occasional trailing zero does not change it.
        let scales = [old.scale % XOR_SCALE].into_iter().chain(0..XOR_SCALE);
        let mut decimals = scales.map(|scale| ValueLayout { scale, ..old });
        let mut new = decimals
            .find(|layout| layout.to_exact_number(value).is_some())
            .unwrap_or(ValueLayout { scale: XOR_SCALE, ..old });

        let last = new.to_nearest_number(old.to_value(self.last));
        let number = new.to_nearest_number(value);
        new.shift = match new.scale {
            XOR_SCALE => ((last ^ number).trailing_zeros() % u64::BITS) as u8,
            _ => {
                u8::from(number.cast_signed() < last.cast_signed() || old.scale != XOR_SCALE && old.shift > 0)
            }
        };
        let difference = new.difference(last, number);
        new.width = bit_width(difference) as u8;

        // The first value does not predict the size of later differences, so let its layout be replaced
        // early.
        (self.layout, self.last, self.wasted_bits) =
            (new, number, if self.len == 0 { MAX_WASTE_BITS } else { 0 });
        difference
    }

    /// Appends a sample that changes the step or the layout, or whose difference is at least 32 bits wide.
    #[inline(never)]
    fn push_slow(&mut self, chunks: &mut ChunkPool, step: u32, value: f64, fitted: Option<u64>) {
        let (kind, time) = match i8::try_from(step.wrapping_sub(self.step).cast_signed()) {
            Ok(0) => (SAME_STEP, 0),
            Ok(change) => (NEAR_STEP, u32::from(change.cast_unsigned())),
            Err(_) if step <= u32::from(u16::MAX) => (SHORT_STEP, step),
            Err(_) => (LONG_STEP, step),
        };

        let difference = fitted.unwrap_or_else(|| self.choose_layout(value));
        let ValueLayout { scale, width, shift } = self.layout;
        let row = &mut self.row;
        if kind == SAME_STEP && fitted.is_some() {
            chunks.put(row, 0, 1);
        } else {
            chunks.put(row, 1 | kind << 1 | u32::from(fitted.is_none()) << 3, 4);
            chunks.put(row, time, TIME_BITS[kind as usize]);
        }

        if fitted.is_none() {
            let layout = u32::from(scale) | (u32::from(width) | u32::from(shift) << WIDTH_BITS) << SCALE_BITS;
            chunks.put(row, layout, SCALE_BITS + WIDTH_BITS + ValueLayout::shift_bits(scale));
        }
        chunks.put_long(row, difference, width.into());
    }
}

/// Consecutive samples with the same value and time step. Most series are constant, and a query skips or copies such
/// samples together.
#[derive(Clone, Copy)]
pub(crate) struct ConstantRun {
    pub(crate) first_offset: u32,
    pub(crate) last_offset: u32,
    step: u32,
    pub(crate) len: u32,
    number: u64,
    layout: ValueLayout,
}

impl ConstantRun {
    #[inline]
    pub(crate) fn offsets(self) -> impl Iterator<Item = u32> {
        (0..self.len).map(move |index| self.first_offset.wrapping_add(self.step.wrapping_mul(index)))
    }

    /// Returns the value. Converting it takes a division, which skipped runs avoid.
    #[inline]
    pub(crate) fn value(self) -> f64 {
        self.layout.to_value(self.number)
    }
}

/// A read-only view of the encoded samples of a growing or packed column.
#[derive(Clone, Copy)]
pub(crate) struct EncodedSamples<'a> {
    len: u32,
    is_unsorted: bool,
    is_spilled: bool,
    /// The bits that are in memory.
    bits: BitStorage<'a>,
}

#[derive(Clone, Copy)]
enum BitStorage<'a> {
    Chunked(BitRow, &'a ChunkPool),
    /// The length of the column in bytes, and a slice that starts with the column.
    Packed(usize, &'a [u8]),
}

impl<'a> EncodedSamples<'a> {
    /// Appends the packed form, which [`EncodedSamples::from_packed`] reads, to `buffer`.
    pub(crate) fn pack(&self, buffer: &mut Vec<u8>) {
        let out = &mut Writer::new(buffer);
        let mut bytes = RowBytes::new();
        match self.bits {
            BitStorage::Chunked(row, chunks) => chunks.copy_exact(row, &mut bytes),
            BitStorage::Packed(..) => self.copy_complete_bytes(&mut bytes),
        }
        out.u64(u64::from(self.len) << 2 | u64::from(self.is_spilled) << 1 | u64::from(self.is_unsorted));
        out.bytes(&bytes);
    }

    /// Returns a view of the samples that [`EncodedSamples::pack`] wrote at the start of `bytes`.
    pub(crate) fn from_packed(bytes: &'a [u8]) -> Self {
        let mut input = Reader::new(bytes);
        let header = input.u64().unwrap_or(0);
        let byte_len = input.u64().unwrap_or(0);
        let bits = BitStorage::Packed(byte_len as usize, input.rest());
        Self { len: (header >> 2) as u32, is_spilled: header & 2 != 0, is_unsorted: header & 1 != 0, bits }
    }

    /// Appends the in-memory bytes that later samples cannot change to `buffer`.
    pub(crate) fn copy_complete_bytes(&self, buffer: &mut RowBytes) {
        match self.bits {
            BitStorage::Chunked(row, chunks) => chunks.copy_words(row, buffer),
            BitStorage::Packed(byte_len, bytes) => buffer.extend_from_slice(&bytes[..byte_len]),
        }
    }

    /// Returns the view of a packed column after all of its bytes were spilled.
    pub(crate) fn into_spilled(self) -> Self {
        Self { is_spilled: true, bits: BitStorage::Packed(0, &[]), ..self }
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

    /// Calls `visit` with each run in arrival order, until it returns `false`. `buffer` must contain the spilled
    /// bytes, if there are any.
    #[inline]
    pub(crate) fn read_runs(&self, buffer: &mut RowBytes, mut visit: impl FnMut(ConstantRun) -> bool) {
        let bytes = match self.bits {
            // The bytes after the column are harmless, and let the bit reader use its fast path up to the
            // last sample.
            BitStorage::Packed(_, bytes) if buffer.is_empty() => bytes,
            BitStorage::Packed(..) => {
                self.copy_complete_bytes(buffer);
                buffer.extend_from_slice(&[0; size_of::<u128>()]);
                buffer
            }
            BitStorage::Chunked(row, chunks) => {
                chunks.copy_padded(row, buffer);
                buffer
            }
        };

        let input = &mut BitReader::new(bytes, 0);
        let mut offset = 0u32;
        let mut step = 0u32;
        let mut last = 0u64;
        let mut layout = ValueLayout::default();

        let mut remaining = self.len;
        while remaining > 0 {
            let next = input.peek();
            let width = u32::from(layout.width);
            let mut len = 1;
            let difference = if next & 1 == 0 && width == 0 {
                len = next.trailing_zeros().min(PEEK_BITS).min(remaining);
                input.skip(len);
                0
            } else if next & 1 == 0 && width < PEEK_BITS {
                input.skip(width + 1);
                next >> 1 & mask(width)
            } else {
                if input.read(1) == 1 {
                    let kind = input.read(2) as u32;
                    let has_layout = input.read(1) == 1;
                    let time = input.read(TIME_BITS[kind as usize]) as u32;
                    step =
                        if kind <= NEAR_STEP { step.wrapping_add_signed((time as i8).into()) } else { time };
                    if has_layout {
                        let value = layout.to_value(last);
                        layout = ValueLayout::read(input);
                        last = layout.to_nearest_number(value);
                    }
                }
                input.read(layout.width.into())
            };

            let first_offset = offset.wrapping_add(step);
            offset = offset.wrapping_add(step.wrapping_mul(len));
            last = layout.apply_difference(last, difference);
            remaining -= len;
            if !visit(ConstantRun { first_offset, last_offset: offset, step, len, number: last, layout }) {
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

    fn decode_all(floats: EncodedSamples<'_>) -> Vec<(u32, u64)> {
        let mut decoded = Vec::new();
        floats.read_runs(&mut RowBytes::new(), |run| {
            decoded.extend(run.offsets().map(|offset| (offset, run.value().to_bits())));
            true
        });
        decoded
    }

    fn any_value() -> impl Strategy<Value = u64> {
        let special = [-0.0, STALE_NAN, f64::INFINITY, i64::MAX as f64, i64::MIN as f64, 1e300, 5e-324];
        prop_oneof![
            3 => Just(0u64),
            3 => (0u32..2000).prop_map(|n| f64::from(n).to_bits()),
            3 => (any::<i64>(), 0..64, 0..12).prop_map(|(n, shift, scale)| ((n >> shift) as f64 / 10f64.powi(scale)).to_bits()),
            2 => any::<u64>(),
            1 => prop::sample::select(special.map(f64::to_bits).to_vec()),
            1 => (any::<u8>(), 0u32..8).prop_map(|(byte, byte_index)| u64::from(byte) << (8 * byte_index)),
        ]
    }

    fn any_time() -> impl Strategy<Value = u32> {
        prop_oneof![4 => Just(15_000u32), 2 => 14_900u32..15_100, 1 => any::<u32>(), 1 => 0u32..3]
    }

    proptest! {
        /// The encoders share one pool and reuse each other's released chunks.
        #[test]
        fn samples_round_trip(
            samples in prop::collection::vec((0usize..3, any_time(), any_value(), 1usize..4, 0..60), 0..600),
        ) {
            let mut chunks = ChunkPool::default();
            let mut encoders: [(SampleEncoder, Vec<(u32, u64)>); 3] = Default::default();
            for (index, step, bits, repeats, clear_roll) in samples {
                let (encoder, expected) = &mut encoders[index];
                if clear_roll == 0 {
                    encoder.clear(&mut chunks);
                    expected.clear();
                }
                for _ in 0..repeats {
                    let offset = expected.last().map_or(0, |last| last.0).wrapping_add(step);
                    encoder.push(&mut chunks, offset, f64::from_bits(bits));
                    expected.push((offset, bits));
                }
            }
            for (encoder, expected) in &mut encoders {
                let mut packed = Vec::new();
                encoder.floats(&chunks).pack(&mut packed);
                packed.extend([0xff; 16]);
                for floats in [encoder.floats(&chunks), EncodedSamples::from_packed(&packed)] {
                    prop_assert_eq!(decode_all(floats), &expected[..]);
                    prop_assert_eq!(floats.len(), expected.len());
                    prop_assert_eq!(floats.is_unsorted(), !expected.is_sorted_by(|a, b| a.0 < b.0));
                }
                encoder.clear(&mut chunks);
            }
            prop_assert_eq!(chunks.bytes(), 0);
        }
    }

    #[test]
    fn every_xor_shift_and_width_round_trips() {
        for first in 0..64 {
            for last in first..64 {
                let (mut encoder, mut chunks) = (SampleEncoder::default(), ChunkPool::default());
                let xor = 1 << first | 1 << last;
                let samples: Vec<(u32, u64)> = (0..).zip([xor, 0, xor, xor, 1]).collect();
                samples
                    .iter()
                    .for_each(|(offset, bits)| encoder.push(&mut chunks, *offset, f64::from_bits(*bits)));
                assert_eq!(decode_all(encoder.floats(&chunks)), samples);
            }
        }
    }

    /// Returns the chunk memory used by 120 samples, which is one window at a 15-second interval.
    fn encoded_bytes(value: impl Fn(u32) -> f64) -> usize {
        let (mut encoder, mut chunks) = (SampleEncoder::default(), ChunkPool::default());
        (0..120).for_each(|n| encoder.push(&mut chunks, n * 15_000, value(n)));
        chunks.bytes()
    }

    #[test]
    fn constants_and_counters_encode_compactly() {
        assert_eq!(encoded_bytes(|_| 42.5), 32);
        let counter = |n: u32| f64::from(1_000_000_000 + n * 60 + n * n % 53) / 100.0;
        assert!(encoded_bytes(counter) <= 160, "{}", encoded_bytes(counter));
        let with_stale_marker = encoded_bytes(|n| if n == 9 { STALE_NAN } else { counter(n) });
        assert!(
            with_stale_marker <= 224,
            "a stale marker should widen only a few samples: {with_stale_marker} bytes"
        );
    }

    #[test]
    fn read_stops_when_visitor_returns_false() {
        let (mut encoder, mut chunks, mut seen) = (SampleEncoder::default(), ChunkPool::default(), 0);
        (0..1000).for_each(|n| encoder.push(&mut chunks, n, f64::from(n)));
        encoder.floats(&chunks).read_runs(&mut RowBytes::new(), |_| {
            seen += 1;
            seen < 700
        });
        assert_eq!(seen, 700);
    }
}
