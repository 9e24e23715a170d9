//! Decoder for the columns that [`encode`](super::encode) writes. Only the requested values are materialized.

mod header;

use std::ops::Range;

use tricord_model::codec::Reader;

use super::byte_planes::BytePlanes;
use super::clock_field::ClockField;
use super::encode::SECTION_COUNT;
use super::lazy_frame::LazyFrame;
use super::timestamps::TimestampFormat;
use crate::Error;
use crate::codecs::integers::zigzag_decode;

/// Integers up to this value, such as span kinds and HTTP status codes, can be their own codes.
const MAX_INTEGER_CODE: u64 = 1023;

/// A set of columns whose sections are decompressed on first access.
#[derive(Debug)]
pub(crate) struct ColumnReader<'a> {
    sections: ColumnSections<'a>,
    columns: Vec<ColumnState>,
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
struct ColumnState {
    count: usize,
    /// Whether the lookup tables for random access have been built.
    is_open: bool,
    values: ColumnValues,
    /// For a dictionary column, the index into `values` of each value.
    indexes: Option<DictionaryIndexes>,
}

#[derive(Debug)]
struct DictionaryIndexes {
    planes: BytePlanes,
    /// The decoded indexes. Empty until the column is opened.
    entries: Vec<u16>,
}

/// The values of a plain column, or the entries of a dictionary.
#[derive(Debug)]
struct ColumnValues {
    count: usize,
    /// The prefix and suffix that all values share, as ranges in the `kinds` section.
    prefix: Range<usize>,
    suffix: Range<usize>,
    encoding: ColumnEncoding,
}

#[derive(Debug)]
enum ColumnEncoding {
    /// The range of the single value in the `kinds` section.
    Constant(Range<usize>),
    Strings {
        text: Range<usize>,
        lens: Range<usize>,
        ends: Vec<u32>,
    },
    Integers {
        padded_width: usize,
        base: u64,
        planes: BytePlanes,
    },
    /// Delta encoding. The prefix sums are computed on first access.
    Deltas {
        padded_width: usize,
        base: u64,
        planes: BytePlanes,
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
    Timestamps {
        format: TimestampFormat,
        base: i64,
        planes: BytePlanes,
    },
    ClockFields(ClockField, BytePlanes),
}

fn corrupt() -> Error {
    Error::corrupt("column is malformed")
}

impl<'a> ColumnReader<'a> {
    /// Parses the column headers and locates each column in the sections.
    pub(crate) fn read(sections: [LazyFrame<'a>; SECTION_COUNT]) -> Result<Self, Error> {
        let [kinds, indexes, numbers, hex, text, lens] = sections;
        let sections = ColumnSections { kinds: kinds.into_content()?, indexes, numbers, hex, text, lens };
        let columns = sections.locate_columns()?;
        Ok(Self { sections, columns })
    }

    /// Returns a reader with decompressed sections, which does not borrow the block.
    pub(crate) fn into_owned(self) -> Result<ColumnReader<'static>, Error> {
        let ColumnSections { kinds, indexes, numbers, hex, text, lens } = self.sections;
        let sections = ColumnSections {
            kinds,
            indexes: indexes.into_owned()?,
            numbers: numbers.into_owned()?,
            hex: hex.into_owned()?,
            text: text.into_owned()?,
            lens: lens.into_owned()?,
        };
        Ok(ColumnReader { sections, columns: self.columns })
    }

    /// Returns the approximate memory usage of the decompressed sections and the lookup tables, in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        let ColumnSections { kinds, indexes, numbers, hex, text, lens } = &self.sections;
        let section_bytes: usize = [indexes, numbers, hex, text, lens].into_iter().map(LazyFrame::size).sum();
        let table_bytes: usize = self.columns.iter().map(|column| column.count * size_of::<u32>()).sum();

        size_of::<Self>() + size_of_val(self.columns.as_slice()) + kinds.len() + section_bytes + table_bytes
    }

