//! Detects the level of a log record: from a level label or field if there is one, and otherwise from a key
//! or keyword in the line. [`tricord_model::logs::level`] defines the names and numbers that senders use.
//!
//! The level is detected once, at ingestion, so that queries can count by level without reading log lines. A
//! level's name takes precedence over its number. If a key's value is neither, no other field replaces it.

use tricord_model::logs::LEVEL_NAMES;
use tricord_model::logs::level::{self, MAX_NAME_BYTES, NameScope};

use super::super::json::{JsonReader, JsonToken};

/// Maximum object nesting depth at which a level key in a JSON line is recognized.
const MAX_JSON_KEY_DEPTH: u32 = 3;
/// The level of a record for which none is detected.
pub(crate) const UNKNOWN_LEVEL: &str = "unknown";

/// Returns the level that the value of a level key names. Some loggers color it even in JSON output.
fn level_from_value(value: &str) -> Option<&'static str> {
    const JSON_ESCAPE: &str = "\\u001b";
    if value.starts_with('\x1b') || value.starts_with(JSON_ESCAPE) {
        return level::from_name(&strip_ansi_codes(&value.replace(JSON_ESCAPE, "\x1b")), NameScope::Value);
    }
    level::from_name(value.trim_ascii(), NameScope::Value)
}

/// Removes ANSI control sequences, such as color codes. The result contains no escape character.
fn strip_ansi_codes(text: &str) -> String {
    let mut pieces = text.split('\x1b');
    let mut plain = String::with_capacity(text.len());
    plain.extend(pieces.next());
    for piece in pieces {
        plain.push_str(match piece.strip_prefix(['[', '(']) {
            // A control sequence ends at the first character from `@` to `~`.
            Some(sequence) => {
                sequence.split_once(|c: char| matches!(c, '@'..='~')).map_or("", |(_, rest)| rest)
            }
            None => piece,
        });
    }
    plain
}

/// Returns the first result of `read` for the values of the level keys, in the order of their precedence.
fn read_level_keys<'a, T>(pairs: &[(&str, &'a str)], read: impl Fn(&'a str) -> Option<T>) -> Option<T> {
    let candidates = pairs.iter().filter_map(|&(name, value)| Some((level::key_rank(name)?, read(value)?)));
    candidates.min_by_key(|(rank, _)| *rank).map(|(_, level)| level)
}

/// Returns the known level that labels or metadata name. As in Loki, `notice` keeps its name.
pub(super) fn named_level(pairs: &[(&str, &str)]) -> Option<&'static str> {
    read_level_keys(pairs, |value| {
        if value.eq_ignore_ascii_case("notice") { Some("notice") } else { level_from_value(value) }
    })
}

/// Returns the level that labels or metadata specify explicitly. An unknown name is returned unchanged.
pub(crate) fn level_from_fields<'a>(pairs: &[(&'a str, &'a str)]) -> Option<&'a str> {
    let known: Option<&'a str> = named_level(pairs).or_else(|| level::from_code(pairs));
    known.or_else(|| read_level_keys(pairs, |value| value.parse::<i64>().is_err().then_some(value)))
}

/// Returns whether labels or metadata have a level key, whatever its value.
pub(crate) fn has_level_key(pairs: &[(&str, &str)]) -> bool {
    pairs.iter().any(|(name, _)| level::key_rank(name).is_some())
}

/// Detects the level of a record whose stream labels do not specify one. `has_level_label` is set if they have
/// a level key with an unknown number.
pub(crate) fn detect_level<'a>(
    metadata: &[(&'a str, &'a str)],
    line: &str,
    has_level_label: bool,
) -> &'a str {
    if let Some(level) = level_from_fields(metadata) {
        return level;
    }

    let is_json = line.trim_start().starts_with('{');
    let match_logfmt = !is_json && may_have_logfmt_level(line);
    if is_json && let Some(level) = level_from_json(line) {
        return level;
    }

    // Without a key, the line has only words, which fields take precedence over.
    let has_traceback =
        metadata.iter().any(|(name, value)| level::is_traceback_key(name) && !value.is_empty());
    let default_level = if has_traceback { "error" } else { UNKNOWN_LEVEL };
    if !match_logfmt && (has_traceback || has_level_label || has_level_key(metadata)) {
        return default_level;
    }
    level_from_text(line, match_logfmt).unwrap_or(default_level)
}

