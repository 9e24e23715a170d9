//! Encodes columns of short strings. Each column uses the encoding that suits its values: a constant, a
//! dictionary, integers, hex digits packed into bytes, or plain strings.
//!
//! All columns of a [`ColumnEncoder`] share six sections, because zstd compresses similar bytes best when
//! they are adjacent:
//!
//! 1. kinds: for each column, its value count, its kind (one byte) and the kind's header;
//! 2. dictionary indexes, as byte planes;
//! 3. integers, as byte planes;
//! 4. hex digits, two per byte;
//! 5. strings;
//! 6. string lengths, as varints.
//!
//! | kind | header |
//! |---|---|
//! | 0 constant | the value |
//! | 1 strings | total bytes of the strings, total bytes of their lengths |
//! | 2 integers | zero-padded width (0: none), 1 for delta encoding or else 0, base value, bytes per value |
//! | 3 lowercase hex, 4 uppercase hex | bytes per value |
//! | 5 dictionary | entry count, the entries as a column, bytes per index |
//! | 6 lowercase UUIDs | none |
//! | 7 timestamps | `separator`, `decimal_mark` and `digits` (one byte each), time zone, minimum offset (zigzag), bytes per value |
//! | 8 clock fields | number of digits, bytes per value |
//! | + `0x80` | for kinds 2 to 4: the common prefix and suffix precede the header |
//!
//! Dictionary index 0 selects the next unused entry, and index `n` the `n`th entry before it. A timestamp
//! is stored as its offset from the row's time, in units of its last digit. A clock field is stored as the
//! zigzag of its lag behind the same field of the row's time.

use std::collections::HashMap;

use super::ascii::{UUID_LEN, is_uuid};
use super::clock_field::ClockField;
use super::frame_builder::{FrameBuilder, byte_width};
use super::timestamps::TimestampFormat;
use crate::codecs::integers::zigzag_encode;

pub(super) const CONSTANT: u8 = 0;
pub(super) const STRINGS: u8 = 1;
pub(super) const INTEGERS: u8 = 2;
pub(super) const LOWER_HEX: u8 = 3;
pub(super) const UPPER_HEX: u8 = 4;
pub(super) const DICTIONARY: u8 = 5;
pub(super) const UUIDS: u8 = 6;
pub(super) const TIMESTAMPS: u8 = 7;
pub(super) const CLOCK_FIELDS: u8 = 8;
pub(super) const AFFIX_FLAG: u8 = 0x80;

/// The number of sections in a [`ColumnEncoder`].
pub(crate) const SECTION_COUNT: usize = 6;
/// Decimal digits of `u64::MAX`.
pub(super) const MAX_DIGITS: usize = 20;
/// A dictionary with more entries usually needs two bytes per index.
const SMALL_DICTIONARY_LEN: usize = 256;
/// Minimum number of values to examine before abandoning dictionary encoding.
const MIN_DICTIONARY_SAMPLE: usize = 1024;

/// Encoder for a set of columns.
#[derive(Default)]
pub(crate) struct ColumnEncoder {
    kinds: FrameBuilder,
    indexes: FrameBuilder,
    numbers: FrameBuilder,
    hex: FrameBuilder,
    text: FrameBuilder,
    lens: FrameBuilder,
}

impl ColumnEncoder {
    pub(crate) fn sections(&self) -> [&FrameBuilder; SECTION_COUNT] {
        [&self.kinds, &self.indexes, &self.numbers, &self.hex, &self.text, &self.lens]
    }

    /// Removes all columns, but keeps the buffers.
    pub(super) fn clear(&mut self) {
        let Self { kinds, indexes, numbers, hex, text, lens } = self;
        [kinds, indexes, numbers, hex, text, lens].into_iter().for_each(FrameBuilder::clear);
    }

