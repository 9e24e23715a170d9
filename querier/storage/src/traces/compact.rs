//! Compacts spans. The small generations of a window are merged into full blocks. The blocks of large ones are
//! copied, except that legacy blocks are converted to the columnar format and pending sampling is applied. The trace
//! indexes are merged.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use tricord_model::codec::{Reader as ByteReader, Writer as ByteWriter};
use tricord_model::{Tenant, TraceId};

use super::block::{self, BoundaryFlags};
use super::merge::{MergedSources, WindowMerge};
use super::operations::OperationIndexBuilder;
use super::sampling_compaction::{BlockRemap, write_sampled_blocks};
use super::{rollup, spans};
use crate::Error;
use crate::generation::{CompactionInput, CompactionWriter, GenerationCursor, GenerationSource};
use crate::keys::{self, BLOCKS_PER_WINDOW, KeySection};
use crate::tombstone::PendingSampling;

impl CompactionWriter<'_, '_> {
    /// Writes a tenant's span blocks. Each window keeps its own range of block numbers, because most searches
    /// cover a short time range. Traces that sampling drops are removed, but stay counted in the roll-ups.
    pub(crate) fn compact_spans(
        &mut self,
        input: &CompactionInput<'_>,
        tenant: &Tenant,
        sampled_until_ms: Option<i64>,
    ) -> Result<(), Error> {
        let prefix = keys::tenant(self.generation, input.shard, tenant);
        let mut block_counts = vec![0u32; usize::from(self.range.windows)];
        let mut readers = Vec::new();
        let mut long_spans = BTreeSet::new();

        for generation in input.sources {
            let reader = input.reader(*generation, tenant);
            if !reader.has_traces()? {
                continue;
            }
            reader.scan_long_spans(0, &mut |long_span| {
                long_spans.insert(long_span);
                true
            })?;
            readers.push((*generation, reader, Vec::<BlockRemap>::new()));
        }

        let windows = self.range.source_windows(readers.iter().map(|source| source.0));
        let mut merges: BTreeMap<usize, Option<MergedSources>> = BTreeMap::new();
        let mut merged_traces: Vec<(TraceId, u32)> = Vec::new();
        let mut operations = OperationIndexBuilder::default();
        let mut span_count = 0;
        for (window, source_index, source_window) in windows {
            let (generation, reader, remaps) = &mut readers[source_index];
            let Some(block_count) = block_counts.get_mut(window) else {
                return Err(Error::corrupt(
                    "source generation has spans outside the windows being compacted",
                ));
            };

            let mut blocks = Vec::new();
            if let Entry::Vacant(entry) = merges.entry(window) {
                let merge =
                    self.merge_small_sources(input, tenant, window, sampled_until_ms, &mut merged_traces)?;
                entry.insert(merge.map(|WindowMerge { sources, encoded, duplicates }| {
                    self.dropped_spans += duplicates;
                    blocks = encoded;
                    sources
                }));
            }

            let mut put = |number, encoded: block::EncodedBlock| {
                span_count += operations.add_block(encoded.block.as_slice().into())?;
                self.index.put_block(&prefix, KeySection::SpanFilters, number, encoded.filter)?;
                self.data.put_block(&prefix, KeySection::Spans, number, encoded.block)?;
                CompactionWriter::throttle(&mut self.index, &mut self.data, self.throttle_fn)
            };
            for block in blocks {
                put(window as u32 * BLOCKS_PER_WINDOW + *block_count, block)?;
                *block_count += 1;
            }

            if merges[&window].as_ref().is_some_and(|merged| merged.prefixes.contains(reader.prefix())) {
                remaps.push(BlockRemap::Merged);
                continue;
            }

            let first_number = window as u32 * BLOCKS_PER_WINDOW + *block_count;
            let compacted_index = generation.1.is_compacted.then_some(source_window);
            let (from, to) = reader.block_range(KeySection::Spans, compacted_index);
            let start_ms =
                generation.0.saturating_add(self.config.window_ms.saturating_mul(i64::from(source_window)));
            let until_ms = start_ms.saturating_add(self.config.window_ms - 1);
            let sampling = PendingSampling::new(
                input.tombstones.iter(),
                tenant,
                generation.1.deletes_applied_through,
                start_ms,
                until_ms,
            );

            let count = if sampling.is_empty() {
                let mut count = 0;
                reader.source()?.scan(keys::DATA, &from, &to, &mut |key, block| {
                    let encoded = match spans::is_legacy(block) {
                        true => block::encode(&spans::decode(block)?, BoundaryFlags::UNKNOWN)?,
                        false => {
                            block::EncodedBlock { block: block.to_vec(), filter: reader.span_filter(key)? }
                        }
                    };
                    put(first_number + count, encoded)?;
                    count += 1;
                    Ok(true)
                })?;
                remaps.push(BlockRemap::Offset(window as u32 * BLOCKS_PER_WINDOW + *block_count));
                count
            } else {
                let sampled = write_sampled_blocks(reader, (&from, &to), &sampling, first_number, &mut put)?;
                self.dropped_spans += sampled.dropped_spans;
                remaps.push(sampled.remap);
                sampled.block_count
            };

            if *block_count + count >= BLOCKS_PER_WINDOW {
                return Err(Error::Invalid(format!(
                    "cannot compact a window with {BLOCKS_PER_WINDOW} or more span blocks"
                )));
            }
            *block_count += count;
        }

        let mut sources = Vec::new();
        for (generation, reader, remaps) in readers {
            let source = input.context.source(input.shard, generation);
            sources.push((TraceIndexCursor::new(source, reader.prefix())?, remaps));
        }

        if !sources.is_empty() {
            self.compact_rollups(input, tenant, &prefix, sampled_until_ms)?;
        }
        for window in 0..usize::from(self.range.windows) {
            self.compact_error_spans(input, tenant, window, merges.remove(&window).flatten())?;
        }
        if let Some(encoded) = operations.encode_for_storage(span_count) {
            self.index.put(keys::section(&prefix, KeySection::Operations), encoded);
        }
        for long_span in long_spans {
            self.index.put(long_span.key(&prefix), Vec::new());
        }

        merged_traces.sort_unstable();
        self.merge_trace_indexes(&prefix, sources, merged_traces)
    }

