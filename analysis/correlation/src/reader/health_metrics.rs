//! Reads the metrics that show the health of entities, such as CPU usage and lock waits.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::{StreamExt, TryStreamExt, stream};
use tricord_api::types::entities::{EntityId, EntityKind, MetricRole};
use tricord_engine::Error;
use tricord_engine::catalog::ResourceIdentity;
use tricord_model::text::{format_label, is_plain_metric, quote};
use tricord_model::{Labels, METRIC_NAME, Signal, identity_names, is_compatible, is_identity_name};

use super::directory::{is_loopback, split_address};
use super::rare_samples::add_longer_ranges;
use super::{
    Operation, PeerSystem, QUERY_CONCURRENCY, SystemReader, host_entity, host_name, service_entity,
    workload_name,
};
use crate::definitions::MetricDefinition;
use crate::period::REPORT_INTERVAL_MS;
use crate::resource::{ResourceId, ServiceId};
use crate::wording::describe_entity;

/// A gauge keeps its value for this long after its last sample.
const LOOKBACK_MS: i64 = 150_000;
/// The most metrics without a definition that are read.
const MAX_UNDEFINED_METRICS: usize = 200;
/// Series with these name parts describe the collection of metrics, or are not measurements.
const IGNORED_SUFFIXES: [&str; 6] =
    ["_bucket", "_sum", "_info", "_created", "_time_seconds", "_timestamp_seconds"];
const IGNORED_PREFIXES: [&str; 3] = ["scrape_", "ALERTS", "traces_"];

type MetricSelector<'a> = dyn Fn(&MetricDefinition) -> Option<String> + Sync + 'a;

/// The query for one name of a definition.
pub(super) struct MetricQuery {
    definition: Arc<MetricDefinition>,
    pub(super) name: Arc<str>,
    pub(super) text: String,
}

impl MetricQuery {
    pub(super) fn new(definition: Arc<MetricDefinition>, name: &str, matchers: &str) -> Self {
        Self {
            text: definition.expand(name, identity_names(Signal::Metrics), matchers),
            name: name.into(),
            definition,
        }
    }
}

/// One series of a metric definition.
#[derive(Clone, Debug)]
pub struct MetricSeries {
    /// The definition that selected the series.
    pub definition: Arc<MetricDefinition>,
    /// Whether the definition comes from the definitions file, and not from the name of the metric.
    pub(crate) is_defined: bool,
    /// The metric name.
    pub metric: Arc<str>,
    /// The entity that the series describes.
    pub entity: EntityId,
    /// The process that the series is about, or the exporter of another kind of entity.
    pub process: ResourceId,
    /// The labels of the series.
    pub labels: Labels,
    /// One value for each step of the timeline. NaN marks a step without a value.
    pub values: Vec<f64>,
}

/// Returns the value of the first of `names` that is set, or an empty string.
pub(super) fn first_label<'a>(labels: &'a Labels, names: &[String]) -> &'a str {
    names.iter().find_map(|name| labels.get(name)).unwrap_or_default()
}

/// Formats labels as PromQL matchers without braces.
pub(super) fn format_matchers(labels: &Labels) -> String {
    let matchers = labels.iter().map(|(name, value)| format!("{}={}", format_label(name), quote(value)));
    matchers.collect::<Vec<_>>().join(", ")
}

impl MetricSeries {
    fn is_identity_label(&self, name: &str) -> bool {
        is_identity_name(Signal::Metrics, name) || self.definition.name_labels.iter().any(|own| own == name)
    }

    pub(super) fn identity_labels(&self) -> Labels {
        self.labels.filtered(|name| self.is_identity_label(name))
    }

    /// Returns the address or URL that a probe tests, if the series is the result of one.
    pub fn probed_address(&self) -> Option<&str> {
        Some(first_label(&self.labels, &self.definition.address_labels)).filter(|address| !address.is_empty())
    }

    /// Returns the address of an availability probe for use in a text, without its user and password.
    pub fn describe_probe(&self) -> Option<String> {
        let address = self.probed_address().filter(|_| self.definition.role == MetricRole::Up)?;
        let (scheme, rest) = address.split_at(address.find("://").map_or(0, |index| index + 3));
        let authority = rest.split('/').next().unwrap_or(rest);
        let host_start = authority.rfind('@').map_or(0, |index| index + 1);
        Some(format!("{scheme}{}", rest.split_at(host_start).1))
    }

    /// Returns the advice of the definition, for the probed address or else the entity.
    pub fn next_step(&self) -> String {
        let name = self.describe_probe().unwrap_or_else(|| self.entity.name.clone());
        self.definition.next_step.replace("$name", &name)
    }

