//! The inverted index of the head, from label pairs to series IDs.
//!
//! A small tenant has only a few series in each shard, and their postings lists would take several times the memory
//! of their labels. Such series are therefore matched one by one, and are indexed only when that becomes necessary.

use std::collections::BTreeMap;
use std::hash::BuildHasher;
use std::ops::Bound;
use std::sync::{Arc, OnceLock};

use foldhash::fast::RandomState;
use hashbrown::HashTable;
use roaring::{MultiOps, RoaringBitmap};
use smallvec::SmallVec;
use tricord_model::codec::{CodecError, Reader};
use tricord_model::{Labels, METRIC_NAME, MatchOp, Matcher, allocation};

use super::label_sets::{LabelPair, LabelSetPool, LabelSetRef};

/// Approximate memory per label pair, excluding the bytes of its value. It always includes the index, because a
/// query can build that at any time.
const PAIR_BYTES: usize = 360;
/// Approximate memory per label of a series.
const POSTING_BYTES: usize = 5;
/// A roaring container stores up to this many IDs as a sorted array, and more as a bitset.
const ARRAY_CONTAINER_LIMIT: u64 = 4096;
/// The index is built if there are more series or more label pairs than this.
const MAX_UNINDEXED_LEN: usize = 64;
/// Reading the label pairs of one series takes about as long as adding this many IDs to a union of postings.
pub(crate) const POSTINGS_PER_CANDIDATE: u64 = if cfg!(test) { 2 } else { 12 };

/// The label pair IDs of one series.
type PairIds = SmallVec<[u32; 32]>;

/// The labels and postings of one tenant's series in a shard.
#[derive(Default)]
pub(crate) struct HeadPostings {
    sets: LabelSetPool,
    /// Pair IDs, hashed by name and value for point lookups.
    by_pair: HashTable<u32>,
    /// The ID and labels of each series. It is used only until `index` is built.
    unindexed: Vec<(u32, LabelSetRef)>,
    index: OnceLock<Box<PostingsIndex>>,
    hasher: RandomState,
    bytes: usize,
}

/// The postings lists and the sorted label pairs.
#[derive(Default)]
struct PostingsIndex {
    all_series: RoaringBitmap,
    /// The postings list of each pair, indexed by pair ID.
    series_by_pair: Vec<RoaringBitmap>,
    /// Pair IDs by name and then by value, for sorted iteration.
    by_name: BTreeMap<Arc<str>, BTreeMap<Arc<str>, u32>>,
}

impl PostingsIndex {
    fn new(sets: &LabelSetPool, series: &[(u32, LabelSetRef)]) -> Self {
        let mut index = Self::default();
        sets.all_pairs().for_each(|(pair_id, pair)| index.add_pair(pair_id, pair.clone()));
        series.iter().for_each(|(id, set)| index.add_series(*id, sets.pair_ids(*set)));
        index
    }

    fn add_pair(&mut self, pair_id: u32, (name, value): LabelPair) {
        let len = self.series_by_pair.len().max(pair_id as usize + 1);
        self.series_by_pair.resize_with(len, RoaringBitmap::new);
        self.by_name.entry(name).or_default().insert(value, pair_id);
    }

    fn add_series(&mut self, id: u32, pair_ids: impl Iterator<Item = u32>) {
        // IDs usually ascend, so appending is fastest. For a bitset container, though, `try_push` would have
        // to search for the highest bit.
        let put = |ids: &mut RoaringBitmap| {
            ids.len() < ARRAY_CONTAINER_LIMIT && ids.try_push(id).is_ok() || ids.insert(id)
        };
        put(&mut self.all_series);
        for pair_id in pair_ids {
            put(&mut self.series_by_pair[pair_id as usize]);
        }
    }

    fn remove_pair(&mut self, pair_id: u32, name: &str, value: &str) {
        self.series_by_pair[pair_id as usize] = RoaringBitmap::new();

        let Some(values) = self.by_name.get_mut(name) else { return };
        values.remove(value);
        if values.is_empty() {
            self.by_name.remove(name);
        }
    }
}

fn as_bytes<'a>((name, value): (&'a str, &'a str)) -> (&'a [u8], &'a [u8]) {
    (name.as_bytes(), value.as_bytes())
}

impl HeadPostings {
    /// Returns the pool that stores the label sets.
    pub(crate) fn sets(&self) -> &LabelSetPool {
        &self.sets
    }

    /// Returns the estimated memory usage in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the index, and builds it if necessary.
    fn index(&self) -> &PostingsIndex {
        // The index outlives a query, so the query's memory budget must not include it.
        let build = || Box::new(PostingsIndex::new(&self.sets, &self.unindexed));
        self.index.get_or_init(|| allocation::without_account(build)).as_ref()
    }

