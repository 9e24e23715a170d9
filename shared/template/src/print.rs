//! Formats values of every type, as Go's `fmt` package does.

use tricord_model::duration::format_go_duration;

use crate::budget::TextBuilder;
use crate::scalar::{FormatFlags, pad, write_float, write_integer, write_string};
use crate::text::GoString;
use crate::time::layout;
use crate::value::{IntKind, TemplateObject, Value};

/// Formats a value as `%v` does.
pub(crate) fn write_default(out: &mut TextBuilder, value: &Value<'_>) -> Result<(), String> {
    write_with_verb(out, value, 'v', FormatFlags::default())
}

/// Returns the result of formatting a value with `%v`.
pub(crate) fn to_bytes(mut out: TextBuilder, value: &Value<'_>) -> Result<Vec<u8>, String> {
    write_default(&mut out, value)?;
    Ok(out.into_bytes())
}

/// Formats the value of an action: nil is `<no value>`, and a pointer is dereferenced.
pub fn write_action_value(out: &mut TextBuilder, value: &Value<'_>) -> Result<(), String> {
    match value {
        Value::Missing | Value::Nil => out.push(b"<no value>"),
        Value::Text(text) => out.push(text),
        Value::Object(object) if !object.printed_fields().is_empty() => {
            write_struct(out, &**object, 'v', FormatFlags::default())
        }
        other => self::write_default(out, other),
    }
}

