//! Reads the operations of services without spans from request counters and duration histograms.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::future::{try_join_all, try_join3};
use futures::{StreamExt, TryStreamExt, stream};
use tricord_api::types::entities::{EntityId, EntityKind};
use tricord_engine::Error;
use tricord_engine::catalog::CatalogEntry;
use tricord_fragment::operation_stats::{OperationOutcome, OperationRole};
use tricord_model::{Labels, SPAN_METRICS_PREFIX, Signal, identity_names};
use tricord_promql::value::EvalGrid;

use super::counters::{
    CounterName, Increases, RareTargets, add_increases, find_rare_targets, list_irregular_jobs, target_labels,
};
use super::directory::{join_address, split_address};
use super::health_metrics::{first_label, format_matchers};
use super::operation::parse_rejection;
use super::{
    CallTarget, Operation, OperationSet, OperationSource, PeerSystem, QUERY_CONCURRENCY, StepCell,
    SystemReader, TimelineSegment, aliases, sampling,
};
use crate::definitions::RequestDefinition;
use crate::period::MAX_SCRAPE_INTERVAL_MS;
use crate::resource::{ResourceId, ServiceFilter, ServiceId, any_of};

/// Keeps the regular expression of a selector within its size limit.
const MAX_PATTERN_BYTES: usize = 8 << 10;

/// The counters of one definition that the tenant has.
struct RequestSource<'a> {
    reader: &'a SystemReader<'a>,
    definition: &'a RequestDefinition,
    /// The position of the definition.
    index: usize,
    is_for_causes: bool,
    /// The label matchers of its queries.
    selector: String,
    total: CounterName,
    failures: Option<CounterName>,
    durations: Vec<[CounterName; 2]>,
}

/// The data of one definition.
#[derive(Default)]
struct SourceReading {
    operations: Vec<Operation>,
    /// The requests in the last segment of the services that have spans too.
    traced_requests: BTreeMap<ServiceId, f64>,
}

/// The requests of one label set without its status.
#[derive(Default)]
struct RequestSeries {
    totals: Vec<f64>,
    seconds: Vec<f64>,
    spread_ms: i64,
    /// The index of the histogram that `seconds` comes from.
    histogram: Option<usize>,
    /// The failures and rejections by status, each with its rate query. A counter of failures has no status.
    failures: BTreeMap<String, (Vec<f64>, String)>,
}

fn add_steps(sums: &mut Vec<f64>, values: &[f64]) {
    sums.resize(values.len(), 0.0);
    sums.iter_mut().zip(values).for_each(|(sum, value)| *sum += value);
}

impl<'a> RequestSource<'a> {
    fn find(reader: &'a SystemReader<'a>, index: usize, is_for_causes: bool) -> Option<Self> {
        let definition = &reader.definitions.requests[index];
        let families = definition.durations.iter();
        let durations: Vec<_> = families
            .filter_map(|family| CounterName::of_histogram(reader, family, definition.has_milliseconds))
            .collect();
        let total = match definition.total.as_str() {
            "" => durations.first()?[0].clone(),
            name => CounterName::plain(reader, name)?,
        };
        Some(Self {
            reader,
            definition,
            index,
            is_for_causes,
            selector: definition.matchers.clone(),
            total,
            failures: CounterName::plain(reader, &definition.failures),
            durations,
        })
    }

    /// Selects only the jobs of the `wanted` entries, if processes report their own requests. Returns whether any series
    /// may remain.
    fn restrict(&mut self, wanted: &[&CatalogEntry]) -> bool {
        let definition = self.definition;
        if definition.is_proxy || !definition.service_labels.is_empty() {
            return true;
        }

        let is_same_kind = |entry: &&&CatalogEntry| {
            entry.is_span_metrics() == self.total.metric.starts_with(SPAN_METRICS_PREFIX)
        };
        let jobs: BTreeSet<&str> = wanted
            .iter()
            .filter(is_same_kind)
            .map(|entry| entry.labels.get("job").unwrap_or_default())
            .collect();
        self.selector = self.select_jobs(&jobs);
        !jobs.is_empty()
    }

    /// Returns label matchers that select at least `jobs`.
    fn select_jobs(&self, jobs: &BTreeSet<&str>) -> String {
        let pattern = any_of(jobs);
        if pattern.len() > MAX_PATTERN_BYTES {
            return self.selector.clone();
        }
        format!("job=~{pattern}, {}", self.definition.matchers)
    }

