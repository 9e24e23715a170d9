//! Scans log records window by window, selecting them by stream labels, time range and required strings.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use tricord_logql::pipeline::{LineProjector, RequiredColumns};
use tricord_model::logs::{ChunkStream, LogsChunk};
use tricord_model::{Labels, LogRow, Matcher, ShardId};

use super::counts::StreamTotals;
use super::deletes::{applicable_tombstones, applies_to_any_stream};
use super::disk::{headers_in_window, is_small_generation};
use super::entry::ns_to_ms;
use super::minute_counts::MinuteTotals;
use super::visit::wants_pattern;
use crate::log_block::{BlockHeader, FilterProbe, LineFilters, MinuteCounts, ProjectionCache, StreamSummary};
use crate::metrics::deletes::Tombstone;
use crate::reader::TimeRange;
use crate::shard::ManifestEntry;
use crate::shard::handle::ShardHandle;
use crate::signal::Signal;
use crate::window::cache::LogBlockHeaders;
use crate::{Error, StoreReader};

/// A set of strings, one of which must occur in a record's line, metadata or stream labels. It is used to
/// skip blocks.
#[derive(Clone)]
pub struct RequiredStrings {
    /// The Bloom filter probe for each string.
    pub any_of: Vec<FilterProbe>,
    /// Returns whether a stream's labels contain one of the strings.
    pub is_in_labels: Arc<dyn Fn(&Labels) -> bool + Send + Sync>,
}

/// Returns whether a query selects the stream with these labels.
type StreamFilter = Arc<dyn Fn(&Labels) -> bool + Send + Sync>;

/// Selects log records and specifies which of their parts to read.
#[derive(Clone, Default)]
pub struct LogsQuery {
    /// Stream selectors. A stream is selected if it satisfies all matchers of any selector. An empty list
    /// selects every stream.
    pub matchers: Vec<Vec<Matcher>>,
    /// A condition that a stream must satisfy in addition to `matchers`.
    pub stream_filter: Option<StreamFilter>,
    /// The inclusive start of the time range, in nanoseconds.
    pub start_ns: i64,
    /// The exclusive end of the time range, in nanoseconds.
    pub end_ns: i64,
    /// Conditions that every matching record satisfies. Blocks whose Bloom filter rules out any of them are
    /// skipped.
    pub required_strings: Vec<RequiredStrings>,
    /// The filters that a line must pass.
    pub line_filters: LineFilters,
    /// Removes unused fields from lines, or `None` to read entire lines.
    pub projector: Option<LineProjector>,
    /// Whether records with the same metadata in the same minute are interchangeable, so that per-minute
    /// counts can be used. A minute includes its end and excludes its start. If set, the query must not read
    /// lines, and `start_ns` and `end_ns` must each be one nanosecond after the end of a minute.
    pub by_minute: bool,
    /// Whether to scan from oldest to newest.
    pub forward: bool,
    /// The parts of each record that the query uses. Other parts are skipped if that saves work, and are not
    /// passed to the visitor.
    pub reads: RequiredColumns,
}

/// Receives the records of a scan.
///
/// A visitor can reject a record before its line is decoded. It can also accept equivalent records as a
/// [`RecordRun`], which avoids decoding them at all. Records of a stream are equivalent if they have the same
/// run key.
pub trait LogsVisitor {
    /// Returns the inclusive time range in which the visitor still needs records. Data outside it is not
    /// read.
    fn time_range(&mut self) -> (i64, i64) {
        (i64::MIN, i64::MAX)
    }

    /// Indicates that the following records belong to this stream.
    fn start_stream(&mut self, labels: &Labels);

    /// Returns whether records of this stream are interchangeable with records of the previous stream that
    /// have the same metadata. Called only when the scan uses per-minute counts.
    fn is_equivalent_stream(&mut self, _labels: &Labels) -> bool {
        false
    }

