//! Partial results, which data nodes return for fragments, and their encoding.
//!
//! Bulk data (columns, aggregation states, raw samples and spans) uses the binary encoding of
//! `tricord_model::codec`. Statistics and summaries use MessagePack. All but the smallest partials are
//! compressed with zstd.

use bytes::Bytes;
use tricord_logql::metric::PartialSeries;
use tricord_model::codec::{CodecError, Reader, Writer};
use tricord_model::{
    Exemplar, Labels, MetricMetadata, SeriesPoints, SpanRecord, allocation, decode_spans_batch,
    write_spans_batch,
};
use tricord_profile::ProfileResult;
use tricord_promql::aggregate::GroupState;
use tricord_promql::eval::AnnotationCollector;
use tricord_promql::value::SeriesColumn;
use tricord_traceql::metric::PartialSeries as SpanSeries;

use crate::catalog::PartialRecord;
use crate::changes::ChangeSummary;
use crate::error::Error;
use crate::limits::{CostEstimate, FragmentStats};
use crate::log::{LogLines, LogStreamSummary, LogTotals};
use crate::operation_stats::OperationStats;
use crate::sql::SqlRows;
use crate::trace::{ServiceOperation, TraceSummary};

mod bulk;
mod local;

/// The partial format version that this release writes.
const PARTIAL_VERSION: u8 = 3;
/// The header is the version byte and a compression flag.
const HEADER_BYTES: usize = 2;
/// Smaller bodies are not compressed, because the zstd frame overhead exceeds the savings.
const MIN_COMPRESS_BYTES: usize = 256;
/// A partial that declares a larger decompressed size is rejected.
const MAX_DECOMPRESSED_BYTES: usize = 2 << 30;

/// A data node's result for one fragment.
#[derive(Clone, Debug)]
pub struct Partial {
    /// PromQL warnings and info annotations. They refer to the nodes of the fragment's expression by number.
    pub annotations: AnnotationCollector,
    /// Execution statistics.
    pub stats: FragmentStats,
    /// Whether the result was truncated by a limit that the fragment specified.
    pub truncated: bool,
    /// The result data.
    pub body: PartialBody,
}

/// The data of a partial result.
#[derive(Clone, Debug)]
pub enum PartialBody {
    /// Series over the fragment's grid, sorted by labels.
    Columns(Vec<SeriesColumn>),
    /// Aggregation states, sorted by group labels.
    Groups(Vec<GroupState>),
    /// Raw samples, sorted by labels.
    Raw(Vec<(Labels, SeriesPoints)>),
    /// Sorted strings, such as label names or values.
    Names(Vec<String>),
    /// Sorted label sets.
    Series(Vec<Labels>),
    /// Exemplars by series.
    Exemplars(Vec<(Labels, Vec<Exemplar>)>),
    /// Metadata by metric family. A family can have several entries.
    Metadata(Vec<(String, MetricMetadata)>),
    /// Cardinality statistics.
    Cardinality(CardinalityStats),
    /// The spans of a trace.
    Spans(Vec<SpanRecord>),
    /// Traces, newest first.
    Traces(Vec<TraceSummary>),
    /// Service operations, sorted.
    Operations(Vec<ServiceOperation>),
    /// The estimated cost of a read.
    Estimate(CostEstimate),
    /// Log lines.
    LogLines(LogLines),
    /// Aggregation states of a LogQL metric query.
    LogSeries(PartialSeries),
    /// Log streams, sorted by labels.
    LogStreams(Vec<LogStreamSummary>),
    /// Total counts over all matching log streams.
    LogTotals(LogTotals),
    /// Aggregation states of a TraceQL metric query.
    SpanSeries(SpanSeries),
    /// The requests and calls of services.
    OperationStats(OperationStats),
    /// Records of the resource catalog, sorted by signal and labels.
    Catalog(Vec<PartialRecord>),
    /// The rows of a SQL fragment.
    Sql(SqlRows),
    /// The result of a query of profiles.
    Profiles(ProfileResult),
    /// The response to a change probe.
    Changes(ChangeSummary),
}

