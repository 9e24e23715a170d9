//! Functions on JSON text. Except for the casts and `-`, they return NULL for invalid JSON, so that they can be
//! applied to any log line.

pub(crate) mod scan;
mod tree;

use std::borrow::Cow;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::{DataFusionError, Result, exec_datafusion_err, exec_err};

use super::array::element_type;
use super::text::{argument_text, value_text};
use super::{CallContext, Input, ListInput, Output, Overload};
use tree::Json;

pub(super) const FUNCTIONS: &[Overload] = crate::overloads! {
    "json"(json: Text) -> Text = scan::value(json).map(|_| json).ok_or_else(invalid_json)?;
    "jsonb"(json: Text) -> Text = Json::parse(json).ok_or_else(invalid_json)?.to_string();
    "json_typeof"(json: Text) -> Text = scan::value(json).map(type_name);
    "json_sort_key"(json: Text) -> Bytea = Json::parse(json).map(|json| json.sort_key());
    "jsonb_pretty"(json: Text) -> Text = Json::parse(json).map(|json| format!("{json:#}"));

    "json_array_length"(json: Text) -> Int8 = scan::elements(json).map(|elements| elements.len() as i64);
    "json_array_elements"(json: Text) -> TextArray = scan::elements(json).map(Output::from_iter);
    "json_array_texts"(json: Text) -> TextArray = scan::elements(json).map(value_texts);
    "json_keys"(json: Text) -> TextArray
        = scan::members(json).map(|members| members.into_iter().map(|(key, _)| key).collect::<Output<'_>>());
    "json_values"(json: Text) -> TextArray = member_values(json).map(Output::from_iter);
    "json_value_texts"(json: Text) -> TextArray = member_values(json).map(value_texts);
    "json_path"(json: Text, path: TextArray) -> Text = follow_path(json, path);
    "json_path_as_text"(json: Text, path: TextArray) -> Text = follow_path(json, path).and_then(scan::value_text);

    "jsonb_exists"(json: Text, key: Text) -> Bool = strings(json).map(|found| found.contains(&key.into()));
    "jsonb_exists_any"(json: Text, keys: TextArray) -> Bool
        = strings(json).map(|found| keys.texts().flatten().any(|key| found.contains(&key.into())));
    "jsonb_exists_all"(json: Text, keys: TextArray) -> Bool
        = strings(json).map(|found| keys.texts().flatten().all(|key| found.contains(&key.into())));
    "jsonb_contains"(json: Text, part: Text) -> Bool
        = Json::parse(json).zip(Json::parse(part)).map(|(json, part)| json.contains(&part));
    "jsonb_concat"(left: Text, right: Text) -> Text
        = Json::parse(left).zip(Json::parse(right)).map(|(left, right)| left.concat(right).to_string());
    "jsonb_delete"(json: Text, key: Text) -> Text
        = delete_keys(json, [key].into_iter()).ok_or_else(cannot_delete)?;
    "jsonb_delete"(json: Text, keys: TextArray) -> Text
        = delete_keys(json, keys.texts().flatten()).ok_or_else(cannot_delete)?;
    "jsonb_delete"(json: Text, index: Int8) -> Text
        = Json::parse(json).and_then(|json| json.without_element(index)).ok_or_else(cannot_delete)?.to_string();
    "jsonb_set"(json: Text, path: TextArray, value: Text) -> Text = set(json, path, value, true)?;
    "jsonb_set"(json: Text, path: TextArray, value: Text, creates: Bool) -> Text = set(json, path, value, creates)?;
    "json_strip_nulls"(json: Text) -> Text = Json::parse(json).map(|json| json.without_nulls().to_string());

    // With `is_json`, text is inserted as it is. `is_spaced` puts spaces into the outermost array.
    "json_encode"[c](value: Any, is_spaced: Bool, is_json: Bool) -> Text
        = encode(value, c.argument_type(0), is_spaced, is_json, c)?;
    "json_or_null"(json: Any) -> Text = if let Input::Text(json) = json { json } else { "null" };
    "json_key"[c](key: Any) -> Text = match argument_text(key, 0, c)? {
        Some(key) => quote(&key),
        None => return exec_err!("a JSON key cannot be NULL"),
    };
};

fn invalid_json() -> DataFusionError {
    exec_datafusion_err!("invalid input syntax for type json, or more than {} levels", tree::MAX_DEPTH)
}

fn cannot_delete() -> DataFusionError {
    exec_datafusion_err!("cannot delete from a scalar, or from an object by index")
}

fn quote(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

fn type_name(value: &str) -> &'static str {
    match value.bytes().next() {
        Some(b'{') => "object",
        Some(b'[') => "array",
        Some(b'"') => "string",
        Some(b't' | b'f') => "boolean",
        Some(b'n') => "null",
        _ => "number",
    }
}

fn member_values(json: &str) -> Option<Vec<&str>> {
    Some(scan::members(json)?.into_iter().map(|(_, value)| value).collect())
}

fn value_texts(values: Vec<&str>) -> Output<'_> {
    values.into_iter().map(scan::value_text).collect()
}

