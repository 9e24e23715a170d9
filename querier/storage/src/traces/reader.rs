//! Reads traces by ID and spans by time range.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::hash::{BuildHasher, Hash, Hasher};
use std::ops::ControlFlow;
use std::sync::Arc;

use tricord_model::{ShardId, SpanRecord, TraceId};

use super::PendingSampling;
use super::rollup::{RollupResolution, SpanRollup};
use super::table::{HeadSnapshot, HeadSpan};
use super::truncate::EarliestSpans;
use crate::Error;
use crate::reader::{StoreReader, TimeRange};
use crate::shard::handle::ShardHandle;
use crate::shard::memtable::{HeadWindow, MemTable};
use crate::shard::{ManifestEntry, Shard};
use crate::signal::Signal;
use crate::window::keys;

pub(super) fn range_to_ms(start_ns: u64, end_ns: u64) -> (i64, i64) {
    ((start_ns / 1_000_000) as i64, (end_ns / 1_000_000) as i64)
}

impl StoreReader {
    /// Returns the spans of a trace that start in `[start_ns, end_ns]`, deduplicated and sorted by start time
    /// and span ID.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if stored data is corrupt, or [`Error::Cancelled`].
    pub fn trace(&self, id: &TraceId, start_ns: u64, end_ns: u64) -> Result<Vec<SpanRecord>, Error> {
        self.trace_with_limit(id, start_ns, end_ns, u64::MAX).map(|(spans, _)| spans)
    }

    /// Like [`StoreReader::trace`], but returns only the earliest spans that fit into `max_bytes`, and the
    /// number of omitted spans.
    ///
    /// # Errors
    /// See [`StoreReader::trace`].
    pub fn trace_with_limit(
        &self,
        id: &TraceId,
        start_ns: u64,
        end_ns: u64,
        max_bytes: u64,
    ) -> Result<(Vec<SpanRecord>, u64), Error> {
        let mut earliest = EarliestSpans::new(max_bytes);
        self.visit_trace_spans(id, start_ns, end_ns, &mut |spans| {
            earliest.add(spans);
            Ok(())
        })?;
        Ok(earliest.finish())
    }

