//! WAL segment files. A segment is named `<number>.log`, and holds eight bytes of magic and version followed
//! by records.

use std::io::{self, Read};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use tricord_model::ShardId;

use super::files::WalFileSystem;
use super::index::EntryLocation;
use super::record::{self, RecordHeader, RecordKind};
use super::{VerifyMode, summary};
use crate::parallel::parallel_map;
use crate::{Error, WalEntry};

/// The first bytes of every segment; the last one is the version.
pub(crate) const MAGIC: &[u8; 8] = b"TRCLOG\0\x01";

/// A segment file.
#[derive(Clone, Debug)]
pub(crate) struct SegmentFile {
    /// The segment number. Segments are read in ascending order.
    pub(crate) number: u64,
    /// The file path.
    pub(crate) path: PathBuf,
    /// The valid length in bytes.
    pub(crate) len: u64,
}

/// The result of scanning a segment.
pub(crate) struct SegmentScan {
    /// The records, in file order.
    pub(crate) records: Vec<RecordHeader>,
    /// The valid length in bytes. Anything after it is a torn tail.
    pub(crate) len: u64,
}

pub(crate) fn path(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("{number:020}.log"))
}

/// Returns the segments in a directory in ascending order. Fails if their numbers have a gap.
pub(crate) fn list(files: &dyn WalFileSystem, dir: &Path) -> Result<Vec<SegmentFile>, Error> {
    let mut segments = Vec::new();
    for path in files.list(dir)? {
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let Some(number) = name.strip_suffix(".log").and_then(|number| number.parse().ok()) else { continue };
        segments.push(SegmentFile { number, path, len: 0 });
    }

    segments.sort_by_key(|segment| segment.number);
    for pair in segments.windows(2) {
        if pair[1].number != pair[0].number + 1 {
            return Err(Error::corrupt(format!(
                "WAL segment {} is missing from {}; restore it, or give this node a new data directory \
                 so that its shards are copied again",
                pair[0].number + 1,
                dir.display()
            )));
        }
    }
    Ok(segments)
}

/// Returns a corruption error with the file, offset, reason and remedy.
pub(crate) fn corruption_error(path: &Path, offset: u64, reason: &str) -> Error {
    Error::corrupt(format!(
        "{} at byte {offset}: {reason}; restore the file, or give this node a new data directory so \
         that its shards are copied again",
        path.display()
    ))
}

/// Iterates over the records and payloads of a segment. An error has the offset and reason, and ends the
/// iteration.
pub(crate) fn records(
    bytes: &[u8],
) -> impl Iterator<Item = Result<(RecordHeader, &[u8]), (u64, &'static str)>> {
    let mut offset = MAGIC.len();
    let mut failed = false;
    std::iter::from_fn(move || {
        if failed || offset >= bytes.len() {
            return None;
        }

        match record::parse(&bytes[offset..]) {
            Ok((mut record, payload)) => {
                record.offset = offset as u64;
                offset += record.len as usize;
                Some(Ok((record, payload)))
            }
            Err(reason) => {
                failed = true;
                Some(Err((offset as u64, reason)))
            }
        }
    })
}

/// Reads and verifies a shard's entries at the given locations.
pub(super) fn read_entries(
    files: &dyn WalFileSystem,
    dir: &Path,
    shard: ShardId,
    locations: &[EntryLocation],
) -> Result<Vec<WalEntry>, Error> {
    let mut entries = Vec::with_capacity(locations.len());
    for segment_locations in locations.chunk_by(|a, b| a.segment == b.segment) {
        let path = path(dir, segment_locations[0].segment);
        let read_at = files.reader(&path)?;
        for location in segment_locations {
            let offset = u64::from(location.offset);
            let bytes = Bytes::from(read_at(offset, location.len as usize)?);

            let (record, payload) =
                record::parse(&bytes).map_err(|reason| corruption_error(&path, offset, reason))?;
            if record.shard != shard || record.kind != RecordKind::Entry {
                return Err(corruption_error(&path, offset, "record is not an entry of the expected shard"));
            }
            entries.push(record.to_entry(bytes.slice_ref(payload)));
        }
    }
    Ok(entries)
}

/// Scans a segment that is in memory. The last segment may end in a torn tail from an unacknowledged write,
/// which is ignored. Invalid bytes are a torn tail unless they are followed by a record that was written
/// after a sync.
fn scan(bytes: &[u8], path: &Path, is_last: bool) -> Result<SegmentScan, Error> {
    if is_last && bytes.len() < MAGIC.len() {
        return Ok(SegmentScan { records: Vec::new(), len: 0 });
    }
    match bytes.first_chunk::<8>() {
        Some(MAGIC) => {}
        Some(magic) if magic[..7] == MAGIC[..7] => {
            return Err(Error::NewerFormat { found: magic[7].into(), supported: 1 });
        }
        _ => return Err(corruption_error(path, 0, "file does not start with the WAL segment magic")),
    }

    let mut scanned = SegmentScan { records: Vec::new(), len: MAGIC.len() as u64 };
    for record in records(bytes) {
        match record {
            Ok((record, _)) => {
                scanned.len = record.offset + u64::from(record.len);
                scanned.records.push(record);
            }
            // Preallocated zeros.
            Err((offset, _)) if is_last && bytes[offset as usize..].iter().all(|byte| *byte == 0) => {}
            Err((offset, _)) if is_last && !synced_record_follows(&bytes[offset as usize..]) => {
                tracing::warn!(path = %path.display(), offset, bytes = bytes.len() as u64 - offset, "truncating torn tail of the WAL");
            }
            Err((offset, reason)) => return Err(corruption_error(path, offset, reason)),
        }
    }
    Ok(scanned)
}

