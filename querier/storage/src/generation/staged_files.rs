//! Owns SST files in the staging directory, so that a failed write does not keep its disk space.

use std::path::{Path, PathBuf};

use tricord_rocks::{RocksDb, SstWriter};

use crate::Error;

/// The SST files for one ingestion. Files that were not ingested are removed on drop.
pub(crate) struct StagedFiles {
    family: &'static str,
    paths: Vec<PathBuf>,
}

impl StagedFiles {
    pub(crate) fn new(family: &'static str) -> Self {
        Self { family, paths: Vec::new() }
    }

    pub(crate) fn count(&self) -> usize {
        self.paths.len()
    }

    /// Adds a file and returns its writer, which the caller must finish before the ingestion.
    pub(crate) fn create<'a>(&mut self, rocks: &'a RocksDb, path: &Path) -> Result<SstWriter<'a>, Error> {
        self.paths.push(path.to_owned());
        Ok(rocks.sst_writer(self.family, path)?)
    }

    /// Takes ownership of more files for the same column family.
    pub(crate) fn append(&mut self, mut other: Self) {
        self.paths.append(&mut other.paths);
    }

    /// Moves all files into RocksDB atomically.
    pub(crate) fn ingest(mut self, rocks: &RocksDb) -> Result<(), Error> {
        if !self.paths.is_empty() {
            rocks.ingest(self.family, &self.paths)?;
        }
        self.paths.clear();
        Ok(())
    }
}

impl Drop for StagedFiles {
    fn drop(&mut self) {
        for path in &self.paths {
            if let Err(error) = std::fs::remove_file(path)
                && error.kind() != std::io::ErrorKind::NotFound
            {
                tracing::warn!(path = %path.display(), %error, "cannot remove staged SST file");
            }
        }
    }
}
