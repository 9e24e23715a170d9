//! Decodes Elasticsearch bulk requests, in which each action line is followed by a document line.
//!
//! A document is flattened into fields, with nested keys joined by underscores. One field becomes the log
//! line, one the timestamp and some become stream labels. The rest become metadata.

use std::borrow::Cow;
use std::ops::RangeInclusive;

use tricord_model::moment;

use super::super::json::{Json, JsonError, Value, quote};
use super::document::{MAX_FLATTENED_DEPTH, edit_fields};
use super::fields::{append_key, oversized_reason};
use super::time::{rfc3339, since_1970};
use super::{Fields, Pairs, Recorder, Stream, Text, is_field_or_duplicate, recycled, sort_fields};
use crate::error::Error;

/// Response size of each action.
const ITEM_BYTES: usize = 64;
/// Additional response size of a failed action, excluding a reason that varies.
const FAILED_ITEM_BYTES: usize = 128;

/// Assigns roles to the fields of a document, by their flattened names.
#[derive(Clone, Debug)]
pub struct Names {
    /// Candidates for the log line. The first that the document has is used.
    message: Vec<String>,
    /// Candidates for the timestamp.
    time: Vec<String>,
    /// Fields that become stream labels.
    stream: Vec<String>,
    /// Whether the client set `stream`. Only the default labels are subject to `ignored`.
    has_explicit_stream: bool,
    /// Fields to drop. A trailing `*` matches any suffix.
    ignored: Vec<String>,
}

