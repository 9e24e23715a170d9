//! Delta and delta-of-delta codec for integer columns. Deltas are zigzag encoded, so that small values of
//! either sign stay small.
//!
//! Usually all deltas of a column need the same number of bytes. They are then stored as byte planes, least
//! significant first, which decode in a loop without branches. If a few deltas are much larger than the rest,
//! all are stored as varints.

use tricord_model::codec::{CodecError, Reader, Writer};

use crate::Error;

/// The encoding of a column's deltas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct DeltaLayout {
    /// Whether the column stores deltas of deltas instead of plain deltas.
    pub(super) delta_of_delta: bool,
    /// Whether the deltas are stored as fixed-width byte planes instead of varints.
    pub(super) byte_planes: bool,
}

/// The maximum delta width in bytes for byte planes. Wider deltas are stored as varints.
const MAX_PLANE_WIDTH: u32 = 4;
/// The number of integers decoded per batch. The batch buffers are small enough for the stack.
const BATCH_LEN: usize = 128;

/// The zigzag-encoded deltas of a column. The leading one or two are large, so they are stored apart from the
/// rest.
struct Deltas {
    leading: Vec<u64>,
    rest: Vec<u64>,
}

impl Deltas {
    fn from_integers(integers: &[i64], delta_of_delta: bool) -> Self {
        let mut previous = 0i64;
        let mut delta = 0i64;
        let mut deltas = integers.iter().map(|integer| {
            let next_delta = integer.wrapping_sub(previous);
            let encoded = if delta_of_delta { next_delta.wrapping_sub(delta) } else { next_delta };
            (previous, delta) = (*integer, next_delta);
            zigzag_encode(encoded)
        });
        let leading = deltas.by_ref().take(leading_count(delta_of_delta)).collect();
        Self { leading, rest: deltas.collect() }
    }

    /// Returns the number of byte planes for `rest`, or `None` if varints are preferable.
    fn plane_width(&self) -> Option<u32> {
        let width = self.width();
        let varint_bytes = varint_len(&self.rest);
        // Planes decode without a branch per value, which justifies up to 50% more bytes. zstd removes most
        // of that overhead.
        let use_planes = width as usize * self.rest.len() <= varint_bytes + varint_bytes / 2;
        (width <= MAX_PLANE_WIDTH && use_planes).then_some(width)
    }

    /// Returns the encoded size in bytes.
    fn encoded_len(&self) -> usize {
        let rest_bytes = self
            .plane_width()
            .map_or_else(|| varint_len(&self.rest), |width| width as usize * self.rest.len());
        varint_len(&self.leading) + rest_bytes
    }

    /// Returns the width in bytes of the largest delta in `rest`.
    fn width(&self) -> u32 {
        let combined = self.rest.iter().fold(0, |combined, difference| combined | difference);
        (64 - combined.leading_zeros()).div_ceil(8)
    }
}

/// Returns the number of leading deltas, which are always stored as varints.
fn leading_count(delta_of_delta: bool) -> usize {
    if delta_of_delta { 2 } else { 1 }
}

/// Maps signed to unsigned integers so that small magnitudes give small results.
#[inline]
pub(crate) fn zigzag_encode(integer: i64) -> u64 {
    ((integer << 1) ^ (integer >> 63)) as u64
}

#[inline]
pub(crate) fn zigzag_decode(zigzag: u64) -> i64 {
    (zigzag >> 1) as i64 ^ -((zigzag & 1) as i64)
}

/// Returns the total size in bytes of `differences` as varints.
fn varint_len(differences: &[u64]) -> usize {
    differences.iter().map(|difference| (64 - (difference | 1).leading_zeros()).div_ceil(7) as usize).sum()
}

