//! Writes the two SST files of a flushed generation: the index, and the data with the manifest entries that
//! commit it.

use std::collections::BTreeMap;
use std::sync::Arc;

use tricord_model::{ShardId, Tenant};
use tricord_rocks::{RocksDb, SstWriter};

use super::staged_files::StagedFiles;
use crate::Error;
use crate::config::StoreConfig;
use crate::keys::{self, GenerationId};
use crate::manifest::ManifestEntry;
use crate::tombstone::Tombstone;

/// Describes the flush of one window of a shard, or of a day or month that has only metrics. Each signal
/// receives it together with its tables.
pub(crate) struct FlushJob {
    pub(crate) shard: ShardId,
    /// The start of the window, in milliseconds.
    pub(crate) window_ms: i64,
    /// The tenants with data in the memtables, by ID.
    pub(crate) tenants: BTreeMap<u32, Tenant>,
    /// The shard's generations that already cover the window.
    pub(crate) existing_generations: Vec<(i64, ManifestEntry)>,
    /// The length of a window, in milliseconds.
    pub(crate) window_len_ms: i64,
    /// The retention class number under which each tenant's data is written.
    pub(crate) classes: BTreeMap<Tenant, u8>,
    /// The shard's tombstones up to the last entry that the flush covers.
    pub(crate) tombstones: Vec<Arc<Tombstone>>,
}

impl FlushJob {
    /// Returns whether the job writes to a class. A job without data still needs a manifest entry, which goes
    /// to class 0.
    pub(crate) fn includes_class(&self, class: u8) -> bool {
        if self.classes.is_empty() {
            class == 0
        } else {
            self.classes.values().any(|tenant_class| *tenant_class == class)
        }
    }
}

/// Writes one generation of a window.
pub(crate) struct FlushWriter<'a> {
    pub(crate) generation: GenerationId,
    /// The number of windows that the generation covers.
    pub(crate) windows: u16,
    /// The approximate limit for memtable data that is decompressed at the same time, in bytes.
    pub(crate) max_decoded_bytes: u64,
    index: (SstWriter<'a>, StagedFiles),
    data: (SstWriter<'a>, StagedFiles),
}

/// The files of a generation, complete but not yet ingested.
pub(crate) struct FlushOutput {
    index: StagedFiles,
    data: StagedFiles,
    bytes: u64,
}

/// Ingests all index files atomically, and then all data files atomically. Returns their total size in bytes.
pub(crate) fn ingest(rocks: &RocksDb, files: Vec<FlushOutput>) -> Result<u64, Error> {
    let mut indexes = StagedFiles::new(keys::INDEX);
    let mut data = StagedFiles::new(keys::DATA);
    let mut bytes = 0;
    for file in files {
        indexes.append(file.index);
        data.append(file.data);
        bytes += file.bytes;
    }

    indexes.ingest(rocks)?;
    data.ingest(rocks)?;
    Ok(bytes)
}

impl<'a> FlushWriter<'a> {
    /// Creates both files in the staging directory.
    pub(crate) fn create(
        rocks: &'a RocksDb,
        config: &StoreConfig,
        generation: GenerationId,
        windows: u16,
    ) -> Result<Self, Error> {
        let dir = &config.staging_dir();
        std::fs::create_dir_all(dir).map_err(|error| Error::io("create directory", dir, &error))?;
        let file = |family: &'static str| -> Result<(SstWriter<'a>, StagedFiles), Error> {
            let path = dir.join(format!(
                "{}-{}-{}-{family}.sst",
                generation.class, generation.window_ms, generation.number
            ));
            let mut staged = StagedFiles::new(family);
            let writer = staged.create(rocks, &path)?;
            Ok((writer, staged))
        };
        let max_decoded_bytes = config.work_buffer_bytes();
        let index = file(keys::INDEX)?;
        let data = file(keys::DATA)?;
        Ok(Self { generation, windows, max_decoded_bytes, index, data })
    }

    /// Returns whether the generation has the compacted layout.
    pub(crate) fn is_compacted(&self) -> bool {
        self.windows > 1
    }

    /// Adds a key-value pair to the index file. The keys of a shard may be added in any order.
    pub(crate) fn put_index(&mut self, key: Vec<u8>, value: Vec<u8>) {
        self.index.0.put(key, value);
    }

    /// Adds a key-value pair to the data file. Keys may be added in any order.
    pub(crate) fn put_data(&mut self, key: Vec<u8>, value: Vec<u8>) {
        self.data.0.put(key, value);
    }

    /// Writes the index of the current shard, which is many times the size of its samples before compression. Shards must
    /// be written in ascending order.
    pub(crate) fn finish_shard(&mut self) -> Result<(), Error> {
        Ok(self.index.0.write_buffered()?)
    }

    /// Writes both files to disk. An empty index file is skipped.
    pub(crate) fn finish(self) -> Result<FlushOutput, Error> {
        let Self { index: (index, index_file), data: (mut data, data_file), .. } = self;
        let mut output = FlushOutput { index: StagedFiles::new(keys::INDEX), data: data_file, bytes: 0 };
        if !index.is_empty() {
            output.bytes += index.finish()?;
            output.index = index_file;
        }

        data.compress_if_worthwhile(keys::is_compressible_block);
        output.bytes += data.finish()?;
        Ok(output)
    }
}
