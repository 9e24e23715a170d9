//! WAL segment files. A segment is named `<number>.log`, and holds eight bytes of magic and version followed
//! by records.

use std::io::{self, Read};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use tricord_model::ShardId;

use super::files::Files;
use super::index::Place;
use super::record::{self, Kind, Record};
use super::{Checked, summary};
use crate::parallel::parallel_map;
use crate::{Entry, Error};

/// The first bytes of every segment; the last one is the version.
pub(crate) const MAGIC: &[u8; 8] = b"TRCLOG\0\x01";

/// A segment file.
#[derive(Clone, Debug)]
pub(crate) struct Segment {
    /// The segment number. Segments are read in ascending order.
    pub(crate) number: u64,
    /// The file path.
    pub(crate) path: PathBuf,
    /// The valid length in bytes.
    pub(crate) len: u64,
}

/// The result of scanning a segment.
pub(crate) struct Scanned {
    /// The records, in file order.
    pub(crate) records: Vec<Record>,
    /// The valid length in bytes. Anything after it is a torn tail.
    pub(crate) len: u64,
}

pub(crate) fn path(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("{number:020}.log"))
}

/// Returns the segments in a directory in ascending order. Fails if their numbers have a gap.
pub(crate) fn list(files: &dyn Files, dir: &Path) -> Result<Vec<Segment>, Error> {
    let mut segments = Vec::new();
    for path in files.list(dir)? {
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let Some(number) = name.strip_suffix(".log").and_then(|number| number.parse().ok()) else { continue };
        segments.push(Segment { number, path, len: 0 });
    }
    segments.sort_by_key(|segment| segment.number);
    for pair in segments.windows(2) {
        if pair[1].number != pair[0].number + 1 {
            return Err(Error::corrupt(format!(
                "log segment {} is missing in {}: restore it, or give this node a new data directory so that its \
                 shards are copied again",
                pair[0].number + 1,
                dir.display()
            )));
        }
    }
    Ok(segments)
}

/// Returns a corruption error with the file, offset, reason and remedy.
pub(crate) fn damaged(path: &Path, offset: u64, why: &str) -> Error {
    Error::corrupt(format!(
        "{} at byte {offset}: {why}: restore the file, or give this node a new data directory so that its shards are \
         copied again",
        path.display()
    ))
}

/// Iterates over the records and payloads of a segment. An error has the offset and reason, and ends the
/// iteration.
pub(crate) fn records(bytes: &[u8]) -> impl Iterator<Item = Result<(Record, &[u8]), (u64, &'static str)>> {
    let mut at = MAGIC.len();
    let mut failed = false;
    std::iter::from_fn(move || {
        if failed || at >= bytes.len() {
            return None;
        }
        match record::parse(&bytes[at..]) {
            Ok((mut record, payload)) => {
                record.offset = at as u64;
                at += record.len as usize;
                Some(Ok((record, payload)))
            }
            Err(why) => {
                failed = true;
                Some(Err((at as u64, why)))
            }
        }
    })
}

/// Reads and verifies a shard's entries at the given locations.
pub(super) fn entries(
    files: &dyn Files,
    dir: &Path,
    shard: ShardId,
    places: &[Place],
) -> Result<Vec<Entry>, Error> {
    let mut entries = Vec::with_capacity(places.len());
    for of_segment in places.chunk_by(|a, b| a.segment == b.segment) {
        let path = path(dir, of_segment[0].segment);
        let read_at = files.reader(&path)?;
        for place in of_segment {
            let offset = u64::from(place.offset);
            let bytes = Bytes::from(read_at(offset, place.len as usize)?);
            let (record, payload) = record::parse(&bytes).map_err(|why| damaged(&path, offset, why))?;
            if record.shard != shard || record.kind != Kind::Entry {
                return Err(damaged(&path, offset, "it is the record of another shard"));
            }
            entries.push(record.entry(bytes.slice_ref(payload)));
        }
    }
    Ok(entries)
}

/// Scans a segment that is in memory. The last segment may end in a torn tail from an unacknowledged write,
/// which is ignored. Invalid bytes are a torn tail unless they are followed by a record that was written
/// after a sync.
fn scan(bytes: &[u8], path: &Path, is_last: bool) -> Result<Scanned, Error> {
    if is_last && bytes.len() < MAGIC.len() {
        return Ok(Scanned { records: Vec::new(), len: 0 });
    }
    match bytes.first_chunk::<8>() {
        Some(MAGIC) => {}
        Some(other) if other[..7] == MAGIC[..7] => {
            return Err(Error::NewerFormat { found: other[7].into(), known: 1 });
        }
        _ => return Err(damaged(path, 0, "it does not begin like a log segment")),
    }
    let mut scanned = Scanned { records: Vec::new(), len: MAGIC.len() as u64 };
    for record in records(bytes) {
        match record {
            Ok((record, _)) => {
                scanned.len = record.offset + u64::from(record.len);
                scanned.records.push(record);
            }
            // Preallocated zeros.
            Err((at, _)) if is_last && bytes[at as usize..].iter().all(|byte| *byte == 0) => {}
            Err((at, _)) if is_last && !synced_record_follows(&bytes[at as usize..]) => {
                tracing::warn!(path = %path.display(), at, bytes = bytes.len() as u64 - at, "torn tail of the log is cut");
            }
            Err((at, why)) => return Err(damaged(path, at, why)),
        }
    }
    Ok(scanned)
}

