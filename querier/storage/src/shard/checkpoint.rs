//! The contents of a shard's checkpoint: the metric tables of its open memtables at one WAL position.
//!
//! A checkpoint replaces only the samples and exemplars of the entries up to its position. It lists the
//! *required* entries, which also have other effects: labels, running totals, metadata, evictions, deletes,
//! spans, logs or profiles. Replay applies those without their samples and does not read the others. All
//! other state of the shard is therefore rebuilt in the same way with and without a checkpoint.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};

use tricord_model::codec::{Reader, Writer};
use tricord_model::{Epoch, Seq};

use super::Shard;
use super::memtable::{HeadWindow, MemTable};
use crate::metrics::MetricsTable;
use crate::{Error, WalPosition};

/// Tracks what the next checkpoint of a shard must cover.
#[derive(Default)]
pub(crate) struct CheckpointTracker {
    /// The last entry that the checkpoint on disk covers, or `None` if there is no checkpoint.
    pub(crate) through: Option<Seq>,
    /// The number of samples applied since the last checkpoint.
    new_samples: u64,
    /// The required entries, as ascending ranges `(after, through]`.
    required: VecDeque<(Seq, Seq)>,
}

impl CheckpointTracker {
    /// Records that entry `seq` must be replayed even if a checkpoint has its samples.
    #[inline]
    pub(super) fn require(&mut self, seq: Seq) {
        let previous = Seq(seq.0.saturating_sub(1));
        match self.required.back_mut() {
            Some((_, through)) if *through >= previous => *through = seq,
            _ => self.required.push_back((previous, seq)),
        }
    }

    #[inline]
    pub(super) fn add_samples(&mut self, count: u64) {
        self.new_samples += count;
    }
}

/// A decoded checkpoint, without the tables that have been flushed since it was written.
pub(crate) struct Checkpoint {
    /// The last entry that the checkpoint covers.
    pub(crate) position: WalPosition,
    /// The required entries after the shard's base, as ascending ranges `(after, through]`.
    pub(crate) required: Vec<(Seq, Seq)>,
    /// The scratch files of all tables, including the flushed tables.
    pub(crate) scratch_paths: Vec<PathBuf>,
    has_client_data: bool,
    tables: Vec<CheckpointTable>,
}

/// The metrics of one open memtable.
struct CheckpointTable {
    window_ms: i64,
    /// The first entry with data in the memtable.
    first_seq: Seq,
    metrics: MetricsTable,
}

impl Checkpoint {
    /// Returns whether any table has a column for the series.
    pub(super) fn has_series(&self, id: u32) -> bool {
        self.tables.iter().any(|table| table.metrics.columns.contains_key(&id))
    }

    /// Returns the number of samples in all tables.
    pub(crate) fn sample_count(&self) -> u64 {
        self.tables.iter().map(|table| table.metrics.samples).sum()
    }
}

fn has_metrics(memtable: &MemTable) -> bool {
    !memtable.tables.metrics.columns.is_empty()
}

fn stale_error(reason: &str) -> Error {
    Error::Invalid(format!("the checkpoint is stale: {reason}"))
}

impl Shard {
    fn metric_tables(&self) -> impl Iterator<Item = &MetricsTable> {
        self.windows.values().flat_map(HeadWindow::memtables).map(|memtable| &memtable.tables.metrics)
    }

    /// Returns the approximate number of samples that a replay would add to the memtables.
    pub(crate) fn samples_to_replay(&self) -> u64 {
        self.checkpoint.new_samples.min(self.metric_tables().map(|table| table.samples).sum())
    }

    /// Returns the approximate size of a checkpoint in bytes.
    pub(crate) fn checkpoint_bytes(&self) -> usize {
        self.metric_tables().map(|table| table.bytes() + table.catalog.bytes()).sum()
    }

    /// Returns whether all unflushed metrics are in open memtables, and all deletes from memtables are
    /// committed.
    ///
    /// Sealed memtables are about to be flushed, so checkpoints wait for that flush instead of storing them.
    /// A checkpoint omits a memtable that a delete has emptied. After a restart, nothing would keep the
    /// deleted samples in the WAL, although truncating an uncommitted delete must restore them.
    pub(crate) fn can_checkpoint(&self) -> bool {
        let mut sealed = self.windows.values().flat_map(|window| &window.sealed);
        let mut memtables = self.windows.values().flat_map(HeadWindow::memtables);
        self.corruption.is_none()
            && !sealed.any(|memtable| has_metrics(memtable))
            && memtables.all(|memtable| memtable.last_delete_seq <= self.committed.get())
    }

    /// Stops tracking the entries up to the base, and the checkpoint if all of its tables are flushed.
    /// Returns whether the caller must remove the checkpoint from disk.
    pub(crate) fn expire_checkpoint(&mut self) -> bool {
        let tracker = &mut self.checkpoint;
        let base_seq = self.base.seq;
        let expired = tracker.required.partition_point(|(_, through)| *through <= base_seq);
        tracker.required.drain(..expired);
        let mut memtables = self.windows.values().flat_map(HeadWindow::memtables);
        tracker.through.take_if(|through| memtables.all(|memtable| memtable.first_seq > *through)).is_some()
    }

