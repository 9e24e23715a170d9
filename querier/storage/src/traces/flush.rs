//! Flushes spans: merges a tenant's segments into the blocks, the trace index and the roll-up of a generation.
//!
//! Spans that fit into memory are decoded together, including those that are still buffered. Otherwise,
//! consecutive segments form a slice, and one slice is decoded at a time. A trace is written with the first slice
//! that has any of its spans, so that it is contiguous. The newest slice comes first, because queries favor it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tricord_model::codec::Writer as ByteWriter;
use tricord_model::{Tenant, TraceId};

use super::block::{BoundaryFlags, SpanRows};
use super::error_spans::ErrorSpanBlocks;
use super::long_spans::LongSpan;
use super::operations::OperationIndexBuilder;
use super::rollup::{self, ExistingSpans, RollupBuilder};
use super::segment::{IndexedBlock, SpanSegment, SpanSegments, TraceLocation, decode_sorted};
use super::spans::{TARGET_BLOCK_BYTES, max_merged_bytes};
use super::table::SpanTable;
use crate::Error;
use crate::generation::{FlushJob, FlushWriter};
use crate::keys::{self, KeySection};
use crate::segments::{DataSize, uncompressed_bytes};

/// The unflushed spans of one tenant.
#[derive(Default)]
struct TenantInput {
    lists: Vec<Arc<SpanSegments>>,
    long_spans: BTreeSet<LongSpan>,
}

/// Writes the job's spans that belong to the writer's retention class, and returns their count.
pub(crate) fn flush(
    job: &FlushJob,
    tables: &[&SpanTable],
    existing_spans: &BTreeMap<Tenant, ExistingSpans>,
    writer: &mut FlushWriter<'_>,
) -> Result<u64, Error> {
    let mut count = 0;
    for (tenant, input) in inputs_by_tenant(writer.generation.class, job, tables) {
        let prefix = keys::tenant(writer.generation, job.shard, tenant);
        for long_span in input.long_spans {
            writer.put_index(long_span.key(&prefix), Vec::new());
        }

        let mut spans = SpanWriter {
            writer,
            prefix,
            block_count: 0,
            block_bytes: 0,
            span_count: 0,
            first_blocks: Vec::new(),
            errors: ErrorSpanBlocks::new(input.lists.iter().map(|list| list.span_count()).sum()),
            operations: OperationIndexBuilder::default(),
            existing: existing_spans.get(tenant),
            rollup: RollupBuilder::default(),
        };

        spans.write_lists(&input.lists)?;
        count += spans.finish();
    }
    Ok(count)
}

/// Returns the spans of each tenant whose data is written to `class`.
fn inputs_by_tenant<'a>(
    class: u8,
    job: &'a FlushJob,
    tables: &[&SpanTable],
) -> BTreeMap<&'a Tenant, TenantInput> {
    let mut tenants: BTreeMap<&Tenant, TenantInput> = BTreeMap::new();
    for table in tables {
        for (tenant_id, list) in &table.spans {
            let Some(tenant) = job.tenants.get(tenant_id) else { continue };
            if job.classes.get(tenant) == Some(&class) {
                let input = tenants.entry(tenant).or_default();
                input.lists.push(Arc::clone(list));
                input.long_spans.extend(table.long_spans.get(tenant_id).into_iter().flatten());
            }
        }
    }
    tenants
}

/// Divides the traces of segments into parts of limited size. All locations refer to `blocks`.
struct FlushPlan<'a> {
    blocks: Vec<&'a IndexedBlock>,
    /// Complete traces, oldest slice first.
    slices: Vec<Vec<TraceLocation>>,
    /// The parts of each trace that exceeds the size of a slice.
    large_traces: Vec<Vec<Vec<TraceLocation>>>,
}

impl<'a> FlushPlan<'a> {
    fn new(segments: &'a [Arc<SpanSegment>], max_bytes: usize) -> Self {
        let mut blocks = Vec::new();
        let mut locations = Vec::new();
        let mut bytes_per_span = Vec::new();
        for segment in segments {
            let first_block = blocks.len() as u32;
            locations.extend(
                segment
                    .traces
                    .iter()
                    .map(|trace| TraceLocation { block: first_block + trace.block, ..*trace }),
            );
            blocks.extend(&segment.blocks);

            let block_bytes = segment.uncompressed_bytes() / segment.blocks.len().max(1);
            bytes_per_span.extend(segment.blocks.iter().map(|block| block_bytes / block.index.span_count()));
        }

        let size = |locations: &[TraceLocation]| -> usize {
            let sizes = locations
                .iter()
                .map(|location| location.span_count(&blocks) * bytes_per_span[location.block as usize]);
            sizes.sum()
        };
        let pack = |items: &mut dyn Iterator<Item = &[TraceLocation]>| {
            let mut parts = vec![Vec::new()];
            let mut bytes = 0;
            for item in items {
                parts.resize(bytes / max_bytes + 1, Vec::new());
                parts[bytes / max_bytes].extend_from_slice(item);
                bytes += size(item);
            }
            parts
        };

        locations.sort_by_key(TraceLocation::sort_key);
        let (mut traces, large): (Vec<_>, Vec<_>) =
            locations.chunk_by(|a, b| a.id == b.id).partition(|trace| size(trace) <= max_bytes);
        traces.sort_by_key(|trace| trace[0].block);

        let slices = pack(&mut traces.into_iter());
        let large_traces = large.into_iter().map(|trace| pack(&mut trace.chunks(1))).collect();
        Self { blocks, slices, large_traces }
    }

