//! Validates spans on the primary, and applies the span section of a WAL entry to the memtables.

use std::borrow::Cow;

use tricord_model::codec::CodecError;
use tricord_model::{
    BatchView, ReceiptReader, ReceiptWriter, SpanRecord, SpanView, SpansView, add_note, decode_spans,
    encode_spans, read_span_contexts, span_note,
};
use xxhash_rust::xxh3::Xxh3;

use super::rollup::ExistingSpans;
use super::table::SpanTable;
use super::{COLD_WRITE_MARKER, EntryMetadata, SpanContext};
use crate::ingest::{ApplyTarget, SectionChunks, ValidationContext, ValidationRules, add_rejection_reason};
use crate::{Error, WriteCounts};

/// Takes the spans from a batch, adds them to `counts`, and returns the entry section, which may be empty.
/// Spans that are to be counted for span metrics are omitted if they are among `stored_spans`.
pub(crate) fn validate<'a>(
    batch: &mut BatchView<'a>,
    context: &mut ValidationContext<'_>,
    stored_spans: &ExistingSpans,
    rules: ValidationRules,
    counts: &mut WriteCounts,
) -> Result<SectionChunks<'a>, Error> {
    let invalid = |error: CodecError| Error::Invalid(format!("cannot decode spans: {error}"));
    let mut receipts = accepted_receipts(std::mem::take(&mut batch.receipts), rules)?;
    let mut spans: Cow<'a, [u8]> = match accept_without_copying(batch, rules).map_err(invalid)? {
        Some((section, span_count)) => {
            counts.spans += span_count;
            section.into()
        }
        None => {
            let spans = retain_accepted(batch.decode_spans().map_err(invalid)?, rules, counts);
            if spans.is_empty() && receipts.bytes().is_empty() {
                return Ok(SectionChunks::default());
            }
            encode_spans(&spans).into()
        }
    };
    // Internal spans produce no span metrics, so their note is free for the marker.
    if rules.is_internal {
        let marked = add_note(&spans, EntryMetadata::Internal.encode()).map_err(invalid)?.concat();
        return Ok(marked.into());
    }
    if !rules.counts_spans {
        return Ok(SectionChunks(vec![spans]));
    }

    let mut hasher = Xxh3::new();
    [&spans, receipts.bytes()].into_iter().for_each(|bytes| hasher.update(bytes));
    let hash = hasher.digest();
    if let Some(deletes) = context.dedup.deletes_since(hash) {
        // An erasure may have removed some of the spans, but not their span metrics.
        if deletes.iter().any(|delete| delete.tombstone.is_none()) {
            return Ok(SectionChunks(vec![spans]));
        }

        // Skip the spans of a retried request. Queries deduplicate spans, but span metrics would count
        // them twice.
        counts.duplicates += counts.spans;
        counts.spans = 0;
        return Ok(SectionChunks::default());
    }

    // A gateway can batch resent spans with new ones. The hash stays that of the whole request, for its retries.
    if !stored_spans.is_empty() {
        let mut new_spans = decode_spans(&spans).map_err(invalid)?;
        new_spans.retain(|span| !stored_spans.contains(span));
        counts.duplicates += counts.spans - new_spans.len() as u64;
        counts.spans = new_spans.len() as u64;
        if new_spans.is_empty() && receipts.bytes().is_empty() {
            return Ok(SectionChunks::default());
        }
        spans = encode_spans(&new_spans).into();
    }
    context.accepted_hashes.push(hash);

    if stored_spans.omits_cold {
        receipts.push(&COLD_WRITE_MARKER);
    }
    let mut metadata = EntryMetadata::CountSpans(hash).encode();
    metadata.extend_from_slice(receipts.bytes());
    Ok(match spans {
        Cow::Borrowed(spans) => SectionChunks(add_note(spans, metadata).map_err(invalid)?.into()),
        Cow::Owned(spans) => add_note(&spans, metadata).map_err(invalid)?.concat().into(),
    })
}

/// Adds the spans of a non-empty section to the memtables.
pub(crate) fn apply(section: &[u8], context: &mut impl ApplyTarget<SpanTable>) -> Result<(), Error> {
    let span_contexts = read_span_contexts(section)?;
    let spans = SpansView::read(section)?.collect::<Result<Vec<_>, CodecError>>()?;
    let tenant_name = context.tenant_name().clone();
    let window_len_ms = context.window_len_ms();
    let start_ms = |span: &SpanView<'_>| (span.start_ns / 1_000_000) as i64;
    let run_key = |span: &SpanView<'_>| (span.resource_index, start_ms(span) / window_len_ms);
    for run in spans.chunk_by(|a, b| run_key(a) == run_key(b)) {
        let span_context = SpanContext::intern(span_contexts[run[0].resource_index].encoded)?;
        let oldest_ms = run.iter().map(start_ms).fold(i64::MAX, i64::min);
        context.insert_records(oldest_ms, run.len() as u64, |table, tenant| {
            table.push(tenant, &tenant_name, span_context, run);
        });
    }
    Ok(())
}

/// Fast path: returns the batch's encoded spans and their count if all spans are accepted, which is the usual
/// case.
fn accept_without_copying<'a>(
    batch: &BatchView<'a>,
    rules: ValidationRules,
) -> Result<Option<(&'a [u8], u64)>, CodecError> {
    let [section] = batch.spans[..] else { return Ok(None) };
    if span_note(section).is_some() {
        return Ok(None);
    }
    let accepted_range = rules.accepted_range();
    let mut count = 0;
    for span in SpansView::read(section)? {
        if !accepted_range.contains(&((span?.start_ns / 1_000_000) as i64)) {
            return Ok(None);
        }
        count += 1;
    }
    Ok((count > 0).then_some((section, count)))
}

/// Returns the accepted span link receipts, which are used only for span metrics. A receipt must pass the
/// same timestamp checks as its consumer span, which is stored in another shard.
fn accepted_receipts(sections: Vec<&[u8]>, rules: ValidationRules) -> Result<ReceiptWriter, Error> {
    let mut accepted = ReceiptWriter::default();
    for receipt in sections.into_iter().filter(|_| rules.counts_spans).flat_map(ReceiptReader::new) {
        let receipt = receipt.map_err(|error| Error::Invalid(error.to_string()))?;
        if rules.rejection_reason(receipt.start_ms()).is_none() {
            accepted.push(&receipt);
        }
    }
    Ok(accepted)
}

fn retain_accepted(
    mut spans: Vec<SpanRecord>,
    rules: ValidationRules,
    counts: &mut WriteCounts,
) -> Vec<SpanRecord> {
    spans.retain(|span| match rules.rejection_reason(span.start_ms()) {
        None => true,
        Some(reason) => {
            counts.rejected_spans += 1;
            add_rejection_reason(counts, &format_args!("span of trace {}", span.trace_id), reason);
            false
        }
    });
    counts.spans += spans.len() as u64;
    spans
}
