//! Writes an SST file outside the database, to be ingested when it is complete.

use std::fs::File;
use std::path::{Path, PathBuf};

use rocksdb::{DBCompressionType, SstFileWriter};

use crate::Error;
use crate::options::table_options;

/// The block size of a file that is compressed on demand. Each block stores the common text of its values again.
const COMPRESSED_BLOCK_BYTES: usize = 48 << 10;
/// A file is synced in steps of this size, because a sync of the WAL waits for the writeback that is in progress.
/// RocksDB's `bytes_per_sync` does not apply to these files.
const SYNC_STEP_BYTES: u64 = 2 << 20;

/// Buffers key-value pairs in memory and writes them as one SST file. Callers must limit how much data they buffer.
pub struct SstWriter<'a> {
    options: &'a rocksdb::Options,
    path: PathBuf,
    pairs: Vec<(Vec<u8>, Vec<u8>)>,
    is_compressed: bool,
    /// The file, once it has a pair.
    file: Option<SstFileWriter<'a>>,
}

impl<'a> SstWriter<'a> {
    pub(crate) fn create(options: &'a rocksdb::Options, path: &Path) -> Self {
        Self { options, path: path.to_owned(), pairs: Vec::new(), is_compressed: false, file: None }
    }

    /// Adds a key-value pair. Keys may arrive in any order, but must be unique.
    pub fn put(&mut self, key: Vec<u8>, value: Vec<u8>) {
        self.pairs.push((key, value));
    }

    /// Returns whether no pairs were added.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.pairs.is_empty() && self.file.is_none()
    }

    /// Compresses this file, even in an uncompressed column family, if the pairs that `is_compressible` accepts have
    /// at least a quarter of the value bytes. Call it after adding all pairs, and before writing any.
    pub fn compress_if_worthwhile(&mut self, is_compressible: impl Fn(&[u8], &[u8]) -> bool) {
        let compressible = self.pairs.iter().filter(|(key, value)| is_compressible(key, value));
        let compressible_bytes: usize = compressible.map(|(_, value)| value.len()).sum();
        let total_bytes: usize = self.pairs.iter().map(|(_, value)| value.len()).sum();

        self.is_compressed = 4 * compressible_bytes >= total_bytes.max(1);
    }

    /// Writes and frees the buffered pairs. All later keys must sort after them.
    ///
    /// # Errors
    /// Returns an [`Error`] if the disk is full, I/O fails, or a key is repeated or out of order.
    pub fn write_buffered(&mut self) -> Result<(), Error> {
        let convert_error = |error: rocksdb::Error| Error::from_rocksdb(&self.path, &error);
        if self.file.is_none() && !self.pairs.is_empty() {
            open_writer(self.file.insert(SstFileWriter::create(self.options)), &self.path)?;
        }
        let Some(file) = &mut self.file else { return Ok(()) };

        self.pairs.sort_unstable();
        for (key, value) in self.pairs.drain(..) {
            let completed_steps = file.file_size() / SYNC_STEP_BYTES;
            file.put(key, value).map_err(convert_error)?;
            if file.file_size() / SYNC_STEP_BYTES > completed_steps {
                let synced = File::open(&self.path).and_then(|file| file.sync_data());
                synced.map_err(|error| Error::from_io(&self.path, &error))?;
            }
        }
        Ok(())
    }

    /// Sorts the pairs, writes and syncs the file, and returns its size in bytes.
    ///
    /// # Errors
    /// Returns an [`Error`] if the disk is full, I/O fails, a key was added twice, or no pairs were added.
    pub fn finish(self) -> Result<u64, Error> {
        let mut options = self.options.clone();
        if self.is_compressed {
            options.set_block_based_table_factory(&table_options(COMPRESSED_BLOCK_BYTES));
            options.set_compression_type(DBCompressionType::Zstd);
        }

        let mut writer = SstWriter { options: &options, ..self };
        writer.write_buffered()?;

        let mut file =
            writer.file.ok_or_else(|| Error::Invalid("an SST file must not be empty".to_owned()))?;
        file.finish().map_err(|error| Error::from_rocksdb(&writer.path, &error))?;
        Ok(file.file_size())
    }
}

/// `SstFileWriter::open` borrows the writer for its entire lifetime, so this function shortens that lifetime.
fn open_writer<'a>(writer: &'a SstFileWriter<'a>, path: &Path) -> Result<(), Error> {
    writer.open(path).map_err(|error| Error::from_rocksdb(path, &error))
}
