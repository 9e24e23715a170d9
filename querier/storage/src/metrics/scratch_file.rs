//! Scratch files, which hold the older encoded samples of a memtable. The kernel keeps them in the page cache
//! while memory is available.
//!
//! A scratch file is never synced, because the WAL contains the same data. It is removed with its memtable,
//! unless a checkpoint refers to it. The file is immutable: each spill replaces it with a longer one, so that
//! every series stays contiguous.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use tricord_model::codec::{Reader, Writer};
use xxhash_rust::xxh3::Xxh3;

use super::chunks::RowBytes;
use super::packed::{decode_offsets, encode_offsets, index_of_id};
use crate::Error;

/// Size of the write buffer, and maximum size of a readahead.
const BUFFER_BYTES: usize = 64 << 10;
/// Size of the checksum that follows each non-empty row.
pub(super) const CHECKSUM_BYTES: usize = size_of::<u32>();

/// A scratch file and the location of each series in it.
#[derive(Clone)]
pub(super) struct SpillIndex {
    scratch: Arc<ScratchFile>,
    /// Series IDs in ascending order, each with the end offset of its row.
    series: Box<[(u32, u32)]>,
}

struct ScratchFile {
    file: File,
    path: PathBuf,
    len: usize,
    /// The XXH3 hash of the entire file.
    hash: u64,
    /// Whether a checkpoint refers to the file. The file is then removed with that checkpoint.
    is_checkpointed: AtomicBool,
    /// The first read error.
    corruption: OnceLock<Error>,
}

/// The location of one series in a scratch file.
#[derive(Clone, Copy)]
pub(super) struct SpilledRow<'a> {
    scratch: &'a ScratchFile,
    id: u32,
    start: u32,
    end: u32,
}

impl SpillIndex {
    /// Writes a new scratch file in `dir`. `rows` must be sorted by series ID. Each item has the series' row
    /// in the previous file, if it is still valid, and a function that appends the new bytes.
    pub(super) fn write<'a>(
        dir: &Path,
        rows: impl ExactSizeIterator<Item = (u32, Option<SpilledRow<'a>>, impl FnOnce(&mut RowBytes))>,
    ) -> Result<Self, Error> {
        let io_error = |error: io::Error| Error::io("write a scratch file in", dir, &error);
        std::fs::create_dir_all(dir).map_err(io_error)?;
        let file = tempfile::Builder::new().prefix("scratch-").tempfile_in(dir).map_err(io_error)?;

        let mut out = BufWriter::with_capacity(BUFFER_BYTES, file.as_file());
        let mut series = Vec::with_capacity(rows.len());
        let mut end = 0;
        let mut hasher = Xxh3::new();
        let mut previous_file = ScratchFileReader::default();
        let mut bytes = RowBytes::new();

        for (id, spilled_row, append) in rows {
            bytes.clear();
            if let Some(spilled_row) = spilled_row {
                bytes.extend_from_slice(previous_file.read(spilled_row)?);
            }
            append(&mut bytes);

            if !bytes.is_empty() {
                bytes.extend_from_slice(&checksum(id, &bytes));
                hasher.update(&bytes);
                out.write_all(&bytes).map_err(io_error)?;
            }
            end += bytes.len();
            series.push((id, u32::try_from(end).map_err(|_| io_error(io::ErrorKind::FileTooLarge.into()))?));
        }

        out.flush().map_err(io_error)?;
        drop(out);

        let (file, path) = file.keep().map_err(|failure| io_error(failure.error))?;
        let hash = hasher.digest();
        let is_checkpointed = AtomicBool::new(false);
        let scratch =
            ScratchFile { file, path, len: end, hash, is_checkpointed, corruption: OnceLock::new() };
        Ok(Self { scratch: Arc::new(scratch), series: series.into() })
    }

    /// Encodes the index and a reference to the file for a checkpoint. The file then outlives its memtable.
    pub(super) fn encode(&self, out: &mut Writer<'_>) {
        self.scratch.is_checkpointed.store(true, Ordering::Relaxed);
        out.str(&self.scratch.path.file_name().unwrap_or_default().to_string_lossy());
        out.u64(self.scratch.hash);
        encode_offsets(&self.series, out);
    }

