//! The unflushed data of one shard and window: an open memtable, and sealed memtables that are waiting to be
//! flushed.

use std::sync::Arc;

use tricord_model::Seq;

use crate::catalog::CatalogBuilder;
use crate::signal::{SIGNALS, Signal};
use crate::{logs, metrics, profiles, traces};

/// The tables of one memtable, one per signal.
#[derive(Clone, Default)]
pub(crate) struct SignalTables {
    pub(crate) metrics: metrics::MetricsTable,
    pub(crate) traces: traces::SpanTable,
    pub(crate) logs: logs::LogTable,
    pub(crate) profiles: profiles::ProfileTable,
}

impl SignalTables {
    /// Returns the estimated memory usage in bytes.
    #[inline]
    pub(crate) fn bytes(&self) -> usize {
        let catalog_bytes: usize = self.catalogs().into_iter().map(CatalogBuilder::bytes).sum();
        self.metrics.bytes()
            + self.traces.total_bytes()
            + self.logs.bytes
            + self.profiles.bytes
            + catalog_bytes
    }

    /// Returns the catalog records of each table.
    #[inline]
    pub(crate) fn catalogs(&self) -> [&CatalogBuilder; SIGNALS.len()] {
        [&self.metrics.catalog, &self.traces.catalog, &self.logs.catalog, &self.profiles.catalog]
    }

    /// Iterates over the tenants that have spans, log records or profiles. A tenant may be repeated.
    pub(crate) fn event_tenant_ids(&self) -> impl Iterator<Item = u32> {
        self.traces.spans.keys().chain(self.logs.tenants.keys()).copied().chain(self.profiles.tenant_ids())
    }
}

/// The table of a signal that has its own section in a WAL entry.
pub(super) trait EventTable {
    const SIGNAL: Signal;

    fn select(tables: &mut SignalTables) -> &mut Self;
}

impl EventTable for traces::SpanTable {
    const SIGNAL: Signal = Signal::Traces;

    fn select(tables: &mut SignalTables) -> &mut Self {
        &mut tables.traces
    }
}

impl EventTable for logs::LogTable {
    const SIGNAL: Signal = Signal::Logs;

    fn select(tables: &mut SignalTables) -> &mut Self {
        &mut tables.logs
    }
}

impl EventTable for profiles::ProfileTable {
    const SIGNAL: Signal = Signal::Profiles;

    fn select(tables: &mut SignalTables) -> &mut Self {
        &mut tables.profiles
    }
}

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
