//! Joins tag tables with catalog entries, and reduces the result to the labels that determine the tags.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use tricord_model::{Labels, METRIC_NAME, Signal, TagInterval, TagMapping, VERSION_LABEL, is_compatible};

use super::table::{KeyField, TagRow, TagTable};
use super::tag_labels;
use crate::catalog::{CatalogEntry, CatalogQuery, ResourceIdentity};

/// The labels that are preferred as keys. They have few values, and roll-ups of spans keep the service name.
const PREFERRED_KEY_LABELS: [&str; 3] = ["service.name", "service_name", "job"];
/// Estimated memory size of an interval without its values, and of one value.
const INTERVAL_BYTES: u64 = 64;
const VALUE_BYTES: u64 = 48;

/// The intervals of each label set. A label set that never has a tag has no intervals.
pub(super) type Timelines = BTreeMap<Labels, Vec<TagInterval>>;

/// One tag of a table.
pub(super) struct TagColumn {
    /// The label name, with the tag prefix.
    pub(super) label: String,
    table: Arc<TagTable>,
    index: usize,
}

impl TagColumn {
    /// Returns all tags of `table`.
    pub(super) fn list(table: &Arc<TagTable>) -> Vec<Self> {
        let column = |(index, label)| Self { label, table: table.clone(), index };
        tag_labels(table).enumerate().map(column).collect()
    }

    fn value(&self, resource: &ResourceIdentity, time_ms: i64) -> String {
        let row = self.table.find_row(resource, time_ms);
        row.and_then(|row| row.values.get(self.index)).cloned().unwrap_or_default()
    }
}

/// Returns the rows of `resource` in `range`, once for each table of `columns`.
fn find_rows<'a>(
    columns: &'a [TagColumn],
    resource: &'a ResourceIdentity,
    range: CatalogQuery,
) -> impl Iterator<Item = &'a [TagRow]> {
    let by_table = columns.chunk_by(|a, b| Arc::ptr_eq(&a.table, &b.table));
    by_table.map(move |columns| columns[0].table.find_rows(resource, range))
}

/// Returns whether any table of `columns` has a row for `resource` in `range`.
pub(super) fn has_rows(columns: &[TagColumn], resource: &ResourceIdentity, range: CatalogQuery) -> bool {
    find_rows(columns, resource, range).any(|rows| !rows.is_empty())
}

/// Returns a selected entry that has no row and lacks a key field, although the catalog joins it with a resource
/// that has both. The join then had several values for the field, or too many candidates.
pub(super) fn find_ambiguous_key<'a>(
    entries: &'a [CatalogEntry],
    is_selected: impl Fn(&CatalogEntry) -> bool,
    columns: &[TagColumn],
    range: CatalogQuery,
) -> Option<(&'a CatalogEntry, KeyField)> {
    let tables = columns.chunk_by(|a, b| Arc::ptr_eq(&a.table, &b.table)).map(|columns| &columns[0].table);
    let mut keys = tables.flat_map(|table| table.key_fields.iter().map(move |field| (table, *field)));
    keys.find_map(|(table, field)| {
        let mut tagged_scopes: HashMap<[&str; 2], BTreeSet<[&str; 3]>> = HashMap::new();
        let mut untagged = Vec::new();
        for entry in entries {
            let resource = &entry.resource;
            let join_key = match field {
                KeyField::Environment | KeyField::Namespace => [resource.service.as_str(), ""],
                KeyField::Service => [resource.pod.as_str(), ""],
                _ => [resource.instance.as_str(), resource.service.as_str()],
            };
            let scope =
                [&resource.environment, &resource.namespace, &resource.pod_namespace].map(String::as_str);
            let has_field = !field.value(resource).is_empty();
            let has_row = !table.find_rows(resource, range).is_empty();

            if has_field && has_row && !join_key[0].is_empty() {
                tagged_scopes.entry(join_key).or_default().insert(scope);
            } else if !has_field && !has_row && is_selected(entry) {
                untagged.push((entry, join_key, scope));
            }
        }

        untagged.into_iter().find_map(|(entry, join_key, scope)| {
            let mut others = tagged_scopes.get(&join_key)?.iter();
            let is_joined = others.any(|other| other.iter().zip(scope).all(|(a, b)| is_compatible(a, b)));
            is_joined.then_some((entry, field))
        })
    })
}

/// Estimates the memory size of the timelines of `entries`, without building them. It grows with the product
/// of a resource's label sets and its rows, which no other limit bounds.
pub(super) fn estimate_timeline_bytes(
    entries: &[CatalogEntry],
    columns: &[TagColumn],
    range: CatalogQuery,
) -> u64 {
    let count_intervals = |entry: &CatalogEntry| {
        let rows: usize = find_rows(columns, &entry.resource, range).map(<[TagRow]>::len).sum();
        // Each row may be preceded by a gap.
        2 * rows as u64 + 1
    };
    let intervals: u64 = entries.iter().map(count_intervals).sum();
    intervals.saturating_mul(INTERVAL_BYTES + columns.len() as u64 * VALUE_BYTES)
}

