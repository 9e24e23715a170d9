//! The series columns of a memtable.
//!
//! A column is either growing or packed. Growing columns are stored in slots, in the order in which their
//! series first arrived. Packed columns use less memory and must be unpacked before a write. Both kinds can
//! spill all but their newest bits to a scratch file.

use std::path::Path;

use hashbrown::HashTable;
use tricord_model::{Exemplar, Sample, Value};

use super::chunks::{Chunks, RowBytes};
use super::column::{Column, Rest};
use super::packed::Packed;
use super::paged::Paged;
use super::registry::hash_id;
use super::spilled::{CHECKSUM_BYTES, ReadAhead, Spilled};
use super::stream::{Floats, Stream};
use crate::Error;

/// Memory used by an empty column, including its hash table entry.
const COLUMN_BYTES: usize = size_of::<(u32, Stream)>() + 8;
/// Smaller amounts are not worth a file. This also keeps queries on a small head free of system calls.
const MIN_SPILL_BYTES: usize = 512 << 10;
/// Average chunk memory per growing column that justifies a spill. It is two chunks, because a column
/// allocates one right after each spill.
const UNSPILLED_BYTES: usize = 64;
/// A spill requires new data of at least the file size divided by this value, which limits how often a byte
/// is copied.
const SPILL_GROWTH: usize = 4;

/// The columns of a memtable, by series ID.
#[derive(Clone, Default)]
pub(crate) struct Columns {
    /// The growing columns with their series IDs. An index into this list is a slot.
    entries: Paged<(u32, Stream)>,
    /// The slots in `entries`, hashed by series ID.
    by_id: HashTable<u32>,
    chunks: Chunks,
    /// Indexed by slot. Ends at the last column that has non-float data.
    rests: Paged<Option<Box<Rest>>>,
    /// Size of all non-float data, including that of packed columns.
    rest_bytes: usize,
    /// A series is either here or in `entries`, never in both.
    packed: Packed,
    was_packed: bool,
    spilled: Option<Spilled>,
}