/// Read size. It is small enough that the bytes are still in the CPU cache when their checksums are computed.
const PIECE_BYTES: usize = if cfg!(test) { 100 } else { 256 << 10 };

/// Scans a segment in chunks. Returns `None` unless it consists entirely of valid records.
fn scan_sound(mut input: impl Read) -> io::Result<Option<Scanned>> {
    let mut bytes = Vec::new();
    input.by_ref().take(MAGIC.len() as u64).read_to_end(&mut bytes)?;
    if bytes != MAGIC {
        return Ok(None);
    }
    let mut scanned = Scanned { records: Vec::new(), len: MAGIC.len() as u64 };
    let mut filled = 0;
    loop {
        // Zeroes only the newly added part of the buffer.
        bytes.resize(bytes.len().max(filled + PIECE_BYTES), 0);
        let read = input.read(&mut bytes[filled..filled + PIECE_BYTES])?;
        if read == 0 {
            return Ok((filled == 0).then_some(scanned));
        }
        let (end, mut at) = (filled + read, 0);
        while end - at >= record::HEADER_BYTES {
            let Some(len) = record::claimed_len(&bytes[at..end]) else { return Ok(None) };
            if len > end - at {
                break;
            }
            let Ok((record, _)) = record::parse(&bytes[at..end]) else { return Ok(None) };
            scanned.records.push(Record { offset: scanned.len, ..record });
            scanned.len += len as u64;
            at += len;
        }
        if at > 0 {
            bytes.copy_within(at..end, 0);
        }
        filled = end - at;
    }
}

/// Limits memory usage, because a segment that is not intact is read into memory entirely.
const MAX_PARALLEL_SCANS: usize = 8;

/// Scans segments in parallel. If several are corrupt, returns the error for the first.
pub(crate) fn scan_all(
    files: &dyn Files,
    segments: &[Segment],
    checked: Checked,
) -> Result<Vec<Scanned>, Error> {
    let last = segments.last().map(|segment| segment.number);
    let scanned =
        parallel_map(segments, MAX_PARALLEL_SCANS, |segment: &Segment| -> Result<Scanned, Error> {
            let (path, is_last) = (&segment.path, Some(segment.number) == last);
            if let Some(known) =
                (!is_last && checked == Checked::WhenRead).then(|| summary::read(files, segment)).flatten()
            {
                return Ok(known);
            }
            // Skip the streaming scan for the last segment, which usually ends in zeros after a crash.
            let sound = if is_last { None } else { scan_sound(files.stream(path)?).ok().flatten() };
            sound.map_or_else(|| scan(&files.read(path)?, path, is_last), Ok)
        })?;
    scanned.into_iter().collect()
}

/// Returns whether `tail` contains, after its first byte, a valid record that was written after a sync. If
/// so, the invalid bytes before that record were durable, so they are corruption rather than a torn tail.
fn synced_record_follows(tail: &[u8]) -> bool {
    let places = 1..tail.len().saturating_sub(record::HEADER_BYTES - 1);
    places
        .into_iter()
        .map(|at| &tail[at..])
        .any(|rest| record::may_begin(rest) && record::parse(rest).is_ok_and(|(record, _)| record.after_sync))
}

#[cfg(test)]
mod tests {
    use tricord_model::{Epoch, Seq};

    use super::*;

    #[test]
    fn piece_by_piece_a_segment_reads_as_at_once_and_no_change_passes() {
        let mut bytes = MAGIC.to_vec();
        for (seq, len) in (1..).zip([0, 1, PIECE_BYTES - record::HEADER_BYTES, 3 * PIECE_BYTES, 7]) {
            let entry =
                Entry { shard: ShardId(3), seq: Seq(seq), epoch: Epoch(1), payload: vec![9; len].into() };
            record::write(&mut bytes, Kind::Entry, true, &entry);
        }
        let (sound, whole) = (scan_sound(&bytes[..]).unwrap(), scan(&bytes, Path::new("a"), false));
        let (sound, whole) = (sound.unwrap(), whole.unwrap());
        assert_eq!((sound.records.len(), sound.len), (5, bytes.len() as u64));
        assert_eq!(sound.records, whole.records);
        for at in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[at] ^= 1;
            assert!(scan_sound(&changed[..]).unwrap().is_none(), "byte {at}");
            let is_between = whole.records.iter().any(|record| record.offset == at as u64);
            assert_eq!(scan_sound(&bytes[..at]).unwrap().is_some(), is_between, "{at} bytes");
        }
    }
}
