//! Zero-copy reader for encoded spans, and notes: extra data that a batch or WAL entry stores with its spans.
//!
//! A note is encoded as a pair of resource and scope that no span refers to, so releases that predate notes
//! can still read the spans.

use std::borrow::Cow;

use crate::codec::{CodecError, Reader, Writer};
use crate::span_codec::{NOTE_MARKER, SPANS_HEADER, SpansEncoder};
use crate::{SpanRecord, TraceId};

/// Some older releases wrote the note as the first context, with an empty resource and this scope schema URL.
const LEGACY_NOTE_URL: &str = "tricord:note";

/// Encodes spans like [`encode_spans`](crate::encode_spans) and attaches a note. Both `spans` and `note` may
/// be empty.
#[must_use]
pub fn encode_spans_with_note(spans: &[SpanRecord], note: &[u8]) -> Vec<u8> {
    let encoder = SpansEncoder::with_note(spans, note);
    let mut bytes = Vec::with_capacity(encoder.encoded_len());
    encoder.write(&mut Writer::new(&mut bytes));
    bytes
}

/// Attaches a note to encoded spans that have none, without copying them. Concatenating the returned slices
/// gives the output of [`encode_spans_with_note`]; the fourth slice is the note.
///
/// # Errors
/// [`CodecError`] if the input is truncated, malformed or of an unsupported version.
pub fn add_note(encoded: &[u8], note: Vec<u8>) -> Result<[Cow<'_, [u8]>; 6], CodecError> {
    let (count, contexts, spans) = split_contexts(encoded)?;
    let (mut header, mut note_prefix) = (SPANS_HEADER.to_vec(), Vec::new());
    Writer::new(&mut header).u64(count + 1);
    let out = &mut Writer::new(&mut note_prefix);
    out.bytes(NOTE_MARKER);
    out.str("");
    out.u64(note.len() as u64);
    let empty_schema_url = &[0][..];
    Ok([
        header.into(),
        contexts.into(),
        note_prefix.into(),
        note.into(),
        empty_schema_url.into(),
        spans.into(),
    ])
}

/// Splits encoded spans into the number of contexts, the encoded contexts and the remaining bytes.
fn split_contexts(encoded: &[u8]) -> Result<(u64, &[u8], &[u8]), CodecError> {
    let mut input = Reader::new(encoded);
    if input.raw(SPANS_HEADER.len())? != SPANS_HEADER {
        return Err(CodecError::Invalid("unsupported span encoding version"));
    }
    let count = input.count(4)? as u64;
    let contexts = input.rest();
    for _ in 0..4 * count {
        input.bytes()?;
    }
    let spans = input.rest();
    Ok((count, &contexts[..contexts.len() - spans.len()], spans))
}

/// Returns the note attached to encoded spans, if any.
#[must_use]
pub fn span_note(encoded: &[u8]) -> Option<&[u8]> {
    let (count, contexts, _) = split_contexts(encoded).ok()?;
    let mut input = Reader::new(contexts);
    let mut next = || Some((input.bytes().ok()?, input.str().ok()?, input.bytes().ok()?, input.str().ok()?));
    let first = next()?;
    let last = (1..count).try_fold(first, |_, _| next())?;
    if last.0 == NOTE_MARKER {
        return Some(last.2);
    }
    // A client can send a scope that looks like a legacy note, but in that case a span refers to it.
    let (resource, resource_url, note, url) = first;
    let is_legacy_note = resource.is_empty() && resource_url.is_empty() && url == LEGACY_NOTE_URL;
    let is_referenced = || {
        let mut spans = SpansView::read(encoded).into_iter().flatten();
        spans.any(|span| span.is_ok_and(|span| span.resource_index == 0))
    };
    (is_legacy_note && !is_referenced()).then_some(note)
}

