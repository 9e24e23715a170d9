//! Counts records and bytes per stream. Headers are usually sufficient. Timestamps are read only for streams
//! that partly overlap the query range, and lines only if some records may be deleted.

use std::collections::HashMap;

use tricord_model::logs::{ChunkStream, LogsChunk};
use tricord_model::{Labels, LogRow};

use super::entry::ns_to_ms;
use super::reader::{SelectedBlock, is_within_window};
use super::{LogsQuery, LogsVisitor, RecordInfo, StreamCounts};
use crate::Error;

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

    /// Returns whether a stream's first and last timestamp are sufficient, so that its other timestamps need
    /// not be read.
    fn is_decided_by_range(&self, (min_ns, max_ns): (i64, i64), covers: impl Fn(i64, i64) -> bool) -> bool {
        covers(min_ns, max_ns) || (self.presence_only && (covers(min_ns, min_ns) || covers(max_ns, max_ns)))
    }

    /// Adds `records` to a stream's counts. Their size is estimated as a proportional share of `bytes`, the
    /// size of all `total_records` records. `preceding` is the number of records before the added range. It
    /// adjusts the rounding, so that the estimates for adjacent ranges sum exactly to `bytes`.
    fn add(&mut self, labels: &Labels, preceding: u64, records: u64, (total_records, bytes): (u64, u64)) {
        if records > 0 {
            let bytes_up_to = |records: u64| bytes * records / total_records.max(1);
            let counts = match self.by_stream.get_mut(labels) {
                Some(counts) => counts,
                None => self.by_stream.entry(labels.clone()).or_default(),
            };
            counts.records += records;
            counts.bytes += bytes_up_to(preceding + records) - bytes_up_to(preceding);
        }
    }

    /// Adds the records of a chunk that are in both the window and the query range.
    pub(super) fn add_chunk(
        &mut self,
        query: &LogsQuery,
        window: (i64, i64),
        chunk: &LogsChunk,
        selected: &[bool],
    ) -> Result<(), Error> {
        let covers = |min_ns: i64, max_ns: i64| {
            query.covers(min_ns, max_ns) && is_within_window(window, min_ns, max_ns)
        };
        let is_decided_by_range =
            |stream: &ChunkStream| self.is_decided_by_range((stream.min_ns, stream.max_ns), covers);
        let streams = || chunk.streams().iter().zip(selected).filter(|(_, is_selected)| **is_selected);

        // For each stream, the number of records before the range and the number in it.
        let mut records: Vec<(u64, u64)> = chunk.streams().iter().map(|stream| (0, stream.rows)).collect();
        if !streams().all(|(stream, _)| is_decided_by_range(stream)) {
            records.fill((0, 0));
            for (stream, time_ns) in chunk.row_keys()? {
                let (preceding, in_range) = &mut records[stream as usize];
                *in_range += u64::from(covers(time_ns, time_ns));
                *preceding += u64::from(time_ns < query.start_ns || ns_to_ms(time_ns) < window.0);
            }
        }

        for ((stream, is_selected), (preceding, records)) in chunk.streams().iter().zip(selected).zip(records)
        {
            if *is_selected {
                self.add(&stream.labels, preceding, records, (stream.rows, stream.bytes));
            }
        }
        Ok(())
    }

    /// Adds the records of a block that are in the query range. Calls `read_times` only if the header is
    /// insufficient.
    pub(super) fn add_block(
        &mut self,
        query: &LogsQuery,
        block: &SelectedBlock<'_>,
        read_times: &dyn Fn() -> Result<Vec<i64>, Error>,
    ) -> Result<(), Error> {
        let mut times: Option<Vec<i64>> = None;
        for stream in block.streams() {
            let rows = stream.rows.len() as u64;
            if self.is_decided_by_range((stream.min_ns, stream.max_ns), |min_ns, max_ns| {
                query.covers(min_ns, max_ns)
            }) {
                self.add(&stream.labels, 0, rows, (rows, stream.bytes));
                continue;
            }

            let times = match &mut times {
                Some(times) => times,
                none => none.insert(read_times()?),
            };
            let stream_times = times.get(stream.rows.clone()).unwrap_or_default();
            let records = stream_times.iter().filter(|time_ns| query.covers(**time_ns, **time_ns)).count();
            let preceding = stream_times.iter().filter(|time_ns| **time_ns < query.start_ns).count();
            self.add(&stream.labels, preceding as u64, records as u64, (rows, stream.bytes));
        }
        Ok(())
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
        self.add(&stream, 0, 1, (1, row.bytes()));
        self.current_stream = stream;
        Ok(())
    }
}
