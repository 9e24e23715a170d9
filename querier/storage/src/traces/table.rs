//! The unflushed spans of one shard and window: a list of [segments](super::segment) for each tenant.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use tricord_model::{SpanView, Tenant};

use super::block::SpanContext;
use super::chunk::SpanChunk;
use super::long_spans::LongSpan;
use super::segment::SpanSegments;
use crate::catalog::CatalogBuilder;
use crate::fast_map::FastMap;
use crate::segments::DataSize;

/// A chunk is compressed only if its list stays below this size. The chunks of a larger list are usually sealed soon.
const SMALL_LIST_BYTES: usize = 16 << 10;

/// The trace data of a memtable.
#[derive(Clone, Default)]
pub(crate) struct SpanTable {
    /// Spans by tenant.
    pub(crate) spans: FastMap<u32, Arc<SpanSegments>>,
    /// Long spans by tenant. They are also in `spans`.
    pub(crate) long_spans: BTreeMap<u32, Vec<LongSpan>>,
    /// The catalog records of the spans.
    pub(crate) catalog: CatalogBuilder,
    /// Allocated memory in bytes, excluding the catalog.
    pub(crate) bytes: usize,
}

impl SpanTable {
    /// Appends spans that have the same context.
    pub(super) fn push(
        &mut self,
        tenant: u32,
        tenant_name: &Tenant,
        context: Arc<SpanContext>,
        spans: &[SpanView<'_>],
    ) {
        let record = self.catalog.resource_record(tenant, context.catalog_key());
        for span in spans {
            self.catalog.add_time(record, (span.start_ns / 1_000_000) as i64);
            if let Some(long_span) = LongSpan::new(span.trace_id, span.start_ns, span.end_ns) {
                self.long_spans.entry(tenant).or_default().push(long_span);
            }
        }

        let list = self.spans.entry(tenant).or_default();
        let mut chunk = SpanChunk::new(context, spans);
        if list.memory_bytes() + chunk.uncompressed_bytes() < SMALL_LIST_BYTES {
            chunk.compress(tenant_name);
        }

        self.bytes += chunk.memory_bytes();
        list.push(chunk);
    }

    /// Iterates over the segment lists of all tenants.
    pub(crate) fn lists(&self) -> impl Iterator<Item = &Arc<SpanSegments>> {
        self.spans.values()
    }

    /// Updates `bytes` after segments were sealed or merged.
    pub(crate) fn refresh_bytes(&mut self) {
        let long_spans = self.long_spans.values().map(|spans| size_of_val(spans.as_slice()));
        self.bytes = self.lists().map(|list| list.memory_bytes()).chain(long_spans).sum();
    }
}
