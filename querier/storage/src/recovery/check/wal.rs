//! Verifies the WAL: the checksum of every record, the payload of every entry, and that no entry is missing.

use std::collections::BTreeMap;

use tricord_model::{Seq, ShardId};

use super::rows::ShardBases;
use super::{CheckFinding, RESTORE_DIRECTORY_ADVICE, StoreChecker};
use crate::expiry::{ExpiryEntry, is_expiry_entry};
use crate::shard::payload::PayloadReader;
use crate::wal::files::{OsFileSystem, WalFileSystem};
use crate::wal::segment::{self, MAGIC, SegmentFile};
use crate::wal::{self, RecordHeader, RecordKind, record};
use crate::{Error, cold, tombstone};

/// The range of a shard's entries that the scan has seen.
#[derive(Default)]
struct SeenEntries {
    /// The sequence number before the first entry.
    base: Seq,
    last: Seq,
    has_records: bool,
}

impl StoreChecker<'_> {
    /// Verifies the WAL. Each shard's entries must continue from the base in its state rows.
    pub(super) fn check_wal(&mut self, bases: &ShardBases) -> Result<(), Error> {
        let dir = wal::directory(self.dir);
        let segments = match segment::list(&OsFileSystem, &dir) {
            Ok(segments) => segments,
            Err(error) if error.is_corruption() => {
                self.report_problem(
                    &dir.display().to_string(),
                    error.to_string(),
                    "entries of any shard",
                    RESTORE_DIRECTORY_ADVICE,
                );
                return Ok(());
            }
            Err(error) => return Err(error),
        };

        let mut shards: BTreeMap<ShardId, SeenEntries> = BTreeMap::new();
        for (index, segment) in segments.iter().enumerate() {
            self.report_progress("WAL segments", index as u64, segments.len() as u64);
            let len = self.check_segment(segment, index + 1 == segments.len(), &mut shards)?;
            let end = self.ledger.wal_end;
            if end.segment == segment.number && len < end.len {
                let problem =
                    format!("only {len} bytes contain valid records, but {} bytes were synced", end.len);
                self.report_problem(
                    &segment.path.display().to_string(),
                    problem,
                    "the newest entries",
                    RESTORE_DIRECTORY_ADVICE,
                );
            }
            self.report.looked.log_segments += 1;
        }

        let last = segments.last().map_or(0, |segment| segment.number);
        if last < self.ledger.wal_end.segment {
            let path = segment::path(&dir, self.ledger.wal_end.segment);
            let problem = "WAL segment is missing".to_owned();
            self.report_problem(
                &path.display().to_string(),
                problem,
                "the newest entries",
                RESTORE_DIRECTORY_ADVICE,
            );
        }

        self.check_continuity(&dir.display().to_string(), &shards, bases);
        Ok(())
    }

    /// Verifies that each shard's entries continue from its base and reach the last entry that the ledger
    /// records.
    fn check_continuity(&mut self, path: &str, shards: &BTreeMap<ShardId, SeenEntries>, bases: &ShardBases) {
        for (shard, base) in bases {
            let seen = shards.get(shard).filter(|seen| seen.has_records);
            if let Some(seen) = seen.filter(|seen| seen.base > *base) {
                self.report_missing_entries(path, *shard, base.next(), seen.base);
            }
            let last = seen.map_or(*base, |seen| seen.last.max(*base));
            let ledger_last = self.ledger.shards.get(shard).map_or(Seq(0), |shard_ledger| shard_ledger.last);
            if last < ledger_last {
                self.report_missing_entries(path, *shard, last.next(), ledger_last);
            }
        }
    }

    fn report_missing_entries(&mut self, path: &str, shard: ShardId, from: Seq, to: Seq) {
        self.add_finding(CheckFinding {
            place: path.to_owned(),
            what: format!("WAL is missing entries {from} to {to} of shard {shard}"),
            shard: Some(shard.0),
            lost: "the writes in these entries".to_owned(),
            advice: RESTORE_DIRECTORY_ADVICE.to_owned(),
            ..CheckFinding::default()
        });
    }

    /// Verifies a segment and returns the offset at which its records end.
    fn check_segment(
        &mut self,
        segment: &SegmentFile,
        is_last: bool,
        shards: &mut BTreeMap<ShardId, SeenEntries>,
    ) -> Result<u64, Error> {
        let bytes = OsFileSystem.read(&segment.path)?;
        let path = segment.path.display().to_string();
        if bytes.get(..MAGIC.len()) != Some(&MAGIC[..]) {
            if !(is_last && bytes.len() < MAGIC.len()) {
                let problem = "invalid WAL segment header".to_owned();
                self.report_problem(&path, problem, "entries of any shard", RESTORE_DIRECTORY_ADVICE);
            }
            if bytes.len() < MAGIC.len() {
                return Ok(0);
            }
        }

        let mut offset = MAGIC.len();
        while let Some(rest) = bytes.get(offset..).filter(|rest| !rest.is_empty()) {
            let (record, payload) = match record::parse(rest) {
                Ok(parsed) => parsed,
                Err(reason) => match find_next_record(rest) {
                    Some((skipped, after_sync)) if after_sync || !is_last => {
                        let problem = format!(
                            "at byte {offset}: {reason}; skipped {skipped} bytes without valid records"
                        );
                        self.report_problem(
                            &path,
                            problem,
                            "the entries in these bytes",
                            RESTORE_DIRECTORY_ADVICE,
                        );
                        offset += skipped;
                        continue;
                    }
                    _ if is_last => break,
                    _ => {
                        let problem = format!(
                            "at byte {offset}: {reason}; the rest of the segment has no valid records"
                        );
                        self.report_problem(
                            &path,
                            problem,
                            "the entries in these bytes",
                            RESTORE_DIRECTORY_ADVICE,
                        );
                        break;
                    }
                },
            };

            self.check_record(&path, offset, &record, payload, shards);
            offset += record.len as usize;
        }
        Ok(offset as u64)
    }

    fn check_record(
        &mut self,
        path: &str,
        offset: usize,
        record: &RecordHeader,
        payload: &[u8],
        shards: &mut BTreeMap<ShardId, SeenEntries>,
    ) {
        let seen = shards.entry(record.shard).or_default();
        match record.kind {
            RecordKind::Reset => {
                *seen = SeenEntries { base: record.seq, last: record.seq, has_records: true }
            }
            RecordKind::Truncate => {
                seen.last = seen.last.min(record.seq);
                seen.base = seen.base.min(record.seq);
            }
            RecordKind::Entry => {
                self.report.looked.log_entries += 1;
                let previous = Seq(record.seq.0.saturating_sub(1));
                if !seen.has_records {
                    *seen = SeenEntries { base: previous, last: previous, has_records: true };
                }

                let expected = seen.last.next();
                seen.last = record.seq;
                if expected < record.seq {
                    self.report_missing_entries(path, record.shard, expected, previous);
                }

                if let Err(error) = read_entry(payload) {
                    let problem = format!("at byte {offset}: cannot decode entry {}: {error}", record.seq);
                    self.report_problem(path, problem, "the write in this entry", RESTORE_DIRECTORY_ADVICE);
                }
            }
        }
    }
}

