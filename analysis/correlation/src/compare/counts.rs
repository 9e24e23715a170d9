//! Numbers of spans or log lines by attribute and value.

use std::collections::{BTreeMap, BTreeSet};

use tricord_traceql::value::Value;

/// The number of spans or lines with each value of one attribute. Log labels are [`Value::Text`].
pub(super) type ValueCounts = BTreeMap<Value<'static>, u64>;

/// The approximate memory usage of one entry of [`ValueCounts`], without its text.
const ENTRY_BYTES: usize = 64;

/// The counts of all attributes of some spans or lines.
#[derive(Debug, Default)]
pub(super) struct AttributeCounts {
    /// The number of spans or lines.
    pub(super) total: u64,
    pub(super) attributes: BTreeMap<String, ValueCounts>,
    /// The attributes whose counts are unknown because a query exceeded a limit.
    pub(super) uncounted: BTreeSet<String>,
}

impl AttributeCounts {
    /// Adds `count` occurrences of a value. An empty string is equivalent to a missing attribute.
    pub(super) fn add(&mut self, attribute: String, value: Value<'static>, count: u64) {
        if value != Value::text("") {
            *self.attributes.entry(attribute).or_default().entry(value).or_default() += count;
        }
    }

    /// Removes a subset. Counts stop at 0, because data can be written or deleted between two queries.
    pub(super) fn subtract(&mut self, subset: &Self) {
        self.total = self.total.saturating_sub(subset.total);
        self.uncounted.extend(subset.uncounted.iter().cloned());
        for (name, values) in &mut self.attributes {
            let Some(removed) = subset.attributes.get(name) else { continue };
            for (value, count) in values {
                *count = count.saturating_sub(removed.get(value).copied().unwrap_or(0));
            }
        }
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        let entry_bytes = |value: &Value<'static>| match value {
            Value::Text(text) => ENTRY_BYTES + text.len(),
            _ => ENTRY_BYTES,
        };
        self.attributes.values().flat_map(BTreeMap::keys).map(entry_bytes).sum::<usize>() as u64
    }
}

/// Returns whether an attribute has a different value almost every time that it occurs, as IDs do.
pub(super) fn is_nearly_unique(distinct_values: usize, occurrences: u64) -> bool {
    distinct_values as f64 > 0.9 * occurrences as f64
}
