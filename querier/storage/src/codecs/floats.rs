//! Lossless codec for float columns. NaN payloads, stale markers and the sign of zero are preserved.
//!
//! Most metric values are decimals with few digits. Such a column is scaled to integers by a common power of
//! ten and then delta or delta-of-delta encoded. If scaling would lose precision, each value is XORed with
//! its predecessor and the results are stored as byte planes, which zstd compresses well. The column does not
//! store its length, so the caller must know it.

use std::borrow::Cow;

use tricord_model::STALE_NAN;
use tricord_model::codec::{Reader, Writer};

use super::integers::{self, DeltaLayout};
use crate::Error;

/// All values have the same bits.
const CONSTANT: u8 = 0;
/// Scaled integers, as varint deltas.
const DELTA: u8 = 1;
/// Scaled integers, as varint deltas of deltas.
const DELTA2: u8 = 2;
/// The XOR of each value with its predecessor, in eight byte planes.
const XOR: u8 = 3;
/// Scaled integers, as fixed-width deltas in byte planes.
const PLANES: u8 = 4;
/// Scaled integers, as fixed-width deltas of deltas in byte planes.
const PLANES2: u8 = 5;
/// The codec ID of each integer layout.
const INTEGER_CODECS: [(DeltaLayout, u8); 4] = [
    (DeltaLayout { delta_of_delta: false, byte_planes: false }, DELTA),
    (DeltaLayout { delta_of_delta: true, byte_planes: false }, DELTA2),
    (DeltaLayout { delta_of_delta: false, byte_planes: true }, PLANES),
    (DeltaLayout { delta_of_delta: true, byte_planes: true }, PLANES2),
];
/// Flag for integer codecs: each integer is stored as its offset from the first integer, divided by a common
/// factor.
const FACTOR_FLAG: u8 = 0x40;
/// Flag for any codec: the column is followed by the indexes of its stale markers. In the column itself, each
/// marker is replaced with the previous value.
const STALE_FLAG: u8 = 0x80;

/// The maximum number of decimal places for scaled integers.
const MAX_SCALE: usize = 9;
pub(crate) const POWERS_OF_TEN: [f64; MAX_SCALE + 1] = [1e0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9];
/// 2^53. An `f64` represents every integer up to this value exactly.
const MAX_EXACT_INTEGER: f64 = 9_007_199_254_740_992.0;

/// Appends the encoded column to `out`.
pub fn encode(values: &[f64], out: &mut Vec<u8>) {
    let (filled, stale_indexes) = extract_stale_markers(values);
    if stale_indexes.is_empty() {
        return encode_plain(values, 0, out);
    }
    encode_plain(&filled, STALE_FLAG, out);
    write_stale_indexes(&stale_indexes, &mut Writer::new(out));
}

/// Replaces each stale marker with the previous value, and returns the resulting values and the indexes of
/// the markers. A column of only stale markers is returned unchanged.
pub(crate) fn extract_stale_markers(values: &[f64]) -> (Cow<'_, [f64]>, Vec<usize>) {
    let stale_bits = STALE_NAN.to_bits();
    let stale_indexes: Vec<usize> =
        (0..values.len()).filter(|index| values[*index].to_bits() == stale_bits).collect();
    if stale_indexes.is_empty() || stale_indexes.len() == values.len() {
        return (values.into(), Vec::new());
    }
    let mut filled = values.to_vec();
    // Leading markers are replaced with the first value that is not a marker.
    let mut previous = values.iter().copied().find(|value| value.to_bits() != stale_bits).unwrap_or(0.0);
    for value in &mut filled {
        if value.to_bits() == stale_bits {
            *value = previous;
        }
        previous = *value;
    }
    (filled.into(), stale_indexes)
}

/// Appends the number of stale markers and their delta-encoded indexes.
pub(crate) fn write_stale_indexes(stale_indexes: &[usize], out: &mut Writer<'_>) {
    out.u64(stale_indexes.len() as u64);
    let mut previous = 0;
    for index in stale_indexes {
        out.u64((index - previous) as u64);
        previous = *index;
    }
}

