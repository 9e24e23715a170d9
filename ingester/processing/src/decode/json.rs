//! A zero-copy pull parser for JSON. It returns one token at a time and builds no tree. The reader is `Copy`,
//! so a caller can save a position and return to it.

use std::borrow::Cow;

use crate::error::Error;

/// Maximum nesting depth.
const MAX_DEPTH: u32 = 128;

/// A JSON syntax error with its byte offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message} at byte {offset}")]
pub(crate) struct JsonError {
    message: &'static str,
    offset: usize,
}

impl From<JsonError> for Error {
    fn from(error: JsonError) -> Self {
        Self::Invalid(format!("body is not valid JSON: {error}"))
    }
}

/// A cursor over a JSON document.
#[derive(Clone, Copy)]
pub(crate) struct JsonReader<'a> {
    text: &'a str,
    offset: usize,
}

/// A scalar value, or the start of an object or array.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum JsonToken<'a> {
    Null,
    Bool(bool),
    /// The number's source text.
    Number(&'a str),
    String(RawString<'a>),
    /// Start of an array. Iterate with [`JsonReader::next_element`].
    Array,
    /// Start of an object. Iterate with [`JsonReader::next_member`].
    Object,
}

/// The contents of a JSON string, with escape sequences not yet decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RawString<'a> {
    raw: &'a str,
    has_escapes: bool,
}

impl<'a> RawString<'a> {
    /// Returns the string if it contains no escape sequences.
    pub(crate) fn as_unescaped(self) -> Option<&'a str> {
        (!self.has_escapes).then_some(self.raw)
    }

    /// Returns the unescaped string. Allocates only if it contains escape sequences.
    pub(crate) fn unescape(self) -> Cow<'a, str> {
        self.as_unescaped().map_or_else(
            || {
                let mut out = String::with_capacity(self.raw.len());
                self.unescape_into(&mut out);
                Cow::Owned(out)
            },
            Cow::Borrowed,
        )
    }

    /// Appends the unescaped string to `out`. An unknown escape yields the character after the backslash, and
    /// a lone surrogate becomes U+FFFD.
    pub(crate) fn unescape_into(self, out: &mut String) {
        let mut rest = self.raw;
        while let Some(offset) = memchr::memchr(b'\\', rest.as_bytes()) {
            out.push_str(&rest[..offset]);
            rest = &rest[offset + 1..];
            let Some(escape) = rest.chars().next() else { return };
            rest = &rest[escape.len_utf8()..];
            match escape {
                'n' => out.push('\n'),
                't' => out.push('\t'),
                'r' => out.push('\r'),
                'b' => out.push('\u{8}'),
                'f' => out.push('\u{c}'),
                'u' => rest = push_unicode_escape(rest, out),
                other => out.push(other),
            }
        }
        out.push_str(rest);
    }
}

/// Decodes the hex digits that follow `\u`, appends the character to `out` and returns the remaining input.
fn push_unicode_escape<'a>(text: &'a str, out: &mut String) -> &'a str {
    let parse_hex4 = |text: &str| text.get(..4).and_then(|digits| u32::from_str_radix(digits, 16).ok());
    let Some(code_unit) = parse_hex4(text) else {
        out.push(char::REPLACEMENT_CHARACTER);
        return text;
    };
    let rest = &text[4..];
    if (0xd800..0xdc00).contains(&code_unit)
        && let Some(low) =
            rest.strip_prefix("\\u").and_then(parse_hex4).filter(|low| (0xdc00..0xe000).contains(low))
    {
        let code_point = 0x10000 + ((code_unit - 0xd800) << 10) + (low - 0xdc00);
        out.push(char::from_u32(code_point).unwrap_or(char::REPLACEMENT_CHARACTER));
        return &rest[6..];
    }
    out.push(char::from_u32(code_unit).unwrap_or(char::REPLACEMENT_CHARACTER));
    rest
}