    /// Adds the increases of a counter in the steps of one segment.
    async fn read_segment(
        &self,
        increases: &mut Increases,
        counter: &CounterName,
        segment: &TimelineSegment,
        rare_targets: &RareTargets,
    ) -> Result<(), Error> {
        let labels: BTreeSet<&str> =
            identity_names(Signal::Metrics).iter().copied().chain(self.definition.labels()).collect();
        let query = format!(
            "sum by ({}) ({}({}{{{}}}))",
            Vec::from_iter(labels).join(", "),
            counter.function,
            counter.metric,
            self.selector
        );

        // The sample before the segment needs its predecessor, even if one was missed between them.
        let earlier_steps =
            rare_targets.values().max().map_or(0, |interval_ms| 2 * interval_ms / segment.step_ms);
        let grid = EvalGrid {
            start_ms: segment.period.start_ms - earlier_steps * segment.step_ms,
            ..segment.grid()
        };
        let columns =
            self.reader.session.evaluate_promql_with_lookback(&query, grid, MAX_SCRAPE_INTERVAL_MS).await?;

        add_increases(increases, columns, segment, self.reader.timeline.len(), counter.factor, rare_targets);
        Ok(())
    }

    async fn read_increases(
        &self,
        counter: Option<&CounterName>,
        rare_targets: &RareTargets,
    ) -> Result<Increases, Error> {
        let segments = &self.reader.timeline.segments;
        let mut increases = Increases::new();
        let Some(counter) = counter else { return Ok(increases) };

        for (index, segment) in segments.iter().enumerate() {
            // The baseline keeps its pauses, so that one missed sample does not look like a loss of traffic.
            let is_baseline = index == 0 && segments.len() > 1;
            let spread_targets = if is_baseline { &RareTargets::new() } else { rare_targets };
            self.read_segment(&mut increases, counter, segment, spread_targets).await?;
        }
        Ok(increases)
    }

    fn process(&self, labels: &Labels) -> ResourceId {
        let definition = self.definition;
        if definition.service_labels.is_empty() {
            // A label such as `service` names a proxy's backend here, and not the process.
            let peer_label = definition.peer_labels.iter().find(|name| labels.get(name).is_some());
            let own_labels = labels.filtered(|name| peer_label.is_none_or(|peer| peer != name));
            return self.reader.directory.series_resource(Signal::Metrics, &own_labels).into();
        }

        let declared = ServiceId {
            environment: first_label(labels, &definition.environment_labels).to_owned(),
            namespace: first_label(labels, &definition.namespace_labels).to_owned(),
            name: first_label(labels, &definition.service_labels).to_owned(),
        };
        let service = self.reader.directory.find_service(&declared).cloned().unwrap_or(declared);
        ResourceId { service, ..ResourceId::default() }
    }

    /// Returns the labels that distinguish operations.
    fn operation_labels(&self, labels: &Labels) -> Labels {
        let definition = self.definition;
        let is_status = |name: &str| definition.status_labels.iter().any(|status| status == name);
        // A mesh or a service graph reports on other services, so its own identity is irrelevant.
        let is_relevant =
            |name: &str| definition.service_labels.is_empty() || definition.labels().any(|own| own == name);
        labels.filtered(|name| !is_status(name) && is_relevant(name))
    }

    fn matchers(&self, labels: &Labels) -> String {
        let parts = [self.definition.matchers.clone(), format_matchers(labels)];
        parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(", ")
    }

    /// Reads the totals of one segment, which is enough to find out that all services have spans, as most do.
    async fn probe(&self) -> Result<(Increases, RareTargets), Error> {
        let segments = &self.reader.timeline.segments;
        let mut probed = Increases::new();
        let mut rare_targets = RareTargets::new();

        // The first segment is needed only if the series have stopped, or if the definition's matchers select none.
        for segment in segments.iter().rev().filter(|segment| segment.has_own_series) {
            self.read_segment(&mut probed, &self.total, segment, &rare_targets).await?;
            if !probed.is_empty() {
                break;
            }
        }

        let Some(window) = segments.last().filter(|_| self.is_for_causes) else {
            return Ok((probed, rare_targets));
        };
        let jobs = list_irregular_jobs(&probed, window);
        if !jobs.is_empty() {
            let selector = format!("{}{{{}}}", self.total.metric, self.select_jobs(&jobs));
            rare_targets = find_rare_targets(self.reader, &selector, window.period.end_ms).await?;
        }

        if !rare_targets.is_empty() {
            probed.values_mut().for_each(|steps| steps.fill(0.0));
            self.read_segment(&mut probed, &self.total, window, &rare_targets).await?;
        }
        Ok((probed, rare_targets))
    }

