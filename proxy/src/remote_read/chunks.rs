//! Encodes samples as Prometheus chunks for streamed remote read: XOR chunks for floats, and float histogram
//! chunks for native histograms. These are the encodings of Prometheus' TSDB, so clients can use the chunks
//! without conversion.

mod bits;
mod histogram;
mod xor;

use tricord_model::SeriesPoints;

use super::wire::pb;
use histogram::HistogramChunk;

/// Maximum number of samples per chunk, as in Prometheus.
const MAX_CHUNK_SAMPLES: usize = 120;
/// A histogram chunk is closed when it reaches this size, so that several fit in a frame.
const MAX_HISTOGRAM_CHUNK_BYTES: usize = 64 << 10;

/// An iterator over the chunks of a series, in time order.
pub(super) struct ChunkEncoder {
    points: SeriesPoints,
    /// Index of the next sample in `points`.
    sample_index: usize,
    /// Index of the next histogram in `points.histograms`.
    histogram_index: usize,
}

impl ChunkEncoder {
    pub(super) fn new(points: SeriesPoints) -> Self {
        Self { points, sample_index: 0, histogram_index: 0 }
    }

    /// Encodes floats up to the next histogram, or until the chunk is full.
    fn encode_floats(&mut self) -> pb::Chunk {
        let next_histogram =
            self.points.histograms.get(self.histogram_index).map(|(index, _)| *index as usize);
        let end = next_histogram.unwrap_or(self.points.len()).min(self.sample_index + MAX_CHUNK_SAMPLES);
        let data = xor::encode(
            &self.points.t_ms[self.sample_index..end],
            &self.points.floats[self.sample_index..end],
        );
        self.finish_chunk(pb::chunk::Encoding::Xor, end, data)
    }

    /// Encodes histograms up to the next float, or until a histogram needs a new chunk.
    fn encode_histograms(&mut self) -> pb::Chunk {
        let mut end = self.sample_index;
        let mut chunk: Option<HistogramChunk> = None;
        while let Some((_, next)) =
            self.points.histograms.get(self.histogram_index).filter(|(index, _)| *index as usize == end)
        {
            let t_ms = self.points.t_ms[end];
            match &mut chunk {
                None => chunk = Some(HistogramChunk::new(t_ms, next)),
                Some(chunk)
                    if end - self.sample_index < MAX_CHUNK_SAMPLES
                        && chunk.len() < MAX_HISTOGRAM_CHUNK_BYTES
                        && chunk.can_append(next) =>
                {
                    chunk.push(t_ms, next);
                }
                Some(_) => break,
            }
            end += 1;
            self.histogram_index += 1;
        }
        let data = chunk.map(HistogramChunk::finish).unwrap_or_default();
        self.finish_chunk(pb::chunk::Encoding::FloatHistogram, end, data)
    }

    fn finish_chunk(&mut self, encoding: pb::chunk::Encoding, end: usize, data: Vec<u8>) -> pb::Chunk {
        let (min_time_ms, max_time_ms) = (self.points.t_ms[self.sample_index], self.points.t_ms[end - 1]);
        self.sample_index = end;
        pb::Chunk { min_time_ms, max_time_ms, r#type: encoding.into(), data }
    }
}

impl Iterator for ChunkEncoder {
    type Item = pb::Chunk;

    fn next(&mut self) -> Option<pb::Chunk> {
        if self.sample_index >= self.points.len() {
            return None;
        }
        let is_histogram = self
            .points
            .histograms
            .get(self.histogram_index)
            .is_some_and(|(index, _)| *index as usize == self.sample_index);
        Some(if is_histogram { self.encode_histograms() } else { self.encode_floats() })
    }
}

#[cfg(test)]
mod tests;
