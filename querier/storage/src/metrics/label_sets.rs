//! The labels of a tenant's series in memory. Series share most pairs of name and value: each pair is kept once under a
//! number, and a series has the numbers of its pairs, a byte or two each.

use std::ops::Range;
use std::sync::Arc;

use smallvec::SmallVec;
use tricord_model::codec::{Reader, Writer};
use tricord_model::{Labels, METRIC_NAME};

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

    /// The series in the order in which they are stored. Texts are compared once for each pair, and not for each series.
    pub(crate) fn sorted(&self) -> Sorted<'_> {
        let numbers = 0..self.sets.pairs.len() as u32;
        let mut pairs: Vec<_> =
            numbers.filter_map(|number| Some((self.sets.pair(number)?, number))).collect();
        pairs.sort_unstable();
        let mut rank_of = vec![0; self.sets.pairs.len()];
        (0..).zip(&pairs).for_each(|(rank, (_, number))| rank_of[*number as usize] = rank);
        let pairs: Vec<(&str, &str)> = pairs.into_iter().map(|(pair, _)| pair).collect();
        let names = pairs.partition_point(|(name, _)| *name < METRIC_NAME) as u32
            ..pairs.partition_point(|(name, _)| *name <= METRIC_NAME) as u32;
        let (mut ranks, mut series) = (Vec::new(), Vec::with_capacity(self.series.len()));
        for (id, set) in &self.series {
            let from = ranks.len();
            ranks.extend(self.sets.numbers(*set).map(|number| rank_of[number as usize]));
            let name = ranks[from..].iter().copied().find(|rank| names.contains(rank));
            series.push(Ranked { id: *id, name, at: from..ranks.len() });
        }
        let key = |series: &Ranked| (series.name, &ranks[series.at.clone()], series.id);
        series.sort_unstable_by(|a, b| key(a).cmp(&key(b)));
        series.dedup_by_key(|series| series.id);
        Sorted { pairs, ranks, series }
    }
}

/// Series in the order of [`by_name`](super::flush::by_name), and then of their ids.
pub(crate) struct Sorted<'e> {
    /// All pairs, sorted: the place of one is its rank.
    pub(crate) pairs: Vec<(&'e str, &'e str)>,
    ranks: Vec<u32>,
    series: Vec<Ranked>,
}

/// A series among [`Sorted`].
pub(crate) struct Ranked {
    pub(crate) id: u32,
    /// The rank of the pair that has its metric's name.
    name: Option<u32>,
    /// Where the ranks of its pairs are.
    at: Range<usize>,
}

impl Sorted<'_> {
    /// Each set of labels once: the ranks of its pairs, and the series that have it.
    pub(crate) fn sets(&self) -> impl Iterator<Item = (&[u32], &[Ranked])> {
        let ranks = |series: &Ranked| &self.ranks[series.at.clone()];
        self.series.chunk_by(move |a, b| ranks(a) == ranks(b)).map(move |same| (ranks(&same[0]), same))
    }

    /// Writes the pairs of some ranks as [`Labels::encode`] does.
    pub(crate) fn encode(&self, ranks: &[u32], out: &mut Writer<'_>) {
        Labels::encode_pairs(ranks.iter().map(|rank| self.pairs[*rank as usize]), out);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::metrics::flush::by_name;

    proptest! {
        #[test]
        fn ranks_sort_as_labels_do(
            sets in prop::collection::vec(prop::collection::btree_map("A|__name__|a|ab", "[ab]{1,2}", 0..4), 0..30),
        ) {
            let (mut all, mut excerpt, mut expected) = (LabelSets::default(), Excerpt::default(), Vec::new());
            let mut known = FastMap::default();
            for (id, pairs) in (0..).zip(&sets) {
                let number = |(name, value): (&String, &String)| {
                    let pair: Pair = (name.as_str().into(), value.as_str().into());
                    *known.entry(pair.clone()).or_insert_with(|| all.add_pair(pair))
                };
                let numbers: Vec<u32> = pairs.iter().map(number).collect();
                let set = all.add(&numbers);
                // As for two memtables.
                (0..2).for_each(|_| excerpt.add(id, &all, set));
                expected.push((all.labels(set), id));
            }
            expected.sort_by(|(a, _), (b, _)| by_name(a, b));
            let (sorted, mut found) = (excerpt.sorted(), Vec::new());
            for (ranks, same) in sorted.sets() {
                let mut bytes = Vec::new();
                sorted.encode(ranks, &mut Writer::new(&mut bytes));
                let labels = Labels::decode(&mut Reader::new(&bytes)).unwrap();
                prop_assert!(found.last().is_none_or(|(before, _)| *before != labels));
                found.extend(same.iter().map(|series| (labels.clone(), series.id)));
            }
            prop_assert_eq!(found, expected);
        }
    }
}
