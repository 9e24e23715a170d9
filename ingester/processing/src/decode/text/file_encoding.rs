//! Handles what editors and shells add to text files: byte order marks, UTF-16, Unicode whitespace and curly
//! quotes.

use std::borrow::Cow;

use super::super::DecodeBudget;
use crate::error::Error;

const NOT_UTF8_MESSAGE: &str = "body is not UTF-8 and has no UTF-16 byte order mark; save it as UTF-8";

/// Returns the input as UTF-8 without a byte order mark. Converts UTF-16 if it has a byte order mark.
///
/// # Errors
/// [`Error::Invalid`] for truncated UTF-16, or if zero bytes at the start indicate another encoding.
/// [`Error::TooLarge`] if the budget is exhausted.
pub(crate) fn to_utf8<'a>(bytes: &'a [u8], budget: &mut DecodeBudget) -> Result<Cow<'a, [u8]>, Error> {
    match bytes {
        [0xef, 0xbb, 0xbf, rest @ ..] => Ok(Cow::Borrowed(rest)),
        [0xff, 0xfe, 0, 0, ..] | [0, _, ..] => Err(Error::Invalid(NOT_UTF8_MESSAGE.to_owned())),
        [0xff, 0xfe, rest @ ..] => decode_utf16(rest, u16::from_le_bytes, budget),
        [0xfe, 0xff, rest @ ..] => decode_utf16(rest, u16::from_be_bytes, budget),
        [_, 0, ..] => Err(Error::Invalid(NOT_UTF8_MESSAGE.to_owned())),
        _ => Ok(Cow::Borrowed(bytes)),
    }
}

fn decode_utf16<'a>(
    bytes: &[u8],
    to_code_unit: fn([u8; 2]) -> u16,
    budget: &mut DecodeBudget,
) -> Result<Cow<'a, [u8]>, Error> {
    // Two bytes of UTF-16 become at most three bytes of UTF-8.
    budget.charge(bytes.len() / 2 * 3)?;
    let (units, rest) = bytes.as_chunks::<2>();
    if !rest.is_empty() {
        return Err(Error::Invalid(
            "body has a UTF-16 byte order mark but an odd number of bytes; save it as UTF-8".to_owned(),
        ));
    }
    let chars = char::decode_utf16(units.iter().map(|pair| to_code_unit(*pair)));
    let text: String = chars.map(|c| c.unwrap_or(char::REPLACEMENT_CHARACTER)).collect();
    Ok(Cow::Owned(text.into_bytes()))
}

/// Trims Unicode whitespace and byte order marks. A line can start with a byte order mark if files were
/// concatenated.
pub(crate) fn trim_line(line: &str) -> &str {
    line.trim_matches(|c: char| c.is_whitespace() || c == '\u{feff}')
}

/// Returns whether `c` is a typographic quote that editors substitute for a straight quote.
pub(super) fn is_curly_quote(c: char) -> bool {
    matches!(c, '\u{2018}'..='\u{201f}' | '\u{ab}' | '\u{bb}' | '\u{2033}' | '\u{ff02}')
}
