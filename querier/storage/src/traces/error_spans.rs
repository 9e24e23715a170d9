//! Stores a second copy of the spans with error status in separate blocks, so that error queries read little
//! data.
//!
//! The copy is written only if there are few error spans. An empty first block means that there are none.
//! A flush omits the copy of a tiny span block, which is as fast to read as its copy.

use tricord_model::Tenant;

use super::block::{BoundaryFlags, EncodedBlock, SpanRows, convert, may_have_verbatim_rows};
use super::merge::MergedSources;
use super::sampling_compaction::write_sampled_blocks;
use super::spans::{TARGET_BLOCK_BYTES, is_unweighted_columnar};
use crate::Error;
use crate::generation::{CompactionInput, CompactionWriter, GenerationReader};
use crate::keys::{self, BLOCKS_PER_WINDOW, KeySection, TINY_SPAN_BLOCK_BYTES};

/// No copy is written if more than one in this many spans is an error, because reading all spans is then
/// about as fast.
const MAX_ERROR_SHARE_DIVISOR: usize = 8;
/// Up to this many error spans are copied regardless of their share. Otherwise a small late generation without
/// a copy would make compaction discard the copy for the entire window.
const ALWAYS_WRITE_MAX_SPANS: usize = 1000;
/// A block with more spans takes longer to decode than a copy of its error spans, even if it is tiny.
const MAX_TINY_BLOCK_SPANS: u64 = 48;

/// Encodes the error spans of one generation and window.
pub(super) struct ErrorSpanBlocks {
    blocks: Vec<Vec<u8>>,
    span_count: usize,
    max_spans: usize,
}

impl ErrorSpanBlocks {
    pub(super) fn new(total_spans: usize) -> Self {
        let max_spans = ALWAYS_WRITE_MAX_SPANS.max(total_spans / MAX_ERROR_SHARE_DIVISOR);
        Self { blocks: Vec::new(), span_count: 0, max_spans }
    }

    /// Adds the error spans among sorted `rows`. `boundary` tells whether their only trace has other rows.
    pub(super) fn add(&mut self, mut rows: SpanRows, boundary: BoundaryFlags) {
        rows.retain(SpanRows::is_error);
        self.span_count += rows.rows().len();
        if self.span_count <= self.max_spans {
            self.blocks
                .extend(rows.blocks(TARGET_BLOCK_BYTES, boundary).iter().map(|block| block.encode().block));
        }
    }

    /// Returns whether reading all spans, whose blocks have `block_bytes` in total, is as fast as reading the copy.
    pub(super) fn is_redundant(&self, total_spans: u64, block_bytes: usize) -> bool {
        self.span_count > 0 && total_spans <= MAX_TINY_BLOCK_SPANS && block_bytes < TINY_SPAN_BLOCK_BYTES
    }

    /// Returns the blocks to store, which are none if errors are too large a share of the spans.
    pub(super) fn finish(self) -> Vec<Vec<u8>> {
        match self.span_count {
            0 => vec![Vec::new()],
            count if count <= self.max_spans => self.blocks,
            _ => Vec::new(),
        }
    }
}

impl CompactionWriter<'_, '_> {
    /// Copies the error span blocks of one window, provided that every source with spans has them. The blocks of `merged`
    /// replace those of its sources. A tiny source serves as its own copy, so that the other sources keep theirs.
    pub(super) fn compact_error_spans(
        &mut self,
        input: &CompactionInput<'_>,
        tenant: &Tenant,
        window: usize,
        merged: Option<MergedSources>,
    ) -> Result<(), Error> {
        let prefix = keys::tenant(self.generation, input.shard, tenant);
        let key = |number| keys::block(&prefix, KeySection::FailedSpans, number);
        let mut has_any = merged.is_some();
        let MergedSources { prefixes, error_blocks: mut blocks } = merged.unwrap_or_default();
        if has_any && blocks.is_empty() {
            return Ok(());
        }
        blocks.retain(|block| !block.is_empty());

        for (reader, window_index, sampling) in self.window_readers(input, tenant, window) {
            if prefixes.contains(reader.prefix()) || !reader.has_spans(window_index)? {
                continue;
            }

            let section = if reader.has_block(KeySection::FailedSpans, window_index)? {
                has_any = true;
                KeySection::FailedSpans
            } else if is_tiny_source(&reader, window_index)? {
                KeySection::Spans
            } else {
                return Ok(());
            };

            let (from, to) = reader.block_range(section, window_index);
            if sampling.is_empty() {
                reader.scan(keys::DATA, &from, &to, &mut |_, block| {
                    if !block.is_empty() {
                        blocks.push(if may_have_verbatim_rows(block)? {
                            convert(block)?.block
                        } else {
                            block.to_vec()
                        });
                    }
                    Ok(true)
                })?;
            } else {
                let mut put = |EncodedBlock { block, .. }| {
                    blocks.push(block);
                    Ok(())
                };
                write_sampled_blocks(&reader, (&from, &to), &sampling, 0, &mut put)?;
            }
        }

        if !has_any {
            return Ok(());
        }

        if blocks.is_empty() {
            blocks.push(Vec::new());
        }
        for (block, number) in blocks.into_iter().zip(window as u32 * BLOCKS_PER_WINDOW..) {
            self.data.put(key(number), block);
            Self::throttle(&mut self.index, &mut self.data, self.throttle_fn)?;
        }
        Ok(())
    }
}

/// Returns whether the span blocks of a window are small enough to serve as error span blocks.
fn is_tiny_source(reader: &GenerationReader<'_>, window_index: Option<u16>) -> Result<bool, Error> {
    let (from, to) = reader.block_range(KeySection::Spans, window_index);
    let mut bytes = 0;
    let mut is_tiny = false;
    reader.scan(keys::DATA, &from, &to, &mut |_, block| {
        bytes += block.len();
        is_tiny = bytes < TINY_SPAN_BLOCK_BYTES && is_unweighted_columnar(block);
        Ok(is_tiny)
    })?;
    Ok(is_tiny)
}