    /// Appends a column. Returns its distinct values if it is a constant or a dictionary.
    pub(crate) fn push<'a>(&mut self, values: &[&'a str]) -> Option<Vec<&'a str>> {
        self.kinds.writer().u64(values.len() as u64);
        let first = values.first().copied().unwrap_or_default();
        if values.iter().all(|value| *value == first) {
            self.kinds.bytes.push(CONSTANT);
            self.kinds.writer().str(first);
            return Some(vec![first]);
        }

        let integers = IntegerColumn::parse(values, 0, 0);
        if integers.as_ref().is_none_or(|integers| integers.bytes_per_value > 1)
            && let Some((entries, indexes)) = build_dictionary(values)
            && (entries.len() <= SMALL_DICTIONARY_LEN || !fit_in_two_bytes(&entries))
        {
            self.kinds.bytes.push(DICTIONARY);
            self.kinds.writer().u64(entries.len() as u64);
            self.push_plain(&entries, None);
            let bytes_per_index = byte_width(&indexes);
            self.kinds.bytes.push(bytes_per_index);
            self.indexes.push_planes(&indexes, bytes_per_index);
            return Some(entries);
        }

        self.push_plain(values, integers);
        None
    }

    /// Appends a column of timestamp strings as offsets from the row times. Returns `false` if they have no
    /// common format.
    pub(crate) fn push_timestamps(&mut self, values: &[&str], times: &[i64]) -> bool {
        let Some(format) = TimestampFormat::detect_common(values) else { return false };
        let difference = |(value, time): (&&str, &i64)| {
            format.parse(value).map(|ticks| ticks.wrapping_sub(time.div_euclid(format.resolution_ns())))
        };
        let Some(differences) = values.iter().zip(times).map(difference).collect::<Option<Vec<i64>>>() else {
            return false;
        };
        let base = differences.iter().copied().min().unwrap_or(0);
        let numbers: Vec<u64> = differences.iter().map(|ticks| ticks.wrapping_sub(base) as u64).collect();
        let writer = &mut self.kinds.writer();
        writer.u64(values.len() as u64);
        writer.raw(&[TIMESTAMPS, format.separator, format.decimal_mark, format.digits]);
        writer.bytes(format.zone());
        writer.i64(base);
        writer.u8(byte_width(&numbers));
        self.numbers.push_planes(&numbers, byte_width(&numbers));
        true
    }

    /// Appends a column of seconds or fractions of a second as offsets from the row times, which `time_ns`
    /// returns by position. Returns `false` if the values do not follow the row times.
    pub(crate) fn push_clock_fields(&mut self, values: &[&str], time_ns: &dyn Fn(usize) -> i64) -> bool {
        let Some(field) = ClockField::detect(values, time_ns) else { return false };
        let lags = values.iter().enumerate().map(|(position, value)| {
            field.parse(value).map(|value| zigzag_encode(field.lag(value, time_ns(position))))
        });
        let Some(lags) = lags.collect::<Option<Vec<u64>>>() else { return false };
        let writer = &mut self.kinds.writer();
        writer.u64(values.len() as u64);
        writer.raw(&[CLOCK_FIELDS, field.digits as u8, byte_width(&lags)]);
        self.numbers.push_planes(&lags, byte_width(&lags));
        true
    }

    fn push_plain(&mut self, values: &[&str], integers: Option<IntegerColumn>) {
        if let Some(integers) = integers.or_else(|| IntegerColumn::parse(values, 0, 0)) {
            return self.push_numbers(&integers, None);
        }
        if let Some(kind) = hex_kind(values, 0, 0) {
            return self.push_hex(values, kind, None);
        }

        if values.iter().all(|value| value.len() == UUID_LEN && is_uuid(value.as_bytes())) {
            self.kinds.bytes.push(UUIDS);
            for value in values {
                let digits: Vec<u8> = value.bytes().filter(|byte| *byte != b'-').collect();
                self.hex
                    .bytes
                    .extend(digits.chunks_exact(2).map(|pair| nibble(pair[0]) << 4 | nibble(pair[1])));
            }
            return;
        }

        let (prefix_len, suffix_len) = affix_lengths(values);
        if prefix_len + suffix_len > 0 {
            let first = values[0];
            let suffix_start = values[0].len() - suffix_len;
            let affixes = Some((&first[..prefix_len], &first[suffix_start..]));
            if let Some(integers) = IntegerColumn::parse(values, prefix_len, suffix_len) {
                return self.push_numbers(&integers, affixes);
            }
            if let Some(kind) = hex_kind(values, prefix_len, suffix_len) {
                return self.push_hex(values, kind, affixes);
            }
        }

        let text_start = self.text.bytes.len();
        let lens_start = self.lens.bytes.len();
        for value in values {
            self.lens.writer().u64(value.len() as u64);
            self.text.bytes.extend_from_slice(value.as_bytes());
        }

        self.kinds.bytes.push(STRINGS);
        let writer = &mut self.kinds.writer();
        writer.u64((self.text.bytes.len() - text_start) as u64);
        writer.u64((self.lens.bytes.len() - lens_start) as u64);
    }

    fn push_kind(&mut self, kind: u8, affixes: Option<(&str, &str)>) {
        let writer = &mut self.kinds.writer();
        writer.u8(if affixes.is_some() { kind | AFFIX_FLAG } else { kind });
        if let Some((prefix, suffix)) = affixes {
            writer.str(prefix);
            writer.str(suffix);
        }
    }

    fn push_numbers(&mut self, integers: &IntegerColumn, affixes: Option<(&str, &str)>) {
        self.push_kind(INTEGERS, affixes);
        let writer = &mut self.kinds.writer();
        writer.u8(integers.padded_width);
        writer.u8(u8::from(integers.is_delta));
        writer.u64(integers.base);
        writer.u8(integers.bytes_per_value);
        self.numbers.push_planes(&integers.numbers, integers.bytes_per_value);
    }

    fn push_hex(&mut self, values: &[&str], kind: u8, affixes: Option<(&str, &str)>) {
        let (prefix_len, suffix_len) =
            affixes.map_or((0, 0), |(prefix, suffix)| (prefix.len(), suffix.len()));
        self.push_kind(kind, affixes);
        self.kinds.writer().u64((values[0].len() - prefix_len - suffix_len) as u64 / 2);
        for value in values {
            let digits = &value.as_bytes()[prefix_len..value.len() - suffix_len];
            self.hex.bytes.extend(digits.chunks_exact(2).map(|pair| nibble(pair[0]) << 4 | nibble(pair[1])));
        }
    }
}

