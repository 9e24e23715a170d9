//! Decodes bodies that consist of JSON log documents, without the action lines of a bulk request.

use super::RecordCollector;
use super::document_decoder::DocumentDecoder;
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

fn push_document<'a>(
    document: &'a str,
    decoder: &mut DocumentDecoder<'a>,
    collector: &mut RecordCollector<'_>,
) -> Result<(), Error> {
    match decoder.decode(document, collector)? {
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
