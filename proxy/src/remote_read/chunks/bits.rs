//! A bit writer, and the integer and float encodings of Prometheus chunks.

/// Appends bits to a buffer, filling each byte from its most significant bit.
#[derive(Debug, Default)]
pub(super) struct BitWriter {
    bytes: Vec<u8>,
    /// Number of unused bits in the last byte.
    free_bits: u32,
}

/// The size classes of the varbit encoding in ascending order, as (prefix, prefix bits, value bits).
const VARBIT_BUCKETS: [(u64, u32, u32); 7] = [
    (0b10, 2, 3),
    (0b110, 3, 6),
    (0b1110, 4, 9),
    (0b1_1110, 5, 12),
    (0b11_1110, 6, 18),
    (0b111_1110, 7, 25),
    (0b1111_1110, 8, 56),
];

impl BitWriter {
    /// Creates a writer whose output starts with `header`.
    pub(super) fn with_header(header: &[u8]) -> Self {
        Self { bytes: header.to_vec(), free_bits: 0 }
    }

    pub(super) fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Stores the sample count in the first two bytes and returns the buffer.
    pub(super) fn finish(mut self, samples: u16) -> Vec<u8> {
        self.bytes[..2].copy_from_slice(&samples.to_be_bytes());
        self.bytes
    }

    pub(super) fn write_bit(&mut self, bit: bool) {
        self.write_bits(u64::from(bit), 1);
    }

    /// Writes the lowest `count` bits of `value`. `count` must be at most 64.
    pub(super) fn write_bits(&mut self, value: u64, count: u32) {
        let mut remaining = count;
        while remaining > 0 {
            if self.free_bits == 0 {
                self.bytes.push(0);
                self.free_bits = 8;
            }
            let width = remaining.min(self.free_bits);
            let field = (value >> (remaining - width)) & (u64::MAX >> (64 - width));
            if let Some(last) = self.bytes.last_mut() {
                *last |= (field << (self.free_bits - width)) as u8;
            }
            self.free_bits -= width;
            remaining -= width;
        }
    }

    pub(super) fn write_float(&mut self, value: f64) {
        self.write_bits(value.to_bits(), 64);
    }

    /// Writes a LEB128 varint: seven bits per byte, lowest first, with the top bit set if more bytes follow.
    pub(super) fn write_uvarint(&mut self, mut value: u64) {
        while value >= 0x80 {
            self.write_bits(value & 0x7f | 0x80, 8);
            value >>= 7;
        }
        self.write_bits(value, 8);
    }

    /// Like [`BitWriter::write_uvarint`], with zigzag encoding for the sign.
    pub(super) fn write_varint(&mut self, value: i64) {
        self.write_uvarint(((value << 1) ^ (value >> 63)) as u64);
    }

    /// Writes an unsigned integer in Prometheus' varbit encoding, which uses fewer bits for smaller values.
    pub(super) fn write_varbit_uint(&mut self, value: u64) {
        if value == 0 {
            return self.write_bit(false);
        }
        match VARBIT_BUCKETS.iter().find(|(_, _, value_bits)| value >> value_bits == 0) {
            Some((prefix, prefix_bits, value_bits)) => {
                self.write_bits(*prefix, *prefix_bits);
                self.write_bits(value, *value_bits);
            }
            None => {
                self.write_bits(0xff, 8);
                self.write_bits(value, 64);
            }
        }
    }

    /// Writes a signed integer in Prometheus' varbit encoding, which uses fewer bits for values near zero.
    pub(super) fn write_varbit_int(&mut self, value: i64) {
        if value == 0 {
            return self.write_bit(false);
        }
        match VARBIT_BUCKETS.iter().find(|(_, _, value_bits)| fits_in_bits(value, *value_bits)) {
            Some((prefix, prefix_bits, value_bits)) => {
                self.write_bits(*prefix, *prefix_bits);
                self.write_bits(value as u64, *value_bits);
            }
            None => {
                self.write_bits(0xff, 8);
                self.write_bits(value as u64, 64);
            }
        }
    }
}

/// Returns whether `value` fits in `bits` bits. Unlike two's complement, Prometheus' range has one more
/// positive value than negative values.
pub(super) fn fits_in_bits(value: i64, bits: u32) -> bool {
    let half = 1i64 << (bits - 1);
    (1 - half..=half).contains(&value)
}

/// Gorilla float compression: encodes each value as its XOR with the previous value.
#[derive(Clone, Copy, Debug)]
pub(super) struct XorEncoder {
    previous: f64,
    /// The leading and trailing zero counts that were last written. Later values reuse them if they fit.
    zero_counts: Option<(u32, u32)>,
}

impl XorEncoder {
    pub(super) fn new(first: f64) -> Self {
        Self { previous: first, zero_counts: None }
    }

    pub(super) fn write(&mut self, next: f64, out: &mut BitWriter) {
        let delta = next.to_bits() ^ self.previous.to_bits();
        self.previous = next;
        if delta == 0 {
            return out.write_bit(false);
        }
        out.write_bit(true);
        // The leading zero count is stored in five bits.
        let (leading, trailing) = (delta.leading_zeros().min(31), delta.trailing_zeros());
        if let Some((previous_leading, previous_trailing)) = self.zero_counts
            && leading >= previous_leading
            && trailing >= previous_trailing
        {
            out.write_bit(false);
            return out.write_bits(delta >> previous_trailing, 64 - previous_leading - previous_trailing);
        }
        self.zero_counts = Some((leading, trailing));
        let significant = 64 - leading - trailing;
        out.write_bit(true);
        out.write_bits(u64::from(leading), 5);
        // 64 overflows six bits and is stored as 0. This is unambiguous, because a nonzero XOR has at least
        // one significant bit.
        out.write_bits(u64::from(significant), 6);
        out.write_bits(delta >> trailing, significant);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_most_significant_bit_first() {
        let mut bits = BitWriter::with_header(&[0xab]);
        bits.write_bit(true);
        bits.write_bits(0b01, 2);
        bits.write_bits(0x1ff, 9);
        assert_eq!(bits.bytes, [0xab, 0b1011_1111, 0b1111_0000]);
        bits.write_bits(u64::MAX, 64);
        assert_eq!(bits.bytes.len(), 11);
        assert_eq!(bits.bytes[10], 0xf0);
    }

    #[test]
    fn signed_range_has_one_more_positive_value() {
        assert!(fits_in_bits(4, 3) && fits_in_bits(-3, 3) && !fits_in_bits(5, 3) && !fits_in_bits(-4, 3));
        let mut bits = BitWriter::default();
        bits.write_varbit_int(4);
        bits.write_varbit_int(-3);
        assert_eq!(bits.bytes, [0b1010_0101, 0b0100_0000 | 0b01 << 6]);
    }

    #[test]
    fn varints_match_protobuf() {
        let mut bits = BitWriter::default();
        bits.write_varint(-1);
        bits.write_varint(150);
        bits.write_uvarint(300);
        assert_eq!(bits.bytes, [0x01, 0xac, 0x02, 0xac, 0x02]);
    }
}
