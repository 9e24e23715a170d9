//! Decodes Prometheus XOR chunks and float histogram chunks. It shares no code with the encoder, so that a
//! bug in the encoder is not repeated here.

use anyhow::{Result, bail, ensure};

use crate::histogram::{ReadHistogram, buckets};

struct BitReader<'a> {
    bytes: &'a [u8],
    bit_offset: usize,
}

impl BitReader<'_> {
    fn read_bit(&mut self) -> Result<bool> {
        let Some(byte) = self.bytes.get(self.bit_offset / 8) else { bail!("truncated chunk") };
        let bit = byte >> (7 - self.bit_offset % 8) & 1;
        self.bit_offset += 1;
        Ok(bit == 1)
    }

    fn read_bits(&mut self, count: u32) -> Result<u64> {
        (0..count).try_fold(0, |value, _| Ok(value << 1 | u64::from(self.read_bit()?)))
    }

    /// Reads a signed `count`-bit integer. As in Prometheus, the range has one more positive than negative
    /// value.
    fn read_signed(&mut self, count: u32) -> Result<i64> {
        let value = self.read_bits(count)?;
        if count == 64 || value <= 1 << (count - 1) {
            return Ok(value as i64);
        }
        Ok(value as i64 - (1i64 << count))
    }

    fn read_float(&mut self) -> Result<f64> {
        Ok(f64::from_bits(self.read_bits(64)?))
    }

    fn read_uvarint(&mut self) -> Result<u64> {
        let mut value = 0;
        for shift in (0..64).step_by(7) {
            let byte = self.read_bits(8)?;
            value |= (byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(value);
            }
        }
        bail!("unterminated varint")
    }

    fn read_varint(&mut self) -> Result<i64> {
        let value = self.read_uvarint()?;
        Ok((value >> 1) as i64 ^ -((value & 1) as i64))
    }

    /// Counts the one bits before the next zero bit, up to `max`.
    fn read_unary(&mut self, max: usize) -> Result<usize> {
        for ones in 0..max {
            if !self.read_bit()? {
                return Ok(ones);
            }
        }
        Ok(max)
    }

    fn read_varbit_size(&mut self) -> Result<u32> {
        Ok([0, 3, 6, 9, 12, 18, 25, 56, 64][self.read_unary(8)?])
    }

    fn read_varbit_int(&mut self) -> Result<i64> {
        match self.read_varbit_size()? {
            0 => Ok(0),
            size => self.read_signed(size),
        }
    }

    fn read_varbit_uint(&mut self) -> Result<u64> {
        let size = self.read_varbit_size()?;
        self.read_bits(size)
    }
}

/// Decoder for floats that are stored as the XOR with the previous value.
struct XorDecoder {
    value: f64,
    leading: u32,
    significant: u32,
}

impl XorDecoder {
    fn new(value: f64) -> Self {
        Self { value, leading: 0, significant: 0 }
    }

    fn decode_next(&mut self, reader: &mut BitReader<'_>) -> Result<f64> {
        if reader.read_bit()? {
            if reader.read_bit()? {
                self.leading = reader.read_bits(5)? as u32;
                self.significant = match reader.read_bits(6)? as u32 {
                    0 => 64,
                    length => length,
                };
            }
            ensure!(self.significant > 0, "XOR value reuses a bit window that was never set");
            let trailing = 64 - self.leading - self.significant;
            let delta = reader.read_bits(self.significant)? << trailing;
            self.value = f64::from_bits(self.value.to_bits() ^ delta);
        }
        Ok(self.value)
    }
}

fn read_header(data: &[u8], header_bytes: usize) -> Result<(usize, BitReader<'_>)> {
    ensure!(data.len() >= header_bytes, "chunk of {} bytes is shorter than its header", data.len());
    Ok((
        usize::from(u16::from_be_bytes([data[0], data[1]])),
        BitReader { bytes: &data[header_bytes..], bit_offset: 0 },
    ))
}

