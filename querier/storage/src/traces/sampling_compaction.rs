//! Applies sampling during compaction by rewriting blocks without the dropped traces.

use std::collections::{HashMap, HashSet};
use std::hash::BuildHasher;

use foldhash::fast::RandomState;
use tricord_model::{SpanRecord, Tenant, TraceId};

use super::block::{EncodedBlock, RetainedSpans, to_columnar};
use super::rollup::{FINEST_LEVEL, RollupBuilder, SpanRollup};
use super::spans;
use crate::generation::{CompactionInput, CompactionWriter, GenerationReader};
use crate::tombstone::PendingSampling;
use crate::{Error, keys};

/// Maps the blocks of one source window to blocks of the compacted generation.
pub(super) enum BlockRemap {
    /// The blocks were copied. Add this offset to their numbers.
    Offset(u32),
    /// The blocks were merged with those of other sources.
    Merged,
    /// The blocks were rewritten. Holds the first blocks of each retained trace.
    Rewritten(HashMap<TraceId, Vec<u32>, RandomState>),
}

/// The result of applying sampling to one source window.
pub(super) struct SampledBlocks {
    pub(super) remap: BlockRemap,
    /// The number of spans dropped by sampling or as duplicates.
    pub(super) dropped_spans: u64,
}

/// Receives each block, in order.
type BlockSink<'p> = &'p mut dyn FnMut(EncodedBlock) -> Result<(), Error>;

/// Rewrites the blocks in the key range `[from, to)` with only the retained traces, numbering them from
/// `first_block`.
pub(super) fn write_sampled_blocks(
    reader: &GenerationReader<'_>,
    (from, to): (&[u8], &[u8]),
    sampling: &PendingSampling,
    first_block: u32,
    put: BlockSink<'_>,
) -> Result<SampledBlocks, Error> {
    let mut first_blocks = HashMap::default();
    let mut block_count = 0;
    let mut dropped_spans = 0;
    // The trace that continues from the last block written.
    let mut continuing_trace = None;
    let mut write = |retained: &mut RetainedSpans| -> Result<(), Error> {
        dropped_spans += retained.dropped_spans;
        if !retained.is_empty() {
            let number = first_block + block_count;
            let is_continued = retained.link_to_previous(continuing_trace);
            for id in retained.trace_ids().skip(usize::from(is_continued)) {
                first_blocks.entry(id).or_insert_with(Vec::new).push(number);
            }
            continuing_trace = retained.continuing_trace();

            let (block, duplicates) = retained.encode()?;
            dropped_spans += duplicates;
            put(block)?;
            block_count += 1;
        }
        *retained = RetainedSpans::default();
        Ok(())
    };

    let mut retained = RetainedSpans::default();
    reader.scan(keys::DATA, from, to, &mut |_, block| {
        if !block.is_empty() {
            retained.add_block(to_columnar(block)?[..].into(), sampling)?;
        }
        // Combining blocks can join two runs of a trace, which readers expect only in sampled windows.
        if retained.bytes >= spans::TARGET_BLOCK_BYTES || !sampling.has_decisions() {
            write(&mut retained).map(|()| true)
        } else {
            Ok(true)
        }
    })?;
    write(&mut retained)?;

    Ok(SampledBlocks { remap: BlockRemap::Rewritten(first_blocks), dropped_spans })
}

impl CompactionWriter<'_, '_> {
    /// Builds a roll-up for the sources of a window that have none. It includes the spans that pending
    /// sampling will drop.
    pub(super) fn build_missing_rollup(
        &self,
        input: &CompactionInput<'_>,
        tenant: &Tenant,
        window: usize,
    ) -> Result<SpanRollup, Error> {
        let mut builder = RollupBuilder::default();
        let mut seen = HashSet::<u64, RandomState>::default();
        let mut add = |span: &SpanRecord| {
            let identity =
                (span.trace_id, span.span_id, span.start_ns, &span.span, &span.resource, &span.scope);
            let hash = seen.hasher().hash_one(identity);
            if seen.insert(hash) {
                builder.add(span);
            }
        };

        for (reader, window_index, _) in self.window_readers(input, tenant, window) {
            if reader.rollup(window_index, FINEST_LEVEL)?.is_none() {
                reader.scan_span_blocks(window_index, 0, u64::MAX, &mut |spans| {
                    spans.iter().for_each(&mut add);
                    Ok(true)
                })?;
            }
        }
        Ok(builder.into_rollup())
    }

    /// Returns a reader for each source generation that covers a window, with the window's index in that
    /// generation and the pending sampling.
    pub(super) fn window_readers<'d>(
        &'d self,
        input: &'d CompactionInput<'_>,
        tenant: &'d Tenant,
        window: usize,
    ) -> impl Iterator<Item = (GenerationReader<'d>, Option<u16>, PendingSampling)> + 'd {
        let window_len_ms = self.config.window_ms;
        let start_ms = self.range.start_ms.saturating_add(window_len_ms.saturating_mul(window as i64));
        let until_ms = start_ms.saturating_add(window_len_ms - 1);
        input.sources.iter().filter_map(move |generation| {
            let first_window = self.range.window_index(generation.0);
            let window_index = window
                .checked_sub(first_window)
                .filter(|index| *index < usize::from(generation.1.window_count))?;

            let reader = input.reader(*generation, tenant);
            let sampling = PendingSampling::new(
                input.tombstones.iter(),
                tenant,
                generation.1.deletes_applied_through,
                start_ms,
                until_ms,
            );
            Some((reader, generation.1.is_compacted.then_some(window_index as u16), sampling))
        })
    }
}
