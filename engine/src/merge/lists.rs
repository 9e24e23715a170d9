//! Merges lists of names, label sets, exemplars, metadata, raw samples and cardinality statistics.

use std::collections::BTreeMap;

use tricord_fragment::{CardinalityStats, CostEstimate, Partial, PartialBody};
use tricord_model::{Exemplar, Labels, MetricMetadata, SeriesPoints};

use crate::error::Error;

/// A list that may have been truncated by a limit.
#[derive(Clone, Debug, PartialEq)]
pub struct LimitedList<T> {
    /// The items within the limit.
    pub items: T,
    /// Whether any items were omitted.
    pub truncated: bool,
}

pub(super) fn unexpected_partial(expected: &str) -> Error {
    Error::Internal(format!("data node returned an unexpected kind of partial; expected {expected}"))
}

/// Returns the first `limit` items, or all items if `limit` is 0.
fn apply_limit<T>(
    items: impl ExactSizeIterator<Item = T>,
    limit: u64,
    already_truncated: bool,
) -> LimitedList<Vec<T>> {
    let total = items.len();
    let count = if limit == 0 { total } else { total.min(usize::try_from(limit).unwrap_or(usize::MAX)) };
    LimitedList { items: items.take(count).collect(), truncated: already_truncated || count < total }
}

/// Returns the sorted, deduplicated union of the names, truncated to `limit` (0 for unlimited).
///
/// # Errors
/// [`Error::Internal`] if a partial has an unexpected kind.
pub fn merge_names(partials: Vec<Partial>, limit: u64) -> Result<LimitedList<Vec<String>>, Error> {
    let mut lists = Vec::new();
    let mut truncated = false;
    for partial in partials {
        let PartialBody::Names(names) = partial.body else { return Err(unexpected_partial("names")) };
        truncated |= partial.truncated;
        lists.push(names);
    }
    Ok(apply_limit(sorted_union(lists).into_iter(), limit, truncated))
}

/// Returns the sorted, deduplicated union of the label sets, truncated to `limit` (0 for unlimited).
///
/// # Errors
/// Same as [`merge_names`].
pub fn merge_series(partials: Vec<Partial>, limit: u64) -> Result<LimitedList<Vec<Labels>>, Error> {
    let mut lists = Vec::new();
    let mut truncated = false;
    for partial in partials {
        let PartialBody::Series(series) = partial.body else { return Err(unexpected_partial("series")) };
        truncated |= partial.truncated;
        lists.push(series);
    }
    Ok(apply_limit(sorted_union(lists).into_iter(), limit, truncated))
}

/// Combines `lists` into one sorted list without duplicates.
fn sorted_union<T: Ord>(lists: Vec<Vec<T>>) -> Vec<T> {
    let mut lists = lists.into_iter();
    let mut merged = lists.next().unwrap_or_default();
    lists.for_each(|list| merged.extend(list));
    // The lists are usually sorted already, so the stable sort only has to merge runs.
    if !merged.is_sorted_by(|a, b| a < b) {
        merged.sort();
        merged.dedup();
    }
    merged
}

/// Returns the exemplars grouped by series, and sorted by time within each series.
///
/// # Errors
/// Same as [`merge_names`].
pub fn merge_exemplars(partials: Vec<Partial>) -> Result<Vec<(Labels, Vec<Exemplar>)>, Error> {
    let mut merged: BTreeMap<Labels, Vec<Exemplar>> = BTreeMap::new();
    for partial in partials {
        let PartialBody::Exemplars(series) = partial.body else {
            return Err(unexpected_partial("exemplars"));
        };
        for (labels, exemplars) in series {
            merged.entry(labels).or_default().extend(exemplars);
        }
    }
    for exemplars in merged.values_mut() {
        exemplars
            .sort_by(|a, b| (a.t_ms, &a.labels).cmp(&(b.t_ms, &b.labels)).then(a.value.total_cmp(&b.value)));
        exemplars.dedup();
    }
    Ok(merged.into_iter().collect())
}

/// Returns the distinct metadata entries of each metric family, in a deterministic order. Returns at most
/// `limit` families with at most `per_family` entries each; 0 means unlimited.
///
/// # Errors
/// Same as [`merge_names`].
pub fn merge_metadata(
    partials: Vec<Partial>,
    limit: u64,
    per_family: u64,
) -> Result<Vec<(String, Vec<MetricMetadata>)>, Error> {
    let mut merged: BTreeMap<String, BTreeMap<(u8, String, String), MetricMetadata>> = BTreeMap::new();
    for partial in partials {
        let PartialBody::Metadata(list) = partial.body else { return Err(unexpected_partial("metadata")) };
        for (family, entry) in list {
            let key = (entry.kind as u8, entry.help.clone(), entry.unit.clone());
            merged.entry(family).or_default().insert(key, entry);
        }
    }
    let families = apply_limit(merged.into_iter(), limit, false).items;
    let limit_entries = |entries: BTreeMap<_, _>| apply_limit(entries.into_values(), per_family, false).items;
    Ok(families.into_iter().map(|(family, entries)| (family, limit_entries(entries))).collect())
}

