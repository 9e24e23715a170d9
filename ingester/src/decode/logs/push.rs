//! Decodes Loki push requests, in protobuf and JSON.

mod labels;

use std::borrow::Cow;

use tricord_model::protobuf::{self, WireError};

use super::super::json::{Json, JsonError, Quoted, Value};
use super::time::rfc3339;
use super::{Fields, Recorder, Stream, Text};
use crate::error::Error;

fn wrong(error: WireError) -> Error {
    Error::Invalid(format!("body is not a valid push request: {error}"))
}

/// Converts bytes to a string, replacing invalid UTF-8. Shippers forward whatever bytes a program wrote.
fn lossy<'a>(bytes: &'a [u8], fields: &mut Fields<'a>) -> Text<'a> {
    match std::str::from_utf8(bytes) {
        Ok(text) => Text::Sent(text),
        Err(_) => fields.make(|out| out.push_str(&String::from_utf8_lossy(bytes))),
    }
}

/// Decodes a protobuf `PushRequest` and returns the number of streams in it.
///
/// # Errors
/// [`Error::Invalid`] if the request is malformed, [`Error::TooLarge`] if the budget is exhausted.
pub fn decode_protobuf(body: &[u8], out: &mut Recorder<'_>) -> Result<usize, Error> {
    let (mut message, mut streams) = (protobuf::Fields(body), 0);
    while let Some((number, field)) = message.try_next().map_err(wrong)? {
        if number == 1 {
            streams += 1;
            stream_of_protobuf(field.try_bytes(number).map_err(wrong)?, out)?;
        }
    }
    Ok(streams)
}

fn stream_of_protobuf(bytes: &[u8], out: &mut Recorder<'_>) -> Result<(), Error> {
    let (mut labels, mut entries) = (&[][..], 0);
    let mut message = protobuf::Fields(bytes);
    while let Some((number, field)) = message.try_next().map_err(wrong)? {
        match number {
            1 => labels = field.try_bytes(number).map_err(wrong)?,
            2 => entries += 1,
            _ => {}
        }
    }
    let labels = String::from_utf8_lossy(labels);
    let pairs = match labels::parse(&labels) {
        Ok(pairs) => pairs,
        Err(reason) => {
            out.refuse(entries, reason);
            return Ok(());
        }
    };
    let stream = match Stream::new(pairs.iter().map(|(name, value)| (*name, &**value)).collect()) {
        Ok(stream) => stream,
        Err(reason) => {
            out.refuse(entries, reason);
            return Ok(());
        }
    };
    let (mut message, mut fields) = (protobuf::Fields(bytes), Fields::default());
    while let Some((number, field)) = message.try_next().map_err(wrong)? {
        if number == 2 {
            fields.clear();
            let entry = field.try_bytes(number).map_err(wrong)?;
            let (time_ns, line) = entry_of_protobuf(entry, &mut fields).map_err(wrong)?;
            match time_ns {
                Some(time_ns) => {
                    out.record(&stream, time_ns, fields.get(line), &[], &fields)?;
                }
                None => out.refuse(1, "an entry's time does not fit 64 bits of nanoseconds"),
            }
        }
    }
    Ok(())
}

/// Returns an entry's timestamp (`None` on overflow) and line, and adds its metadata to `fields`.
fn entry_of_protobuf<'a>(
    entry: &'a [u8],
    fields: &mut Fields<'a>,
) -> Result<(Option<i64>, Text<'a>), WireError> {
    let (mut seconds, mut nanos, mut line) = (0i64, 0i64, Text::Sent(""));
    let mut message = protobuf::Fields(entry);
    while let Some((number, field)) = message.try_next()? {
        match number {
            1 => {
                let mut time = protobuf::Fields(field.try_bytes(number)?);
                while let Some((number, field)) = time.try_next()? {
                    match number {
                        1 => seconds = field.try_varint(number)? as i64,
                        2 => nanos = field.try_varint(number)? as i64,
                        _ => {}
                    }
                }
            }
            2 => line = lossy(field.try_bytes(number)?, fields),
            3 => {
                let (mut name, mut value) = (Text::Sent(""), Text::Sent(""));
                let mut pair = protobuf::Fields(field.try_bytes(number)?);
                while let Some((number, field)) = pair.try_next()? {
                    match number {
                        1 => match std::str::from_utf8(field.try_bytes(number)?) {
                            Ok(sent) => name = fields.name(sent),
                            Err(_) => {
                                name = fields.made_name(&String::from_utf8_lossy(field.try_bytes(number)?))
                            }
                        },
                        2 => value = lossy(field.try_bytes(number)?, fields),
                        _ => {}
                    }
                }
                fields.push(name, value);
            }
            _ => {}
        }
    }
    let time = seconds.checked_mul(1_000_000_000).and_then(|time| time.checked_add(nanos));
    Ok((time, line))
}

