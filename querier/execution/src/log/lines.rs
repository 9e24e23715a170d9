//! Collects the newest or oldest lines of a log query, up to its limit.

use std::cmp::Ordering;
use std::collections::{BinaryHeap, HashMap};
use std::sync::Arc;

use tricord_fragment::log::{LineLabels, LogCursor, LogLine, LogLines, LogLinesQuery};
use tricord_logql::pipeline::{LabelCategory, LineLabels as PipelineOutputLabels, Pipeline, PipelineInput};
use tricord_model::{Labels, LogRow, allocation};
use tricord_storage as storage;
use tricord_storage::logs::{LogsVisitor, RecordInfo, shard_from_order};

/// The sort key of a line: (timestamp, stream ID, arrival order). The stream ID includes the shard.
type LinePosition = (i64, u64, u64);
/// The bits of a stream ID that hold the stream's hash. The low 16 bits hold the shard. Lines with equal
/// timestamps therefore sort the same wherever they are merged, even if a high-volume stream is spread over
/// several shards.
pub(super) const STREAM_HASH_MASK: u64 = !(u16::MAX as u64);

/// Returns the hash bits of the stream ID.
pub(super) fn stream_hash(labels: &Labels) -> u64 {
    labels.fingerprint() as u64 & STREAM_HASH_MASK
}

/// The key of a line group: the lines that share a timestamp, stream and shard.
pub(super) type LineGroupKey = (i64, u64);

/// A retained line. The greatest entry is evicted first.
struct HeapEntry {
    position: LinePosition,
    forward: bool,
    labels: Arc<LineLabels>,
    text: Box<str>,
}

impl HeapEntry {
    fn group_key(&self) -> LineGroupKey {
        (self.position.0, self.position.1)
    }

    /// Estimates the memory usage, assuming that the labels are not shared with other lines.
    fn estimated_bytes(&self) -> u64 {
        let LineLabels { stream, metadata, parsed } = &*self.labels;
        let pairs = stream.iter().chain(metadata).chain(parsed);
        let labels: usize = pairs.map(|(name, value)| 48 + name.len() + value.len()).sum();
        (labels + self.text.len()) as u64
    }
}

impl Ord for HeapEntry {
    fn cmp(&self, other: &Self) -> Ordering {
        let order = self.position.cmp(&other.position);
        if self.forward { order } else { order.reverse() }
    }
}

impl PartialOrd for HeapEntry {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for HeapEntry {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for HeapEntry {}

/// Collects the first `limit` lines that pass a pipeline, in query direction.
pub(super) struct LineCollector {
    pipeline: Pipeline,
    limit: usize,
    forward: bool,
    cursor: Option<LogCursor>,
    /// The number of lines in the cursor's group that have passed the pipeline. `None` unless that group is
    /// being scanned.
    cursor_group_matches: Option<u64>,
    /// For a backward query with a cursor, the number of lines in the last retained line's group that are
    /// left for the next page.
    evicted_in_last_group: u64,
    max_bytes: u64,
    /// The timestamp at which other batches filled the limit. Lines beyond it are not needed.
    cutoff_ns: Option<i64>,
    current_stream_hash: u64,
    heap: BinaryHeap<HeapEntry>,
    /// The estimated size of the retained lines and their labels.
    retained_bytes: u64,
    /// The labels of the previous line, which the next line can usually share.
    last_labels: Arc<LineLabels>,
    lines_read: u64,
}

impl LineCollector {
    pub(super) fn new(
        pipeline: Pipeline,
        query: &LogLinesQuery,
        max_bytes: u64,
        cutoff_ns: Option<i64>,
    ) -> Self {
        Self {
            pipeline,
            limit: query.limit as usize,
            forward: query.forward,
            cursor: query.cursor,
            cursor_group_matches: None,
            evicted_in_last_group: 0,
            max_bytes,
            cutoff_ns,
            current_stream_hash: 0,
            heap: BinaryHeap::new(),
            retained_bytes: 0,
            last_labels: Arc::default(),
            lines_read: 0,
        }
    }

    /// Selects the lines that the next scan collects: only the cursor's group, in arrival order, if `enabled`
    /// is set, and all other groups otherwise.
    pub(super) fn set_scanning_cursor_group(&mut self, enabled: bool) {
        self.cursor_group_matches = enabled.then_some(0);
    }

    /// Returns whether the current scan collects the lines of `group`.
    fn wants_group(&self, group: LineGroupKey) -> bool {
        let Some(LogCursor { time_ns, stream, preceding_lines }) = self.cursor else { return true };
        match group.cmp(&(time_ns, stream)) {
            // The cursor's group has no separate scan if none of its lines precede the cursor.
            Ordering::Equal => self.cursor_group_matches.is_some() || (self.forward && preceding_lines == 0),
            order => self.cursor_group_matches.is_none() && order.is_gt() == self.forward,
        }
    }

    /// Returns whether the limit has not been reached, or `position` sorts before the last retained line.
    fn is_within_limit(&self, position: LinePosition) -> bool {
        let is_before =
            |last: &HeapEntry| if self.forward { position < last.position } else { position > last.position };
        self.heap.len() < self.limit || self.heap.peek().is_some_and(is_before)
    }

    /// Returns whether lines of `group` must be counted even beyond the limit. In a backward query, the
    /// cursor of the last retained line depends on that count.
    fn must_count(&self, group: LineGroupKey) -> bool {
        self.cursor.is_some()
            && !self.forward
            && self.heap.peek().is_some_and(|last| last.group_key() == group)
    }

