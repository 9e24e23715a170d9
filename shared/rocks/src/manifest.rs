//! Removes SST files from the MANIFEST while the database is closed.
//!
//! RocksDB's `DeleteFilesInRange` only drops files below L0, so a missing or corrupt L0 file would stay
//! forever. L0 files may overlap, so every iterator opens all of them, and one bad file fails all reads of
//! its column family. This module appends the same kind of MANIFEST record that RocksDB writes when a
//! compaction deletes files.

use std::collections::HashMap;
use std::path::Path;

use tricord_model::codec::{Reader, Writer};

use crate::logs::{
    BLOCK_BYTES, HEADER_BYTES, corruption_error, current_manifest, mask_crc, read_error, verify_log,
};
use crate::{CorruptSst, Error};

/// Field tags of a MANIFEST record (RocksDB's `VersionEdit`).
const TAG_COMPARATOR: u64 = 1;
const TAG_LOG_NUMBER: u64 = 2;
const TAG_NEXT_FILE: u64 = 3;
const TAG_LAST_SEQUENCE: u64 = 4;
const TAG_DELETED_FILE: u64 = 6;
const TAG_PREVIOUS_LOG: u64 = 9;
const TAG_MIN_LOG: u64 = 10;
const TAG_FAMILY: u64 = 200;
const TAG_FAMILY_ADDED: u64 = 201;
const TAG_MAX_FAMILY: u64 = 203;
/// A field whose tag has this bit is length-prefixed and can be skipped.
const TAG_IGNORABLE_MASK: u64 = 1 << 13;

/// Atomically removes `files` from the MANIFEST of a closed database.
///
/// Their data is lost, and older entries that they overwrote or deleted become visible again. RocksDB deletes
/// the files themselves the next time it opens the database.
///
/// # Errors
/// Returns [`Error::Corruption`] if the MANIFEST is corrupt or does not have the files' column families, or
/// [`Error::Other`] if it cannot be written.
pub fn remove_from_manifest(dir: &Path, files: &[CorruptSst]) -> Result<(), Error> {
    let path = current_manifest(dir)?;
    let torn = verify_log(&path)?.torn_bytes as usize;
    let mut contents = std::fs::read(&path).map_err(|error| read_error(&path, &error))?;
    contents.truncate(contents.len().saturating_sub(torn));
    let family_ids = parse_family_ids(&contents);
    for file in files {
        let number = file.name.strip_suffix(".sst").and_then(|number| number.parse::<u64>().ok());
        let (Some(number), Some(family_id)) = (number, family_ids.get(&file.family)) else {
            return Err(corruption_error(
                &path,
                &format!("cannot determine the file number or column family of {}", file.name),
            ));
        };
        let mut record = Vec::new();
        let mut writer = Writer::new(&mut record);
        for value in [TAG_DELETED_FILE, u64::from(file.level), number, TAG_FAMILY, *family_id] {
            writer.u64(value);
        }
        append_record(&mut contents, &record);
    }
    tricord_file_io::replace(&path, &contents).map_err(|error| Error::Other {
        path: path.display().to_string(),
        message: format!("cannot be written: {error}"),
    })
}

/// Appends a record in RocksDB's log format, splitting it into fragments at block boundaries.
fn append_record(log: &mut Vec<u8>, record: &[u8]) {
    let mut rest = record;
    let mut is_first = true;
    loop {
        let left = BLOCK_BYTES - log.len() % BLOCK_BYTES;
        if left < HEADER_BYTES {
            log.resize(log.len() + left, 0);
            continue;
        }
        let (fragment, after) = rest.split_at(rest.len().min(left - HEADER_BYTES));
        // RocksDB's fragment types: full, first, middle and last.
        let kind = match (is_first, after.is_empty()) {
            (true, true) => 1,
            (true, false) => 2,
            (false, false) => 3,
            (false, true) => 4,
        };
        let mut covered = vec![kind];
        covered.extend_from_slice(fragment);
        log.extend_from_slice(&mask_crc(crc32c::crc32c(&covered)).to_le_bytes());
        log.extend_from_slice(&(fragment.len() as u16).to_le_bytes());
        log.extend_from_slice(&covered);
        (rest, is_first) = (after, false);
        if rest.is_empty() {
            return;
        }
    }
}

/// Returns the column family IDs by name. The caller must have verified the MANIFEST's checksums.
fn parse_family_ids(contents: &[u8]) -> HashMap<String, u64> {
    let mut ids = HashMap::from([("default".to_owned(), 0)]);
    let mut record = Vec::new();
    for block in contents.chunks(BLOCK_BYTES) {
        let mut rest = block;
        while let Some((header, after)) = rest.split_first_chunk::<HEADER_BYTES>() {
            let [_, _, _, _, low, high, kind] = *header;
            let len = usize::from(u16::from_le_bytes([low, high]));
            let Some((fragment, after)) = after.split_at_checked(len).filter(|_| kind > 0) else { break };
            record.extend_from_slice(fragment);
            if matches!(kind, 1 | 4) {
                ids.extend(parse_added_family(&record));
                record.clear();
            }
            rest = after;
        }
    }
    ids
}

/// Returns the name and ID of the column family that a record adds, if any. Such a record lists no files.
/// RocksDB encodes integers and byte strings in the same way as Tricord's codec.
fn parse_added_family(record: &[u8]) -> Option<(String, u64)> {
    let mut reader = Reader::new(record);
    let (mut name, mut family_id) = (None, None);
    while !reader.is_empty() {
        match reader.u64().ok()? {
            TAG_LOG_NUMBER | TAG_NEXT_FILE | TAG_LAST_SEQUENCE | TAG_PREVIOUS_LOG | TAG_MIN_LOG
            | TAG_MAX_FAMILY => {
                reader.u64().ok()?;
            }
            TAG_FAMILY => family_id = Some(reader.u64().ok()?),
            TAG_FAMILY_ADDED => name = Some(String::from_utf8_lossy(reader.bytes().ok()?).into_owned()),
            TAG_COMPARATOR => drop(reader.bytes().ok()?),
            tag if tag & TAG_IGNORABLE_MASK > 0 => drop(reader.bytes().ok()?),
            _ => break,
        }
    }
    name.zip(family_id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_span_block_boundaries() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        for prefix_len in [0, BLOCK_BYTES - 8, BLOCK_BYTES - 7, BLOCK_BYTES - 3, 5 * BLOCK_BYTES] {
            let mut log = Vec::new();
            while log.len() < prefix_len {
                let left = (prefix_len - log.len()).saturating_sub(HEADER_BYTES).min(1000);
                append_record(&mut log, &vec![7; left]);
            }
            std::fs::write(&path, &log).unwrap();
            let records = verify_log(&path).unwrap().records;
            append_record(&mut log, &vec![9; 2 * BLOCK_BYTES]);
            append_record(&mut log, b"x");
            std::fs::write(&path, &log).unwrap();
            let report = verify_log(&path).unwrap();
            assert_eq!((report.records, report.torn_bytes), (records + 2, 0), "after {prefix_len} bytes");
        }
    }
}
