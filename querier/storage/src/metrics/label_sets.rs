//! Interned labels of a tenant's series in the head.
//!
//! Series share most of their name-value pairs. Each pair is therefore stored once under an ID, and a label
//! set is a list of pair IDs of one or two bytes each.

use std::ops::Range;
use std::sync::Arc;

use smallvec::SmallVec;
use tricord_model::codec::{Reader, Writer};
use tricord_model::{Labels, METRIC_NAME};

use crate::fast_map::FastMap;

/// A label's name and value.
pub(crate) type LabelPair = (Arc<str>, Arc<str>);

/// The offset of a label set in a [`LabelSetPool`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct LabelSetRef(u32);

/// Storage for label pairs and the label sets that refer to them.
#[derive(Default)]
pub(crate) struct LabelSetPool {
    pairs: Vec<Option<LabelPair>>,
    free_ids: Vec<u32>,
    /// Each set is a varint count followed by that many pair IDs, sorted by label name.
    sets: Vec<u8>,
}

impl LabelSetPool {
    #[inline]
    pub(crate) fn pair(&self, pair_id: u32) -> Option<(&str, &str)> {
        self.pairs.get(pair_id as usize)?.as_ref().map(|(name, value)| (&**name, &**value))
    }

    /// Iterates over all pairs with their IDs.
    pub(crate) fn all_pairs(&self) -> impl Iterator<Item = (u32, &LabelPair)> {
        (0_u32..).zip(&self.pairs).filter_map(|(pair_id, pair)| Some((pair_id, pair.as_ref()?)))
    }

    /// Stores a pair and returns its ID.
    pub(crate) fn add_pair(&mut self, pair: LabelPair) -> u32 {
        let pair_id = self.free_ids.pop().unwrap_or(self.pairs.len() as u32);
        match self.pairs.get_mut(pair_id as usize) {
            Some(slot) => *slot = Some(pair),
            None => self.pairs.push(Some(pair)),
        }
        pair_id
    }

    /// Removes a pair that no series uses, and frees its ID.
    pub(crate) fn remove_pair(&mut self, pair_id: u32) -> Option<LabelPair> {
        self.pairs.get_mut(pair_id as usize)?.take().inspect(|_| self.free_ids.push(pair_id))
    }

    /// Stores a label set, given as pair IDs.
    pub(crate) fn add(&mut self, pair_ids: &[u32]) -> LabelSetRef {
        let set = LabelSetRef(self.sets.len() as u32);
        let mut out = Writer::new(&mut self.sets);
        out.u64(pair_ids.len() as u64);
        pair_ids.iter().for_each(|pair_id| out.u64(u64::from(*pair_id)));
        set
    }

    /// Returns the pair IDs of a set.
    #[inline]
    pub(crate) fn pair_ids(&self, set: LabelSetRef) -> impl Iterator<Item = u32> {
        let mut input = Reader::new(self.sets.get(set.0 as usize..).unwrap_or_default());
        (0..input.u32().unwrap_or(0)).map_while(move |_| input.u32().ok())
    }

    /// Returns the names and values of a set.
    #[inline]
    pub(crate) fn pairs(&self, set: LabelSetRef) -> impl Iterator<Item = (&str, &str)> {
        self.pair_ids(set).filter_map(|pair_id| self.pair(pair_id))
    }

    /// Builds the owned [`Labels`] of a set.
    pub(crate) fn labels(&self, set: LabelSetRef) -> Labels {
        Labels::from_sorted(&self.pairs(set).collect::<SmallVec<[_; 32]>>())
    }

    /// Encodes a set in the format of [`Labels::encode`].
    pub(crate) fn encode(&self, set: LabelSetRef, out: &mut Writer<'_>) {
        Labels::encode_pairs(self.pairs(set).collect::<SmallVec<[_; 32]>>().into_iter(), out);
    }
}

/// A copy of the labels of some of a tenant's series, which a flush can use without holding the shard lock.
#[derive(Default)]
pub(crate) struct LabelSnapshot {
    sets: LabelSetPool,
    series: Vec<(u32, LabelSetRef)>,
    /// Maps the shard's pair IDs to the IDs in `sets`.
    local_pair_ids: FastMap<u32, u32>,
}

impl LabelSnapshot {
    /// Copies the labels of a series.
    pub(crate) fn add(&mut self, id: u32, source: &LabelSetPool, set: LabelSetRef) {
        let copy = |pair_id: u32| {
            let pair = source.pairs.get(pair_id as usize)?.as_ref()?;
            Some(*self.local_pair_ids.entry(pair_id).or_insert_with(|| self.sets.add_pair(pair.clone())))
        };
        let pair_ids: SmallVec<[u32; 32]> = source.pair_ids(set).filter_map(copy).collect();
        self.series.push((id, self.sets.add(&pair_ids)));
    }

