//! The WAL record format: `len u32, crc32c u32, kind u8, shard u32, seq u64, epoch u64, payload`,
//! little-endian.
//!
//! `len` counts the bytes after the checksum. The checksum covers those bytes and `len` itself, so that a
//! corrupt length is not mistaken for a torn tail.

use bytes::Bytes;
use tricord_model::{Epoch, Seq, ShardId};

use crate::WalEntry;

/// The type of a WAL record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RecordKind {
    /// An entry of a shard.
    Entry,
    /// Discards the shard's entries after `seq`.
    Truncate,
    /// Discards all earlier records of the shard. Its entries restart after `seq`.
    Reset,
}

/// A record without its payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RecordHeader {
    /// The record type.
    pub(crate) kind: RecordKind,
    /// The shard that the record belongs to.
    pub(crate) shard: ShardId,
    /// The sequence number within the shard.
    pub(crate) seq: Seq,
    /// The epoch in which the record was written.
    pub(crate) epoch: Epoch,
    /// Whether all earlier bytes were synced when the record was written. If so, corruption before it is not
    /// a torn tail.
    pub(crate) after_sync: bool,
    /// The byte offset in the segment.
    pub(crate) offset: u64,
    /// The size in bytes, including the header.
    pub(crate) len: u32,
}

/// Size of a record without its payload.
pub(crate) const HEADER_BYTES: usize = 8 + BODY_HEADER_BYTES;
const BODY_HEADER_BYTES: usize = 1 + 4 + 8 + 8;
/// Limits the allocation that a corrupt length can cause.
pub(crate) const MAX_PAYLOAD_BYTES: usize = 256 << 20;

impl RecordHeader {
    /// Combines the header with its payload.
    pub(crate) fn to_entry(self, payload: Bytes) -> WalEntry {
        WalEntry { shard: self.shard, seq: self.seq, epoch: self.epoch, payload }
    }
}

/// Set in the kind byte of the first record after a sync.
const AFTER_SYNC_FLAG: u8 = 0x80;

/// Appends a record and returns its length in bytes.
pub(crate) fn write(out: &mut Vec<u8>, kind: RecordKind, after_sync: bool, entry: &WalEntry) -> u32 {
    let WalEntry { shard, seq, epoch, payload } = entry;
    let start = out.len();
    out.extend_from_slice(&((BODY_HEADER_BYTES + payload.len()) as u32).to_le_bytes());
    out.extend_from_slice(&[0; 4]);
    let kind_byte = match kind {
        RecordKind::Entry => 1,
        RecordKind::Truncate => 2,
        RecordKind::Reset => 3,
    };
    out.push(if after_sync { kind_byte | AFTER_SYNC_FLAG } else { kind_byte });
    out.extend_from_slice(&shard.0.to_le_bytes());
    out.extend_from_slice(&seq.0.to_le_bytes());
    out.extend_from_slice(&epoch.0.to_le_bytes());
    out.extend_from_slice(payload);
    let crc = checksum(&out[start..start + 4], &out[start + 8..]);
    out[start + 4..start + 8].copy_from_slice(&crc.to_le_bytes());
    (out.len() - start) as u32
}

fn checksum(len: &[u8], body: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(len), body)
}

/// Returns whether `bytes` starts with a plausible kind, sequence number and epoch. This is a cheap filter
/// for finding the next record in corrupt data, where computing a checksum at every offset would be too slow.
pub(crate) fn is_plausible_header(bytes: &[u8]) -> bool {
    let Some(header) = bytes.get(8..HEADER_BYTES) else { return false };
    let is_small = |number: &[u8]| number.iter().skip(6).all(|byte| *byte == 0);
    matches!(header.first().map(|kind| kind & !AFTER_SYNC_FLAG), Some(1..=3))
        && header.get(5..13).is_some_and(is_small)
        && header.get(13..21).is_some_and(is_small)
}

/// Returns the total size of the record at the start of `bytes`, or `None` if its length field is truncated
/// or invalid.
pub(crate) fn declared_len(bytes: &[u8]) -> Option<usize> {
    let body_len = u32::from_le_bytes(*bytes.first_chunk()?) as usize;
    (BODY_HEADER_BYTES..=BODY_HEADER_BYTES + MAX_PAYLOAD_BYTES).contains(&body_len).then_some(8 + body_len)
}

/// Parses and verifies the record at the start of `bytes`. The returned `offset` is 0.
pub(crate) fn parse(bytes: &[u8]) -> Result<(RecordHeader, &[u8]), &'static str> {
    let (len, rest) = bytes.split_first_chunk::<4>().ok_or("record header is truncated")?;
    let (crc, rest) = rest.split_first_chunk::<4>().ok_or("record header is truncated")?;
    let body_len = declared_len(len).ok_or("record length is invalid")? - 8;
    let body = rest.get(..body_len).ok_or("record is truncated")?;
    if checksum(len, body) != u32::from_le_bytes(*crc) {
        return Err("record checksum does not match");
    }

    let truncated = "record header is truncated";
    let (kind, body) = body.split_first().ok_or(truncated)?;
    let (shard, body) = body.split_first_chunk::<4>().ok_or(truncated)?;
    let (seq, body) = body.split_first_chunk::<8>().ok_or(truncated)?;
    let (epoch, payload) = body.split_first_chunk::<8>().ok_or(truncated)?;

    let after_sync = kind & AFTER_SYNC_FLAG != 0;
    let kind = match kind & !AFTER_SYNC_FLAG {
        1 => RecordKind::Entry,
        2 => RecordKind::Truncate,
        3 => RecordKind::Reset,
        _ => return Err("record kind is unknown; it may have been written by a newer release"),
    };

    let record = RecordHeader {
        kind,
        shard: ShardId(u32::from_le_bytes(*shard)),
        seq: Seq(u64::from_le_bytes(*seq)),
        epoch: Epoch(u64::from_le_bytes(*epoch)),
        after_sync,
        offset: 0,
        len: (8 + body_len) as u32,
    };
    Ok((record, payload))
}
