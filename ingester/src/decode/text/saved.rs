//! What editors and shells put before and around a text when they save it.

use std::borrow::Cow;

use super::super::Allowance;
use crate::error::Error;

const NOT_UTF8: &str = "the text is not UTF-8, and no byte-order mark says what it is: save it as UTF-8";

/// A text as UTF-8 without its byte-order mark; UTF-16 is read where a mark says so.
///
/// # Errors
/// [`Error::Invalid`] for other encodings with bytes that are zero, [`Error::TooLarge`] when the allowance is spent.
pub(super) fn as_utf8<'a>(bytes: &'a [u8], allowance: &mut Allowance) -> Result<Cow<'a, [u8]>, Error> {
    match bytes {
        [0xef, 0xbb, 0xbf, rest @ ..] => Ok(Cow::Borrowed(rest)),
        [0xff, 0xfe, 0, 0, ..] | [0, _, ..] => Err(Error::Invalid(NOT_UTF8.to_owned())),
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes, allowance),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes, allowance),
        [_, 0, ..] => Err(Error::Invalid(NOT_UTF8.to_owned())),
        _ => Ok(Cow::Borrowed(bytes)),
    }
}

fn utf16<'a>(
    bytes: &[u8],
    unit: fn([u8; 2]) -> u16,
    allowance: &mut Allowance,
) -> Result<Cow<'a, [u8]>, Error> {
    // Two bytes become three at most.
    allowance.charge(bytes.len() / 2 * 3)?;
    let (units, rest) = bytes.as_chunks::<2>();
    if !rest.is_empty() {
        return Err(Error::Invalid(
            "the text begins as UTF-16 and does not go on so: save it as UTF-8".to_owned(),
        ));
    }
    let chars = char::decode_utf16(units.iter().map(|pair| unit(*pair)));
    let text: String = chars.map(|c| c.unwrap_or(char::REPLACEMENT_CHARACTER)).collect();
    Ok(Cow::Owned(text.into_bytes()))
}

/// A line without white space of any kind around it, nor the mark of a file that was put behind another.
pub(super) fn trim(line: &str) -> &str {
    line.trim_matches(|c: char| c.is_whitespace() || c == '\u{feff}')
}

/// Whether a character is what editors make of a quote.
pub(super) fn is_curled(c: char) -> bool {
    matches!(c, '\u{2018}'..='\u{201f}' | '\u{ab}' | '\u{bb}' | '\u{2033}' | '\u{ff02}')
}
