//! Decodes selected rows of a span block into complete spans or individual columns.

use std::cell::OnceCell;
use std::ops::Range;
use std::sync::Arc;

use tricord_model::codec::Reader;
use tricord_model::logs::frame;
use tricord_model::{SpanRecord, TraceId};

use super::super::spans::{StartTimeBounds, bounds};
use super::column_directory::LazyColumnReader;
use super::context::{ServiceTag, SpanContext};
use super::layout::malformed_block;
use super::{BlockIndex, BlockPredicate, BoundaryFlags, message};
use crate::Error;
use crate::columns::metadata::{ColumnValue, DictionaryColumn, MetadataBuffer};

/// A column with more distinct values is not kept for reuse.
const MAX_REUSED_VALUES: usize = 16;

/// The selected rows of a span block, numbered from 0. Columns are decompressed on first use.
pub struct SpanBlock<'a> {
    index: Arc<BlockIndex>,
    /// The ID and row range of each trace.
    traces: Vec<(TraceId, Range<usize>)>,
    /// The sampling weight of each trace. Empty if all weights are 1.
    weights: Vec<u32>,
    headers: Vec<SpanHeader>,
    /// The position of each row in the stored block.
    stored_rows: Vec<u32>,
    /// The contexts of the selected rows, unless all rows are selected.
    contexts: Option<Vec<Arc<SpanContext>>>,
    /// Bounds of the start times, in nanoseconds.
    start_range: (u64, u64),
    remainders: LazyRemainders<'a>,
    columns: LazyColumnReader<'a>,
    /// The column that was read last, if it has few values. Queries often use a column twice,
    /// and locating its values costs more than copying them.
    last_column: Option<(usize, DictionaryColumn)>,
}

/// The span fields that are not in columns. Decompressed on first use, because most queries do not need them.
struct LazyRemainders<'a> {
    /// The block from the start of the frame.
    encoded: &'a [u8],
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
        let content = frame::read(&mut Reader::new(self.encoded))?;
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

impl<'a> SpanBlock<'a> {
    /// Opens all rows of a block on disk.
    pub(crate) fn read(block: &'a [u8]) -> Result<Self, Error> {
        Self::open(block, &Arc::new(BlockIndex::build(block, None)?))
    }

    /// Opens all rows of an indexed block.
    pub(crate) fn open(block: &'a [u8], index: &Arc<BlockIndex>) -> Result<Self, Error> {
        Self::open_traces(block, index, &index.find_traces(None, 0))
    }

    /// Opens the traces at ascending positions.
    pub(crate) fn open_traces(
        block: &'a [u8],
        index: &Arc<BlockIndex>,
        traces: &[u32],
    ) -> Result<Self, Error> {
        Self::open_rows(block, index, traces, None, 0)
    }

    /// Opens the rows that a scan from `start_ns` needs, except those that start before `horizon_ns`. Returns
    /// `None` if there are none.
    pub(crate) fn open_matching(
        block: &'a [u8],
        index: &Arc<BlockIndex>,
        predicate: &BlockPredicate,
        start_ns: u64,
        horizon_ns: u64,
    ) -> Result<Option<Self>, Error> {
        let min_start_ns = start_ns.max(horizon_ns).max(predicate.min_start_ns());
        let mut traces = index.find_traces(predicate.service, min_start_ns);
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

        let selected = Self::open_rows(block, index, &traces, predicate.only_service(), horizon_ns)?;
        Ok((selected.rows() > 0).then_some(selected))
    }

