//! Scans log records window by window, selecting them by stream labels, time range and required strings.

use std::collections::BTreeMap;
use std::sync::Arc;

use tricord_logql::pipeline::{Reads, Shortener};
use tricord_model::logs::{ChunkStream, LogsChunk};
use tricord_model::{Labels, LogRow, Matcher, ShardId};

use super::counts::Counted;
use super::deletes::{has_of, hiding};
use super::entry::ms;
use super::minutes::Sums;
use super::visit::wants_pattern;
use crate::events::{Header, Minutes, Needle, Search, Shorts, StreamRows};
use crate::metrics::deletes::Tombstone;
use crate::reader::Range;
use crate::shard::ManifestEntry;
use crate::shard::handle::ShardHandle;
use crate::signal::Signal;
use crate::{Error, Reader};

/// A set of strings, one of which must occur in a record's line, metadata or stream labels. It is used to
/// skip blocks.
#[derive(Clone)]
pub struct LogsNeedle {
    /// The Bloom filter probe for each string.
    pub any: Vec<Needle>,
    /// Returns whether a stream's labels contain one of the strings.
    pub is_in_labels: Arc<dyn Fn(&Labels) -> bool + Send + Sync>,
}

/// Selects log records and specifies which of their parts to read.
#[derive(Clone, Default)]
pub struct LogsQuery {
    /// Stream selectors. A stream is selected if it satisfies all matchers of any selector. An empty list
    /// selects every stream.
    pub matchers: Vec<Vec<Matcher>>,
    /// The inclusive start of the time range, in nanoseconds.
    pub start_ns: i64,
    /// The exclusive end of the time range, in nanoseconds.
    pub end_ns: i64,
    /// Conditions that every matching record satisfies. Blocks whose Bloom filter rules out any of them are
    /// skipped.
    pub needles: Vec<LogsNeedle>,
    /// The filters that a line must pass.
    pub lines: Search,
    /// Removes unused fields from lines, or `None` to read entire lines.
    pub shortener: Option<Shortener>,
    /// Whether records with the same metadata in the same minute are interchangeable, so that per-minute
    /// counts can be used. A minute includes its end and excludes its start. If set, the query must not read
    /// lines, and `start_ns` and `end_ns` must each be one nanosecond after the end of a minute.
    pub by_minute: bool,
    /// Whether to scan from oldest to newest.
    pub forward: bool,
    /// The parts of each record that the query uses. Other parts are skipped if that saves work, and are not
    /// passed to the visitor.
    pub reads: Reads,
}

/// Receives the records of a scan.
///
/// A visitor can reject a record before its line is decoded. It can also accept equivalent records as a
/// [`RecordRun`], which avoids decoding them at all. Records of a stream are equivalent if they have the same
/// run key.
pub trait LogsVisitor {
    /// Returns the inclusive time range in which the visitor still needs records. Data outside it is not
    /// read.
    fn times(&mut self) -> (i64, i64) {
        (i64::MIN, i64::MAX)
    }

    /// Indicates that the following records belong to this stream.
    fn stream(&mut self, labels: &Labels);

    /// Returns whether records of this stream are interchangeable with records of the previous stream that
    /// have the same metadata. Called only when the scan uses per-minute counts.
    fn is_like_last(&mut self, _labels: &Labels) -> bool {
        false
    }

    /// Returns whether the visitor needs the next record. Called before anything else of the record is read.
    /// `order` breaks ties between records with the same stream and timestamp: first by shard (see
    /// [`shard_from_order`]), then by arrival.
    fn takes(&mut self, _time_ns: i64, _order: u64) -> bool {
        true
    }

    /// Returns whether a record passes the visitor's filters on the metadata named in [`Reads::filtered`].
    /// Not called if that list is empty.
    fn passes(&mut self, _metadata: &[(&str, &str)]) -> bool {
        true
    }

