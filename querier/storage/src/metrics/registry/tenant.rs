//! The indexes of one tenant's series in a shard.

use std::sync::LazyLock;

use hashbrown::HashTable;
use hashbrown::hash_table::Entry;
use tricord_model::Tenant;

use crate::metrics::postings::HeadPostings;

/// Finds a tenant's series by fingerprint or by label.
pub(super) struct TenantSeries {
    pub(super) name: Tenant,
    /// Slots of the series that are not evicted. A fingerprint is already a hash, so the table uses its low bits.
    by_fingerprint: HashTable<u32>,
    /// Allocated for the first series, because a small tenant has only spans in most shards.
    postings: Option<Box<HeadPostings>>,
}

impl TenantSeries {
    pub(super) fn new(name: &Tenant) -> Self {
        Self { name: name.clone(), by_fingerprint: HashTable::new(), postings: None }
    }

    /// Returns the number of series that are not evicted.
    pub(super) fn active_count(&self) -> u64 {
        self.by_fingerprint.len() as u64
    }

    pub(super) fn postings(&self) -> &HeadPostings {
        static EMPTY: LazyLock<HeadPostings> = LazyLock::new(HeadPostings::default);

        match &self.postings {
            Some(postings) => postings,
            None => LazyLock::force(&EMPTY),
        }
    }

    pub(super) fn postings_mut(&mut self) -> &mut HeadPostings {
        self.postings.get_or_insert_default().as_mut()
    }

    /// Returns the slot for a fingerprint. `is_match` tests whether a slot has that fingerprint.
    #[inline]
    pub(super) fn find(&self, fingerprint: u128, is_match: impl FnMut(&u32) -> bool) -> Option<u32> {
        self.by_fingerprint.find(fingerprint as u64, is_match).copied()
    }

    /// Points a fingerprint at `slot`. `fingerprint_at` returns the fingerprint of any slot.
    pub(super) fn link(&mut self, fingerprint: u128, slot: u32, fingerprint_at: impl Fn(u32) -> u128) {
        let is_match = |slot: &u32| fingerprint_at(*slot) == fingerprint;
        let hash = |slot: &u32| fingerprint_at(*slot) as u64;
        match self.by_fingerprint.entry(fingerprint as u64, is_match, hash) {
            Entry::Occupied(mut existing) => *existing.get_mut() = slot,
            Entry::Vacant(vacant) => drop(vacant.insert(slot)),
        }
    }

    /// Removes a fingerprint if it points at `slot`.
    pub(super) fn unlink(&mut self, fingerprint: u128, slot: u32) {
        if let Ok(entry) = self.by_fingerprint.find_entry(fingerprint as u64, |existing| *existing == slot) {
            entry.remove();
        }
    }
}
