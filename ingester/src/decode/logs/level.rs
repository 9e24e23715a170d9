//! Detects the level of a log record: from a level label or field if there is one, and otherwise from a key
//! or keyword in the line.
//!
//! The level is detected once, at ingestion, so that queries can count by level without reading log lines. An
//! explicit level is stored unchanged, unless it is a spelling or abbreviation of a standard level.

use tricord_model::logs::LEVEL_NAMES;

/// Maximum object nesting depth at which a level key in a JSON line is recognized.
const MAX_DEPTH: u32 = 3;
/// The level of a record for which none is detected.
const UNKNOWN: &str = "unknown";

/// Returns the canonical name of a standard level, ignoring case.
fn known(text: &str) -> Option<&'static str> {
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
fn known_in_field(value: &str) -> Option<&'static str> {
    const JSON_ESCAPE: &str = "\\u001b";
    if value.starts_with('\x1b') || value.starts_with(JSON_ESCAPE) {
        return known(&strip_ansi_codes(&value.replace(JSON_ESCAPE, "\x1b")));
    }
    known(value)
}

/// Removes ANSI control sequences, such as color codes. The result contains no escape character.
fn strip_ansi_codes(text: &str) -> String {
    let mut pieces = text.split('\x1b');
    let mut plain = String::with_capacity(text.len());
    plain.extend(pieces.next());
    for piece in pieces {
        plain.push_str(match piece.strip_prefix(['[', '(']) {
            // The sequence ends with its first character in this range.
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
fn rank(name: &str) -> Option<usize> {
    if !matches!(name.as_bytes().first(), Some(b'l' | b'L' | b's' | b'S')) || name.len() > 13 {
        return None;
    }
    LEVEL_NAMES.iter().position(|key| key.eq_ignore_ascii_case(name))
}

/// Returns the level that labels or metadata specify explicitly.
pub(crate) fn said<'a>(pairs: &[(&'a str, &'a str)]) -> Option<&'a str> {
    let named = pairs.iter().filter_map(|(name, value)| Some((rank(name)?, *value)));
    let (_, value) = named.min_by_key(|(rank, _)| *rank)?;
    Some(known_in_field(value).unwrap_or(value))
}

/// Detects the level of a record whose stream labels do not specify one.
pub(super) fn of<'a>(metadata: &[(&'a str, &'a str)], line: &str) -> &'a str {
    said(metadata).or_else(|| numbered(metadata)).or_else(|| in_line(line)).unwrap_or(UNKNOWN)
}

/// Maps the OpenTelemetry `severity_number` field to a level.
fn numbered(metadata: &[(&str, &str)]) -> Option<&'static str> {
    let at = metadata.binary_search_by(|(name, _)| (*name).cmp("severity_number")).ok()?;
    Some(match metadata[at].1.parse::<u8>().ok()? {
        1..=4 => "trace",
        5..=8 => "debug",
        9..=12 => "info",
        13..=16 => "warn",
        17..=20 => "error",
        21..=24 => "fatal",
        _ => return None,
    })
}

fn in_line(line: &str) -> Option<&'static str> {
    let is_json = line.trim_start().starts_with('{');
    if is_json && let Some(level) = in_json(line) {
        return Some(level);
    }
    in_text(line, !is_json)
}

/// Returns the value of the outermost level key in a JSON line. The JSON may be truncated or malformed.
fn in_json(line: &str) -> Option<&'static str> {
    let bytes = line.as_bytes();
    let (mut at, mut objects, mut lists) = (0, 0u32, 0u32);
    let mut deeper: Option<(u32, &'static str)> = None;
    while let Some(byte) = bytes.get(at) {
        at += 1;
        match byte {
            b'{' => objects += 1,
            b'}' => objects = objects.saturating_sub(1),
            b'[' => lists += 1,
            b']' => lists = lists.saturating_sub(1),
            b'"' => {
                let start = at;
                // The line is truncated here, but a level found earlier still applies.
                let Some(end) = behind_quote(bytes, at) else { break };
                at = end;
                let is_key = line.get(start..end - 1).is_some_and(|name| rank(name).is_some());
                if lists > 0 || objects > MAX_DEPTH || !is_key {
                    continue;
                }
                let Some(level) = text_behind_colon(line, at).and_then(known_in_field) else { continue };
                if objects <= 1 {
                    return Some(level);
                }
                if deeper.is_none_or(|(depth, _)| objects < depth) {
                    deeper = Some((objects, level));
                }
            }
            _ => {}
        }
    }
    deeper.map(|(_, level)| level)
}

/// Returns the offset after the next unescaped quote, searching from `from`.
fn behind_quote(bytes: &[u8], from: usize) -> Option<usize> {
    let mut at = from;
    loop {
        at += memchr::memchr2(b'"', b'\\', bytes.get(at..)?)?;
        if bytes[at] == b'"' {
            return Some(at + 1);
        }
        at += 2;
    }
}

/// Returns the string value of the JSON key that ends at `offset`.
fn text_behind_colon(line: &str, at: usize) -> Option<&str> {
    let value = line.get(at..)?.trim_start().strip_prefix(':')?.trim_start().strip_prefix('"')?;
    value.split('"').next()
}

/// Returns the level of the first logfmt level key if `match_logfmt` is set. Falls back to the first level
/// keyword.
fn in_text(line: &str, with_keys: bool) -> Option<&'static str> {
    let bytes = line.as_bytes();
    // Bytes before `quoted_until` are inside the quoted value of another key.
    let (mut word, mut free_from) = (None, 0);
    let mut before = b' ';
    for (at, byte) in bytes.iter().enumerate() {
        let last = std::mem::replace(&mut before, *byte);
        match byte.to_ascii_lowercase() {
            b'l' | b's' if with_keys && last.is_ascii_whitespace() && at >= free_from => {
                if let Some(level) = behind_key(line, at) {
                    return Some(level);
                }
            }
            b'i' | b'e' | b'w' | b'd' | b't' | b'f' | b'c' if word.is_none() && opens_word(last) => {
                word = word_at(line, at);
                if word.is_some() && !with_keys {
                    return word;
                }
            }
            b'"' if with_keys && last == b'=' && at >= free_from => {
                free_from = behind_quote(bytes, at + 1).unwrap_or(at);
            }
            b'\x1b' => return in_text(&strip_ansi_codes(line), with_keys),
            _ => {}
        }
    }
    word
}

/// Returns the level if a `key=level` pair starts at `offset`.
fn behind_key(line: &str, at: usize) -> Option<&'static str> {
    let rest = line.get(at..)?;
    let end = rest.bytes().take(14).position(|byte| byte == b'=')?;
    rank(rest.get(..end)?)?;
    let value = &rest[end + 1..];
    let value = match value.strip_prefix('"') {
        Some(quoted) => quoted.split('"').next()?,
        None => value.split(|c: char| c.is_ascii_whitespace()).next()?,
    };
    known(value)
}