/// Returns whether a line may have a logfmt level key. Without one, [`level_from_text`] can stop at the first
/// keyword instead of examining every byte.
fn may_have_logfmt_level(line: &str) -> bool {
    let bytes = line.as_bytes();
    memchr::memchr2_iter(b'=', b'\x1b', bytes).any(|offset| {
        let last = offset.checked_sub(1).map(|previous| bytes[previous].to_ascii_lowercase());
        let ends_with = |key: &&str| {
            let key = key.as_bytes();
            key.last().map(u8::to_ascii_lowercase) == last
                && bytes[offset.saturating_sub(key.len())..offset].eq_ignore_ascii_case(key)
        };
        // A color code may hide a key.
        bytes[offset] == b'\x1b' || LEVEL_NAMES.iter().any(ends_with)
    })
}

/// Returns the value of the outermost level key in a JSON line. The JSON may be truncated or malformed.
fn level_from_json(line: &str) -> Option<&'static str> {
    let bytes = line.as_bytes();
    let mut offset = 0;
    let mut object_depth = 0u32;
    let mut array_depth = 0u32;
    let mut nested_level: Option<(u32, &'static str)> = None;
    let (mut has_unread_key, mut may_have_code, mut has_traceback) = (false, false, false);

    while let Some(byte) = bytes.get(offset) {
        offset += 1;
        match byte {
            b'{' => object_depth += 1,
            b'}' => object_depth = object_depth.saturating_sub(1),
            b'[' => array_depth += 1,
            b']' => array_depth = array_depth.saturating_sub(1),
            b'"' => {
                let start = offset;
                // The line is truncated here, but a level found earlier still applies.
                let Some(end) = find_string_end(bytes, offset) else { break };
                offset = end;

                let name = line.get(start..end - 1).unwrap_or_default();
                if array_depth > 0 || object_depth > MAX_JSON_KEY_DEPTH {
                    continue;
                }
                if level::key_rank(name).is_none() {
                    may_have_code |= object_depth <= 1 && level::is_code_key(name);
                    has_traceback |=
                        level::is_traceback_key(name) && has_value(value_after_key(line, offset));
                    continue;
                }
                let Some(value) = value_after_key(line, offset) else { continue };
                let Some(level) = level_from_value(value) else {
                    has_unread_key |= object_depth <= 1 && has_value(Some(value));
                    continue;
                };

                if object_depth <= 1 {
                    return Some(level);
                }
                if nested_level.is_none_or(|(depth, _)| object_depth < depth) {
                    nested_level = Some((object_depth, level));
                }
            }
            _ => {}
        }
    }

    let coded_level = (has_unread_key || may_have_code).then(|| level::from_code(&top_level_fields(line)));
    let known_level = coded_level.flatten().or(nested_level.map(|(_, level)| level));
    known_level.or(has_traceback.then_some("error")).or(has_unread_key.then_some(UNKNOWN_LEVEL))
}

/// Returns whether a result of [`value_after_key`] is neither empty nor null.
fn has_value(value: Option<&str>) -> bool {
    !matches!(value, None | Some("" | "null"))
}

/// Returns the first members of a JSON object, up to a syntax error. String values lose their quotes.
fn top_level_fields(line: &str) -> Vec<(&str, &str)> {
    const MAX_FIELDS: usize = 64;
    let mut json = JsonReader::new(line);
    if !matches!(json.next_token(), Ok(JsonToken::Object)) {
        return Vec::new();
    }

    let mut is_first = true;
    let members = std::iter::from_fn(|| {
        let name = json.next_member(&mut is_first).ok()??.as_unescaped().unwrap_or_default();
        Some((name, json.skip_value().ok()?.trim_matches('"')))
    });
    let mut fields = Vec::with_capacity(MAX_FIELDS / 4);
    fields.extend(members.take(MAX_FIELDS));
    fields
}

/// Returns the offset after the next unescaped quote, searching from `from`.
fn find_string_end(bytes: &[u8], from: usize) -> Option<usize> {
    let mut offset = from;
    loop {
        offset += memchr::memchr2(b'"', b'\\', bytes.get(offset..)?)?;
        if bytes[offset] == b'"' {
            return Some(offset + 1);
        }
        offset += 2;
    }
}

/// Returns the string or number after the JSON key that ends at `offset`.
fn value_after_key(line: &str, offset: usize) -> Option<&str> {
    let value = line.get(offset..)?.trim_start().strip_prefix(':')?.trim_start();
    match value.strip_prefix('"') {
        Some(quoted) => quoted.split('"').next(),
        None => value.split(|c: char| !c.is_ascii_alphanumeric() && c != '-').next(),
    }
}

