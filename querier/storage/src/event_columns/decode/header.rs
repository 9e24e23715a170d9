//! Parses the column headers in the `kinds` section, and locates each column in the other sections.

use std::ops::Range;

use tricord_model::codec::Reader;

use super::{
    ColumnEncoding, ColumnSections, ColumnState, ColumnValues, DictionaryIndexes, LOWER_HEX_DIGITS,
    UPPER_HEX_DIGITS, corrupt,
};
use crate::Error;
use crate::event_columns::byte_planes::BytePlanes;
use crate::event_columns::clock_field::ClockField;
use crate::event_columns::encode::{
    AFFIX_FLAG, CLOCK_FIELDS, CONSTANT, DICTIONARY, INTEGERS, LOWER_HEX, MAX_DIGITS, STRINGS, TIMESTAMPS,
    UPPER_HEX, UUIDS,
};
use crate::event_columns::timestamps::TimestampFormat;

/// The offset of the next column in each section.
#[derive(Default)]
struct SectionOffsets {
    indexes: usize,
    numbers: usize,
    hex: usize,
    text: usize,
    lens: usize,
}

/// Returns the next `len` bytes of a section of `size` bytes as a range, and advances `end`.
fn take_range(end: &mut usize, size: usize, len: usize) -> Result<Range<usize>, Error> {
    let start = *end;
    *end = start.checked_add(len).filter(|end| *end <= size).ok_or_else(corrupt)?;
    Ok(start..*end)
}

/// Skips a string in the `kinds` section and returns its range.
fn read_string_range(input: &mut Reader<'_>, kinds: &[u8]) -> Result<Range<usize>, Error> {
    let len = input.bytes()?.len();
    let end = kinds.len() - input.rest().len();
    Ok(end - len..end)
}

impl ColumnSections<'_> {
    /// Returns all columns. Fails unless they fill the sections exactly.
    pub(super) fn locate_columns(&self) -> Result<Vec<ColumnState>, Error> {
        let input = &mut Reader::new(&self.kinds);
        let mut offsets = SectionOffsets::default();
        let mut columns = Vec::new();
        while !input.is_empty() {
            columns.push(self.read_column(input, &mut offsets)?);
        }

        let is_fully_consumed = offsets.indexes == self.indexes.size()
            && offsets.numbers == self.numbers.size()
            && offsets.hex == self.hex.size()
            && offsets.text == self.text.size()
            && offsets.lens == self.lens.size();
        if is_fully_consumed { Ok(columns) } else { Err(corrupt()) }
    }

    fn read_column(
        &self,
        input: &mut Reader<'_>,
        offsets: &mut SectionOffsets,
    ) -> Result<ColumnState, Error> {
        let count = input.u32()? as usize;
        let kind = input.u8()?;
        if kind != DICTIONARY {
            let values = self.read_values(kind, count, input, offsets)?;
            return Ok(ColumnState { count, is_open: false, values, indexes: None });
        }
        let distinct = input.u32()? as usize;
        let kind = input.u8()?;
        let values = self.read_values(kind, distinct, input, offsets)?;
        let planes =
            BytePlanes::locate_by_size(&mut offsets.indexes, self.indexes.size(), count, input.u8()?)?;
        let indexes = Some(DictionaryIndexes { planes, entries: Vec::new() });
        Ok(ColumnState { count, is_open: false, values, indexes })
    }

    fn read_values(
        &self,
        kind: u8,
        count: usize,
        input: &mut Reader<'_>,
        offsets: &mut SectionOffsets,
    ) -> Result<ColumnValues, Error> {
        let mut prefix = 0..0;
        let mut suffix = 0..0;
        if kind & AFFIX_FLAG != 0 {
            (prefix, suffix) =
                (read_string_range(input, &self.kinds)?, read_string_range(input, &self.kinds)?);
        }

        let encoding = match kind & !AFFIX_FLAG {
            CONSTANT => ColumnEncoding::Constant(read_string_range(input, &self.kinds)?),
            STRINGS => {
                let text_bytes = input.u32()? as usize;
                let lens_bytes = input.u32()? as usize;
                ColumnEncoding::Strings {
                    text: take_range(&mut offsets.text, self.text.size(), text_bytes)?,
                    lens: take_range(&mut offsets.lens, self.lens.size(), lens_bytes)?,
                    ends: Vec::new(),
                }
            }
            INTEGERS => {
                let padded_width = usize::from(input.u8()?);
                let is_delta = input.u8()?;
                let base = input.u64()?;
                let planes = BytePlanes::locate_by_size(
                    &mut offsets.numbers,
                    self.numbers.size(),
                    count,
                    input.u8()?,
                )?;
                match is_delta {
                    _ if padded_width > MAX_DIGITS => return Err(corrupt()),
                    0 => ColumnEncoding::Integers { padded_width, base, planes },
                    1 => ColumnEncoding::Deltas { padded_width, base, planes, sums: Vec::new() },
                    _ => return Err(corrupt()),
                }
            }
            hex_kind @ (LOWER_HEX | UPPER_HEX) => {
                let len = input.u32()? as usize;
                let range = take_range(
                    &mut offsets.hex,
                    self.hex.size(),
                    count.checked_mul(len).ok_or_else(corrupt)?,
                )?;
                ColumnEncoding::Hex {
                    start: range.start,
                    len,
                    digits: if hex_kind == LOWER_HEX { LOWER_HEX_DIGITS } else { UPPER_HEX_DIGITS },
                }
            }
            UUIDS => {
                let range = take_range(
                    &mut offsets.hex,
                    self.hex.size(),
                    count.checked_mul(16).ok_or_else(corrupt)?,
                )?;
                ColumnEncoding::Uuids { start: range.start }
            }
            TIMESTAMPS => {
                let separator = input.u8()?;
                let decimal_mark = input.u8()?;
                let digits = input.u8()?;
                let format = TimestampFormat::new(separator, decimal_mark, digits, input.str()?)
                    .ok_or_else(corrupt)?;
                let base = input.i64()?;
                let planes = BytePlanes::locate_by_size(
                    &mut offsets.numbers,
                    self.numbers.size(),
                    count,
                    input.u8()?,
                )?;
                ColumnEncoding::Timestamps { format, base, planes }
            }
            CLOCK_FIELDS => {
                let field = ClockField::with_digits(usize::from(input.u8()?)).ok_or_else(corrupt)?;
                let size = self.numbers.size();
                let width = input.u8()?;
                let planes = BytePlanes::locate_by_size(&mut offsets.numbers, size, count, width)?;
                ColumnEncoding::ClockFields(field, planes)
            }
            _ => return Err(corrupt()),
        };
        Ok(ColumnValues { count, prefix, suffix, encoding })
    }
}
