//! The inverted index of the head, from label pairs to series IDs.

use std::collections::BTreeMap;
use std::hash::BuildHasher;
use std::sync::Arc;

use foldhash::fast::RandomState;
use hashbrown::HashTable;
use roaring::{MultiOps, RoaringBitmap};
use smallvec::SmallVec;
use tricord_model::codec::{CodecError, Reader};
use tricord_model::{Labels, MatchOp, Matcher};

use super::label_sets::{LabelSet, LabelSets};

/// Approximate memory per label pair, excluding the bytes of its value.
const PAIR_BYTES: usize = 360;
/// Approximate memory per label of a series.
const POSTING_BYTES: usize = 5;
/// A roaring container stores up to this many IDs as a sorted array, and more as a bitset.
const FEW: u64 = 4096;

/// The label pair IDs of one series.
type Numbers = SmallVec<[u32; 32]>;

/// The labels and postings of one tenant's series in a shard.
#[derive(Default)]
pub(crate) struct Postings {
    all: RoaringBitmap,
    sets: LabelSets,
    /// The postings list of each pair, indexed by pair ID.
    series: Vec<RoaringBitmap>,
    /// Pair IDs, hashed by name and value for point lookups.
    by_text: HashTable<u32>,
    /// Pair IDs by name and then by value, for sorted iteration.
    by_name: BTreeMap<Arc<str>, BTreeMap<Arc<str>, u32>>,
    hasher: RandomState,
    bytes: usize,
}

fn as_bytes<'a>((name, value): (&'a str, &'a str)) -> (&'a [u8], &'a [u8]) {
    (name.as_bytes(), value.as_bytes())
}

impl Postings {
    /// Returns the pool that stores the label sets.
    pub(crate) fn sets(&self) -> &LabelSets {
        &self.sets
    }