    /// Encodes a checkpoint at the last applied entry. [`Shard::can_checkpoint`] must be true.
    pub(crate) fn encode_checkpoint(&mut self, out: &mut Writer<'_>) {
        out.u64(self.applied.seq.0);
        out.u64(self.applied.epoch.0);
        out.u8(u8::from(self.has_client_data));

        // The checkpoint omits flushed data, so record which flushes it relies on.
        out.u64(self.base.seq.0);
        let flushed = self.manifest.keys().map(|window_ms| (*window_ms, self.flushed_through(*window_ms)));
        let flushed: Vec<(i64, Seq)> = flushed.filter(|(_, through)| *through > self.base.seq).collect();
        out.u64(flushed.len() as u64);
        for (window_ms, through) in flushed {
            out.i64(window_ms);
            out.u64(through.0);
        }

        out.u64(self.checkpoint.required.len() as u64);
        for (after, through) in &self.checkpoint.required {
            out.u64(after.0);
            out.u64(through.0 - after.0);
        }

        for (window_ms, window) in &self.windows {
            let Some(memtable) = window.open.as_ref().filter(|memtable| has_metrics(memtable)) else {
                continue;
            };
            out.i64(*window_ms);
            out.u64(memtable.first_seq.0);
            memtable.tables.metrics.encode(&self.registry, out);
        }

        self.checkpoint.through = Some(self.applied.seq);
        self.checkpoint.new_samples = 0;
    }

    /// Decodes the output of [`Shard::encode_checkpoint`]. The shard must have its state rows and manifest,
    /// but no applied entries. `dir` is the directory of the scratch files.
    ///
    /// # Errors
    /// [`Error`] if a scratch file is missing or corrupt, or the checkpoint does not fit the shard's base and
    /// manifest. The caller must still check that the WAL has the checkpoint's position.
    pub(crate) fn decode_checkpoint(&mut self, bytes: &[u8], dir: &Path) -> Result<Checkpoint, Error> {
        let input = &mut Reader::new(bytes);
        let base_seq = self.base.seq;
        let position = WalPosition { seq: Seq(input.u64()?), epoch: Epoch(input.u64()?) };
        let has_client_data = input.u8()? != 0;
        if !(Seq(input.u64()?)..position.seq).contains(&base_seq) {
            return Err(stale_error("replay starts outside the range of entries that it covers"));
        }

        for _ in 0..input.count(2)? {
            let window_ms = input.i64()?;
            let through = Seq(input.u64()?);
            if through > base_seq.max(self.flushed_through(window_ms)) {
                return Err(stale_error("it omits a window that is no longer on disk"));
            }
        }

        let mut required = Vec::new();
        for _ in 0..input.count(2)? {
            let after = Seq(input.u64()?);
            let through = Seq(after.0.saturating_add(input.u64()?));
            if through > base_seq {
                required.push((after.max(base_seq), through));
            }
        }

        let mut tables = Vec::new();
        let mut scratch_paths = Vec::new();
        while !input.is_empty() {
            let window_ms = input.i64()?;
            let first_seq = Seq(input.u64()?);
            let metrics = MetricsTable::decode(input, dir, &mut self.registry)?;
            scratch_paths.extend(metrics.columns.file_path().map(Path::to_path_buf));
            let flushed_through = base_seq.max(self.flushed_through(window_ms));
            if flushed_through < first_seq {
                tables.push(CheckpointTable { window_ms, first_seq, metrics });
            } else if flushed_through < position.seq {
                return Err(stale_error("only a part of one of its memtables is flushed"));
            }
        }

        Ok(Checkpoint { position, required, scratch_paths, has_client_data, tables })
    }

    /// Moves the tables of a checkpoint into the memtables. Its required entries must have been applied.
    ///
    /// # Errors
    /// [`Error`] if the tables do not fit the state that those entries produced. The caller must then discard
    /// the shard.
    pub(crate) fn install_checkpoint(&mut self, checkpoint: Checkpoint) -> Result<(), Error> {
        for CheckpointTable { window_ms, first_seq, metrics } in checkpoint.tables {
            let mut slot_hint = 0;
            for id in metrics.columns.keys() {
                let slot = self.registry.slot_of(*id, slot_hint);
                let slot = slot.ok_or_else(|| stale_error("it has samples of an unknown series"))?;
                if let Some(series) = self.registry.series_mut(slot) {
                    series.acquire();
                }
                slot_hint = slot + 1;
            }

            let window = self.windows.entry(window_ms).or_default();
            // Flushing a sealed memtable asserts that all of the window's earlier data is on disk.
            if window.sealed.iter().any(|memtable| memtable.through >= first_seq) {
                return Err(stale_error("replay sealed one of its memtables"));
            }
            let memtable = window.open.get_or_insert_with(|| MemTable { first_seq, ..MemTable::default() });
            memtable.first_seq = memtable.first_seq.min(first_seq);
            memtable.update(&mut self.memtable_bytes, |tables| tables.metrics = metrics);
        }

        self.has_client_data |= checkpoint.has_client_data;
        self.applied = checkpoint.position;
        self.checkpoint.through = Some(checkpoint.position.seq);
        Ok(())
    }
}
