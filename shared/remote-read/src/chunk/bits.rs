//! The bit-level encodings that all chunk formats share.

/// A decoded value, or the reason why the chunk is malformed.
pub(super) type DecodeResult<T> = Result<T, &'static str>;

/// Reads bits, most significant first.
pub(super) struct BitReader<'a> {
    bytes: &'a [u8],
    offset: usize,
}

impl<'a> BitReader<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, offset: 0 }
    }

    /// Returns the next 64 bits, padded with zeros.
    #[inline]
    fn peek(&self) -> u64 {
        let rest = self.bytes.get(self.offset / 8..).unwrap_or_default();
        let window = rest.first_chunk::<16>().copied().unwrap_or_else(|| {
            let mut padded = [0; 16];
            padded[..rest.len()].copy_from_slice(rest);
            padded
        });
        ((u128::from_be_bytes(window) << (self.offset % 8)) >> 64) as u64
    }

    #[inline]
    fn skip(&mut self, count: u32) -> DecodeResult<()> {
        self.offset += count as usize;
        if self.offset > self.bytes.len() * 8 { Err("truncated chunk") } else { Ok(()) }
    }

    /// Reads up to 64 bits.
    #[inline]
    pub(super) fn read(&mut self, count: u32) -> DecodeResult<u64> {
        let value = self.peek().checked_shr(64 - count).unwrap_or(0);
        self.skip(count)?;
        Ok(value)
    }

    /// Counts the one bits before the next zero bit. After `max` one bits, no zero bit follows.
    #[inline]
    pub(super) fn read_unary(&mut self, max: u32) -> DecodeResult<usize> {
        let ones = self.peek().leading_ones().min(max);
        self.skip((ones + 1).min(max))?;
        Ok(ones as usize)
    }

    /// Reads a signed integer whose range has one more positive than negative value.
    #[inline]
    pub(super) fn read_signed(&mut self, count: u32) -> DecodeResult<i64> {
        let value = self.read(count)? as i64;
        let is_negative = (1..64).contains(&count) && value > (1 << (count - 1));
        Ok(if is_negative { value - (1 << count) } else { value })
    }

    pub(super) fn read_uvarint(&mut self) -> DecodeResult<u64> {
        let mut value = 0;
        for shift in (0..64).step_by(7) {
            let byte = self.read(8)?;
            value |= (byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(value);
            }
        }
        Err("invalid varint in chunk")
    }

    pub(super) fn read_varint(&mut self) -> DecodeResult<i64> {
        self.read_uvarint().map(tricord_model::protobuf::unzigzag)
    }

    fn read_varbit_width(&mut self) -> DecodeResult<u32> {
        Ok([0, 3, 6, 9, 12, 18, 25, 56, 64][self.read_unary(8)?])
    }

    pub(super) fn read_varbit_int(&mut self) -> DecodeResult<i64> {
        let width = self.read_varbit_width()?;
        self.read_signed(width)
    }

    pub(super) fn read_varbit_uint(&mut self) -> DecodeResult<u64> {
        let width = self.read_varbit_width()?;
        self.read(width)
    }
}

/// A float that is stored as the XOR with its previous value.
#[derive(Clone, Copy, Default)]
pub(super) struct XorValue {
    pub(super) bits: u64,
    /// The number of leading and trailing zero bits that the stored XOR omits.
    leading: u32,
    trailing: u32,
}

impl XorValue {
    pub(super) fn get(self) -> f64 {
        f64::from_bits(self.bits)
    }

    /// Reads the next value, which may be unchanged.
    #[inline]
    pub(super) fn read_next(&mut self, bits: &mut BitReader<'_>) -> DecodeResult<()> {
        match bits.read_unary(2)? {
            0 => Ok(()),
            ones => self.read_change(bits, ones == 2),
        }
    }

    #[inline]
    pub(super) fn read_change(&mut self, bits: &mut BitReader<'_>, has_new_width: bool) -> DecodeResult<()> {
        if has_new_width {
            let header = bits.read(11)? as u32;
            let width = if header & 63 == 0 { 64 } else { header & 63 };
            self.leading = header >> 6;
            self.trailing = (64 - self.leading).checked_sub(width).ok_or("invalid XOR width in chunk")?;
        }
        self.bits ^= bits.read(64 - self.leading - self.trailing)? << self.trailing;
        Ok(())
    }
}

/// An integer that is stored as a delta of deltas.
#[derive(Clone, Copy, Default)]
pub(super) struct DeltaValue {
    pub(super) value: i64,
    delta: i64,
}

impl DeltaValue {
    #[inline]
    pub(super) fn advance(&mut self, delta_of_delta: i64) {
        self.delta = self.delta.wrapping_add(delta_of_delta);
        self.value = self.value.wrapping_add(self.delta);
    }
}

/// Decodes the optional start timestamp that follows each sample.
pub(super) struct StartTimestamps {
    is_first_known: bool,
    /// The index from which every sample has a stored start timestamp, or 0 if it never changes.
    first_change: u64,
    /// The distance from the start timestamp to the previous sample.
    distance_ms: i64,
    previous_ms: i64,
    start_ms: i64,
}

impl StartTimestamps {
    /// Creates a decoder from the chunk's header byte, which is 0 if the chunk has no start timestamps.
    pub(super) fn new(header: u64) -> Self {
        let (is_first_known, first_change) = (header & 0x80 != 0, header & 0x7f);
        Self { is_first_known, first_change, distance_ms: 0, previous_ms: 0, start_ms: 0 }
    }

    /// Returns the start timestamp of sample number `index`, whose timestamp is `t_ms`.
    #[inline]
    pub(super) fn read_next(&mut self, bits: &mut BitReader<'_>, index: u64, t_ms: i64) -> DecodeResult<i64> {
        if index == 0 && self.is_first_known {
            self.start_ms = t_ms.wrapping_sub(bits.read_varint()?);
        } else if self.first_change > 0 && index >= self.first_change {
            self.distance_ms = self.distance_ms.wrapping_add(bits.read_varbit_int()?);
            self.start_ms = self.previous_ms.wrapping_sub(self.distance_ms);
        }
        self.previous_ms = t_ms;
        Ok(self.start_ms)
    }
}
