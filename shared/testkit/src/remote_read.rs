//! A Prometheus remote read client: encodes requests and decodes both response types.

use anyhow::{Context, Result, ensure};
use prost::Message;

use crate::chunks;
pub use crate::histogram::ReadHistogram;
use crate::prompb::{Histogram, Label, Sample, Span, TimeSeries, write_request_body};

/// The `SAMPLES` response type.
pub const SAMPLES: i32 = 0;
/// The `STREAMED_XOR_CHUNKS` response type.
pub const STREAMED_XOR_CHUNKS: i32 = 1;

/// A remote read request.
#[derive(Clone, PartialEq, Message)]
pub struct ReadRequest {
    /// The queries to run.
    #[prost(message, repeated, tag = "1")]
    pub queries: Vec<ReadQuery>,
    /// The accepted response types, in order of preference.
    #[prost(int32, repeated, tag = "2")]
    pub accepted_response_types: Vec<i32>,
}

/// One query of a request.
#[derive(Clone, PartialEq, Message)]
pub struct ReadQuery {
    /// Inclusive start time in milliseconds.
    #[prost(int64, tag = "1")]
    pub start_ms: i64,
    /// Inclusive end time in milliseconds.
    #[prost(int64, tag = "2")]
    pub end_ms: i64,
    /// Label matchers, all of which must match.
    #[prost(message, repeated, tag = "3")]
    pub matchers: Vec<ReadMatcher>,
    /// Hints about how the samples will be used.
    #[prost(message, optional, tag = "4")]
    pub hints: Option<ReadHints>,
}

/// A label matcher.
#[derive(Clone, PartialEq, Message)]
pub struct ReadMatcher {
    /// The match type: 0 is `=`, 1 is `!=`, 2 is `=~`, and 3 is `!~`.
    #[prost(int32, tag = "1")]
    pub op: i32,
    /// The label name.
    #[prost(string, tag = "2")]
    pub name: String,
    /// The value or regular expression to match.
    #[prost(string, tag = "3")]
    pub value: String,
}

/// The query hints that Tricord uses.
#[derive(Clone, PartialEq, Message)]
pub struct ReadHints {
    /// The function that encloses the selector.
    #[prost(string, tag = "2")]
    pub func: String,
    /// Start time in milliseconds.
    #[prost(int64, tag = "3")]
    pub start_ms: i64,
    /// End time in milliseconds.
    #[prost(int64, tag = "4")]
    pub end_ms: i64,
}

impl ReadQuery {
    /// Creates a query for all series of the metric `name`.
    #[must_use]
    pub fn for_metric(name: &str, start_ms: i64, end_ms: i64) -> Self {
        let matcher = ReadMatcher { op: 0, name: "__name__".to_owned(), value: name.to_owned() };
        Self { start_ms, end_ms, matchers: vec![matcher], hints: None }
    }

    /// Adds a label matcher.
    #[must_use]
    pub fn with_matcher(mut self, op: i32, name: &str, value: &str) -> Self {
        self.matchers.push(ReadMatcher { op, name: name.to_owned(), value: value.to_owned() });
        self
    }
}

/// Encodes a remote read request as Snappy-compressed protobuf.
///
/// # Errors
/// Fails if the request is too large for Snappy.
pub fn remote_read_body(queries: &[ReadQuery], accepted_response_types: &[i32]) -> Result<Vec<u8>> {
    let request =
        ReadRequest { queries: queries.to_vec(), accepted_response_types: accepted_response_types.to_vec() };
    snap::raw::Encoder::new().compress_vec(&request.encode_to_vec()).context("snappy")
}

/// A series in a response.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ReadSeries {
    /// Label names and values.
    pub labels: Vec<(String, String)>,
    /// Float samples, with timestamps in milliseconds.
    pub floats: Vec<(i64, f64)>,
    /// Native histogram samples, with timestamps in milliseconds.
    pub histograms: Vec<(i64, ReadHistogram)>,
}

#[derive(Clone, PartialEq, Message)]
struct ReadResponse {
    #[prost(message, repeated, tag = "1")]
    results: Vec<QueryResult>,
}

#[derive(Clone, PartialEq, Message)]
struct QueryResult {
    #[prost(message, repeated, tag = "1")]
    series: Vec<TimeSeries>,
}

#[derive(Clone, PartialEq, Message)]
struct ChunkedResponse {
    #[prost(message, repeated, tag = "1")]
    series: Vec<ChunkedSeries>,
    #[prost(int64, tag = "2")]
    query_index: i64,
}

#[derive(Clone, PartialEq, Message)]
struct ChunkedSeries {
    #[prost(message, repeated, tag = "1")]
    labels: Vec<Label>,
    #[prost(message, repeated, tag = "2")]
    chunks: Vec<ReadChunk>,
}

/// An encoded chunk in a streamed response.
#[derive(Clone, PartialEq, Message)]
pub struct ReadChunk {
    /// Timestamp of the first sample, in milliseconds.
    #[prost(int64, tag = "1")]
    pub min_ms: i64,
    /// Timestamp of the last sample, in milliseconds.
    #[prost(int64, tag = "2")]
    pub max_ms: i64,
    /// The chunk encoding: 1 is XOR, 2 is integer histograms, and 3 is float histograms.
    #[prost(int32, tag = "3")]
    pub encoding: i32,
    /// The encoded samples.
    #[prost(bytes = "vec", tag = "4")]
    pub data: Vec<u8>,
}

