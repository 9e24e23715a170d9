//! Compacts spans. The small generations of a window are merged into full blocks. The blocks of large ones are
//! copied, except that spans without columns are converted and pending sampling is applied. The trace
//! indexes are merged.

use std::collections::{BTreeMap, BTreeSet};

use tricord_model::codec::{Reader as ByteReader, Writer as ByteWriter};
use tricord_model::{Tenant, TraceId};

use super::block::{self, EncodedBlock};
use super::merge::MergedSources;
use super::operations::OperationIndexBuilder;
use super::operations::generation::read_stored_index;
use super::sampling_compaction::{BlockRemap, write_sampled_blocks};
use super::{rollup, spans};
use crate::Error;
use crate::generation::{
    CompactionInput, CompactionWriter, GenerationCursor, GenerationReader, GenerationSource,
};
use crate::keys::{self, BLOCKS_PER_WINDOW, KeySection};
use crate::manifest::ManifestEntry;
use crate::tombstone::PendingSampling;

/// A source generation that has traces of the tenant.
struct TraceSource<'a> {
    generation: (i64, ManifestEntry),
    reader: GenerationReader<'a>,
    /// Whether the source's stored operation index was added to the output.
    is_indexed: bool,
    /// The pending sampling of each window.
    sampling: Vec<PendingSampling>,
    /// The new block numbers of each window that was written.
    remaps: Vec<BlockRemap>,
}

