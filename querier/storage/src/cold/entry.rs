//! Freezes and records in the WAL and in a shard's state. `tricord_replication::TieringLog` describes the
//! protocol.

use std::ops::Range;

use bytes::Bytes;
use tricord_model::Seq;
use tricord_model::codec::{CodecError, Reader, Writer};
use tricord_replication::{DayContents, TieringEntry, TieringStep};

use super::object::ColdObject;
use super::{day_len_ms, day_start};
use crate::shard::{ManifestEntry, PendingRow, Shard};
use crate::signal::{RecordCounts, SIGNALS};
use crate::store_core::StoreCore;
use crate::window::classes::ARCHIVE_CLASS;
use crate::window::keys;
use crate::{Error, WalEntry};

/// The first payload byte of a freeze or a record.
const TIERING_ENTRY_TAG: u8 = 4;

/// A freeze or a record.
pub(crate) type ColdEntry = TieringEntry<RecordedObject>;

/// An object in a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RecordedObject {
    /// The name of the retention class, because class numbers differ between nodes.
    pub(super) class: String,
    pub(super) object: ColdObject,
    pub(super) records: RecordCounts,
}

/// Returns whether a WAL payload is a freeze or a record.
pub(crate) fn is_tiering_entry(payload: &[u8]) -> bool {
    payload.first() == Some(&TIERING_ENTRY_TAG)
}

/// Encodes a WAL payload. The primary encodes a freeze before it has a sequence number, as freeze 0.
pub(crate) fn encode(entry: &ColdEntry) -> Vec<u8> {
    let mut bytes = vec![TIERING_ENTRY_TAG];
    let out = &mut Writer::new(&mut bytes);
    out.i64(entry.day_ms);
    out.u64(entry.freeze.0);
    out.u64(entry.objects.len() as u64);
    for RecordedObject { class, object, records } in &entry.objects {
        out.str(class);
        object.encode(out);
        out.u64(SIGNALS.len() as u64);
        records.iter().for_each(|count| out.u64(count));
    }
    bytes
}

/// Decodes the payload of entry `seq`.
pub(crate) fn decode(payload: &[u8], seq: Seq) -> Result<ColdEntry, Error> {
    let input = &mut Reader::new(payload);
    if input.u8()? != TIERING_ENTRY_TAG {
        return Err(Error::corrupt("WAL entry is not a cold tier entry"));
    }
    let day_ms = input.i64()?;
    let freeze = Some(Seq(input.u64()?)).filter(|freeze| *freeze > Seq(0)).unwrap_or(seq);
    let mut objects = Vec::new();
    for _ in 0..input.count(5)? {
        let class = input.str()?.to_owned();
        let object = ColdObject::decode(input)?;
        let signal_count = input.count(1)?;
        if signal_count > SIGNALS.len() {
            return Err(CodecError::Invalid("cold tier entry has an unknown signal").into());
        }
        objects.push(RecordedObject { class, object, records: RecordCounts::read(input, signal_count)? });
    }
    Ok(TieringEntry { day_ms, freeze, objects })
}

/// Converts a backup's entry for a restore. A backup has the objects of installed records only, so a record
/// loses its objects. If it was not installed, its freeze remains open, and the new primary uploads the day.
pub(crate) fn without_objects(payload: &[u8], seq: Seq) -> Result<Bytes, Error> {
    Ok(encode(&TieringEntry { objects: Vec::new(), ..decode(payload, seq)? }).into())
}

impl ManifestEntry {
    /// Returns whether the generation can move to cold storage. Archives stay local, because queries of recent
    /// data read them.
    pub(crate) fn is_tierable(&self) -> bool {
        self.class != ARCHIVE_CLASS
    }

    /// Returns whether a cold generation of the same day with the data up to `freeze` replaces this one.
    pub(crate) fn precedes_freeze(&self, freeze: Seq) -> bool {
        self.is_tierable() && self.through < freeze
    }
}