/// Decodes a JSON push request and returns the number of streams in it.
///
/// # Errors
/// Same as [`decode_protobuf`].
pub fn decode_json(body: &str, out: &mut Recorder<'_>) -> Result<usize, Error> {
    let (mut json, mut is_first, mut streams) = (Json::new(body), true, 0);
    if json.value()? != Value::Object {
        return Err(Error::Invalid("body is no object with \"streams\"".to_owned()));
    }
    while let Some(name) = json.member(&mut is_first)? {
        if name.plain() != Some("streams") {
            json.skip()?;
            continue;
        }
        match json.value()? {
            Value::List => {
                let mut is_first = true;
                while json.element(&mut is_first)? {
                    streams += 1;
                    stream_of_json(&mut json, out)?;
                }
            }
            Value::Null => {}
            _ => return Err(Error::Invalid("\"streams\" is no list".to_owned())),
        }
    }
    json.end()?;
    Ok(streams)
}

/// Readers positioned at the fields of a JSON stream. The fields may come in any order, but the entries can
/// be decoded only after the labels.
#[derive(Default)]
struct Parts<'a> {
    /// The flag is true for the legacy `labels` field, which may be a string instead of an object.
    labels: Option<(Json<'a>, bool)>,
    /// The flag is true for the legacy `entries` field, whose elements are objects instead of arrays.
    entries: Option<(Json<'a>, bool)>,
}

fn stream_of_json<'a>(json: &mut Json<'a>, out: &mut Recorder<'_>) -> Result<(), Error> {
    if json.value()? != Value::Object {
        return Err(Error::Invalid("a stream is no object".to_owned()));
    }
    let (mut parts, mut is_first) = (Parts::default(), true);
    while let Some(name) = json.member(&mut is_first)? {
        match name.plain() {
            Some("stream") => parts.labels = Some((*json, false)),
            Some("labels") => parts.labels = Some((*json, true)),
            Some("values") => parts.entries = Some((*json, false)),
            Some("entries") => parts.entries = Some((*json, true)),
            _ => {}
        }
        json.skip()?;
    }
    let Some((mut entries, are_objects)) = parts.entries else { return Ok(()) };
    let labels =
        match parts.labels.map_or(Ok(Vec::new()), |(labels, is_text)| labels_of_json(labels, is_text)) {
            Ok(labels) => labels,
            Err(reason) => return refuse_all(entries, reason, out),
        };
    let stream = match Stream::new(labels.iter().map(|(name, value)| (&**name, &**value)).collect()) {
        Ok(stream) => stream,
        Err(reason) => return refuse_all(entries, reason, out),
    };
    match entries.value()? {
        Value::List => {}
        Value::Null => return Ok(()),
        _ => return Err(Error::Invalid("the values of a stream are no list".to_owned())),
    }
    let (mut fields, mut is_first) = (Fields::default(), true);
    while entries.element(&mut is_first)? {
        fields.clear();
        let mut entry = entries;
        entries.skip()?;
        let read = if are_objects {
            old_entry(&mut entry, &mut fields)
        } else {
            self::entry(&mut entry, &mut fields)
        };
        match read? {
            Ok((time_ns, line)) => {
                out.record(&stream, time_ns, fields.get(line), &[], &fields)?;
            }
            Err(reason) => out.refuse(1, reason),
        }
    }
    Ok(())
}

/// Counts all entries of a stream as rejected.
fn refuse_all(mut entries: Json<'_>, reason: String, out: &mut Recorder<'_>) -> Result<(), Error> {
    let (mut count, mut is_first) = (0, true);
    if entries.value()? == Value::List {
        while entries.element(&mut is_first)? {
            entries.skip()?;
            count += 1;
        }
    }
    out.refuse(count, reason);
    Ok(())
}

type Owned<'a> = Vec<(Cow<'a, str>, Cow<'a, str>)>;

