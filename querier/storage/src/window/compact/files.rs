//! Splits the output of a compaction into SST files of limited size.

use std::path::PathBuf;

use tricord_rocks::{Rocks, SortedFile};

use crate::Error;

/// Approximate size of the keys and values in one file. They are buffered in memory until the file is
/// written.
const FILE_BYTES: u64 = 64 << 20;

/// Writes the SST files for one column family. Files that were not ingested are removed on drop.
pub(crate) struct Files<'a> {
    rocks: &'a Rocks,
    family: &'static str,
    /// The common path prefix of the files.
    stem: PathBuf,
    open: Option<SortedFile>,
    /// Bytes buffered for the current file.
    held: u64,
    paths: Vec<PathBuf>,
    /// Bytes added since the last call to `take_unreported_bytes`.
    put: u64,
    written: u64,
}

impl<'a> Files<'a> {
    pub(crate) fn new(rocks: &'a Rocks, family: &'static str, stem: PathBuf) -> Self {
        Self { rocks, family, stem, open: None, held: 0, paths: Vec::new(), put: 0, written: 0 }
    }

    pub(crate) fn put(&mut self, key: Vec<u8>, value: Vec<u8>) -> Result<(), Error> {
        let bytes = (key.len() + value.len()) as u64;
        self.put += bytes;
        self.held += bytes;
        let file = match &mut self.open {
            Some(file) => file,
            None => {
                let name = self.stem.file_name().unwrap_or_default().to_string_lossy();
                let path =
                    self.stem.with_file_name(format!("{name}-{}-{}.sst", self.family, self.paths.len()));
                let file = self.rocks.sorted_file(self.family, &path)?;
                self.paths.push(path);
                self.open.insert(file)
            }
        };
        file.put(key, value);
        Ok(())
    }

    /// Finishes the current file if it is full. All subsequent keys must sort after the keys added so far.
    pub(crate) fn split(&mut self) -> Result<(), Error> {
        if self.held >= FILE_BYTES { self.close() } else { Ok(()) }
    }

    /// Writes the current file to disk.
    pub(crate) fn close(&mut self) -> Result<(), Error> {
        self.held = 0;
        if let Some(file) = self.open.take() {
            self.written += file.finish()?;
        }
        Ok(())
    }

    /// Returns the bytes added since the last call.
    pub(crate) fn take_put(&mut self) -> u64 {
        std::mem::take(&mut self.put)
    }

    /// Ingests all files into RocksDB atomically, and returns their total size in bytes.
    pub(crate) fn ingest(mut self) -> Result<u64, Error> {
        self.close()?;
        if !self.paths.is_empty() {
            self.rocks.ingest(self.family, &self.paths)?;
        }
        self.paths.clear();
        Ok(self.written)
    }
}

impl Drop for Files<'_> {
    fn drop(&mut self) {
        for path in &self.paths {
            if let Err(error) = std::fs::remove_file(path)
                && error.kind() != std::io::ErrorKind::NotFound
            {
                tracing::warn!(path = %path.display(), %error, "a file of a merge that was given up stays");
            }
        }
    }
}
