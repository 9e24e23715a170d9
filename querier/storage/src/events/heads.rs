//! The timestamp and line length of each row of a log block.
//!
//! Layout: version `1` and two frames.
//!
//! 1. Timestamps: the unit as a power of 1,000 nanoseconds (one byte), the first timestamp (zigzag), the
//!    delta width in bytes (one byte), and each row's zigzag delta from the previous row, as byte planes.
//! 2. Line lengths: their width in bytes (one byte), and the lengths as byte planes.

use tricord_model::codec::Reader;
use tricord_model::logs::frame::{self, Frame};

use super::header::Header;
use super::writer::Row;
use crate::Error;
use crate::block::integers::{fold, unfold};
use crate::columns::byte_planes::Planes;
use crate::columns::check_version;
use crate::columns::frame_builder::{FrameBuilder, byte_width};

const VERSION: u8 = 1;

/// The timestamps of a block's rows.
#[derive(Clone, Debug)]
pub struct Heads {
    /// One timestamp per row, in nanoseconds since the Unix epoch.
    pub times: Vec<i64>,
}

/// The line lengths of a block's rows, in bytes.
#[derive(Clone, Debug)]
pub struct Lengths {
    content: Vec<u8>,
    planes: Planes,
}

impl Lengths {
    /// Decodes the line lengths from the `row_times` part of the block with this header.
    ///
    /// # Errors
    /// Same as [`RowTimes::read`].
    pub fn read(header: &Header, bytes: &[u8]) -> Result<Self, Error> {
        let input = &mut Reader::new(bytes);
        check_version(input, VERSION)?;
        Frame::skip(input)?;
        let (content, mut end) = (frame::read(input)?, 1);
        let width = content.first().copied().unwrap_or_default();
        let planes = Planes::take(&mut end, &content, header.rows(), width)?;
        if end == content.len() {
            Ok(Self { content, planes })
        } else {
            Err(Error::corrupt("a block's lengths go on"))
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

impl Heads {
    /// Decodes the timestamps of the block with this header.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if the data is corrupt or belongs to another block.
    pub fn read(header: &Header, bytes: &[u8]) -> Result<Self, Error> {
        let packed = &mut Reader::new(bytes);
        check_version(packed, VERSION)?;
        let (content, rows) = (frame::read(packed)?, header.rows());
        let input = &mut Reader::new(&content);
        let unit = 1000i64.checked_pow(u32::from(input.u8()?));
        let unit = unit.ok_or_else(|| Error::corrupt("a block's times have an unknown unit"))?;
        let (mut time, width) = (input.i64()?, input.u8()?);
        let mut end = 0;
        let differences = Planes::take(&mut end, input.rest(), rows, width)?.all(input.rest());
        let times = differences.into_iter().map(|difference| {
            time = time.wrapping_add(unfold(difference));
            time.wrapping_mul(unit)
        });
        if end == input.rest().len() {
            Ok(Self { times: times.collect() })
        } else {
            Err(Error::corrupt("a block's heads go on"))
        }
    }
}

/// Appends the timestamps and line lengths of sorted rows.
pub(super) fn write(rows: &[Row<'_>], out: &mut Vec<u8>) {
    let mut content = FrameBuilder::default();
    let power = unit(rows);
    let unit = 1000i64.pow(power);
    let first = rows.first().map_or(0, |row| row.time_ns / unit);
    let mut previous = first;
    let differences = rows.iter().map(|row| {
        let difference = fold((row.time_ns / unit).wrapping_sub(previous));
        previous = row.time_ns / unit;
        difference
    });
    let differences: Vec<u64> = differences.collect();
    let to = &mut content.writer();
    to.u8(power as u8);
    to.i64(first);
    to.u8(byte_width(&differences));
    content.planes(&differences, byte_width(&differences));
    let lengths: Vec<u64> = rows.iter().map(|row| row.line.len() as u64).collect();
    let (mut second, width) = (FrameBuilder::default(), byte_width(&lengths));
    second.writer().u8(width);
    second.planes(&lengths, width);
    out.push(VERSION);
    content.write(out);
    second.write(out);
}

/// Returns the largest exponent, at most 3 (seconds), for which 1,000 to that power divides all timestamps.
fn unit(rows: &[Row<'_>]) -> u32 {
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