    /// Returns whether the visitor needs the next record. Called before any other part of the record is read.
    /// `order` breaks ties between records with the same stream and timestamp: first by shard (see
    /// [`shard_from_order`]), then by arrival.
    fn accepts(&mut self, _time_ns: i64, _order: u64) -> bool {
        true
    }

    /// Returns whether a record passes the visitor's filters on the metadata named in
    /// [`RequiredColumns::filter_labels`]. Not called if that list is empty.
    fn matches_metadata(&mut self, _metadata: &[(&str, &str)]) -> bool {
        true
    }

    /// Returns whether [`LogsVisitor::visit_run`] can accept records. If not, the scan does not compute run
    /// keys.
    fn supports_runs(&self) -> bool {
        false
    }

    /// Offers undecoded records that are equivalent to an earlier record of the current stream, which
    /// [`LogsVisitor::visit_row`] received with the same run key. Returns `true` if the visitor consumed
    /// them, and `false` if it needs the decoded record.
    fn visit_run(&mut self, _run_key: u64, _run: RecordRun) -> bool {
        false
    }

    /// Receives a matching record. Its line is empty if the query does not read lines.
    ///
    /// # Errors
    /// Any error aborts the scan.
    fn visit_row(&mut self, record: &LogRow<'_>, info: RecordInfo) -> Result<(), Error>;
}

/// One or more equivalent records with the same timestamp.
#[derive(Clone, Copy, Debug)]
pub struct RecordRun {
    /// The timestamp, in nanoseconds since the Unix epoch.
    pub time_ns: i64,
    /// The number of records.
    pub records: u64,
    /// The total size of the lines in bytes. Valid only if the query requests line lengths.
    pub line_bytes: u64,
    /// The tiebreaker for records with the same stream and timestamp. Valid only for a run of one record.
    pub order: u64,
    /// The value of the unwrapped label.
    pub value: f64,
}

/// Information about a record in addition to its content.
#[derive(Clone, Copy, Debug)]
pub struct RecordInfo {
    /// The size of the line in bytes. Valid only if the query requests line lengths.
    pub line_bytes: usize,
    /// The tiebreaker that keeps records with the same stream and timestamp in arrival order.
    pub order: u64,
    /// The key that [`LogsVisitor::visit_run`] receives for equivalent records, or `None` if the record has
    /// no key.
    pub run_key: Option<u64>,
    /// Whether equivalent records carry their own value in [`RecordRun::value`].
    pub has_value: bool,
}

/// The totals of one stream in a time range.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StreamCounts {
    /// The number of records.
    pub records: u64,
    /// The size of the records' lines and metadata, in bytes.
    pub bytes: u64,
}

impl LogsQuery {
    fn selects(&self, labels: &Labels) -> bool {
        let is_match = |matcher: &Matcher| matcher.matches(labels.get(&matcher.name).unwrap_or_default());
        (self.matchers.is_empty() || self.matchers.iter().any(|selector| selector.iter().all(is_match)))
            && self.stream_filter.as_ref().is_none_or(|filter| filter(labels))
    }

    /// Returns whether per-minute counts are sufficient for the query.
    pub(super) fn uses_minute_counts(&self) -> bool {
        self.by_minute && !wants_pattern(&self.reads)
    }

    /// Returns whether the query filters by metadata in a way that Bloom filters cannot serve. The metadata
    /// names in the per-minute counts may then rule out a block.
    pub(super) fn uses_metadata_names(&self) -> bool {
        self.required_strings.is_empty() && !self.reads.filter_labels.is_empty()
    }

    fn overlaps(&self, min_ns: i64, max_ns: i64) -> bool {
        min_ns < self.end_ns && max_ns >= self.start_ns
    }

    pub(super) fn covers(&self, min_ns: i64, max_ns: i64) -> bool {
        min_ns >= self.start_ns && max_ns < self.end_ns
    }
}

/// The chunk or block that holds some of a window's records.
pub(super) enum RecordLocation<'r> {
    /// A chunk in memory, with a flag for each of its streams that is set if the query selects the stream.
    Chunk(Arc<LogsChunk>, Vec<bool>),
    Block(SelectedBlock<'r>),
}