/// Returns the raw samples of each series, sorted by labels. A series is normally stored on one shard. If two
/// partials contain it anyway, their samples are combined, and the earlier partial wins for duplicate
/// timestamps.
///
/// # Errors
/// Same as [`merge_names`].
pub fn merge_raw_samples(partials: Vec<Partial>) -> Result<Vec<(Labels, SeriesPoints)>, Error> {
    let mut merged: BTreeMap<Labels, SeriesPoints> = BTreeMap::new();
    for partial in partials {
        let PartialBody::Raw(series) = partial.body else { return Err(unexpected_partial("raw samples")) };
        for (labels, points) in series {
            match merged.entry(labels) {
                std::collections::btree_map::Entry::Vacant(entry) => drop(entry.insert(points)),
                std::collections::btree_map::Entry::Occupied(mut entry) => {
                    let joined = join_samples(entry.get(), &points);
                    entry.insert(joined);
                }
            }
        }
    }
    Ok(merged.into_iter().collect())
}

fn join_samples(left: &SeriesPoints, right: &SeriesPoints) -> SeriesPoints {
    let mut samples: Vec<_> = left.iter().chain(right.iter()).collect();
    samples.sort_by_key(|sample| sample.t_ms);
    samples.dedup_by_key(|sample| sample.t_ms);
    samples.into_iter().collect()
}

/// Sums the read estimates of all data nodes.
///
/// # Errors
/// Same as [`merge_names`].
pub fn merge_estimates(partials: Vec<Partial>) -> Result<CostEstimate, Error> {
    let mut sum = CostEstimate::default();
    for partial in partials {
        let PartialBody::Estimate(estimate) = partial.body else {
            return Err(unexpected_partial("an estimate"));
        };
        sum.add(&estimate);
    }
    Ok(sum)
}

/// Sums the counts by name and truncates each list to its `top` largest entries.
///
/// # Errors
/// Same as [`merge_names`].
pub fn merge_cardinality(partials: Vec<Partial>, top: usize) -> Result<CardinalityStats, Error> {
    let mut sum = CardinalityStats { min_ms: i64::MAX, max_ms: i64::MIN, ..CardinalityStats::default() };
    for partial in partials {
        let PartialBody::Cardinality(counts) = partial.body else {
            return Err(unexpected_partial("cardinality"));
        };

        sum.series += counts.series;
        sum.label_pairs += counts.label_pairs;
        if counts.series > 0 {
            sum.min_ms = sum.min_ms.min(counts.min_ms);
            sum.max_ms = sum.max_ms.max(counts.max_ms);
        }

        sum.by_metric.extend(counts.by_metric);
        sum.values_by_label.extend(counts.values_by_label);
        sum.bytes_by_label.extend(counts.bytes_by_label);
        sum.by_pair.extend(counts.by_pair);
    }

    for list in [&mut sum.by_metric, &mut sum.values_by_label, &mut sum.bytes_by_label, &mut sum.by_pair] {
        *list = top_by_count(std::mem::take(list), top);
    }
    Ok(sum)
}

fn top_by_count(list: Vec<(String, u64)>, top: usize) -> Vec<(String, u64)> {
    let mut sums: BTreeMap<String, u64> = BTreeMap::new();
    for (name, count) in list {
        *sums.entry(name).or_default() += count;
    }
    let mut list: Vec<_> = sums.into_iter().collect();
    // The sort is stable, so equal counts stay ordered by name.
    list.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    list.truncate(top);
    list
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn names_partial(names: &[&str], truncated: bool) -> Partial {
        let body = PartialBody::Names(names.iter().map(|name| (*name).to_owned()).collect());
        Partial { truncated, ..Partial::new(body) }
    }

    #[test]
    fn merges_names_and_reports_truncation() {
        let union =
            merge_names(vec![names_partial(&["b", "c"], false), names_partial(&["a", "b"], false)], 0)
                .unwrap();
        assert_eq!(union, LimitedList { items: vec!["a".into(), "b".into(), "c".into()], truncated: false });
        assert!(merge_names(vec![names_partial(&["a", "b"], false)], 1).unwrap().truncated);
        assert!(merge_names(vec![names_partial(&["a"], true)], 1).unwrap().truncated);
        assert!(merge_series(vec![names_partial(&["a"], false)], 0).is_err());
    }

    #[test]
    fn sums_counts_by_name() {
        let counts_partial = |list: &[(&str, u64)]| {
            let by_metric = list.iter().map(|(name, count)| ((*name).to_owned(), *count)).collect();
            Partial::new(PartialBody::Cardinality(CardinalityStats {
                series: 1,
                by_metric,
                ..CardinalityStats::default()
            }))
        };
        let sum = merge_cardinality(
            vec![counts_partial(&[("a", 2), ("b", 1)]), counts_partial(&[("b", 3), ("c", 1)])],
            2,
        )
        .unwrap();
        assert_eq!(sum.by_metric, [("b".to_owned(), 4), ("a".to_owned(), 2)]);
        assert_eq!(sum.series, 2);
    }

    proptest! {
        #[test]
        fn result_is_independent_of_partial_order(
            lists in proptest::collection::vec(proptest::collection::vec("[a-d]{1,2}", 0..6), 0..5),
            limit in 0u64..6,
        ) {
            let partials: Vec<_> = lists.iter().map(|list| Partial::new(PartialBody::Names(list.clone()))).collect();
            let mut reversed = partials.clone();
            reversed.reverse();
            prop_assert_eq!(merge_names(partials, limit).unwrap(), merge_names(reversed, limit).unwrap());
        }
    }
}
