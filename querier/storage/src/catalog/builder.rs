//! Collects catalog records in memory, for one table of a memtable or for a generation that is being written.

mod checkpoint;

use std::collections::HashSet;
use std::hash::BuildHasher;
use std::sync::Arc;

use foldhash::fast::RandomState;
use hashbrown::HashTable;
use smallvec::SmallVec;
use tricord_fragment::catalog::{BUCKET_MS, TimeBounds, bucket_number, encode_signal};
use tricord_model::codec::Writer;
use tricord_model::{Labels, Signal};

use super::identity::{resource_identity, series_identity, stream_identity};

/// The tenant number to use in a builder that holds the records of one tenant.
pub(crate) const ONLY_TENANT: u32 = 0;
/// Memory per record in addition to its key and buckets: the struct, a hash table slot and padding.
const RECORD_OVERHEAD_BYTES: usize = size_of::<Record>() + 16;

/// The index of a record in its [`CatalogBuilder`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct RecordId(u32);

impl RecordId {
    /// A placeholder that refers to no record.
    pub(crate) const UNKNOWN: Self = Self(u32::MAX);
}

#[derive(Clone)]
struct Record {
    tenant: u32,
    /// The previous record of the same tenant.
    previous: RecordId,
    /// The encoded signal and identity labels. All shards and windows share the key of a span resource.
    key: Arc<[u8]>,
    /// The bounds of each bucket that has data, in ascending order. A window usually has three buckets.
    buckets: SmallVec<[TimeBounds; 3]>,
}

/// A set of catalog records. Callers look up a record once per series, stream or resource, and then add
/// timestamps by its ID.
#[derive(Clone, Default)]
pub(crate) struct CatalogBuilder {
    records: Vec<Record>,
    /// The start of each tenant's linked list of records, by tenant number.
    newest_records: Vec<RecordId>,
    /// Indexes into `records`, hashed by tenant and key.
    by_key: HashTable<u32>,
    hasher: RandomState,
    /// The combinations of record and timestamp column that were added. The series of a scrape target usually
    /// share one column.
    added_columns: HashSet<(RecordId, u32), RandomState>,
    key_buffer: Vec<u8>,
    bytes: usize,
}

