//! Writes the output files of a compaction, shard by shard and tenant by tenant.

use std::sync::atomic::{AtomicBool, AtomicU64};

use super::ThrottleFn;
use super::files::RollingSstWriter;
use super::plan::{CompactionPlan, ShardSources, max_flushed_seq};
use crate::Error;
use crate::catalog::CatalogBuilder;
use crate::shard::ManifestEntry;
use crate::signal::{RecordCounts, SIGNALS, Signal};
use crate::store_core::StoreCore;
use crate::window::cache::ReadCache;
use crate::window::flush::encode_manifest_entry;
use crate::window::keys::{self, GenerationId};

/// The files of a compaction, complete but not yet ingested.
pub(super) struct CompactionOutput<'a> {
    pub(super) index: RollingSstWriter<'a>,
    pub(super) data: RollingSstWriter<'a>,
    /// The new manifest entry for each shard of the plan.
    pub(super) manifest: Vec<ManifestEntry>,
    pub(super) duplicate_samples: u64,
    pub(super) deleted_samples: u64,
}

/// Writes the output generation of a compaction.
pub(crate) struct CompactionWriter<'a, 'p> {
    pub(crate) core: &'a StoreCore,
    /// Whether dense columns may be written.
    pub(crate) writes_dense: &'a AtomicBool,
    pub(crate) plan: &'a CompactionPlan,
    /// The generation being written.
    pub(crate) generation: GenerationId,
    pub(crate) index: RollingSstWriter<'a>,
    pub(crate) data: RollingSstWriter<'a>,
    /// A disabled cache, because compaction reads everything only once.
    pub(crate) cache: ReadCache,
    /// Stored bytes read so far.
    pub(crate) bytes_read: AtomicU64,
    pub(crate) throttle_fn: ThrottleFn<'p>,
    /// The number of duplicate samples dropped.
    pub(crate) duplicate_samples: u64,
    /// The number of samples dropped by deletes.
    pub(crate) deleted_samples: u64,
    /// The number of spans that sampling or the deletion of an archive dropped in the current shard.
    pub(crate) dropped_spans: u64,
    /// The catalog records of the current shard and tenant.
    pub(crate) catalog: CatalogBuilder,
}

impl<'a, 'p> CompactionWriter<'a, 'p> {
    pub(super) fn new(
        core: &'a StoreCore,
        writes_dense: &'a AtomicBool,
        plan: &'a CompactionPlan,
        generation: GenerationId,
        throttle_fn: ThrottleFn<'p>,
    ) -> Result<Self, Error> {
        let dir = core.staging_dir();
        std::fs::create_dir_all(&dir).map_err(|error| Error::io("create directory", &dir, &error))?;
        let stem = dir.join(format!("merge-{}-{}", generation.window_ms, generation.number));

        Ok(Self {
            core,
            writes_dense,
            plan,
            generation,
            index: RollingSstWriter::new(
                &core.rocks,
                keys::INDEX,
                stem.clone(),
                core.config.work_buffer_bytes(),
            ),
            data: RollingSstWriter::new(&core.rocks, keys::DATA, stem, core.config.work_buffer_bytes()),
            cache: ReadCache::new(0, 0),
            bytes_read: AtomicU64::new(0),
            throttle_fn,
            duplicate_samples: 0,
            deleted_samples: 0,
            dropped_spans: 0,
            catalog: CatalogBuilder::default(),
        })
    }

    /// Writes all data, and returns the manifest entry of each shard.
    pub(super) fn write_data(&mut self) -> Result<Vec<ManifestEntry>, Error> {
        let mut manifest = Vec::new();
        for shard_sources in &self.plan.shards {
            let mut entry = ManifestEntry {
                class: self.generation.class,
                number: self.generation.number,
                through: max_flushed_seq(&shard_sources.sources),
                deletes_applied_through: shard_sources.deletes_applied_through(),
                records: RecordCounts::default(),
                window_count: self.plan.windows,
                is_compacted: true,
                cold: None,
            };
            let source_records: RecordCounts =
                shard_sources.sources.iter().map(|(_, source)| source.records).sum();

            for tenant in shard_sources.tenants(self.core)? {
                if shard_sources.is_deleted_archive(&tenant) {
                    self.dropped_spans += self.count_spans(shard_sources, &tenant)?;
                    continue;
                }

                self.index.roll_if_full()?;
                self.data.roll_if_full()?;
                for (signal, signal_storage) in SIGNALS {
                    match signal_storage.compact(shard_sources, &tenant, self)? {
                        Some(count) => entry.records[signal] += count,
                        None => entry.records[signal] = source_records[signal],
                    }
                }
                self.compact_catalog(shard_sources, &tenant)?;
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
    pub(super) fn build(mut self) -> Result<CompactionOutput<'a>, Error> {
        let manifest = self.write_data()?;
        for (shard_sources, entry) in self.plan.shards.iter().zip(&manifest) {
            let value = encode_manifest_entry(entry, &self.replaced_generations(shard_sources));
            self.data.put(keys::manifest_entry(self.generation, shard_sources.handle.id), value);
        }
        let Self { index, data, duplicate_samples, deleted_samples, .. } = self;
        Ok(CompactionOutput { index, data, manifest, duplicate_samples, deleted_samples })
    }

    /// Returns the highest source generation number for each window.
    fn replaced_generations(&self, shard_sources: &ShardSources) -> Vec<u32> {
        let mut replaced = vec![0; usize::from(self.plan.windows)];
        for (window_ms, entry) in &shard_sources.sources {
            if let Some(highest) =
                replaced.get_mut(self.plan.window_index(*window_ms, self.core.config.window_ms))
            {
                *highest = entry.number.max(*highest);
            }
        }
        replaced
    }

    /// Calls `throttle_fn` with the bytes written since the previous call. The callback may sleep or cancel
    /// the compaction.
    pub(crate) fn throttle(
        index: &mut RollingSstWriter<'_>,
        data: &mut RollingSstWriter<'_>,
        throttle_fn: ThrottleFn<'_>,
    ) -> Result<(), Error> {
        let bytes = index.take_unreported_bytes() + data.take_unreported_bytes();
        if bytes == 0 || throttle_fn(bytes) { Ok(()) } else { Err(Error::Cancelled) }
    }
}