    /// Returns the operations of the services for which `is_wanted` is true.
    async fn read(&self, is_wanted: &ServiceFilter<'_>) -> Result<SourceReading, Error> {
        let timeline = self.reader.timeline;
        let (probed, rare_targets) = self.probe().await?;

        let mut reading = SourceReading::default();
        let mut has_wanted = false;
        for (labels, steps) in &probed {
            let service = self.process(labels).service;
            if is_wanted(&service) {
                has_wanted = true;
            } else if self.counts_all_requests() {
                *reading.traced_requests.entry(service).or_default() +=
                    steps[timeline.last_steps()].iter().sum::<f64>();
            }
        }
        if !has_wanted {
            return Ok(reading);
        }

        // The increases of each counter, their sums and the cells have about as many series.
        let steps = probed.len() * self.reader.timeline.len();
        let bytes_per_step = 2 * (2 + self.durations.len()) * size_of::<f64>() + size_of::<StepCell>();
        let _memory = self.reader.session.reserve_temporarily((steps * bytes_per_step) as u64)?;

        let is_probed = timeline.segments.len() == 1;
        let sums = self.durations.iter().map(|[_, sum]| self.read_increases(Some(sum), &rare_targets));
        let (totals, failures, sums) = try_join3(
            self.read_increases(Some(&self.total).filter(|_| !is_probed), &rare_targets),
            self.read_increases(self.failures.as_ref(), &rare_targets),
            try_join_all(sums),
        )
        .await?;

        let series = self.combine(if is_probed { &probed } else { &totals }, &failures, &sums, &rare_targets);
        let operations =
            series.into_iter().flat_map(|(labels, series)| self.build_operations(&labels, series));
        let operations: Vec<_> = operations.filter(|operation| is_wanted(operation.service())).collect();

        let cells: usize = operations.iter().map(|operation| operation.cells.len()).sum();
        self.reader.session.reserve((cells * size_of::<StepCell>()) as u64)?;
        Ok(SourceReading { operations, ..reading })
    }

    async fn read_within_limits(&self, is_wanted: &ServiceFilter<'_>) -> Result<SourceReading, Error> {
        let result = self.read(is_wanted).await;
        self.reader.session.skip_over_limit(&self.total.metric, result).map(Option::unwrap_or_default)
    }

    /// Returns whether the counters have the requests of services, including those whose spans were not sampled.
    fn counts_all_requests(&self) -> bool {
        self.definition.role == OperationRole::Serve && !self.definition.is_from_spans
    }

    fn is_failure(&self, status: &str) -> bool {
        self.definition.failed_status.as_ref().is_some_and(|pattern| pattern.is_match(status))
    }

