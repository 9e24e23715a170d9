//! Formats one string or number for a `printf` verb and its flags.

use tricord_model::text::{is_printable, quote_with};

use crate::budget::TextBuilder;
use crate::text::to_str_lossy;
use crate::{escape, float};

/// The flags, width and precision between `%` and the verb.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct FormatFlags {
    pub(crate) plus: bool,
    pub(crate) minus: bool,
    pub(crate) sharp: bool,
    pub(crate) space: bool,
    pub(crate) zero: bool,
    /// `%+v`: print the field names of structs.
    pub(crate) field_names: bool,
    /// `%#v`: print the value in Go syntax.
    pub(crate) go_syntax: bool,
    pub(crate) width: Option<usize>,
    pub(crate) precision: Option<usize>,
}

/// Writes `text` padded to the width. Zero padding applies only on the left.
pub(crate) fn pad(out: &mut TextBuilder, text: &[u8], flags: FormatFlags) -> Result<(), String> {
    let padding = flags.width.map_or(0, |width| width.saturating_sub(to_str_lossy(text).chars().count()));
    if flags.minus {
        out.push(text)?;
        return out.fill(b' ', padding);
    }
    out.fill(if flags.zero { b'0' } else { b' ' }, padding)?;
    out.push(text)
}

pub(crate) fn write_string(
    out: &mut TextBuilder,
    bytes: &[u8],
    verb: char,
    flags: FormatFlags,
) -> Result<(), String> {
    if matches!(verb, 'x' | 'X') {
        return write_hex_string(out, bytes, verb, flags);
    }
    let mut truncated = bytes;
    if let Some(precision) = flags.precision {
        // The precision counts characters. An invalid byte counts as one character.
        let mut remaining = precision;
        let mut length = 0;
        for chunk in bytes.utf8_chunks() {
            let sizes = chunk.valid().chars().map(char::len_utf8).chain(chunk.invalid().iter().map(|_| 1));
            for size in sizes.take(remaining) {
                length += size;
                remaining -= 1;
            }
        }
        truncated = &bytes[..length];
    }
    if verb != 'q' && !flags.go_syntax {
        return pad(out, truncated, flags);
    }
    let quoted = match std::str::from_utf8(truncated) {
        Ok(text) if flags.sharp && escape::can_backquote(text) => format!("`{text}`"),
        _ => quote_with(truncated, '"', flags.plus),
    };
    pad(out, quoted.as_bytes(), flags)
}