/// Concatenates values, with a space between two values if neither is a string.
pub(crate) fn join_values(
    mut out: TextBuilder,
    values: &[Value<'_>],
    write: fn(&mut TextBuilder, &Value<'_>) -> Result<(), String>,
) -> Result<Vec<u8>, String> {
    let mut after_text = true;
    for value in values {
        let is_text = matches!(value, Value::Text(_) | Value::Html(_));
        if !after_text && !is_text {
            out.push(b" ")?;
        }
        write(&mut out, value)?;
        after_text = is_text;
    }
    Ok(out.into_bytes())
}

/// Formats a value with a `printf` verb and its flags.
pub(crate) fn write_with_verb(
    out: &mut TextBuilder,
    value: &Value<'_>,
    verb: char,
    flags: FormatFlags,
) -> Result<(), String> {
    if verb == 'T' {
        let name = if value.is_nil() { "<nil>" } else { value.type_name() };
        return write_string(out, name.as_bytes(), 's', flags);
    }
    let is_string_verb = matches!(verb, 'v' | 's' | 'q' | 'x' | 'X');
    if is_string_verb && let Some(name) = stringer_text(value, flags.go_syntax) {
        return write_string(out, name.as_bytes(), verb, FormatFlags { go_syntax: false, ..flags });
    }
    match value {
        Value::Missing | Value::Nil if verb == 'v' => pad(out, b"<nil>", flags),
        Value::Missing | Value::Nil => out.push(format!("%!{verb}(<nil>)").as_bytes()),
        Value::Bool(value) if matches!(verb, 't' | 'v') => pad(out, value.to_string().as_bytes(), flags),
        Value::Int(number, IntKind::Byte) if flags.go_syntax => out.push(format!("{number:#x}").as_bytes()),
        Value::Int(number, _)
            if matches!(verb, 'v' | 'd' | 'b' | 'o' | 'O' | 'x' | 'X' | 'c' | 'q' | 'U') =>
        {
            write_integer(out, *number, verb, flags)
        }
        Value::Float(number) if matches!(verb, 'v' | 'b' | 'g' | 'G' | 'x' | 'X' | 'f' | 'F' | 'e' | 'E') => {
            write_float(out, *number, verb, flags)
        }
        Value::Text(bytes) | Value::Html(bytes) if is_string_verb => write_string(out, bytes, verb, flags),
        Value::Map(map) => {
            let delimiters = composite_delimiters(value.type_name(), "map[", "]", flags);
            write_composite(out, delimiters, &map.entries, |out, (key, value)| {
                self::write_with_verb(out, &Value::Text(GoString::Borrowed(key)), verb, flags)?;
                out.push(b":")?;
                write_element(out, value, verb, flags)
            })
        }
        Value::List(list) => {
            let items = list.items.borrow();
            let delimiters = composite_delimiters(list.type_name, "[", "]", flags);
            write_composite(out, delimiters, items.iter(), |out, value| {
                write_element(out, value, verb, flags)
            })
        }
        // Go prints the address of a nested pointer, which would differ between executions.
        Value::Object(object) if !object.printed_fields().is_empty() => {
            if value.is_pointer() {
                out.push(b"&")?;
            }
            write_struct(out, &**object, verb, flags)
        }
        // The executor never passes these to the printer.
        Value::Labels | Value::Regex(_) => Ok(()),
        _ => write_bad_verb(out, value, verb, flags),
    }
}

/// Returns the result of the `String` method, for types that have one.
fn stringer_text(value: &Value<'_>, go_syntax: bool) -> Option<String> {
    match value {
        Value::Time(time) => Some(time.to_string()),
        Value::TimePointer(time) => Some(time.to_string()),
        Value::Object(object) => object.to_text(),
        Value::DurationPointer(ns) => Some(format_go_duration(**ns)),
        Value::Int(ns, IntKind::Duration) if !go_syntax => Some(format_go_duration(*ns)),
        Value::Int(month, IntKind::Month) if !go_syntax => layout::name_at(&layout::MONTH_NAMES, month - 1),
        Value::Int(day, IntKind::Weekday) if !go_syntax => layout::name_at(&layout::WEEKDAY_NAMES, *day),
        _ => None,
    }
}

/// Writes Go's marker for a verb that does not apply to the type, such as `%!d(string=1)`.
fn write_bad_verb(
    out: &mut TextBuilder,
    value: &Value<'_>,
    verb: char,
    flags: FormatFlags,
) -> Result<(), String> {
    out.push(format!("%!{verb}({}=", value.type_name()).as_bytes())?;
    match value {
        // Print the number even if its type has a `String` method.
        Value::Int(number, _) => write_integer(out, *number, 'v', flags)?,
        other => write_with_verb(out, other, 'v', flags)?,
    }
    out.push(b")")
}

/// The prefix, separator and suffix of a composite value.
type CompositeDelimiters = (String, &'static str, &'static str);

fn composite_delimiters(
    type_name: &str,
    open: &str,
    close: &'static str,
    flags: FormatFlags,
) -> CompositeDelimiters {
    if flags.go_syntax { (format!("{type_name}{{"), ", ", "}") } else { (open.to_owned(), " ", close) }
}

fn write_element(
    out: &mut TextBuilder,
    item: &Value<'_>,
    verb: char,
    flags: FormatFlags,
) -> Result<(), String> {
    match item {
        Value::Nil | Value::Missing if flags.go_syntax => out.push(b"interface {}(nil)"),
        Value::Nil | Value::Missing => out.push(b"<nil>"),
        item => write_with_verb(out, item, verb, flags),
    }
}

fn write_composite<T>(
    out: &mut TextBuilder,
    (open, separator, close): CompositeDelimiters,
    items: impl IntoIterator<Item = T>,
    mut write: impl FnMut(&mut TextBuilder, T) -> Result<(), String>,
) -> Result<(), String> {
    out.push(open.as_bytes())?;
    for (index, item) in items.into_iter().enumerate() {
        if index > 0 {
            out.push(separator.as_bytes())?;
        }
        write(out, item)?;
    }
    out.push(close.as_bytes())
}

fn write_struct(
    out: &mut TextBuilder,
    object: &dyn TemplateObject,
    verb: char,
    flags: FormatFlags,
) -> Result<(), String> {
    let delimiters = composite_delimiters(object.type_name().trim_start_matches('*'), "{", "}", flags);
    write_composite(out, delimiters, object.printed_fields(), |out, name| {
        if flags.field_names || flags.go_syntax {
            out.push(format!("{name}:").as_bytes())?;
        }
        write_element(out, &object.field(name).map_or(Value::Nil, |(value, _)| value), verb, flags)
    })
}