    /// Returns whether [`LogsVisitor::visit_run`] can accept records. If not, the scan does not compute run
    /// keys.
    fn knows_alike(&self) -> bool {
        false
    }

    /// Offers undecoded records that are equivalent to an earlier record of the current stream, which
    /// [`LogsVisitor::visit_row`] received with the same run key. Returns `true` if the visitor consumed
    /// them, and `false` if it needs the decoded record.
    fn again(&mut self, _kind: u64, _records: Alike) -> bool {
        false
    }

    /// Receives a matching record. Its line is empty if the query does not read lines.
    ///
    /// # Errors
    /// Any error aborts the scan.
    fn row(&mut self, row: &LogRow<'_>, beside: Beside) -> Result<(), Error>;
}

/// One or more equivalent records with the same timestamp.
#[derive(Clone, Copy, Debug)]
pub struct Alike {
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
pub struct Beside {
    /// The size of the line in bytes. Valid only if the query requests line lengths.
    pub line_bytes: usize,
    /// The tiebreaker that keeps records with the same stream and timestamp in arrival order.
    pub order: u64,
    /// The key that [`LogsVisitor::visit_run`] receives for equivalent records, or `None` if the record has
    /// no key.
    pub kind: Option<u64>,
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
        let holds = |matcher: &Matcher| matcher.matches(labels.get(&matcher.name).unwrap_or_default());
        self.matchers.is_empty() || self.matchers.iter().any(|all| all.iter().all(holds))
    }

    /// Returns whether per-minute counts are sufficient for the query.
    fn counts_minutes(&self) -> bool {
        self.by_minute && !wants_pattern(&self.reads)
    }

    fn overlaps(&self, min_ns: i64, max_ns: i64) -> bool {
        min_ns < self.end_ns && max_ns >= self.start_ns
    }

    pub(super) fn covers(&self, min_ns: i64, max_ns: i64) -> bool {
        min_ns >= self.start_ns && max_ns < self.end_ns
    }
}

/// The chunk or block that holds some of a window's records.
pub(super) enum Place<'r> {
    /// A chunk in memory, with a flag for each of its streams that is set if the query selects the stream.
    Chunk(Arc<LogsChunk>, Vec<bool>),
    Block(Block<'r>),
}

/// A block on disk in which the query selects at least one stream.
pub(super) struct Block<'r> {
    pub(super) handle: &'r ShardHandle,
    pub(super) of: (i64, ManifestEntry),
    pub(super) number: u32,
    pub(super) header: Arc<Header>,
    /// The header indexes of the selected streams.
    pub(super) wanted: Vec<u32>,
    /// The tombstones that may hide some of the block's records.
    pub(super) tombstones: Vec<Arc<Tombstone>>,
    /// The per-minute counts, if the block has them and they are sufficient for the query.
    pub(super) minutes: Option<Arc<Minutes>>,
}

impl Block<'_> {
    /// Returns the selected streams.
    pub(super) fn streams(&self) -> impl Iterator<Item = &StreamRows> {
        self.wanted.iter().map(|at| &self.header.streams[*at as usize])
    }
}

/// A chunk or block, with the time range of its selected streams. `order` is the order of its first row, and
/// follows WAL order.
pub(super) struct Source<'r> {
    pub(super) order: u64,
    pub(super) min_ns: i64,
    pub(super) max_ns: i64,
    pub(super) place: Place<'r>,
}

/// The number of low bits of a record's order that hold its row index. This is sufficient because a chunk has
/// only a few MiB.
const ROW_BITS: u32 = 20;
/// The maximum number of windows whose blocks are selected and pruned together.
const MAX_AT_ONCE: usize = 64;
/// The bit offset of the shard in a record's order.
const SHARD_AT: u32 = 48;

/// Returns the order of the first row of a source. `source_index` is the number of sources that precede it in
/// the window.
fn first_order(shard: ShardId, before: usize) -> u64 {
    (u64::from(shard.0) << SHARD_AT) | ((before as u64) << ROW_BITS)
}