    fn position_of(&self, time_ns: i64, order: u64) -> LinePosition {
        (time_ns, self.current_stream_hash | u64::from(shard_from_order(order)), order)
    }

    /// Returns the lines in query order, and the number of lines that were read.
    pub(super) fn finish(self) -> (LogLines, u64) {
        let mut result = LogLines::default();
        let mut label_indexes: HashMap<Arc<LineLabels>, u32, foldhash::fast::RandomState> =
            HashMap::default();
        for line in self.heap.into_sorted_vec() {
            allocation::checkpoint();
            let HeapEntry { position: (time_ns, stream, _), labels, text, .. } = line;
            let next_index = label_indexes.len() as u32;
            let label_index = *label_indexes.entry(labels).or_insert(next_index);
            result.lines.push(LogLine {
                time_ns,
                stream,
                ordinal: 0,
                labels_index: label_index,
                text: text.into(),
            });
        }

        result.labels.resize_with(label_indexes.len(), LineLabels::default);
        for (labels, index) in label_indexes {
            result.labels[index as usize] = Arc::unwrap_or_clone(labels);
        }

        match self.cursor {
            Some(cursor) if self.forward => {
                number_lines(
                    result.lines.iter_mut(),
                    (cursor.time_ns, cursor.stream),
                    cursor.preceding_lines,
                );
            }
            Some(_) => {
                let last = result.lines.last().map(|line| (line.time_ns, line.stream)).unwrap_or_default();
                number_lines(result.lines.iter_mut().rev(), last, self.evicted_in_last_group);
            }
            None => {}
        }

        (result, self.lines_read)
    }
}

impl LogsVisitor for LineCollector {
    fn time_range(&mut self) -> (i64, i64) {
        let last_ns = self.heap.peek().filter(|_| self.heap.len() >= self.limit).map(|last| last.position.0);
        let cutoffs = [last_ns, self.cutoff_ns].into_iter().flatten();
        if self.limit == 0 {
            (i64::MAX, i64::MIN)
        } else if self.forward {
            (i64::MIN, cutoffs.min().unwrap_or(i64::MAX))
        } else {
            (cutoffs.max().unwrap_or(i64::MIN), i64::MAX)
        }
    }

    fn start_stream(&mut self, labels: &Labels) {
        self.current_stream_hash = stream_hash(labels);
        self.pipeline.set_stream(labels);
    }

    fn accepts(&mut self, time_ns: i64, order: u64) -> bool {
        self.lines_read += 1;
        let position = self.position_of(time_ns, order);
        let group = (position.0, position.1);
        self.wants_group(group) && (self.is_within_limit(position) || self.must_count(group))
    }

    fn matches_metadata(&mut self, metadata: &[(&str, &str)]) -> bool {
        self.pipeline.may_pass(metadata)
    }

    fn visit_row(
        &mut self,
        row: &LogRow<'_>,
        RecordInfo { order, .. }: RecordInfo,
    ) -> Result<(), storage::Error> {
        let position = self.position_of(row.time_ns, order);
        let is_full = self.heap.len() >= self.limit;
        let record = PipelineInput { time_ns: row.time_ns, line: row.line, metadata: row.metadata };
        let Some(output) = self.pipeline.run(&record) else { return Ok(()) };
        if let (Some(cursor_group_matches), Some(cursor)) = (&mut self.cursor_group_matches, self.cursor) {
            *cursor_group_matches += 1;
            // Skip the lines that an earlier page returned. In arrival order, they are before the cursor in a
            // forward query and after it in a backward query.
            if (*cursor_group_matches <= cursor.preceding_lines) == self.forward {
                return Ok(());
            }
        }
        let labels = to_owned_labels(output.labels);
        if *self.last_labels != labels {
            self.last_labels = Arc::new(labels);
        }
        let line = HeapEntry {
            position,
            forward: self.forward,
            labels: self.last_labels.clone(),
            text: output.line.into(),
        };
        self.retained_bytes += line.estimated_bytes();
        self.heap.push(line);
        allocation::checkpoint();
        if is_full && let Some(evicted) = self.heap.pop() {
            self.retained_bytes -= evicted.estimated_bytes();
            // If another group is now the last one, none of its lines have been evicted yet.
            self.evicted_in_last_group =
                if self.must_count(evicted.group_key()) { self.evicted_in_last_group + 1 } else { 0 };
        }
        if self.retained_bytes > self.max_bytes {
            return Err(storage::Error::QueryLimit { resource: "partial_bytes", limit: self.max_bytes });
        }
        Ok(())
    }
}

/// Numbers the lines within each group. `lines` must be in arrival order. Numbering starts at `next_number`
/// for `group`, and at 0 for later groups.
fn number_lines<'l>(
    lines: impl Iterator<Item = &'l mut LogLine>,
    mut group: LineGroupKey,
    mut next_number: u64,
) {
    for line in lines {
        if (line.time_ns, line.stream) != group {
            (group, next_number) = ((line.time_ns, line.stream), 0);
        }
        line.ordinal = next_number;
        next_number += 1;
    }
}

pub(super) fn to_owned_labels(labels: &PipelineOutputLabels) -> LineLabels {
    let mut owned = LineLabels::default();
    for (name, value, category) in labels.iter() {
        let pairs = match category {
            LabelCategory::Stream => &mut owned.stream,
            LabelCategory::Metadata => &mut owned.metadata,
            LabelCategory::Parsed => &mut owned.parsed,
        };
        pairs.push((name.to_owned(), value.to_owned()));
    }
    owned
}
