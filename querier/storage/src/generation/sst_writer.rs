//! Splits the output of a compaction into SST files of limited size, whose key ranges do not overlap.

use std::collections::BTreeMap;
use std::path::PathBuf;

use tricord_rocks::RocksDb;

use super::staged_files::StagedFiles;
use crate::Error;
use crate::keys::{self, KeySection, KeyValue};

/// Bounds for the approximate size of the keys and values in one file. They are buffered in memory until the
/// file is written.
const MIN_FILE_BYTES: u64 = 4 << 20;
const MAX_FILE_BYTES: u64 = 64 << 20;

/// Receives a column family and the sorted pairs of one file.
pub(crate) type PairSink<'a> = &'a dyn Fn(&str, &[KeyValue]) -> Result<(), Error>;

/// The buffered blocks of one section, in key order.
#[derive(Default)]
struct SectionBuffer {
    blocks: Vec<KeyValue>,
    bytes: u64,
}

/// Writes the SST files for one column family. Files that were not ingested are removed on drop.
pub(crate) struct RollingSstWriter<'a> {
    rocks: &'a RocksDb,
    family: &'static str,
    /// Receives the output instead of SST files, if set.
    pub(crate) sink: Option<PairSink<'a>>,
    /// The common path prefix of the files.
    stem: PathBuf,
    /// The pairs from [`Self::put`].
    pairs: Vec<KeyValue>,
    /// The blocks from [`Self::put_block`], by the key prefix of their section.
    sections: BTreeMap<Vec<u8>, SectionBuffer>,
    /// The first key of each file that [`Self::put_block`] has written. No other file may span these keys.
    boundaries: Vec<Vec<u8>>,
    /// The size at which a file is full.
    target_bytes: u64,
    /// Bytes in `pairs` and `sections`.
    buffered_bytes: u64,
    files: StagedFiles,
    /// Bytes added since the last call to `take_unreported_bytes`.
    unreported_bytes: u64,
    written_bytes: u64,
}

impl<'a> RollingSstWriter<'a> {
    pub(crate) fn new(rocks: &'a RocksDb, family: &'static str, stem: PathBuf, buffer_bytes: u64) -> Self {
        Self {
            rocks,
            family,
            sink: None,
            stem,
            pairs: Vec::new(),
            sections: BTreeMap::new(),
            boundaries: Vec::new(),
            target_bytes: buffer_bytes.clamp(MIN_FILE_BYTES, MAX_FILE_BYTES),
            buffered_bytes: 0,
            files: StagedFiles::new(family),
            unreported_bytes: 0,
            written_bytes: 0,
        }
    }

    /// Adds a pair. Keys may arrive in any order.
    pub(crate) fn put(&mut self, key: Vec<u8>, value: Vec<u8>) {
        self.count_bytes(&key, &value);
        self.pairs.push((key, value));
    }

    /// Adds a block under the tenant prefix `prefix`. The blocks of a section must arrive in ascending order,
    /// because a large section is written to files of its own before it is complete.
    pub(crate) fn put_block(
        &mut self,
        prefix: &[u8],
        section: KeySection,
        number: u32,
        block: Vec<u8>,
    ) -> Result<(), Error> {
        let key = keys::block(prefix, section, number);
        let bytes = self.count_bytes(&key, &block);
        let buffer = self.sections.entry(keys::section(prefix, section)).or_default();
        buffer.blocks.push((key, block));
        buffer.bytes += bytes;
        if buffer.bytes < self.target_bytes {
            return Ok(());
        }

        let SectionBuffer { blocks, bytes } = std::mem::take(buffer);
        self.buffered_bytes -= bytes;
        self.boundaries.extend(blocks.first().map(|(key, _)| key.clone()));
        self.write_file(blocks)
    }

    fn count_bytes(&mut self, key: &[u8], value: &[u8]) -> u64 {
        let bytes = (key.len() + value.len()) as u64;
        self.unreported_bytes += bytes;
        self.buffered_bytes += bytes;
        bytes
    }

    fn write_file(&mut self, pairs: Vec<KeyValue>) -> Result<(), Error> {
        if pairs.is_empty() {
            return Ok(());
        }
        if let Some(sink) = self.sink {
            return sink(self.family, &pairs);
        }
        let name = self.stem.file_name().unwrap_or_default().to_string_lossy();
        let path = self.stem.with_file_name(format!("{name}-{}-{}.sst", self.family, self.files.count()));
        let mut file = self.files.create(self.rocks, &path)?;
        for (key, value) in pairs {
            file.put(key, value);
        }

        file.compress_if_worthwhile(keys::is_compressible_block);
        self.written_bytes += file.finish()?;
        Ok(())
    }

