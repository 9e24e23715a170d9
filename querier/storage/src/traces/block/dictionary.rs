//! The decoded form of a span column: its distinct values, and a code for each row.

use foldhash::HashMap;
use tricord_model::protobuf::{ProtoFields, WireValue};

use crate::generation::CacheWeight;

/// The highest field number of an `AnyValue`. Stored values may also have unknown fields.
const LAST_VARIANT: u32 = 7;

/// A value in a [`SpanColumn`].
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum CellValue<'a> {
    /// The row does not have the field or attribute.
    Absent,
    /// A string.
    Text(&'a str),
    /// An integer, a time or the number of an enumeration's value.
    Int(i64),
    /// A floating-point number.
    Float(f64),
    /// A boolean.
    Bool(bool),
    /// An ID, or the encoded `AnyValue` of an attribute that has none of the other types.
    Bytes(&'a [u8]),
}

impl<'a> CellValue<'a> {
    /// Converts an encoded `AnyValue`.
    pub(super) fn from_any_value(any_value: &'a [u8]) -> Self {
        match ProtoFields(any_value).filter(|(number, _)| *number <= LAST_VARIANT).last() {
            Some((1, WireValue::Bytes(text))) => Self::Text(std::str::from_utf8(text).unwrap_or_default()),
            Some((2, WireValue::Varint(flag))) => Self::Bool(flag != 0),
            Some((3, WireValue::Varint(number))) => Self::Int(number as i64),
            Some((4, WireValue::Fixed64(bits))) => Self::Float(f64::from_bits(bits)),
            _ => Self::Bytes(any_value),
        }
    }

    /// Returns the string, or an empty string for any other value.
    #[must_use]
    #[inline]
    pub fn text(self) -> &'a str {
        if let Self::Text(text) = self { text } else { "" }
    }

    /// Returns the bytes, or none for any other value.
    #[must_use]
    pub fn bytes(self) -> &'a [u8] {
        if let Self::Bytes(bytes) = self { bytes } else { &[] }
    }

    /// Returns the integer, or 0 for any other value.
    #[must_use]
    #[inline]
    pub fn number(self) -> u64 {
        if let Self::Int(number) = self { number as u64 } else { 0 }
    }
}

/// A [`CellValue`] whose content is a range of its column's buffers.
#[derive(Clone, Copy)]
enum DictionaryEntry {
    Absent,
    Text(u32, u32),
    Int(i64),
    Float(f64),
    Bool(bool),
    Bytes(u32, u32),
}

/// The code of each row, in the narrowest type that holds all of them.
enum RowCodes {
    /// All rows have the code 0.
    Absent,
    Narrow(Box<[u8]>),
    Wide(Box<[u32]>),
}

/// A dictionary-encoded column. Code 0 is [`CellValue::Absent`]. The dictionary may have duplicates and unused values.
pub struct SpanColumn {
    codes: RowCodes,
    entries: Vec<DictionaryEntry>,
    text: String,
    bytes: Vec<u8>,
    may_omit_values: bool,
}

impl SpanColumn {
    /// Returns whether a row may have more values than the one in this column, because it repeats the attribute's key.
    #[must_use]
    pub fn may_omit_values(&self) -> bool {
        self.may_omit_values
    }

    /// Returns the size of the dictionary.
    #[must_use]
    #[inline]
    pub fn value_count(&self) -> usize {
        self.entries.len()
    }

    /// Returns the value of a code.
    #[must_use]
    #[inline(always)]
    #[expect(clippy::inline_always, reason = "the call costs more than most tests of a value")]
    pub fn value(&self, code: u32) -> CellValue<'_> {
        match self.entries[code as usize] {
            DictionaryEntry::Absent => CellValue::Absent,
            DictionaryEntry::Text(start, end) => CellValue::Text(&self.text[start as usize..end as usize]),
            DictionaryEntry::Int(number) => CellValue::Int(number),
            DictionaryEntry::Float(number) => CellValue::Float(number),
            DictionaryEntry::Bool(flag) => CellValue::Bool(flag),
            DictionaryEntry::Bytes(start, end) => CellValue::Bytes(&self.bytes[start as usize..end as usize]),
        }
    }

    /// Iterates over the dictionary in the order of its codes.
    pub fn values(&self) -> impl Iterator<Item = CellValue<'_>> {
        (0..self.value_count() as u32).map(|code| self.value(code))
    }

    /// Returns the code of each of the ascending `rows`.
    #[must_use]
    pub fn codes(&self, rows: &[u32]) -> Vec<u32> {
        match &self.codes {
            RowCodes::Absent => vec![0; rows.len()],
            RowCodes::Narrow(codes) if codes.len() == rows.len() => {
                codes.iter().map(|code| u32::from(*code)).collect()
            }
            RowCodes::Narrow(codes) => rows.iter().map(|row| u32::from(codes[*row as usize])).collect(),
            RowCodes::Wide(codes) => tricord_model::row_list::gather(codes, rows),
        }
    }

    /// Returns the converted value of each of `rows`. Calls `convert` once for each code that they have.
    pub fn map_rows<'a, T: Copy>(
        &'a self,
        rows: &[u32],
        mut convert: impl FnMut(CellValue<'a>) -> T,
    ) -> Vec<T> {
        let mut converted = vec![None; self.value_count()];
        let lookup = |code: u32| *converted[code as usize].get_or_insert_with(|| convert(self.value(code)));
        self.codes(rows).into_iter().map(lookup).collect()
    }
}

