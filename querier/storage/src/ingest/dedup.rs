//! Deduplicates retried writes.
//!
//! Clients retry a request if they miss the response. Each stream's part of a request has a hash, and a shard
//! keeps each tenant's recent hashes so that it stores each part only once. The hashes are part of the shard's
//! state, so this also works after a failover or a restart.
//!
//! Only the primary's validation reads the hashes. Each replica can therefore expire them by its own clock and
//! memory budget, and applying an entry still has the same effect on the data everywhere.

mod history;
mod row;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use tricord_model::{Seq, Tenant};
use xxhash_rust::xxh3::xxh3_64;

pub(crate) use self::history::RecordedDelete;
use self::history::RetryHistory;
use crate::tombstone::Tombstone;

/// The time for which retries are detected, unless the hashes exceed their memory budget.
pub const RETRY_PERIOD_MS: i64 = 10 * 60_000;
/// The number of hashes that a shard keeps regardless of their age and of the budget.
const MIN_HASHES: usize = 1 << 15;
/// This limits the shard's state row to about 16 MiB.
const MAX_HASHES: usize = 1 << 21;
/// The memory for a hash, its sequence number and its index entry, including unused capacity.
const BYTES_PER_HASH: u64 = 32;
/// The most that one round of maintenance ages the hashes, so that a clock jump does not expire them.
const MAX_CLOCK_STEP_MS: i64 = 60_000;
/// Maintenance visits every history, so its interval grows by this much per tenant, up to a limit.
const MAINTENANCE_INTERVAL_PER_TENANT_MS: i64 = 40;
const MAX_MAINTENANCE_INTERVAL_MS: i64 = 20_000;
/// The capacity that the set of validated hashes keeps when it is empty.
const IDLE_VALIDATED_CAPACITY: usize = 100;
/// The key of the hashes that release 0.2.0 or earlier has stored, which do not identify their tenant.
const UNKNOWN_TENANT: u64 = 0;

/// The hashes of the request parts that a shard has accepted recently.
#[derive(Default)]
pub(crate) struct DedupWindow {
    /// The histories by the hash of the tenant's name, which is also XORed with each of their hashes.
    /// They are boxed, because up to half of the table is empty.
    histories: foldhash::HashMap<u64, Box<RetryHistory>>,
    /// On the primary, the hashes of the entries that are validated but not yet applied.
    validated: foldhash::HashSet<u64>,
    /// The entries that have added or removed deletes or histories since the state row was written.
    pending_changes: Vec<Seq>,
    /// The last entry that the state row is known to cover.
    persisted: Seq,
    /// The part of the retry period that evictions had cut off at the last round of maintenance.
    uncovered_ms: i64,
    /// The wall clock time of the last round of maintenance.
    maintained_ms: Option<i64>,
    /// The running time since the first round.
    elapsed_ms: i64,
}

/// One tenant's view of a [`DedupWindow`]. Identical data from different tenants is not a duplicate.
pub(crate) struct TenantDedupWindow<'r> {
    window: &'r mut DedupWindow,
    tenant: &'r Tenant,
    tenant_hash: u64,
}

impl TenantDedupWindow<'_> {
    /// Returns whether a part with this hash has already been accepted.
    pub(crate) fn contains(&self, hash: u64) -> bool {
        self.deletes_since(hash).is_some()
    }

    /// Returns the deletes since a part with this hash was last accepted, or `None` if the part is new.
    pub(crate) fn deletes_since(&self, hash: u64) -> Option<&[RecordedDelete]> {
        let hash = hash ^ self.tenant_hash;
        if self.window.validated.contains(&hash) {
            return Some(&[]);
        }

        let history = self.window.histories.get(&self.tenant_hash);
        history.and_then(|history| history.deletes_since(hash)).or_else(|| {
            self.window.histories.get(&UNKNOWN_TENANT)?.deletes_since(hash)?;
            Some(history.map(|history| history.deletes()).unwrap_or_default())
        })
    }

    /// Records the hash of a part that is about to be appended to the WAL.
    pub(crate) fn insert(&mut self, hash: u64) {
        self.window.validated.insert(hash ^ self.tenant_hash);
    }

    /// Records the hash of a part in the applied entry `seq`, and queues it for the state row.
    pub(crate) fn apply(&mut self, seq: Seq, hash: u64) {
        let hash = hash ^ self.tenant_hash;
        let validated = &mut self.window.validated;
        if validated.remove(&hash) && validated.is_empty() {
            validated.shrink_to(IDLE_VALIDATED_CAPACITY);
        }

        let history = self.history();
        history.apply(seq, hash);
        // Maintenance enforces the shard's budget, but does not run during a replay.
        history.evict(history.len().saturating_sub(MAX_HASHES));
    }

    fn history(&mut self) -> &mut RetryHistory {
        let entry = self.window.histories.entry(self.tenant_hash);
        entry.or_insert_with(|| Box::new(RetryHistory::new(hash_name(self.tenant.owner_name()))))
    }
}

fn hash_name(name: &str) -> u64 {
    xxh3_64(name.as_bytes())
}

/// A sorted copy of the hashes of a shard's most recently accepted request parts.
pub struct RetryHashes(Vec<u64>);

impl RetryHashes {
    /// Returns whether the shard has accepted a tenant's part with this hash.
    #[must_use]
    pub fn contains(&self, tenant: &Tenant, hash: u64) -> bool {
        self.0.binary_search(&(hash ^ hash_name(tenant.as_str()))).is_ok()
    }
}

