//! Reads single columns of a span block, for scans that do not need complete spans of most blocks.

use std::cell::OnceCell;
use std::ops::Range;
use std::sync::Arc;

use tricord_model::codec::Reader;
use tricord_model::logs::frame::{self, EncodedFrame};
use tricord_model::{SpanRecord, TraceId};

use super::super::spans::{StartTimeBounds, StoredBlock, bounds};
use super::layout::{HeaderLayout, malformed_block, read_preamble};
use super::write::{PARENT_NONE, PARENT_NOT_IN_BLOCK};
use super::{SpanBlock, SpanContext};
use crate::Error;
use crate::block::integers::zigzag_decode;
use crate::columns::metadata::{DictionaryColumn, MetadataReader};

/// A span block of which only the header frame is decompressed when it is opened. Unlike [`SpanBlock`], it
/// decodes each header column separately and on demand.
///
/// All methods that return a `Result` fail with [`Error::Corrupt`] if the block is corrupt.
pub struct LazySpanBlock<'a> {
    stored: StoredBlock<'a>,
    has_weights: bool,
    start_range: (u64, u64),
    /// The content of the header frame.
    headers: Vec<u8>,
    layout: HeaderLayout,
    /// Readers that are positioned at the ID frame, the context frame and the string columns.
    id_input: Reader<'a>,
    context_input: Reader<'a>,
    column_input: Reader<'a>,
    /// The content of the ID frame.
    ids: OnceCell<Vec<u8>>,
    columns: Option<MetadataReader<'a>>,
    decoded: Option<SpanBlock<'a>>,
}

impl<'a> LazySpanBlock<'a> {
    /// Opens a block that [`encode`](super::encode) wrote.
    pub(crate) fn read(stored: StoredBlock<'a>) -> Result<Self, Error> {
        let (preamble, mut input) = read_preamble(stored.bytes)?;
        let headers = frame::read(&mut input)?;
        let id_input = input.clone();
        EncodedFrame::skip(&mut input)?;
        let context_input = input.clone();
        EncodedFrame::skip(&mut input)?;
        // Skip the remainders.
        EncodedFrame::skip(&mut input)?;

        let StartTimeBounds { min_ns, max_ns } = bounds(stored.bytes)?;
        let layout = HeaderLayout::read(&headers)?;
        Ok(Self {
            stored,
            has_weights: !preamble.weights.is_empty(),
            start_range: (min_ns, max_ns),
            headers,
            layout,
            id_input,
            context_input,
            column_input: input,
            ids: OnceCell::new(),
            columns: None,
            decoded: None,
        })
    }

    /// Returns the number of spans.
    #[must_use]
    pub fn rows(&self) -> usize {
        self.layout.rows
    }

    /// Returns the earliest and latest span start time, in nanoseconds.
    pub(crate) fn start_range(&self) -> (u64, u64) {
        self.start_range
    }

    /// Returns whether the block has [`SpanBlock::weights`].
    #[must_use]
    pub fn has_weights(&self) -> bool {
        self.has_weights
    }

    /// Returns the ID and row range of each trace.
    pub fn traces(&self) -> Result<Vec<(TraceId, Range<usize>)>, Error> {
        let (ids, _) = self.id_frame()?.as_chunks::<16>();
        let ids = ids.get(..self.layout.trace_count()).ok_or_else(malformed_block)?;
        Ok((0..).zip(ids).map(|(trace, id)| (TraceId(*id), self.layout.trace_rows(trace))).collect())
    }

    /// Returns the ID of each span.
    pub fn span_ids(&self) -> Result<&[[u8; 8]], Error> {
        self.span_and_parent_ids()?.get(..self.rows()).ok_or_else(malformed_block)
    }

    /// Returns the parent ID of each span, as the client sent it.
    pub fn parent_ids(&self) -> Result<Vec<Option<[u8; 8]>>, Error> {
        let ids = self.span_and_parent_ids()?;
        let mut outside_parents = ids.iter().skip(self.rows());

        let parent_id = |(row, parent): (usize, u64)| {
            let id = match parent {
                PARENT_NONE => return Ok(None),
                PARENT_NOT_IN_BLOCK => outside_parents.next(),
                distance => row.checked_sub(distance as usize - 1).and_then(|parent| ids.get(parent)),
            };
            id.map(|id| Some(*id)).ok_or_else(malformed_block)
        };
        self.layout.parents.to_vec(&self.headers).into_iter().enumerate().map(parent_id).collect()
    }