impl CacheWeight for SpanColumn {
    fn weight(&self) -> usize {
        let code_bytes = match &self.codes {
            RowCodes::Absent => 0,
            RowCodes::Narrow(codes) => codes.len(),
            RowCodes::Wide(codes) => size_of_val(&**codes),
        };
        size_of::<Self>() + code_bytes + size_of_val(&*self.entries) + self.text.len() + self.bytes.len()
    }
}

/// Builds the dictionary of a [`SpanColumn`].
pub(super) struct DictionaryBuilder<'a> {
    column: SpanColumn,
    /// The codes of the interned values, by their type, bytes and number.
    known_codes: HashMap<(u8, &'a [u8], u64), u32>,
}

impl<'a> DictionaryBuilder<'a> {
    pub(super) fn new() -> Self {
        let entries = vec![DictionaryEntry::Absent];
        let column = SpanColumn {
            codes: RowCodes::Absent,
            entries,
            text: String::new(),
            bytes: Vec::new(),
            may_omit_values: false,
        };
        Self { column, known_codes: HashMap::default() }
    }

    /// Appends a value without looking for an equal one, and returns its code.
    pub(super) fn push(&mut self, value: CellValue<'_>) -> u32 {
        let SpanColumn { entries, text, bytes, .. } = &mut self.column;
        entries.push(match value {
            CellValue::Absent => return 0,
            CellValue::Text(value) => {
                text.push_str(value);
                DictionaryEntry::Text((text.len() - value.len()) as u32, text.len() as u32)
            }
            CellValue::Int(number) => DictionaryEntry::Int(number),
            CellValue::Float(number) => DictionaryEntry::Float(number),
            CellValue::Bool(flag) => DictionaryEntry::Bool(flag),
            CellValue::Bytes(value) => {
                bytes.extend_from_slice(value);
                DictionaryEntry::Bytes((bytes.len() - value.len()) as u32, bytes.len() as u32)
            }
        });
        entries.len() as u32 - 1
    }

    /// Returns the code of a value, and appends the value unless an equal one was interned.
    pub(super) fn intern(&mut self, value: CellValue<'a>) -> u32 {
        let key: (u8, &[u8], u64) = match value {
            CellValue::Absent => return 0,
            CellValue::Text(text) => (0, text.as_bytes(), 0),
            CellValue::Bytes(bytes) => (1, bytes, 0),
            CellValue::Int(number) => (2, &[], number as u64),
            CellValue::Float(number) => (3, &[], number.to_bits()),
            CellValue::Bool(flag) => (4, &[], flag.into()),
        };
        if let Some(code) = self.known_codes.get(&key) {
            return *code;
        }

        let code = self.push(value);
        self.known_codes.insert(key, code);
        code
    }

    /// Interns the first of a row's values, and returns its code.
    pub(super) fn intern_first(&mut self, mut values: impl Iterator<Item = CellValue<'a>>) -> u32 {
        let code = values.next().map_or(0, |value| self.intern(value));
        self.column.may_omit_values |= values.next().is_some();
        code
    }

    pub(super) fn mark_omitted_values(&mut self) {
        self.column.may_omit_values = true;
    }

    /// Returns the column that has `codes` in its rows.
    pub(super) fn finish(self, codes: Vec<u32>) -> SpanColumn {
        let mut column = self.column;
        column.codes = match column.entries.len() {
            1 => RowCodes::Absent,
            ..=256 => RowCodes::Narrow(codes.iter().map(|code| *code as u8).collect()),
            _ => RowCodes::Wide(codes.into()),
        };

        column.entries.shrink_to_fit();
        column.text.shrink_to_fit();
        column.bytes.shrink_to_fit();
        column
    }
}
