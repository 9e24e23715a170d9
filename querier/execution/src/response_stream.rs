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
const MAX_CHUNK_BYTES: usize = 1 << 20;
/// Approximate bytes of spans per partial.
const TARGET_PARTIAL_BYTES: usize = 4 << 20;

/// A response whose first partial is encoded.
pub struct EncodedResponse {
    uncompressed: bool,
    first_partial: Bytes,
    /// Spans that are not encoded yet.
    remaining_spans: IntoIter<SpanRecord>,
}

fn encode(partial: &Partial, uncompressed: bool) -> Result<Bytes, Error> {
    let bytes = if uncompressed { partial.encode_uncompressed() } else { partial.encode() };
    bytes.map(Bytes::from).map_err(Error::internal)
}

/// Takes about [`TARGET_PARTIAL_BYTES`] of spans for the next partial.
fn take_next_spans(spans: &mut IntoIter<SpanRecord>) -> Vec<SpanRecord> {
    let mut bytes = 0;
    let fits = |span: &&SpanRecord| {
        let fits = bytes < TARGET_PARTIAL_BYTES;
        bytes += span.span.len();
        fits
    };
    let count = spans.as_slice().iter().take_while(fits).count();
    spans.take(count).collect()
}

impl EncodedResponse {
    /// Encodes a result, or its first partial. In-process callers set `uncompressed`. The bytes are then neither
    /// compressed nor split, which saves reassembling them.
    ///
    /// # Errors
    /// `Limit` if the encoded partial exceeds `max_bytes`.
    pub fn new(mut partial: Partial, max_bytes: u64, uncompressed: bool) -> Result<Self, Error> {
        let mut remaining_spans = Vec::new().into_iter();
        if let PartialBody::Spans(spans) = &mut partial.body {
            remaining_spans = std::mem::take(spans).into_iter();
            *spans = take_next_spans(&mut remaining_spans);
        }

        let first_partial = encode(&partial, uncompressed)?;
        if first_partial.len() as u64 > max_bytes {
            return Err(too_many_bytes(max_bytes));
        }
        Ok(Self { uncompressed, first_partial, remaining_spans })
    }

    /// Returns the encoded size of the first partial in bytes.
    pub fn size_bytes(&self) -> usize {
        self.first_partial.len()
    }

    /// Returns the message stream. Later partials are encoded as the stream is polled.
    pub fn into_messages(self) -> ResponseStream<pb::ExecuteChunk> {
        let Self { uncompressed, first_partial, remaining_spans } = self;
        let later_partials = stream::unfold(remaining_spans, move |mut remaining_spans| async move {
            if remaining_spans.as_slice().is_empty() {
                return None;
            }
            let next = move || {
                let spans = PartialBody::Spans(take_next_spans(&mut remaining_spans));
                (encode(&Partial::new(spans), uncompressed), remaining_spans)
            };
            Some(blocking(next).await)
        });
        let messages = move |partial: Result<Bytes, Error>| match partial {
            Ok(partial) => stream::iter(split_into_chunks(partial, uncompressed).map(Ok)).left_stream(),
            Err(error) => stream::iter([Err(error)]).right_stream(),
        };
        stream::iter([Ok(first_partial)]).chain(later_partials).flat_map(messages).boxed()
    }
}

fn split_into_chunks(mut partial: Bytes, uncompressed: bool) -> impl Iterator<Item = pb::ExecuteChunk> {
    let max_chunk_bytes = if uncompressed { usize::MAX } else { MAX_CHUNK_BYTES };
    std::iter::from_fn(move || {
        (!partial.is_empty()).then(|| {
            let chunk = partial.split_to(partial.len().min(max_chunk_bytes));
            pb::ExecuteChunk { partial: chunk, ends_partial: partial.is_empty() }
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
            span: vec![number as u8; bytes].into(),
            ..SpanRecord::default()
        }
    }

    #[tokio::test]
    async fn splits_large_span_results_into_partials() {
        let sizes = [100, 3 << 20, 3 << 20, 100, 9 << 20, 100, 1000];
        let spans: Vec<SpanRecord> = (0..).zip(sizes).map(|(number, bytes)| span(number, bytes)).collect();
        let partial = Partial { truncated: true, ..Partial::new(PartialBody::Spans(spans.clone())) };
        for uncompressed in [true, false] {
            let response = EncodedResponse::new(partial.clone(), 1 << 30, uncompressed).unwrap();
            let messages: Vec<_> = response.into_messages().try_collect().await.unwrap();
            let mut partials = Vec::new();
            for messages in messages.chunk_by(|message, _| !message.ends_partial) {
                let bytes = messages.iter().flat_map(|message| message.partial.to_vec());
                partials.push(Partial::decode_shared(bytes.collect::<Vec<_>>().into()).unwrap());
            }
            assert_eq!((partials.len(), partials[0].truncated), (3, true));
            let spans_of = |partial: Partial| match partial.body {
                PartialBody::Spans(spans) => spans,
                other => panic!("{other:?}"),
            };
            assert_eq!(partials.into_iter().flat_map(spans_of).collect::<Vec<_>>(), spans);
        }
        assert!(
            EncodedResponse::new(partial, 1 << 20, true).is_err(),
            "the first partial exceeds the size limit"
        );
    }
}
