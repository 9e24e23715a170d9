//! Decodes a span block into complete spans or individual columns.

use std::cell::OnceCell;
use std::ops::Range;

use bytes::Bytes;
use tricord_model::codec::Reader;
use tricord_model::logs::frame::{self, Frame};
use tricord_model::{SpanRecord, TraceId};

use super::super::spans::{Bounds, bounds};
use super::message::{self, Fixed};
use super::write::{LOST, ROOT};
use super::{BOUNDS_BYTES, Cut, SAMPLED, VERSION};
use crate::Error;
use crate::block::integers::unfold;
use crate::columns::byte_planes::Planes;
use crate::columns::metadata::{Metadata, Texts, Values};

/// An open span block. Columns are decompressed on first use.
pub struct SpanBlock<'a> {
    cut: Cut,
    /// The ID and row range of each trace.
    traces: Vec<(TraceId, Range<usize>)>,
    /// The sampling weight of each trace. Empty if all weights are 1.
    counts: Vec<u32>,
    heads: Vec<SpanHead>,
    contexts: Vec<SpanContext>,
    /// The earliest and latest start time, in nanoseconds.
    starts: (u64, u64),
    rest: Rests<'a>,
    texts: Metadata<'a>,
}

/// The span fields that are not in columns. Decompressed on first use, because most queries do not need them.
struct Rests<'a> {
    frame: Frame<'a>,
    rows: usize,
    open: OnceCell<Rest>,
}

/// The concatenated remainders of all rows, and the end offset of each.
struct Rest {
    bytes: Vec<u8>,
    ends: Vec<u32>,
}

impl Rests<'_> {
    fn of(&self, row: usize) -> Result<&[u8], Error> {
        let rest = match self.open.get() {
            Some(rest) => rest,
            None => {
                let read = self.read()?;
                self.open.get_or_init(|| read)
            }
        };
        let start = row.checked_sub(1).map_or(0, |before| rest.ends[before]);
        Ok(&rest.bytes[start as usize..rest.ends[row] as usize])
    }

    fn read(&self) -> Result<Rest, Error> {
        let content = self.frame.inflate()?;
        let input = &mut Reader::new(&content);
        let (mut lens, bytes) = (Reader::new(input.bytes()?), input.rest().to_vec());
        let (mut end, mut ends) = (0u32, Vec::with_capacity(self.rows));
        while !lens.is_empty() {
            end = end.checked_add(lens.u32()?).ok_or_else(corrupt)?;
            ends.push(end);
        }
        if ends.len() == self.rows && end as usize == bytes.len() {
            Ok(Rest { bytes, ends })
        } else {
            Err(corrupt())
        }
    }
}

/// The IDs, times and context of a span in a block.
#[derive(Clone, Copy, Debug)]
pub struct SpanHead {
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
}

fn corrupt() -> Error {
    Error::corrupt("a block of spans is malformed")
}

/// The fields that precede the frames of a block.
struct Opened<'a> {
    cut: Cut,
    counts: &'a [u8],
}

/// Returns the preamble and a reader positioned at the first frame.
fn opened(block: &[u8]) -> Result<(Opened<'_>, Reader<'_>), Error> {
    let mut input = Reader::new(block.get(BOUNDS_BYTES..).ok_or_else(corrupt)?);
    let version = input.u8()?;
    if ![VERSION, SAMPLED].contains(&version) {
        return Err(Error::corrupt("a block of spans has an unknown version: it may be of a newer build"));
    }
    input.raw(8)?;
    let cut = input.u8()?;
    let cut = Cut { before: cut & 1 == 1, behind: cut & 2 == 2 };
    // Skip the inline Bloom filter. Only older versions wrote one, in an incompatible format. It now has its
    // own key.
    input.bytes()?;
    let counts = if version == SAMPLED { input.bytes()? } else { &[] };
    Ok((Opened { cut, counts }, input))
}

