//! The `json` parser stage. It has its own scanner, because numbers must keep their original spelling, and
//! malformed JSON must still yield the fields before the error.

mod path;

use super::labels::{LabelSink, push_sanitized_name};
pub(super) use path::JsonPathParser;

pub(super) const UNTERMINATED_OBJECT: &str = "Value looks like object, but can't find closing '}' symbol";
const UNTERMINATED_ARRAY: &str = "Value is array, but can't find closing ']' symbol";
const UNTERMINATED_STRING: &str = "Value is string, but can't find closing '\"' symbol";
const UNKNOWN_VALUE: &str = "Unknown value type";
const MALFORMED: &str = "Malformed JSON error";
const NAMES_TOO_LONG: &str =
    "flattened field names are too long; extract single fields with | json name=\"path\"";

/// Limits the total size of the label names extracted from one line, because flattening repeats an outer key
/// in every nested name. The limit is this base plus [`NAME_BYTES_PER_LINE_BYTE`] for each byte of the line.
const BASE_NAME_BYTES: usize = 64 << 10;
const NAME_BYTES_PER_LINE_BYTE: usize = 16;

/// A JSON value, borrowed from the line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RawJsonValue<'l> {
    /// The content between the quotes, and whether it contains escapes.
    String(&'l str, bool),
    /// A number, `true` or `false`.
    Scalar(&'l str),
    Null,
    /// The source text of an object. Not produced while flattening, which descends into objects instead.
    Object(&'l str),
    Array(&'l str),
}

impl<'l> RawJsonValue<'l> {
    /// Returns the value as a label value. A string with an invalid escape becomes empty.
    pub(super) fn to_label_value<'a>(self, buffer: &'a mut String) -> &'a str
    where
        'l: 'a,
    {
        match self {
            Self::String(raw, true) => {
                buffer.clear();
                if !unescape(raw, buffer) {
                    buffer.clear();
                }
                buffer
            }
            Self::String(raw, false) | Self::Scalar(raw) | Self::Object(raw) | Self::Array(raw) => raw,
            Self::Null => "",
        }
    }
}

/// Returns the offset of the first non-whitespace byte at or after `from`.
pub(super) fn skip_whitespace(bytes: &[u8], from: usize) -> usize {
    let rest = bytes.get(from..).unwrap_or_default();
    from + rest.iter().take_while(|byte| matches!(byte, b' ' | b'\t' | b'\n' | b'\r')).count()
}

/// Returns the offset of the first quote or backslash. It scans eight bytes at a time, because most of a line
/// is inside strings.
fn find_quote_or_backslash(bytes: &[u8]) -> Option<usize> {
    const ONES: u64 = u64::from_le_bytes([1; 8]);
    let zero_bytes = |word: u64| word.wrapping_sub(ONES) & !word & (ONES << 7);
    let (words, rest) = bytes.as_chunks::<8>();
    for (index, word) in words.iter().enumerate() {
        let word = u64::from_le_bytes(*word);
        let hits = zero_bytes(word ^ (ONES * u64::from(b'"'))) | zero_bytes(word ^ (ONES * u64::from(b'\\')));
        if hits != 0 {
            return Some(index * 8 + hits.trailing_zeros() as usize / 8);
        }
    }
    let offset = rest.iter().position(|byte| matches!(byte, b'"' | b'\\'))?;
    Some(words.len() * 8 + offset)
}

/// Scans a string whose content starts at `from`. Returns the raw content, whether it contains escapes, and
/// the offset after the closing quote.
pub(super) fn scan_string(line: &str, from: usize) -> Result<(&str, bool, usize), &'static str> {
    let bytes = line.as_bytes();
    let (mut offset, mut escaped) = (from, false);
    loop {
        offset += bytes.get(offset..).and_then(find_quote_or_backslash).ok_or(UNTERMINATED_STRING)?;
        if bytes[offset] == b'"' {
            return Ok((&line[from..offset], escaped, offset + 1));
        }
        escaped = true;
        offset += 2;
    }
}

/// Returns the offset after the array or object that starts at `from`.
pub(super) fn skip_container(line: &str, from: usize) -> Option<usize> {
    let bytes = line.as_bytes();
    let open = bytes[from];
    let close = if open == b'[' { b']' } else { b'}' };
    let (mut offset, mut depth) = (from, 0usize);
    while let Some(byte) = bytes.get(offset) {
        offset += 1;
        if *byte == b'"' {
            (_, _, offset) = scan_string(line, offset).ok()?;
        } else if *byte == open {
            depth += 1;
        } else if *byte == close {
            depth -= 1;
            if depth == 0 {
                return Some(offset);
            }
        }
    }
    None
}

/// Scans the value that starts at `offset`, and returns it with its end offset.
pub(super) fn scan_value(line: &str, offset: usize) -> Result<(RawJsonValue<'_>, usize), &'static str> {
    let bytes = line.as_bytes();
    match bytes.get(offset) {
        Some(b'"') => {
            scan_string(line, offset + 1).map(|(raw, escaped, end)| (RawJsonValue::String(raw, escaped), end))
        }
        Some(b'{') => skip_container(line, offset)
            .map(|end| (RawJsonValue::Object(&line[offset..end]), end))
            .ok_or(UNTERMINATED_OBJECT),
        Some(b'[') => skip_container(line, offset)
            .map(|end| (RawJsonValue::Array(&line[offset..end]), end))
            .ok_or(UNTERMINATED_ARRAY),
        Some(_) => scan_literal(line, offset),
        None => Err(MALFORMED),
    }
}

/// Scans a number, `true`, `false` or `null`.
fn scan_literal(line: &str, offset: usize) -> Result<(RawJsonValue<'_>, usize), &'static str> {
    let is_delimiter = |byte: &u8| matches!(byte, b' ' | b'\n' | b'\r' | b'\t' | b',' | b'}' | b']');
    let rest = &line.as_bytes()[offset..];
    let end = offset + rest.iter().position(is_delimiter).unwrap_or(rest.len());
    // Both ends are character boundaries, because they are next to an ASCII byte or at the end of the line.
    match &line[offset..end] {
        "null" => Ok((RawJsonValue::Null, end)),
        word @ ("true" | "false") => Ok((RawJsonValue::Scalar(word), end)),
        number if number.starts_with(|c: char| c == '-' || c.is_ascii_digit()) => {
            Ok((RawJsonValue::Scalar(number), end))
        }
        _ => Err(UNKNOWN_VALUE),
    }
}

/// Appends `raw` to `out` with its escapes resolved. Returns `false` if an escape is invalid.
pub(super) fn unescape(raw: &str, out: &mut String) -> bool {
    let mut rest = raw;
    while let Some(offset) = rest.find('\\') {
        out.push_str(&rest[..offset]);
        let Some(c) = rest[offset + 1..].chars().next() else { return false };
        rest = &rest[offset + 1 + c.len_utf8()..];
        out.push(match c {
            '"' | '\\' | '/' | '\'' => c,
            'b' => '\u{8}',
            'f' => '\u{c}',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'u' => match decode_unicode_escape(&mut rest) {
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
fn decode_unicode_escape(rest: &mut &str) -> Option<char> {
    let parse_hex4 = |text: &str| {
        let digits = text.get(..4).filter(|digits| digits.bytes().all(|byte| byte.is_ascii_hexdigit()))?;
        u32::from_str_radix(digits, 16).ok()
    };
    let first = parse_hex4(rest)?;
    *rest = &rest[4..];
    if !(0xd800..0xdc00).contains(&first) {
        return char::from_u32(first);
    }
    let second = parse_hex4(rest.strip_prefix("\\u")?).filter(|code| (0xdc00..0xe000).contains(code))?;
    *rest = &rest[6..];
    char::from_u32(0x10000 + ((first - 0xd800) << 10) + (second - 0xdc00))
}

/// Flattens all fields of a JSON object into labels. It reuses its buffers between lines.
#[derive(Clone, Debug, Default)]
pub(super) struct JsonParser {
    /// The flattened name of the current field, prefixed with the keys of the enclosing objects.
    name: String,
    /// For each enclosing object, the length of its prefix in `name`.
    prefix_lengths: Vec<usize>,
    buffer: String,
}

impl JsonParser {
    pub(super) fn parse(&mut self, line: &str, sink: &mut LabelSink<'_>) -> Result<(), &'static str> {
        let bytes = line.as_bytes();
        self.prefix_lengths.clear();
        let mut offset = skip_whitespace(bytes, 0);
        if bytes.get(offset) != Some(&b'{') {
            return Err(UNTERMINATED_OBJECT);
        }
        offset += 1;
        let mut name_budget = BASE_NAME_BYTES + NAME_BYTES_PER_LINE_BYTE * line.len();
        loop {
            offset = skip_whitespace(bytes, offset);
            match bytes.get(offset) {
                Some(b'"') => offset = self.read_key(line, offset + 1)?,
                Some(b'}') => match self.skip_to_next_field(bytes, offset)? {
                    Some(next) => {
                        offset = next;
                        continue;
                    }
                    None => return Ok(()),
                },
                _ => return Err(UNTERMINATED_OBJECT),
            }
            if bytes.get(offset) == Some(&b'{') {
                self.prefix_lengths.push(self.name.len());
                offset += 1;
                continue;
            }
            let (field_value, end) = scan_value(line, offset)?;
            let is_label =
                !self.name.is_empty() && !matches!(field_value, RawJsonValue::Null | RawJsonValue::Array(_));
            if is_label && sink.needs(&self.name) {
                name_budget = name_budget.checked_sub(self.name.len()).ok_or(NAMES_TOO_LONG)?;
                sink.insert(&self.name, field_value.to_label_value(&mut self.buffer));
                if sink.is_complete() {
                    return Ok(());
                }
            }
            match self.skip_to_next_field(bytes, end)? {
                Some(next) => offset = next,
                None => return Ok(()),
            }
        }
    }

    /// Reads the key whose content starts at `from` into `self.name`, and returns the offset of its value.
    fn read_key(&mut self, line: &str, from: usize) -> Result<usize, &'static str> {
        let (raw, escaped, end) = scan_string(line, from)?;
        self.name.truncate(self.prefix_lengths.last().copied().unwrap_or(0));
        if !self.name.is_empty() {
            self.name.push('_');
        }
        push_sanitized_name(
            &mut self.name,
            RawJsonValue::String(raw, escaped).to_label_value(&mut self.buffer),
        );
        let colon = skip_whitespace(line.as_bytes(), end);
        if line.as_bytes().get(colon) != Some(&b':') {
            return Err(MALFORMED);
        }
        Ok(skip_whitespace(line.as_bytes(), colon + 1))
    }

    /// Skips the comma and any closing braces after a value. Returns the offset of the next field, or `None`
    /// after the outermost object.
    fn skip_to_next_field(&mut self, bytes: &[u8], mut offset: usize) -> Result<Option<usize>, &'static str> {
        loop {
            offset = skip_whitespace(bytes, offset);
            match bytes.get(offset) {
                Some(b',') => return Ok(Some(offset + 1)),
                Some(b'}') if self.prefix_lengths.pop().is_none() => return Ok(None),
                Some(b'}') => offset += 1,
                Some(_) => return Err(UNTERMINATED_OBJECT),
                None => return Err(UNTERMINATED_ARRAY),
            }
        }
    }
}

#[cfg(test)]
mod tests;