    /// Opens the traces at ascending positions, without the spans that cannot belong to `only_service` or that
    /// start before `horizon_ns`.
    fn open_rows(
        block: &'a [u8],
        index: &Arc<BlockIndex>,
        positions: &[u32],
        only_service: Option<ServiceTag>,
        horizon_ns: u64,
    ) -> Result<Self, Error> {
        let row_count = positions.iter().map(|trace| index.layout.trace_rows(*trace).len()).sum();
        let mut headers = Vec::with_capacity(row_count);
        for run in positions.chunk_by(|trace, next| trace + 1 == *next) {
            index.decode_headers(block, run, &mut headers);
        }

        let StartTimeBounds { min_ns, max_ns } = bounds(block)?;
        let selects_all = only_service.is_none() && min_ns >= horizon_ns;
        let is_selected = |header: &SpanHeader| {
            let service = index.context_services[header.context as usize];
            header.start_ns >= horizon_ns && only_service.is_none_or(|wanted| service.may_be(wanted))
        };

        let ids = index.trace_ids(block);
        let mut traces = Vec::with_capacity(positions.len());
        let mut weights = Vec::new();
        let mut stored_rows = Vec::with_capacity(headers.len());
        let mut decoded_rows = 0..headers.len();
        for position in positions {
            let first_row = stored_rows.len();
            let rows = index.layout.trace_rows(*position).map(|row| row as u32);
            if selects_all {
                stored_rows.extend(rows);
            } else {
                for (stored_row, row) in rows.zip(&mut decoded_rows) {
                    if is_selected(&headers[row]) {
                        headers[stored_rows.len()] = headers[row];
                        stored_rows.push(stored_row);
                    }
                }
            }

            if stored_rows.len() > first_row {
                traces.push((TraceId(ids[*position as usize]), first_row..stored_rows.len()));
                weights.extend(index.has_weights.then(|| index.weight(*position)));
            }
        }
        headers.truncate(stored_rows.len());

        let contexts =
            (headers.len() < index.span_count()).then(|| renumber_contexts(&mut headers, &index.contexts));
        Ok(Self {
            index: Arc::clone(index),
            traces,
            weights,
            headers,
            stored_rows,
            contexts,
            start_range: (min_ns, max_ns),
            remainders: LazyRemainders {
                encoded: &block[index.remainders_offset..],
                rows: index.span_count(),
                decoded: OnceCell::new(),
            },
            columns: LazyColumnReader::new(block, index.column_directory(block)?),
            last_column: None,
        })
    }

    /// Appends the spans in `rows` to `out`. Reading ranges in ascending order is much cheaper than seeking
    /// backward.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if the block is corrupt.
    pub fn decode_spans(&mut self, rows: Range<usize>, out: &mut Vec<SpanRecord>) -> Result<(), Error> {
        self.decode_partial_spans(rows, &|_| true, out)
    }

    /// Like [`SpanBlock::decode_spans`], but does not decompress the columns whose names `is_wanted` rejects. Only
    /// the wanted columns and the remainder are certain to be in each span's message.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if the block is corrupt.
    pub fn decode_partial_spans(
        &mut self,
        rows: Range<usize>,
        is_wanted: &dyn Fn(&str) -> bool,
        out: &mut Vec<SpanRecord>,
    ) -> Result<(), Error> {
        let contexts = self.contexts.as_deref().unwrap_or(&self.index.contexts);
        let columns = self.columns.open();
        let names = columns.select_names(is_wanted);
        let mut values = MetadataBuffer::default();
        let mut trace = self.traces.partition_point(|(_, trace_rows)| trace_rows.end <= rows.start);

        let mut row = rows.start;
        for run in self.stored_rows[rows].chunk_by(|row, next| row + 1 == *next) {
            let stored_rows = run[0] as usize..run[0] as usize + run.len();
            columns.seek(stored_rows.clone());

            for stored_row in stored_rows {
                while self.traces[trace].1.end <= row {
                    trace += 1;
                }

                columns.load(stored_row, &names, &mut values)?;
                let remainder = self.remainders.get(stored_row)?;
                let trace_id = self.traces[trace].0;
                let header = &self.headers[row];

                let message = message::encode(trace_id, header, &columns.pairs(&values)?, remainder);
                out.push(contexts[header.context as usize].record(trace_id, header, message));
                row += 1;
            }
        }
        Ok(())
    }

