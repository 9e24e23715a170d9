//! The recent request hashes and deletes of one tenant in one shard.

use std::collections::VecDeque;
use std::hash::BuildHasher;
use std::sync::Arc;

use hashbrown::HashTable;
use tricord_model::Seq;

use super::RETRY_PERIOD_MS;
use crate::tombstone::{MAX_TOMBSTONES, Tombstone};

/// A delete that may have removed data of the requests before it.
pub(crate) struct RecordedDelete {
    /// The delete of log records or profiles, or `None` for an erasure of traces.
    pub(crate) tombstone: Option<Arc<Tombstone>>,
    pub(super) seq: Seq,
    /// The position of the first hash after the delete.
    position: u64,
    /// The running time at which maintenance first saw the delete.
    seen_ms: Option<i64>,
}

/// States that all hashes before the position `end` were applied before the running time `elapsed_ms`.
struct AgeMark {
    end: u64,
    elapsed_ms: i64,
}

/// Hashes and deletes in WAL order. The *position* of a hash counts all earlier ones, including evicted ones.
#[derive(Default)]
pub(super) struct RetryHistory {
    /// The hash of the name of the tenant, or of the archive's owner.
    pub(super) owner_hash: u64,
    hashes: VecDeque<u64>,
    /// The position of the first of `hashes`.
    start: u64,
    /// The low 32 bits of the last position of each hash.
    index: HashTable<u32>,
    hasher: foldhash::fast::RandomState,
    deletes: Vec<RecordedDelete>,
    /// The low 32 bits of the sequence numbers of the newest hashes, which are not yet in the shard's state row.
    /// They identify the entry relative to `last_seq`, because the WAL never holds 2^32 entries of one shard.
    pending_seqs: VecDeque<u32>,
    /// The entry of the newest hash.
    last_seq: Seq,
    /// The marks within the retry period, oldest first.
    marks: VecDeque<AgeMark>,
    /// The hashes before this position are older than the retry period.
    expired_end: u64,
    /// The hashes before this position were loaded at startup, so they may be much older than their mark.
    replayed_end: u64,
}

/// Converts the low bits of a position to an offset in a history that begins at `start`.
fn to_offset(low_bits: u32, start: u64) -> usize {
    low_bits.wrapping_sub(start as u32) as usize
}

impl RetryHistory {
    pub(super) fn new(owner_hash: u64) -> Self {
        Self { owner_hash, ..Self::default() }
    }

    pub(super) fn len(&self) -> usize {
        self.hashes.len()
    }

    fn end(&self) -> u64 {
        self.start + self.len() as u64
    }

    pub(super) fn deletes(&self) -> &[RecordedDelete] {
        &self.deletes
    }

    /// Returns the deletes after the last occurrence of `hash`, or `None` if it does not occur.
    pub(super) fn deletes_since(&self, hash: u64) -> Option<&[RecordedDelete]> {
        let is_match = |low_bits: &u32| self.hashes[to_offset(*low_bits, self.start)] == hash;
        let offset = to_offset(*self.index.find(self.hasher.hash_one(hash), is_match)?, self.start);

        let earlier = self.deletes.partition_point(|delete| self.count_before(delete) <= offset);
        Some(&self.deletes[earlier..])
    }

    /// Returns the number of hashes that precede a delete.
    pub(super) fn count_before(&self, delete: &RecordedDelete) -> usize {
        delete.position.saturating_sub(self.start) as usize
    }

    /// Appends a hash of the entry `seq`.
    pub(super) fn apply(&mut self, seq: Seq, hash: u64) {
        self.push(hash);
        self.pending_seqs.push_back(seq.0 as u32);
        self.last_seq = seq;
    }

    /// Appends a hash that the state row already has.
    pub(super) fn push(&mut self, hash: u64) {
        let position = self.end();
        let Self { hashes, start, index, hasher, .. } = self;

        let hash_at = |low_bits: &u32| hashes[to_offset(*low_bits, *start)];
        let rehash = |low_bits: &u32| hasher.hash_one(hash_at(low_bits));
        index
            .entry(hasher.hash_one(hash), |low_bits| hash_at(low_bits) == hash, rehash)
            .insert(position as u32);

        // A ring buffer touches all of its capacity, so it grows in small steps.
        if hashes.len() == hashes.capacity() {
            hashes.reserve_exact(hashes.len() / 8 + 4);
        }
        hashes.push_back(hash);
    }

