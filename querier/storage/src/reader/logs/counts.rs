//! Counts records and bytes per stream. Headers are usually sufficient. Timestamps and metadata are read only
//! for streams that partly overlap the query range, and lines only if some records may be deleted.

use std::collections::HashMap;
use std::ops::Range;

use tricord_model::{Labels, LogRow};

use super::select::SelectedBlock;
use crate::event_columns::metadata::{MetadataBuffer, MetadataReader};
use crate::log_block::{LineLengths, RowTimes, StreamSummary};
use crate::logs::{LogsQuery, LogsVisitor, RecordInfo, StreamCounts};
use crate::{Error, StoreReader};

/// Accumulates record and byte counts per stream.
#[derive(Default)]
pub(super) struct StreamTotals {
    /// A hash map, because most blocks repeat the streams of earlier blocks and lookups dominate.
    pub(super) by_stream: HashMap<Labels, StreamCounts, foldhash::fast::RandomState>,
    current_stream: Labels,
    /// Whether the caller needs only the set of streams that have records. The counts may then be inexact.
    presence_only: bool,
}

impl StreamTotals {
    /// Creates an accumulator that only determines which streams have records.
    pub(super) fn for_presence() -> Self {
        Self { presence_only: true, ..Self::default() }
    }

    /// Returns whether a stream's summary is sufficient, so that its rows need not be read.
    fn is_decided_by_summary(&self, query: &LogsQuery, stream: &StreamSummary) -> bool {
        let has_first = query.covers(stream.min_ns, stream.min_ns);
        let has_last = query.covers(stream.max_ns, stream.max_ns);
        if self.presence_only {
            has_first || has_last || self.by_stream.contains_key(&stream.labels)
        } else {
            has_first && has_last
        }
    }

    fn add(&mut self, labels: &Labels, records: usize, bytes: u64) {
        if records > 0 {
            let counts = match self.by_stream.get_mut(labels) {
                Some(counts) => counts,
                None => self.by_stream.entry(labels.clone()).or_default(),
            };
            counts.records += records as u64;
            counts.bytes += bytes;
        }
    }

    /// Adds the records of a block that are in the query range.
    pub(super) fn add_block(
        &mut self,
        reader: &StoreReader,
        query: &LogsQuery,
        block: &SelectedBlock,
    ) -> Result<(), Error> {
        let mut partial_streams = Vec::new();
        for stream in block.streams() {
            if self.is_decided_by_summary(query, stream) {
                self.add(&stream.labels, stream.rows.len(), stream.bytes);
            } else {
                partial_streams.push(stream);
            }
        }
        if partial_streams.is_empty() {
            return Ok(());
        }

        reader.read_log_block(block, !self.presence_only, |row_times, texts| {
            let times = RowTimes::read(&block.header, row_times)?;
            let mut sizes = None;
            if !self.presence_only {
                let lengths = LineLengths::read(&block.header, row_times)?;
                sizes = Some(RowSizes { lengths, metadata: MetadataReader::read(&block.header, texts)? });
            }

            for stream in partial_streams {
                let rows = times.rows_in_range(stream, query.start_ns..query.end_ns);
                let bytes = sizes.as_mut().map_or(Ok(0), |sizes| sizes.stream_bytes(stream, rows.clone()))?;
                self.add(&stream.labels, rows.len(), bytes);
            }
            Ok(())
        })
    }
}

/// Computes the exact sizes of a block's rows. An estimate would depend on the block boundaries, which differ
/// between replicas.
struct RowSizes<'a> {
    lengths: LineLengths,
    metadata: MetadataReader<'a>,
}

impl RowSizes<'_> {
    /// Returns the size of some rows of a stream. Reads either these rows or the others, whichever are fewer.
    fn stream_bytes(&mut self, stream: &StreamSummary, rows: Range<usize>) -> Result<u64, Error> {
        if rows.len() <= stream.rows.len() / 2 {
            return self.sum(rows);
        }

        let before = self.sum(stream.rows.start..rows.start)?;
        let after = self.sum(rows.end..stream.rows.end)?;
        Ok(stream.bytes.saturating_sub(before + after))
    }

    fn sum(&mut self, rows: Range<usize>) -> Result<u64, Error> {
        let names = self.metadata.select_names(|_| true);
        let mut values = MetadataBuffer::default();
        let mut bytes = 0;

        self.metadata.seek(rows.clone());
        for row in rows {
            self.metadata.load(row, &names, &mut values)?;
            let without_line = LogRow { time_ns: 0, line: "", metadata: &self.metadata.pairs(&values)? };
            bytes += without_line.bytes() + self.lengths.get(row) as u64;
        }
        Ok(bytes)
    }
}

impl LogsVisitor for StreamTotals {
    fn start_stream(&mut self, labels: &Labels) {
        self.current_stream = labels.clone();
    }

    fn accepts(&mut self, _time_ns: i64, _order: u64) -> bool {
        !self.presence_only || !self.by_stream.contains_key(&self.current_stream)
    }

    fn visit_row(&mut self, row: &LogRow<'_>, _info: RecordInfo) -> Result<(), Error> {
        let stream = std::mem::take(&mut self.current_stream);
        self.add(&stream, 1, row.bytes());
        self.current_stream = stream;
        Ok(())
    }
}
