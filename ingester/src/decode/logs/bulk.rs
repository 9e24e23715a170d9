//! Decodes Elasticsearch bulk requests, in which each action line is followed by a document line.
//!
//! A document is flattened into fields, with nested keys joined by underscores. One field becomes the log
//! line, one the timestamp and some become stream labels. The rest become metadata.

use std::borrow::Cow;
use std::ops::RangeInclusive;

use tricord_model::format_timestamp;

use super::super::json::{JsonError, JsonReader, JsonToken, push_quoted};
use super::document::{MAX_FLATTENED_DEPTH, edit_fields};
use super::fields::{append_key, oversized_reason};
use super::time::{parse_epoch_timestamp, parse_rfc3339};
use super::{
    FieldText, LabelPairs, LogStream, RecordCollector, RecordFields, is_field_or_duplicate, recycle_pairs,
    sort_fields,
};
use crate::error::Error;

/// Estimated bytes that each action adds to the response.
const RESPONSE_ITEM_BYTES: usize = 64;
/// Estimated additional response bytes for a failed action. A reason of variable length is charged
/// separately.
const FAILED_ITEM_BYTES: usize = 128;

/// Assigns roles to the fields of a document, by their flattened names.
#[derive(Clone, Debug)]
pub struct FieldMapping {
    /// Candidates for the log line. The first that the document has is used.
    message: Vec<String>,
    /// Candidates for the timestamp.
    time: Vec<String>,
    /// Fields that become stream labels.
    stream: Vec<String>,
    /// Whether the client set `_stream_fields`. If so, those fields become labels even if they match
    /// `ignored`.
    has_explicit_stream: bool,
    /// Fields to drop. A trailing `*` matches any suffix.
    ignored: Vec<String>,
}

impl Default for FieldMapping {
    fn default() -> Self {
        let names = |names: &[&str]| names.iter().map(|name| metadata_name(name)).collect();
        Self {
            message: names(&["message", "log", "msg"]),
            time: names(&["@timestamp"]),
            // These identify the application, not its instance. Otherwise each pod would be a separate
            // stream.
            stream: names(&[
                "service.name",
                "service",
                "app",
                "application",
                "job",
                "container.name",
                "kubernetes.namespace",
                "kubernetes.namespace_name",
                "kubernetes.container.name",
                "kubernetes.container_name",
                "kubernetes.labels.app",
                "host",
                "host.name",
                "hostname",
            ]),
            has_explicit_stream: false,
            ignored: Vec::new(),
        }
    }
}

/// Converts a document key to its metadata name.
fn metadata_name(name: &str) -> String {
    let mut fields = RecordFields::default();
    let name = fields.sanitize_name_copied(name);
    fields.get(name).to_owned()
}

/// Returns the metadata names that an entry of `ignore_fields` can refer to. The names differ if a key has
/// leading or repeated punctuation. For example, `a._b` becomes `a_b` if it is a single key, but `a__b` if it
/// is the key `_b` nested in `a`.
fn ignored_names(entry: &str) -> [String; 3] {
    let (path, wildcard) = entry.strip_suffix('*').map_or((entry, ""), |path| (path, "*"));
    let mut single = String::new();
    let mut nested = String::new();
    append_key(path, false, &mut single);
    for (index, key) in path.split('.').enumerate() {
        append_key(key, index > 0, &mut nested);
    }
    [metadata_name(path), single, nested].map(|name| name + wildcard)
}

impl FieldMapping {
    /// Applies a query parameter whose value is a comma-separated list of field names. Returns false if the
    /// parameter is unknown.
    pub fn set_parameter(&mut self, parameter: &str, names: &str) -> bool {
        let entries = || names.split(',').map(str::trim).filter(|name| !name.is_empty());
        let list = match parameter {
            "_msg_field" => &mut self.message,
            "_time_field" => &mut self.time,
            "_stream_fields" => {
                self.has_explicit_stream |= entries().next().is_some();
                &mut self.stream
            }
            "ignore_fields" => {
                self.ignored = entries().flat_map(ignored_names).collect();
                self.ignored.dedup();
                return true;
            }
            _ => return false,
        };

        if entries().next().is_some() {
            *list = entries().map(metadata_name).collect();
        }
        true
    }

    fn is_ignored(&self, name: &str) -> bool {
        self.ignored.iter().any(|ignored| match ignored.strip_suffix('*') {
            Some(prefix) => name.starts_with(prefix),
            None => is_field_or_duplicate(name, ignored),
        })
    }

    /// Removes the ignored fields from `json`, which must be valid. Returns `None` if nothing was removed.
    /// `outer` is the name of the field that holds `json`, or `None` for a top-level document.
    fn without_ignored(&self, json: &str, outer: Option<&str>) -> Option<String> {
        if self.ignored.is_empty() || !json.contains('{') {
            return None;
        }
        let edited = edit_fields(json, outer, &mut |name, _| self.is_ignored(name).then(String::new));
        edited.is_changed.then_some(edited.text)
    }
}

