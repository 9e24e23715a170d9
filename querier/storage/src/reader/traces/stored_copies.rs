//! Finds the stored copies of a write's spans, so that span metrics do not count a resent span again.
//!
//! Nearly every span is new, and two filters establish that without reading a block: a memtable has a hash of each of
//! its spans, and a generation has no span after the last time in its catalog. Late spans must also pass the
//! generation's trace index, which is usually cached. The remaining spans are compared in full.

use std::collections::BTreeSet;
use std::sync::Arc;

use tricord_model::{SpanView, SpansView, TraceId};

use super::range_to_ms;
use super::source::{HeadSpans, SourceStorage, SpanSource};
use super::trace_lookup::TraceLookup;
use crate::Error;
use crate::catalog::encoding::visit_records;
use crate::generation::CacheKeyKind;
use crate::manifest::ManifestEntry;
use crate::reader::{StoreReader, TimeRange};
use crate::shard::handle::ShardHandle;
use crate::signal::Signal;
use crate::traces::BlockPredicate;
use crate::traces::rollup::ExistingSpans;
use crate::traces::spans::StartTimeBounds;

/// The spans of a write that a memtable or generation may already have.
struct CandidateSpans {
    ids: BTreeSet<(TraceId, [u8; 8])>,
    traces: BTreeSet<TraceId>,
    bounds: StartTimeBounds,
}

impl CandidateSpans {
    /// Returns `None` if there are no spans.
    fn new<'a, 'b: 'a>(spans: impl Iterator<Item = &'a SpanView<'b>>) -> Option<Self> {
        let spans: Vec<&SpanView<'_>> = spans.collect();
        (!spans.is_empty()).then(|| Self {
            ids: spans.iter().map(|span| (span.trace_id, span.span_id)).collect(),
            traces: spans.iter().map(|span| span.trace_id).collect(),
            bounds: spans.iter().map(|span| span.start_ns).collect(),
        })
    }
}

impl StoreReader {
    /// Returns stored spans that include every copy of the spans in the encoded `sections`. Cold generations are
    /// skipped, because a write never waits for the bucket.
    pub(crate) fn find_stored_copies(&self, sections: &[&[u8]]) -> Result<ExistingSpans, Error> {
        let mut spans = Vec::new();
        for section in sections {
            for span in SpansView::read(section)? {
                spans.push(span?);
            }
        }

        let window_number =
            |span: &SpanView<'_>| (span.start_ns / 1_000_000) as i64 / self.core.config.window_ms;
        spans.sort_unstable_by_key(window_number);

        let mut copies = ExistingSpans::default();
        for handle in self.handles.iter() {
            for window_spans in spans.chunk_by(|a, b| window_number(a) == window_number(b)) {
                self.add_window_copies(handle, window_spans, &mut copies)?;
            }
        }
        Ok(copies)
    }

