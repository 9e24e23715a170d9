//! Detects the level of a log record: from a level label or field if there is one, and otherwise from a key
//! or keyword in the line.
//!
//! The level is detected once, at ingestion, so that queries can count by level without reading log lines. An
//! explicit level is stored unchanged, unless it is a spelling or abbreviation of a standard level.

use tricord_model::logs::LEVEL_NAMES;

/// Maximum object nesting depth at which a level key in a JSON line is recognized.
const MAX_JSON_KEY_DEPTH: u32 = 3;
/// The level of a record for which none is detected.
const UNKNOWN_LEVEL: &str = "unknown";

/// Returns the canonical name of a standard level, ignoring case.
fn canonical_level(text: &str) -> Option<&'static str> {
    const NAMES: [(&str, &str); 14] = [
        ("info", "info"),
        ("error", "error"),
        ("warn", "warn"),
        ("debug", "debug"),
        ("trace", "trace"),
        ("fatal", "fatal"),
        ("critical", "critical"),
        ("warning", "warn"),
        ("information", "info"),
        ("err", "error"),
        ("inf", "info"),
        ("wrn", "warn"),
        ("dbg", "debug"),
        ("trc", "trace"),
    ];
    NAMES.iter().find(|(name, _)| name.eq_ignore_ascii_case(text)).map(|(_, level)| *level)
}

/// [`canonical_level`] for the value of a level field, which some loggers color even in JSON output.
fn canonical_field_level(value: &str) -> Option<&'static str> {
    const JSON_ESCAPE: &str = "\\u001b";
    if value.starts_with('\x1b') || value.starts_with(JSON_ESCAPE) {
        return canonical_level(&strip_ansi_codes(&value.replace(JSON_ESCAPE, "\x1b")));
    }
    canonical_level(value)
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

/// Returns the precedence of `name` as a level key (lower wins), or `None` if it is not a level key.
#[inline]
fn level_key_rank(name: &str) -> Option<usize> {
    if !matches!(name.as_bytes().first(), Some(b'l' | b'L' | b's' | b'S')) || name.len() > 13 {
        return None;
    }
    LEVEL_NAMES.iter().position(|key| key.eq_ignore_ascii_case(name))
}

/// Returns the level that labels or metadata specify explicitly.
pub(crate) fn level_from_fields<'a>(pairs: &[(&'a str, &'a str)]) -> Option<&'a str> {
    let candidates = pairs.iter().filter_map(|(name, value)| Some((level_key_rank(name)?, *value)));
    let (_, value) = candidates.min_by_key(|(rank, _)| *rank)?;
    Some(canonical_field_level(value).unwrap_or(value))
}

/// Detects the level of a record whose stream labels do not specify one.
pub(super) fn detect_level<'a>(metadata: &[(&'a str, &'a str)], line: &str) -> &'a str {
    level_from_fields(metadata)
        .or_else(|| level_from_severity_number(metadata))
        .or_else(|| level_from_line(line))
        .unwrap_or(UNKNOWN_LEVEL)
}

/// Maps the OpenTelemetry `severity_number` field to a level.
fn level_from_severity_number(metadata: &[(&str, &str)]) -> Option<&'static str> {
    let index = metadata.binary_search_by(|(name, _)| (*name).cmp("severity_number")).ok()?;
    Some(match metadata[index].1.parse::<u8>().ok()? {
        1..=4 => "trace",
        5..=8 => "debug",
        9..=12 => "info",
        13..=16 => "warn",
        17..=20 => "error",
        21..=24 => "fatal",
        _ => return None,
    })
}

fn level_from_line(line: &str) -> Option<&'static str> {
    let is_json = line.trim_start().starts_with('{');
    if is_json && let Some(level) = level_from_json(line) {
        return Some(level);
    }
    level_from_text(line, !is_json && may_have_logfmt_level(line))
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

                let is_key = line.get(start..end - 1).is_some_and(|name| level_key_rank(name).is_some());
                if array_depth > 0 || object_depth > MAX_JSON_KEY_DEPTH || !is_key {
                    continue;
                }
                let Some(level) = string_value_after_key(line, offset).and_then(canonical_field_level) else {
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

    nested_level.map(|(_, level)| level)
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

/// Returns the string value of the JSON key that ends at `offset`.
fn string_value_after_key(line: &str, offset: usize) -> Option<&str> {
    let value = line.get(offset..)?.trim_start().strip_prefix(':')?.trim_start().strip_prefix('"')?;
    value.split('"').next()
}

/// Returns the level of the first logfmt level key if `match_logfmt` is set. Falls back to the first level
/// keyword.
fn level_from_text(line: &str, match_logfmt: bool) -> Option<&'static str> {
    let bytes = line.as_bytes();
    // Bytes before `quoted_until` are inside the quoted value of another key.
    let mut word_level = None;
    let mut quoted_until = 0;
    let mut previous = b' ';

    for (offset, byte) in bytes.iter().enumerate() {
        let preceding = std::mem::replace(&mut previous, *byte);
        match byte.to_ascii_lowercase() {
            b'l' | b's' if match_logfmt && preceding.is_ascii_whitespace() && offset >= quoted_until => {
                if let Some(level) = level_from_logfmt_pair(line, offset) {
                    return Some(level);
                }
            }
            b'i' | b'e' | b'w' | b'd' | b't' | b'f' | b'c'
                if word_level.is_none() && can_precede_word(preceding) =>
            {
                word_level = level_from_word(line, offset);
                if word_level.is_some() && !match_logfmt {
                    return word_level;
                }
            }
            b'"' if match_logfmt && preceding == b'=' && offset >= quoted_until => {
                quoted_until = find_string_end(bytes, offset + 1).unwrap_or(offset);
            }
            b'\x1b' => return level_from_text(&strip_ansi_codes(line), match_logfmt),
            _ => {}
        }
    }

    word_level
}

