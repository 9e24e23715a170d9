//! The series columns of a memtable.
//!
//! A column is either growing or packed. Growing columns are stored in slots, in the order in which their
//! series first arrived. Packed columns use less memory and must be unpacked before a write. Both kinds can
//! spill all but their newest bits to a scratch file.

mod checkpoint;

use std::path::Path;
use std::sync::Arc;

use hashbrown::HashTable;
use tricord_model::{Exemplar, Sample, SampleValue};

use super::chunks::{ChunkPool, RowBytes};
use super::column_view::{NonFloatData, SeriesColumn};
use super::packed::PackedColumns;
use super::paged_vec::PagedVec;
use super::registry::hash_id;
use super::sample_encoding::{EncodedSamples, SampleEncoder};
use super::scratch_file::{CHECKSUM_BYTES, ScratchFileReader, SpillIndex};
use crate::Error;
use crate::catalog::RecordId;

/// Memory used by an empty column, including its hash table entry.
const EMPTY_COLUMN_BYTES: usize = size_of::<(u32, SampleEncoder)>() + 8;
/// The minimum size of a spill. Smaller amounts are not worth a file, and without a file, queries on a small
/// head need no system calls.
const MIN_SPILL_BYTES: usize = 512 << 10;
/// Average chunk memory per growing column that justifies a spill. This is the size of two chunks, because
/// every column allocates a chunk right after each spill.
const MIN_SPILL_BYTES_PER_COLUMN: usize = 64;
/// A spill requires new data of at least the file size divided by this value, which limits how often a byte
/// is copied.
const SPILL_GROWTH_DIVISOR: usize = 4;

/// The columns of a memtable, by series ID.
#[derive(Clone, Default)]
pub(crate) struct MemtableColumns {
    /// The growing columns with their series IDs. An index into this list is a slot.
    entries: PagedVec<(u32, SampleEncoder)>,
    /// The slots in `entries`, hashed by series ID.
    by_id: HashTable<u32>,
    chunks: ChunkPool,
    /// Indexed by slot. Ends at the last column that has non-float data.
    non_floats: PagedVec<Option<Arc<NonFloatData>>>,
    /// The newest non-float data that has only a start timestamp. Consecutive series usually have the same start
    /// timestamp, so they share this value and copy it on write.
    shared_start: Option<Arc<NonFloatData>>,
    /// Size of all non-float data, including that of packed columns. Shared data counts once per column.
    non_float_bytes: usize,
    /// The catalog record of each slot. This is a cache, which is cleared when the slots change.
    catalog_records: Vec<RecordId>,
    /// A series is either here or in `entries`, never in both.
    packed: PackedColumns,
    was_packed: bool,
    spilled: Option<SpillIndex>,
}

impl MemtableColumns {
    /// Returns the number of series.
    pub(crate) fn len(&self) -> usize {
        self.by_id.len() + self.packed.len()
    }

    /// Returns whether there are no series.
    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the estimated memory usage in bytes.
    #[inline]
    pub(crate) fn bytes(&self) -> usize {
        let growing = self.by_id.len() * EMPTY_COLUMN_BYTES + self.chunks.bytes();
        growing
            + self.non_float_bytes
            + size_of_val(self.catalog_records.as_slice())
            + self.packed.bytes()
            + self.spilled.as_ref().map_or(0, SpillIndex::bytes)
    }

    /// Packs all columns to free the memory that they need for appends. This happens only once, because a
    /// series that is written after packing is likely to be written again.
    pub(crate) fn pack(&mut self) {
        if self.was_packed || self.is_empty() || !PackedColumns::can_hold(self.len(), &self.chunks) {
            return;
        }
        let Self { mut entries, chunks, mut non_floats, non_float_bytes, spilled, .. } = std::mem::take(self);
        let mut non_floats = non_floats.take_all();
        let columns = entries.take_all().map(|(id, encoder)| (id, encoder, non_floats.next().flatten()));
        let packed = PackedColumns::new(columns.collect(), &chunks);
        *self = Self { packed, was_packed: true, non_float_bytes, spilled, ..Self::default() };
    }

    /// Whether there is a scratch file.
    pub(crate) fn has_file(&self) -> bool {
        self.spilled.is_some()
    }

    /// Returns the path of the scratch file.
    pub(crate) fn file_path(&self) -> Option<&Path> {
        self.spilled.as_ref().map(SpillIndex::path)
    }

