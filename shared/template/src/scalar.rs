//! Formats one string or number for a `printf` verb and its flags.

use crate::budget::TextBuilder;
use crate::text::characters;
use crate::{escape, float};

/// The flags, width and precision between `%` and the verb.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Flags {
    pub(crate) plus: bool,
    pub(crate) minus: bool,
    pub(crate) sharp: bool,
    pub(crate) space: bool,
    pub(crate) zero: bool,
    /// `%+v`: print the field names of structs.
    pub(crate) names: bool,
    /// `%#v`: print the value in Go syntax.
    pub(crate) source: bool,
    pub(crate) width: Option<usize>,
    pub(crate) precision: Option<usize>,
}

/// Writes `text` padded to the width. Zero padding applies only on the left.
pub(crate) fn pad(out: &mut TextBuilder, text: &[u8], flags: Flags) -> Result<(), String> {
    let missing = flags.width.map_or(0, |width| width.saturating_sub(characters(text).chars().count()));
    if flags.minus {
        out.push(text)?;
        return out.fill(b' ', missing);
    }
    out.fill(if flags.zero { b'0' } else { b' ' }, missing)?;
    out.push(text)
}

pub(crate) fn text(out: &mut TextBuilder, bytes: &[u8], verb: char, flags: Flags) -> Result<(), String> {
    if matches!(verb, 'x' | 'X') {
        return hex_text(out, bytes, verb, flags);
    }
    let mut cut = bytes;
    if let Some(precision) = flags.precision {
        // The precision counts characters. An invalid byte counts as one character.
        let mut left = precision;
        let mut length = 0;
        for chunk in bytes.utf8_chunks() {
            let sizes = chunk.valid().chars().map(char::len_utf8).chain(chunk.invalid().iter().map(|_| 1));
            for size in sizes.take(left) {
                length += size;
                left -= 1;
            }
        }
        cut = &bytes[..length];
    }
    if verb != 'q' && !flags.source {
        return pad(out, cut, flags);
    }
    let quoted = match std::str::from_utf8(cut) {
        Ok(text) if flags.sharp && escape::may_be_raw(text) => format!("`{text}`"),
        _ => escape::quote(cut, '"', flags.plus),
    };
    pad(out, quoted.as_bytes(), flags)
}

fn hex_text(out: &mut TextBuilder, bytes: &[u8], verb: char, flags: Flags) -> Result<(), String> {
    let cut = &bytes[..flags.precision.map_or(bytes.len(), |precision| precision.min(bytes.len()))];
    let mut digits = TextBuilder::new(out.limits);
    let prefix = if verb == 'x' { "0x" } else { "0X" };
    for (index, byte) in cut.iter().enumerate() {
        if flags.space && index > 0 {
            digits.push(b" ")?;
        }
        if flags.sharp && (flags.space || index == 0) {
            digits.push(prefix.as_bytes())?;
        }
        let pair = if verb == 'x' { format!("{byte:02x}") } else { format!("{byte:02X}") };
        digits.push(pair.as_bytes())?;
    }
    pad(out, &digits.into_bytes(), flags)
}

pub(crate) fn integer(out: &mut TextBuilder, number: i64, verb: char, flags: Flags) -> Result<(), String> {
    let size = number.unsigned_abs();
    let digits = match verb {
        'b' => format!("{size:b}"),
        'o' | 'O' => format!("{size:o}"),
        'x' => format!("{size:x}"),
        'X' => format!("{size:X}"),
        'c' | 'q' | 'U' => return character(out, number, verb, flags),
        _ => size.to_string(),
    };
    let has_sign = number < 0 || flags.plus || flags.space;
    if flags.precision == Some(0) && number == 0 {
        return out.fill(b' ', flags.width.unwrap_or_default());
    }
    let least = match flags.precision {
        Some(precision) => precision,
        None if flags.zero && !flags.minus => flags.width.unwrap_or_default().saturating_sub(has_sign.into()),
        None => 0,
    };
    let mut text = TextBuilder::new(out.limits);
    let sign = match number {
        ..0 => "-",
        _ if flags.plus => "+",
        _ if flags.space => " ",
        _ => "",
    };
    text.push(sign.as_bytes())?;
    let zeros = least.saturating_sub(digits.len());
    let prefix = match verb {
        'b' if flags.sharp => "0b",
        'o' if flags.sharp && zeros == 0 && size != 0 => "0",
        'x' if flags.sharp => "0x",
        'X' if flags.sharp => "0X",
        'O' if flags.sharp && zeros == 0 && size != 0 => "0o0",
        'O' => "0o",
        _ => "",
    };
    text.push(prefix.as_bytes())?;
    text.fill(b'0', zeros)?;
    text.push(digits.as_bytes())?;
    pad(out, &text.into_bytes(), Flags { zero: false, ..flags })
}