/// Returns the distinct values in order of first use and the encoded index of each value, or `None` if there
/// are too many.
fn build_dictionary<'a>(values: &[&'a str]) -> Option<(Vec<&'a str>, Vec<u64>)> {
    // Most dictionaries are small.
    let mut entry_ids: HashMap<&str, u64, foldhash::fast::RandomState> = HashMap::with_capacity_and_hasher(
        SMALL_DICTIONARY_LEN.min(values.len()),
        foldhash::fast::RandomState::default(),
    );
    let mut entries = Vec::new();
    let mut indexes = Vec::with_capacity(values.len());

    for (index, value) in values.iter().enumerate() {
        let entry_count = entries.len();
        let entry_id = *entry_ids.entry(value).or_insert_with(|| {
            entries.push(*value);
            entries.len() as u64 - 1
        });

        // Store the distance back from the next unused entry, or 0 for a new entry. Values tend to repeat
        // soon after their first use, so most distances are small.
        indexes.push(if entries.len() > entry_count { 0 } else { entry_count as u64 - entry_id });
        if entries.len() > MIN_DICTIONARY_SAMPLE + index / 2 {
            return None;
        }
    }

    (entries.len() * 2 <= values.len() && entries.len() <= SMALL_DICTIONARY_LEN * SMALL_DICTIONARY_LEN)
        .then_some((entries, indexes))
}

/// Returns whether all values are integers that fit in two bytes without a dictionary.
fn fit_in_two_bytes(entries: &[&str]) -> bool {
    let (prefix_len, suffix_len) = affix_lengths(entries);
    IntegerColumn::parse(entries, prefix_len, suffix_len)
        .is_some_and(|integers| integers.bytes_per_value <= 2)
}

/// A column of decimal integers, ready to be written.
struct IntegerColumn {
    padded_width: u8,
    is_delta: bool,
    base: u64,
    bytes_per_value: u8,
    numbers: Vec<u64>,
}

