//! Applies WAL entries to a shard's series registry and memtables. The result is the same on every replica.

use bytes::Bytes;
use tricord_model::{Epoch, Exemplar, Sample, Seq, Tenant, span_note};

use super::memtable::MemTable;
use super::payload::{AppliedSeries, Others, PayloadReader, Single};
use super::{Applied, PendingRow, Shard};
use crate::metrics;
use crate::metrics::deletes::is_delete;
use crate::metrics::registry::Flag;
use crate::signal::{EVENTS, Signal, Tables};
use crate::traces::Note;
use crate::{Entry, Error, Position};

/// A window is packed once the next window has this many samples for each of its series. Few late samples
/// arrive after that.
const SAMPLES_BEFORE_PACKING: u64 = 4;

/// Lookup hints from the previous series of an entry. Clients usually send series in the same order, so the
/// next position is checked first, and most samples belong to the same window.
#[derive(Default)]
struct Cursor {
    slot: u32,
    column: usize,
    window: Option<OpenWindow>,
}

/// A window for which an entry has data.
#[derive(Clone, Copy)]
struct OpenWindow {
    start_ms: i64,
    end_ms: i64,
    /// Whether the entry's data for this window is already on disk.
    is_written: bool,
}

impl OpenWindow {
    #[inline]
    fn contains(&self, t_ms: i64) -> bool {
        (self.start_ms..self.end_ms).contains(&t_ms)
    }
}

/// The result of [`push_run`].
struct Run {
    pushed: u64,
    /// The sample that ended the run, because it belongs to another window or to a series that is not in the
    /// table yet.
    left: Option<Single>,
}

/// Appends consecutive single samples for as long as they belong to `window` and their series are in `table`.
/// The table already holds a reference to these series, so no registry lookup is needed.
fn push_run(
    table: &mut metrics::Table,
    window: OpenWindow,
    first: Single,
    payload: &mut PayloadReader<'_>,
    guess: &mut usize,
) -> Result<Run, Error> {
    let (mut single, mut pushed) = (first, 0);
    while window.contains(single.t_ms) && table.push_known(window.start_ms, single, guess) {
        pushed += 1;
        match payload.single()? {
            Some(next) => single = next,
            None => return Ok(Run { pushed, left: None }),
        }
    }
    Ok(Run { pushed, left: Some(single) })
}

/// The interface through which a signal applies its section of an entry to a shard.
pub(crate) struct Arrival<'s> {
    shard: &'s mut Shard,
    cursor: &'s mut Cursor,
    /// The payload of the entry.
    payload: &'s Bytes,
    seq: Seq,
    tenant: u32,
    tenant_name: &'s Tenant,
    count: u64,
}

impl Arrival<'_> {
    /// Calls `push` with the tenant's number and the open memtable of the window that contains `time_ms`.
    /// Does nothing if the entry's data for that window is already on disk.
    pub(crate) fn put(&mut self, time_ms: i64, records: u64, push: impl FnOnce(&mut Tables, u32)) {
        let window = self.shard.window_at(time_ms, self.seq, self.cursor);
        if !window.is_written {
            let tenant = self.tenant;
            self.shard.grow(window, self.seq, |tables| push(tables, tenant));
            self.count += records;
        }
    }

    /// Returns a zero-copy handle to `bytes`, which must be a subslice of the entry's payload.
    pub(crate) fn keep(&self, part: &[u8]) -> Bytes {
        self.payload.slice_ref(part)
    }

    /// Records the hashes of the entry's request parts, so that retries are deduplicated.
    pub(crate) fn note_parts(&mut self, parts: impl Iterator<Item = u64>) {
        let mut repeats = self.shard.repeats.of(self.tenant_name);
        parts.for_each(|part| repeats.apply(self.seq, part));
    }

    /// Queues the entry's spans to be counted for span metrics.
    pub(crate) fn count_spans(&mut self) {
        self.shard.to_count.spans(self.seq, self.payload);
    }

    /// Records that the entry ends a span metrics period, and that the periods up to entry `delivered` are
    /// stored.
    pub(crate) fn end_span_period(&mut self, sent: Seq) {
        self.shard.to_count.end(self.seq, sent);
    }

    pub(crate) fn window_len_ms(&self) -> i64 {
        self.shard.window_len_ms
    }
}

