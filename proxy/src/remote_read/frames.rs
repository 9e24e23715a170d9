//! Encodes `STREAMED_XOR_CHUNKS` responses. Each frame has a length, a checksum and a message with chunks of
//! one series.

use std::iter::Peekable;

use prost::Message;
use tricord_model::{Labels, SeriesPoints};

use super::chunks::ChunkEncoder;
use super::wire::{self, pb};

/// Maximum size of a frame's message, unless a single chunk is larger.
const MAX_FRAME_BYTES: usize = 1 << 20;
/// Small frames are batched until they reach this size.
const TARGET_BATCH_BYTES: usize = 256 << 10;

/// Encodes the series of one query as batches of frames. A series without samples also gets a frame, because
/// clients that only list series need its labels.
pub(super) struct FrameEncoder {
    query_index: i64,
    series: std::vec::IntoIter<(Labels, SeriesPoints)>,
    /// The labels and remaining chunks of a series that did not fit in the previous frame.
    current: Option<(Vec<pb::Label>, Peekable<ChunkEncoder>)>,
}

impl FrameEncoder {
    /// Creates an encoder for the query at `query_index` in the request. `series` must be sorted by labels.
    pub(super) fn new(query_index: usize, series: Vec<(Labels, SeriesPoints)>) -> Self {
        Self { query_index: query_index as i64, series: series.into_iter(), current: None }
    }

    /// Returns the next batch of frames, or `None` after the last frame.
    pub(super) fn next_batch(&mut self) -> Option<Vec<u8>> {
        let mut batch = Vec::new();
        while batch.len() < TARGET_BATCH_BYTES {
            let Some(message) = self.next_message() else { break };
            append_frame(&message.encode_to_vec(), &mut batch);
        }
        (!batch.is_empty()).then_some(batch)
    }

    fn next_message(&mut self) -> Option<pb::ChunkedReadResponse> {
        let (labels, mut chunks) = match self.current.take() {
            Some(rest) => rest,
            None => {
                let (labels, points) = self.series.next()?;
                (wire::to_proto_labels(&labels), ChunkEncoder::new(points).peekable())
            }
        };
        let series = pb::ChunkedSeries { labels: labels.clone(), chunks: vec![] };
        let mut message =
            pb::ChunkedReadResponse { chunked_series: vec![series], query_index: self.query_index };
        // Reserve 32 bytes for the message's own field tags and length prefixes.
        let mut remaining_bytes = MAX_FRAME_BYTES.saturating_sub(message.encoded_len() + 32);
        while let Some(chunk) = chunks.peek() {
            let size = chunk.encoded_len() + 8;
            let is_first = message.chunked_series[0].chunks.is_empty();
            if size > remaining_bytes && !is_first {
                self.current = Some((labels, chunks));
                break;
            }
            remaining_bytes = remaining_bytes.saturating_sub(size);
            message.chunked_series[0].chunks.extend(chunks.next());
        }
        Some(message)
    }
}

/// Appends a frame: the length as a varint, the big-endian CRC-32C, and the message.
fn append_frame(message: &[u8], out: &mut Vec<u8>) {
    prost::encoding::encode_varint(message.len() as u64, out);
    out.extend_from_slice(&crc32c::crc32c(message).to_be_bytes());
    out.extend_from_slice(message);
}

#[cfg(test)]
mod tests {
    use tricord_model::Sample;
    use tricord_testkit::remote_read::decode_frames;

    use super::*;

    #[test]
    fn splits_long_series_into_bounded_frames() {
        // Random bit patterns produce the largest chunks.
        let noise = |index: u64| f64::from_bits(index.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 2);
        let points: SeriesPoints =
            (0..400_000u64).map(|index| Sample::float(index as i64 * 1000, noise(index))).collect();
        let labels = Labels::from_pairs([("__name__", "noise")]);
        let short: SeriesPoints = std::iter::once(Sample::float(5, 1.5)).collect();
        let series = vec![(Labels::from_pairs([("__name__", "m")]), short.clone()), (labels, points.clone())];
        let mut encoder = FrameEncoder::new(3, series);
        let mut body = Vec::new();
        while let Some(batch) = encoder.next_batch() {
            assert!(batch.len() < TARGET_BATCH_BYTES + MAX_FRAME_BYTES + 64, "{}", batch.len());
            body.extend(batch);
        }
        let frames = decode_frames(&body).unwrap();
        assert!(frames.len() > 3, "{}", frames.len());
        assert!(frames.iter().all(|frame| frame.bytes <= MAX_FRAME_BYTES && frame.query_index == 3));
        let samples: Vec<(i64, u64)> = frames
            .iter()
            .filter(|frame| frame.labels[0].1 == "noise")
            .flat_map(|frame| frame.floats().unwrap())
            .map(|(t_ms, value)| (t_ms, value.to_bits()))
            .collect();
        let expected: Vec<(i64, u64)> =
            points.t_ms.iter().zip(&points.floats).map(|(t_ms, value)| (*t_ms, value.to_bits())).collect();
        assert!(samples == expected, "{} samples of {}", samples.len(), expected.len());
        assert_eq!(frames[0].floats().unwrap(), [(5, 1.5)]);
        assert!(FrameEncoder::new(0, vec![]).next_batch().is_none());
    }

    #[test]
    fn empty_series_gets_one_frame() {
        let names = ["a", "b"];
        let series = names.map(|name| (Labels::from_pairs([("__name__", name)]), SeriesPoints::default()));
        let body = FrameEncoder::new(1, series.to_vec()).next_batch().unwrap();
        let frames = decode_frames(&body).unwrap();
        let frame_names: Vec<&str> = frames.iter().map(|frame| frame.labels[0].1.as_str()).collect();
        assert_eq!(frame_names, names);
        assert!(frames.iter().all(|frame| frame.floats().unwrap().is_empty()));
    }
}
