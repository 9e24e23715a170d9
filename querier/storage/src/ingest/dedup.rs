//! Deduplicates retried writes.
//!
//! Clients retry a request if they miss the response. Each stream's part of a request has a hash, and a shard
//! keeps the most recent hashes so that it stores each part only once. The hashes are part of the shard's
//! state, so this also works after a failover or a restart.

use std::collections::VecDeque;
use std::hash::BuildHasher;

use hashbrown::HashTable;
use tricord_model::{Seq, Tenant};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The number of hashes that a shard keeps, which covers a few minutes at a typical write rate.
const MAX_HASHES: usize = 1 << 15;
const _: () = assert!(MAX_HASHES <= u16::MAX as usize);
/// The capacity that the set of validated hashes keeps when it is empty.
const IDLE_VALIDATED_CAPACITY: usize = 100;
/// The size of a hash in the shard's state row.
const HASH_BYTES: usize = 8;
/// The bits that are set in every deletion marker, and in few other hashes.
const MARKER_BITS: u64 = 0xff_ffff << 40;

/// The hashes of the request parts that a shard accepted most recently, in WAL order. Replicas that have
/// applied the same entries have the same hashes.
#[derive(Default)]
pub(crate) struct DedupWindow {
    /// A ring buffer of at most [`MAX_HASHES`] hashes.
    hashes: Vec<u64>,
    /// The position in `hashes` for the next hash. If the buffer is full, the oldest hash is there.
    next_position: usize,
    /// The positions in `hashes`, by hash.
    positions: HashTable<u16>,
    hasher: foldhash::fast::RandomState,
    /// The number of `hashes` with the [`MARKER_BITS`]. It is usually 0, and writes then look up no marker.
    possible_markers: usize,
    /// On the primary, the hashes of the entries that are validated but not yet applied.
    validated: foldhash::HashSet<u64>,
    /// The low 32 bits of the sequence numbers of the newest hashes, which are not yet in the shard's state row.
    /// They identify the entry relative to `last_seq`, because the WAL never holds 2^32 entries of one shard.
    pending_seqs: VecDeque<u32>,
    /// The entry of the newest hash.
    last_seq: Seq,
}

/// One tenant's view of a [`DedupWindow`]. Identical data from different tenants is not a duplicate.
pub(crate) struct TenantDedupWindow<'r> {
    window: &'r mut DedupWindow,
    tenant_hash: u64,
}

impl TenantDedupWindow<'_> {
    /// Returns whether a part with this hash has already been accepted.
    pub(crate) fn contains(&self, hash: u64) -> bool {
        let hash = hash ^ self.tenant_hash;
        self.window.contains(hash) || self.window.validated.contains(&hash)
    }

    /// Records the hash of a part that is about to be appended to the WAL.
    pub(crate) fn insert(&mut self, hash: u64) {
        self.window.validated.insert(hash ^ self.tenant_hash);
    }

    /// Records the hash of a part in the applied entry `seq`, and queues it for the state row.
    pub(crate) fn apply(&mut self, seq: Seq, hash: u64) {
        let hash = hash ^ self.tenant_hash;
        let window = &mut *self.window;
        if window.validated.remove(&hash) && window.validated.is_empty() {
            window.validated.shrink_to(IDLE_VALIDATED_CAPACITY);
        }
        if !window.insert(hash) {
            return;
        }

        if window.pending_seqs.len() >= MAX_HASHES {
            window.pending_seqs.pop_front();
        }
        window.pending_seqs.push_back(seq.0 as u32);
        window.last_seq = seq;
    }
}

/// Returns the hash that records a tenant's deletion with this number, counting from 0.
fn deletion_marker(owner: &str, number: u64) -> u64 {
    xxh3_64_with_seed(owner.as_bytes(), !number) | MARKER_BITS
}

/// Returns the number of an owner's deletion markers among the hashes for which `contains` is true.
fn count_deletions(owner: &str, contains: impl Fn(u64) -> bool) -> u64 {
    (0..).take_while(|number| contains(deletion_marker(owner, *number))).count() as u64
}

/// Returns the value that is XORed with the hashes of a tenant. Each deletion of the tenant changes it.
fn hash_tenant(tenant: &Tenant, deletions: u64) -> u64 {
    xxh3_64_with_seed(tenant.as_str().as_bytes(), deletions)
}