/// Reads the output of [`write_stale_indexes`] for a column of `count` values.
pub(crate) fn read_stale_indexes(input: &mut Reader<'_>, count: usize) -> Result<Vec<usize>, Error> {
    let mut stale_indexes = Vec::new();
    let mut index = 0usize;
    for _ in 0..input.count(1)? {
        index = index.saturating_add(input.u64()? as usize);
        if index >= count {
            return Err(Error::corrupt("stale marker index is out of range"));
        }
        stale_indexes.push(index);
    }
    Ok(stale_indexes)
}

fn encode_plain(values: &[f64], flags: u8, out: &mut Vec<u8>) {
    let Some(first) = values.first() else { return out.push(CONSTANT | flags) };
    if values.iter().all(|value| value.to_bits() == first.to_bits()) {
        out.push(CONSTANT | flags);
        return out.extend_from_slice(&first.to_bits().to_le_bytes());
    }
    match to_scaled_integers(values) {
        Some((scale, integers)) => encode_integers(scale, &integers, flags, out),
        None => encode_xor(values, flags, out),
    }
}

/// Returns the smallest number of decimal places that represents all values exactly, and the values scaled to
/// integers. Returns `None` if scaling would change any bit.
pub(crate) fn to_scaled_integers(values: &[f64]) -> Option<(u8, Vec<i64>)> {
    let mut scale = 0;
    for value in values {
        while to_integer(*value, scale).is_none() {
            scale += 1;
            if scale > MAX_SCALE {
                return None;
            }
        }
    }
    let integers: Option<Vec<i64>> = values.iter().map(|value| to_integer(*value, scale)).collect();
    integers.map(|integers| (scale as u8, integers))
}

fn to_integer(value: f64, scale: usize) -> Option<i64> {
    let integer = (value * POWERS_OF_TEN[scale]).round_ties_even();
    if integer.is_nan() || integer.abs() > MAX_EXACT_INTEGER {
        return None;
    }
    let integer = integer as i64;
    (from_integer(integer, scale).to_bits() == value.to_bits()).then_some(integer)
}

fn from_integer(integer: i64, scale: usize) -> f64 {
    integer as f64 / POWERS_OF_TEN[scale]
}

fn encode_integers(scale: u8, integers: &[i64], flags: u8, out: &mut Vec<u8>) {
    let start = out.len();
    out.extend_from_slice(&[0, scale]);
    encode_column(integers, start, flags, out);

    // Byte sizes are usually multiples of a page or block size, so try dividing by a common factor.
    let first = integers.first().copied().unwrap_or(0);
    let factor = common_factor(integers);
    if factor < 2 {
        return;
    }

    let multiples: Vec<i64> = integers.iter().map(|integer| (integer - first) / factor).collect();
    let mut bytes = vec![0, scale];
    let writer = &mut Writer::new(&mut bytes);
    writer.i64(factor);
    writer.i64(first);
    encode_column(&multiples, 0, flags | FACTOR_FLAG, &mut bytes);

    // A factor costs one multiplication per decoded value, so use it only if it saves more than a byte per 16
    // values.
    if bytes.len() + integers.len() / 16 < out.len() - start {
        out.truncate(start);
        out.extend(bytes);
    }
}

/// Appends the integers and writes the chosen codec ID to `out[start]`.
fn encode_column(integers: &[i64], start: usize, flags: u8, out: &mut Vec<u8>) {
    let layout = integers::encode(integers, out);
    let (_, codec) =
        INTEGER_CODECS.iter().find(|(candidate, _)| *candidate == layout).unwrap_or(&INTEGER_CODECS[0]);
    out[start] = codec | flags;
}

/// Returns the greatest common divisor of the offsets from the first integer. The integers must fit in 56
/// bits.
pub(super) fn common_factor(integers: &[i64]) -> i64 {
    let first = integers.first().copied().unwrap_or(0);
    let mut factor = 0i64;
    for integer in integers {
        let mut remainder = (integer - first).abs();
        while remainder != 0 {
            (factor, remainder) = (remainder, factor % remainder);
        }
        if factor == 1 {
            break;
        }
    }
    factor
}

