//! Stores a second copy of the spans with error status in separate blocks, so that error queries read little
//! data.
//!
//! The copy is written only if there are few error spans. An empty first block means that there are none.

use tricord_model::Tenant;

use super::block::{self, BoundaryFlags, EncodedBlock};
use super::sampling_compaction::write_sampled_blocks;
use super::spans;
use super::table::HeadSpan;
use crate::Error;
use crate::window::compact::{CompactionWriter, ShardSources};
use crate::window::flush::FlushWriter;
use crate::window::keys::{self, BLOCKS_PER_WINDOW, KeySection};

/// No copy is written if more than one in this many spans is an error, because reading all spans is then
/// about as fast.
const MAX_ERROR_SHARE_DIVISOR: usize = 8;
/// Up to this many error spans are always copied. Otherwise a small late generation without a copy would make
/// compaction discard the copy for the entire window.
const ALWAYS_WRITE_MAX_SPANS: usize = 1000;

impl FlushWriter {
    /// Writes the error span blocks, unless errors are too large a share of `total_spans`. The spans of each
    /// trace must be adjacent.
    pub(super) fn write_error_spans(
        &mut self,
        prefix: &[u8],
        error_spans: &[HeadSpan<'_>],
        total_spans: usize,
    ) -> Result<(), Error> {
        if error_spans.len() > ALWAYS_WRITE_MAX_SPANS
            && error_spans.len().saturating_mul(MAX_ERROR_SHARE_DIVISOR) > total_spans
        {
            return Ok(());
        }

        let mut number = 0;
        let mut put = |block| {
            self.put_data(keys::block(prefix, KeySection::FailedSpans, number), block);
            number += 1;
        };
        if error_spans.is_empty() {
            put(Vec::new());
        }

        let mut first = 0;
        let mut bytes = 0;
        for (end, span) in (1..).zip(error_spans) {
            bytes += span.estimated_size();
            if bytes >= spans::TARGET_BLOCK_BYTES || end == error_spans.len() {
                let splits_trace = |index: usize| {
                    index > 0
                        && index < error_spans.len()
                        && error_spans[index - 1].trace_id == error_spans[index].trace_id
                };
                let boundary = BoundaryFlags {
                    continues_previous: splits_trace(first),
                    continues_in_next: splits_trace(end),
                };
                put(block::encode(&HeadSpan::decode_all(&error_spans[first..end]), boundary)?.block);
                (first, bytes) = (end, 0);
            }
        }
        Ok(())
    }
}

impl CompactionWriter<'_, '_> {
    /// Copies the error span blocks of one window, provided that every source with spans has them.
    pub(super) fn compact_error_spans(
        &mut self,
        shard_sources: &ShardSources,
        tenant: &Tenant,
        window: usize,
    ) -> Result<(), Error> {
        let prefix = keys::tenant(self.generation, shard_sources.handle.id, tenant);
        let key = |number| keys::block(&prefix, KeySection::FailedSpans, number);
        let mut blocks = Vec::new();
        let mut has_any = false;
        for (reader, window_index, sampling) in self.window_readers(shard_sources, tenant, window) {
            if !reader.has_spans(window_index)? {
                continue;
            }
            if !reader.has_block(KeySection::FailedSpans, window_index)? {
                return Ok(());
            }

            has_any = true;
            let (from, to) = reader.block_range(KeySection::FailedSpans, window_index);
            if sampling.is_empty() {
                reader.scan(keys::DATA, &from, &to, &mut |_, block| {
                    if !block.is_empty() {
                        blocks.push(block.to_vec());
                    }
                    Ok(true)
                })?;
            } else {
                let mut put = |_, EncodedBlock { block, .. }| {
                    blocks.push(block);
                    Ok(())
                };
                write_sampled_blocks(&reader, (&from, &to), &sampling, 0, &mut put)?;
            }
        }

        if has_any && blocks.is_empty() {
            blocks.push(Vec::new());
        }
        for (block, number) in blocks.into_iter().zip(window as u32 * BLOCKS_PER_WINDOW..) {
            self.data.put(key(number), block);
            Self::throttle(&mut self.index, &mut self.data, self.throttle_fn)?;
        }
        Ok(())
    }
}
