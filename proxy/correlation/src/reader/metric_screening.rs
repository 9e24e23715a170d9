//! Reads the long timelines of only those health metrics that a cheaper query has selected.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use tricord_api::types::entities::{EntityId, EntityKind, MetricRole};
use tricord_model::Labels;
use tricord_model::text::format_label;
use tricord_proxy_engine::Error;

use super::health_metrics::MetricQuery;
use super::request_metrics::MAX_PATTERN_BYTES;
use super::{MetricSeries, SystemReader, Timeline};
use crate::definitions::HarmfulDirection;
use crate::resource::any_of;

/// The most series in one query, which bounds its memory and the length of its matchers.
const BATCH_SERIES: usize = 200;
/// The number of values that are compared from the baseline, and from the window.
const SAMPLED_STEPS: usize = 2;

/// Returns matchers that select at least these series of one query.
fn build_matchers(series: &[MetricSeries]) -> String {
    let names =
        series[0].labels.iter().map(|(name, _)| name).filter(|name| series[0].is_identity_label(name));
    let matchers = names.filter_map(|name| {
        let values: BTreeSet<&str> =
            series.iter().map(|one| one.labels.get(name).unwrap_or_default()).collect();
        let pattern = any_of(values);
        (pattern.len() <= MAX_PATTERN_BYTES).then(|| format!("{}=~{pattern}", format_label(name)))
    });
    Vec::from_iter(matchers).join(", ")
}

/// Returns the entities with a metric whose worst value in the window is clearly worse than its best in the baseline.
fn find_changed(sampled: &[MetricSeries]) -> HashSet<EntityId> {
    let sign =
        |series: &MetricSeries| if series.definition.harmful == HarmfulDirection::Rise { 1.0 } else { -1.0 };
    let best = |series: &MetricSeries| {
        series.values[..SAMPLED_STEPS].iter().fold(f64::NAN, |best, value| best.min(value * sign(series)))
    };

    let mut pooled: HashMap<(&EntityId, &str), f64> = HashMap::new();
    for series in sampled {
        let known = pooled.entry((&series.entity, &series.definition.title)).or_insert(f64::NAN);
        *known = known.min(best(series));
    }

    let has_changed = |series: &&MetricSeries| {
        let references = [best(series), pooled[&(&series.entity, series.definition.title.as_str())]];
        let normal = references.into_iter().find(|value| !value.is_nan()).unwrap_or(0.0);
        series.values[SAMPLED_STEPS..].iter().any(|value| match series.definition.role {
            MetricRole::Expiry => *value <= 0.0,
            _ => value * sign(series) - normal >= series.definition.min_change / 2.0,
        })
    };
    sampled.iter().filter(has_changed).map(|series| series.entity.clone()).collect()
}

impl SystemReader<'_> {
    /// Reads series that another reader has returned, in the steps of this one.
    #[tricord_runtime::boxed_future]
    pub async fn read_again(&self, series: &[MetricSeries]) -> Result<Vec<MetricSeries>, Error> {
        let mut all = Vec::new();
        let queries =
            series.chunk_by(|a, b| Arc::ptr_eq(&a.definition, &b.definition) && a.metric == b.metric);
        let batches = Vec::from_iter(queries.flat_map(|series| series.chunks(BATCH_SERIES)));
        for batch in batches {
            let query =
                MetricQuery::new(Arc::clone(&batch[0].definition), &batch[0].metric, &build_matchers(batch));
            let found = self.read_metrics(vec![query], true).await?;

            let wanted: HashSet<&Labels> = batch.iter().map(|one| &one.labels).collect();
            all.extend(found.into_iter().filter(|one| wanted.contains(&one.labels)));
        }
        Ok(all)
    }

    /// Returns the series of all defined metrics, except for the services and hosts whose metrics are the same in the first
    /// and the last segment.
    #[tricord_runtime::boxed_future]
    pub(crate) async fn read_changed_metrics(&self) -> Result<Vec<MetricSeries>, Error> {
        let mut timeline = Timeline::default();
        for segment in self.timeline.segments.iter().filter(|segment| segment.has_own_series) {
            timeline.push(segment.period, 1, SAMPLED_STEPS as i64, 0);
        }
        let mut sampled = self.with_timeline(self.session, &timeline).read_health_metrics().await?;

        let changed = find_changed(&sampled);
        sampled.retain(|one| {
            changed.contains(&one.entity)
                || !matches!(one.entity.kind, EntityKind::Service | EntityKind::Host)
        });
        self.read_again(&sampled).await
    }
}
