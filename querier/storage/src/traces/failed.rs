//! Stores a second copy of the spans with error status in separate blocks, so that error queries read little
//! data.
//!
//! The copy is written only if there are few error spans. An empty first block means that there are none.

use tricord_model::{SpanRecord, Tenant};

use super::block::{self, Cut, Encoded};
use super::spans;
use super::thinned::thin;
use crate::Error;
use crate::window::compact::{Builder, ShardSources};
use crate::window::flush::Writer;
use crate::window::keys::{self, BLOCKS_PER_WINDOW, Section};

/// No copy is written if more than one in this many spans is an error, because reading all spans is then
/// about as fast.
const ONE_IN: usize = 8;
/// Up to this many error spans are always copied. Otherwise a small late generation without a copy would make
/// compaction discard the copy for the entire window.
const FEW: usize = 1000;

impl Writer {
    /// Writes the error span blocks, unless errors are too large a share of `total_spans`. The spans of each
    /// trace must be adjacent.
    pub(super) fn put_failed(
        &mut self,
        prefix: &[u8],
        failed: &[&SpanRecord],
        of: usize,
    ) -> Result<(), Error> {
        if failed.len() > FEW && failed.len().saturating_mul(ONE_IN) > of {
            return Ok(());
        }
        let mut number = 0;
        let mut put = |block| {
            self.put_data(keys::block(prefix, Section::FailedSpans, number), block);
            number += 1;
        };
        if failed.is_empty() {
            put(Vec::new());
        }
        let (mut first, mut bytes) = (0, 0);
        for (end, span) in (1..).zip(failed) {
            bytes += spans::size(span);
            if bytes >= spans::BLOCK_BYTES || end == failed.len() {
                let is_cut =
                    |at: usize| at > 0 && at < failed.len() && failed[at - 1].trace_id == failed[at].trace_id;
                let cut = Cut { before: is_cut(first), behind: is_cut(end) };
                put(block::encode(&failed[first..end], cut)?.block);
                (first, bytes) = (end, 0);
            }
        }
        Ok(())
    }
}

impl Builder<'_, '_> {
    /// Copies the error span blocks of one window, provided that every source with spans has them.
    pub(super) fn failed_spans(
        &mut self,
        part: &ShardSources,
        tenant: &Tenant,
        window: usize,
    ) -> Result<(), Error> {
        let prefix = keys::tenant(self.of, part.handle.id, tenant);
        let key = |number| keys::block(&prefix, Section::FailedSpans, number);
        let (mut blocks, mut has_any) = (Vec::new(), false);
        for (disk, place, sampling) in self.disks(part, tenant, window) {
            if !disk.has_spans(place)? {
                continue;
            }
            if !disk.has_block(Section::FailedSpans, place)? {
                return Ok(());
            }
            has_any = true;
            let (from, to) = disk.block_range(Section::FailedSpans, place);
            if sampling.is_empty() {
                disk.scan(keys::DATA, &from, &to, &mut |_, block| {
                    if !block.is_empty() {
                        blocks.push(block.to_vec());
                    }
                    Ok(true)
                })?;
            } else {
                let mut put = |_, Encoded { block, .. }| {
                    blocks.push(block);
                    Ok(())
                };
                thin(&disk, (&from, &to), &sampling, 0, &mut put)?;
            }
        }
        if has_any && blocks.is_empty() {
            blocks.push(Vec::new());
        }
        for (block, number) in blocks.into_iter().zip(window as u32 * BLOCKS_PER_WINDOW..) {
            self.data.put(key(number), block)?;
            Self::paced(&mut self.index, &mut self.data, self.pace)?;
        }
        Ok(())
    }
}
