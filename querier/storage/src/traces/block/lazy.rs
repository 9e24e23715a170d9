//! Reads single columns of a span block, for scans that do not need complete spans of most blocks.

use std::ops::Range;
use std::sync::Arc;

use tricord_model::{SpanRecord, TraceId};

use super::super::spans::StoredBlock;
use super::column_directory::LazyColumnReader;
use super::write::{PARENT_NONE, PARENT_NOT_IN_BLOCK};
use super::{BlockIndex, BlockPredicate, SpanBlock, SpanContext};
use crate::Error;
use crate::block::integers::zigzag_decode;
use crate::columns::byte_planes::BytePlanes;
use crate::columns::metadata::DictionaryColumn;

/// Reading one integer from its byte planes costs as much as reading this many consecutive ones.
const RANDOM_ACCESS_COST: usize = 6;

/// A span block whose header columns are decoded separately and on demand, unlike those of a [`SpanBlock`]. Lists of
/// rows are in ascending order.
///
/// All methods that return a `Result` fail with [`Error::Corrupt`] if the block is corrupt.
pub struct LazySpanBlock<'a> {
    bytes: &'a [u8],
    index: Arc<BlockIndex>,
    columns: LazyColumnReader<'a>,
    decoded: Option<SpanBlock<'a>>,
}

impl<'a> LazySpanBlock<'a> {
    /// Opens a block that [`encode`](super::encode) wrote.
    pub(crate) fn read(stored: StoredBlock<'a>) -> Result<Self, Error> {
        let index = stored.load_index()?;
        let columns = LazyColumnReader::new(stored.bytes, index.column_directory(stored.bytes)?);
        Ok(Self { bytes: stored.bytes, index, columns, decoded: None })
    }

    /// Returns the number of spans.
    #[must_use]
    pub fn rows(&self) -> usize {
        self.index.span_count()
    }

    /// Returns the rows that may belong to the service and the traces that `predicate` selects.
    pub(crate) fn candidate_rows(&self, predicate: &BlockPredicate) -> Vec<u32> {
        let service = predicate.only_service();
        if service.is_none() && predicate.trace_ids().is_none() {
            return (0..self.rows() as u32).collect();
        }

        let ids = self.index.trace_ids(self.bytes);
        let mut rows = Vec::new();
        for trace in self.index.find_traces(service, 0) {
            if predicate.trace_ids().is_none_or(|wanted| wanted.contains(&TraceId(ids[trace as usize]))) {
                rows.extend(self.index.layout.trace_rows(trace).map(|row| row as u32));
            }
        }

        let Some(service) = service else { return rows };
        let contexts = self.context_indexes(&rows);
        let is_candidate = |context: u32| self.index.context_services[context as usize].may_be(service);
        rows.into_iter()
            .zip(contexts)
            .filter(|(_, context)| is_candidate(*context))
            .map(|(row, _)| row)
            .collect()
    }

    /// Returns whether the block has [`SpanBlock::weights`].
    #[must_use]
    pub fn has_weights(&self) -> bool {
        self.index.has_weights
    }

    /// Returns the ID and row range of each trace.
    pub fn traces(&self) -> impl Iterator<Item = (TraceId, Range<usize>)> {
        let ids = self.index.trace_ids(self.bytes);
        (0..).zip(ids).map(|(trace, id)| (TraceId(*id), self.index.layout.trace_rows(trace)))
    }

    /// Returns the ID of each span.
    #[must_use]
    pub fn span_ids(&self) -> &[[u8; 8]] {
        &self.index.span_and_parent_ids(self.bytes)[..self.rows()]
    }

    /// Returns the parent ID of each span, as the client sent it.
    #[must_use]
    pub fn parent_ids(&self) -> Vec<Option<[u8; 8]>> {
        let ids = self.index.span_and_parent_ids(self.bytes);
        let mut outside_parents = ids[self.rows()..].iter();

        let parent_id = |(row, parent): (usize, u64)| match parent {
            PARENT_NONE => None,
            PARENT_NOT_IN_BLOCK => outside_parents.next().copied(),
            distance => Some(ids[row + 1 - distance as usize]),
        };
        self.index.layout.parents.to_vec(self.headers()).into_iter().enumerate().map(parent_id).collect()
    }

    /// Returns the start time of each span, in nanoseconds.
    pub fn start_times(&self) -> Result<Vec<u64>, Error> {
        self.index.layout.start_times(self.headers())
    }

    /// Returns the durations of `rows` in nanoseconds, with 0 for a span that ends before it starts.
    pub fn durations(&self, rows: &[u32]) -> Result<Vec<u64>, Error> {
        let mut durations = self.header_values(self.index.layout.durations, rows);
        let has_negative = durations.iter().fold(0u64, |bits, zigzag| bits | *zigzag) & 1 == 1;
        let unit = self.index.layout.unit;
        for duration in &mut durations {
            *duration = (zigzag_decode(*duration) as u64).wrapping_mul(unit);
        }

        // The stored differences wrap around, so only the end time shows whether one is really negative.
        if has_negative {
            let start_times = self.start_times()?;
            for (duration, row) in durations.iter_mut().zip(rows) {
                let start_ns = start_times[*row as usize];
                *duration = start_ns.wrapping_add(*duration).saturating_sub(start_ns);
            }
        }
        Ok(durations)
    }

    /// Returns the distinct resources and scopes.
    #[must_use]
    pub fn contexts(&self) -> &[Arc<SpanContext>] {
        &self.index.contexts
    }

    /// Returns the index into [`LazySpanBlock::contexts`] of each of `rows`.
    #[must_use]
    pub fn context_indexes(&self, rows: &[u32]) -> Vec<u32> {
        self.header_values(self.index.layout.contexts, rows).iter().map(|index| *index as u32).collect()
    }

    fn headers(&self) -> &[u8] {
        self.index.header_frame(self.bytes)
    }

    fn header_values(&self, planes: BytePlanes, rows: &[u32]) -> Vec<u64> {
        let headers = self.headers();
        if rows.len() * RANDOM_ACCESS_COST < self.rows() {
            return rows.iter().map(|row| planes.get(headers, *row as usize)).collect();
        }

        let values = planes.to_vec(headers);
        if rows.len() == values.len() {
            values
        } else {
            rows.iter().map(|row| values[*row as usize]).collect()
        }
    }

    /// Like [`SpanBlock::column`], with one code for each of `rows`.
    pub fn column(&mut self, name: &str, rows: &[u32]) -> Result<Option<DictionaryColumn>, Error> {
        let name_index = self.columns.directory.name_index(name);
        name_index.map(|name_index| self.columns.column(&self.index, name_index, rows)).transpose()
    }

    /// Like [`SpanBlock::verbatim_rows`].
    pub fn verbatim_rows(&mut self) -> Result<Vec<u32>, Error> {
        if self.columns.directory.may_have_empty_row {
            Ok(self.decoded()?.verbatim_rows()?.into_iter().map(|row| row as u32).collect())
        } else {
            Ok(Vec::new())
        }
    }

    /// Returns the complete spans in `rows`.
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
        match &mut self.decoded {
            Some(decoded) => Ok(decoded),
            none => Ok(none.insert(SpanBlock::open(self.bytes, &self.index)?)),
        }
    }
}
