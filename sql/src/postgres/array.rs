//! Array functions, and the text form of arrays, such as `{a,"b c",NULL}`.

mod any;

use std::borrow::Cow;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::{Result, exec_datafusion_err, exec_err};

use super::text::value_text;
use super::{CallContext, Input, ListInput, Output, Overload, find_cast};
use crate::result_size::check_value_size;
use crate::schema::TEXT;
pub(super) use any::any_functions;
pub use any::{MAX_UNCHECKED_PATTERN_BYTES, any_function_name, is_slow_like};

pub(super) const FUNCTIONS: &[Overload] = crate::overloads! {
    "array_from_text"(text: Text) -> TextArray = Output::from_iter(parse_array(text)?);
    "array_cast_to_text"[c](array: Any) -> TextArray = cast_elements(array, &TEXT, c)?;
    // The second argument has the type of the elements, which may also be a timestamp.
    "array_cast_to_integer"[c](array: Any, _example: Any) -> Int8Array
        = cast_elements(array, c.argument_type(1), c)?;
    "array_bound"(index: Int8, minimum: Int8) -> Int8 = index.max(minimum).min(i32::MAX.into());
    "array_to_string"[c](array: Any, separator: Text) -> Text = join(array, separator, Input::Null, c)?;
    "array_to_string"[c](array: Any, separator: Text, null: Any) -> Text = join(array, separator, null, c)?;
    "array_lower"(array: Any, dimension: Int8) -> Int4 = length(array, dimension).map(|_| 1_i64);
    "array_ndims"(array: Any) -> Int8 = (1..).map_while(|index| length(array, index).map(|_| index)).last();
    "array_upper"(array: Any, dimension: Int8) -> Int4 = length(array, dimension);
    "array_subscripts"(array: Any, dimension: Int8) -> Int8Array
        = bounded_list("generate_subscripts()", 1..=length(array, dimension).unwrap_or(0))?;
};

/// Collects the elements of an array, and fails as soon as it is too large.
pub(super) fn bounded_list<'a>(
    subject: &str,
    elements: impl Iterator<Item = impl Into<Output<'a>>>,
) -> Result<Output<'a>> {
    let mut list = Vec::new();
    let mut bytes = 0;
    for element in elements {
        let element: Output<'a> = element.into();
        bytes += size_of::<Output<'_>>() + element.variable_size();
        check_value_size(subject, bytes as f64, false)?;
        list.push(element);
    }
    Ok(Output::List(list))
}

/// Returns the type of an array's elements, or `Null` for another type.
#[must_use]
pub fn element_type(array: &DataType) -> &DataType {
    match array {
        DataType::List(item) | DataType::LargeList(item) | DataType::FixedSizeList(item, _) => {
            item.data_type()
        }
        _ => &DataType::Null,
    }
}

fn cast_elements<'a>(array: Input<'a>, to: &DataType, context: &CallContext<'_>) -> Result<Output<'a>> {
    let from = element_type(context.argument_type(0));
    let (Input::List(list), Some((_, cast))) = (array, find_cast(from, to, false)) else {
        return Ok(Output::Null);
    };
    list.iter().map(|element| (cast.row_kernel)(&[element], context)).collect()
}

/// Returns the length of a dimension, which counts from 1. An empty array has no dimensions.
fn length(array: Input<'_>, dimension: i64) -> Option<i64> {
    let Input::List(list) = array else { return None };
    let first = list.iter().next().filter(|_| dimension > 0)?;
    if dimension == 1 { Some(list.iter().len() as i64) } else { length(first, dimension - 1) }
}

fn join(
    array: Input<'_>,
    separator: &str,
    null: Input<'_>,
    context: &CallContext<'_>,
) -> Result<Option<String>> {
    let mut data_type = context.argument_type(0);
    if !data_type.is_list() && !data_type.is_null() {
        return exec_err!("array_to_string() requires an array");
    }

    let mut elements = vec![array];
    while data_type.is_list() {
        let lists = elements.into_iter().filter_map(|value| match value {
            Input::List(list) => Some(list.iter()),
            _ => None,
        });
        elements = lists.flatten().collect();
        data_type = element_type(data_type);
    }

    let null = value_text(null, context.argument_type(2), context)?;
    let mut texts = Vec::new();
    for element in elements {
        texts.extend(value_text(element, data_type, context)?.or_else(|| null.clone()));
    }
    Ok(matches!(array, Input::List(_)).then(|| texts.join(separator)))
}

pub(super) fn array_text(
    list: ListInput<'_>,
    data_type: &DataType,
    context: &CallContext<'_>,
) -> Result<String> {
    let needs_quotes = |text: &str| {
        text.is_empty()
            || text.eq_ignore_ascii_case("null")
            || text.bytes().any(|byte| byte.is_ascii_whitespace() || b"{},\"\\".contains(&byte))
    };

    let mut texts = Vec::new();
    for element in list.iter() {
        texts.push(match value_text(element, data_type, context)? {
            None => Cow::Borrowed("NULL"),
            Some(text) if matches!(element, Input::List(_)) || !needs_quotes(&text) => text,
            Some(text) => format!("\"{}\"", text.replace('\\', r"\\").replace('"', "\\\"")).into(),
        });
    }
    Ok(format!("{{{}}}", texts.join(",")))
}

/// Returns the elements of a one-dimensional array in text form.
///
/// # Errors
/// Fails if the text is malformed or too large.
pub fn parse_array(text: &str) -> Result<Vec<Option<String>>> {
    check_value_size("an array", (text.matches(',').count() * size_of::<Output<'_>>()) as f64, false)?;
    split_array(text).ok_or_else(|| {
        exec_datafusion_err!("malformed array literal; expected one dimension, such as {{a,\"b c\"}}")
    })
}

fn split_array(text: &str) -> Option<Vec<Option<String>>> {
    let mut rest = text.trim_ascii().strip_prefix('{')?.strip_suffix('}')?.trim_ascii();
    let mut elements = Vec::new();
    while !rest.is_empty() {
        if !elements.is_empty() {
            rest = rest.strip_prefix(',')?.trim_ascii_start();
        }

        if let Some(quoted) = rest.strip_prefix('"') {
            let mut element = String::new();
            let mut characters = quoted.chars();
            loop {
                match characters.next()? {
                    '"' => break,
                    '\\' => element.push(characters.next()?),
                    character => element.push(character),
                }
            }
            elements.push(Some(element));
            rest = characters.as_str().trim_ascii_start();
        } else {
            let (element, tail) = rest.split_at(rest.find([',', '{', '}', '"', '\\']).unwrap_or(rest.len()));
            let element = Some(element.trim_ascii()).filter(|element| !element.is_empty())?;
            elements.push((!element.eq_ignore_ascii_case("null")).then(|| element.to_owned()));
            rest = tail;
        }
    }
    Some(elements)
}
