//! Reading log records: by streams, time and texts that must be in them, window by window.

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

/// Texts of which records have one in line or metadata, unless their stream's labels make up for it.
#[derive(Clone)]
pub struct LogsNeedle {
    /// The texts.
    pub any: Vec<Needle>,
    /// Whether the labels of a stream have one of them.
    pub is_in_labels: Arc<dyn Fn(&Labels) -> bool + Send + Sync>,
}

/// Which log records are looked for.
#[derive(Clone, Default)]
pub struct LogsQuery {
    /// Alternatives for the labels of their streams; within one, all matchers must hold. Empty matches every stream.
    pub matchers: Vec<Vec<Matcher>>,
    /// From here on, in nanoseconds.
    pub start_ns: i64,
    /// Before this, in nanoseconds.
    pub end_ns: i64,
    /// What records must have, each of these.
    pub needles: Vec<LogsNeedle>,
    /// What their lines have to pass.
    pub lines: Search,
    /// Makes lines shorter; none where they are read as they are.
    pub shortener: Option<Shortener>,
    /// Whether records of the same minute and metadata are counted alike: those at its end, or less than a minute before it.
    /// Then nobody may look at lines, and start and end lie a nanosecond behind the end of a minute.
    pub by_minute: bool,
    /// Oldest windows first.
    pub forward: bool,
    /// What is looked at of each record; the rest is not read where that spares work, and visitors do not get it.
    pub reads: Reads,
}

/// Takes the records that are found.
pub trait LogsVisitor {
    /// The first and the last time of which records are still wanted; what lies outside is not read.
    fn times(&mut self) -> (i64, i64) {
        (i64::MIN, i64::MAX)
    }

    /// The records that follow are of this stream.
    fn stream(&mut self, labels: &Labels);

    /// Whether records of this stream count as those of the last one do where they have the same metadata. Only asked where
    /// nobody looks at more of them.
    fn is_like_last(&mut self, _labels: &Labels) -> bool {
        false
    }

    /// Whether the record that follows is wanted; asked before anything else of it is read. `order` tells those of one
    /// stream and time apart: by [`shard_of`], and within a shard as they arrived.
    fn takes(&mut self, _time_ns: i64, _order: u64) -> bool {
        true
    }

    /// Whether it is wanted by its metadata, as far as [`Reads::filtered`] names it. Not asked where it names none.
    fn passes(&mut self, _metadata: &[(&str, &str)]) -> bool {
        true
    }

    /// Whether [`LogsVisitor::again`] may take any: else it is not found out which records are alike.
    fn knows_alike(&self) -> bool {
        false
    }

    /// Whether some records of one time were taken without a look at them: nobody reads their lines, and what is read of
    /// their metadata is that of an earlier one of the stream at hand, which [`LogsVisitor::row`] got with the same kind.
    fn again(&mut self, _kind: u64, _records: Alike) -> bool {
        false
    }

    /// A record that was wanted; its line is empty where nobody reads it.
    ///
    /// # Errors
    /// Whatever ends the search.
    fn row(&mut self, row: &LogRow<'_>, beside: Beside) -> Result<(), Error>;
}

/// Records of one time that are alike.
#[derive(Clone, Copy, Debug)]
pub struct Alike {
    /// Their time in nanoseconds since 1970.
    pub time_ns: i64,
    /// How many there are.
    pub records: u64,
    /// Bytes of all their lines; only said where the query asks for it.
    pub line_bytes: u64,
    /// Tells records of one stream and time apart; only said of a single one.
    pub order: u64,
    /// What is unwrapped.
    pub value: f64,
}

/// What is known of a record beside its content.
#[derive(Clone, Copy, Debug)]
pub struct Beside {
    /// How many bytes its line has; only said where the query asks for it.
    pub line_bytes: usize,
    /// Tells those of one stream and time apart that arrived one after the other.
    pub order: u64,
    /// What [`LogsVisitor::again`] may get for records like it; none where that is not known.
    pub kind: Option<u64>,
    /// Whether those have their own value each.
    pub has_value: bool,
}

/// What a stream has in a range of time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StreamCounts {
    /// How many records.
    pub records: u64,
    /// Bytes of their texts and metadata.
    pub bytes: u64,
}

impl LogsQuery {
    fn selects(&self, labels: &Labels) -> bool {
        let holds = |matcher: &Matcher| matcher.matches(labels.get(&matcher.name).unwrap_or_default());
        self.matchers.is_empty() || self.matchers.iter().any(|all| all.iter().all(holds))
    }

    /// Whether it is enough to know how many records there are by minute.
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

/// Where records of a window are.
pub(super) enum Place<'r> {
    /// A chunk in memory, and which of its streams are wanted.
    Chunk(Arc<LogsChunk>, Vec<bool>),
    Block(Block<'r>),
}

/// A block on disk.
pub(super) struct Block<'r> {
    pub(super) handle: &'r ShardHandle,
    pub(super) of: (i64, ManifestEntry),
    pub(super) number: u32,
    pub(super) header: Arc<Header>,
    /// The places of those streams that are wanted.
    pub(super) wanted: Vec<u32>,
    /// What may hide some of its records.
    pub(super) tombstones: Vec<Arc<Tombstone>>,
    /// How many there are by minute, where nobody asks for more.
    pub(super) minutes: Option<Arc<Minutes>>,
}

