//! Reads traces by ID and spans by time range.

use std::collections::{BTreeMap, HashSet};
use std::hash::{BuildHasher, Hash, Hasher};
use std::ops::ControlFlow;
use std::sync::Arc;

use tricord_model::{ShardId, SpanRecord, TraceId};

use super::Sampling;
use super::first::First;
use super::flush::sort_spans;
use super::rollup::{Detail, Rollup};
use crate::Error;
use crate::reader::{Range, Reader};
use crate::shard::handle::ShardHandle;
use crate::shard::memtable::{MemTable, Window};
use crate::shard::{ManifestEntry, Shard};
use crate::signal::Signal;
use crate::window::keys;

pub(super) fn milliseconds(start_ns: u64, end_ns: u64) -> (i64, i64) {
    ((start_ns / 1_000_000) as i64, (end_ns / 1_000_000) as i64)
}

impl Reader {
    /// Returns the spans of a trace that start in `[start_ns, end_ns]`, deduplicated and sorted by start time
    /// and span ID.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if stored data is corrupt, or [`Error::Cancelled`].
    pub fn trace(&self, id: &TraceId, start_ns: u64, end_ns: u64) -> Result<Vec<SpanRecord>, Error> {
        self.trace_within(id, start_ns, end_ns, u64::MAX).map(|(spans, _)| spans)
    }

    /// Like [`Reader::trace`], but returns only the earliest spans that fit into `max_bytes`, and the number
    /// of omitted spans.
    ///
    /// # Errors
    /// See [`Reader::trace`].
    pub fn trace_within(
        &self,
        id: &TraceId,
        start_ns: u64,
        end_ns: u64,
        max_bytes: u64,
    ) -> Result<(Vec<SpanRecord>, u64), Error> {
        let mut first = First::new(max_bytes);
        self.trace_parts(id, start_ns, end_ns, &mut |spans| {
            first.add(spans);
            Ok(())
        })?;
        Ok(first.finish())
    }

