//! Counts exactly the spans that are stored in a window, from its roll-ups if possible.
//!
//! Roll-ups weight each span by its head sampling rate, and still count the spans that tail sampling dropped.
//! They also do not distinguish a missing service name from one that is empty or not a string.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use foldhash::HashMap;
use roaring::RoaringBitmap;
use tricord_model::HeadSampling;

use super::rollups::WindowRollups;
use super::source::SpanSource;
use crate::Error;
use crate::generation::{CacheKeyKind, CacheWeight, GenerationReader};
use crate::keys::{self, KeySection};
use crate::reader::StoreReader;
use crate::traces::block::to_columnar;
use crate::traces::{
    AttributeScope, BlockPredicate, ColumnId, RollupGroup, RollupKey, RollupResolution, SpanBlock, SpanRollup,
};

/// Counts with more groups are not kept, because reading them would cost about as much as reading the blocks.
const MAX_DERIVED_GROUPS: usize = 1024;

impl CacheWeight for Option<SpanRollup> {
    fn weight(&self) -> usize {
        let group_bytes = |group: &RollupGroup| {
            size_of::<RollupGroup>() + 64 + group.key.service.len() + group.key.name.len()
        };
        size_of::<Self>() + self.iter().flat_map(|rollup| &rollup.groups).map(group_bytes).sum::<usize>()
    }
}

impl StoreReader {
    /// Returns the roll-ups of one shard's sources in a window, if they count each stored span once. The
    /// caller must check that the window was not tail sampled. The first call for a generation reads its
    /// blocks, and the outcome is cached.
    pub(super) fn exact_rollups<'s, 'a>(
        &self,
        sources: &'s [SpanSource<'a>],
        resolution: &RollupResolution,
    ) -> Result<Option<WindowRollups<'s, 'a>>, Error> {
        let Some(rollups) = self.window_rollups(sources, resolution, false)? else { return Ok(None) };

        for source in sources {
            let Some((generation, window_index)) = source.generation() else { continue };
            let reader = self.generation_reader(generation, source.handle.id);
            if !source.sampling.is_empty() || !self.has_exact_rollup(&reader, window_index)? {
                return Ok(None);
            }
        }
        Ok(Some(rollups))
    }

    /// Returns the counts of a source that has no suitable roll-up, with one cell for the whole window. They include all
    /// spans of `service`, or of all services. The source must have no hidden spans. The result is cached.
    pub(super) fn derived_counts(
        &self,
        source: &SpanSource<'_>,
        service: Option<&str>,
    ) -> Result<Arc<Option<SpanRollup>>, Error> {
        let mut key = self.core.cache.key(CacheKeyKind::SpanCounts);
        key.bytes(self.tenant.as_str().as_bytes())
            .number(service.is_some().into())
            .bytes(service.unwrap_or_default().as_bytes());
        source.add_to_key(&mut key);

        self.core.cache.get_or_load(key.finish(), || {
            let predicate = BlockPredicate::default().with_service(service).span_local(true);
            let mut counts = HashMap::default();
            let is_complete =
                self.visit_span_blocks(source, (0, u64::MAX), &predicate, true, &mut |stored| {
                    let cache = self.column_cache(stored);
                    let block =
                        SpanBlock::open_matching(stored.bytes, &stored.load_index()?, &predicate, 0, cache)?;
                    let Some(block) = block else { return Ok(true) };
                    count_rows(&block, &mut counts)?;
                    Ok(has_plain_services(&block) && counts.len() <= MAX_DERIVED_GROUPS)
                })?;

            let groups = counts.into_iter().map(|(key, count)| RollupGroup {
                key,
                duration_log2: 0,
                cells: vec![(0, count)],
            });
            Ok(is_complete.then(|| SpanRollup { cell_s: 0, has_names: true, groups: groups.collect() }))
        })
    }

    fn has_exact_rollup(
        &self,
        reader: &GenerationReader<'_>,
        window_index: Option<u16>,
    ) -> Result<bool, Error> {
        let mut key = reader.cache_key(CacheKeyKind::RollupMismatch);
        let key = key.number(window_index.map_or(u64::MAX, u64::from)).finish();

        let mismatches = self.core.cache.get_or_load(key, || {
            let (from, to) = reader.block_range(KeySection::Spans, window_index);
            let mut mismatches = RoaringBitmap::new();
            reader.scan(keys::DATA, &from, &to, &mut |key, block| {
                self.check_cancel()?;
                self.bytes_read.fetch_add(block.len() as u64, Ordering::Relaxed);
                if !is_counted_exactly(&SpanBlock::read(&to_columnar(block)?)?)? {
                    mismatches.insert(keys::block_number(key)?);
                }
                Ok(mismatches.is_empty())
            })?;
            Ok::<_, Error>(mismatches)
        })?;
        Ok(mismatches.is_empty())
    }
}

/// Adds the selected rows of a block to `counts`.
fn count_rows(block: &SpanBlock<'_>, counts: &mut HashMap<RollupKey<'static>, u64>) -> Result<(), Error> {
    let [service, name, kind, status] =
        [ColumnId::Service, ColumnId::Name, ColumnId::Kind, ColumnId::StatusCode].map(|id| block.column(id));
    let columns = [service?, name?, kind?, status?];
    let codes = columns.each_ref().map(|column| column.codes(block.rows()));

    let mut counts_by_codes: HashMap<[u32; 4], u64> = HashMap::default();
    for index in 0..block.rows().len() {
        *counts_by_codes.entry(codes.each_ref().map(|codes| codes[index])).or_default() += 1;
    }

    for (codes, count) in counts_by_codes {
        let [service, name, kind, status] = std::array::from_fn(|index| columns[index].value(codes[index]));
        let [service, name] = [service, name].map(|value| value.text().to_owned().into());
        let key = RollupKey { service, name, kind: kind.number(), status: status.number(), is_root: false };
        *counts.entry(key).or_default() += count;
    }
    Ok(())
}

/// Returns whether all spans of a block have either a non-empty service name or none.
fn has_plain_services(block: &SpanBlock<'_>) -> bool {
    block.contexts().iter().all(|context| {
        !context.service.is_empty()
            || AttributeScope::Resource.attributes(&context.resource).all(|(key, _)| key != b"service.name")
    })
}

/// Returns whether a roll-up counts the spans of a block as they are stored.
fn is_counted_exactly(block: &SpanBlock<'_>) -> Result<bool, Error> {
    let states = block.column(ColumnId::TraceState)?;
    let is_unsampled = states.values().all(|state| HeadSampling::from_trace_state(state.text()).keeps_all());
    Ok(is_unsampled && !block.has_trace_weights() && has_plain_services(block))
}