/// Returns the level of the first logfmt level key if `match_logfmt` is set. Falls back to the first level
/// keyword.
fn level_from_text(line: &str, match_logfmt: bool) -> Option<&'static str> {
    let bytes = line.as_bytes();
    let mut word_level = level::from_line_start(line);
    if word_level.is_some() && !match_logfmt {
        return word_level;
    }

    let mut has_unread_key = false;
    // Bytes before `quoted_until` are inside the quoted value of another key.
    let mut quoted_until = 0;
    let mut previous = b' ';

    for (offset, &byte) in bytes.iter().enumerate() {
        let preceding = std::mem::replace(&mut previous, byte);
        match byte {
            b'l' | b'L' | b's' | b'S'
                if match_logfmt && preceding.is_ascii_whitespace() && offset >= quoted_until =>
            {
                let value = logfmt_level_value(line, offset).unwrap_or_default();
                if let Some(level) = level::from_name(value, NameScope::Value) {
                    return Some(level);
                }
                has_unread_key |= !value.is_empty();
                word_level = word_level.or_else(|| level_from_word(line, offset, preceding));
            }
            b'a'..=b'z' | b'A'..=b'Z' if !preceding.is_ascii_alphabetic() && word_level.is_none() => {
                word_level = level_from_word(line, offset, preceding);
            }
            b'\n' if word_level.is_none() => word_level = level::from_line_start(&line[offset + 1..]),
            b'"' if match_logfmt && preceding == b'=' && offset >= quoted_until => {
                quoted_until = find_string_end(bytes, offset + 1).unwrap_or(offset);
            }
            b'\x1b' => return level_from_text(&strip_ansi_codes(line), match_logfmt),
            _ => continue,
        }
        if word_level.is_some() && !match_logfmt {
            return word_level;
        }
    }

    if has_unread_key {
        // The key may be part of a message, as in `ERROR battery level=5`, so the text outside of pairs counts.
        let unquoted = line.split('"').next()?;
        let words: Vec<&str> = unquoted.split(' ').filter(|word| !word.contains('=')).collect();
        return level_from_text(&words.join(" "), false);
    }
    word_level
}

/// Returns the value if a `key=value` pair with a level key starts at `offset`.
fn logfmt_level_value(line: &str, offset: usize) -> Option<&str> {
    let rest = line.get(offset..)?;
    let end = rest.bytes().take(MAX_NAME_BYTES + 1).position(|byte| byte == b'=')?;
    level::key_rank(rest.get(..end)?)?;
    let value = &rest[end + 1..];
    match value.strip_prefix('"') {
        Some(quoted) => quoted.split('"').next(),
        None => value.split(|c: char| c.is_ascii_whitespace()).next(),
    }
}

fn can_precede_word(previous: u8) -> bool {
    previous.is_ascii_whitespace()
        || matches!(previous, b'[' | b'(' | b'{' | b'<' | b'"' | b'\'' | b'|' | b',' | b';' | b'=' | b'>')
}

/// Returns the level if a level keyword starts at `offset`, after the byte `preceding`. Ignores keywords that
/// are part of a longer word, a file name or a JSON key.
#[inline]
fn level_from_word(line: &str, offset: usize, preceding: u8) -> Option<&'static str> {
    let rest = &line.as_bytes()[offset..];
    let initial = *rest.first()?;
    let may_be_marked = initial.is_ascii_uppercase() || offset == 0 || matches!(preceding, b'[' | b':');
    let may_be_word = may_be_marked || matches!(initial, b'i' | b'e' | b'w' | b'd' | b't' | b'f' | b'c');
    if !may_be_word || !(can_precede_word(preceding) || matches!(preceding, b':' | b'.')) {
        return None;
    }
    if may_be_marked && let Some(level) = level::from_tag(line.get(offset..)?) {
        return Some(level);
    }

    let len = rest.iter().take(MAX_NAME_BYTES).take_while(|byte| byte.is_ascii_alphabetic()).count();
    let (word, following) = (line.get(offset..offset + len)?, &rest[len..]);
    let is_word_end = match following {
        [] => true,
        [b'"', b':', ..] => false,
        [b'.', next, ..] => !next.is_ascii_alphanumeric(),
        [next, ..] => next.is_ascii() && !next.is_ascii_alphanumeric() && !matches!(next, b'_' | b'-' | b'/'),
    };
    if !is_word_end {
        return None;
    }

    let is_uppercase = || word.bytes().all(|byte| byte.is_ascii_uppercase());
    let place = match (preceding, following.first().copied()) {
        // nginx writes `[crit]`, Apache `[core:crit]` and Monolog `app.ERROR:`.
        (b'[' | b':', Some(b']')) => NameScope::MarkedWord,
        (b'.', Some(b':')) if is_uppercase() => NameScope::MarkedWord,
        (b':' | b'.', _) => return None,
        (_, next) if is_uppercase() || (offset == 0 && next == Some(b':')) => NameScope::MarkedWord,
        _ => NameScope::Word,
    };
    level::from_name(word, place)
}

#[cfg(test)]
mod tests;
