//! Verifies RocksDB's log-format files without opening the database: the MANIFEST that `CURRENT` names, and
//! RocksDB's WAL files (`*.log`).
//!
//! Both consist of 32 KiB blocks of checksummed record fragments. A crash may leave a partial record at the
//! end of a file; any other inconsistency is corruption. This check cannot detect that a file has been
//! truncated.

use std::fs::File;
use std::io::{BufReader, ErrorKind, Read};
use std::path::{Path, PathBuf};

use crate::Error;

pub(crate) const BLOCK_BYTES: usize = 32 << 10;
/// Size of a fragment header: checksum, length and type.
pub(crate) const HEADER_BYTES: usize = 7;
/// Fragments in recyclable log files also carry the log number.
const RECYCLABLE_HEADER_BYTES: usize = HEADER_BYTES + 4;

/// The result of verifying a log file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogReport {
    /// Number of complete records.
    pub records: u64,
    /// Number of bytes after the last complete record, which RocksDB ignores.
    pub torn_bytes: u64,
}

/// Verifies the MANIFEST and all WAL files of a database.
///
/// # Errors
/// Returns [`Error::Corruption`] with the file and offset, or [`Error::Other`] if a file cannot be read.
pub fn verify_logs(dir: &Path) -> Result<(), Error> {
    verify_log(&current_manifest(dir)?)?;
    let entries = std::fs::read_dir(dir).map_err(|error| read_error(dir, &error))?;
    for entry in entries {
        let path = entry.map_err(|error| read_error(dir, &error))?.path();
        if path.extension().is_some_and(|extension| extension == "log") {
            verify_log(&path)?;
        }
    }
    Ok(())
}

/// Returns whether `dir` contains no database yet. RocksDB would treat a database without `CURRENT` as new
/// and delete its files.
///
/// # Errors
/// Returns [`Error::Corruption`] if database files exist but `CURRENT` is missing, or [`Error::Other`] if the
/// directory cannot be read.
pub fn is_new_database(dir: &Path) -> Result<bool, Error> {
    let path = dir.join("CURRENT");
    if path.exists() {
        return Ok(false);
    }
    let mut db_files = Vec::new();
    let entries = match std::fs::read_dir(dir) {
        Ok(entries) => entries,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(true),
        Err(error) => return Err(read_error(dir, &error)),
    };
    for entry in entries {
        let name = entry.map_err(|error| read_error(dir, &error))?.file_name().to_string_lossy().into_owned();
        if is_manifest(&name) || name.ends_with(".sst") {
            db_files.push(name);
        }
    }
    if db_files.is_empty() {
        return Ok(true);
    }
    db_files.retain(|name| is_manifest(name));
    let reason = format!(
        "the file is missing; recreate it with one line that names the newest of these MANIFEST files: {}",
        db_files.join(", ")
    );
    Err(corruption_error(&path, &reason))
}

/// Returns the path of the MANIFEST that `CURRENT` names.
pub(crate) fn current_manifest(dir: &Path) -> Result<PathBuf, Error> {
    let path = dir.join("CURRENT");
    let text = match std::fs::read(&path) {
        Ok(bytes) => String::from_utf8(bytes).unwrap_or_default(),
        Err(error) if error.kind() == ErrorKind::NotFound => {
            return Err(corruption_error(&path, "the file is missing"));
        }
        Err(error) => return Err(read_error(&path, &error)),
    };
    let name = text.strip_suffix('\n').filter(|name| is_manifest(name));
    let name =
        name.ok_or_else(|| corruption_error(&path, "the file does not contain a MANIFEST file name"))?;
    let manifest_path = dir.join(name);
    if manifest_path.exists() {
        Ok(manifest_path)
    } else {
        Err(corruption_error(&path, &format!("the file refers to {name}, which is missing")))
    }
}

fn is_manifest(name: &str) -> bool {
    let number = name.strip_prefix("MANIFEST-").unwrap_or_default();
    !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit())
}

pub(crate) fn corruption_error(path: &Path, reason: &str) -> Error {
    Error::Corruption { path: path.display().to_string(), message: reason.to_owned() }
}

pub(crate) fn read_error(path: &Path, error: &std::io::Error) -> Error {
    Error::Other { path: path.display().to_string(), message: format!("cannot be read: {error}") }
}

/// Verifies the framing and checksum of every record in a log file.
///
/// # Errors
/// See [`verify_logs`].
pub fn verify_log(path: &Path) -> Result<LogReport, Error> {
    let file = File::open(path).map_err(|error| match error.kind() {
        ErrorKind::NotFound => corruption_error(path, "the file is missing"),
        _ => read_error(path, &error),
    })?;
    let mut input = BufReader::with_capacity(BLOCK_BYTES, file);
    let mut verifier = LogVerifier::default();
    let mut block = Vec::with_capacity(BLOCK_BYTES);
    loop {
        block.clear();
        let read = (&mut input).take(BLOCK_BYTES as u64).read_to_end(&mut block);
        read.map_err(|error| read_error(path, &error))?;
        let is_last = block.len() < BLOCK_BYTES;
        let block_offset = verifier.block_offset;
        verifier.verify_block(&block, is_last).map_err(|(offset, reason)| {
            corruption_error(path, &format!("at byte {}: {reason}", block_offset + offset as u64))
        })?;
        verifier.block_offset += block.len() as u64;
        if is_last {
            break;
        }
    }
    Ok(LogReport { records: verifier.records, torn_bytes: verifier.block_offset - verifier.valid_end })
}