fn encode_xor(values: &[f64], flags: u8, out: &mut Vec<u8>) {
    out.push(XOR | flags);
    let mut previous = 0u64;
    let xors: Vec<u64> = values
        .iter()
        .map(|value| {
            let xor = value.to_bits() ^ previous;
            previous = value.to_bits();
            xor
        })
        .collect();
    for plane in (0..8).rev() {
        out.extend(xors.iter().map(|xor| (xor >> (plane * 8)) as u8));
    }
}

/// Decodes the first `limit` values of a column of `count` values and appends them to `out`. Always consumes
/// the entire column from `input`.
pub fn decode(input: &mut Reader<'_>, count: usize, limit: usize, out: &mut Vec<f64>) -> Result<(), Error> {
    let codec = input.u8()?;
    let out_start = out.len();
    let limit = limit.min(count);

    match codec & !STALE_FLAG {
        CONSTANT if count == 0 => {}
        CONSTANT => {
            let value = input.f64()?;
            out.resize(out_start + limit, value);
        }
        XOR => decode_xor(input, count, limit, out)?,
        integer_codec => {
            match INTEGER_CODECS.iter().find(|(_, candidate)| *candidate == integer_codec & !FACTOR_FLAG) {
                Some((layout, _)) => {
                    decode_integers(input, *layout, integer_codec & FACTOR_FLAG != 0, count, limit, out)?
                }
                None => {
                    return Err(Error::corrupt(
                        "float column has an unknown codec; it may have been written by a newer Tricord version",
                    ));
                }
            }
        }
    }

    if codec & STALE_FLAG != 0 {
        for index in read_stale_indexes(input, count)? {
            if let Some(value) = out.get_mut(out_start + index) {
                *value = STALE_NAN;
            }
        }
    }
    Ok(())
}

fn decode_integers(
    input: &mut Reader<'_>,
    layout: DeltaLayout,
    has_factor: bool,
    count: usize,
    limit: usize,
    out: &mut Vec<f64>,
) -> Result<(), Error> {
    let scale = usize::from(input.u8()?);
    if scale > MAX_SCALE {
        return Err(Error::corrupt("decimal column has an invalid scale"));
    }

    let out_start = out.len();
    out.reserve(limit);
    if has_factor {
        let factor = input.i64()?;
        let base = input.i64()?;
        let to_float = |multiple: &i64| base.wrapping_add(multiple.wrapping_mul(factor)) as f64;
        integers::decode(input, layout, count, limit, |multiples| {
            out.extend(multiples.iter().map(to_float))
        })?;
    } else {
        let to_float = |integer: &i64| *integer as f64;
        integers::decode(input, layout, count, limit, |integers| out.extend(integers.iter().map(to_float)))?;
    }

    if scale > 0 {
        let power = POWERS_OF_TEN[scale];
        out[out_start..].iter_mut().for_each(|value| *value /= power);
    }
    Ok(())
}

