//! Collects the lines that certain WAL entries have added, which a live tail needs for lines that arrive late.
//!
//! The WAL only yields the number of new lines in each *group*: the lines that share a timestamp, stream and shard. A group
//! is stored in arrival order, so they are its last lines. Reading them from the store applies deletes and retention, and
//! gives them the same cursors as in any other query.

use std::collections::BTreeMap;
use std::ops::{Bound, Range};

use tricord_fragment::changes::ShardPositions;
use tricord_fragment::log::{ArrivalFilter, LineLabels, LogCursor, LogLine, LogLines};
use tricord_logql::pipeline::{Pipeline, PipelineInput};
use tricord_model::{Labels, LogRow};
use tricord_storage::Error;
use tricord_storage::logs::{LogArrival, LogsQuery, LogsVisitor, RecordInfo, shard_from_order};

use super::lines::{LineGroupKey, STREAM_HASH_MASK, stream_hash, to_owned_labels};
use super::tagged_reader::TaggedReader;

/// Maximum number of groups with new lines in one batch of shards.
const MAX_GROUPS: usize = 100_000;
/// Maximum time range of one scan of the store, so that it does not read the hours between two late lines.
const MAX_SCAN_NS: i64 = 10_000_000_000;
/// The approximate size of a label apart from its text.
const LABEL_OVERHEAD_BYTES: usize = 48;

/// The numbers of lines at the end of a group.
#[derive(Clone, Copy, Default)]
struct GroupArrivals {
    /// The lines of the filter's entries.
    selected: usize,
    /// The lines of the entries after them.
    later: usize,
}

/// Finds the lines that an [`ArrivalFilter`] selects.
pub(super) struct ArrivalScan<'a> {
    reader: TaggedReader<'a>,
    /// The streams and the time range. It must not filter lines, because all lines of a group are counted.
    query: LogsQuery,
    filter: &'a ArrivalFilter,
    /// The last entries that `groups` includes.
    positions: ShardPositions,
    groups: BTreeMap<LineGroupKey, GroupArrivals>,
    /// Whether the WAL had all entries.
    pub(super) is_complete: bool,
    pub(super) lines_read: u64,
}

impl<'a> ArrivalScan<'a> {
    pub(super) fn new(reader: TaggedReader<'a>, query: LogsQuery, filter: &'a ArrivalFilter) -> Self {
        let positions = filter.entries.iter().map(|(shard, (after, _))| (*shard, *after)).collect();
        Self { reader, query, filter, positions, groups: BTreeMap::new(), is_complete: true, lines_read: 0 }
    }

    /// Returns the oldest lines from `cursor` on that pass `pipeline`. There can be more than the filter's limit.
    pub(super) fn collect_lines(
        &mut self,
        pipeline: &mut Pipeline,
        cursor: Option<LogCursor>,
        max_bytes: u64,
    ) -> Result<LogLines, Error> {
        let mut result = LogLines::default();
        let mut result_bytes = 0;
        let mut start =
            cursor.map_or(Bound::Unbounded, |cursor| Bound::Included((cursor.time_ns, cursor.stream)));
        self.count_arrivals()?;

        while result.lines.len() < self.filter.limit as usize {
            let batch = self.next_batch(start);
            let (Some(&(first, _)), Some(&(last, _))) = (batch.first(), batch.last()) else { break };
            start = Bound::Excluded(last);

            let groups = batch.iter().map(|(key, _)| (*key, Vec::new())).collect();
            let mut collector = GroupCollector {
                pipeline: &mut *pipeline,
                stream_hash: 0,
                groups,
                bytes: result_bytes,
                max_bytes,
            };
            let scan = LogsQuery { start_ns: first.0, end_ns: last.0 + 1, ..self.query.clone() };
            self.reader.scan_logs(&scan, &mut collector)?;

            // The scan may or may not have seen the entries that were applied concurrently. The range covers both cases, and
            // the tail discards the lines that it has already sent.
            self.count_arrivals()?;
            for ((key, before), mut rows) in batch.into_iter().zip(collector.groups.into_values()) {
                rows.sort_by_key(|row| row.order);
                let after = self.groups.get(&key).copied().unwrap_or(before);
                let first_row = rows.len().saturating_sub(after.selected + after.later);
                let end_row = rows.len().saturating_sub(before.later);
                self.lines_read += rows.len() as u64;
                let selected = rows.iter().take(end_row).skip(first_row);
                result_bytes += selected.map(|row| row.bytes).sum::<u64>();
                append_lines(&mut result, key, rows, first_row..end_row, cursor);
            }
        }
        Ok(result)
    }

