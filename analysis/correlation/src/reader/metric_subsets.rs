//! Reads the long timelines of only some series of the health metrics.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use tricord_api::types::entities::EntityKind;
use tricord_engine::Error;
use tricord_engine::catalog::CatalogEntry;
use tricord_model::text::{format_label, quote};
use tricord_model::{Labels, METRIC_NAME, Signal};

use super::health_metrics::MetricQuery;
use super::{MetricSeries, SystemReader, host_name};
use crate::resource::{ServiceId, any_of};

/// The most values in one matcher, which bounds its size and the memory of its query.
const MAX_VALUES: usize = 100;
/// The labels that select the series of a process, in order of preference. All exporters agree on the name of a pod.
const PROCESS_LABELS: [&str; 6] = ["pod", "k8s_pod_name", "instance", "host_name", "node", "job"];

/// Returns alternative matchers that select at least the series with one of some label sets.
fn build_matchers<'a>(label_sets: impl Iterator<Item = &'a Labels>) -> Vec<String> {
    let mut values: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for labels in label_sets {
        let preferred = PROCESS_LABELS.into_iter().find_map(|name| Some((name, labels.get(name)?)));
        let any_other = || labels.iter().filter(|(name, _)| *name != METRIC_NAME).last();
        let Some((name, value)) = preferred.or_else(any_other) else {
            return vec![String::new()];
        };
        values.entry(name).or_default().insert(value);
    }

    let mut matchers = Vec::new();
    for (name, values) in values {
        matchers.extend(Vec::from_iter(values).chunks(MAX_VALUES).map(|batch| match batch {
            [only] => format!("{}={}", format_label(name), quote(only)),
            _ => format!("{}=~{}", format_label(name), any_of(batch)),
        }));
    }
    matchers
}

impl SystemReader<'_> {
    /// Reads series that another reader has returned, in the steps of this one.
    #[tricord_runtime::boxed_future]
    pub async fn read_again(&self, series: &[MetricSeries]) -> Result<Vec<MetricSeries>, Error> {
        let mut all = Vec::new();
        let queries = series.chunk_by(|a, b| Arc::ptr_eq(&a.definition, &b.definition));
        for wanted in Vec::from_iter(queries) {
            let identities = Vec::from_iter(wanted.iter().map(MetricSeries::identity_labels));
            let mut missing: HashSet<&Labels> = wanted.iter().map(|one| &one.labels).collect();
            for matchers in build_matchers(identities.iter()) {
                let query = MetricQuery::new(Arc::clone(&wanted[0].definition), &wanted[0].metric, &matchers);
                let found = self.read_metrics(vec![query], true).await?;
                all.extend(found.into_iter().filter(|one| missing.remove(&one.labels)));
            }
        }
        Ok(all)
    }

    /// Returns the defined metrics of the processes of some services, of their hosts, and of all other kinds of entity.
    #[tricord_runtime::boxed_future]
    pub(super) async fn read_metrics_of(
        &self,
        services: &BTreeSet<ServiceId>,
    ) -> Result<Vec<MetricSeries>, Error> {
        let entries = self.directory.entries();
        let is_own = |entry: &CatalogEntry| services.contains(&ServiceId::from(&entry.resource));
        let hosts: BTreeSet<&str> =
            entries.iter().filter(|entry| is_own(entry)).map(|entry| host_name(&entry.resource)).collect();

        let measured = Vec::from_iter(
            entries.iter().filter(|entry| entry.signal == Signal::Metrics && !entry.is_span_metrics()),
        );
        let of_services =
            build_matchers(measured.iter().filter(|entry| is_own(entry)).map(|entry| &entry.labels));
        let on_hosts = Vec::from_iter(
            measured
                .iter()
                .filter(|entry| hosts.contains(host_name(&entry.resource)))
                .map(|entry| entry.labels.filtered(|name| !name.contains("pod"))),
        );
        let of_hosts = build_matchers(on_hosts.iter());
        let unrestricted = vec![String::new()];

        let mut queries = Vec::new();
        for definition in &self.definitions.metrics {
            let alternatives = match definition.entity {
                EntityKind::Service if definition.address_labels.is_empty() => &of_services,
                EntityKind::Host => &of_hosts,
                _ => &unrestricted,
            };
            queries.extend(alternatives.iter().flat_map(|matchers| self.list_queries(definition, matchers)));
        }

        let mut series = self.read_metrics(queries, true).await?;
        let mut seen = HashSet::new();
        series.retain(|one| {
            seen.insert((one.definition.title.clone(), one.metric.clone(), one.labels.clone()))
        });
        Ok(series)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matchers_never_select_the_recorded_metric_name() {
        let labels = Labels::from_pairs([(METRIC_NAME, "kube_pod_info")]);
        assert_eq!(build_matchers([&labels].into_iter()), [""]);
    }
}
