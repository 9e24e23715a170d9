//! Encodes a partial and splits it into messages.
//!
//! A result with many spans is sent as several partials that are encoded on demand, so that a large trace is
//! not held in memory twice.

use std::vec::IntoIter;

use bytes::Bytes;
use futures::{StreamExt, stream};
use tricord_fragment::{Partial, PartialBody};
use tricord_model::SpanRecord;
use tricord_runtime::blocking;
use tricord_wire::proto::datanode as pb;
use tricord_wire::{Error, ResponseStream};

use super::too_many_bytes;

/// Maximum bytes of a partial per message.
const CHUNK_BYTES: usize = 1 << 20;
/// Approximate bytes of spans per partial if the response can have several partials.
const PART_BYTES: usize = 4 << 20;

/// The response encoding that the caller accepts.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ResponseEncoding {
    /// Set by in-process callers. The bytes are neither compressed nor split, which saves reassembling them.
    pub(crate) uncompressed: bool,
    /// Whether the response can have several partials.
    pub(crate) in_parts: bool,
}

/// A response whose first partial is encoded.
pub(crate) struct EncodedResponse {
    encoding: ResponseEncoding,
    first: Bytes,
    /// Spans that are not encoded yet.
    rest: IntoIter<SpanRecord>,
}

fn encode(partial: &Partial, encoding: ResponseEncoding) -> Result<Bytes, Error> {
    let bytes = if encoding.uncompressed { partial.encode_uncompressed() } else { partial.encode() };
    bytes.map(Bytes::from).map_err(Error::internal)
}

/// Takes about [`TARGET_PARTIAL_BYTES`] of spans for the next partial.
fn part(spans: &mut IntoIter<SpanRecord>) -> Vec<SpanRecord> {
    let mut bytes = 0;
    let fits = |span: &&SpanRecord| {
        let fits = bytes < PART_BYTES;
        bytes += span.span.len();
        fits
    };
    let count = spans.as_slice().iter().take_while(fits).count();
    spans.take(count).collect()
}

impl EncodedResponse {
    /// Encodes a result, or its first partial.
    ///
    /// # Errors
    /// `Limit` if the encoded partial exceeds `max_bytes`.
    pub(crate) fn new(
        mut partial: Partial,
        max_bytes: u64,
        encoding: ResponseEncoding,
    ) -> Result<Self, Error> {
        let mut rest = Vec::new().into_iter();
        if let PartialBody::Spans(spans) = &mut partial.body {
            if encoding.in_parts {
                rest = std::mem::take(spans).into_iter();
                *spans = part(&mut rest);
            } else if partial.truncated {
                // Older callers would treat a truncated trace as complete.
                return Err(too_many_bytes(max_bytes));
            }
        }
        let first = encode(&partial, encoding)?;
        match first.len() as u64 > max_bytes {
            true => Err(too_many_bytes(max_bytes)),
            false => Ok(Self { encoding, first, rest }),
        }
    }

    /// Returns the encoded size of the first partial in bytes.
    pub(crate) fn len(&self) -> usize {
        self.first.len()
    }

    /// Returns the message stream. Later partials are encoded as the stream is polled.
    pub(crate) fn into_messages(self) -> ResponseStream<pb::ExecuteChunk> {
        let Self { encoding, first, rest } = self;
        let later = stream::unfold(rest, move |mut rest| async move {
            if rest.as_slice().is_empty() {
                return None;
            }
            let next = move || {
                let spans = PartialBody::Spans(part(&mut rest));
                (encode(&Partial::of(spans), encoding), rest)
            };
            Some(blocking(next).await)
        });
        let messages = move |part: Result<Bytes, Error>| match part {
            Ok(part) => stream::iter(chunks_of(part, encoding).map(Ok)).left_stream(),
            Err(error) => stream::iter([Err(error)]).right_stream(),
        };
        stream::iter([Ok(first)]).chain(later).flat_map(messages).boxed()
    }
}

fn chunks_of(mut partial: Bytes, encoding: ResponseEncoding) -> impl Iterator<Item = pb::ExecuteChunk> {
    let most = if encoding.uncompressed { usize::MAX } else { CHUNK_BYTES };
    std::iter::from_fn(move || {
        (!partial.is_empty()).then(|| {
            let piece = partial.split_to(partial.len().min(most));
            pb::ExecuteChunk { partial: piece, ends_partial: encoding.in_parts && partial.is_empty() }
        })
    })
}

#[cfg(test)]
mod tests {
    use futures::TryStreamExt;
    use tricord_model::TraceId;

    use super::*;

    fn span(number: u64, bytes: usize) -> SpanRecord {
        SpanRecord {
            trace_id: TraceId([1; 16]),
            span_id: number.to_be_bytes(),
            start_ns: number,
            end_ns: number,
            resource: Bytes::from_static(b"r"),
            resource_schema_url: String::new(),
            scope: Bytes::new(),
            scope_schema_url: String::new(),
            span: vec![number as u8; bytes].into(),
        }
    }

    #[tokio::test]
    async fn many_spans_go_as_several_partials() {
        let sizes = [100, 3 << 20, 3 << 20, 100, 9 << 20, 100, 1000];
        let spans: Vec<SpanRecord> = (0..).zip(sizes).map(|(number, bytes)| span(number, bytes)).collect();
        for (in_parts, uncompressed, expected) in [(true, true, 3), (true, false, 3), (false, false, 1)] {
            let partial = Partial { truncated: in_parts, ..Partial::of(PartialBody::Spans(spans.clone())) };
            let answer =
                EncodedResponse::new(partial, 1 << 30, ResponseEncoding { uncompressed, in_parts }).unwrap();
            let messages: Vec<_> = answer.into_messages().try_collect().await.unwrap();
            let mut parts = Vec::new();
            for messages in messages.chunk_by(|message, _| !message.ends_partial) {
                let bytes = messages.iter().flat_map(|message| message.partial.to_vec());
                parts.push(Partial::decode_shared(bytes.collect::<Vec<_>>().into()).unwrap());
            }
            assert_eq!((parts.len(), parts[0].truncated), (expected, in_parts));
            let spans_of = |part: Partial| match part.body {
                PartialBody::Spans(spans) => spans,
                other => panic!("{other:?}"),
            };
            assert_eq!(parts.into_iter().flat_map(spans_of).collect::<Vec<_>>(), spans);
        }
        let refused = |in_parts, truncated, max_bytes| {
            let partial = Partial { truncated, ..Partial::of(PartialBody::Spans(spans.clone())) };
            EncodedResponse::new(partial, max_bytes, ResponseEncoding { uncompressed: true, in_parts })
                .is_err()
        };
        assert!(refused(true, false, 1 << 20), "the first part is too large");
        assert!(refused(false, true, 1 << 30), "who takes one partial does not know that spans are missing");
    }
}
