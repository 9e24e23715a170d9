//! Finds the traces in which a client may have sent a span twice, among the sources of one shard and window.
//!
//! Neither a memtable nor a flushed generation has duplicates, so only a trace that is in several of them, or in
//! several runs of a compacted generation, can have any. Only the spans of such traces are decoded and compared.

use std::collections::BTreeSet;
use std::sync::Arc;

use foldhash::HashSet;
use tricord_model::{SpanRecord, TraceId};

use super::source::{SourceStorage, SpanSource};
use crate::Error;
use crate::generation::CacheKeyKind;
use crate::generation::cache::CacheKeyBuilder;
use crate::reader::StoreReader;
use crate::signal::Signal;
use crate::traces::BlockPredicate;
use crate::traces::block_scan::SPANS_PER_INDEX_LOOKUP;
use crate::traces::rollup::ExistingSpans;

/// If a query selects at most this many traces, comparing their spans is cheaper than reading trace indexes.
const MAX_DIRECTLY_COMPARED_TRACES: usize = 256;

/// Detects duplicate spans among the sources of one shard and window.
#[derive(Default)]
pub(super) struct DuplicateFilter {
    /// Sorted, nonempty lists of the traces that may have duplicates.
    traces: Vec<Arc<Vec<TraceId>>>,
    /// The spans of those traces that were seen so far.
    seen: ExistingSpans,
}

impl DuplicateFilter {
    /// Returns whether any span may be a duplicate.
    pub(super) fn is_enabled(&self) -> bool {
        !self.traces.is_empty()
    }

    /// Returns whether a trace may have duplicate spans.
    pub(super) fn may_have_duplicates(&self, id: &TraceId) -> bool {
        self.traces.iter().any(|traces| traces.binary_search(id).is_ok())
    }

    /// Records a span and returns whether it is the first copy.
    pub(super) fn insert(&mut self, span: &SpanRecord) -> bool {
        !self.may_have_duplicates(&span.trace_id) || self.seen.insert(span)
    }
}

impl SpanSource<'_> {
    fn is_in_same_memtable(&self, other: &Self) -> bool {
        matches!((&self.storage, &other.storage), (SourceStorage::Segment(_, a), SourceStorage::Segment(_, b)) if a == b)
    }

    pub(super) fn add_to_key(&self, key: &mut CacheKeyBuilder) {
        match &self.storage {
            SourceStorage::Segment(segment, _) => key.number(u64::MAX).number(segment.id),
            SourceStorage::Generation(generation, window_index) => {
                key.number(window_index.map_or(0, u64::from)).generation(self.handle.id, generation)
            }
        };
    }
}

impl StoreReader {
    /// Creates the filter for the sources of one shard and window. `trace_ids` lists the only traces whose
    /// spans the filter will see.
    pub(super) fn duplicate_filter(
        &self,
        sources: &[SpanSource<'_>],
        trace_ids: Option<&BTreeSet<TraceId>>,
    ) -> Result<DuplicateFilter, Error> {
        let mut filter = DuplicateFilter::default();
        if let Some(ids) = trace_ids.filter(|ids| ids.len() <= MAX_DIRECTLY_COMPARED_TRACES) {
            filter.traces.push(Arc::new(ids.iter().copied().collect()));
            return Ok(filter);
        }

        for (index, source) in sources.iter().enumerate() {
            if let Some((generation, Some(_))) = source.generation() {
                filter.traces.push(self.generation_reader(generation, source.handle.id).scattered_traces()?);
            }
            filter.traces.extend(self.repeated_traces(source, &sources[..index])?);
        }

        filter.traces.retain(|traces| !traces.is_empty());
        Ok(filter)
    }

    /// Returns the sorted traces of `source` that may repeat spans of the `earlier` sources, or `None` if there are
    /// no such traces. The result is cached.
    pub(super) fn repeated_traces(
        &self,
        source: &SpanSource<'_>,
        earlier: &[SpanSource<'_>],
    ) -> Result<Option<Arc<Vec<TraceId>>>, Error> {
        let earlier = &earlier[..earlier.partition_point(|other| !other.is_in_same_memtable(source))];
        if earlier.is_empty() {
            return Ok(None);
        }

        let mut key = self.core.cache.key(CacheKeyKind::RepeatedTraces);
        key.bytes(self.tenant.as_str().as_bytes()).number(u64::from(source.is_sampled));
        earlier.iter().chain([source]).for_each(|source| source.add_to_key(&mut key));

        let traces = self.core.cache.get_or_load(key.finish(), || {
            let shared = self.shared_traces(source, earlier)?;

            // After sampling, the parts of a trace can have different weights, so they must be read together.
            if shared.is_empty() || source.is_sampled {
                Ok(Vec::from_iter(shared))
            } else {
                self.traces_with_repeated_span_ids(shared, source, earlier)
            }
        })?;
        Ok((!traces.is_empty()).then_some(traces))
    }

    /// Returns the traces of `source` that are also in an earlier source.
    fn shared_traces(
        &self,
        source: &SpanSource<'_>,
        earlier: &[SpanSource<'_>],
    ) -> Result<BTreeSet<TraceId>, Error> {
        let mut ids: HashSet<TraceId> = HashSet::default();
        self.visit_trace_ids(source, &mut |id| ids.extend([id]))?;

        let mut shared = BTreeSet::new();
        for other in earlier {
            let lookup_cost = ids.len() as u64 * SPANS_PER_INDEX_LOOKUP;
            if other.generation().is_some_and(|((_, entry), _)| entry.records[Signal::Traces] < lookup_cost) {
                self.visit_trace_ids(other, &mut |id| shared.extend(ids.take(&id)))?;
                continue;
            }

            for id in &ids {
                self.check_cancel()?;
                if self.has_trace(other, id)? {
                    shared.insert(*id);
                }
            }
        }
        Ok(shared)
    }

    fn visit_trace_ids(&self, source: &SpanSource<'_>, visit: &mut dyn FnMut(TraceId)) -> Result<(), Error> {
        self.check_cancel()?;
        match &source.storage {
            SourceStorage::Segment(segment, _) => segment.trace_ids().for_each(visit),
            SourceStorage::Generation(generation, _) => {
                self.generation_reader(*generation, source.handle.id).visit_trace_ids(visit)?;
            }
        }
        Ok(())
    }

    /// Keeps the traces that have the same span ID in `source` and an earlier source. Most shared traces were merely
    /// in progress during a flush.
    fn traces_with_repeated_span_ids(
        &self,
        traces: BTreeSet<TraceId>,
        source: &SpanSource<'_>,
        earlier: &[SpanSource<'_>],
    ) -> Result<Vec<TraceId>, Error> {
        let predicate = BlockPredicate::default().with_trace_ids(Some(traces.clone()));
        let visit_ids = |source, visit: &mut dyn FnMut((TraceId, [u8; 8]))| {
            self.visit_span_blocks(source, (0, u64::MAX), &predicate, true, &mut |block| {
                block.visit_span_ids(&traces, visit).map(|()| true)
            })
        };

        let mut span_ids = HashSet::default();
        visit_ids(source, &mut |ids| span_ids.extend([ids]))?;

        let mut repeated = BTreeSet::new();
        for other in earlier {
            visit_ids(other, &mut |ids| repeated.extend(span_ids.contains(&ids).then_some(ids.0)))?;
        }
        Ok(Vec::from_iter(repeated))
    }
}
