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
//! | + `0x80` | for kinds 2 to 4: the common prefix and suffix precede the header |
//!
//! A dictionary index counts back from the entries seen so far, and 0 means the next new entry. A timestamp
//! is stored as its offset from the row's time, in units of its last digit.

use std::collections::HashMap;

use super::ascii::{UUID, is_uuid};
use super::frame_builder::{FrameBuilder, byte_width};
use super::timestamps::TimestampFormat;
use crate::block::integers::fold;

pub(super) const CONSTANT: u8 = 0;
pub(super) const TEXTS: u8 = 1;
pub(super) const NUMBERS: u8 = 2;
pub(super) const HEX: u8 = 3;
pub(super) const CAPITAL_HEX: u8 = 4;
pub(super) const DICTIONARY: u8 = 5;
pub(super) const UUIDS: u8 = 6;
pub(super) const TIMES: u8 = 7;
pub(super) const AFFIXES: u8 = 0x80;

/// The number of sections in a [`ColumnEncoder`].
pub(crate) const PARTS: usize = 6;
/// Decimal digits of `u64::MAX`.
pub(super) const MAX_DIGITS: usize = 20;
/// A dictionary with more entries usually needs two bytes per index.
const SMALL: usize = 256;
/// Minimum number of values to examine before abandoning dictionary encoding.
const MIN_SEEN: usize = 1024;

/// Encoder for a set of columns.
#[derive(Default)]
pub(crate) struct Sink {
    kinds: FrameBuilder,
    indexes: FrameBuilder,
    numbers: FrameBuilder,
    hex: FrameBuilder,
    text: FrameBuilder,
    lens: FrameBuilder,
}

impl Sink {
    pub(crate) fn parts(&self) -> [&FrameBuilder; PARTS] {
        [&self.kinds, &self.indexes, &self.numbers, &self.hex, &self.text, &self.lens]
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
        let numbers = Numbers::of(values, 0, 0);
        if numbers.as_ref().is_none_or(|numbers| numbers.bytes > 1)
            && let Some((texts, indexes)) = dictionary(values)
            && (texts.len() <= SMALL || !are_short_numbers(&texts))
        {
            self.kinds.bytes.push(DICTIONARY);
            self.kinds.writer().u64(texts.len() as u64);
            self.push_plain(&texts, None);
            let bytes = byte_width(&indexes);
            self.kinds.bytes.push(bytes);
            self.indexes.planes(&indexes, bytes);
            return Some(texts);
        }
        self.push_plain(values, numbers);
        None
    }

    /// Appends a column of timestamp strings as offsets from the row times. Returns `false` if they have no
    /// common format.
    pub(crate) fn push_times(&mut self, values: &[&str], times: &[i64]) -> bool {
        let Some(form) = TimestampFormat::common(values) else { return false };
        let difference = |(value, time): (&&str, &i64)| {
            form.read(value).map(|steps| steps.wrapping_sub(time.div_euclid(form.step())))
        };
        let Some(differences) = values.iter().zip(times).map(difference).collect::<Option<Vec<i64>>>() else {
            return false;
        };
        let least = differences.iter().copied().min().unwrap_or(0);
        let numbers: Vec<u64> = differences.iter().map(|steps| steps.wrapping_sub(least) as u64).collect();
        let to = &mut self.kinds.writer();
        to.u64(values.len() as u64);
        to.raw(&[TIMES, form.middle, form.point, form.digits]);
        to.bytes(form.zone());
        to.i64(least);
        to.u8(byte_width(&numbers));
        self.numbers.planes(&numbers, byte_width(&numbers));
        true
    }