/// Returns the low 16 bits of the ID of the shard that stores the record with this order.
#[must_use]
pub fn shard_of(order: u64) -> u16 {
    (order >> SHARD_AT) as u16
}

impl Reader {
    /// Visits the records that a query selects, window by window. Within a window, the chunks and blocks with
    /// the newest records come first, or those with the oldest if the query is forward. A visitor that has
    /// reached its limit can therefore skip the rest.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if stored data is corrupt, [`Error::Cancelled`], or the visitor's error.
    pub fn scan_logs(&self, query: &LogsQuery, visitor: &mut dyn LogsVisitor) -> Result<(), Error> {
        let start_ns = self.first_ns(query.start_ns);
        // The retention cutoff may fall in the middle of a minute, which rules out per-minute counts.
        let by_minute = query.by_minute && start_ns == query.start_ns;
        let query = &LogsQuery { start_ns, by_minute, ..query.clone() };
        let (mut windows, mut shorts) = (self.log_windows(query)?, Shorts::new(query.shortener.as_ref()));
        // Start with few windows, because the first ones often satisfy the query, and increase the number
        // with each pass.
        let mut at_once = 3;
        while !windows.is_empty() {
            let mut found = Vec::new();
            while found.len() < at_once
                && let Some((window_ms, places)) =
                    if query.forward { windows.pop_first() } else { windows.pop_last() }
            {
                self.check_cancel()?;
                let window = (window_ms, window_ms.saturating_add(self.core.config.window_ms));
                let last_ns = window.1.saturating_mul(1_000_000).saturating_sub(1);
                if overlap(visitor.times(), (window.0.saturating_mul(1_000_000), last_ns)) {
                    found.push((window, self.sources(query, window, places)?));
                }
            }
            at_once = (4 * at_once).min(MAX_AT_ONCE);
            if !query.needles.is_empty() {
                self.sift(query, found.iter_mut().map(|(_, sources)| sources))?;
            }
            for (window, mut sources) in found {
                let mut sums = Sums::new(window);
                match query.forward {
                    // The sort is stable, so a stream's records at the start of the range stay in arrival
                    // order.
                    true => sources.sort_by_key(|source| source.min_ns.max(query.start_ns)),
                    false => sources.sort_by_key(|source| std::cmp::Reverse(source.max_ns)),
                }
                for source in sources {
                    self.check_cancel()?;
                    let times = (source.min_ns.max(query.start_ns), source.max_ns.min(query.end_ns - 1));
                    if overlap(visitor.times(), times) {
                        self.visit(query, window, source, (&mut shorts, &mut sums), visitor)?;
                    }
                }
                sums.tell(visitor)?;
            }
        }
        Ok(())
    }

    /// Returns the record and byte counts of each stream that a query selects. Ignores the query's required
    /// strings.
    ///
    /// # Errors
    /// Same as [`Reader::scan_logs`].
    pub fn log_streams(&self, query: &LogsQuery) -> Result<BTreeMap<Labels, StreamCounts>, Error> {
        Ok(self.count(query, Counted::default())?.found.into_iter().collect())
    }

    /// Returns the sorted label sets of the selected streams that have records in the query range. Unlike
    /// [`Reader::log_streams`], this rarely needs to read timestamps.
    ///
    /// # Errors
    /// Same as [`Reader::scan_logs`].
    pub fn log_labels(&self, query: &LogsQuery) -> Result<Vec<Labels>, Error> {
        let mut found: Vec<Labels> = self.count(query, Counted::of_presence())?.found.into_keys().collect();
        found.sort_unstable();
        Ok(found)
    }

