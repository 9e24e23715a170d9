//! Applies delete and expiry entries. A delete removes the matching data from memory immediately, with the same
//! result on every replica.

use std::cell::RefCell;
use std::sync::Arc;

use roaring::RoaringBitmap;
use tricord_model::{DeletionSpec, Seq, Signal};

use super::memtable::{MemTable, SignalTables};
use super::{ApplyStats, PendingRow, Shard};
use crate::expiry::ExpiryEntry;
use crate::logs::LogDeleteFilter;
use crate::tombstone::{Tombstone, decode_payload};
use crate::{Error, WalEntry};

impl Shard {
    /// Removes the deleted data from memory and adds a tombstone for the data on disk.
    ///
    /// A memtable that is being flushed concurrently is written unchanged. Its manifest entry then precedes
    /// the delete, so the tombstone hides its data.
    pub(super) fn apply_delete(&mut self, entry: &WalEntry) -> Result<ApplyStats, Error> {
        let tombstone = Arc::new(decode_payload(&entry.payload, entry.seq)?);
        let deletion = &tombstone.deletion;
        let mut applied = ApplyStats::default();
        if tombstone.sampling.is_some() || tombstone.is_erasure() {
            self.seal_for_sampling(&tombstone);
        } else if tombstone.deletes_tenant() {
            self.delete_tenant(&tombstone, entry);
        } else if tombstone.deletes_archive() {
            // A tombstone applies only to generations that end before its entry.
            if self.registry.find_tenant(&tombstone.tenant).is_some() {
                let previous_seq = Seq(entry.seq.0.saturating_sub(1));
                self.windows.values_mut().for_each(|window| window.seal(previous_seq));
            }
        } else if tombstone.is_pin() {
            // A pin removes nothing. Only trace sampling reads it.
        } else if deletion.log_query.is_some() {
            let deletes = RefCell::new(LogDeleteFilter::new(std::slice::from_ref(&tombstone))?);
            self.delete_from_memtables(
                &tombstone,
                |tables, tenant| tables.logs.may_have_deleted(tenant, &deletes.borrow()),
                |tables, tenant| tables.logs.delete(tenant, &mut deletes.borrow_mut()),
            )?;
        } else if deletion.deletes_profiles {
            self.delete_from_memtables(
                &tombstone,
                |tables, tenant| tables.profiles.tenants.contains_key(&tenant),
                |tables, tenant| {
                    tables.profiles.delete(tenant, deletion);
                    Ok(())
                },
            )?;
        } else if let Some(tenant) = self.registry.find_tenant(&tombstone.tenant) {
            let selected = deletion.selectors.iter().map(|selector| self.registry.select(tenant, selector));
            let ids = selected.fold(RoaringBitmap::new(), |union, ids| union | ids);
            if !ids.is_empty() {
                applied.deleted_samples = self.delete_samples(entry.seq, tenant, &ids, deletion)?;
            }
        }

        let signals: &[Signal] = if tombstone.is_about_traces() { &[Signal::Traces] } else { &Signal::ALL };
        for signal in signals {
            self.changes.get_mut().record(&tombstone.tenant, *signal, entry.seq, i64::MIN);
        }

        self.dedup.apply_delete(&tombstone);
        self.pending_rows.push(entry.seq, PendingRow::Tombstone(entry.seq));
        self.tombstones.insert(tombstone);
        Ok(applied)
    }

    /// Drops the state of a tenant and its archives that belongs to no window. Their records stay in the sealed
    /// memtables, and cleanup removes them after the flush.
    fn delete_tenant(&mut self, tombstone: &Tombstone, entry: &WalEntry) {
        let previous_seq = Seq(entry.seq.0.saturating_sub(1));
        self.windows.values_mut().for_each(|window| window.seal(previous_seq));

        let owner = tombstone.tenant.owner_name();
        let ids = self.registry.series_of_owner(owner);
        ids.iter().for_each(|id| self.registry.evict(*id, entry.epoch));
        self.pending_rows.evict(entry.seq, &ids);

        self.metadata.retain(|(tenant, _), _| tenant.owner_name() != owner);
        self.family_counts.retain(|tenant, _| tenant.owner_name() != owner);
        self.changes.get_mut().invalidate_all(previous_seq);
    }

