//! Splits the output of a compaction into SST files of limited size.

use std::path::PathBuf;

use tricord_rocks::{RocksDb, SstWriter};

use crate::Error;

/// Bounds for the approximate size of the keys and values in one file. They are buffered in memory until the
/// file is written.
const MIN_FILE_BYTES: u64 = 4 << 20;
const MAX_FILE_BYTES: u64 = 64 << 20;

/// Writes the SST files for one column family. Files that were not ingested are removed on drop.
pub(crate) struct RollingSstWriter<'a> {
    rocks: &'a RocksDb,
    family: &'static str,
    /// The common path prefix of the files.
    stem: PathBuf,
    current_file: Option<SstWriter>,
    /// The size at which a file is full.
    target_bytes: u64,
    /// Bytes buffered for the current file.
    buffered_bytes: u64,
    paths: Vec<PathBuf>,
    /// Bytes added since the last call to `take_unreported_bytes`.
    unreported_bytes: u64,
    written_bytes: u64,
}

impl<'a> RollingSstWriter<'a> {
    pub(crate) fn new(rocks: &'a RocksDb, family: &'static str, stem: PathBuf, buffer_bytes: u64) -> Self {
        Self {
            rocks,
            family,
            stem,
            current_file: None,
            target_bytes: buffer_bytes.clamp(MIN_FILE_BYTES, MAX_FILE_BYTES),
            buffered_bytes: 0,
            paths: Vec::new(),
            unreported_bytes: 0,
            written_bytes: 0,
        }
    }

    pub(crate) fn put(&mut self, key: Vec<u8>, value: Vec<u8>) -> Result<(), Error> {
        let bytes = (key.len() + value.len()) as u64;
        self.unreported_bytes += bytes;
        self.buffered_bytes += bytes;
        let file = match &mut self.current_file {
            Some(file) => file,
            None => {
                let name = self.stem.file_name().unwrap_or_default().to_string_lossy();
                let path =
                    self.stem.with_file_name(format!("{name}-{}-{}.sst", self.family, self.paths.len()));
                let file = self.rocks.sst_writer(self.family, &path)?;
                self.paths.push(path);
                self.current_file.insert(file)
            }
        };
        file.put(key, value);
        Ok(())
    }

    /// Finishes the current file if it is full. All subsequent keys must sort after the keys added so far.
    pub(crate) fn roll_if_full(&mut self) -> Result<(), Error> {
        if self.buffered_bytes >= self.target_bytes { self.finish_file() } else { Ok(()) }
    }

    /// Writes the current file to disk.
    pub(crate) fn finish_file(&mut self) -> Result<(), Error> {
        self.buffered_bytes = 0;
        if let Some(file) = self.current_file.take() {
            self.written_bytes += file.finish()?;
        }
        Ok(())
    }

    /// Returns the bytes added since the last call.
    pub(crate) fn take_unreported_bytes(&mut self) -> u64 {
        std::mem::take(&mut self.unreported_bytes)
    }

    /// Ingests all files into RocksDB atomically, and returns their total size in bytes.
    pub(crate) fn ingest(mut self) -> Result<u64, Error> {
        self.finish_file()?;
        if !self.paths.is_empty() {
            self.rocks.ingest(self.family, &self.paths)?;
        }
        self.paths.clear();
        Ok(self.written_bytes)
    }
}

impl Drop for RollingSstWriter<'_> {
    fn drop(&mut self) {
        for path in &self.paths {
            if let Err(error) = std::fs::remove_file(path)
                && error.kind() != std::io::ErrorKind::NotFound
            {
                tracing::warn!(path = %path.display(), %error, "cannot remove output file of an aborted compaction");
            }
        }
    }
}
