//! Flushes spans: writes the span blocks, the trace index and the roll-up.

use std::cmp::{Ordering, Reverse};
use std::collections::{BTreeMap, BTreeSet};

use tricord_model::codec::Writer as ByteWriter;
use tricord_model::{SpanRecord, Tenant, TraceId, protobuf};

use super::block::{self, BoundaryFlags};
use super::long_spans::LongSpan;
use super::rollup::{self, ExistingSpans, RollupBuilder, service_name};
use super::spans;
use crate::Error;
use crate::window::flush::{FlushJob, FlushWriter};
use crate::window::keys::{self, KeySection};

/// Writes the job's spans that belong to the writer's retention class, and returns their count.
pub(super) fn flush(job: &FlushJob, writer: &mut FlushWriter) -> Result<u64, Error> {
    let mut count = 0;
    for (tenant, spans) in spans_by_tenant(writer.generation.class, job) {
        let prefix = keys::tenant(writer.generation, job.shard, &tenant);
        writer.write_spans(&prefix, &spans)?;
        count += spans.len() as u64;
        if let Some(existing) = job.existing_spans.get(&tenant) {
            writer.write_rollup(&prefix, &spans, existing, find_head_rollup_builder(job, &tenant));
        }
    }
    Ok(count)
}

impl FlushWriter {
    fn write_spans(&mut self, prefix: &[u8], all: &[&SpanRecord]) -> Result<(), Error> {
        let mut traces: Vec<(TraceId, u32)> = Vec::new();
        let (mut block, mut error_spans, mut long_spans) = (Vec::new(), Vec::new(), BTreeSet::new());
        let (mut bytes, mut number, mut boundary) = (0, 0, BoundaryFlags::default());
        for trace in order_by_root(all) {
            traces.push((trace[0].trace_id, number));
            for (span, remaining) in trace.iter().copied().zip((0..trace.len()).rev()) {
                bytes += spans::estimated_size(span);
                block.push(span);
                if let Some(long_span) = LongSpan::from_record(span) {
                    long_spans.insert(long_span);
                }
                // End a block at a trace boundary, unless a large trace makes it twice the target size.
                if bytes
                    >= if remaining == 0 { spans::TARGET_BLOCK_BYTES } else { 2 * spans::TARGET_BLOCK_BYTES }
                {
                    boundary.continues_in_next = remaining > 0;
                    self.put_block(prefix, number, &block, boundary, &mut error_spans)?;
                    block.clear();
                    (bytes, number, boundary) = (
                        0,
                        number + 1,
                        BoundaryFlags { continues_previous: remaining > 0, continues_in_next: false },
                    );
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
        spans: &[&'s SpanRecord],
        boundary: BoundaryFlags,
        error_spans: &mut Vec<&'s SpanRecord>,
    ) -> Result<(), Error> {
        let encoded = block::encode(spans, boundary)?;
        error_spans.extend(encoded.error_indexes.iter().map(|index| spans[*index as usize]));
        self.put_index(keys::block(prefix, KeySection::SpanFilters, number), encoded.filter);
        self.put_data(keys::block(prefix, KeySection::Spans, number), encoded.block);
        Ok(())
    }

    /// Writes the roll-up of the spans that are not in earlier generations. If the earlier generations have
    /// no spans, reuses the roll-up that the memtable built.
    fn write_rollup(
        &mut self,
        prefix: &[u8],
        spans: &[&SpanRecord],
        existing: &ExistingSpans,
        head_builder: Option<&RollupBuilder>,
    ) {
        let mut builder = RollupBuilder::default();
        let builder = match head_builder.filter(|_| !existing.has_spans) {
            Some(head_builder) => head_builder,
            None => {
                spans.iter().filter(|span| !existing.contains(span)).for_each(|span| builder.add(span));
                &builder
            }
        };
        let levels = rollup::encode_levels(builder.rollup(), spans.len() as u64, existing.has_spans);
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
fn order_by_root<'a, 's>(all: &'a [&'s SpanRecord]) -> impl Iterator<Item = &'a [&'s SpanRecord]> {
    let root = |trace: &[&'s SpanRecord]| {
        let root_span =
            trace.iter().find(|span| protobuf::bytes(&span.span, 4).is_empty()).unwrap_or(&trace[0]);
        (service_name(&root_span.resource), protobuf::text(&root_span.span, 5), root_span.start_ns)
    };
    let mut traces: Vec<_> =
        all.chunk_by(|a, b| a.trace_id == b.trace_id).map(|trace| (root(trace), trace)).collect();
    let bytes = all.iter().map(|span| spans::estimated_size(span)).sum::<usize>();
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

/// Returns the roll-up builder that the memtable has for a tenant, if the job has exactly one memtable.
fn find_head_rollup_builder<'j>(job: &'j FlushJob, tenant: &Tenant) -> Option<&'j RollupBuilder> {
    let [memtable] = &job.memtables[..] else { return None };
    let mut builders = memtable.tables.traces.rollup_builders.iter();
    builders.find(|(tenant_id, _)| job.names.tenants.get(tenant_id) == Some(tenant))?.1.as_ref()
}

/// Returns each tenant's spans, sorted and deduplicated as by [`sort_spans`]. Memtables already group them by
/// trace.
fn spans_by_tenant(class: u8, job: &FlushJob) -> BTreeMap<Tenant, Vec<&SpanRecord>> {
    let mut tenants: BTreeMap<Tenant, Vec<(&TraceId, &[SpanRecord])>> = BTreeMap::new();
    for memtable in &job.memtables {
        for (tenant_id, traces) in &memtable.tables.traces.spans {
            let Some(tenant) = job.names.tenants.get(tenant_id) else { continue };
            if job.classes.get(tenant) == Some(&class) {
                let tenant_traces = tenants.entry(tenant.clone()).or_default();
                tenant_traces.extend(traces.iter().map(|(id, spans)| (id, &spans[..])));
            }
        }
    }
    tenants.into_iter().map(|(tenant, traces)| (tenant, sort_and_dedup(traces))).collect()
}

fn sort_and_dedup<'j>(mut traces: Vec<(&TraceId, &'j [SpanRecord])>) -> Vec<&'j SpanRecord> {
    traces.sort_by_key(|(id, _)| *id);
    let mut all = Vec::with_capacity(traces.iter().map(|(_, spans)| spans.len()).sum());
    for parts in traces.chunk_by(|(a, _), (b, _)| a == b) {
        let first = all.len();
        all.extend(parts.iter().flat_map(|(_, spans)| *spans));
        all[first..].sort_by(|a, b| compare_spans(a, b));
    }
    all.dedup();
    all
}