impl Shard {
    /// Applies an entry. Data that is already in a flushed generation is skipped, which makes replay after a
    /// crash safe.
    pub(crate) fn apply(&mut self, entry: &Entry) -> Result<Applied, Error> {
        if entry.seq <= self.base.seq {
            return Ok(Applied::default());
        }
        let applied = if is_delete(&entry.payload) {
            self.apply_delete(entry)
        } else {
            let mut samples = std::mem::take(&mut self.scratch);
            let applied = self.apply_payload(entry, &mut samples);
            samples.clear();
            self.scratch = samples;
            applied
        };
        let applied = applied.map_err(|error| match error {
            Error::Corrupt(why) => self.damaged(entry, &why),
            other => other,
        })?;
        self.applied = Position { seq: entry.seq, epoch: entry.epoch };
        Ok(applied)
    }

    fn damaged(&self, entry: &Entry, why: &dyn std::fmt::Display) -> Error {
        Error::corrupt(format!("entry {} of shard {} cannot be applied: {why}", entry.seq, self.id))
    }

    fn apply_payload(&mut self, entry: &Entry, samples: &mut Vec<Sample>) -> Result<Applied, Error> {
        let mut payload = PayloadReader::new(&entry.payload)?;
        let mut applied = Applied::default();
        let name = payload.tenant.clone();
        let tenant = self.registry.tenant(&name);
        let mut cursor = Cursor::default();
        loop {
            applied.records[Signal::Metrics] +=
                self.apply_singles(tenant, &mut payload, &mut cursor, entry)?;
            let Some(series) = payload.next(samples)? else { break };
            applied.records[Signal::Metrics] +=
                self.apply_series(tenant, series, samples, &mut cursor, entry)?;
        }
        let others = payload.finish()?;
        self.has_client_data = self.has_client_data || is_client_data(entry, &name, &others);
        for (family, metadata) in others.metadata {
            self.rows.push(entry.seq, PendingRow::Metadata(name.clone(), family.clone(), metadata.clone()));
            self.metadata.insert((name.clone(), family), metadata);
        }
        for ((signal, events), section) in EVENTS.into_iter().zip(&others.events) {
            let (shard, cursor, seq) = (&mut *self, &mut cursor, entry.seq);
            let payload = &entry.payload;
            let tenant_name = &name;
            let mut arrival = Arrival { shard, cursor, payload, seq, tenant, tenant_name, count: 0 };
            events.apply(section.whole(), &mut arrival)?;
            applied.records[signal] += arrival.count;
        }
        others.evicted.iter().for_each(|id| self.registry.evict(*id, entry.epoch));
        self.rows.evict(entry.seq, &others.evicted);
        self.pack_former_window();
        Ok(applied)
    }

    /// Packs the samples of the second-newest window once clients are writing to the newest one.
    fn pack_former_window(&mut self) {
        let mut open = self.windows.values_mut().rev().map(|window| window.open.as_mut());
        let (Some(Some(newest)), Some(Some(former))) = (open.next(), open.next()) else { return };
        if newest.tables.metrics.samples
            >= SAMPLES_BEFORE_PACKING * former.tables.metrics.columns.len() as u64
        {
            former.change(&mut self.memtable_bytes, |tables| tables.metrics.columns.pack());
        }
    }

    /// Fast path for the upcoming series that have a single float sample. Returns the number of samples added
    /// to memtables.
    fn apply_singles(
        &mut self,
        tenant: u32,
        payload: &mut PayloadReader<'_>,
        cursor: &mut Cursor,
        entry: &Entry,
    ) -> Result<u64, Error> {
        let (mut count, mut next) = (0, payload.single()?);
        while let Some(single) = next {
            let window = self.window_at(single.t_ms, entry.seq, cursor);
            if window.is_written {
                next = payload.single()?;
                continue;
            }
            let guess = &mut cursor.column;
            let run = self.grow(window, entry.seq, |tables| {
                push_run(&mut tables.metrics, window, single, payload, guess)
            })?;
            count += run.pushed;
            next = run.left;
            if let Some(new) = run.left.filter(|left| window.contains(left.t_ms)) {
                let series = AppliedSeries { id: new.id, ..AppliedSeries::default() };
                count +=
                    self.apply_series(tenant, series, &[Sample::float(new.t_ms, new.value)], cursor, entry)?;
                next = payload.single()?;
            }
        }
        Ok(count)
    }

