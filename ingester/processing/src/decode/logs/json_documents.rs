//! Decodes bodies that consist of JSON log documents, without the action lines of a bulk request.

use super::super::json::JsonReader;
use super::RecordCollector;
use super::document_decoder::{DocumentDecoder, invalid_json_reason};
use super::field_mapping::FieldMapping;
use crate::error::Error;

/// Decodes a body that is one document. An invalid document is counted as rejected.
///
/// # Errors
/// [`Error::TooLarge`] if the budget is exhausted.
pub fn decode_single(
    body: &str,
    mapping: &FieldMapping,
    collector: &mut RecordCollector<'_>,
) -> Result<(), Error> {
    push_document(body.trim(), &mut DocumentDecoder::new(mapping), collector)
}

/// Decodes newline-delimited JSON, concatenated documents or an array of documents. Invalid documents are
/// counted as rejected. After a syntax error, decoding continues with the next line.
///
/// # Errors
/// [`Error::TooLarge`] if the budget is exhausted.
pub fn decode_lines(
    body: &str,
    mapping: &FieldMapping,
    collector: &mut RecordCollector<'_>,
) -> Result<(), Error> {
    // A body with only one value may spread it over several lines.
    let mut json = JsonReader::new(body);
    let is_one_value = json.skip_value().is_ok() && json.expect_end().is_ok();
    let max_lines = if is_one_value { 1 } else { usize::MAX };

    let mut decoder = DocumentDecoder::new(mapping);
    for line in body.splitn(max_lines, '\n') {
        let mut json = JsonReader::new(line);
        while json.expect_end().is_err() {
            match json.skip_value() {
                Ok(value) => push_value(value, &mut decoder, collector)?,
                Err(error) => {
                    reject(invalid_json_reason(error), collector)?;
                    break;
                }
            }
        }
    }
    Ok(())
}

/// Decodes a document or an array of documents. `value` must be valid JSON.
fn push_value<'a>(
    value: &'a str,
    decoder: &mut DocumentDecoder<'a>,
    collector: &mut RecordCollector<'_>,
) -> Result<(), Error> {
    let Some(elements) = value.strip_prefix('[') else { return push_document(value, decoder, collector) };

    let mut json = JsonReader::new(elements);
    let mut is_first = true;
    while json.next_element(&mut is_first)? {
        push_document(json.skip_value()?, decoder, collector)?;
    }
    Ok(())
}

fn push_document<'a>(
    document: &'a str,
    decoder: &mut DocumentDecoder<'a>,
    collector: &mut RecordCollector<'_>,
) -> Result<(), Error> {
    match decoder.decode(document, None, collector)? {
        Ok(_) => Ok(()),
        Err(reason) => reject(reason, collector),
    }
}

/// Counts an invalid document. The charge bounds the time that a body of tiny invalid documents takes.
fn reject(reason: String, collector: &mut RecordCollector<'_>) -> Result<(), Error> {
    collector.budget.charge(reason.len())?;
    collector.reject(1, reason);
    Ok(())
}
