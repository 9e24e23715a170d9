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

    /// Appends the value at position `place` of a column to `out`. Timestamp columns need the row's `time_ns`.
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

/// Decodes dictionary indexes. A stored index counts back from the entries seen so far, and 0 means the next new entry.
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
mod tests {
    use proptest::prelude::*;

    use super::super::encode::Sink;
    use super::*;

    /// Writes a column and reads it; answers its kind.
    fn check(values: &[String], times: Option<&[i64]>) -> u8 {
        let (mut sink, values) = (Sink::default(), values.iter().map(String::as_str).collect::<Vec<_>>());
        let is_timed = times.is_some_and(|times| sink.push_times(&values, times));
        if !is_timed {
            sink.push(&values);
        }
        let mut columns =
            Columns::read(sink.parts().map(|part| LazyFrame::plain(part.bytes.clone()))).unwrap();
        let mut kinds = std::collections::HashMap::new();
        for (place, value) in values.iter().enumerate() {
            let (mut out, time_ns) = (Vec::new(), times.map_or(0, |times| times[place]));
            columns.write(0, place as u32, time_ns, &mut out).unwrap();
            assert_eq!(std::str::from_utf8(&out).unwrap(), *value);
            let kind = columns.kind(0, place as u32).unwrap();
            assert!(kind.is_none() || kinds.insert(kind, *value).is_none_or(|known| known == *value));
            let Content { other, texts } = columns.content(0).unwrap();
            let is_there = |byte: &u8| other.contains(byte) || texts.iter().any(|text| text.contains(byte));
            assert!(out.iter().all(is_there), "{value}");
        }
        assert!(columns.write(0, values.len() as u32, 0, &mut Vec::new()).is_err());
        let kinds = &mut Reader::new(&sink.parts()[0].bytes);
        kinds.u32().unwrap();
        kinds.u8().unwrap()
    }

    #[test]
    fn each_kind_of_column_finds_its_form() {
        let of = |write: fn(u64) -> String| check(&(0..600).map(write).collect::<Vec<_>>(), None);
        let spread = |n: u64| n.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        assert_eq!(of(|_| "same".to_owned()), CONSTANT);
        assert_eq!(of(|n| "x".repeat(n as usize)), TEXTS);
        assert_eq!(of(|n| (n * n).to_string()), NUMBERS);
        assert_eq!(of(|n| format!("{n:06}")), NUMBERS);
        assert_eq!(of(|n| (u64::MAX - n * n).to_string()), NUMBERS);
        assert_eq!(of(|n| format!("pod{n}ms")), NUMBERS | AFFIXES);
        assert_eq!(of(|n| ["GET", "POST"][n as usize % 2].to_owned()), DICTIONARY);
        let ids: Vec<String> = (1..600).map(|n| format!("{:016x}", spread(n))).collect();
        assert_eq!(check(&ids, None), HEX);
        assert_eq!(check(&ids.iter().map(|id| id.to_uppercase()).collect::<Vec<_>>(), None), CAPITAL_HEX);
        assert_eq!(check(&ids.iter().map(|id| format!("é_{id}")).collect::<Vec<_>>(), None), HEX | AFFIXES);
        let uuid =
            |id: &String| format!("{}-{}-{}-{}-{}", &id[..8], &id[8..12], &id[12..], &id[2..6], &id[4..]);
        let uuids: Vec<String> = ids.iter().map(uuid).collect();
        assert_eq!(check(&uuids, None), UUIDS);
    }

    #[test]
    fn indexes_of_any_dictionary_fit() {
        for count in [2u64, 255, 256, 257, 65_535, 65_536] {
            let text = |n: u64| format!("{}x", n.wrapping_mul(0x9e37_79b9_7f4a_7c15));
            let texts = (0..2 * count).map(|n| text(n / 2)).chain([text(0)]);
            assert_eq!(check(&texts.collect::<Vec<_>>(), None), DICTIONARY, "{count}");
        }
    }

    #[test]
    fn times_are_told_by_those_of_rows() {
        let texts: Vec<String> = (0..60).map(|n| format!("2025-11-24T10:00:{n:02}.12{}Z", n % 10)).collect();
        let times: Vec<i64> = (0..60).map(|n| 1_763_978_400_125_000_000 + n * 1_000_000_000).collect();
        assert_eq!(check(&texts, Some(&times)), TIMES);
        assert_eq!(check(&texts, Some(&vec![i64::MIN; 60])), TIMES);
        let mixed = [&texts[..], &["2025-02-30T10:00:00.120Z".to_owned()]].concat();
        assert_eq!(check(&mixed, Some(&[0; 61])), TEXTS);
    }

    proptest! {
        #[test]
        fn any_column_comes_back(
            values in prop_oneof![
                prop::collection::vec("[0-9]{1,20}", 1..200),
                prop::collection::vec("0[0-9]{3}", 1..200),
                prop::collection::vec("(ab|é1|x)?[0-9]{1,3}(ms|ü|0é)?", 1..9),
                prop::collection::vec("(ab|é)[0-9a-f]{10}", 1..200),
                prop::collection::vec("[0-9A-F]{2,8}", 1..9),
                prop::collection::vec("[a-c]{0,2}", 1..200),
                prop::collection::vec(".{0,9}", 1..20),
            ],
            times in prop::collection::vec(any::<i64>(), 200),
        ) {
            check(&values, Some(&times[..values.len()]));
        }

        #[test]
        fn garbage_is_an_error_and_no_panic(
            parts in prop::collection::vec(prop::collection::vec(prop_oneof![0..9u8, any::<u8>()], 0..60), PARTS),
        ) {
            let mut parts = parts.into_iter();
            if let Ok(mut columns) = Columns::read(std::array::from_fn(|_| LazyFrame::plain(parts.next().unwrap_or_default()))) {
                for column in 0..columns.columns.len() as u32 {
                    let _ = (0..9).try_for_each(|at| columns.write(column, at, 7, &mut Vec::new()));
                    let _ = (0..9).try_for_each(|at| columns.kind(column, at).map(drop));
                    let _ = columns.content(column);
                }
            }
        }
    }
}