    fn push_plain(&mut self, values: &[&str], numbers: Option<Numbers>) {
        if let Some(numbers) = numbers.or_else(|| Numbers::of(values, 0, 0)) {
            return self.push_numbers(&numbers, None);
        }
        if let Some(kind) = hex_kind(values, 0, 0) {
            return self.push_hex(values, kind, None);
        }
        if values.iter().all(|value| value.len() == UUID && is_uuid(value.as_bytes())) {
            self.kinds.bytes.push(UUIDS);
            for value in values {
                let digits: Vec<u8> = value.bytes().filter(|byte| *byte != b'-').collect();
                self.hex
                    .bytes
                    .extend(digits.chunks_exact(2).map(|pair| nibble(pair[0]) << 4 | nibble(pair[1])));
            }
            return;
        }
        let (before, behind) = affixes(values);
        if before + behind > 0 {
            let (first, cut) = (values[0], values[0].len() - behind);
            let around = Some((&first[..before], &first[cut..]));
            if let Some(numbers) = Numbers::of(values, before, behind) {
                return self.push_numbers(&numbers, around);
            }
            if let Some(kind) = hex_kind(values, before, behind) {
                return self.push_hex(values, kind, around);
            }
        }
        let (text, lens) = (self.text.bytes.len(), self.lens.bytes.len());
        for value in values {
            self.lens.writer().u64(value.len() as u64);
            self.text.bytes.extend_from_slice(value.as_bytes());
        }
        self.kinds.bytes.push(TEXTS);
        let to = &mut self.kinds.writer();
        to.u64((self.text.bytes.len() - text) as u64);
        to.u64((self.lens.bytes.len() - lens) as u64);
    }

    fn push_kind(&mut self, kind: u8, around: Option<(&str, &str)>) {
        let to = &mut self.kinds.writer();
        to.u8(if around.is_some() { kind | AFFIXES } else { kind });
        if let Some((before, behind)) = around {
            to.str(before);
            to.str(behind);
        }
    }

    fn push_numbers(&mut self, numbers: &Numbers, around: Option<(&str, &str)>) {
        self.push_kind(NUMBERS, around);
        let to = &mut self.kinds.writer();
        to.u8(numbers.width);
        to.u8(u8::from(numbers.is_difference));
        to.u64(numbers.least);
        to.u8(numbers.bytes);
        self.numbers.planes(&numbers.numbers, numbers.bytes);
    }

    fn push_hex(&mut self, values: &[&str], kind: u8, around: Option<(&str, &str)>) {
        let (before, behind) = around.map_or((0, 0), |(before, behind)| (before.len(), behind.len()));
        self.push_kind(kind, around);
        self.kinds.writer().u64((values[0].len() - before - behind) as u64 / 2);
        for value in values {
            let digits = &value.as_bytes()[before..value.len() - behind];
            self.hex.bytes.extend(digits.chunks_exact(2).map(|pair| nibble(pair[0]) << 4 | nibble(pair[1])));
        }
    }
}

/// Returns the distinct values in order of first use and the encoded index of each value, or `None` if there
/// are too many.
fn dictionary<'a>(values: &[&'a str]) -> Option<(Vec<&'a str>, Vec<u64>)> {
    // Most dictionaries are small.
    let mut places: HashMap<&str, u64, foldhash::fast::RandomState> =
        HashMap::with_capacity_and_hasher(SMALL.min(values.len()), foldhash::fast::RandomState::default());
    let (mut texts, mut indexes) = (Vec::new(), Vec::with_capacity(values.len()));
    for (at, value) in values.iter().enumerate() {
        let known = texts.len();
        let place = *places.entry(value).or_insert_with(|| {
            texts.push(*value);
            texts.len() as u64 - 1
        });
        // IDs tend to repeat soon, so most distances are small.
        indexes.push(if texts.len() > known { 0 } else { known as u64 - place });
        if texts.len() > MIN_SEEN + at / 2 {
            return None;
        }
    }
    (texts.len() * 2 <= values.len() && texts.len() <= SMALL * SMALL).then_some((texts, indexes))
}

/// Returns whether all values are integers that fit in two bytes without a dictionary.
fn are_short_numbers(texts: &[&str]) -> bool {
    let (before, behind) = affixes(texts);
    Numbers::of(texts, before, behind).is_some_and(|numbers| numbers.bytes <= 2)
}

/// A column of decimal integers, ready to be written.
struct Numbers {
    width: u8,
    is_difference: bool,
    least: u64,
    bytes: u8,
    numbers: Vec<u64>,
}

