//! The registry of a shard's in-memory series, with lookups by fingerprint, ID and label.

mod second;
mod series;

use std::collections::HashMap;

use foldhash::fast::FixedState;
use hashbrown::HashTable;
use hashbrown::hash_table::Entry;
use roaring::RoaringBitmap;
use tricord_model::codec::{CodecError, Writer};
use tricord_model::{Epoch, Labels, Matcher, Tenant};

use super::delta::Totals;
use super::label_sets::LabelSets;
use super::paged::Paged;
use super::postings::Postings;
use crate::shard::idle::Idle;
pub(crate) use series::{Flag, Series};

/// Approximate memory used by the running totals of one delta series.
const TOTALS_BYTES: usize = 400;
/// Memory per series, excluding labels: its slot and its entries in two hash tables.
const SERIES_BYTES: usize = size_of::<Option<Series>>() + 16;

/// A fast hash map without protection against collision attacks. Use it only for keys that clients cannot
/// choose, such as IDs and fingerprints.
pub(crate) type FastMap<K, V> = HashMap<K, V, FixedState>;

/// Hashes a series ID so that consecutive IDs are spread over the table.
#[inline]
pub(crate) fn hash_id(id: u32) -> u64 {
    u64::from(id).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

/// Truncates a fingerprint, which is already a hash, for use in a hash table.
#[inline]
fn hash_fingerprint(fingerprint: u128) -> u64 {
    fingerprint as u64
}

/// The series indexes of one tenant in a shard.
#[derive(Default)]
struct TenantSeries {
    name: Tenant,
    /// Slots of the series that are not evicted.
    by_fingerprint: HashTable<u32>,
    postings: Postings,
}

/// All in-memory series of a shard. Slots are assigned in arrival order and reused once they are free. A
/// series keeps its slot until the registry is compacted.
#[derive(Default)]
pub(crate) struct Registry {
    tenants: Vec<TenantSeries>,
    /// Indexes into `tenants`. Clients choose tenant names, so this map uses a randomly keyed hash.
    numbers: HashMap<Tenant, u32>,
    slots: Paged<Option<Series>>,
    free: Vec<u32>,
    /// The ID that corresponds to slot 0. Until a series is removed, the slot of a series is usually its ID
    /// minus this value.
    first_id: u32,
    /// Slots of the series whose slot cannot be derived from `first_id`.
    by_id: HashTable<u32>,
    /// Running totals of delta series, by series ID.
    totals: FastMap<u32, Box<Totals>>,
    /// The encoded state rows of series that were removed before their rows were written, by series ID. The
    /// rows are still needed, because replayed WAL entries may refer to these series.
    left: FastMap<u32, Vec<u8>>,
    /// Number of series removed since the registry was last compacted.
    removed: usize,
    next_id: u32,
    /// Memory used by the postings of all tenants.
    label_bytes: usize,
}

#[inline]
fn at(slots: &Paged<Option<Series>>, slot: u32) -> Option<&Series> {
    slots.get(slot as usize)?.as_ref()
}

impl Registry {
    /// Returns the number of a tenant, and assigns one on first use. Numbers are not persisted.
    pub(crate) fn tenant(&mut self, name: &Tenant) -> u32 {
        if let Some(at) = self.find_tenant(name) {
            return at;
        }
        let number = self.tenants.len() as u32;
        self.tenants.push(TenantSeries { name: name.clone(), ..TenantSeries::default() });
        self.numbers.insert(name.clone(), number);
        number
    }

    /// Returns the number of a tenant, or `None` if it has none yet.
    pub(crate) fn find_tenant(&self, name: &Tenant) -> Option<u32> {
        self.numbers.get(name).copied()
    }

    /// Returns the number of a tenant's series that are not evicted.
    pub(crate) fn series_of(&self, tenant: u32) -> u64 {
        self.tenants.get(tenant as usize).map_or(0, |of| of.by_fingerprint.len() as u64)
    }

    /// Returns the tenants that have active series, with their series counts.
    pub(crate) fn series_by_tenant(&self) -> impl Iterator<Item = (&Tenant, u64)> {
        let tenants = self.tenants.iter().map(|of| (&of.name, of.by_fingerprint.len() as u64));
        tenants.filter(|(_, series)| *series > 0)
    }

    /// Returns the name for a tenant number.
    pub(crate) fn tenant_name(&self, tenant: u32) -> Option<&Tenant> {
        self.tenants.get(tenant as usize).map(|tenant| &tenant.name)
    }

    /// Returns the slot of a series that is not evicted. Checks the slot `guess` first, because clients
    /// usually send series in the same order.
    #[inline]
    pub(crate) fn find(&self, tenant: u32, fingerprint: u128, guess: u32) -> Option<u32> {
        let of = self.tenants.get(tenant as usize)?;
        let is_it = |slot: &u32| {
            at(&self.slots, *slot)
                .is_some_and(|series| series.fingerprint == fingerprint && series.tenant == tenant)
        };
        if is_it(&guess) && at(&self.slots, guess).is_some_and(|series| !series.is(Flag::Evicted)) {
            return Some(guess);
        }
        of.by_fingerprint.find(hash_fingerprint(fingerprint), is_it).copied()
    }

    /// Returns the slot of a series ID. Checks the slot `guess` first.
    #[inline]
    pub(crate) fn slot(&self, id: u32, guess: u32) -> Option<u32> {
        let is_it = |slot: &u32| at(&self.slots, *slot).is_some_and(|series| series.id == id);
        let likely = [guess, id.wrapping_sub(self.first_id)].into_iter().find(is_it);
        likely.or_else(|| self.by_id.find(hash_id(id), is_it).copied())
    }

    /// Returns the series in a slot.
    #[inline]
    pub(crate) fn in_slot(&mut self, slot: u32) -> Option<&mut Series> {
        self.slots.get_mut(slot as usize)?.as_mut()
    }

    /// Returns the label sets of a tenant. Panics if the tenant number is unknown.
    pub(crate) fn label_sets(&self, tenant: u32) -> &LabelSets {
        self.tenants[tenant as usize].postings.sets()
    }

    /// Builds the labels of a series.
    pub(crate) fn labels(&self, series: &Series) -> Labels {
        self.label_sets(series.tenant).labels(series.labels)
    }

    /// Builds the labels of the series in a slot.
    pub(crate) fn labels_in(&self, slot: u32) -> Option<Labels> {
        at(&self.slots, slot).map(|series| self.labels(series))
    }

    /// Returns the running totals of a delta series, and creates them if necessary.
    pub(crate) fn totals(&mut self, slot: u32) -> Option<&mut Totals> {
        Some(self.totals.entry(at(&self.slots, slot)?.id).or_default())
    }

    /// Returns the running totals of a series, if it has any.
    pub(crate) fn known_totals(&self, slot: u32) -> Option<&Totals> {
        self.totals.get(&at(&self.slots, slot)?.id).map(|totals| &**totals)
    }

    pub(crate) fn get(&self, id: u32) -> Option<&Series> {
        at(&self.slots, self.slot(id, u32::MAX)?)
    }

    pub(crate) fn len(&self) -> usize {
        self.slots.len() - self.free.len()
    }

    /// Returns the estimated memory usage in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.len() * SERIES_BYTES + self.label_bytes + self.totals.len() * TOTALS_BYTES
    }

    /// Returns the ID for the next new series.
    pub(crate) fn next_id(&self) -> u32 {
        self.next_id
    }

    /// Marks all IDs below `next_id` as used.
    pub(crate) fn raise_next_id(&mut self, next_id: u32) {
        self.next_id = self.next_id.max(next_id);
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
        self.announce(id, tenant, fingerprint, epoch, u32::MAX).or_else(|| {
            let labels = self.index(tenant, |postings| postings.add(id, labels.iter()))?;
            Some(self.put(Series::new(id, tenant, labels, fingerprint, epoch)))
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
        let fingerprint = Labels::fingerprint_of_encoded(labels);
        if let Some(slot) = self.announce(id, tenant, fingerprint, epoch, guess) {
            return Ok(Some(slot));
        }
        let labels = self.index(tenant, |postings| postings.add_encoded(id, labels)).transpose()?;
        Ok(labels.map(|labels| self.put(Series::new(id, tenant, labels, fingerprint, epoch))))
    }

    /// Records that a WAL entry repeats the labels of an existing series, and returns its slot. Returns
    /// `None` if the series must be inserted.
    fn announce(&mut self, id: u32, tenant: u32, fingerprint: u128, epoch: Epoch, guess: u32) -> Option<u32> {
        let slot = self.slot(id, guess)?;
        let known = self.in_slot(slot)?;
        if known.fingerprint != fingerprint || known.tenant != tenant {
            // The ID was assigned by a WAL entry that has since been truncated.
            self.remove(slot);
            return None;
        }
        if known.is(Flag::Evicted) && epoch <= known.announced {
            // This entry precedes the entry that evicts the series, so writes must not find the series again.
            return Some(slot);
        }
        known.announced = known.announced.max(epoch);
        known.set(Flag::Evicted, false);
        self.name(tenant, fingerprint, slot);
        Some(slot)
    }

    /// Points the tenant's fingerprint index at `slot`.
    fn name(&mut self, tenant: u32, fingerprint: u128, slot: u32) {
        let Self { tenants, slots, .. } = self;
        let Some(of) = tenants.get_mut(tenant as usize) else { return };
        let print = |slot: &u32| at(slots, *slot).map_or(0, |series| series.fingerprint);
        let hash = |slot: &u32| hash_fingerprint(print(slot));
        match of.by_fingerprint.entry(hash_fingerprint(fingerprint), |slot| print(slot) == fingerprint, hash)
        {
            Entry::Occupied(mut known) => *known.get_mut() = slot,
            Entry::Vacant(new) => drop(new.insert(slot)),
        }
    }

    /// Removes a fingerprint from the tenant's index if it points at `slot`.
    fn unname(&mut self, tenant: u32, fingerprint: u128, slot: u32) {
        let Some(of) = self.tenants.get_mut(tenant as usize) else { return };
        if let Ok(entry) = of.by_fingerprint.find_entry(hash_fingerprint(fingerprint), |known| *known == slot)
        {
            entry.remove();
        }
    }

    /// Updates the postings of a tenant and keeps `label_bytes` in sync.
    fn index<R>(&mut self, tenant: u32, change: impl FnOnce(&mut Postings) -> R) -> Option<R> {
        let postings = &mut self.tenants.get_mut(tenant as usize)?.postings;
        self.label_bytes -= postings.bytes();
        let changed = change(postings);
        self.label_bytes += postings.bytes();
        Some(changed)
    }

    /// Inserts a new series and returns its slot.
    fn put(&mut self, series: Series) -> u32 {
        let Series { id, tenant, fingerprint, .. } = series;
        self.next_id = self.next_id.max(id.saturating_add(1));
        let slot = self.fill_slot(series);
        self.name(tenant, fingerprint, slot);
        slot
    }

    fn fill_slot(&mut self, series: Series) -> u32 {
        let (id, slot) = (series.id, self.free.pop().unwrap_or_else(|| self.slots.push(None) as u32));
        if let Some(free) = self.slots.get_mut(slot as usize) {
            *free = Some(series);
        }
        if self.slots.len() == 1 {
            self.first_id = id;
        } else if slot != id.wrapping_sub(self.first_id) {
            let hash = |slot: &u32| at(&self.slots, *slot).map_or(0, |series| hash_id(series.id));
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
        let emptied = |of: &TenantSeries| TenantSeries { name: of.name.clone(), ..TenantSeries::default() };
        let new = Self {
            tenants: self.tenants.iter().map(emptied).collect(),
            numbers: std::mem::take(&mut self.numbers),
            totals: self.totals.drain().collect(),
            left: self.left.drain().collect(),
            next_id: self.next_id,
            ..Self::default()
        };
        let old = std::mem::replace(self, new);
        let mut all: Vec<(&Series, u32)> =
            old.slots.iter().zip(0..).filter_map(|(series, slot)| Some((series.as_ref()?, slot))).collect();
        all.sort_unstable_by_key(|(series, _)| series.id);
        for (series, old_slot) in all {
            let Series { id, tenant, fingerprint, .. } = *series;
            let pairs = old.label_sets(tenant).pairs(series.labels);
            let Some(labels) = self.index(tenant, |postings| postings.add(id, pairs)) else { continue };
            let mut moved = series.clone();
            moved.labels = labels;
            let slot = self.fill_slot(moved);
            if old.find(tenant, fingerprint, u32::MAX) == Some(old_slot) {
                self.name(tenant, fingerprint, slot);
            }
        }
    }

    /// Hides a series from new writes before its eviction entry, which belongs to `epoch`, is applied.
    ///
    /// The series stays in its slot, because earlier entries may still use it or even introduce it. It
    /// becomes writable again only if a later epoch introduces it, which means that the eviction entry was
    /// truncated.
    pub(crate) fn retire(&mut self, id: u32, epoch: Epoch) {
        let Some(slot) = self.slot(id, u32::MAX) else { return };
        let Some(series) = self.in_slot(slot) else { return };
        series.set(Flag::Evicted, true);
        series.set(Flag::HasRow, false);
        series.announced = series.announced.max(epoch);
        let (tenant, fingerprint) = (series.tenant, series.fingerprint);
        self.unname(tenant, fingerprint, slot);
    }

    /// Evicts a series. It accepts no more writes, but stays readable while any memtable holds its samples.
    pub(crate) fn evict(&mut self, id: u32, epoch: Epoch) {
        self.retire(id, epoch);
        let Some(slot) = self.slot(id, u32::MAX) else { return };
        if at(&self.slots, slot).is_some_and(|series| series.parts() == 0) {
            self.remove(slot);
        }
    }

    /// Records that a memtable of the given window no longer holds samples of the series.
    pub(crate) fn release(&mut self, id: u32, window_ms: i64) {
        let Some(slot) = self.slot(id, u32::MAX) else { return };
        let Some(series) = self.in_slot(slot) else { return };
        series.release(window_ms);
        if series.parts() == 0 && series.is(Flag::Evicted) {
            self.remove(slot);
        }
    }

    fn remove(&mut self, slot: u32) {
        let Some(series) = at(&self.slots, slot) else { return };
        let (id, tenant, fingerprint) = (series.id, series.tenant, series.fingerprint);
        if series.is(Flag::AwaitsRow) {
            let mut row = Vec::new();
            self.encode(id, &mut Writer::new(&mut row));
            self.left.insert(id, row);
        }
        // Update the hash tables before clearing the slot, because their hashes are derived from its
        // contents.
        self.unname(tenant, fingerprint, slot);
        if let Ok(entry) = self.by_id.find_entry(hash_id(id), |known| *known == slot) {
            entry.remove();
        }
        let Some(series) = self.slots.get_mut(slot as usize).and_then(Option::take) else { return };
        self.free.push(slot);
        self.removed += 1;
        self.totals.remove(&id);
        self.index(tenant, |postings| postings.remove(id, series.labels));
    }

    /// Encodes the tenant and labels of a series that is in memory or in `pending_rows`. Returns `None` for
    /// any other ID.
    pub(crate) fn encode(&self, id: u32, out: &mut Writer<'_>) -> Option<()> {
        let Some(series) = self.get(id) else { return self.left.get(&id).map(|row| out.raw(row)) };
        out.str(self.tenant_name(series.tenant)?.as_str());
        self.label_sets(series.tenant).encode(series.labels, out);
        Some(())
    }

    /// Returns whether any removed series still needs its state row written.
    pub(crate) fn keeps_rows(&self) -> bool {
        !self.left.is_empty()
    }

    /// Records that the state rows of these series have been written.
    pub(crate) fn rows_written(&mut self, ids: impl Iterator<Item = u32>) {
        let mut guess = u32::MAX;
        for id in ids {
            self.left.remove(&id);
            let Some(slot) = self.slot(id, guess) else { continue };
            self.in_slot(slot).into_iter().for_each(|series| series.set(Flag::AwaitsRow, false));
            guess = slot + 1;
        }
        self.left.shrink_to(2 * self.left.len());
    }

    /// Returns the IDs of a tenant's series that satisfy all matchers.
    pub(crate) fn select(&self, tenant: u32, matchers: &[Matcher]) -> RoaringBitmap {
        let labels = |id| self.get(id).map(|series| series.labels);
        self.tenants
            .get(tenant as usize)
            .map_or_else(RoaringBitmap::new, |of| of.postings.select(matchers, labels))
    }

    /// Returns the IDs of the idle series. A series without a write since startup is treated as written at
    /// `now_ms`.
    pub(crate) fn idle(&mut self, idle: Idle, now_ms: i64) -> Vec<u32> {
        let mut found = Vec::new();
        for series in self.slots.iter_mut().flatten() {
            if series.used_ms() == i64::MIN {
                series.use_at(now_ms);
            } else if idle.is(series) {
                found.push(series.id);
            }
        }
        found
    }

    /// Returns whether a series is idle and was last written before `before_ms`.
    pub(crate) fn is_idle(&self, id: u32, idle: Idle, before_ms: i64) -> bool {
        self.get(id).is_some_and(|series| idle.is(series) && series.used_ms() < before_ms)
    }

    /// Returns the inverted index of a tenant.
    pub(crate) fn postings(&self, tenant: u32) -> Option<&Postings> {
        self.tenants.get(tenant as usize).map(|of| &of.postings)
    }
}

#[cfg(test)]
mod tests;