    fn combine(
        &self,
        totals: &Increases,
        failures: &Increases,
        sums: &[Increases],
        rare_targets: &RareTargets,
    ) -> BTreeMap<Labels, RequestSeries> {
        let definition = self.definition;
        let mut all: BTreeMap<Labels, RequestSeries> = BTreeMap::new();
        for (labels, steps) in totals {
            let own_labels = self.operation_labels(labels);
            // A failed gRPC call has the HTTP status 200.
            let statuses = definition.status_labels.iter().filter_map(|name| {
                let ignored = definition.ignored_statuses.get(name).map(String::as_str);
                labels.get(name).filter(|status| Some(*status) != ignored)
            });
            let status = statuses
                .min_by_key(|status| !self.is_failure(status) && parse_rejection(status).is_none())
                .unwrap_or_default();
            let is_separate =
                self.is_failure(status) || (self.is_for_causes && parse_rejection(status).is_some());
            let with_status = labels.filtered(|name| {
                own_labels.get(name).is_some() || definition.status_labels.iter().any(|label| label == name)
            });

            let series = all.entry(own_labels).or_default();
            add_steps(&mut series.totals, steps);
            series.spread_ms =
                series.spread_ms.max(rare_targets.get(&target_labels(labels)).copied().unwrap_or_default());
            if is_separate && !status.is_empty() {
                let query = self.total.rate_query(&self.matchers(&with_status));
                add_steps(
                    &mut series.failures.entry(status.to_owned()).or_insert((Vec::new(), query)).0,
                    steps,
                );
            }
        }

        for (counter, (labels, steps)) in self.failures.iter().cycle().zip(failures) {
            let labels = self.operation_labels(labels);
            let query = counter.rate_query(&self.matchers(&labels));
            if let Some(series) = all.get_mut(&labels) {
                add_steps(&mut series.failures.entry(String::new()).or_insert((Vec::new(), query)).0, steps);
            }
        }

        for (index, increases) in sums.iter().enumerate() {
            for (labels, steps) in increases {
                let Some(series) = all.get_mut(&self.operation_labels(labels)) else { continue };
                if *series.histogram.get_or_insert(index) == index {
                    add_steps(&mut series.seconds, steps);
                }
            }
        }
        all
    }

    /// Returns the target of a call. [`aliases`] later replaces the targets that are services.
    fn target(&self, service: &ServiceId, labels: &Labels) -> CallTarget {
        let name = split_address(first_label(labels, &self.definition.peer_labels)).0;
        if name.is_empty() {
            return CallTarget::Unknown;
        }

        let kind = self.definition.peer_kind.unwrap_or(EntityKind::External);
        let environment = service.environment.clone();
        let id = EntityId { kind, environment, name: name.to_owned(), ..EntityId::default() };
        CallTarget::Peer(Arc::new(PeerSystem { id, system: Arc::default() }))
    }

    /// Returns one operation for the successes, which has all of the time, and one for each status of failures.
    fn build_operations(&self, labels: &Labels, series: RequestSeries) -> Vec<Operation> {
        let process = Arc::new(self.process(labels));
        let target = self.target(&process.service, labels);
        let matchers = self.matchers(labels);
        let duration_query = series.histogram.map_or_else(String::new, |index| {
            let [count, sum] = self.durations[index].each_ref().map(|counter| counter.rate_query(&matchers));
            format!("{sum} / {count}")
        });

        let address = join_address(
            first_label(labels, &self.definition.peer_labels),
            first_label(labels, &self.definition.port_labels),
        );

        let build = |status: Option<&str>, counts: &[f64], seconds: &[f64], rate_query: String| {
            let failure = status.filter(|status| status.is_empty() || self.is_failure(status));
            let prefix = if failure.is_some_and(|status| status.starts_with(|c: char| c.is_ascii_digit())) {
                "status "
            } else {
                ""
            };
            let cells = counts.iter().enumerate().map(|(step, count)| StepCell {
                step: step as u16,
                samples: *count as f32,
                count: *count,
                seconds: seconds.get(step).copied().unwrap_or(0.0),
                ..StepCell::default()
            });
            Operation {
                process: process.clone(),
                role: self.definition.role,
                endpoint: Arc::default(),
                name: first_label(labels, &self.definition.endpoint_labels).into(),
                target: target.clone(),
                address: address.clone(),
                consumer: None,
                outcome: failure.map_or(OperationOutcome::Success, |_| OperationOutcome::OwnFailure),
                failure: format!("{prefix}{}", failure.unwrap_or_default()).into(),
                rejection: status.and_then(parse_rejection),
                cells: cells.filter(|cell| cell.count > 0.0 || cell.seconds > 0.0).collect(),
                source: OperationSource::Metrics {
                    definition: self.index,
                    spread_ms: series.spread_ms,
                    rate_query,
                    duration_query: duration_query.clone(),
                },
            }
        };

        let mut successes = series.totals;
        let mut operations = Vec::new();
        for (status, (counts, query)) in series.failures {
            successes.iter_mut().zip(&counts).for_each(|(total, failed)| *total = (*total - failed).max(0.0));
            operations.push(build(Some(&status), &counts, &[], query));
        }
        operations.push(build(None, &successes, &series.seconds, self.total.rate_query(&matchers)));
        operations.retain(|operation| !operation.cells.is_empty() && !process.service.name.is_empty());
        operations
    }
}

