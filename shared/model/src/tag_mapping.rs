//! The tags of one query, resolved for the label sets of one signal.
//!
//! The query engine builds a [`TagMapping`] from the tag tables and the resource catalog, and sends it to the
//! data nodes with the query. They treat the tags like stored labels. A stored label with the name of a tag
//! takes precedence, so that the results of recording rules keep the tags that they were grouped by.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::labels::Labels;
use crate::matcher::{MatchOp, Matcher};

/// The prefix that turns the name of a table's column into a label name.
pub const TAG_PREFIX: &str = "tag_";
/// The suffix of a table's info metric, `tag_NAME_info`.
const INFO_SUFFIX: &str = "_info";

/// Labels with which kube-state-metrics names a workload. A workload usually has the name of its service.
pub const WORKLOAD_LABELS: [&str; 3] = ["deployment", "statefulset", "daemonset"];
/// The label with the name of the workload in a [`workload_key`].
const WORKLOAD_KEY_LABEL: &str = "__workload__";

/// Returns the key in [`TagMapping::timelines`] for the series of `job` about a workload. With an empty
/// `namespace`, the key applies to all namespaces that have no key of their own.
#[must_use]
pub fn workload_key(job: &str, namespace: &str, name: &str) -> Labels {
    Labels::from_pairs([(WORKLOAD_KEY_LABEL, name), ("job", job), ("namespace", namespace)])
}

/// Returns the name of the info metric of the table `table`.
#[must_use]
pub fn tag_info_metric(table: &str) -> String {
    format!("{TAG_PREFIX}{table}{INFO_SUFFIX}")
}

/// Returns the metric name that `matchers` require, if it has the form of a table's info metric.
#[must_use]
pub fn selected_tag_info_metric(matchers: &[Matcher]) -> Option<&str> {
    let is_name = |matcher: &&Matcher| matcher.op == MatchOp::Equal && matcher.name == crate::METRIC_NAME;
    let name = matchers.iter().find(is_name)?.value.as_str();
    (name.starts_with(TAG_PREFIX) && name.ends_with(INFO_SUFFIX)).then_some(name)
}

/// The tag values of a resource during `[from_ms, to_ms)`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TagInterval {
    /// The start, or `i64::MIN` for a resource's first interval.
    pub from_ms: i64,
    /// The end, or `i64::MAX` for a resource's last interval.
    pub to_ms: i64,
    /// One value for each of [`TagMapping::names`]. An empty value means that the tag is not set.
    pub values: Vec<String>,
}

/// Maps label sets to their tags over time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TagMapping {
    /// The label names of the tags, including [`TAG_PREFIX`].
    pub names: Vec<String>,
    /// The stored labels that determine the tags.
    pub key_labels: Vec<String>,
    /// The intervals of each combination of key labels and of each [`workload_key`], in time order and without
    /// gaps. Keys that never have a tag are omitted.
    pub timelines: BTreeMap<Labels, Vec<TagInterval>>,
}

impl TagMapping {
    /// Returns whether `name` is one of the tags.
    #[must_use]
    pub fn is_tag(&self, name: &str) -> bool {
        self.names.iter().any(|tag| tag == name)
    }

    /// Returns the intervals of a label set, or none if it never has a tag.
    #[must_use]
    pub fn timeline(&self, labels: &Labels) -> &[TagInterval] {
        if let Some(name) = WORKLOAD_LABELS.iter().find_map(|label| labels.get(label)) {
            let [job, namespace] = ["job", "namespace"].map(|label| labels.get(label).unwrap_or_default());
            let find = |namespace: &str| self.timelines.get(&workload_key(job, namespace, name));
            if let Some(timeline) = find(namespace).or_else(|| find("")) {
                return timeline;
            }
        }

        let key = labels.filtered(|name| self.key_labels.iter().any(|label| label == name));
        self.timelines.get(&key).map_or(&[], Vec::as_slice)
    }

    /// Returns `labels` with the tags that they have at `time_ms`.
    #[must_use]
    pub fn labels_at(&self, labels: &Labels, time_ms: i64) -> Labels {
        match self.timeline(labels).iter().rfind(|interval| interval.from_ms <= time_ms) {
            Some(interval) => self.add_tags(labels, interval),
            None => labels.clone(),
        }
    }

    /// Returns each tagged form of `labels` that satisfies the tag matchers among `matchers`, with the time
    /// range in milliseconds in which it applies. The other matchers are ignored.
    #[must_use]
    pub fn matching_versions(&self, labels: &Labels, matchers: &[Matcher]) -> Vec<(Labels, Range<i64>)> {
        let version =
            |interval: &TagInterval| (self.add_tags(labels, interval), interval.from_ms..interval.to_ms);
        let mut versions: Vec<_> = self.timeline(labels).iter().map(version).collect();
        if versions.is_empty() {
            versions.push((labels.clone(), i64::MIN..i64::MAX));
        }
        versions.retain(|(tagged, _)| self.satisfies(tagged, matchers));
        versions
    }

    /// Returns whether labels with tags satisfy the tag matchers among `matchers`.
    #[must_use]
    pub fn satisfies(&self, tagged: &Labels, matchers: &[Matcher]) -> bool {
        let mut tag_matchers = matchers.iter().filter(|matcher| self.is_tag(&matcher.name));
        tag_matchers.all(|matcher| matcher.matches(tagged.get(&matcher.name).unwrap_or_default()))
    }