    /// Opens a column if necessary. Returns its values and the index into them for `position`.
    #[inline]
    fn resolve(
        &mut self,
        column: u32,
        position: u32,
    ) -> Result<(&ColumnSections<'a>, &ColumnValues, usize), Error> {
        let Self { sections, columns } = self;
        let column = columns.get_mut(column as usize).ok_or_else(corrupt)?;
        let mut position = position as usize;
        if position >= column.count {
            return Err(corrupt());
        }
        if !column.is_open {
            column.open(sections)?;
        }
        if let Some(DictionaryIndexes { entries, .. }) = &column.indexes {
            position = usize::from(entries[position]);
        }
        Ok((sections, &column.values, position))
    }

    /// Appends the value at `position` in a column to `out`. Columns of times need the row's `time_ns`.
    #[inline]
    pub(crate) fn append_value(
        &mut self,
        column: u32,
        position: u32,
        time_ns: i64,
        out: &mut Vec<u8>,
    ) -> Result<(), Error> {
        let (sections, values, position) = self.resolve(column, position)?;
        if values.prefix.is_empty() && values.suffix.is_empty() {
            return values.append_value(sections, position, time_ns, out);
        }

        out.extend_from_slice(&sections.kinds[values.prefix.clone()]);
        values.append_value(sections, position, time_ns, out)?;
        out.extend_from_slice(&sections.kinds[values.suffix.clone()]);
        Ok(())
    }

    /// Returns the number of values in a column.
    pub(crate) fn value_count(&self, column: u32) -> u32 {
        self.columns.get(column as usize).map_or(0, |column| column.count as u32)
    }

    /// Returns a code for a value if its column has few distinct values. Values with equal codes are equal.
    pub(crate) fn value_code(&mut self, column: u32, position: u32) -> Result<Option<u16>, Error> {
        let (sections, values, index) = self.resolve(column, position)?;
        let has_few_values = match &values.encoding {
            ColumnEncoding::Constant(_) => return Ok(Some(0)),
            ColumnEncoding::Integers { planes, .. } if planes.is_single_byte() => {
                return Ok(u16::try_from(planes.get(sections.numbers.get()?, index)).ok());
            }
            _ => self.columns.get(column as usize).is_some_and(|column| column.indexes.is_some()),
        };
        Ok(u16::try_from(index).ok().filter(|_| has_few_values))
    }

    /// Returns a value as a number, if its column has only unsigned integers.
    #[inline]
    pub(crate) fn integer(&mut self, column: u32, position: u32) -> Result<Option<u64>, Error> {
        let (sections, values, index) = self.resolve(column, position)?;
        Ok(match &values.encoding {
            _ if !values.prefix.is_empty() || !values.suffix.is_empty() => None,
            ColumnEncoding::Integers { base, planes, .. } => {
                Some(base.wrapping_add(planes.get(sections.numbers.get()?, index)))
            }
            ColumnEncoding::Deltas { sums, .. } => Some(sums[index]),
            _ => None,
        })
    }

    /// Returns a code for each value of a column, or an empty list if it has many distinct values. Values with equal
    /// codes are equal.
    pub(crate) fn value_codes(&mut self, column: u32) -> Result<Vec<u16>, Error> {
        self.resolve(column, 0)?;

        let ColumnState { count, values, indexes, .. } = &self.columns[column as usize];
        let to_codes = |numbers: &[u64]| numbers.iter().map(|number| *number as u16).collect();
        Ok(match (&values.encoding, indexes) {
            (_, Some(indexes)) => indexes.entries.clone(),
            (ColumnEncoding::Constant(_), None) => vec![0; *count],
            (ColumnEncoding::Integers { planes, .. }, None) if planes.is_single_byte() => {
                to_codes(&planes.to_vec(self.sections.numbers.get()?))
            }
            (ColumnEncoding::Deltas { sums, .. }, None)
                if sums.iter().all(|number| *number <= MAX_INTEGER_CODE) =>
            {
                to_codes(sums)
            }
            _ => Vec::new(),
        })
    }

    /// Returns the value of a column whose values are all equal.
    pub(crate) fn constant(&self, column: u32) -> Option<&[u8]> {
        match &self.columns.get(column as usize)?.values.encoding {
            ColumnEncoding::Constant(text) => Some(&self.sections.kinds[text.clone()]),
            _ => None,
        }
    }

