//! Builds the stored labels of a scraped series from its exposed labels and the labels of its target.

use std::sync::Arc;

use tricord_model::{Labels, METRIC_NAME};
use tricord_relabel::{LabelSet, relabel};
use tricord_scrape_targets::{ActiveTarget, ScrapeSettings};

use crate::decode::exposition::{normalize_buckets, parse_series};
use crate::decode::labels::truncate_for_message;

/// Everything that determines the labels of a target's series.
#[derive(Clone, Debug)]
pub(super) struct SeriesLabeler {
    pub(super) target: Arc<ActiveTarget>,
    pub(super) settings: Arc<ScrapeSettings>,
    /// Whether `le` and `quantile` are written as Prometheus 3 writes them.
    pub(super) normalizes_buckets: bool,
}

impl SeriesLabeler {
    /// Returns the labels for an exposed series, or `None` if `metric_relabel_configs` drops it.
    pub(super) fn series_labels(&self, series: &[u8]) -> Result<Option<Labels>, String> {
        let exposed = parse_series(series)?.into_iter();
        let mut labels: LabelSet = exposed.map(|(name, value)| (name.into(), value.into())).collect();
        if self.normalizes_buckets {
            normalize_buckets(&mut labels);
        }
        add_target_labels(&mut labels, &self.target.target.labels, self.settings.honor_labels);
        labels.retain(|_, value| !value.is_empty());
        if !relabel(&self.settings.metric_relabel, &mut labels) || labels.is_empty() {
            return Ok(None);
        }
        self.check_limits(&labels)?;
        Ok(Some(Labels::from_pairs(labels.iter().map(|(name, value)| (name.as_str(), value.as_str())))))
    }

    /// Returns the sorted labels of a series that describes the scrape itself, such as `up`.
    pub(super) fn report_labels<'a>(&'a self, name: &'a str) -> Vec<(&'a str, &'a str)> {
        let labels = self.target.target.labels.iter();
        let mut pairs: Vec<_> = labels.map(|(name, value)| (name.as_str(), value.as_str())).collect();
        pairs.insert(pairs.partition_point(|(name, _)| *name < METRIC_NAME), (METRIC_NAME, name));
        pairs
    }

    fn check_limits(&self, labels: &LabelSet) -> Result<(), String> {
        let metric = labels.get(METRIC_NAME).ok_or("metric_relabel_configs removed the metric name")?;
        let settings = &self.settings;
        let longest_name = labels.keys().map(String::len).max().unwrap_or(0);
        let longest_value = labels.values().map(String::len).max().unwrap_or(0);
        for (setting, limit, actual) in [
            ("label_limit", settings.label_limit, labels.len()),
            ("label_name_length_limit", settings.label_name_length_limit, longest_name),
            ("label_value_length_limit", settings.label_value_length_limit, longest_value),
        ] {
            if limit > 0 && actual > limit {
                let metric = truncate_for_message(metric);
                return Err(format!(
                    "{setting} exceeded (metric: {metric}, actual: {actual}, limit: {limit})"
                ));
            }
        }
        Ok(())
    }
}

/// Adds the target's labels. In a conflict, the exposed label either wins or gets the prefix `exported_`.
fn add_target_labels(labels: &mut LabelSet, target: &LabelSet, honor_labels: bool) {
    let mut conflicts = Vec::new();
    for (name, value) in target {
        if honor_labels && labels.contains_key(name) {
            continue;
        }
        let exposed = labels.insert(name.clone(), value.clone());
        conflicts.extend(exposed.filter(|value| !value.is_empty()).map(|value| (name.clone(), value)));
    }
    conflicts.sort_by_key(|(name, _)| name.len());
    for (mut name, value) in conflicts {
        while labels.get(&name).is_some_and(|existing| !existing.is_empty()) {
            name.insert_str(0, "exported_");
        }
        labels.insert(name, value);
    }
}
