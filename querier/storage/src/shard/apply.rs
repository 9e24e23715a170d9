//! Applies WAL entries to a shard's series registry and memtables. The result is the same on every replica.

use bytes::Bytes;
use tricord_model::{Epoch, Exemplar, Sample, Seq, Tenant, span_note};

use super::checkpoint::Checkpoint;
use super::memtable::{EventTable, MemTable, SignalTables};
use super::payload::{DecodedSeries, NonSeriesSections, PayloadReader};
use super::pending::MetadataRow;
use super::{ApplyStats, PendingRow, Shard};
use crate::cold::entry::is_tiering_entry;
use crate::expiry::is_expiry_entry;
use crate::ingest::ApplyTarget;
use crate::metrics::registry::{SeriesFlag, SeriesRegistry};
use crate::metrics::table::SingleSample;
use crate::signal::{RecordCounts, Signal};
use crate::tombstone::is_delete;
use crate::traces::{self, EntryMetadata};
use crate::{Error, WalEntry, WalPosition, logs, metrics, profiles};

/// A window is packed once the next window's sample count reaches this multiple of the earlier window's
/// series count. By then, late samples for the earlier window are rare.
const SAMPLES_BEFORE_PACKING: u64 = 4;

/// Lookup hints from the previous series of an entry. Clients usually send series in the same order, so
/// lookups try the next registry slot and the next column first. Most samples also belong to the same window.
#[derive(Default)]
struct ApplyCursor {
    slot: u32,
    column: usize,
    window: Option<TargetWindow>,
    /// The oldest timestamp of the samples that the entry has added so far.
    oldest_sample_ms: Option<i64>,
}

impl ApplyCursor {
    #[inline]
    fn track_sample(&mut self, t_ms: i64) {
        self.oldest_sample_ms = Some(self.oldest_sample_ms.unwrap_or(t_ms).min(t_ms));
    }
}

/// A window for which an entry has data.
#[derive(Clone, Copy)]
struct TargetWindow {
    start_ms: i64,
    end_ms: i64,
    /// Whether the entry's data for this window is already on disk.
    is_flushed: bool,
}

impl TargetWindow {
    #[inline]
    fn contains(&self, t_ms: i64) -> bool {
        (self.start_ms..self.end_ms).contains(&t_ms)
    }
}

/// The result of [`push_run`].
struct RunOutcome {
    pushed: u64,
    /// The sample that ended the run, because it belongs to another window or to a series that is not in the
    /// table yet.
    remaining: Option<SingleSample>,
}

/// Appends consecutive single samples for as long as they belong to `window` and their series are in `table`.
/// The table already holds a reference to these series, so no registry lookup is needed.
fn push_run(
    table: &mut metrics::MetricsTable,
    window: TargetWindow,
    first: SingleSample,
    payload: &mut PayloadReader<'_>,
    cursor: &mut ApplyCursor,
) -> Result<RunOutcome, Error> {
    let mut sample = first;
    let mut pushed = 0;
    while window.contains(sample.t_ms) && table.try_push_existing(window.start_ms, sample, &mut cursor.column)
    {
        cursor.track_sample(sample.t_ms);
        pushed += 1;
        match payload.next_single_sample()? {
            Some(next) => sample = next,
            None => return Ok(RunOutcome { pushed, remaining: None }),
        }
    }
    Ok(RunOutcome { pushed, remaining: Some(sample) })
}

/// A shard and the entry whose sections are being applied to it.
struct ApplyContext<'s> {
    shard: &'s mut Shard,
    cursor: &'s mut ApplyCursor,
    /// The payload of the entry.
    payload: &'s Bytes,
    seq: Seq,
    tenant: u32,
    tenant_name: &'s Tenant,
    records: &'s mut RecordCounts,
}

impl ApplyContext<'_> {
    /// Applies the entry's metadata, which is stored in its span section.
    fn apply_metadata(&mut self, section: &[u8]) -> Result<(), Error> {
        match span_note(section).map(EntryMetadata::decode).transpose()? {
            Some(EntryMetadata::CountSpans(hash)) => {
                self.record_hashes([hash]);
                self.shard.span_metrics_backlog.push_spans(self.seq, self.payload);
            }
            Some(EntryMetadata::PeriodEnd { delivered, options, .. }) => {
                self.shard.span_metrics_backlog.end_period(self.seq, delivered, options.late_periods);
            }
            Some(EntryMetadata::BatchHashes(hashes)) => self.record_hashes(hashes),
            Some(EntryMetadata::Internal | EntryMetadata::Unknown) | None => {}
        }
        Ok(())
    }

    fn record_hashes(&mut self, hashes: impl IntoIterator<Item = u64>) {
        let mut dedup = self.shard.dedup.for_tenant(self.tenant_name);
        hashes.into_iter().for_each(|hash| dedup.apply(self.seq, hash));
    }
}