    /// Returns the estimated memory usage in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the label names in sorted order.
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.by_name.keys().map(|name| &**name)
    }

    /// Returns the values of a label in sorted order, each with its series.
    pub(crate) fn values(&self, name: &str) -> impl Iterator<Item = (&str, &RoaringBitmap)> {
        let values = self.by_name.get(name).into_iter().flatten();
        values.map(|(value, number)| (&**value, &self.series[*number as usize]))
    }

    #[inline]
    fn find(&self, pair: (&[u8], &[u8])) -> Option<u32> {
        let is_it = |number: &u32| self.sets.pair(*number).map(as_bytes) == Some(pair);
        self.by_text.find(self.hasher.hash_one(pair), is_it).copied()
    }

    fn add_pair(&mut self, (name, value): (&str, &str)) -> u32 {
        let Self { sets, series, by_text, by_name, hasher, bytes, .. } = self;
        *bytes += PAIR_BYTES + value.len();
        let name = by_name.get_key_value(name).map_or_else(|| name.into(), |(known, _)| Arc::clone(known));
        let value: Arc<str> = value.into();
        let number = sets.add_pair((Arc::clone(&name), Arc::clone(&value)));
        series.resize_with(series.len().max(number as usize + 1), RoaringBitmap::new);
        by_name.entry(name).or_default().insert(value, number);
        let hash = |number: &u32| sets.pair(*number).map_or(0, |pair| hasher.hash_one(as_bytes(pair)));
        by_text.insert_unique(hash(&number), number, hash);
        number
    }

    /// Adds a series. `pairs` must be sorted by name.
    pub(crate) fn add<'a>(&mut self, id: u32, pairs: impl Iterator<Item = (&'a str, &'a str)>) -> LabelSet {
        let numbers: Numbers =
            pairs.map(|pair| self.find(as_bytes(pair)).unwrap_or_else(|| self.add_pair(pair))).collect();
        self.add_numbers(id, &numbers)
    }

    /// Adds a series whose labels are in the format of [`Labels::encode`]. Usually all pairs are already
    /// interned, so they need no validation.
    pub(crate) fn add_encoded(&mut self, id: u32, labels: &[u8]) -> Result<LabelSet, CodecError> {
        match self.known(labels) {
            Some(numbers) => Ok(self.add_numbers(id, &numbers)),
            None => Ok(self.add(id, Labels::decode_all(labels)?.iter())),
        }
    }

    /// Returns the pair IDs of encoded labels, or `None` if the labels are malformed or any pair is new.
    #[inline]
    fn known(&self, labels: &[u8]) -> Option<Numbers> {
        let (mut input, mut numbers, mut before) = (Reader::new(labels), Numbers::new(), None);
        for _ in 0..input.u64().ok()? {
            let pair = (input.bytes().ok()?, input.bytes().ok()?);
            numbers.push(self.find(pair).filter(|_| before.replace(pair.0) < Some(pair.0))?);
        }
        input.is_empty().then_some(numbers)
    }

    fn add_numbers(&mut self, id: u32, numbers: &[u32]) -> LabelSet {
        // IDs usually ascend, so appending is fastest. For a bitset container, though, `try_push` would have
        // to search for the highest bit.
        let put = |ids: &mut RoaringBitmap| ids.len() < FEW && ids.try_push(id).is_ok() || ids.insert(id);
        put(&mut self.all);
        for number in numbers {
            put(&mut self.series[*number as usize]);
        }
        self.bytes += numbers.len() * POSTING_BYTES;
        self.sets.add(numbers)
    }

    /// Removes a series. The few bytes of its label set stay allocated until the registry is compacted.
    pub(crate) fn remove(&mut self, id: u32, set: LabelSet) {
        self.all.remove(id);
        for number in self.sets.numbers(set).collect::<Numbers>() {
            self.bytes -= POSTING_BYTES;
            let ids = &mut self.series[number as usize];
            if ids.remove(id) && ids.is_empty() {
                *ids = RoaringBitmap::new();
                self.remove_pair(number);
            }
        }
    }

    fn remove_pair(&mut self, number: u32) {
        let Some((name, value)) = self.sets.remove_pair(number) else { return };
        self.bytes -= PAIR_BYTES + value.len();
        let hash = self.hasher.hash_one(as_bytes((&name, &value)));
        if let Ok(entry) = self.by_text.find_entry(hash, |known| *known == number) {
            entry.remove();
        }
        let Some(values) = self.by_name.get_mut(&name) else { return };
        values.remove(&value);
        if values.is_empty() {
            self.by_name.remove(&name);
        }
    }

    /// Returns the series that satisfy all matchers. `labels` returns the label set of a series: if few
    /// candidates remain, checking their labels is cheaper than scanning all values of a label.
    pub(crate) fn select(
        &self,
        matchers: &[Matcher],
        labels: impl Fn(u32) -> Option<LabelSet>,
    ) -> RoaringBitmap {
        let is_exact = |matcher: &&Matcher| matcher.op == MatchOp::Equal && !matcher.value.is_empty();
        let mut exact: SmallVec<[&RoaringBitmap; 8]> = SmallVec::new();
        for Matcher { name, value, .. } in matchers.iter().filter(is_exact) {
            let Some(number) = self.find(as_bytes((name, value))) else {
                return RoaringBitmap::new();
            };
            exact.push(&self.series[number as usize]);
        }
        exact.sort_by_key(|ids| ids.len());
        let mut found = match exact.as_slice() {
            [] => None,
            [one] => Some(RoaringBitmap::clone(one)),
            [first, second, others @ ..] => {
                Some(others.iter().fold(*first & *second, |found, ids| found & *ids))
            }
        };
        for matcher in matchers.iter().filter(|matcher| !is_exact(matcher)) {
            let values = self.by_name.get(&*matcher.name).map_or(0, BTreeMap::len);
            found = Some(match found {
                Some(found) if found.is_empty() => return found,
                Some(found) if found.len() <= values as u64 => {
                    let pair = |set| self.sets.pairs(set).find(|(name, _)| *name == matcher.name);
                    let value = |id| labels(id).map(|set| pair(set).map_or("", |(_, value)| value));
                    let matches = |id: &u32| value(*id).is_some_and(|value| matcher.matches(value));
                    found.iter().filter(matches).collect()
                }
                Some(found) => found & self.matching(matcher),
                None => self.matching(matcher),
            });
        }
        found.unwrap_or_else(|| self.all.clone())
    }

    fn matching(&self, matcher: &Matcher) -> RoaringBitmap {
        // If series without the label match, subtract the non-matching series from all series.
        let takes_empty = matcher.matches_empty();
        let values = self.values(&matcher.name).filter(|(value, _)| matcher.matches(value) != takes_empty);
        let touched = values.map(|(_, ids)| ids).union();
        if takes_empty { &self.all - touched } else { touched }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// Every selection strategy must give the same result as testing the matchers on each series.
        #[test]
        fn series_are_selected_by_their_labels(
            series in prop::collection::vec((0u8..4, 0u8..12), 0..40),
            chosen in prop::collection::vec((0u8..3, 0u8..4, 0u8..5), 0..4),
        ) {
            let value = |n: u8| if n == 0 { String::new() } else { n.to_string() };
            let all: Vec<Labels> = series
                .iter()
                .map(|(a, b)| Labels::from_pairs([("a", &*value(*a)), ("b", &*value(*b))]))
                .collect();
            let mut postings = Postings::default();
            let sets: Vec<_> = (0..).zip(&all).map(|(id, labels)| postings.add(id, labels.iter())).collect();
            let matchers = chosen.iter().map(|(name, op, n)| {
                let op = [MatchOp::Equal, MatchOp::NotEqual, MatchOp::Regex, MatchOp::NotRegex][usize::from(*op)];
                let value = if matches!(op, MatchOp::Regex | MatchOp::NotRegex) { format!("{n}|1.*") } else { value(*n) };
                Matcher::new(["a", "b", "none"][usize::from(*name)], op, &value).unwrap()
            });
            let matchers: Vec<Matcher> = matchers.collect();
            let satisfies = |labels: &Labels| {
                matchers.iter().all(|matcher| matcher.matches(labels.get(&matcher.name).unwrap_or("")))
            };
            let expected: RoaringBitmap =
                (0..).zip(&all).filter(|(_, labels)| satisfies(labels)).map(|(id, _)| id).collect();
            prop_assert_eq!(postings.select(&matchers, |id| sets.get(id as usize).copied()), expected);
            for ((id, set), labels) in (0..).zip(sets).zip(&all) {
                prop_assert_eq!(&postings.sets().labels(set), labels);
                postings.remove(id, set);
            }
            prop_assert_eq!((postings.bytes(), postings.names().count(), postings.by_text.len()), (0, 0, 0));
        }
    }
}
