//! Index of spans that last longer than [`TRACE_REACH_NS`].
//!
//! Spans are stored by start time, and queries search for the rest of a trace only within [`TRACE_REACH_NS`]
//! of their time range. This index finds the traces that extend further without reading older blocks. Most
//! generations have no entries, and the read cache records which generations do, so the usual cost of a query
//! is one cache lookup per shard.

use std::collections::BTreeMap;

use roaring::RoaringBitmap;
use tricord_model::{ShardId, TraceId};

use super::TRACE_REACH_NS;
use crate::Error;
use crate::reader::StoreReader;
use crate::shard::{ManifestEntry, Shard};
use crate::signal::Signal;
use crate::window::cache::CacheKeyKind;
use crate::window::disk::GenerationReader;
use crate::window::keys::{self, KeySection};

/// Maximum number of long traces per shard that a query may follow.
const MAX_LONG_TRACES: usize = 100_000;

/// Maps each trace ID to the earliest start and the latest end of the trace's long spans, in nanoseconds.
pub type LongTraces = BTreeMap<TraceId, (u64, u64)>;

/// An index entry. The key holds the fields in this order, with big-endian times, and the value is empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LongSpan {
    end_ns: u64,
    start_ns: u64,
    trace_id: TraceId,
}

impl LongSpan {
    /// Returns the entry for a span, or `None` if the span is not long.
    pub(super) fn new(trace_id: TraceId, start_ns: u64, end_ns: u64) -> Option<Self> {
        (end_ns.saturating_sub(start_ns) > TRACE_REACH_NS).then_some(Self { end_ns, start_ns, trace_id })
    }

    /// Returns the key under the prefix of a tenant.
    pub(super) fn key(&self, prefix: &[u8]) -> Vec<u8> {
        let mut key = keys::section(prefix, KeySection::LongSpans);
        key.extend_from_slice(&self.end_ns.to_be_bytes());
        key.extend_from_slice(&self.start_ns.to_be_bytes());
        key.extend_from_slice(&self.trace_id.0);
        key
    }

    /// Parses the part of a key that follows the section.
    fn parse(suffix: &[u8]) -> Option<Self> {
        let (end, rest) = suffix.split_first_chunk::<8>()?;
        let (start, id) = rest.split_first_chunk::<8>()?;
        let trace_id = TraceId(id.try_into().ok()?);
        Some(Self { end_ns: u64::from_be_bytes(*end), start_ns: u64::from_be_bytes(*start), trace_id })
    }

    /// Returns whether the span overlaps the range and extends beyond it.
    fn crosses(&self, (start_ns, end_ns): (u64, u64)) -> bool {
        let overlaps = self.start_ns <= end_ns && self.end_ns >= start_ns;
        overlaps && (self.start_ns < start_ns || self.end_ns > end_ns)
    }
}

impl GenerationReader<'_> {
    /// Visits the long spans that end at or after `min_end_ns`, until `visit` returns `false`.
    pub(super) fn scan_long_spans(
        &self,
        min_end_ns: u64,
        visit: &mut dyn FnMut(LongSpan) -> bool,
    ) -> Result<(), Error> {
        let section = keys::section(self.prefix(), KeySection::LongSpans);
        let mut from = section.clone();
        from.extend_from_slice(&min_end_ns.to_be_bytes());
        self.scan(keys::INDEX, &from, &keys::prefix_end(&section), &mut |key, _| match key
            .get(section.len()..)
            .and_then(LongSpan::parse)
        {
            Some(long_span) => Ok(visit(long_span)),
            None => Err(Error::corrupt("malformed key in the index of long spans")),
        })
    }
}

impl StoreReader {
    /// Returns the traces with a long span that crosses the start or the end of `range`, given in
    /// nanoseconds. The spans of a returned trace may since have been removed by retention or sampling.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if stored data is corrupt, [`Error::Invalid`] if a shard has too many such traces,
    /// or [`Error::Cancelled`].
    pub fn long_traces(&self, range: (u64, u64)) -> Result<LongTraces, Error> {
        let mut all = LongTraces::new();
        for handle in self.handles.iter() {
            self.check_cancel()?;
            let mut found = LongTraces::new();
            let mut add = |long_span: LongSpan| {
                if long_span.crosses(range) && found.len() < MAX_LONG_TRACES {
                    let (start_ns, end_ns) = found.entry(long_span.trace_id).or_insert((u64::MAX, 0));
                    (*start_ns, *end_ns) = (long_span.start_ns.min(*start_ns), long_span.end_ns.max(*end_ns));
                }
                found.len() < MAX_LONG_TRACES
            };

            let generations = {
                let shard = self.lock_shard(handle)?;
                if let Some(tenant) = shard.registry.find_tenant(&self.tenant) {
                    let memtables = shard.windows.values().flat_map(|window| window.memtables());
                    for long_span in memtables
                        .filter_map(|memtable| memtable.tables.traces.long_spans.get(&tenant))
                        .flatten()
                    {
                        add(*long_span);
                    }
                }
                self.intact_span_generations(&shard)
            };

            for generation in self.generations_with_long_spans(handle.id, generations)?.into_iter().rev() {
                if generation.0 <= (range.1 / 1_000_000) as i64 {
                    self.generation_reader(generation, handle.id).scan_long_spans(range.0, &mut add)?;
                }
            }

            if found.len() >= MAX_LONG_TRACES {
                return Err(Error::Invalid(format!(
                    "at least {MAX_LONG_TRACES} traces of one shard have a span longer than an hour \
                     that crosses the time range; widen the range, or correct the end times that the \
                     clients report"
                )));
            }
            all.extend(found);
        }
        Ok(all)
    }

    /// Returns the generations of a shard that contain spans, oldest first. Omits corrupt generations,
    /// because corruption outside the time range of a query must not fail the query.
    pub(super) fn intact_span_generations(&self, shard: &Shard) -> Vec<(i64, ManifestEntry)> {
        let mut generations = Vec::new();
        for (window_ms, manifest) in &shard.manifest {
            for entry in manifest {
                let until_ms = window_ms.saturating_add(self.span_ms(entry) - 1);
                if entry.records[Signal::Traces] > 0
                    && until_ms >= self.horizon_ms
                    && self.core.corruptions.check_not_lost(shard.id, *window_ms, until_ms).is_ok()
                    && self.io_policy.cold.includes(shard.id, *window_ms, entry)
                {
                    generations.push((*window_ms, *entry));
                }
            }
        }
        generations
    }

    /// Keeps the generations that contain long spans of the tenant.
    fn generations_with_long_spans(
        &self,
        shard: ShardId,
        generations: Vec<(i64, ManifestEntry)>,
    ) -> Result<Vec<(i64, ManifestEntry)>, Error> {
        let mut key = self.core.cache.key(CacheKeyKind::LongSpans);
        key.bytes(self.tenant.as_str().as_bytes());
        for generation in &generations {
            key.generation(shard, generation);
        }

        let positions = self.core.cache.positions(key.finish(), || {
            let mut positions = RoaringBitmap::new();
            for (position, generation) in (0u32..).zip(&generations) {
                self.generation_reader(*generation, shard).scan_long_spans(0, &mut |_| {
                    positions.insert(position);
                    false
                })?;
            }
            Ok::<_, Error>(positions)
        })?;

        Ok(positions.iter().filter_map(|position| generations.get(position as usize).copied()).collect())
    }
}