fn write_hex_string(
    out: &mut TextBuilder,
    bytes: &[u8],
    verb: char,
    flags: FormatFlags,
) -> Result<(), String> {
    let truncated = &bytes[..flags.precision.map_or(bytes.len(), |precision| precision.min(bytes.len()))];
    let mut digits = TextBuilder::new(out.limits);
    let prefix = if verb == 'x' { "0x" } else { "0X" };
    for (index, byte) in truncated.iter().enumerate() {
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

pub(crate) fn write_integer(
    out: &mut TextBuilder,
    number: i64,
    verb: char,
    flags: FormatFlags,
) -> Result<(), String> {
    let magnitude = number.unsigned_abs();
    let digits = match verb {
        'b' => format!("{magnitude:b}"),
        'o' | 'O' => format!("{magnitude:o}"),
        'x' => format!("{magnitude:x}"),
        'X' => format!("{magnitude:X}"),
        'c' | 'q' | 'U' => return write_char(out, number, verb, flags),
        _ => magnitude.to_string(),
    };
    let has_sign = number < 0 || flags.plus || flags.space;
    if flags.precision == Some(0) && number == 0 {
        return out.fill(b' ', flags.width.unwrap_or_default());
    }
    let min_digits = match flags.precision {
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
    let zeros = min_digits.saturating_sub(digits.len());
    let prefix = match verb {
        'b' if flags.sharp => "0b",
        'o' if flags.sharp && zeros == 0 && magnitude != 0 => "0",
        'x' if flags.sharp => "0x",
        'X' if flags.sharp => "0X",
        'O' if flags.sharp && zeros == 0 && magnitude != 0 => "0o0",
        'O' => "0o",
        _ => "",
    };
    text.push(prefix.as_bytes())?;
    text.fill(b'0', zeros)?;
    text.push(digits.as_bytes())?;
    pad(out, &text.into_bytes(), FormatFlags { zero: false, ..flags })
}

fn write_char(out: &mut TextBuilder, number: i64, verb: char, flags: FormatFlags) -> Result<(), String> {
    let valid_char = u32::try_from(number).ok().and_then(char::from_u32);
    let character = valid_char.unwrap_or(char::REPLACEMENT_CHARACTER);
    let mut buffer = [0; 4];
    let encoded = character.encode_utf8(&mut buffer).as_bytes();
    match verb {
        'c' => pad(out, encoded, flags),
        'q' => pad(out, quote_with(encoded, '\'', flags.plus).as_bytes(), flags),
        _ => {
            let digits = flags.precision.unwrap_or_default().clamp(4, 64);
            let mut text = format!("U+{number:0digits$X}");
            if flags.sharp && valid_char.is_some_and(is_printable) {
                text.push_str(&format!(" '{character}'"));
            }
            pad(out, text.as_bytes(), FormatFlags { zero: false, ..flags })
        }
    }
}

pub(crate) fn write_float(
    out: &mut TextBuilder,
    number: f64,
    verb: char,
    flags: FormatFlags,
) -> Result<(), String> {
    let (float_verb, default_precision) = match verb {
        'v' => ('g', None),
        'F' => ('f', Some(6)),
        'e' | 'E' | 'f' => (verb, Some(6)),
        _ => (verb, None),
    };
    let mut text = float::format(number, float_verb, flags.precision.or(default_precision));
    if !number.is_finite() {
        if text.starts_with('N') && (flags.plus || flags.space) {
            text.insert(0, '+');
        }
        if flags.space && !flags.plus {
            text = text.replace('+', " ");
        }
        return pad(out, text.as_bytes(), FormatFlags { zero: false, ..flags });
    }
    if flags.sharp && float_verb != 'b' {
        text = force_decimal_point(&text, float_verb, flags.precision);
    }
    if !text.starts_with('-') && (flags.plus || flags.space) {
        text.insert(0, if flags.plus { '+' } else { ' ' });
    }
    let has_sign = text.starts_with(['-', '+', ' ']);
    if has_sign && flags.zero && !flags.minus && flags.width.is_some_and(|width| width > text.len()) {
        // The sign comes before the zeros.
        out.push(&text.as_bytes()[..1])?;
        let width = flags.width.map(|width| width - 1);
        return pad(out, &text.as_bytes()[1..], FormatFlags { width, ..flags });
    }
    pad(out, text.as_bytes(), flags)
}

/// Applies the `#` flag: always prints a decimal point, and keeps trailing zeros for `%g` and `%x`.
fn force_decimal_point(text: &str, float_verb: char, precision: Option<usize>) -> String {
    let exponent_markers: &[char] = if matches!(float_verb, 'x' | 'X') { &['p', 'P'] } else { &['e', 'E'] };
    let (number, exponent) = text.split_at(text.find(exponent_markers).unwrap_or(text.len()));
    let mut number = number.to_owned();
    if !number.contains('.') {
        number.push('.');
    }
    if matches!(float_verb, 'g' | 'G' | 'x' | 'X') {
        // The `x` of the `0x` prefix also counts as a digit.
        let digits = number.trim_start_matches(['-', '0', '.']).chars().filter(|&digit| digit != '.').count();
        let padding = precision.unwrap_or(6).saturating_sub(digits.max(1));
        number.extend(std::iter::repeat_n('0', padding));
    }
    number + exponent
}