    /// Returns the size of the scratch file in bytes.
    pub(crate) fn file_bytes(&self) -> usize {
        self.spilled.as_ref().map_or(0, SpillIndex::file_bytes)
    }

    /// Returns the first error that occurred while reading the scratch file.
    pub(crate) fn corruption(&self) -> Option<&Error> {
        self.spilled.as_ref()?.corruption()
    }

    /// Returns whether there is enough sample data in memory to justify a spill.
    pub(crate) fn should_spill(&self) -> bool {
        let growing = self.chunks.bytes();
        let packed = self.packed.spillable_bytes();
        let in_file = self.file_bytes();
        let threshold = MIN_SPILL_BYTES
            .max(self.by_id.len() * MIN_SPILL_BYTES_PER_COLUMN)
            .max(in_file / SPILL_GROWTH_DIVISOR);
        // Spill packed columns regardless of the threshold if a scratch file already exists. They do not
        // grow, so they would never reach the threshold later.
        let is_final_spill = packed > 0 && self.has_file();
        let fits = u32::try_from(in_file + growing + packed + self.len() * CHECKSUM_BYTES).is_ok();
        (growing + packed >= threshold || is_final_spill) && fits
    }

    /// Moves the encoded samples to a new scratch file in `dir`, except for the pending bits of growing
    /// columns. On failure, nothing changes.
    pub(crate) fn spill(&mut self, dir: &Path) -> Result<(), Error> {
        let growing = self.entries.iter().map(|(id, encoder)| (*id, encoder.floats(&self.chunks)));
        let packed = self.packed.keys().filter_map(|id| Some((*id, self.packed.get(*id)?.0)));
        let mut columns = Vec::with_capacity(self.len());
        columns.extend(growing.chain(packed));
        columns.sort_unstable_by_key(|(id, _)| *id);
        let rows = columns.into_iter().map(|(id, floats)| {
            let spilled_row = column_view(self.spilled.as_ref(), id, floats, None).spilled;
            (id, spilled_row, move |out: &mut RowBytes| floats.copy_complete_bytes(out))
        });
        self.spilled = Some(SpillIndex::write(dir, rows)?);
        self.entries.iter_mut().for_each(|(_, encoder)| encoder.mark_spilled());
        self.chunks = ChunkPool::default();
        self.packed.mark_spilled();
        Ok(())
    }

    fn find(&self, id: u32) -> Option<usize> {
        let slot = self.by_id.find(hash_id(id), |slot| self.is_in_slot(*slot as usize, id));
        slot.map(|slot| *slot as usize)
    }

    #[inline]
    fn is_in_slot(&self, slot: usize, id: u32) -> bool {
        self.entries.get(slot).is_some_and(|(slot_id, _)| *slot_id == id)
    }

    #[inline]
    fn non_float(&self, slot: usize) -> Option<&NonFloatData> {
        self.non_floats.get(slot)?.as_deref()
    }

