//! Parses the `tags` parameter of Tempo's legacy search.

use tricord_fragment::trace::{Comparison, Condition, Field, Operand};
use tricord_proxy_engine::Error;

/// Maximum number of conditions in one search.
const MAX_CONDITIONS: usize = 64;

/// Parses tags in logfmt, such as `key=value key="value with spaces"`.
///
/// # Errors
/// [`Error::BadData`] if a pair has no `=`, a quote is not closed, or there are more than [`MAX_CONDITIONS`]
/// tags.
pub(super) fn legacy_tags(text: &str) -> Result<Vec<Condition>, Error> {
    let bad = |why: &str| Error::parameter("tags", why);
    let mut conditions = Vec::new();
    let mut rest = text.trim();
    while !rest.is_empty() {
        let (key, behind) =
            rest.split_once('=').ok_or_else(|| bad("write tags as key=value, separated by spaces"))?;
        let value;
        if let Some(quoted) = behind.strip_prefix('"') {
            let (inner, end) = unquote(quoted).ok_or_else(|| bad("a quote is not closed"))?;
            value = inner;
            rest = &quoted[end..];
        } else {
            let end = behind.find(char::is_whitespace).unwrap_or(behind.len());
            value = behind[..end].to_owned();
            rest = &behind[end..];
        }
        rest = rest.trim_start();
        conditions.push(condition(key.trim(), value));
        if conditions.len() > MAX_CONDITIONS {
            return Err(bad(&format!("there are more than {}", MAX_CONDITIONS)));
        }
    }
    Ok(conditions)
}

/// Unescapes `text` up to the closing quote. Returns the value and the offset after that quote.
fn unquote(text: &str) -> Option<(String, usize)> {
    let mut out = String::new();
    let mut chars = text.char_indices();
    while let Some((at, c)) = chars.next() {
        match c {
            '"' => return Some((out, at + 1)),
            '\\' => out.push(chars.next()?.1),
            c => out.push(c),
        }
    }
    None
}

fn condition(key: &str, value: String) -> Condition {
    let field = match key {
        "name" => Field::Name,
        "status" | "status.code" => Field::Status,
        "root.name" | "rootName" => Field::RootName,
        "root.service.name" | "rootServiceName" => Field::RootServiceName,
        key => Field::Anywhere(key.to_owned()),
    };
    // As in Tempo, values match as substrings.
    let is_part = field != Field::Status;
    Condition { is_part, ..Condition::new(field, Comparison::Equal, Operand::Text(value)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn legacy_tags_are_logfmt() {
        let conditions = legacy_tags(r#" service.name=shop  name="GET /a b" http.status_code=500"#).unwrap();
        let shown = |condition: &Condition| format!("{:?} {:?}", condition.field, condition.value);
        assert_eq!(
            conditions.iter().map(shown).collect::<Vec<_>>(),
            [
                r#"Anywhere("service.name") Text("shop")"#,
                r#"Name Text("GET /a b")"#,
                r#"Anywhere("http.status_code") Text("500")"#,
            ]
        );
        assert!(conditions.iter().all(|condition| condition.is_part && condition.op == Comparison::Equal));
        assert!(!legacy_tags("status=error").unwrap()[0].is_part);
        assert!(legacy_tags("oops").is_err());
        assert!(legacy_tags("a=\"b").is_err());
    }
}
