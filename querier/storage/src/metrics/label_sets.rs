//! Interned labels of a tenant's series in the head.
//!
//! Series share most of their name-value pairs. Each pair is therefore stored once under an ID, and a label
//! set is a list of pair IDs of one or two bytes each.

use std::ops::Range;
use std::sync::Arc;

use smallvec::SmallVec;
use tricord_model::codec::{Reader, Writer};
use tricord_model::{Labels, METRIC_NAME};

use super::registry::FastMap;

/// A label's name and value.
pub(crate) type Pair = (Arc<str>, Arc<str>);

/// The offset of a label set in a [`LabelSetPool`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct LabelSet(u32);

/// Storage for label pairs and the label sets that refer to them.
#[derive(Default)]
pub(crate) struct LabelSets {
    pairs: Vec<Option<Pair>>,
    free: Vec<u32>,
    /// Each set is a varint count followed by that many pair IDs, sorted by label name.
    sets: Vec<u8>,
}

impl LabelSets {
    #[inline]
    pub(crate) fn pair(&self, number: u32) -> Option<(&str, &str)> {
        self.pairs.get(number as usize)?.as_ref().map(|(name, value)| (&**name, &**value))
    }

    /// Stores a pair and returns its ID.
    pub(crate) fn add_pair(&mut self, pair: Pair) -> u32 {
        let number = self.free.pop().unwrap_or(self.pairs.len() as u32);
        match self.pairs.get_mut(number as usize) {
            Some(free) => *free = Some(pair),
            None => self.pairs.push(Some(pair)),
        }
        number
    }

    /// Removes a pair that no series uses, and frees its ID.
    pub(crate) fn remove_pair(&mut self, number: u32) -> Option<Pair> {
        self.pairs.get_mut(number as usize)?.take().inspect(|_| self.free.push(number))
    }

    /// Stores a label set, given as pair IDs.
    pub(crate) fn add(&mut self, numbers: &[u32]) -> LabelSet {
        let set = LabelSet(self.sets.len() as u32);
        let mut out = Writer::new(&mut self.sets);
        out.u64(numbers.len() as u64);
        numbers.iter().for_each(|number| out.u64(u64::from(*number)));
        set
    }

    /// Returns the pair IDs of a set.
    #[inline]
    pub(crate) fn numbers(&self, set: LabelSet) -> impl Iterator<Item = u32> {
        let mut input = Reader::new(self.sets.get(set.0 as usize..).unwrap_or_default());
        (0..input.u32().unwrap_or(0)).map_while(move |_| input.u32().ok())
    }

    /// Returns the names and values of a set.
    #[inline]
    pub(crate) fn pairs(&self, set: LabelSet) -> impl Iterator<Item = (&str, &str)> {
        self.numbers(set).filter_map(|number| self.pair(number))
    }

    /// Builds the owned [`Labels`] of a set.
    pub(crate) fn labels(&self, set: LabelSet) -> Labels {
        Labels::from_sorted(&self.pairs(set).collect::<SmallVec<[_; 32]>>())
    }

    /// Encodes a set in the format of [`Labels::encode`].
    pub(crate) fn encode(&self, set: LabelSet, out: &mut Writer<'_>) {
        Labels::encode_pairs(self.pairs(set).collect::<SmallVec<[_; 32]>>().into_iter(), out);
    }
}

/// A copy of the labels of some of a tenant's series, which a flush can use without holding the shard lock.
#[derive(Default)]
pub(crate) struct Excerpt {
    sets: LabelSets,
    series: Vec<(u32, LabelSet)>,
    /// Maps the shard's pair IDs to the IDs in `sets`.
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

    /// Sorts the series into storage order. The distinct pairs are sorted once, so that series are compared
    /// by integer ranks instead of strings.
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

/// Series sorted by [`cmp_by_name`](super::flush::cmp_by_name), then by ID.
pub(crate) struct Sorted<'e> {
    /// All label pairs, sorted. The index of a pair is its rank.
    pub(crate) pairs: Vec<(&'e str, &'e str)>,
    ranks: Vec<u32>,
    series: Vec<Ranked>,
}

/// One series in [`SortedSeries`].
pub(crate) struct Ranked {
    pub(crate) id: u32,
    /// The rank of the pair that holds the metric name.
    name: Option<u32>,
    /// The range of `SortedSeries::ranks` that holds the ranks of this series.
    at: Range<usize>,
}

impl Sorted<'_> {
    /// Returns each distinct label set as the ranks of its pairs, together with the series that have it.
    pub(crate) fn sets(&self) -> impl Iterator<Item = (&[u32], &[Ranked])> {
        let ranks = |series: &Ranked| &self.ranks[series.at.clone()];
        self.series.chunk_by(move |a, b| ranks(a) == ranks(b)).map(move |same| (ranks(&same[0]), same))
    }

    /// Encodes the pairs with the given ranks in the format of [`Labels::encode`].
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
                // Add the series twice, as if it were in two memtables.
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
