//! Writes values of all types as Go's `fmt` does.

use crate::budget::Builder;
use crate::scalar::{Flags, floating, integer, pad, text};
use crate::value::{Datum, Row, Whole};
use crate::{histogram, layout, span};

/// A value as `%v` shows it.
pub(crate) fn value(out: &mut Builder, value: &Datum) -> Result<(), String> {
    verb(out, value, 'v', Flags::default())
}

pub(crate) fn shown(shown: &Datum) -> Result<Vec<u8>, String> {
    let mut out = Builder::default();
    value(&mut out, shown)?;
    Ok(out.0)
}

/// A value as an action writes it: nothing has a text of its own, and of a pointer only what it points to is shown.
pub(crate) fn written(out: &mut Builder, value: &Datum) -> Result<(), String> {
    match value {
        Datum::Missing | Datum::Nil => out.push(b"<no value>"),
        Datum::Text(text) => out.push(text),
        Datum::Row(row) => fields(out, "template.sample", of_row(row), 'v', Flags::default()),
        other => self::value(out, other),
    }
}

/// Values one after another, with a space between two that are no texts.
pub(crate) fn joined(
    values: &[Datum],
    write: fn(&mut Builder, &Datum) -> Result<(), String>,
) -> Result<Vec<u8>, String> {
    let mut out = Builder::default();
    let mut after_text = true;
    for value in values {
        let is_text = matches!(value, Datum::Text(_) | Datum::Html(_));
        if !after_text && !is_text {
            out.push(b" ")?;
        }
        write(&mut out, value)?;
        after_text = is_text;
    }
    Ok(out.0)
}

pub(crate) fn verb(out: &mut Builder, value: &Datum, verb: char, flags: Flags) -> Result<(), String> {
    if verb == 'T' {
        let name = if value.is_nothing() { "<nil>" } else { value.type_name() };
        return text(out, name.as_bytes(), 's', flags);
    }
    let is_for_texts = matches!(verb, 'v' | 's' | 'q' | 'x' | 'X');
    if is_for_texts && let Some(name) = named(value, flags.source) {
        return text(out, name.as_bytes(), verb, Flags { source: false, ..flags });
    }
    match value {
        Datum::Missing | Datum::Nil if verb == 'v' => pad(out, b"<nil>", flags),
        Datum::Missing | Datum::Nil => out.push(format!("%!{verb}(<nil>)").as_bytes()),
        Datum::Bool(value) if matches!(verb, 't' | 'v') => pad(out, value.to_string().as_bytes(), flags),
        Datum::Whole(number, Whole::Byte) if flags.source => out.push(format!("{number:#x}").as_bytes()),
        Datum::Whole(number, _)
            if matches!(verb, 'v' | 'd' | 'b' | 'o' | 'O' | 'x' | 'X' | 'c' | 'q' | 'U') =>
        {
            integer(out, *number, verb, flags)
        }
        Datum::Float(number) if matches!(verb, 'v' | 'b' | 'g' | 'G' | 'x' | 'X' | 'f' | 'F' | 'e' | 'E') => {
            floating(out, *number, verb, flags)
        }
        Datum::Text(bytes) | Datum::Html(bytes) if is_for_texts => text(out, bytes, verb, flags),
        Datum::Labels(map) => {
            let items = map.iter().map(|(name, item)| (Datum::text(name), Datum::text(item)));
            entries(out, value.type_name(), items, verb, flags)
        }
        Datum::Arguments(arguments) => {
            let items = arguments.values.iter().map(|(name, item)| (Datum::text(name), item.clone()));
            entries(out, value.type_name(), items, verb, flags)
        }
        Datum::Samples(samples) => {
            // Go shows where they are in memory, which would be another text each time.
            let samples = samples.borrow().clone();
            list(out, value.type_name(), samples.into_iter().map(Datum::Row), verb, flags)
        }
        Datum::Floats(floats) => {
            list(out, value.type_name(), floats.iter().copied().map(Datum::Float), verb, flags)
        }
        Datum::Row(row) => {
            out.push(b"&")?;
            fields(out, "template.sample", of_row(row), verb, flags)
        }
        Datum::Root(root) => {
            let parts = [
                ("Labels", Datum::Labels(root.labels.clone())),
                ("ExternalLabels", Datum::Labels(root.external_labels.clone())),
                ("ExternalURL", Datum::Text(root.external_url.clone())),
                ("Value", root.value.clone()),
            ];
            fields(out, value.type_name(), parts, verb, flags)
        }
        _ => wrong_verb(out, value, verb, flags),
    }
}