    /// Returns the value of the last step, if it has one.
    pub fn last_value(&self) -> Option<f64> {
        self.values.last().copied().filter(|value| !value.is_nan())
    }

    /// Returns the labels that distinguish the series of one process, such as a memory pool or a mount point.
    pub fn detail_labels(&self) -> Labels {
        self.labels.filtered(|name| !self.is_identity_label(name))
    }

    /// Describes the metric and its entity, as in `the disk utilization {mountpoint="/"} of host web-1`. For the
    /// time until something expires, it describes that thing.
    pub fn describe(&self) -> String {
        let details = self.detail_labels();
        let details = if details.is_empty() { String::new() } else { format!(" {details}") };
        let title = &self.definition.title;
        let expiring = title.strip_prefix("time until the ").and_then(|rest| rest.strip_suffix(" expires"));
        format!("the {}{details} of {}", expiring.unwrap_or(title), describe_entity(&self.entity))
    }

    /// Returns the PromQL query of the series, together with the other series of its process.
    pub fn query(&self) -> String {
        let identity = self.identity_labels();
        let mut names: Vec<&str> = identity.iter().map(|(name, _)| name).collect();
        if names.is_empty() {
            names.push("instance");
        }
        self.definition.expand(&self.metric, &names, &format_matchers(&identity))
    }
}

/// Returns a definition that sums a metric by process. A histogram is reduced to its mean.
fn infer_definition(name: &str, names: &BTreeSet<String>) -> MetricDefinition {
    let rate = |metric: &str| format!("sum by ($resource) (irate({metric}{{$filter}}[3m]))");
    let sum =
        name.strip_suffix("_count").map(|family| format!("{family}_sum")).filter(|sum| names.contains(sum));
    let (title, query) = match sum {
        Some(sum) => (
            format!("mean of {}", name.trim_end_matches("_count")),
            format!("{} / {}", rate(&sum), rate(name)),
        ),
        None if name.ends_with("_total") => (format!("rate of {name}"), rate(name)),
        None => (format!("value of {name}"), "sum by ($resource) ($metric{$filter})".to_owned()),
    };

    MetricDefinition::new(title, vec![name.to_owned()], query)
}

