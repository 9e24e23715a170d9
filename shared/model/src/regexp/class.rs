//! Translates bracketed character classes such as `[^a-z[:digit:]\d]`.

use super::escape::{parse_escape, parse_perl_class, parse_unicode_property};
use super::translate::{TranslateResult, push_literal, syntax_error};

/// Translates the class at the start of `text` into `out` and returns the remaining text.
pub(super) fn translate_class<'a>(text: &'a str, out: &mut String) -> TranslateResult<&'a str> {
    let mut rest = &text[1..];
    out.push('[');
    if let Some(negated) = rest.strip_prefix('^') {
        out.push('^');
        rest = negated;
    }
    let mut is_first = true;
    while is_first || !rest.starts_with(']') {
        is_first = false;
        if let Some((set, after)) = parse_posix_class(rest)? {
            out.push_str(set);
            rest = after;
        } else if let Some((set, after)) = parse_unicode_property(rest)?.or_else(|| parse_escaped_class(rest))
        {
            out.push_str(&set);
            rest = after;
        } else {
            rest = translate_range(text, rest, out)?;
        }
    }
    out.push(']');
    Ok(&rest[1..])
}

fn parse_escaped_class(text: &str) -> Option<(String, &str)> {
    text.starts_with('\\').then(|| parse_perl_class(text)).flatten()
}

/// Parses a POSIX class, `[:name:]`. Returns `None` unless both delimiters are present.
fn parse_posix_class(text: &str) -> TranslateResult<Option<(&str, &str)>> {
    const NAMES: [&str; 14] = [
        "alnum", "alpha", "ascii", "blank", "cntrl", "digit", "graph", "lower", "print", "punct", "space",
        "upper", "word", "xdigit",
    ];
    let Some((name, after)) = text.strip_prefix("[:").and_then(|inner| inner.split_once(":]")) else {
        return Ok(None);
    };
    let posix_class = &text[..text.len() - after.len()];
    if !NAMES.contains(&name.strip_prefix('^').unwrap_or(name)) {
        return syntax_error("invalid character class range", posix_class);
    }
    Ok(Some((posix_class, after)))
}

/// Translates a single character or a character range, and returns the remaining text.
fn translate_range<'a>(class_text: &'a str, text: &'a str, out: &mut String) -> TranslateResult<&'a str> {
    let (low, mut rest) = parse_char(class_text, text)?;
    push_literal(out, low);
    // A hyphen directly before the closing bracket is a literal.
    if let Some(after_hyphen) = rest
        .strip_prefix('-')
        .filter(|after_hyphen| !after_hyphen.is_empty() && !after_hyphen.starts_with(']'))
    {
        let (high, after) = parse_char(class_text, after_hyphen)?;
        if high < low {
            return syntax_error("invalid character class range", &text[..text.len() - after.len()]);
        }
        out.push('-');
        push_literal(out, high);
        rest = after;
    }
    Ok(rest)
}

fn parse_char<'a>(class_text: &'a str, text: &'a str) -> TranslateResult<(char, &'a str)> {
    match text.chars().next() {
        None => syntax_error("missing closing ]", class_text),
        Some('\\') => parse_escape(text),
        Some(c) => Ok((c, &text[c.len_utf8()..])),
    }
}
