//! The columns of a memtable: those that grow, in the order in which their series first came, and those that are packed. Of
//! either kind, all but the latest bits may be spilled to a file.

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

/// Memory of a column before its first sample: itself, and its place among the others.
const COLUMN_BYTES: usize = size_of::<(u32, Stream)>() + 8;
/// Less than this is not worth a file, and queries of small heads stay without system calls.
const MIN_SPILL_BYTES: usize = 512 << 10;
/// What a growing column may have in memory on average: two chunks, as it begins one right after each spill.
const UNSPILLED_BYTES: usize = 64;
/// A file is replaced for no less than one part in so many more, which bounds how often a byte is copied.
const SPILL_GROWTH: usize = 4;

/// Columns by series id.
#[derive(Clone, Default)]
pub(crate) struct Columns {
    entries: Paged<(u32, Stream)>,
    /// Places in `entries`.
    by_id: HashTable<u32>,
    chunks: Chunks,
    /// By place, up to the last column that has more than floats.
    rests: Paged<Option<Box<Rest>>>,
    /// Of packed columns too.
    rest_bytes: usize,
    /// None of these is among the entries.
    packed: Packed,
    was_packed: bool,
    spilled: Option<Spilled>,
}

impl Columns {
    /// How many series there are.
    pub(crate) fn len(&self) -> usize {
        self.by_id.len() + self.packed.len()
    }

    /// Whether there is no series.
    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// An estimate of the memory that they take, in bytes.
    #[inline]
    pub(crate) fn bytes(&self) -> usize {
        let growing = self.by_id.len() * COLUMN_BYTES + self.chunks.bytes();
        growing + self.rest_bytes + self.packed.bytes() + self.spilled.as_ref().map_or(0, Spilled::bytes)
    }

    /// Gives back the room that columns need to grow. It does so once: who still writes afterwards will go on.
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

    /// The length of that file.
    pub(crate) fn file_bytes(&self) -> usize {
        self.spilled.as_ref().map_or(0, Spilled::file_bytes)
    }

    /// Damage that was met in it.
    pub(crate) fn damage(&self) -> Option<&Error> {
        self.spilled.as_ref()?.damage()
    }

    /// Whether enough bits are in memory to be worth spilling.
    pub(crate) fn should_spill(&self) -> bool {
        let (growing, packed, in_file) =
            (self.chunks.bytes(), self.packed.spillable_bytes(), self.file_bytes());
        let least = MIN_SPILL_BYTES.max(self.by_id.len() * UNSPILLED_BYTES).max(in_file / SPILL_GROWTH);
        // Columns are packed once, and nothing would follow to make it enough.
        let is_last = packed > 0 && self.has_file();
        let fits = u32::try_from(in_file + growing + packed + self.len() * CHECKSUM_BYTES).is_ok();
        (growing + packed >= least || is_last) && fits
    }

    /// Moves the bits of all columns to a new scratch file in a directory, but for the last few of those that grow. Nothing
    /// changes where that fails.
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

    /// The column of a series.
    pub(crate) fn get(&self, id: &u32) -> Option<Column<'_>> {
        let (floats, rest) = match self.find(*id) {
            Some(place) => (self.entries.get(place)?.1.floats(&self.chunks), self.rest(place)),
            None => self.packed.get(*id)?,
        };
        Some(column(self.spilled.as_ref(), *id, floats, rest))
    }

    /// Whether a series has a column.
    pub(crate) fn contains_key(&self, id: &u32) -> bool {
        self.find(*id).is_some() || self.packed.contains(*id)
    }

    /// The ids of the series.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &u32> {
        self.packed.keys().chain(self.entries.iter().map(|(id, _)| id))
    }

    /// Where the column of a series is, unless it is packed. `guess` is where it is looked for first; it is left behind the
    /// column, since senders mostly keep an order.
    #[inline]
    pub(crate) fn place(&self, id: u32, guess: &mut usize) -> Option<usize> {
        let place = if self.is_at(*guess, id) { *guess } else { self.find(id)? };
        *guess = place + 1;
        Some(place)
    }

    /// As [`Columns::place`], but a column is unpacked, or made where there is none; also answers whether it was made.
    #[inline]
    pub(crate) fn entry(&mut self, id: u32, guess: &mut usize) -> Result<(usize, bool), Error> {
        if let Some(place) = self.place(id, guess) {
            return Ok((place, false));
        }
        Ok(self.unpack(id)?.map_or_else(|| (self.add(id, Stream::default()), true), |place| (place, false)))
    }

    /// Lets a packed column grow again; answers its place. Once that is so for most, it is for all: they would be there twice.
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

    /// Appends a sample to the column at a place.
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

    /// The same for a float without a start timestamp.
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

    /// Appends an exemplar to the column at a place.
    pub(crate) fn push_exemplar(&mut self, place: usize, exemplar: Exemplar) {
        self.change_rest(place, |rest| rest.push_exemplar(exemplar));
    }

    /// `change` answers how many bytes it adds.
    fn change_rest(&mut self, place: usize, change: impl FnOnce(&mut Rest) -> usize) {
        let Some(rest) = Self::rest_in(&mut self.rests, place) else { return };
        self.rest_bytes += if rest.is_none() { size_of::<Rest>() } else { 0 };
        self.rest_bytes += change(rest.get_or_insert_default());
    }

    /// Removes the samples and exemplars of a series between two times, both included; answers how many samples went.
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

    /// Removes the columns that have nothing, and adds their series to `released`.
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

/// The column of a series, with what a file has of it. That no longer counts once its floats were written anew.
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
        /// Whatever comes before and after, packed and spilled columns answer as those that never were.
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
