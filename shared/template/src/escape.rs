//! Escaping for Go string literals, HTML, JavaScript and URL queries.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};
use tricord_model::text::{is_printable, quote_bytes};

use crate::text::to_str_lossy;

/// The bytes that are percent-encoded in a query parameter. A space becomes `+` instead.
const QUERY_ESCAPES: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~').remove(b' ');

/// Returns whether `text` can be written as a raw string literal between backticks.
pub(crate) fn can_backquote(text: &str) -> bool {
    !text.contains(|c: char| c == '`' || c != '\t' && (c < ' ' || c == '\u{7f}' || c == '\u{feff}'))
}

/// Escapes text for an HTML element or a quoted attribute, as Go's `html` function does.
pub fn escape_html(text: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(text.len() + 16);
    for &byte in text {
        let escaped: &[u8] = match byte {
            0 => "\u{fffd}".as_bytes(),
            b'"' => b"&#34;",
            b'\'' => b"&#39;",
            b'&' => b"&amp;",
            b'<' => b"&lt;",
            b'>' => b"&gt;",
            _ => std::slice::from_ref(&byte),
        };
        out.extend_from_slice(escaped);
    }
    out
}

pub(crate) fn escape_js(text: &[u8], escapes_delete: bool) -> Vec<u8> {
    let mut out = String::with_capacity(text.len() + 16);
    for character in to_str_lossy(text).chars() {
        match character {
            '\\' | '\'' | '"' => {
                out.push('\\');
                out.push(character);
            }
            '<' | '>' | '&' | '=' => out.push_str(&format!("\\u{:04X}", u32::from(character))),
            '\u{7f}' if !escapes_delete => out.push(character),
            _ if is_printable(character) => out.push(character),
            _ => out.push_str(&format!("\\u{:04X}", u32::from(character))),
        }
    }
    out.into_bytes()
}

/// Escapes a query parameter, as Go's `url.QueryEscape` does.
pub fn escape_query(text: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(text.len() + 16);
    for chunk in percent_encode(text, QUERY_ESCAPES) {
        out.extend(chunk.bytes().map(|byte| if byte == b' ' { b'+' } else { byte }));
    }
    out
}

/// Decodes a query parameter, as Go's `url.QueryUnescape` does.
///
/// # Errors
/// Go's message for an invalid escape, which the `percent-encoding` crate would accept.
pub fn unescape_query(text: &[u8]) -> Result<Vec<u8>, String> {
    let mut out = Vec::with_capacity(text.len());
    let mut offset = 0;
    while let Some(&byte) = text.get(offset) {
        match byte {
            b'%' => {
                let digit = |offset: usize| text.get(offset).and_then(|&byte| char::from(byte).to_digit(16));
                let (Some(high), Some(low)) = (digit(offset + 1), digit(offset + 2)) else {
                    let escape = &text[offset..text.len().min(offset + 3)];
                    return Err(format!("invalid URL escape {}", quote_bytes(escape)));
                };
                out.push((high * 16 + low) as u8);
                offset += 2;
            }
            b'+' => out.push(b' '),
            _ => out.push(byte),
        }
        offset += 1;
    }
    Ok(out)
}