/// A zero-copy view of the resource and scope that spans share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SpanContextView<'a> {
    /// The encoded context. The other fields are subslices of it.
    pub encoded: &'a [u8],
    /// `opentelemetry.proto.resource.v1.Resource`.
    pub resource: &'a [u8],
    /// `schema_url` of the resource.
    pub resource_schema_url: &'a str,
    /// `opentelemetry.proto.common.v1.InstrumentationScope`.
    pub scope: &'a [u8],
    /// `schema_url` of the scope.
    pub scope_schema_url: &'a str,
}

/// Returns the contexts of encoded spans. [`SpanView::resource_index`] is an index into them.
///
/// # Errors
/// [`CodecError`] if the input is truncated, malformed or of an unsupported version.
pub fn read_span_contexts(encoded: &[u8]) -> Result<Vec<SpanContextView<'_>>, CodecError> {
    let (count, contexts, _) = split_contexts(encoded)?;
    let (mut input, mut views) = (Reader::new(contexts), Vec::with_capacity(count as usize));
    for _ in 0..count {
        let start = input.rest();
        let (resource, resource_schema_url) = (input.bytes()?, input.str()?);
        let (scope, scope_schema_url) = (input.bytes()?, input.str()?);
        let encoded = &start[..start.len() - input.rest().len()];
        views.push(SpanContextView { encoded, resource, resource_schema_url, scope, scope_schema_url });
    }
    Ok(views)
}

/// A zero-copy iterator over encoded spans.
#[derive(Clone, Debug)]
pub struct SpansView<'a> {
    resources: Vec<&'a [u8]>,
    input: Reader<'a>,
    remaining: usize,
}

/// A zero-copy view of an encoded span.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SpanView<'a> {
    /// Index of the span's resource in [`SpansView::resources`].
    pub resource_index: usize,
    /// The trace ID.
    pub trace_id: TraceId,
    /// The span ID.
    pub span_id: [u8; 8],
    /// Start, in nanoseconds since the Unix epoch.
    pub start_ns: u64,
    /// End, in nanoseconds since the Unix epoch.
    pub end_ns: u64,
    /// `opentelemetry.proto.trace.v1.Span`.
    pub span: &'a [u8],
}

impl<'a> SpansView<'a> {
    /// Parses the header and the contexts. Spans are decoded during iteration.
    ///
    /// # Errors
    /// [`CodecError`] if the input is truncated, malformed or of an unsupported version.
    pub fn read(encoded: &'a [u8]) -> Result<Self, CodecError> {
        let mut input = Reader::new(encoded);
        if input.raw(SPANS_HEADER.len())? != SPANS_HEADER {
            return Err(CodecError::Invalid("unsupported span encoding version"));
        }
        let mut resources = Vec::new();
        for _ in 0..input.count(4)? {
            resources.push(input.bytes()?);
            input.str()?;
            input.bytes()?;
            input.str()?;
        }
        let remaining = input.count(28)?;
        Ok(Self { resources, input, remaining })
    }

    /// Returns the resources that spans refer to, each an encoded `opentelemetry.proto.resource.v1.Resource`.
    #[must_use]
    pub fn resources(&self) -> &[&'a [u8]] {
        &self.resources
    }

    fn read_span(&mut self) -> Result<SpanView<'a>, CodecError> {
        let input = &mut self.input;
        let resource_index = usize::try_from(input.u64()?).unwrap_or(usize::MAX);
        if resource_index >= self.resources.len() {
            return Err(CodecError::Invalid("span refers to an unknown resource"));
        }
        let (mut trace_id, mut span_id) = (TraceId::default(), [0; 8]);
        trace_id.0.copy_from_slice(input.raw(16)?);
        span_id.copy_from_slice(input.raw(8)?);
        let (start_ns, end_ns) = (input.u64()?, input.u64()?);
        Ok(SpanView { resource_index, trace_id, span_id, start_ns, end_ns, span: input.bytes()? })
    }
}

impl<'a> Iterator for SpansView<'a> {
    type Item = Result<SpanView<'a>, CodecError>;

