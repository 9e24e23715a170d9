//! Installs a committed record: replaces a replica's generations of a day with cold generations.

use tricord_model::ShardId;
use tricord_replication::TieringStep;

use crate::cold::entry::{ColdEntry, RecordedObject};
use crate::cold::object::ObjectPath;
use crate::cold::writer::read_footer;
use crate::compactor::ManifestChange;
use crate::keys::{self, KeyValue};
use crate::manifest::{ManifestEntry, RetentionClasses, WINDOWS_PER_DAY, encode_manifest_entry};
use crate::shard::handle::ShardHandle;
use crate::store_core::StoreCore;
use crate::{Error, Store};

impl Store {
    /// Installs the committed record of a day. The replica keeps its local data unless it can read the objects.
    ///
    /// # Errors
    /// [`Error::Cancelled`] if the day has no such record or has changed; [`Error::Cold`] if a request fails;
    /// [`Error::Invalid`] if a retention class is not configured; [`Error`] if the disk fails.
    pub fn install_day(&self, shard: ShardId, day_ms: i64) -> Result<(), Error> {
        let core = &*self.core;
        let handle = self.core.handle(shard)?;
        let step = handle.state.read().tiering_step(day_ms);
        let TieringStep::Install(record) = &step else { return Err(Error::Cancelled) };
        self.flush_frozen(&handle, day_ms, record.freeze)?;
        self.split_frozen(&handle, day_ms, &|_| true)?;
        let footers = record.objects.iter().map(|recorded| load_footer(core, shard, record, recorded));
        let mut footers = footers.collect::<Result<Vec<_>, _>>()?;

        let _compaction_guard = self.compactor.lock();
        let _flush_guard = core.locks.flush();
        let is_in_month = handle.state.read().is_in_month(day_ms);
        if is_in_month || !core.is_registered(&handle) || handle.state.read().tiering_step(day_ms) != step {
            return Err(Error::Cancelled);
        }
        // After a power loss, the manifest must not refer to a record that the WAL has lost.
        core.sync_wal()?;
        let number = generation_number(core, &handle, day_ms);
        let mut batch = core.rocks.batch();
        for (entry, descriptors) in &mut footers {
            entry.number = number;
            let generation = entry.generation(day_ms);
            let prefix = keys::shard(generation, shard);
            for (key, descriptor) in std::mem::take(descriptors) {
                batch.put(keys::INDEX, &[&prefix[..], &key].concat(), &descriptor);
            }
            let value = encode_manifest_entry(entry, &[0; WINDOWS_PER_DAY as usize]);
            batch.put(keys::DATA, &keys::manifest_entry(generation, shard), &value);
        }
        core.rocks.write(batch, true)?;
        let is_replaced = |(_, entry): &(i64, ManifestEntry)| entry.precedes_freeze(record.freeze);
        let removed = handle.state.read().day_generations(day_ms).filter(is_replaced).collect();
        let added = footers.into_iter().map(|(entry, _)| (day_ms, entry)).collect();
        self.compactor.replace_generations(vec![ManifestChange { handle: &handle, removed, added }])
    }
}

/// Returns the manifest entry of an object, without a generation number, and its page descriptors.
fn load_footer(
    core: &StoreCore,
    shard: ShardId,
    record: &ColdEntry,
    RecordedObject { class, object, records }: &RecordedObject,
) -> Result<(ManifestEntry, Vec<KeyValue>), Error> {
    let entry = ManifestEntry {
        class: core
            .classes
            .number(class)
            .ok_or_else(|| RetentionClasses::missing_class_error(shard, class))?,
        number: 0,
        through: record.freeze,
        deletes_applied_through: record.freeze,
        records: *records,
        window_count: WINDOWS_PER_DAY,
        is_compacted: true,
        cold: Some(*object),
    };
    let path = ObjectPath { shard, day_ms: record.day_ms, class, object: *object };
    let mut descriptors = Vec::new();
    read_footer(&*core.cold()?.bucket, path, &mut |key, value| {
        descriptors.push((key.to_vec(), value.to_vec()))
    })?;
    Ok((entry, descriptors))
}

/// Returns a generation number that the shard has never used in a day's first window. Shards share a number if
/// possible, because removing a shard deletes a key range for every number.
fn generation_number(core: &StoreCore, handle: &ShardHandle, day_ms: i64) -> u32 {
    let highest = |handle: &ShardHandle, is_counted: fn(&&ManifestEntry) -> bool| {
        let state = handle.state.read();
        state.manifest.get(&day_ms).into_iter().flatten().filter(is_counted).map(|entry| entry.number).max()
    };
    let shared = core.handles().iter().filter_map(|other| highest(other, |entry| entry.cold.is_some())).max();
    let is_unused = |number: &u32| Some(*number) > highest(handle, |_| true);
    shared.filter(is_unused).unwrap_or_else(|| core.next_generation(day_ms))
}