    /// Sorts the series into storage order. The distinct pairs are sorted once, so that series are compared
    /// by integer ranks instead of strings.
    pub(crate) fn sorted(&self) -> SortedSeries<'_> {
        let pair_ids = 0..self.sets.pairs.len() as u32;
        let mut pairs: Vec<_> =
            pair_ids.filter_map(|pair_id| Some((self.sets.pair(pair_id)?, pair_id))).collect();
        pairs.sort_unstable();

        let mut rank_of = vec![0; self.sets.pairs.len()];
        (0..).zip(&pairs).for_each(|(rank, (_, pair_id))| rank_of[*pair_id as usize] = rank);
        let pairs: Vec<(&str, &str)> = pairs.into_iter().map(|(pair, _)| pair).collect();
        let name_ranks = pairs.partition_point(|(name, _)| *name < METRIC_NAME) as u32
            ..pairs.partition_point(|(name, _)| *name <= METRIC_NAME) as u32;

        let mut ranks = Vec::new();
        let mut series = Vec::with_capacity(self.series.len());
        for (id, set) in &self.series {
            let start = ranks.len();
            ranks.extend(self.sets.pair_ids(*set).map(|pair_id| rank_of[pair_id as usize]));
            let name_rank = ranks[start..].iter().copied().find(|rank| name_ranks.contains(rank));
            series.push(SortedSeriesEntry { id: *id, name_rank, rank_range: start..ranks.len() });
        }

        let key =
            |series: &SortedSeriesEntry| (series.name_rank, &ranks[series.rank_range.clone()], series.id);
        series.sort_unstable_by(|a, b| key(a).cmp(&key(b)));
        series.dedup_by_key(|series| series.id);
        SortedSeries { pairs, ranks, series }
    }
}

/// Series sorted by [`cmp_by_name`](super::flush::cmp_by_name), then by ID.
pub(crate) struct SortedSeries<'e> {
    /// All label pairs, sorted. The index of a pair is its rank.
    pub(crate) pairs: Vec<(&'e str, &'e str)>,
    ranks: Vec<u32>,
    series: Vec<SortedSeriesEntry>,
}

/// One series in [`SortedSeries`].
pub(crate) struct SortedSeriesEntry {
    pub(crate) id: u32,
    /// The rank of the pair that holds the metric name.
    name_rank: Option<u32>,
    /// The range of `SortedSeries::ranks` that holds the ranks of this series.
    rank_range: Range<usize>,
}

impl SortedSeries<'_> {
    /// Returns each distinct label set as the ranks of its pairs, together with the series that have it.
    pub(crate) fn label_sets(&self) -> impl Iterator<Item = (&[u32], &[SortedSeriesEntry])> {
        let ranks = |series: &SortedSeriesEntry| &self.ranks[series.rank_range.clone()];
        self.series
            .chunk_by(move |a, b| ranks(a) == ranks(b))
            .map(move |entries| (ranks(&entries[0]), entries))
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
    use crate::metrics::flush::cmp_by_name;

    proptest! {
        #[test]
        fn rank_order_matches_label_order(
            sets in prop::collection::vec(prop::collection::btree_map("A|__name__|a|ab", "[ab]{1,2}", 0..4), 0..30),
        ) {
            let (mut pool, mut snapshot, mut expected) = (LabelSetPool::default(), LabelSnapshot::default(), Vec::new());
            let mut interned = FastMap::default();
            for (id, pairs) in (0..).zip(&sets) {
                let pair_id = |(name, value): (&String, &String)| {
                    let pair: LabelPair = (name.as_str().into(), value.as_str().into());
                    *interned.entry(pair.clone()).or_insert_with(|| pool.add_pair(pair))
                };
                let pair_ids: Vec<u32> = pairs.iter().map(pair_id).collect();
                let set = pool.add(&pair_ids);
                // Add the series twice, as if it were in two memtables.
                (0..2).for_each(|_| snapshot.add(id, &pool, set));
                expected.push((pool.labels(set), id));
            }
            expected.sort_by(|(a, _), (b, _)| cmp_by_name(a, b));
            let (sorted, mut actual) = (snapshot.sorted(), Vec::new());
            for (ranks, entries) in sorted.label_sets() {
                let mut bytes = Vec::new();
                sorted.encode(ranks, &mut Writer::new(&mut bytes));
                let labels = Labels::decode(&mut Reader::new(&bytes)).unwrap();
                prop_assert!(actual.last().is_none_or(|(previous, _)| *previous != labels));
                actual.extend(entries.iter().map(|series| (labels.clone(), series.id)));
            }
            prop_assert_eq!(actual, expected);
        }
    }
}
