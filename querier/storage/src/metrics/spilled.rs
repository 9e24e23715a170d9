//! Scratch files, which hold the older encoded samples of a memtable. The kernel keeps them in the page cache
//! while memory is available.
//!
//! A scratch file has no name and is never synced, because the WAL contains the same data. It disappears with
//! the memtable or the process. The file is immutable: each spill replaces it with a longer one, so that
//! every series stays contiguous.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use super::chunks::RowBytes;
use super::packed::place_of;
use crate::Error;

/// Size of the write buffer, and maximum size of a readahead.
const BUFFER_BYTES: usize = 64 << 10;
/// Size of the checksum that follows each non-empty row.
pub(super) const CHECKSUM_BYTES: usize = size_of::<u32>();

/// A scratch file and the location of each series in it.
#[derive(Clone)]
pub(super) struct Spilled {
    scratch: Arc<Scratch>,
    /// Series IDs in ascending order, each with the end offset of its row.
    series: Box<[(u32, u32)]>,
}

struct Scratch {
    file: File,
    len: usize,
    /// The first read error.
    damage: OnceLock<Error>,
}

/// The location of one series in a scratch file.
#[derive(Clone, Copy)]
pub(super) struct Part<'a> {
    scratch: &'a Scratch,
    id: u32,
    begin: u32,
    end: u32,
}

impl Spilled {
    /// Writes a new scratch file in `dir`. `rows` must be sorted by series ID. Each item has the series' row
    /// in the previous file, if it is still valid, and a function that appends the new bytes.
    pub(super) fn write<'a>(
        dir: &Path,
        rows: impl ExactSizeIterator<Item = (u32, Option<Part<'a>>, impl FnOnce(&mut RowBytes))>,
    ) -> Result<Self, Error> {
        let failed = |error: io::Error| Error::io("write a scratch file in", dir, &error);
        let file = tempfile::tempfile_in(dir).map_err(failed)?;
        let mut out = BufWriter::with_capacity(BUFFER_BYTES, &file);
        let (mut series, mut end) = (Vec::with_capacity(rows.len()), 0);
        let (mut former, mut bytes) = (ReadAhead::default(), RowBytes::new());
        for (id, part, append) in rows {
            bytes.clear();
            if let Some(part) = part {
                bytes.extend_from_slice(former.read(part)?);
            }
            append(&mut bytes);
            if !bytes.is_empty() {
                bytes.extend_from_slice(&checksum(id, &bytes));
                out.write_all(&bytes).map_err(failed)?;
            }
            end += bytes.len();
            series.push((id, u32::try_from(end).map_err(|_| failed(io::ErrorKind::FileTooLarge.into()))?));
        }
        out.flush().map_err(failed)?;
        drop(out);
        Ok(Self {
            scratch: Arc::new(Scratch { file, len: end, damage: OnceLock::new() }),
            series: series.into(),
        })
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
    pub(super) fn damage(&self) -> Option<&Error> {
        self.scratch.damage.get()
    }

    /// Returns the row of a series, or `None` if it is missing or empty.
    pub(super) fn part(&self, id: u32) -> Option<Part<'_>> {
        let place = place_of(&self.series, id)?;
        let begin = place.checked_sub(1).map_or(0, |before| self.series[before].1);
        let end = self.series[place].1;
        (begin < end).then_some(Part { scratch: &self.scratch, id, begin, end })
    }
}

impl Scratch {
    fn damaged(&self, why: &str) -> Error {
        let text = format!("a scratch file with recent samples {why}: restart to read them from the log");
        self.damage.get_or_init(|| Error::corrupt(text)).clone()
    }
}

fn checksum(id: u32, bytes: &[u8]) -> [u8; CHECKSUM_BYTES] {
    crc32c::crc32c_append(id, bytes).to_le_bytes()
}

/// Reads rows from scratch files. The readahead grows while reads are sequential, as they are for the series
/// of one metric of a target.
#[derive(Default)]
pub(crate) struct ReadAhead<'a> {
    /// For each file, the offset and contents of the last read.
    last: Vec<(&'a Scratch, usize, Vec<u8>)>,
}

