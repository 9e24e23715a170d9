//! Decodes a span block into complete spans or individual columns.

use std::cell::OnceCell;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use tricord_model::codec::Reader;
use tricord_model::logs::frame::{self, EncodedFrame};
use tricord_model::{SpanRecord, TraceId};

use super::super::spans::{StartTimeBounds, bounds};
use super::message::{self, FixedFields};
use super::write::{PARENT_NONE, PARENT_NOT_IN_BLOCK};
use super::{BOUNDS_BYTES, BoundaryFlags, SAMPLED_VERSION, VERSION};
use crate::Error;
use crate::block::integers::zigzag_decode;
use crate::columns::byte_planes::BytePlanes;
use crate::columns::metadata::{DictionaryColumn, MetadataBuffer, MetadataReader};

/// An open span block. Columns are decompressed on first use.
pub struct SpanBlock<'a> {
    boundary: BoundaryFlags,
    /// The ID and row range of each trace.
    traces: Arc<Vec<(TraceId, Range<usize>)>>,
    /// The sampling weight of each trace. Empty if all weights are 1.
    weights: Vec<u32>,
    headers: Arc<Vec<SpanHeader>>,
    contexts: Arc<Vec<SpanContext>>,
    /// The earliest and latest start time, in nanoseconds.
    start_range: (u64, u64),
    remainders: LazyRemainders<'a>,
    columns: MetadataReader<'a>,
}

/// The parts of a block that are decoded when it is opened. Cheap to clone.
#[derive(Clone)]
pub(crate) struct DecodedHeaders {
    traces: Arc<Vec<(TraceId, Range<usize>)>>,
    headers: Arc<Vec<SpanHeader>>,
    contexts: Arc<Vec<SpanContext>>,
}

impl DecodedHeaders {
    /// Decodes the header, ID and context frames.
    fn read(input: &mut Reader<'_>) -> Result<Self, Error> {
        let headers = frame::read(input)?;
        let ids = frame::read(input)?;
        let contexts = frame::read(input)?;
        let contexts = read_contexts(&contexts)?;
        let (traces, headers) = read_headers(&headers, &ids, contexts.len())?;
        Ok(Self { traces: Arc::new(traces), headers: Arc::new(headers), contexts: Arc::new(contexts) })
    }

    /// Returns the approximate memory usage in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        let context_bytes = |context: &SpanContext| {
            let urls = context.resource_schema_url.len() + context.scope_schema_url.len();
            context.resource.len() + context.scope.len() + urls
        };
        self.traces.capacity() * size_of::<(TraceId, Range<usize>)>()
            + self.headers.capacity() * size_of::<SpanHeader>()
            + self.contexts.capacity() * size_of::<SpanContext>()
            + self.contexts.iter().map(context_bytes).sum::<usize>()
    }
}

/// The span fields that are not in columns. Decompressed on first use, because most queries do not need them.
struct LazyRemainders<'a> {
    frame: EncodedFrame<'a>,
    rows: usize,
    decoded: OnceCell<Remainders>,
}

/// The concatenated remainders of all rows, and the end offset of each.
struct Remainders {
    bytes: Vec<u8>,
    ends: Vec<u32>,
}

impl LazyRemainders<'_> {
    fn get(&self, row: usize) -> Result<&[u8], Error> {
        let remainders = match self.decoded.get() {
            Some(remainders) => remainders,
            None => {
                let decoded = self.decode()?;
                self.decoded.get_or_init(|| decoded)
            }
        };
        let start = row.checked_sub(1).map_or(0, |previous| remainders.ends[previous]);
        Ok(&remainders.bytes[start as usize..remainders.ends[row] as usize])
    }

    fn decode(&self) -> Result<Remainders, Error> {
        let content = self.frame.decompress()?;
        let input = &mut Reader::new(&content);
        let mut lens = Reader::new(input.bytes()?);
        let bytes = input.rest().to_vec();
        let mut end = 0u32;
        let mut ends = Vec::with_capacity(self.rows);
        while !lens.is_empty() {
            end = end.checked_add(lens.u32()?).ok_or_else(malformed_block)?;
            ends.push(end);
        }
        if ends.len() == self.rows && end as usize == bytes.len() {
            Ok(Remainders { bytes, ends })
        } else {
            Err(malformed_block())
        }
    }
}

