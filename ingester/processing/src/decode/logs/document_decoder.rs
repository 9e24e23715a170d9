//! Converts JSON documents to log records. A document is flattened into fields, with nested keys joined by
//! underscores, and a [`FieldMapping`] assigns their roles.

use tricord_model::logs::level;

use super::super::json::{JsonError, JsonReader, JsonToken};
use super::document::MAX_FLATTENED_DEPTH;
use super::field_mapping::FieldMapping;
use super::fields::oversized_reason;
use super::level::named_level;
use super::{FieldText, LabelPairs, LogStream, RecordCollector, RecordFields, recycle_pairs, sort_fields};
use crate::error::Error;

/// The field that holds a document's Elasticsearch index.
pub(super) const INDEX_FIELD: &str = "_index";

/// The record's timestamp in nanoseconds, `None` if the sink rejected the record because of a limit, or the
/// reason why the document is invalid.
type DocumentResult = Result<Option<i64>, String>;

/// Decodes the documents of one request, reusing its buffers.
pub(super) struct DocumentDecoder<'a> {
    mapping: &'a FieldMapping,
    fields: RecordFields<'a>,
    pair_buffer: LabelPairs<'static>,
    /// Whether the current document has a message field with an empty string, which `fields` omits.
    has_empty_message: bool,
}

impl<'a> DocumentDecoder<'a> {
    pub(super) fn new(mapping: &'a FieldMapping) -> Self {
        Self { mapping, fields: RecordFields::default(), pair_buffer: Vec::new(), has_empty_message: false }
    }

    /// Passes a document's record to the collector. The caller must count an invalid document as rejected.
    /// `index` overrides the mapping's index.
    ///
    /// # Errors
    /// [`Error::TooLarge`] if the budget is exhausted.
    pub(super) fn decode(
        &mut self,
        document: &'a str,
        index: Option<&str>,
        collector: &mut RecordCollector<'_>,
    ) -> Result<DocumentResult, Error> {
        let flattened = self.flatten(document);
        let is_within_limit = collector.charge_fields(&self.fields)?;
        if let Err(reason) = flattened {
            return Ok(Err(reason));
        }
        if !is_within_limit {
            return Ok(Err(oversized_reason()));
        }

        let mut duplicate_names = Vec::new();
        let mut pairs = recycle_pairs(std::mem::take(&mut self.pair_buffer));
        self.fields.append_to(&mut pairs);
        let index = index.unwrap_or(&self.mapping.index);
        if !index.is_empty() {
            pairs.push((INDEX_FIELD, index));
        }
        sort_fields(&mut pairs, &mut duplicate_names);

        let result = self.push_record(document, &mut pairs, collector);
        self.pair_buffer = recycle_pairs(pairs);
        result
    }

    /// Replaces the fields with those of `document`.
    fn flatten(&mut self, document: &'a str) -> Result<(), String> {
        self.fields.clear();
        self.has_empty_message = false;

        let mut json = JsonReader::new(document);
        if json.next_token().map_err(invalid_json_reason)? != JsonToken::Object {
            return Err("document is not a JSON object".to_owned());
        }
        self.flatten_members(&mut json, None, MAX_FLATTENED_DEPTH)
            .and_then(|()| json.expect_end())
            .map_err(invalid_json_reason)
    }

    fn flatten_members(
        &mut self,
        json: &mut JsonReader<'a>,
        outer: Option<FieldText<'a>>,
        remaining_depth: u32,
    ) -> Result<(), JsonError> {
        let mut is_first = true;
        while let Some(key) = json.next_member(&mut is_first)? {
            let name = match (outer, key.as_unescaped()) {
                (Some(outer), _) => self.fields.nested_name(outer, &key.unescape()),
                (None, Some(key)) => self.fields.sanitize_name(key),
                (None, None) => self.fields.sanitize_name_copied(&key.unescape()),
            };

            let start = *json;
            let value = match json.next_token()? {
                JsonToken::Null => continue,
                JsonToken::Bool(value) => FieldText::Borrowed(if value { "true" } else { "false" }),
                JsonToken::Number(number) => FieldText::Borrowed(number),
                JsonToken::String(text) => match text.as_unescaped() {
                    Some("") => {
                        self.has_empty_message |= self.mapping.is_message(self.fields.get(name));
                        continue;
                    }
                    Some(text) => FieldText::Borrowed(text),
                    None => self.fields.write_text(|out| text.unescape_into(out)),
                },
                JsonToken::Object if remaining_depth > 0 => {
                    self.flatten_members(json, Some(name), remaining_depth - 1)?;
                    continue;
                }
                JsonToken::Object | JsonToken::Array => {
                    *json = start;
                    let nested = json.skip_value()?;
                    match self.mapping.without_ignored(nested, Some(self.fields.get(name))) {
                        Some(edited) => self.fields.write_text(|out| out.push_str(&edited)),
                        None => FieldText::Borrowed(nested),
                    }
                }
            };
            self.fields.push(name, value);
        }
        Ok(())
    }

    /// Converts the sorted fields of a document to a record, and passes it to the collector.
    fn push_record(
        &self,
        document: &str,
        pairs: &mut LabelPairs<'_>,
        collector: &mut RecordCollector<'_>,
    ) -> Result<DocumentResult, Error> {
        // The fields that identify the sender may become the line, the timestamp or labels.
        let coded_level = level::from_code(pairs);
        let message = self.mapping.take_message(pairs).or(self.has_empty_message.then_some(""));
        let time_ns = match self.mapping.take_time(pairs, collector.now_ns) {
            Ok(time_ns) => time_ns,
            Err(reason) => return Ok(Err(reason)),
        };

        let mut stream = match LogStream::new(self.mapping.take_labels(pairs)) {
            Ok(stream) => stream,
            Err(reason) => return Ok(Err(reason)),
        };
        stream.derive_service_name(&["PROGRAM", "programname", "appname", "SYSLOG_IDENTIFIER"]);
        if stream.level.is_none() && coded_level.is_some() {
            stream.level = named_level(pairs).or(coded_level);
        }

        let is_accepted = match message {
            Some(message) => {
                collector.push_record(&stream, time_ns, message, pairs, &RecordFields::default())?
            }
            None => {
                let edited = self.mapping.without_ignored(document, None);
                let index = pairs.iter().copied().find(|(name, _)| *name == INDEX_FIELD);
                collector.push_document(&stream, time_ns, edited.as_deref().unwrap_or(document), index)?
            }
        };
        Ok(Ok(is_accepted.then_some(time_ns)))
    }
}

/// Returns the rejection reason for a document with a syntax error.
pub(super) fn invalid_json_reason(error: JsonError) -> String {
    format!("document is not valid JSON: {error}")
}
