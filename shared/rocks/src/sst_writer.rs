//! Writes an SST file outside the database, to be ingested when it is complete.

use std::path::{Path, PathBuf};

use rocksdb::{DBCompressionType, SstFileWriter};

use crate::Error;
use crate::options::table_options;

/// The block size of a file that is compressed on demand. Each block stores the common text of its values again.
const COMPRESSED_BLOCK_BYTES: usize = 48 << 10;

/// Buffers key-value pairs in memory and writes them as one SST file.
///
/// RocksDB's writer borrows its options, so it is only created in [`SstWriter::finish`]. Callers must limit
/// how much data they add to one file.
pub struct SstWriter {
    options: rocksdb::Options,
    path: PathBuf,
    pairs: Vec<(Vec<u8>, Vec<u8>)>,
}

impl SstWriter {
    pub(crate) fn create(options: &rocksdb::Options, path: &Path) -> Result<Self, Error> {
        Ok(Self { options: options.clone(), path: path.to_owned(), pairs: Vec::new() })
    }

    /// Adds a key-value pair. Keys may arrive in any order, but must be unique.
    pub fn put(&mut self, key: Vec<u8>, value: Vec<u8>) {
        self.pairs.push((key, value));
    }

    /// Returns whether no pairs were added.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.pairs.is_empty()
    }

    /// Compresses this file, even in an uncompressed column family, if the pairs that `is_compressible` accepts have
    /// at least a quarter of the value bytes. Call it after adding all pairs.
    pub fn compress_if_worthwhile(&mut self, is_compressible: impl Fn(&[u8], &[u8]) -> bool) {
        let compressible = self.pairs.iter().filter(|(key, value)| is_compressible(key, value));
        let compressible_bytes: usize = compressible.map(|(_, value)| value.len()).sum();
        let total_bytes: usize = self.pairs.iter().map(|(_, value)| value.len()).sum();

        if 4 * compressible_bytes >= total_bytes.max(1) {
            self.options.set_block_based_table_factory(&table_options(COMPRESSED_BLOCK_BYTES));
            self.options.set_compression_type(DBCompressionType::Zstd);
        }
    }

    /// Sorts the pairs, writes and syncs the file, and returns its size in bytes.
    ///
    /// # Errors
    /// Returns an [`Error`] if the disk is full, I/O fails, a key was added twice, or no pairs were added.
    pub fn finish(mut self) -> Result<u64, Error> {
        self.pairs.sort_unstable();
        let convert_error = |error: rocksdb::Error| Error::from_rocksdb(&self.path, &error);
        let mut writer = SstFileWriter::create(&self.options);
        // `SstFileWriter::open` borrows the writer for its entire lifetime. The helper keeps that borrow
        // separate from the writes.
        open_writer(&writer, &self.path)?;
        for (key, value) in &self.pairs {
            writer.put(key, value).map_err(convert_error)?;
        }
        writer.finish().map_err(convert_error)?;
        Ok(writer.file_size())
    }
}

fn open_writer<'a>(writer: &'a SstFileWriter<'a>, path: &Path) -> Result<(), Error> {
    writer.open(path).map_err(|error| Error::from_rocksdb(path, &error))
}