    /// Adds the entries that have been applied since the last call to `groups`.
    fn count_arrivals(&mut self) -> Result<(), Error> {
        let entries = &self.filter.entries;
        let groups = &mut self.groups;
        let mut count = |arrival: LogArrival<'_>| -> Result<(), Error> {
            let stream = stream_hash(arrival.labels) | (u64::from(arrival.shard.0) & !STREAM_HASH_MASK);
            let key = (arrival.time_ns, stream);
            if entries.get(&arrival.shard).is_some_and(|(_, through)| arrival.seq <= *through) {
                groups.entry(key).or_default().selected += 1;
            } else if let Some(group) = groups.get_mut(&key) {
                group.later += 1;
            }

            if groups.len() > MAX_GROUPS {
                return Err(Error::QueryLimit { resource: "late_lines", limit: MAX_GROUPS as u64 });
            }
            Ok(())
        };

        self.is_complete &= self.reader.scan_log_arrivals(&self.query, &mut self.positions, &mut count)?;
        Ok(())
    }

    /// Returns the groups from `start` on that one scan reads, in order.
    fn next_batch(&self, start: Bound<LineGroupKey>) -> Vec<(LineGroupKey, GroupArrivals)> {
        let mut batch: Vec<(LineGroupKey, GroupArrivals)> = Vec::new();
        let mut lines = 0;
        for (key, group) in self.groups.range((start, Bound::Unbounded)) {
            let is_distant = batch.first().is_some_and(|(first, _)| key.0 - first.0 > MAX_SCAN_NS);
            if is_distant || lines >= self.filter.limit as usize {
                break;
            }
            batch.push((*key, *group));
            lines += group.selected;
        }
        batch
    }
}

/// A stored line of a group.
struct GroupRow {
    order: u64,
    bytes: u64,
    /// The labels and the text, unless the pipeline has dropped the line.
    output: Option<(LineLabels, String)>,
}

/// Appends the matching lines of a group that are not before `cursor`, and whose indexes are in `selected`. `rows` is in arrival order.
fn append_lines(
    result: &mut LogLines,
    (time_ns, stream): LineGroupKey,
    rows: Vec<GroupRow>,
    selected: Range<usize>,
    cursor: Option<LogCursor>,
) {
    let matching = rows.into_iter().enumerate().filter_map(|(index, row)| Some((index, row.output?)));

    for (ordinal, (index, (labels, text))) in (0..).zip(matching) {
        let position = LogCursor { time_ns, stream, preceding_lines: ordinal };
        if !selected.contains(&index) || cursor.is_some_and(|cursor| position < cursor) {
            continue;
        }
        if result.labels.last() != Some(&labels) {
            result.labels.push(labels);
        }
        let labels_index = result.labels.len() as u32 - 1;
        result.lines.push(LogLine { time_ns, stream, ordinal, labels_index, text });
    }
}

/// Collects all lines of some groups.
struct GroupCollector<'a> {
    pipeline: &'a mut Pipeline,
    stream_hash: u64,
    groups: BTreeMap<LineGroupKey, Vec<GroupRow>>,
    /// The estimated size of `groups` and of the lines that earlier scans have selected.
    bytes: u64,
    max_bytes: u64,
}

impl GroupCollector<'_> {
    fn group_key(&self, time_ns: i64, order: u64) -> LineGroupKey {
        (time_ns, self.stream_hash | u64::from(shard_from_order(order)))
    }
}

impl LogsVisitor for GroupCollector<'_> {
    fn start_stream(&mut self, labels: &Labels) {
        self.stream_hash = stream_hash(labels);
        self.pipeline.set_stream(labels);
    }

    fn accepts(&mut self, time_ns: i64, order: u64) -> bool {
        self.groups.contains_key(&self.group_key(time_ns, order))
    }

    fn visit_row(&mut self, row: &LogRow<'_>, info: RecordInfo<'_>) -> Result<(), Error> {
        let key = self.group_key(row.time_ns, info.order);
        let Some(rows) = self.groups.get_mut(&key) else { return Ok(()) };

        let input = PipelineInput { time_ns: row.time_ns, line: row.line, metadata: row.metadata };
        let mut bytes = size_of::<GroupRow>() as u64;
        let output = self.pipeline.run(&input).map(|output| {
            let label_sizes =
                output.labels.iter().map(|(name, value, _)| name.len() + value.len() + LABEL_OVERHEAD_BYTES);
            bytes += (output.line.len() + label_sizes.sum::<usize>()) as u64;
            (to_owned_labels(output.labels), output.line.into())
        });
        rows.push(GroupRow { order: info.order, bytes, output });

        self.bytes += bytes;
        if self.bytes > self.max_bytes {
            return Err(Error::QueryLimit { resource: "partial_bytes", limit: self.max_bytes });
        }
        Ok(())
    }
}