fn decode_xor(input: &mut Reader<'_>, count: usize, limit: usize, out: &mut Vec<f64>) -> Result<(), Error> {
    let bytes = input.raw(count.checked_mul(8).ok_or_else(|| Error::corrupt("XOR column is too long"))?)?;
    let mut previous = 0u64;
    out.extend((0..limit).map(|index| {
        let xor = (0..8).fold(0u64, |xor, plane| xor << 8 | u64::from(bytes[plane * count + index]));
        previous ^= xor;
        f64::from_bits(previous)
    }));
    Ok(())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn decode_all(bytes: &[u8], count: usize) -> Vec<f64> {
        let mut input = Reader::new(bytes);
        let mut values = Vec::new();
        decode(&mut input, count, count, &mut values).unwrap();
        assert!(input.is_empty());
        values
    }

    #[track_caller]
    fn check(values: &[f64], codec: u8) -> usize {
        let mut bytes = Vec::new();
        encode(values, &mut bytes);
        let bits = |values: &[f64]| values.iter().map(|value| value.to_bits()).collect::<Vec<_>>();
        assert_eq!(bits(&decode_all(&bytes, values.len())), bits(values));
        for limit in [0, 1, values.len() / 2] {
            let mut decoded = vec![7.0];
            decode(&mut Reader::new(&bytes), values.len(), limit, &mut decoded).unwrap();
            assert_eq!(bits(&decoded[1..]), bits(&values[..limit.min(values.len())]));
        }
        assert_eq!(bytes[0], codec, "{values:?}");
        bytes.len()
    }

    #[test]
    fn selects_codec_by_value_pattern() {
        check(&[], CONSTANT);
        check(&[-0.0; 9], CONSTANT);
        check(&[f64::NAN; 3], CONSTANT);
        check(&[STALE_NAN; 3], CONSTANT);
        check(&[0.1, 0.2, 0.1, 0.3, 0.1], PLANES);
        check(&[1000.0, 2000.0, 3000.0, 4000.0, 5000.0], PLANES2);
        let with_outlier =
            |step: f64| (0..40).map(|n| f64::from(n) * step).chain([1e15 + 1.0]).collect::<Vec<_>>();
        check(&with_outlier(1.0), DELTA);
        check(&with_outlier(1000.0), DELTA2);
        check(&[1.0, -0.0], XOR);
        check(&[1.0, f64::INFINITY, f64::from_bits(0x7ff8_0000_0000_1234)], XOR);
        check(&[1e300, 0.1 + 0.2], XOR);
        check(&[STALE_NAN, 1.0, 2.0, STALE_NAN], PLANES | STALE_FLAG);
    }

    #[test]
    fn counters_use_about_one_byte_per_value_or_less() {
        let values: Vec<f64> = (0..120).map(|n| 1e9 + f64::from(n) * 15.0 + f64::from(n * n % 7)).collect();
        assert!(check(&values, PLANES) < 130);
        let values: Vec<f64> = (0..120).map(|n| 1e9 + f64::from(n) * 15.0).collect();
        assert!(check(&values, PLANES2) < 20);
    }

    #[test]
    fn common_factor_is_stored_once() {
        let pages = |n: i32| f64::from(n * 7919 % 61 - 30);
        let walk = |size: f64| -> Vec<f64> { (0..120).map(|n| 1e9 + size * pages(n)).collect() };
        assert!(check(&walk(4096.0), PLANES | FACTOR_FLAG) < 140);
        assert!(check(&walk(12.5), PLANES | FACTOR_FLAG) < 140);
        assert!(check(&walk(1.0), PLANES) < 140);
        check(&[-4e15, 4e15, 0.0, 8e15], PLANES | FACTOR_FLAG);
    }

    proptest! {
        #[test]
        fn multiples_round_trip(list in prop::collection::vec(-1_000_000i64..1_000_000, 0..80), factor in 1i64..1_000_000, first in any::<i32>()) {
            let values: Vec<f64> = list.iter().map(|n| (n * factor + i64::from(first)) as f64).collect();
            let mut bytes = Vec::new();
            encode(&values, &mut bytes);
            prop_assert_eq!(decode_all(&bytes, values.len()), values);
        }

        #[test]
        fn arbitrary_bit_patterns_round_trip(bits in prop::collection::vec(any::<u64>(), 0..50)) {
            let values: Vec<f64> = bits.iter().map(|bits| f64::from_bits(*bits)).collect();
            let mut bytes = Vec::new();
            encode(&values, &mut bytes);
            let decoded: Vec<u64> = decode_all(&bytes, values.len()).iter().map(|value| value.to_bits()).collect();
            prop_assert_eq!(decoded, bits);
        }

        #[test]
        fn decimals_round_trip(cents in prop::collection::vec(-100_000i64..100_000, 0..80), scale in 0u32..7) {
            let values: Vec<f64> = cents.iter().map(|cents| *cents as f64 / 10f64.powi(scale as i32)).collect();
            let mut bytes = Vec::new();
            encode(&values, &mut bytes);
            prop_assert_eq!(decode_all(&bytes, values.len()), values);
        }

        #[test]
        fn arbitrary_input_does_not_panic(bytes in prop::collection::vec(any::<u8>(), 0..200), count in 0usize..100) {
            for limit in [count, count / 2] {
                let _ = decode(&mut Reader::new(&bytes), count, limit, &mut Vec::new());
            }
        }
    }
}
