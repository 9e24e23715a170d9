//! The unflushed spans of one shard and window: a list of [segments](super::segment) for each tenant.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::hash::BuildHasher;
use std::sync::Arc;

use foldhash::HashSet;
use foldhash::quality::FixedState;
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
/// The memory of a span's hash, with its control byte and the slots that a hash table keeps free.
const BYTES_PER_HASH: usize = 6;

/// The trace data of a memtable.
#[derive(Clone, Default)]
pub(crate) struct SpanTable {
    /// Spans by tenant.
    pub(crate) spans: FastMap<u32, Arc<SpanSegments>>,
    /// Long spans by tenant. They are also in `spans`.
    pub(crate) long_spans: BTreeMap<u32, Vec<LongSpan>>,
    /// The catalog records of the spans.
    pub(crate) catalog: CatalogBuilder,
    /// The [`identity_hash`] of each span.
    span_hashes: HashSet<u32>,
    /// Allocated memory in bytes, excluding the catalog and the hashes.
    pub(crate) bytes: usize,
}

/// Hashes the IDs and times of a tenant's span.
fn identity_hash(tenant: u32, span: &SpanView<'_>) -> u32 {
    let ids = (u128::from_le_bytes(span.trace_id.0), u64::from_le_bytes(span.span_id));
    FixedState::default().hash_one((tenant, ids, span.start_ns, span.end_ns)) as u32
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
            self.span_hashes.insert(identity_hash(tenant, span));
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

    /// Returns `false` if the table certainly has no copy of a span.
    pub(crate) fn may_contain(&self, tenant: u32, span: &SpanView<'_>) -> bool {
        self.span_hashes.contains(&identity_hash(tenant, span))
    }

    /// Returns the memory usage in bytes, excluding the catalog.
    #[inline]
    pub(crate) fn total_bytes(&self) -> usize {
        self.bytes + self.span_hashes.capacity() * BYTES_PER_HASH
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
