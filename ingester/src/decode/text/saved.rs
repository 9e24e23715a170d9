//! Handles what editors and shells add to text files: byte order marks, UTF-16, Unicode whitespace and curly
//! quotes.

use std::borrow::Cow;

use super::super::Allowance;
use crate::error::Error;

const NOT_UTF8: &str = "the text is not UTF-8, and no byte-order mark says what it is: save it as UTF-8";

/// Returns the input as UTF-8 without a byte order mark. Converts UTF-16 if it has a byte order mark.
///
/// # Errors
/// [`Error::Invalid`] for truncated UTF-16, or if zero bytes at the start indicate another encoding.
/// [`Error::TooLarge`] if the budget is exhausted.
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
    // Two bytes of UTF-16 become at most three bytes of UTF-8.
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

/// Trims Unicode whitespace and byte order marks. A line can start with a byte order mark if files were
/// concatenated.
pub(super) fn trim(line: &str) -> &str {
    line.trim_matches(|c: char| c.is_whitespace() || c == '\u{feff}')
}

/// Returns whether `c` is a typographic quote that editors substitute for a straight quote.
pub(super) fn is_curled(c: char) -> bool {
    matches!(c, '\u{2018}'..='\u{201f}' | '\u{ab}' | '\u{bb}' | '\u{2033}' | '\u{ff02}')
}