/// A frame of a streamed response whose checksum has been verified.
#[derive(Clone, Debug, PartialEq)]
pub struct ReadFrame {
    /// Index of the query that the frame belongs to.
    pub query_index: i64,
    /// Label names and values.
    pub labels: Vec<(String, String)>,
    /// The chunks of the series.
    pub chunks: Vec<ReadChunk>,
    /// Size of the encoded message in bytes.
    pub bytes: usize,
}

impl ReadFrame {
    /// Decodes the samples in the frame's XOR chunks.
    ///
    /// # Errors
    /// Fails if a chunk is malformed or its samples do not match its declared time range.
    pub fn floats(&self) -> Result<Vec<(i64, f64)>> {
        self.decode_chunks(1, chunks::decode_floats)
    }

    /// Decodes the samples in the frame's float histogram chunks.
    ///
    /// # Errors
    /// Same as [`ReadFrame::floats`].
    pub fn histograms(&self) -> Result<Vec<(i64, ReadHistogram)>> {
        self.decode_chunks(3, chunks::decode_float_histograms)
    }

    fn decode_chunks<T>(
        &self,
        encoding: i32,
        decode: impl Fn(&[u8]) -> Result<Vec<(i64, T)>>,
    ) -> Result<Vec<(i64, T)>> {
        let mut decoded_samples = Vec::new();
        for chunk in self.chunks.iter().filter(|chunk| chunk.encoding == encoding) {
            let samples = decode(&chunk.data)?;
            let time_range = (samples.first().map(|first| first.0), samples.last().map(|last| last.0));
            ensure!(
                time_range == (Some(chunk.min_ms), Some(chunk.max_ms)),
                "sample time range {time_range:?} differs from the chunk's declared range"
            );
            decoded_samples.extend(samples);
        }
        Ok(decoded_samples)
    }
}

fn label_pairs(labels: Vec<Label>) -> Vec<(String, String)> {
    labels.into_iter().map(|label| (label.name, label.value)).collect()
}

/// Decodes a `SAMPLES` response into one list of series per query.
///
/// # Errors
/// Fails if the body is not valid Snappy-compressed protobuf.
pub fn decode_samples(body: &[u8]) -> Result<Vec<Vec<ReadSeries>>> {
    let bytes = snap::raw::Decoder::new().decompress_vec(body).context("snappy")?;
    let response = ReadResponse::decode(bytes.as_slice()).context("invalid response message")?;
    let series = |series: TimeSeries| ReadSeries {
        labels: label_pairs(series.labels),
        floats: series
            .samples
            .iter()
            .map(|sample| (sample.timestamp, sample.value.unwrap_or_default()))
            .collect(),
        histograms: series.histograms.into_iter().map(|h| (h.timestamp, h.into())).collect(),
    };
    Ok(response.results.into_iter().map(|r| r.series.into_iter().map(series).collect()).collect())
}

/// Decodes the frames of a `STREAMED_XOR_CHUNKS` response.
///
/// # Errors
/// Fails if a frame is truncated, has an invalid checksum, or does not contain exactly one series.
pub fn decode_frames(mut body: &[u8]) -> Result<Vec<ReadFrame>> {
    let mut frames = Vec::new();
    while !body.is_empty() {
        let size = prost::encoding::decode_varint(&mut body).context("invalid frame length")? as usize;
        ensure!(body.len() >= 4 + size, "truncated frame");
        let (checksum, rest) = body.split_at(4);
        let (message, rest) = rest.split_at(size);
        ensure!(crc32c::crc32c(message).to_be_bytes() == checksum, "frame checksum mismatch");
        body = rest;
        let response = ChunkedResponse::decode(message).context("invalid frame message")?;
        let [series] = <[ChunkedSeries; 1]>::try_from(response.series)
            .map_err(|series| anyhow::anyhow!("expected one series per frame, got {}", series.len()))?;
        frames.push(ReadFrame {
            query_index: response.query_index,
            labels: label_pairs(series.labels),
            chunks: series.chunks,
            bytes: size,
        });
    }
    Ok(frames)
}

/// Groups consecutive buckets into spans.
fn to_spans(buckets: &[(i32, f64)]) -> Vec<Span> {
    let (mut spans, mut end) = (Vec::<Span>::new(), 0);
    for (index, _) in buckets {
        match spans.last_mut() {
            Some(last) if *index == end => last.length += 1,
            _ => spans.push(Span { offset: index - end, length: 1 }),
        }
        end = index + 1;
    }
    spans
}

/// Encodes a remote write 1.0 request with floats and float histograms.
///
/// # Errors
/// Fails if the request is too large for Snappy.
pub fn remote_write_body_with_histograms(series: &[ReadSeries]) -> Result<Vec<u8>> {
    let counts = |buckets: &[(i32, f64)]| buckets.iter().map(|(_, count)| *count).collect();
    let histogram = |(t_ms, h): &(i64, ReadHistogram)| Histogram {
        count_float: Some(h.count),
        sum: Some(h.sum),
        schema: h.schema,
        zero_threshold: h.zero_threshold,
        zero_count_float: Some(h.zero_count),
        negative_spans: to_spans(&h.negative),
        negative_counts: counts(&h.negative),
        positive_spans: to_spans(&h.positive),
        positive_counts: counts(&h.positive),
        reset_hint: h.hint,
        timestamp: *t_ms,
        custom_values: h.custom_values.clone(),
        ..Histogram::default()
    };
    let to_proto = |series: &ReadSeries| TimeSeries {
        labels: series.labels.iter().map(|(name, value)| Label::new(name, value)).collect(),
        samples: series.floats.iter().map(|(t_ms, value)| Sample::new(*t_ms, *value)).collect(),
        exemplars: Vec::new(),
        histograms: series.histograms.iter().map(histogram).collect(),
    };
    write_request_body(series.iter().map(to_proto).collect())
}
