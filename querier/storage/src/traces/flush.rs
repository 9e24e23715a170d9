//! Flushes spans: writes the span blocks, the trace index and the roll-up.
//!
//! The flush sorts references to the spans of one tenant, and decodes only the spans of one block at a time.

use std::cmp::{Ordering, Reverse};
use std::collections::{BTreeMap, BTreeSet};

use tricord_model::codec::Writer as ByteWriter;
use tricord_model::{SpanRecord, Tenant, TraceId};

use super::block::{self, BoundaryFlags};
use super::rollup::{self, ExistingSpans, RollupBuilder};
use super::spans;
use super::table::{HeadSpan, TenantSpans};
use crate::Error;
use crate::window::flush::{FlushJob, FlushWriter};
use crate::window::keys::{self, KeySection};

/// Writes the job's spans that belong to the writer's retention class, and returns their count.
pub(super) fn flush(job: &FlushJob, writer: &mut FlushWriter) -> Result<u64, Error> {
    let mut count = 0;
    for (tenant, tables) in tables_by_tenant(writer.generation.class, job) {
        let mut spans: Vec<HeadSpan<'_>> = tables.iter().copied().flat_map(TenantSpans::iter).collect();
        sort_head_spans(&mut spans);
        let prefix = keys::tenant(writer.generation, job.shard, tenant);
        writer.write_spans(&prefix, &spans)?;
        count += spans.len() as u64;
        if let Some(existing) = job.existing_spans.get(tenant) {
            writer.write_rollup(&prefix, &spans, existing, &tables);
        }
    }
    Ok(count)
}

impl FlushWriter {
    fn write_spans(&mut self, prefix: &[u8], all: &[HeadSpan<'_>]) -> Result<(), Error> {
        let mut traces: Vec<(TraceId, u32)> = Vec::new();
        let mut block = Vec::new();
        let mut error_spans = Vec::new();
        let mut long_spans = BTreeSet::new();
        let mut bytes = 0;
        let mut number = 0;
        let mut boundary = BoundaryFlags::default();

        for trace in order_by_root(all) {
            traces.push((trace[0].trace_id, number));
            for (span, remaining) in trace.iter().copied().zip((0..trace.len()).rev()) {
                bytes += span.estimated_size();
                block.push(span);
                long_spans.extend(span.long_span());

                // End a block at a trace boundary, unless a large trace makes it twice the target size.
                let is_mid_trace = remaining > 0;
                let max_bytes =
                    if is_mid_trace { 2 * spans::TARGET_BLOCK_BYTES } else { spans::TARGET_BLOCK_BYTES };
                if bytes >= max_bytes {
                    boundary.continues_in_next = is_mid_trace;
                    self.put_block(prefix, number, &block, boundary, &mut error_spans)?;
                    block.clear();
                    bytes = 0;
                    number += 1;
                    boundary = BoundaryFlags { continues_previous: is_mid_trace, continues_in_next: false };
                }
            }
        }
        if !block.is_empty() {
            self.put_block(prefix, number, &block, boundary, &mut error_spans)?;
        }

        self.write_error_spans(prefix, &error_spans, all.len())?;
        for long_span in long_spans {
            self.put_index(long_span.key(prefix), Vec::new());
        }

        traces.sort_unstable();
        for (id, first_block) in traces {
            let mut value = Vec::new();
            ByteWriter::new(&mut value).u64(u64::from(first_block));
            self.put_index(keys::trace(prefix, &id), value);
        }
        Ok(())
    }

    /// Writes a block and its Bloom filter, and appends its error spans to `error_spans`.
    fn put_block<'s>(
        &mut self,
        prefix: &[u8],
        number: u32,
        spans: &[HeadSpan<'s>],
        boundary: BoundaryFlags,
        error_spans: &mut Vec<HeadSpan<'s>>,
    ) -> Result<(), Error> {
        let encoded = block::encode(&HeadSpan::decode_all(spans), boundary)?;
        error_spans.extend(encoded.error_indexes.iter().map(|index| spans[*index as usize]));
        self.put_index(keys::block(prefix, KeySection::SpanFilters, number), encoded.filter);
        self.put_data(keys::block(prefix, KeySection::Spans, number), encoded.block);
        Ok(())
    }

    /// Writes the roll-up of the spans that are not in earlier generations. If the earlier generations have
    /// no spans and there is only one table, reuses the roll-up that it may have built.
    fn write_rollup(
        &mut self,
        prefix: &[u8],
        spans: &[HeadSpan<'_>],
        existing: &ExistingSpans,
        tables: &[&TenantSpans],
    ) {
        let mut builder = RollupBuilder::default();
        let maintained_rollup = match tables {
            [table] if !existing.has_spans => table.maintained_rollup(),
            _ => None,
        };
        if maintained_rollup.is_none() {
            for span in spans {
                if !(existing.contains_trace(&span.trace_id) && existing.contains(&span.decode())) {
                    span.decode_row().add_to(&mut builder);
                }
            }
        }

        let counts = maintained_rollup.unwrap_or(builder.rollup());
        let levels = rollup::encode_levels(counts, spans.len() as u64, existing.has_spans);
        for (level, encoded) in levels.into_iter().enumerate() {
            if let Some(encoded) = encoded {
                self.put_data(rollup::rollup_key(prefix, 0, level), encoded);
            }
        }
    }
}

/// Splits sorted spans into traces, ordered by root service, root name and start time, because queries
/// usually select a service.
///
/// Queries also favor the newest traces. Large inputs are therefore first divided into time slices, newest
/// first, with as many slices as there are blocks per slice.
fn order_by_root<'a, 's>(all: &'a [HeadSpan<'s>]) -> impl Iterator<Item = &'a [HeadSpan<'s>]> {
    let root = |trace: &[HeadSpan<'s>]| {
        let root_span = trace.iter().find(|span| span.decode_row().fields.is_root).unwrap_or(&trace[0]);
        let row = root_span.decode_row();
        (row.service(), row.fields.name, root_span.start_ns())
    };
    let mut traces: Vec<_> =
        all.chunk_by(|a, b| a.trace_id == b.trace_id).map(|trace| (root(trace), trace)).collect();
    let bytes = all.iter().map(HeadSpan::estimated_size).sum::<usize>();
    // The square root of the expected block count, rounded.
    let slices = (4 * bytes / spans::TARGET_BLOCK_BYTES).isqrt().div_ceil(2).max(1);
    if slices > 1 {
        traces.sort_by_key(|((_, _, start_ns), _)| Reverse(*start_ns));
    }
    let traces_per_slice = traces.len().div_ceil(slices).max(1);
    traces.chunks_mut(traces_per_slice).for_each(|slice| slice.sort_by_key(|(root, _)| *root));
    traces.into_iter().map(|(_, trace)| trace)
}