    fn count(&self, query: &LogsQuery, mut counted: Counted) -> Result<Counted, Error> {
        let query =
            &LogsQuery { start_ns: self.first_ns(query.start_ns), needles: Vec::new(), ..query.clone() };
        for (window_ms, places) in self.log_windows(query)? {
            let window = (window_ms, window_ms.saturating_add(self.core.config.window_ms));
            for source in self.sources(query, window, places)? {
                self.check_cancel()?;
                match &source.place {
                    Place::Chunk(chunk, wanted) => counted.chunk(query, window, chunk, wanted)?,
                    Place::Block(block) if block.tombstones.is_empty() => {
                        let times = || {
                            Ok(self
                                .disk(block.of, block.handle.id)
                                .log_heads(&block.header, block.number)?
                                .times)
                        };
                        counted.block(query, block, &times)?;
                    }
                    // The records must be decoded to determine which of them are deleted.
                    Place::Block(_) => {
                        let with = (&mut Shorts::default(), &mut Sums::new(window));
                        self.visit(query, window, source, with, &mut counted)?;
                    }
                }
            }
        }
        Ok(counted)
    }

    /// Returns `start_ns` or the retention horizon, whichever is later.
    fn first_ns(&self, start_ns: i64) -> i64 {
        start_ns.max(self.horizon_ms.saturating_mul(1_000_000))
    }