impl<'a> ReadAhead<'a> {
    /// Returns the bytes of a row after verifying its checksum.
    pub(super) fn read(&mut self, part: Part<'a>) -> Result<&[u8], Error> {
        let (scratch, begin, end) = (part.scratch, part.begin as usize, part.end as usize);
        let known = self.last.iter().position(|(of, ..)| std::ptr::eq(*of, scratch));
        let place = known.unwrap_or_else(|| {
            self.last.push((scratch, 0, Vec::new()));
            self.last.len() - 1
        });
        let (_, from, held) = &mut self.last[place];
        let goes_on = (*from..=*from + held.len()).contains(&begin);
        if !goes_on || end > *from + held.len() {
            let ahead = if goes_on { (4 * held.len()).min(BUFFER_BYTES).min(scratch.len - begin) } else { 0 };
            held.resize(ahead.max(end - begin), 0);
            *from = begin;
            let read = scratch.file.read_exact_at(held, begin as u64);
            read.map_err(|error| scratch.damaged(&format!("cannot be read ({error})")))?;
        }
        let (bytes, sum) = held[begin - *from..end - *from].split_at(end - begin - CHECKSUM_BYTES);
        if sum == checksum(part.id, bytes) { Ok(bytes) } else { Err(scratch.damaged("fails its checksum")) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(rows: &[(u32, Option<Part<'_>>, &[u8])]) -> Result<Spilled, Error> {
        let rows = rows
            .iter()
            .map(|(id, part, more)| (*id, *part, |into: &mut RowBytes| into.extend_from_slice(more)));
        Spilled::write(&std::env::temp_dir(), rows)
    }

    fn read(spilled: &Spilled, id: u32) -> Result<Vec<u8>, Error> {
        spilled.part(id).map_or(Ok(Vec::new()), |part| Ok(ReadAhead::default().read(part)?.to_vec()))
    }

    #[test]
    fn the_next_file_goes_on_with_the_rows_that_still_count() {
        let long = vec![7; 3 * BUFFER_BYTES];
        let first = write(&[(1, None, b"a"), (2, None, &long), (3, None, b""), (9, None, b"d")]).unwrap();
        let next =
            write(&[(1, first.part(1), b"b"), (2, None, b"c"), (4, None, b""), (9, first.part(9), b"")])
                .unwrap();
        let all = |spilled: &Spilled| [1, 2, 3, 4, 9].map(|id| read(spilled, id).unwrap());
        assert_eq!(all(&next), [&b"ab"[..], b"c", b"", b"", b"d"]);
        assert_eq!(all(&first), [&b"a"[..], &long, b"", b"", b"d"]);
    }

    #[test]
    fn parts_are_read_in_any_order_and_from_several_files() {
        let text = |file: u32, id: u32| format!("{file} {id} ").repeat(id as usize % 50 + 1).into_bytes();
        let files = [0, 1].map(|file| {
            let texts: Vec<_> = (0..3_000).map(|id| text(file, id)).collect();
            write(&(0..).zip(&texts).map(|(id, text)| (id, None, &text[..])).collect::<Vec<_>>()).unwrap()
        });
        let mut ahead = ReadAhead::default();
        for id in (0..3_000).chain((0..3_000).rev()).chain((0..3_000).step_by(7)) {
            for (file, spilled) in (0..).zip(&files) {
                assert_eq!(ahead.read(spilled.part(id).unwrap()).unwrap(), text(file, id));
            }
        }
    }

    #[test]
    fn damage_is_an_error_and_is_not_copied() {
        let spilled = write(&[(1, None, b"abc"), (2, None, b"def"), (3, None, b"ghi")]).unwrap();
        spilled.scratch.file.write_all_at(b"x", 1).unwrap();
        spilled.scratch.file.set_len(spilled.file_bytes() as u64 - 1).unwrap();
        assert_eq!(read(&spilled, 2).unwrap(), b"def");
        for id in [1, 3] {
            assert!(read(&spilled, id).unwrap_err().is_damage());
            assert!(write(&[(id, spilled.part(id), b"more")]).is_err_and(|error| error.is_damage()));
        }
    }
}
