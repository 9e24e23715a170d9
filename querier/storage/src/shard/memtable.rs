//! What a shard holds of one window and has not written out: an open memtable, and sealed ones that wait to be written.

use std::sync::Arc;

use tricord_model::Seq;

use crate::signal::Tables;

/// Records of one window.
#[derive(Clone, Default)]
pub(crate) struct MemTable {
    /// The records, by signal.
    pub(crate) tables: Tables,
    /// The first entry with something for it.
    pub(crate) from: Seq,
    /// The shard's last applied entry when it was sealed: all up to that one is in this memtable or in earlier ones.
    pub(crate) through: Seq,
    /// The last entry that deleted something of it.
    pub(crate) deleted: Seq,
    /// When it was first seen by maintenance, in milliseconds of the caller's clock.
    pub(crate) seen_ms: Option<i64>,
}

impl MemTable {
    /// Changes its tables, and a sum of bytes by what they grow or shrink.
    #[inline]
    pub(crate) fn change<R>(&mut self, sum: &mut usize, work: impl FnOnce(&mut Tables) -> R) -> R {
        let before = self.tables.bytes();
        let result = work(&mut self.tables);
        *sum = (*sum + self.tables.bytes()).saturating_sub(before);
        result
    }

    /// The last entry that has changed it, once it is sealed: before that one is committed, it must not be written out.
    pub(crate) fn changed(&self) -> Seq {
        self.through.max(self.deleted)
    }

    /// Traces that were sampled by entries behind this one may be in it. What takes more has come later than all of them.
    pub(crate) fn sampled_after(&self) -> Seq {
        if self.through == Seq(0) { Seq(u64::MAX) } else { self.through }
    }
}

/// The memtables of one window.
#[derive(Default)]
pub(crate) struct Window {
    /// Those that take nothing more, in the order of the log.
    pub(crate) sealed: Vec<Arc<MemTable>>,
    /// The one that takes what arrives.
    pub(crate) open: Option<MemTable>,
}

impl Window {
    /// All memtables in the order of the log.
    pub(crate) fn memtables(&self) -> impl Iterator<Item = &MemTable> {
        self.sealed.iter().map(|memtable| &**memtable).chain(&self.open)
    }

    /// Seals the open memtable, where there is one.
    pub(crate) fn seal(&mut self, through: Seq) {
        if let Some(mut memtable) = self.open.take() {
            memtable.through = through;
            self.sealed.push(Arc::new(memtable));
        }
    }

    /// Whether nothing is left.
    pub(crate) fn is_empty(&self) -> bool {
        self.sealed.is_empty() && self.open.is_none()
    }
}