/// The IDs, times and context of a span in a block.
#[derive(Clone, Copy, Debug)]
pub struct SpanHeader {
    /// The span ID.
    pub id: [u8; 8],
    /// The parent span ID as the client sent it.
    pub parent: Option<[u8; 8]>,
    /// Start time in nanoseconds.
    pub start_ns: u64,
    /// End time in nanoseconds.
    pub end_ns: u64,
    /// Index into [`SpanBlock::contexts`].
    pub context: u32,
}

/// A resource and instrumentation scope that spans in a block share.
#[derive(Clone, Debug)]
pub struct SpanContext {
    /// `opentelemetry.proto.resource.v1.Resource`
    pub resource: Bytes,
    /// `schema_url` of the resource.
    pub resource_schema_url: String,
    /// `opentelemetry.proto.common.v1.InstrumentationScope`
    pub scope: Bytes,
    /// `schema_url` of the scope.
    pub scope_schema_url: String,
    /// The `service.name` resource attribute, or empty if it is missing or not a string.
    pub service: Arc<str>,
}

pub(super) fn malformed_block() -> Error {
    Error::corrupt("malformed span block")
}

/// The fields that precede the frames of a block.
pub(super) struct BlockPreamble<'a> {
    boundary: BoundaryFlags,
    pub(super) weights: &'a [u8],
}

/// Returns the preamble and a reader positioned at the first frame.
pub(super) fn read_preamble(block: &[u8]) -> Result<(BlockPreamble<'_>, Reader<'_>), Error> {
    let mut input = Reader::new(block.get(BOUNDS_BYTES..).ok_or_else(malformed_block)?);
    let version = input.u8()?;
    if ![VERSION, SAMPLED_VERSION].contains(&version) {
        return Err(Error::corrupt(
            "span block has an unknown version; it may have been written by a newer release",
        ));
    }
    input.raw(8)?;
    let flags = input.u8()?;
    let boundary = BoundaryFlags { continues_previous: flags & 1 == 1, continues_in_next: flags & 2 == 2 };
    // Skip the inline Bloom filter. Only older versions wrote one, in an incompatible format. It now has its
    // own key.
    input.bytes()?;
    let weights = if version == SAMPLED_VERSION { input.bytes()? } else { &[] };
    Ok((BlockPreamble { boundary, weights }, input))
}

impl<'a> SpanBlock<'a> {
    /// Opens a block that [`encode`](super::encode) wrote.
    pub(crate) fn read(block: &'a [u8]) -> Result<Self, Error> {
        Self::open(block, None)
    }

    /// Like [`SpanBlock::read`], but reuses `decoded`, which must come from the same block.
    pub(crate) fn open(block: &'a [u8], decoded: Option<&DecodedHeaders>) -> Result<Self, Error> {
        let (BlockPreamble { boundary, weights, .. }, mut input) = read_preamble(block)?;
        let input = &mut input;
        let DecodedHeaders { traces, headers, contexts } = match decoded {
            Some(decoded) => {
                for _ in 0..3 {
                    EncodedFrame::skip(input)?;
                }
                decoded.clone()
            }
            None => DecodedHeaders::read(input)?,
        };

        let mut weight_input = Reader::new(weights);
        let mut weights = Vec::new();
        while !weight_input.is_empty() {
            weights.push(weight_input.u32()?);
        }
        if !weights.is_empty() && weights.len() != traces.len() {
            return Err(malformed_block());
        }

        let remainders = LazyRemainders {
            frame: EncodedFrame::read_verified(input)?,
            rows: headers.len(),
            decoded: OnceCell::new(),
        };
        let columns = MetadataReader::open(input, headers.len())?;
        let StartTimeBounds { min_ns, max_ns } = bounds(block)?;
        Ok(Self {
            boundary,
            traces,
            weights,
            headers,
            contexts,
            start_range: (min_ns, max_ns),
            remainders,
            columns,
        })
    }

    /// Returns the decoded headers, for a later call to [`SpanBlock::open`].
    pub(crate) fn into_headers(self) -> DecodedHeaders {
        DecodedHeaders { traces: self.traces, headers: self.headers, contexts: self.contexts }
    }

