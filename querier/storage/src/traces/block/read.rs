//! Selects the rows of a span block, and decodes their headers or complete spans.

use std::any::Any;
use std::cell::{OnceCell, RefCell};
use std::ops::Range;
use std::sync::Arc;

use foldhash::HashMap;
use tricord_model::row_list::{gather, intersect, retain_by};
use tricord_model::{HeadSampling, SpanRecord, TraceId};

use super::super::spans::{StartTimeBounds, bounds};
use super::column_directory::ColumnDirectory;
use super::remainders::Remainders;
use super::write::{PARENT_NONE, PARENT_NOT_IN_BLOCK};
use super::{
    AttributeScope, BlockIndex, BlockPredicate, BoundaryFlags, ColumnCache, ColumnId, SpanContext, message,
};
use crate::Error;
use crate::codecs::integers::zigzag_decode;
use crate::event_columns::metadata::{ColumnValue, MetadataBuffer, MetadataReader};

/// Start times are decoded trace by trace if at most one in this many rows is wanted.
const SPARSE_ROWS_DIVISOR: usize = 32;

/// A span block and the rows of it that a scan has selected. Everything is decoded on demand.
///
/// Rows have their number in the stored block, and all lists of rows are in ascending order. All methods that return a
/// `Result` fail with [`Error::Corrupt`] if the block is corrupt.
pub struct SpanBlock<'a> {
    pub(super) bytes: &'a [u8],
    pub(super) index: Arc<BlockIndex>,
    pub(super) directory: Arc<ColumnDirectory>,
    pub(super) cache: Option<ColumnCache<'a>>,
    rows: Vec<u32>,
    /// Whether some spans of the selected traces are hidden.
    pub(super) has_partial_traces: bool,
    bounds: StartTimeBounds,
    /// The columns that this query has used, by the hash of their name. The cache may not have kept them.
    pub(super) loaded: RefCell<HashMap<u128, Arc<dyn Any + Send + Sync>>>,
    start_times: OnceCell<Arc<Vec<u64>>>,
    remainders: OnceCell<Remainders>,
    /// The reader of complete spans, which keeps the columns that it has decompressed.
    span_reader: Option<MetadataReader<'a>>,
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

/// The rows that one trace has in a list of rows.
#[derive(Clone, Debug)]
pub struct TraceRun {
    /// The ID of the trace.
    pub id: TraceId,
    /// The position of the trace in its block.
    pub position: u32,
    /// The number of traces that it represents after tail sampling, including itself.
    pub weight: u32,
    /// The indexes of its rows in the list.
    pub indexes: Range<usize>,
}

impl<'a> SpanBlock<'a> {
    /// Selects all rows of a block on disk.
    pub(crate) fn read(block: &'a [u8]) -> Result<Self, Error> {
        Self::open(block, &Arc::new(BlockIndex::build(block, None)?))
    }

    /// Selects all rows of an indexed block.
    pub(crate) fn open(block: &'a [u8], index: &Arc<BlockIndex>) -> Result<Self, Error> {
        Self::open_traces(block, index, &index.find_traces(None, 0))
    }

    /// Selects the traces at ascending positions.
    pub(crate) fn open_traces(
        block: &'a [u8],
        index: &Arc<BlockIndex>,
        traces: &[u32],
    ) -> Result<Self, Error> {
        Ok(Self {
            bytes: block,
            index: Arc::clone(index),
            directory: index.column_directory(block)?,
            cache: None,
            rows: index.layout.rows_of_traces(traces),
            has_partial_traces: false,
            bounds: bounds(block)?,
            loaded: RefCell::default(),
            start_times: OnceCell::new(),
            remainders: OnceCell::new(),
            span_reader: None,
        })
    }

