//! The invariants of the cold tier, which are checked against a shard's committed entries.

use std::collections::BTreeMap;

use tricord_model::Seq;

use super::store::SimStore;
use super::writes::{ColdEntry, DAYS, EntryContent, SimObject, WriteSet};

/// The late writes and records that any replica knows to be committed.
#[derive(Default)]
pub(super) struct TieringHistory {
    /// The last entry that has been added.
    pub(super) committed: Seq,
    writes: [WriteSet; DAYS],
    /// The records by freeze.
    records: BTreeMap<Seq, ColdEntry>,
}

impl TieringHistory {
    /// Adds the next committed entry, and returns whether it is a record.
    pub(super) fn push(
        &mut self,
        content: Option<&EntryContent>,
        bucket: &[SimObject],
    ) -> Result<bool, String> {
        self.committed = self.committed.next();
        match content {
            Some(&EntryContent::LateWrite { day, write }) => {
                self.writes[day] = self.writes[day].combine(write)
            }
            Some(EntryContent::Tiering(record)) if !record.objects.is_empty() => {
                if let Some(first) = self.records.insert(record.freeze, record.clone()) {
                    return Err(format!("a freeze has two committed records: {first:?} and {record:?}"));
                }
                if let Some(object) = record.objects.iter().find(|object| !bucket.contains(object)) {
                    return Err(format!("record {} lists the deleted {object:?}", self.committed));
                }
                return Ok(true);
            }
            Some(EntryContent::Tiering(_)) | None => {}
        }
        Ok(false)
    }

    /// Forgets the records that a backup of `source` omits, because `source` has not installed them.
    pub(super) fn retain_installed(&mut self, source: &SimStore) {
        self.records.retain(|freeze, record| source.day_contents(record.day_ms as usize).supersedes(*freeze));
    }

    fn latest_objects(&self, day: usize) -> &[SimObject] {
        let latest = self.records.values().rfind(|record| record.day_ms == day as i64);
        latest.map(|record| record.objects.as_slice()).unwrap_or_default()
    }

    /// Returns whether the latest committed record of an object's day lists the object.
    pub(super) fn is_live(&self, object: &SimObject) -> bool {
        self.latest_objects(object.day).contains(object)
    }

    /// Checks that a replica has each applied write exactly once, and no record other than the committed one.
    pub(super) fn check_replica(&self, store: &SimStore) -> Result<(), String> {
        for day in 0..DAYS {
            store.check_writes(day)?;
            if let Some(installed) = store.installed_record(day)
                && let Some(committed) = self.records.get(&installed.freeze)
                && installed != committed
            {
                return Err(format!("{installed:?} is installed, but {committed:?} is committed"));
            }
        }
        Ok(())
    }

    /// Checks that the bucket has all committed writes and no garbage.
    pub(super) fn check_bucket_settled(&self, bucket: &[SimObject]) -> Result<(), String> {
        let has_local_writes =
            |day: &usize| WriteSet::from_objects(self.latest_objects(*day)) != self.writes[*day];
        if let Some(day) = (0..DAYS).find(has_local_writes) {
            return Err(format!("day {day} has writes that are not in cold storage"));
        }
        match bucket.iter().find(|object| !self.is_live(object)) {
            Some(orphan) => Err(format!("object {} of day {} is an orphan", orphan.id, orphan.day)),
            None => Ok(()),
        }
    }

    /// Returns whether a replica has installed the latest record of every day.
    pub(super) fn is_installed_on(&self, store: &SimStore) -> bool {
        (0..DAYS).all(|day| store.installed_objects(day) == self.latest_objects(day))
    }
}