/// A block on disk in which the query selects at least one stream.
pub(super) struct SelectedBlock<'r> {
    pub(super) handle: &'r ShardHandle,
    pub(super) generation: (i64, ManifestEntry),
    pub(super) number: u32,
    pub(super) header: Arc<BlockHeader>,
    /// The header indexes of the selected streams.
    pub(super) selected: Vec<u32>,
    /// The tombstones that may hide some of the block's records.
    pub(super) tombstones: Vec<Arc<Tombstone>>,
    /// The per-minute counts, if the block has them and the query can use them.
    pub(super) minute_counts: Option<Arc<MinuteCounts>>,
}

impl SelectedBlock<'_> {
    /// Returns the selected streams.
    pub(super) fn streams(&self) -> impl Iterator<Item = &StreamSummary> {
        self.selected.iter().map(|index| &self.header.streams[*index as usize])
    }
}

/// A chunk or block, with the time range of its selected streams. `order` is the tiebreaker of its first row
/// (see [`LogsVisitor::accepts`]), which increases in WAL order.
pub(super) struct RecordSource<'r> {
    pub(super) order: u64,
    pub(super) min_ns: i64,
    pub(super) max_ns: i64,
    pub(super) location: RecordLocation<'r>,
}

/// The number of low bits of a record's order that hold its row index. This is sufficient because a chunk has
/// only a few MiB.
const ROW_BITS: u32 = 20;
/// The maximum number of windows whose blocks are selected and pruned together.
const MAX_WINDOWS_PER_PASS: usize = 64;
/// The bit offset of the shard in a record's order.
const SHARD_SHIFT: u32 = 48;

/// Returns the order of the first row of a source. `source_index` is the number of sources that precede it in
/// the window.
fn first_order(shard: ShardId, source_index: usize) -> u64 {
    (u64::from(shard.0) << SHARD_SHIFT) | ((source_index as u64) << ROW_BITS)
}

/// Returns the low 16 bits of the ID of the shard that stores the record with this order.
#[must_use]
pub fn shard_from_order(order: u64) -> u16 {
    (order >> SHARD_SHIFT) as u16
}

impl StoreReader {
    /// Visits the records that a query selects, window by window. Within a window, the chunks and blocks with
    /// the newest records come first, or those with the oldest if the query is forward. A visitor that has
    /// reached its limit can therefore skip the rest.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if stored data is corrupt, [`Error::Cancelled`], or the visitor's error.
    pub fn scan_logs(&self, query: &LogsQuery, visitor: &mut dyn LogsVisitor) -> Result<(), Error> {
        let start_ns = self.retained_start_ns(query.start_ns);
        // The retention cutoff may fall in the middle of a minute, which rules out per-minute counts.
        let by_minute = query.by_minute && start_ns == query.start_ns;
        let query = &LogsQuery { start_ns, by_minute, ..query.clone() };
        let mut windows = self.log_windows(query)?;
        let mut projections = ProjectionCache::new(query.projector.as_ref());

        // Start with few windows, because the first ones often satisfy the query, and increase the number
        // with each pass.
        let mut windows_per_pass = 3;
        while !windows.is_empty() {
            let mut batch = Vec::new();
            while batch.len() < windows_per_pass
                && let Some((window_ms, window_data)) =
                    if query.forward { windows.pop_first() } else { windows.pop_last() }
            {
                self.check_cancel()?;
                let window = (window_ms, window_ms.saturating_add(self.core.config.window_ms));
                let last_ns = window.1.saturating_mul(1_000_000).saturating_sub(1);
                if ranges_overlap(visitor.time_range(), (window.0.saturating_mul(1_000_000), last_ns)) {
                    batch.push((window, self.sources(query, window, window_data)?));
                }
            }
            windows_per_pass = (4 * windows_per_pass).min(MAX_WINDOWS_PER_PASS);

            if !query.required_strings.is_empty() {
                self.prune_blocks(query, batch.iter_mut().map(|(_, sources)| sources))?;
            }

            for (window, mut sources) in batch.into_iter().filter(|(_, sources)| !sources.is_empty()) {
                let mut minute_totals = MinuteTotals::new(window);
                match query.forward {
                    // The sort is stable, so a stream's records at the start of the range stay in arrival
                    // order.
                    true => sources.sort_by_key(|source| source.min_ns.max(query.start_ns)),
                    false => sources.sort_by_key(|source| std::cmp::Reverse(source.max_ns)),
                }

                for source in sources {
                    self.check_cancel()?;
                    let times = (source.min_ns.max(query.start_ns), source.max_ns.min(query.end_ns - 1));
                    if ranges_overlap(visitor.time_range(), times) {
                        self.visit_source(
                            query,
                            window,
                            source,
                            (&mut projections, &mut minute_totals),
                            visitor,
                        )?;
                    }
                }
                minute_totals.emit(visitor)?;
            }
        }
        Ok(())
    }