    /// Adds the copies of `spans`, which start in one window.
    fn add_window_copies(
        &self,
        handle: &ShardHandle,
        spans: &[SpanView<'_>],
        copies: &mut ExistingSpans,
    ) -> Result<(), Error> {
        let bounds: StartTimeBounds = spans.iter().map(|span| span.start_ns).collect();
        let (from_ms, until_ms) = range_to_ms(bounds.min_ns, bounds.max_ns);
        let range = TimeRange { from_ms, until_ms };

        // One lock covers the memtables and the generations, so that a flush cannot hide a span.
        let shard = self.lock_shard(handle)?;
        let mut head_candidates = Vec::new();
        if let Some(tenant) = shard.registry.find_tenant(&self.tenant) {
            for (_, memtable) in self.overlapping_memtables(&shard, range) {
                let table = &memtable.tables.traces;
                head_candidates.extend(spans.iter().filter(|span| table.may_contain(tenant, span)));
            }
        }
        let head = if head_candidates.is_empty() { Vec::new() } else { self.head_spans(&shard, range) };
        let mut generations = self.generations(&shard, range, |entry| entry.records[Signal::Traces] > 0)?;
        generations.retain(|(_, entry)| {
            copies.omits_cold |= entry.cold.is_some();
            entry.cold.is_none()
        });
        let samplings: Vec<_> =
            generations.iter().map(|generation| self.pending_sampling(&shard, *generation)).collect();
        drop(shard);

        if let Some(candidates) = CandidateSpans::new(head_candidates.into_iter()) {
            for memtable in &head {
                self.add_memtable_copies(handle, memtable, &candidates, copies)?;
            }
        }
        if generations.is_empty() {
            return Ok(());
        }

        let last_times_ms = self.last_record_times_ms(handle, &generations)?;
        for ((generation, sampling), last_ms) in
            generations.into_iter().zip(samplings).zip(last_times_ms.iter())
        {
            let old_spans = spans.iter().filter(|span| span.start_ns / 1_000_000 <= *last_ms);
            let Some(candidates) = CandidateSpans::new(old_spans) else { continue };

            let window_index = ((from_ms - generation.0) / self.core.config.window_ms) as u16;
            let storage =
                SourceStorage::Generation(generation, generation.1.is_compacted.then_some(window_index));
            let source = SpanSource { handle, sampling, is_sampled: false, storage };
            self.add_source_copies(&source, &candidates, copies)?;
        }
        Ok(())
    }

    /// Returns the time of the tenant's last record in each generation, or `u64::MAX` if it has no catalog.
    fn last_record_times_ms(
        &self,
        handle: &ShardHandle,
        generations: &[(i64, ManifestEntry)],
    ) -> Result<Arc<Vec<u64>>, Error> {
        let read_last_ms = |generation: &(i64, ManifestEntry)| -> Result<u64, Error> {
            let reader = self.generation_reader(*generation, handle.id);
            let Some(catalog) = reader.stored_catalog()? else {
                return Ok(if reader.has_traces()? { u64::MAX } else { 0 });
            };

            let mut last_ms = 0_i64;
            visit_records(&catalog, &mut |_, buckets| {
                last_ms = buckets.iter().map(|bounds| bounds.last_ms).fold(last_ms, i64::max);
                Ok(())
            })?;
            Ok(last_ms as u64)
        };

        // The generations share a cache entry, because every write of spans needs them all.
        let mut key = self.core.cache.key(CacheKeyKind::LastRecordTimes);
        key.bytes(self.tenant.as_str().as_bytes());
        for generation in generations {
            key.generation(handle.id, generation);
        }
        let read_all = || generations.iter().map(read_last_ms).collect::<Result<Vec<u64>, Error>>();
        self.core.cache.get_or_load(key.finish(), read_all)
    }

    /// Adds the copies in a memtable, without sealing its buffer.
    fn add_memtable_copies(
        &self,
        handle: &ShardHandle,
        memtable: &HeadSpans,
        candidates: &CandidateSpans,
        copies: &mut ExistingSpans,
    ) -> Result<(), Error> {
        let contents = memtable.list.contents();
        for chunk in &contents.buffer {
            if chunk.trace_ids().any(|id| candidates.traces.contains(&id)) {
                let mut spans = chunk.to_records()?;
                spans.retain(|span| candidates.ids.contains(&(span.trace_id, span.span_id)));
                memtable.sampling.retain(&mut spans);
                for span in &spans {
                    copies.insert(span);
                }
            }
        }

        for segment in contents.segments {
            let storage = SourceStorage::Segment(segment, 0);
            let source =
                SpanSource { handle, sampling: memtable.sampling.clone(), is_sampled: false, storage };
            self.add_source_copies(&source, candidates, copies)?;
        }
        Ok(())
    }

    /// Adds the copies in a segment or generation. Decodes only the traces that have a candidate's span ID.
    fn add_source_copies(
        &self,
        source: &SpanSource<'_>,
        candidates: &CandidateSpans,
        copies: &mut ExistingSpans,
    ) -> Result<(), Error> {
        // A scan for many traces would read every block of the window, even if the source has none of them.
        let lookup = TraceLookup::new(self, source);
        let mut stored_traces = BTreeSet::new();
        for id in &candidates.traces {
            if lookup.has_trace(id)? {
                stored_traces.insert(*id);
            }
        }
        if stored_traces.is_empty() {
            return Ok(());
        }

        let range = (candidates.bounds.min_ns, candidates.bounds.max_ns);
        let predicate = BlockPredicate::default().with_trace_ids(Some(stored_traces));
        self.visit_span_blocks(source, range, &predicate, true, &mut |block| {
            let mut traces = BTreeSet::new();
            block.visit_span_ids(&candidates.traces, &mut |id| {
                if candidates.ids.contains(&id) {
                    traces.insert(id.0);
                }
            })?;

            if !traces.is_empty() {
                let (spans, _) = block.decode_traces(|id| traces.contains(id))?;
                for span in &spans {
                    copies.insert(span);
                }
            }
            Ok(true)
        })?;
        Ok(())
    }
}
