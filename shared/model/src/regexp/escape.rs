//! Parses backslash escapes: literal characters, Perl classes and Unicode properties.

use super::translate::{TranslateResult, syntax_error};

/// Parses an escape such as `\n`, `\x{1f600}` or `\.`. Returns the character and the remaining text.
pub(super) fn parse_escape(text: &str) -> TranslateResult<(char, &str)> {
    let after_prefix = &text[1..];
    let Some(first) = after_prefix.chars().next() else {
        return syntax_error("trailing backslash at end of expression", "");
    };
    let rest = &after_prefix[first.len_utf8()..];
    // The error quotes the part of the escape that has been consumed.
    let invalid = |rest: &str| syntax_error("invalid escape sequence", &text[..text.len() - rest.len()]);
    let literal = |c| Ok((c, rest));
    match first {
        'a' => literal('\x07'),
        'f' => literal('\x0c'),
        'n' => literal('\n'),
        'r' => literal('\r'),
        't' => literal('\t'),
        'v' => literal('\x0b'),
        // A single digit would be a backreference, which is not supported.
        '1'..='7' if !rest.starts_with(|c| ('0'..='7').contains(&c)) => invalid(rest),
        '0'..='7' => {
            let extra_digits = rest.bytes().take(2).take_while(|b| (b'0'..=b'7').contains(b)).count();
            let value =
                after_prefix[..=extra_digits].bytes().fold(0, |value, b| value * 8 + u32::from(b - b'0'));
            Ok((char::from_u32(value).unwrap_or('\0'), &rest[extra_digits..]))
        }
        'x' => parse_hex_escape(text, rest),
        c if c.is_ascii() && !c.is_ascii_alphanumeric() => literal(c),
        _ => invalid(rest),
    }
}

fn parse_hex_escape<'a>(text: &'a str, rest: &'a str) -> TranslateResult<(char, &'a str)> {
    let invalid = |consumed: usize| {
        let end = (text.len() - rest.len() + consumed).min(text.len());
        syntax_error("invalid escape sequence", text.get(..end).unwrap_or(text))
    };
    if let Some(braced) = rest.strip_prefix('{') {
        let digits = braced.bytes().take_while(u8::is_ascii_hexdigit).count();
        let is_closed = braced[digits..].starts_with('}');
        let is_too_large = is_closed && digits > 0;
        let value = u32::from_str_radix(&braced[..digits], 16).ok().and_then(char::from_u32);
        return match value.filter(|_| is_closed) {
            Some(c) => Ok((c, &braced[digits + 1..])),
            None => invalid(digits + if is_too_large { 1 } else { 2 }),
        };
    }
    let value = rest.get(..2).filter(|digits| digits.bytes().all(|b| b.is_ascii_hexdigit()));
    match value.and_then(|digits| u32::from_str_radix(digits, 16).ok()).and_then(char::from_u32) {
        Some(c) => Ok((c, &rest[2..])),
        None => invalid(rest.chars().take(2).map(char::len_utf8).sum()),
    }
}

/// Translates `\d`, `\s`, `\w` and their negations to ASCII-only classes.
pub(super) fn parse_perl_class(text: &str) -> Option<(String, &str)> {
    let set = match text.as_bytes().get(1)?.to_ascii_lowercase() {
        b'd' => "0-9",
        b's' => r"\t\n\f\r ",
        b'w' => "0-9A-Za-z_",
        _ => return None,
    };
    let negation = if text.as_bytes()[1].is_ascii_uppercase() { "^" } else { "" };
    Some((format!("[{negation}{set}]"), &text[2..]))
}

/// Translates a Unicode property: `\pL`, `\p{Greek}`, `\P…` or `\p{^…}`.
pub(super) fn parse_unicode_property(text: &str) -> TranslateResult<Option<(String, &str)>> {
    let Some(after_prefix) = text.strip_prefix("\\p").or_else(|| text.strip_prefix("\\P")) else {
        return Ok(None);
    };
    let Some(first) = after_prefix.chars().next() else {
        return syntax_error("invalid escape sequence", text);
    };
    let (name, rest) = match after_prefix.strip_prefix('{') {
        Some(braced) => match braced.split_once('}') {
            Some(name_and_rest) => name_and_rest,
            None => return syntax_error("invalid character class range", text),
        },
        None => after_prefix.split_at(first.len_utf8()),
    };
    let escape_text = &text[..text.len() - rest.len()];
    let bare_name = name.strip_prefix('^').unwrap_or(name);
    let negated = text.starts_with("\\P") != name.starts_with('^');
    let translated = format!("\\{}{{{bare_name}}}", if negated { 'P' } else { 'p' });
    let is_valid_name =
        bare_name.chars().all(|c| c == '_' || c.is_ascii_alphanumeric()) && !bare_name.is_empty();
    if !is_valid_name || regex_syntax::parse(&translated).is_err() {
        return syntax_error("invalid character class range", escape_text);
    }
    Ok(Some((translated, rest)))
}