    /// Returns the record and byte counts of each stream that a query selects. Ignores the query's required
    /// strings.
    ///
    /// # Errors
    /// Same as [`StoreReader::scan_logs`].
    pub fn log_streams(&self, query: &LogsQuery) -> Result<BTreeMap<Labels, StreamCounts>, Error> {
        Ok(self.count_streams(query, StreamTotals::default())?.by_stream.into_iter().collect())
    }

    /// Returns the sorted label sets of the selected streams that have records in the query range. Unlike
    /// [`StoreReader::log_streams`], this rarely needs to read timestamps.
    ///
    /// # Errors
    /// Same as [`StoreReader::scan_logs`].
    pub fn log_labels(&self, query: &LogsQuery) -> Result<Vec<Labels>, Error> {
        let mut labels: Vec<Labels> =
            self.count_streams(query, StreamTotals::for_presence())?.by_stream.into_keys().collect();
        labels.sort_unstable();
        Ok(labels)
    }

    fn count_streams(&self, query: &LogsQuery, mut totals: StreamTotals) -> Result<StreamTotals, Error> {
        let query = &LogsQuery {
            start_ns: self.retained_start_ns(query.start_ns),
            required_strings: Vec::new(),
            ..query.clone()
        };

        for (window_ms, window_data) in self.log_windows(query)? {
            let window = (window_ms, window_ms.saturating_add(self.core.config.window_ms));
            for source in self.sources(query, window, window_data)? {
                self.check_cancel()?;
                match &source.location {
                    RecordLocation::Chunk(chunk, selected) => {
                        totals.add_chunk(query, window, chunk, selected)?
                    }
                    RecordLocation::Block(block) if block.tombstones.is_empty() => {
                        let times = || {
                            Ok(self
                                .generation_reader(block.generation, block.handle.id)
                                .log_row_times(&block.header, block.number)?
                                .times)
                        };
                        totals.add_block(query, block, &times)?;
                    }
                    // The records must be decoded to determine which of them are deleted.
                    RecordLocation::Block(_) => {
                        let state = (&mut ProjectionCache::default(), &mut MinuteTotals::new(window));
                        self.visit_source(query, window, source, state, &mut totals)?;
                    }
                }
            }
        }
        Ok(totals)
    }

    /// Returns `start_ns` or the retention horizon, whichever is later.
    fn retained_start_ns(&self, start_ns: i64) -> i64 {
        start_ns.max(self.horizon_ms.saturating_mul(1_000_000))
    }

