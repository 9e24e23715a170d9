//! Decoder for the columns that [`encode`](super::encode) writes. Only the requested values are materialized.

use std::ops::Range;

use tricord_model::codec::Reader;

use super::byte_planes::Planes;
use super::encode::{
    AFFIXES, CAPITAL_HEX, CONSTANT, DICTIONARY, HEX, MAX_DIGITS, NUMBERS, PARTS, TEXTS, TIMES, UUIDS,
};
use super::lazy_frame::LazyFrame;
use super::timestamps::TimestampFormat;
use crate::Error;
use crate::block::integers::unfold;

/// A set of columns whose sections are decompressed on first access.
#[derive(Debug)]
pub(crate) struct Columns<'a> {
    parts: ColumnSections<'a>,
    columns: Vec<Column>,
}

#[derive(Debug)]
struct ColumnSections<'a> {
    kinds: Vec<u8>,
    indexes: LazyFrame<'a>,
    numbers: LazyFrame<'a>,
    hex: LazyFrame<'a>,
    text: LazyFrame<'a>,
    lens: LazyFrame<'a>,
}

#[derive(Debug)]
struct Column {
    count: usize,
    /// Whether the lookup tables for random access have been built.
    is_open: bool,
    values: Values,
    /// For a dictionary column, the index into `values` of each value.
    indexes: Option<Indexes>,
}

#[derive(Debug)]
struct Indexes {
    planes: Planes,
    places: Vec<u16>,
}

/// The values of a plain column, or the entries of a dictionary.
#[derive(Debug)]
struct Values {
    count: usize,
    /// The prefix and suffix that all values share, as ranges in the `kinds` section.
    before: Range<usize>,
    behind: Range<usize>,
    form: ColumnEncoding,
}

#[derive(Debug)]
enum ColumnEncoding {
    /// The range of the single value in the `kinds` section.
    Constant(Range<usize>),
    Texts {
        text: Range<usize>,
        lens: Range<usize>,
        ends: Vec<u32>,
    },
    Numbers {
        width: usize,
        least: u64,
        planes: Planes,
    },
    /// Delta encoding. The prefix sums are computed on first access.
    Differences {
        width: usize,
        least: u64,
        planes: Planes,
        sums: Vec<u64>,
    },
    Hex {
        start: usize,
        len: usize,
        digits: &'static [u8; 16],
    },
    Uuids {
        start: usize,
    },
    Times {
        form: TimestampFormat,
        least: i64,
        planes: Planes,
    },
}

fn corrupt() -> Error {
    Error::corrupt("a column of a block of logs is malformed")
}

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
fn take(end: &mut usize, size: usize, len: usize) -> Result<Range<usize>, Error> {
    let start = *end;
    *end = start.checked_add(len).filter(|end| *end <= size).ok_or_else(corrupt)?;
    Ok(start..*end)
}

/// Skips a string in the `kinds` section and returns its range.
fn text(input: &mut Reader<'_>, kinds: &[u8]) -> Result<Range<usize>, Error> {
    let len = input.bytes()?.len();
    let end = kinds.len() - input.rest().len();
    Ok(end - len..end)
}