    /// Selects the rows that a scan from `start_ns` needs. Returns `None` if there are none.
    pub(crate) fn open_matching(
        block: &'a [u8],
        index: &Arc<BlockIndex>,
        predicate: &BlockPredicate,
        start_ns: u64,
        cache: Option<ColumnCache<'a>>,
    ) -> Result<Option<Self>, Error> {
        let start_ns = start_ns.max(predicate.min_start_ns());
        let is_unrestricted = start_ns <= index.layout.min_start_ns
            && predicate.trace_ids().is_none()
            && !predicate.is_errors_only();
        if is_unrestricted && predicate.only_service() == predicate.service {
            let mut selected = Self { cache, ..Self::open_traces(block, index, &[])? };
            selected.rows = match predicate.service {
                Some(service) => selected.service_rows(service)?.to_vec(),
                None => selected.stored_rows(),
            };
            return Ok(Some(selected).filter(|selected| !selected.rows.is_empty()));
        }

        let mut traces = index.find_traces(predicate.service, start_ns);
        if let Some(wanted) = predicate.trace_ids() {
            let ids = index.trace_ids(block);
            traces.retain(|trace| wanted.contains(&TraceId(ids[*trace as usize])));
        }
        if let Some(error_traces) = index.error_traces.as_ref().filter(|_| predicate.is_errors_only()) {
            traces.retain(|trace| error_traces.binary_search(trace).is_ok());
        }

        if traces.is_empty() {
            return Ok(None);
        }

        let mut selected = Self { cache, ..Self::open_traces(block, index, &traces)? };
        if let Some(service) = predicate.only_service() {
            selected.rows = intersect(&selected.service_rows(service)?, &selected.rows);
        }
        Ok(Some(selected))
    }

    /// Returns the selected rows.
    #[must_use]
    pub fn rows(&self) -> &[u32] {
        &self.rows
    }

    /// Replaces the selected rows with a subset of them.
    pub(crate) fn select(&mut self, rows: Vec<u32>) {
        self.has_partial_traces |= rows.len() < self.rows.len();
        self.rows = rows;
    }

    /// Returns the selected rows that start in an inclusive range.
    pub fn rows_in_range(&self, (start_ns, end_ns): (u64, u64)) -> Result<Vec<u32>, Error> {
        let mut rows = self.rows.clone();
        if self.bounds.min_ns < start_ns || self.bounds.max_ns > end_ns {
            let start_times = self.start_times(&rows)?;
            retain_by(&mut rows, &start_times, |time_ns| (start_ns..=end_ns).contains(&time_ns));
        }
        Ok(rows)
    }

    /// Returns the number of stored rows, whether they are selected or not.
    #[must_use]
    pub fn stored_row_count(&self) -> usize {
        self.index.span_count()
    }

    pub(super) fn stored_rows(&self) -> Vec<u32> {
        (0..self.stored_row_count() as u32).collect()
    }

    /// Divides `rows` by trace.
    #[must_use]
    pub fn traces(&self, rows: &[u32]) -> Vec<TraceRun> {
        let ids = self.index.trace_ids(self.bytes);
        let runs = self.index.layout.split_by_trace(rows).map(|(position, indexes)| TraceRun {
            id: TraceId(ids[position as usize]),
            position,
            weight: self.index.weight(position),
            indexes,
        });

        let mut traces = Vec::with_capacity(ids.len().min(rows.len()));
        traces.extend(runs);
        traces
    }

    /// Returns the selected rows of the traces at ascending positions.
    #[must_use]
    pub fn trace_rows(&self, positions: &[u32]) -> Vec<u32> {
        let mut rows = Vec::new();
        let mut rest = self.rows.as_slice();
        for run in self.index.layout.trace_runs(positions) {
            rest = &rest[rest.partition_point(|row| (*row as usize) < run.start)..];
            rows.extend_from_slice(&rest[..rest.partition_point(|row| (*row as usize) < run.end)]);
        }
        rows
    }

    pub(super) fn boundary(&self) -> BoundaryFlags {
        self.index.boundary
    }

    /// Returns whether any trace has a tail sampling weight.
    #[must_use]
    pub fn has_trace_weights(&self) -> bool {
        self.index.has_weights
    }

    /// Returns the number of spans that each of `rows` represents after head sampling, or `None` if that is always 1.
    pub fn head_weights(&self, rows: &[u32]) -> Result<Option<Vec<u64>>, Error> {
        let states = self.column(ColumnId::TraceState)?;
        if states.value_count() == 1 {
            return Ok(None);
        }

        let sampling = states.map_rows(rows, |state| HeadSampling::from_trace_state(state.text()));
        if sampling.iter().all(|sampling| sampling.keeps_all()) {
            return Ok(None);
        }

        let mut weights = Vec::with_capacity(rows.len());
        for trace in self.traces(rows) {
            weights.extend(sampling[trace.indexes].iter().map(|sampling| sampling.weight(&trace.id)));
        }
        Ok(Some(weights))
    }

