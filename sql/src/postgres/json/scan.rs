//! Finds the members of a JSON object or array as slices of the input, without building a tree.
//!
//! Every function validates the whole input and returns `None` if it is invalid or of another JSON type.

use std::borrow::Cow;

use serde::de::IgnoredAny;

fn skip_whitespace(text: &str) -> &str {
    text.trim_start_matches([' ', '\t', '\n', '\r'])
}

/// Splits `text` into its first JSON value and the rest, both without leading whitespace.
fn split_value(text: &str) -> Option<(&str, &str)> {
    let text = skip_whitespace(text);
    let mut values = serde_json::Deserializer::from_str(text).into_iter::<IgnoredAny>();
    values.next()?.ok()?;
    let (value, rest) = text.split_at_checked(values.byte_offset())?;
    Some((value, skip_whitespace(rest)))
}

/// Returns a JSON value of any type without the surrounding whitespace.
pub(super) fn value(json: &str) -> Option<&str> {
    split_value(json).filter(|(_, rest)| rest.is_empty()).map(|(value, _)| value)
}

/// Walks a comma-separated sequence. `read_item` consumes one item and returns the remaining text.
fn visit_items<'a>(
    json: &'a str,
    [open, close]: [char; 2],
    mut read_item: impl FnMut(&'a str) -> Option<&'a str>,
) -> Option<()> {
    let mut rest = skip_whitespace(skip_whitespace(json).strip_prefix(open)?);
    if !rest.starts_with(close) {
        rest = read_item(rest)?;
        while let Some(next) = rest.strip_prefix(',') {
            rest = read_item(next)?;
        }
    }
    skip_whitespace(rest.strip_prefix(close)?).is_empty().then_some(())
}

/// Calls `visit` with the key and the JSON text of each member of an object.
fn visit_members<'a>(json: &'a str, mut visit: impl FnMut(Cow<'a, str>, &'a str)) -> Option<()> {
    visit_items(json, ['{', '}'], |text| {
        let (key, rest) = split_value(text)?;
        let (value, rest) = split_value(rest.strip_prefix(':')?)?;
        visit(unquote(key)?, value);
        Some(rest)
    })
}

/// Returns the text of a valid JSON string, or `None` for another JSON value.
pub(super) fn unquote(value: &str) -> Option<Cow<'_, str>> {
    let text = value.strip_prefix('"')?.strip_suffix('"')?;
    if text.contains('\\') {
        serde_json::from_str::<String>(value).ok().map(Cow::Owned)
    } else {
        Some(text.into())
    }
}

/// Converts a valid JSON value to the result of `->>`.
pub(crate) fn value_text(value: &str) -> Option<Cow<'_, str>> {
    if value.starts_with('"') { unquote(value) } else { (value != "null").then_some(Cow::Borrowed(value)) }
}

/// Returns the JSON text of the first member with this key.
pub(crate) fn member<'a>(json: &'a str, key: &str) -> Option<&'a str> {
    let mut found = None;
    visit_members(json, |name, value| {
        if found.is_none() && name == key {
            found = Some(value);
        }
    })?;
    found
}

/// Returns the keys and the JSON text of the values of an object, in the order of the input.
pub(super) fn members(json: &str) -> Option<Vec<(Cow<'_, str>, &str)>> {
    let mut members = Vec::new();
    visit_members(json, |key, value| members.push((key, value)))?;
    Some(members)
}

/// Returns the JSON text of each element of an array.
pub(super) fn elements(json: &str) -> Option<Vec<&str>> {
    let mut elements = Vec::new();
    visit_items(json, ['[', ']'], |text| {
        let (element, rest) = split_value(text)?;
        elements.push(element);
        Some(rest)
    })?;
    Some(elements)
}

/// Returns the JSON text of an array element. Index 0 is the first element and -1 the last.
pub(crate) fn element(json: &str, index: i64) -> Option<&str> {
    let elements = elements(json)?;
    let index = if index < 0 { index + elements.len() as i64 } else { index };
    elements.get(usize::try_from(index).ok()?).copied()
}