/// Decodes labels from an object or, if `is_legacy` is set, also from a string such as `{a="b"}`.
fn labels_of_json(mut json: Json<'_>, may_be_text: bool) -> Result<Owned<'_>, String> {
    let broken = |error: JsonError| error.to_string();
    let (mut labels, mut is_first) = (Vec::new(), true);
    match json.value().map_err(broken)? {
        Value::Object => {}
        Value::Null => return Ok(labels),
        Value::Text(text) if may_be_text => {
            let text = text.text();
            let pairs = labels::parse(&text)?;
            let owned = |(name, value): (&str, Cow<'_, str>)| {
                (Cow::Owned(name.to_owned()), Cow::Owned(value.into_owned()))
            };
            return Ok(pairs.into_iter().map(owned).collect());
        }
        _ => return Err("the labels of a stream are no object".to_owned()),
    }
    while let Some(name) = json.member(&mut is_first).map_err(broken)? {
        let value = match json.value().map_err(broken)? {
            Value::Text(value) => value.text(),
            Value::Number(number) => Cow::Borrowed(number),
            Value::Bool(value) => Cow::Borrowed(if value { "true" } else { "false" }),
            Value::Null => continue,
            _ => return Err(format!("label {:?} is no text", super::short(&name.text()))),
        };
        labels::check_count(labels.len())?;
        labels.push((name.text(), value));
    }
    Ok(labels)
}

/// An entry's timestamp and line, or the rejection reason.
type Entry<'a> = Result<(i64, Text<'a>), String>;

fn sent<'a>(text: Quoted<'a>, fields: &mut Fields<'a>) -> Text<'a> {
    text.plain().map_or_else(|| fields.make(|out| text.push_to(out)), Text::Sent)
}

/// Reads `["<nanoseconds>", "<line>", {<metadata>}]`.
fn entry<'a>(json: &mut Json<'a>, fields: &mut Fields<'a>) -> Result<Entry<'a>, JsonError> {
    let mut is_first = true;
    if json.value()? != Value::List {
        return Ok(Err("an entry is no list of a time and a line".to_owned()));
    }
    let mut part = || if json.element(&mut is_first)? { json.value().map(Some) } else { Ok(None) };
    let time = match part()? {
        Some(Value::Text(text)) => text.plain().and_then(|text| text.parse::<i64>().ok()),
        _ => None,
    };
    let Some(time_ns) = time else {
        return Ok(Err("an entry's time is no text with nanoseconds since 1970".to_owned()));
    };
    let Some(Value::Text(line)) = part()? else {
        return Ok(Err("an entry has no line that is a text".to_owned()));
    };
    let line = sent(line, fields);
    let metadata = part()?;
    match metadata {
        None | Some(Value::Null) => {}
        Some(Value::Object) => {
            if let Err(reason) = metadata_of_json(json, fields)? {
                return Ok(Err(reason));
            }
        }
        Some(_) => return Ok(Err("an entry's metadata is no object".to_owned())),
    }
    Ok(Ok((time_ns, line)))
}

fn metadata_of_json<'a>(
    json: &mut Json<'a>,
    fields: &mut Fields<'a>,
) -> Result<Result<(), String>, JsonError> {
    let mut is_first = true;
    while let Some(name) = json.member(&mut is_first)? {
        let Value::Text(value) = json.value()? else {
            return Ok(Err(format!("metadata {:?} is no text", super::short(&name.text()))));
        };
        let name = match name.plain() {
            Some(name) => fields.name(name),
            None => fields.made_name(&name.text()),
        };
        let value = sent(value, fields);
        fields.push(name, value);
    }
    Ok(Ok(()))
}

/// Reads `{"ts": "<RFC 3339>", "line": "<line>"}`, the format of early Loki clients.
fn old_entry<'a>(json: &mut Json<'a>, fields: &mut Fields<'a>) -> Result<Entry<'a>, JsonError> {
    let (mut time, mut line, mut is_first) = (None, None, true);
    if json.value()? != Value::Object {
        return Ok(Err("an entry is no object with \"ts\" and \"line\"".to_owned()));
    }
    while let Some(name) = json.member(&mut is_first)? {
        match (name.plain(), *json) {
            (Some("ts"), mut at) => {
                time = if let Value::Text(text) = at.value()? { rfc3339(&text.text()) } else { None }
            }
            (Some("line"), mut at) => {
                line = if let Value::Text(text) = at.value()? { Some(text) } else { None }
            }
            _ => {}
        }
        json.skip()?;
    }
    Ok(match (time, line) {
        (Some(time_ns), Some(line)) => Ok((time_ns, sent(line, fields))),
        _ => Err("an entry has no \"ts\" with a time or no \"line\" with a text".to_owned()),
    })
}