/// Appends a column in the most suitable layout and returns that layout.
pub(super) fn encode(integers: &[i64], out: &mut Vec<u8>) -> DeltaLayout {
    let deltas = Deltas::from_integers(integers, false);
    let deltas_of_deltas = Deltas::from_integers(integers, true);
    let use_delta_of_delta = deltas_of_deltas.encoded_len() < deltas.encoded_len();
    let chosen = if use_delta_of_delta { deltas_of_deltas } else { deltas };
    let plane_width = chosen.plane_width();
    let mut writer = Writer::new(out);
    plane_width.iter().for_each(|width| writer.u8(*width as u8));
    chosen.leading.iter().for_each(|difference| writer.u64(*difference));
    match plane_width {
        None => chosen.rest.iter().for_each(|difference| writer.u64(*difference)),
        Some(width) => {
            for plane in 0..width {
                chosen.rest.iter().for_each(|difference| writer.u8((difference >> (8 * plane)) as u8));
            }
        }
    }
    DeltaLayout { delta_of_delta: use_delta_of_delta, byte_planes: plane_width.is_some() }
}

/// Decodes the first `limit` integers of a column of `count` integers and passes them to `emit` in batches.
/// Always consumes the entire column from `input`.
pub(super) fn decode(
    input: &mut Reader<'_>,
    layout: DeltaLayout,
    count: usize,
    limit: usize,
    emit: impl FnMut(&[i64]),
) -> Result<(), Error> {
    let decoder = DeltaDecoder { previous: 0, delta: 0, buffer: [0; BATCH_LEN], emit };
    match (layout.byte_planes, layout.delta_of_delta) {
        (true, false) => decode_planes::<false>(input, count, limit, decoder),
        (true, true) => decode_planes::<true>(input, count, limit, decoder),
        (false, false) => decode_varints::<false>(input, count, limit, decoder),
        (false, true) => decode_varints::<true>(input, count, limit, decoder),
    }
}

/// Reconstructs integers from their deltas by keeping running sums.
struct DeltaDecoder<F> {
    previous: i64,
    delta: i64,
    /// The output buffer for one batch.
    buffer: [i64; BATCH_LEN],
    emit: F,
}

impl<F: FnMut(&[i64])> DeltaDecoder<F> {
    /// Decodes at most [`BATCH_LEN`] deltas and emits the integers.
    #[inline]
    fn decode_batch<const DELTA_OF_DELTA: bool>(&mut self, differences: &[i64]) {
        let mut previous = self.previous;
        let mut delta = self.delta;
        for (sum, difference) in self.buffer.iter_mut().zip(differences) {
            delta = if DELTA_OF_DELTA { delta.wrapping_add(*difference) } else { *difference };
            previous = previous.wrapping_add(delta);
            *sum = previous;
        }
        (self.previous, self.delta) = (previous, delta);
        (self.emit)(&self.buffer[..differences.len().min(BATCH_LEN)]);
    }
}

fn decode_varints<const DELTA_OF_DELTA: bool>(
    input: &mut Reader<'_>,
    count: usize,
    limit: usize,
    mut decoder: DeltaDecoder<impl FnMut(&[i64])>,
) -> Result<(), Error> {
    if count > input.rest().len() {
        return Err(CodecError::Truncated.into());
    }

    let limit = limit.min(count);
    let mut differences = [0i64; BATCH_LEN];
    let mut decoded_count = 0;
    while decoded_count < limit {
        let batch = &mut differences[..BATCH_LEN.min(limit - decoded_count)];
        for difference in &mut *batch {
            *difference = zigzag_decode(input.u64()?);
        }
        decoder.decode_batch::<DELTA_OF_DELTA>(batch);
        decoded_count += batch.len();
    }

    for _ in limit..count {
        input.u64()?;
    }
    Ok(())
}

