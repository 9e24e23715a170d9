//! Counts records and bytes per stream. Headers are usually sufficient. Timestamps are read only for streams
//! that partly overlap the query range, and lines only if some records may be deleted.

use std::collections::HashMap;

use tricord_model::logs::{ChunkStream, LogsChunk};
use tricord_model::{Labels, LogRow};

use super::entry::ms;
use super::reader::{Block, within};
use super::{Beside, LogsQuery, LogsVisitor, StreamCounts};
use crate::Error;

/// Accumulates record and byte counts per stream.
#[derive(Default)]
pub(super) struct Counted {
    /// A hash map, because most blocks repeat the streams of earlier blocks and lookups dominate.
    pub(super) found: HashMap<Labels, StreamCounts, foldhash::fast::RandomState>,
    stream: Labels,
    /// Whether the caller needs only the set of streams that have records. The counts may then be inexact.
    presence: bool,
}

impl Counted {
    /// Creates an accumulator that only determines which streams have records.
    pub(super) fn of_presence() -> Self {
        Self { presence: true, ..Self::default() }
    }

    /// Returns whether a stream's first and last timestamp are sufficient, so that its other timestamps need
    /// not be read.
    fn is_known(&self, (min_ns, max_ns): (i64, i64), covers: impl Fn(i64, i64) -> bool) -> bool {
        covers(min_ns, max_ns) || (self.presence && (covers(min_ns, min_ns) || covers(max_ns, max_ns)))
    }

    /// Adds `records` of a stream's `total_records`, and estimates their bytes by assuming that all records
    /// have the same size. `preceding` is the number of earlier records. It makes the estimates for adjacent
    /// ranges sum exactly to `bytes`.
    fn add(&mut self, labels: &Labels, before: u64, records: u64, (all, bytes): (u64, u64)) {
        if records > 0 {
            let until = |records: u64| bytes * records / all.max(1);
            let counts = match self.found.get_mut(labels) {
                Some(counts) => counts,
                None => self.found.entry(labels.clone()).or_default(),
            };
            counts.records += records;
            counts.bytes += until(before + records) - until(before);
        }
    }

    /// Adds the records of a chunk that are in both the window and the query range.
    pub(super) fn chunk(
        &mut self,
        query: &LogsQuery,
        window: (i64, i64),
        chunk: &LogsChunk,
        wanted: &[bool],
    ) -> Result<(), Error> {
        let covers =
            |min_ns: i64, max_ns: i64| query.covers(min_ns, max_ns) && within(window, min_ns, max_ns);
        let is_known = |stream: &ChunkStream| self.is_known((stream.min_ns, stream.max_ns), covers);
        let streams = || chunk.streams().iter().zip(wanted).filter(|(_, is_wanted)| **is_wanted);
        // For each stream, the number of records before the range and the number in it.
        let mut records: Vec<(u64, u64)> = chunk.streams().iter().map(|stream| (0, stream.rows)).collect();
        if !streams().all(|(stream, _)| is_known(stream)) {
            records.fill((0, 0));
            for (stream, time_ns) in chunk.heads()? {
                let (before, within) = &mut records[stream as usize];
                *within += u64::from(covers(time_ns, time_ns));
                *before += u64::from(time_ns < query.start_ns || ms(time_ns) < window.0);
            }
        }
        for ((stream, is_wanted), (before, records)) in chunk.streams().iter().zip(wanted).zip(records) {
            if *is_wanted {
                self.add(&stream.labels, before, records, (stream.rows, stream.bytes));
            }
        }
        Ok(())
    }

    /// Adds the records of a block that are in the query range. Calls `read_times` only if the header is
    /// insufficient.
    pub(super) fn block(
        &mut self,
        query: &LogsQuery,
        block: &Block<'_>,
        read_times: &dyn Fn() -> Result<Vec<i64>, Error>,
    ) -> Result<(), Error> {
        let mut times: Option<Vec<i64>> = None;
        for stream in block.streams() {
            let rows = stream.rows.len() as u64;
            if self.is_known((stream.min_ns, stream.max_ns), |min_ns, max_ns| query.covers(min_ns, max_ns)) {
                self.add(&stream.labels, 0, rows, (rows, stream.bytes));
                continue;
            }
            let times = match &mut times {
                Some(times) => times,
                none => none.insert(read_times()?),
            };
            let of_stream = times.get(stream.rows.clone()).unwrap_or_default();
            let records = of_stream.iter().filter(|time_ns| query.covers(**time_ns, **time_ns)).count();
            let before = of_stream.iter().filter(|time_ns| **time_ns < query.start_ns).count();
            self.add(&stream.labels, before as u64, records as u64, (rows, stream.bytes));
        }
        Ok(())
    }
}

impl LogsVisitor for Counted {
    fn stream(&mut self, labels: &Labels) {
        self.stream = labels.clone();
    }

    fn takes(&mut self, _time_ns: i64, _order: u64) -> bool {
        !self.presence || !self.found.contains_key(&self.stream)
    }

    fn row(&mut self, row: &LogRow<'_>, _beside: Beside) -> Result<(), Error> {
        let stream = std::mem::take(&mut self.stream);
        self.add(&stream, 0, 1, (1, row.bytes()));
        self.stream = stream;
        Ok(())
    }
}
