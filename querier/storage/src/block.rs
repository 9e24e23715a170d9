//! Codecs for stored blocks: float, integer and timestamp columns, postings, and block compression.
//!
//! Every block starts with a version and every float column with a codec ID, so new codecs can coexist with
//! old ones. Decoders validate every count and length. Blocks need no checksum of their own, because RocksDB
//! verifies each read.

pub(crate) mod bits;
pub mod floats;
pub(crate) mod integers;
pub mod postings;
pub(crate) mod radix;
pub mod times;

use tricord_model::logs::frame::inflate;

use crate::Error;

/// The default zstd level for blocks. Their columns are already encoded, so higher levels cost more CPU time
/// than they save in space.
const LEVEL: i32 = 1;
/// The maximum decompressed size of a block. A larger length field indicates corruption.
const MAX_INFLATED_BYTES: usize = 64 << 20;

/// Returns a block that consists of `version`, the length of `body`, and `body` compressed with zstd.
pub fn pack(version: u8, body: &[u8]) -> Result<Vec<u8>, Error> {
    pack_at(LEVEL, version, body)
}

/// Like [`compress_block`], but with the given zstd level.
pub fn pack_at(level: i32, version: u8, body: &[u8]) -> Result<Vec<u8>, Error> {
    let packed =
        zstd::bulk::compress(body, level).map_err(|error| Error::Io(format!("cannot compress: {error}")))?;
    let mut block = Vec::with_capacity(packed.len() + 5);
    block.push(version);
    block.extend_from_slice(&(body.len() as u32).to_le_bytes());
    block.extend_from_slice(&packed);
    Ok(block)
}

/// Checks the version of a block written by [`compress_block`] and returns its body. `block_kind` names the
/// block in error messages.
pub fn unpack(version: u8, block: &[u8], what: &str) -> Result<Vec<u8>, Error> {
    let damaged = |why: &str| Error::corrupt(format!("a {what} block {why}"));
    let (found, rest) = block.split_first().ok_or_else(|| damaged("is empty"))?;
    if *found != version {
        return Err(damaged("has an unknown version: it may be of a newer build"));
    }
    let (len, packed) = rest.split_first_chunk::<4>().ok_or_else(|| damaged("is cut off"))?;
    let len = u32::from_le_bytes(*len) as usize;
    if len > MAX_INFLATED_BYTES {
        return Err(damaged("claims an impossible size"));
    }
    let body = inflate(packed, len).map_err(|_| damaged("cannot be decompressed"))?;
    if body.len() == len { Ok(body) } else { Err(damaged("has another size than it claims")) }
}