    /// Returns the column of a series.
    pub(crate) fn get(&self, id: &u32) -> Option<SeriesColumn<'_>> {
        let (floats, non_float) = match self.find(*id) {
            Some(slot) => (self.entries.get(slot)?.1.floats(&self.chunks), self.non_float(slot)),
            None => self.packed.get(*id)?,
        };
        Some(column_view(self.spilled.as_ref(), *id, floats, non_float))
    }

    /// Returns whether the series has a column.
    pub(crate) fn contains_key(&self, id: &u32) -> bool {
        self.find(*id).is_some() || self.packed.contains(*id)
    }

    /// Returns the series IDs.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &u32> {
        self.packed.keys().chain(self.entries.iter().map(|(id, _)| id))
    }

    /// Returns the slot of a series, or `None` if its column is packed or missing. Checks `guess` first and
    /// then sets it to the next slot, because clients usually send series in the same order.
    #[inline]
    pub(crate) fn slot_of(&self, id: u32, guess: &mut usize) -> Option<usize> {
        let slot = if self.is_in_slot(*guess, id) { *guess } else { self.find(id)? };
        *guess = slot + 1;
        Some(slot)
    }

    /// Returns the catalog record of the column in `slot`, if it is cached.
    #[inline]
    pub(crate) fn catalog_record(&self, slot: usize) -> Option<RecordId> {
        self.catalog_records.get(slot).copied().filter(|record| *record != RecordId::UNKNOWN)
    }

    /// Caches the catalog record of the column in `slot`.
    pub(crate) fn set_catalog_record(&mut self, slot: usize, record: RecordId) {
        if self.catalog_records.len() <= slot {
            self.catalog_records.resize(slot + 1, RecordId::UNKNOWN);
        }
        self.catalog_records[slot] = record;
    }

    /// Like [`MemtableColumns::slot_of`], but unpacks or creates the column if necessary. Also returns
    /// whether it was created.
    #[inline]
    pub(crate) fn entry(&mut self, id: u32, guess: &mut usize) -> Result<(usize, bool), Error> {
        if let Some(slot) = self.slot_of(id, guess) {
            return Ok((slot, false));
        }
        Ok(self
            .unpack(id)?
            .map_or_else(|| (self.add(id, SampleEncoder::default()), true), |slot| (slot, false)))
    }

    /// Unpacks a column and returns its slot. Once most columns are unpacked, unpacks the rest too, because
    /// the packed copies are freed only together.
    fn unpack(&mut self, id: u32) -> Result<Option<usize>, Error> {
        let slot = self.unpack_one(id)?;
        if self.packed.is_mostly_removed() {
            let remaining: Vec<u32> = self.packed.keys().copied().collect();
            remaining.into_iter().try_for_each(|id| self.unpack_one(id).map(drop))?;
            self.packed = PackedColumns::default();
        }
        Ok(slot)
    }

    fn unpack_one(&mut self, id: u32) -> Result<Option<usize>, Error> {
        let Some((floats, _)) = self.packed.get(id) else { return Ok(None) };
        let mut encoder = SampleEncoder::default();
        column_view(self.spilled.as_ref(), id, floats, None).read(
            &mut ScratchFileReader::default(),
            |offset, value| {
                encoder.push(&mut self.chunks, offset, value);
                true
            },
        )?;
        let slot = self.add(id, encoder);
        if let Some(non_float) = self.packed.remove(id)
            && let Some(target) = Self::non_float_slot(&mut self.non_floats, slot)
        {
            *target = Some(non_float);
        }
        Ok(Some(slot))
    }

    fn non_float_slot(
        non_floats: &mut PagedVec<Option<Arc<NonFloatData>>>,
        slot: usize,
    ) -> Option<&mut Option<Arc<NonFloatData>>> {
        while non_floats.len() <= slot {
            non_floats.push(None);
        }
        non_floats.get_mut(slot)
    }

    fn add(&mut self, id: u32, encoder: SampleEncoder) -> usize {
        let slot = self.entries.push((id, encoder));
        let hash = |slot: &u32| self.entries.get(*slot as usize).map_or(0, |(id, _)| hash_id(*id));
        self.by_id.insert_unique(hash_id(id), slot as u32, hash);
        slot
    }

    /// Appends a sample to the column in `slot`.
    #[inline]
    pub(crate) fn push(&mut self, slot: usize, window_ms: i64, sample: &Sample) {
        let last_start_ms = self.non_float(slot).map_or(0, NonFloatData::last_start_ms);
        let value = match sample.value {
            SampleValue::Float(value) if sample.start_ms == last_start_ms => value,
            _ => {
                let index = self.entries.get(slot).map_or(0, |(_, encoder)| encoder.len());
                self.update_non_float(slot, |non_float| non_float.push(index, sample));
                self.share_start(slot);
                if let SampleValue::Float(value) = sample.value { value } else { 0.0 }
            }
        };
        self.push_value(slot, sample.t_ms - window_ms, value);
    }

    /// Appends a float sample without a start timestamp to the column in `slot`.
    #[inline]
    pub(crate) fn push_float(&mut self, slot: usize, window_ms: i64, t_ms: i64, value: f64) {
        match self.non_float(slot) {
            None => self.push_value(slot, t_ms - window_ms, value),
            Some(_) => self.push(slot, window_ms, &Sample::float(t_ms, value)),
        }
    }

    #[inline]
    fn push_value(&mut self, slot: usize, offset: i64, value: f64) {
        if let Some((_, encoder)) = self.entries.get_mut(slot) {
            encoder.push(&mut self.chunks, offset as u32, value);
        }
    }

    /// Appends an exemplar to the column in `slot`.
    pub(crate) fn push_exemplar(&mut self, slot: usize, exemplar: Exemplar) {
        self.update_non_float(slot, |non_float| non_float.push_exemplar(exemplar));
    }

    /// Updates the non-float data of a column. `update` returns the number of bytes that it added.
    fn update_non_float(&mut self, slot: usize, update: impl FnOnce(&mut NonFloatData) -> usize) {
        let Some(non_float) = Self::non_float_slot(&mut self.non_floats, slot) else { return };
        self.non_float_bytes += if non_float.is_none() { size_of::<NonFloatData>() } else { 0 };
        self.non_float_bytes += update(Arc::make_mut(non_float.get_or_insert_default()));
    }

    /// Shares the non-float data of the column in `slot` with other columns if it is only a start timestamp.
    fn share_start(&mut self, slot: usize) {
        let Some(Some(non_float)) = self.non_floats.get_mut(slot) else { return };
        let Some(start_ms) = non_float.only_start_ms() else { return };
        match &self.shared_start {
            Some(shared) if shared.last_start_ms() == start_ms => *non_float = Arc::clone(shared),
            _ => self.shared_start = Some(Arc::clone(non_float)),
        }
    }

    /// Removes the samples and exemplars of a series in `[from_ms, until_ms]`. Returns the number of samples
    /// removed.
    pub(crate) fn delete(
        &mut self,
        id: u32,
        window_ms: i64,
        (from_ms, until_ms): (i64, i64),
    ) -> Result<usize, Error> {
        let Some(column) = self.get(&id) else { return Ok(0) };
        let Some((samples, exemplars)) = column.without_range(window_ms, from_ms, until_ms)? else {
            return Ok(0);
        };

        let (slot, _) = self.entry(id, &mut 0)?;
        let Some((_, encoder)) = self.entries.get_mut(slot) else { return Ok(0) };
        let deleted = encoder.len() - samples.len();
        encoder.clear(&mut self.chunks);
        self.non_float_bytes -=
            self.non_floats.get_mut(slot).and_then(Option::take).map_or(0, |non_float| non_float.bytes());

        samples.iter().for_each(|sample| self.push(slot, window_ms, sample));
        exemplars.into_iter().for_each(|exemplar| self.push_exemplar(slot, exemplar));
        Ok(deleted)
    }

    /// Removes the empty columns and appends their series IDs to `released`.
    pub(crate) fn remove_empty(&mut self, released: &mut Vec<u32>) {
        self.by_id.clear();
        self.catalog_records.clear();
        let mut non_floats = self.non_floats.take_all();
        for (id, encoder) in self.entries.take_all() {
            match non_floats.next() {
                None | Some(None) if encoder.len() == 0 => released.push(id),
                non_float => {
                    self.add(id, encoder);
                    if let Some(non_float) = non_float {
                        self.non_floats.push(non_float);
                    }
                }
            }
        }
    }
}

