//! The external labels of Thanos blocks, which identify the server that produced a block.
//!
//! They are stored in `meta.json` and not in the series, so two clusters or replicas can have equal series.

use std::collections::{BTreeMap, BTreeSet};

use tricord_model::Labels;

use crate::error::Error;
use crate::filter::SeriesFilter;

/// The external labels of a block. The set is empty for Prometheus' own blocks.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ExternalLabels(BTreeMap<String, String>);

impl ExternalLabels {
    /// Omits empty labels, and internal ones such as Mimir's `__compactor_shard_id__`.
    pub(super) fn new(mut labels: BTreeMap<String, String>) -> Self {
        labels.retain(|name, value| !name.starts_with("__") && !value.is_empty());
        Self(labels)
    }

    pub(super) fn to_labels(&self) -> Labels {
        Labels::from_pairs(self.0.iter().map(|(name, value)| (name.as_str(), value.as_str())))
    }

    /// Returns whether `filter` can select a series that has these labels.
    pub(super) fn may_match(&self, filter: &SeriesFilter) -> bool {
        filter.selectors.is_empty()
            || filter.selectors.iter().any(|selector| {
                selector
                    .iter()
                    .all(|matcher| self.get(&matcher.name).is_none_or(|value| matcher.matches(value)))
            })
    }

    /// Calls `consume` with the labels of `series` and the external labels, in no particular order.
    ///
    /// As in Thanos, an external label takes precedence. The series' own label gets the prefix `exported_`, so
    /// that series that differ only in that label stay separate.
    pub(super) fn with_series<T>(
        &self,
        series: &[(&str, &str)],
        consume: impl FnOnce(&[(&str, &str)]) -> T,
    ) -> T {
        if self.0.is_empty() {
            return consume(series);
        }

        let mut labels: Vec<(&str, &str)> =
            self.0.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        labels.extend(series.iter().copied().filter(|label| self.get(label.0).is_none()));

        let mut exported: Vec<(String, &str)> = Vec::new();
        for &(name, value) in series {
            if self.get(name).is_none_or(|external| external == value) {
                continue;
            }
            let mut name = name.to_owned();
            while labels.iter().any(|label| label.0 == name) || exported.iter().any(|label| label.0 == name) {
                name.insert_str(0, "exported_");
            }
            exported.push((name, value));
        }

        labels.extend(exported.iter().map(|(name, value)| (name.as_str(), *value)));
        consume(&labels)
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }
}

/// Returns a warning for each external label that `filter` removes although it has several values in `sources`.
///
/// # Errors
/// If `filter` replaces such a label without also removing it, which is rarely intended.
pub(super) fn check_merged_sources<'a>(
    sources: impl Iterator<Item = &'a ExternalLabels>,
    filter: &SeriesFilter,
) -> Result<Vec<String>, Error> {
    let mut values_by_name: BTreeMap<&String, BTreeSet<&String>> = BTreeMap::new();
    for (name, value) in sources.flat_map(|labels| &labels.0) {
        values_by_name.entry(name).or_default().insert(value);
    }

    let mut warnings = Vec::new();
    for (name, values) in values_by_name {
        let mut values = values.into_iter();
        let (Some(first), Some(second)) = (values.next(), values.next()) else { continue };
        let merge = format!(
            "merges the series of blocks with {name}={first:?} and {name}={second:?}; to skip the \
             latter, add --match '{{{name}!={second:?}}}'"
        );

        if filter.dropped_names.contains(name) {
            warnings.push(format!("--drop-label {name} {merge}"));
        } else if filter.added_labels.iter().any(|label| label.0 == *name) {
            return Err(Error::Unsupported(format!(
                "--label {name} {merge}; to merge them anyway, add --drop-label {name}"
            )));
        }
    }
    Ok(warnings)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(series: &[(&str, &str)], expected: &str) {
        let pairs = [("site", "eu"), ("empty", ""), ("__compactor_shard_id__", "1_of_2")];
        let external =
            ExternalLabels::new(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).into());

        let mut labels: Vec<String> = external.with_series(series, |labels| {
            labels.iter().map(|(name, value)| format!("{name}={value}")).collect()
        });
        labels.sort();
        assert_eq!(labels.join(" "), expected);
    }

    #[test]
    fn external_label_takes_precedence_without_merging_series() {
        check(&[("job", "a")], "job=a site=eu");
        check(&[("empty", "a"), ("site", "eu")], "empty=a site=eu");
        check(&[("site", "a")], "exported_site=a site=eu");
        check(&[("exported_site", "a"), ("site", "b")], "exported_exported_site=b exported_site=a site=eu");
    }
}