    /// Returns the number of spans that each of `rows` represents after head and tail sampling.
    pub fn weights(&self, rows: &[u32]) -> Result<Vec<u64>, Error> {
        let mut weights = self.head_weights(rows)?.unwrap_or_else(|| vec![1; rows.len()]);
        if self.has_trace_weights() {
            for trace in self.traces(rows) {
                for weight in &mut weights[trace.indexes] {
                    *weight = weight.saturating_mul(trace.weight.into());
                }
            }
        }
        Ok(weights)
    }

    /// Returns the header of each of `rows`.
    #[must_use]
    pub fn headers(&self, rows: &[u32]) -> Vec<SpanHeader> {
        let layout = &self.index.layout;
        let positions = Vec::from_iter(layout.split_by_trace(rows).map(|(position, _)| position));
        let mut headers = Vec::with_capacity(rows.len());

        for run in positions.chunk_by(|trace, next| trace + 1 == *next) {
            let first_index = headers.len();
            let first_row = layout.trace_rows(run[0]).start;
            self.index.decode_headers(self.bytes, run, &mut headers);

            // A header depends on that of its parent, so entire traces were decoded.
            let end_row = first_row + headers.len() - first_index;
            let wanted = &rows[first_index..rows.partition_point(|row| (*row as usize) < end_row)];
            if wanted.len() < end_row - first_row {
                for (index, row) in (first_index..).zip(wanted) {
                    headers[index] = headers[first_index + *row as usize - first_row];
                }
                headers.truncate(first_index + wanted.len());
            }
        }
        headers
    }

    /// Returns the start time of each of `rows`, in nanoseconds.
    pub fn start_times(&self, rows: &[u32]) -> Result<Vec<u64>, Error> {
        if let Some(times) = self.start_times.get() {
            return Ok(gather(times, rows));
        }
        if rows.len() * SPARSE_ROWS_DIVISOR <= self.stored_row_count() {
            return Ok(self.headers(rows).iter().map(|header| header.start_ns).collect());
        }

        let decode = || self.index.layout.start_times(self.header_frame());
        let times = self.cached(AttributeScope::Span, ("start", ""), decode)?;
        Ok(gather(self.start_times.get_or_init(|| times), rows))
    }

    /// Returns the duration of each of `rows` in nanoseconds, with 0 for a span that ends before it starts.
    pub fn durations(&self, rows: &[u32]) -> Result<Vec<u64>, Error> {
        let layout = &self.index.layout;
        let mut durations = layout.durations.gather(self.header_frame(), rows);
        let has_negative = durations.iter().fold(0u64, |bits, zigzag| bits | *zigzag) & 1 == 1;
        for duration in &mut durations {
            *duration = (zigzag_decode(*duration) as u64).wrapping_mul(layout.unit);
        }

        // The stored differences wrap around, so only the end time shows whether one is really negative.
        if has_negative {
            for (duration, start_ns) in durations.iter_mut().zip(self.start_times(rows)?) {
                *duration = start_ns.wrapping_add(*duration).saturating_sub(start_ns);
            }
        }
        Ok(durations)
    }

    /// Returns the span ID of each of `rows`.
    #[must_use]
    pub fn span_ids(&self, rows: &[u32]) -> Vec<[u8; 8]> {
        gather(self.index.span_and_parent_ids(self.bytes), rows)
    }

    /// Returns the parent ID of each of `rows`, which is all zeros for a root span.
    #[must_use]
    pub fn parent_ids(&self, rows: &[u32]) -> Vec<[u8; 8]> {
        let ids = self.index.span_and_parent_ids(self.bytes);
        let parents = self.index.layout.parents;

        // The IDs of the parents that are not in the block follow the span IDs, in the order of these rows.
        let orphan_rows = OnceCell::new();
        let find_orphan_rows = || {
            let codes = (0..).zip(parents.to_vec(self.header_frame()));
            Vec::<u32>::from_iter(codes.filter(|(_, code)| *code == PARENT_NOT_IN_BLOCK).map(|(row, _)| row))
        };

        let parent_id = |(row, code): (&u32, u64)| match code {
            PARENT_NONE => [0; 8],
            PARENT_NOT_IN_BLOCK => {
                let rank = orphan_rows.get_or_init(find_orphan_rows).partition_point(|other| other < row);
                ids[self.stored_row_count() + rank]
            }
            distance => ids[*row as usize + 1 - distance as usize],
        };
        rows.iter().zip(parents.gather(self.header_frame(), rows)).map(parent_id).collect()
    }