    /// Returns `matchers` without those on tags.
    #[must_use]
    pub fn without_tags(&self, matchers: &[Matcher]) -> Vec<Matcher> {
        matchers.iter().filter(|matcher| !self.is_tag(&matcher.name)).cloned().collect()
    }

    /// Returns disjoint selectors on stored labels that together select at least the series that satisfy
    /// `matchers` at any time. They let an index skip most other series.
    #[must_use]
    pub fn preselect(&self, matchers: &[Matcher]) -> Vec<Vec<Matcher>> {
        let mut tagged = self.without_tags(matchers);
        let required = matchers
            .iter()
            .filter(|matcher| !matcher.matches_empty())
            .find_map(|matcher| Some((self.names.iter().position(|name| *name == matcher.name)?, matcher)));
        let Some((index, required)) = required else { return vec![tagged] };
        let mut stored = tagged.clone();
        stored.push(required.clone());
        let is_match =
            |interval: &TagInterval| interval.values.get(index).is_some_and(|value| required.matches(value));
        let matching = self.timelines.iter().filter(|(_, timeline)| timeline.iter().any(is_match));
        let (workloads, keys): (Vec<&Labels>, Vec<&Labels>) =
            matching.map(|(key, _)| key).partition(|key| key.get(WORKLOAD_KEY_LABEL).is_some());

        let mut selectors = vec![stored];
        tagged.push(Matcher::equal(&required.name, ""));

        // The key labels do not determine the tags of a job that reports on workloads.
        let jobs: BTreeSet<&str> = workloads.iter().map(|key| key.get("job").unwrap_or_default()).collect();
        for job in jobs {
            selectors.push([tagged.as_slice(), &[Matcher::equal("job", job)]].concat());
            tagged.extend(Matcher::new("job", MatchOp::NotEqual, job).ok());
        }
        if keys.is_empty() {
            return selectors;
        }

        tagged.extend(self.key_labels.iter().filter_map(|name| Matcher::covering(name, &keys)));
        selectors.push(tagged);
        selectors
    }

    /// Returns the times at which any tag changes, in milliseconds.
    #[must_use]
    pub fn change_times(&self) -> BTreeSet<i64> {
        let later_intervals = self.timelines.values().flat_map(|timeline| timeline.iter().skip(1));
        later_intervals.map(|interval| interval.from_ms).collect()
    }

    /// Returns the nonempty values that the tag `name` has at any time.
    #[must_use]
    pub fn values(&self, name: &str) -> BTreeSet<String> {
        let Some(index) = self.names.iter().position(|tag| tag == name) else { return BTreeSet::new() };
        let values = self.timelines.values().flatten().filter_map(|interval| interval.values.get(index));
        values.filter(|value| !value.is_empty()).cloned().collect()
    }

    fn add_tags(&self, labels: &Labels, interval: &TagInterval) -> Labels {
        let tags = self.names.iter().zip(&interval.values).map(|(name, value)| (&**name, &**value));
        // The last value of a name wins, which gives stored labels precedence.
        Labels::from_pairs(tags.chain(labels.iter()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn example() -> TagMapping {
        let interval = |from_ms, to_ms, team: &str| TagInterval { from_ms, to_ms, values: vec![team.into()] };
        let cart = vec![interval(i64::MIN, 10, "shop"), interval(10, i64::MAX, "pay")];
        let web = vec![interval(i64::MIN, i64::MAX, "shop")];
        let key = |job| Labels::from_pairs([("job", job)]);
        let timelines = BTreeMap::from([(key("cart"), cart), (key("web.1"), web)]);
        TagMapping { names: vec!["tag_team".into()], key_labels: vec!["job".into()], timelines }
    }

    #[test]
    fn adds_the_tags_of_the_time_unless_they_are_stored() {
        let team = |pairs: &[(&str, &str)], time_ms| {
            let tagged = example().labels_at(&Labels::from_pairs(pairs.iter().copied()), time_ms);
            tagged.get("tag_team").unwrap_or_default().to_owned()
        };
        assert_eq!(team(&[("job", "cart"), ("path", "/")], 9), "shop");
        assert_eq!(team(&[("job", "cart")], 10), "pay");
        assert_eq!(team(&[("job", "db")], 10), "");
        assert_eq!(team(&[("job", "cart"), ("tag_team", "stored")], 10), "stored");
    }

    #[test]
    fn preselects_stored_labels_and_tagged_keys() {
        let check = |op, value, expected: &[&[&str]]| {
            let selectors = example().preselect(&[Matcher::new("tag_team", op, value).unwrap()]);
            let values = |selector: &Vec<Matcher>| selector.iter().map(|m| m.value.clone()).collect();
            let actual: Vec<Vec<String>> = selectors.iter().map(values).collect();
            assert_eq!(actual, expected);
        };
        check(MatchOp::Equal, "shop", &[&["shop"], &["", r"cart|web\.1"]]);
        check(MatchOp::Equal, "other", &[&["other"]]);
        check(MatchOp::NotEqual, "shop", &[&[]]);
    }
}
