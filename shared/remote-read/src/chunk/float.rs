//! Decodes the float chunk encodings XOR and XOR2.

use tricord_model::{STALE_NAN, is_stale};

use super::SampleSink;
use super::bits::{BitReader, DecodeResult, DeltaValue, StartTimestamps, XorValue};

pub(super) fn decode_xor(
    bits: &mut BitReader<'_>,
    count: u64,
    sink: &mut impl SampleSink,
) -> DecodeResult<()> {
    let (mut time, mut value) = (DeltaValue::default(), XorValue::default());
    for index in 0..count {
        if index == 0 {
            time.value = bits.read_varint()?;
            value.bits = bits.read(64)?;
        } else {
            time.advance(if index == 1 {
                bits.read_uvarint()? as i64
            } else {
                let width = [0, 14, 17, 20, 64][bits.read_unary(4)?];
                bits.read_signed(width)?
            });
            value.read_next(bits)?;
        }
        sink.push_float(time.value, 0, value.get());
    }
    Ok(())
}

/// XOR2 has one prefix for both the timestamp and the value. Staleness markers have their own codes and do
/// not replace the value that the next XOR refers to.
pub(super) fn decode_xor2(
    bits: &mut BitReader<'_>,
    count: u64,
    start_header: u64,
    sink: &mut impl SampleSink,
) -> DecodeResult<()> {
    let (mut time, mut base) = (DeltaValue::default(), XorValue::default());
    let mut starts = StartTimestamps::new(start_header);
    for index in 0..count {
        let value = match index {
            0 => {
                time.value = bits.read_varint()?;
                let first = f64::from_bits(bits.read(64)?);
                if !is_stale(first) {
                    base.bits = first.to_bits();
                }
                first
            }
            1 => {
                time.advance(bits.read_uvarint()? as i64);
                read_xor2_value(bits, &mut base)?
            }
            _ => read_xor2_sample(bits, &mut time, &mut base)?,
        };
        sink.push_float(time.value, starts.read_next(bits, index, time.value)?, value);
    }
    Ok(())
}

#[inline]
fn read_xor2_sample(
    bits: &mut BitReader<'_>,
    time: &mut DeltaValue,
    base: &mut XorValue,
) -> DecodeResult<f64> {
    let prefix = bits.read_unary(5)?;
    if let 2..=4 = prefix {
        // Unlike the other signed integers in chunks, this one is in two's complement.
        let width: u32 = [13, 20, 64][prefix - 2];
        time.advance(((bits.read(width)? << (64 - width)) as i64) >> (64 - width));
        return read_xor2_value(bits, base);
    }
    time.advance(0);
    if prefix == 1 {
        let has_new_width = bits.read(1)? == 1;
        base.read_change(bits, has_new_width)?;
    }
    Ok(if prefix == 5 { STALE_NAN } else { base.get() })
}

fn read_xor2_value(bits: &mut BitReader<'_>, base: &mut XorValue) -> DecodeResult<f64> {
    match bits.read_unary(3)? {
        0 => {}
        3 => return Ok(STALE_NAN),
        ones => base.read_change(bits, ones == 2)?,
    }
    Ok(base.get())
}