    /// Merges a tenant's roll-ups. Decoded roll-ups are many times larger than stored ones, so only those of
    /// one window are in memory at a time.
    fn compact_rollups(
        &mut self,
        input: &CompactionInput<'_>,
        tenant: &Tenant,
        prefix: &[u8],
        sampled_until_ms: Option<i64>,
    ) -> Result<(), Error> {
        for window in 0..usize::from(self.range.windows) {
            let mut merger = rollup::RollupMerger::default();
            for (reader, window_index, _) in self.window_readers(input, tenant, window) {
                merger.add(&reader, window_index)?;
            }

            if merger.is_incomplete() {
                // Without a roll-up, queries count and deduplicate the spans themselves. That is not possible
                // after sampling has dropped spans, so build the missing roll-up in that case.
                let start_ms = self.range.start_ms.saturating_add(self.config.window_ms * window as i64);
                if sampled_until_ms.is_none_or(|until_ms| until_ms < start_ms) {
                    continue;
                }
                merger.add_missing_counts(self.build_missing_rollup(input, tenant, window)?);
            }

            for (level, encoded) in merger.encode().into_iter().enumerate() {
                if let Some(encoded) = encoded {
                    self.data.put(rollup::rollup_key(prefix, window as u16, level), encoded);
                }
            }
        }
        Ok(())
    }

    /// Counts a tenant's spans in the sources, including duplicates, as the manifest entries do.
    pub(crate) fn count_spans(&self, input: &CompactionInput<'_>, tenant: &Tenant) -> Result<u64, Error> {
        let mut count = 0;
        for window in 0..usize::from(self.range.windows) {
            for (reader, window_index, _) in self.window_readers(input, tenant, window) {
                reader.scan_span_blocks(window_index, 0, u64::MAX, &mut |spans| {
                    count += spans.len() as u64;
                    Ok(true)
                })?;
            }
        }
        Ok(count)
    }

