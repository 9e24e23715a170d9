//! Decodes the bytes of files and uploads. The encoding is never guessed.

use std::borrow::Cow;

use encoding_rs::{Encoding, UTF_8};

/// The reason why bytes cannot be read as text.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidText {
    /// A byte sequence is invalid in the encoding.
    #[error("line {line} is not valid {encoding}; save the file as UTF-8")]
    Malformed {
        /// The line number, starting at 1.
        line: usize,
        /// The name of the encoding.
        encoding: &'static str,
    },
    /// The text has a NUL character, as binary files and UTF-16 without a byte order mark do.
    #[error("line {line} contains a zero byte; save the file as UTF-8, or as UTF-16 with a byte order mark")]
    ZeroByte {
        /// The line number, starting at 1.
        line: usize,
    },
    /// The declared charset is not a label of the WHATWG Encoding Standard.
    #[error("unknown charset {0:?}; save the file as UTF-8 and declare that charset")]
    UnknownCharset(String),
}

/// Decodes UTF-8, or UTF-16 with a byte order mark, and removes the mark. UTF-8 is not copied.
///
/// # Errors
/// [`InvalidText`] with the line of the first invalid character.
pub fn decode_text(bytes: &[u8]) -> Result<Cow<'_, str>, InvalidText> {
    decode(bytes, UTF_8)
}

/// Like [`decode_text`], but bytes without a byte order mark are in `charset`, such as `windows-1252`.
///
/// # Errors
/// [`InvalidText`] if the charset is unknown or a character is invalid.
pub fn decode_text_as<'a>(bytes: &'a [u8], charset: &str) -> Result<Cow<'a, str>, InvalidText> {
    let encoding = Encoding::for_label_no_replacement(charset.as_bytes());
    decode(bytes, encoding.ok_or_else(|| InvalidText::UnknownCharset(charset.to_owned()))?)
}

fn decode<'a>(bytes: &'a [u8], declared: &'static Encoding) -> Result<Cow<'a, str>, InvalidText> {
    let (text, encoding, has_errors) = declared.decode(bytes);
    let find_line = |c: char| text.find(c).map(|offset| text[..offset].matches('\n').count() + 1);

    if let Some(line) = find_line('\0') {
        return Err(InvalidText::ZeroByte { line });
    }
    if has_errors {
        let line = find_line(char::REPLACEMENT_CHARACTER).unwrap_or(1);
        return Err(InvalidText::Malformed { line, encoding: encoding.name() });
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "a: 1\nb: é🙂\u{fffd}\n";

    fn utf16(text: &str, to_bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(to_bytes).collect()
    }

    #[test]
    fn byte_order_mark_selects_the_encoding() {
        let marked = format!("\u{feff}{TEXT}");
        for bytes in [TEXT.as_bytes(), marked.as_bytes()] {
            assert!(matches!(decode_text(bytes), Ok(Cow::Borrowed(TEXT))));
        }
        for bytes in [utf16(&marked, u16::to_le_bytes), utf16(&marked, u16::to_be_bytes)] {
            assert_eq!(decode_text(&bytes).unwrap(), TEXT);
            assert_eq!(decode_text_as(&bytes, "windows-1252").unwrap(), TEXT);
        }
    }

    #[test]
    fn other_encodings_are_rejected_with_the_line() {
        let utf32: Vec<u8> = "\u{feff}a".chars().flat_map(|c| u32::from(c).to_le_bytes()).collect();
        for (bytes, expected) in [
            (b"a\nB\xfcro".to_vec(), "line 2 is not valid UTF-8; save the file as UTF-8"),
            (b"\xff\xfea\0\n\0b".to_vec(), "line 2 is not valid UTF-16LE"),
            (utf16("a: 1", u16::to_le_bytes), "line 1 contains a zero byte"),
            (utf16(TEXT, u16::to_be_bytes), "line 1 contains a zero byte"),
            (utf32, "line 1 contains a zero byte"),
        ] {
            let error = decode_text(&bytes).unwrap_err().to_string();
            assert!(error.starts_with(expected), "{error}");
        }
    }

    #[test]
    fn declared_charset_applies_without_a_byte_order_mark() {
        assert_eq!(decode_text_as(b"B\xfcro \x80", "Windows-1252").unwrap(), "Büro €");
        assert_eq!(decode_text_as(&utf16(TEXT, u16::to_be_bytes), "utf-16be").unwrap(), TEXT);
        assert_eq!(decode_text_as(b"a", "ebcdic"), Err(InvalidText::UnknownCharset("ebcdic".to_owned())));
    }
}