/// Decodes the samples of an XOR chunk.
///
/// # Errors
/// Fails if the chunk is malformed.
pub fn decode_floats(data: &[u8]) -> Result<Vec<(i64, f64)>> {
    let (count, mut reader) = read_header(data, 2)?;
    let mut samples = Vec::with_capacity(count);
    let (mut t_ms, mut delta_ms, mut decoder) = (0i64, 0i64, XorDecoder::new(0.0));
    for index in 0..count {
        match index {
            0 => {
                t_ms = reader.read_varint()?;
                decoder = XorDecoder::new(reader.read_float()?);
                samples.push((t_ms, decoder.value));
                continue;
            }
            1 => delta_ms = reader.read_uvarint()? as i64,
            _ => {
                let delta_of_delta = match reader.read_unary(4)? {
                    0 => 0,
                    ones => reader.read_signed([14, 17, 20, 64][ones - 1])?,
                };
                delta_ms = delta_ms.wrapping_add(delta_of_delta);
            }
        }
        t_ms = t_ms.wrapping_add(delta_ms);
        samples.push((t_ms, decoder.decode_next(&mut reader)?));
    }
    Ok(samples)
}

fn read_zero_threshold(reader: &mut BitReader<'_>) -> Result<f64> {
    Ok(match reader.read_bits(8)? {
        0 => 0.0,
        255 => reader.read_float()?,
        exponent => 0.5 * f64::powi(2.0, exponent as i32 - 243),
    })
}

fn read_spans(reader: &mut BitReader<'_>) -> Result<Vec<(i32, u32)>> {
    let count = reader.read_varbit_uint()?;
    let mut spans = Vec::new();
    for _ in 0..count {
        let length = reader.read_varbit_uint()? as u32;
        spans.push((reader.read_varbit_int()? as i32, length));
    }
    Ok(spans)
}

fn read_custom_bounds(reader: &mut BitReader<'_>) -> Result<Vec<f64>> {
    let count = reader.read_varbit_uint()?;
    let bound = |reader: &mut BitReader<'_>| match reader.read_varbit_uint()? {
        0 => reader.read_float(),
        thousandths => Ok((thousandths - 1) as f64 / 1000.0),
    };
    (0..count).map(|_| bound(reader)).collect()
}

/// Decodes the samples of a float histogram chunk. Counter reset hints are derived as a Prometheus reader
/// derives them.
///
/// # Errors
/// Fails if the chunk is malformed.
pub fn decode_float_histograms(data: &[u8]) -> Result<Vec<(i64, ReadHistogram)>> {
    let (count, mut reader) = read_header(data, 3)?;
    let reader = &mut reader;
    let is_gauge = data[2] >> 6 == 3;
    let zero_threshold = read_zero_threshold(reader)?;
    let schema = reader.read_varbit_int()? as i32;
    let (positive, negative) = (read_spans(reader)?, read_spans(reader)?);
    let custom_values = if schema == -53 { read_custom_bounds(reader)? } else { vec![] };
    let bucket_count = positive.iter().chain(&negative).map(|(_, length)| *length as usize).sum::<usize>();
    let positive_count = positive.iter().map(|(_, length)| *length as usize).sum();
    let (mut t_ms, mut delta_ms) = (reader.read_varbit_int()?, 0);
    let mut decoders = (0..3 + bucket_count)
        .map(|_| Ok(XorDecoder::new(reader.read_float()?)))
        .collect::<Result<Vec<_>>>()?;
    let mut samples = Vec::with_capacity(count);
    for index in 0..count {
        if index > 0 {
            delta_ms += reader.read_varbit_int()?;
            t_ms += delta_ms;
            for decoder in &mut decoders {
                decoder.decode_next(reader)?;
            }
        }
        let (totals, bucket_values) = decoders.split_at(3);
        let (positive_values, negative_values) = bucket_values.split_at(positive_count);
        let values = |decoders: &[XorDecoder]| decoders.iter().map(|xor| xor.value).collect::<Vec<_>>();
        let histogram = ReadHistogram {
            hint: if is_gauge { 3 } else { i32::from(index > 0) * 2 },
            schema,
            zero_threshold,
            zero_count: totals[1].value,
            count: totals[0].value,
            sum: totals[2].value,
            positive: buckets(positive.iter().copied(), values(positive_values)),
            negative: buckets(negative.iter().copied(), values(negative_values)),
            custom_values: custom_values.clone(),
        };
        samples.push((t_ms, histogram));
    }
    Ok(samples)
}