    fn next(&mut self) -> Option<Self::Item> {
        let Some(remaining) = self.remaining.checked_sub(1) else {
            let is_consumed = self.input.is_empty();
            self.input = Reader::new(&[]);
            return (!is_consumed).then_some(Err(CodecError::Invalid("trailing bytes after spans")));
        };
        self.remaining = remaining;
        let span = self.read_span();
        if span.is_err() {
            (self.remaining, self.input) = (0, Reader::new(&[]));
        }
        Some(span)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::{decode_spans, encode_spans};

    fn spans() -> Vec<SpanRecord> {
        let span = |id: u8| SpanRecord {
            trace_id: TraceId([id; 16]),
            span_id: [id; 8],
            start_ns: 5,
            end_ns: 5 + u64::from(id),
            resource: Bytes::from(vec![id / 2]),
            span: Bytes::from(vec![id; 3]),
            ..SpanRecord::default()
        };
        (1..5).map(span).collect()
    }

    #[test]
    fn view_reads_spans_in_place() {
        let (spans, encoded) = (spans(), encode_spans(&spans()));
        let view = SpansView::read(&encoded).unwrap();
        let resources = view.resources().to_vec();
        let decoded: Vec<_> = view.map(Result::unwrap).collect();
        assert_eq!(decoded.len(), spans.len());
        for (decoded, span) in decoded.iter().zip(&spans) {
            assert_eq!(resources[decoded.resource_index], &span.resource[..]);
            assert_eq!(
                (decoded.trace_id, decoded.span_id, decoded.span),
                (span.trace_id, span.span_id, &span.span[..])
            );
            assert_eq!((decoded.start_ns, decoded.end_ns), (span.start_ns, span.end_ns));
        }
    }

    #[test]
    fn note_round_trips_and_is_ignored_by_span_decoder() {
        let (spans, note) = (spans(), b"counted".as_slice());
        for spans in [&spans[..], &[]] {
            let encoded = encode_spans_with_note(spans, note);
            assert_eq!(span_note(&encoded), Some(note));
            assert_eq!(decode_spans(&encoded).unwrap(), spans);
            assert_eq!(span_note(&encode_spans(spans)), None);
            assert_eq!(add_note(&encode_spans(spans), note.to_vec()).unwrap().concat(), encoded);
        }
        assert_eq!(span_note(&[]), None);
    }

    #[test]
    fn distinguishes_legacy_notes_from_client_scopes() {
        let scope = |count: usize| {
            let mut spans = spans();
            for span in &mut spans[..count] {
                (span.resource, span.scope) = (Bytes::new(), Bytes::from_static(b"counted"));
                span.scope_schema_url = LEGACY_NOTE_URL.to_owned();
            }
            spans
        };
        // A span refers to the scope, so it is client data.
        assert_eq!(span_note(&encode_spans(&scope(1))), None);
        // Only the first span uses the first context. Removing that span turns the context into a legacy
        // note.
        let mut legacy = encode_spans(&scope(1));
        let (_, _, spans) = split_contexts(&legacy).unwrap();
        let (start, first) = (legacy.len() - spans.len(), 1 + 24 + 2 + 1 + 3);
        legacy[start] -= 1;
        legacy.drain(start + 1..start + 1 + first);
        assert_eq!(decode_spans(&legacy).unwrap(), scope(1)[1..]);
        assert_eq!(span_note(&legacy), Some(&b"counted"[..]));
    }

    #[test]
    fn reports_trailing_bytes() {
        let mut encoded = encode_spans(&spans());
        assert!(SpansView::read(&encoded).unwrap().all(|span| span.is_ok()));
        encoded.push(0);
        let decoded: Vec<_> = SpansView::read(&encoded).unwrap().collect();
        assert_eq!((decoded.len(), decoded.iter().filter(|span| span.is_err()).count()), (5, 1));
    }
}
