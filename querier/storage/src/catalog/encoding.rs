//! The catalog value of one tenant in a generation, as described in docs/internals/format.md.

use tricord_fragment::catalog::{TimeBounds, bucket_number, decode_signal};
use tricord_model::codec::{Reader, Writer};
use tricord_model::{Labels, Signal};

use super::builder::{CatalogBuilder, ONLY_TENANT};
use crate::Error;

const VERSION: u8 = 1;

/// Receives the key of a record and the bounds of its buckets.
type RecordVisitor<'v> = &'v mut dyn FnMut(&[u8], &[TimeBounds]) -> Result<(), Error>;

/// Encodes a builder with one tenant. Returns `None` if it has no data. Records are sorted, so that the same
/// data always gives the same bytes.
pub(crate) fn encode(catalog: &CatalogBuilder) -> Option<Vec<u8>> {
    let mut records: Vec<_> = catalog.records(ONLY_TENANT).collect();
    records.sort_unstable_by_key(|(key, _)| *key);
    let mut bytes = vec![VERSION];
    let out = &mut Writer::new(&mut bytes);
    for (key, buckets) in &records {
        out.bytes(key);
        out.u64(buckets.len() as u64);
        let mut previous_ms = 0;
        for bounds in *buckets {
            out.i64(bounds.first_ms.wrapping_sub(previous_ms));
            out.u64(bounds.last_ms.abs_diff(bounds.first_ms));
            previous_ms = bounds.last_ms;
        }
    }
    bytes.shrink_to_fit();
    (!records.is_empty()).then_some(bytes)
}

/// Visits the records in the output of [`encode`]. An empty input has no records.
pub(crate) fn visit_records(bytes: &[u8], visit: RecordVisitor<'_>) -> Result<(), Error> {
    let input = &mut Reader::new(bytes);
    let mut buckets = Vec::new();
    if !input.is_empty() && input.u8()? != VERSION {
        return Err(Error::corrupt(
            "catalog has an unknown version; it may have been written by a newer release",
        ));
    }

    while !input.is_empty() {
        let key = input.bytes()?;
        let mut previous_ms = 0i64;
        buckets.clear();
        for _ in 0..input.count(2)? {
            let first_ms = previous_ms.wrapping_add(input.i64()?);
            let last_ms = first_ms.saturating_add_unsigned(input.u64()?);
            if bucket_number(first_ms) != bucket_number(last_ms) {
                return Err(Error::corrupt("catalog record has time bounds that exceed their bucket"));
            }
            buckets.push(TimeBounds { first_ms, last_ms });
            previous_ms = last_ms;
        }

        visit(key, &buckets)?;
    }
    Ok(())
}

/// Decodes the key of a record.
pub(crate) fn decode_key(key: &[u8]) -> Result<(Signal, Labels), Error> {
    let input = &mut Reader::new(key);
    let signal = decode_signal(input)?;
    Ok((signal, Labels::decode_all(input.rest())?))
}