    /// Returns the generations and chunks that have log records for each window in the query range, in WAL
    /// order.
    fn log_windows<'r>(&'r self, query: &LogsQuery) -> Result<BTreeMap<i64, Vec<WindowData<'r>>>, Error> {
        let mut windows: BTreeMap<i64, Vec<WindowData<'r>>> = BTreeMap::new();
        if query.start_ns >= query.end_ns {
            return Ok(windows);
        }
        let Some(range) = self.retained_range(ns_to_ms(query.start_ns), ns_to_ms(query.end_ns - 1)) else {
            return Ok(windows);
        };
        for handle in self.handles.iter() {
            self.check_cancel()?;
            self.collect_shard_windows(handle, range, &mut windows)?;
        }
        Ok(windows)
    }

    fn collect_shard_windows<'r>(
        &self,
        handle: &'r ShardHandle,
        range: TimeRange,
        windows: &mut BTreeMap<i64, Vec<WindowData<'r>>>,
    ) -> Result<(), Error> {
        let shard = self.lock_shard(handle)?;
        let window_ms = self.core.config.window_ms;
        let mut deletes = shard.tombstones.for_logs(
            &self.tenant,
            range.from_ms.saturating_sub(window_ms),
            range.until_ms.saturating_add(window_ms),
        );
        deletes.extend(self.log_retention_tombstones.iter().cloned());

        for generation in self.generations(&shard, range, |entry| entry.records[Signal::Logs] > 0)? {
            let all_headers = is_small_generation(&generation.1).then(|| Rc::new(OnceCell::new()));
            for window_index in 0..generation.1.window_count {
                let start_ms = generation.0.saturating_add(window_ms.saturating_mul(i64::from(window_index)));
                if start_ms <= range.until_ms && start_ms.saturating_add(window_ms) > range.from_ms {
                    let window_index = generation.1.is_compacted.then_some(window_index);
                    let end_ms = start_ms.saturating_add(window_ms);
                    let tombstones = applicable_tombstones(
                        &deletes,
                        generation.1.deletes_applied_through,
                        start_ms,
                        end_ms,
                    );
                    windows.entry(start_ms).or_default().push(WindowData::Disk {
                        handle,
                        generation,
                        window_index,
                        tombstones,
                        all_headers: all_headers.clone(),
                    });
                }
            }
        }

        let Some(tenant) = shard.registry.find_tenant(&self.tenant) else { return Ok(()) };
        for (start_ms, window) in self.overlapping_windows(&shard.windows, range) {
            for memtable in window.memtables() {
                let chunks = memtable.tables.logs.chunks.get(&tenant).into_iter().flatten();
                let window_data = chunks.map(|chunk| WindowData::Memory(handle.id, Arc::clone(chunk)));
                windows.entry(start_ms).or_default().extend(window_data);
            }
        }
        Ok(())
    }

    /// Returns the chunks and blocks of a window in which the query selects at least one stream.
    fn sources<'r>(
        &self,
        query: &LogsQuery,
        window: (i64, i64),
        window_data: Vec<WindowData<'r>>,
    ) -> Result<Vec<RecordSource<'r>>, Error> {
        // Sources are numbered before pruning, so pruned blocks also count toward the order.
        let mut sources = Vec::new();
        let mut source_index = 0;
        for data in window_data {
            match data {
                WindowData::Memory(shard, chunk) => {
                    let Some(chunk) = self.remove_expired(chunk)? else { continue };
                    let is_selected = |stream: &ChunkStream| {
                        query.overlaps(stream.min_ns, stream.max_ns) && query.selects(&stream.labels)
                    };
                    let selected: Vec<bool> = chunk.streams().iter().map(is_selected).collect();
                    let times =
                        chunk.streams().iter().zip(&selected).filter(|(_, is_selected)| **is_selected);
                    let times = times.map(|(stream, _)| (stream.min_ns, stream.max_ns));

                    if let Some((min_ns, max_ns)) = enclosing_range(times) {
                        let first = window.0.saturating_mul(1_000_000);
                        let end = window.1.saturating_mul(1_000_000);
                        let min_ns = min_ns.max(first);
                        let max_ns = max_ns.min(end - 1);
                        let order = first_order(shard, source_index);
                        source_index += 1;
                        sources.push(RecordSource {
                            order,
                            min_ns,
                            max_ns,
                            location: RecordLocation::Chunk(chunk, selected),
                        });
                    }
                }
                WindowData::Disk {
                    handle,
                    generation,
                    window_index,
                    tombstones: window_tombstones,
                    all_headers,
                } => {
                    let reader = self.generation_reader(generation, handle.id);
                    let loaded = match all_headers.as_deref() {
                        None => reader.cached_log_headers(window_index)?,
                        Some(cell) => match cell.get() {
                            Some(loaded) => Arc::clone(loaded),
                            None => {
                                let loaded = reader.cached_log_headers(None)?;
                                Arc::clone(cell.get_or_init(|| loaded))
                            }
                        },
                    };
                    let headers = headers_in_window(&loaded, window_index);
                    if headers.is_empty() {
                        continue;
                    }

                    let window_tombstones = reader.pending_tombstones(&window_tombstones)?;
                    let minute_counts = match query.uses_minute_counts() || query.uses_metadata_names() {
                        true => Some(reader.cached_log_minute_counts(window_index, headers)?),
                        false => None,
                    };

                    for (index, (number, header)) in headers.iter().enumerate() {
                        let is_selected = |stream: &StreamSummary| {
                            query.overlaps(stream.min_ns, stream.max_ns) && query.selects(&stream.labels)
                        };
                        let streams = header.streams.iter().zip(0..);
                        let selected =
                            streams.filter(|(stream, _)| is_selected(stream)).map(|(_, index)| index);
                        let selected = selected.collect();

                        let tombstones = Vec::new();
                        let number = *number;
                        let header = Arc::clone(header);
                        let mut block = SelectedBlock {
                            handle,
                            generation,
                            number,
                            header,
                            selected,
                            tombstones,
                            minute_counts: None,
                        };

                        let times = block.streams().map(|stream| (stream.min_ns, stream.max_ns));
                        if let Some((min_ns, max_ns)) = enclosing_range(times) {
                            let order = first_order(handle.id, source_index);
                            source_index += 1;

                            let is_applicable = |tombstone: &&Arc<Tombstone>| {
                                applies_to_any_stream(block.streams(), &tombstone.deletion)
                            };
                            let applicable =
                                window_tombstones.iter().filter(is_applicable).cloned().collect();
                            block.tombstones = applicable;
                            if block.tombstones.is_empty() {
                                block.minute_counts =
                                    minute_counts.as_ref().and_then(|counts| counts.get(index)?.clone());
                            }

                            sources.push(RecordSource {
                                order,
                                min_ns,
                                max_ns,
                                location: RecordLocation::Block(block),
                            });
                        }
                    }
                }
            }
        }
        Ok(sources)
    }
}