    /// Returns whether a column stores its values as strings, and all of them satisfy `predicate`.
    pub(crate) fn all_strings(
        &mut self,
        column: u32,
        predicate: impl Fn(&[u8]) -> bool,
    ) -> Result<bool, Error> {
        let (sections, values, _) = self.resolve(column, 0)?;
        let ColumnEncoding::Strings { text, ends, .. } = &values.encoding else { return Ok(false) };
        let text = &sections.text.get()?[text.clone()];

        let mut bounds = (0..ends.len()).map(|position| string_bounds(ends, position));
        Ok(bounds.all(|(from, to)| predicate(&text[from..to])))
    }

    /// Returns the bytes and strings that a column's values can contain.
    pub(crate) fn content(&self, column: u32) -> Result<ColumnContent<'_>, Error> {
        let Some(ColumnState { values, .. }) = self.columns.get(column as usize) else {
            return Ok(ColumnContent { alphabet: b"", strings: [b"", b"", b""] });
        };
        let sections = &self.sections;
        let (alphabet, text): (&[u8], &[u8]) = match &values.encoding {
            ColumnEncoding::Constant(text) => (b"", &sections.kinds[text.clone()]),
            ColumnEncoding::Strings { text, .. } => (b"", &sections.text.get()?[text.clone()]),
            ColumnEncoding::Integers { .. }
            | ColumnEncoding::Deltas { .. }
            | ColumnEncoding::ClockFields(..) => (b"0123456789", b""),
            ColumnEncoding::Hex { digits, .. } => (&digits[..], b""),
            ColumnEncoding::Uuids { .. } => (b"0123456789abcdef-", b""),
            ColumnEncoding::Timestamps { format, .. } if format.separator == b'T' => {
                (b"0123456789-+:.,TZ", b"")
            }
            ColumnEncoding::Timestamps { .. } => (b"0123456789-+:.,Z ", b""),
        };
        let strings = [text, &sections.kinds[values.prefix.clone()], &sections.kinds[values.suffix.clone()]];
        Ok(ColumnContent { alphabet, strings })
    }
}

/// The possible contents of a column's values.
pub(crate) struct ColumnContent<'a> {
    /// The digits and punctuation that encoded numbers, IDs and timestamps can contain.
    pub(crate) alphabet: &'a [u8],
    /// The concatenated string values, the common prefix and the common suffix.
    pub(crate) strings: [&'a [u8]; 3],
}

/// Decodes dictionary indexes. A stored 0 selects the next unused entry, and any other number `n` selects the
/// entry `n` positions before the next unused entry.
fn decode_dictionary_indexes(planes: BytePlanes, section: &[u8], distinct: usize) -> Result<Vec<u16>, Error> {
    let mut seen = 0usize;
    let mut is_valid = distinct <= 1 << u16::BITS;
    let mut entries = Vec::with_capacity(planes.count());
    planes.for_each(section, |distance| {
        seen += usize::from(distance == 0);
        let position = seen.wrapping_sub(distance.max(1) as usize);
        is_valid &= position < distinct;
        entries.push(position as u16);
    });

    if is_valid { Ok(entries) } else { Err(corrupt()) }
}

impl ColumnState {
    #[cold]
    fn open(&mut self, sections: &ColumnSections<'_>) -> Result<(), Error> {
        self.values.open(sections)?;
        if let Some(DictionaryIndexes { planes, entries }) = &mut self.indexes {
            *entries = decode_dictionary_indexes(*planes, sections.indexes.get()?, self.values.count)?;
        }
        self.is_open = true;
        Ok(())
    }
}

