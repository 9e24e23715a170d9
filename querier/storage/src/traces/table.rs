//! The in-memory spans of one shard and window, grouped by tenant and trace.
//!
//! A [`SpanRecord`](tricord_model::SpanRecord) is larger than many span messages, so the table stores each
//! span as a compact row (`rows`) and keeps no reference to its WAL entry. A row omits the parts that spans
//! share: the trace ID, the span name (`names`), and the resource and scope (`shared_contexts`). Readers
//! select and sort [`HeadSpan`] references, and decode only the spans that they need (`head_span`).

mod head_span;
mod names;
mod rows;
mod shared_contexts;
mod snapshot;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use smallvec::SmallVec;
use tricord_model::{SpanContextView, SpanView, TraceId};

use super::long_spans::LongSpan;
use super::rollup::{RollupBuilder, RollupFields, RollupResolution, SpanRollup};
use super::sizes::hash_table_bytes;
use crate::catalog::CatalogBuilder;
use crate::metrics::registry::FastMap;
pub(super) use head_span::HeadSpan;
use head_span::{DecodedRow, write_row_body};
use names::NameDictionary;
use rows::SpanRows;
use shared_contexts::ContextDictionary;
pub(super) use snapshot::HeadSnapshot;

/// The maximum number of spans in a trace that are searched for duplicates. If a trace has more, the tenant
/// has no in-memory roll-up, because it might count a span twice.
const MAX_DEDUP_SPANS: usize = 1024;
/// The number of spans from which a tenant's roll-up is maintained. With fewer spans, nearly every span has a
/// group of its own, so the roll-up would be larger than the spans and no faster to read.
const MIN_ROLLUP_SPANS: u32 = 2048;

/// The trace data of a memtable.
#[derive(Clone, Default)]
pub(crate) struct SpanTable {
    /// Spans by tenant. The values are boxed, because a B-tree node allocates space for eleven of them.
    pub(crate) spans: BTreeMap<u32, Box<TenantSpans>>,
    /// Long spans by tenant. They are also in `spans`.
    pub(super) long_spans: BTreeMap<u32, Vec<LongSpan>>,
    /// The catalog records of the spans.
    pub(crate) catalog: CatalogBuilder,
    /// Allocated memory in bytes, excluding the catalog.
    pub(crate) bytes: usize,
}

impl SpanTable {
    /// Appends spans that have the same context. Skips the spans that it recognizes as duplicates.
    pub(super) fn push(&mut self, tenant: u32, context: &SpanContextView<'_>, spans: &[SpanView<'_>]) {
        let bytes_before = self.spans.get(&tenant).map_or(0, |table| table.bytes());
        let table = self.spans.entry(tenant).or_default();
        let catalog = &mut self.catalog;
        let (context_id, record) =
            table.contexts.intern(context, |resource| catalog.resource_record(tenant, resource));
        for span in spans {
            if !table.push(context_id, span) {
                continue;
            }
            catalog.add_time(record, (span.start_ns / 1_000_000) as i64);
            if let Some(long_span) = LongSpan::new(span.trace_id, span.start_ns, span.end_ns) {
                self.long_spans.entry(tenant).or_default().push(long_span);
                self.bytes += size_of::<LongSpan>();
            }
        }
        self.bytes = (self.bytes + table.bytes()).saturating_sub(bytes_before);
    }
}

/// A span in the list of its trace.
#[derive(Clone, Copy)]
struct TraceEntry {
    /// Half of the span ID, folded with the other half. It rules out most duplicates without reading a row.
    id_tag: u32,
    row: u32,
}

type TraceEntries = SmallVec<[TraceEntry; 2]>;

/// The spans of one tenant in a memtable.
#[derive(Clone, Default)]
pub(crate) struct TenantSpans {
    traces: FastMap<TraceId, TraceEntries>,
    /// The memory that the values of `traces` have allocated, in bytes.
    trace_entry_bytes: usize,
    rows: SpanRows,
    names: NameDictionary,
    contexts: ContextDictionary,
    /// Whether a trace has more than [`MAX_DEDUP_SPANS`] spans.
    may_have_duplicates: bool,
    /// The counts of all rows, if there are at least [`MIN_ROLLUP_SPANS`] and none can be a duplicate.
    rollup_builder: Option<Box<RollupBuilder>>,
}