impl Default for Names {
    fn default() -> Self {
        let names = |names: &[&str]| names.iter().map(|name| as_metadata(name)).collect();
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
fn as_metadata(name: &str) -> String {
    let mut fields = Fields::default();
    let name = fields.made_name(name);
    fields.get(name).to_owned()
}

/// Returns the metadata names that an entry of `ignore_fields` can refer to. They differ if a key has leading
/// or repeated punctuation: `a._b` is `a_b` as a single key, but `a__b` as a nested key.
fn ignored_names(entry: &str) -> [String; 3] {
    let (path, wildcard) = entry.strip_suffix('*').map_or((entry, ""), |path| (path, "*"));
    let (mut single, mut nested) = (String::new(), String::new());
    append_key(path, false, &mut single);
    for (at, key) in path.split('.').enumerate() {
        append_key(key, at > 0, &mut nested);
    }
    [as_metadata(path), single, nested].map(|name| name + wildcard)
}

impl Names {
    /// Applies a query parameter whose value is a comma-separated list of field names. Returns false if the
    /// parameter is unknown.
    pub fn set(&mut self, what: &str, names: &str) -> bool {
        let all = || names.split(',').map(str::trim).filter(|name| !name.is_empty());
        let list = match what {
            "_msg_field" => &mut self.message,
            "_time_field" => &mut self.time,
            "_stream_fields" => {
                self.has_explicit_stream |= all().next().is_some();
                &mut self.stream
            }
            "ignore_fields" => {
                self.ignored = all().flat_map(ignored_names).collect();
                self.ignored.dedup();
                return true;
            }
            _ => return false,
        };
        if all().next().is_some() {
            *list = all().map(as_metadata).collect();
        }
        true
    }

    fn ignores(&self, name: &str) -> bool {
        self.ignored.iter().any(|ignored| match ignored.strip_suffix('*') {
            Some(start) => name.starts_with(start),
            None => is_field_or_duplicate(name, ignored),
        })
    }

    /// Returns valid JSON without its ignored fields, or `None` if it has none. `outer` is the name of the
    /// field that holds `json`, unless `json` is a whole document.
    fn without_ignored(&self, json: &str, outer: Option<&str>) -> Option<String> {
        if self.ignored.is_empty() || !json.contains('{') {
            return None;
        }
        let edited = edit_fields(json, outer, &mut |name, _| self.ignores(name).then(String::new));
        edited.is_changed.then_some(edited.text)
    }
}

/// The result of each bulk action: the record's timestamp in milliseconds, or the rejection reason.
#[derive(Debug, Default)]
pub struct Items(Vec<(&'static str, Result<i64, Cow<'static, str>>)>);

impl Items {
    /// Renders the response body. If `accepted` is set, records with timestamps outside it are reported as
    /// rejected by the shards.
    ///
    /// Some clients search the body as text, so it has no whitespace between tokens, and `errors` directly
    /// precedes `items`.
    #[must_use]
    pub fn answer(&self, accepted: Option<&RangeInclusive<i64>>) -> String {
        let (mut items, mut has_errors) = (String::new(), false);
        for (action, result) in &self.0 {
            items.push_str(if items.is_empty() { "{\"" } else { ",{\"" });
            items.push_str(action);
            let refused = match result {
                Ok(time_ms) => accepted.and_then(|accepted| refused(*time_ms, accepted)).map(Cow::Owned),
                Err(reason) => Some(Cow::Borrowed(&**reason)),
            };
            let Some(reason) = refused else {
                items.push_str("\":{\"status\":201}}");
                continue;
            };
            has_errors = true;
            items.push_str(
                "\":{\"status\":400,\"error\":{\"type\":\"document_parsing_exception\",\"reason\":",
            );
            quote(&reason, &mut items);
            items.push_str("}}}");
        }
        format!("{{\"took\":1,\"errors\":{has_errors},\"items\":[{items}]}}")
    }
}

/// Returns the rejection reason for a timestamp outside `accepted`.
fn refused(time_ms: i64, accepted: &RangeInclusive<i64>) -> Option<String> {
    if accepted.contains(&time_ms) {
        return None;
    }
    let (time, first, last) = (moment(time_ms), moment(*accepted.start()), moment(*accepted.end()));
    Some(match time_ms < *accepted.start() {
        true => format!("time {time} is before {first}, where retention ends"),
        false => format!("time {time} is after {last}: is a clock wrong?"),
    })
}

/// Decodes a bulk request and records the result of each action in `items`.
///
/// # Errors
/// [`Error::Invalid`] if an action line is malformed or its document is missing, because the remaining lines
/// then cannot be interpreted. [`Error::TooLarge`] if the budget is exhausted.
pub fn decode(body: &str, names: &Names, out: &mut Recorder<'_>, items: &mut Items) -> Result<(), Error> {
    let mut lines = body.split('\n').map(str::trim).filter(|line| !line.is_empty());
    let (mut fields, mut pairs) = (Fields::default(), Vec::new());
    while let Some(line) = lines.next() {
        out.allowance.charge(ITEM_BYTES)?;
        let action = action(line)?;
        if action == "delete" {
            out.allowance.charge(FAILED_ITEM_BYTES)?;
            items.0.push((action, Err("log records are not deleted one by one".into())));
            continue;
        }
        let document = lines.next().ok_or_else(|| {
            Error::Invalid(format!("body ends behind the action {action:?}: a document is expected"))
        })?;
        if action == "update" {
            const REASON: &str = "log records are never updated: use create or index";
            out.allowance.charge(FAILED_ITEM_BYTES)?;
            out.refuse(1, REASON);
            items.0.push((action, Err(REASON.into())));
            continue;
        }
        fields.clear();
        let mut duplicate_names = Vec::new();
        let mut parts = recycled(std::mem::take(&mut pairs));
        let flattened = flatten(document, names, &mut fields);
        let is_within_limit = out.charge_fields(&fields)?;
        let result = match flattened {
            Ok(()) if is_within_limit => {
                fields.push_to(&mut parts);
                sort_fields(&mut parts, &mut duplicate_names);
                record(document, names, &mut parts, out)?
            }
            Ok(()) => Err(oversized_reason()),
            Err(reason) => Err(reason),
        };
        match result {
            Ok(Some(time_ns)) => items.0.push((action, Ok(time_ns.div_euclid(1_000_000)))),
            Ok(None) => items.0.push((action, Err("the document passes a limit of its tenant".into()))),
            Err(reason) => {
                // The reason is kept for the item and copied into the response.
                out.allowance.charge(FAILED_ITEM_BYTES + 2 * reason.len())?;
                out.refuse(1, &*reason);
                items.0.push((action, Err(reason.into())));
            }
        }
        pairs = recycled(parts);
    }
    Ok(())
}

/// Parses an action line and returns the action's name.
fn action(line: &str) -> Result<&'static str, Error> {
    let mut json = Json::new(line);
    let mut is_first = true;
    let name = match json.value()? {
        Value::Object => json.member(&mut is_first)?.map(|name| name.text()),
        _ => None,
    };
    let known =
        ["create", "index", "update", "delete"].into_iter().find(|known| name.as_deref() == Some(known));
    known.ok_or_else(|| {
        let line = super::short(line);
        Error::Invalid(format!("a line with an action (create, index) is expected, not {line:?}"))
    })
}

/// Flattens a document into `fields`.
fn flatten<'a>(document: &'a str, names: &Names, fields: &mut Fields<'a>) -> Result<(), String> {
    let mut json = Json::new(document);
    let wrong = |error: JsonError| format!("the document is not valid JSON: {error}");
    if json.value().map_err(wrong)? != Value::Object {
        return Err("the document is no object".to_owned());
    }
    members(&mut json, None, MAX_FLATTENED_DEPTH, names, fields).and_then(|()| json.end()).map_err(wrong)
}

