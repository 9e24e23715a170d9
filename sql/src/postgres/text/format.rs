//! The text of values of any type, and `format()`.

use std::borrow::Cow;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::{Result, exec_datafusion_err, exec_err};

use crate::postgres::array::{array_text, element_type};
use crate::postgres::{CallContext, Input, Output, Overload, SqlType, find_cast};
use crate::result_size::check_value_size;
use crate::schema::TEXT;

/// The keywords that cannot be used as a name everywhere.
const KEYWORDS: &str = "
    all analyse analyze and any array as asc asymmetric authorization between bigint binary bit boolean both case
    cast char character check coalesce collate collation column concurrently constraint create cross
    current_catalog current_date current_role current_schema current_time current_timestamp current_user dec
    decimal default deferrable desc distinct do else end except exists extract false fetch float for foreign
    freeze from full grant greatest group grouping having ilike in initially inner inout int integer intersect
    interval into is isnull join lateral leading least left like limit localtime localtimestamp national natural
    nchar none normalize not notnull null nullif numeric offset on only or order out outer overlaps overlay
    placing position precision primary real references returning right row select session_user setof similar
    smallint some substring symmetric table tablesample then time timestamp to trailing treat trim true union
    unique user using values varchar variadic verbose when where window with";

pub(in crate::postgres) const FORMAT: &[Overload] = &[Overload {
    name: "format",
    arguments: &[SqlType::Text, SqlType::Any],
    is_variadic: true,
    result: SqlType::Text,
    row_kernel: format,
    batch_kernel: None,
}];

/// Returns the text that PostgreSQL sends to a client for a value. Unlike in a cast, booleans are `t` and `f`.
pub(in crate::postgres) fn value_text<'a>(
    value: Input<'a>,
    data_type: &DataType,
    context: &CallContext<'_>,
) -> Result<Option<Cow<'a, str>>> {
    Ok(Some(match value {
        Input::Null => return Ok(None),
        Input::Text(text) => text.into(),
        Input::Bool(value) => Cow::Borrowed(if value { "t" } else { "f" }),
        Input::Int(number) if data_type.is_integer() => number.to_string().into(),
        Input::List(list) => array_text(list, element_type(data_type), context)?.into(),
        _ => match find_cast(data_type, &TEXT, false).map(|(_, cast)| (cast.row_kernel)(&[value], context)) {
            Some(Ok(Output::Text(text))) => text,
            _ => return exec_err!("cannot convert a value of type {data_type} to text; add a cast"),
        },
    }))
}

/// Returns the argument at `index`, cast to text.
pub(in crate::postgres) fn argument_text<'a>(
    value: Input<'a>,
    index: usize,
    context: &CallContext<'_>,
) -> Result<Option<Cow<'a, str>>> {
    match value {
        Input::Bool(value) => Ok(Some(value.to_string().into())),
        _ => value_text(value, context.argument_type(index), context),
    }
}

pub(super) fn quote_ident(name: &str) -> String {
    let is_plain = name.starts_with(|first: char| !first.is_ascii_digit())
        && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_'))
        && KEYWORDS.split_ascii_whitespace().all(|keyword| keyword != name);
    if is_plain { name.to_owned() } else { format!("\"{}\"", name.replace('"', "\"\"")) }
}

pub(super) fn quote_literal(text: &str) -> String {
    let prefix = if text.contains('\\') { "E" } else { "" };
    format!("{prefix}'{}'", text.replace('\'', "''").replace('\\', r"\\"))
}

/// Replaces the specifiers `%[position$][-][width]type`.
fn format<'a>(inputs: &[Input<'a>], context: &CallContext<'_>) -> Result<Output<'a>> {
    let Some(&Input::Text(mut rest)) = inputs.first() else { return Ok(Output::Null) };
    let invalid = || exec_datafusion_err!("invalid format() specifier; use %s, %I, %L or %%");
    let mut result = String::new();
    let mut index = 0;

    while let Some((literal, specifier)) = rest.split_once('%') {
        result.push_str(literal);
        let length =
            specifier.find(|next: char| !matches!(next, '0'..='9' | '$' | '-')).ok_or_else(invalid)?;
        let (options, tail) = specifier.split_at(length);
        let (kind, tail) = tail.split_at_checked(1).ok_or_else(invalid)?;
        rest = tail;
        if kind == "%" && options.is_empty() {
            result.push('%');
            continue;
        }

        let (position, width) = options.split_once('$').unwrap_or(("", options));
        index =
            if position.is_empty() { index + 1 } else { position.parse::<usize>().map_err(|_| invalid())? };
        let Some(value) = inputs.get(index).filter(|_| index > 0) else {
            return exec_err!("too few arguments for format()");
        };
        let text = match (kind, value_text(*value, context.argument_type(index), context)?) {
            ("s", text) => text.unwrap_or_default().into_owned(),
            ("L", text) => text.map_or("NULL".to_owned(), |text| quote_literal(&text)),
            ("I", Some(text)) => quote_ident(&text),
            ("I", None) => return exec_err!("null values cannot be formatted as an SQL identifier"),
            _ => return Err(invalid()),
        };

        let columns: usize = format!("0{}", width.trim_start_matches('-')).parse().map_err(|_| invalid())?;
        check_value_size("format()", (result.len() + text.len()) as f64 + columns as f64, false)?;
        let padding = " ".repeat(columns.saturating_sub(text.chars().count()));
        result.extend(if width.starts_with('-') { [text, padding] } else { [padding, text] });
    }
    Ok((result + rest).into())
}