impl TenantSpans {
    /// Appends a span, or returns `false` if it is a duplicate.
    fn push(&mut self, context_id: u32, span: &SpanView<'_>) -> bool {
        let fields = RollupFields::parse(span.span, &span.trace_id);
        let name_id = self.names.intern(fields.name);
        let write_body = |out: &mut Vec<u8>| write_row_body(span, &fields, context_id, name_id, out);
        let row = self.rows.push(span.span_id, span.start_ns, write_body);

        let id = u64::from_le_bytes(span.span_id);
        let id_tag = (id ^ (id >> 32)) as u32;
        let trace = self.traces.entry(span.trace_id).or_default();
        let rows = &mut self.rows;
        if trace.len() > MAX_DEDUP_SPANS {
            (self.may_have_duplicates, self.rollup_builder) = (true, None);
        } else if trace.iter().any(|entry| entry.id_tag == id_tag && rows.get(entry.row) == rows.get(row)) {
            rows.pop();
            return false;
        }

        let heap_capacity = |trace: &TraceEntries| if trace.spilled() { trace.capacity() } else { 0 };
        let capacity_before = heap_capacity(trace);
        trace.push(TraceEntry { id_tag, row });
        self.trace_entry_bytes += (heap_capacity(trace) - capacity_before) * size_of::<TraceEntry>();

        if let Some(builder) = &mut self.rollup_builder {
            builder.count(&self.contexts.get(context_id).service, &fields, span.start_ns, span.end_ns);
        } else if self.rows.count() == MIN_ROLLUP_SPANS && !self.may_have_duplicates {
            self.rollup_builder = Some(Box::new(self.count_rows(RollupBuilder::default(), None)));
        }
        true
    }

    /// Returns the allocated memory in bytes.
    fn bytes(&self) -> usize {
        size_of::<Self>()
            + hash_table_bytes::<(TraceId, TraceEntries)>(self.traces.capacity())
            + self.trace_entry_bytes
            + self.rows.bytes()
            + self.names.bytes()
            + self.contexts.bytes()
            + self.rollup_builder.as_ref().map_or(0, |builder| builder.bytes())
    }

    /// Iterates over the trace IDs, in no particular order.
    pub(super) fn trace_ids(&self) -> impl Iterator<Item = TraceId> {
        self.traces.keys().copied()
    }

    pub(super) fn contains_trace(&self, id: &TraceId) -> bool {
        self.traces.contains_key(id)
    }

    /// Iterates over the spans of a trace, in order of arrival.
    pub(super) fn trace(&self, trace_id: TraceId) -> impl Iterator<Item = HeadSpan<'_>> {
        let entries = self.traces.get(&trace_id).map_or(&[][..], |entries| entries.as_slice());
        entries.iter().map(move |entry| HeadSpan::new(self, trace_id, self.rows.get(entry.row)))
    }

    /// Iterates over all spans, in order of trace ID.
    pub(super) fn iter(&self) -> impl Iterator<Item = HeadSpan<'_>> {
        self.sorted_trace_ids().into_iter().flat_map(move |id| self.trace(id))
    }

    fn sorted_trace_ids(&self) -> Vec<TraceId> {
        let mut ids: Vec<TraceId> = self.trace_ids().collect();
        ids.sort_unstable_by_key(|id| u128::from_be_bytes(id.0));
        ids
    }

    /// Returns the roll-up at full resolution, if the table maintains it.
    pub(super) fn maintained_rollup(&self) -> Option<&SpanRollup> {
        self.rollup_builder.as_deref().map(RollupBuilder::rollup)
    }

    /// Returns the roll-up at `resolution`. Returns `None` if roll-ups do not have that resolution, or if a
    /// span might be counted twice.
    pub(super) fn rollup(&self, resolution: &RollupResolution) -> Option<SpanRollup> {
        if self.may_have_duplicates {
            return None;
        }
        if let Some(rollup) = self.maintained_rollup() {
            return rollup.project(resolution);
        }
        let builder = RollupBuilder::with_resolution(resolution)?;
        Some(self.count_rows(builder, resolution.service.as_deref()).into_rollup())
    }

    /// Adds the spans of `service`, or of all services, to `builder`.
    fn count_rows(&self, mut builder: RollupBuilder, service: Option<&str>) -> RollupBuilder {
        for index in 0..self.rows.count() {
            let row = DecodedRow::new(self, self.rows.get(index));
            if service.is_none_or(|service| service == row.service()) {
                row.add_to(&mut builder);
            }
        }
        builder
    }
}