impl<T: EventTable> ApplyTarget<T> for ApplyContext<'_> {
    fn insert_records(&mut self, time_ms: i64, records: u64, push: impl FnOnce(&mut T, u32)) {
        let window = self.shard.window_at(time_ms, self.seq, self.cursor);
        if !window.is_flushed {
            let tenant = self.tenant;
            self.shard.update_open_memtable(window, self.seq, |tables, _| push(T::select(tables), tenant));
            self.records[T::SIGNAL] += records;
            self.shard.changes.get_mut().record(self.tenant_name, T::SIGNAL.into(), self.seq, time_ms);
        }
    }

    fn record_part_hashes(&mut self, hashes: impl Iterator<Item = u64>) {
        self.record_hashes(hashes);
    }

    fn tenant_name(&self) -> &Tenant {
        self.tenant_name
    }

    fn window_len_ms(&self) -> i64 {
        self.shard.window_len_ms
    }
}

impl Shard {
    /// Applies an entry. Data that is already in a flushed generation is skipped, which makes replay after a
    /// crash safe.
    pub(crate) fn apply(&mut self, entry: &WalEntry) -> Result<ApplyStats, Error> {
        self.apply_with_checkpoint(entry, None)
    }

    /// Like [`Shard::apply`], but skips the entry's samples and exemplars if there is a `checkpoint`, which
    /// must cover the entry.
    pub(crate) fn apply_with_checkpoint(
        &mut self,
        entry: &WalEntry,
        checkpoint: Option<&Checkpoint>,
    ) -> Result<ApplyStats, Error> {
        if entry.seq <= self.base.seq {
            return Ok(ApplyStats::default());
        }

        let applied = if is_delete(&entry.payload) {
            self.checkpoint.require(entry.seq);
            self.apply_delete(entry)
        } else if is_expiry_entry(&entry.payload) {
            self.checkpoint.require(entry.seq);
            self.apply_expiry(entry).map(|()| ApplyStats::default())
        } else if is_tiering_entry(&entry.payload) {
            self.checkpoint.require(entry.seq);
            self.apply_tiering_entry(entry).map(|()| ApplyStats::default())
        } else {
            let mut samples = std::mem::take(&mut self.scratch);
            let applied = self.apply_payload(entry, checkpoint, &mut samples);
            samples.clear();
            self.scratch = samples;
            applied
        };
        let applied = applied.map_err(|error| match error {
            Error::Corrupt(reason) => self.corrupt_entry_error(entry, &reason),
            other => other,
        })?;

        self.applied = WalPosition { seq: entry.seq, epoch: entry.epoch };
        self.checkpoint.add_samples(applied.records[Signal::Metrics]);
        self.registry.totals.discard_replaced(self.committed.get());
        Ok(applied)
    }

    fn corrupt_entry_error(&self, entry: &WalEntry, reason: &dyn std::fmt::Display) -> Error {
        Error::corrupt(format!("cannot apply entry {} of shard {}: {reason}", entry.seq, self.id))
    }

