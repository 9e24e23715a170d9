//! Prometheus' XOR chunk encoding for floats: the sample count, the first timestamp and value, and then
//! delta-of-delta timestamps and XOR-encoded values.

use super::bits::{BitWriter, XorEncoder, fits_in_bits};

/// The size classes for the delta of deltas of timestamps, as (prefix, prefix bits, value bits).
const DELTA_OF_DELTA_BUCKETS: [(u64, u32, u32); 3] = [(0b10, 2, 14), (0b110, 3, 17), (0b1110, 4, 20)];

/// Encodes at most 65,535 samples, which must be sorted by time, as one chunk.
pub(super) fn encode(t_ms: &[i64], values: &[f64]) -> Vec<u8> {
    let mut out = BitWriter::with_header(&[0, 0]);
    let mut samples = t_ms.iter().zip(values);
    let Some((first_ms, first)) = samples.next() else { return out.finish(0) };
    out.write_varint(*first_ms);
    out.write_float(*first);
    let (mut last_ms, mut encoder, mut last_delta, mut count) =
        (*first_ms, XorEncoder::new(*first), None, 1u16);
    for (t_ms, next) in samples {
        let delta = t_ms.wrapping_sub(last_ms);
        match last_delta {
            None => out.write_uvarint(delta as u64),
            Some(last_delta) => write_delta_of_delta(delta.wrapping_sub(last_delta), &mut out),
        }
        encoder.write(*next, &mut out);
        (last_ms, last_delta) = (*t_ms, Some(delta));
        count = count.saturating_add(1);
    }
    out.finish(count)
}

fn write_delta_of_delta(delta_of_delta: i64, out: &mut BitWriter) {
    if delta_of_delta == 0 {
        return out.write_bit(false);
    }
    match DELTA_OF_DELTA_BUCKETS.iter().find(|(_, _, value_bits)| fits_in_bits(delta_of_delta, *value_bits)) {
        Some((prefix, prefix_bits, value_bits)) => {
            out.write_bits(*prefix, *prefix_bits);
            out.write_bits(delta_of_delta as u64, *value_bits);
        }
        None => {
            out.write_bits(0b1111, 4);
            out.write_bits(delta_of_delta as u64, 64);
        }
    }
}
