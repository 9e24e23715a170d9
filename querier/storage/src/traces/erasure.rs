//! Finds erased traces in a generation, and removes them from its roll-ups and catalog records.
//!
//! Span blocks lose erased traces in the same way as sampled ones. Unlike sampling, an erasure must also leave no
//! counts and no names behind.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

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

    /// Derives the catalog records of the resources of erased spans from their remaining spans. Returns the keys of
    /// those records, including the ones that have no spans left. If there are any, `derives_all` adds all other
    /// records too.
    pub(crate) fn derive_erased_records(
        &self,
        erasures: &PendingSampling,
        catalog: &mut CatalogBuilder,
        derives_all: bool,
    ) -> Result<BTreeSet<Arc<[u8]>>, Error> {
        let mut erased_keys = BTreeSet::new();
        self.visit_traces(&erasures.erased_traces(), &mut |spans| {
            erased_keys.extend(spans.iter().map(|span| resource_key(&span.resource)));
            Ok(true)
        })?;
        if erased_keys.is_empty() {
            return Ok(erased_keys);
        }

        self.scan_span_blocks(None, 0, u64::MAX, &mut |spans| {
            let mut records = BTreeMap::new();
            for span in spans.iter().filter(|span| !erasures.erases(&span.trace_id)) {
                let record = *records.entry(&span.resource[..]).or_insert_with(|| {
                    let key = resource_key(&span.resource);
                    (derives_all || erased_keys.contains(&key))
                        .then(|| catalog.resource_record(ONLY_TENANT, &key))
                });
                if let Some(record) = record {
                    catalog.add_time(record, span.start_ms());
                }
            }
            Ok(true)
        })?;
        Ok(erased_keys)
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
