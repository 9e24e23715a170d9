//! Applies sampling during compaction by rewriting blocks without the dropped traces.

use std::collections::{HashMap, HashSet};
use std::hash::BuildHasher;

use foldhash::fast::RandomState;
use tricord_model::{SpanRecord, Tenant, TraceId};

use super::block::{Encoded, Left};
use super::rollup::{Counter, FINEST, Rollup};
use super::{Sampling, spans};
use crate::Error;
use crate::window::compact::{Builder, ShardSources};
use crate::window::disk::GenerationReader;
use crate::window::keys;

/// Maps the blocks of one source window to blocks of the compacted generation.
pub(super) enum Moved {
    /// The blocks were copied. Add this offset to their numbers.
    By(u32),
    /// The blocks were rewritten. Holds the first blocks of each retained trace.
    To(HashMap<TraceId, Vec<u32>, RandomState>),
}

/// The result of applying sampling to one source window.
pub(super) struct Thinned {
    pub(super) moved: Moved,
    /// The number of blocks written.
    pub(super) blocks: u32,
    /// The number of spans dropped by sampling or as duplicates.
    pub(super) left_out: u64,
}

/// Receives a block number and the block.
type Put<'p> = &'p mut dyn FnMut(u32, Encoded) -> Result<(), Error>;

/// Rewrites the blocks in the key range `[from, to)` with only the retained traces, numbering them from
/// `first_block`.
pub(super) fn thin(
    disk: &GenerationReader<'_>,
    (from, to): (&[u8], &[u8]),
    sampling: &Sampling,
    first: u32,
    put: Put<'_>,
) -> Result<Thinned, Error> {
    let (mut begins, mut blocks, mut left_out) = (HashMap::default(), 0, 0);
    // The trace that continues from the last block written.
    let mut going_on = None;
    let mut write = |left: &mut Left| -> Result<(), Error> {
        left_out += left.left_out;
        if !left.is_empty() {
            let (number, is_begun) = (first + blocks, left.set_begun(going_on));
            for id in left.ids().skip(usize::from(is_begun)) {
                begins.entry(id).or_insert_with(Vec::new).push(number);
            }
            going_on = left.goes_on();
            let (block, twice) = left.encode()?;
            left_out += twice;
            put(number, block)?;
            blocks += 1;
        }
        *left = Left::default();
        Ok(())
    };
    let mut left = Left::default();
    disk.scan(keys::DATA, from, to, &mut |_, block| {
        if !block.is_empty() {
            left.add(block, sampling)?;
        }
        if left.bytes >= spans::BLOCK_BYTES { write(&mut left).map(|()| true) } else { Ok(true) }
    })?;
    write(&mut left)?;
    Ok(Thinned { moved: Moved::To(begins), blocks, left_out })
}

impl Builder<'_, '_> {
    /// Builds a roll-up for the sources of a window that have none. It includes the spans that pending
    /// sampling will drop.
    pub(super) fn count_spans(
        &self,
        part: &ShardSources,
        tenant: &Tenant,
        window: usize,
    ) -> Result<Rollup, Error> {
        let (mut counter, mut seen) = (Counter::default(), HashSet::<u64, RandomState>::default());
        let mut add = |span: &SpanRecord| {
            let whole = (span.trace_id, span.span_id, span.start_ns, &span.span, &span.resource, &span.scope);
            let hash = seen.hasher().hash_one(whole);
            if seen.insert(hash) {
                counter.add(span);
            }
        };
        for (disk, place, _) in self.disks(part, tenant, window) {
            if disk.rollup(place, FINEST)?.is_none() {
                disk.span_blocks(place, 0, u64::MAX, &mut |spans| {
                    spans.iter().for_each(&mut add);
                    Ok(true)
                })?;
            }
        }
        Ok(counter.rollup().clone())
    }

    /// Returns a reader for each source generation that covers a window, with the window's index in that
    /// generation and the pending sampling.
    pub(super) fn disks<'d>(
        &'d self,
        part: &'d ShardSources,
        tenant: &'d Tenant,
        window: usize,
    ) -> impl Iterator<Item = (GenerationReader<'d>, Option<u16>, Sampling)> + 'd {
        let window_len_ms = self.core.config.window_ms;
        let start_ms = self.plan.start_ms.saturating_add(window_len_ms.saturating_mul(window as i64));
        let until_ms = start_ms.saturating_add(window_len_ms - 1);
        part.sources.iter().filter_map(move |of| {
            let first = self.plan.place(of.0, window_len_ms);
            let place = window.checked_sub(first).filter(|at| *at < usize::from(of.1.windows))?;
            let disk = GenerationReader::new(
                self.core.read_context(),
                &self.cache,
                *of,
                part.handle.id,
                tenant,
                &self.bytes,
            );
            let sampling = Sampling::new(part.deletes.iter(), tenant, of.1.deleted, start_ms, until_ms);
            Some((disk, of.1.is_merged.then_some(place as u16), sampling))
        })
    }
}
