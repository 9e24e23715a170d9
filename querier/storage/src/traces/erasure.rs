//! Finds erased traces in a generation, and removes them from its roll-ups and catalog records.
//!
//! Span blocks lose erased traces in the same way as sampled ones. Unlike sampling, an erasure must also leave no
//! counts and no names behind.

use std::collections::BTreeMap;

use tricord_model::{Seq, Tenant, TraceId};

use super::rollup::{ExistingSpans, RollupBuilder};
use crate::catalog::{CatalogBuilder, ONLY_TENANT, resource_key};
use crate::generation::{CompactionInput, CompactionWriter, GenerationReader};
use crate::manifest::ManifestEntry;
use crate::tombstone::PendingSampling;
use crate::{Error, keys};

impl GenerationReader<'_> {
    /// Returns whether the trace index has one of the traces, even if sampling has dropped its spans.
    pub(crate) fn indexes_any_trace<'i>(
        &self,
        ids: impl IntoIterator<Item = &'i TraceId>,
    ) -> Result<bool, Error> {
        for id in ids {
            if self.get(keys::INDEX, &keys::trace(self.prefix(), id))?.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Derives catalog records from the spans that are not erased.
    pub(crate) fn derive_unerased_records(
        &self,
        erasures: &PendingSampling,
        catalog: &mut CatalogBuilder,
    ) -> Result<(), Error> {
        self.scan_span_blocks(None, 0, u64::MAX, &mut |spans| {
            let mut records = BTreeMap::new();
            for span in spans.iter().filter(|span| !erasures.erases(&span.trace_id)) {
                let record = *records
                    .entry(&span.resource[..])
                    .or_insert_with(|| catalog.resource_record(ONLY_TENANT, &resource_key(&span.resource)));
                catalog.add_time(record, span.start_ms());
            }
            Ok(true)
        })
    }
}

impl CompactionInput<'_> {
    /// Returns the erasures that the compaction applies to a tenant's spans in one source.
    pub(crate) fn pending_erasures(&self, tenant: &Tenant, source: &ManifestEntry) -> PendingSampling {
        PendingSampling::from_erasures(self.tombstones, tenant, source.deletes_applied_through)
    }
}

impl CompactionWriter<'_, '_> {
    /// Counts the erased spans of each window as the roll-ups of the sources have counted them. The roll-ups cannot
    /// be rebuilt from the remaining spans, because they also count the spans that sampling has dropped.
    pub(super) fn count_erased_spans(
        &self,
        input: &CompactionInput<'_>,
        tenant: &Tenant,
    ) -> Result<BTreeMap<usize, RollupBuilder>, Error> {
        let mut counts: BTreeMap<usize, RollupBuilder> = BTreeMap::new();
        // A span that is written again after its erasure is also counted again.
        let mut seen_by_erasure: BTreeMap<Option<Seq>, ExistingSpans> = BTreeMap::new();

        for source in input.sources {
            let erasures = input.pending_erasures(tenant, &source.1);
            input.reader(*source, tenant).visit_traces(&erasures.erased_traces(), &mut |spans| {
                for span in &spans {
                    if seen_by_erasure.entry(erasures.erasure_seq(&span.trace_id)).or_default().insert(span) {
                        counts.entry(self.range.window_index(span.start_ms())).or_default().add(span);
                    }
                }
                Ok(true)
            })?;
        }
        Ok(counts)
    }
}