impl Numbers {
    /// Returns `None` unless all values, without prefix and suffix, are decimal integers with consistent
    /// padding.
    fn of(values: &[&str], before: usize, behind: usize) -> Option<Self> {
        let first = values[0].len() - before - behind;
        let (mut numbers, mut is_padded, mut is_even) = (Vec::new(), false, true);
        for value in values {
            let digits = &value.as_bytes()[before..value.len() - behind];
            if digits.is_empty() || digits.len() > MAX_DIGITS || !digits.iter().all(u8::is_ascii_digit) {
                return None;
            }
            if numbers.is_empty() {
                numbers.reserve(values.len());
            }
            is_padded |= digits[0] == b'0' && digits.len() > 1;
            is_even &= digits.len() == first;
            if is_padded && !is_even {
                return None;
            }
            let number = digits
                .iter()
                .try_fold(0u64, |number, digit| number.checked_mul(10)?.checked_add(u64::from(digit - b'0')));
            numbers.push(number?);
        }
        let width = if is_padded { first as u8 } else { 0 };
        Some(Self::smaller(width, numbers))
    }

    /// Chooses the smaller of offset encoding and delta encoding.
    fn smaller(width: u8, numbers: Vec<u64>) -> Self {
        let mut previous = numbers[0];
        let differences: Vec<u64> = numbers
            .iter()
            .map(|number| {
                let difference = fold(number.wrapping_sub(previous) as i64);
                previous = *number;
                difference
            })
            .collect();
        let least = numbers.iter().copied().min().unwrap_or(0);
        let bits = |numbers: &mut dyn Iterator<Item = u64>| -> u32 {
            numbers.map(|number| 64 - number.leading_zeros()).sum()
        };
        let is_difference =
            bits(&mut differences.iter().copied()) < bits(&mut numbers.iter().map(|number| number - least));
        let (least, numbers) = if is_difference {
            (numbers[0], differences)
        } else {
            (least, numbers.iter().map(|number| number - least).collect())
        };
        let bytes = byte_width(&numbers);
        Self { width, is_difference, least, bytes, numbers }
    }
}

/// Returns the hex encoding if all values, without prefix and suffix, have the same even number of hex
/// digits.
fn hex_kind(values: &[&str], before: usize, behind: usize) -> Option<u8> {
    let len = values[0].len();
    if len < before + behind + 8
        || (len - before - behind) % 2 == 1
        || values.iter().any(|value| value.len() != len)
    {
        return None;
    }
    let all = |is_digit: fn(&u8) -> bool| {
        values.iter().all(|value| value.as_bytes()[before..len - behind].iter().all(is_digit))
    };
    if all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f')) {
        return Some(HEX);
    }
    all(|byte| matches!(byte, b'0'..=b'9' | b'A'..=b'F')).then_some(CAPITAL_HEX)
}

/// Returns the lengths of the common prefix and suffix, excluding digits next to the varying part.
fn affixes(values: &[&str]) -> (usize, usize) {
    let first = values[0].as_bytes();
    let (mut before, mut behind) = (first.len(), first.len());
    for value in values {
        let value = value.as_bytes();
        before = first[..before].iter().zip(value).take_while(|(a, b)| a == b).count();
        behind = first[first.len() - behind..]
            .iter()
            .rev()
            .zip(value.iter().rev())
            .take_while(|(a, b)| a == b)
            .count();
        if before + behind == 0 {
            return (0, 0);
        }
    }
    let is_other = |byte: &u8| byte.is_ascii() && !byte.is_ascii_digit();
    // End an affix where a number can start, and never inside a UTF-8 character.
    let before = first[..before].iter().rposition(is_other).map_or(0, |at| at + 1);
    let behind = &first[first.len() - behind..];
    let behind = behind.iter().position(is_other).map_or(0, |at| behind.len() - at);
    let least = values.iter().map(|value| value.len()).min().unwrap_or(0);
    if before + behind < least { (before, behind) } else { (0, 0) }
}

fn nibble(digit: u8) -> u8 {
    (digit & 0xf) + if digit > b'9' { 9 } else { 0 }
}
