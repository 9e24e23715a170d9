//! The time of each row, and the length of its line.
//!
//! Layout: version `1` and two frames. The first has the power of 1,000 that all times are multiples of (a byte), the first
//! time (zigzag), the width of differences in bytes (a byte), and zigzag differences of the times to the row before in planes
//! from the lowest byte. The second has the width of lengths in bytes (a byte), and the lengths in planes.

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

/// Times of a block's rows.
#[derive(Clone, Debug)]
pub struct Heads {
    /// In nanoseconds since 1970.
    pub times: Vec<i64>,
}

/// How many bytes the lines of a block's rows have.
#[derive(Clone, Debug)]
pub struct Lengths {
    content: Vec<u8>,
    planes: Planes,
}

impl Lengths {
    /// Reads them out of the heads of the block with this header.
    ///
    /// # Errors
    /// As [`Heads::read`].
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

    /// That of a row.
    ///
    /// # Panics
    /// When there are not so many rows.
    #[must_use]
    pub fn get(&self, row: usize) -> usize {
        self.planes.get(&self.content, row) as usize
    }
}

impl Heads {
    /// Reads the heads of the block with this header.
    ///
    /// # Errors
    /// [`Error::Corrupt`] when they are damaged or of another block.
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

/// Appends the heads of sorted rows.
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

/// The highest power of 1,000, up to seconds, that all times are multiples of.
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