/// A chunk or generation that holds some of a shard's log records for one window.
enum WindowData<'r> {
    Memory(ShardId, Arc<LogsChunk>),
    Disk {
        handle: &'r ShardHandle,
        generation: (i64, ManifestEntry),
        /// The index of the window within a compacted generation, or `None` if the generation is not
        /// compacted.
        window_index: Option<u16>,
        tombstones: Vec<Arc<Tombstone>>,
        /// For a small generation, the block headers of all its windows, which are loaded on first use.
        all_headers: Option<Rc<OnceCell<Arc<LogBlockHeaders>>>>,
    },
}

/// Returns whether two inclusive time ranges overlap.
fn ranges_overlap(left: (i64, i64), right: (i64, i64)) -> bool {
    left.0 <= right.1 && right.0 <= left.1
}

/// Returns whether `min_ns..=max_ns` is inside a window, whose start and end are in milliseconds.
pub(super) fn is_within_window(window: (i64, i64), min_ns: i64, max_ns: i64) -> bool {
    ns_to_ms(min_ns) >= window.0 && ns_to_ms(max_ns) < window.1
}

/// Returns the smallest range that contains all of the given ranges.
fn enclosing_range(times: impl Iterator<Item = (i64, i64)>) -> Option<(i64, i64)> {
    times.reduce(|(min, max), (from, to)| (min.min(from), max.max(to)))
}