    /// Appends the spans in `rows` to `out`. Reading ranges in ascending order is much cheaper than seeking
    /// backward.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if the block is corrupt.
    pub fn decode_spans(&mut self, rows: Range<usize>, out: &mut Vec<SpanRecord>) -> Result<(), Error> {
        self.columns.seek(rows.clone());
        let names = self.columns.select_names(|_| true);
        let mut values = MetadataBuffer::default();
        let first = self.traces.partition_point(|(_, trace_rows)| trace_rows.end <= rows.start);
        let mut traces = self.traces[first..].iter().peekable();

        for row in rows {
            while traces.peek().is_some_and(|(_, trace_rows)| trace_rows.end <= row) {
                traces.next();
            }
            let Some((trace_id, _)) = traces.peek() else { return Err(malformed_block()) };

            let remainder = self.remainders.get(row)?;
            let header = self.headers[row];
            self.columns.load(row, &names, &mut values)?;
            let pairs = self.columns.pairs(&values)?;

            let mut span = Vec::new();
            if pairs.is_empty() && !remainder.is_empty() {
                span.extend_from_slice(remainder);
            } else {
                let parent = header.parent.as_ref().map_or(&[][..], |parent| parent);
                let fixed = FixedFields {
                    trace_id: &trace_id.0,
                    span_id: &header.id,
                    parent,
                    start_ns: header.start_ns,
                    end_ns: header.end_ns,
                    remainder,
                };
                let named = pairs.iter().map(|(name, text)| ((name.as_bytes()[0], &name[1..]), *text));
                message::reassemble(&fixed, named, &mut span);
            }

            let context = &self.contexts[header.context as usize];
            out.push(SpanRecord {
                trace_id: *trace_id,
                span_id: header.id,
                start_ns: header.start_ns,
                end_ns: header.end_ns,
                resource: context.resource.clone(),
                resource_schema_url: context.resource_schema_url.clone(),
                scope: context.scope.clone(),
                scope_schema_url: context.scope_schema_url.clone(),
                span: span.into(),
            });
        }
        Ok(())
    }

    /// Returns the number of spans.
    #[must_use]
    pub fn rows(&self) -> usize {
        self.headers.len()
    }

    /// Returns the ID and row range of each trace.
    #[must_use]
    pub fn traces(&self) -> &[(TraceId, Range<usize>)] {
        &self.traces
    }

    /// Returns the sampling weight of each trace: the number of traces that it represents, including itself.
    /// Returns `None` if all weights are 1.
    #[must_use]
    pub fn weights(&self) -> Option<&[u32]> {
        (!self.weights.is_empty()).then_some(&self.weights)
    }

    pub(super) fn boundary(&self) -> BoundaryFlags {
        self.boundary
    }

    /// Returns the first and the last trace, each only if it may extend into the adjacent block.
    pub(crate) fn boundary_traces(&self) -> [Option<TraceId>; 2] {
        let ends = [self.traces.first(), self.traces.last()];
        let is_split = [self.boundary.continues_previous, self.boundary.continues_in_next];
        [0, 1].map(|end| ends[end].filter(|_| is_split[end]).map(|(id, _)| *id))
    }

    /// Returns the header of each span, in row order.
    #[must_use]
    pub fn headers(&self) -> &[SpanHeader] {
        &self.headers
    }

    /// Returns the distinct resources and scopes of the spans.
    #[must_use]
    pub fn contexts(&self) -> &[SpanContext] {
        &self.contexts
    }

    /// Returns the values of a column. `name` is a field name from [`column`](super::column), or a type
    /// prefix followed by an attribute key.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if the column is corrupt.
    pub fn column(&mut self, name: &str) -> Result<Option<DictionaryColumn>, Error> {
        self.columns.column(name, self.headers.len())
    }

    /// Returns the encoded fields of a span that are not in its header or columns: events, links and dropped
    /// counts. For a span that is stored verbatim, returns the entire message.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if the block is corrupt.
    pub fn remainder(&self, row: usize) -> Result<&[u8], Error> {
        self.remainders.get(row)
    }

    /// Returns the earliest and latest span start time, in nanoseconds.
    #[must_use]
    pub fn start_range(&self) -> (u64, u64) {
        self.start_range
    }

    /// Returns the names of the columns that have a value in any of `rows`.
    #[must_use]
    pub fn column_names(&self, rows: impl Iterator<Item = usize>) -> Vec<&str> {
        self.columns.names_in_rows(rows)
    }

    /// Returns the rows whose messages are stored verbatim. These rows have no column values.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if the block is corrupt.
    pub fn verbatim_rows(&self) -> Result<Vec<usize>, Error> {
        let mut rows = Vec::new();
        if self.columns.may_have_empty_row() {
            for row in (0..self.headers.len()).filter(|row| self.columns.is_row_empty(*row)) {
                if !self.remainder(row)?.is_empty() {
                    rows.push(row);
                }
            }
        }
        Ok(rows)
    }
}

