//! Summaries of closed segments. A summary lists the record headers, so that startup does not have to read
//! the payloads.
//!
//! Summaries are not synced. If a summary is missing or does not match its segment, the segment is scanned
//! instead.

use std::path::{Path, PathBuf};

use tricord_model::codec::{Reader, Writer};
use tricord_model::{Epoch, Seq, ShardId};

use super::files::WalFileSystem;
use super::record::{self, RecordHeader, RecordKind};
use super::segment::{self, MAGIC, SegmentFile, SegmentScan};
use crate::{Error, WalPosition};

const VERSION: u8 = 1;
/// A kind is encoded as its index in this array.
const KINDS: [RecordKind; 3] = [RecordKind::Entry, RecordKind::Truncate, RecordKind::Reset];
/// File extension of summaries.
const EXTENSION: &str = "log.summary";

pub(super) fn path(dir: &Path, number: u64) -> PathBuf {
    segment::path(dir, number).with_extension(EXTENSION)
}

/// The summary of the segment that is being written.
pub(super) struct SegmentSummary(Vec<u8>);

impl SegmentSummary {
    pub(super) fn new() -> Self {
        Self(vec![VERSION])
    }

    /// Adds the next record, which is `len` bytes long.
    pub(super) fn push(&mut self, kind: RecordKind, shard: ShardId, position: WalPosition, len: u32) {
        let out = &mut Writer::new(&mut self.0);
        out.u8(KINDS.iter().take_while(|candidate| **candidate != kind).count() as u8);
        [u64::from(shard.0), position.seq.0, position.epoch.0, u64::from(len)]
            .into_iter()
            .for_each(|n| out.u64(n));
    }

    /// Appends the checksum and writes the summary to `path`. The segment must be closed.
    pub(super) fn write(mut self, files: &dyn WalFileSystem, path: &Path) -> Result<(), Error> {
        self.0.extend_from_slice(&crc32c::crc32c(&self.0).to_le_bytes());
        files.create(path)?.append(&self.0)
    }
}

/// Returns the records of a closed segment from its summary. Returns `None` if the summary is missing or
/// corrupt, or if the segment does not end with the summary's last record.
pub(super) fn read(files: &dyn WalFileSystem, segment: &SegmentFile) -> Option<SegmentScan> {
    let bytes = files.read(&segment.path.with_extension(EXTENSION)).ok()?;
    let (body, crc) = bytes.split_last_chunk::<4>()?;
    let body = body.strip_prefix(&[VERSION]).filter(|_| crc32c::crc32c(body) == u32::from_le_bytes(*crc))?;

    let input = &mut Reader::new(body);
    let mut scanned = SegmentScan { records: Vec::new(), len: MAGIC.len() as u64 };
    while !input.is_empty() {
        let kind = *KINDS.get(usize::from(input.u8().ok()?))?;
        let shard = ShardId(input.u32().ok()?);
        let seq = Seq(input.u64().ok()?);
        let epoch = Epoch(input.u64().ok()?);
        let len = input.u32().ok()?;
        scanned.records.push(RecordHeader {
            kind,
            shard,
            seq,
            epoch,
            after_sync: false,
            offset: scanned.len,
            len,
        });
        scanned.len += u64::from(len);
    }

    let last = scanned.records.last()?;
    let read_at = files.reader(&segment.path).ok()?;
    let found = record::parse(&read_at(last.offset, last.len as usize).ok()?).ok()?.0;
    let matches_summary = RecordHeader { after_sync: false, offset: last.offset, ..found } == *last;
    (matches_summary && read_at(scanned.len, 1).is_err()).then_some(scanned)
}

/// Removes the summaries that belong to no segment in `closed`. Releases before 0.3.0 did not remove them.
pub(super) fn remove_orphans(
    files: &dyn WalFileSystem,
    dir: &Path,
    closed: &[SegmentFile],
) -> Result<(), Error> {
    let is_summary = |file: &PathBuf| file.to_string_lossy().ends_with(EXTENSION);
    let has_segment = |file: &PathBuf| closed.iter().any(|segment| *file == path(dir, segment.number));
    let all = files.list(dir)?.into_iter();
    all.filter(|file| is_summary(file) && !has_segment(file)).try_for_each(|file| files.remove(&file))
}