    /// Returns all selected spans.
    pub(crate) fn into_spans(mut self) -> Result<Vec<SpanRecord>, Error> {
        let mut spans = Vec::with_capacity(self.rows());
        self.decode_spans(0..self.rows(), &mut spans)?;
        Ok(spans)
    }

    /// Appends all values of the selected rows, and returns the end of each row in `values`.
    pub(super) fn append_values(
        &mut self,
        name_ids: &[u32],
        values: &mut Vec<ColumnValue>,
        text: &mut String,
    ) -> Result<Vec<usize>, Error> {
        self.columns.open().append_rows(&self.stored_rows, name_ids, values, text)
    }

    /// Returns the names of all columns of the stored block.
    pub(super) fn all_column_names(&self) -> &[String] {
        self.columns.directory.layout.names()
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
        self.index.boundary
    }

    /// Returns the header of each span, in row order.
    #[must_use]
    pub fn headers(&self) -> &[SpanHeader] {
        &self.headers
    }

    /// Returns the distinct resources and scopes of the spans.
    #[must_use]
    pub fn contexts(&self) -> &[Arc<SpanContext>] {
        self.contexts.as_deref().unwrap_or(&self.index.contexts)
    }

    /// Returns the values of a column. `name` is a field name from [`column`](super::column), or a type
    /// prefix followed by an attribute key.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if the column is corrupt.
    pub fn column(&mut self, name: &str) -> Result<Option<DictionaryColumn>, Error> {
        let Some(name_index) = self.columns.directory.name_index(name) else { return Ok(None) };
        if let Some((_, column)) = self.last_column.as_ref().filter(|(index, _)| *index == name_index) {
            return Ok(Some(column.clone()));
        }

        let column = self.columns.column(&self.index, name_index, &self.stored_rows)?;
        if column.values.len() <= MAX_REUSED_VALUES {
            self.last_column = Some((name_index, column.clone()));
        }
        Ok(Some(column))
    }

    /// Returns the encoded fields of a span that are not in its header or columns: events, links and dropped
    /// counts. For a span that is stored verbatim, returns the entire message.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if the block is corrupt.
    pub fn remainder(&self, row: usize) -> Result<&[u8], Error> {
        self.remainders.get(self.stored_rows[row] as usize)
    }

    /// Returns a lower and an upper bound of the start times, in nanoseconds.
    #[must_use]
    pub fn start_range(&self) -> (u64, u64) {
        self.start_range
    }

    /// Returns the names of the columns that have a value in any of `rows`.
    #[must_use]
    pub fn column_names(&self, rows: impl Iterator<Item = usize>) -> Vec<&str> {
        self.columns.directory.layout.names_in_rows(rows.map(|row| self.stored_rows[row] as usize))
    }

    /// Returns the rows whose messages are stored verbatim. These rows have no column values.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if the block is corrupt.
    pub fn verbatim_rows(&self) -> Result<Vec<usize>, Error> {
        let mut rows = Vec::new();
        if self.columns.directory.may_have_empty_row {
            for row in (0..self.headers.len())
                .filter(|row| self.columns.directory.layout.is_row_empty(self.stored_rows[*row] as usize))
            {
                if !self.remainder(row)?.is_empty() {
                    rows.push(row);
                }
            }
        }
        Ok(rows)
    }
}

/// Returns the contexts that `headers` use, and makes the headers refer to that list.
pub(super) fn renumber_contexts(
    headers: &mut [SpanHeader],
    all: &[Arc<SpanContext>],
) -> Vec<Arc<SpanContext>> {
    let mut numbers = vec![None; all.len()];
    let mut used = Vec::new();
    for header in headers {
        header.context = *numbers[header.context as usize].get_or_insert_with(|| {
            used.push(Arc::clone(&all[header.context as usize]));
            used.len() as u32 - 1
        });
    }
    used
}
