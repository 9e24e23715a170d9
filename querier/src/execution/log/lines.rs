//! Collects the newest or oldest lines of a log query, up to its limit.

use std::cmp::Ordering;
use std::collections::{BinaryHeap, HashMap};
use std::sync::Arc;

use tricord_fragment::log::{LineLabels, LogLine, LogLines, LogLinesQuery, LogPlace};
use tricord_logql::pipeline::{Category, LineLabels as Output, Pipeline, Record};
use tricord_model::{Labels, LogRow};
use tricord_storage as storage;
use tricord_storage::logs::{Beside, LogsVisitor, shard_of};

/// The sort key of a line: timestamp, stream and shard, arrival order.
type LinePosition = (i64, u64, u64);
/// The bits of a stream ID that hold the stream's hash. The low 16 bits hold the shard. Lines with equal
/// timestamps therefore sort the same wherever they are merged, even if a high-volume stream is spread over
/// several shards.
pub(super) const HASH: u64 = !(u16::MAX as u64);

/// Returns the hash bits of the stream ID.
pub(super) fn hash(labels: &Labels) -> u64 {
    labels.fingerprint() as u64 & HASH
}

/// The key of a line group: the lines that share a timestamp, stream and shard.
type LineGroupKey = (i64, u64);

/// A retained line. The greatest entry is evicted first.
struct HeapEntry {
    place: LinePosition,
    forward: bool,
    labels: Arc<LineLabels>,
    text: Box<str>,
}

impl HeapEntry {
    fn moment(&self) -> LineGroupKey {
        (self.place.0, self.place.1)
    }

    /// Estimates the memory usage, assuming that the labels are not shared with other lines.
    fn bytes(&self) -> u64 {
        let LineLabels { stream, metadata, parsed } = &*self.labels;
        let pairs = stream.iter().chain(metadata).chain(parsed);
        let labels: usize = pairs.map(|(name, value)| 48 + name.len() + value.len()).sum();
        (labels + self.text.len()) as u64
    }
}

