//! Selects the series to import and rewrites their labels.

mod ha_replicas;

use tricord_model::protobuf::put;
use tricord_model::{METRIC_NAME, Matcher};

pub use ha_replicas::HaReplicas;

/// The series to import, and the changes to their labels.
#[derive(Clone, Debug, Default)]
pub struct SeriesFilter {
    /// A series is imported if its original labels match any selector, or if there are no selectors.
    pub selectors: Vec<Vec<Matcher>>,
    /// Names of labels to remove.
    pub dropped_names: Vec<String>,
    /// Labels to remove only if they have the given value.
    pub dropped_labels: Vec<(String, String)>,
    /// Labels to add. They replace existing labels with the same name.
    pub added_labels: Vec<(String, String)>,
    /// Returns the new value of an `le` or `quantile` label, if it differs.
    pub normalize_bound: Option<fn(&str) -> Option<String>>,
    /// Set if the server deduplicates HA pairs. It applies after all other changes.
    pub ha_replicas: Option<HaReplicas>,
}

impl SeriesFilter {
    /// Returns whether the selectors select a series.
    pub(crate) fn is_match(&self, labels: &[(&str, &str)]) -> bool {
        let matches = |matcher: &Matcher| matcher.matches(label_value(labels, &matcher.name));
        self.selectors.is_empty() || self.selectors.iter().any(|selector| selector.iter().all(matches))
    }

    /// Returns whether the series is selected. If so, appends its new labels to `out` as the label fields of
    /// a remote write `TimeSeries`. `kept` has further labels, which are neither matched nor changed.
    pub(crate) fn encode_labels(
        &mut self,
        labels: &[(&str, &str)],
        kept: &[(&str, &str)],
        out: &mut Vec<u8>,
    ) -> bool {
        if !self.is_match(labels) {
            return false;
        }

        let get = |name: &str| label_value(labels, name);
        let bound_name = if get(METRIC_NAME).ends_with("_bucket") { "le" } else { "quantile" };
        let bound = self.normalize_bound.and_then(|normalize| normalize(get(bound_name)));
        let mut result: Vec<(&str, &str)> = Vec::with_capacity(labels.len() + self.added_labels.len());
        for &(name, value) in labels {
            let is_removed = value.is_empty()
                || self.dropped_names.iter().any(|dropped| dropped == name)
                || self.dropped_labels.iter().any(|dropped| dropped.0 == name && dropped.1 == value)
                || self.added_labels.iter().any(|added| added.0 == name);
            if !is_removed {
                result.push((name, bound.as_deref().filter(|_| name == bound_name).unwrap_or(value)));
            }
        }
        result.extend(self.added_labels.iter().map(|(name, value)| (name.as_str(), value.as_str())));
        result.extend_from_slice(kept);
        if self.ha_replicas.as_mut().is_some_and(|replicas| !replicas.remove_label(&mut result)) {
            return false;
        }
        result.sort_unstable();

        let mut label = Vec::new();
        for (name, value) in result {
            label.clear();
            put::bytes(1, name.as_bytes(), &mut label);
            put::bytes(2, value.as_bytes(), &mut label);
            put::bytes(1, &label, out);
        }
        true
    }
}

/// Returns the value of a label, which is empty if the label is missing.
pub(crate) fn label_value<'a>(labels: &[(&str, &'a str)], name: &str) -> &'a str {
    labels.iter().find(|label| label.0 == name).map_or("", |label| label.1)
}
