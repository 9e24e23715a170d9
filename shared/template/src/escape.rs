//! Ways to write a text safely within another one: Go's quotes, HTML, JavaScript, URLs.

use crate::value::characters;

const HEX: &[u8; 16] = b"0123456789ABCDEF";

/// Whether Go shows a character as it is.
pub(crate) fn is_printable(character: char) -> bool {
    if character.is_ascii() {
        return matches!(character, ' '..='~');
    }
    // Behind another character a combining mark is printable, as it is in Go.
    let pair = String::from_iter(['a', character]);
    pair.escape_debug().count() == 2
}

/// Whether a text can stand between backticks.
pub(crate) fn may_be_raw(text: &str) -> bool {
    !text.contains(|c: char| c == '`' || c != '\t' && (c < ' ' || c == '\u{7f}' || c == '\u{feff}'))
}

/// A text in quotes with Go's escapes; `ascii` escapes all other characters too.
pub(crate) fn quote(text: &[u8], quote: char, ascii: bool) -> String {
    let mut out = String::with_capacity(text.len() + 2);
    out.push(quote);
    for chunk in text.utf8_chunks() {
        for character in chunk.valid().chars() {
            escape(&mut out, character, quote, ascii);
        }
        for byte in chunk.invalid() {
            out.push_str(&format!("\\x{byte:02x}"));
        }
    }
    out.push(quote);
    out
}

fn escape(out: &mut String, character: char, quote: char, ascii: bool) {
    let simple = match character {
        '\u{7}' => 'a',
        '\u{8}' => 'b',
        '\u{c}' => 'f',
        '\n' => 'n',
        '\r' => 'r',
        '\t' => 't',
        '\u{b}' => 'v',
        '\\' => '\\',
        _ if character == quote => quote,
        _ if is_printable(character) && (!ascii || character.is_ascii()) => {
            out.push(character);
            return;
        }
        _ => {
            let code = u32::from(character);
            out.push_str(&match code {
                0..0x80 => format!("\\x{code:02x}"),
                0x80..0x1_0000 => format!("\\u{code:04x}"),
                _ => format!("\\U{code:08x}"),
            });
            return;
        }
    };
    out.push('\\');
    out.push(simple);
}

pub(crate) fn html(text: &[u8]) -> Vec<u8> {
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

pub(crate) fn js(text: &[u8]) -> Vec<u8> {
    let mut out = String::with_capacity(text.len() + 16);
    for character in characters(text).chars() {
        match character {
            '\\' | '\'' | '"' => {
                out.push('\\');
                out.push(character);
            }
            '<' | '>' | '&' | '=' => out.push_str(&format!("\\u{:04X}", u32::from(character))),
            // Of ASCII, only what stands before the space is escaped.
            ' '..='\u{7f}' => out.push(character),
            _ if is_printable(character) => out.push(character),
            _ => out.push_str(&format!("\\u{:04X}", u32::from(character))),
        }
    }
    out.into_bytes()
}

/// As the value of a parameter in a URL.
pub(crate) fn url(text: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(text.len() + 16);
    for &byte in text {
        match byte {
            b'A'..=b'Z' | b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_' | b'.' | b'~' => out.push(byte),
            b' ' => out.push(b'+'),
            _ => out.extend([b'%', HEX[usize::from(byte >> 4)], HEX[usize::from(byte & 15)]]),
        }
    }
    out
}