impl Shard {
    /// Applies a freeze or a record. A freeze seals the day's memtables.
    pub(crate) fn apply_tiering_entry(&mut self, entry: &WalEntry) -> Result<(), Error> {
        let decoded = decode(&entry.payload, entry.seq)?;
        if decoded.freeze == entry.seq {
            let day = self.day_range(decoded.day_ms);
            let previous_seq = Seq(entry.seq.0.saturating_sub(1));
            self.windows.range_mut(day).for_each(|(_, window)| window.seal(previous_seq));
        }
        self.tiering.insert(entry.seq, decoded);
        self.pending_rows.push(entry.seq, PendingRow::Tiering(entry.seq));
        Ok(())
    }

    pub(super) fn day_range(&self, day_ms: i64) -> Range<i64> {
        day_ms..day_ms.saturating_add(day_len_ms(self.window_len_ms()))
    }

    /// Returns the generations of a day that are in cold storage or can move there, in write order.
    pub(super) fn day_generations(&self, day_ms: i64) -> impl Iterator<Item = (i64, ManifestEntry)> {
        let windows = self.manifest.range(self.day_range(day_ms));
        let all = windows.flat_map(|(window_ms, manifest)| manifest.iter().map(|entry| (*window_ms, *entry)));
        all.filter(|(_, entry)| entry.is_tierable())
    }

    /// Returns the last entry of each sealed memtable of a day.
    pub(super) fn sealed_positions(&self, day_ms: i64) -> impl Iterator<Item = Seq> {
        let windows = self.windows.range(self.day_range(day_ms));
        windows.flat_map(|(_, window)| &window.sealed).map(|memtable| memtable.through)
    }

    /// Returns the last entry whose data for a window is in cold storage.
    pub(crate) fn cold_through(&self, window_ms: i64) -> Option<Seq> {
        let first = self.manifest.get(&day_start(window_ms, self.window_len_ms()))?.first()?;
        first.cold.map(|_| first.through)
    }

    /// Returns the first freeze that separates a window's data up to entry `through` from later data.
    pub(crate) fn next_freeze(&self, window_ms: i64, through: Seq) -> Option<Seq> {
        self.tiering.next_freeze(day_start(window_ms, self.window_len_ms()), through)
    }

    /// Returns whether a generation is about to be replaced by an object, and must not be rewritten.
    pub(crate) fn is_frozen(&self, window_ms: i64, entry: &ManifestEntry) -> bool {
        entry.is_tierable() && self.next_freeze(window_ms, entry.through).is_some()
    }

    pub(super) fn day_contents(&self, day_ms: i64) -> DayContents {
        let stored = self.day_generations(day_ms).map(|(_, entry)| entry.through);
        let oldest_through = stored.chain(self.sealed_positions(day_ms)).min();
        DayContents { oldest_through, cold_through: self.cold_through(day_ms) }
    }

    pub(super) fn tiering_step(&self, day_ms: i64) -> TieringStep<RecordedObject> {
        self.tiering.next_step(day_ms, self.day_contents(day_ms), self.committed.min(self.applied.seq))
    }
}

/// Removes the freezes and records whose day has moved or expired.
pub(crate) fn retire_tiering_entries(core: &StoreCore) -> Result<(), Error> {
    let _flush_guard = core.locks.flush();
    let _rows_guard = core.state_rows.lock();
    for handle in core.handles() {
        let retired: Vec<Seq> = {
            let shard = handle.state.read();
            // Replay would apply the entries after the base again.
            let persisted = shard.tiering.iter().take_while(|(seq, _)| *seq <= shard.base.seq);
            // A lost generation can reappear if its file is restored.
            let is_done = |entry: &ColdEntry| {
                let Range { start, end } = shard.day_range(entry.day_ms);
                !shard.day_contents(entry.day_ms).has_data_before(entry.freeze)
                    && !core.corruptions.has_corruption_in(handle.id, start, end)
            };
            persisted.filter(|(_, entry)| is_done(entry)).map(|(seq, _)| seq).collect()
        };
        if retired.is_empty() {
            continue;
        }

        let mut batch = core.rocks.batch();
        retired.iter().for_each(|seq| batch.delete(keys::STATE, &keys::tiering_row(handle.id, *seq)));
        core.rocks.write(batch, true)?;

        let mut shard = handle.state.write();
        retired.into_iter().for_each(|seq| shard.tiering.remove(seq));
    }
    Ok(())
}
