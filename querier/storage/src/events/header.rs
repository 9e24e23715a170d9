//! The header of a log block, which summarizes its streams. Many queries need nothing else.
//!
//! Layout: version `1` and one frame. The frame has the earliest timestamp (zigzag), the level names (count,
//! strings) and the number of streams. For each stream, it then has:
//!
//! - the labels;
//! - the number of rows and their size in bytes (varints);
//! - the offset of the first timestamp from the earliest one (zigzag), and of the last timestamp from the
//!   first (varint);
//! - the number of levels, and for each level its ID (starting at 1, or 0 for no level) and row count.

use std::collections::BTreeMap;
use std::ops::Range;

use tricord_model::Labels;
use tricord_model::codec::{Reader, Writer};
use tricord_model::logs::frame;

use super::writer::Row;
use crate::Error;
use crate::columns::{LEVEL, check_version};

const VERSION: u8 = 1;

/// A summary of one stream's rows in a block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamRows {
    /// The stream's labels.
    pub labels: Labels,
    /// The range of row indexes that belong to the stream.
    pub rows: Range<usize>,
    /// The total size of the rows' lines and metadata, in bytes.
    pub bytes: u64,
    /// The earliest timestamp.
    pub min_ns: i64,
    /// The latest timestamp.
    pub max_ns: i64,
    /// Pairs of a level ID (see [`BlockHeader::level_name`]) and the number of rows with that level.
    pub levels: Vec<(u32, u64)>,
}

/// The decoded header of a log block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Header {
    /// The streams, in row order.
    pub streams: Vec<StreamRows>,
    levels: Vec<String>,
    rows: usize,
}

impl Header {
    /// Decodes a block header.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if the header is corrupt or has an unknown version.
    pub fn read(bytes: &[u8]) -> Result<Self, Error> {
        let content = read_part(bytes, VERSION)?;
        let input = &mut Reader::new(&content);
        let earliest = input.i64()?;
        let count = input.count(1)?;
        let levels = (0..count).map(|_| input.str().map(str::to_owned)).collect::<Result<Vec<_>, _>>()?;
        let count = input.count(6)?;
        let (mut streams, mut row) = (Vec::with_capacity(count), 0usize);
        for _ in 0..count {
            let labels = Labels::decode(input)?;
            let first = row;
            row = row
                .checked_add(input.u32()? as usize)
                .ok_or_else(|| Error::corrupt("a block has too many rows"))?;
            let bytes = input.u64()?;
            let min_ns = earliest.wrapping_add(input.i64()?);
            let max_ns = min_ns.wrapping_add(input.u64()? as i64);
            let mut counts = Vec::new();
            for _ in 0..input.count(2)? {
                let level = input.u32()?;
                if level as usize > levels.len() {
                    return Err(Error::corrupt("a block counts an unknown level"));
                }
                counts.push((level, input.u64()?));
            }
            streams.push(StreamRows { labels, rows: first..row, bytes, min_ns, max_ns, levels: counts });
        }
        if input.is_empty() {
            Ok(Self { streams, levels, rows: row })
        } else {
            Err(Error::corrupt("a block's header goes on"))
        }
    }

    /// Returns the approximate memory usage in bytes.
    #[must_use]
    pub fn memory(&self) -> usize {
        let stream = |stream: &StreamRows| {
            let labels: usize = stream.labels.iter().map(|(name, value)| name.len() + value.len()).sum();
            size_of::<StreamRows>() + 2 * labels + stream.levels.len() * 16
        };
        size_of::<Self>() + self.streams.iter().map(stream).sum::<usize>()
    }

    /// Returns the number of rows in the block.
    #[must_use]
    pub fn rows(&self) -> usize {
        self.rows
    }

    /// Returns the earliest and latest timestamp in the block, or `None` if it has no rows.
    #[must_use]
    pub fn times(&self) -> Option<(i64, i64)> {
        let min = self.streams.iter().map(|stream| stream.min_ns).min();
        min.zip(self.streams.iter().map(|stream| stream.max_ns).max())
    }

    /// Returns the name of a level, or `None` for ID 0, which represents rows without a level.
    #[must_use]
    pub fn level(&self, number: u32) -> Option<&str> {
        self.levels.get((number as usize).checked_sub(1)?).map(String::as_str)
    }
}

/// Decompresses a block part that consists of a version byte and one frame.
pub(super) fn read_part(bytes: &[u8], version: u8) -> Result<Vec<u8>, Error> {
    let input = &mut Reader::new(bytes);
    check_version(input, version)?;
    let content = frame::read(input)?;
    if input.is_empty() { Ok(content) } else { Err(Error::corrupt("a block of logs goes on behind its end")) }
}

/// Appends the header for `rows`, which must be sorted by stream and timestamp.
pub(super) fn write(streams: &[Labels], levels: &[&str], rows: &[Row<'_>], out: &mut Vec<u8>) {
    let mut content = Vec::new();
    let to = &mut Writer::new(&mut content);
    let earliest = rows.iter().map(|row| row.time_ns).min().unwrap_or(0);
    to.i64(earliest);
    to.u64(levels.len() as u64);
    levels.iter().for_each(|level| to.str(level));
    to.u64(streams.len() as u64);
    for of in rows.chunk_by(|a, b| a.stream == b.stream) {
        let (first, last) = (&of[0], &of[of.len() - 1]);
        streams[first.stream as usize].encode(to);
        to.u64(of.len() as u64);
        to.u64(of.iter().map(|row| row.bytes).sum());
        to.i64(first.time_ns.wrapping_sub(earliest));
        to.u64(last.time_ns.wrapping_sub(first.time_ns) as u64);
        let mut counts: BTreeMap<u32, u64> = BTreeMap::new();
        of.iter().for_each(|row| *counts.entry(row.level).or_default() += 1);
        to.u64(counts.len() as u64);
        for (level, count) in counts {
            to.u64(u64::from(level));
            to.u64(count);
        }
    }
    out.push(VERSION);
    frame::write(LEVEL, &content, out);
}
