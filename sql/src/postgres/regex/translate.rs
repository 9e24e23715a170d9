//! Translates PostgreSQL's pattern languages.
//!
//! Regular expressions become patterns of `regex-syntax`, which also rejects back references and lookaround.
//! Its own syntax, such as `\p{Greek}` or the word boundary `\b`, passes through.

use datafusion::common::{Result, exec_err};

/// Translates a regular expression. Options at its start, such as `(?i)`, override `flags`.
pub(super) fn translate(pattern: &str, flags: &str) -> Result<String> {
    let embedded = pattern.strip_prefix("(?").and_then(|rest| rest.split_once(')'));
    let embedded = embedded.filter(|(letters, _)| letters.bytes().all(|letter| letter.is_ascii_alphabetic()));
    let (embedded_flags, mut rest) = embedded.filter(|_| !flags.contains('q')).unwrap_or(("", pattern));

    let mut result = String::from("(?s)");
    let mut stops_at_newline = false;
    for flag in flags.chars().chain(embedded_flags.chars()) {
        result.push_str(match flag {
            'i' => "(?i)",
            'c' => "(?-i)",
            'n' | 'm' => "(?m-s)",
            'p' => "(?-ms)",
            'w' => "(?ms)",
            's' => "(?s-m)",
            'x' => "(?x)",
            't' | 'q' => "(?-x)",
            'U' => "(?U)",
            _ => return exec_err!("invalid regular expression option \"{flag}\""),
        });
        if "nmpws".contains(flag) {
            stops_at_newline = "nmp".contains(flag);
        }
    }
    if flags.contains('q') || embedded_flags.contains('q') {
        return Ok(result + &regex_syntax::escape(rest));
    }

    while let Some(character) = take_char(&mut rest) {
        match character {
            '\\' => translate_escape(&mut rest, &mut result)?,
            '[' if take_prefix(&mut rest, "[:<:]]") => result.push_str(r"\b{start}"),
            '[' if take_prefix(&mut rest, "[:>:]]") => result.push_str(r"\b{end}"),
            '[' => translate_class(&mut rest, stops_at_newline, &mut result)?,
            '{' if !rest.starts_with(|next: char| next.is_ascii_digit()) => result.push_str(r"\{"),
            other => result.push(other),
        }
    }
    Ok(result)
}

fn take_char(rest: &mut &str) -> Option<char> {
    let mut characters = rest.chars();
    let first = characters.next();
    *rest = characters.as_str();
    first
}

fn take_prefix(rest: &mut &str, prefix: &str) -> bool {
    rest.strip_prefix(prefix).map(|tail| *rest = tail).is_some()
}

fn push_literal(character: char, result: &mut String) {
    if character.is_whitespace() {
        result.extend(character.escape_unicode())
    } else {
        regex_syntax::escape_into(character.encode_utf8(&mut [0; 4]), result)
    }
}

/// Translates the text after a backslash.
fn translate_escape(rest: &mut &str, result: &mut String) -> Result<()> {
    match take_char(rest) {
        None => return exec_err!("invalid regular expression: it ends with a backslash"),
        Some('d') => result.push_str("[0-9]"),
        Some('D') => result.push_str("[^0-9]"),
        Some('w') => result.push_str(r"[\p{Alphabetic}\d_]"),
        Some('W') => result.push_str(r"[^\p{Alphabetic}\d_]"),
        Some('e') => result.push_str(r"\x1b"),
        Some('m') => result.push_str(r"\b{start}"),
        Some('M') => result.push_str(r"\b{end}"),
        Some('y') => result.push_str(r"\b"),
        Some('Y') => result.push_str(r"\B"),
        Some('Z') => result.push_str(r"\z"),
        Some(letter) if letter.is_ascii_alphanumeric() => {
            result.extend(['\\', letter]);
            if "bpPuUx".contains(letter)
                && rest.starts_with('{')
                && let Some((argument, tail)) = rest.split_once('}')
            {
                result.extend([argument, "}"]);
                *rest = tail;
            }
        }
        Some(literal) => push_literal(literal, result),
    }
    Ok(())
}

/// Translates the text after `[`. PostgreSQL has no nested classes or set operators.
fn translate_class(rest: &mut &str, stops_at_newline: bool, result: &mut String) -> Result<()> {
    result.push_str(match (take_prefix(rest, "^"), stops_at_newline) {
        (true, true) => r"[^\n",
        (true, false) => "[^",
        (false, _) => "[",
    });

    let start = result.len();
    while let Some(character) = take_char(rest) {
        let is_first = result.len() == start;
        match character {
            ']' if !is_first => {
                result.push(']');
                return Ok(());
            }
            '-' if !is_first && !result.ends_with('-') => result.push('-'),
            '\\' => translate_escape(rest, result)?,
            '[' if rest.starts_with([':', '.', '=']) => {
                let Some((name, tail)) = rest.split_once(']') else { break };
                result.push_str(&named_class(name)?);
                *rest = tail;
            }
            literal => push_literal(literal, result),
        }
    }
    exec_err!("invalid regular expression: brackets [] not balanced")
}

fn named_class(name: &str) -> Result<String> {
    let class = match name {
        ":alpha:" => r"\p{Alphabetic}",
        ":alnum:" => r"\p{Alphabetic}\d",
        ":lower:" => r"\p{Lowercase}",
        ":upper:" => r"\p{Uppercase}",
        ":word:" => r"\w",
        ":space:" => r"\s",
        ":print:" => r"\P{Cc}",
        ":graph:" => r"[^\s\p{Cc}]",
        ":punct:" => r"\p{P}\p{S}",
        ":ascii:" | ":blank:" | ":cntrl:" | ":digit:" | ":xdigit:" => return Ok(format!("[{name}]")),
        _ => return exec_err!("invalid regular expression: unsupported class [{name}]"),
    };
    Ok(class.to_owned())
}

fn escape_character(escape: &str) -> Result<Option<char>> {
    match escape.chars().count() {
        0 | 1 => Ok(escape.chars().next()),
        _ => exec_err!("invalid escape string: it must be empty or one character"),
    }
}

/// Converts a `LIKE` pattern with another escape character to one that uses the backslash.
pub(super) fn like_pattern(mut pattern: &str, escape: &str) -> Result<String> {
    let escape = escape_character(escape)?;
    let mut result = String::new();
    while let Some(character) = take_char(&mut pattern) {
        if Some(character) == escape {
            let Some(literal) = take_char(&mut pattern) else {
                return exec_err!("LIKE pattern must not end with escape character");
            };
            result.extend(['\\', literal]);
        } else {
            result.extend((character == '\\').then_some('\\').into_iter().chain([character]));
        }
    }
    Ok(result)
}

/// Converts a `SIMILAR TO` pattern to a regular expression.
pub(super) fn similar_pattern(mut pattern: &str, escape: &str) -> Result<String> {
    let escape = escape_character(escape)?;
    let mut result = String::from("^(?:");
    let mut is_in_class = false;

    while let Some(character) = take_char(&mut pattern) {
        match character {
            _ if Some(character) == escape => {
                result.extend(take_char(&mut pattern).into_iter().flat_map(|escaped| ['\\', escaped]));
            }
            '\\' => result.push_str(r"\\"),
            '[' | ']' => {
                is_in_class = character == '[';
                result.push(character);
            }
            _ if is_in_class => result.push(character),
            '%' => result.push_str(".*"),
            '_' => result.push('.'),
            '(' => result.push_str("(?:"),
            '.' | '^' | '$' => result.extend(['\\', character]),
            other => result.push(other),
        }
    }
    Ok(result + ")$")
}
