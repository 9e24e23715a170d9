//! A zero-copy pull parser for JSON. It returns one token at a time and builds no tree. The reader is `Copy`,
//! so a caller can save a position and return to it.

use std::borrow::Cow;

use crate::error::Error;

/// Maximum nesting depth.
const MAX_DEPTH: u32 = 128;

/// A JSON syntax error with its byte offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{what} at byte {at}")]
pub(crate) struct JsonError {
    what: &'static str,
    at: usize,
}

impl From<JsonError> for Error {
    fn from(error: JsonError) -> Self {
        Self::Invalid(format!("body is not valid JSON: {error}"))
    }
}

/// A cursor over a JSON document.
#[derive(Clone, Copy)]
pub(crate) struct Json<'a> {
    text: &'a str,
    at: usize,
}

/// A scalar value, or the start of an object or array.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Value<'a> {
    Null,
    Bool(bool),
    /// The number's source text.
    Number(&'a str),
    Text(Quoted<'a>),
    /// Start of an array. Iterate with [`JsonReader::next_element`].
    List,
    /// Start of an object. Iterate with [`JsonReader::next_member`].
    Object,
}

/// The contents of a JSON string, with escape sequences not yet decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Quoted<'a> {
    raw: &'a str,
    has_escapes: bool,
}

impl<'a> Quoted<'a> {
    /// Returns the string if it contains no escape sequences.
    pub(crate) fn plain(self) -> Option<&'a str> {
        (!self.has_escapes).then_some(self.raw)
    }

    /// Returns the unescaped string. Allocates only if it contains escape sequences.
    pub(crate) fn text(self) -> Cow<'a, str> {
        self.plain().map_or_else(
            || {
                let mut out = String::with_capacity(self.raw.len());
                self.push_to(&mut out);
                Cow::Owned(out)
            },
            Cow::Borrowed,
        )
    }

    /// Appends the unescaped string to `out`. An unknown escape yields the character after the backslash, and
    /// a lone surrogate becomes U+FFFD.
    pub(crate) fn push_to(self, out: &mut String) {
        let mut rest = self.raw;
        while let Some(at) = memchr::memchr(b'\\', rest.as_bytes()) {
            out.push_str(&rest[..at]);
            rest = &rest[at + 1..];
            let Some(escape) = rest.chars().next() else { return };
            rest = &rest[escape.len_utf8()..];
            match escape {
                'n' => out.push('\n'),
                't' => out.push('\t'),
                'r' => out.push('\r'),
                'b' => out.push('\u{8}'),
                'f' => out.push('\u{c}'),
                'u' => rest = unicode(rest, out),
                other => out.push(other),
            }
        }
        out.push_str(rest);
    }
}

/// Decodes the hex digits that follow `\u`, appends the character to `out` and returns the remaining input.
fn unicode<'a>(text: &'a str, out: &mut String) -> &'a str {
    let four = |text: &str| text.get(..4).and_then(|digits| u32::from_str_radix(digits, 16).ok());
    let Some(unit) = four(text) else {
        out.push(char::REPLACEMENT_CHARACTER);
        return text;
    };
    let rest = &text[4..];
    if (0xd800..0xdc00).contains(&unit)
        && let Some(low) =
            rest.strip_prefix("\\u").and_then(four).filter(|low| (0xdc00..0xe000).contains(low))
    {
        let both = 0x10000 + ((unit - 0xd800) << 10) + (low - 0xdc00);
        out.push(char::from_u32(both).unwrap_or(char::REPLACEMENT_CHARACTER));
        return &rest[6..];
    }
    out.push(char::from_u32(unit).unwrap_or(char::REPLACEMENT_CHARACTER));
    rest
}