impl Ord for HeapEntry {
    fn cmp(&self, other: &Self) -> Ordering {
        let order = self.place.cmp(&other.place);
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
pub(super) struct Lines {
    pipeline: Pipeline,
    limit: usize,
    forward: bool,
    from: Option<LogPlace>,
    /// The number of lines in the cursor's group that have passed the pipeline. `None` unless that group is
    /// being scanned.
    passed: Option<u64>,
    /// For a backward query with a cursor, the number of lines in the last retained line's group that are
    /// left for the next page.
    left: u64,
    max_bytes: u64,
    /// The timestamp at which other batches filled the limit. Lines beyond it are not needed.
    reached_ns: Option<i64>,
    stream: u64,
    kept: BinaryHeap<HeapEntry>,
    /// The estimated size of the retained lines and their labels.
    bytes: u64,
    /// The labels of the previous line, which the next line can usually share.
    labels: Arc<LineLabels>,
    read: u64,
}

impl Lines {
    pub(super) fn new(
        pipeline: Pipeline,
        query: &LogLinesQuery,
        (max_bytes, reached_ns): (u64, Option<i64>),
    ) -> Self {
        Self {
            pipeline,
            limit: query.limit as usize,
            forward: query.forward,
            from: query.from,
            passed: None,
            left: 0,
            max_bytes,
            reached_ns,
            stream: 0,
            kept: BinaryHeap::new(),
            bytes: 0,
            labels: Arc::default(),
            read: 0,
        }
    }

    /// Selects the lines that the next scan collects: only the cursor's group, in arrival order, if `enabled`
    /// is set, and all other groups otherwise.
    pub(super) fn visits_moment(&mut self, alone: bool) {
        self.passed = alone.then_some(0);
    }

    /// Returns whether the current scan collects the lines of `group`.
    fn wants_moment(&self, moment: LineGroupKey) -> bool {
        let Some(LogPlace { time_ns, stream, before }) = self.from else { return true };
        match moment.cmp(&(time_ns, stream)) {
            // The cursor's group has no separate scan if none of its lines precede the cursor.
            Ordering::Equal => self.passed.is_some() || (self.forward && before == 0),
            order => self.passed.is_none() && order.is_gt() == self.forward,
        }
    }

    /// Returns whether the limit has not been reached, or `position` sorts before the last retained line.
    fn has_room(&self, place: LinePosition) -> bool {
        let is_before = |last: &HeapEntry| if self.forward { place < last.place } else { place > last.place };
        self.kept.len() < self.limit || self.kept.peek().is_some_and(is_before)
    }

    /// Returns whether lines of `group` must be counted even beyond the limit. In a backward query, the
    /// cursor of the last retained line depends on that count.
    fn counts(&self, moment: LineGroupKey) -> bool {
        self.from.is_some() && !self.forward && self.kept.peek().is_some_and(|last| last.moment() == moment)
    }

    fn place(&self, time_ns: i64, order: u64) -> LinePosition {
        (time_ns, self.stream | u64::from(shard_of(order)), order)
    }

    /// Returns the lines in query order, and the number of lines that were read.
    pub(super) fn finish(self) -> (LogLines, u64) {
        let (mut found, mut numbers) = (LogLines::default(), HashMap::new());
        for line in self.kept.into_sorted_vec() {
            let HeapEntry { place: (time_ns, stream, _), labels, text, .. } = line;
            let number = *numbers.entry(labels).or_insert_with_key(|labels| {
                found.labels.push(LineLabels::clone(labels));
                found.labels.len() as u32 - 1
            });
            found.lines.push(LogLine { time_ns, stream, nth: 0, labels: number, text: text.into() });
        }
        match self.from {
            Some(from) if self.forward => {
                number(found.lines.iter_mut(), (from.time_ns, from.stream), from.before);
            }
            Some(_) => {
                let last = found.lines.last().map(|line| (line.time_ns, line.stream)).unwrap_or_default();
                number(found.lines.iter_mut().rev(), last, self.left);
            }
            None => {}
        }
        (found, self.read)
    }
}

impl LogsVisitor for Lines {
    fn times(&mut self) -> (i64, i64) {
        let last_ns = self.kept.peek().filter(|_| self.kept.len() >= self.limit).map(|last| last.place.0);
        let ends = [last_ns, self.reached_ns].into_iter().flatten();
        match self.forward {
            _ if self.limit == 0 => (i64::MAX, i64::MIN),
            true => (i64::MIN, ends.min().unwrap_or(i64::MAX)),
            false => (ends.max().unwrap_or(i64::MIN), i64::MAX),
        }
    }

    fn stream(&mut self, labels: &Labels) {
        self.stream = hash(labels);
        self.pipeline.set_stream(labels);
    }

    fn takes(&mut self, time_ns: i64, order: u64) -> bool {
        self.read += 1;
        let place = self.place(time_ns, order);
        let moment = (place.0, place.1);
        self.wants_moment(moment) && (self.has_room(place) || self.counts(moment))
    }

    fn passes(&mut self, metadata: &[(&str, &str)]) -> bool {
        self.pipeline.may_pass(metadata)
    }

    fn row(&mut self, row: &LogRow<'_>, Beside { order, .. }: Beside) -> Result<(), storage::Error> {
        let place = self.place(row.time_ns, order);
        let is_full = self.kept.len() >= self.limit;
        let record = Record { time_ns: row.time_ns, line: row.line, metadata: row.metadata };
        let Some(output) = self.pipeline.run(&record) else { return Ok(()) };
        if let (Some(passed), Some(from)) = (&mut self.passed, self.from) {
            *passed += 1;
            if (*passed <= from.before) == self.forward {
                return Ok(());
            }
        }
        let labels = owned(output.labels);
        if *self.labels != labels {
            self.labels = Arc::new(labels);
        }
        let line =
            HeapEntry { place, forward: self.forward, labels: self.labels.clone(), text: output.line.into() };
        self.bytes += line.bytes();
        self.kept.push(line);
        if is_full && let Some(last) = self.kept.pop() {
            self.bytes -= last.bytes();
            // If another group is now the last one, none of its lines have been evicted yet.
            self.left = if self.counts(last.moment()) { self.left + 1 } else { 0 };
        }
        if self.bytes > self.max_bytes {
            return Err(storage::Error::Limit { what: "partial_bytes", limit: self.max_bytes });
        }
        Ok(())
    }
}

/// Numbers the lines within each group. `lines` must be in arrival order. Numbering starts at `next_number`
/// for `group`, and at 0 for later groups.
fn number<'l>(lines: impl Iterator<Item = &'l mut LogLine>, mut moment: LineGroupKey, mut next: u64) {
    for line in lines {
        if (line.time_ns, line.stream) != moment {
            (moment, next) = ((line.time_ns, line.stream), 0);
        }
        line.nth = next;
        next += 1;
    }
}

fn owned(labels: &Output) -> LineLabels {
    let mut set = LineLabels::default();
    for (name, value, category) in labels.iter() {
        let pairs = match category {
            Category::Stream => &mut set.stream,
            Category::Metadata => &mut set.metadata,
            Category::Parsed => &mut set.parsed,
        };
        pairs.push((name.to_owned(), value.to_owned()));
    }
    set
}