/// Sorts spans by trace ID, start time and span ID, and removes exact duplicates, which come from client
/// retries.
pub fn sort_spans(spans: &mut Vec<SpanRecord>) {
    spans.sort_by(compare_spans);
    spans.dedup();
}

fn compare_spans(a: &SpanRecord, b: &SpanRecord) -> Ordering {
    (a.trace_id, a.start_ns, a.span_id)
        .cmp(&(b.trace_id, b.start_ns, b.span_id))
        .then_with(|| a.span.cmp(&b.span))
        .then_with(|| a.resource.cmp(&b.resource))
}

/// Like [`sort_spans`], for spans in memtables. Decodes only the spans with equal IDs and start times.
pub(super) fn sort_head_spans(spans: &mut Vec<HeadSpan<'_>>) {
    // The spans of each memtable are already in this order, so a stable sort only merges them.
    spans.sort_by_key(|span| u128::from_be_bytes(span.trace_id.0));
    let key = |span: &HeadSpan<'_>| (span.start_ns(), u64::from_be_bytes(span.span_id()));
    for trace in spans.chunk_by_mut(|a, b| a.trace_id == b.trace_id) {
        trace.sort_by(|a, b| key(a).cmp(&key(b)).then_with(|| compare_spans(&a.decode(), &b.decode())));
    }
    spans.dedup_by(|a, b| key(a) == key(b) && a.trace_id == b.trace_id && a.decode() == b.decode());
}

/// Returns the span tables of each tenant whose data is written to `class`.
fn tables_by_tenant(class: u8, job: &FlushJob) -> BTreeMap<&Tenant, Vec<&TenantSpans>> {
    let mut tenants: BTreeMap<&Tenant, Vec<&TenantSpans>> = BTreeMap::new();
    for memtable in &job.memtables {
        for (tenant_id, table) in &memtable.tables.traces.spans {
            let Some(tenant) = job.names.tenants.get(tenant_id) else { continue };
            if job.classes.get(tenant) == Some(&class) {
                tenants.entry(tenant).or_default().push(table);
            }
        }
    }
    tenants
}