#[derive(Default)]
struct LogVerifier {
    /// File offset of the current block.
    block_offset: u64,
    /// File offset of the end of the last complete record.
    valid_end: u64,
    records: u64,
    in_record: bool,
}

impl LogVerifier {
    fn verify_block(&mut self, block: &[u8], is_last: bool) -> Result<(), (usize, &'static str)> {
        let mut offset = 0;
        loop {
            let rest = block.get(offset..).unwrap_or_default();
            let Some((header, _)) = rest.split_first_chunk::<HEADER_BYTES>() else { return Ok(()) };
            let [c0, c1, c2, c3, len_low, len_high, kind] = *header;
            let len = usize::from(u16::from_le_bytes([len_low, len_high]));
            if kind == 0 && len == 0 {
                // Preallocated space. The rest of the block must be zero.
                return if rest.iter().all(|byte| *byte == 0) {
                    Ok(())
                } else {
                    Err((offset, "record header is zeroed"))
                };
            }
            let header_bytes = if is_recyclable(kind) { RECYCLABLE_HEADER_BYTES } else { HEADER_BYTES };
            let Some(fragment) = rest.get(..header_bytes + len) else {
                return if is_last { Ok(()) } else { Err((offset, "record length exceeds the block")) };
            };
            // The checksum covers everything from the type byte onward.
            let covered = fragment.get(HEADER_BYTES - 1..).unwrap_or_default();
            if mask_crc(crc32c::crc32c(covered)) != u32::from_le_bytes([c0, c1, c2, c3]) {
                return Err((offset, "record checksum mismatch"));
            }
            self.in_record = match (kind, self.in_record) {
                (1 | 5, false) | (4 | 8, true) => false,
                (2 | 6, false) | (3 | 7, true) => true,
                (1..=8, _) => return Err((offset, "record fragment is missing")),
                // Other types are metadata between records.
                (_, in_record) => in_record,
            };
            offset += fragment.len();
            if !self.in_record {
                self.records += 1;
                self.valid_end = self.block_offset + offset as u64;
            }
        }
    }
}

fn is_recyclable(kind: u8) -> bool {
    matches!(kind, 5..=8 | 11 | 131)
}

/// Masks a CRC as RocksDB does before storing it, so that data with embedded CRCs can itself be checksummed.
pub(crate) fn mask_crc(crc: u32) -> u32 {
    crc.rotate_right(15).wrapping_add(0xa282_ead8)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ColumnFamilySpec, RocksDb, RocksOptions};

    /// Creates a database with unflushed writes in its WAL.
    fn create_database(dir: &Path) {
        let family = ColumnFamilySpec { name: "plain", compress: false, bloom: false, block_bytes: 16 << 10 };
        let options = RocksOptions { families: vec![family], ..RocksOptions::default() };
        let rocks = RocksDb::open(dir, &options).unwrap();
        for n in 0..30u8 {
            let mut batch = rocks.batch();
            batch.put("plain", &[n], &vec![n; 5000]);
            rocks.write(batch, true).unwrap();
        }
    }

    fn find_file(dir: &Path, predicate: fn(&str) -> bool) -> PathBuf {
        let paths = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
        let mut found = paths.filter(|path| predicate(path.file_name().unwrap().to_str().unwrap()));
        found.next().unwrap()
    }

    #[test]
    fn detects_bit_flips_and_truncation() {
        let dir = tempfile::tempdir().unwrap();
        create_database(dir.path());
        verify_logs(dir.path()).unwrap();
        let log = find_file(dir.path(), |name| name.ends_with(".log"));
        assert_eq!(verify_log(&log).unwrap(), LogReport { records: 30, torn_bytes: 0 });
        let original = std::fs::read(&log).unwrap();
        assert!(original.len() > 4 * BLOCK_BYTES);
        for offset in (0..original.len()).step_by(997) {
            let mut bytes = original.clone();
            bytes[offset] ^= 1 << (offset % 8);
            std::fs::write(&log, &bytes).unwrap();
            let result = verify_log(&log);
            assert!(result.as_ref().is_err() || result.unwrap().records < 30, "byte {offset}");
            std::fs::write(&log, &original[..offset]).unwrap();
            assert!(verify_log(&log).unwrap().records < 30, "truncated at {offset}");
        }
    }

    #[test]
    fn current_must_name_existing_manifest() {
        let dir = tempfile::tempdir().unwrap();
        create_database(dir.path());
        let current = dir.path().join("CURRENT");
        for text in ["", "MANIFEST-", "MANIFEST-000001", "MANIFEST-999999\n", "../MANIFEST-000001\n"] {
            std::fs::write(&current, text).unwrap();
            assert!(verify_logs(dir.path()).unwrap_err().is_corruption(), "{text:?}");
        }
        std::fs::remove_file(current).unwrap();
        assert!(verify_logs(dir.path()).unwrap_err().is_corruption());
    }
}