    /// Decodes the output of [`SpillIndex::encode`] and opens its file in `dir`. Verifies the entire file,
    /// because a power loss may have discarded any part of it.
    pub(super) fn decode(input: &mut Reader<'_>, dir: &Path) -> Result<Self, Error> {
        let path = dir.join(input.str()?);
        let hash = input.u64()?;
        let series = decode_offsets(input)?;
        let len = series.last().map_or(0, |(_, end)| *end as usize);

        let io_error = |error: io::Error| Error::io("read", &path, &error);
        let file = File::open(&path).map_err(io_error)?;
        let mut hasher = Xxh3::new();
        let mut buffer = vec![0u8; BUFFER_BYTES];
        for start in (0..len).step_by(BUFFER_BYTES) {
            let bytes = &mut buffer[..BUFFER_BYTES.min(len - start)];
            file.read_exact_at(bytes, start as u64).map_err(io_error)?;
            hasher.update(bytes);
        }
        if hasher.digest() != hash {
            return Err(Error::corrupt(format!("{} has a checksum mismatch", path.display())));
        }

        let is_checkpointed = AtomicBool::new(true);
        let scratch = ScratchFile { file, path, len, hash, is_checkpointed, corruption: OnceLock::new() };
        Ok(Self { scratch: Arc::new(scratch), series })
    }

    /// Returns the path of the file.
    pub(super) fn path(&self) -> &Path {
        &self.scratch.path
    }

    /// Returns the memory usage of the index in bytes.
    #[inline]
    pub(super) fn bytes(&self) -> usize {
        size_of_val(&*self.series)
    }

    /// Returns the size of the file in bytes.
    pub(super) fn file_bytes(&self) -> usize {
        self.scratch.len
    }

    /// Returns the first error that occurred while reading the file.
    pub(super) fn corruption(&self) -> Option<&Error> {
        self.scratch.corruption.get()
    }

    /// Returns the row of a series, or `None` if it is missing or empty.
    pub(super) fn row(&self, id: u32) -> Option<SpilledRow<'_>> {
        let index = index_of_id(&self.series, id)?;
        let start = index.checked_sub(1).map_or(0, |previous| self.series[previous].1);
        let end = self.series[index].1;
        (start < end).then_some(SpilledRow { scratch: &self.scratch, id, start, end })
    }
}

impl ScratchFile {
    fn record_corruption(&self, reason: &str) -> Error {
        let message =
            format!("scratch file with recent samples {reason}; restart to replay the samples from the WAL");
        self.corruption.get_or_init(|| Error::corrupt(message)).clone()
    }
}

impl Drop for ScratchFile {
    fn drop(&mut self) {
        if !*self.is_checkpointed.get_mut() {
            // On failure, the shard's next checkpoint or replay removes the file.
            let _ = std::fs::remove_file(&self.path);
        }
    }
}

fn checksum(id: u32, bytes: &[u8]) -> [u8; CHECKSUM_BYTES] {
    crc32c::crc32c_append(id, bytes).to_le_bytes()
}

/// Reads rows from scratch files. The readahead grows while reads are sequential, as they are for the series
/// of one metric of a target.
#[derive(Default)]
pub(crate) struct ScratchFileReader<'a> {
    /// For each file, the offset and contents of the last read.
    buffers: Vec<(&'a ScratchFile, usize, Vec<u8>)>,
}