impl DedupWindow {
    pub(crate) fn retry_hashes(&self) -> RetryHashes {
        let all = self.histories.values().flat_map(|history| history.hashes_through(Seq(u64::MAX)));
        let mut hashes: Vec<u64> = all.collect();
        hashes.sort_unstable();
        RetryHashes(hashes)
    }

    /// Returns a view for one tenant.
    pub(crate) fn for_tenant<'r>(&'r mut self, tenant: &'r Tenant) -> TenantDedupWindow<'r> {
        TenantDedupWindow { window: self, tenant, tenant_hash: hash_name(tenant.as_str()) }
    }

    /// Lets clients write the data again that an applied delete entry has removed.
    pub(crate) fn apply_delete(&mut self, tombstone: &Arc<Tombstone>) {
        let has_selectors = tombstone.deletion.log_query.is_some() || tombstone.deletion.deletes_profiles;

        if tombstone.deletes_tenant() {
            let owner_hash = hash_name(tombstone.tenant.owner_name());
            self.histories.retain(|key, history| *key != UNKNOWN_TENANT && history.owner_hash != owner_hash);
        } else if (has_selectors || tombstone.is_erasure()) && !tombstone.tenant.is_archive() {
            // Archives are exempt, because a late retry must not bring back a removed document.
            let selection = has_selectors.then(|| Arc::clone(tombstone));
            self.for_tenant(&tombstone.tenant).history().push_delete(tombstone.seq, selection);
        } else {
            return;
        }

        self.pending_changes.push(tombstone.seq);
    }

    /// Expires old hashes, and then evicts those of the busiest tenants until the rest fits into the budget.
    pub(crate) fn maintain(&mut self, now_ms: i64, budget_bytes: u64) {
        let interval_ms =
            MAX_MAINTENANCE_INTERVAL_MS.min(self.histories.len() as i64 * MAINTENANCE_INTERVAL_PER_TENANT_MS);
        if self
            .maintained_ms
            .is_some_and(|last_ms| (1..interval_ms).contains(&now_ms.saturating_sub(last_ms)))
        {
            return;
        }

        match self.maintained_ms.replace(now_ms) {
            Some(last_ms) => self.elapsed_ms += now_ms.saturating_sub(last_ms).clamp(0, MAX_CLOCK_STEP_MS),
            None => self.histories.values_mut().for_each(|history| history.mark_replayed()),
        }

        let mut has_expired_deletes = false;
        for history in self.histories.values_mut() {
            history.advance_clock(self.elapsed_ms);
            has_expired_deletes |= history.expire_deletes(self.elapsed_ms);
        }
        if has_expired_deletes {
            self.histories.remove(&UNKNOWN_TENANT);
            self.pending_changes.push(Seq(0));
        }

        let max_hashes = ((budget_bytes / BYTES_PER_HASH) as usize).clamp(MIN_HASHES, MAX_HASHES);
        self.evict(MIN_HASHES, RetryHistory::expired_count);
        self.evict(max_hashes, RetryHistory::len);

        self.histories.retain(|_, history| history.len() > 0 || !history.deletes().is_empty());
        self.histories.values_mut().for_each(|history| history.release_memory());

        let covered_ms = self.histories.values().map(|history| history.covered_ms(self.elapsed_ms));
        self.uncovered_ms = RETRY_PERIOD_MS - covered_ms.fold(RETRY_PERIOD_MS, i64::min);
    }

    /// Evicts the hashes beyond `target`, from the histories that have the most evictable ones.
    fn evict(&mut self, target: usize, evictable: fn(&RetryHistory) -> usize) {
        let total: usize = self.histories.values().map(|history| history.len()).sum();
        if total <= target {
            return;
        }

        let mut histories: Vec<&mut RetryHistory> = self.histories.values_mut().map(Box::as_mut).collect();
        histories.sort_by_key(|history| evictable(history));
        let total_evictable: usize = histories.iter().map(|history| evictable(history)).sum();

        // Each history gets an equal share of the room that the smaller ones leave.
        let mut room = total_evictable.saturating_sub(total - target);
        for (remaining, history) in (1..=histories.len()).rev().zip(histories) {
            let kept = evictable(history).min(room / remaining);
            history.evict(evictable(history) - kept);
            room -= kept;
        }
    }

    /// Returns the time for which the retries of all tenants are detected, up to [`RETRY_PERIOD_MS`].
    pub(crate) fn covered_ms(&self) -> i64 {
        RETRY_PERIOD_MS - self.uncovered_ms
    }

    /// Returns the state row to persist so that replay can skip the entries up to `through`, or `None` if the
    /// row is unchanged.
    pub(crate) fn updated_row(&self, through: Seq) -> Option<Vec<u8>> {
        let has_changed = self.pending_changes.iter().any(|seq| *seq <= through)
            || (through > self.persisted
                && self.histories.values().any(|history| history.pending_count(through) > 0));
        has_changed.then(|| row::encode(&self.histories, through))
    }

    /// Records that the state row covers all entries up to `through`.
    pub(crate) fn mark_persisted(&mut self, through: Seq) {
        self.persisted = through;
        self.pending_changes.retain(|seq| *seq > through);
        self.histories.values_mut().for_each(|history| history.mark_persisted(through));
    }

    /// Loads a state row.
    pub(crate) fn from_row(row: &[u8]) -> Result<Self, crate::Error> {
        Ok(Self { histories: row::decode(row)?, ..Self::default() })
    }
}