fn find_metric_entries<'a>(
    reader: &SystemReader<'a>,
    is_wanted: &ServiceFilter<'_>,
) -> Vec<&'a CatalogEntry> {
    let entries = reader.directory.entries().iter();
    entries
        .filter(|entry| entry.signal == Signal::Metrics && is_wanted(&ServiceId::from(&entry.resource)))
        .collect()
}

async fn read_sources(
    sources: &[RequestSource<'_>],
    is_wanted: &ServiceFilter<'_>,
) -> Result<Vec<SourceReading>, Error> {
    let reads: Vec<_> = sources.iter().map(|source| source.read_within_limits(is_wanted)).collect();
    stream::iter(reads).buffered(QUERY_CONCURRENCY).try_collect().await
}

/// Adds the operations of the services other than `traced`.
pub(super) async fn add(
    reader: &SystemReader<'_>,
    set: &mut OperationSet,
    traced: &BTreeSet<ServiceId>,
    is_for_causes: bool,
) -> Result<(), Error> {
    let OperationSet { operations, counted_requests, is_scaled, .. } = set;
    let traced_names: BTreeSet<&str> = traced.iter().map(|service| service.name.as_str()).collect();
    let is_in_scope = |service: &ServiceId| reader.scope.is_none_or(|scope| scope.contains(service));
    let is_wanted = |service: &ServiceId| {
        let has_namesake = || {
            traced_names.contains(service.name.as_str()) && traced.iter().any(|other| service.matches(other))
        };
        !traced.contains(service) && !has_namesake() && is_in_scope(service)
    };

    let definitions = &reader.definitions.requests;
    let sources =
        (0..definitions.len()).filter_map(|index| RequestSource::find(reader, index, is_for_causes));
    let mut sources: Vec<_> = sources.collect();
    let untraced = find_metric_entries(reader, &is_wanted);
    let in_scope = reader.scope.map(|_| find_metric_entries(reader, &is_in_scope));
    sources.retain_mut(|source| {
        if is_for_causes && source.counts_all_requests() {
            in_scope.as_ref().is_none_or(|entries| source.restrict(entries))
        } else {
            source.restrict(&untraced)
        }
    });
    let readings = read_sources(&sources, &is_wanted).await?;

    if is_for_causes {
        let counted = readings.iter().rev().flat_map(|reading| reading.traced_requests.clone()).collect();
        *is_scaled = sampling::scale_spans(operations, &counted, &reader.timeline.last_steps());

        let uncertain = sampling::find_uncertain(operations, reader.timeline);
        let is_uncertain = |service: &ServiceId| uncertain.contains(service);
        let entries = find_metric_entries(reader, &is_uncertain);
        sources.retain_mut(|source| {
            !uncertain.is_empty() && source.counts_all_requests() && source.restrict(&entries)
        });
        sources.iter_mut().for_each(|source| source.durations.clear());

        let readings = read_sources(&sources, &is_uncertain).await?;
        counted_requests.extend(readings.into_iter().flat_map(|reading| reading.operations));
        keep_first_source(counted_requests, |one| one.service().clone(), |_| true);
    }
    operations.extend(readings.into_iter().flat_map(|reading| reading.operations));

    // The metrics of a proxy's backends repeat those of its HTTP client, under other names.
    let is_proxied = |operation: &Operation| operation.is_proxied(reader.definitions);
    keep_first_source(
        operations,
        |one| (one.service().clone(), one.role),
        |one| one.role.is_inbound() || is_proxied(one),
    );
    aliases::resolve(reader, operations);

    keep_first_source(operations, |one| (one.service().clone(), one.role, one.target.clone()), |_| true);
    aliases::add_backend_requests(operations, is_proxied);
    Ok(())
}

/// Removes the operations whose key an earlier definition has, if they are removable.
fn keep_first_source<K: Ord>(
    operations: &mut Vec<Operation>,
    key: impl Fn(&Operation) -> K,
    is_removable: impl Fn(&Operation) -> bool,
) {
    let mut chosen = BTreeMap::new();
    operations.retain(|operation| {
        operation.definition().is_none_or(|index| {
            *chosen.entry(key(operation)).or_insert(index) == index || !is_removable(operation)
        })
    });
}
