//! Serves queries that need only record counts by minute and level from the precomputed counts of blocks.

use tricord_model::LogRow;

use super::reader::Block;
use super::{Alike, Beside, LogsQuery, LogsVisitor};
use crate::Error;
use crate::columns::metadata::Pairs;
use crate::events::{MINUTE_NS, Minutes};

/// An upper limit on the number of minutes in a window.
const MAX_MINUTES: usize = 1 << 20;

/// Accumulates the record counts of a window across blocks, and across consecutive streams that the visitor
/// treats as equivalent.
pub(super) struct Sums {
    /// The end of the first minute.
    first_ns: i64,
    minutes: usize,
    /// The distinct levels, each reduced to the metadata pairs that the query reads.
    levels: Vec<Vec<(String, String)>>,
    /// The counts, indexed by `level * minute_count + minute`.
    records: Vec<u64>,
    /// Whether the visitor has been given the stream that the pending counts belong to.
    has_stream: bool,
}

impl Sums {
    /// Creates empty totals for a window, whose start and end are in milliseconds.
    pub(super) fn new(window: (i64, i64)) -> Self {
        let minutes = |ms: i64| (i128::from(ms) * 1_000_000).div_euclid(MINUTE_NS.into());
        let (first, last) = (minutes(window.0), minutes(window.1) + 1);
        Self {
            first_ns: (first as i64).saturating_mul(MINUTE_NS),
            minutes: usize::try_from(last - first + 1).unwrap_or(MAX_MINUTES).min(MAX_MINUTES),
            levels: Vec::new(),
            records: Vec::new(),
            has_stream: false,
        }
    }

    /// Adds the counts of the block's selected streams.
    pub(super) fn add(
        &mut self,
        query: &LogsQuery,
        block: &Block<'_>,
        minutes: &Minutes,
        visitor: &mut dyn LogsVisitor,
    ) -> Result<(), Error> {
        let rows: Vec<usize> =
            minutes.levels.iter().map(|level| self.level(query, level) * self.minutes).collect();
        for stream in &block.wanted {
            let labels = &block.header.streams[*stream as usize].labels;
            if !self.has_stream || !visitor.is_like_last(labels) {
                self.tell(visitor)?;
                visitor.stream(labels);
                self.has_stream = true;
            }
            for of in minutes.of(*stream as usize) {
                if query.covers(of.end_ns, of.end_ns) {
                    let minute = usize::try_from((of.end_ns - self.first_ns) / MINUTE_NS);
                    let minute = minute.ok().filter(|minute| *minute < self.minutes);
                    let records = minute.and_then(|minute| self.records.get_mut(rows[of.level] + minute));
                    *records
                        .ok_or_else(|| Error::corrupt("a block counts minutes that it does not have"))? +=
                        of.records;
                }
            }
        }
        Ok(())
    }

    /// Returns the index of a level, adding the level if it is new.
    fn level(&mut self, query: &LogsQuery, metadata: &[(String, String)]) -> usize {
        let read = || metadata.iter().filter(|(name, _)| query.reads.has(name));
        if let Some(known) = self.levels.iter().position(|level| level.iter().eq(read())) {
            return known;
        }
        self.levels.push(read().cloned().collect());
        self.records.resize(self.levels.len() * self.minutes, 0);
        self.levels.len() - 1
    }

    /// Passes the pending counts to the visitor and resets them. Must be called before the visitor receives
    /// any other data.
    pub(super) fn tell(&mut self, visitor: &mut dyn LogsVisitor) -> Result<(), Error> {
        if !std::mem::take(&mut self.has_stream) {
            return Ok(());
        }
        for ((metadata, minutes), kind) in
            self.levels.iter().zip(self.records.chunks_mut(self.minutes)).zip(0..)
        {
            for (minute, records) in minutes.iter_mut().enumerate().filter(|(_, records)| **records > 0) {
                let time_ns = self.first_ns + minute as i64 * MINUTE_NS;
                let records = std::mem::take(records);
                let mut alike = Alike { time_ns, records, line_bytes: 0, order: 0, value: 0.0 };
                if !visitor.again(kind, alike) {
                    let metadata: Pairs<'_> =
                        metadata.iter().map(|(name, value)| (&**name, &**value)).collect();
                    let row = LogRow { time_ns, line: "", metadata: &metadata };
                    let beside = Beside { line_bytes: 0, order: 0, kind: Some(kind), has_value: false };
                    visitor.row(&row, beside)?;
                    // Pass the remaining records as a run. If the visitor ignored the first record, it
                    // ignores these too.
                    alike.records -= 1;
                    visitor.again(kind, alike);
                }
            }
        }
        Ok(())
    }
}