/// A sorted copy of the hashes of a shard's most recently accepted request parts.
pub struct RetryHashes(Vec<u64>);

impl RetryHashes {
    /// Returns whether the shard has accepted a tenant's part with this hash.
    #[must_use]
    pub fn contains(&self, tenant: &Tenant, hash: u64) -> bool {
        let contains = |hash: u64| self.0.binary_search(&hash).is_ok();
        contains(hash ^ hash_tenant(tenant, count_deletions(tenant.owner_name(), contains)))
    }
}

impl DedupWindow {
    pub(crate) fn retry_hashes(&self) -> RetryHashes {
        let mut hashes = self.hashes.clone();
        hashes.sort_unstable();
        RetryHashes(hashes)
    }

    /// Returns a view for one tenant.
    pub(crate) fn for_tenant(&mut self, tenant: &Tenant) -> TenantDedupWindow<'_> {
        let tenant_hash = hash_tenant(tenant, self.count_deletions(tenant.owner_name()));
        TenantDedupWindow { window: self, tenant_hash }
    }

    /// Makes the hashes of a deleted tenant and its archives unreachable, so that a new tenant with the same name
    /// can write the same data. Hashes do not identify their tenant, so this adds a marker that changes the seed.
    pub(crate) fn forget_owner(&mut self, seq: Seq, owner: &str) {
        let marker = deletion_marker(owner, self.count_deletions(owner));
        TenantDedupWindow { window: self, tenant_hash: 0 }.apply(seq, marker);
    }

    fn count_deletions(&self, owner: &str) -> u64 {
        if self.possible_markers == 0 { 0 } else { count_deletions(owner, |marker| self.contains(marker)) }
    }

    fn contains(&self, hash: u64) -> bool {
        let is_match = |position: &u16| self.hashes[usize::from(*position)] == hash;
        self.positions.find(self.hasher.hash_one(hash), is_match).is_some()
    }

    /// Appends a hash to the ring buffer, and returns `false` if the buffer already has it.
    fn insert(&mut self, hash: u64) -> bool {
        if self.contains(hash) {
            return false;
        }

        let Self { hashes, next_position, positions, hasher, possible_markers, .. } = self;
        *possible_markers += usize::from(hash & MARKER_BITS == MARKER_BITS);

        let position = *next_position as u16;
        if let Some(slot) = hashes.get_mut(*next_position) {
            let oldest = std::mem::replace(slot, hash);
            *possible_markers -= usize::from(oldest & MARKER_BITS == MARKER_BITS);
            if let Ok(entry) = positions.find_entry(hasher.hash_one(oldest), |other| *other == position) {
                entry.remove();
            }
        } else {
            hashes.push(hash);
        }
        let rehash = |other: &u16| hasher.hash_one(hashes[usize::from(*other)]);
        positions.insert_unique(hasher.hash_one(hash), position, rehash);
        *next_position = (*next_position + 1) % MAX_HASHES;
        true
    }

    /// Returns the state row to persist so that replay can skip the entries up to `through`, or `None` if the
    /// row is unchanged. `read_row` returns the current row.
    pub(crate) fn updated_row(&self, through: Seq, read_row: impl FnOnce() -> Vec<u8>) -> Option<Vec<u8>> {
        let count = self.pending_count(through);
        if count == 0 {
            return None;
        }

        let (newer, older) = self.hashes.split_at(self.next_position);
        let pending = older.iter().chain(newer).skip(self.hashes.len() - self.pending_seqs.len());

        let mut row = read_row();
        row.extend(pending.take(count).flat_map(|hash| hash.to_le_bytes()));
        row.drain(..row.len().saturating_sub(MAX_HASHES * HASH_BYTES));
        Some(row)
    }

    /// Records that the state row has the hashes of all entries up to `through`.
    pub(crate) fn mark_persisted(&mut self, through: Seq) {
        let count = self.pending_count(through);
        self.pending_seqs.drain(..count);
        self.pending_seqs.shrink_to(2 * self.pending_seqs.len());
    }

    /// Returns the number of pending hashes in the entries up to `through`.
    fn pending_count(&self, through: Seq) -> usize {
        let min_age = self.last_seq.0.saturating_sub(through.0);
        let age = |low_bits: u32| u64::from((self.last_seq.0 as u32).wrapping_sub(low_bits));
        self.pending_seqs.iter().take_while(|low_bits| age(**low_bits) >= min_age).count()
    }

    /// Loads the hashes from a state row.
    pub(crate) fn restore(&mut self, row: &[u8]) {
        for hash in row.as_chunks::<HASH_BYTES>().0 {
            self.insert(u64::from_le_bytes(*hash));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_only_most_recent_hashes() {
        let (mut window, tenant) = (DedupWindow::default(), Tenant::default());
        for hash in 0..MAX_HASHES as u64 + 10 {
            assert!(!window.for_tenant(&tenant).contains(hash));
            window.for_tenant(&tenant).insert(hash);
            window.for_tenant(&tenant).apply(Seq(hash), hash);
        }
        let assert_has_latest = |mut window: DedupWindow| {
            let tenant_window = window.for_tenant(&tenant);
            assert!(
                !tenant_window.contains(9)
                    && tenant_window.contains(10)
                    && tenant_window.contains(MAX_HASHES as u64 + 9)
            );
            assert_eq!((window.hashes.len(), window.positions.len()), (MAX_HASHES, MAX_HASHES));
        };
        let mut row = window.updated_row(Seq(20_000), Vec::new).unwrap();
        window.mark_persisted(Seq(20_000));
        assert_eq!(window.updated_row(Seq(20_000), Vec::new), None);
        row = window.updated_row(Seq(u64::MAX), || row).unwrap();
        assert_has_latest(window);
        let mut restored = DedupWindow::default();
        restored.restore(&row);
        assert_has_latest(restored);
    }

    #[test]
    fn persists_whole_entries_after_the_oldest_hashes_are_dropped() {
        let (mut window, tenant) = (DedupWindow::default(), Tenant::default());
        for hash in 0..MAX_HASHES as u64 + 6 {
            window.for_tenant(&tenant).apply(Seq(hash / 4), hash);
        }
        let row_len = |window: &DedupWindow, seq| window.updated_row(Seq(seq), Vec::new).map(|row| row.len());
        assert_eq!((row_len(&window, 0), row_len(&window, 2)), (None, Some(6 * HASH_BYTES)));
        window.mark_persisted(Seq(1));
        assert_eq!(row_len(&window, 2), Some(4 * HASH_BYTES));
    }

    #[test]
    fn counts_pending_hashes_across_a_32_bit_boundary() {
        let mut window = DedupWindow::default();
        let first = u64::from(u32::MAX) - 1;
        for seq in first..first + 4 {
            window.for_tenant(&Tenant::default()).apply(Seq(seq), seq);
        }

        let counts = [0, first, first + 2, u64::MAX].map(|seq| window.pending_count(Seq(seq)));
        assert_eq!(counts, [0, 1, 3, 4]);
    }

    #[test]
    fn row_omits_unapplied_and_repeated_hashes() {
        let tenant = Tenant::default();
        let mut window = DedupWindow::default();
        window.for_tenant(&tenant).insert(9);
        for (seq, hash) in [(1, 7), (1, 7), (2, 8)] {
            window.for_tenant(&tenant).apply(Seq(seq), hash);
        }

        let mut restored = DedupWindow::default();
        restored.restore(&window.updated_row(Seq(1), Vec::new).unwrap());
        assert_eq!([7, 8, 9].map(|hash| restored.for_tenant(&tenant).contains(hash)), [true, false, false]);
    }

    #[test]
    fn hashes_of_a_deleted_tenant_stay_unreachable_while_the_ring_wraps() {
        let [deleted, other] = ["shop", "shop-eu"].map(|name| Tenant::new(name).unwrap());
        let mut window = DedupWindow::default();
        window.for_tenant(&deleted).apply(Seq(1), 7);
        window.for_tenant(&other).apply(Seq(2), 7);
        window.forget_owner(Seq(3), "shop");
        assert!(window.for_tenant(&other).contains(7));

        for hash in 0..MAX_HASHES as u64 + 10 {
            assert!(!window.for_tenant(&deleted).contains(7));
            window.for_tenant(&other).apply(Seq(4), hash);
        }
    }

    #[test]
    fn tenants_are_deduplicated_separately() {
        let mut window = DedupWindow::default();
        window.for_tenant(&Tenant::default()).insert(7);
        assert!(!window.for_tenant(&Tenant::self_monitoring()).contains(7));
        assert!(window.for_tenant(&Tenant::default()).contains(7));
    }
}
