//! The frame of a span block that has the fields which are not in columns.

use tricord_model::codec::Reader;
use tricord_model::logs::frame;

use super::layout::malformed_block;
use crate::Error;

/// The decompressed remainders of all rows.
pub(super) struct Remainders {
    content: Vec<u8>,
    /// The start of each remainder in `content`, and the end of the last.
    offsets: Vec<u32>,
}

impl Remainders {
    /// Decodes the frame at the start of `encoded`.
    pub(super) fn read(encoded: &[u8], row_count: usize) -> Result<Self, Error> {
        let content = frame::read(&mut Reader::new(encoded))?;
        let input = &mut Reader::new(&content);
        let mut lens = Reader::new(input.bytes()?);

        let mut offset = (content.len() - input.rest().len()) as u32;
        let mut offsets = Vec::with_capacity(row_count + 1);
        offsets.push(offset);
        while !lens.is_empty() {
            offset = offset.checked_add(lens.u32()?).ok_or_else(malformed_block)?;
            offsets.push(offset);
        }

        let is_complete = offsets.len() == row_count + 1 && offset as usize == content.len();
        if is_complete { Ok(Self { content, offsets }) } else { Err(malformed_block()) }
    }

    pub(super) fn get(&self, row: u32) -> &[u8] {
        let row = row as usize;
        &self.content[self.offsets[row] as usize..self.offsets[row + 1] as usize]
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &[u8]> {
        self.offsets.windows(2).map(|bounds| &self.content[bounds[0] as usize..bounds[1] as usize])
    }
}