/// The state of a tenant's spans in the compacted generation.
#[derive(Default)]
struct SpanOutput {
    prefix: Vec<u8>,
    next_block: u32,
    span_count: u64,
    operations: OperationIndexBuilder,
    /// The first block of each trace in the merged blocks.
    merged_traces: Vec<(TraceId, u32)>,
}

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
        let mut output = SpanOutput { prefix, ..SpanOutput::default() };
        let mut sources = Vec::new();
        let mut long_spans = BTreeSet::new();
        let mut erased_traces = BTreeSet::new();

        for generation in input.sources {
            let reader = input.reader(*generation, tenant);
            if !reader.has_traces()? {
                continue;
            }

            let erasures = input.pending_erasures(tenant, &generation.1);
            erased_traces.extend(erasures.erased_traces());
            reader.scan_long_spans(0, &mut |long_span| {
                if !erasures.erases(&long_span.trace_id) {
                    long_spans.insert(long_span);
                }
                true
            })?;

            // A stored index also has the operations of the spans that sampling is about to drop.
            let sampling = self.sampling_by_window(input, tenant, *generation);
            let mut is_indexed = false;
            if sampling.iter().all(PendingSampling::is_empty)
                && let Some(index) = read_stored_index(&reader)?
            {
                reader.attribute_corruption(output.operations.add_index(&index))?;
                is_indexed = true;
            }
            sources.push(TraceSource {
                generation: *generation,
                reader,
                is_indexed,
                sampling,
                remaps: Vec::new(),
            });
        }

        let mut merges =
            self.write_span_windows(input, tenant, sampled_until_ms, &mut sources, &mut output)?;
        let SpanOutput { prefix, span_count, operations, mut merged_traces, .. } = output;

        let mut cursors = Vec::new();
        for TraceSource { generation, reader, remaps, .. } in sources {
            let source = input.context.source(input.shard, generation);
            cursors.push((TraceIndexCursor::new(source, reader.prefix())?, remaps));
        }

        if !cursors.is_empty() {
            self.compact_rollups(input, tenant, &prefix, sampled_until_ms)?;
        }
        for window in 0..usize::from(self.range.windows) {
            self.compact_error_spans(input, tenant, window, merges.remove(&window))?;
        }
        if let Some(encoded) = operations.encode_for_storage(span_count) {
            self.index.put(keys::section(&prefix, KeySection::Operations), encoded);
        }
        for long_span in long_spans {
            self.index.put(long_span.key(&prefix), Vec::new());
        }

        merged_traces.sort_unstable();
        self.merge_trace_indexes(&prefix, cursors, merged_traces, &erased_traces)
    }

    /// Returns the pending sampling of each window of a source generation.
    fn sampling_by_window(
        &self,
        input: &CompactionInput<'_>,
        tenant: &Tenant,
        (first_ms, entry): (i64, ManifestEntry),
    ) -> Vec<PendingSampling> {
        let sampling = (0..entry.window_count).map(|window| {
            let start_ms = first_ms.saturating_add(self.config.window_ms.saturating_mul(i64::from(window)));
            let until_ms = start_ms.saturating_add(self.config.window_ms - 1);
            PendingSampling::new(
                input.tombstones.iter(),
                tenant,
                entry.deletes_applied_through,
                start_ms,
                until_ms,
            )
        });
        sampling.collect()
    }

    /// Writes the merged and then the copied blocks of each window. Returns the merged sources by window.
    fn write_span_windows(
        &mut self,
        input: &CompactionInput<'_>,
        tenant: &Tenant,
        sampled_until_ms: Option<i64>,
        sources: &mut [TraceSource<'_>],
        output: &mut SpanOutput,
    ) -> Result<BTreeMap<usize, MergedSources>, Error> {
        let source_windows = self.range.source_windows(sources.iter().map(|source| source.generation));
        let mut merges: BTreeMap<usize, MergedSources> = BTreeMap::new();

        for same_window in source_windows.chunk_by(|a, b| a.0 == b.0) {
            let window = same_window[0].0;
            if window >= usize::from(self.range.windows) {
                return Err(Error::corrupt(
                    "source generation has spans outside the windows being compacted",
                ));
            }

            let first_block = window as u32 * BLOCKS_PER_WINDOW;
            output.next_block = first_block;

            let merge = self.merge_small_sources(
                input,
                tenant,
                window,
                sampled_until_ms,
                &mut output.merged_traces,
                &mut output.operations,
            )?;
            if let Some(merge) = merge {
                self.dropped_spans += merge.duplicates;
                output.span_count += merge.distinct_spans;
                for encoded in merge.encoded {
                    self.append_span_block(encoded, output)?;
                }
                merges.insert(window, merge.sources);
            }

            for (_, source_index, source_window) in same_window {
                let source = &mut sources[*source_index];
                let is_merged = merges
                    .get(&window)
                    .is_some_and(|merged| merged.prefixes.contains(source.reader.prefix()));
                let remap = if is_merged {
                    BlockRemap::Merged
                } else {
                    self.copy_span_window(source, *source_window, output)?
                };
                source.remaps.push(remap);
            }

            if output.next_block - first_block >= BLOCKS_PER_WINDOW {
                return Err(Error::Invalid(format!(
                    "cannot compact a window with {BLOCKS_PER_WINDOW} or more span blocks"
                )));
            }
        }
        Ok(merges)
    }

    /// Copies the blocks of one window of a source, and applies its pending sampling.
    fn copy_span_window(
        &mut self,
        source: &TraceSource<'_>,
        source_window: u16,
        output: &mut SpanOutput,
    ) -> Result<BlockRemap, Error> {
        let reader = &source.reader;
        let window_index = source.generation.1.is_compacted.then_some(source_window);
        let (from, to) = reader.block_range(KeySection::Spans, window_index);
        let first_block = output.next_block;

        let mut append = |encoded: EncodedBlock| -> Result<(), Error> {
            let stored = spans::StoredBlock::from(encoded.block.as_slice());
            output.span_count += if source.is_indexed {
                block::span_count(stored.bytes)? as u64
            } else {
                output.operations.add_block(stored)?
            };
            self.append_span_block(encoded, output)
        };

        let sampling = &source.sampling[usize::from(source_window)];
        if !sampling.is_empty() {
            let sampled = write_sampled_blocks(reader, (&from, &to), sampling, first_block, &mut append)?;
            self.dropped_spans += sampled.dropped_spans;
            return Ok(sampled.remap);
        }

        reader.source()?.scan(keys::DATA, &from, &to, &mut |key, block| {
            // Up to release 0.3.0, a block that has spans without columns got no filter.
            let filter = reader.span_filter(key)?;
            append(if filter.is_empty() {
                block::convert(block)?
            } else {
                EncodedBlock { block: block.to_vec(), filter }
            })?;
            Ok(true)
        })?;
        Ok(BlockRemap::Offset(first_block))
    }

    fn append_span_block(&mut self, encoded: EncodedBlock, output: &mut SpanOutput) -> Result<(), Error> {
        self.index.put_block(&output.prefix, KeySection::SpanFilters, output.next_block, encoded.filter)?;
        self.data.put_block(&output.prefix, KeySection::Spans, output.next_block, encoded.block)?;
        output.next_block += 1;
        CompactionWriter::throttle(&mut self.index, &mut self.data, self.throttle_fn)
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
        let mut erased_counts = self.count_erased_spans(input, tenant)?;
        for window in 0..usize::from(self.range.windows) {
            let mut merger = rollup::RollupMerger::default();
            merger.erased = erased_counts.remove(&window).map(rollup::RollupBuilder::into_rollup);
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
        erased_traces: &BTreeSet<TraceId>,
    ) -> Result<(), Error> {
        let mut merged_traces = merged_traces.into_iter().peekable();
        loop {
            let mut next: Option<Vec<u8>> = None;
            for (source, _) in &sources {
                next = source.peek_id().into_iter().chain(next).min();
            }
            let Some(id) = next else { return Ok(()) };
            let trace = <[u8; 16]>::try_from(&id[..]).map(TraceId).unwrap_or_default();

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

                for source_window in rewritten_windows {
                    if let Some(BlockRemap::Rewritten(first_blocks)) = remaps.get(source_window as usize) {
                        blocks.extend(first_blocks.get(&trace).into_iter().flatten());
                    }
                }

                blocks.sort_unstable();
                blocks.into_iter().for_each(|number| ByteWriter::new(&mut value).u64(u64::from(number)));
            }

            if value.is_empty() && erased_traces.contains(&trace) {
                continue;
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
