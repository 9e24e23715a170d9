//! Decodes Loki push requests, in protobuf and JSON.

mod labels;

use std::borrow::Cow;

use tricord_model::protobuf::{self, WireError};

use super::super::json::{JsonError, JsonReader, JsonToken, RawString};
use super::time::parse_rfc3339;
use super::{FieldText, LogStream, RecordCollector, RecordFields};
use crate::error::Error;

fn invalid_request(error: WireError) -> Error {
    Error::Invalid(format!("body is not a valid push request: {error}"))
}

/// Converts bytes to a string, replacing invalid UTF-8. Shippers forward whatever bytes a program wrote.
fn lossy_text<'a>(bytes: &'a [u8], fields: &mut RecordFields<'a>) -> FieldText<'a> {
    match std::str::from_utf8(bytes) {
        Ok(text) => FieldText::Borrowed(text),
        Err(_) => fields.write_text(|out| out.push_str(&String::from_utf8_lossy(bytes))),
    }
}

/// Decodes a protobuf `PushRequest` and returns the number of streams in it.
///
/// # Errors
/// [`Error::Invalid`] if the request is malformed, [`Error::TooLarge`] if the budget is exhausted.
pub fn decode_protobuf(body: &[u8], collector: &mut RecordCollector<'_>) -> Result<usize, Error> {
    let mut message = protobuf::ProtoFields(body);
    let mut streams = 0;
    while let Some((number, field)) = message.try_next().map_err(invalid_request)? {
        if number == 1 {
            streams += 1;
            decode_protobuf_stream(field.try_bytes(number).map_err(invalid_request)?, collector)?;
        }
    }
    Ok(streams)
}

fn decode_protobuf_stream(bytes: &[u8], collector: &mut RecordCollector<'_>) -> Result<(), Error> {
    let mut labels = &[][..];
    let mut entries = 0;
    let mut message = protobuf::ProtoFields(bytes);
    while let Some((number, field)) = message.try_next().map_err(invalid_request)? {
        match number {
            1 => labels = field.try_bytes(number).map_err(invalid_request)?,
            2 => entries += 1,
            _ => {}
        }
    }

    let labels = String::from_utf8_lossy(labels);
    let pairs = match labels::parse(&labels) {
        Ok(pairs) => pairs,
        Err(reason) => {
            collector.reject(entries, reason);
            return Ok(());
        }
    };

    let stream = match LogStream::new(pairs.iter().map(|(name, value)| (*name, &**value)).collect()) {
        Ok(stream) => stream,
        Err(reason) => {
            collector.reject(entries, reason);
            return Ok(());
        }
    };

    let mut message = protobuf::ProtoFields(bytes);
    let mut fields = RecordFields::default();
    while let Some((number, field)) = message.try_next().map_err(invalid_request)? {
        if number == 2 {
            fields.clear();
            let entry = field.try_bytes(number).map_err(invalid_request)?;
            let (time_ns, line) = decode_protobuf_entry(entry, &mut fields).map_err(invalid_request)?;
            match time_ns {
                Some(time_ns) => {
                    collector.push_record(&stream, time_ns, fields.get(line), &[], &fields)?;
                }
                None => collector.reject(1, "entry timestamp does not fit in 64-bit nanoseconds"),
            }
        }
    }
    Ok(())
}

