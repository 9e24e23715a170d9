//! Merges the small generations of a window during compaction. Late data and early flushes leave blocks that are
//! far below the target size, and traces that are divided among them.

use std::collections::BTreeSet;

use tricord_model::{Tenant, TraceId};

use super::block::{BoundaryFlags, EncodedBlock, SpanBlock, SpanRows};
use super::error_spans::ErrorSpanBlocks;
use super::operations::OperationIndexBuilder;
use super::spans::{self, TARGET_BLOCK_BYTES, max_merged_bytes};
use crate::Error;
use crate::generation::{CompactionInput, CompactionWriter};
use crate::keys::{self, BLOCKS_PER_WINDOW, KeySection};

/// The sources of a window that were merged.
#[derive(Default)]
pub(super) struct MergedSources {
    /// The key prefix of each source.
    pub(super) prefixes: BTreeSet<Vec<u8>>,
    /// The result of [`ErrorSpanBlocks::finish`].
    pub(super) error_blocks: Vec<Vec<u8>>,
}

/// The result of merging a window's small sources.
pub(super) struct WindowMerge {
    pub(super) sources: MergedSources,
    /// The first blocks of the window.
    pub(super) encoded: Vec<EncodedBlock>,
    /// The number of spans in `encoded`.
    pub(super) distinct_spans: u64,
    /// The number of spans that were removed as duplicates.
    pub(super) duplicates: u64,
}

impl CompactionWriter<'_, '_> {
    /// Merges as many sources of a window as fit into memory, smallest first, and appends the first block of each of
    /// their traces to `traces`. Adds their spans to `operations`. Returns `None` if fewer than two fit or the
    /// window is sampled.
    pub(super) fn merge_small_sources(
        &self,
        input: &CompactionInput<'_>,
        tenant: &Tenant,
        window: usize,
        sampled_until_ms: Option<i64>,
        traces: &mut Vec<(TraceId, u32)>,
        operations: &mut OperationIndexBuilder,
    ) -> Result<Option<WindowMerge>, Error> {
        let max_bytes = max_merged_bytes(self.config.work_buffer_bytes());
        let readers: Vec<_> = self.window_readers(input, tenant, window).collect();
        if readers.len() < 2 || size_of_val(traces.as_slice()) > max_bytes {
            return Ok(None);
        }

        // The first part of a trace determines its sampling weight, so late spans must not move ahead of it.
        let start_ms = self.range.start_ms.saturating_add(self.config.window_ms * window as i64);
        if sampled_until_ms.is_some_and(|until_ms| until_ms >= start_ms) {
            return Ok(None);
        }

        let mut candidates = Vec::new();
        for (reader, window_index, _) in readers.iter().filter(|(_, _, sampling)| sampling.is_empty()) {
            let (from, to) = reader.block_range(KeySection::Spans, *window_index);
            let mut bytes = 0;
            let mut is_mergeable = false;
            reader.scan(keys::DATA, &from, &to, &mut |_, block| {
                bytes += TARGET_BLOCK_BYTES;
                is_mergeable = bytes < max_bytes && spans::is_unweighted_columnar(block);
                Ok(is_mergeable)
            })?;
            candidates.extend(is_mergeable.then_some((bytes, reader, from..to)));
        }
        if candidates.len() < 2 {
            return Ok(None);
        }
        candidates.sort_by_key(|(bytes, ..)| *bytes);

        let mut rows = SpanRows::default();
        let mut prefixes = BTreeSet::new();
        for (bytes, reader, range) in candidates {
            if rows.bytes() + bytes <= max_bytes {
                prefixes.insert(reader.prefix().to_vec());
                reader.scan(keys::DATA, &range.start, &range.end, &mut |_, block| {
                    rows.add_block(SpanBlock::read(block)?).map(|()| true)
                })?;
            }
        }
        if prefixes.len() < 2 {
            return Ok(None);
        }

        let span_count = rows.rows().len();
        rows.sort_and_deduplicate();
        let distinct_spans = rows.rows().len() as u64;
        let duplicates = span_count as u64 - distinct_spans;
        operations.add_rows(&rows);

        let mut encoded = Vec::new();
        let numbers = window as u32 * BLOCKS_PER_WINDOW..;
        for (number, block) in numbers.zip(rows.blocks(TARGET_BLOCK_BYTES, BoundaryFlags::default())) {
            traces.extend(block.new_trace_ids().map(|id| (id, number)));
            encoded.push(block.encode());
        }

        let mut errors = ErrorSpanBlocks::new(span_count);
        errors.add(rows, BoundaryFlags::default());
        let sources = MergedSources { prefixes, error_blocks: errors.finish() };
        Ok(Some(WindowMerge { sources, encoded, distinct_spans, duplicates }))
    }
}
