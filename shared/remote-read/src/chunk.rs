//! Decodes Prometheus chunks, which hold the samples of one series in TSDB blocks and remote read responses.

mod bits;
mod float;
mod histogram;
#[cfg(test)]
mod tests;

use tricord_model::FloatHistogram;

use self::bits::{BitReader, DecodeResult};
use self::histogram::HistogramChunk;
use crate::error::Error;

/// Receives decoded samples. A `start_ms` of 0 means that the start timestamp is unknown.
pub trait SampleSink {
    /// Adds a float sample.
    fn push_float(&mut self, t_ms: i64, start_ms: i64, value: f64);

    /// Adds a native histogram sample.
    fn push_histogram(&mut self, t_ms: i64, start_ms: i64, histogram: &FloatHistogram);
}

/// Passes the samples of a chunk to `sink`. `encoding` is Prometheus' number for the chunk encoding.
///
/// # Errors
/// If the encoding is unknown or the chunk is malformed.
pub fn decode(encoding: u64, data: &[u8], sink: &mut impl SampleSink) -> Result<(), Error> {
    if !(1..=6).contains(&encoding) {
        return Err(Error::Unsupported(format!(
            "unsupported chunk encoding {encoding}; the supported encodings are XOR (1), histogram (2), float \
             histogram (3), XOR2 (4), and histogram and float histogram with start timestamps (5 and 6)"
        )));
    }
    decode_supported(encoding, &mut BitReader::new(data), sink).map_err(Error::corrupt)
}

fn decode_supported(encoding: u64, bits: &mut BitReader<'_>, sink: &mut impl SampleSink) -> DecodeResult<()> {
    let count = bits.read(16)?;
    if encoding == 1 {
        return float::decode_xor(bits, count, sink);
    }
    let flags = bits.read(8)?;
    // Histogram chunks with start timestamps keep their counter reset flags in the top bits of the count.
    let (count, reset_flags, start_header) = match encoding {
        4 => return float::decode_xor2(bits, count, flags, sink),
        2 | 3 => (count, flags >> 6, 0),
        _ => (count & 0x3fff, count >> 14, flags),
    };
    let is_float = matches!(encoding, 3 | 6);
    HistogramChunk { count, is_float, is_gauge: reset_flags == 3, start_header }.decode(bits, sink)
}