/// Read size. It is small enough that the bytes are still in the CPU cache when their checksums are computed.
const READ_CHUNK_BYTES: usize = if cfg!(test) { 100 } else { 256 << 10 };

/// Scans a segment in chunks. Returns `None` unless it consists entirely of valid records.
fn scan_intact(mut input: impl Read) -> io::Result<Option<SegmentScan>> {
    let mut bytes = Vec::new();
    input.by_ref().take(MAGIC.len() as u64).read_to_end(&mut bytes)?;
    if bytes != MAGIC {
        return Ok(None);
    }

    let mut scanned = SegmentScan { records: Vec::new(), len: MAGIC.len() as u64 };
    let mut filled = 0;
    loop {
        // Zeroes only the newly added part of the buffer.
        bytes.resize(bytes.len().max(filled + READ_CHUNK_BYTES), 0);
        let bytes_read = input.read(&mut bytes[filled..filled + READ_CHUNK_BYTES])?;
        if bytes_read == 0 {
            return Ok((filled == 0).then_some(scanned));
        }

        let end = filled + bytes_read;
        let mut offset = 0;
        while end - offset >= record::HEADER_BYTES {
            let Some(len) = record::declared_len(&bytes[offset..end]) else { return Ok(None) };
            if len > end - offset {
                break;
            }
            let Ok((record, _)) = record::parse(&bytes[offset..end]) else { return Ok(None) };
            scanned.records.push(RecordHeader { offset: scanned.len, ..record });
            scanned.len += len as u64;
            offset += len;
        }

        if offset > 0 {
            bytes.copy_within(offset..end, 0);
        }
        filled = end - offset;
    }
}

/// Limits memory usage, because a segment that `scan_intact` cannot handle is read into memory in full.
const MAX_PARALLEL_SCANS: usize = 8;

/// Scans segments in parallel. If several are corrupt, returns the error for the first.
pub(crate) fn scan_all(
    files: &dyn WalFileSystem,
    segments: &[SegmentFile],
    verify_mode: VerifyMode,
) -> Result<Vec<SegmentScan>, Error> {
    let last = segments.last().map(|segment| segment.number);
    let scanned =
        parallel_map(segments, MAX_PARALLEL_SCANS, |segment: &SegmentFile| -> Result<SegmentScan, Error> {
            let path = &segment.path;
            let is_last = Some(segment.number) == last;
            if let Some(summary) = (!is_last && verify_mode == VerifyMode::OnRead)
                .then(|| summary::read(files, segment))
                .flatten()
            {
                return Ok(summary);
            }

            // Skip the streaming scan for the last segment, which usually ends in zeros after a crash.
            let intact = if is_last { None } else { scan_intact(files.stream(path)?).ok().flatten() };
            intact.map_or_else(|| scan(&files.read(path)?, path, is_last), Ok)
        })?;
    scanned.into_iter().collect()
}

/// Returns whether `tail` contains, after its first byte, a valid record that was written after a sync. If
/// so, the invalid bytes before that record were durable, so they are corruption rather than a torn tail.
fn synced_record_follows(tail: &[u8]) -> bool {
    let offsets = 1..tail.len().saturating_sub(record::HEADER_BYTES - 1);
    offsets.into_iter().map(|offset| &tail[offset..]).any(|rest| {
        record::is_plausible_header(rest) && record::parse(rest).is_ok_and(|(record, _)| record.after_sync)
    })
}

#[cfg(test)]
mod tests {
    use tricord_model::{Epoch, Seq};

    use super::*;

    #[test]
    fn streaming_scan_matches_full_scan_and_detects_corruption() {
        let mut bytes = MAGIC.to_vec();
        for (seq, len) in (1..).zip([0, 1, READ_CHUNK_BYTES - record::HEADER_BYTES, 3 * READ_CHUNK_BYTES, 7])
        {
            let entry =
                WalEntry { shard: ShardId(3), seq: Seq(seq), epoch: Epoch(1), payload: vec![9; len].into() };
            record::write(&mut bytes, RecordKind::Entry, true, &entry);
        }
        let (intact, in_memory) = (scan_intact(&bytes[..]).unwrap(), scan(&bytes, Path::new("a"), false));
        let (intact, in_memory) = (intact.unwrap(), in_memory.unwrap());
        assert_eq!((intact.records.len(), intact.len), (5, bytes.len() as u64));
        assert_eq!(intact.records, in_memory.records);
        for offset in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[offset] ^= 1;
            assert!(scan_intact(&changed[..]).unwrap().is_none(), "byte {offset}");
            let is_record_boundary = in_memory.records.iter().any(|record| record.offset == offset as u64);
            assert_eq!(
                scan_intact(&bytes[..offset]).unwrap().is_some(),
                is_record_boundary,
                "{offset} bytes"
            );
        }
    }
}