/// The text of types that have one.
fn named(value: &Datum, source: bool) -> Option<String> {
    match value {
        Datum::Time(time) => Some(time.to_string()),
        Datum::TimePointer(time) => Some(time.to_string()),
        Datum::Histogram(histogram) => Some(histogram::describe(histogram)),
        Datum::SpanPointer(ns) => Some(span::show(**ns)),
        Datum::Whole(ns, Whole::Span) if !source => Some(span::show(*ns)),
        Datum::Whole(month, Whole::Month) if !source => layout::name(&layout::MONTHS, month - 1),
        Datum::Whole(day, Whole::Weekday) if !source => layout::name(&layout::DAYS, *day),
        _ => None,
    }
}

/// `%!d(string=1)`: Go's answer to a verb that does not fit.
fn wrong_verb(out: &mut Builder, value: &Datum, wrong: char, flags: Flags) -> Result<(), String> {
    out.push(format!("%!{wrong}({}=", value.type_name()).as_bytes())?;
    match value {
        // Without the text that its type may have.
        Datum::Whole(number, _) => integer(out, *number, 'v', flags)?,
        other => verb(out, other, 'v', flags)?,
    }
    out.push(b")")
}

fn of_row(row: &Row) -> [(&'static str, Datum); 2] {
    [("Labels", Datum::Labels(row.labels.clone())), ("Value", row.value.clone())]
}

/// What stands before, between and behind the parts of a value.
type Brackets = (String, &'static str, &'static str);

fn item(out: &mut Builder, item: &Datum, shown: char, flags: Flags) -> Result<(), String> {
    match item {
        Datum::Nil | Datum::Missing if flags.source => out.push(b"interface {}(nil)"),
        Datum::Nil | Datum::Missing => out.push(b"<nil>"),
        item => verb(out, item, shown, flags),
    }
}

fn parts<T>(
    out: &mut Builder,
    (open, between, close): Brackets,
    items: impl IntoIterator<Item = T>,
    mut write: impl FnMut(&mut Builder, T) -> Result<(), String>,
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

fn entries(
    out: &mut Builder,
    type_name: &str,
    items: impl IntoIterator<Item = (Datum, Datum)>,
    shown: char,
    flags: Flags,
) -> Result<(), String> {
    let brackets =
        if flags.source { (format!("{type_name}{{"), ", ", "}") } else { ("map[".to_owned(), " ", "]") };
    parts(out, brackets, items, |out, (name, value)| {
        verb(out, &name, shown, flags)?;
        out.push(b":")?;
        item(out, &value, shown, flags)
    })
}

fn list(
    out: &mut Builder,
    type_name: &str,
    items: impl IntoIterator<Item = Datum>,
    shown: char,
    flags: Flags,
) -> Result<(), String> {
    let brackets =
        if flags.source { (format!("{type_name}{{"), ", ", "}") } else { ("[".to_owned(), " ", "]") };
    parts(out, brackets, items, |out, value| item(out, &value, shown, flags))
}

fn fields(
    out: &mut Builder,
    type_name: &str,
    items: impl IntoIterator<Item = (&'static str, Datum)>,
    shown: char,
    flags: Flags,
) -> Result<(), String> {
    let brackets =
        if flags.source { (format!("{type_name}{{"), ", ", "}") } else { ("{".to_owned(), " ", "}") };
    parts(out, brackets, items, |out, (name, value)| {
        if flags.names || flags.source {
            out.push(format!("{name}:").as_bytes())?;
        }
        item(out, &value, shown, flags)
    })
}