impl Block<'_> {
    /// Those of its streams that are wanted.
    pub(super) fn streams(&self) -> impl Iterator<Item = &StreamRows> {
        self.wanted.iter().map(|at| &self.header.streams[*at as usize])
    }
}

/// A chunk or a block with its times, in the order of the log.
pub(super) struct Source<'r> {
    pub(super) order: u64,
    pub(super) min_ns: i64,
    pub(super) max_ns: i64,
    pub(super) place: Place<'r>,
}

/// Rows of one source differ in so many low bits of their order: a chunk has some MiB.
const ROW_BITS: u32 = 20;
/// Windows that are looked through at once, at most.
const MAX_AT_ONCE: usize = 64;
/// What is above these bits is the shard.
const SHARD_AT: u32 = 48;

/// The order of the first row of a shard's source, of which so many others were found before.
fn first_order(shard: ShardId, before: usize) -> u64 {
    (u64::from(shard.0) << SHARD_AT) | ((before as u64) << ROW_BITS)
}

/// The lower 16 bits of the number of the shard that a record with this order is from.
#[must_use]
pub fn shard_of(order: u64) -> u16 {
    (order >> SHARD_AT) as u16
}

impl Reader {
    /// Visits the records that a query selects, window by window. Within one, what has the newest records comes first, or
    /// forward what has the oldest, so that a visitor that has enough can refuse the rest.
    ///
    /// # Errors
    /// [`Error::Corrupt`] when stored data is damaged, [`Error::Cancelled`], and what the visitor fails with.
    pub fn scan_logs(&self, query: &LogsQuery, visitor: &mut dyn LogsVisitor) -> Result<(), Error> {
        let start_ns = self.first_ns(query.start_ns);
        // Retention ends within a minute.
        let by_minute = query.by_minute && start_ns == query.start_ns;
        let query = &LogsQuery { start_ns, by_minute, ..query.clone() };
        let (mut windows, mut shorts) = (self.log_windows(query)?, Shorts::new(query.shortener.as_ref()));
        // Few are read where the first ones have enough; the more come in vain, the more are looked through at once.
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
                    // Stable: what a stream has of the first moment comes as it arrived.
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

    /// What each stream has that a query selects; its texts do not count.
    ///
    /// # Errors
    /// As [`Reader::scan_logs`].
    pub fn log_streams(&self, query: &LogsQuery) -> Result<BTreeMap<Labels, StreamCounts>, Error> {
        Ok(self.count(query, Counted::default())?.found.into_iter().collect())
    }

    /// The labels of the streams that have records which a query selects, sorted. Unlike counting these it hardly reads
    /// their times.
    ///
    /// # Errors
    /// As [`Reader::scan_logs`].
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
                    // Which records are deleted only their texts can tell.
                    Place::Block(_) => {
                        let with = (&mut Shorts::default(), &mut Sums::new(window));
                        self.visit(query, window, source, with, &mut counted)?;
                    }
                }
            }
        }
        Ok(counted)
    }

    /// The first time that is not past retention.
    fn first_ns(&self, start_ns: i64) -> i64 {
        start_ns.max(self.horizon_ms.saturating_mul(1_000_000))
    }

    /// Where each window in the range has log records, in the order of the log.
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

    /// The chunks and blocks of a window that have anything of a query.
    fn sources<'r>(
        &self,
        query: &LogsQuery,
        window: (i64, i64),
        found: Vec<Found<'r>>,
    ) -> Result<Vec<Source<'r>>, Error> {
        // Sources that are left out count as well.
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

/// What a shard has of a window.
enum Found<'r> {
    Memory(ShardId, Arc<LogsChunk>),
    Disk {
        handle: &'r ShardHandle,
        of: (i64, ManifestEntry),
        /// That of the window where several were merged.
        place: Option<u16>,
        tombstones: Arc<[Arc<Tombstone>]>,
    },
}

/// Whether two ranges have a time in common; their ends are in them.
fn overlap(one: (i64, i64), other: (i64, i64)) -> bool {
    one.0 <= other.1 && other.0 <= one.1
}

/// Whether times lie in a window, which is given in milliseconds.
pub(super) fn within(window: (i64, i64), min_ns: i64, max_ns: i64) -> bool {
    ms(min_ns) >= window.0 && ms(max_ns) < window.1
}

/// The earliest and the latest of some ranges.
fn around(times: impl Iterator<Item = (i64, i64)>) -> Option<(i64, i64)> {
    times.reduce(|(min, max), (from, to)| (min.min(from), max.max(to)))
}
