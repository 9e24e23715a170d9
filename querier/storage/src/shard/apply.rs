//! Applying entries: what the log says becomes series and records in memory, the same on every replica.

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

/// A window is packed when the next one has so many samples for each of its series: then hardly any more will come for it.
const SAMPLES_BEFORE_PACKING: u64 = 4;

/// Where the series before the current one was found. Senders mostly keep an order, so the next one is looked for behind
/// it; and most samples are of the same window.
#[derive(Default)]
struct Cursor {
    slot: u32,
    column: usize,
    window: Option<OpenWindow>,
}

/// A window that an entry touches.
#[derive(Clone, Copy)]
struct OpenWindow {
    start_ms: i64,
    end_ms: i64,
    /// Whether the entry is on disk already, as far as it touches the window.
    is_written: bool,
}

impl OpenWindow {
    #[inline]
    fn contains(&self, t_ms: i64) -> bool {
        (self.start_ms..self.end_ms).contains(&t_ms)
    }
}

/// What became of a run of floats.
struct Run {
    pushed: u64,
    /// The one that is of another window, or of a series that the table does not have yet.
    left: Option<Single>,
}

/// Appends floats to a window as long as they are for it. It holds on to their series, which need not be looked
/// at.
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

/// Where the records of an entry's section go.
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
    /// Puts records into the memtable of a time; `push` also gets the tenant's number. Where the entry is on disk already
    /// nothing happens.
    pub(crate) fn put(&mut self, time_ms: i64, records: u64, push: impl FnOnce(&mut Tables, u32)) {
        let window = self.shard.window_at(time_ms, self.seq, self.cursor);
        if !window.is_written {
            let tenant = self.tenant;
            self.shard.grow(window, self.seq, |tables| push(tables, tenant));
            self.count += records;
        }
    }

    /// A part of the entry that stays in memory.
    pub(crate) fn keep(&self, part: &[u8]) -> Bytes {
        self.payload.slice_ref(part)
    }

    /// Notes the parts of requests that the entry has, by their hashes: should they come again, they count once.
    pub(crate) fn note_parts(&mut self, parts: impl Iterator<Item = u64>) {
        let mut repeats = self.shard.repeats.of(self.tenant_name);
        parts.for_each(|part| repeats.apply(self.seq, part));
    }

    /// Takes note that the entry's spans are to be counted.
    pub(crate) fn count_spans(&mut self) {
        self.shard.to_count.spans(self.seq, self.payload);
    }

    /// Takes note that the entry ends a period of counting spans.
    pub(crate) fn end_span_period(&mut self, sent: Seq) {
        self.shard.to_count.end(self.seq, sent);
    }

    /// The length of a window, in milliseconds.
    pub(crate) fn window_len_ms(&self) -> i64 {
        self.shard.window_len_ms
    }
}

impl Shard {
    /// Applies an entry. What is of windows that have it on disk already is skipped, which is what makes
    /// replaying after a crash safe.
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

    /// Packs the samples of the window before the newest one, once senders have moved on.
    fn pack_former_window(&mut self) {
        let mut open = self.windows.values_mut().rev().map(|window| window.open.as_mut());
        let (Some(Some(newest)), Some(Some(former))) = (open.next(), open.next()) else { return };
        if newest.tables.metrics.samples
            >= SAMPLES_BEFORE_PACKING * former.tables.metrics.columns.len() as u64
        {
            former.change(&mut self.memtable_bytes, |tables| tables.metrics.columns.pack());
        }
    }

    /// Applies the following series that bring no more than one float; answers how many are new in memory.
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

    /// Answers how many samples are new in memory.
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

    fn count_part(&mut self, slot: u32, is_new: bool) {
        if let (true, Some(series)) = (is_new, self.registry.in_slot(slot)) {
            series.hold();
        }
    }

    /// The window of a time, as an entry finds it.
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

    /// Puts something into the open memtable of a window.
    #[inline]
    fn grow<R>(&mut self, window: OpenWindow, seq: Seq, work: impl FnOnce(&mut Tables) -> R) -> R {
        let open = &mut self.windows.entry(window.start_ms).or_default().open;
        let memtable = open.get_or_insert_with(|| MemTable { from: seq, ..MemTable::default() });
        memtable.change(&mut self.memtable_bytes, work)
    }

    /// Takes over the totals that an entry says, and which increments are in them.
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

/// What is on disk already needs no series, which may have been forgotten since; anything else does.
fn unknown(id: u32) -> Error {
    Error::corrupt(format!("series {id} is not known"))
}