impl<'a> ScratchFileReader<'a> {
    /// Returns the bytes of a row after verifying its checksum.
    pub(super) fn read(&mut self, spilled_row: SpilledRow<'a>) -> Result<&[u8], Error> {
        let scratch = spilled_row.scratch;
        let start = spilled_row.start as usize;
        let end = spilled_row.end as usize;
        let existing = self.buffers.iter().position(|(file, ..)| std::ptr::eq(*file, scratch));
        let index = existing.unwrap_or_else(|| {
            self.buffers.push((scratch, 0, Vec::new()));
            self.buffers.len() - 1
        });
        let (_, buffer_start, buffer) = &mut self.buffers[index];

        let is_sequential = (*buffer_start..=*buffer_start + buffer.len()).contains(&start);
        if !is_sequential || end > *buffer_start + buffer.len() {
            let read_ahead_bytes =
                if is_sequential { (4 * buffer.len()).min(BUFFER_BYTES).min(scratch.len - start) } else { 0 };
            buffer.resize(read_ahead_bytes.max(end - start), 0);
            *buffer_start = start;
            let read = scratch.file.read_exact_at(buffer, start as u64);
            read.map_err(|error| scratch.record_corruption(&format!("cannot be read ({error})")))?;
        }

        let (bytes, stored_checksum) =
            buffer[start - *buffer_start..end - *buffer_start].split_at(end - start - CHECKSUM_BYTES);
        if stored_checksum == checksum(spilled_row.id, bytes) {
            Ok(bytes)
        } else {
            Err(scratch.record_corruption("has a checksum mismatch"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(rows: &[(u32, Option<SpilledRow<'_>>, &[u8])]) -> Result<SpillIndex, Error> {
        let rows = rows.iter().map(|(id, spilled_row, suffix)| {
            (*id, *spilled_row, |out: &mut RowBytes| out.extend_from_slice(suffix))
        });
        SpillIndex::write(&std::env::temp_dir(), rows)
    }

    fn read(spilled: &SpillIndex, id: u32) -> Result<Vec<u8>, Error> {
        spilled.row(id).map_or(Ok(Vec::new()), |spilled_row| {
            Ok(ScratchFileReader::default().read(spilled_row)?.to_vec())
        })
    }

    #[test]
    fn rewrite_extends_live_rows_and_drops_others() {
        let long = vec![7; 3 * BUFFER_BYTES];
        let first = write(&[(1, None, b"a"), (2, None, &long), (3, None, b""), (9, None, b"d")]).unwrap();
        let next = write(&[(1, first.row(1), b"b"), (2, None, b"c"), (4, None, b""), (9, first.row(9), b"")])
            .unwrap();
        let all = |spilled: &SpillIndex| [1, 2, 3, 4, 9].map(|id| read(spilled, id).unwrap());
        assert_eq!(all(&next), [&b"ab"[..], b"c", b"", b"", b"d"]);
        assert_eq!(all(&first), [&b"a"[..], &long, b"", b"", b"d"]);
    }

    #[test]
    fn reads_rows_in_any_order_from_several_files() {
        let row_bytes =
            |file: u32, id: u32| format!("{file} {id} ").repeat(id as usize % 50 + 1).into_bytes();
        let files = [0, 1].map(|file| {
            let rows: Vec<_> = (0..3_000).map(|id| row_bytes(file, id)).collect();
            write(&(0..).zip(&rows).map(|(id, row_bytes)| (id, None, &row_bytes[..])).collect::<Vec<_>>())
                .unwrap()
        });
        let mut reader = ScratchFileReader::default();
        for id in (0..3_000).chain((0..3_000).rev()).chain((0..3_000).step_by(7)) {
            for (file, spilled) in (0..).zip(&files) {
                assert_eq!(reader.read(spilled.row(id).unwrap()).unwrap(), row_bytes(file, id));
            }
        }
    }

    #[test]
    fn corruption_fails_reads_and_rewrites() {
        let spilled = write(&[(1, None, b"abc"), (2, None, b"def"), (3, None, b"ghi")]).unwrap();
        spilled.scratch.file.write_all_at(b"x", 1).unwrap();
        spilled.scratch.file.set_len(spilled.file_bytes() as u64 - 1).unwrap();
        assert_eq!(read(&spilled, 2).unwrap(), b"def");
        for id in [1, 3] {
            assert!(read(&spilled, id).unwrap_err().is_corruption());
            assert!(write(&[(id, spilled.row(id), b"more")]).is_err_and(|error| error.is_corruption()));
        }
    }
}
