//! Traces by id, and spans by time.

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
    /// The spans of one trace that start between `start_ns` and `end_ns` (both included), without exact repetitions,
    /// sorted by start and span id.
    ///
    /// # Errors
    /// [`Error::Corrupt`] when stored data is damaged, [`Error::Cancelled`].
    pub fn trace(&self, id: &TraceId, start_ns: u64, end_ns: u64) -> Result<Vec<SpanRecord>, Error> {
        self.trace_within(id, start_ns, end_ns, u64::MAX).map(|(spans, _)| spans)
    }

    /// As [`Reader::trace`], for at most so many bytes of spans: those that begin first. Tells too how many others there are.
    ///
    /// # Errors
    /// As [`Reader::trace`].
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

    /// Visits the spans of one trace that start between `start_ns` and `end_ns` (both included) as they lie, some megabytes
    /// at a time. A span that was sent twice may come twice.
    ///
    /// # Errors
    /// As [`Reader::trace`], and those of the visitor.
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
            // Writes do not wait for the visitor.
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

    /// What of a generation sampling hides.
    fn sampling(&self, shard: &Shard, of: (i64, ManifestEntry)) -> Sampling {
        let until_ms = of.0.saturating_add(self.span_ms(&of.1) - 1);
        shard.tombstones.of_traces(&self.tenant, of.1.deleted, of.0, until_ms)
    }

    /// The same of a memtable.
    fn head_sampling(&self, shard: &Shard, window_ms: i64, memtable: &MemTable) -> Sampling {
        let until_ms = window_ms.saturating_add(self.core.config.window_ms - 1);
        shard.tombstones.of_traces(&self.tenant, memtable.sampled_after(), window_ms, until_ms)
    }

    /// Whether sampling has left out a trace of some time, of which nothing else was found there.
    ///
    /// # Errors
    /// As [`Reader::trace`].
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

    /// Visits spans that start between `start_ns` and `end_ns` (both included), newest window first, without exact
    /// repetitions, until the visitor breaks. Within a window the order is that of storage.
    ///
    /// # Errors
    /// [`Error::Corrupt`] when stored data is damaged, [`Error::Cancelled`].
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
                    // Nobody has asked for these.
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

    /// Finds where spans are. What is in memory is copied, or only its counts where these tell enough.
    pub(super) fn span_sources<'a>(
        &self,
        handle: &'a ShardHandle,
        range: Range,
        (start_ns, end_ns): (u64, u64),
        rollups: Option<&Detail>,
        windows: &mut BTreeMap<i64, Vec<Source<'a>>>,
    ) -> Result<(), Error> {
        let shard = self.read(handle)?;
        // Where sampling has left out all there are counts still.
        let is_sampled = rollups.is_some() && shard.tombstones.sampled_until(&self.tenant).is_some();
        let has_some = |listed: &ManifestEntry| is_sampled || listed.records[Signal::Traces] > 0;
        for of in self.generations(&shard, range, has_some)? {
            let sampling = self.sampling(&shard, of);
            if !of.1.is_merged {
                windows.entry(of.0).or_default().push(Source::Disk(handle, of, None, sampling));
                continue;
            }
            // Merged windows keep their spans apart.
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

/// The counts of a window that has all its spans in one memtable: of several nobody knows what they have in common.
fn head_rollup(window: &Window, tenant: u32, detail: &Detail) -> Option<Rollup> {
    let mut counts = window.memtables().filter_map(|memtable| memtable.tables.traces.counts.get(&tenant));
    match (counts.next(), counts.next()) {
        (Some(Some(counter)), None) => counter.rollup().of(detail),
        _ => None,
    }
}

/// Where spans of a window are.
pub(super) enum Source<'a> {
    Head(&'a ShardHandle, Vec<SpanRecord>),
    /// In memory, and there is nothing else of the window.
    Counted(&'a ShardHandle, Arc<Rollup>),
    /// With the place of the window where several were merged; these may hold repetitions. And with what sampling hides.
    Disk(&'a ShardHandle, (i64, ManifestEntry), Option<u16>, Sampling),
}

impl Source<'_> {
    pub(super) fn shard(&self) -> ShardId {
        match self {
            Source::Head(handle, _) | Source::Counted(handle, _) | Source::Disk(handle, ..) => handle.id,
        }
    }

    /// Whether both are of one generation, or in memory of one window.
    pub(super) fn is_of(&self, other: &Source<'_>) -> bool {
        match (self, other) {
            (Source::Head(_, a), Source::Head(_, b)) => std::ptr::eq(a, b),
            (Source::Disk(a, a_of, ..), Source::Disk(b, b_of, ..)) => std::ptr::eq(*a, *b) && a_of == b_of,
            _ => false,
        }
    }
}

/// The spans visited in a window that has several sources, by a hash of 64 bits of the whole span under a key of this
/// query: a repetition may lie in another source, and within one source there is none.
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