/// Returns whether the last trace of a block in any format may continue in the next block.
pub(crate) fn may_continue_in_next(block: &[u8]) -> bool {
    read_preamble(block).ok().is_none_or(|(preamble, _)| preamble.boundary.continues_in_next)
}

/// Decodes only the resources and scopes of a block.
pub(crate) fn decode_contexts(block: &[u8]) -> Result<Vec<SpanContext>, Error> {
    let (_, mut input) = read_preamble(block)?;
    EncodedFrame::skip(&mut input)?;
    EncodedFrame::skip(&mut input)?;
    read_contexts(&frame::read(&mut input)?)
}

pub(super) fn read_contexts(content: &[u8]) -> Result<Vec<SpanContext>, Error> {
    let input = &mut Reader::new(content);
    let mut contexts = Vec::new();
    while !input.is_empty() {
        let resource = input.bytes()?;
        contexts.push(SpanContext {
            service: super::super::rollup::service_name(resource).into(),
            resource: Bytes::copy_from_slice(resource),
            resource_schema_url: input.str()?.to_owned(),
            scope: Bytes::copy_from_slice(input.bytes()?),
            scope_schema_url: input.str()?.to_owned(),
        });
    }
    Ok(contexts)
}

type TracesAndHeaders = (Vec<(TraceId, Range<usize>)>, Vec<SpanHeader>);

fn read_headers(content: &[u8], ids: &[u8], context_count: usize) -> Result<TracesAndHeaders, Error> {
    let input = &mut Reader::new(content);
    let ids = &mut Reader::new(ids);
    let mut traces = Vec::new();
    let mut rows = 0usize;
    for _ in 0..input.count(1)? {
        let first = rows;
        rows = rows.checked_add(input.u32()? as usize).ok_or_else(malformed_block)?;
        let id = ids.raw(16)?.try_into().map_err(|_| malformed_block())?;
        traces.push((TraceId(id), first..rows));
    }

    let unit = 1000u64.checked_pow(u32::from(input.u8()?)).ok_or_else(malformed_block)?;
    let min_start = input.u64()? / unit;
    let mut column = || -> Result<Vec<u64>, Error> {
        let width = input.u8()?;
        let mut end = 0;
        let planes = BytePlanes::locate(&mut end, input.rest(), rows, width)?;
        Ok(planes.to_vec(input.raw(end)?))
    };
    let parents = column()?;
    let starts = column()?;
    let durations = column()?;
    let context_indexes = column()?;
    if !input.is_empty() || context_indexes.iter().any(|index| *index >= context_count as u64) {
        return Err(malformed_block());
    }

    let mut headers: Vec<SpanHeader> = Vec::with_capacity(rows);
    // Times stay in multiples of `unit` until all rows are decoded, because a start is relative to its
    // parent's start.
    for row in 0..rows {
        let id = ids.raw(8)?.try_into().map_err(|_| malformed_block())?;
        let parent_row = match parents[row] {
            PARENT_NONE | PARENT_NOT_IN_BLOCK => None,
            distance => Some(
                row.checked_sub(distance as usize - 1)
                    .filter(|parent_row| *parent_row < row)
                    .ok_or_else(malformed_block)?,
            ),
        };

        let base = parent_row.map_or(min_start, |parent_row| headers[parent_row].start_ns);
        let start_ns = base.wrapping_add(zigzag_decode(starts[row]) as u64);
        let end_ns = start_ns.wrapping_add(zigzag_decode(durations[row]) as u64);
        let parent = parent_row.map(|parent_row| headers[parent_row].id);
        headers.push(SpanHeader { id, parent, start_ns, end_ns, context: context_indexes[row] as u32 });
    }

    for (header, _) in
        headers.iter_mut().zip(&parents).filter(|(_, parent_code)| **parent_code == PARENT_NOT_IN_BLOCK)
    {
        header.parent = Some(ids.raw(8)?.try_into().map_err(|_| malformed_block())?);
    }

    for header in &mut headers {
        (header.start_ns, header.end_ns) =
            (header.start_ns.wrapping_mul(unit), header.end_ns.wrapping_mul(unit));
    }
    if ids.is_empty() { Ok((traces, headers)) } else { Err(malformed_block()) }
}