impl<'a> SpanBlock<'a> {
    /// Opens a block that [`encode`](super::encode) wrote.
    pub(crate) fn read(block: &'a [u8]) -> Result<Self, Error> {
        let (Opened { cut, counts, .. }, mut input) = opened(block)?;
        let input = &mut input;
        let (heads, ids, contexts) = (frame::read(input)?, frame::read(input)?, frame::read(input)?);
        let contexts = read_contexts(&contexts)?;
        let (traces, heads) = read_heads(&heads, &ids, contexts.len())?;
        let (mut each, mut counts) = (Reader::new(counts), Vec::new());
        while !each.is_empty() {
            counts.push(each.u32()?);
        }
        if !counts.is_empty() && counts.len() != traces.len() {
            return Err(corrupt());
        }
        let rest = Rests { frame: Frame::take(input)?, rows: heads.len(), open: OnceCell::new() };
        let texts = Metadata::open(input, heads.len())?;
        let Bounds { min_ns, max_ns } = bounds(block)?;
        Ok(Self { cut, traces, counts, heads, contexts, starts: (min_ns, max_ns), rest, texts })
    }

    /// Appends the spans in `rows` to `out`. Reading ranges in ascending order is much cheaper than seeking
    /// backward.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if the block is corrupt.
    pub fn spans(&mut self, rows: Range<usize>, to: &mut Vec<SpanRecord>) -> Result<(), Error> {
        self.texts.enter(rows.clone());
        let (names, mut values) = (self.texts.names(|_| true), Values::default());
        let first = self.traces.partition_point(|(_, of)| of.end <= rows.start);
        let mut traces = self.traces[first..].iter().peekable();
        for row in rows {
            while traces.peek().is_some_and(|(_, of)| of.end <= row) {
                traces.next();
            }
            let Some((trace_id, _)) = traces.peek() else { return Err(corrupt()) };
            let rest = self.rest.of(row)?;
            let head = self.heads[row];
            self.texts.load(row, &names, &mut values)?;
            let pairs = self.texts.pairs(&values)?;
            let mut span = Vec::new();
            if pairs.is_empty() && !rest.is_empty() {
                span.extend_from_slice(rest);
            } else {
                let parent = head.parent.as_ref().map_or(&[][..], |parent| parent);
                let fixed = Fixed {
                    trace_id: &trace_id.0,
                    span_id: &head.id,
                    parent,
                    start_ns: head.start_ns,
                    end_ns: head.end_ns,
                    rest,
                };
                let named = pairs.iter().map(|(name, text)| ((name.as_bytes()[0], &name[1..]), *text));
                message::join(&fixed, named, &mut span);
            }
            let context = &self.contexts[head.context as usize];
            to.push(SpanRecord {
                trace_id: *trace_id,
                span_id: head.id,
                start_ns: head.start_ns,
                end_ns: head.end_ns,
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
        self.heads.len()
    }

    /// Returns the ID and row range of each trace.
    #[must_use]
    pub fn traces(&self) -> &[(TraceId, Range<usize>)] {
        &self.traces
    }

    /// Returns the sampling weight of each trace: the number of traces that it represents, including itself.
    /// Returns `None` if all weights are 1.
    #[must_use]
    pub fn counts(&self) -> Option<&[u32]> {
        (!self.counts.is_empty()).then_some(&self.counts)
    }

    pub(super) fn cut(&self) -> Cut {
        self.cut
    }

    /// Returns the first and the last trace, each only if it may extend into the adjacent block.
    pub(crate) fn cut_traces(&self) -> [Option<TraceId>; 2] {
        let ends = [self.traces.first(), self.traces.last()];
        let is_cut = [self.cut.before, self.cut.behind];
        [0, 1].map(|end| ends[end].filter(|_| is_cut[end]).map(|(id, _)| *id))
    }

    /// Returns the header of each span, in row order.
    #[must_use]
    pub fn heads(&self) -> &[SpanHead] {
        &self.heads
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
    pub fn column(&mut self, name: &str) -> Result<Option<Texts>, Error> {
        self.texts.column(name, self.heads.len())
    }

    /// Returns the encoded fields of a span that are not in its header or columns: events, links and dropped
    /// counts. For a span that is stored verbatim, returns the entire message.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if the block is corrupt.
    pub fn rest(&self, row: usize) -> Result<&[u8], Error> {
        self.rest.of(row)
    }

    /// Returns the earliest and latest span start time, in nanoseconds.
    #[must_use]
    pub fn starts(&self) -> (u64, u64) {
        self.starts
    }

    /// Returns the names of the columns that have a value in any of `rows`.
    #[must_use]
    pub fn names(&self, rows: impl Iterator<Item = usize>) -> Vec<&str> {
        self.texts.names_of(rows)
    }

    /// Returns the rows whose messages are stored verbatim. These rows have no column values.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if the block is corrupt.
    pub fn whole(&self) -> Result<Vec<usize>, Error> {
        let mut whole = Vec::new();
        if self.texts.may_be_bare() {
            for row in (0..self.heads.len()).filter(|row| self.texts.is_bare(*row)) {
                if !self.rest(row)?.is_empty() {
                    whole.push(row);
                }
            }
        }
        Ok(whole)
    }
}

/// Decodes only the resources and scopes of a block.
pub(crate) fn contexts(block: &[u8]) -> Result<Vec<SpanContext>, Error> {
    let (_, mut input) = opened(block)?;
    Frame::skip(&mut input)?;
    Frame::skip(&mut input)?;
    read_contexts(&frame::read(&mut input)?)
}

fn read_contexts(content: &[u8]) -> Result<Vec<SpanContext>, Error> {
    let (input, mut contexts) = (&mut Reader::new(content), Vec::new());
    while !input.is_empty() {
        contexts.push(SpanContext {
            resource: Bytes::copy_from_slice(input.bytes()?),
            resource_schema_url: input.str()?.to_owned(),
            scope: Bytes::copy_from_slice(input.bytes()?),
            scope_schema_url: input.str()?.to_owned(),
        });
    }
    Ok(contexts)
}

type Heads = (Vec<(TraceId, Range<usize>)>, Vec<SpanHead>);

fn read_heads(content: &[u8], ids: &[u8], contexts: usize) -> Result<Heads, Error> {
    let (input, ids) = (&mut Reader::new(content), &mut Reader::new(ids));
    let (mut traces, mut rows) = (Vec::new(), 0usize);
    for _ in 0..input.count(1)? {
        let first = rows;
        rows = rows.checked_add(input.u32()? as usize).ok_or_else(corrupt)?;
        let id = ids.raw(16)?.try_into().map_err(|_| corrupt())?;
        traces.push((TraceId(id), first..rows));
    }
    let unit = 1000u64.checked_pow(u32::from(input.u8()?)).ok_or_else(corrupt)?;
    let min = input.u64()? / unit;
    let mut column = || -> Result<Vec<u64>, Error> {
        let (width, mut end) = (input.u8()?, 0);
        let planes = Planes::take(&mut end, input.rest(), rows, width)?;
        Ok(planes.all(input.raw(end)?))
    };
    let (parents, starts, durations, places) = (column()?, column()?, column()?, column()?);
    if !input.is_empty() || places.iter().any(|place| *place >= contexts as u64) {
        return Err(corrupt());
    }
    let mut heads: Vec<SpanHead> = Vec::with_capacity(rows);
    // Times stay in multiples of `unit` until all rows are decoded, because a start is relative to its
    // parent's start.
    for row in 0..rows {
        let id = ids.raw(8)?.try_into().map_err(|_| corrupt())?;
        let above = match parents[row] {
            ROOT | LOST => None,
            above => Some(row.checked_sub(above as usize - 1).filter(|at| *at < row).ok_or_else(corrupt)?),
        };
        let from = above.map_or(min, |above| heads[above].start_ns);
        let start_ns = from.wrapping_add(unfold(starts[row]) as u64);
        let end_ns = start_ns.wrapping_add(unfold(durations[row]) as u64);
        let parent = above.map(|above| heads[above].id);
        heads.push(SpanHead { id, parent, start_ns, end_ns, context: places[row] as u32 });
    }
    for (head, _) in heads.iter_mut().zip(&parents).filter(|(_, above)| **above == LOST) {
        head.parent = Some(ids.raw(8)?.try_into().map_err(|_| corrupt())?);
    }
    for head in &mut heads {
        (head.start_ns, head.end_ns) = (head.start_ns.wrapping_mul(unit), head.end_ns.wrapping_mul(unit));
    }
    if ids.is_empty() { Ok((traces, heads)) } else { Err(corrupt()) }
}