    pub(super) fn push_delete(&mut self, seq: Seq, tombstone: Option<Arc<Tombstone>>) {
        self.deletes.push(RecordedDelete { tombstone, seq, position: self.end(), seen_ms: None });
    }

    /// Removes the oldest hashes.
    pub(super) fn evict(&mut self, count: usize) {
        if count == 0 {
            return;
        }

        for hash in self.hashes.drain(..count) {
            let is_evicted = |low_bits: &u32| *low_bits == self.start as u32;
            if let Ok(entry) = self.index.find_entry(self.hasher.hash_one(hash), is_evicted) {
                entry.remove();
            }
            self.start += 1;
        }
        self.pending_seqs.drain(..self.pending_seqs.len().saturating_sub(self.hashes.len()));
    }

    /// Frees the capacity that a burst has left.
    pub(super) fn release_memory(&mut self) {
        let Self { hashes, start, index, hasher, pending_seqs, .. } = self;
        if hashes.capacity() > hashes.len() * 3 / 2 + 4 {
            hashes.shrink_to_fit();
            pending_seqs.shrink_to_fit();
            index.shrink_to_fit(|low_bits| hasher.hash_one(hashes[to_offset(*low_bits, *start)]));
        }
    }

    pub(super) fn mark_replayed(&mut self) {
        self.replayed_end = self.end();
    }

    /// Records the age of the new hashes, and finds those that have outlived the retry period.
    pub(super) fn advance_clock(&mut self, elapsed_ms: i64) {
        if self.marks.back().map_or(self.expired_end, |mark| mark.end) < self.end() {
            self.marks.push_back(AgeMark { end: self.end(), elapsed_ms });
        }

        while let Some(mark) = self.marks.pop_front_if(|mark| elapsed_ms - mark.elapsed_ms > RETRY_PERIOD_MS)
        {
            self.expired_end = mark.end;
        }
    }

    /// Removes the old deletes, whose filters may contain a secret, and returns whether there were any. The hashes
    /// before them go too, because they would reject the deleted data.
    pub(super) fn expire_deletes(&mut self, elapsed_ms: i64) -> bool {
        let ages_ms =
            self.deletes.iter_mut().map(|delete| elapsed_ms - *delete.seen_ms.get_or_insert(elapsed_ms));
        let expired = ages_ms.filter(|age_ms| *age_ms > RETRY_PERIOD_MS).count();
        let count = expired.max(self.deletes.len().saturating_sub(MAX_TOMBSTONES));

        let Some(last) = self.deletes.drain(..count).next_back() else { return false };
        self.evict(self.count_before(&last));
        true
    }

    pub(super) fn expired_count(&self) -> usize {
        self.expired_end.saturating_sub(self.start) as usize
    }

    /// Returns the age of the newest hash that was evicted early, or else the retry period.
    pub(super) fn covered_ms(&self, elapsed_ms: i64) -> i64 {
        if self.start <= self.expired_end.max(self.replayed_end) {
            return RETRY_PERIOD_MS;
        }
        self.marks.iter().find(|mark| mark.end >= self.start).map_or(0, |mark| elapsed_ms - mark.elapsed_ms)
    }

    /// Returns the hashes of the entries up to `through`, oldest first.
    pub(super) fn hashes_through(&self, through: Seq) -> impl ExactSizeIterator<Item = u64> {
        let persisted = self.len() - self.pending_seqs.len();
        self.hashes.iter().copied().take(persisted + self.pending_count(through))
    }

    /// Returns the number of hashes in the entries up to `through` that the state row lacks.
    pub(super) fn pending_count(&self, through: Seq) -> usize {
        let min_age = self.last_seq.0.saturating_sub(through.0);
        let age = |low_bits: u32| u64::from((self.last_seq.0 as u32).wrapping_sub(low_bits));
        self.pending_seqs.partition_point(|low_bits| age(*low_bits) >= min_age)
    }

    pub(super) fn mark_persisted(&mut self, through: Seq) {
        self.pending_seqs.drain(..self.pending_count(through));
        self.pending_seqs.shrink_to(2 * self.pending_seqs.len());
    }
}