fn opens_word(before: u8) -> bool {
    before.is_ascii_whitespace()
        || matches!(before, b'[' | b'(' | b'{' | b'<' | b'"' | b'\'' | b'|' | b',' | b';' | b'=' | b'>')
}

/// Returns the level if a level keyword starts at `offset`. Ignores keywords that are part of a longer word,
/// a file name or a JSON key.
fn word_at(line: &str, at: usize) -> Option<&'static str> {
    const WORDS: [&str; 9] =
        ["info", "error", "warn", "warning", "debug", "err", "trace", "fatal", "critical"];
    let rest = &line.as_bytes()[at..];
    let len = rest.iter().take(9).position(|byte| !byte.is_ascii_alphabetic()).unwrap_or(rest.len().min(9));
    let is_end = match rest.get(len..) {
        None | Some([]) => true,
        Some([b'"', b':', ..]) => false,
        Some([b'.', next, ..]) => !next.is_ascii_alphanumeric(),
        Some([next, ..]) => {
            next.is_ascii() && !next.is_ascii_alphanumeric() && !matches!(next, b'_' | b'-' | b'/')
        }
    };
    let word = line.get(at..at + len).filter(|_| is_end)?;
    WORDS.iter().find(|known| known.eq_ignore_ascii_case(word)).and_then(|word| known(word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(line: &str, expected: &str) {
        assert_eq!(of(&[], line), expected, "{line}");
    }

    #[test]
    fn a_key_in_the_text_counts_before_a_word() {
        check("the error is gone, level=info", "info");
        check("msg=\"level=error\" lvl=Dbg", "debug");
        check("level=\"WARNING\" x=1", "warn");
        check("level=odd but an error", "error");
        check("level=odd", "unknown");
        check(r#"{"msg":"error","a":{"level":"debug"},"Level":"Information"}"#, "info");
        check(r#"{"a":{"b":{"level":"trc"}}}"#, "trace");
        check(r#"{"a":{"b":{"c":{"level":"trc"}}}}"#, "unknown");
        check(r#"{"all":[{"level":"trc"}],"n":1}"#, "unknown");
        check(r#"{"level":7,"log.level":"fatal"}"#, "fatal");
        check(r#"{"level":"#, "unknown");
        check(r#"{"a":{"level":"trc"},"msg":"cut o"#, "trace");
    }

    #[test]
    fn only_whole_words_count() {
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
        assert_eq!(said(&[("level", "\x1b[33mwarn\x1b[39m")]), Some("warn"));
    }

    #[test]
    fn what_is_said_counts_before_the_text() {
        assert_eq!(of(&[("level", "notice")], "an error"), "notice");
        assert_eq!(of(&[("severity_number", "18"), ("severity_text", "Warning")], ""), "warn");
        assert_eq!(of(&[("severity_number", "18")], "info"), "error");
        assert_eq!(of(&[("severity_number", "0")], "info"), "info");
        assert_eq!(said(&[("LVL", "x"), ("Level", "ERR")]), Some("error"));
        assert_eq!(said(&[("levels", "x"), ("sev", "y")]), None);
    }
}
