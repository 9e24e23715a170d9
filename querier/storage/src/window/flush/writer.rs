//! Writes the two SST files of a flushed generation: the index, and the data with the manifest entries that
//! commit it.

use std::path::{Path, PathBuf};

use tricord_rocks::{Rocks, SortedFile};

use super::Job;
use crate::Error;
use crate::shard::ManifestEntry;
use crate::signal::SIGNALS;
use crate::window::keys::{self, Generation};

/// Writes one generation of a window.
pub(crate) struct Writer {
    pub(crate) of: Generation,
    index: (SortedFile, PathBuf),
    data: (SortedFile, PathBuf),
}

/// The files of a generation, complete but not yet ingested.
pub(super) struct Written {
    index: Option<PathBuf>,
    data: PathBuf,
    bytes: u64,
}

/// Ingests all index files atomically, and then all data files atomically. Returns their total size in bytes.
pub(super) fn ingest(rocks: &Rocks, files: Vec<Written>) -> Result<u64, Error> {
    let (mut indexes, mut data, mut bytes) = (Vec::new(), Vec::new(), 0);
    for file in files {
        indexes.extend(file.index);
        data.push(file.data);
        bytes += file.bytes;
    }
    if !indexes.is_empty() {
        rocks.ingest(keys::INDEX, &indexes)?;
    }
    rocks.ingest(keys::DATA, &data)?;
    Ok(bytes)
}

impl Writer {
    /// Creates both files in the staging directory `dir`.
    pub(super) fn begin(rocks: &Rocks, dir: &Path, of: Generation) -> Result<Self, Error> {
        std::fs::create_dir_all(dir).map_err(|error| Error::io("make directory", dir, &error))?;
        let file = |family: &str| -> Result<(SortedFile, PathBuf), Error> {
            let path = dir.join(format!("{}-{}-{}-{family}.sst", of.class, of.window_ms, of.number));
            Ok((rocks.sorted_file(family, &path)?, path))
        };
        Ok(Self { of, index: file(keys::INDEX)?, data: file(keys::DATA)? })
    }

    /// Adds a shard's data for this writer's retention class, and returns its manifest entry.
    pub(super) fn write(&mut self, job: &Job) -> Result<ManifestEntry, Error> {
        let mut listed = ManifestEntry::written_out(self.of, job.through);
        for (signal, stored) in SIGNALS {
            listed.records[signal] = stored.flush(job, self)?;
        }
        let (key, value) = super::manifest_entry_pair(self.of, job.shard, &listed);
        self.put_data(key, value);
        Ok(listed)
    }

    /// Adds a key-value pair to the index file. Keys may be added in any order.
    pub(crate) fn put_index(&mut self, key: Vec<u8>, value: Vec<u8>) {
        self.index.0.put(key, value);
    }

    /// Adds a key-value pair to the data file. Keys may be added in any order.
    pub(crate) fn put_data(&mut self, key: Vec<u8>, value: Vec<u8>) {
        self.data.0.put(key, value);
    }

    /// Writes both files to disk. An empty index file is skipped.
    pub(super) fn close(self) -> Result<Written, Error> {
        let Self { index: (index, index_path), data: (data, data_path), .. } = self;
        let mut written = Written { index: None, data: data_path, bytes: 0 };
        if !index.is_empty() {
            written.bytes += index.finish()?;
            written.index = Some(index_path);
        }
        written.bytes += data.finish()?;
        Ok(written)
    }
}