    /// Seals the memtables that may hold sampled or erased traces, to separate them from spans that arrive
    /// later. The tombstone then hides their dropped traces as it does on disk, and they are flushed as a
    /// separate generation.
    fn seal_for_sampling(&mut self, tombstone: &Tombstone) {
        let Some(tenant) = self.registry.find_tenant(&tombstone.tenant) else { return };
        let DeletionSpec { start_ms, end_ms, .. } = tombstone.deletion;
        if start_ms > end_ms {
            return;
        }
        let previous_seq = Seq(tombstone.seq.0.saturating_sub(1));
        let first_ms = start_ms.saturating_sub(self.window_len_ms - 1);
        for (_, window) in self.windows.range_mut(first_ms..=end_ms) {
            if window.memtables().any(|memtable| memtable.tables.traces.spans.contains_key(&tenant)) {
                window.seal(previous_seq);
            }
        }
    }

    fn delete_from_memtables(
        &mut self,
        tombstone: &Tombstone,
        may_match: impl Fn(&SignalTables, u32) -> bool,
        delete: impl Fn(&mut SignalTables, u32) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let Some(tenant) = self.registry.find_tenant(&tombstone.tenant) else { return Ok(()) };
        let DeletionSpec { start_ms, end_ms, .. } = tombstone.deletion;
        if start_ms > end_ms {
            return Ok(());
        }

        let first_ms = start_ms.saturating_sub(self.window_len_ms - 1);
        for (_, window) in self.windows.range_mut(first_ms..=end_ms) {
            let has_matches = |memtable: &MemTable| may_match(&memtable.tables, tenant);
            let sealed = window.sealed.iter_mut().filter(|memtable| has_matches(memtable)).map(Arc::make_mut);
            let open = window.open.iter_mut().filter(|memtable| has_matches(memtable));
            for memtable in sealed.chain(open).collect::<Vec<_>>() {
                memtable.update(&mut self.memtable_bytes, |tables| delete(tables, tenant))?;
                memtable.last_delete_seq = tombstone.seq;
            }
        }
        Ok(())
    }

    /// Removes the deleted samples and exemplars of the series `ids` from the memtables. Returns the number
    /// of samples removed.
    fn delete_samples(
        &mut self,
        seq: Seq,
        tenant: u32,
        ids: &RoaringBitmap,
        deletion: &DeletionSpec,
    ) -> Result<u64, Error> {
        let DeletionSpec { start_ms, end_ms, .. } = *deletion;
        if start_ms > end_ms {
            return Ok(0);
        }

        let mut deleted = 0;
        let mut released = Vec::new();
        let mut to_release = Vec::new();
        let first_ms = start_ms.saturating_sub(self.window_len_ms - 1);
        for (window_ms, window) in self.windows.range_mut(first_ms..=end_ms) {
            let has_matches =
                |memtable: &MemTable| ids.iter().any(|id| memtable.tables.metrics.columns.contains_key(&id));
            let sealed = window.sealed.iter_mut().filter(|memtable| has_matches(memtable)).map(Arc::make_mut);
            for memtable in sealed.chain(window.open.iter_mut().filter(|memtable| has_matches(memtable))) {
                deleted += memtable.update(&mut self.memtable_bytes, |tables| {
                    let count = tables.metrics.delete(*window_ms, ids, (start_ms, end_ms), &mut released)?;
                    if count > 0 {
                        tables.metrics.rebuild_catalog(*window_ms, tenant, &self.registry)?;
                    }
                    Ok::<_, Error>(count)
                })?;
                memtable.last_delete_seq = seq;
                self.removals += 1;
                to_release.extend(released.drain(..).map(|id| (id, *window_ms)));
            }
        }

        to_release.into_iter().for_each(|(id, window_ms)| self.registry.release(id, window_ms));
        Ok(deleted)
    }

    /// Applies an expiry entry, unless the state row already had it or a later one.
    pub(crate) fn apply_expiry(&mut self, entry: &WalEntry) -> Result<(), Error> {
        if self.expiry.as_ref().is_some_and(|latest| latest.seq >= entry.seq) {
            return Ok(());
        }

        let decoded = ExpiryEntry::decode(&entry.payload, entry.seq)?;
        self.pending_rows.push(entry.seq, PendingRow::Expiry(decoded.clone()));
        self.previous_expiry = self.expiry.replace(decoded);
        Ok(())
    }
}