impl ColumnValues {
    /// Builds the string offsets or prefix sums that random access needs.
    fn open(&mut self, sections: &ColumnSections<'_>) -> Result<(), Error> {
        match &mut self.encoding {
            ColumnEncoding::Strings { text, lens, ends } => {
                let input = &mut Reader::new(&sections.lens.get()?[lens.clone()]);
                let mut end = 0;
                let mut offsets = Vec::with_capacity(self.count.min(lens.len()));
                while !input.is_empty() {
                    end += u64::from(input.u32()?);
                    offsets.push(u32::try_from(end).map_err(|_| corrupt())?);
                }
                if end != text.len() as u64 || offsets.len() != self.count {
                    return Err(corrupt());
                }
                *ends = offsets;
            }
            ColumnEncoding::Deltas { base, planes, sums, .. } => {
                let mut number = *base;
                let add = |difference| {
                    number = number.wrapping_add(zigzag_decode(difference) as u64);
                    number
                };
                *sums = planes.to_vec(sections.numbers.get()?).into_iter().map(add).collect();
            }
            _ => {}
        }
        Ok(())
    }

    fn append_value(
        &self,
        sections: &ColumnSections<'_>,
        position: usize,
        time_ns: i64,
        out: &mut Vec<u8>,
    ) -> Result<(), Error> {
        match &self.encoding {
            ColumnEncoding::Constant(text) => out.extend_from_slice(&sections.kinds[text.clone()]),
            ColumnEncoding::Strings { text, ends, .. } => {
                let (from, to) = string_bounds(ends, position);
                out.extend_from_slice(&sections.text.get()?[text.start + from..text.start + to]);
            }
            ColumnEncoding::Integers { padded_width, base, planes } => {
                push_decimal(
                    base.wrapping_add(planes.get(sections.numbers.get()?, position)),
                    *padded_width,
                    out,
                );
            }
            ColumnEncoding::Deltas { padded_width, sums, .. } => {
                push_decimal(sums[position], *padded_width, out);
            }
            ColumnEncoding::Hex { start, len, digits } => {
                let bytes = &sections.hex.get()?[start + position * len..start + (position + 1) * len];
                bytes.iter().for_each(|byte| push_hex(*byte, digits, out));
            }
            ColumnEncoding::Uuids { start } => {
                let bytes = &sections.hex.get()?[start + position * 16..start + (position + 1) * 16];
                for (index, byte) in bytes.iter().enumerate() {
                    if matches!(index, 4 | 6 | 8 | 10) {
                        out.push(b'-');
                    }
                    push_hex(*byte, LOWER_HEX_DIGITS, out);
                }
            }
            ColumnEncoding::Timestamps { format, base, planes } => {
                let ticks = time_ns.div_euclid(format.resolution_ns()).wrapping_add(*base);
                let ticks = ticks.wrapping_add(planes.get(sections.numbers.get()?, position) as i64);
                format.write(ticks, out).ok_or_else(corrupt)?;
            }
            ColumnEncoding::ClockFields(field, planes) => {
                let lag = zigzag_decode(planes.get(sections.numbers.get()?, position));
                push_decimal(field.value(lag, time_ns), field.digits, out);
            }
        }
        Ok(())
    }
}

/// Returns the start and end offset of a string within its column.
fn string_bounds(ends: &[u32], position: usize) -> (usize, usize) {
    (position.checked_sub(1).map_or(0, |previous| ends[previous] as usize), ends[position] as usize)
}

const LOWER_HEX_DIGITS: &[u8; 16] = b"0123456789abcdef";
const UPPER_HEX_DIGITS: &[u8; 16] = b"0123456789ABCDEF";

#[inline]
fn push_hex(byte: u8, digits: &[u8; 16], out: &mut Vec<u8>) {
    out.extend_from_slice(&[digits[usize::from(byte >> 4)], digits[usize::from(byte & 0xf)]]);
}

/// Appends a decimal number, zero-padded to `width`.
fn push_decimal(mut number: u64, padded_width: usize, out: &mut Vec<u8>) {
    let mut digits = [b'0'; 20];
    let mut index = 20;
    while number > 0 {
        index -= 1;
        digits[index] = b'0' + (number % 10) as u8;
        number /= 10;
    }
    out.extend_from_slice(&digits[index.min(20 - padded_width.clamp(1, 20))..]);
}

#[cfg(test)]
mod tests;
