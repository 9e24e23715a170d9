//! Applies delete entries. Matching data is removed from memory immediately, with the same result on every
//! replica.

use std::sync::Arc;

use roaring::RoaringBitmap;
use tricord_model::{Deletion, Seq};

use super::memtable::MemTable;
use super::{Applied, PendingRow, Shard};
use crate::logs::Deletes;
use crate::metrics::deletes::{Tombstone, read_payload};
use crate::{Entry, Error};

impl Shard {
    /// Removes the deleted data from memory and adds a tombstone for the data on disk.
    ///
    /// A memtable that is being flushed concurrently is written unchanged. Its manifest entry then precedes
    /// the delete, so the tombstone hides its data.
    pub(super) fn apply_delete(&mut self, entry: &Entry) -> Result<Applied, Error> {
        let tombstone = Arc::new(read_payload(&entry.payload, entry.seq)?);
        let deletion = &tombstone.deletion;
        let mut applied = Applied::default();
        if tombstone.sampled.is_some() {
            self.seal_sampled(&tombstone);
        } else if tombstone.is_pin() {
            // A pin removes nothing. Only trace sampling reads it.
        } else if deletion.logs.is_some() {
            self.delete_logs(&tombstone)?;
        } else if let Some(tenant) = self.registry.find_tenant(&tombstone.tenant) {
            let selected = deletion.selectors.iter().map(|selector| self.registry.select(tenant, selector));
            let ids = selected.fold(RoaringBitmap::new(), |all, ids| all | ids);
            if !ids.is_empty() {
                applied.deleted = self.delete(entry.seq, &ids, deletion)?;
            }
        }
        self.rows.push(entry.seq, PendingRow::Tombstone(entry.seq));
        self.tombstones.insert(tombstone);
        Ok(applied)
    }

    /// Seals the memtables that may hold sampled traces, to separate them from spans that arrive later. The
    /// tombstone then hides their dropped traces as it does on disk, and they are flushed as a separate
    /// generation.
    fn seal_sampled(&mut self, tombstone: &Tombstone) {
        let Some(tenant) = self.registry.find_tenant(&tombstone.tenant) else { return };
        let Deletion { start_ms, end_ms, .. } = tombstone.deletion;
        if start_ms > end_ms {
            return;
        }
        let before = Seq(tombstone.seq.0.saturating_sub(1));
        let first_ms = start_ms.saturating_sub(self.window_len_ms - 1);
        for (_, window) in self.windows.range_mut(first_ms..=end_ms) {
            if window.memtables().any(|memtable| memtable.tables.traces.spans.contains_key(&tenant)) {
                window.seal(before);
            }
        }
    }

    fn delete_logs(&mut self, tombstone: &Arc<Tombstone>) -> Result<(), Error> {
        let Some(tenant) = self.registry.find_tenant(&tombstone.tenant) else { return Ok(()) };
        let Deletion { start_ms, end_ms, .. } = tombstone.deletion;
        if start_ms > end_ms {
            return Ok(());
        }
        let mut deletes = Deletes::new(std::slice::from_ref(tombstone))?;
        let first_ms = start_ms.saturating_sub(self.window_len_ms - 1);
        for (_, window) in self.windows.range_mut(first_ms..=end_ms) {
            let has_any = |memtable: &MemTable| memtable.tables.logs.has_any(tenant, &deletes);
            let sealed = window.sealed.iter_mut().filter(|memtable| has_any(memtable)).map(Arc::make_mut);
            let open = window.open.iter_mut().filter(|memtable| has_any(memtable));
            for memtable in sealed.chain(open).collect::<Vec<_>>() {
                memtable
                    .change(&mut self.memtable_bytes, |tables| tables.logs.delete(tenant, &mut deletes))?;
                memtable.deleted = tombstone.seq;
            }
        }
        Ok(())
    }

    /// Removes the deleted samples and exemplars of the series `ids` from the memtables. Returns the number
    /// of samples removed.
    fn delete(&mut self, seq: Seq, ids: &RoaringBitmap, deletion: &Deletion) -> Result<u64, Error> {
        let Deletion { start_ms, end_ms, .. } = *deletion;
        if start_ms > end_ms {
            return Ok(0);
        }
        let (mut deleted, mut released, mut left) = (0, Vec::new(), Vec::new());
        let first_ms = start_ms.saturating_sub(self.window_len_ms - 1);
        for (window_ms, window) in self.windows.range_mut(first_ms..=end_ms) {
            let has_any =
                |memtable: &MemTable| ids.iter().any(|id| memtable.tables.metrics.columns.contains_key(&id));
            let sealed = window.sealed.iter_mut().filter(|memtable| has_any(memtable)).map(Arc::make_mut);
            for memtable in sealed.chain(window.open.iter_mut().filter(|memtable| has_any(memtable))) {
                deleted += memtable.change(&mut self.memtable_bytes, |tables| {
                    tables.metrics.delete(*window_ms, ids, (start_ms, end_ms), &mut released)
                })?;
                memtable.deleted = seq;
                left.extend(released.drain(..).map(|id| (id, *window_ms)));
            }
        }
        left.into_iter().for_each(|(id, window_ms)| self.registry.release(id, window_ms));
        Ok(deleted)
    }
}