fn members<'a>(
    json: &mut Json<'a>,
    outer: Option<Text<'a>>,
    depth: u32,
    names: &Names,
    fields: &mut Fields<'a>,
) -> Result<(), JsonError> {
    let mut is_first = true;
    while let Some(key) = json.member(&mut is_first)? {
        let name = match (outer, key.plain()) {
            (Some(outer), _) => fields.inner_name(outer, &key.text()),
            (None, Some(key)) => fields.name(key),
            (None, None) => fields.made_name(&key.text()),
        };
        let start = *json;
        let value = match json.value()? {
            Value::Null => continue,
            Value::Bool(value) => Text::Sent(if value { "true" } else { "false" }),
            Value::Number(number) => Text::Sent(number),
            Value::Text(text) => match text.plain() {
                Some(text) => Text::Sent(text),
                None => fields.make(|out| text.push_to(out)),
            },
            Value::Object if depth > 0 => {
                members(json, Some(name), depth - 1, names, fields)?;
                continue;
            }
            Value::Object | Value::List => {
                *json = start;
                let nested = json.skip()?;
                match names.without_ignored(nested, Some(fields.get(name))) {
                    Some(edited) => fields.make(|out| out.push_str(&edited)),
                    None => Text::Sent(nested),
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
fn record(
    document: &str,
    names: &Names,
    pairs: &mut Pairs<'_>,
    out: &mut Recorder<'_>,
) -> Result<Result<Option<i64>, String>, Error> {
    let mut take = |candidates: &[String], excluded: &[String]| {
        candidates.iter().filter(|name| !excluded.contains(name)).find_map(|name| {
            let at = pairs.binary_search_by(|(known, _)| (*known).cmp(name)).ok()?;
            Some(pairs.remove(at).1)
        })
    };
    // A wildcard does not exclude the message, so that `ignore_fields=*` drops the metadata but not the text.
    let (message, time) = (take(&names.message, &names.ignored), take(&names.time, &[]));
    let time_ns = match time {
        None => out.now_ns,
        Some(time) => match rfc3339(time).or_else(|| since_1970(time)) {
            Some(time_ns) => time_ns,
            None => return Ok(Err(format!("{:?} is no time", super::short(time)))),
        },
    };
    let mut labels = Vec::new();
    pairs.retain(|pair| {
        let is_label = names.stream.iter().any(|name| name == pair.0);
        let is_kept = !names.ignores(pair.0);
        if is_label && (is_kept || names.has_explicit_stream) {
            labels.push(*pair);
        }
        !is_label && is_kept
    });
    let stream = match Stream::new(labels) {
        Ok(stream) => stream,
        Err(reason) => return Ok(Err(reason)),
    };
    let is_taken = match message {
        Some(message) => out.record(&stream, time_ns, message, pairs, &Fields::default())?,
        None => {
            let edited = names.without_ignored(document, None);
            out.record_document(&stream, time_ns, edited.as_deref().unwrap_or(document))?
        }
    };
    Ok(Ok(is_taken.then_some(time_ns)))
}
