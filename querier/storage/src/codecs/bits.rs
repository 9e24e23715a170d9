//! Bit packing of unsigned integers, least significant bit first.

/// Reads bit-packed integers. Reads past the end of the input return zeros.
pub(crate) struct BitReader<'a> {
    bytes: &'a [u8],
    bit_offset: usize,
}

/// The number of bits that [`BitReader::peek`] is guaranteed to return.
pub(crate) const PEEK_BITS: u32 = 56;

/// Returns a mask of the lowest `count` bits. `count` must be at most 63.
#[inline]
pub(crate) fn mask(count: u32) -> u64 {
    (1 << count) - 1
}

/// Returns the number of bits needed to represent `number`.
#[inline]
pub(crate) fn bit_width(number: u64) -> u32 {
    u64::BITS - number.leading_zeros()
}

impl<'a> BitReader<'a> {
    /// Creates a reader that starts at `bit_offset`.
    pub(crate) fn new(bytes: &'a [u8], bit_offset: usize) -> Self {
        Self { bytes, bit_offset }
    }

    /// Returns at least the next [`PEEK_BITS`] bits without consuming them.
    #[inline]
    pub(crate) fn peek(&self) -> u64 {
        let rest = self.bytes.get(self.bit_offset / 8..).unwrap_or_default();
        rest.first_chunk().map_or_else(|| read_partial_word(rest), |word| u64::from_le_bytes(*word))
            >> (self.bit_offset % 8)
    }

    #[inline]
    pub(crate) fn skip(&mut self, count: u32) {
        self.bit_offset += count as usize;
    }

    /// Reads `count` bits, at most 64.
    #[inline]
    pub(crate) fn read(&mut self, count: u32) -> u64 {
        let low_count = count.min(PEEK_BITS);
        let mut bits = self.peek() & mask(low_count);
        self.skip(low_count);
        if count > low_count {
            bits |= (self.peek() & mask(count - low_count)) << low_count;
            self.skip(count - low_count);
        }
        bits
    }
}

#[cold]
fn read_partial_word(bytes: &[u8]) -> u64 {
    bytes.iter().rev().fold(0, |word, byte| word << 8 | u64::from(*byte))
}

/// Packs integers of `width` bits each, at most [`PEEK_BITS`]. The last byte is padded with zeros.
pub(crate) fn pack(numbers: impl Iterator<Item = u64>, width: u32) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut pending = 0u64;
    let mut pending_bits = 0;
    for number in numbers {
        (pending, pending_bits) = (pending | number << pending_bits, pending_bits + width);
        bytes.extend_from_slice(&pending.to_le_bytes()[..pending_bits as usize / 8]);
        (pending, pending_bits) = (pending >> (pending_bits / 8 * 8), pending_bits % 8);
    }
    bytes.extend((pending_bits > 0).then_some(pending as u8));
    bytes
}