impl Columns {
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
        let growing = self.by_id.len() * COLUMN_BYTES + self.chunks.bytes();
        growing + self.rest_bytes + self.packed.bytes() + self.spilled.as_ref().map_or(0, Spilled::bytes)
    }

    /// Packs all columns to free the memory that they need for appends. This happens only once, because a
    /// series that is written after packing is likely to be written again.
    pub(crate) fn pack(&mut self) {
        if self.was_packed || self.is_empty() || !Packed::can_hold(self.len(), &self.chunks) {
            return;
        }
        let Self { mut entries, chunks, mut rests, rest_bytes, spilled, .. } = std::mem::take(self);
        let mut rests = rests.take_all();
        let columns = entries.take_all().map(|(id, floats)| (id, floats, rests.next().flatten()));
        let packed = Packed::new(columns.collect(), &chunks);
        *self = Self { packed, was_packed: true, rest_bytes, spilled, ..Self::default() };
    }

    /// Whether there is a scratch file.
    pub(crate) fn has_file(&self) -> bool {
        self.spilled.is_some()
    }

    /// Returns the size of the scratch file in bytes.
    pub(crate) fn file_bytes(&self) -> usize {
        self.spilled.as_ref().map_or(0, Spilled::file_bytes)
    }

    /// Returns the first error that occurred while reading the scratch file.
    pub(crate) fn damage(&self) -> Option<&Error> {
        self.spilled.as_ref()?.damage()
    }

    /// Returns whether there is enough sample data in memory to justify a spill.
    pub(crate) fn should_spill(&self) -> bool {
        let (growing, packed, in_file) =
            (self.chunks.bytes(), self.packed.spillable_bytes(), self.file_bytes());
        let least = MIN_SPILL_BYTES.max(self.by_id.len() * UNSPILLED_BYTES).max(in_file / SPILL_GROWTH);
        // Packed columns do not grow, so they would never reach the threshold later.
        let is_last = packed > 0 && self.has_file();
        let fits = u32::try_from(in_file + growing + packed + self.len() * CHECKSUM_BYTES).is_ok();
        (growing + packed >= least || is_last) && fits
    }

    /// Moves the encoded samples to a new scratch file in `dir`, except for the pending bits of growing
    /// columns. On failure, nothing changes.
    pub(crate) fn spill(&mut self, dir: &Path) -> Result<(), Error> {
        let growing = self.entries.iter().map(|(id, stream)| (*id, stream.floats(&self.chunks)));
        let packed = self.packed.keys().filter_map(|id| Some((*id, self.packed.get(*id)?.0)));
        let mut all = Vec::with_capacity(self.len());
        all.extend(growing.chain(packed));
        all.sort_unstable_by_key(|(id, _)| *id);
        let rows = all.into_iter().map(|(id, floats)| {
            let former = column(self.spilled.as_ref(), id, floats, None).spilled;
            (id, former, move |into: &mut RowBytes| floats.settled(into))
        });
        self.spilled = Some(Spilled::write(dir, rows)?);
        self.entries.iter_mut().for_each(|(_, stream)| stream.spilled());
        self.chunks = Chunks::default();
        self.packed.spilled();
        Ok(())
    }

    fn find(&self, id: u32) -> Option<usize> {
        let place = self.by_id.find(hash_id(id), |place| self.is_at(*place as usize, id));
        place.map(|place| *place as usize)
    }

    #[inline]
    fn is_at(&self, place: usize, id: u32) -> bool {
        self.entries.get(place).is_some_and(|(known, _)| *known == id)
    }

    #[inline]
    fn rest(&self, place: usize) -> Option<&Rest> {
        self.rests.get(place)?.as_deref()
    }

    /// Returns the column of a series.
    pub(crate) fn get(&self, id: &u32) -> Option<Column<'_>> {
        let (floats, rest) = match self.find(*id) {
            Some(place) => (self.entries.get(place)?.1.floats(&self.chunks), self.rest(place)),
            None => self.packed.get(*id)?,
        };
        Some(column(self.spilled.as_ref(), *id, floats, rest))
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
    pub(crate) fn place(&self, id: u32, guess: &mut usize) -> Option<usize> {
        let place = if self.is_at(*guess, id) { *guess } else { self.find(id)? };
        *guess = place + 1;
        Some(place)
    }

    /// Like [`MemtableColumns::slot_of`], but unpacks or creates the column if necessary. Also returns
    /// whether it was created.
    #[inline]
    pub(crate) fn entry(&mut self, id: u32, guess: &mut usize) -> Result<(usize, bool), Error> {
        if let Some(place) = self.place(id, guess) {
            return Ok((place, false));
        }
        Ok(self.unpack(id)?.map_or_else(|| (self.add(id, Stream::default()), true), |place| (place, false)))
    }

    /// Unpacks a column and returns its slot. Once most columns are unpacked, unpacks the rest too, because
    /// the packed copies are freed only together.
    fn unpack(&mut self, id: u32) -> Result<Option<usize>, Error> {
        let place = self.unpack_one(id)?;
        if self.packed.is_mostly_taken() {
            let others: Vec<u32> = self.packed.keys().copied().collect();
            others.into_iter().try_for_each(|id| self.unpack_one(id).map(drop))?;
            self.packed = Packed::default();
        }
        Ok(place)
    }

    fn unpack_one(&mut self, id: u32) -> Result<Option<usize>, Error> {
        let Some((floats, _)) = self.packed.get(id) else { return Ok(None) };
        let mut stream = Stream::default();
        column(self.spilled.as_ref(), id, floats, None).read(
            &mut ReadAhead::default(),
            |offset, value| {
                stream.push(&mut self.chunks, offset, value);
                true
            },
        )?;
        let place = self.add(id, stream);
        if let Some(rest) = self.packed.take(id)
            && let Some(own) = Self::rest_in(&mut self.rests, place)
        {
            *own = Some(rest);
        }
        Ok(Some(place))
    }

    fn rest_in(rests: &mut Paged<Option<Box<Rest>>>, place: usize) -> Option<&mut Option<Box<Rest>>> {
        while rests.len() <= place {
            rests.push(None);
        }
        rests.get_mut(place)
    }

    fn add(&mut self, id: u32, floats: Stream) -> usize {
        let place = self.entries.push((id, floats));
        let hash = |place: &u32| self.entries.get(*place as usize).map_or(0, |(id, _)| hash_id(*id));
        self.by_id.insert_unique(hash_id(id), place as u32, hash);
        place
    }

    /// Appends a sample to the column in `slot`.
    #[inline]
    pub(crate) fn push(&mut self, place: usize, window_ms: i64, sample: &Sample) {
        let value = match sample.value {
            Value::Float(value) if sample.start_ms == 0 && self.rest(place).is_none() => value,
            _ => {
                let at = self.entries.get(place).map_or(0, |(_, floats)| floats.len());
                self.change_rest(place, |rest| rest.push(at, sample));
                if let Value::Float(value) = sample.value { value } else { 0.0 }
            }
        };
        self.push_value(place, sample.t_ms - window_ms, value);
    }

    /// Appends a float sample without a start timestamp to the column in `slot`.
    #[inline]
    pub(crate) fn push_float(&mut self, place: usize, window_ms: i64, t_ms: i64, value: f64) {
        match self.rest(place) {
            None => self.push_value(place, t_ms - window_ms, value),
            Some(_) => self.push(place, window_ms, &Sample::float(t_ms, value)),
        }
    }

    #[inline]
    fn push_value(&mut self, place: usize, offset: i64, value: f64) {
        if let Some((_, floats)) = self.entries.get_mut(place) {
            floats.push(&mut self.chunks, offset as u32, value);
        }
    }

    /// Appends an exemplar to the column in `slot`.
    pub(crate) fn push_exemplar(&mut self, place: usize, exemplar: Exemplar) {
        self.change_rest(place, |rest| rest.push_exemplar(exemplar));
    }

    /// Updates the non-float data of a column. `update` returns the number of bytes that it added.
    fn change_rest(&mut self, place: usize, change: impl FnOnce(&mut Rest) -> usize) {
        let Some(rest) = Self::rest_in(&mut self.rests, place) else { return };
        self.rest_bytes += if rest.is_none() { size_of::<Rest>() } else { 0 };
        self.rest_bytes += change(rest.get_or_insert_default());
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
        let Some((samples, exemplars)) = column.without(window_ms, from_ms, until_ms)? else { return Ok(0) };
        let (place, _) = self.entry(id, &mut 0)?;
        let Some((_, floats)) = self.entries.get_mut(place) else { return Ok(0) };
        let deleted = floats.len() - samples.len();
        floats.clear(&mut self.chunks);
        self.rest_bytes -= self.rests.get_mut(place).and_then(Option::take).map_or(0, |rest| rest.bytes());
        samples.iter().for_each(|sample| self.push(place, window_ms, sample));
        exemplars.into_iter().for_each(|exemplar| self.push_exemplar(place, exemplar));
        Ok(deleted)
    }

    /// Removes the empty columns and appends their series IDs to `released`.
    pub(crate) fn remove_empty(&mut self, released: &mut Vec<u32>) {
        self.by_id.clear();
        let mut rests = self.rests.take_all();
        for (id, floats) in self.entries.take_all() {
            match rests.next() {
                None | Some(None) if floats.len() == 0 => released.push(id),
                rest => {
                    self.add(id, floats);
                    if let Some(rest) = rest {
                        self.rests.push(rest);
                    }
                }
            }
        }
    }
}