    /// Finishes the current file if it is full. All subsequent keys must sort after the keys added so far.
    pub(crate) fn roll_if_full(&mut self) -> Result<(), Error> {
        if self.buffered_bytes >= self.target_bytes { self.finish_file() } else { Ok(()) }
    }

    /// Writes all buffered pairs to disk.
    pub(crate) fn finish_file(&mut self) -> Result<(), Error> {
        self.buffered_bytes = 0;
        let mut pairs = std::mem::take(&mut self.pairs);
        pairs.extend(std::mem::take(&mut self.sections).into_values().flat_map(|buffer| buffer.blocks));
        pairs.sort_unstable();
        let mut boundaries = std::mem::take(&mut self.boundaries);
        boundaries.sort_unstable();
        for boundary in boundaries.iter().rev() {
            let start = pairs.partition_point(|(key, _)| key < boundary);
            self.write_file(pairs.split_off(start))?;
        }
        self.write_file(pairs)
    }

    /// Returns the bytes added since the last call.
    pub(crate) fn take_unreported_bytes(&mut self) -> u64 {
        std::mem::take(&mut self.unreported_bytes)
    }

    /// Ingests all files into RocksDB atomically, and returns their total size in bytes.
    pub(crate) fn ingest(mut self) -> Result<u64, Error> {
        self.finish_file()?;
        self.files.ingest(self.rocks)?;
        Ok(self.written_bytes)
    }

    /// Ingests the files of several writers for the same column family atomically.
    pub(crate) fn ingest_all(mut writers: Vec<Self>) -> Result<(), Error> {
        let Some(mut last) = writers.pop() else { return Ok(()) };
        for mut writer in writers {
            writer.finish_file()?;
            last.files.append(writer.files);
        }
        last.ingest().map(|_| ())
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngCore, SeedableRng};
    use tricord_rocks::RocksOptions;

    use super::*;

    #[test]
    fn only_files_with_many_compressible_blocks_are_compressed() {
        for (section, block_bytes, is_compressed) in [
            (KeySection::Spans, 1 << 10, true),
            (KeySection::Spans, 16 << 10, false),
            (KeySection::Spans, 64 << 10, true),
            (KeySection::Values, 1 << 10, false),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let options = RocksOptions { families: keys::FAMILIES.to_vec(), ..RocksOptions::default() };
            let rocks = RocksDb::open(&dir.path().join("db"), &options).unwrap();

            let mut writer = RollingSstWriter::new(&rocks, keys::DATA, dir.path().join("merge"), 0);
            writer.put_block(b"a\0", KeySection::Spans, 0, vec![7; 100]).unwrap();
            for number in 0..20 {
                // The random bytes simulate compressed columns.
                let mut block = vec![7; block_bytes];
                if let Some(columns) = block.get_mut(8 << 10..16 << 10) {
                    StdRng::seed_from_u64(number.into()).fill_bytes(columns);
                }
                writer.put_block(b"b\0", section, number, block).unwrap();
            }

            let file_bytes = writer.ingest().unwrap() as usize;
            assert_eq!(file_bytes < 20 * block_bytes, is_compressed, "{section:?} of {block_bytes} bytes");
        }
    }

    #[test]
    fn large_section_is_written_early_to_its_own_files() {
        let dir = tempfile::tempdir().unwrap();
        let options =
            RocksOptions { families: keys::FAMILIES.to_vec(), create: true, ..RocksOptions::default() };
        let rocks = RocksDb::open(&dir.path().join("db"), &options).unwrap();
        let mut writer = RollingSstWriter::new(&rocks, keys::DATA, dir.path().join("merge"), 0);
        let block = vec![7; MIN_FILE_BYTES as usize / 2];
        writer.put(keys::section(b"t", KeySection::Rollups), vec![1]);
        for number in 0..5 {
            writer.put_block(b"t", KeySection::LogHeads, number, vec![2]).unwrap();
            writer.put_block(b"t", KeySection::LogTexts, number, block.clone()).unwrap();
            assert!(writer.buffered_bytes < MIN_FILE_BYTES);
        }
        writer.finish_file().unwrap();
        assert_eq!(
            writer.files.count(),
            4,
            "two full files, and one each for the keys before and after them"
        );
        writer.ingest().unwrap();
        for section in [KeySection::LogHeads, KeySection::LogTexts] {
            for number in 0..5 {
                assert!(rocks.get(keys::DATA, &keys::block(b"t", section, number)).unwrap().is_some());
            }
        }
    }
}