/// Replaces the escape sequence of every unpaired UTF-16 surrogate with `\ufffd`. JavaScript writes unpaired
/// surrogates for a string that was truncated inside a character. They are valid JSON, but `serde_json`
/// rejects them. Byte offsets do not change.
pub(crate) fn replace_lone_surrogates(mut json: Cow<'_, str>) -> Cow<'_, str> {
    let code_unit = |json: &str, offset: usize| {
        let digits = json.get(offset..offset + 6)?.strip_prefix("\\u")?;
        u16::from_str_radix(digits, 16).ok()
    };
    let mut offset = 0;
    while let Some(found) = json.as_bytes().get(offset..).and_then(|rest| memchr::memchr(b'\\', rest)) {
        offset += found;
        match (code_unit(&json, offset), code_unit(&json, offset + 6)) {
            (Some(0xd800..=0xdbff), Some(0xdc00..=0xdfff)) => offset += 12,
            (Some(0xd800..=0xdfff), _) => {
                json.to_mut().replace_range(offset + 2..offset + 6, "fffd");
                offset += 6;
            }
            _ => offset += 2,
        }
    }
    json
}

impl<'a> JsonReader<'a> {
    /// Creates a reader at the start of `text`, after any byte order mark.
    pub(crate) fn new(text: &'a str) -> Self {
        Self { text: text.strip_prefix('\u{feff}').unwrap_or(text), offset: 0 }
    }

    /// Returns the length of the text that has not been read.
    pub(crate) fn remaining_bytes(&self) -> usize {
        self.text.len() - self.offset
    }

    fn syntax_error<T>(&self, message: &'static str) -> Result<T, JsonError> {
        Err(JsonError { message, offset: self.offset })
    }

    /// Skips whitespace and returns the next byte without consuming it.
    #[inline]
    fn peek(&mut self) -> Option<u8> {
        let bytes = self.text.as_bytes();
        while let Some(byte) = bytes.get(self.offset) {
            if !matches!(byte, b' ' | b'\n' | b'\r' | b'\t') {
                return Some(*byte);
            }
            self.offset += 1;
        }
        None
    }

    /// Reads a scalar value, or the start of an object or array.
    pub(crate) fn next_token(&mut self) -> Result<JsonToken<'a>, JsonError> {
        match self.peek() {
            Some(b'"') => self.read_string().map(JsonToken::String),
            Some(b'{') => {
                self.offset += 1;
                Ok(JsonToken::Object)
            }
            Some(b'[') => {
                self.offset += 1;
                Ok(JsonToken::Array)
            }
            Some(b'-' | b'0'..=b'9') => self.read_number(),
            Some(b't') => self.read_literal("true", JsonToken::Bool(true)),
            Some(b'f') => self.read_literal("false", JsonToken::Bool(false)),
            Some(b'n') => self.read_literal("null", JsonToken::Null),
            Some(_) => self.syntax_error("unexpected character"),
            None => self.syntax_error("unexpected end of input"),
        }
    }

    fn read_literal(&mut self, literal: &str, value: JsonToken<'a>) -> Result<JsonToken<'a>, JsonError> {
        if !self.text[self.offset..].starts_with(literal) {
            return self.syntax_error("invalid literal");
        }
        self.offset += literal.len();
        Ok(value)
    }

    fn read_number(&mut self) -> Result<JsonToken<'a>, JsonError> {
        let rest = &self.text[self.offset..];
        let is_number_byte = |byte: &u8| matches!(byte, b'0'..=b'9' | b'-' | b'+' | b'.' | b'e' | b'E');
        let number = &rest[..rest.bytes().position(|byte| !is_number_byte(&byte)).unwrap_or(rest.len())];
        // Rust also parses numbers that JSON forbids, such as "1." and "01". Accepting them is harmless.
        if number.len() > 1 && number.parse::<f64>().is_err() || number == "-" {
            return self.syntax_error("malformed number");
        }
        self.offset += number.len();
        Ok(JsonToken::Number(number))
    }

    fn read_string(&mut self) -> Result<RawString<'a>, JsonError> {
        let bytes = self.text.as_bytes();
        let start = self.offset + 1;
        let mut offset = start;
        let mut has_escapes = false;
        loop {
            let Some(found) = bytes.get(offset..).and_then(|rest| memchr::memchr2(b'"', b'\\', rest)) else {
                return self.syntax_error("unterminated string");
            };
            offset += found;
            if bytes[offset] == b'"' {
                self.offset = offset + 1;
                return Ok(RawString { raw: &self.text[start..offset], has_escapes });
            }
            has_escapes = true;
            offset += 2;
        }
    }

    /// Reads the next key of the current object, or returns `None` at the end of the object. The caller must
    /// then read the value. Initialize `is_first` to true; this method clears it.
    pub(crate) fn next_member(&mut self, is_first: &mut bool) -> Result<Option<RawString<'a>>, JsonError> {
        if !self.has_next(b'}', is_first)? {
            return Ok(None);
        }
        if self.peek() != Some(b'"') {
            return self.syntax_error("expected an object key");
        }
        let name = self.read_string()?;
        if self.peek() != Some(b':') {
            return self.syntax_error("expected a colon");
        }
        self.offset += 1;
        Ok(Some(name))
    }

    /// Returns whether the current array has another element, which the caller must then read.
    pub(crate) fn next_element(&mut self, is_first: &mut bool) -> Result<bool, JsonError> {
        self.has_next(b']', is_first)
    }

    fn has_next(&mut self, closing_byte: u8, is_first: &mut bool) -> Result<bool, JsonError> {
        let is_first = std::mem::replace(is_first, false);
        match self.peek() {
            Some(byte) if byte == closing_byte => {
                self.offset += 1;
                Ok(false)
            }
            Some(b',') if !is_first => {
                self.offset += 1;
                // JSON does not allow a trailing comma.
                match self.peek() {
                    Some(byte) if byte == closing_byte => self.syntax_error("trailing comma"),
                    _ => Ok(true),
                }
            }
            Some(_) if is_first => Ok(true),
            Some(_) => self.syntax_error("expected a comma"),
            None => self.syntax_error("unexpected end of input"),
        }
    }

    /// Reads an array of numbers and returns the text between its brackets, without validating the elements.
    pub(crate) fn read_flat_array(&mut self) -> Result<&'a str, JsonError> {
        if self.peek() != Some(b'[') {
            return self.syntax_error("expected an array");
        }
        let rest = &self.text[self.offset + 1..];
        let Some(end) = memchr::memchr(b']', rest.as_bytes()) else {
            return self.syntax_error("unterminated array");
        };
        self.offset += end + 2;
        Ok(&rest[..end])
    }

    /// Skips a value and returns its source text.
    pub(crate) fn skip_value(&mut self) -> Result<&'a str, JsonError> {
        self.peek();
        let start = self.offset;
        self.skip_nested(MAX_DEPTH)?;
        Ok(&self.text[start..self.offset])
    }

    fn skip_nested(&mut self, max_depth: u32) -> Result<(), JsonError> {
        let Some(remaining_depth) = max_depth.checked_sub(1) else {
            return self.syntax_error("nested too deeply");
        };

        let mut is_first = true;
        match self.next_token()? {
            JsonToken::Object => {
                while self.next_member(&mut is_first)?.is_some() {
                    self.skip_nested(remaining_depth)?;
                }
            }
            JsonToken::Array => {
                while self.next_element(&mut is_first)? {
                    self.skip_nested(remaining_depth)?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Fails if anything other than whitespace remains.
    pub(crate) fn expect_end(&mut self) -> Result<(), JsonError> {
        if self.peek().is_some() { self.syntax_error("trailing characters") } else { Ok(()) }
    }
}

/// Appends `text` to `out` as a JSON string.
pub(crate) fn push_quoted(text: &str, out: &mut String) {
    out.push('"');
    let mut rest = text;
    while let Some(offset) = rest.bytes().position(|byte| byte < 0x20 || byte == b'"' || byte == b'\\') {
        out.push_str(&rest[..offset]);
        match rest.as_bytes()[offset] {
            b'\n' => out.push_str("\\n"),
            b'\t' => out.push_str("\\t"),
            b'\r' => out.push_str("\\r"),
            byte @ (b'"' | b'\\') => out.extend(['\\', char::from(byte)]),
            byte => out.push_str(&format!("\\u{byte:04x}")),
        }
        rest = &rest[offset + 1..];
    }
    out.push_str(rest);
    out.push('"');
}

/// Formats a float as JavaScript does.
pub(crate) fn format_float(value: f64) -> String {
    let magnitude = value.abs();
    if value.is_infinite() {
        if value > 0.0 { "Infinity" } else { "-Infinity" }.to_owned()
    } else if magnitude >= 1e21 {
        format!("{value:e}").replace('e', "e+")
    } else if magnitude != 0.0 && magnitude < 1e-6 {
        format!("{value:e}")
    } else {
        value.to_string()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn to_serde_value(json: &mut JsonReader<'_>) -> Result<serde_json::Value, JsonError> {
        let mut is_first = true;
        Ok(match json.next_token()? {
            JsonToken::Null => serde_json::Value::Null,
            JsonToken::Bool(value) => value.into(),
            JsonToken::Number(number) => serde_json::from_str(number).unwrap_or_default(),
            JsonToken::String(text) => text.unescape().into(),
            JsonToken::Array => {
                let mut list = Vec::new();
                while json.next_element(&mut is_first)? {
                    list.push(to_serde_value(json)?);
                }
                list.into()
            }
            JsonToken::Object => {
                let mut map = serde_json::Map::new();
                while let Some(name) = json.next_member(&mut is_first)? {
                    map.insert(name.unescape().into_owned(), to_serde_value(json)?);
                }
                map.into()
            }
        })
    }

    fn any_json() -> impl Strategy<Value = serde_json::Value> {
        let leaf = prop_oneof![
            Just(serde_json::Value::Null),
            any::<bool>().prop_map(Into::into),
            any::<i64>().prop_map(Into::into),
            ".{0,12}".prop_map(Into::into),
        ];
        leaf.prop_recursive(4, 30, 5, |inner| {
            prop_oneof![
                prop::collection::vec(inner.clone(), 0..5).prop_map(Into::into),
                prop::collection::btree_map(".{0,4}", inner, 0..5)
                    .prop_map(|map| map.into_iter().collect::<serde_json::Map<_, _>>().into()),
            ]
        })
    }

    proptest! {
        #[test]
        fn parses_serde_json_output(value in any_json(), cut: prop::sample::Index, is_pretty: bool) {
            let text = if is_pretty { serde_json::to_string_pretty(&value) } else { serde_json::to_string(&value) };
            let text = text.unwrap();
            let mut json = JsonReader::new(&text);
            prop_assert_eq!(to_serde_value(&mut json), Ok(value));
            prop_assert_eq!(json.expect_end(), Ok(()));
            prop_assert_eq!(JsonReader::new(&text).skip_value(), Ok(&*text));
            // A truncated document never parses, unless it is a number.
            let end = cut.index(text.len());
            if text.is_char_boundary(end) && !text.starts_with(|c: char| c == '-' || c.is_ascii_digit()) {
                prop_assert!(JsonReader::new(&text[..end]).skip_value().is_err());
            }
        }

        #[test]
        fn quoted_strings_round_trip(text in ".{0,40}") {
            let mut out = String::new();
            push_quoted(&text, &mut out);
            prop_assert_eq!(serde_json::from_str::<String>(&out).unwrap(), text);
        }

        #[test]
        fn garbage_does_not_panic(text in "[\\[\\]{}\",:0-9a-e\\\\u.\u{e9}-]{0,30}") {
            let _ = to_serde_value(&mut JsonReader::new(&text).clone()).is_err();
            let _ = JsonReader::new(&text).skip_value();
        }
    }

    #[test]
    fn unescapes_strings() {
        let text = r#""a\"\\\/\n\u00e9\ud83d\ude00\ud83dx\q""#;
        let Ok(JsonToken::String(quoted)) = JsonReader::new(text).next_token() else {
            panic!("expected a string")
        };
        assert_eq!(quoted.unescape(), "a\"\\/\né😀\u{fffd}xq");
    }

    #[test]
    fn only_lone_surrogates_are_replaced() {
        for (json, expected) in [
            (r"a\ud83d", r"a\ufffd"),
            (r"\uDE00\uD83D\n", r"\ufffd\ufffd\n"),
            (r"\ud83d\ud83d\ude00", r"\ufffd\ud83d\ude00"),
        ] {
            assert_eq!(replace_lone_surrogates(json.into()), expected);
        }
        for json in [r"\ud83d\ude00\u00e9", r"\\ud83d", r"\é\ud8", "\\"] {
            assert!(matches!(replace_lone_surrogates(json.into()), Cow::Borrowed(_)), "{json}");
        }
    }

    #[test]
    fn rejects_invalid_json() {
        for text in
            ["", "not", "nul", "{a:1}", "{\"a\" 1}", "[1 2]", "[1,]", "[,1]", "-", "1e", "\"a", "\"a\\"]
        {
            assert!(JsonReader::new(text).skip_value().is_err(), "{text}");
        }
        assert!(JsonReader::new(&"[".repeat(1_000_000)).skip_value().is_err());
        let mut two_documents = JsonReader::new("{} {}");
        two_documents.skip_value().unwrap();
        assert!(two_documents.expect_end().is_err());
    }
}