/// The result of each bulk action: the record's timestamp in milliseconds, or the rejection reason.
#[derive(Debug, Default)]
pub struct ItemResults(Vec<(&'static str, Result<i64, Cow<'static, str>>)>);

impl ItemResults {
    /// Renders the response body. If `accepted` is set, records with timestamps outside it are reported as
    /// rejected by the shards.
    ///
    /// Some clients search the body as text, so it has no whitespace between tokens, and `errors` directly
    /// precedes `items`.
    #[must_use]
    pub fn to_response_body(&self, accepted: Option<&RangeInclusive<i64>>) -> String {
        let mut items = String::new();
        let mut has_errors = false;
        for (action, result) in &self.0 {
            items.push_str(if items.is_empty() { "{\"" } else { ",{\"" });
            items.push_str(action);

            let rejection = match result {
                Ok(time_ms) => {
                    accepted.and_then(|accepted| timestamp_rejection(*time_ms, accepted)).map(Cow::Owned)
                }
                Err(reason) => Some(Cow::Borrowed(&**reason)),
            };
            let Some(reason) = rejection else {
                items.push_str("\":{\"status\":201}}");
                continue;
            };

            has_errors = true;
            items.push_str(
                "\":{\"status\":400,\"error\":{\"type\":\"document_parsing_exception\",\"reason\":",
            );
            push_quoted(&reason, &mut items);
            items.push_str("}}}");
        }

        format!("{{\"took\":1,\"errors\":{has_errors},\"items\":[{items}]}}")
    }
}

/// Returns the rejection reason for a timestamp outside `accepted`.
fn timestamp_rejection(time_ms: i64, accepted: &RangeInclusive<i64>) -> Option<String> {
    if accepted.contains(&time_ms) {
        return None;
    }
    let time = format_timestamp(time_ms);
    let earliest = format_timestamp(*accepted.start());
    let latest = format_timestamp(*accepted.end());
    Some(match time_ms < *accepted.start() {
        true => format!("timestamp {time} is before the retention horizon {earliest}"),
        false => {
            format!("timestamp {time} is after the latest accepted time {latest}; check the client's clock")
        }
    })
}

/// Decodes a bulk request and records the result of each action in `items`.
///
/// # Errors
/// [`Error::Invalid`] if an action line is malformed or its document is missing, because the remaining lines
/// then cannot be interpreted. [`Error::TooLarge`] if the budget is exhausted.
pub fn decode(
    body: &str,
    mapping: &FieldMapping,
    collector: &mut RecordCollector<'_>,
    items: &mut ItemResults,
) -> Result<(), Error> {
    let mut lines = body.split('\n').map(str::trim).filter(|line| !line.is_empty());
    let mut fields = RecordFields::default();
    let mut pairs = Vec::new();
    while let Some(line) = lines.next() {
        collector.budget.charge(RESPONSE_ITEM_BYTES)?;
        let action = parse_action(line)?;
        if action == "delete" {
            collector.budget.charge(FAILED_ITEM_BYTES)?;
            items.0.push((action, Err("deleting individual log records is not supported".into())));
            continue;
        }

        let document = lines.next().ok_or_else(|| {
            Error::Invalid(format!("body ends after action {action:?}; expected a document line"))
        })?;
        if action == "update" {
            const REASON: &str = "updating log records is not supported; use create or index";
            collector.budget.charge(FAILED_ITEM_BYTES)?;
            collector.reject(1, REASON);
            items.0.push((action, Err(REASON.into())));
            continue;
        }

        fields.clear();
        let mut duplicate_names = Vec::new();
        let mut record_pairs = recycle_pairs(std::mem::take(&mut pairs));
        let flattened = flatten_document(document, mapping, &mut fields);
        let is_within_limit = collector.charge_fields(&fields)?;
        let result = match flattened {
            Ok(()) if is_within_limit => {
                fields.append_to(&mut record_pairs);
                sort_fields(&mut record_pairs, &mut duplicate_names);
                push_bulk_document(document, mapping, &mut record_pairs, collector)?
            }
            Ok(()) => Err(oversized_reason()),
            Err(reason) => Err(reason),
        };

        match result {
            Ok(Some(time_ns)) => items.0.push((action, Ok(time_ns.div_euclid(1_000_000)))),
            Ok(None) => items.0.push((action, Err("document exceeds a tenant limit".into()))),
            Err(reason) => {
                // The reason is stored twice: in `items` and in the response body.
                collector.budget.charge(FAILED_ITEM_BYTES + 2 * reason.len())?;
                collector.reject(1, &*reason);
                items.0.push((action, Err(reason.into())));
            }
        }
        pairs = recycle_pairs(record_pairs);
    }

    Ok(())
}

