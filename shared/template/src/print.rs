//! Formats values of every type, as Go's `fmt` package does.

use crate::budget::TextBuilder;
use crate::duration;
use crate::scalar::{Flags, floating, integer, pad, text};
use crate::text::Text;
use crate::time::layout;
use crate::value::{IntKind, Object, Value};

/// Formats a value as `%v` does.
pub(crate) fn value(out: &mut TextBuilder, value: &Value<'_>) -> Result<(), String> {
    verb(out, value, 'v', Flags::default())
}

/// Returns the result of formatting a value with `%v`.
pub(crate) fn shown(mut out: TextBuilder, shown: &Value<'_>) -> Result<Vec<u8>, String> {
    value(&mut out, shown)?;
    Ok(out.into_bytes())
}

/// Formats the value of an action: nil is `<no value>`, and a pointer is dereferenced.
pub(crate) fn written(out: &mut TextBuilder, value: &Value<'_>) -> Result<(), String> {
    match value {
        Value::Missing | Value::Nil => out.push(b"<no value>"),
        Value::Text(text) => out.push(text),
        Value::Object(object) if !object.printed_fields().is_empty() => {
            fields(out, &**object, 'v', Flags::default())
        }
        other => self::value(out, other),
    }
}

/// Concatenates values, with a space between two values if neither is a string.
pub(crate) fn joined(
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
pub(crate) fn verb(out: &mut TextBuilder, value: &Value<'_>, verb: char, flags: Flags) -> Result<(), String> {
    if verb == 'T' {
        let name = if value.is_nil() { "<nil>" } else { value.type_name() };
        return text(out, name.as_bytes(), 's', flags);
    }
    let is_for_texts = matches!(verb, 'v' | 's' | 'q' | 'x' | 'X');
    if is_for_texts && let Some(name) = named(value, flags.source) {
        return text(out, name.as_bytes(), verb, Flags { source: false, ..flags });
    }
    match value {
        Value::Missing | Value::Nil if verb == 'v' => pad(out, b"<nil>", flags),
        Value::Missing | Value::Nil => out.push(format!("%!{verb}(<nil>)").as_bytes()),
        Value::Bool(value) if matches!(verb, 't' | 'v') => pad(out, value.to_string().as_bytes(), flags),
        Value::Int(number, IntKind::Byte) if flags.source => out.push(format!("{number:#x}").as_bytes()),
        Value::Int(number, _)
            if matches!(verb, 'v' | 'd' | 'b' | 'o' | 'O' | 'x' | 'X' | 'c' | 'q' | 'U') =>
        {
            integer(out, *number, verb, flags)
        }
        Value::Float(number) if matches!(verb, 'v' | 'b' | 'g' | 'G' | 'x' | 'X' | 'f' | 'F' | 'e' | 'E') => {
            floating(out, *number, verb, flags)
        }
        Value::Text(bytes) | Value::Html(bytes) if is_for_texts => text(out, bytes, verb, flags),
        Value::Map(map) => {
            let brackets = brackets(value.type_name(), "map[", "]", flags);
            parts(out, brackets, &map.entries, |out, (key, value)| {
                self::verb(out, &Value::Text(Text::Borrowed(key)), verb, flags)?;
                out.push(b":")?;
                item(out, value, verb, flags)
            })
        }
        Value::List(list) => {
            let items = list.items.borrow();
            let brackets = brackets(list.type_name, "[", "]", flags);
            parts(out, brackets, items.iter(), |out, value| item(out, value, verb, flags))
        }
        // Go prints the address of a nested pointer, which would differ between executions.
        Value::Object(object) if !object.printed_fields().is_empty() => {
            if value.is_pointer() {
                out.push(b"&")?;
            }
            fields(out, &**object, verb, flags)
        }
        // The executor never passes these to the printer.
        Value::Labels | Value::Regex(_) => Ok(()),
        _ => wrong_verb(out, value, verb, flags),
    }
}

/// Returns the result of the `String` method, for types that have one.
fn named(value: &Value<'_>, source: bool) -> Option<String> {
    match value {
        Value::Time(time) => Some(time.to_string()),
        Value::TimePointer(time) => Some(time.to_string()),
        Value::Object(object) => object.to_text(),
        Value::DurationPointer(ns) => Some(duration::show(**ns)),
        Value::Int(ns, IntKind::Duration) if !source => Some(duration::show(*ns)),
        Value::Int(month, IntKind::Month) if !source => layout::name(&layout::MONTHS, month - 1),
        Value::Int(day, IntKind::Weekday) if !source => layout::name(&layout::DAYS, *day),
        _ => None,
    }
}

/// Writes Go's marker for a verb that does not apply to the type, such as `%!d(string=1)`.
fn wrong_verb(out: &mut TextBuilder, value: &Value<'_>, wrong: char, flags: Flags) -> Result<(), String> {
    out.push(format!("%!{wrong}({}=", value.type_name()).as_bytes())?;
    match value {
        // Print the number even if its type has a `String` method.
        Value::Int(number, _) => integer(out, *number, 'v', flags)?,
        other => verb(out, other, 'v', flags)?,
    }
    out.push(b")")
}

/// The prefix, separator and suffix of a composite value.
type Brackets = (String, &'static str, &'static str);

fn brackets(type_name: &str, open: &str, close: &'static str, flags: Flags) -> Brackets {
    if flags.source { (format!("{type_name}{{"), ", ", "}") } else { (open.to_owned(), " ", close) }
}

fn item(out: &mut TextBuilder, item: &Value<'_>, shown: char, flags: Flags) -> Result<(), String> {
    match item {
        Value::Nil | Value::Missing if flags.source => out.push(b"interface {}(nil)"),
        Value::Nil | Value::Missing => out.push(b"<nil>"),
        item => verb(out, item, shown, flags),
    }
}

fn parts<T>(
    out: &mut TextBuilder,
    (open, between, close): Brackets,
    items: impl IntoIterator<Item = T>,
    mut write: impl FnMut(&mut TextBuilder, T) -> Result<(), String>,
) -> Result<(), String> {
    out.push(open.as_bytes())?;
    for (index, item) in items.into_iter().enumerate() {
        if index > 0 {
            out.push(between.as_bytes())?;
        }
        write(out, item)?;
    }
    out.push(close.as_bytes())
}

fn fields(out: &mut TextBuilder, object: &dyn Object, shown: char, flags: Flags) -> Result<(), String> {
    let brackets = brackets(object.type_name().trim_start_matches('*'), "{", "}", flags);
    parts(out, brackets, object.printed_fields(), |out, name| {
        if flags.names || flags.source {
            out.push(format!("{name}:").as_bytes())?;
        }
        item(out, &object.field(name).map_or(Value::Nil, |(value, _)| value), shown, flags)
    })
}
