//! Writes Go's string literals, which the query languages and templates use too.

/// Returns `text` in double quotes, with Go's escape sequences.
#[must_use]
pub fn quote(text: &str) -> String {
    quote_bytes(text.as_bytes())
}

/// Like [`quote`], with invalid UTF-8 escaped as `\x…`.
pub fn quote_bytes(text: &[u8]) -> String {
    quote_with(text, '"', false)
}

/// Returns `character` in single quotes, for error messages.
pub fn quote_char(character: char) -> String {
    quote_with(character.encode_utf8(&mut [0; 4]).as_bytes(), '\'', false)
}

/// Like [`quote`], but escapes only ASCII characters.
pub fn quote_string(text: &str) -> String {
    let mut out = String::from('"');
    for character in text.chars() {
        if character.is_ascii() {
            push_escaped(&mut out, character, '"', false);
        } else {
            out.push(character);
        }
    }
    out + "\""
}

/// Encloses `text` in `quote`, with Go's escapes. If `ascii_only` is set, non-ASCII characters are escaped
/// too.
pub fn quote_with(text: &[u8], quote: char, ascii_only: bool) -> String {
    let mut out = String::with_capacity(text.len() + 2);
    out.push(quote);
    for chunk in text.utf8_chunks() {
        for character in chunk.valid().chars() {
            push_escaped(&mut out, character, quote, ascii_only);
        }
        for byte in chunk.invalid() {
            out.push_str(&format!("\\x{byte:02x}"));
        }
    }
    out.push(quote);
    out
}

fn push_escaped(out: &mut String, character: char, quote: char, ascii_only: bool) {
    let escape_letter = match character {
        '\u{7}' => 'a',
        '\u{8}' => 'b',
        '\u{c}' => 'f',
        '\n' => 'n',
        '\r' => 'r',
        '\t' => 't',
        '\u{b}' => 'v',
        '\\' => '\\',
        _ if character == quote => quote,
        _ if is_printable(character) && (!ascii_only || character.is_ascii()) => {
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
    out.push(escape_letter);
}

/// Returns whether Go prints `character` without escaping it.
pub fn is_printable(character: char) -> bool {
    if character.is_ascii() {
        return matches!(character, ' '..='~');
    }
    // Go treats combining marks as printable. Rust escapes them only at the start of a string, so prepend a
    // letter.
    let pair = String::from_iter(['a', character]);
    pair.escape_debug().count() == 2
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_strings_like_go() {
        assert_eq!(quote("a\"\\\n\u{1}é\u{7f}"), r#""a\"\\\n\x01é\x7f""#);
        assert_eq!(quote("\u{a0}"), r#""\u00a0""#);
        assert_eq!(quote_char('\''), r"'\''");
    }

    #[test]
    fn escapes_quoted_strings() {
        assert_eq!(quote_string("a\"b\\\n\u{1}ü"), "\"a\\\"b\\\\\\n\\x01ü\"");
    }
}
