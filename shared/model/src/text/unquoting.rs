//! Reads Go's string literals, which the query languages and templates use too.

/// The value of an escape sequence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EscapedValue {
    /// One byte, which may be a part of a character or invalid UTF-8.
    Byte(u8),
    /// The character of a `\u` or `\U` sequence.
    Char(char),
}

/// The reason why an escape sequence is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EscapeError {
    /// The sequence is unknown or incomplete.
    Syntax,
    /// The number is not a byte or a character.
    Range,
}

impl EscapedValue {
    /// Appends the byte, or the character in UTF-8.
    pub fn append_to(self, out: &mut Vec<u8>) {
        match self {
            Self::Byte(byte) => out.push(byte),
            Self::Char(character) => out.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
}

/// Returns the bytes of a quoted or raw string literal, or `None` if it is invalid. `source` includes the
/// quotes.
pub fn unquote(source: &str) -> Option<Vec<u8>> {
    let quote = source.chars().next()?;
    let mut rest = source.strip_prefix(quote)?.strip_suffix(quote)?;
    if quote == '`' {
        // Go drops carriage returns from raw strings.
        return Some(rest.bytes().filter(|&byte| byte != b'\r').collect());
    }

    let mut out = Vec::with_capacity(rest.len());
    while let Some((plain, escaped)) = rest.split_once('\\') {
        let (value, after) = parse_escape(escaped, quote).ok()?;
        out.extend_from_slice(plain.as_bytes());
        value.append_to(&mut out);
        rest = after;
    }
    out.extend_from_slice(rest.as_bytes());
    Some(out)
}

/// Parses the escape sequence after a backslash, in a literal that the ASCII character `quote` encloses.
/// Returns its value and the remaining text.
///
/// # Errors
/// [`EscapeError`] if the sequence is invalid.
pub fn parse_escape(text: &str, quote: char) -> Result<(EscapedValue, &str), EscapeError> {
    let first = text.chars().next().ok_or(EscapeError::Syntax)?;
    let rest = &text[first.len_utf8()..];
    let (number_text, digit_count, base) = match first {
        '0'..='7' => (text, 3, 8),
        'x' => (rest, 2, 16),
        'u' => (rest, 4, 16),
        'U' => (rest, 8, 16),
        _ => {
            let byte = simple_escape_byte(first, quote).ok_or(EscapeError::Syntax)?;
            return Ok((EscapedValue::Byte(byte), rest));
        }
    };

    let (digits, rest) = number_text.split_at_checked(digit_count).ok_or(EscapeError::Syntax)?;
    let number = u32::from_str_radix(digits, base).ok().filter(|_| !digits.starts_with('+'));
    let number = number.ok_or(EscapeError::Syntax)?;
    let value = match first {
        'u' | 'U' => char::from_u32(number).map(EscapedValue::Char),
        _ => u8::try_from(number).ok().map(EscapedValue::Byte),
    };
    Ok((value.ok_or(EscapeError::Range)?, rest))
}

fn simple_escape_byte(escaped: char, quote: char) -> Option<u8> {
    Some(match escaped {
        'a' => 7,
        'b' => 8,
        'f' => 12,
        'n' => b'\n',
        'r' => b'\r',
        't' => b'\t',
        'v' => 11,
        _ if escaped == '\\' || escaped == quote => escaped as u8,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_go_escapes() {
        assert_eq!(
            unquote(r#""a\tb\\\"\x41\101\u00e9\U0001F600""#).as_deref(),
            Some("a\tb\\\"AAé😀".as_bytes())
        );
        assert_eq!(unquote(r#""\xff""#).as_deref(), Some(&[0xff][..]));
        assert_eq!(unquote("`a\\n\r`").as_deref(), Some(&b"a\\n"[..]));
        for invalid in [r#""\'""#, r#""\q""#, r#""\x4""#, r#""\400""#, r#""\ud800""#] {
            assert_eq!(unquote(invalid), None, "{invalid}");
        }
    }
}
