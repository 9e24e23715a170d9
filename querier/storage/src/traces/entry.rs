//! Validates spans on the primary, and applies the span section of a WAL entry to the memtables.

use std::borrow::Cow;

use tricord_model::codec::CodecError;
use tricord_model::{
    BatchView, Receipts, ReceiptsWriter, SpanRecord, SpansView, add_note, decode_shared_spans, decode_spans,
    encode_spans, span_note,
};
use xxhash_rust::xxh3::Xxh3;

use super::{Note, Traces};
use crate::logs::TenantRepeats;
use crate::shard::{Arrival, Pieces, Rules, give_reason};
use crate::signal::Events;
use crate::{Counts, Error};

impl Events for Traces {
    fn validate<'a>(
        &self,
        batch: &mut BatchView<'a>,
        repeats: &mut TenantRepeats<'_>,
        rules: Rules,
        counts: &mut Counts,
    ) -> Result<Pieces<'a>, Error> {
        let invalid = |error: CodecError| Error::Invalid(format!("cannot read spans: {error}"));
        let receipts = accepted_receipts(std::mem::take(&mut batch.receipts), rules)?;
        let spans: Cow<'a, [u8]> = match accepted_as_they_lie(batch, rules).map_err(invalid)? {
            Some((section, spans)) => {
                counts.spans += spans;
                section.into()
            }
            None => {
                let spans = accepted(batch.decode_spans().map_err(invalid)?, rules, counts);
                if spans.is_empty() && receipts.bytes().is_empty() {
                    return Ok(Pieces::default());
                }
                encode_spans(&spans).into()
            }
        };
        if !rules.counts_spans {
            return Ok(Pieces(vec![spans]));
        }
        let mut hasher = Xxh3::new();
        [&spans, receipts.bytes()].into_iter().for_each(|bytes| hasher.update(bytes));
        let part = hasher.digest();
        if repeats.contains(part) {
            // Reject a retry. Queries deduplicate spans, but span metrics would count them twice.
            counts.duplicates += counts.spans;
            counts.spans = 0;
            return Ok(Pieces::default());
        }
        repeats.note(part);
        let mut note = Note::Count(part).encode();
        note.extend_from_slice(receipts.bytes());
        Ok(match spans {
            Cow::Borrowed(spans) => Pieces(add_note(spans, note).map_err(invalid)?.into()),
            Cow::Owned(spans) => add_note(&spans, note).map_err(invalid)?.concat().into(),
        })
    }

    fn apply(&self, section: &[u8], to: &mut Arrival<'_>) -> Result<(), Error> {
        if !section.is_empty() {
            match span_note(section).map(Note::read).transpose()? {
                Some(Note::Count(part)) => {
                    to.note_parts([part].into_iter());
                    to.count_spans();
                }
                Some(Note::End { sent, .. }) => to.end_span_period(sent),
                Some(Note::Parts(parts)) => to.note_parts(parts.into_iter()),
                Some(Note::Internal | Note::Other) | None => {}
            }
            let spans = decode_shared_spans(&to.keep(section))?;
            let window = |span: &SpanRecord| span.start_ms().div_euclid(to.window_len_ms());
            // Spans share one buffer only within a window. Otherwise the window that is flushed last would
            // keep it all alive.
            let is_of_one = spans.windows(2).all(|pair| window(&pair[0]) == window(&pair[1]));
            for span in if is_of_one { spans } else { decode_spans(section)? } {
                to.put(span.start_ms(), 1, |tables, tenant| tables.traces.push(tenant, span));
            }
        }
        Ok(())
    }
}

/// Fast path: returns the batch's encoded spans and their count if all spans are accepted, which is the usual
/// case.
fn accepted_as_they_lie<'a>(
    batch: &BatchView<'a>,
    rules: Rules,
) -> Result<Option<(&'a [u8], u64)>, CodecError> {
    let [section] = batch.spans[..] else { return Ok(None) };
    if span_note(section).is_some() {
        return Ok(None);
    }
    let (accepted, mut count) = (rules.accepted(), 0);
    for span in SpansView::read(section)? {
        if !accepted.contains(&((span?.start_ns / 1_000_000) as i64)) {
            return Ok(None);
        }
        count += 1;
    }
    Ok((count > 0).then_some((section, count)))
}

/// Returns the accepted receipts. Receipts are used only for span metrics. They are validated by the same
/// time rules as the spans that they come from, which are stored in other shards.
fn accepted_receipts(sections: Vec<&[u8]>, rules: Rules) -> Result<ReceiptsWriter, Error> {
    let mut accepted = ReceiptsWriter::default();
    for receipt in sections.into_iter().filter(|_| rules.counts_spans).flat_map(Receipts::new) {
        let receipt = receipt.map_err(|error| Error::Invalid(error.to_string()))?;
        if rules.refuse(receipt.start_ms()).is_none() {
            accepted.push(&receipt);
        }
    }
    Ok(accepted)
}

fn accepted(mut spans: Vec<SpanRecord>, rules: Rules, counts: &mut Counts) -> Vec<SpanRecord> {
    spans.retain(|span| match rules.refuse(span.start_ms()) {
        None => true,
        Some(why) => {
            counts.rejected_spans += 1;
            give_reason(counts, &format_args!("span of trace {}", span.trace_id), &why);
            false
        }
    });
    counts.spans += spans.len() as u64;
    spans
}