impl<'a> Columns<'a> {
    /// Parses the column headers and locates each column in the sections.
    pub(crate) fn read(parts: [LazyFrame<'a>; PARTS]) -> Result<Self, Error> {
        let [kinds, indexes, numbers, hex, text, lens] = parts;
        let parts = ColumnSections { kinds: kinds.take()?, indexes, numbers, hex, text, lens };
        let (input, mut ends, mut columns) =
            (&mut Reader::new(&parts.kinds), SectionOffsets::default(), Vec::new());
        while !input.is_empty() {
            columns.push(parts.column(input, &mut ends)?);
        }
        let is_whole = ends.indexes == parts.indexes.size()
            && ends.numbers == parts.numbers.size()
            && ends.hex == parts.hex.size()
            && ends.text == parts.text.size()
            && ends.lens == parts.lens.size();
        if is_whole { Ok(Self { parts, columns }) } else { Err(corrupt()) }
    }

    #[inline]
    fn open(&mut self, column: u32, place: u32) -> Result<(&ColumnSections<'a>, &Values, usize), Error> {
        let Self { parts, columns } = self;
        let column = columns.get_mut(column as usize).ok_or_else(corrupt)?;
        let mut place = place as usize;
        if place >= column.count {
            return Err(corrupt());
        }
        if !column.is_open {
            column.open(parts)?;
        }
        if let Some(Indexes { places, .. }) = &column.indexes {
            place = usize::from(places[place]);
        }
        Ok((parts, &column.values, place))
    }

    /// Appends the value at `position` in a column to `out`. Timestamp columns need the row's `time_ns`.
    #[inline]
    pub(crate) fn write(
        &mut self,
        column: u32,
        place: u32,
        time_ns: i64,
        out: &mut Vec<u8>,
    ) -> Result<(), Error> {
        let (parts, values, place) = self.open(column, place)?;
        out.extend_from_slice(&parts.kinds[values.before.clone()]);
        values.write(parts, place, time_ns, out)?;
        out.extend_from_slice(&parts.kinds[values.behind.clone()]);
        Ok(())
    }

    /// Returns a code for a value if its column has few distinct values. Values with equal codes are equal.
    pub(crate) fn kind(&mut self, column: u32, place: u32) -> Result<Option<u16>, Error> {
        let (parts, values, at) = self.open(column, place)?;
        let is_few = match &values.form {
            ColumnEncoding::Constant(_) => return Ok(Some(0)),
            ColumnEncoding::Numbers { planes, .. } if planes.are_small() => {
                return Ok(u16::try_from(planes.get(parts.numbers.get()?, at)).ok());
            }
            _ => self.columns.get(column as usize).is_some_and(|column| column.indexes.is_some()),
        };
        Ok(u16::try_from(at).ok().filter(|_| is_few))
    }

    /// Returns the bytes and strings that a column's values can contain.
    pub(crate) fn content(&self, column: u32) -> Result<Content<'_>, Error> {
        let Some(Column { values, .. }) = self.columns.get(column as usize) else {
            return Ok(Content { other: b"", texts: [b"", b"", b""] });
        };
        let parts = &self.parts;
        let (other, text): (&[u8], &[u8]) = match &values.form {
            ColumnEncoding::Constant(text) => (b"", &parts.kinds[text.clone()]),
            ColumnEncoding::Texts { text, .. } => (b"", &parts.text.get()?[text.clone()]),
            ColumnEncoding::Numbers { .. } | ColumnEncoding::Differences { .. } => (b"0123456789", b""),
            ColumnEncoding::Hex { digits, .. } => (&digits[..], b""),
            ColumnEncoding::Uuids { .. } => (b"0123456789abcdef-", b""),
            ColumnEncoding::Times { .. } => (b"0123456789-+:.,TZ ", b""),
        };
        let texts = [text, &parts.kinds[values.before.clone()], &parts.kinds[values.behind.clone()]];
        Ok(Content { other, texts })
    }
}

/// The possible contents of a column's values.
pub(crate) struct Content<'a> {
    /// The digits and punctuation that encoded numbers, IDs and timestamps can contain.
    pub(crate) other: &'a [u8],
    /// The concatenated string values, the common prefix and the common suffix.
    pub(crate) texts: [&'a [u8]; 3],
}

