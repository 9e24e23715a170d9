//! Flushes spans: writes the span blocks, the trace index and the roll-up.

use std::cmp::{Ordering, Reverse};
use std::collections::{BTreeMap, BTreeSet};

use tricord_model::codec::Writer as Out;
use tricord_model::{SpanRecord, Tenant, TraceId, protobuf};

use super::block::{self, Cut};
use super::long_spans::LongSpan;
use super::rollup::{self, Counter, Known, service};
use super::spans;
use crate::Error;
use crate::window::flush::{Job, Writer};
use crate::window::keys::{self, Section};

/// Writes the job's spans that belong to the writer's retention class, and returns their count.
pub(super) fn flush(job: &Job, to: &mut Writer) -> Result<u64, Error> {
    let mut count = 0;
    for (tenant, spans) in by_tenant(to.of.class, job) {
        let prefix = keys::tenant(to.of, job.shard, &tenant);
        to.write_spans(&prefix, &spans)?;
        count += spans.len() as u64;
        if let Some(known) = job.known_spans.get(&tenant) {
            to.write_rollup(&prefix, &spans, known, counted(job, &tenant));
        }
    }
    Ok(count)
}

impl Writer {
    fn write_spans(&mut self, prefix: &[u8], all: &[&SpanRecord]) -> Result<(), Error> {
        let mut traces: Vec<(TraceId, u32)> = Vec::new();
        let (mut block, mut failed, mut long_spans) = (Vec::new(), Vec::new(), BTreeSet::new());
        let (mut bytes, mut number, mut cut) = (0, 0, Cut::default());
        for trace in by_root(all) {
            traces.push((trace[0].trace_id, number));
            for (span, left) in trace.iter().copied().zip((0..trace.len()).rev()) {
                bytes += spans::size(span);
                block.push(span);
                if let Some(long) = LongSpan::from_record(span) {
                    long_spans.insert(long);
                }
                // End a block at a trace boundary, unless a large trace makes it twice the target size.
                if bytes >= if left == 0 { spans::BLOCK_BYTES } else { 2 * spans::BLOCK_BYTES } {
                    cut.behind = left > 0;
                    self.put_block(prefix, number, &block, cut, &mut failed)?;
                    block.clear();
                    (bytes, number, cut) = (0, number + 1, Cut { before: left > 0, behind: false });
                }
            }
        }
        if !block.is_empty() {
            self.put_block(prefix, number, &block, cut, &mut failed)?;
        }
        self.put_failed(prefix, &failed, all.len())?;
        for long in long_spans {
            self.put_index(long.key(prefix), Vec::new());
        }
        traces.sort_unstable();
        for (id, first) in traces {
            let mut value = Vec::new();
            Out::new(&mut value).u64(u64::from(first));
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
        cut: Cut,
        failed: &mut Vec<&'s SpanRecord>,
    ) -> Result<(), Error> {
        let encoded = block::encode(spans, cut)?;
        failed.extend(encoded.failed.iter().map(|at| spans[*at as usize]));
        self.put_index(keys::block(prefix, Section::SpanFilters, number), encoded.filter);
        self.put_data(keys::block(prefix, Section::Spans, number), encoded.block);
        Ok(())
    }

    /// Writes the roll-up of the spans that are not in earlier generations. If those have no spans, reuses
    /// the counts from the memtable.
    fn write_rollup(
        &mut self,
        prefix: &[u8],
        spans: &[&SpanRecord],
        known: &Known,
        counted: Option<&Counter>,
    ) {
        let mut counter = Counter::default();
        let counter = match counted.filter(|_| !known.has_spans) {
            Some(counted) => counted,
            None => {
                spans.iter().filter(|span| !known.has(span)).for_each(|span| counter.add(span));
                &counter
            }
        };
        let levels = rollup::encode_all(counter.rollup(), spans.len() as u64, known.has_spans);
        for (level, encoded) in levels.into_iter().enumerate() {
            if let Some(encoded) = encoded {
                self.put_data(rollup::key(prefix, 0, level), encoded);
            }
        }
    }
}

/// Splits sorted spans into traces, ordered by root service, root name and start time, because queries
/// usually select a service.
///
/// Queries also favor the newest traces. Large inputs are therefore first divided into time slices, newest
/// first, with as many slices as there are blocks per slice.
fn by_root<'a, 's>(all: &'a [&'s SpanRecord]) -> impl Iterator<Item = &'a [&'s SpanRecord]> {
    let root = |trace: &[&'s SpanRecord]| {
        let top = trace.iter().find(|span| protobuf::bytes(&span.span, 4).is_empty()).unwrap_or(&trace[0]);
        (service(&top.resource), protobuf::text(&top.span, 5), top.start_ns)
    };
    let mut traces: Vec<_> =
        all.chunk_by(|a, b| a.trace_id == b.trace_id).map(|trace| (root(trace), trace)).collect();
    let bytes = all.iter().map(|span| spans::size(span)).sum::<usize>();
    // The square root of the expected block count, rounded.
    let slices = (4 * bytes / spans::BLOCK_BYTES).isqrt().div_ceil(2).max(1);
    if slices > 1 {
        traces.sort_by_key(|((_, _, start_ns), _)| Reverse(*start_ns));
    }
    let size = traces.len().div_ceil(slices).max(1);
    traces.chunks_mut(size).for_each(|slice| slice.sort_by_key(|(root, _)| *root));
    traces.into_iter().map(|(_, trace)| trace)
}