/// Returns the level if a `key=level` pair starts at `offset`.
fn level_from_logfmt_pair(line: &str, offset: usize) -> Option<&'static str> {
    let rest = line.get(offset..)?;
    let end = rest.bytes().take(14).position(|byte| byte == b'=')?;
    level_key_rank(rest.get(..end)?)?;
    let value = &rest[end + 1..];
    let value = match value.strip_prefix('"') {
        Some(quoted) => quoted.split('"').next()?,
        None => value.split(|c: char| c.is_ascii_whitespace()).next()?,
    };
    canonical_level(value)
}

fn can_precede_word(previous: u8) -> bool {
    previous.is_ascii_whitespace()
        || matches!(previous, b'[' | b'(' | b'{' | b'<' | b'"' | b'\'' | b'|' | b',' | b';' | b'=' | b'>')
}

/// Returns the level if a level keyword starts at `offset`. Ignores keywords that are part of a longer word,
/// a file name or a JSON key.
fn level_from_word(line: &str, offset: usize) -> Option<&'static str> {
    const WORDS: [&str; 9] =
        ["info", "error", "warn", "warning", "debug", "err", "trace", "fatal", "critical"];
    let rest = &line.as_bytes()[offset..];
    let len = rest.iter().take(9).position(|byte| !byte.is_ascii_alphabetic()).unwrap_or(rest.len().min(9));
    let is_word_end = match rest.get(len..) {
        None | Some([]) => true,
        Some([b'"', b':', ..]) => false,
        Some([b'.', next, ..]) => !next.is_ascii_alphanumeric(),
        Some([next, ..]) => {
            next.is_ascii() && !next.is_ascii_alphanumeric() && !matches!(next, b'_' | b'-' | b'/')
        }
    };
    let word = line.get(offset..offset + len).filter(|_| is_word_end)?;
    WORDS.iter().find(|candidate| candidate.eq_ignore_ascii_case(word)).and_then(|word| canonical_level(word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(line: &str, expected: &str) {
        assert_eq!(detect_level(&[], line), expected, "{line}");
    }

    #[test]
    fn level_key_takes_precedence_over_keyword() {
        check("the error is gone, level=info", "info");
        check("msg=\"level=error\" lvl=Dbg", "debug");
        check("level=\"WARNING\" x=1", "warn");
        check("level=odd but an error", "error");
        check("level=odd", "unknown");
        check("=error a=1 SeverityText=info", "info");
        check("error toplevel=info", "error");
        check(r#"{"msg":"error","a":{"level":"debug"},"Level":"Information"}"#, "info");
        check(r#"{"a":{"b":{"level":"trc"}}}"#, "trace");
        check(r#"{"a":{"b":{"c":{"level":"trc"}}}}"#, "unknown");
        check(r#"{"all":[{"level":"trc"}],"n":1}"#, "unknown");
        check(r#"{"level":7,"log.level":"fatal"}"#, "fatal");
        check(r#"{"level":"#, "unknown");
        check(r#"{"a":{"level":"trc"},"msg":"cut o"#, "trace");
    }

    #[test]
    fn matches_only_whole_words() {
        check("2026-01-02 [WARN] disk", "warn");
        check("cannot read: error.", "error");
        check("wrote error.log and info-desk", "unknown");
        check("terrors, informal", "unknown");
        check("größe error", "error");
        check("errorß", "unknown");
        check(r#"{"error":null,"msg":"fine"}"#, "unknown");
        check(r#"{"error":null,"msg":"a warning"}"#, "warn");
        check("", "unknown");
    }

    #[test]
    fn color_codes_are_ignored() {
        check("12:00:01 \x1b[1;31mERROR\x1b[0m disk full", "error");
        check("\x1b[2m12:00:01\x1b[0m \x1b(B\x1b[32minfo\x1b[39m: recovered from an error", "info");
        check("error count reset \x1b[36mlevel\x1b[0m=debug", "debug");
        check("t\x1b[1merror\x1b[0m \x1b\x1b[3", "unknown");
        check(r#"{"level":"\u001b[33mwarn\u001b[39m","message":"an error"}"#, "warn");
        assert_eq!(level_from_fields(&[("level", "\x1b[33mwarn\x1b[39m")]), Some("warn"));
    }

    #[test]
    fn fields_take_precedence_over_line() {
        assert_eq!(detect_level(&[("level", "notice")], "an error"), "notice");
        assert_eq!(detect_level(&[("severity_number", "18"), ("severity_text", "Warning")], ""), "warn");
        assert_eq!(detect_level(&[("severity_number", "18")], "info"), "error");
        assert_eq!(detect_level(&[("severity_number", "0")], "info"), "info");
        assert_eq!(level_from_fields(&[("LVL", "x"), ("Level", "ERR")]), Some("error"));
        assert_eq!(level_from_fields(&[("levels", "x"), ("sev", "y")]), None);
    }
}
