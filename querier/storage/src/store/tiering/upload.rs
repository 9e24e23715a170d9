//! Compacts a frozen day into objects on the primary, and validates the record that lists them.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::sync::Arc;

use tricord_model::{Seq, ShardId};
use tricord_replication::{TieringEntry, TieringStep};

use crate::cold::entry::{ColdEntry, RecordedObject};
use crate::cold::object::ObjectPath;
use crate::cold::writer::ObjectWriter;
use crate::compactor::{CompactionPlan, ShardSources, purge};
use crate::generation::ThrottleFn;
use crate::keys::KeyValue;
use crate::manifest::{ColdObject, WINDOWS_PER_DAY, month_start};
use crate::shard::handle::ShardHandle;
use crate::{Error, Store, ValidatedBatch};

/// The uploaded objects of a day. They are garbage until their record is committed.
#[derive(Clone, Debug)]
pub struct ColdUpload {
    shard: ShardId,
    record: ColdEntry,
}

impl ColdUpload {
    /// Returns the size of the new objects in bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        let objects = self.record.objects.iter().map(|recorded| recorded.object);
        objects.filter(|object| object.freeze == self.record.freeze).map(|object| object.stored_bytes()).sum()
    }
}

impl Store {
    /// Uploads the data that a frozen day had at its freeze, with one object per retention class. Reuses the
    /// object of a class that has not changed. `random` must be unique to this call.
    ///
    /// # Errors
    /// [`Error::Cancelled`] if the day has nothing to upload, has changed, or if `throttle` returns `false`;
    /// [`Error::Cold`] if a request fails; [`Error`] on corruption or I/O failure.
    pub fn upload_day(
        &self,
        shard: ShardId,
        day_ms: i64,
        (now_ms, random): (i64, u64),
        throttle: ThrottleFn<'_>,
    ) -> Result<ColdUpload, Error> {
        let handle = self.core.handle(shard)?;
        let TieringStep::Upload(freeze) = handle.state.read().tiering_step(day_ms) else {
            return Err(Error::Cancelled);
        };
        self.flush_frozen(&handle, day_ms, freeze)?;
        self.split_frozen(&handle, day_ms, throttle)?;

        let _read_guard = self.compactor.read_guard();
        let mut objects = Vec::new();
        for (class, sources) in self.frozen_sources(&handle, day_ms, freeze)? {
            let class_name = self.core.classes.name(class).unwrap_or_default();
            if let [(_, entry)] = sources.sources[..]
                && let Some(object) = entry.cold
                && !purge::needs_rewrite(&self.core, &sources, now_ms)?
            {
                objects.push(RecordedObject { class: class_name.to_owned(), object, records: entry.records });
                continue;
            }

            let id = NonZeroU64::new(random.wrapping_add(class.into())).unwrap_or(NonZeroU64::MAX);
            let path =
                ObjectPath { shard, day_ms, class: class_name, object: ColdObject { freeze, id, bytes: 0 } };
            let writer = RefCell::new(ObjectWriter::new(&*self.core.cold()?.bucket, path));
            let plan = CompactionPlan {
                class,
                start_ms: day_ms,
                windows: WINDOWS_PER_DAY,
                shards: vec![sources],
                now_ms,
            };

            let write = |family: &str, pairs: &[KeyValue]| writer.borrow_mut().write(family, pairs);
            let records = self.compactor.export(&plan, &write, throttle)?;
            let object = writer.into_inner().finish()?;
            objects.push(RecordedObject { class: class_name.to_owned(), object, records });
        }

        // The reads of a shard that was removed or replaced in the meantime may have found nothing.
        if objects.is_empty() || !self.core.is_registered(&handle) {
            return Err(Error::Cancelled);
        }
        Ok(ColdUpload { shard, record: TieringEntry { day_ms, freeze, objects } })
    }

    /// Flushes the memtables that a committed freeze has sealed.
    pub(super) fn flush_frozen(&self, handle: &ShardHandle, day_ms: i64, freeze: Seq) -> Result<(), Error> {
        let has_memtables = || handle.state.read().sealed_positions(day_ms).any(|through| through < freeze);
        if has_memtables() {
            self.flusher.flush(&|_, _| false)?;
        }
        // A memtable with an uncommitted delete is not flushed yet.
        if has_memtables() { Err(Error::Cancelled) } else { Ok(()) }
    }

    /// Splits the month of a frozen day into days, unless a compaction has already done so.
    pub(super) fn split_frozen(
        &self,
        handle: &ShardHandle,
        day_ms: i64,
        throttle: ThrottleFn<'_>,
    ) -> Result<(), Error> {
        if !handle.state.read().is_in_month(day_ms) {
            return Ok(());
        }

        // A month with a frozen day is split regardless of the current time.
        let start_ms = month_start(day_ms, self.core.config.window_ms);
        let _compaction_guard = self.compactor.lock();
        self.compactor.split_months(start_ms..=start_ms, start_ms, throttle)
    }

    /// Returns the generations of a day from before a freeze, by retention class.
    fn frozen_sources(
        &self,
        handle: &Arc<ShardHandle>,
        day_ms: i64,
        freeze: Seq,
    ) -> Result<BTreeMap<u8, ShardSources>, Error> {
        // A flush adds the generations of a memtable one class at a time.
        let _flush_guard = self.core.locks.flush();
        let state = handle.state.read();
        state.check_not_fenced()?;
        // An object without a lost generation would replace the intact copies of the other replicas.
        self.core.corruptions.check_not_lost(handle.id, day_ms, state.day_range(day_ms).end - 1)?;
        if state.is_in_month(day_ms) {
            return Err(Error::Cancelled);
        }

        let mut classes = BTreeMap::new();
        for source in state.day_generations(day_ms).filter(|(_, entry)| entry.precedes_freeze(freeze)) {
            let new_sources = || ShardSources {
                handle: Arc::clone(handle),
                sources: Vec::new(),
                tombstones: state.tombstones.up_to(freeze),
            };
            classes.entry(source.1.class).or_insert_with(new_sources).sources.push(source);
        }
        Ok(classes)
    }

    /// Validates the record of an upload on the primary, as [`Store::validate`] does for a batch. All earlier
    /// entries must have been applied.
    ///
    /// # Errors
    /// [`Error::Cancelled`] if the freeze already has a record; [`Error::Closed`] after an earlier failure;
    /// [`Error::UnknownShard`].
    pub fn validate_upload(
        &self,
        ColdUpload { shard, record }: &ColdUpload,
    ) -> Result<ValidatedBatch, Error> {
        self.validate_tiering_entry(*shard, record, &TieringStep::Upload(record.freeze))
    }
}