/// Cardinality statistics for the `status/tsdb` endpoint. The lists of several shards are merged by summing
/// the counts for each name.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct CardinalityStats {
    /// Series in memory.
    pub series: u64,
    /// Distinct label name and value pairs.
    pub label_pairs: u64,
    /// Earliest sample in memory, in milliseconds.
    pub min_ms: i64,
    /// Latest sample in memory, in milliseconds.
    pub max_ms: i64,
    /// Series by metric name.
    pub by_metric: Vec<(String, u64)>,
    /// Distinct values by label name.
    pub values_by_label: Vec<(String, u64)>,
    /// Bytes of values by label name.
    pub bytes_by_label: Vec<(String, u64)>,
    /// Series by `name=value`.
    pub by_pair: Vec<(String, u64)>,
}

impl Partial {
    /// Creates a partial with no annotations and empty statistics.
    #[must_use]
    pub fn new(body: PartialBody) -> Self {
        Self {
            annotations: AnnotationCollector::default(),
            stats: FragmentStats::default(),
            truncated: false,
            body,
        }
    }

    /// Encodes the partial as a version byte, a compression flag, the uncompressed size (only if compressed)
    /// and the body.
    ///
    /// # Errors
    /// [`Error::Encoding`] if serialization or compression fails.
    pub fn encode(&self) -> Result<Vec<u8>, Error> {
        let uncompressed = self.encode_with(|out| self.body.encode(out))?;
        let body = uncompressed.get(HEADER_BYTES..).unwrap_or_default();
        if body.len() < MIN_COMPRESS_BYTES {
            return Ok(uncompressed);
        }
        let mut bytes = vec![PARTIAL_VERSION, 1];
        Writer::new(&mut bytes).u64(body.len() as u64);
        // Aggregation states hold sums and their rounding errors, in which only short byte sequences repeat.
        // zstd does not search for such short matches at level 1.
        let level = if matches!(self.body, PartialBody::Groups(_)) { 3 } else { 1 };
        bytes.extend(zstd::bulk::compress(body, level).map_err(|error| encoding_error(&error))?);
        Ok(bytes)
    }

    /// Like [`Partial::encode`], but only for a reader in the same process. It never compresses.
    ///
    /// # Errors
    /// [`Error::Encoding`] if serialization fails.
    pub fn encode_uncompressed(&self) -> Result<Vec<u8>, Error> {
        self.encode_with(|out| match &self.body {
            PartialBody::OperationStats(stats) => local::write_operation_stats(stats, out),
            body => body.encode(out),
        })
    }

    fn encode_with(
        &self,
        write_body: impl FnOnce(&mut Writer<'_>) -> Result<(), Error>,
    ) -> Result<Vec<u8>, Error> {
        let capacity = self.body.size_hint();
        allocation::charge(capacity);

        let mut bytes = Vec::with_capacity(capacity);
        bytes.extend_from_slice(&[PARTIAL_VERSION, 0]);
        let out = &mut Writer::new(&mut bytes);
        out.bytes(&to_msgpack(&(&self.annotations, &self.stats, self.truncated))?);
        write_body(out)?;
        Ok(bytes)
    }

    /// Decodes the output of [`Partial::encode`].
    ///
    /// # Errors
    /// [`Error`] if the input is malformed, exceeds the decompressed size limit, or has a newer version.
    pub fn decode(bytes: &[u8]) -> Result<Self, Error> {
        Self::decode_shared(Bytes::copy_from_slice(bytes))
    }

    /// Like [`Partial::decode`], but span messages share the buffer instead of being copied.
    ///
    /// # Errors
    /// Same as [`Partial::decode`].
    pub fn decode_shared(bytes: Bytes) -> Result<Self, Error> {
        let body = match bytes.get(..HEADER_BYTES) {
            Some([PARTIAL_VERSION, 0]) => bytes.slice(HEADER_BYTES..),
            Some([PARTIAL_VERSION, 1]) => Bytes::from(decompress(&mut Reader::new(&bytes[HEADER_BYTES..]))?),
            Some([PARTIAL_VERSION, _]) | None => return Err(encoding_error(&"malformed header")),
            Some(_) => {
                let found = bytes.first().copied().unwrap_or_default();
                return Err(Error::Version { subject: "partial", found, supported: PARTIAL_VERSION });
            }
        };
        drop(bytes);
        let mut input = Reader::new(&body);
        let (annotations, stats, truncated) =
            from_msgpack(input.bytes().map_err(|error| encoding_error(&error))?)?;
        Ok(Self { annotations, stats, truncated, body: PartialBody::decode(&mut input, &body)? })
    }

    /// Returns the decompressed size of an encoded partial. The input is not validated.
    #[must_use]
    pub fn decompressed_len(bytes: &[u8]) -> u64 {
        match bytes {
            [PARTIAL_VERSION, 1, compressed @ ..] => Reader::new(compressed).u64().unwrap_or(0),
            _ => bytes.len() as u64,
        }
    }
}

fn decompress(compressed: &mut Reader<'_>) -> Result<Vec<u8>, Error> {
    let size = usize::try_from(compressed.u64()?).unwrap_or(usize::MAX);
    if size > MAX_DECOMPRESSED_BYTES {
        return Err(encoding_error(&"decompressed size exceeds the limit of 2 GiB"));
    }
    zstd::bulk::decompress(compressed.rest(), size).map_err(|error| encoding_error(&error))
}

impl PartialBody {
    /// Returns the encoded size before compression.
    ///
    /// # Errors
    /// [`Error::Encoding`] if serialization fails.
    pub fn encoded_len(&self) -> Result<u64, Error> {
        let mut bytes = Vec::with_capacity(self.size_hint());
        self.encode(&mut Writer::new(&mut bytes))?;
        Ok(bytes.len() as u64)
    }