/// Builds the view of a column. The row in the scratch file is ignored if the column was re-encoded after the
/// spill.
fn column<'a>(file: Option<&'a Spilled>, id: u32, floats: Floats<'a>, rest: Option<&'a Rest>) -> Column<'a> {
    let spilled = file.filter(|_| floats.is_spilled()).and_then(|file| file.part(id));
    Column { floats, spilled, rest }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// Compares against columns that are never packed or spilled, over random operations.
        #[test]
        fn packing_and_spilling_change_nothing(
            steps in prop::collection::vec((0u8..24, prop::sample::select(vec![0, 1, 2, 5, 9, u32::MAX]), 0i64..50), 0..200),
        ) {
            let (mut plain, mut packed) = (Columns::default(), Columns::default());
            for (what, id, t_ms) in steps {
                let step = |columns: &mut Columns| {
                    if what == 0 {
                        let (deleted, mut released) = (columns.delete(id, 0, (t_ms - 30, t_ms + 30)).unwrap(), Vec::new());
                        columns.remove_empty(&mut released);
                        return (deleted, released);
                    }
                    let (place, is_new) = columns.entry(id, &mut 1).unwrap();
                    let sample = Sample::float(t_ms, f64::from(what) / 4.0);
                    match what {
                        1 => columns.push_exemplar(place, Exemplar { labels: Default::default(), t_ms, value: 1.0 }),
                        2 => columns.push(place, 0, &Sample { start_ms: 7, ..sample }),
                        _ => columns.push(place, 0, &sample),
                    }
                    (usize::from(is_new), Vec::new())
                };
                prop_assert_eq!(step(&mut packed), step(&mut plain));
                if what == 3 {
                    packed.pack();
                } else if what == 4 {
                    packed.spill(&std::env::temp_dir()).unwrap();
                }
                let ids: BTreeSet<u32> = plain.keys().copied().collect();
                prop_assert_eq!(&packed.keys().copied().collect::<BTreeSet<_>>(), &ids);
                prop_assert_eq!((packed.len(), packed.keys().count()), (ids.len(), ids.len()));
                for id in (0..10).chain([u32::MAX]) {
                    let all = |column: Column<'_>| (column.len(), column.between(0, 0, 50), column.exemplars().to_vec());
                    prop_assert_eq!(packed.get(&id).map(all), plain.get(&id).map(all));
                    prop_assert_eq!(packed.contains_key(&id), ids.contains(&id));
                }
            }
        }
    }

    #[test]
    fn a_wrong_guess_costs_time_only() {
        let mut columns = Columns::default();
        let ids = [7, 1_000_000, 3, u32::MAX, 0];
        for (round, guesses) in [[0, 1, 2, 3, 4], [4, 0, 9, 1, 2], [9; 5]].into_iter().enumerate() {
            for (id, mut guess) in ids.into_iter().zip(guesses) {
                let (place, is_new) = columns.entry(id, &mut guess).unwrap();
                assert_eq!(is_new, round == 0);
                let sample = Sample::float(round as i64, f64::from(id));
                columns.push(place, 0, &Sample { start_ms: -i64::from(id), ..sample });
            }
        }
        assert_eq!(columns.keys().copied().collect::<Vec<_>>(), ids);
        for id in ids {
            assert_eq!(columns.get(&id).unwrap().between(0, 0, 9).floats, [f64::from(id); 3]);
        }
        assert!(!columns.contains_key(&8) && columns.len() == ids.len() && !columns.is_empty());
        let mut released = Vec::new();
        assert_eq!(columns.delete(3, 0, (0, 9)).unwrap(), 3);
        columns.remove_empty(&mut released);
        assert_eq!(released, [3]);
        assert!(ids.into_iter().all(|id| columns.contains_key(&id) == (id != 3)));
        assert_eq!(columns.get(&u32::MAX).unwrap().between(0, 0, 0).start_ms, [-i64::from(u32::MAX)]);
        let mut guess = 9;
        assert!(columns.entry(3, &mut guess).unwrap().1 && !columns.entry(7, &mut guess).unwrap().1);
    }
}
