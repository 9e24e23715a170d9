//! The head: what a shard holds in memory. The series in use, and what is not written out yet.
//!
//! Applying an entry is a pure function of the log, so that every replica's head is the same. Validating a batch, on the
//! primary alone, looks at the same state. Files and threads are the store's.

mod apply;
mod delete;
pub(crate) mod handle;
pub(crate) mod idle;
pub(crate) mod memtable;
mod parts;
pub(crate) mod payload;
mod pending;
mod primary;
mod spill;
pub(crate) mod state;
mod validate;

use std::collections::BTreeMap;

use tricord_model::{Epoch, MetricMetadata, Sample, Seq, ShardId, Tenant};

use crate::logs::Repeats;
use crate::metrics::deletes::Tombstones;
use crate::metrics::delta::{DeltaState, Totals};
use crate::metrics::registry::Registry;
use crate::signal::Records;
use crate::traces::ToCount;
use crate::window::keys::Generation;
use crate::{Error, Position};
pub(crate) use apply::Arrival;
use idle::Idle;
use memtable::Window;
pub(crate) use payload::Pieces;
pub(crate) use pending::{PendingRow, Rows};
pub(crate) use state::put_tombstone;
pub(crate) use validate::{Rules, give_reason};

/// A generation of a window that is written out, as one shard sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ManifestEntry {
    /// The number of its retention class.
    pub(crate) class: u8,
    /// Its number in the window.
    pub(crate) number: u32,
    /// All entries up to this one are in it or in earlier ones, as far as they touch the window.
    pub(crate) through: Seq,
    /// Deletes of entries up to this one are carried out in it; those of later entries hide what it has.
    pub(crate) deleted: Seq,
    /// What is in it.
    pub(crate) records: Records,
    /// How many windows it goes over: 1 as it is written out, mostly more where several were merged.
    pub(crate) windows: u16,
    /// Whether it has the layout of merged windows; also a single one does that was rewritten.
    pub(crate) is_merged: bool,
}

impl ManifestEntry {
    /// The manifest entry of a window as it is written out: what was deleted before its last entry is not in it.
    pub(crate) fn written_out(of: Generation, through: Seq) -> Self {
        let Generation { class, number, .. } = of;
        Self {
            class,
            number,
            through,
            deleted: through,
            records: Records::default(),
            windows: 1,
            is_merged: false,
        }
    }

    /// The generation that it is of, in a window.
    pub(crate) fn generation(&self, window_ms: i64) -> Generation {
        Generation { class: self.class, window_ms, number: self.number }
    }
}

/// One shard.
#[derive(Default)]
pub(crate) struct Shard {
    pub(crate) id: ShardId,
    pub(crate) registry: Registry,
    /// Windows with something in memory, by their start.
    pub(crate) windows: BTreeMap<i64, Window>,
    /// Metadata by tenant and family.
    pub(crate) metadata: BTreeMap<(Tenant, String), MetricMetadata>,
    /// Windows with something on disk, by their start; generations ascend.
    pub(crate) manifest: BTreeMap<i64, Vec<ManifestEntry>>,
    /// Deletes that may hide something on disk.
    pub(crate) tombstones: Tombstones,
    /// The last entry applied.
    pub(crate) applied: Position,
    /// The last entry known to be committed.
    pub(crate) committed: Seq,
    /// The highest epoch seen.
    pub(crate) epoch: Epoch,
    /// The entry up to which nothing of the log is needed for this shard's state.
    pub(crate) base: Position,
    /// Changes of the state's rows that are not on disk yet.
    pub(crate) rows: Rows,
    /// Series that the primary may have forgotten, and by which measure.
    pub(crate) evictable: Vec<u32>,
    pub(crate) idle: Idle,
    /// Requests with log records that have come.
    pub(crate) repeats: Repeats,
    /// Spans of which metrics are still to be made.
    pub(crate) to_count: ToCount,
    /// Whether any entry came from a client or a backup. Own telemetry and rule results do not count, so that a
    /// backup can be restored into a cluster that has only been running.
    pub(crate) has_client_data: bool,
    /// Why the shard cannot be used: an entry could not be applied. Its other replicas have what it lacks.
    pub(crate) damage: Option<Error>,
    /// When idle series were last looked for.
    pub(crate) scanned_ms: Option<i64>,
    /// Bytes of all memtables.
    pub(crate) memtable_bytes: usize,
    window_len_ms: i64,
    /// Room for the samples of a series that is being applied.
    scratch: Vec<Sample>,
}

/// What an entry has added, and what it has deleted.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Applied {
    pub(crate) records: Records,
    /// Samples removed from memory.
    pub(crate) deleted: u64,
}

impl Shard {
    /// An empty shard whose log begins after `base`.
    pub(crate) fn new(id: ShardId, base: Position, epoch: Epoch, window_len_ms: i64) -> Self {
        Self { id, base, applied: base, committed: base.seq, epoch, window_len_ms, ..Self::default() }
    }

    /// Refuses the use of a shard that is damaged.
    #[inline]
    pub(crate) fn check(&self) -> Result<(), Error> {
        self.damage.as_ref().map_or(Ok(()), |error| Err(error.clone()))
    }

    /// An estimate of the memory that it takes, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.memtable_bytes + self.registry.bytes() + self.rows.bytes()
    }

    /// The newest window that has anything, in memory or on disk, by its start.
    pub(crate) fn newest_window(&self) -> Option<i64> {
        let in_memory = self.windows.last_key_value().map(|(window_ms, _)| *window_ms);
        let on_disk = self.manifest.last_key_value().map(|(window_ms, _)| *window_ms);
        in_memory.max(on_disk)
    }

    /// The oldest window that has anything, by its start.
    pub(crate) fn first_window(&self) -> Option<i64> {
        let in_memory = self.windows.keys().next();
        in_memory.into_iter().chain(self.manifest.keys().next()).min().copied()
    }

    /// The length of a window, in milliseconds.
    pub(crate) fn window_len_ms(&self) -> i64 {
        self.window_len_ms
    }

    /// The start of the window that a time lies in.
    pub(crate) fn window_of(&self, time_ms: i64) -> i64 {
        time_ms.div_euclid(self.window_len_ms) * self.window_len_ms
    }

    /// The entry up to which a window is on disk.
    pub(crate) fn flushed_through(&self, window_ms: i64) -> Seq {
        let manifest = self.manifest.get(&window_ms).into_iter().flatten();
        manifest.map(|listed| listed.through).max().unwrap_or_default()
    }

    /// Takes memtables out that are on disk now.
    pub(crate) fn written(&mut self, window_ms: i64, listed: ManifestEntry) {
        self.manifest.entry(window_ms).or_default().push(listed);
        let Some(window) = self.windows.get_mut(&window_ms) else { return };
        let (done, kept): (Vec<_>, Vec<_>) =
            window.sealed.drain(..).partition(|memtable| memtable.through <= listed.through);
        window.sealed = kept;
        if window.is_empty() {
            self.windows.remove(&window_ms);
        }
        for memtable in done {
            self.memtable_bytes = self.memtable_bytes.saturating_sub(memtable.tables.bytes());
            memtable.tables.metrics.columns.keys().for_each(|id| self.registry.release(*id, window_ms));
        }
    }

    /// Restores the total of a series from its row.
    pub(crate) fn restore_delta(&mut self, id: u32, state: DeltaState) {
        let slot = self.registry.slot(id, u32::MAX);
        if let Some(totals) = slot.and_then(|slot| self.registry.totals(slot)) {
            *totals = Totals::restored(state);
        }
    }
}