    /// Visits the spans of a trace that start in `[start_ns, end_ns]`, in storage order and a few megabytes
    /// at a time. Duplicates are not removed.
    ///
    /// # Errors
    /// The errors of [`Reader::trace`], or the visitor's error.
    pub fn trace_parts(
        &self,
        id: &TraceId,
        start_ns: u64,
        end_ns: u64,
        visit: &mut dyn FnMut(Vec<SpanRecord>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let (from_ms, until_ms) = milliseconds(start_ns, end_ns);
        let Some(range) = self.range(from_ms, until_ms) else { return Ok(()) };
        let mut visit = |mut spans: Vec<SpanRecord>| {
            self.check_cancel()?;
            spans.retain(|span| self.shows(span, start_ns, end_ns));
            if spans.is_empty() { Ok(()) } else { visit(spans) }
        };
        for handle in self.handles.iter() {
            let (head, generations) = {
                let shard = self.read(handle)?;
                let mut head = Vec::new();
                if let Some(tenant) = shard.registry.find_tenant(&self.tenant) {
                    for (window_ms, window) in self.windows(&shard.windows, range) {
                        for memtable in window.memtables() {
                            let traces = memtable.tables.traces.spans.get(&tenant);
                            let Some(spans) = traces.and_then(|traces| traces.get(id)) else { continue };
                            let sampling = self.head_sampling(&shard, window_ms, memtable);
                            head.extend(spans.iter().filter(|span| sampling.keeps(span)).cloned());
                        }
                    }
                }
                let generations =
                    self.generations(&shard, range, |listed| listed.records[Signal::Traces] > 0)?;
                let sampled = |of: (i64, ManifestEntry)| (of, self.sampling(&shard, of));
                (head, generations.into_iter().map(sampled).collect::<Vec<_>>())
            };
            // The shard lock is released here, so the visitor does not block writes.
            visit(head)?;
            for (of, sampling) in generations {
                self.disk(of, handle.id).trace(id, &mut |mut spans| {
                    sampling.retain(&mut spans);
                    visit(spans)
                })?;
            }
        }
        Ok(())
    }

    /// Returns the sampling decisions that have not been applied to a generation.
    fn sampling(&self, shard: &Shard, of: (i64, ManifestEntry)) -> Sampling {
        let until_ms = of.0.saturating_add(self.span_ms(&of.1) - 1);
        shard.tombstones.of_traces(&self.tenant, of.1.deleted, of.0, until_ms)
    }

    /// Returns the sampling decisions that have not been applied to a memtable.
    fn head_sampling(&self, shard: &Shard, window_ms: i64, memtable: &MemTable) -> Sampling {
        let until_ms = window_ms.saturating_add(self.core.config.window_ms - 1);
        shard.tombstones.of_traces(&self.tenant, memtable.sampled_after(), window_ms, until_ms)
    }

    /// Returns whether sampling dropped a trace in the time range. Call this after a lookup has found no
    /// spans.
    ///
    /// # Errors
    /// See [`Reader::trace`].
    pub fn is_left_out(&self, id: &TraceId, start_ns: u64, end_ns: u64) -> Result<bool, Error> {
        let (from_ms, until_ms) = milliseconds(start_ns, end_ns);
        let Some(range) = self.range(from_ms, until_ms) else { return Ok(false) };
        for handle in self.handles.iter() {
            let generations: Vec<_> = {
                let shard = self.read(handle)?;
                let all = self.generations(&shard, range, |_| true)?.into_iter();
                all.map(|of| (of, self.sampling(&shard, of))).collect()
            };
            for (of, sampling) in generations {
                let disk = self.disk(of, handle.id);
                let places = disk.get(keys::INDEX, &keys::trace(disk.prefix(), id))?;
                if places.is_some_and(|places| places.is_empty() || sampling.leaves_out(id)) {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    fn shows(&self, span: &SpanRecord, start_ns: u64, end_ns: u64) -> bool {
        (start_ns..=end_ns).contains(&span.start_ns) && span.start_ms() >= self.horizon_ms
    }

    /// Visits the deduplicated spans that start in `[start_ns, end_ns]`, until the visitor breaks. Windows
    /// are visited newest first, and the spans of a window in storage order.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if stored data is corrupt, or [`Error::Cancelled`].
    pub fn scan_spans(
        &self,
        start_ns: u64,
        end_ns: u64,
        visit: &mut dyn FnMut(&SpanRecord) -> ControlFlow<()>,
    ) -> Result<(), Error> {
        let (from_ms, until_ms) = milliseconds(start_ns, end_ns);
        let Some(range) = self.range(from_ms, until_ms) else { return Ok(()) };
        let mut windows: BTreeMap<i64, Vec<Source<'_>>> = BTreeMap::new();
        for handle in self.handles.iter() {
            self.check_cancel()?;
            self.span_sources(handle, range, (start_ns, end_ns), None, &mut windows)?;
        }
        // Newest first.
        while let Some((_, sources)) = windows.pop_last() {
            let repeats = |source: &Source<'_>| matches!(source, Source::Disk(_, _, Some(_), _));
            let mut seen = Seen::new(sources.len() > 1 || sources.iter().any(repeats));
            for source in sources {
                let mut each = |spans: Vec<SpanRecord>| -> Result<bool, Error> {
                    self.check_cancel()?;
                    let mut shown = spans.iter().filter(|span| self.shows(span, start_ns, end_ns));
                    Ok(!shown.any(|span| seen.is_first(span) && visit(span).is_break()))
                };
                let mut goes_on = true;
                match source {
                    Source::Head(_, spans) => goes_on = each(spans)?,
                    // Not produced, because this scan requests no roll-ups.
                    Source::Counted(..) => {}
                    Source::Disk(handle, of, place, sampling) => {
                        self.disk(of, handle.id).span_blocks(place, start_ns, end_ns, &mut |mut spans| {
                            sampling.retain(&mut spans);
                            goes_on = each(spans)?;
                            Ok(goes_on)
                        })?;
                    }
                }
                if !goes_on {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Adds a shard's span sources to `windows`. Spans in memory are copied, unless their roll-up can serve
    /// the query.
    pub(super) fn span_sources<'a>(
        &self,
        handle: &'a ShardHandle,
        range: Range,
        (start_ns, end_ns): (u64, u64),
        rollups: Option<&Detail>,
        windows: &mut BTreeMap<i64, Vec<Source<'a>>>,
    ) -> Result<(), Error> {
        let shard = self.read(handle)?;
        // A generation still has its roll-up after sampling has dropped all of its spans.
        let is_sampled = rollups.is_some() && shard.tombstones.sampled_until(&self.tenant).is_some();
        let has_some = |listed: &ManifestEntry| is_sampled || listed.records[Signal::Traces] > 0;
        for of in self.generations(&shard, range, has_some)? {
            let sampling = self.sampling(&shard, of);
            if !of.1.is_merged {
                windows.entry(of.0).or_default().push(Source::Disk(handle, of, None, sampling));
                continue;
            }
            // A compacted generation stores the spans of each window separately.
            let window_ms = self.core.config.window_ms;
            for place in 0..of.1.windows {
                let start_ms = of.0.saturating_add(window_ms.saturating_mul(i64::from(place)));
                if start_ms <= range.until_ms && start_ms.saturating_add(window_ms) > range.from_ms {
                    windows.entry(start_ms).or_default().push(Source::Disk(
                        handle,
                        of,
                        Some(place),
                        sampling.clone(),
                    ));
                }
            }
        }
        let Some(tenant) = shard.registry.find_tenant(&self.tenant) else { return Ok(()) };
        for (window_ms, window) in self.windows(&shard.windows, range) {
            let is_on_disk =
                windows.get(&window_ms).is_some_and(|of| of.iter().any(|of| of.shard() == handle.id));
            if !is_on_disk
                && window_ms >= self.horizon_ms
                && let Some(rollup) = rollups.and_then(|detail| head_rollup(window, tenant, detail))
            {
                windows.entry(window_ms).or_default().push(Source::Counted(handle, Arc::new(rollup)));
                continue;
            }
            let mut spans = Vec::new();
            for memtable in window.memtables() {
                let Some(traces) = memtable.tables.traces.spans.get(&tenant) else { continue };
                let sampling = self.head_sampling(&shard, window_ms, memtable);
                let is_shown =
                    |span: &&SpanRecord| self.shows(span, start_ns, end_ns) && sampling.keeps(span);
                spans.extend(traces.values().flatten().filter(is_shown).cloned());
            }
            if !spans.is_empty() {
                sort_spans(&mut spans);
                windows.entry(window_ms).or_default().push(Source::Head(handle, spans));
            }
        }
        Ok(())
    }
}

/// Returns the roll-up of a window whose spans are all in one memtable. The counts of several memtables
/// cannot be summed, because they may include the same spans.
fn head_rollup(window: &Window, tenant: u32, detail: &Detail) -> Option<Rollup> {
    let mut counts = window.memtables().filter_map(|memtable| memtable.tables.traces.counts.get(&tenant));
    match (counts.next(), counts.next()) {
        (Some(Some(counter)), None) => counter.rollup().of(detail),
        _ => None,
    }
}

/// A source of one shard's spans in one window.
pub(super) enum Source<'a> {
    Head(&'a ShardHandle, Vec<SpanRecord>),
    /// The counts from a memtable that holds all of the window's spans.
    Counted(&'a ShardHandle, Arc<Rollup>),
    /// A generation with its pending sampling. The window index is set if the generation is compacted, in
    /// which case it may contain duplicates.
    Disk(&'a ShardHandle, (i64, ManifestEntry), Option<u16>, Sampling),
}

impl Source<'_> {
    pub(super) fn shard(&self) -> ShardId {
        match self {
            Source::Head(handle, _) | Source::Counted(handle, _) | Source::Disk(handle, ..) => handle.id,
        }
    }

    /// Returns whether both sources are the same generation or the same in-memory window.
    pub(super) fn is_of(&self, other: &Source<'_>) -> bool {
        match (self, other) {
            (Source::Head(_, a), Source::Head(_, b)) => std::ptr::eq(a, b),
            (Source::Disk(a, a_of, ..), Source::Disk(b, b_of, ..)) => std::ptr::eq(*a, *b) && a_of == b_of,
            _ => false,
        }
    }
}

/// Detects duplicate spans within a window by a 64-bit hash with a random per-query seed. It is disabled if
/// the window has a single uncompacted source, which cannot contain duplicates.
struct Seen {
    hashes: Option<HashSet<u64>>,
    key: foldhash::quality::RandomState,
}

impl Seen {
    fn new(needed: bool) -> Self {
        Self { hashes: needed.then(HashSet::new), key: foldhash::quality::RandomState::default() }
    }

    fn is_first(&mut self, span: &SpanRecord) -> bool {
        let Some(hashes) = &mut self.hashes else { return true };
        let mut hasher = self.key.build_hasher();
        (span.trace_id, span.span_id, span.start_ns).hash(&mut hasher);
        (&span.span, &span.resource, &span.scope).hash(&mut hasher);
        hashes.insert(hasher.finish())
    }
}