    fn span_and_parent_ids(&self) -> Result<&[[u8; 8]], Error> {
        let ids = self.id_frame()?.get(self.layout.trace_count() * 16..).ok_or_else(malformed_block)?;
        Ok(ids.as_chunks().0)
    }

    fn id_frame(&self) -> Result<&[u8], Error> {
        if let Some(content) = self.ids.get() {
            return Ok(content);
        }
        let content = frame::read(&mut self.id_input.clone())?;
        Ok(self.ids.get_or_init(|| content))
    }

    /// Returns the start time of each span, in nanoseconds.
    pub fn start_times(&self) -> Result<Vec<u64>, Error> {
        self.layout.start_times(&self.headers)
    }

    /// Returns the duration of each span in nanoseconds, or 0 if it ends before it starts.
    pub fn durations(&self) -> Result<Vec<u64>, Error> {
        let mut durations = self.layout.durations.to_vec(&self.headers);
        let has_negative = durations.iter().fold(0u64, |bits, zigzag| bits | *zigzag) & 1 == 1;
        for duration in &mut durations {
            *duration = (zigzag_decode(*duration) as u64).wrapping_mul(self.layout.unit);
        }
        // The stored differences wrap around, so only the end time shows whether one is really negative.
        if has_negative {
            for (duration, start_ns) in durations.iter_mut().zip(self.start_times()?) {
                *duration = start_ns.wrapping_add(*duration).saturating_sub(start_ns);
            }
        }
        Ok(durations)
    }

    /// Returns the distinct resources and scopes, and each span's index into them.
    pub fn contexts(&self) -> Result<(Vec<Arc<SpanContext>>, Vec<u32>), Error> {
        let contexts = match self.stored.index {
            Some(index) => index.contexts.clone(),
            None => SpanContext::intern_all(&frame::read(&mut self.context_input.clone())?)?,
        };
        let indexes = self.layout.contexts.to_vec(&self.headers);
        if indexes.iter().max().is_some_and(|index| *index >= contexts.len() as u64) {
            return Err(malformed_block());
        }
        Ok((contexts, indexes.iter().map(|index| *index as u32).collect()))
    }

    /// Like [`SpanBlock::column`].
    pub fn column(&mut self, name: &str) -> Result<Option<DictionaryColumn>, Error> {
        let rows = self.rows();
        self.column_reader()?.column(name, 0..rows)
    }

    /// Like [`LazySpanBlock::column`], with one code for each of the ascending `rows`.
    pub fn column_in_rows(&mut self, name: &str, rows: &[u32]) -> Result<Option<DictionaryColumn>, Error> {
        self.column_reader()?.column(name, rows.iter().map(|row| *row as usize))
    }

    /// Like [`SpanBlock::verbatim_rows`].
    pub fn verbatim_rows(&mut self) -> Result<Vec<u32>, Error> {
        if self.column_reader()?.may_have_empty_row() {
            Ok(self.decoded()?.verbatim_rows()?.into_iter().map(|row| row as u32).collect())
        } else {
            Ok(Vec::new())
        }
    }

    /// Returns the complete spans in `rows`, which should be in ascending order.
    pub fn spans(&mut self, rows: &[u32]) -> Result<Vec<SpanRecord>, Error> {
        let mut spans = Vec::with_capacity(rows.len());
        for run in rows.chunk_by(|row, next| *row + 1 == *next) {
            let first = run[0] as usize;
            self.decoded()?.decode_spans(first..first + run.len(), &mut spans)?;
        }
        Ok(spans)
    }

    /// Returns the block with all of its IDs and headers decoded.
    pub fn decoded(&mut self) -> Result<&mut SpanBlock<'a>, Error> {
        if self.decoded.is_none() {
            self.decoded = Some(self.stored.open()?);
        }
        self.decoded.as_mut().ok_or_else(malformed_block)
    }

    fn column_reader(&mut self) -> Result<&mut MetadataReader<'a>, Error> {
        if self.columns.is_none() {
            self.columns = Some(MetadataReader::open(&mut self.column_input.clone(), self.layout.rows)?);
        }
        self.columns.as_mut().ok_or_else(malformed_block)
    }
}
