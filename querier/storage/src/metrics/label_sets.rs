//! The labels of a tenant's series in memory. Series share most pairs of name and value: each pair is kept once under a
//! number, and a series has the numbers of its pairs, a byte or two each.

use std::sync::Arc;

use smallvec::SmallVec;
use tricord_model::Labels;
use tricord_model::codec::{Reader, Writer};

use super::registry::FastMap;

/// A label's name and value.
pub(crate) type Pair = (Arc<str>, Arc<str>);

/// Where the labels of a series are among [`LabelSets`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct LabelSet(u32);

/// Pairs, and sets of them.
#[derive(Default)]
pub(crate) struct LabelSets {
    pairs: Vec<Option<Pair>>,
    free: Vec<u32>,
    /// For each set a count and so many numbers, in the order of their names.
    sets: Vec<u8>,
}

impl LabelSets {
    #[inline]
    pub(crate) fn pair(&self, number: u32) -> Option<(&str, &str)> {
        self.pairs.get(number as usize)?.as_ref().map(|(name, value)| (&**name, &**value))
    }

    /// Gives a pair a number.
    pub(crate) fn add_pair(&mut self, pair: Pair) -> u32 {
        let number = self.free.pop().unwrap_or(self.pairs.len() as u32);
        match self.pairs.get_mut(number as usize) {
            Some(free) => *free = Some(pair),
            None => self.pairs.push(Some(pair)),
        }
        number
    }

    /// Frees the number of a pair that no series has any more.
    pub(crate) fn remove_pair(&mut self, number: u32) -> Option<Pair> {
        self.pairs.get_mut(number as usize)?.take().inspect(|_| self.free.push(number))
    }

    /// Keeps a set of pairs.
    pub(crate) fn add(&mut self, numbers: &[u32]) -> LabelSet {
        let set = LabelSet(self.sets.len() as u32);
        let mut out = Writer::new(&mut self.sets);
        out.u64(numbers.len() as u64);
        numbers.iter().for_each(|number| out.u64(u64::from(*number)));
        set
    }

    /// The numbers of a set's pairs.
    #[inline]
    pub(crate) fn numbers(&self, set: LabelSet) -> impl Iterator<Item = u32> {
        let mut input = Reader::new(self.sets.get(set.0 as usize..).unwrap_or_default());
        (0..input.u32().unwrap_or(0)).map_while(move |_| input.u32().ok())
    }

    /// The names and values of a set.
    #[inline]
    pub(crate) fn pairs(&self, set: LabelSet) -> impl Iterator<Item = (&str, &str)> {
        self.numbers(set).filter_map(|number| self.pair(number))
    }

    /// A set as others know it.
    pub(crate) fn labels(&self, set: LabelSet) -> Labels {
        Labels::from_sorted(&self.pairs(set).collect::<SmallVec<[_; 32]>>())
    }

    /// Writes a set as [`Labels::encode`] does.
    pub(crate) fn encode(&self, set: LabelSet, out: &mut Writer<'_>) {
        Labels::encode_pairs(self.pairs(set).collect::<SmallVec<[_; 32]>>().into_iter(), out);
    }
}

/// Some series of a tenant with their labels, apart from the shard and its lock.
#[derive(Default)]
pub(crate) struct Excerpt {
    sets: LabelSets,
    series: Vec<(u32, LabelSet)>,
    /// The numbers that pairs have here, by those in the shard.
    numbers: FastMap<u32, u32>,
}

impl Excerpt {
    /// Copies the labels of a series.
    pub(crate) fn add(&mut self, id: u32, from: &LabelSets, set: LabelSet) {
        let copy = |number: u32| {
            let pair = from.pairs.get(number as usize)?.as_ref()?;
            Some(*self.numbers.entry(number).or_insert_with(|| self.sets.add_pair(pair.clone())))
        };
        let numbers: SmallVec<[u32; 32]> = from.numbers(set).filter_map(copy).collect();
        self.series.push((id, self.sets.add(&numbers)));
    }

    /// The ids with their labels, as they were added.
    pub(crate) fn series(&self) -> Vec<(u32, Labels)> {
        self.series.iter().map(|(id, set)| (*id, self.sets.labels(*set))).collect()
    }
}