fn follow_path<'a>(json: &'a str, path: ListInput<'_>) -> Option<&'a str> {
    if path.iter().len() > tree::MAX_DEPTH {
        return None;
    }
    path.texts().try_fold(scan::value(json)?, |json, step| {
        if json.starts_with('[') {
            scan::element(json, step?.parse().ok()?)
        } else {
            scan::member(json, step?)
        }
    })
}

/// Returns the strings that `?` finds: the keys of an object, the strings in an array, or the value itself.
fn strings(json: &str) -> Option<Vec<Cow<'_, str>>> {
    if let Some(members) = scan::members(json) {
        return Some(members.into_iter().map(|(key, _)| key).collect());
    }
    let values = scan::elements(json).or_else(|| Some(vec![scan::value(json)?]))?;
    Some(values.into_iter().filter_map(scan::unquote).collect())
}

fn delete_keys<'a>(json: &'a str, mut keys: impl Iterator<Item = &'a str>) -> Option<String> {
    Some(keys.try_fold(Json::parse(json)?, Json::without_key)?.to_string())
}

fn set(json: &str, path: ListInput<'_>, value: &str, creates: bool) -> Result<String> {
    let (mut json, value) = Json::parse(json).zip(Json::parse(value)).ok_or_else(invalid_json)?;
    let path: Option<Vec<&str>> = path.texts().collect();
    match path
        .filter(|_| matches!(json, Json::Array(_) | Json::Object(_)))
        .and_then(|path| json.set(&path, value, creates))
    {
        Some(()) => Ok(json.to_string()),
        None => exec_err!("cannot set a path in a scalar, a NULL path element, or a key in an array"),
    }
}

fn encode(
    value: Input<'_>,
    data_type: &DataType,
    is_spaced: bool,
    is_json: bool,
    context: &CallContext<'_>,
) -> Result<Option<String>> {
    if let Input::List(list) = value {
        let mut elements = Vec::new();
        for element in list.iter() {
            let element = encode(element, element_type(data_type), false, is_json, context)?;
            elements.push(element.unwrap_or_else(|| "null".to_owned()));
        }
        return Ok(Some(format!("[{}]", elements.join(if is_spaced { ", " } else { "," }))));
    }

    let Some(text) = value_text(value, data_type, context)? else { return Ok(None) };
    let is_number = data_type.is_numeric() && scan::value(&text).is_some();
    Ok(Some(match (value, data_type) {
        (Input::Bool(value), _) => value.to_string(),
        _ if is_json || is_number => text.into_owned(),
        (_, DataType::Timestamp(_, zone)) => {
            let offset_length = text.rsplit(['+', '-']).next().map_or(0, str::len);
            let minutes = if zone.is_some() && offset_length == 2 { ":00" } else { "" };
            quote(&(text.replacen(' ', "T", 1) + minutes))
        }
        _ => quote(&text),
    }))
}