    /// Estimates the encoded size, so that a buffer of many megabytes is not copied repeatedly as it grows.
    fn size_hint(&self) -> usize {
        const LABELS_SIZE_HINT: usize = 256;
        match self {
            Self::Columns(columns) => {
                columns.iter().map(|column| LABELS_SIZE_HINT + 8 * column.floats.len()).sum()
            }
            Self::Groups(groups) => {
                groups.iter().map(|group| LABELS_SIZE_HINT + group.value_bytes() / 2).sum()
            }
            Self::Raw(series) => series.iter().map(|(_, points)| LABELS_SIZE_HINT + 16 * points.len()).sum(),
            Self::Spans(spans) => {
                LABELS_SIZE_HINT + spans.iter().map(|span| 64 + span.span.len()).sum::<usize>()
            }
            Self::Names(names) => LABELS_SIZE_HINT + names.iter().map(|name| 2 + name.len()).sum::<usize>(),
            Self::LogLines(lines) => {
                LABELS_SIZE_HINT + lines.lines.iter().map(|line| 32 + line.text.len()).sum::<usize>()
            }
            Self::Sql(rows) => rows.streams.iter().map(|stream| LABELS_SIZE_HINT + stream.len()).sum(),
            _ => LABELS_SIZE_HINT,
        }
    }

    fn encode(&self, out: &mut Writer<'_>) -> Result<(), Error> {
        match self {
            Self::Columns(columns) => bulk::write_list(0, columns, out, |column, out| column.encode(out)),
            Self::Groups(groups) => bulk::write_list(1, groups, out, |group, out| group.encode(out)),
            Self::Raw(series) if series.iter().any(|(_, points)| points.downsampling.is_some()) => {
                bulk::write_list(20, series, out, bulk::encode_downsampled);
            }
            Self::Raw(series) => bulk::write_list(2, series, out, bulk::encode_raw),
            Self::Names(names) => bulk::write_list(3, names, out, |name, out| out.str(name)),
            Self::Series(series) => bulk::write_list(4, series, out, |labels, out| labels.encode(out)),
            Self::Exemplars(series) => bulk::write_list(5, series, out, bulk::encode_exemplars),
            Self::Metadata(list) => write_msgpack(6, list, out)?,
            Self::Cardinality(counts) => write_msgpack(7, counts, out)?,
            Self::Spans(spans) => {
                out.u8(8);
                write_spans_batch(spans, out);
            }
            Self::Traces(traces) => write_msgpack(9, traces, out)?,
            Self::Operations(list) => write_msgpack(10, list, out)?,
            Self::Estimate(estimate) => write_msgpack(11, estimate, out)?,
            Self::LogLines(lines) => {
                out.u8(12);
                lines.encode(out);
            }
            Self::LogSeries(states) => {
                out.u8(13);
                states.encode(out);
            }
            Self::LogStreams(streams) => bulk::write_list(14, streams, out, |stream, out| stream.encode(out)),
            Self::LogTotals(totals) => write_msgpack(15, totals, out)?,
            Self::SpanSeries(states) => {
                out.u8(16);
                states.encode(out);
            }
            Self::Catalog(records) => bulk::write_list(17, records, out, |record, out| record.encode(out)),
            Self::Sql(rows) => {
                out.u8(18);
                rows.encode(out);
            }
            Self::Profiles(result) => {
                out.u8(19);
                result.encode(out);
            }
            Self::Changes(summary) => write_msgpack(21, summary, out)?,
            Self::OperationStats(stats) => write_msgpack(22, stats, out)?,
        }
        Ok(())
    }