/// Builds the mapping of `columns` for `entries`, which all belong to one signal. Changes outside `range` are
/// omitted.
pub(super) fn build_mapping(
    entries: &[CatalogEntry],
    columns: &[TagColumn],
    range: CatalogQuery,
) -> TagMapping {
    let (mut timelines, named) = resolve_timelines(entries, columns, range);
    for (labels, timeline) in named {
        timelines.entry(labels).or_insert(timeline);
    }
    // Data without identity labels has no tags, even if all resources have the same tags.
    timelines.insert(Labels::empty(), Vec::new());
    let (key_labels, timelines) = reduce_keys(&timelines);
    TagMapping { names: columns.iter().map(|column| column.label.clone()).collect(), key_labels, timelines }
}

/// Returns the timelines of the entries without a metric name, and of those with one, such as `target_info`.
/// The name is not part of the keys, because functions drop it and series that differ only in the name must
/// still match each other. The caller decides conflicts in favor of the first result.
pub(super) fn resolve_timelines(
    entries: &[CatalogEntry],
    columns: &[TagColumn],
    range: CatalogQuery,
) -> (Timelines, Timelines) {
    let resolve = |is_named: bool| -> Timelines {
        let mut groups: BTreeMap<Labels, Vec<&CatalogEntry>> = BTreeMap::new();
        for entry in entries.iter().filter(|entry| entry.labels.get(METRIC_NAME).is_some() == is_named) {
            // The catalog keeps `version` on only one metric, so it cannot be matched on the others.
            let is_ignored =
                |name: &str| entry.signal == Signal::Metrics && [METRIC_NAME, VERSION_LABEL].contains(&name);
            groups.entry(entry.labels.filtered(|name| !is_ignored(name))).or_default().push(entry);
        }
        groups.into_iter().map(|(labels, group)| (labels, build_timeline(group, columns, range))).collect()
    };
    (resolve(false), resolve(true))
}

/// Returns the intervals of the entries of one label set. Each entry applies until the next one appears.
fn build_timeline(
    mut entries: Vec<&CatalogEntry>,
    columns: &[TagColumn],
    range: CatalogQuery,
) -> Vec<TagInterval> {
    entries.sort_by_key(|entry| entry.first_seen_ms);
    let mut times = BTreeSet::from([range.start_ms]);
    for entry in &entries {
        times.insert(entry.first_seen_ms);
        let rows = find_rows(columns, &entry.resource, range).flatten();
        times.extend(rows.flat_map(|row| [row.valid_from_ms, row.valid_to_ms]));
    }

    let mut timeline: Vec<TagInterval> = Vec::new();
    for time_ms in times.into_iter().filter(|time_ms| (range.start_ms..=range.end_ms).contains(time_ms)) {
        let current = entries.partition_point(|entry| entry.first_seen_ms <= time_ms).saturating_sub(1);
        let values: Vec<String> =
            columns.iter().map(|column| column.value(&entries[current].resource, time_ms)).collect();
        let from_ms = match timeline.last_mut() {
            Some(previous) if previous.values == values => continue,
            Some(previous) => {
                previous.to_ms = time_ms;
                time_ms
            }
            None => i64::MIN,
        };
        timeline.push(TagInterval { from_ms, to_ms: i64::MAX, values });
    }

    let has_tag = timeline.iter().flat_map(|interval| &interval.values).any(|value| !value.is_empty());
    if has_tag { timeline } else { Vec::new() }
}

/// Removes every label without which the remaining labels still determine the timeline, starting with those
/// that have the most values. Returns the remaining label names, the one with the most values first, and the
/// timelines that have tags.
fn reduce_keys(timelines: &Timelines) -> (Vec<String>, Timelines) {
    let mut values: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for (name, value) in timelines.keys().flat_map(Labels::iter) {
        values.entry(name).or_default().insert(value);
    }
    let mut names: Vec<(&str, usize)> = values.iter().map(|(name, values)| (*name, values.len())).collect();
    names.sort_by_key(|(name, count)| (PREFERRED_KEY_LABELS.contains(name), Reverse(*count)));

    let mut reduced: TimelineRefs<'_> =
        timelines.iter().map(|(labels, timeline)| (labels.clone(), timeline.as_slice())).collect();
    let mut required = Vec::new();
    for (name, count) in names {
        match remove_label(&reduced, name) {
            Some(smaller) => reduced = smaller,
            None => required.push((Reverse(count), name)),
        }
    }

    required.sort_unstable();
    let tagged = reduced.into_iter().filter(|(_, timeline)| !timeline.is_empty());
    (
        required.into_iter().map(|(_, name)| name.to_owned()).collect(),
        tagged.map(|(labels, timeline)| (labels, timeline.to_vec())).collect(),
    )
}

type TimelineRefs<'a> = BTreeMap<Labels, &'a [TagInterval]>;

/// Removes a label from all keys. Returns `None` if that would merge keys with different timelines.
fn remove_label<'a>(timelines: &TimelineRefs<'a>, removed: &str) -> Option<TimelineRefs<'a>> {
    let mut smaller: TimelineRefs<'a> = BTreeMap::new();
    for (labels, timeline) in timelines {
        let previous = smaller.insert(labels.filtered(|name| name != removed), *timeline);
        if previous.is_some_and(|previous| previous != *timeline) {
            return None;
        }
    }
    Some(smaller)
}