fn decode_planes<const DELTA_OF_DELTA: bool>(
    input: &mut Reader<'_>,
    count: usize,
    limit: usize,
    mut decoder: DeltaDecoder<impl FnMut(&[i64])>,
) -> Result<(), Error> {
    let width = usize::from(input.u8()?);
    if width > MAX_PLANE_WIDTH as usize {
        return Err(Error::corrupt("integer column has an invalid width"));
    }

    let leading_len = leading_count(DELTA_OF_DELTA).min(count);
    let mut leading_deltas = [0i64; 2];
    for difference in &mut leading_deltas[..leading_len] {
        *difference = zigzag_decode(input.u64()?);
    }
    decoder.decode_batch::<DELTA_OF_DELTA>(&leading_deltas[..leading_len.min(limit)]);

    let rest_count = count - leading_len;
    let planes = input.raw(rest_count * width)?;
    let mut zigzag = [0u32; BATCH_LEN];
    let mut differences = [0i64; BATCH_LEN];
    let mut decoded_count = 0;
    let limit = limit.saturating_sub(leading_len).min(rest_count);

    while decoded_count < limit {
        let len = BATCH_LEN.min(limit - decoded_count);
        let zigzag = &mut zigzag[..len];
        let differences = &mut differences[..len];
        zigzag.fill(0);
        for plane in 0..width {
            let bytes = &planes[plane * rest_count + decoded_count..][..len];
            zigzag
                .iter_mut()
                .zip(bytes)
                .for_each(|(zigzag, byte)| *zigzag |= u32::from(*byte) << (8 * plane));
        }

        differences
            .iter_mut()
            .zip(&*zigzag)
            .for_each(|(difference, zigzag)| *difference = zigzag_decode_u32(*zigzag));
        decoder.decode_batch::<DELTA_OF_DELTA>(differences);
        decoded_count += len;
    }
    Ok(())
}

/// Like [`zigzag_decode`], but with 32-bit arithmetic.
#[inline]
fn zigzag_decode_u32(zigzag: u32) -> i64 {
    i64::from((zigzag >> 1) as i32 ^ -((zigzag & 1) as i32))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn check(integers: &[i64]) -> (DeltaLayout, usize) {
        let mut bytes = Vec::new();
        let layout = encode(integers, &mut bytes);
        for limit in [0, 1, integers.len() / 2, integers.len()] {
            let (mut input, mut decoded) = (Reader::new(&bytes), Vec::new());
            decode(&mut input, layout, integers.len(), limit, |chunk| decoded.extend_from_slice(chunk))
                .unwrap();
            assert_eq!(decoded, integers[..limit.min(integers.len())]);
            assert!(input.is_empty());
        }
        (layout, bytes.len())
    }

    #[test]
    fn constant_slope_stores_only_leading_deltas() {
        let (layout, len) = check(&(0..480).map(|n| 1_000_000 + n * 15).collect::<Vec<_>>());
        assert_eq!((layout, len), (DeltaLayout { delta_of_delta: true, byte_planes: true }, 7));
    }

    #[test]
    fn single_outlier_selects_varints() {
        let mut integers: Vec<i64> = (0..480).map(|n| n % 7).collect();
        assert!(check(&integers).0.byte_planes);
        integers[100] = i64::MAX;
        let (layout, len) = check(&integers);
        assert!(!layout.byte_planes && len < 520, "{layout:?} {len}");
    }

    proptest! {
        #[test]
        fn arbitrary_integers_round_trip(
            integers in prop::collection::vec(prop_oneof![-300i64..300, -(1i64 << 40)..1 << 40, any::<i64>()], 0..300),
            small in prop::collection::vec(-70_000i64..70_000, 0..300),
        ) {
            check(&integers);
            check(&small);
        }

        #[test]
        fn arbitrary_input_does_not_panic(
            bytes in prop::collection::vec(any::<u8>(), 0..200),
            count in 0usize..300,
            (double, planes) in any::<(bool, bool)>(),
        ) {
            let mut remaining = count / 2;
            let _ = decode(&mut Reader::new(&bytes), DeltaLayout { delta_of_delta: double, byte_planes: planes }, count, count / 2, |chunk| remaining -= chunk.len());
        }
    }
}