    /// Builds the index if it does not exist, and frees the list of series that it replaces.
    fn ensure_indexed(&mut self) {
        self.index();
        self.unindexed = Vec::new();
    }

    /// Returns the ID and labels of each series, unless they are indexed.
    pub(crate) fn unindexed_series(&self) -> Option<&[(u32, LabelSetRef)]> {
        self.index.get().is_none().then_some(&self.unindexed)
    }

    /// Returns the label name that follows `previous` in sorted order, or the first name.
    pub(crate) fn next_name(&self, previous: Option<&str>) -> Option<Arc<str>> {
        let later = (previous.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
        self.index().by_name.range::<str, _>(later).next().map(|(name, _)| Arc::clone(name))
    }

    /// Returns whether any series has a label. This does not build the index.
    pub(crate) fn has_label(&self, name: &str) -> bool {
        match self.index.get() {
            Some(index) => index.by_name.contains_key(name),
            None => self.sets.all_pairs().any(|(_, pair)| *pair.0 == *name),
        }
    }

    /// Returns the number of values of a label.
    pub(crate) fn value_count(&self, name: &str) -> usize {
        self.index().by_name.get(name).map_or(0, BTreeMap::len)
    }

    /// Returns the values of a label from `first` on in sorted order, each with its series.
    pub(crate) fn values_from<'p>(
        &'p self,
        name: &str,
        first: &str,
    ) -> impl Iterator<Item = (&'p Arc<str>, &'p RoaringBitmap)> + use<'p> {
        let index = self.index();
        let range = (Bound::Included(first), Bound::Unbounded);
        let values = index.by_name.get(name).map(|values| values.range::<str, _>(range)).unwrap_or_default();
        values.map(move |(value, pair_id)| (value, &index.series_by_pair[*pair_id as usize]))
    }

    #[inline]
    fn find_pair(&self, pair: (&[u8], &[u8])) -> Option<u32> {
        let is_match = |pair_id: &u32| self.sets.pair(*pair_id).map(as_bytes) == Some(pair);
        self.by_pair.find(self.hasher.hash_one(pair), is_match).copied()
    }

    fn add_pair(&mut self, (name, value): (&str, &str)) -> u32 {
        if self.by_pair.len() >= MAX_UNINDEXED_LEN {
            self.ensure_indexed();
        }

        let Self { sets, by_pair, index, hasher, bytes, .. } = self;
        let shared_name = match index.get() {
            Some(index) => index.by_name.get_key_value(name).map(|(existing, _)| existing),
            None => sets.all_pairs().find(|(_, pair)| *pair.0 == *name).map(|(_, pair)| &pair.0),
        };
        let pair: LabelPair = (shared_name.map_or_else(|| name.into(), Arc::clone), value.into());

        *bytes += PAIR_BYTES + value.len();
        let pair_id = sets.add_pair(pair.clone());
        if let Some(index) = index.get_mut() {
            index.add_pair(pair_id, pair);
        }

        let hash = |pair_id: &u32| sets.pair(*pair_id).map_or(0, |pair| hasher.hash_one(as_bytes(pair)));
        by_pair.insert_unique(hash(&pair_id), pair_id, hash);
        pair_id
    }

    /// Adds a series. `pairs` must be sorted by name.
    pub(crate) fn add<'a>(
        &mut self,
        id: u32,
        pairs: impl Iterator<Item = (&'a str, &'a str)>,
    ) -> LabelSetRef {
        let pair_ids: PairIds =
            pairs.map(|pair| self.find_pair(as_bytes(pair)).unwrap_or_else(|| self.add_pair(pair))).collect();
        self.add_pair_ids(id, &pair_ids)
    }

    /// Adds a series whose labels are in the format of [`Labels::encode`]. Usually all pairs are already
    /// interned, so they need no validation.
    pub(crate) fn add_encoded(&mut self, id: u32, labels: &[u8]) -> Result<LabelSetRef, CodecError> {
        match self.lookup_encoded(labels) {
            Some(pair_ids) => Ok(self.add_pair_ids(id, &pair_ids)),
            None => Ok(self.add(id, Labels::decode_all(labels)?.iter())),
        }
    }

    /// Returns the pair IDs of encoded labels, or `None` if the labels are malformed or any pair is new.
    #[inline]
    fn lookup_encoded(&self, labels: &[u8]) -> Option<PairIds> {
        let mut input = Reader::new(labels);
        let mut pair_ids = PairIds::new();
        let mut previous_name = None;
        for _ in 0..input.u64().ok()? {
            let pair = (input.bytes().ok()?, input.bytes().ok()?);
            pair_ids.push(self.find_pair(pair).filter(|_| previous_name.replace(pair.0) < Some(pair.0))?);
        }
        input.is_empty().then_some(pair_ids)
    }

    fn add_pair_ids(&mut self, id: u32, pair_ids: &[u32]) -> LabelSetRef {
        if self.unindexed.len() >= MAX_UNINDEXED_LEN {
            self.ensure_indexed();
        }

        self.bytes += pair_ids.len() * POSTING_BYTES;
        let set = self.sets.add(pair_ids);
        match self.index.get_mut() {
            Some(index) => index.add_series(id, pair_ids.iter().copied()),
            None => self.unindexed.push((id, set)),
        }
        set
    }

    /// Removes a series. The few bytes of its label set stay allocated until the registry is compacted.
    pub(crate) fn remove(&mut self, id: u32, set: LabelSetRef) {
        match self.index.get_mut() {
            Some(index) => _ = index.all_series.remove(id),
            None => self.unindexed.retain(|(other, _)| *other != id),
        }

        for pair_id in self.sets.pair_ids(set).collect::<PairIds>() {
            self.bytes -= POSTING_BYTES;
            let is_unused = match self.index.get_mut() {
                Some(index) => {
                    let ids = &mut index.series_by_pair[pair_id as usize];
                    ids.remove(id) && ids.is_empty()
                }
                None => {
                    self.unindexed.iter().all(|(_, set)| self.sets.pair_ids(*set).all(|used| used != pair_id))
                }
            };
            if is_unused {
                self.remove_pair(pair_id);
            }
        }
    }

    fn remove_pair(&mut self, pair_id: u32) {
        let Some((name, value)) = self.sets.remove_pair(pair_id) else { return };
        self.bytes -= PAIR_BYTES + value.len();

        let hash = self.hasher.hash_one(as_bytes((&name, &value)));
        if let Ok(entry) = self.by_pair.find_entry(hash, |existing| *existing == pair_id) {
            entry.remove();
        }
        if let Some(index) = self.index.get_mut() {
            index.remove_pair(pair_id, &name, &value);
        }
    }

    /// Returns the series that satisfy all matchers. `labels` returns the label set of a series: if few
    /// candidates remain, checking their labels is cheaper than scanning all values of a label.
    ///
    /// The number of tested strings is subtracted from `budget`. The matchers that would exceed it are not applied, and
    /// are returned instead.
    pub(crate) fn select<'m>(
        &self,
        matchers: &'m [Matcher],
        budget: &mut usize,
        labels: impl Fn(u32) -> Option<LabelSetRef>,
    ) -> (RoaringBitmap, Vec<&'m Matcher>) {
        let is_exact = |matcher: &&Matcher| matcher.op == MatchOp::Equal && !matcher.value.is_empty();
        let find = |matcher: &Matcher| self.find_pair(as_bytes((&matcher.name, &matcher.value)));

        // Most shards lack the metric of a query, so its name is looked up first.
        let is_name = |matcher: &&Matcher| matcher.name == METRIC_NAME;
        let name_first =
            matchers.iter().filter(is_name).chain(matchers.iter().filter(|matcher| !is_name(matcher)));
        let exact_pairs: Option<PairIds> = name_first.filter(is_exact).map(find).collect();
        let Some(exact_pairs) = exact_pairs else { return (RoaringBitmap::new(), Vec::new()) };

        let Some(index) = self.index.get() else {
            let matches_all = |set: LabelSetRef| matchers.iter().all(|matcher| self.is_match(set, matcher));
            let ids = self.unindexed.iter().filter(|(_, set)| matches_all(*set)).map(|(id, _)| *id);
            return (ids.collect(), Vec::new());
        };

        let mut exact: SmallVec<[&RoaringBitmap; 8]> =
            exact_pairs.iter().map(|pair_id| &index.series_by_pair[*pair_id as usize]).collect();
        exact.sort_by_key(|ids| ids.len());
        let mut selected = match exact.as_slice() {
            [] => None,
            [only] => Some(RoaringBitmap::clone(only)),
            [first, second, others @ ..] => {
                Some(others.iter().fold(*first & *second, |selected, ids| selected & *ids))
            }
        };

        let mut postponed = Vec::new();
        for matcher in matchers.iter().filter(|matcher| !is_exact(matcher)) {
            let value_count = self.value_count(&matcher.name);
            let cost = selected.as_ref().map_or(value_count, |ids| value_count.min(ids.len() as usize));
            if cost > *budget {
                postponed.push(matcher);
                continue;
            }

            *budget -= cost;
            selected = Some(match selected {
                Some(selected) if selected.is_empty() => return (selected, Vec::new()),
                Some(selected) if selected.len() <= value_count as u64 => {
                    let matches = |id: &u32| labels(*id).is_some_and(|set| self.is_match(set, matcher));
                    selected.iter().filter(matches).collect()
                }
                Some(selected) => self.select_by_values(matcher, &selected, &labels),
                None => self.select_by_values(matcher, &index.all_series, &labels),
            });
        }
        (selected.unwrap_or_else(|| index.all_series.clone()), postponed)
    }

    pub(super) fn is_match(&self, set: LabelSetRef, matcher: &Matcher) -> bool {
        let pair = self.sets.pairs(set).find(|(name, _)| *name == matcher.name);
        matcher.matches(pair.map_or("", |(_, value)| value))
    }

    /// Returns the `candidates` that satisfy a matcher, by testing each value of its label.
    fn select_by_values(
        &self,
        matcher: &Matcher,
        candidates: &RoaringBitmap,
        labels: impl Fn(u32) -> Option<LabelSetRef>,
    ) -> RoaringBitmap {
        // If series without the label match, the series with a value that does not match are removed.
        let index = self.index();
        let matches_empty = matcher.matches_empty();
        let values = index.by_name.get(&*matcher.name).into_iter().flatten();
        let differing = values.filter(|(value, _)| matcher.matches(value) != matches_empty);
        let pair_ids: Vec<u32> = differing.map(|(_, pair_id)| *pair_id).collect();
        let postings = || pair_ids.iter().map(|pair_id| &index.series_by_pair[*pair_id as usize]);

        if postings().map(RoaringBitmap::len).sum::<u64>() <= candidates.len() * POSTINGS_PER_CANDIDATE {
            let differing = postings().union();
            return if matches_empty { candidates - differing } else { candidates & differing };
        }

        let mut is_differing = vec![false; index.series_by_pair.len()];
        pair_ids.iter().for_each(|pair_id| is_differing[*pair_id as usize] = true);
        let has_differing = |set| self.sets.pair_ids(set).any(|pair_id| is_differing[pair_id as usize]);

        let selected = candidates.iter().filter(|id| labels(*id).is_some_and(has_differing) != matches_empty);
        selected.collect()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// Every selection strategy must give the same result as testing the matchers on each series.
        #[test]
        fn selection_matches_naive_filter(
            series in prop::collection::vec((0u8..4, 0u8..12), 0..2 * MAX_UNINDEXED_LEN),
            matcher_specs in prop::collection::vec((0u8..3, 0u8..4, 0u8..5), 0..4),
            lists_labels in any::<bool>(),
        ) {
            let value = |n: u8| if n == 0 { String::new() } else { n.to_string() };
            let label_sets: Vec<Labels> = series
                .iter()
                .map(|(a, b)| Labels::from_pairs([("a", &*value(*a)), ("b", &*value(*b))]))
                .collect();
            let mut postings = HeadPostings::default();
            let sets: Vec<_> = (0..).zip(&label_sets).map(|(id, labels)| postings.add(id, labels.iter())).collect();
            let matchers = matcher_specs.iter().map(|(name, op, n)| {
                let op = [MatchOp::Equal, MatchOp::NotEqual, MatchOp::Regex, MatchOp::NotRegex][usize::from(*op)];
                let value = if matches!(op, MatchOp::Regex | MatchOp::NotRegex) { format!("{n}|1.*") } else { value(*n) };
                Matcher::new(["a", "b", "none"][usize::from(*name)], op, &value).unwrap()
            });
            let matchers: Vec<Matcher> = matchers.collect();
            let satisfies = |labels: &Labels| {
                matchers.iter().all(|matcher| matcher.matches(labels.get(&matcher.name).unwrap_or("")))
            };
            let expected: RoaringBitmap =
                (0..).zip(&label_sets).filter(|(_, labels)| satisfies(labels)).map(|(id, _)| id).collect();
            let mut budget = usize::MAX;
            let set_of = |id: u32| sets.get(id as usize).copied();
            prop_assert_eq!(&postings.select(&matchers, &mut budget, set_of).0, &expected);
            prop_assert_eq!(postings.index.get().is_some(), series.len() > MAX_UNINDEXED_LEN);

            if lists_labels {
                let names = std::iter::successors(postings.next_name(None), |name| postings.next_name(Some(&**name)));
                prop_assert!(names.is_sorted());
            }
            prop_assert_eq!(postings.select(&matchers, &mut budget, set_of).0, expected);
            for ((id, set), labels) in (0..).zip(sets).zip(&label_sets) {
                prop_assert_eq!(&postings.sets().labels(set), labels);
                postings.remove(id, set);
            }
            prop_assert_eq!((postings.bytes(), postings.next_name(None), postings.by_pair.len()), (0, None, 0));
        }
    }
}