impl IntegerColumn {
    /// Returns `None` unless all values, without prefix and suffix, are decimal integers with consistent
    /// padding.
    fn parse(values: &[&str], prefix_len: usize, suffix_len: usize) -> Option<Self> {
        let first_len = values[0].len() - prefix_len - suffix_len;
        let mut numbers = Vec::new();
        let mut is_padded = false;
        let mut has_equal_lengths = true;

        for value in values {
            let digits = &value.as_bytes()[prefix_len..value.len() - suffix_len];
            if digits.is_empty() || digits.len() > MAX_DIGITS || !digits.iter().all(u8::is_ascii_digit) {
                return None;
            }
            if numbers.is_empty() {
                numbers.reserve(values.len());
            }

            is_padded |= digits[0] == b'0' && digits.len() > 1;
            has_equal_lengths &= digits.len() == first_len;
            if is_padded && !has_equal_lengths {
                return None;
            }

            let number = digits
                .iter()
                .try_fold(0u64, |number, digit| number.checked_mul(10)?.checked_add(u64::from(digit - b'0')));
            numbers.push(number?);
        }

        let padded_width = if is_padded { first_len as u8 } else { 0 };
        Some(Self::with_smallest_encoding(padded_width, numbers))
    }

    /// Chooses the smaller of offset encoding and delta encoding.
    fn with_smallest_encoding(padded_width: u8, numbers: Vec<u64>) -> Self {
        let mut previous = numbers[0];
        let differences: Vec<u64> = numbers
            .iter()
            .map(|number| {
                let difference = zigzag_encode(number.wrapping_sub(previous) as i64);
                previous = *number;
                difference
            })
            .collect();

        let base = numbers.iter().copied().min().unwrap_or(0);
        let bits = |numbers: &mut dyn Iterator<Item = u64>| -> u32 {
            numbers.map(|number| 64 - number.leading_zeros()).sum()
        };
        let is_delta =
            bits(&mut differences.iter().copied()) < bits(&mut numbers.iter().map(|number| number - base));

        let (base, numbers) = if is_delta {
            (numbers[0], differences)
        } else {
            (base, numbers.iter().map(|number| number - base).collect())
        };
        let bytes_per_value = byte_width(&numbers);
        Self { padded_width, is_delta, base, bytes_per_value, numbers }
    }
}

/// Returns the hex encoding if all values, without prefix and suffix, have the same even number of hex
/// digits.
fn hex_kind(values: &[&str], prefix_len: usize, suffix_len: usize) -> Option<u8> {
    let len = values[0].len();
    if len < prefix_len + suffix_len + 8
        || (len - prefix_len - suffix_len) % 2 == 1
        || values.iter().any(|value| value.len() != len)
    {
        return None;
    }
    let all_digits = |is_digit: fn(&u8) -> bool| {
        values.iter().all(|value| value.as_bytes()[prefix_len..len - suffix_len].iter().all(is_digit))
    };
    if all_digits(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f')) {
        return Some(LOWER_HEX);
    }
    all_digits(|byte| matches!(byte, b'0'..=b'9' | b'A'..=b'F')).then_some(UPPER_HEX)
}

/// Returns the lengths of the common prefix and suffix, excluding digits next to the varying part.
fn affix_lengths(values: &[&str]) -> (usize, usize) {
    let first = values[0].as_bytes();
    let mut prefix_len = first.len();
    let mut suffix_len = first.len();
    for value in values {
        let value = value.as_bytes();
        prefix_len = first[..prefix_len].iter().zip(value).take_while(|(a, b)| a == b).count();
        suffix_len = first[first.len() - suffix_len..]
            .iter()
            .rev()
            .zip(value.iter().rev())
            .take_while(|(a, b)| a == b)
            .count();
        if prefix_len + suffix_len == 0 {
            return (0, 0);
        }
    }

    let is_boundary = |byte: &u8| byte.is_ascii() && !byte.is_ascii_digit();
    // End an affix where a number can start, and never inside a UTF-8 character.
    let prefix_len = first[..prefix_len].iter().rposition(is_boundary).map_or(0, |index| index + 1);
    let suffix = &first[first.len() - suffix_len..];
    let suffix_len = suffix.iter().position(is_boundary).map_or(0, |index| suffix.len() - index);

    let min_len = values.iter().map(|value| value.len()).min().unwrap_or(0);
    if prefix_len + suffix_len < min_len { (prefix_len, suffix_len) } else { (0, 0) }
}

fn nibble(digit: u8) -> u8 {
    (digit & 0xf) + if digit > b'9' { 9 } else { 0 }
}
