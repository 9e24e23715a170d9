//! Decodes Elasticsearch bulk requests, in which each action line is followed by a document line.

use std::borrow::Cow;
use std::ops::RangeInclusive;

use tricord_model::format_timestamp;

use super::super::json::{JsonReader, JsonToken, push_quoted};
use super::RecordCollector;
use super::document_decoder::{DocumentDecoder, INDEX_FIELD};
use crate::error::Error;

pub use super::field_mapping::FieldMapping;

/// Estimated bytes that each action adds to the response.
const RESPONSE_ITEM_BYTES: usize = 64;
/// Estimated additional response bytes for a failed action. A reason of variable length is charged
/// separately.
const FAILED_ITEM_BYTES: usize = 128;

/// The reason for refusing an ingest pipeline, which may be meant to remove secrets.
pub const PIPELINE_REJECTION: &str =
    "ingest pipelines are not supported; remove the pipeline from the client, and use log ingestion rules";

/// Returns whether the value of a `pipeline` parameter selects a pipeline.
#[must_use]
pub fn is_pipeline(name: &str) -> bool {
    !matches!(name, "" | "_none")
}

/// An action line of a bulk request.
struct BulkAction<'a> {
    name: &'static str,
    index: Option<Cow<'a, str>>,
    has_pipeline: bool,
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
    Some(if time_ms < *accepted.start() {
        format!("timestamp {time} is before the retention horizon {earliest}")
    } else {
        format!("timestamp {time} is after the latest accepted time {latest}; check the client's clock")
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
    let mut decoder = DocumentDecoder::new(mapping);
    while let Some(line) = lines.next() {
        collector.budget.charge(RESPONSE_ITEM_BYTES)?;
        let BulkAction { name: action, index, has_pipeline } = parse_action(line)?;
        if action == "delete" {
            collector.budget.charge(FAILED_ITEM_BYTES)?;
            items.0.push((action, Err("deleting individual log records is not supported".into())));
            continue;
        }

        let document = lines.next().ok_or_else(|| {
            Error::Invalid(format!("body ends after action {action:?}; expected a document line"))
        })?;
        let result = match action {
            "update" => Err("updating log records is not supported; use create or index".to_owned()),
            _ if has_pipeline => Err(PIPELINE_REJECTION.to_owned()),
            _ => decoder.decode(document, index.as_deref(), collector)?,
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
    }

    Ok(())
}

fn parse_action(line: &str) -> Result<BulkAction<'_>, Error> {
    let mut json = JsonReader::new(line);
    let mut is_first = true;
    let name = match json.next_token()? {
        JsonToken::Object => json.next_member(&mut is_first)?.map(|name| name.unescape()),
        _ => None,
    };
    let known =
        ["create", "index", "update", "delete"].into_iter().find(|known| name.as_deref() == Some(known));
    let name = known.ok_or_else(|| {
        let line = super::truncate_for_message(line);
        Error::Invalid(format!("expected an action line (create or index), got {line:?}"))
    })?;

    let mut action = BulkAction { name, index: None, has_pipeline: false };
    let has_parameters = json.next_token()? == JsonToken::Object;
    let mut is_first = true;
    while has_parameters && let Some(key) = json.next_member(&mut is_first)? {
        let start = json;
        let JsonToken::String(value) = json.next_token()? else {
            json = start;
            json.skip_value()?;
            continue;
        };
        match &*key.unescape() {
            INDEX_FIELD => action.index = Some(value.unescape()).filter(|index| !index.is_empty()),
            "pipeline" => action.has_pipeline |= is_pipeline(&value.unescape()),
            _ => {}
        }
    }
    Ok(action)
}