/// Rewrites the escape of every unpaired UTF-16 surrogate to that of U+FFFD. JavaScript writes such escapes
/// for a string that was cut inside a character. They are valid JSON, but `serde_json` rejects them. Byte
/// offsets do not change.
pub(crate) fn replace_lone_surrogates(mut json: Cow<'_, str>) -> Cow<'_, str> {
    let code_unit = |json: &str, at: usize| {
        let digits = json.get(at..at + 6)?.strip_prefix("\\u")?;
        u16::from_str_radix(digits, 16).ok()
    };
    let mut at = 0;
    while let Some(found) = json.as_bytes().get(at..).and_then(|rest| memchr::memchr(b'\\', rest)) {
        at += found;
        match (code_unit(&json, at), code_unit(&json, at + 6)) {
            (Some(0xd800..=0xdbff), Some(0xdc00..=0xdfff)) => at += 12,
            (Some(0xd800..=0xdfff), _) => {
                json.to_mut().replace_range(at + 2..at + 6, "fffd");
                at += 6;
            }
            _ => at += 2,
        }
    }
    json
}

impl<'a> Json<'a> {
    /// Creates a reader at the start of `text`, after any byte order mark.
    pub(crate) fn new(text: &'a str) -> Self {
        Self { text: text.strip_prefix('\u{feff}').unwrap_or(text), at: 0 }
    }

    fn wrong<T>(&self, what: &'static str) -> Result<T, JsonError> {
        Err(JsonError { what, at: self.at })
    }

    /// Skips whitespace and returns the next byte without consuming it.
    #[inline]
    fn peek(&mut self) -> Option<u8> {
        let bytes = self.text.as_bytes();
        while let Some(byte) = bytes.get(self.at) {
            if !matches!(byte, b' ' | b'\n' | b'\r' | b'\t') {
                return Some(*byte);
            }
            self.at += 1;
        }
        None
    }

    /// Reads a scalar value, or the start of an object or array.
    pub(crate) fn value(&mut self) -> Result<Value<'a>, JsonError> {
        match self.peek() {
            Some(b'"') => self.quoted().map(Value::Text),
            Some(b'{') => {
                self.at += 1;
                Ok(Value::Object)
            }
            Some(b'[') => {
                self.at += 1;
                Ok(Value::List)
            }
            Some(b'-' | b'0'..=b'9') => self.number(),
            Some(b't') => self.word("true", Value::Bool(true)),
            Some(b'f') => self.word("false", Value::Bool(false)),
            Some(b'n') => self.word("null", Value::Null),
            Some(_) => self.wrong("unexpected character"),
            None => self.wrong("unexpected end"),
        }
    }

    fn word(&mut self, word: &str, value: Value<'a>) -> Result<Value<'a>, JsonError> {
        if !self.text[self.at..].starts_with(word) {
            return self.wrong("unknown word");
        }
        self.at += word.len();
        Ok(value)
    }

    fn number(&mut self) -> Result<Value<'a>, JsonError> {
        let rest = &self.text[self.at..];
        let is_part = |byte: &u8| matches!(byte, b'0'..=b'9' | b'-' | b'+' | b'.' | b'e' | b'E');
        let number = &rest[..rest.bytes().position(|byte| !is_part(&byte)).unwrap_or(rest.len())];
        // Rust also parses numbers that JSON forbids, such as "1." and "01". Accepting them is harmless.
        if number.len() > 1 && number.parse::<f64>().is_err() || number == "-" {
            return self.wrong("malformed number");
        }
        self.at += number.len();
        Ok(Value::Number(number))
    }

    fn quoted(&mut self) -> Result<Quoted<'a>, JsonError> {
        let (bytes, start) = (self.text.as_bytes(), self.at + 1);
        let (mut at, mut has_escapes) = (start, false);
        loop {
            let Some(found) = bytes.get(at..).and_then(|rest| memchr::memchr2(b'"', b'\\', rest)) else {
                return self.wrong("text without an end");
            };
            at += found;
            if bytes[at] == b'"' {
                self.at = at + 1;
                return Ok(Quoted { raw: &self.text[start..at], has_escapes });
            }
            has_escapes = true;
            at += 2;
        }
    }

    /// Reads the next key of the current object, or returns `None` at the end of the object. The caller must
    /// then read the value. Initialize `is_first` to true; this method clears it.
    pub(crate) fn member(&mut self, is_first: &mut bool) -> Result<Option<Quoted<'a>>, JsonError> {
        if !self.goes_on(b'}', is_first)? {
            return Ok(None);
        }
        if self.peek() != Some(b'"') {
            return self.wrong("a name is expected");
        }
        let name = self.quoted()?;
        if self.peek() != Some(b':') {
            return self.wrong("a colon is expected");
        }
        self.at += 1;
        Ok(Some(name))
    }

    /// Returns whether the current array has another element, which the caller must then read.
    pub(crate) fn element(&mut self, is_first: &mut bool) -> Result<bool, JsonError> {
        self.goes_on(b']', is_first)
    }

    fn goes_on(&mut self, end: u8, is_first: &mut bool) -> Result<bool, JsonError> {
        let is_first = std::mem::replace(is_first, false);
        match self.peek() {
            Some(byte) if byte == end => {
                self.at += 1;
                Ok(false)
            }
            Some(b',') if !is_first => {
                self.at += 1;
                // JSON does not allow a trailing comma.
                match self.peek() {
                    Some(byte) if byte == end => self.wrong("a comma before the end"),
                    _ => Ok(true),
                }
            }
            Some(_) if is_first => Ok(true),
            Some(_) => self.wrong("a comma is expected"),
            None => self.wrong("unexpected end"),
        }
    }

    /// Skips a value and returns its source text.
    pub(crate) fn skip(&mut self) -> Result<&'a str, JsonError> {
        self.peek();
        let start = self.at;
        self.skip_to(MAX_DEPTH)?;
        Ok(&self.text[start..self.at])
    }

    fn skip_to(&mut self, depth: u32) -> Result<(), JsonError> {
        let Some(deeper) = depth.checked_sub(1) else { return self.wrong("nested too deep") };
        let mut is_first = true;
        match self.value()? {
            Value::Object => {
                while self.member(&mut is_first)?.is_some() {
                    self.skip_to(deeper)?;
                }
            }
            Value::List => {
                while self.element(&mut is_first)? {
                    self.skip_to(deeper)?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Fails if anything other than whitespace remains.
    pub(crate) fn end(&mut self) -> Result<(), JsonError> {
        if self.peek().is_some() { self.wrong("something stands behind the end") } else { Ok(()) }
    }
}

/// Appends `text` to `out` as a JSON string.
pub(crate) fn quote(text: &str, out: &mut String) {
    out.push('"');
    let mut rest = text;
    while let Some(at) = rest.bytes().position(|byte| byte < 0x20 || byte == b'"' || byte == b'\\') {
        out.push_str(&rest[..at]);
        match rest.as_bytes()[at] {
            b'\n' => out.push_str("\\n"),
            b'\t' => out.push_str("\\t"),
            b'\r' => out.push_str("\\r"),
            byte @ (b'"' | b'\\') => out.extend(['\\', char::from(byte)]),
            byte => out.push_str(&format!("\\u{byte:04x}")),
        }
        rest = &rest[at + 1..];
    }
    out.push_str(rest);
    out.push('"');
}

/// Formats a float as JavaScript does.
pub(crate) fn format_float(value: f64) -> String {
    let size = value.abs();
    if value.is_infinite() {
        if value > 0.0 { "Infinity" } else { "-Infinity" }.to_owned()
    } else if size >= 1e21 {
        format!("{value:e}").replace('e', "e+")
    } else if size != 0.0 && size < 1e-6 {
        format!("{value:e}")
    } else {
        value.to_string()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn build(json: &mut Json<'_>) -> Result<serde_json::Value, JsonError> {
        let mut is_first = true;
        Ok(match json.value()? {
            Value::Null => serde_json::Value::Null,
            Value::Bool(value) => value.into(),
            Value::Number(number) => serde_json::from_str(number).unwrap_or_default(),
            Value::Text(text) => text.text().into(),
            Value::List => {
                let mut list = Vec::new();
                while json.element(&mut is_first)? {
                    list.push(build(json)?);
                }
                list.into()
            }
            Value::Object => {
                let mut map = serde_json::Map::new();
                while let Some(name) = json.member(&mut is_first)? {
                    map.insert(name.text().into_owned(), build(json)?);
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
        fn it_reads_what_others_write(value in any_json(), cut: prop::sample::Index, is_pretty: bool) {
            let text = if is_pretty { serde_json::to_string_pretty(&value) } else { serde_json::to_string(&value) };
            let text = text.unwrap();
            let mut json = Json::new(&text);
            prop_assert_eq!(build(&mut json), Ok(value));
            prop_assert_eq!(json.end(), Ok(()));
            prop_assert_eq!(Json::new(&text).skip(), Ok(&*text));
            // A truncated document never parses, unless it is a number.
            let end = cut.index(text.len());
            if text.is_char_boundary(end) && !text.starts_with(|c: char| c == '-' || c.is_ascii_digit()) {
                prop_assert!(Json::new(&text[..end]).skip().is_err());
            }
        }

        #[test]
        fn quoted_text_comes_back(text in ".{0,40}") {
            let mut out = String::new();
            quote(&text, &mut out);
            prop_assert_eq!(serde_json::from_str::<String>(&out).unwrap(), text);
        }

        #[test]
        fn garbage_is_no_panic(text in "[\\[\\]{}\",:0-9a-e\\\\u.\u{e9}-]{0,30}") {
            let _ = build(&mut Json::new(&text).clone()).is_err();
            let _ = Json::new(&text).skip();
        }
    }

    #[test]
    fn escapes_are_undone() {
        let text = r#""a\"\\\/\n\u00e9\ud83d\ude00\ud83dx\q""#;
        let Ok(Value::Text(quoted)) = Json::new(text).value() else { panic!("no text") };
        assert_eq!(quoted.text(), "a\"\\/\né😀\u{fffd}xq");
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
    fn what_is_no_json_is_refused() {
        for text in
            ["", "not", "nul", "{a:1}", "{\"a\" 1}", "[1 2]", "[1,]", "[,1]", "-", "1e", "\"a", "\"a\\"]
        {
            assert!(Json::new(text).skip().is_err(), "{text}");
        }
        assert!(Json::new(&"[".repeat(1_000_000)).skip().is_err());
        let mut two = Json::new("{} {}");
        two.skip().unwrap();
        assert!(two.end().is_err());
    }
}
