//! Encodes remote read requests and decodes both response types.

use std::io::{BufRead, Read};
use std::ops::RangeInclusive;

use tricord_model::protobuf::{self, for_each_message, put};
use tricord_model::{MatchOp, Matcher};

use crate::chunk::{self, SampleSink};
use crate::error::Error;

/// The content type of a response with streamed chunks.
const STREAMED_CONTENT_TYPE: &str = "application/x-streamed-protobuf";
/// The response types `STREAMED_XOR_CHUNKS` and `SAMPLES`, in order of preference.
const RESPONSE_TYPES: [u8; 2] = [1, 0];
const MAX_FRAME_BYTES: u64 = 64 << 20;
/// Maximum size of a response with samples, before and after decompression.
const MAX_SAMPLES_RESPONSE_BYTES: u64 = 1 << 30;
/// No Snappy block expands by more than this factor.
const MAX_SNAPPY_RATIO: usize = 32;

/// Receives the series of a response. Streamed chunks arrive decoded, through [`SampleSink`]. The other
/// response type arrives as protobuf messages.
pub trait SeriesSink: SampleSink {
    /// Starts a series, or continues a series that spans several frames. Returns `false` to skip its samples.
    fn start_series(&mut self, labels: &[(&str, &str)]) -> bool;

    /// Adds an encoded `Sample` message to the current series.
    fn push_sample_message(&mut self, message: &[u8]);

    /// Adds an encoded `Histogram` message to the current series.
    fn push_histogram_message(&mut self, message: &[u8]);

    /// Returns whether reading must end with [`Error::Stopped`]. Called after each series.
    fn is_stopped(&self) -> bool;
}

/// Returns the body of a request with one query for each selector.
///
/// # Errors
/// If the request is too large for Snappy.
pub fn encode_request(selectors: &[Vec<Matcher>], range: &RangeInclusive<i64>) -> Result<Vec<u8>, Error> {
    let mut request = Vec::new();
    for selector in selectors {
        let mut query = Vec::new();
        put::varint(1, *range.start() as u64, &mut query);
        put::varint(2, *range.end() as u64, &mut query);
        for matcher in selector {
            let op = match matcher.op {
                MatchOp::Equal => 0,
                MatchOp::NotEqual => 1,
                MatchOp::Regex => 2,
                MatchOp::NotRegex => 3,
            };
            let mut message = Vec::new();
            put::varint(1, op, &mut message);
            put::bytes(2, matcher.name.as_bytes(), &mut message);
            put::bytes(3, matcher.value.as_bytes(), &mut message);
            put::bytes(3, &message, &mut query);
        }
        put::bytes(1, &query, &mut request);
    }
    put::bytes(2, &RESPONSE_TYPES, &mut request);
    snap::raw::Encoder::new().compress_vec(&request).map_err(|error| Error::Unsupported(error.to_string()))
}

/// Passes the series of a response to `sink`.
///
/// # Errors
/// If the response is unreadable, malformed or too large.
pub fn read_response(
    content_type: &str,
    mut body: impl BufRead,
    sink: &mut impl SeriesSink,
) -> Result<(), Error> {
    if !content_type.starts_with(STREAMED_CONTENT_TYPE) {
        let response = decompress(body).map_err(|error| error.at("remote read response"))?;
        return for_each_message(&response, 1, |result| {
            for_each_message(result, 1, |series| read_sample_series(series, sink))
        });
    }
    let mut frame = Vec::new();
    while !body.fill_buf()?.is_empty() {
        read_frame(&mut body, &mut frame).map_err(|error| error.at("remote read frame"))?;
        for_each_message(&frame, 1, |series| read_chunked_series(series, sink))?;
    }
    Ok(())
}

fn decompress(body: impl Read) -> Result<Vec<u8>, Error> {
    let mut compressed = Vec::new();
    body.take(MAX_SAMPLES_RESPONSE_BYTES + 1).read_to_end(&mut compressed)?;
    let len = snap::raw::decompress_len(&compressed).map_err(Error::corrupt)?;
    if len > compressed.len().saturating_mul(MAX_SNAPPY_RATIO) {
        return Err(Error::corrupt("invalid Snappy length"));
    }
    if len.max(compressed.len()) as u64 > MAX_SAMPLES_RESPONSE_BYTES {
        return Err(Error::TooLarge);
    }
    snap::raw::Decoder::new().decompress_vec(&compressed).map_err(Error::corrupt)
}

/// Reads a varint length, a checksum and the message.
fn read_frame(body: &mut impl Read, frame: &mut Vec<u8>) -> Result<(), Error> {
    let (mut len, mut byte, mut checksum) = (0u64, [0u8; 1], [0u8; 4]);
    for shift in (0..64).step_by(7) {
        body.read_exact(&mut byte)?;
        len |= u64::from(byte[0] & 0x7f) << shift;
        if byte[0] < 0x80 {
            break;
        }
    }
    if len > MAX_FRAME_BYTES {
        return Err(Error::Corrupt(format!("length {len} exceeds the limit of {MAX_FRAME_BYTES} bytes")));
    }
    body.read_exact(&mut checksum)?;
    frame.clear();
    if body.by_ref().take(len).read_to_end(frame)? as u64 != len {
        return Err(Error::corrupt("the response is truncated; check the log of the source"));
    }
    if crc32c::crc32c(frame) == u32::from_be_bytes(checksum) {
        Ok(())
    } else {
        Err(Error::corrupt("checksum mismatch"))
    }
}

fn read_chunked_series(series: &[u8], sink: &mut impl SeriesSink) -> Result<(), Error> {
    if begin_series(series, sink)? {
        for_each_message(series, 2, |message| {
            chunk::decode(protobuf::number(message, 3), protobuf::bytes(message, 4), sink)
        })?;
    }
    if sink.is_stopped() { Err(Error::Stopped) } else { Ok(()) }
}

fn read_sample_series(series: &[u8], sink: &mut impl SeriesSink) -> Result<(), Error> {
    if begin_series(series, sink)? {
        for_each_message::<Error>(series, 2, |message| {
            sink.push_sample_message(message);
            Ok(())
        })?;
        for_each_message::<Error>(series, 4, |message| {
            sink.push_histogram_message(message);
            Ok(())
        })?;
    }
    if sink.is_stopped() { Err(Error::Stopped) } else { Ok(()) }
}

fn begin_series(series: &[u8], sink: &mut impl SeriesSink) -> Result<bool, Error> {
    let mut labels = Vec::new();
    for_each_message::<Error>(series, 1, |label| {
        let text = |number| std::str::from_utf8(protobuf::bytes(label, number)).map_err(Error::corrupt);
        labels.push((text(1)?, text(2)?));
        Ok(())
    })?;
    Ok(sink.start_series(&labels))
}