    /// Returns the resources and scopes of all stored rows.
    #[must_use]
    pub fn contexts(&self) -> &[Arc<SpanContext>] {
        &self.index.contexts
    }

    /// Returns the index into [`SpanBlock::contexts`] of each of `rows`.
    #[must_use]
    pub fn context_indexes(&self, rows: &[u32]) -> Vec<u32> {
        self.index
            .layout
            .contexts
            .gather(self.header_frame(), rows)
            .iter()
            .map(|index| *index as u32)
            .collect()
    }

    fn header_frame(&self) -> &[u8] {
        self.index.header_frame(self.bytes)
    }

    /// Returns the encoded fields of a span that include its events and links.
    pub fn remainder(&self, row: u32) -> Result<&[u8], Error> {
        Ok(self.remainders()?.get(row))
    }

    pub(super) fn remainders(&self) -> Result<&Remainders, Error> {
        if let Some(remainders) = self.remainders.get() {
            return Ok(remainders);
        }

        let remainders =
            Remainders::read(&self.bytes[self.index.remainders_offset..], self.stored_row_count())?;
        Ok(self.remainders.get_or_init(|| remainders))
    }

    /// Returns the complete spans in `rows`. Reading rows in ascending order is much cheaper than seeking backward.
    pub fn spans(&mut self, rows: &[u32]) -> Result<Vec<SpanRecord>, Error> {
        self.partial_spans(rows, &|_| true)
    }

    /// Like [`SpanBlock::spans`], but may omit the attributes whose keys `is_wanted` rejects.
    pub fn partial_spans(
        &mut self,
        rows: &[u32],
        is_wanted: &dyn Fn(&str) -> bool,
    ) -> Result<Vec<SpanRecord>, Error> {
        let mut spans = Vec::with_capacity(rows.len());
        if rows.is_empty() {
            return Ok(spans);
        }

        let mut columns = self.span_reader.take().unwrap_or_else(|| self.open_columns());
        let names =
            columns.select_names(|name| name.as_bytes()[0].is_ascii_uppercase() || is_wanted(&name[1..]));
        let mut values = MetadataBuffer::default();

        let trace_ids = self.traces(rows).into_iter().flat_map(|trace| trace.indexes.map(move |_| trace.id));
        let mut headers = trace_ids.zip(self.headers(rows));
        for run in rows.chunk_by(|row, next| row + 1 == *next) {
            columns.seek(run[0] as usize..run[0] as usize + run.len());

            for (row, (trace_id, header)) in run.iter().zip(&mut headers) {
                columns.load(*row as usize, &names, &mut values)?;
                let mut pairs = columns.pairs(&values)?;
                if pairs.is_empty() && !self.directory.is_verbatim(*row) {
                    pairs.push((message::column::KIND, "0"));
                }

                let message = message::encode(trace_id, &header, &pairs, self.remainder(*row)?);
                spans.push(self.contexts()[header.context as usize].record(trace_id, &header, message));
            }
        }

        self.span_reader = Some(columns);
        Ok(spans)
    }

    /// Returns the spans in all selected rows.
    pub(crate) fn into_spans(mut self) -> Result<Vec<SpanRecord>, Error> {
        let rows = std::mem::take(&mut self.rows);
        self.spans(&rows)
    }

    /// Appends all values of the selected rows, and returns the end of each row in `values`.
    pub(super) fn append_values(
        &self,
        name_ids: &[u32],
        values: &mut Vec<ColumnValue>,
        text: &mut String,
    ) -> Result<Vec<usize>, Error> {
        self.open_columns().append_rows(&self.rows, name_ids, values, text)
    }

    fn open_columns(&self) -> MetadataReader<'a> {
        self.directory.layout.clone().into_reader(self.directory.encoded(self.bytes))
    }
}
