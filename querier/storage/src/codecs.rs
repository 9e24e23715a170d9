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

use tricord_model::logs::frame::decompress_zstd;

use crate::Error;

/// The default zstd level for blocks. Their columns are already encoded, so higher levels cost more CPU time
/// than they save in space.
const ZSTD_LEVEL: i32 = 1;
/// The maximum decompressed size of a block. A larger length field indicates corruption.
pub(crate) const MAX_DECOMPRESSED_BYTES: usize = 64 << 20;

/// Returns a block that consists of `version`, the length of `body`, and `body` compressed with zstd.
pub fn compress_block(version: u8, body: &[u8]) -> Result<Vec<u8>, Error> {
    compress_block_with_level(ZSTD_LEVEL, version, body)
}

/// Like [`compress_block`], but with the given zstd level.
pub fn compress_block_with_level(level: i32, version: u8, body: &[u8]) -> Result<Vec<u8>, Error> {
    let compressed =
        zstd::bulk::compress(body, level).map_err(|error| Error::Io(format!("cannot compress: {error}")))?;
    let mut block = Vec::with_capacity(compressed.len() + 5);
    block.push(version);
    block.extend_from_slice(&(body.len() as u32).to_le_bytes());
    block.extend_from_slice(&compressed);
    Ok(block)
}

/// Checks the version of a block written by [`compress_block`] and returns its body. `block_kind` names the
/// block in error messages.
pub fn decompress_block(version: u8, block: &[u8], block_kind: &str) -> Result<Vec<u8>, Error> {
    let corrupt = |reason: &str| Error::corrupt(format!("{block_kind} block {reason}"));
    let (stored_version, rest) = block.split_first().ok_or_else(|| corrupt("is empty"))?;
    if *stored_version != version {
        return Err(corrupt(
            "has an unknown format version; it may have been written by a newer Tricord version",
        ));
    }
    let (len, compressed) = rest.split_first_chunk::<4>().ok_or_else(|| corrupt("is truncated"))?;
    let len = u32::from_le_bytes(*len) as usize;
    if len > MAX_DECOMPRESSED_BYTES {
        return Err(corrupt("declares a decompressed size that exceeds the limit of 64 MiB"));
    }
    let body = decompress_zstd(compressed, len).map_err(|_| corrupt("cannot be decompressed"))?;
    if body.len() == len { Ok(body) } else { Err(corrupt("does not decompress to its declared size")) }
}
