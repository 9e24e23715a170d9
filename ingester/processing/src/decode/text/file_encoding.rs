//! Handles what editors and shells add to text files: byte order marks, UTF-16, Unicode whitespace and curly
//! quotes.

use std::borrow::Cow;

use encoding_rs::{Encoding, UTF_8};

use super::super::DecodeBudget;
use crate::error::Error;

const NOT_UTF8_MESSAGE: &str = "body is not UTF-8 and has no UTF-16 byte order mark; save it as UTF-8";

/// Removes a byte order mark, and converts UTF-16 to UTF-8. Unlike `tricord_model::text::decode_text`, it does
/// not validate the text, because an invalid line must not fail the other lines of an exposition.
///
/// # Errors
/// [`Error::Invalid`] if the text starts with zero bytes, [`Error::TooLarge`] if the budget is exhausted.
pub(super) fn to_utf8<'a>(bytes: &'a [u8], budget: &mut DecodeBudget) -> Result<Cow<'a, [u8]>, Error> {
    let (encoding, mark_bytes) = Encoding::for_bom(bytes).unwrap_or((UTF_8, 0));
    let mut text = Cow::Borrowed(&bytes[mark_bytes..]);
    if encoding != UTF_8 {
        // Two bytes of UTF-16 become at most three bytes of UTF-8.
        budget.charge(bytes.len() / 2 * 3)?;
        text = Cow::Owned(encoding.decode(bytes).0.into_owned().into_bytes());
    }

    if text.iter().take(2).any(|byte| *byte == 0) {
        return Err(Error::Invalid(NOT_UTF8_MESSAGE.to_owned()));
    }
    Ok(text)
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
