//! The in-memory spans of one window, grouped by trace.

use std::collections::BTreeMap;

use tricord_model::{SpanRecord, TraceId};

use super::long_spans::LongSpan;
use super::rollup::RollupBuilder;
use crate::catalog::CatalogBuilder;
use crate::metrics::registry::FastMap;

/// Memory per span in addition to its encoded message.
const SPAN_OVERHEAD_BYTES: usize = 256;
/// The maximum number of spans in a trace that are searched for duplicates. If a trace has more, the tenant's
/// in-memory roll-up is discarded, because it might count a span twice.
const MAX_DEDUP_SPANS: usize = 1024;

/// The trace data of a memtable.
#[derive(Clone, Default)]
pub(crate) struct SpanTable {
    /// Spans by tenant and trace.
    pub(crate) spans: BTreeMap<u32, FastMap<TraceId, Vec<SpanRecord>>>,
    /// The roll-up of each tenant's deduplicated spans, or `None` if a trace was too large to deduplicate.
    pub(crate) rollup_builders: BTreeMap<u32, Option<RollupBuilder>>,
    /// Long spans by tenant. They are also in `spans`.
    pub(super) long_spans: BTreeMap<u32, Vec<LongSpan>>,
    /// The catalog records of the spans.
    pub(crate) catalog: CatalogBuilder,
    /// Estimated memory usage in bytes, excluding the catalog.
    pub(crate) bytes: usize,
}

impl SpanTable {
    /// Appends a span.
    pub(crate) fn push(&mut self, tenant: u32, span: SpanRecord) {
        self.bytes += SPAN_OVERHEAD_BYTES + span.span.len();
        let record = self.catalog.resource_record(tenant, &span.resource);
        self.catalog.add_time(record, span.start_ms());
        if let Some(long_span) = LongSpan::from_record(&span) {
            self.long_spans.entry(tenant).or_default().push(long_span);
        }
        let trace = self.spans.entry(tenant).or_default().entry(span.trace_id).or_default();
        let rollup_builder =
            self.rollup_builders.entry(tenant).or_insert_with(|| Some(RollupBuilder::default()));
        if trace.len() > MAX_DEDUP_SPANS {
            *rollup_builder = None;
        }
        // Compare the IDs first, which is cheap and rules out most spans.
        let is_duplicate = |trace: &[SpanRecord]| {
            let id = u64::from_ne_bytes(span.span_id);
            trace.iter().any(|existing| u64::from_ne_bytes(existing.span_id) == id && *existing == span)
        };
        if let Some(builder) = rollup_builder.as_mut().filter(|_| !is_duplicate(trace)) {
            builder.add(&span);
        }
        trace.push(span);
    }
}
