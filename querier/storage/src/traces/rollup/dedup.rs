//! Finds the spans that a window's generations already contain, so that roll-ups do not count them twice.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::atomic::AtomicU64;

use foldhash::quality::RandomState;
use tricord_model::codec::Writer;
use tricord_model::{SpanRecord, Tenant, TraceId};
use xxhash_rust::xxh3::xxh3_128;

use super::super::block::{SpanRow, SpanRows};
use super::super::spans::estimated_size;
use super::FINEST_LEVEL;
use crate::Error;
use crate::generation::{DiskReadContext, FlushJob, GenerationReader, ReadCache};
use crate::tombstone::PendingSampling;
use crate::traces::table::SpanTable;

/// If the stored spans of the traces exceed this size, deduplication is abandoned and queries read spans
/// instead of roll-ups.
const MAX_EXISTING_BYTES: usize = 64 << 20;

/// The stored spans of a set of traces. A flush holds one of these for each shard and tenant, so a span is
/// represented only by a 128-bit hash.
#[derive(Debug, Default)]
pub(crate) struct ExistingSpans {
    /// The traces that have stored spans.
    traces: HashSet<TraceId, RandomState>,
    span_hashes: HashSet<u128, RandomState>,
    /// Whether any of the generations has spans.
    pub(crate) has_spans: bool,
    /// Whether cold generations, which were not read, may have further spans.
    pub(crate) omits_cold: bool,
}

impl ExistingSpans {
    pub(crate) fn is_empty(&self) -> bool {
        self.span_hashes.is_empty()
    }

    /// Returns whether an identical span is already stored.
    pub(crate) fn contains(&self, span: &SpanRecord) -> bool {
        self.traces.contains(&span.trace_id) && self.span_hashes.contains(&hash_span(span))
    }

    /// Like [`ExistingSpans::contains`], for one of `rows`.
    pub(crate) fn contains_row(&self, rows: &SpanRows, row: &SpanRow) -> bool {
        self.traces.contains(&row.trace_id) && self.contains(&rows.record(row))
    }

    /// Adds a span, and returns whether it is new.
    pub(crate) fn insert(&mut self, span: &SpanRecord) -> bool {
        self.traces.insert(span.trace_id);
        self.span_hashes.insert(hash_span(span))
    }

    /// Reads the stored spans of the given traces. Returns `None` if they exceed [`MAX_EXISTING_BYTES`].
    /// Omits the erased spans of each generation, because its roll-up will lose their counts.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if stored data is corrupt.
    fn read(
        readers: &[(GenerationReader<'_>, PendingSampling)],
        ids: &BTreeSet<TraceId>,
    ) -> Result<Option<Self>, Error> {
        let mut existing = Self { has_spans: !readers.is_empty(), ..Self::default() };
        let mut bytes = 0;

        for (reader, erasures) in readers {
            let is_complete = reader.visit_traces(ids, &mut |spans| {
                for span in spans.into_iter().filter(|span| !erasures.erases(&span.trace_id)) {
                    bytes += estimated_size(&span);
                    existing.insert(&span);
                }
                Ok(bytes <= MAX_EXISTING_BYTES)
            })?;
            if !is_complete {
                return Ok(None);
            }
        }
        Ok(Some(existing))
    }

    /// Reads the stored spans of a flush job's traces, by tenant. Omits the tenants for which no roll-up can
    /// be written.
    pub(crate) fn for_flush(
        context: DiskReadContext<'_>,
        job: &FlushJob,
        tables: &[&SpanTable],
    ) -> BTreeMap<Tenant, Self> {
        let tenant_ids: BTreeSet<&u32> = tables.iter().flat_map(|table| table.spans.keys()).collect();
        let tenants = tenant_ids.into_iter().filter_map(|tenant_id| job.tenants.get(tenant_id));
        tenants
            .filter_map(|tenant| Some((tenant.clone(), Self::for_tenant(context, job, tables, tenant)?)))
            .collect()
    }

    /// Reads the spans that the window's earlier generations have for a tenant's traces in the job. Returns
    /// `None` if one of the generations has no roll-up, because queries could then not use a new roll-up
    /// either.
    fn for_tenant(
        context: DiskReadContext<'_>,
        job: &FlushJob,
        tables: &[&SpanTable],
        tenant: &Tenant,
    ) -> Option<Self> {
        let cache = ReadCache::new(0, 0);
        let bytes = AtomicU64::new(0);
        let mut readers = Vec::new();
        for generation in &job.existing_generations {
            // The caller holds the flush lock, so it must not wait for timeouts.
            if generation.1.cold.is_some() && context.cold?.connection.get()?.bucket.has_outage() {
                return None;
            }

            let reader = GenerationReader::new(context, &cache, *generation, job.shard, tenant, &bytes);
            let window_index =
                generation.1.is_compacted.then(|| (job.window_ms - generation.0) / job.window_len_ms.max(1));
            // Corruption only disables the roll-up here. The queries that need the data report it.
            let rollup =
                reader.rollup(window_index.map(|window_index| window_index as u16), FINEST_LEVEL).ok()??;
            if rollup.groups.is_empty() {
                continue;
            }

            // Write no roll-up if an earlier generation has a different retention class. That generation
            // could expire first, and a span that only its roll-up counts would then no longer be counted.
            if job.classes.get(tenant) != Some(&generation.1.class) {
                return None;
            }

            let applied_through = generation.1.deletes_applied_through;
            readers.push((reader, PendingSampling::from_erasures(&job.tombstones, tenant, applied_through)));
        }
        if readers.is_empty() {
            return Some(Self::default());
        }

        let traces = tables.iter().flat_map(|table| &table.spans);
        let tenant_traces = traces.filter(|(tenant_id, _)| job.tenants.get(*tenant_id) == Some(tenant));
        Self::read(&readers, &tenant_traces.flat_map(|(_, traces)| traces.trace_ids()).collect()).ok()?
    }
}

fn hash_span(span: &SpanRecord) -> u128 {
    let mut encoded = Vec::with_capacity(2 * (span.span.len() + span.resource.len()));
    let out = &mut Writer::new(&mut encoded);
    span.encode_span(out);
    out.bytes(&span.resource);
    out.str(&span.resource_schema_url);
    out.bytes(&span.scope);
    out.str(&span.scope_schema_url);
    xxh3_128(&encoded)
}