fn character(out: &mut TextBuilder, number: i64, verb: char, flags: Flags) -> Result<(), String> {
    let known = u32::try_from(number).ok().and_then(char::from_u32);
    let character = known.unwrap_or(char::REPLACEMENT_CHARACTER);
    let mut buffer = [0; 4];
    let encoded = character.encode_utf8(&mut buffer).as_bytes();
    match verb {
        'c' => pad(out, encoded, flags),
        'q' => pad(out, escape::quote(encoded, '\'', flags.plus).as_bytes(), flags),
        _ => {
            let digits = flags.precision.unwrap_or_default().clamp(4, 64);
            let mut text = format!("U+{number:0digits$X}");
            if flags.sharp && known.is_some_and(escape::is_printable) {
                text.push_str(&format!(" '{character}'"));
            }
            pad(out, text.as_bytes(), Flags { zero: false, ..flags })
        }
    }
}

pub(crate) fn floating(out: &mut TextBuilder, number: f64, verb: char, flags: Flags) -> Result<(), String> {
    let (form, usual) = match verb {
        'v' => ('g', None),
        'F' => ('f', Some(6)),
        'e' | 'E' | 'f' => (verb, Some(6)),
        _ => (verb, None),
    };
    let mut text = float::format(number, form, flags.precision.or(usual));
    if !number.is_finite() {
        if text.starts_with('N') && (flags.plus || flags.space) {
            text.insert(0, '+');
        }
        if flags.space && !flags.plus {
            text = text.replace('+', " ");
        }
        return pad(out, text.as_bytes(), Flags { zero: false, ..flags });
    }
    if flags.sharp && form != 'b' {
        text = with_point(&text, form, flags.precision);
    }
    if !text.starts_with('-') && (flags.plus || flags.space) {
        text.insert(0, if flags.plus { '+' } else { ' ' });
    }
    let has_sign = text.starts_with(['-', '+', ' ']);
    if has_sign && flags.zero && !flags.minus && flags.width.is_some_and(|width| width > text.len()) {
        // The sign comes before the zeros.
        out.push(&text.as_bytes()[..1])?;
        let width = flags.width.map(|width| width - 1);
        return pad(out, &text.as_bytes()[1..], Flags { width, ..flags });
    }
    pad(out, text.as_bytes(), flags)
}

/// Applies the `#` flag: always prints a decimal point, and keeps trailing zeros for `%g` and `%x`.
fn with_point(text: &str, form: char, precision: Option<usize>) -> String {
    let marks: &[char] = if matches!(form, 'x' | 'X') { &['p', 'P'] } else { &['e', 'E'] };
    let (number, tail) = text.split_at(text.find(marks).unwrap_or(text.len()));
    let mut number = number.to_owned();
    if !number.contains('.') {
        number.push('.');
    }
    if matches!(form, 'g' | 'G' | 'x' | 'X') {
        // The `x` of the `0x` prefix also counts as a digit.
        let digits = number.trim_start_matches(['-', '0', '.']).chars().filter(|&digit| digit != '.').count();
        let missing = precision.unwrap_or(6).saturating_sub(digits.max(1));
        number.extend(std::iter::repeat_n('0', missing));
    }
    number + tail
}