impl SystemReader<'_> {
    /// Returns the series of all defined metrics.
    pub(crate) async fn read_health_metrics(&self) -> Result<Vec<MetricSeries>, Error> {
        match self.scope {
            Some(services) => self.read_metrics_of(services).await,
            None => self.read_selected_metrics(&|_| Some(String::new())).await,
        }
    }

    /// Returns the series of the defined metrics for which `select` returns a comparison, such as `> 0`, or an empty string.
    /// Data nodes drop the values that fail the comparison.
    #[tricord_runtime::boxed_future]
    pub async fn read_selected_metrics(
        &self,
        select: &MetricSelector<'_>,
    ) -> Result<Vec<MetricSeries>, Error> {
        let mut queries = Vec::new();
        for definition in &self.definitions.metrics {
            let Some(comparison) = select(definition) else { continue };
            for query in self.list_queries(definition, "") {
                queries.push(MetricQuery { text: format!("({}) {comparison}", query.text), ..query });
            }
        }
        self.read_metrics(queries, true).await
    }

    /// Returns the series of any definition.
    #[tricord_runtime::boxed_future]
    pub async fn read_definition(&self, definition: MetricDefinition) -> Result<Vec<MetricSeries>, Error> {
        self.read_metrics(self.list_queries(&definition, ""), true).await
    }

    pub(super) fn list_queries(&self, definition: &MetricDefinition, matchers: &str) -> Vec<MetricQuery> {
        let existing = definition.names.iter().filter(|name| self.has_metric(name));
        existing.map(|name| MetricQuery::new(Arc::new(definition.clone()), name, matchers)).collect()
    }

    /// Returns the series that rise when a process reloads its configuration.
    #[tricord_runtime::boxed_future]
    pub(crate) async fn read_reloads(&self) -> Result<Vec<MetricSeries>, Error> {
        let names = self.definitions.reloads.iter().filter(|name| self.metric_names.contains(*name));
        let metrics = names.map(|name| {
            let query = "max by ($resource) ($metric{$filter})".to_owned();
            MetricQuery::new(
                Arc::new(MetricDefinition { query, ..infer_definition(name, &self.metric_names) }),
                name,
                "",
            )
        });
        self.read_metrics(metrics.collect(), false).await
    }

    /// Returns the series of the metrics that no definition mentions. If a definition selects some metrics with a
    /// prefix, such as `container`, the others with that prefix mostly follow the traffic, and are omitted.
    #[tricord_runtime::boxed_future]
    pub(crate) async fn read_undefined_metrics(&self) -> Result<Vec<MetricSeries>, Error> {
        let defined = self.definitions.metrics.iter().flat_map(|metric| &metric.names);
        let existing = defined.filter(|name| self.metric_names.contains(*name));
        let prefixes: BTreeSet<_> = existing.map(|name| name.split('_').next()).collect();
        let is_defined = |name: &String| {
            let is_family = |family: &String| name.starts_with(family.as_str());
            prefixes.contains(&name.split('_').next())
                || self
                    .definitions
                    .requests
                    .iter()
                    .any(|one| one.total == *name || one.durations.iter().any(is_family))
        };
        let is_ignored = |name: &String| {
            IGNORED_SUFFIXES.iter().any(|suffix| name.ends_with(suffix))
                || IGNORED_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
        };

        let names = self
            .metric_names
            .iter()
            .filter(|name| is_plain_metric(name) && !is_defined(name) && !is_ignored(name));
        let mut metrics: Vec<_> = names
            .map(|name| MetricQuery::new(Arc::new(infer_definition(name, &self.metric_names)), name, ""))
            .collect();
        if metrics.len() > MAX_UNDEFINED_METRICS {
            let count = metrics.len();
            self.session.warn(format!(
                "compared only {MAX_UNDEFINED_METRICS} of {count} metrics without a definition"
            ));
            metrics.truncate(MAX_UNDEFINED_METRICS);
        }
        self.read_metrics(metrics, false).await
    }

    pub(super) async fn read_metrics(
        &self,
        metrics: Vec<MetricQuery>,
        is_defined: bool,
    ) -> Result<Vec<MetricSeries>, Error> {
        let read = async |query: MetricQuery| {
            let result = self.read_metric(&query, is_defined).await;
            self.session.skip_over_limit(&query.name, result).map(Option::unwrap_or_default)
        };
        let reads: Vec<_> = metrics.into_iter().map(&read).collect();
        stream::iter(reads).buffered(QUERY_CONCURRENCY).try_concat().await
    }

    async fn read_metric(&self, query: &MetricQuery, is_defined: bool) -> Result<Vec<MetricSeries>, Error> {
        let MetricQuery { definition, name: metric, text } = query;
        let lookback_ms = self.timeline.scrape_interval_ms.max(LOOKBACK_MS);
        let text = if self.has_rare_samples(metric) { &add_longer_ranges(text)? } else { text };

        let mut series: BTreeMap<Labels, Vec<f64>> = BTreeMap::new();
        for segment in &self.timeline.segments {
            let columns =
                self.session.evaluate_promql_with_lookback(text, segment.grid(), lookback_ms).await?;
            for column in columns {
                let labels = column.labels.filtered(|name| name != METRIC_NAME);
                let values = series.entry(labels).or_insert_with(|| vec![f64::NAN; self.timeline.len()]);
                for (value, found) in values[segment.steps.clone()].iter_mut().zip(column.floats) {
                    *value = if found.is_finite() { found } else { f64::NAN };
                }
            }
        }
        self.session.reserve((series.len() * self.timeline.len() * size_of::<f64>()) as u64)?;

        let series = series.into_iter().map(|(labels, mut values)| {
            self.clear_after_stop(&labels, &mut values);
            let mut resource = self.directory.series_resource(Signal::Metrics, &labels);
            let entity = self.find_entity(definition, &labels, &mut resource);
            let definition = definition.clone();
            MetricSeries {
                definition,
                is_defined,
                metric: metric.clone(),
                entity,
                process: resource.into(),
                labels,
                values,
            }
        });
        Ok(series.filter(|series| !series.entity.name.is_empty()).collect())
    }

    /// Removes the values that the lookback repeats after a process has stopped. Pushed metrics have no staleness
    /// markers, so a replaced process would otherwise stay abnormal for minutes.
    fn clear_after_stop(&self, labels: &Labels, values: &mut [f64]) {
        let steps = &self.timeline.steps;
        let has_stopped = |last_ms: &i64| {
            steps.last().is_some_and(|step| {
                step.end_ms - last_ms > REPORT_INTERVAL_MS.max(self.timeline.scrape_interval_ms)
            })
        };
        let Some(last_ms) = self.directory.last_sample_ms(labels).filter(has_stopped) else { return };

        for (value, _) in values.iter_mut().zip(steps).filter(|(_, step)| step.start_ms > last_ms) {
            *value = f64::NAN;
        }
    }

    /// Returns the entity of a series. If an exporter reports on another service, `resource` is changed to it.
    fn find_entity(
        &self,
        definition: &MetricDefinition,
        labels: &Labels,
        resource: &mut ResourceIdentity,
    ) -> EntityId {
        let address = first_label(labels, &definition.address_labels);
        let host = split_address(address).0;
        if !host.is_empty() {
            let prober = ServiceId::from(&*resource);
            let probed = self
                .directory
                .find_callee(&prober, address)
                .or_else(|| self.directory.find_at_address(&prober, address, &BTreeSet::new()));
            let external =
                EntityId { kind: EntityKind::External, ..host_entity(&resource.environment, host) };
            return probed.map_or(external, service_entity);
        }

        let named = first_label(labels, &definition.name_labels);
        let name = match definition.entity {
            EntityKind::Service => {
                let workload = workload_name(labels, &resource.pod);
                let subject = if workload.is_empty() { named } else { workload };
                let is_named_after_job =
                    resource.service.is_empty() || labels.get("job") == Some(&resource.service);
                if is_named_after_job && !definition.name_labels.is_empty() && !subject.is_empty() {
                    let namespace = resource.pod_namespace.clone();
                    let declared =
                        ServiceId { namespace, name: subject.to_owned(), ..ServiceId::from(&*resource) };
                    let service = self.directory.find_service(&declared).cloned().unwrap_or(declared);
                    resource.namespace = service.namespace;
                    resource.service = service.name;
                }
                return service_entity(&ServiceId::from(&*resource));
            }
            EntityKind::Host => host_name(resource),
            EntityKind::Queue if !named.is_empty() => named,
            _ => {
                let mut addresses =
                    [named, &resource.instance].into_iter().map(|address| split_address(address).0);
                let host =
                    addresses.find(|host| !host.is_empty() && !host.starts_with('/') && !is_loopback(host));
                host.unwrap_or(&resource.instance)
            }
        };
        let environment = resource.environment.clone();
        EntityId { kind: definition.entity, environment, name: name.to_owned(), ..EntityId::default() }
    }
}

