//! Serves queries that need only record counts by minute and level from the precomputed counts of blocks.

use tricord_model::{Labels, LogRow};

use super::select::SelectedBlock;
use crate::event_columns::metadata::MetadataPairs;
use crate::log_block::{MINUTE_NS, MinuteCount, MinuteCounts, service_name};
use crate::logs::{LogsQuery, LogsVisitor, RecordInfo, RecordRun};
use crate::{Error, StoreReader};

/// An upper limit on the number of minutes in a period.
const MAX_MINUTES: usize = 1 << 20;

/// The counts of one stream in one block.
struct CountedStream<'a> {
    block: &'a SelectedBlock,
    labels: &'a Labels,
    service: &'a str,
    counts: &'a [MinuteCount],
    /// The position of the block's first level among the levels of all blocks.
    first_level: usize,
}

impl StoreReader {
    /// Passes the per-minute counts of a period's blocks to the visitor, and removes the blocks that they cover.
    pub(super) fn visit_minute_counts(
        &self,
        query: &LogsQuery,
        window: (i64, i64),
        blocks: &mut Vec<SelectedBlock>,
        visitor: &mut dyn LogsVisitor,
    ) -> Result<(), Error> {
        let mut totals = MinuteTotals::new(window);
        let mut level_offsets = Vec::new();
        let mut streams = Vec::new();
        for block in blocks.iter() {
            self.check_cancel()?;
            let Some(minutes) = sufficient_counts(query, block) else { continue };

            let first_level = level_offsets.len();
            level_offsets.extend(
                minutes.levels.iter().map(|level| totals.intern_level(query, level) * totals.minute_count),
            );
            streams.extend(block.selected.iter().map(|index| {
                let labels = &block.header.streams[*index as usize].labels;
                let counts = minutes.for_stream(*index as usize);
                CountedStream { block, labels, service: service_name(labels), counts, first_level }
            }));
        }

        // A change of stream is expensive for the visitor, and the streams of a service are often equivalent.
        streams.sort_by_key(|stream| (stream.block.shard, stream.service));
        for stream in &streams {
            let result = totals.add(query, stream, &level_offsets[stream.first_level..], visitor);
            self.attribute_to_log_block(stream.block, result)?;
        }

        blocks.retain(|block| sufficient_counts(query, block).is_none());
        totals.emit(visitor)
    }
}

/// Returns a block's per-minute counts if they have all the metadata that the query reads.
fn sufficient_counts<'b>(query: &LogsQuery, block: &'b SelectedBlock) -> Option<&'b MinuteCounts> {
    let counts = block.minute_counts.as_deref();
    counts.filter(|counts| !counts.other_names.iter().any(|name| query.reads.needs_metadata(name)))
}

/// Accumulates the record counts of a period across blocks, and across consecutive streams that the visitor
/// treats as equivalent.
struct MinuteTotals {
    /// The end of the first minute.
    first_ns: i64,
    minute_count: usize,
    /// The distinct levels, each reduced to the metadata pairs that the query reads.
    levels: Vec<Vec<(String, String)>>,
    /// The counts, indexed by `level * minute_count + minute`.
    records: Vec<u64>,
    /// The indexes of the counts that are not 0.
    pending: Vec<usize>,
    /// Whether the visitor has been given the stream that the pending counts belong to.
    has_stream: bool,
}

impl MinuteTotals {
    /// Creates empty totals for a period, whose start and end are in milliseconds.
    fn new(window: (i64, i64)) -> Self {
        let to_minutes = |ms: i64| (i128::from(ms) * 1_000_000).div_euclid(MINUTE_NS.into());
        let first = to_minutes(window.0);
        let last = to_minutes(window.1) + 1;
        Self {
            first_ns: (first as i64).saturating_mul(MINUTE_NS),
            minute_count: usize::try_from(last - first + 1).unwrap_or(MAX_MINUTES).min(MAX_MINUTES),
            levels: Vec::new(),
            records: Vec::new(),
            pending: Vec::new(),
            has_stream: false,
        }
    }

    /// Adds the counts of a stream. `level_offsets` has the offset in `records` for each level of its block.
    fn add(
        &mut self,
        query: &LogsQuery,
        stream: &CountedStream<'_>,
        level_offsets: &[usize],
        visitor: &mut dyn LogsVisitor,
    ) -> Result<(), Error> {
        if !self.has_stream || !visitor.is_equivalent_stream(stream.labels) {
            self.emit(visitor)?;
            visitor.start_stream(stream.labels);
            self.has_stream = true;
        }

        for count in stream.counts.iter().filter(|count| query.covers(count.end_ns, count.end_ns)) {
            let minute = usize::try_from((count.end_ns - self.first_ns) / MINUTE_NS);
            let minute = minute.ok().filter(|minute| *minute < self.minute_count);
            let minute =
                minute.ok_or_else(|| Error::corrupt("log block has a minute count outside its window"))?;

            let index = level_offsets[count.level] + minute;
            if self.records[index] == 0 && count.records > 0 {
                self.pending.push(index);
            }
            self.records[index] += count.records;
        }
        Ok(())
    }

    /// Returns the index of a level, adding the level if it is new.
    fn intern_level(&mut self, query: &LogsQuery, metadata: &[(String, String)]) -> usize {
        let used_pairs = || metadata.iter().filter(|(name, _)| query.reads.needs_metadata(name));
        if let Some(index) = self.levels.iter().position(|level| level.iter().eq(used_pairs())) {
            return index;
        }
        self.levels.push(used_pairs().cloned().collect());
        self.records.resize(self.levels.len() * self.minute_count, 0);
        self.levels.len() - 1
    }

    /// Passes the pending counts to the visitor and resets them. Must be called before the visitor receives
    /// any other data.
    fn emit(&mut self, visitor: &mut dyn LogsVisitor) -> Result<(), Error> {
        if !std::mem::take(&mut self.has_stream) {
            return Ok(());
        }

        self.pending.sort_unstable();
        for index in self.pending.drain(..) {
            let level = index / self.minute_count;
            let run_key = level as u64;
            let time_ns = self.first_ns + (index % self.minute_count) as i64 * MINUTE_NS;
            let records = std::mem::take(&mut self.records[index]);

            let mut run = RecordRun { time_ns, records, line_bytes: 0, order: 0, value: 0.0 };
            if visitor.visit_run(run_key, run) {
                continue;
            }

            let metadata: MetadataPairs<'_> =
                self.levels[level].iter().map(|(name, value)| (&**name, &**value)).collect();
            let info = RecordInfo {
                line_bytes: 0,
                order: 0,
                run_key: Some(run_key),
                has_value: false,
                fields: None,
            };
            visitor.visit_row(&LogRow { time_ns, line: "", metadata: &metadata }, info)?;

            // Pass the remaining records as a run. If the visitor ignored the first record, it ignores these too.
            run.records -= 1;
            visitor.visit_run(run_key, run);
        }
        Ok(())
    }
}
