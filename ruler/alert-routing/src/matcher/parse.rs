//! Alertmanager's matcher syntax.
//!
//! The PromQL parser cannot read it: braces and the quotes around a value are optional, and a backslash is
//! literal unless it precedes `n`, `"` or another backslash.

use tricord_model::MatchOp;

/// `=~` comes before its prefix `=`.
const OPERATORS: [MatchOp; 4] = [MatchOp::Regex, MatchOp::Equal, MatchOp::NotEqual, MatchOp::NotRegex];

/// Returns whether a label name that contains `character` must be quoted.
pub(super) fn is_reserved(character: char) -> bool {
    character.is_whitespace() || "{}!=~,\\\"'`".contains(character)
}

/// Splits a list at the commas outside quotes. Each brace and a trailing comma are optional.
pub(super) fn split_list(text: &str) -> Vec<&str> {
    let text = text.strip_prefix('{').unwrap_or(text);
    let text = text.strip_suffix('}').unwrap_or(text);
    let (mut is_quoted, mut is_escaped) = (false, false);
    let is_separator = |character| {
        is_quoted ^= character == '"' && !is_escaped;
        is_escaped = character == '\\' && !is_escaped;
        character == ',' && !is_quoted
    };
    let mut items: Vec<_> = text.split(is_separator).collect();
    let last = items.pop().map(str::trim).filter(|last| !last.is_empty());
    items.extend(last);
    items
}

/// Splits a matcher into its unescaped name, its operator and its unescaped value.
pub(super) fn split_matcher(text: &str) -> Result<(String, MatchOp, String), String> {
    let text = text.trim_ascii();
    let (name, rest) = match text.strip_prefix('"') {
        Some(quoted) => {
            let (name, rest) = unescape_until_quote(quoted);
            (name, rest.ok_or("the label name has no closing quote")?)
        }
        None => {
            let (name, rest) = text.split_at(text.find(is_reserved).unwrap_or(text.len()));
            (name.to_owned(), rest)
        }
    };
    let rest = rest.trim_ascii_start();
    let (op, value) = OPERATORS
        .into_iter()
        .find_map(|op| Some((op, rest.strip_prefix(op.as_str())?.trim_ascii_start())))
        .ok_or("expected a label name, one of =, !=, =~ and !~, and a value")?;
    let quoted = value.strip_prefix('"');
    match (quoted, unescape_until_quote(quoted.unwrap_or(value))) {
        (Some(_), (value, Some(""))) | (None, (value, None)) => Ok((name, op, value)),
        (Some(_), (_, None)) => Err("the value has no closing quote".to_owned()),
        _ => Err("the value contains an unescaped double quote".to_owned()),
    }
}

/// Unescapes `text` up to the first unescaped double quote. Also returns the text after that quote, if any.
fn unescape_until_quote(text: &str) -> (String, Option<&str>) {
    let mut unescaped = String::with_capacity(text.len());
    let mut characters = text.chars();
    while let Some(character) = characters.next() {
        match character {
            '"' => return (unescaped, Some(characters.as_str())),
            '\\' => match characters.next() {
                Some('n') => unescaped.push('\n'),
                Some(escaped @ ('"' | '\\')) => unescaped.push(escaped),
                other => unescaped.extend(['\\'].into_iter().chain(other)),
            },
            _ => unescaped.push(character),
        }
    }
    (unescaped, None)
}

/// Encloses `text` in double quotes, and escapes backslashes, double quotes and newlines.
pub(super) fn quote(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n"))
}