impl ColumnSections<'_> {
    fn column(&self, input: &mut Reader<'_>, ends: &mut SectionOffsets) -> Result<Column, Error> {
        let (count, kind) = (input.u32()? as usize, input.u8()?);
        if kind != DICTIONARY {
            let values = self.values(kind, count, input, ends)?;
            return Ok(Column { count, is_open: false, values, indexes: None });
        }
        let (distinct, kind) = (input.u32()? as usize, input.u8()?);
        let values = self.values(kind, distinct, input, ends)?;
        let planes = Planes::after(&mut ends.indexes, self.indexes.size(), count, input.u8()?)?;
        let indexes = Some(Indexes { planes, places: Vec::new() });
        Ok(Column { count, is_open: false, values, indexes })
    }

    fn values(
        &self,
        kind: u8,
        count: usize,
        input: &mut Reader<'_>,
        ends: &mut SectionOffsets,
    ) -> Result<Values, Error> {
        let (mut before, mut behind) = (0..0, 0..0);
        if kind & AFFIXES != 0 {
            (before, behind) = (text(input, &self.kinds)?, text(input, &self.kinds)?);
        }
        let form = match kind & !AFFIXES {
            CONSTANT => ColumnEncoding::Constant(text(input, &self.kinds)?),
            TEXTS => {
                let (text, lens) = (input.u32()? as usize, input.u32()? as usize);
                ColumnEncoding::Texts {
                    text: take(&mut ends.text, self.text.size(), text)?,
                    lens: take(&mut ends.lens, self.lens.size(), lens)?,
                    ends: Vec::new(),
                }
            }
            NUMBERS => {
                let (width, is_difference, least) = (usize::from(input.u8()?), input.u8()?, input.u64()?);
                let planes = Planes::after(&mut ends.numbers, self.numbers.size(), count, input.u8()?)?;
                match is_difference {
                    _ if width > MAX_DIGITS => return Err(corrupt()),
                    0 => ColumnEncoding::Numbers { width, least, planes },
                    1 => ColumnEncoding::Differences { width, least, planes, sums: Vec::new() },
                    _ => return Err(corrupt()),
                }
            }
            digits @ (HEX | CAPITAL_HEX) => {
                let len = input.u32()? as usize;
                let all = take(&mut ends.hex, self.hex.size(), count.checked_mul(len).ok_or_else(corrupt)?)?;
                ColumnEncoding::Hex {
                    start: all.start,
                    len,
                    digits: if digits == HEX { SMALL } else { CAPITAL },
                }
            }
            UUIDS => {
                let all = take(&mut ends.hex, self.hex.size(), count.checked_mul(16).ok_or_else(corrupt)?)?;
                ColumnEncoding::Uuids { start: all.start }
            }
            TIMES => {
                let (middle, point, digits) = (input.u8()?, input.u8()?, input.u8()?);
                let form = TimestampFormat::new(middle, point, digits, input.str()?).ok_or_else(corrupt)?;
                let least = input.i64()?;
                let planes = Planes::after(&mut ends.numbers, self.numbers.size(), count, input.u8()?)?;
                ColumnEncoding::Times { form, least, planes }
            }
            _ => return Err(corrupt()),
        };
        Ok(Values { count, before, behind, form })
    }
}

/// Decodes dictionary indexes. A stored index counts back from the entries seen so far, and 0 means the next
/// new entry.
fn look_up(planes: Planes, part: &[u8], distinct: usize) -> Result<Vec<u16>, Error> {
    let (mut known, mut is_right, mut places) = (0usize, distinct <= 1 << u16::BITS, Vec::new());
    places.reserve_exact(planes.count());
    planes.each(part, |back| {
        known += usize::from(back == 0);
        let place = known.wrapping_sub(back.max(1) as usize);
        is_right &= place < distinct;
        places.push(place as u16);
    });
    if is_right { Ok(places) } else { Err(corrupt()) }
}

impl Column {
    #[cold]
    fn open(&mut self, parts: &ColumnSections<'_>) -> Result<(), Error> {
        self.values.open(parts)?;
        if let Some(Indexes { planes, places }) = &mut self.indexes {
            *places = look_up(*planes, parts.indexes.get()?, self.values.count)?;
        }
        self.is_open = true;
        Ok(())
    }
}