    /// Writes the trace index. `merged_traces` has the first blocks of the traces in merged blocks, sorted.
    fn merge_trace_indexes(
        &mut self,
        prefix: &[u8],
        mut sources: Vec<(TraceIndexCursor<'_>, Vec<BlockRemap>)>,
        merged_traces: Vec<(TraceId, u32)>,
    ) -> Result<(), Error> {
        let mut merged_traces = merged_traces.into_iter().peekable();
        loop {
            let mut next: Option<Vec<u8>> = None;
            for (source, _) in &sources {
                next = source.peek_id().into_iter().chain(next).min();
            }
            let Some(id) = next else { return Ok(()) };

            // A trace that sampling dropped keeps its index entry, with an empty block list.
            let mut value = Vec::new();
            while let Some((trace, number)) = merged_traces.next_if(|(trace, _)| trace.0[..] <= id[..]) {
                if trace.0[..] == id[..] {
                    ByteWriter::new(&mut value).u64(u64::from(number));
                }
            }

            for (source, remaps) in &mut sources {
                if source.peek_id().as_ref() != Some(&id) {
                    continue;
                }

                let mut rewritten_windows = BTreeSet::new();
                let mut blocks = Vec::new();
                for first_block in source.take_first_blocks()? {
                    let source_window = first_block / BLOCKS_PER_WINDOW;
                    let number = first_block % BLOCKS_PER_WINDOW;
                    match remaps.get(source_window as usize) {
                        Some(BlockRemap::Offset(base)) => blocks.push(base + number),
                        Some(BlockRemap::Rewritten(_)) => drop(rewritten_windows.insert(source_window)),
                        Some(BlockRemap::Merged) => {}
                        None => {
                            return Err(Error::corrupt(
                                "trace index entry points outside the generation's windows",
                            ));
                        }
                    }
                }

                let trace = <[u8; 16]>::try_from(&id[..]).map(TraceId).unwrap_or_default();
                for source_window in rewritten_windows {
                    if let Some(BlockRemap::Rewritten(first_blocks)) = remaps.get(source_window as usize) {
                        blocks.extend(first_blocks.get(&trace).into_iter().flatten());
                    }
                }

                blocks.sort_unstable();
                blocks.into_iter().for_each(|number| ByteWriter::new(&mut value).u64(u64::from(number)));
            }

            let mut key = keys::section(prefix, KeySection::Traces);
            key.extend_from_slice(&id);
            self.index.put(key, value);
            CompactionWriter::throttle(&mut self.index, &mut self.data, self.throttle_fn)?;
        }
    }
}

/// Cursor over a generation's trace index, in trace ID order.
pub(crate) struct TraceIndexCursor<'a> {
    cursor: GenerationCursor<'a>,
    prefix_len: usize,
}

impl<'a> TraceIndexCursor<'a> {
    /// Creates a cursor for the tenant whose keys start with `tenant_prefix`.
    pub(crate) fn new(source: GenerationSource<'a>, tenant_prefix: &[u8]) -> Result<Self, Error> {
        let prefix = keys::section(tenant_prefix, KeySection::Traces);
        let cursor = source.cursor(keys::INDEX, &prefix, &keys::prefix_end(&prefix))?;
        Ok(Self { cursor, prefix_len: prefix.len() })
    }

    /// Returns the current trace ID, or `None` at the end.
    pub(crate) fn peek_id(&self) -> Option<Vec<u8>> {
        self.cursor.item().map(|(key, _)| key.get(self.prefix_len..).unwrap_or_default().to_vec())
    }

    /// Returns the first block of each run of the current trace's spans, and advances the cursor.
    pub(crate) fn take_first_blocks(&mut self) -> Result<Vec<u32>, Error> {
        let mut first_blocks = Vec::new();
        if let Some((_, value)) = self.cursor.item() {
            let input = &mut ByteReader::new(value);
            while !input.is_empty() {
                first_blocks.push(input.u32()?);
            }
        }
        self.cursor.advance()?;
        Ok(first_blocks)
    }
}