    /// Decodes and sorts the spans at `locations`.
    fn read(&self, locations: &[TraceLocation]) -> Result<SpanRows, Error> {
        let mut locations = locations.to_vec();
        locations.sort_unstable_by_key(|location| (location.block, location.position));

        let span_counts = locations.iter().map(|location| location.span_count(&self.blocks));
        let mut rows = SpanRows::with_capacity(span_counts.sum());
        for same_block in locations.chunk_by(|a, b| a.block == b.block) {
            let positions: Vec<u32> = same_block.iter().map(|location| location.position).collect();
            rows.add_block(self.blocks[same_block[0].block as usize].open_traces(&positions)?)?;
        }

        rows.sort_and_deduplicate();
        Ok(rows)
    }
}

/// Writes the spans of one tenant and shard.
struct SpanWriter<'a, 'db> {
    writer: &'a mut FlushWriter<'db>,
    prefix: Vec<u8>,
    block_count: u32,
    /// The total size of the span blocks.
    block_bytes: usize,
    span_count: u64,
    first_blocks: Vec<(TraceId, u32)>,
    errors: ErrorSpanBlocks,
    operations: OperationIndexBuilder,
    /// The spans that the roll-ups of earlier generations count. If `None`, no roll-up is written.
    existing: Option<&'a ExistingSpans>,
    rollup: RollupBuilder,
}

impl SpanWriter<'_, '_> {
    fn write_lists(&mut self, lists: &[Arc<SpanSegments>]) -> Result<(), Error> {
        let max_bytes = max_merged_bytes(self.writer.max_decoded_bytes);
        if let [list] = lists {
            let contents = list.contents();
            if uncompressed_bytes(&contents.segments) + uncompressed_bytes(&contents.buffer) <= max_bytes {
                self.write(decode_sorted(&contents.segments, &contents.buffer)?, BoundaryFlags::default());
                return Ok(());
            }
        }

        let mut segments = Vec::new();
        for list in lists {
            segments.extend(list.read(|_| true)?);
        }

        let plan = FlushPlan::new(&segments, max_bytes);
        for slice in plan.slices.iter().rev() {
            self.write(plan.read(slice)?, BoundaryFlags::default());
        }
        plan.large_traces.iter().try_for_each(|parts| self.write_large_trace(&plan, parts))
    }

    /// Writes sorted rows. `boundary` tells whether their only trace also has rows in the previous or next call.
    fn write(&mut self, rows: SpanRows, boundary: BoundaryFlags) {
        for block in rows.blocks(TARGET_BLOCK_BYTES, boundary) {
            let number = self.block_count;
            self.block_count += 1;
            self.first_blocks.extend(block.new_trace_ids().map(|id| (id, number)));

            let encoded = block.encode();
            self.block_bytes += encoded.block.len();
            self.writer.put_index(keys::block(&self.prefix, KeySection::SpanFilters, number), encoded.filter);
            self.writer.put_data(keys::block(&self.prefix, KeySection::Spans, number), encoded.block);
        }

        if let Some(existing) = self.existing {
            let new_rows = rows.rows().iter().filter(|row| !existing.contains_row(&rows, row));
            new_rows.for_each(|row| rows.count(row, &mut self.rollup));
        }

        self.span_count += rows.rows().len() as u64;
        self.operations.add_rows(&rows);
        self.errors.add(rows, boundary);
    }

    /// Writes one trace part by part.
    fn write_large_trace(&mut self, plan: &FlushPlan<'_>, parts: &[Vec<TraceLocation>]) -> Result<(), Error> {
        // Different memtables may have the same span, so even an entire part may turn out to be redundant.
        let mut written = ExistingSpans::default();
        let mut pending: Option<SpanRows> = None;
        let mut continues_previous = false;

        for part in parts {
            let mut rows = plan.read(part)?;
            rows.retain(|rows, row| written.insert(&rows.record(row)));
            if !rows.rows().is_empty()
                && let Some(previous) = pending.replace(rows)
            {
                self.write(previous, BoundaryFlags { continues_previous, continues_in_next: true });
                continues_previous = true;
            }
        }

        self.write(
            pending.unwrap_or_default(),
            BoundaryFlags { continues_previous, continues_in_next: false },
        );
        Ok(())
    }

    /// Writes the error spans, the indexes and the roll-up. Returns the number of spans.
    fn finish(mut self) -> u64 {
        if !self.errors.is_redundant(self.span_count, self.block_bytes) {
            for (number, block) in (0..).zip(self.errors.finish()) {
                self.writer.put_data(keys::block(&self.prefix, KeySection::FailedSpans, number), block);
            }
        }

        if let Some(encoded) = self.operations.encode_for_storage(self.span_count) {
            self.writer.put_index(keys::section(&self.prefix, KeySection::Operations), encoded);
        }

        self.first_blocks.sort_unstable();
        for (id, first_block) in self.first_blocks {
            let mut value = Vec::new();
            ByteWriter::new(&mut value).u64(u64::from(first_block));
            self.writer.put_index(keys::trace(&self.prefix, &id), value);
        }

        if let Some(existing) = self.existing {
            let levels =
                rollup::encode_levels(&self.rollup.into_rollup(), self.span_count, existing.has_spans);
            for (level, encoded) in levels.into_iter().enumerate() {
                if let Some(encoded) = encoded {
                    self.writer.put_data(rollup::rollup_key(&self.prefix, 0, level), encoded);
                }
            }
        }
        self.span_count
    }
}
