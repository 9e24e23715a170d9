//! The unflushed data of one shard and window: an open memtable, and sealed memtables that are waiting to be
//! flushed.

use std::sync::Arc;

use tricord_model::Seq;

use crate::signal::SignalTables;

/// In-memory records of one window.
#[derive(Clone, Default)]
pub(crate) struct MemTable {
    /// The records, by signal.
    pub(crate) tables: SignalTables,
    /// The first entry with data in this memtable.
    pub(crate) first_seq: Seq,
    /// The shard's last applied entry when the memtable was sealed. The window's data from all entries up to
    /// it is in this memtable or an earlier one. Zero while the memtable is open.
    pub(crate) through: Seq,
    /// The last entry that deleted data from this memtable.
    pub(crate) last_delete_seq: Seq,
    /// When maintenance first saw this memtable, in milliseconds of the caller's clock.
    pub(crate) first_seen_ms: Option<i64>,
}

impl MemTable {
    /// Modifies the tables and adjusts `total_bytes` by their change in size.
    #[inline]
    pub(crate) fn update<R>(
        &mut self,
        total_bytes: &mut usize,
        modify: impl FnOnce(&mut SignalTables) -> R,
    ) -> R {
        let bytes_before = self.tables.bytes();
        let result = modify(&mut self.tables);
        *total_bytes = (*total_bytes + self.tables.bytes()).saturating_sub(bytes_before);
        result
    }

    /// Returns the last entry that affects a sealed memtable. The memtable must not be flushed until that
    /// entry is committed.
    pub(crate) fn last_modified_seq(&self) -> Seq {
        self.through.max(self.last_delete_seq)
    }

    /// Returns the sequence number after which sampling entries affect this memtable. For an open memtable,
    /// returns the maximum: applying a sampling entry seals the memtables that it affects.
    pub(crate) fn sampled_after(&self) -> Seq {
        if self.through == Seq(0) { Seq(u64::MAX) } else { self.through }
    }
}

/// The memtables of one window.
#[derive(Default)]
pub(crate) struct HeadWindow {
    /// Memtables that accept no more writes, in WAL order.
    pub(crate) sealed: Vec<Arc<MemTable>>,
    /// The memtable that receives new data.
    pub(crate) open: Option<MemTable>,
}

impl HeadWindow {
    /// Iterates over all memtables in WAL order.
    pub(crate) fn memtables(&self) -> impl Iterator<Item = &MemTable> {
        self.sealed.iter().map(|memtable| &**memtable).chain(&self.open)
    }

    /// Seals the open memtable, if there is one.
    pub(crate) fn seal(&mut self, through: Seq) {
        if let Some(mut memtable) = self.open.take() {
            memtable.through = through;
            self.sealed.push(Arc::new(memtable));
        }
    }

    /// Returns whether the window has no memtables.
    pub(crate) fn is_empty(&self) -> bool {
        self.sealed.is_empty() && self.open.is_none()
    }
}