impl Values {
    /// Builds the string offsets or prefix sums that random access needs.
    fn open(&mut self, parts: &ColumnSections<'_>) -> Result<(), Error> {
        match &mut self.form {
            ColumnEncoding::Texts { text, lens, ends } => {
                let (input, mut end, mut found) =
                    (&mut Reader::new(&parts.lens.get()?[lens.clone()]), 0, Vec::new());
                while !input.is_empty() {
                    end += u64::from(input.u32()?);
                    found.push(u32::try_from(end).map_err(|_| corrupt())?);
                }
                if end != text.len() as u64 || found.len() != self.count {
                    return Err(corrupt());
                }
                *ends = found;
            }
            ColumnEncoding::Differences { least, planes, sums, .. } => {
                let mut number = *least;
                let add = |difference| {
                    number = number.wrapping_add(unfold(difference) as u64);
                    number
                };
                *sums = planes.all(parts.numbers.get()?).into_iter().map(add).collect();
            }
            _ => {}
        }
        Ok(())
    }

    fn write(
        &self,
        parts: &ColumnSections<'_>,
        place: usize,
        time_ns: i64,
        out: &mut Vec<u8>,
    ) -> Result<(), Error> {
        match &self.form {
            ColumnEncoding::Constant(text) => out.extend_from_slice(&parts.kinds[text.clone()]),
            ColumnEncoding::Texts { text, ends, .. } => {
                let (from, to) = span(ends, place);
                out.extend_from_slice(&parts.text.get()?[text.start + from..text.start + to]);
            }
            ColumnEncoding::Numbers { width, least, planes } => {
                push_decimal(least.wrapping_add(planes.get(parts.numbers.get()?, place)), *width, out);
            }
            ColumnEncoding::Differences { width, sums, .. } => {
                push_decimal(sums[place], *width, out);
            }
            ColumnEncoding::Hex { start, len, digits } => {
                let bytes = &parts.hex.get()?[start + place * len..start + (place + 1) * len];
                bytes.iter().for_each(|byte| push_hex(*byte, digits, out));
            }
            ColumnEncoding::Uuids { start } => {
                let bytes = &parts.hex.get()?[start + place * 16..start + (place + 1) * 16];
                for (at, byte) in bytes.iter().enumerate() {
                    if matches!(at, 4 | 6 | 8 | 10) {
                        out.push(b'-');
                    }
                    push_hex(*byte, SMALL, out);
                }
            }
            ColumnEncoding::Times { form, least, planes } => {
                let steps = time_ns.div_euclid(form.step()).wrapping_add(*least);
                let steps = steps.wrapping_add(planes.get(parts.numbers.get()?, place) as i64);
                form.write(steps, out).ok_or_else(corrupt)?;
            }
        }
        Ok(())
    }
}

/// Returns the start and end offset of a string within its column.
fn span(ends: &[u32], place: usize) -> (usize, usize) {
    (place.checked_sub(1).map_or(0, |before| ends[before] as usize), ends[place] as usize)
}

const SMALL: &[u8; 16] = b"0123456789abcdef";
const CAPITAL: &[u8; 16] = b"0123456789ABCDEF";

#[inline]
fn push_hex(byte: u8, digits: &[u8; 16], out: &mut Vec<u8>) {
    out.extend_from_slice(&[digits[usize::from(byte >> 4)], digits[usize::from(byte & 0xf)]]);
}

/// Appends a decimal number, zero-padded to `width`.
fn push_decimal(mut number: u64, width: usize, out: &mut Vec<u8>) {
    let (mut digits, mut at) = ([b'0'; 20], 20);
    while number > 0 {
        at -= 1;
        digits[at] = b'0' + (number % 10) as u8;
        number /= 10;
    }
    out.extend_from_slice(&digits[at.min(20 - width.clamp(1, 20))..]);
}

#[cfg(test)]
mod tests;
