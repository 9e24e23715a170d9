//! Deduplicates retried log writes.
//!
//! Clients retry a request if they miss the response. Each stream's part of a request has a hash, and a shard
//! keeps the most recent hashes so that it stores each part only once. The hashes are part of the shard's
//! state, so this also works after a failover or a restart.

use std::collections::{HashSet, VecDeque};

use tricord_model::{Seq, Tenant};
use xxhash_rust::xxh3::xxh3_64;

/// The number of hashes that a shard keeps, which covers a few minutes at a typical write rate.
const MAX_PARTS: usize = 1 << 15;
/// The size of a hash in the shard's state row.
const PART_BYTES: usize = 8;

/// The hashes of the request parts that a shard accepted most recently, in WAL order. Replicas that have
/// applied the same entries have the same hashes.
#[derive(Default)]
pub(crate) struct Repeats {
    known: HashSet<u64, foldhash::fast::RandomState>,
    order: VecDeque<u64>,
    /// The hashes that are not yet in the shard's state row, with the sequence numbers of their entries.
    pending: VecDeque<(Seq, u64)>,
}

/// One tenant's view of a [`DedupWindow`]. Identical data from different tenants is not a duplicate.
pub(crate) struct TenantRepeats<'r> {
    all: &'r mut Repeats,
    tenant: u64,
}

impl TenantRepeats<'_> {
    /// Returns whether a part with this hash has already been accepted.
    pub(crate) fn contains(&self, part: u64) -> bool {
        self.all.known.contains(&(part ^ self.tenant))
    }

    /// Records the hash of a part that is about to be appended to the WAL.
    pub(crate) fn note(&mut self, part: u64) {
        self.all.note(part ^ self.tenant);
    }

    /// Records the hash of a part in the applied entry `seq`, and queues it for the state row.
    pub(crate) fn apply(&mut self, seq: Seq, part: u64) {
        self.note(part);
        self.all.pending.push_back((seq, part ^ self.tenant));
        if self.all.pending.len() > MAX_PARTS {
            self.all.pending.pop_front();
        }
    }
}

impl Repeats {
    /// Returns a view for one tenant.
    pub(crate) fn of(&mut self, tenant: &Tenant) -> TenantRepeats<'_> {
        TenantRepeats { all: self, tenant: xxh3_64(tenant.as_str().as_bytes()) }
    }

    fn note(&mut self, part: u64) {
        if !self.known.insert(part) {
            return;
        }
        self.order.push_back(part);
        if self.order.len() > MAX_PARTS
            && let Some(oldest) = self.order.pop_front()
        {
            self.known.remove(&oldest);
        }
    }

    /// Returns the state row to persist so that replay can skip the entries up to `through`, or `None` if the
    /// row is unchanged. `read_row` returns the current row.
    pub(crate) fn row(&self, through: Seq, before: impl FnOnce() -> Vec<u8>) -> Option<Vec<u8>> {
        let count = self.pending.partition_point(|(seq, _)| *seq <= through);
        if count == 0 {
            return None;
        }
        let mut row = before();
        row.extend(self.pending.iter().take(count).flat_map(|(_, part)| part.to_le_bytes()));
        row.drain(..row.len().saturating_sub(MAX_PARTS * PART_BYTES));
        Some(row)
    }

    /// Records that the state row has the hashes of all entries up to `through`.
    pub(crate) fn written(&mut self, through: Seq) {
        self.pending.drain(..self.pending.partition_point(|(seq, _)| *seq <= through));
    }

    /// Loads the hashes from a state row.
    pub(crate) fn restore(&mut self, row: &[u8]) {
        row.as_chunks::<PART_BYTES>().0.iter().for_each(|part| self.note(u64::from_le_bytes(*part)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_parts_are_known_and_no_others() {
        let (mut repeats, tenant) = (Repeats::default(), Tenant::default());
        for part in 0..MAX_PARTS as u64 + 10 {
            assert!(!repeats.of(&tenant).contains(part));
            repeats.of(&tenant).note(part);
            repeats.of(&tenant).apply(Seq(part), part);
        }
        let known = |mut repeats: Repeats| {
            let of = repeats.of(&tenant);
            assert!(!of.contains(9) && of.contains(10) && of.contains(MAX_PARTS as u64 + 9));
            assert_eq!(repeats.known.len(), MAX_PARTS);
        };
        let mut row = repeats.row(Seq(20_000), Vec::new).unwrap();
        repeats.written(Seq(20_000));
        assert_eq!(repeats.row(Seq(20_000), Vec::new), None);
        row = repeats.row(Seq(u64::MAX), || row).unwrap();
        known(repeats);
        let mut restored = Repeats::default();
        restored.restore(&row);
        known(restored);
    }

    #[test]
    fn what_two_tenants_send_is_no_repetition() {
        let mut repeats = Repeats::default();
        repeats.of(&Tenant::default()).note(7);
        assert!(!repeats.of(&Tenant::own()).contains(7));
        assert!(repeats.of(&Tenant::default()).contains(7));
    }
}
