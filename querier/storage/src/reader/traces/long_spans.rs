//! Finds the traces with long spans that reach into the time range of a query.

use roaring::RoaringBitmap;
use tricord_model::ShardId;

use crate::Error;
use crate::generation::CacheKeyKind;
use crate::manifest::ManifestEntry;
use crate::reader::StoreReader;
use crate::shard::Shard;
use crate::signal::Signal;
use crate::traces::LongTraces;
use crate::traces::long_spans::LongSpan;

/// Maximum number of long traces per shard that a query may follow.
const MAX_LONG_TRACES: usize = 100_000;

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

        let positions = self.core.cache.get_or_load(key.finish(), || {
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