    fn apply_payload(
        &mut self,
        entry: &WalEntry,
        checkpoint: Option<&Checkpoint>,
        samples: &mut Vec<Sample>,
    ) -> Result<ApplyStats, Error> {
        let mut payload = PayloadReader::new(&entry.payload)?;
        let mut applied = ApplyStats::default();
        let tenant_name = payload.tenant.clone();
        let tenant = self.registry.intern_tenant(&tenant_name);

        let mut cursor = ApplyCursor::default();
        if checkpoint.is_some() {
            while let Some(series) = payload.next_skipping_single_samples(samples)? {
                self.apply_series_state(tenant, &series, samples, &mut cursor, entry)?;
            }
        } else {
            loop {
                applied.records[Signal::Metrics] +=
                    self.apply_single_samples(tenant, &mut payload, &mut cursor, entry)?;
                let Some(series) = payload.next(samples)? else { break };
                applied.records[Signal::Metrics] +=
                    self.apply_series(tenant, series, samples, &mut cursor, entry)?;
            }
        }

        if let Some(oldest_ms) = cursor.oldest_sample_ms {
            self.changes.get_mut().record(&tenant_name, Signal::Metrics.into(), entry.seq, oldest_ms);
        }

        let sections = payload.finish()?;
        if !sections.is_empty() {
            self.checkpoint.require(entry.seq);
        }
        self.has_client_data = self.has_client_data || is_client_data(entry, &tenant_name, &sections);

        for (family, metadata) in sections.metadata {
            let row = MetadataRow {
                tenant: tenant_name.clone(),
                family: family.clone(),
                metadata: metadata.clone(),
            };
            self.pending_rows.push(entry.seq, PendingRow::Metadata(Box::new(row)));
            self.insert_metadata(&tenant_name, family, metadata);
        }

        let [span_section, log_section, profile_section] = &sections.events;
        let context = &mut ApplyContext {
            shard: self,
            cursor: &mut cursor,
            payload: &entry.payload,
            seq: entry.seq,
            tenant,
            tenant_name: &tenant_name,
            records: &mut applied.records,
        };
        if !span_section.is_empty() {
            context.apply_metadata(span_section.as_slice())?;
            traces::entry::apply(span_section.as_slice(), context)?;
        }
        logs::entry::apply(log_section.as_slice(), context)?;
        profiles::entry::apply(profile_section.as_slice(), context)?;

        for id in &sections.evicted {
            // The memtables of a checkpoint hold no references to their series until they are installed.
            if checkpoint.is_some_and(|checkpoint| checkpoint.has_series(*id)) {
                self.registry.begin_eviction(*id, entry.epoch);
            } else {
                self.registry.evict(*id, entry.epoch);
            }
        }
        self.pending_rows.evict(entry.seq, &sections.evicted);

        self.pack_previous_window();
        Ok(applied)
    }

    /// Packs the samples of the second-newest window once clients are writing to the newest one.
    fn pack_previous_window(&mut self) {
        let mut open = self.windows.values_mut().rev().map(|window| window.open.as_mut());
        let (Some(Some(newest)), Some(Some(previous))) = (open.next(), open.next()) else { return };
        if newest.tables.metrics.samples
            >= SAMPLES_BEFORE_PACKING * previous.tables.metrics.columns.len() as u64
        {
            previous.update(&mut self.memtable_bytes, |tables| tables.metrics.columns.pack());
        }
    }

    /// Fast path for the upcoming series that have a single float sample. Returns the number of samples added
    /// to memtables.
    fn apply_single_samples(
        &mut self,
        tenant: u32,
        payload: &mut PayloadReader<'_>,
        cursor: &mut ApplyCursor,
        entry: &WalEntry,
    ) -> Result<u64, Error> {
        let mut count = 0;
        let mut next = payload.next_single_sample()?;
        while let Some(sample) = next {
            let window = self.window_at(sample.t_ms, entry.seq, cursor);
            if window.is_flushed {
                next = payload.next_single_sample()?;
                continue;
            }

            let run = self.update_open_memtable(window, entry.seq, |tables, _| {
                push_run(&mut tables.metrics, window, sample, payload, cursor)
            })?;
            count += run.pushed;
            next = run.remaining;

            if let Some(new_sample) = run.remaining.filter(|sample| window.contains(sample.t_ms)) {
                let series = DecodedSeries { id: new_sample.id, ..DecodedSeries::default() };
                count += self.apply_series(
                    tenant,
                    series,
                    &[Sample::float(new_sample.t_ms, new_sample.value)],
                    cursor,
                    entry,
                )?;
                next = payload.next_single_sample()?;
            }
        }
        Ok(count)
    }

    /// Applies the labels and running totals of one series of an entry, and returns its registry slot.
    #[inline]
    fn apply_series_state(
        &mut self,
        tenant: u32,
        series: &DecodedSeries<'_>,
        samples: &[Sample],
        cursor: &mut ApplyCursor,
        entry: &WalEntry,
    ) -> Result<Option<u32>, Error> {
        if series.labels.is_some() || series.increments.is_some() {
            self.checkpoint.require(entry.seq);
        }

        let id = series.id;
        let slot = match series.labels {
            Some(labels) => {
                let slot = self.registry.insert_encoded(id, tenant, labels, entry.epoch, cursor.slot)?;
                let head_series = slot.and_then(|slot| self.registry.series_mut(slot));
                if let Some(head_series) =
                    head_series.filter(|head_series| !head_series.has_flag(SeriesFlag::HasRow))
                {
                    head_series.set_flag(SeriesFlag::AwaitsRow, true);
                    self.pending_rows.push_series(entry.seq, id);
                }
                slot
            }
            None => self.registry.slot_of(id, cursor.slot),
        };
        cursor.slot = slot.map_or(cursor.slot, |slot| slot + 1);

        if let (Some(increments), Some(slot)) = (&series.increments, slot) {
            self.registry.totals.apply(slot, id, entry.seq, samples, increments);
        }
        Ok(slot)
    }

