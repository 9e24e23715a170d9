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
use tricord_model::codec::Reader;
use tricord_model::logs::frame;

use super::writer::BlockRow;
use crate::Error;
use crate::event_columns::check_version;
use crate::event_columns::frame_builder::{Compression, FrameBuilder};

const VERSION: u8 = 1;

/// A summary of one stream's rows in a block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamSummary {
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
    pub level_counts: Vec<(u32, u64)>,
}

/// The decoded header of a log block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlockHeader {
    /// The streams, in row order.
    pub streams: Vec<StreamSummary>,
    levels: Vec<String>,
    row_count: usize,
}

impl BlockHeader {
    /// Decodes a block header.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if the header is corrupt or has an unknown version.
    pub fn read(bytes: &[u8]) -> Result<Self, Error> {
        let content = read_single_frame(bytes, VERSION)?;
        let input = &mut Reader::new(&content);
        let earliest = input.i64()?;
        let count = input.count(1)?;
        let levels = (0..count).map(|_| input.str().map(str::to_owned)).collect::<Result<Vec<_>, _>>()?;

        let count = input.count(6)?;
        let mut streams = Vec::with_capacity(count);
        let mut row = 0usize;
        for _ in 0..count {
            let labels = Labels::decode(input)?;
            let first = row;
            row = row
                .checked_add(input.u32()? as usize)
                .ok_or_else(|| Error::corrupt("log block header has too many rows"))?;
            let bytes = input.u64()?;
            let min_ns = earliest.wrapping_add(input.i64()?);
            let max_ns = min_ns.wrapping_add(input.u64()? as i64);

            let mut counts = Vec::new();
            for _ in 0..input.count(2)? {
                let level = input.u32()?;
                if level as usize > levels.len() {
                    return Err(Error::corrupt("log block header has an unknown level ID"));
                }
                counts.push((level, input.u64()?));
            }

            streams.push(StreamSummary {
                labels,
                rows: first..row,
                bytes,
                min_ns,
                max_ns,
                level_counts: counts,
            });
        }

        if input.is_empty() {
            Ok(Self { streams, levels, row_count: row })
        } else {
            Err(Error::corrupt("log block header has trailing bytes"))
        }
    }

    /// Returns the approximate memory usage in bytes.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        let stream_bytes = |stream_bytes: &StreamSummary| {
            let labels: usize =
                stream_bytes.labels.iter().map(|(name, value)| name.len() + value.len()).sum();
            size_of::<StreamSummary>() + 2 * labels + stream_bytes.level_counts.len() * 16
        };
        size_of::<Self>() + self.streams.iter().map(stream_bytes).sum::<usize>()
    }

    /// Returns the total size of the lines and metadata, in bytes.
    pub(crate) fn uncompressed_bytes(&self) -> usize {
        self.streams.iter().map(|stream| stream.bytes as usize).sum()
    }

    /// Returns the number of rows in the block.
    #[must_use]
    pub fn row_count(&self) -> usize {
        self.row_count
    }

    /// Returns the earliest and latest timestamp in the block, or `None` if it has no rows.
    #[must_use]
    pub fn time_range(&self) -> Option<(i64, i64)> {
        let min = self.streams.iter().map(|stream| stream.min_ns).min();
        min.zip(self.streams.iter().map(|stream| stream.max_ns).max())
    }

    /// Returns the name of a level, or `None` for ID 0, which represents rows without a level.
    #[must_use]
    pub fn level_name(&self, id: u32) -> Option<&str> {
        self.levels.get((id as usize).checked_sub(1)?).map(String::as_str)
    }
}

/// Decompresses a block part that consists of a version byte and one frame.
pub(super) fn read_single_frame(bytes: &[u8], version: u8) -> Result<Vec<u8>, Error> {
    let input = &mut Reader::new(bytes);
    check_version(input, version)?;
    let content = frame::read(input)?;
    if input.is_empty() { Ok(content) } else { Err(Error::corrupt("log block part has trailing bytes")) }
}

/// Appends the header for `rows`, which must be sorted by stream and timestamp.
pub(super) fn write(
    streams: &[Labels],
    levels: &[&str],
    rows: &[BlockRow<'_>],
    compression: Compression,
    out: &mut Vec<u8>,
) {
    let mut content = FrameBuilder::default();
    let writer = &mut content.writer();
    let earliest = rows.iter().map(|row| row.time_ns).min().unwrap_or(0);
    writer.i64(earliest);
    writer.u64(levels.len() as u64);
    levels.iter().for_each(|level| writer.str(level));

    writer.u64(streams.len() as u64);
    for stream_rows in rows.chunk_by(|a, b| a.stream == b.stream) {
        let first = &stream_rows[0];
        let last = &stream_rows[stream_rows.len() - 1];
        streams[first.stream as usize].encode(writer);
        writer.u64(stream_rows.len() as u64);
        writer.u64(stream_rows.iter().map(|row| row.bytes).sum());
        writer.i64(first.time_ns.wrapping_sub(earliest));
        writer.u64(last.time_ns.wrapping_sub(first.time_ns) as u64);

        let mut counts: BTreeMap<u32, u64> = BTreeMap::new();
        stream_rows.iter().for_each(|row| *counts.entry(row.level).or_default() += 1);
        writer.u64(counts.len() as u64);
        for (level, count) in counts {
            writer.u64(u64::from(level));
            writer.u64(count);
        }
    }

    out.push(VERSION);
    content.write_with(compression, out);
}
