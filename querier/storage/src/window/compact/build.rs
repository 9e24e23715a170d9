//! Writes the output files of a compaction, shard by shard and tenant by tenant.

use std::sync::atomic::{AtomicBool, AtomicU64};

use super::Pace;
use super::files::Files;
use super::plan::{Plan, ShardSources, through};
use crate::Error;
use crate::shard::ManifestEntry;
use crate::signal::{Records, SIGNALS, Signal};
use crate::store_core::StoreCore;
use crate::window::cache::ReadCache;
use crate::window::flush::encode_manifest_entry;
use crate::window::keys::{self, Generation};

/// The files of a compaction, complete but not yet ingested.
pub(super) struct Built<'a> {
    pub(super) index: Files<'a>,
    pub(super) data: Files<'a>,
    /// The new manifest entry for each shard of the plan.
    pub(super) manifest: Vec<ManifestEntry>,
    pub(super) duplicates: u64,
    pub(super) deleted: u64,
}

/// Writes the output generation of a compaction.
pub(crate) struct Builder<'a, 'p> {
    pub(crate) core: &'a StoreCore,
    /// Whether dense columns may be written.
    pub(crate) writes_dense: &'a AtomicBool,
    pub(crate) plan: &'a Plan,
    /// The generation being written.
    pub(crate) of: Generation,
    pub(crate) index: Files<'a>,
    pub(crate) data: Files<'a>,
    /// A disabled cache, because compaction reads everything only once.
    pub(crate) cache: ReadCache,
    /// Stored bytes read so far.
    pub(crate) bytes: AtomicU64,
    pub(crate) pace: Pace<'p>,
    /// The number of duplicate samples dropped.
    pub(crate) duplicates: u64,
    /// The number of samples dropped by deletes.
    pub(crate) deleted: u64,
    /// The number of spans that sampling dropped in the current shard.
    pub(crate) left_out_spans: u64,
}

impl<'a, 'p> Builder<'a, 'p> {
    pub(super) fn new(
        core: &'a StoreCore,
        writes_dense: &'a AtomicBool,
        plan: &'a Plan,
        of: Generation,
        pace: Pace<'p>,
    ) -> Result<Self, Error> {
        let dir = core.staging();
        std::fs::create_dir_all(&dir).map_err(|error| Error::io("make directory", &dir, &error))?;
        let stem = dir.join(format!("merge-{}-{}", of.window_ms, of.number));
        Ok(Self {
            core,
            writes_dense,
            plan,
            of,
            index: Files::new(&core.rocks, keys::INDEX, stem.clone()),
            data: Files::new(&core.rocks, keys::DATA, stem),
            cache: ReadCache::new(0, 0),
            bytes: AtomicU64::new(0),
            pace,
            duplicates: 0,
            deleted: 0,
            left_out_spans: 0,
        })
    }

    /// Writes all data, and then the manifest entries that commit it, which go into a separate file.
    pub(super) fn build(mut self) -> Result<Built<'a>, Error> {
        let mut manifest = Vec::new();
        for part in &self.plan.parts {
            let mut listed = ManifestEntry {
                class: self.of.class,
                number: self.of.number,
                through: through(&part.sources),
                deleted: part.deleted(),
                records: Records::default(),
                windows: self.plan.windows,
                is_merged: true,
            };
            let before: Records = part.sources.iter().map(|(_, listed)| listed.records).sum();
            for tenant in part.tenants(self.core.source())? {
                self.index.split()?;
                self.data.split()?;
                for (signal, stored) in SIGNALS {
                    match stored.merge(part, &tenant, &mut self)? {
                        Some(count) => listed.records[signal] += count,
                        None => listed.records[signal] = before[signal],
                    }
                }
            }
            let left_out = std::mem::take(&mut self.left_out_spans);
            listed.records[Signal::Traces] = listed.records[Signal::Traces].saturating_sub(left_out);
            manifest.push(listed);
        }
        self.index.close()?;
        self.data.close()?;
        for (part, listed) in self.plan.parts.iter().zip(&manifest) {
            let value = encode_manifest_entry(listed, &self.replaced(part));
            self.data.put(keys::manifest_entry(self.of, part.handle.id), value)?;
        }
        let Self { index, data, duplicates, deleted, .. } = self;
        Ok(Built { index, data, manifest, duplicates, deleted })
    }

    /// Returns the highest source generation number for each window.
    fn replaced(&self, part: &ShardSources) -> Vec<u32> {
        let mut replaced = vec![0; usize::from(self.plan.windows)];
        for (window_ms, listed) in &part.sources {
            if let Some(highest) = replaced.get_mut(self.plan.place(*window_ms, self.core.config.window_ms)) {
                *highest = listed.number.max(*highest);
            }
        }
        replaced
    }

    /// Reports the bytes written since the last call to `throttle_fn`, which may sleep or cancel the
    /// compaction.
    pub(crate) fn paced(index: &mut Files<'_>, data: &mut Files<'_>, pace: Pace<'_>) -> Result<(), Error> {
        let bytes = index.take_put() + data.take_put();
        if bytes == 0 || pace(bytes) { Ok(()) } else { Err(Error::Cancelled) }
    }
}
