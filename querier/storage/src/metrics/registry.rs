//! The series of a shard that are in memory: by fingerprint, by id, and by label.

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

/// About what the totals of a series take in memory.
const TOTALS_BYTES: usize = 400;
/// What a series takes beside its labels: its slot, and its places in two tables.
const SERIES_BYTES: usize = size_of::<Option<Series>>() + 16;

/// A hash map that is fast for keys nobody chose with ill intent: ids, and fingerprints that are hashes themselves.
pub(crate) type FastMap<K, V> = HashMap<K, V, FixedState>;

/// A hash of an id for tables: ids of neighbours must not fall together.
#[inline]
pub(crate) fn hash_id(id: u32) -> u64 {
    u64::from(id).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

/// A hash of a fingerprint for tables: any part of it is one.
#[inline]
fn hash_fingerprint(fingerprint: u128) -> u64 {
    fingerprint as u64
}

/// A tenant in a shard.
#[derive(Default)]
struct TenantSeries {
    name: Tenant,
    /// Slots of series that are not forgotten.
    by_fingerprint: HashTable<u32>,
    postings: Postings,
}

/// All series of a shard. A series stays in its slot until they are compacted; slots are given in the order in which series
/// first come, and again once they are free.
#[derive(Default)]
pub(crate) struct Registry {
    tenants: Vec<TenantSeries>,
    /// The places of tenants. People choose their names, so the hashes have a key of this process.
    numbers: HashMap<Tenant, u32>,
    slots: Paged<Option<Series>>,
    free: Vec<u32>,
    /// The id that belongs in the first slot. Until a series leaves, ids and slots mostly ascend together.
    first_id: u32,
    /// The slots of series for which that is not so.
    by_id: HashTable<u32>,
    /// Of series of increments, by id.
    totals: FastMap<u32, Box<Totals>>,
    /// What [`Registry::encode`] writes of series that have left before their rows were written, by id: entries that are
    /// replayed may name them.
    left: FastMap<u32, Vec<u8>>,
    /// Series that have left since it was compacted.
    removed: usize,
    next_id: u32,
    /// Of the postings of all tenants.
    label_bytes: usize,
}

/// The series in a slot.
#[inline]
fn at(slots: &Paged<Option<Series>>, slot: u32) -> Option<&Series> {
    slots.get(slot as usize)?.as_ref()
}

impl Registry {
    /// The number of a tenant, given on first sight; numbers are of this process only.
    pub(crate) fn tenant(&mut self, name: &Tenant) -> u32 {
        if let Some(at) = self.find_tenant(name) {
            return at;
        }
        let number = self.tenants.len() as u32;
        self.tenants.push(TenantSeries { name: name.clone(), ..TenantSeries::default() });
        self.numbers.insert(name.clone(), number);
        number
    }

    /// The number of a tenant that was seen.
    pub(crate) fn find_tenant(&self, name: &Tenant) -> Option<u32> {
        self.numbers.get(name).copied()
    }

    /// How many series of a tenant are in use.
    pub(crate) fn series_of(&self, tenant: u32) -> u64 {
        self.tenants.get(tenant as usize).map_or(0, |of| of.by_fingerprint.len() as u64)
    }

    /// The tenants that have series in use, with how many.
    pub(crate) fn series_by_tenant(&self) -> impl Iterator<Item = (&Tenant, u64)> {
        let tenants = self.tenants.iter().map(|of| (&of.name, of.by_fingerprint.len() as u64));
        tenants.filter(|(_, series)| *series > 0)
    }

    /// A tenant's name.
    pub(crate) fn tenant_name(&self, tenant: u32) -> Option<&Tenant> {
        self.tenants.get(tenant as usize).map(|tenant| &tenant.name)
    }

    /// The slot of a series that is not forgotten. `guess` is where it is looked for first: senders mostly keep an order.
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

    /// The slot of an id. `guess` is where it is looked for first.
    #[inline]
    pub(crate) fn slot(&self, id: u32, guess: u32) -> Option<u32> {
        let is_it = |slot: &u32| at(&self.slots, *slot).is_some_and(|series| series.id == id);
        let likely = [guess, id.wrapping_sub(self.first_id)].into_iter().find(is_it);
        likely.or_else(|| self.by_id.find(hash_id(id), is_it).copied())
    }

    /// The series in a slot.
    #[inline]
    pub(crate) fn in_slot(&mut self, slot: u32) -> Option<&mut Series> {
        self.slots.get_mut(slot as usize)?.as_mut()
    }

    /// The label sets of a tenant that was seen.
    pub(crate) fn label_sets(&self, tenant: u32) -> &LabelSets {
        self.tenants[tenant as usize].postings.sets()
    }

    /// The labels of a series, put together.
    pub(crate) fn labels(&self, series: &Series) -> Labels {
        self.label_sets(series.tenant).labels(series.labels)
    }

    /// The same of the series in a slot.
    pub(crate) fn labels_in(&self, slot: u32) -> Option<Labels> {
        at(&self.slots, slot).map(|series| self.labels(series))
    }

    /// The totals of a series of increments, begun where there are none.
    pub(crate) fn totals(&mut self, slot: u32) -> Option<&mut Totals> {
        Some(self.totals.entry(at(&self.slots, slot)?.id).or_default())
    }

    /// The totals of a series, where it has any.
    pub(crate) fn known_totals(&self, slot: u32) -> Option<&Totals> {
        self.totals.get(&at(&self.slots, slot)?.id).map(|totals| &**totals)
    }

    pub(crate) fn get(&self, id: u32) -> Option<&Series> {
        at(&self.slots, self.slot(id, u32::MAX)?)
    }

    pub(crate) fn len(&self) -> usize {
        self.slots.len() - self.free.len()
    }

    /// An estimate of the memory that it takes, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.len() * SERIES_BYTES + self.label_bytes + self.totals.len() * TOTALS_BYTES
    }

    /// The id that the next new series gets.
    pub(crate) fn next_id(&self) -> u32 {
        self.next_id
    }

    /// Ids below this one are used up.
    pub(crate) fn raise_next_id(&mut self, next_id: u32) {
        self.next_id = self.next_id.max(next_id);
    }

    /// Puts a series in under an id; answers its slot.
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

    /// As [`Registry::insert`], with labels as [`Labels::encode`] wrote them: those of a known series are not read.
    /// `guess` is where it is looked for first.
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

    /// Takes note that a known series was introduced again; answers its slot.
    fn announce(&mut self, id: u32, tenant: u32, fingerprint: u128, epoch: Epoch, guess: u32) -> Option<u32> {
        let slot = self.slot(id, guess)?;
        let known = self.in_slot(slot)?;
        if known.fingerprint != fingerprint || known.tenant != tenant {
            // The id belonged to a series of an entry that was cut.
            self.remove(slot);
            return None;
        }
        if known.is(Flag::Evicted) && epoch <= known.announced {
            // An entry that comes before the one which forgets it: nobody may find it for writing again.
            return Some(slot);
        }
        known.announced = known.announced.max(epoch);
        known.set(Flag::Evicted, false);
        self.name(tenant, fingerprint, slot);
        Some(slot)
    }

    /// Lets a fingerprint lead to a slot.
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

    /// Takes back that a fingerprint leads to a slot, where it does.
    fn unname(&mut self, tenant: u32, fingerprint: u128, slot: u32) {
        let Some(of) = self.tenants.get_mut(tenant as usize) else { return };
        if let Ok(entry) = of.by_fingerprint.find_entry(hash_fingerprint(fingerprint), |known| *known == slot)
        {
            entry.remove();
        }
    }

    /// Changes the postings of a tenant.
    fn index<R>(&mut self, tenant: u32, change: impl FnOnce(&mut Postings) -> R) -> Option<R> {
        let postings = &mut self.tenants.get_mut(tenant as usize)?.postings;
        self.label_bytes -= postings.bytes();
        let changed = change(postings);
        self.label_bytes += postings.bytes();
        Some(changed)
    }

    /// Puts a new series in; answers its slot.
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

    /// Gives back the room of series that have left, once they are more than those that are there. Slots change.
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

    /// Lets nobody find a series for writing any more, before the entry of this epoch that forgets it: entries before that
    /// one may use it, and even introduce it, so it stays where it is. Only where a later epoch introduces it, that entry
    /// was cut.
    pub(crate) fn retire(&mut self, id: u32, epoch: Epoch) {
        let Some(slot) = self.slot(id, u32::MAX) else { return };
        let Some(series) = self.in_slot(slot) else { return };
        series.set(Flag::Evicted, true);
        series.set(Flag::HasRow, false);
        series.announced = series.announced.max(epoch);
        let (tenant, fingerprint) = (series.tenant, series.fingerprint);
        self.unname(tenant, fingerprint, slot);
    }

    /// Forgets a series for writing; it stays readable while parts in memory hold samples of it.
    pub(crate) fn evict(&mut self, id: u32, epoch: Epoch) {
        self.retire(id, epoch);
        let Some(slot) = self.slot(id, u32::MAX) else { return };
        if at(&self.slots, slot).is_some_and(|series| series.parts() == 0) {
            self.remove(slot);
        }
    }

    /// A part in memory of a window does not hold samples of the series any more.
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
        // The tables first: they find their way by what lies in the slots.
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

    /// Writes tenant and labels of a series that is there or has left without its row; `None` for any other.
    pub(crate) fn encode(&self, id: u32, out: &mut Writer<'_>) -> Option<()> {
        let Some(series) = self.get(id) else { return self.left.get(&id).map(|row| out.raw(row)) };
        out.str(self.tenant_name(series.tenant)?.as_str());
        self.label_sets(series.tenant).encode(series.labels, out);
        Some(())
    }

    /// Whether series have left before their rows were written.
    pub(crate) fn keeps_rows(&self) -> bool {
        !self.left.is_empty()
    }

    /// Notes that the rows of some series are written.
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

    /// The series of a tenant that satisfy all matchers.
    pub(crate) fn select(&self, tenant: u32, matchers: &[Matcher]) -> RoaringBitmap {
        let labels = |id| self.get(id).map(|series| series.labels);
        self.tenants
            .get(tenant as usize)
            .map_or_else(RoaringBitmap::new, |of| of.postings.select(matchers, labels))
    }

    /// Series that are idle. One that was not used since the process began counts as used now.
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

    /// Whether a series is idle, and was last used before a time.
    pub(crate) fn is_idle(&self, id: u32, idle: Idle, before_ms: i64) -> bool {
        self.get(id).is_some_and(|series| idle.is(series) && series.used_ms() < before_ms)
    }

    /// Label names of a tenant with their values and series.
    pub(crate) fn postings(&self, tenant: u32) -> Option<&Postings> {
        self.tenants.get(tenant as usize).map(|of| &of.postings)
    }
}

#[cfg(test)]
mod tests;
