//! Converts the row-based span blocks of data format 4, so that all other code sees only columnar blocks.
//!
//! Such a block has the bounds of its start times, followed by a packed span section that is sorted by trace ID.

use std::borrow::Cow;

use tricord_model::decode_spans;

use super::write::{EncodedBlock, encode};
use super::{BOUNDS_BYTES, BoundaryFlags};
use crate::Error;
use crate::codecs::decompress_block;

const VERSION: u8 = 1;
/// A row-based block has no flags, so both its first and its last trace may cross the boundary.
const BOUNDARY: BoundaryFlags = BoundaryFlags { continues_previous: true, continues_in_next: true };

/// Returns the columnar encoding of a row-based block, or `None` for any other block.
pub(super) fn convert_row_based(block: &[u8]) -> Result<Option<EncodedBlock>, Error> {
    if block.get(BOUNDS_BYTES) != Some(&VERSION) {
        return Ok(None);
    }

    let spans = decode_spans(&decompress_block(VERSION, &block[BOUNDS_BYTES..], "span")?)?;
    encode(&spans, BOUNDARY).map(Some)
}

/// Returns a block from the disk in the columnar format.
pub(crate) fn to_columnar(block: &[u8]) -> Result<Cow<'_, [u8]>, Error> {
    Ok(convert_row_based(block)?.map_or(Cow::Borrowed(block), |converted| Cow::Owned(converted.block)))
}
