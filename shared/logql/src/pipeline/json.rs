//! The `json` parser stage. It has its own scanner, because numbers must keep their original spelling, and
//! malformed JSON must still yield the fields before the error.

mod path;

use super::labels::{Sink, push_name};
pub(super) use path::Paths;

pub(super) const NO_END_OF_OBJECT: &str = "Value looks like object, but can't find closing '}' symbol";
const NO_END_OF_ARRAY: &str = "Value is array, but can't find closing ']' symbol";
const NO_END_OF_TEXT: &str = "Value is string, but can't find closing '\"' symbol";
const UNKNOWN_VALUE: &str = "Unknown value type";
const MALFORMED: &str = "Malformed JSON error";
const NAMES_TOO_LONG: &str =
    "flattened field names are too long; extract single fields with | json name=\"path\"";

/// Flattening repeats an outer key in every nested name. The names of a line may take this many bytes, plus
/// [`NAME_BYTES_PER_LINE_BYTE`] for each byte of the line.
const BASE_NAME_BYTES: usize = 64 << 10;
const NAME_BYTES_PER_LINE_BYTE: usize = 16;

/// A JSON value, borrowed from the line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Value<'l> {
    /// The content between the quotes, and whether it contains escapes.
    Text(&'l str, bool),
    /// A number, `true` or `false`.
    Plain(&'l str),
    Null,
    /// The source text of an object. Not produced while flattening, which descends into objects instead.
    Object(&'l str),
    Array(&'l str),
}

impl<'l> Value<'l> {
    /// Returns the value as a label value. A string with an invalid escape becomes empty.
    pub(super) fn text<'a>(self, buffer: &'a mut String) -> &'a str
    where
        'l: 'a,
    {
        match self {
            Self::Text(raw, true) => {
                buffer.clear();
                if !unescape(raw, buffer) {
                    buffer.clear();
                }
                buffer
            }
            Self::Text(raw, false) | Self::Plain(raw) | Self::Object(raw) | Self::Array(raw) => raw,
            Self::Null => "",
        }
    }
}

/// Returns the offset of the first non-whitespace byte at or after `from`.
pub(super) fn after_space(bytes: &[u8], from: usize) -> usize {
    let rest = bytes.get(from..).unwrap_or_default();
    from + rest.iter().take_while(|byte| matches!(byte, b' ' | b'\t' | b'\n' | b'\r')).count()
}

/// Returns the offset of the first quote or backslash. It scans eight bytes at a time, because most of a line
/// is inside strings.
fn quote_or_escape(bytes: &[u8]) -> Option<usize> {
    const ONES: u64 = u64::from_le_bytes([1; 8]);
    let zeros = |word: u64| word.wrapping_sub(ONES) & !word & (ONES << 7);
    let (words, rest) = bytes.as_chunks::<8>();
    for (index, word) in words.iter().enumerate() {
        let word = u64::from_le_bytes(*word);
        let hits = zeros(word ^ (ONES * u64::from(b'"'))) | zeros(word ^ (ONES * u64::from(b'\\')));
        if hits != 0 {
            return Some(index * 8 + hits.trailing_zeros() as usize / 8);
        }
    }
    let at = rest.iter().position(|byte| matches!(byte, b'"' | b'\\'))?;
    Some(words.len() * 8 + at)
}

/// Scans a string whose content starts at `from`. Returns the raw content, whether it contains escapes, and
/// the offset after the closing quote.
pub(super) fn text(line: &str, from: usize) -> Result<(&str, bool, usize), &'static str> {
    let bytes = line.as_bytes();
    let (mut at, mut escaped) = (from, false);
    loop {
        at += bytes.get(at..).and_then(quote_or_escape).ok_or(NO_END_OF_TEXT)?;
        if bytes[at] == b'"' {
            return Ok((&line[from..at], escaped, at + 1));
        }
        escaped = true;
        at += 2;
    }
}

/// Returns the offset after the array or object that starts at `from`.
pub(super) fn after_block(line: &str, from: usize) -> Option<usize> {
    let bytes = line.as_bytes();
    let open = bytes[from];
    let close = if open == b'[' { b']' } else { b'}' };
    let (mut at, mut depth) = (from, 0usize);
    while let Some(byte) = bytes.get(at) {
        at += 1;
        if *byte == b'"' {
            (_, _, at) = text(line, at).ok()?;
        } else if *byte == open {
            depth += 1;
        } else if *byte == close {
            depth -= 1;
            if depth == 0 {
                return Some(at);
            }
        }
    }
    None
}

/// Scans the value that starts at `offset`, and returns it with its end offset.
pub(super) fn value(line: &str, at: usize) -> Result<(Value<'_>, usize), &'static str> {
    let bytes = line.as_bytes();
    match bytes.get(at) {
        Some(b'"') => text(line, at + 1).map(|(raw, escaped, end)| (Value::Text(raw, escaped), end)),
        Some(b'{') => {
            after_block(line, at).map(|end| (Value::Object(&line[at..end]), end)).ok_or(NO_END_OF_OBJECT)
        }
        Some(b'[') => {
            after_block(line, at).map(|end| (Value::Array(&line[at..end]), end)).ok_or(NO_END_OF_ARRAY)
        }
        Some(_) => plain(line, at),
        None => Err(MALFORMED),
    }
}

/// Scans a number, `true`, `false` or `null`.
fn plain(line: &str, at: usize) -> Result<(Value<'_>, usize), &'static str> {
    let ends = |byte: &u8| matches!(byte, b' ' | b'\n' | b'\r' | b'\t' | b',' | b'}' | b']');
    let rest = &line.as_bytes()[at..];
    let end = at + rest.iter().position(ends).unwrap_or(rest.len());
    // Both ends are character boundaries, because they are next to an ASCII byte or at the end of the line.
    match &line[at..end] {
        "null" => Ok((Value::Null, end)),
        word @ ("true" | "false") => Ok((Value::Plain(word), end)),
        number if number.starts_with(|c: char| c == '-' || c.is_ascii_digit()) => {
            Ok((Value::Plain(number), end))
        }
        _ => Err(UNKNOWN_VALUE),
    }
}

/// Appends `raw` to `out` with its escapes resolved. Returns `false` if an escape is invalid.
pub(super) fn unescape(raw: &str, out: &mut String) -> bool {
    let mut rest = raw;
    while let Some(at) = rest.find('\\') {
        out.push_str(&rest[..at]);
        let Some(c) = rest[at + 1..].chars().next() else { return false };
        rest = &rest[at + 1 + c.len_utf8()..];
        out.push(match c {
            '"' | '\\' | '/' | '\'' => c,
            'b' => '\u{8}',
            'f' => '\u{c}',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'u' => match code(&mut rest) {
                Some(c) => c,
                None => return false,
            },
            _ => return false,
        });
    }
    out.push_str(rest);
    true
}

/// Decodes the `XXXX` of a `\uXXXX` escape and advances `rest`. A surrogate pair consumes a second escape.
fn code(rest: &mut &str) -> Option<char> {
    let four = |text: &str| {
        let digits = text.get(..4).filter(|digits| digits.bytes().all(|byte| byte.is_ascii_hexdigit()))?;
        u32::from_str_radix(digits, 16).ok()
    };
    let first = four(rest)?;
    *rest = &rest[4..];
    if !(0xd800..0xdc00).contains(&first) {
        return char::from_u32(first);
    }
    let second = four(rest.strip_prefix("\\u")?).filter(|code| (0xdc00..0xe000).contains(code))?;
    *rest = &rest[6..];
    char::from_u32(0x10000 + ((first - 0xd800) << 10) + (second - 0xdc00))
}

/// Flattens all fields of a JSON object into labels. It reuses its buffers between lines.
#[derive(Clone, Debug, Default)]
pub(super) struct Fields {
    /// The flattened name of the current field, prefixed with the keys of the enclosing objects.
    name: String,
    /// For each enclosing object, the length of its prefix in `name`.
    outer: Vec<usize>,
    text: String,
}

impl Fields {
    pub(super) fn read(&mut self, line: &str, sink: &mut Sink<'_>) -> Result<(), &'static str> {
        let bytes = line.as_bytes();
        self.outer.clear();
        let mut at = after_space(bytes, 0);
        if bytes.get(at) != Some(&b'{') {
            return Err(NO_END_OF_OBJECT);
        }
        at += 1;
        let mut name_budget = BASE_NAME_BYTES + NAME_BYTES_PER_LINE_BYTE * line.len();
        loop {
            at = after_space(bytes, at);
            match bytes.get(at) {
                Some(b'"') => at = self.key(line, at + 1)?,
                Some(b'}') => match self.after_value(bytes, at)? {
                    Some(next) => {
                        at = next;
                        continue;
                    }
                    None => return Ok(()),
                },
                _ => return Err(NO_END_OF_OBJECT),
            }
            if bytes.get(at) == Some(&b'{') {
                self.outer.push(self.name.len());
                at += 1;
                continue;
            }
            let (found, end) = value(line, at)?;
            let is_label = !self.name.is_empty() && !matches!(found, Value::Null | Value::Array(_));
            if is_label && sink.wants(&self.name) {
                name_budget = name_budget.checked_sub(self.name.len()).ok_or(NAMES_TOO_LONG)?;
                sink.put(&self.name, found.text(&mut self.text));
                if sink.is_full() {
                    return Ok(());
                }
            }
            match self.after_value(bytes, end)? {
                Some(next) => at = next,
                None => return Ok(()),
            }
        }
    }

    /// Reads the key whose content starts at `from` into `self.name`, and returns the offset of its value.
    fn key(&mut self, line: &str, from: usize) -> Result<usize, &'static str> {
        let (raw, escaped, end) = text(line, from)?;
        self.name.truncate(self.outer.last().copied().unwrap_or(0));
        if !self.name.is_empty() {
            self.name.push('_');
        }
        push_name(&mut self.name, Value::Text(raw, escaped).text(&mut self.text));
        let colon = after_space(line.as_bytes(), end);
        if line.as_bytes().get(colon) != Some(&b':') {
            return Err(MALFORMED);
        }
        Ok(after_space(line.as_bytes(), colon + 1))
    }

    /// Skips the comma and any closing braces after a value. Returns the offset of the next field, or `None`
    /// after the outermost object.
    fn after_value(&mut self, bytes: &[u8], mut at: usize) -> Result<Option<usize>, &'static str> {
        loop {
            at = after_space(bytes, at);
            match bytes.get(at) {
                Some(b',') => return Ok(Some(at + 1)),
                Some(b'}') if self.outer.pop().is_none() => return Ok(None),
                Some(b'}') => at += 1,
                Some(_) => return Err(NO_END_OF_OBJECT),
                None => return Err(NO_END_OF_ARRAY),
            }
        }
    }
}

#[cfg(test)]
mod tests;
