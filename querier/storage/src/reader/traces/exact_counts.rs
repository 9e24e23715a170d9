//! Determines whether a window's roll-ups count exactly the spans that are stored.
//!
//! Roll-ups weight each span by its head sampling rate, and still count the spans that tail sampling dropped.
//! They also do not distinguish a missing service name from one that is empty or not a string.

use std::sync::atomic::Ordering;

use roaring::RoaringBitmap;
use tricord_model::{HeadSampling, protobuf};

use super::rollups::WindowRollups;
use super::source::SpanSource;
use crate::Error;
use crate::generation::{CacheKeyKind, GenerationReader};
use crate::keys::{self, KeySection};
use crate::reader::StoreReader;
use crate::traces::rollup::service_name;
use crate::traces::{ColumnId, RollupResolution, SpanBlock, spans};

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
                if spans::is_legacy(block) || !is_counted_exactly(&SpanBlock::read(block)?)? {
                    mismatches.insert(keys::block_number(key)?);
                }
                Ok(mismatches.is_empty())
            })?;
            Ok::<_, Error>(mismatches)
        })?;
        Ok(mismatches.is_empty())
    }
}

/// Returns whether all spans of a block have a weight of 1, and either a non-empty service name or none.
fn is_counted_exactly(block: &SpanBlock<'_>) -> Result<bool, Error> {
    let has_plain_service = |resource: &[u8]| {
        !service_name(resource).is_empty()
            || protobuf::messages(resource, 1).all(|attribute| protobuf::text(attribute, 1) != "service.name")
    };
    let states = block.column(ColumnId::TraceState)?;

    Ok(!block.has_trace_weights()
        && states.values().all(|state| HeadSampling::from_trace_state(state.text()).keeps_all())
        && block.contexts().iter().all(|context| has_plain_service(&context.resource[..])))
}
