//! Drops the second copy of a span that a client sent twice, while a window of a shard is scanned.
//!
//! A flush removes the duplicates within its generation, so only a trace in several sources or runs
//! can have any. Only the spans of such traces are decoded and compared.

use std::collections::BTreeSet;
use std::sync::Arc;

use foldhash::HashSet;
use tricord_model::codec::Writer;
use tricord_model::{SpanRecord, TraceId};
use xxhash_rust::xxh3::xxh3_128;

use super::reader::SpanSource;
use super::span_batches::SPANS_PER_INDEX_LOOKUP;
use crate::Error;
use crate::reader::StoreReader;
use crate::shard::ManifestEntry;
use crate::signal::Signal;
use crate::window::cache::CacheKeyKind;
use crate::window::disk::GenerationReader;

/// If a query selects at most this many traces, comparing their spans is cheaper than reading trace indexes.
const MAX_DIRECTLY_COMPARED_TRACES: usize = 256;

/// A generation and a reader for it.
type OpenGeneration<'r> = ((i64, ManifestEntry), GenerationReader<'r>);

/// Detects duplicate spans among the sources of one shard and window.
#[derive(Default)]
pub(super) struct DuplicateFilter {
    /// The traces that may be stored in several sources or runs.
    shared_traces: HashSet<TraceId>,
    /// The hashes of the spans of those traces that were seen so far.
    seen: HashSet<u128>,
    buffer: Vec<u8>,
}

impl DuplicateFilter {
    /// Returns whether any span may be a duplicate.
    pub(super) fn is_enabled(&self) -> bool {
        !self.shared_traces.is_empty()
    }

    /// Returns whether a trace may have duplicate spans.
    pub(super) fn is_shared(&self, id: &TraceId) -> bool {
        self.shared_traces.contains(id)
    }

    /// Records a span and returns whether it is the first copy.
    pub(super) fn insert(&mut self, span: &SpanRecord) -> bool {
        if !self.is_shared(&span.trace_id) {
            return true;
        }
        self.buffer.clear();
        let out = &mut Writer::new(&mut self.buffer);
        span.encode_span(out);
        out.bytes(&span.resource);
        out.str(&span.resource_schema_url);
        out.bytes(&span.scope);
        out.str(&span.scope_schema_url);
        self.seen.insert(xxh3_128(&self.buffer))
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
        let mut generations: Vec<OpenGeneration<'_>> = Vec::new();
        for source in sources {
            if let SpanSource::Disk(handle, generation, ..) = source {
                generations.push((*generation, self.generation_reader(*generation, handle.id)));
            }
        }

        if sources.len() == 1 && !generations.iter().any(|(_, reader)| reader.is_compacted()) {
            return Ok(filter);
        }
        if let Some(ids) = trace_ids.filter(|ids| ids.len() <= MAX_DIRECTLY_COMPARED_TRACES) {
            filter.shared_traces.extend(ids.iter().copied());
            return Ok(filter);
        }

        for (_, reader) in generations.iter().filter(|(_, reader)| reader.is_compacted()) {
            filter.shared_traces.extend(reader.scattered_traces()?.iter().copied());
        }
        generations.sort_by_key(|((_, entry), _)| entry.records[Signal::Traces]);
        if let Some(shared) = self.traces_in_several_generations(&generations, sources)? {
            filter.shared_traces.extend(shared.iter().copied());
        }

        for source in sources {
            let SpanSource::Head(_, snapshot) = source else { continue };
            for id in snapshot.trace_ids() {
                self.check_cancel()?;
                for (_, reader) in &generations {
                    if reader.has_trace(&id)? {
                        filter.shared_traces.insert(id);
                        break;
                    }
                }
            }
        }
        Ok(filter)
    }

    /// Returns the traces that are in more than one of the generations of `sources`, which must be sorted by
    /// size. Returns `None` if there are fewer than two generations. The result is cached.
    fn traces_in_several_generations(
        &self,
        generations: &[OpenGeneration<'_>],
        sources: &[SpanSource<'_>],
    ) -> Result<Option<Arc<Vec<TraceId>>>, Error> {
        let ([smaller @ .., ((_, entry), largest)], [source, ..]) = (generations, sources) else {
            return Ok(None);
        };
        if smaller.is_empty() {
            return Ok(None);
        }

        let mut key = largest.cache_key(CacheKeyKind::SharedTraces);
        for (generation, _) in smaller {
            key.generation(source.shard(), generation);
        }

        let load = || -> Result<Vec<TraceId>, Error> {
            let mut ids: HashSet<TraceId> = HashSet::default();
            let mut shared = Vec::new();
            for (_, reader) in smaller {
                self.check_cancel()?;
                reader.visit_trace_ids(&mut |id| shared.extend(ids.replace(id)))?;
            }

            if ids.len() as u64 * SPANS_PER_INDEX_LOOKUP > entry.records[Signal::Traces] {
                largest.visit_trace_ids(&mut |id| shared.extend(ids.take(&id)))?;
                return Ok(shared);
            }
            for id in ids {
                self.check_cancel()?;
                if largest.has_trace(&id)? {
                    shared.push(id);
                }
            }
            Ok(shared)
        };
        self.core.cache.traces(key.finish(), load).map(Some)
    }
}