impl CatalogBuilder {
    /// Returns the estimated memory usage in bytes.
    #[inline]
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the record of a series whose labels are sorted by name.
    pub(crate) fn series_record<'a>(
        &mut self,
        tenant: u32,
        labels: impl Iterator<Item = (&'a str, &'a str)>,
    ) -> RecordId {
        self.identity_record(tenant, Signal::Metrics, &series_identity(labels))
    }

    /// Returns the record of a log stream.
    pub(crate) fn stream_record(&mut self, tenant: u32, labels: &Labels) -> RecordId {
        self.identity_record(tenant, Signal::Logs, &stream_identity(labels))
    }

    /// Returns the record of a profile series, which has the same identity labels as a log stream.
    pub(crate) fn profile_record(&mut self, tenant: u32, labels: &Labels) -> RecordId {
        self.identity_record(tenant, Signal::Profiles, &stream_identity(labels))
    }

    /// Returns the record of a span resource, given its [`resource_key`].
    pub(crate) fn resource_record(&mut self, tenant: u32, key: &Arc<[u8]>) -> RecordId {
        self.find_or_insert(tenant, key, || Arc::clone(key))
    }

    fn identity_record(&mut self, tenant: u32, signal: Signal, identity: &[(&str, &str)]) -> RecordId {
        let mut key = std::mem::take(&mut self.key_buffer);
        key.clear();
        encode_key(signal, identity, &mut key);
        let id = self.key_record(tenant, &key);
        self.key_buffer = key;
        id
    }

    /// Returns the record with this key, and creates it if necessary.
    fn key_record(&mut self, tenant: u32, key: &[u8]) -> RecordId {
        self.find_or_insert(tenant, key, || key.into())
    }

    fn find_or_insert(&mut self, tenant: u32, key: &[u8], owned_key: impl FnOnce() -> Arc<[u8]>) -> RecordId {
        let Self { records, newest_records, by_key, hasher, bytes, .. } = self;
        let hash = hasher.hash_one((tenant, key));
        let is_match = |index: &u32| {
            let record = &records[*index as usize];
            record.tenant == tenant && *record.key == *key
        };
        if let Some(index) = by_key.find(hash, is_match) {
            return RecordId(*index);
        }

        let key = owned_key();
        *bytes += RECORD_OVERHEAD_BYTES + key.len() / Arc::strong_count(&key);

        let new_index = records.len() as u32;
        newest_records.resize(newest_records.len().max(tenant as usize + 1), RecordId::UNKNOWN);
        let previous = std::mem::replace(&mut newest_records[tenant as usize], RecordId(new_index));
        records.push(Record { tenant, previous, key, buckets: SmallVec::new() });
        by_key.insert_unique(hash, new_index, |index| {
            let record = &records[*index as usize];
            hasher.hash_one((record.tenant, &*record.key))
        });
        RecordId(new_index)
    }

    /// Adds a timestamp to a record.
    #[inline]
    pub(crate) fn add_time(&mut self, id: RecordId, time_ms: i64) {
        self.add_bounds(id, TimeBounds::from_time(time_ms));
    }

    /// Adds bounds that are within one bucket.
    #[inline]
    pub(crate) fn add_bounds(&mut self, id: RecordId, bounds: TimeBounds) {
        let Some(record) = self.records.get_mut(id.0 as usize) else { return };
        match record.buckets.last_mut() {
            Some(last) if bucket_number(last.first_ms) == bucket_number(bounds.first_ms) => {
                last.include(bounds);
            }
            _ => self.bytes += record.insert(bounds),
        }
    }

    /// Adds a series of a generation with one tenant. `times_ms` is the generation's timestamp column with
    /// the number `column`, in ascending order.
    pub(crate) fn add_series(&mut self, labels: &Labels, column: u32, times_ms: &[i64]) {
        let id = self.series_record(ONLY_TENANT, labels.iter());
        if self.added_columns.insert((id, column)) {
            self.add_sorted_times(id, times_ms);
        }
    }

    /// Adds timestamps that are in ascending order. Only the first and last of each bucket are read.
    fn add_sorted_times(&mut self, id: RecordId, mut times_ms: &[i64]) {
        while let Some(&first_ms) = times_ms.first() {
            let end_ms = first_ms.saturating_add(BUCKET_MS - first_ms.rem_euclid(BUCKET_MS));
            let count = times_ms.partition_point(|time_ms| *time_ms < end_ms).max(1);
            self.add_bounds(id, TimeBounds { first_ms, last_ms: times_ms[count - 1] });
            times_ms = &times_ms[count..];
        }
    }

    /// Removes all timestamps from a tenant's records. Their IDs stay valid.
    pub(crate) fn clear_times(&mut self, tenant: u32) {
        for record in self.records.iter_mut().filter(|record| record.tenant == tenant) {
            record.buckets.clear();
        }
    }

    /// Iterates over the key and buckets of each of a tenant's records that has data.
    pub(crate) fn records(&self, tenant: u32) -> impl Iterator<Item = (&[u8], &[TimeBounds])> {
        self.records_after(tenant, None).map(|(_, key, buckets)| (key, buckets))
    }

    /// Like [`CatalogBuilder::records`], but also returns the IDs, and continues after the record `last` of an earlier
    /// call. Records that were created since the first call are skipped.
    pub(crate) fn records_after(
        &self,
        tenant: u32,
        last: Option<RecordId>,
    ) -> impl Iterator<Item = (RecordId, &[u8], &[TimeBounds])> {
        let get = move |id: RecordId| self.records.get(id.0 as usize).map(|record| (id, record));
        let first = match last {
            None => self.newest_records.get(tenant as usize).copied(),
            Some(last) => get(last).map(|(_, record)| record.previous),
        };
        std::iter::successors(first.and_then(get), move |(_, record)| get(record.previous))
            .filter(|(_, record)| !record.buckets.is_empty())
            .map(|(id, record)| (id, &*record.key, record.buckets.as_slice()))
    }

    /// Adds a record from another catalog to a builder with one tenant.
    pub(crate) fn add_record(&mut self, key: &[u8], buckets: &[TimeBounds]) {
        let id = self.key_record(ONLY_TENANT, key);
        buckets.iter().for_each(|bounds| self.add_bounds(id, *bounds));
    }
}

/// Returns the record key of an encoded OTLP resource.
pub(crate) fn resource_key(resource: &[u8]) -> Arc<[u8]> {
    let mut key = Vec::new();
    encode_key(Signal::Traces, &resource_identity(resource), &mut key);
    key.into()
}

fn encode_key(signal: Signal, identity: &[(&str, &str)], key: &mut Vec<u8>) {
    let out = &mut Writer::new(key);
    encode_signal(signal, out);
    Labels::encode_pairs(identity.iter().copied(), out);
}

impl Record {
    /// Adds bounds to their bucket, and returns the number of bytes that were allocated.
    #[inline(never)]
    fn insert(&mut self, bounds: TimeBounds) -> usize {
        let capacity = self.buckets.capacity();
        let bucket = bucket_number(bounds.first_ms);
        match self.buckets.binary_search_by_key(&bucket, |existing| bucket_number(existing.first_ms)) {
            Ok(index) => self.buckets[index].include(bounds),
            Err(index) => self.buckets.insert(index, bounds),
        }
        (self.buckets.capacity() - capacity) * size_of::<TimeBounds>()
    }
}
