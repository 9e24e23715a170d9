//! Which series in memory have which labels.

use std::collections::BTreeMap;

use roaring::RoaringBitmap;
use smallvec::SmallVec;
use tricord_model::{Labels, MatchOp, Matcher};

/// Label names with their values and the series that have them.
pub(crate) type ByName = BTreeMap<String, BTreeMap<String, RoaringBitmap>>;

/// The series of a tenant, by their labels.
#[derive(Default)]
pub(crate) struct Postings {
    all: RoaringBitmap,
    by_name: ByName,
}

impl Postings {
    /// By label.
    pub(crate) fn by_name(&self) -> &ByName {
        &self.by_name
    }

    /// Puts a series in.
    pub(crate) fn add(&mut self, id: u32, labels: &Labels) {
        self.all.insert(id);
        for (name, value) in labels.iter() {
            if !self.by_name.contains_key(name) {
                self.by_name.insert(name.to_owned(), BTreeMap::new());
            }
            let Some(values) = self.by_name.get_mut(name) else { continue };
            match values.get_mut(value) {
                Some(ids) => drop(ids.insert(id)),
                None => drop(values.insert(value.to_owned(), RoaringBitmap::from_iter([id]))),
            }
        }
    }

    /// Takes a series out.
    pub(crate) fn remove(&mut self, id: u32, labels: &Labels) {
        self.all.remove(id);
        for (name, value) in labels.iter() {
            let Some(values) = self.by_name.get_mut(name) else { continue };
            if let Some(ids) = values.get_mut(value) {
                ids.remove(id);
                if ids.is_empty() {
                    values.remove(value);
                }
            }
            if values.is_empty() {
                self.by_name.remove(name);
            }
        }
    }

    /// The series that satisfy all matchers. `labels` has those of a series: where few are left, looking at them takes less than
    /// looking at all values of a label.
    pub(crate) fn select<'a>(
        &self,
        matchers: &[Matcher],
        labels: impl Fn(u32) -> Option<&'a Labels>,
    ) -> RoaringBitmap {
        let is_exact = |matcher: &&Matcher| matcher.op == MatchOp::Equal && !matcher.value.is_empty();
        let mut exact: SmallVec<[&RoaringBitmap; 8]> = SmallVec::new();
        for Matcher { name, value, .. } in matchers.iter().filter(is_exact) {
            let Some(ids) = self.by_name.get(name).and_then(|values| values.get(value)) else {
                return RoaringBitmap::new();
            };
            exact.push(ids);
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
            let values = self.by_name.get(&matcher.name).map_or(0, BTreeMap::len);
            found = Some(match found {
                Some(found) if found.is_empty() => return found,
                Some(found) if found.len() <= values as u64 => {
                    let value = |id| labels(id).map(|labels| labels.get(&matcher.name).unwrap_or(""));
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
        let values = self.by_name.get(&matcher.name).into_iter().flatten();
        if matcher.matches_empty() {
            // What does not match is taken away, since series without the label match.
            let others = values.filter(|(value, _)| !matcher.matches(value));
            return others.fold(self.all.clone(), |all, (_, ids)| all - ids);
        }
        let matched = values.filter(|(value, _)| matcher.matches(value));
        matched.fold(RoaringBitmap::new(), |all, (_, ids)| all | ids)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// Whatever is looked at, it is what the matchers say of each series.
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
            (0..).zip(&all).for_each(|(id, labels)| postings.add(id, labels));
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
            prop_assert_eq!(postings.select(&matchers, |id| all.get(id as usize)), expected);
        }
    }
}
