//! Parses the `tags` parameter of Tempo's legacy search.

use tricord_engine::Error;
use tricord_fragment::trace::{ComparisonOp, ConditionValue, SpanCondition, SpanField};

use crate::api::form::unquote;

/// Maximum number of conditions in one search.
const MAX_CONDITIONS: usize = 64;

/// Parses tags in logfmt, such as `key=value key="value with spaces"`.
///
/// # Errors
/// [`Error::BadData`] if a pair has no `=`, a quote is not closed, or there are more than [`MAX_CONDITIONS`]
/// tags.
pub(super) fn parse_legacy_tags(text: &str) -> Result<Vec<SpanCondition>, Error> {
    let invalid = |reason: &str| Error::invalid_parameter("tags", reason);
    let mut conditions = Vec::new();
    let mut rest = text.trim();
    while !rest.is_empty() {
        let (key, after_key) =
            rest.split_once('=').ok_or_else(|| invalid("expected key=value pairs separated by spaces"))?;
        let value;
        if let Some(quoted) = after_key.strip_prefix('"') {
            (value, rest) = unquote(quoted).ok_or_else(|| invalid("unterminated quoted value"))?;
        } else {
            let end = after_key.find(char::is_whitespace).unwrap_or(after_key.len());
            value = after_key[..end].to_owned();
            rest = &after_key[end..];
        }
        rest = rest.trim_start();
        conditions.push(tag_condition(key.trim(), value));
        if conditions.len() > MAX_CONDITIONS {
            return Err(invalid(&format!("number of tags exceeds the limit of {}", MAX_CONDITIONS)));
        }
    }
    Ok(conditions)
}

fn tag_condition(key: &str, value: String) -> SpanCondition {
    let field = match key {
        "name" => SpanField::Name,
        "status" | "status.code" => SpanField::Status,
        "root.name" | "rootName" => SpanField::RootName,
        "root.service.name" | "rootServiceName" => SpanField::RootServiceName,
        key => SpanField::Anywhere(key.to_owned()),
    };
    // As in Tempo, values match as substrings.
    let is_substring = field != SpanField::Status;
    SpanCondition {
        is_substring,
        ..SpanCondition::new(field, ComparisonOp::Equal, ConditionValue::Text(value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_tags_as_logfmt() {
        let conditions =
            parse_legacy_tags(r#" service.name=shop  name="GET /a b" http.status_code=500"#).unwrap();
        let describe = |condition: &SpanCondition| format!("{:?} {:?}", condition.field, condition.value);
        assert_eq!(
            conditions.iter().map(describe).collect::<Vec<_>>(),
            [
                r#"Anywhere("service.name") Text("shop")"#,
                r#"Name Text("GET /a b")"#,
                r#"Anywhere("http.status_code") Text("500")"#,
            ]
        );
        assert!(
            conditions.iter().all(|condition| condition.is_substring && condition.op == ComparisonOp::Equal)
        );
        assert!(!parse_legacy_tags("status=error").unwrap()[0].is_substring);
        assert!(parse_legacy_tags("oops").is_err());
        assert!(parse_legacy_tags("a=\"b").is_err());
    }
}