    /// Returns the generations and chunks that have log records for each window in the query range, in WAL
    /// order.
    fn log_windows<'r>(&'r self, query: &LogsQuery) -> Result<BTreeMap<i64, Vec<Found<'r>>>, Error> {
        let mut windows: BTreeMap<i64, Vec<Found<'r>>> = BTreeMap::new();
        if query.start_ns >= query.end_ns {
            return Ok(windows);
        }
        let Some(range) = self.range(ms(query.start_ns), ms(query.end_ns - 1)) else { return Ok(windows) };
        for handle in self.handles.iter() {
            self.check_cancel()?;
            self.of_shard(handle, range, &mut windows)?;
        }
        Ok(windows)
    }

    fn of_shard<'r>(
        &self,
        handle: &'r ShardHandle,
        range: Range,
        windows: &mut BTreeMap<i64, Vec<Found<'r>>>,
    ) -> Result<(), Error> {
        let shard = self.read(handle)?;
        let window_ms = self.core.config.window_ms;
        let mut deletes = shard.tombstones.of_logs(
            &self.tenant,
            range.from_ms.saturating_sub(window_ms),
            range.until_ms.saturating_add(window_ms),
        );
        deletes.extend(self.past_logs.iter().cloned());
        for of in self.generations(&shard, range, |listed| listed.records[Signal::Logs] > 0)? {
            for place in 0..of.1.windows {
                let start_ms = of.0.saturating_add(window_ms.saturating_mul(i64::from(place)));
                if start_ms <= range.until_ms && start_ms.saturating_add(window_ms) > range.from_ms {
                    let place = of.1.is_merged.then_some(place);
                    let end_ms = start_ms.saturating_add(window_ms);
                    let tombstones = hiding(&deletes, of.1.deleted, start_ms, end_ms).into();
                    windows.entry(start_ms).or_default().push(Found::Disk { handle, of, place, tombstones });
                }
            }
        }
        let Some(tenant) = shard.registry.find_tenant(&self.tenant) else { return Ok(()) };
        for (start_ms, window) in self.windows(&shard.windows, range) {
            for memtable in window.memtables() {
                let chunks = memtable.tables.logs.chunks.get(&tenant).into_iter().flatten();
                let found = chunks.map(|chunk| Found::Memory(handle.id, Arc::clone(chunk)));
                windows.entry(start_ms).or_default().extend(found);
            }
        }
        Ok(())
    }

    /// Returns the chunks and blocks of a window in which the query selects at least one stream.
    fn sources<'r>(
        &self,
        query: &LogsQuery,
        window: (i64, i64),
        found: Vec<Found<'r>>,
    ) -> Result<Vec<Source<'r>>, Error> {
        // Sources are numbered before pruning, so pruned blocks also count toward the order.
        let (mut sources, mut before) = (Vec::new(), 0);
        for found in found {
            match found {
                Found::Memory(shard, chunk) => {
                    let Some(chunk) = self.not_past(chunk)? else { continue };
                    let is_wanted = |stream: &ChunkStream| {
                        query.overlaps(stream.min_ns, stream.max_ns) && query.selects(&stream.labels)
                    };
                    let wanted: Vec<bool> = chunk.streams().iter().map(is_wanted).collect();
                    let times = chunk.streams().iter().zip(&wanted).filter(|(_, is_wanted)| **is_wanted);
                    let times = times.map(|(stream, _)| (stream.min_ns, stream.max_ns));
                    if let Some((min_ns, max_ns)) = around(times) {
                        let (first, end) =
                            (window.0.saturating_mul(1_000_000), window.1.saturating_mul(1_000_000));
                        let (min_ns, max_ns) = (min_ns.max(first), max_ns.min(end - 1));
                        let order = first_order(shard, before);
                        before += 1;
                        sources.push(Source { order, min_ns, max_ns, place: Place::Chunk(chunk, wanted) });
                    }
                }
                Found::Disk { handle, of, place, tombstones: tombstones_of } => {
                    let disk = self.disk(of, handle.id);
                    let tombstones_of = disk.not_carried_out(&tombstones_of)?;
                    let headers = disk.known_log_headers(place)?;
                    let minutes = match query.counts_minutes() {
                        true => disk.known_log_minutes(place, &headers)?,
                        false => Arc::default(),
                    };
                    for (at, (number, header)) in headers.iter().enumerate() {
                        let is_wanted = |stream: &StreamRows| {
                            query.overlaps(stream.min_ns, stream.max_ns) && query.selects(&stream.labels)
                        };
                        let streams = header.streams.iter().zip(0..);
                        let wanted = streams.filter(|(stream, _)| is_wanted(stream)).map(|(_, at)| at);
                        let (wanted, tombstones) = (wanted.collect(), Vec::new());
                        let (number, header) = (*number, Arc::clone(header));
                        let mut block =
                            Block { handle, of, number, header, wanted, tombstones, minutes: None };
                        let times = block.streams().map(|stream| (stream.min_ns, stream.max_ns));
                        if let Some((min_ns, max_ns)) = around(times) {
                            let order = first_order(handle.id, before);
                            before += 1;
                            let hides = |one: &&Arc<Tombstone>| has_of(block.streams(), &one.deletion);
                            let hiding = tombstones_of.iter().filter(hides).cloned().collect();
                            block.tombstones = hiding;
                            if block.tombstones.is_empty() {
                                block.minutes = minutes.get(at).cloned().flatten();
                            }
                            sources.push(Source { order, min_ns, max_ns, place: Place::Block(block) });
                        }
                    }
                }
            }
        }
        Ok(sources)
    }
}

/// A chunk or generation that holds some of a shard's log records for one window.
enum Found<'r> {
    Memory(ShardId, Arc<LogsChunk>),
    Disk {
        handle: &'r ShardHandle,
        of: (i64, ManifestEntry),
        /// The index of the window within a compacted generation, or `None` if the generation is not
        /// compacted.
        place: Option<u16>,
        tombstones: Arc<[Arc<Tombstone>]>,
    },
}

/// Returns whether two inclusive time ranges overlap.
fn overlap(one: (i64, i64), other: (i64, i64)) -> bool {
    one.0 <= other.1 && other.0 <= one.1
}

/// Returns whether `min_ns..=max_ns` is inside a window, whose start and end are in milliseconds.
pub(super) fn within(window: (i64, i64), min_ns: i64, max_ns: i64) -> bool {
    ms(min_ns) >= window.0 && ms(max_ns) < window.1
}

/// Returns the smallest range that contains all of the given ranges.
fn around(times: impl Iterator<Item = (i64, i64)>) -> Option<(i64, i64)> {
    times.reduce(|(min, max), (from, to)| (min.min(from), max.max(to)))
}