/// Returns an entry's timestamp (`None` on overflow) and line, and adds its metadata to `fields`.
fn decode_protobuf_entry<'a>(
    entry: &'a [u8],
    fields: &mut RecordFields<'a>,
) -> Result<(Option<i64>, FieldText<'a>), WireError> {
    let mut seconds = 0i64;
    let mut nanos = 0i64;
    let mut line = FieldText::Borrowed("");
    let mut message = protobuf::ProtoFields(entry);
    while let Some((number, field)) = message.try_next()? {
        match number {
            1 => {
                let mut time = protobuf::ProtoFields(field.try_bytes(number)?);
                while let Some((number, field)) = time.try_next()? {
                    match number {
                        1 => seconds = field.try_varint(number)? as i64,
                        2 => nanos = field.try_varint(number)? as i64,
                        _ => {}
                    }
                }
            }
            2 => line = lossy_text(field.try_bytes(number)?, fields),
            3 => {
                let mut name = FieldText::Borrowed("");
                let mut value = FieldText::Borrowed("");
                let mut pair = protobuf::ProtoFields(field.try_bytes(number)?);
                while let Some((number, field)) = pair.try_next()? {
                    match number {
                        1 => match std::str::from_utf8(field.try_bytes(number)?) {
                            Ok(key) => name = fields.sanitize_name(key),
                            Err(_) => {
                                name = fields
                                    .sanitize_name_copied(&String::from_utf8_lossy(field.try_bytes(number)?))
                            }
                        },
                        2 => value = lossy_text(field.try_bytes(number)?, fields),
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
pub fn decode_json(body: &str, collector: &mut RecordCollector<'_>) -> Result<usize, Error> {
    let mut json = JsonReader::new(body);
    let mut is_first = true;
    let mut streams = 0;
    if json.next_token()? != JsonToken::Object {
        return Err(Error::Invalid("body must be a JSON object with a \"streams\" field".to_owned()));
    }

    while let Some(name) = json.next_member(&mut is_first)? {
        if name.as_unescaped() != Some("streams") {
            json.skip_value()?;
            continue;
        }

        match json.next_token()? {
            JsonToken::Array => {
                let mut is_first = true;
                while json.next_element(&mut is_first)? {
                    streams += 1;
                    decode_json_stream(&mut json, collector)?;
                }
            }
            JsonToken::Null => {}
            _ => return Err(Error::Invalid("\"streams\" must be an array".to_owned())),
        }
    }

    json.expect_end()?;
    Ok(streams)
}

/// Readers positioned at the fields of a JSON stream. The fields may come in any order, but the entries can
/// be decoded only after the labels.
#[derive(Default)]
struct StreamFields<'a> {
    /// The flag is true for the legacy `labels` field, which may be a string instead of an object.
    labels: Option<(JsonReader<'a>, bool)>,
    /// The flag is true for the legacy `entries` field, whose elements are objects instead of arrays.
    entries: Option<(JsonReader<'a>, bool)>,
}

fn decode_json_stream<'a>(
    json: &mut JsonReader<'a>,
    collector: &mut RecordCollector<'_>,
) -> Result<(), Error> {
    if json.next_token()? != JsonToken::Object {
        return Err(Error::Invalid("each stream must be a JSON object".to_owned()));
    }

    let mut stream_fields = StreamFields::default();
    let mut is_first = true;
    while let Some(name) = json.next_member(&mut is_first)? {
        match name.as_unescaped() {
            Some("stream") => stream_fields.labels = Some((*json, false)),
            Some("labels") => stream_fields.labels = Some((*json, true)),
            Some("values") => stream_fields.entries = Some((*json, false)),
            Some("entries") => stream_fields.entries = Some((*json, true)),
            _ => {}
        }
        json.skip_value()?;
    }

    let Some((mut entries, is_legacy)) = stream_fields.entries else { return Ok(()) };
    let labels = match stream_fields
        .labels
        .map_or(Ok(Vec::new()), |(labels, is_legacy_labels)| decode_json_labels(labels, is_legacy_labels))
    {
        Ok(labels) => labels,
        Err(reason) => return reject_all_entries(entries, reason, collector),
    };
    let stream = match LogStream::new(labels.iter().map(|(name, value)| (&**name, &**value)).collect()) {
        Ok(stream) => stream,
        Err(reason) => return reject_all_entries(entries, reason, collector),
    };

    match entries.next_token()? {
        JsonToken::Array => {}
        JsonToken::Null => return Ok(()),
        _ => return Err(Error::Invalid("the values of a stream must be an array".to_owned())),
    }

    let mut fields = RecordFields::default();
    let mut is_first = true;
    while entries.next_element(&mut is_first)? {
        fields.clear();
        let mut entry = entries;
        entries.skip_value()?;
        let parsed = if is_legacy {
            decode_legacy_entry(&mut entry, &mut fields)
        } else {
            self::decode_json_entry(&mut entry, &mut fields)
        };

        match parsed? {
            Ok((time_ns, line)) => {
                collector.push_record(&stream, time_ns, fields.get(line), &[], &fields)?;
            }
            Err(reason) => collector.reject(1, reason),
        }
    }
    Ok(())
}

/// Counts all entries of a stream as rejected.
fn reject_all_entries(
    mut entries: JsonReader<'_>,
    reason: String,
    collector: &mut RecordCollector<'_>,
) -> Result<(), Error> {
    let mut count = 0;
    let mut is_first = true;
    if entries.next_token()? == JsonToken::Array {
        while entries.next_element(&mut is_first)? {
            entries.skip_value()?;
            count += 1;
        }
    }
    collector.reject(count, reason);
    Ok(())
}

type CowLabels<'a> = Vec<(Cow<'a, str>, Cow<'a, str>)>;

/// Decodes labels from an object or, if `is_legacy` is set, also from a string such as `{a="b"}`.
fn decode_json_labels(mut json: JsonReader<'_>, is_legacy: bool) -> Result<CowLabels<'_>, String> {
    let to_reason = |error: JsonError| error.to_string();
    let mut labels = Vec::new();
    let mut is_first = true;
    match json.next_token().map_err(to_reason)? {
        JsonToken::Object => {}
        JsonToken::Null => return Ok(labels),
        JsonToken::String(text) if is_legacy => {
            let text = text.unescape();
            let pairs = labels::parse(&text)?;
            let owned = |(name, value): (&str, Cow<'_, str>)| {
                (Cow::Owned(name.to_owned()), Cow::Owned(value.into_owned()))
            };
            return Ok(pairs.into_iter().map(owned).collect());
        }
        _ => return Err("stream labels must be a JSON object".to_owned()),
    }

    while let Some(name) = json.next_member(&mut is_first).map_err(to_reason)? {
        let value = match json.next_token().map_err(to_reason)? {
            JsonToken::String(value) => value.unescape(),
            JsonToken::Number(number) => Cow::Borrowed(number),
            JsonToken::Bool(value) => Cow::Borrowed(if value { "true" } else { "false" }),
            JsonToken::Null => continue,
            _ => {
                return Err(format!(
                    "the value of label {:?} must be a string",
                    super::truncate_for_message(&name.unescape())
                ));
            }
        };

        labels::check_count(labels.len())?;
        labels.push((name.unescape(), value));
    }
    Ok(labels)
}

/// An entry's timestamp and line, or the rejection reason.
type EntryResult<'a> = Result<(i64, FieldText<'a>), String>;

fn unescaped_text<'a>(text: RawString<'a>, fields: &mut RecordFields<'a>) -> FieldText<'a> {
    text.as_unescaped().map_or_else(|| fields.write_text(|out| text.unescape_into(out)), FieldText::Borrowed)
}

/// Reads `["<nanoseconds>", "<line>", {<metadata>}]`.
fn decode_json_entry<'a>(
    json: &mut JsonReader<'a>,
    fields: &mut RecordFields<'a>,
) -> Result<EntryResult<'a>, JsonError> {
    let mut is_first = true;
    if json.next_token()? != JsonToken::Array {
        return Ok(Err("entry must be an array of a timestamp and a line".to_owned()));
    }

    let mut next_item =
        || if json.next_element(&mut is_first)? { json.next_token().map(Some) } else { Ok(None) };
    let time = match next_item()? {
        Some(JsonToken::String(text)) => text.as_unescaped().and_then(|text| text.parse::<i64>().ok()),
        _ => None,
    };
    let Some(time_ns) = time else {
        return Ok(Err("entry timestamp must be a string of nanoseconds since the Unix epoch".to_owned()));
    };

    let Some(JsonToken::String(line)) = next_item()? else {
        return Ok(Err("entry line is missing or is not a string".to_owned()));
    };
    let line = unescaped_text(line, fields);

    let metadata = next_item()?;
    match metadata {
        None | Some(JsonToken::Null) => {}
        Some(JsonToken::Object) => {
            if let Err(reason) = decode_json_metadata(json, fields)? {
                return Ok(Err(reason));
            }
        }
        Some(_) => return Ok(Err("entry metadata must be a JSON object".to_owned())),
    }

    Ok(Ok((time_ns, line)))
}

fn decode_json_metadata<'a>(
    json: &mut JsonReader<'a>,
    fields: &mut RecordFields<'a>,
) -> Result<Result<(), String>, JsonError> {
    let mut is_first = true;
    while let Some(name) = json.next_member(&mut is_first)? {
        let JsonToken::String(value) = json.next_token()? else {
            return Ok(Err(format!(
                "the value of metadata field {:?} must be a string",
                super::truncate_for_message(&name.unescape())
            )));
        };

        let name = match name.as_unescaped() {
            Some(name) => fields.sanitize_name(name),
            None => fields.sanitize_name_copied(&name.unescape()),
        };
        let value = unescaped_text(value, fields);
        fields.push(name, value);
    }
    Ok(Ok(()))
}

/// Reads `{"ts": "<RFC 3339>", "line": "<line>"}`, the format of early Loki clients.
fn decode_legacy_entry<'a>(
    json: &mut JsonReader<'a>,
    fields: &mut RecordFields<'a>,
) -> Result<EntryResult<'a>, JsonError> {
    let mut time = None;
    let mut line = None;
    let mut is_first = true;
    if json.next_token()? != JsonToken::Object {
        return Ok(Err("entry must be an object with \"ts\" and \"line\"".to_owned()));
    }

    while let Some(name) = json.next_member(&mut is_first)? {
        match (name.as_unescaped(), *json) {
            (Some("ts"), mut value_reader) => {
                time = if let JsonToken::String(text) = value_reader.next_token()? {
                    parse_rfc3339(&text.unescape())
                } else {
                    None
                }
            }
            (Some("line"), mut value_reader) => {
                line =
                    if let JsonToken::String(text) = value_reader.next_token()? { Some(text) } else { None }
            }
            _ => {}
        }
        json.skip_value()?;
    }

    Ok(match (time, line) {
        (Some(time_ns), Some(line)) => Ok((time_ns, unescaped_text(line, fields))),
        _ => Err("entry must have an RFC 3339 timestamp in \"ts\" and a string in \"line\"".to_owned()),
    })
}