    /// Decodes a body from `input`, which must read from `buffer`.
    fn decode(input: &mut Reader<'_>, buffer: &Bytes) -> Result<Self, Error> {
        let body = match input.u8()? {
            0 => Self::Columns(bulk::read_list(input, SeriesColumn::decode)?),
            1 => Self::Groups(bulk::read_list(input, GroupState::decode)?),
            2 => Self::Raw(bulk::read_list(input, bulk::decode_raw)?),
            3 => Self::Names(bulk::read_list(input, |input| input.str().map(str::to_owned))?),
            4 => Self::Series(bulk::read_list(input, Labels::decode)?),
            5 => Self::Exemplars(bulk::read_list(input, bulk::decode_exemplars)?),
            6 => Self::Metadata(from_msgpack(input.bytes()?)?),
            7 => Self::Cardinality(from_msgpack(input.bytes()?)?),
            8 => Self::Spans(decode_spans_batch(input.bytes()?, buffer)?),
            9 => Self::Traces(from_msgpack(input.bytes()?)?),
            10 => Self::Operations(from_msgpack(input.bytes()?)?),
            11 => Self::Estimate(from_msgpack(input.bytes()?)?),
            12 => Self::LogLines(LogLines::decode(input)?),
            13 => Self::LogSeries(PartialSeries::decode(input)?),
            14 => Self::LogStreams(bulk::read_list(input, LogStreamSummary::decode)?),
            15 => Self::LogTotals(from_msgpack(input.bytes()?)?),
            16 => Self::SpanSeries(SpanSeries::decode(input)?),
            17 => Self::Catalog(bulk::read_list(input, PartialRecord::decode)?),
            18 => Self::Sql(SqlRows::decode(input, buffer)?),
            19 => Self::Profiles(ProfileResult::decode(input)?),
            20 => Self::Raw(bulk::read_list(input, bulk::decode_downsampled)?),
            21 => Self::Changes(from_msgpack(input.bytes()?)?),
            22 => Self::OperationStats(from_msgpack(input.bytes()?)?),
            local::OPERATION_STATS_KIND => Self::OperationStats(local::read_operation_stats(input.bytes()?)?),
            _ => return Err(encoding_error(&"unknown result type")),
        };
        if input.is_empty() { Ok(body) } else { Err(encoding_error(&"trailing bytes after the result")) }
    }
}

fn write_msgpack<T: serde::Serialize>(kind: u8, value: &T, out: &mut Writer<'_>) -> Result<(), Error> {
    out.u8(kind);
    out.bytes(&to_msgpack(value)?);
    Ok(())
}

fn to_msgpack<T: serde::Serialize>(value: &T) -> Result<Vec<u8>, Error> {
    rmp_serde::to_vec_named(value).map_err(|error| encoding_error(&error))
}

fn from_msgpack<T: serde::de::DeserializeOwned>(bytes: &[u8]) -> Result<T, Error> {
    rmp_serde::from_slice(bytes).map_err(|error| encoding_error(&error))
}

fn encoding_error(error: &dyn std::fmt::Display) -> Error {
    Error::Encoding { subject: "partial", reason: error.to_string() }
}

impl From<CodecError> for Error {
    fn from(error: CodecError) -> Self {
        encoding_error(&error)
    }
}

#[cfg(test)]
mod tests;
