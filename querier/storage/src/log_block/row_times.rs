//! The timestamp and line length of each row of a log block.
//!
//! Layout: version `1` and two frames.
//!
//! 1. Timestamps: the unit as a power of 1,000 nanoseconds (one byte), the first timestamp (zigzag), the
//!    delta width in bytes (one byte), and each row's zigzag delta from the previous row, as byte planes.
//! 2. Line lengths: their width in bytes (one byte), and the lengths as byte planes.

use std::ops::Range;

use tricord_model::codec::Reader;
use tricord_model::logs::frame::{self, EncodedFrame};

use super::header::{BlockHeader, StreamSummary};
use super::writer::BlockRow;
use crate::Error;
use crate::codecs::integers::{zigzag_decode, zigzag_encode};
use crate::event_columns::byte_planes::BytePlanes;
use crate::event_columns::check_version;
use crate::event_columns::frame_builder::{Compression, FrameBuilder, byte_width};

const VERSION: u8 = 1;

/// The timestamps of a block's rows.
#[derive(Clone, Debug)]
pub struct RowTimes {
    /// One timestamp per row, in nanoseconds since the Unix epoch.
    pub times: Vec<i64>,
}

/// The line lengths of a block's rows, in bytes.
#[derive(Clone, Debug)]
pub struct LineLengths {
    content: Vec<u8>,
    planes: BytePlanes,
}

impl LineLengths {
    /// Decodes the line lengths from the `row_times` part of the block with this header.
    ///
    /// # Errors
    /// Same as [`RowTimes::read`].
    pub fn read(header: &BlockHeader, bytes: &[u8]) -> Result<Self, Error> {
        let input = &mut Reader::new(bytes);
        check_version(input, VERSION)?;
        EncodedFrame::skip(input)?;
        let content = frame::read(input)?;
        let mut end = 1;
        let width = content.first().copied().unwrap_or_default();
        let planes = BytePlanes::locate(&mut end, &content, header.row_count(), width)?;
        if end == content.len() {
            Ok(Self { content, planes })
        } else {
            Err(Error::corrupt("log block line lengths have trailing bytes"))
        }
    }

    /// Returns the length of a row's line in bytes.
    ///
    /// # Panics
    /// Panics if `row` is out of range.
    #[must_use]
    pub fn get(&self, row: usize) -> usize {
        self.planes.get(&self.content, row) as usize
    }
}

impl RowTimes {
    /// Decodes the timestamps of the block with this header.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if the data is corrupt or belongs to another block.
    pub fn read(header: &BlockHeader, bytes: &[u8]) -> Result<Self, Error> {
        let frames = &mut Reader::new(bytes);
        check_version(frames, VERSION)?;
        let content = frame::read(frames)?;
        let rows = header.row_count();

        let input = &mut Reader::new(&content);
        let unit = 1000i64.checked_pow(u32::from(input.u8()?));
        let unit = unit.ok_or_else(|| Error::corrupt("log block timestamps have an invalid unit"))?;
        let mut time = input.i64()?;
        let width = input.u8()?;

        let mut end = 0;
        let deltas = BytePlanes::locate(&mut end, input.rest(), rows, width)?.to_vec(input.rest());
        let times = deltas.into_iter().map(|delta| {
            time = time.wrapping_add(zigzag_decode(delta));
            time.wrapping_mul(unit)
        });

        if end == input.rest().len() {
            Ok(Self { times: times.collect() })
        } else {
            Err(Error::corrupt("log block timestamps have trailing bytes"))
        }
    }

    /// Returns the rows of a stream whose timestamps are in a range.
    pub(crate) fn rows_in_range(&self, stream: &StreamSummary, range_ns: Range<i64>) -> Range<usize> {
        let times = &self.times[stream.rows.clone()];
        let first_row =
            |from_ns: i64| stream.rows.start + times.partition_point(|time_ns| *time_ns < from_ns);
        first_row(range_ns.start)..first_row(range_ns.end)
    }
}

/// Appends the timestamps and line lengths of sorted rows.
pub(super) fn write(rows: &[BlockRow<'_>], compression: Compression, out: &mut Vec<u8>) {
    let mut content = FrameBuilder::default();
    let power = common_unit_power(rows);
    let unit = 1000i64.pow(power);
    let first = rows.first().map_or(0, |row| row.time_ns / unit);
    let mut previous = first;
    let deltas = rows.iter().map(|row| {
        let delta = zigzag_encode((row.time_ns / unit).wrapping_sub(previous));
        previous = row.time_ns / unit;
        delta
    });
    let deltas: Vec<u64> = deltas.collect();

    let writer = &mut content.writer();
    writer.u8(power as u8);
    writer.i64(first);
    writer.u8(byte_width(&deltas));
    content.push_planes(&deltas, byte_width(&deltas));

    let lengths: Vec<u64> = rows.iter().map(|row| row.line.len() as u64).collect();
    let mut lengths_frame = FrameBuilder::default();
    let width = byte_width(&lengths);
    lengths_frame.writer().u8(width);
    lengths_frame.push_planes(&lengths, width);

    out.push(VERSION);
    content.write_with(compression, out);
    lengths_frame.write_with(compression, out);
}

/// Returns the largest exponent, at most 3 (seconds), for which 1,000 to that power divides all timestamps.
fn common_unit_power(rows: &[BlockRow<'_>]) -> u32 {
    let mut power = 3;
    for row in rows {
        while row.time_ns % 1000i64.pow(power) != 0 {
            power -= 1;
        }
        if power == 0 {
            break;
        }
    }
    power
}
