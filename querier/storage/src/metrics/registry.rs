//! The registry of a shard's in-memory series, with lookups by fingerprint, ID and label.

mod series;
mod tenant;
mod unix_seconds;

use foldhash::HashMap;
use hashbrown::HashTable;
use roaring::RoaringBitmap;
use smallvec::SmallVec;
use tricord_model::codec::{CodecError, Writer};
use tricord_model::{Epoch, Labels, Matcher, Tenant};

use self::tenant::TenantSeries;
use super::idle::IdleThresholds;
use super::label_sets::LabelSetPool;
use super::origins::SeriesOrigins;
use super::paged_vec::PagedVec;
use super::postings::HeadPostings;
use super::running_totals::RunningTotals;
use crate::fast_map::FastMap;
pub(crate) use series::{HeadSeries, SeriesFlag};

/// Memory per series, excluding labels: its slot and its entries in two hash tables.
const SERIES_OVERHEAD_BYTES: usize = size_of::<Option<HeadSeries>>() + 16;

/// Hashes a series ID so that consecutive IDs are spread over the table.
#[inline]
pub(crate) fn hash_id(id: u32) -> u64 {
    u64::from(id).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

/// All in-memory series of a shard. Slots are assigned in arrival order and reused once they are free. A
/// series keeps its slot until the registry is compacted.
#[derive(Default)]
pub(crate) struct SeriesRegistry {
    tenants: Vec<TenantSeries>,
    /// Indexes into `tenants`. Clients choose tenant names, so this map uses a randomly keyed hash.
    /// Short names are inline, which saves every query a cache miss per shard.
    tenant_numbers: HashMap<SmallVec<[u8; 16]>, u32>,
    slots: PagedVec<Option<HeadSeries>>,
    free_slots: Vec<u32>,
    /// The ID that corresponds to slot 0. Until a series is removed, the slot of a series is usually its ID
    /// minus this value.
    first_id: u32,
    /// Slots of the series whose slot cannot be derived from `first_id`.
    by_id: HashTable<u32>,
    /// Running totals of delta series.
    pub(crate) totals: RunningTotals,
    /// The recent origins of OTLP series. Compacting the registry clears them.
    pub(crate) origins: SeriesOrigins,
    /// The encoded state rows of series that were removed before their rows were written, by series ID. The
    /// rows are still needed, because replayed WAL entries may refer to these series.
    pending_rows: FastMap<u32, Vec<u8>>,
    /// Number of series removed since the registry was last compacted.
    removed: usize,
    next_id: u32,
    /// Memory used by the postings of all tenants.
    label_bytes: usize,
    /// Increases whenever an ID of a series or of a label pair that was in use may have changed its meaning.
    version: u64,
}

#[inline]
fn series_at(slots: &PagedVec<Option<HeadSeries>>, slot: u32) -> Option<&HeadSeries> {
    slots.get(slot as usize)?.as_ref()
}

impl SeriesRegistry {
    /// Returns the number of a tenant, and assigns one on first use. Numbers are not persisted.
    pub(crate) fn intern_tenant(&mut self, name: &Tenant) -> u32 {
        if let Some(number) = self.find_tenant(name) {
            return number;
        }
        let number = self.tenants.len() as u32;
        self.tenants.push(TenantSeries::new(name));
        self.tenant_numbers.insert(name.as_str().as_bytes().into(), number);
        number
    }

    /// Returns the number of a tenant, or `None` if it has none yet.
    pub(crate) fn find_tenant(&self, name: &Tenant) -> Option<u32> {
        self.tenant_numbers.get(name.as_str().as_bytes()).copied()
    }

    /// Returns the number of a tenant's series that are not evicted.
    pub(crate) fn active_series_count(&self, tenant: u32) -> u64 {
        self.tenants.get(tenant as usize).map_or(0, TenantSeries::active_count)
    }

    /// Returns the tenants that have active series, with their series counts.
    pub(crate) fn series_by_tenant(&self) -> impl Iterator<Item = (&Tenant, u64)> {
        let tenants = self.tenants.iter().map(|tenant| (&tenant.name, tenant.active_count()));
        tenants.filter(|(_, series)| *series > 0)
    }

    /// Returns the tenants that have active series, with the estimated memory usage of those series in bytes.
    pub(crate) fn bytes_by_tenant(&self) -> impl Iterator<Item = (&Tenant, usize)> {
        let active = self.tenants.iter().filter(|tenant| tenant.active_count() > 0);
        active.map(|tenant| {
            (&tenant.name, tenant.active_count() as usize * SERIES_OVERHEAD_BYTES + tenant.postings().bytes())
        })
    }

    /// Returns the name for a tenant number.
    pub(crate) fn tenant_name(&self, tenant: u32) -> Option<&Tenant> {
        self.tenants.get(tenant as usize).map(|tenant| &tenant.name)
    }

    /// Returns the slot of a series that is not evicted. Checks the slot `guess` first, because clients
    /// usually send series in the same order.
    #[inline]
    pub(crate) fn find(&self, tenant: u32, fingerprint: u128, guess: u32) -> Option<u32> {
        let tenant_series = self.tenants.get(tenant as usize)?;
        let is_match = |slot: &u32| {
            series_at(&self.slots, *slot)
                .is_some_and(|series| series.fingerprint == fingerprint && series.tenant == tenant)
        };
        if is_match(&guess)
            && series_at(&self.slots, guess).is_some_and(|series| !series.has_flag(SeriesFlag::Evicted))
        {
            return Some(guess);
        }
        tenant_series.find(fingerprint, is_match)
    }

    /// Returns the slot of a series ID. Checks the slot `guess` first.
    #[inline]
    pub(crate) fn slot_of(&self, id: u32, guess: u32) -> Option<u32> {
        let is_match = |slot: &u32| series_at(&self.slots, *slot).is_some_and(|series| series.id == id);
        let likely = [guess, id.wrapping_sub(self.first_id)].into_iter().find(is_match);
        likely.or_else(|| self.by_id.find(hash_id(id), is_match).copied())
    }

    /// Returns the series in a slot.
    #[inline]
    pub(crate) fn series_mut(&mut self, slot: u32) -> Option<&mut HeadSeries> {
        self.slots.get_mut(slot as usize)?.as_mut()
    }

    /// Returns the label sets of a tenant. Panics if the tenant number is unknown.
    pub(crate) fn label_sets(&self, tenant: u32) -> &LabelSetPool {
        self.tenants[tenant as usize].postings().sets()
    }

    /// Builds the labels of a series.
    pub(crate) fn labels(&self, series: &HeadSeries) -> Labels {
        self.label_sets(series.tenant).labels(series.labels)
    }

    /// Builds the labels of the series in a slot.
    pub(crate) fn labels_at(&self, slot: u32) -> Option<Labels> {
        series_at(&self.slots, slot).map(|series| self.labels(series))
    }

    /// Returns the ID of the series in a slot.
    pub(crate) fn id_at(&self, slot: u32) -> Option<u32> {
        series_at(&self.slots, slot).map(|series| series.id)
    }

    pub(crate) fn get(&self, id: u32) -> Option<&HeadSeries> {
        series_at(&self.slots, self.slot_of(id, u32::MAX)?)
    }

    pub(crate) fn len(&self) -> usize {
        self.slots.len() - self.free_slots.len()
    }

    /// Returns the estimated memory usage in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.len() * SERIES_OVERHEAD_BYTES + self.label_bytes + self.totals.bytes() + self.origins.bytes()
    }

    /// Returns the ID for the next new series.
    pub(crate) fn next_id(&self) -> u32 {
        self.next_id
    }

    /// Marks all IDs below `next_id` as used.
    pub(crate) fn raise_next_id(&mut self, next_id: u32) {
        self.next_id = self.next_id.max(next_id);
    }

    /// Returns a number that changes when the IDs that a caller has kept become invalid.
    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    /// Prepares a reloaded registry to replace `previous`.
    pub(crate) fn inherit_from(&mut self, previous: &Self) {
        self.raise_next_id(previous.next_id);
        self.version = previous.version + 1;
    }

    /// Inserts a series under `id` and returns its slot.
    pub(crate) fn insert(
        &mut self,
        id: u32,
        tenant: u32,
        labels: &Labels,
        fingerprint: u128,
        epoch: Epoch,
    ) -> Option<u32> {
        self.reannounce(id, tenant, fingerprint, epoch, u32::MAX).or_else(|| {
            let labels = self.update_postings(tenant, |postings| postings.add(id, labels.iter()))?;
            Some(self.insert_new(HeadSeries::new(id, tenant, labels, fingerprint, epoch)))
        })
    }

    /// Like [`SeriesRegistry::insert`], but takes labels in the format of [`Labels::encode`], and decodes
    /// them only for a new series. Checks the slot `guess` first.
    pub(crate) fn insert_encoded(
        &mut self,
        id: u32,
        tenant: u32,
        labels: &[u8],
        epoch: Epoch,
        guess: u32,
    ) -> Result<Option<u32>, CodecError> {
        let fingerprint = Labels::fingerprint_encoded(labels);
        if let Some(slot) = self.reannounce(id, tenant, fingerprint, epoch, guess) {
            return Ok(Some(slot));
        }
        let labels = self.update_postings(tenant, |postings| postings.add_encoded(id, labels)).transpose()?;
        Ok(labels.map(|labels| self.insert_new(HeadSeries::new(id, tenant, labels, fingerprint, epoch))))
    }

    /// Records that a WAL entry repeats the labels of an existing series, and returns its slot. Returns
    /// `None` if the series must be inserted.
    fn reannounce(
        &mut self,
        id: u32,
        tenant: u32,
        fingerprint: u128,
        epoch: Epoch,
        guess: u32,
    ) -> Option<u32> {
        let slot = self.slot_of(id, guess)?;
        let existing = self.series_mut(slot)?;
        if existing.fingerprint != fingerprint || existing.tenant != tenant {
            // The ID was assigned by a WAL entry that has since been truncated.
            self.remove(slot);
            self.version += 1;
            return None;
        }

        if existing.has_flag(SeriesFlag::Evicted) && epoch <= existing.announced_epoch {
            // This entry precedes the entry that evicts the series, so writes must not find the series again.
            return Some(slot);
        }

        existing.announced_epoch = existing.announced_epoch.max(epoch);
        existing.set_flag(SeriesFlag::Evicted, false);
        self.link_fingerprint(tenant, fingerprint, slot);
        Some(slot)
    }

    /// Points the tenant's fingerprint index at `slot`.
    fn link_fingerprint(&mut self, tenant: u32, fingerprint: u128, slot: u32) {
        let Some(tenant_series) = self.tenants.get_mut(tenant as usize) else { return };
        tenant_series.link(fingerprint, slot, |slot| {
            series_at(&self.slots, slot).map_or(0, |series| series.fingerprint)
        });
    }

    /// Removes a fingerprint from the tenant's index if it points at `slot`.
    fn unlink_fingerprint(&mut self, tenant: u32, fingerprint: u128, slot: u32) {
        if let Some(tenant_series) = self.tenants.get_mut(tenant as usize) {
            tenant_series.unlink(fingerprint, slot);
        }
    }

    /// Updates the postings of a tenant and keeps `label_bytes` in sync.
    fn update_postings<R>(&mut self, tenant: u32, update: impl FnOnce(&mut HeadPostings) -> R) -> Option<R> {
        let postings = self.tenants.get_mut(tenant as usize)?.postings_mut();
        self.label_bytes -= postings.bytes();
        let result = update(postings);
        self.label_bytes += postings.bytes();
        Some(result)
    }

    /// Inserts a new series and returns its slot.
    fn insert_new(&mut self, series: HeadSeries) -> u32 {
        let HeadSeries { id, tenant, fingerprint, .. } = series;
        self.next_id = self.next_id.max(id.saturating_add(1));
        let slot = self.fill_slot(series);
        self.link_fingerprint(tenant, fingerprint, slot);
        slot
    }

    fn fill_slot(&mut self, series: HeadSeries) -> u32 {
        let id = series.id;
        let slot = self.free_slots.pop().unwrap_or_else(|| self.slots.push(None) as u32);
        if let Some(entry) = self.slots.get_mut(slot as usize) {
            *entry = Some(series);
        }
        if self.slots.len() == 1 {
            self.first_id = id;
        } else if slot != id.wrapping_sub(self.first_id) {
            let hash = |slot: &u32| series_at(&self.slots, *slot).map_or(0, |series| hash_id(series.id));
            self.by_id.insert_unique(hash_id(id), slot, hash);
        }
        slot
    }

    /// Rebuilds the registry to free memory if more series have been removed than remain. This changes the
    /// slots.
    pub(crate) fn compact(&mut self) {
        if self.removed <= self.len() {
            return;
        }

        let new = Self {
            tenants: self.tenants.iter().map(|tenant| TenantSeries::new(&tenant.name)).collect(),
            tenant_numbers: std::mem::take(&mut self.tenant_numbers),
            pending_rows: self.pending_rows.drain().collect(),
            next_id: self.next_id,
            version: self.version + 1,
            ..Self::default()
        };
        let old = std::mem::replace(self, new);

        let mut live: Vec<(&HeadSeries, u32)> =
            old.slots.iter().zip(0..).filter_map(|(series, slot)| Some((series.as_ref()?, slot))).collect();
        live.sort_unstable_by_key(|(series, _)| series.id);
        for (series, old_slot) in live {
            let HeadSeries { id, tenant, fingerprint, .. } = *series;
            let pairs = old.label_sets(tenant).pairs(series.labels);
            let Some(labels) = self.update_postings(tenant, |postings| postings.add(id, pairs)) else {
                continue;
            };

            let mut moved = series.clone();
            moved.labels = labels;
            let slot = self.fill_slot(moved);
            if old.find(tenant, fingerprint, u32::MAX) == Some(old_slot) {
                self.link_fingerprint(tenant, fingerprint, slot);
            }
        }

        let mut totals = old.totals;
        totals.compact(|id| self.slot_of(id, u32::MAX));
        self.totals = totals;
    }

    /// Hides a series from new writes before its eviction entry, which belongs to `epoch`, is applied.
    ///
    /// The series stays in its slot, because earlier entries that are not yet applied may still refer to it
    /// or announce its labels. It becomes writable again only if an entry of a later epoch announces its
    /// labels, which means that the eviction entry was truncated.
    pub(crate) fn begin_eviction(&mut self, id: u32, epoch: Epoch) {
        let Some(slot) = self.slot_of(id, u32::MAX) else { return };
        let Some(series) = self.series_mut(slot) else { return };
        series.set_flag(SeriesFlag::Evicted, true);
        series.set_flag(SeriesFlag::HasRow, false);
        series.announced_epoch = series.announced_epoch.max(epoch);
        let tenant = series.tenant;
        let fingerprint = series.fingerprint;
        self.unlink_fingerprint(tenant, fingerprint, slot);
    }

    /// Evicts a series. It accepts no more writes, but stays readable while any memtable holds its samples.
    pub(crate) fn evict(&mut self, id: u32, epoch: Epoch) {
        self.begin_eviction(id, epoch);
        let Some(slot) = self.slot_of(id, u32::MAX) else { return };
        if series_at(&self.slots, slot).is_some_and(|series| series.memtable_count() == 0) {
            self.remove(slot);
        }
    }

    /// Records that a memtable of the given window no longer holds samples of the series.
    pub(crate) fn release(&mut self, id: u32, window_ms: i64) {
        let Some(slot) = self.slot_of(id, u32::MAX) else { return };
        let Some(series) = self.series_mut(slot) else { return };
        series.release(window_ms);
        if series.memtable_count() == 0 && series.has_flag(SeriesFlag::Evicted) {
            self.remove(slot);
        }
    }

    fn remove(&mut self, slot: u32) {
        let Some(series) = series_at(&self.slots, slot) else { return };
        let id = series.id;
        let tenant = series.tenant;
        let fingerprint = series.fingerprint;
        if series.has_flag(SeriesFlag::AwaitsRow) {
            let mut row = Vec::new();
            self.encode(id, &mut Writer::new(&mut row));
            self.pending_rows.insert(id, row);
        }

        // Update the hash tables before clearing the slot, because their hashes are derived from its
        // contents.
        self.unlink_fingerprint(tenant, fingerprint, slot);
        if let Ok(entry) = self.by_id.find_entry(hash_id(id), |existing| *existing == slot) {
            entry.remove();
        }

        let Some(series) = self.slots.get_mut(slot as usize).and_then(Option::take) else { return };
        self.free_slots.push(slot);
        self.removed += 1;
        self.totals.remove(slot, id);
        self.origins.remove(slot);
        self.update_postings(tenant, |postings| postings.remove(id, series.labels));
    }

    /// Encodes the tenant and labels of a series that is in memory or in `pending_rows`. Returns `None` for
    /// any other ID.
    pub(crate) fn encode(&self, id: u32, out: &mut Writer<'_>) -> Option<()> {
        let Some(series) = self.get(id) else { return self.pending_rows.get(&id).map(|row| out.raw(row)) };
        out.str(self.tenant_name(series.tenant)?.as_str());
        self.label_sets(series.tenant).encode(series.labels, out);
        Some(())
    }

    /// Returns whether any removed series still needs its state row written.
    pub(crate) fn has_pending_rows(&self) -> bool {
        !self.pending_rows.is_empty()
    }

    /// Records that the state rows of these series have been written.
    pub(crate) fn mark_rows_written(&mut self, ids: impl Iterator<Item = u32>) {
        let mut guess = u32::MAX;
        for id in ids {
            self.pending_rows.remove(&id);
            let Some(slot) = self.slot_of(id, guess) else { continue };
            self.series_mut(slot)
                .into_iter()
                .for_each(|series| series.set_flag(SeriesFlag::AwaitsRow, false));
            guess = slot + 1;
        }
        self.pending_rows.shrink_to(2 * self.pending_rows.len());
    }

    /// Returns the IDs of a tenant's series that satisfy all matchers.
    pub(crate) fn select(&self, tenant: u32, matchers: &[Matcher]) -> RoaringBitmap {
        let mut unlimited = usize::MAX;
        self.select_within(tenant, matchers, &mut unlimited).0
    }

    /// Like [`SeriesRegistry::select`], but limited as in [`HeadPostings::select`].
    pub(crate) fn select_within<'m>(
        &self,
        tenant: u32,
        matchers: &'m [Matcher],
        budget: &mut usize,
    ) -> (RoaringBitmap, Vec<&'m Matcher>) {
        let Some(postings) = self.postings(tenant) else { return (RoaringBitmap::new(), Vec::new()) };
        postings.select(matchers, budget, |id| self.get(id).map(|series| series.labels))
    }

    /// Returns whether a series satisfies a matcher.
    pub(crate) fn is_match(&self, series: &HeadSeries, matcher: &Matcher) -> bool {
        self.postings(series.tenant).is_some_and(|postings| postings.is_match(series.labels, matcher))
    }

    /// Returns the IDs of all series of a tenant and its archives.
    pub(crate) fn series_of_owner(&self, owner: &str) -> Vec<u32> {
        let is_owned: Vec<bool> =
            self.tenants.iter().map(|tenant| tenant.name.owner_name() == owner).collect();
        let all = self.slots.iter().flatten();
        all.filter(|series| is_owned.get(series.tenant as usize) == Some(&true))
            .map(|series| series.id)
            .collect()
    }

    /// Returns the IDs of the idle series. A series without a write since startup is treated as written at
    /// `now_ms`.
    pub(crate) fn find_idle(&mut self, thresholds: IdleThresholds, now_ms: i64) -> Vec<u32> {
        let mut idle_ids = Vec::new();
        for series in self.slots.iter_mut().flatten() {
            if series.last_write_ms() == i64::MIN {
                series.record_write(now_ms);
            } else if thresholds.is_idle(series) {
                idle_ids.push(series.id);
            }
        }
        idle_ids
    }

    /// Returns whether a series is idle and was last written before `before_ms`.
    pub(crate) fn is_idle(&self, id: u32, thresholds: IdleThresholds, before_ms: i64) -> bool {
        self.get(id).is_some_and(|series| thresholds.is_idle(series) && series.last_write_ms() < before_ms)
    }

    /// Returns the inverted index of a tenant.
    pub(crate) fn postings(&self, tenant: u32) -> Option<&HeadPostings> {
        self.tenants.get(tenant as usize).map(TenantSeries::postings)
    }
}

#[cfg(test)]
mod tests;