    /// Visits the spans of a trace that start in `[start_ns, end_ns]`, in storage order and a few megabytes
    /// at a time. Duplicates are not removed.
    ///
    /// # Errors
    /// The errors of [`StoreReader::trace`], or the visitor's error.
    pub fn visit_trace_spans(
        &self,
        id: &TraceId,
        start_ns: u64,
        end_ns: u64,
        visit: &mut dyn FnMut(Vec<SpanRecord>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let (from_ms, until_ms) = range_to_ms(start_ns, end_ns);
        let Some(range) = self.retained_range(from_ms, until_ms) else { return Ok(()) };
        let mut visit = |mut spans: Vec<SpanRecord>| {
            self.check_cancel()?;
            spans.retain(|span| self.is_visible(span.start_ns, start_ns, end_ns));
            if spans.is_empty() { Ok(()) } else { visit(spans) }
        };

        for handle in self.handles.iter() {
            let (head, generations) = {
                let shard = self.lock_shard(handle)?;
                let mut head = Vec::new();
                if let Some(tenant) = shard.registry.find_tenant(&self.tenant) {
                    for (window_ms, window) in self.overlapping_windows(&shard.windows, range) {
                        for memtable in window.memtables() {
                            let traces = memtable.tables.traces.spans.get(&tenant);
                            let Some(traces) = traces.filter(|traces| traces.contains_trace(id)) else {
                                continue;
                            };
                            let mut spans = HeadSpan::decode_all(&traces.trace(*id).collect::<Vec<_>>());
                            self.pending_head_sampling(&shard, window_ms, memtable).retain(&mut spans);
                            head.append(&mut spans);
                        }
                    }
                }

                let generations =
                    self.generations(&shard, range, |entry| entry.records[Signal::Traces] > 0)?;
                let with_sampling = |generation: (i64, ManifestEntry)| {
                    (generation, self.pending_sampling(&shard, generation))
                };
                (head, generations.into_iter().map(with_sampling).collect::<Vec<_>>())
            };

            // The shard lock is released here, so the visitor does not block writes.
            visit(head)?;
            for (generation, sampling) in generations {
                self.generation_reader(generation, handle.id).visit_trace(id, &mut |mut spans| {
                    sampling.retain(&mut spans);
                    visit(spans)
                })?;
            }
        }
        Ok(())
    }

    /// Returns the sampling decisions that have not been applied to a generation.
    fn pending_sampling(&self, shard: &Shard, generation: (i64, ManifestEntry)) -> PendingSampling {
        let until_ms = generation.0.saturating_add(self.span_ms(&generation.1) - 1);
        shard.tombstones.for_traces(
            &self.tenant,
            generation.1.deletes_applied_through,
            generation.0,
            until_ms,
        )
    }

    /// Returns the sampling decisions that have not been applied to a memtable.
    fn pending_head_sampling(&self, shard: &Shard, window_ms: i64, memtable: &MemTable) -> PendingSampling {
        let until_ms = window_ms.saturating_add(self.core.config.window_ms - 1);
        shard.tombstones.for_traces(&self.tenant, memtable.sampled_after(), window_ms, until_ms)
    }

    /// Returns whether sampling dropped a trace in the time range. Call this after a lookup has found no
    /// spans.
    ///
    /// # Errors
    /// See [`StoreReader::trace`].
    pub fn is_sampled_out(&self, id: &TraceId, start_ns: u64, end_ns: u64) -> Result<bool, Error> {
        let (from_ms, until_ms) = range_to_ms(start_ns, end_ns);
        let Some(range) = self.retained_range(from_ms, until_ms) else { return Ok(false) };

        for handle in self.handles.iter() {
            let generations: Vec<_> = {
                let shard = self.lock_shard(handle)?;
                let all = self.generations(&shard, range, |_| true)?.into_iter();
                all.map(|generation| (generation, self.pending_sampling(&shard, generation))).collect()
            };

            for (generation, sampling) in generations {
                let reader = self.generation_reader(generation, handle.id);
                let first_blocks = reader.get(keys::INDEX, &keys::trace(reader.prefix(), id))?;
                if first_blocks
                    .is_some_and(|first_blocks| first_blocks.is_empty() || sampling.drops_trace(id))
                {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    fn is_visible(&self, span_start_ns: u64, start_ns: u64, end_ns: u64) -> bool {
        (start_ns..=end_ns).contains(&span_start_ns) && (span_start_ns / 1_000_000) as i64 >= self.horizon_ms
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
        let (from_ms, until_ms) = range_to_ms(start_ns, end_ns);
        let Some(range) = self.retained_range(from_ms, until_ms) else { return Ok(()) };

        let mut windows: BTreeMap<i64, Vec<SpanSource<'_>>> = BTreeMap::new();
        for handle in self.handles.iter() {
            self.check_cancel()?;
            self.collect_span_sources(handle, range, (start_ns, end_ns), None, None, &mut windows)?;
        }

        // Newest first.
        while let Some((_, sources)) = windows.pop_last() {
            let may_have_duplicates =
                |source: &SpanSource<'_>| matches!(source, SpanSource::Disk(_, _, Some(_), _));
            let mut deduplicator =
                SpanDeduplicator::new(sources.len() > 1 || sources.iter().any(may_have_duplicates));

            for source in sources {
                let mut visit_spans = |spans: Vec<SpanRecord>| -> Result<bool, Error> {
                    self.check_cancel()?;
                    let mut visible =
                        spans.iter().filter(|span| self.is_visible(span.start_ns, start_ns, end_ns));
                    Ok(!visible.any(|span| deduplicator.insert(span) && visit(span).is_break()))
                };

                let mut should_continue = true;
                match source {
                    SpanSource::Head(_, snapshot) => should_continue = visit_spans(snapshot.decode())?,
                    // Not produced, because this scan requests no roll-ups.
                    SpanSource::HeadRollup(..) => {}
                    SpanSource::Disk(handle, generation, window_index, sampling) => {
                        self.generation_reader(generation, handle.id).scan_span_blocks(
                            window_index,
                            start_ns,
                            end_ns,
                            &mut |mut spans| {
                                sampling.retain(&mut spans);
                                should_continue = visit_spans(spans)?;
                                Ok(should_continue)
                            },
                        )?;
                    }
                }
                if !should_continue {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Adds a shard's span sources to `windows`. Spans in memory are selected, unless their roll-up can serve
    /// the query. If `trace_ids` is set, only the spans of those traces are selected.
    pub(super) fn collect_span_sources<'a>(
        &self,
        handle: &'a ShardHandle,
        range: TimeRange,
        (start_ns, end_ns): (u64, u64),
        rollup_resolution: Option<&RollupResolution>,
        trace_ids: Option<&BTreeSet<TraceId>>,
        windows: &mut BTreeMap<i64, Vec<SpanSource<'a>>>,
    ) -> Result<(), Error> {
        let shard = self.lock_shard(handle)?;
        // A generation still has its roll-up after sampling has dropped all of its spans.
        let is_sampled =
            rollup_resolution.is_some() && shard.tombstones.sampled_until(&self.tenant).is_some();
        let has_spans = |entry: &ManifestEntry| is_sampled || entry.records[Signal::Traces] > 0;
        for generation in self.generations(&shard, range, has_spans)? {
            let sampling = self.pending_sampling(&shard, generation);
            if !generation.1.is_compacted {
                windows
                    .entry(generation.0)
                    .or_default()
                    .push(SpanSource::Disk(handle, generation, None, sampling));
                continue;
            }

            // A compacted generation stores the spans of each window separately.
            let window_len_ms = self.core.config.window_ms;
            for window_index in 0..generation.1.window_count {
                let start_ms =
                    generation.0.saturating_add(window_len_ms.saturating_mul(i64::from(window_index)));
                if start_ms <= range.until_ms && start_ms.saturating_add(window_len_ms) > range.from_ms {
                    windows.entry(start_ms).or_default().push(SpanSource::Disk(
                        handle,
                        generation,
                        Some(window_index),
                        sampling.clone(),
                    ));
                }
            }
        }

        let Some(tenant) = shard.registry.find_tenant(&self.tenant) else { return Ok(()) };
        for (window_ms, window) in self.overlapping_windows(&shard.windows, range) {
            let is_on_disk = windows
                .get(&window_ms)
                .is_some_and(|sources| sources.iter().any(|source| source.shard() == handle.id));
            if !is_on_disk
                && window_ms >= self.horizon_ms
                && let Some(rollup) =
                    rollup_resolution.and_then(|resolution| head_rollup(window, tenant, resolution))
            {
                windows.entry(window_ms).or_default().push(SpanSource::HeadRollup(handle, Arc::new(rollup)));
                continue;
            }

            let mut snapshot = HeadSnapshot::default();
            for memtable in window.memtables() {
                let Some(table) = memtable.tables.traces.spans.get(&tenant) else { continue };
                let sampling = self.pending_head_sampling(&shard, window_ms, memtable);
                snapshot.add(table, trace_ids, |id, span_start_ns| {
                    self.is_visible(span_start_ns, start_ns, end_ns) && sampling.keeps(id, span_start_ns)
                });
            }
            if !snapshot.is_empty() {
                windows.entry(window_ms).or_default().push(SpanSource::Head(handle, snapshot));
            }
        }
        Ok(())
    }
}

/// Returns the roll-up of a window whose spans are all in one memtable. The counts of several memtables
/// cannot be summed, because they may include the same spans.
fn head_rollup(window: &HeadWindow, tenant: u32, resolution: &RollupResolution) -> Option<SpanRollup> {
    let mut tables = window.memtables().filter_map(|memtable| memtable.tables.traces.spans.get(&tenant));
    match (tables.next(), tables.next()) {
        (Some(table), None) => table.rollup(resolution),
        _ => None,
    }
}

/// A source of one shard's spans in one window.
pub(super) enum SpanSource<'a> {
    Head(&'a ShardHandle, HeadSnapshot),
    /// The counts from a memtable that holds all of the window's spans.
    HeadRollup(&'a ShardHandle, Arc<SpanRollup>),
    /// A generation with its pending sampling. The window index is set if the generation is compacted, in
    /// which case it may contain duplicates.
    Disk(&'a ShardHandle, (i64, ManifestEntry), Option<u16>, PendingSampling),
}

impl SpanSource<'_> {
    pub(super) fn shard(&self) -> ShardId {
        match self {
            SpanSource::Head(handle, _)
            | SpanSource::HeadRollup(handle, _)
            | SpanSource::Disk(handle, ..) => handle.id,
        }
    }

    /// Returns whether both sources are the same generation or the same in-memory window.
    pub(super) fn is_same_source(&self, other: &SpanSource<'_>) -> bool {
        match (self, other) {
            (SpanSource::Head(_, a), SpanSource::Head(_, b)) => std::ptr::eq(a, b),
            (SpanSource::Disk(a, a_generation, ..), SpanSource::Disk(b, b_generation, ..)) => {
                std::ptr::eq(*a, *b) && a_generation == b_generation
            }
            _ => false,
        }
    }
}

/// Detects duplicate spans within a window by a 64-bit hash with a random per-query seed. It is disabled if
/// the window has a single uncompacted source, which cannot contain duplicates.
struct SpanDeduplicator {
    hashes: Option<HashSet<u64>>,
    hash_state: foldhash::quality::RandomState,
}

impl SpanDeduplicator {
    fn new(is_enabled: bool) -> Self {
        Self { hashes: is_enabled.then(HashSet::new), hash_state: foldhash::quality::RandomState::default() }
    }

    fn insert(&mut self, span: &SpanRecord) -> bool {
        let Some(hashes) = &mut self.hashes else { return true };
        let mut hasher = self.hash_state.build_hasher();
        (span.trace_id, span.span_id, span.start_ns).hash(&mut hasher);
        (&span.span, &span.resource, &span.scope).hash(&mut hasher);
        hashes.insert(hasher.finish())
    }
}