/// Sorts spans by trace ID, start time and span ID, and removes exact duplicates, which come from client
/// retries.
pub fn sort_spans(spans: &mut Vec<SpanRecord>) {
    spans.sort_by(order);
    spans.dedup();
}

fn order(a: &SpanRecord, b: &SpanRecord) -> Ordering {
    (a.trace_id, a.start_ns, a.span_id)
        .cmp(&(b.trace_id, b.start_ns, b.span_id))
        .then_with(|| a.span.cmp(&b.span))
        .then_with(|| a.resource.cmp(&b.resource))
}

/// Returns the span counts that the memtable kept for a tenant, if the job has exactly one memtable.
fn counted<'j>(job: &'j Job, tenant: &Tenant) -> Option<&'j Counter> {
    let [memtable] = &job.memtables[..] else { return None };
    let mut counts = memtable.tables.traces.counts.iter();
    counts.find(|(number, _)| job.names.tenants.get(number) == Some(tenant))?.1.as_ref()
}

/// Returns each tenant's spans, sorted and deduplicated as by [`sort_spans`]. Memtables already group them by
/// trace.
fn by_tenant(class: u8, job: &Job) -> BTreeMap<Tenant, Vec<&SpanRecord>> {
    let mut tenants: BTreeMap<Tenant, Vec<(&TraceId, &[SpanRecord])>> = BTreeMap::new();
    for memtable in &job.memtables {
        for (number, traces) in &memtable.tables.traces.spans {
            let Some(tenant) = job.names.tenants.get(number) else { continue };
            if job.classes.get(tenant) == Some(&class) {
                let of = tenants.entry(tenant.clone()).or_default();
                of.extend(traces.iter().map(|(id, spans)| (id, &spans[..])));
            }
        }
    }
    tenants.into_iter().map(|(tenant, traces)| (tenant, sorted(traces))).collect()
}

fn sorted<'j>(mut traces: Vec<(&TraceId, &'j [SpanRecord])>) -> Vec<&'j SpanRecord> {
    traces.sort_by_key(|(id, _)| *id);
    let mut all = Vec::with_capacity(traces.iter().map(|(_, spans)| spans.len()).sum());
    for parts in traces.chunk_by(|(a, _), (b, _)| a == b) {
        let first = all.len();
        all.extend(parts.iter().flat_map(|(_, spans)| *spans));
        all[first..].sort_by(|a, b| order(a, b));
    }
    all.dedup();
    all
}