/// Parses an action line and returns the action's name.
fn parse_action(line: &str) -> Result<&'static str, Error> {
    let mut json = JsonReader::new(line);
    let mut is_first = true;
    let name = match json.next_token()? {
        JsonToken::Object => json.next_member(&mut is_first)?.map(|name| name.unescape()),
        _ => None,
    };
    let known =
        ["create", "index", "update", "delete"].into_iter().find(|known| name.as_deref() == Some(known));
    known.ok_or_else(|| {
        let line = super::truncate_for_message(line);
        Error::Invalid(format!("expected an action line (create or index), got {line:?}"))
    })
}

/// Flattens a document into `fields`.
fn flatten_document<'a>(
    document: &'a str,
    mapping: &FieldMapping,
    fields: &mut RecordFields<'a>,
) -> Result<(), String> {
    let mut json = JsonReader::new(document);
    let invalid_json = |error: JsonError| format!("document is not valid JSON: {error}");
    if json.next_token().map_err(invalid_json)? != JsonToken::Object {
        return Err("document is not a JSON object".to_owned());
    }
    flatten_members(&mut json, None, MAX_FLATTENED_DEPTH, mapping, fields)
        .and_then(|()| json.expect_end())
        .map_err(invalid_json)
}

fn flatten_members<'a>(
    json: &mut JsonReader<'a>,
    outer: Option<FieldText<'a>>,
    remaining_depth: u32,
    mapping: &FieldMapping,
    fields: &mut RecordFields<'a>,
) -> Result<(), JsonError> {
    let mut is_first = true;
    while let Some(key) = json.next_member(&mut is_first)? {
        let name = match (outer, key.as_unescaped()) {
            (Some(outer), _) => fields.nested_name(outer, &key.unescape()),
            (None, Some(key)) => fields.sanitize_name(key),
            (None, None) => fields.sanitize_name_copied(&key.unescape()),
        };

        let start = *json;
        let value = match json.next_token()? {
            JsonToken::Null => continue,
            JsonToken::Bool(value) => FieldText::Borrowed(if value { "true" } else { "false" }),
            JsonToken::Number(number) => FieldText::Borrowed(number),
            JsonToken::String(text) => match text.as_unescaped() {
                Some(text) => FieldText::Borrowed(text),
                None => fields.write_text(|out| text.unescape_into(out)),
            },
            JsonToken::Object if remaining_depth > 0 => {
                flatten_members(json, Some(name), remaining_depth - 1, mapping, fields)?;
                continue;
            }
            JsonToken::Object | JsonToken::Array => {
                *json = start;
                let nested = json.skip_value()?;
                match mapping.without_ignored(nested, Some(fields.get(name))) {
                    Some(edited) => fields.write_text(|out| out.push_str(&edited)),
                    None => FieldText::Borrowed(nested),
                }
            }
        };
        fields.push(name, value);
    }
    Ok(())
}

/// Converts a flattened document to a record and passes it to the collector. The inner result is the record's
/// timestamp, `None` if the sink rejected the record because of a limit, or the reason why the document is
/// invalid.
fn push_bulk_document(
    document: &str,
    mapping: &FieldMapping,
    pairs: &mut LabelPairs<'_>,
    collector: &mut RecordCollector<'_>,
) -> Result<Result<Option<i64>, String>, Error> {
    let mut take_first = |candidates: &[String], excluded: &[String]| {
        candidates.iter().filter(|name| !excluded.contains(name)).find_map(|name| {
            let index = pairs.binary_search_by(|(field, _)| (*field).cmp(name)).ok()?;
            Some(pairs.remove(index).1)
        })
    };

    // A wildcard does not exclude the message, so that `ignore_fields=*` drops the metadata but not the text.
    let message = take_first(&mapping.message, &mapping.ignored);
    let time = take_first(&mapping.time, &[]);
    let time_ns = match time {
        None => collector.now_ns,
        Some(time) => match parse_rfc3339(time).or_else(|| parse_epoch_timestamp(time)) {
            Some(time_ns) => time_ns,
            None => return Ok(Err(format!("invalid timestamp {:?}", super::truncate_for_message(time)))),
        },
    };

    let mut labels = Vec::new();
    pairs.retain(|pair| {
        let is_label = mapping.stream.iter().any(|name| name == pair.0);
        let is_kept = !mapping.is_ignored(pair.0);
        if is_label && (is_kept || mapping.has_explicit_stream) {
            labels.push(*pair);
        }
        !is_label && is_kept
    });

    let stream = match LogStream::new(labels) {
        Ok(stream) => stream,
        Err(reason) => return Ok(Err(reason)),
    };

    let is_accepted = match message {
        Some(message) => collector.push_record(&stream, time_ns, message, pairs, &RecordFields::default())?,
        None => {
            let edited = mapping.without_ignored(document, None);
            collector.push_document(&stream, time_ns, edited.as_deref().unwrap_or(document))?
        }
    };
    Ok(Ok(is_accepted.then_some(time_ns)))
}
