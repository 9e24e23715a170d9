//! Reads the series of a block's index. Only the symbols and the series IDs are kept in memory.

use std::ops::RangeInclusive;
use std::path::Path;

use tricord_model::codec::Reader;

use super::file::BufferedFile;
use crate::error::Error;

const MAGIC: u32 = 0xBAAA_D700;
/// The table of contents has six offsets and a checksum, and ends the file.
const TOC_BYTES: u64 = 6 * 8 + 4;
const READ_AHEAD_BYTES: u64 = 256 << 10;
/// From version 2 on, a series ID is the offset of its entry divided by this number.
const SERIES_ALIGNMENT: u64 = 16;

pub(super) struct IndexReader {
    file: BufferedFile,
    symbols: SymbolTable,
    is_version_1: bool,
    /// The postings list of all series: a 4-byte count followed by 4-byte IDs.
    postings: Vec<u8>,
}

/// A series with the chunks that overlap a time range.
pub(super) struct SeriesEntry<'a> {
    pub(super) id: u64,
    /// Empty if there are no chunks.
    pub(super) labels: Vec<(&'a str, &'a str)>,
    /// Each reference has the segment number in its upper half and the offset in its lower half.
    pub(super) chunks: Vec<u64>,
}

struct SymbolTable {
    /// A 4-byte count followed by length-prefixed strings.
    contents: Vec<u8>,
    lookup: SymbolLookup,
}

enum SymbolLookup {
    /// In version 1, a reference is a file offset. This is the offset of the table's contents.
    FileOffset(u64),
    /// In later versions, a reference is an index into this list of offsets in the contents.
    Index(Vec<u32>),
}

impl IndexReader {
    pub(super) fn open(path: &Path) -> Result<Self, Error> {
        let (mut file, version) = BufferedFile::open(path, MAGIC)?;
        if !(1..=3).contains(&version) {
            return Err(Error::Unsupported(format!("unsupported version {version}")));
        }
        file.read_ahead_bytes = READ_AHEAD_BYTES;
        let toc = file.read_checked(file.len.saturating_sub(TOC_BYTES), TOC_BYTES - 4)?.as_chunks::<8>().0;
        let (symbols_offset, table_offset) = (u64::from_be_bytes(toc[0]), u64::from_be_bytes(toc[5]));
        let is_version_1 = version == 1;
        let symbols = SymbolTable::read(&mut file, symbols_offset, is_version_1)?;
        let postings = read_all_postings(&mut file, table_offset)?;
        Ok(Self { file, symbols, is_version_1, postings })
    }

    pub(super) fn series_count(&self) -> usize {
        (self.postings.len() / 4).saturating_sub(1)
    }

    /// Reads series number `index`, which must be less than [`IndexReader::series_count`].
    pub(super) fn read_series(
        &mut self,
        index: usize,
        range: &RangeInclusive<i64>,
    ) -> Result<SeriesEntry<'_>, Error> {
        let id = u64::from(u32::from_be_bytes(self.postings.as_chunks::<4>().0[index + 1]));
        let offset = if self.is_version_1 { id } else { id * SERIES_ALIGNMENT };
        let mut entry = Reader::new(self.file.read_record(offset, 0)?);
        let label_count = entry.count(2)?;
        let mut references = Reader::new(entry.rest());
        for _ in 0..2 * label_count {
            entry.u64()?;
        }
        let chunks = read_chunk_references(&mut entry, range)?;
        let mut labels = Vec::new();
        if !chunks.is_empty() {
            for _ in 0..label_count {
                labels.push((self.symbols.get(references.u64()?)?, self.symbols.get(references.u64()?)?));
            }
        }
        Ok(SeriesEntry { id, labels, chunks })
    }
}

/// Each chunk's times and reference are stored relative to the preceding chunk, and chunks are in time order.
fn read_chunk_references(entry: &mut Reader<'_>, range: &RangeInclusive<i64>) -> Result<Vec<u64>, Error> {
    let (mut chunks, mut end_ms, mut reference) = (Vec::new(), 0i64, 0u64);
    for index in 0..entry.count(3)? {
        let start_ms = if index == 0 { entry.i64()? } else { end_ms.wrapping_add_unsigned(entry.u64()?) };
        if start_ms > *range.end() {
            break;
        }
        end_ms = start_ms.wrapping_add_unsigned(entry.u64()?);
        reference = if index == 0 { entry.u64()? } else { reference.wrapping_add_signed(entry.i64()?) };
        if end_ms >= *range.start() {
            chunks.push(reference);
        }
    }
    Ok(chunks)
}

/// Returns the postings list of the empty label, which contains every series.
fn read_all_postings(file: &mut BufferedFile, table_offset: u64) -> Result<Vec<u8>, Error> {
    let (start, len) = file.verify_section(table_offset)?;
    let mut offset = start + 4;
    while offset < start + len {
        // An entry has the number of strings, a label name, a label value and the offset of the list.
        offset = file.read_varint(offset)?.1;
        let mut is_empty_label = true;
        for _ in 0..2 {
            let (string_len, string_offset) = file.read_varint(offset)?;
            is_empty_label &= string_len == 0;
            offset = string_offset.saturating_add(string_len);
        }
        let (list_offset, next) = file.read_varint(offset)?;
        if is_empty_label {
            return file.load_section(list_offset);
        }
        offset = next;
    }
    if len > 4 { Err(Error::corrupt("the list of all series is missing")) } else { Ok(Vec::new()) }
}

impl SymbolTable {
    fn read(file: &mut BufferedFile, offset: u64, is_version_1: bool) -> Result<Self, Error> {
        let contents = file.load_section(offset)?;
        if is_version_1 {
            return Ok(Self { contents, lookup: SymbolLookup::FileOffset(offset + 4) });
        }
        let (mut offsets, mut strings) = (Vec::new(), Reader::new(&contents));
        strings.raw(4)?;
        while !strings.is_empty() {
            offsets.push((contents.len() - strings.rest().len()) as u32);
            strings.bytes()?;
        }
        Ok(Self { contents, lookup: SymbolLookup::Index(offsets) })
    }

    fn get(&self, reference: u64) -> Result<&str, Error> {
        let offset = match &self.lookup {
            SymbolLookup::FileOffset(start) => reference.checked_sub(*start).map(|offset| offset as usize),
            SymbolLookup::Index(offsets) => offsets.get(reference as usize).map(|offset| *offset as usize),
        };
        match offset.and_then(|offset| self.contents.get(offset..)) {
            Some(rest) => Ok(Reader::new(rest).str()?),
            None => Err(Error::Corrupt(format!("unknown symbol {reference}"))),
        }
    }
}