    /// Applies one series of an entry and returns the number of samples added to memtables.
    fn apply_series(
        &mut self,
        tenant: u32,
        series: AppliedSeries<'_>,
        samples: &[Sample],
        cursor: &mut Cursor,
        entry: &Entry,
    ) -> Result<u64, Error> {
        let id = series.id;
        let slot = match series.labels {
            Some(labels) => {
                let slot = self.registry.insert_encoded(id, tenant, labels, entry.epoch, cursor.slot)?;
                let known = slot.and_then(|slot| self.registry.in_slot(slot));
                if let Some(known) = known.filter(|known| !known.is(Flag::HasRow)) {
                    known.set(Flag::AwaitsRow, true);
                    self.rows.push_series(entry.seq, id);
                }
                slot
            }
            None => self.registry.slot(id, cursor.slot),
        };
        cursor.slot = slot.map_or(cursor.slot, |slot| slot + 1);
        let (mut rest, mut count) = (samples, 0);
        while let Some(first) = rest.first() {
            let window = self.window_at(first.t_ms, entry.seq, cursor);
            let is_outside = |sample: &Sample| !window.contains(sample.t_ms);
            let (run, later) = rest.split_at(rest.iter().position(is_outside).unwrap_or(rest.len()));
            rest = later;
            if window.is_written {
                continue;
            }
            let slot = slot.ok_or_else(|| unknown(id))?;
            let guess = &mut cursor.column;
            let is_new =
                self.grow(window, entry.seq, |tables| tables.metrics.push(window.start_ms, id, run, guess))?;
            self.count_part(slot, is_new);
            count += run.len() as u64;
        }
        for exemplar in series.exemplars {
            self.apply_exemplar(id, slot, exemplar, cursor, entry.seq)?;
        }
        if let (Some(increments), Some(slot)) = (&series.increments, slot) {
            self.apply_totals(slot, samples, increments, entry.seq);
        }
        Ok(count)
    }

    fn apply_exemplar(
        &mut self,
        id: u32,
        slot: Option<u32>,
        exemplar: Exemplar,
        cursor: &mut Cursor,
        seq: Seq,
    ) -> Result<(), Error> {
        let window = self.window_at(exemplar.t_ms, seq, cursor);
        if window.is_written {
            return Ok(());
        }
        let slot = slot.ok_or_else(|| unknown(id))?;
        let guess = &mut cursor.column;
        let is_new = self.grow(window, seq, |tables| tables.metrics.push_exemplar(id, exemplar, guess))?;
        self.count_part(slot, is_new);
        Ok(())
    }

    /// If a memtable has added a column for the series in `slot`, records that one more memtable holds that
    /// series.
    fn count_part(&mut self, slot: u32, is_new: bool) {
        if let (true, Some(series)) = (is_new, self.registry.in_slot(slot)) {
            series.hold();
        }
    }

    /// Returns the window that contains `time_ms`, and whether entry `seq` is flushed there. The result is
    /// cached in `cursor`.
    #[inline]
    fn window_at(&self, time_ms: i64, seq: Seq, cursor: &mut Cursor) -> OpenWindow {
        match cursor.window {
            Some(window) if window.contains(time_ms) => window,
            _ => {
                let start_ms = self.window_of(time_ms);
                let is_written = self.flushed_through(start_ms) >= seq;
                let end_ms = start_ms.saturating_add(self.window_len_ms);
                *cursor.window.insert(OpenWindow { start_ms, end_ms, is_written })
            }
        }
    }

    /// Calls `update` on the open memtable of a window, which is created if necessary, and tracks the change
    /// in size.
    #[inline]
    fn grow<R>(&mut self, window: OpenWindow, seq: Seq, work: impl FnOnce(&mut Tables) -> R) -> R {
        let open = &mut self.windows.entry(window.start_ms).or_default().open;
        let memtable = open.get_or_insert_with(|| MemTable { from: seq, ..MemTable::default() });
        memtable.change(&mut self.memtable_bytes, work)
    }

    /// Applies an entry's running totals and increments to a delta series, and queues its state row.
    fn apply_totals(&mut self, slot: u32, totals: &[Sample], increments: &[Sample], seq: Seq) {
        let Some(id) = self.registry.in_slot(slot).map(|series| series.id) else { return };
        let Some(known) = self.registry.totals(slot) else { return };
        if let Some(state) = known.apply(totals, increments) {
            self.rows.push(seq, PendingRow::Delta(id, state.clone()));
        }
    }
}

/// Returns whether an entry came from a client or, with epoch 0, from a backup.
fn is_client_data(entry: &Entry, tenant: &Tenant, others: &Others<'_>) -> bool {
    let [spans, ..] = &others.events;
    let is_internal = span_note(spans.whole()).is_some_and(|note| Note::read(note) == Ok(Note::Internal));
    entry.epoch == Epoch(0) || !(is_internal || tenant.as_str() == Tenant::OWN)
}

/// The error for unflushed data of an unknown series. Flushed data is skipped instead, because its series may
/// have been evicted.
fn unknown(id: u32) -> Error {
    Error::corrupt(format!("series {id} is not known"))
}