    /// Applies one series of an entry and returns the number of samples added to memtables.
    fn apply_series(
        &mut self,
        tenant: u32,
        series: DecodedSeries<'_>,
        samples: &[Sample],
        cursor: &mut ApplyCursor,
        entry: &WalEntry,
    ) -> Result<u64, Error> {
        let id = series.id;
        let slot = self.apply_series_state(tenant, &series, samples, cursor, entry)?;

        let mut rest = samples;
        let mut count = 0;
        while let Some(first) = rest.first() {
            let window = self.window_at(first.t_ms, entry.seq, cursor);
            let is_outside = |sample: &Sample| !window.contains(sample.t_ms);
            let (run, later) = rest.split_at(rest.iter().position(is_outside).unwrap_or(rest.len()));
            rest = later;
            if window.is_flushed {
                continue;
            }

            let slot = slot.ok_or_else(|| unknown_series_error(id))?;
            let column_hint = &mut cursor.column;
            let is_new = self.update_open_memtable(window, entry.seq, |tables, registry| {
                tables.metrics.push(window.start_ms, id, run, column_hint, registry)
            })?;
            self.track_new_column(slot, is_new);
            run.iter().for_each(|sample| cursor.track_sample(sample.t_ms));
            count += run.len() as u64;
        }

        for exemplar in series.exemplars {
            self.apply_exemplar(id, slot, exemplar, cursor, entry.seq)?;
        }
        Ok(count)
    }

    fn apply_exemplar(
        &mut self,
        id: u32,
        slot: Option<u32>,
        exemplar: Exemplar,
        cursor: &mut ApplyCursor,
        seq: Seq,
    ) -> Result<(), Error> {
        let window = self.window_at(exemplar.t_ms, seq, cursor);
        if window.is_flushed {
            return Ok(());
        }

        let slot = slot.ok_or_else(|| unknown_series_error(id))?;
        let column_hint = &mut cursor.column;
        let is_new = self.update_open_memtable(window, seq, |tables, _| {
            tables.metrics.push_exemplar(id, exemplar, column_hint)
        })?;
        self.track_new_column(slot, is_new);
        Ok(())
    }

    /// If a memtable has added a column for the series in `slot`, records that one more memtable holds that
    /// series.
    fn track_new_column(&mut self, slot: u32, is_new: bool) {
        if let (true, Some(series)) = (is_new, self.registry.series_mut(slot)) {
            series.acquire();
        }
    }

    /// Returns the window that contains `time_ms`, and whether the data of entry `seq` in that window is
    /// already flushed. The result is cached in `cursor`.
    #[inline]
    fn window_at(&self, time_ms: i64, seq: Seq, cursor: &mut ApplyCursor) -> TargetWindow {
        match cursor.window {
            Some(window) if window.contains(time_ms) => window,
            _ => {
                let start_ms = self.window_start(time_ms);
                let is_flushed = self.flushed_through(start_ms) >= seq;
                let end_ms = start_ms.saturating_add(self.window_len_ms);
                *cursor.window.insert(TargetWindow { start_ms, end_ms, is_flushed })
            }
        }
    }

    /// Calls `update` on the open memtable of a window, which is created if necessary, and tracks the change
    /// in size.
    #[inline]
    fn update_open_memtable<R>(
        &mut self,
        window: TargetWindow,
        seq: Seq,
        update: impl FnOnce(&mut SignalTables, &SeriesRegistry) -> R,
    ) -> R {
        let open = &mut self.windows.entry(window.start_ms).or_default().open;
        let memtable = open.get_or_insert_with(|| MemTable { first_seq: seq, ..MemTable::default() });
        memtable.update(&mut self.memtable_bytes, |tables| update(tables, &self.registry))
    }
}

/// Returns whether an entry came from a client or, with epoch 0, from a backup.
fn is_client_data(entry: &WalEntry, tenant: &Tenant, sections: &NonSeriesSections<'_>) -> bool {
    let [spans, ..] = &sections.events;
    let is_internal = span_note(spans.as_slice())
        .is_some_and(|metadata| EntryMetadata::decode(metadata) == Ok(EntryMetadata::Internal));
    entry.epoch == Epoch(0) || !(is_internal || tenant.as_str() == Tenant::SELF_MONITORING)
}

/// The error for unflushed data of an unknown series. Flushed data is skipped instead, because its series may
/// have been evicted.
fn unknown_series_error(id: u32) -> Error {
    Error::corrupt(format!("unknown series ID {id}"))
}
