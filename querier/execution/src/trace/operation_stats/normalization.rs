//! Removes IDs and literals from span names, addresses and statements, so that few distinct values remain.

use std::borrow::Cow;

use tricord_fragment::operation_stats::OperationField;
use tricord_model::text::truncate_chars;

/// Longer values are truncated.
const MAX_VALUE_CHARS: usize = 300;
/// Only this many characters of a statement are tokenized.
const MAX_STATEMENT_CHARS: usize = 4_000;
const SQL_KEYWORDS: [&str; 12] = [
    "select", "insert", "update", "delete", "with", "call", "merge", "replace", "create", "alter", "lock",
    "truncate",
];

/// Returns the normalized value of a field.
pub(super) fn normalize_field(field: OperationField, text: &str) -> Cow<'_, str> {
    let normalized = match field {
        OperationField::Address => Cow::Borrowed(strip_url(text)),
        OperationField::Statement => Cow::Owned(normalize_statement(text)),
        // RabbitMQ's default exchange is not a queue. The routing key names the queue instead.
        OperationField::Destination if matches!(text, "<default>" | "amq.default") => return "".into(),
        OperationField::Destination => return mask_ids(text),
        _ => Cow::Borrowed(text),
    };
    match normalized {
        Cow::Borrowed(text) => truncate_chars(text, MAX_VALUE_CHARS).into(),
        Cow::Owned(text) => truncate_chars(&text, MAX_VALUE_CHARS).to_owned().into(),
    }
}

/// Returns the host and port of a URL, without credentials. Other text is unchanged.
fn strip_url(text: &str) -> &str {
    let Some((_, rest)) = text.split_once("://") else { return text };
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    authority.rsplit('@').next().unwrap_or_default()
}

fn is_id(segment: &str) -> bool {
    const MIN_HEX_ID_CHARS: usize = 8;
    let digits = segment.bytes().filter(u8::is_ascii_digit).count();
    let is_hex = segment.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-');
    digits > 0 && (digits == segment.len() || (is_hex && segment.len() >= MIN_HEX_ID_CHARS))
}

/// Replaces the path segments of a name that are numbers or hexadecimal IDs with `{id}`.
pub(super) fn mask_ids(name: &str) -> Cow<'_, str> {
    let name = truncate_chars(name, MAX_VALUE_CHARS);
    if !name.split('/').any(is_id) {
        return name.into();
    }

    let segments = name.split('/').map(|segment| if is_id(segment) { "{id}" } else { segment });
    segments.collect::<Vec<_>>().join("/").into()
}

/// Returns a SQL statement without comments and literals, or only the command of any other statement.
fn normalize_statement(text: &str) -> String {
    let mut tokens = StatementTokens { rest: truncate_chars(text, MAX_STATEMENT_CHARS) }.peekable();
    let command = tokens.peek().map_or("", |token| token.text);
    if !SQL_KEYWORDS.iter().any(|keyword| keyword.eq_ignore_ascii_case(command)) {
        let word = tokens.find(|token| token.text.starts_with(char::is_alphabetic));
        return word.map(|word| word.text.to_uppercase()).unwrap_or_default();
    }

    let mut normalized = String::new();
    for token in tokens {
        if token.follows_space && !normalized.is_empty() {
            normalized.push(' ');
        }
        normalized.push_str(token.text);

        // Collapse lists of values, and lists of rows.
        for (list, item) in [("?, ?", "?"), ("?,?", "?"), ("(?), (?)", "(?)"), ("(?),(?)", "(?)")] {
            if normalized.ends_with(list) {
                normalized.truncate(normalized.len() - list.len() + item.len());
            }
        }
    }
    normalized
}

struct StatementToken<'a> {
    /// `?` for a literal or a parameter.
    text: &'a str,
    follows_space: bool,
}

/// Splits a statement into tokens, and skips its comments.
struct StatementTokens<'a> {
    rest: &'a str,
}

/// Returns the text after the first `terminator`, or nothing if there is none.
fn skip_past<'a>(text: &'a str, terminator: &str) -> &'a str {
    text.split_once(terminator).map_or("", |(_, rest)| rest)
}

fn skip_word(text: &str) -> &str {
    text.trim_start_matches(|c: char| c.is_alphanumeric() || c == '_' || c == '.')
}

/// Returns the text after a string literal, whose opening quote is not in `text`.
fn skip_string(text: &str) -> &str {
    let mut rest = text;
    while let Some(position) = rest.find(['\'', '\\']) {
        let mut after = rest[position + 1..].chars();
        let is_escape = rest[position..].starts_with('\\') || after.as_str().starts_with('\'');
        if !is_escape {
            return after.as_str();
        }
        after.next();
        rest = after.as_str();
    }
    ""
}

impl<'a> Iterator for StatementTokens<'a> {
    type Item = StatementToken<'a>;

    fn next(&mut self) -> Option<StatementToken<'a>> {
        let mut text = self.rest.trim_start();
        while text.starts_with("--") || text.starts_with("/*") {
            text = skip_past(&text[2..], if text.starts_with("--") { "\n" } else { "*/" }).trim_start();
        }
        let follows_space = text.len() < self.rest.len();

        let first = text.chars().next()?;
        let after = &text[first.len_utf8()..];
        let (rest, is_literal) = match first {
            '\'' => (skip_string(after), true),
            '0'..='9' | '$' => (skip_word(after), true),
            '%' if after.starts_with('(') => (skip_word(skip_past(after, ")")), true),
            '%' if after.starts_with('s') => (skip_word(after), true),
            _ if first.is_alphabetic() || first == '_' => (skip_word(after), false),
            _ => (after, false),
        };

        self.rest = rest;
        let text = if is_literal { "?" } else { &text[..text.len() - rest.len()] };
        Some(StatementToken { text, follows_space })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statements_lose_their_literals_and_comments() {
        for (statement, expected) in [
            ("SELECT a1 FROM t\n WHERE b = 'it''s \\' é' AND c>1.5", "SELECT a1 FROM t WHERE b = ? AND c>?"),
            ("/* app=a */ select * from t where id in ($1, $2,$3) -- end", "select * from t where id in (?)"),
            ("INSERT INTO t (a, b) VALUES (%(a)s, %s), (3, 4)", "INSERT INTO t (a, b) VALUES (?)"),
            ("update t set a = 'unterminated", "update t set a = ?"),
            ("get cart:1665", "GET"),
            (r#"{"find": "users", "filter": {"id": 7}}"#, "FIND"),
            ("/* unterminated", ""),
        ] {
            assert_eq!(normalize_field(OperationField::Statement, statement), expected);
        }
    }

    #[test]
    fn urls_and_names_lose_their_variable_parts() {
        let address = |text| normalize_field(OperationField::Address, text);
        assert_eq!(address("https://user:secret@api.example:8443/v1?key=@"), "api.example:8443");
        assert_eq!(address("cache"), "cache");
        assert_eq!(mask_ids("GET /v1/users/17/cards/0a1b2c3d-4e5f"), "GET /v1/users/{id}/cards/{id}");
    }
}
