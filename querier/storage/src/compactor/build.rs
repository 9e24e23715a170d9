//! Writes the output files of a compaction, shard by shard and tenant by tenant.

use tricord_model::{Signal as CatalogSignal, Tenant};

use super::plan::{CompactionPlan, ShardSources, max_flushed_seq};
use super::retention::has_tenant_expired;
use super::rules::{due_rules, expired_rule_tombstones};
use crate::catalog::encoding::{decode_key, encode, visit_records};
use crate::generation::sst_writer::RollingSstWriter;
use crate::generation::{CompactionInput, CompactionWriter};
use crate::keys::{self, KeySection};
use crate::manifest::{ManifestEntry, encode_manifest_entry};
use crate::signal::{RecordCounts, Signal};
use crate::store_core::StoreCore;
use crate::{Error, profiles};

/// The files of a compaction, complete but not yet ingested.
pub(super) struct CompactionOutput<'a> {
    pub(super) index: RollingSstWriter<'a>,
    pub(super) data: RollingSstWriter<'a>,
    /// The new manifest entry for each shard of the plan.
    pub(super) manifest: Vec<ManifestEntry>,
    pub(super) duplicate_samples: u64,
    pub(super) deleted_samples: u64,
}

impl<'a> CompactionWriter<'a, '_> {
    /// Writes all data, and returns the manifest entry of each shard.
    pub(super) fn write_data(
        &mut self,
        core: &StoreCore,
        plan: &CompactionPlan,
    ) -> Result<Vec<ManifestEntry>, Error> {
        let mut manifest = Vec::new();
        for shard_sources in &plan.shards {
            let mut entry = ManifestEntry {
                class: self.generation.class,
                number: self.generation.number,
                through: max_flushed_seq(&shard_sources.sources),
                deletes_applied_through: shard_sources.deletes_applied_through(),
                records: RecordCounts::default(),
                window_count: self.range.windows,
                is_compacted: true,
                cold: None,
            };
            let source_records: RecordCounts =
                shard_sources.sources.iter().map(|(_, source)| source.records).sum();

            // A month has only metrics, so its many windows need not be searched for spans.
            let has_month =
                entry.is_month() || shard_sources.sources.iter().any(|(_, source)| source.is_month());

            let input = &shard_sources.open(core);
            for tenant in shard_sources.tenants(core)? {
                if has_tenant_expired(core, shard_sources, &tenant, plan.now_ms) {
                    self.dropped_spans += self.count_spans(input, &tenant)?;
                    continue;
                }

                let split = shard_sources.split_at_deletion(&tenant);
                if let Some((deleted, later)) = &split {
                    self.dropped_spans += self.count_spans(&deleted.open(core), &tenant)?;
                    if !later.tenants(core)?.contains(&tenant) {
                        continue;
                    }
                }

                let later_input = split.as_ref().map(|(_, later)| later.open(core));
                let input = later_input.as_ref().unwrap_or(input);

                self.index.roll_if_full()?;
                self.data.roll_if_full()?;

                let rules = due_rules(core, shard_sources, &tenant, plan.now_ms);
                entry.records[Signal::Metrics] += self.compact_series(input, &tenant, &rules)?;

                // Spans are copied without deduplication, so their count changes only by `dropped_spans`.
                let sampled_until_ms = shard_sources.handle.state.read().tombstones.sampled_until(&tenant);
                if !has_month {
                    self.compact_spans(input, &tenant, sampled_until_ms)?;
                }
                entry.records[Signal::Traces] = source_records[Signal::Traces];

                let expired =
                    expired_rule_tombstones(core, shard_sources, &tenant, self.range.end_ms(), plan.now_ms)?;
                entry.records[Signal::Logs] += self.compact_logs(input, &tenant, &expired)?;

                entry.records[Signal::Profiles] += profiles::compact::compact(input, &tenant, self)?;
                self.compact_catalog(input, &tenant)?;
            }

            let dropped_spans = std::mem::take(&mut self.dropped_spans);
            entry.records[Signal::Traces] = entry.records[Signal::Traces].saturating_sub(dropped_spans);
            manifest.push(entry);
        }

        self.index.finish_file()?;
        self.data.finish_file()?;
        Ok(manifest)
    }

    /// Writes all data, and then the manifest entries that commit it, which go into a separate file.
    pub(super) fn build(
        mut self,
        core: &StoreCore,
        plan: &CompactionPlan,
    ) -> Result<CompactionOutput<'a>, Error> {
        let manifest = self.write_data(core, plan)?;
        for (shard_sources, entry) in plan.shards.iter().zip(&manifest) {
            let value = encode_manifest_entry(entry, &self.replaced_generations(shard_sources));
            self.data.put(keys::manifest_entry(self.generation, shard_sources.handle.id), value);
        }
        let Self { index, data, duplicate_samples, deleted_samples, .. } = self;
        Ok(CompactionOutput { index, data, manifest, duplicate_samples, deleted_samples })
    }

    /// Returns the highest source generation number for each window. A month that is being split is replaced
    /// only by its first day.
    fn replaced_generations(&self, shard_sources: &ShardSources) -> Vec<u32> {
        let mut replaced = vec![0; usize::from(self.range.windows)];
        for (window_ms, entry) in &shard_sources.sources {
            if *window_ms >= self.range.start_ms
                && let Some(highest) = replaced.get_mut(self.range.window_index(*window_ms))
            {
                *highest = entry.number.max(*highest);
            }
        }
        replaced
    }

    /// Writes a tenant's catalog. Call this after its series, logs and profiles were compacted, which adds their
    /// records without the deleted data. The records of spans are copied, so they outlast sampling, unless
    /// their resource has erased spans.
    fn compact_catalog(&mut self, input: &CompactionInput<'_>, tenant: &Tenant) -> Result<(), Error> {
        let mut catalog = std::mem::take(&mut self.catalog);
        for source in input.sources {
            let reader = input.reader(*source, tenant);
            let stored = reader.stored_catalog()?;
            let erasures = input.pending_erasures(tenant, &source.1);

            let erased_keys = reader.derive_erased_records(&erasures, &mut catalog, stored.is_none())?;
            if stored.is_none() && erased_keys.is_empty() {
                reader.derive_span_records(&mut catalog, &|| Ok(()))?;
            }

            let Some(stored) = stored else { continue };
            reader.attribute_corruption(visit_records(&stored, &mut |key, buckets| {
                let is_copied = decode_key(key)?.0 == CatalogSignal::Traces;
                if is_copied && !erased_keys.contains(key) {
                    catalog.add_record(key, buckets);
                }
                Ok(())
            }))?;
        }

        let Some(value) = encode(&catalog) else { return Ok(()) };
        let prefix = keys::tenant(self.generation, input.shard, tenant);
        self.index.put(keys::section(&prefix, KeySection::Catalog), value);
        Ok(())
    }
}