/// Returns the offset of the next valid record, and whether any later record proves that the preceding bytes
/// were synced.
fn find_next_record(bytes: &[u8]) -> Option<(usize, bool)> {
    let mut next = None;
    for offset in 1..bytes.len() {
        let rest = &bytes[offset..];
        if !record::is_plausible_header(rest) {
            continue;
        }
        let Ok((record, _)) = record::parse(rest) else { continue };
        let (first, _) = *next.get_or_insert((offset, false));
        if record.after_sync {
            return Some((first, true));
        }
    }
    next
}

/// Decodes the entire payload of a WAL entry to verify it.
///
/// # Errors
/// [`Error::Corrupt`] if the payload is malformed.
pub fn read_entry(payload: &[u8]) -> Result<(), Error> {
    if tombstone::is_delete(payload) {
        return tombstone::decode_payload(payload, Seq(0)).map(drop);
    }
    if is_expiry_entry(payload) {
        return ExpiryEntry::decode(payload, Seq(0)).map(drop);
    }
    if cold::entry::is_tiering_entry(payload) {
        return cold::entry::decode(payload, Seq(0)).map(drop);
    }
    let mut payload = PayloadReader::new(payload)?;
    let mut samples = Vec::new();
    while payload.next(&mut samples)?.is_some() {}
    payload.finish().map(drop)
}