/// Assigns the series of exporters to the databases, caches and queues that `operations` use. An exporter belongs to
/// the system with its host or, if there is only one exporter and one system of a product, to that system.
pub fn assign_exporters(series: &mut [MetricSeries], operations: &[Operation]) {
    let peers: BTreeSet<&PeerSystem> =
        operations.iter().filter_map(|operation| operation.target.peer()).collect();
    let is_exporter =
        |series: &MetricSeries| !matches!(series.entity.kind, EntityKind::Service | EntityKind::Host);
    let exporters = series.iter().filter(|series| is_exporter(series));
    let exporters: BTreeSet<(EntityId, String)> =
        exporters.map(|series| (series.entity.clone(), series.definition.system.clone())).collect();

    let mut peers_by_host: BTreeMap<&str, Vec<&EntityId>> = BTreeMap::new();
    let mut peers_by_system: BTreeMap<&str, Vec<&EntityId>> = BTreeMap::new();
    for peer in peers {
        peers_by_host.entry(split_address(&peer.id.name).0).or_default().push(&peer.id);
        peers_by_system.entry(&peer.system).or_default().push(&peer.id);
    }
    let mut exporter_counts: BTreeMap<&str, usize> = BTreeMap::new();
    exporters.iter().for_each(|(_, system)| *exporter_counts.entry(system).or_default() += 1);

    let find_peer = |entity: &EntityId, system: &str| {
        let only = |candidates: Option<&Vec<&EntityId>>| {
            let is_match = |peer: &&EntityId| {
                peer.kind == entity.kind && is_compatible(&peer.environment, &entity.environment)
            };
            let matching: BTreeSet<&EntityId> = candidates?.iter().copied().filter(is_match).collect();
            matching.first().filter(|_| matching.len() == 1).map(|id| (*id).clone())
        };
        let is_only_exporter = !system.is_empty() && exporter_counts[system] == 1;
        only(peers_by_host.get(entity.name.as_str()))
            .or_else(|| only(peers_by_system.get(system).filter(|_| is_only_exporter)))
    };
    let assignments: BTreeMap<&EntityId, EntityId> =
        exporters.iter().filter_map(|(entity, system)| Some((entity, find_peer(entity, system)?))).collect();

    for series in series {
        if let Some(peer) = assignments.get(&series.entity) {
            series.entity = peer.clone();
        }
    }
}
