//! Writes the two SST files of a flushed generation: the index, and the data with the manifest entries that
//! commit it.

use std::path::PathBuf;

use tricord_rocks::{RocksDb, SstWriter};

use super::FlushJob;
use crate::shard::ManifestEntry;
use crate::signal::SIGNALS;
use crate::store_core::StoreCore;
use crate::window::keys::{self, GenerationId};
use crate::{Error, catalog};

/// Writes one generation of a window.
pub(crate) struct FlushWriter {
    pub(crate) generation: GenerationId,
    /// The approximate limit for memtable data that is decompressed at the same time, in bytes.
    pub(crate) max_decoded_bytes: u64,
    index: (SstWriter, PathBuf),
    data: (SstWriter, PathBuf),
}

/// The files of a generation, complete but not yet ingested.
pub(super) struct FlushOutput {
    index: Option<PathBuf>,
    data: PathBuf,
    bytes: u64,
}

/// Ingests all index files atomically, and then all data files atomically. Returns their total size in bytes.
pub(super) fn ingest(rocks: &RocksDb, files: Vec<FlushOutput>) -> Result<u64, Error> {
    let mut indexes = Vec::new();
    let mut data = Vec::new();
    let mut bytes = 0;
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

impl FlushWriter {
    /// Creates both files in the staging directory.
    pub(super) fn create(core: &StoreCore, generation: GenerationId) -> Result<Self, Error> {
        let rocks = &core.rocks;
        let dir = &core.staging_dir();
        std::fs::create_dir_all(dir).map_err(|error| Error::io("create directory", dir, &error))?;
        let file = |family: &str| -> Result<(SstWriter, PathBuf), Error> {
            let path = dir.join(format!(
                "{}-{}-{}-{family}.sst",
                generation.class, generation.window_ms, generation.number
            ));
            Ok((rocks.sst_writer(family, &path)?, path))
        };
        let max_decoded_bytes = core.config.work_buffer_bytes();
        Ok(Self { generation, max_decoded_bytes, index: file(keys::INDEX)?, data: file(keys::DATA)? })
    }

    /// Adds a shard's data for this writer's retention class, and returns its manifest entry.
    pub(super) fn write(&mut self, job: &FlushJob) -> Result<ManifestEntry, Error> {
        let mut entry = ManifestEntry::from_flush(self.generation, job.through);
        for (signal, signal_storage) in SIGNALS {
            entry.records[signal] = signal_storage.flush(job, self)?;
        }
        catalog::flush(job, self);
        let (key, value) = super::manifest_entry_pair(self.generation, job.shard, &entry);
        self.put_data(key, value);
        Ok(entry)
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
    pub(super) fn finish(self) -> Result<FlushOutput, Error> {
        let Self { index: (index, index_path), data: (data, data_path), .. } = self;
        let mut output = FlushOutput { index: None, data: data_path, bytes: 0 };
        if !index.is_empty() {
            output.bytes += index.finish()?;
            output.index = Some(index_path);
        }
        output.bytes += data.finish()?;
        Ok(output)
    }
}