/// Builds the view of a column. The row in the scratch file is ignored if the column was re-encoded after the
/// spill.
fn column_view<'a>(
    spill_index: Option<&'a SpillIndex>,
    id: u32,
    floats: EncodedSamples<'a>,
    non_float: Option<&'a NonFloatData>,
) -> SeriesColumn<'a> {
    let spilled = spill_index.filter(|_| floats.is_spilled()).and_then(|spill_index| spill_index.row(id));
    SeriesColumn { floats, spilled, non_float }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;
    use tricord_model::codec::{Reader, Writer};

    use super::*;

    proptest! {
        /// Compares against columns that are never packed, spilled or checkpointed, over random operations.
        #[test]
        fn packing_and_spilling_preserve_contents(
            steps in prop::collection::vec((0u8..24, prop::sample::select(vec![0, 1, 2, 5, 9, u32::MAX]), 0i64..50), 0..200),
        ) {
            let (mut plain, mut packed) = (MemtableColumns::default(), MemtableColumns::default());
            let dir = tempfile::tempdir().unwrap();
            for (operation, id, t_ms) in steps {
                let step = |columns: &mut MemtableColumns| {
                    if operation == 0 {
                        let (deleted, mut released) = (columns.delete(id, 0, (t_ms - 30, t_ms + 30)).unwrap(), Vec::new());
                        columns.remove_empty(&mut released);
                        return (deleted, released);
                    }
                    let (slot, is_new) = columns.entry(id, &mut 1).unwrap();
                    let sample = Sample::float(t_ms, f64::from(operation) / 4.0);
                    match operation {
                        1 => columns.push_exemplar(slot, Exemplar { labels: Default::default(), t_ms, value: 1.0 }),
                        2 => columns.push(slot, 0, &Sample { start_ms: 7, ..sample }),
                        _ => columns.push(slot, 0, &sample),
                    }
                    (usize::from(is_new), Vec::new())
                };
                prop_assert_eq!(step(&mut packed), step(&mut plain));
                if operation == 3 {
                    packed.pack();
                } else if operation == 4 {
                    packed.spill(dir.path()).unwrap();
                } else if operation == 5 {
                    let mut bytes = Vec::new();
                    packed.encode(&mut Writer::new(&mut bytes));
                    packed = MemtableColumns::decode(&mut Reader::new(&bytes), dir.path()).unwrap();
                }
                let ids: BTreeSet<u32> = plain.keys().copied().collect();
                prop_assert_eq!(&packed.keys().copied().collect::<BTreeSet<_>>(), &ids);
                prop_assert_eq!((packed.len(), packed.keys().count()), (ids.len(), ids.len()));
                for id in (0..10).chain([u32::MAX]) {
                    let contents = |column: SeriesColumn<'_>| (column.len(), column.points_between(0, 0, 50), column.exemplars().to_vec());
                    prop_assert_eq!(packed.get(&id).map(contents), plain.get(&id).map(contents));
                    prop_assert_eq!(packed.contains_key(&id), ids.contains(&id));
                }
            }
        }
    }

    #[test]
    fn shared_start_timestamp_is_copied_on_write() {
        let mut columns = MemtableColumns::default();
        for id in 0..4 {
            let (slot, _) = columns.entry(id, &mut 0).unwrap();
            columns.push(slot, 0, &Sample { start_ms: 7, ..Sample::float(10, 1.0) });
        }

        columns.push_exemplar(0, Exemplar { labels: Default::default(), t_ms: 10, value: 1.0 });
        columns.push(1, 0, &Sample { start_ms: 15, ..Sample::float(20, 1.0) });
        columns.push(2, 0, &Sample { start_ms: 7, ..Sample::float(20, 1.0) });

        assert!(std::ptr::eq(columns.non_float(2).unwrap(), columns.non_float(3).unwrap()));
        assert_eq!(columns.get(&1).unwrap().points_between(0, 0, 20).start_ms, [7, 15]);
        assert_eq!(columns.get(&2).unwrap().points_between(0, 0, 20).start_ms, [7, 7]);
        assert!(columns.get(&2).unwrap().exemplars().is_empty());
    }

    #[test]
    fn lookup_succeeds_despite_wrong_slot_guess() {
        let mut columns = MemtableColumns::default();
        let ids = [7, 1_000_000, 3, u32::MAX, 0];
        for (round, guesses) in [[0, 1, 2, 3, 4], [4, 0, 9, 1, 2], [9; 5]].into_iter().enumerate() {
            for (id, mut guess) in ids.into_iter().zip(guesses) {
                let (slot, is_new) = columns.entry(id, &mut guess).unwrap();
                assert_eq!(is_new, round == 0);
                let sample = Sample::float(round as i64, f64::from(id));
                columns.push(slot, 0, &Sample { start_ms: -i64::from(id), ..sample });
            }
        }
        assert_eq!(columns.keys().copied().collect::<Vec<_>>(), ids);
        for id in ids {
            assert_eq!(columns.get(&id).unwrap().points_between(0, 0, 9).floats, [f64::from(id); 3]);
        }
        assert!(!columns.contains_key(&8) && columns.len() == ids.len() && !columns.is_empty());
        let mut released = Vec::new();
        assert_eq!(columns.delete(3, 0, (0, 9)).unwrap(), 3);
        columns.remove_empty(&mut released);
        assert_eq!(released, [3]);
        assert!(ids.into_iter().all(|id| columns.contains_key(&id) == (id != 3)));
        assert_eq!(columns.get(&u32::MAX).unwrap().points_between(0, 0, 0).start_ms, [-i64::from(u32::MAX)]);
        let mut guess = 9;
        assert!(columns.entry(3, &mut guess).unwrap().1 && !columns.entry(7, &mut guess).unwrap().1);
    }
}
