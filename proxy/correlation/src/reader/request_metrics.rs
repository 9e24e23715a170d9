//! Reads the operations of services without spans from request counters and duration histograms.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::future::{try_join_all, try_join3};
use futures::{StreamExt, TryStreamExt, stream};
use tricord_api::types::entities::{EntityId, EntityKind};
use tricord_fragment::operation_stats::{OperationOutcome, OperationRole};
use tricord_model::{Labels, Signal, identity_names, is_compatible};
use tricord_promql::value::{EvalGrid, SeriesColumn};
use tricord_proxy_engine::Error;

use super::directory::split_address;
use super::health_metrics::{first_label, format_matchers};
use super::{
    CallTarget, Operation, OperationSource, PeerSystem, QUERY_CONCURRENCY, StepCell, SystemReader,
    TimelineSegment,
};
use crate::definitions::RequestDefinition;
use crate::resource::{ResourceId, ServiceId};

/// A counter keeps its value for this long after its last sample.
const LOOKBACK_MS: i64 = 5 * 60_000;

/// A counter, or the count or sum of a classic or native histogram.
#[derive(Clone, Debug)]
struct CounterName {
    metric: String,
    /// The function that extracts the counter from a native histogram, or an empty string.
    function: &'static str,
    /// Converts the values to counts or seconds.
    factor: f64,
}

impl CounterName {
    fn plain(reader: &SystemReader<'_>, name: &str) -> Option<Self> {
        reader.metric_names.get(name).map(|metric| Self { metric: metric.clone(), function: "", factor: 1.0 })
    }

    /// Returns the count and the sum of a histogram or summary.
    fn of_histogram(reader: &SystemReader<'_>, family: &str) -> Option<[Self; 2]> {
        let find = |suffix: &str, function: &'static str| {
            let native = || Self::plain(reader, family).map(|counter| Self { function, ..counter });
            Self::plain(reader, &format!("{family}{suffix}")).or_else(native)
        };
        let factor = if family.ends_with("milliseconds") { 0.001 } else { 1.0 };
        Some([find("_count", "histogram_count")?, Self { factor, ..find("_sum", "histogram_sum")? }])
    }

    fn rate_query(&self, matchers: &str) -> String {
        let rate = format!("rate({}{{{matchers}}}[3m])", self.metric);
        if self.function.is_empty() {
            format!("sum({rate})")
        } else {
            format!("sum({}({rate}))", self.function)
        }
    }
}

/// The increase of a counter in each step, by the labels that the definition groups by.
type Increases = BTreeMap<Labels, Vec<f64>>;

/// The counters of one definition that the tenant has.
struct RequestSource<'a> {
    reader: &'a SystemReader<'a>,
    definition: &'a RequestDefinition,
    total: CounterName,
    failures: Option<CounterName>,
    durations: Vec<[CounterName; 2]>,
}

/// The requests of one label set without its status.
#[derive(Default)]
struct RequestSeries {
    totals: Vec<f64>,
    seconds: Vec<f64>,
    /// The index of the histogram that `seconds` comes from.
    histogram: Option<usize>,
    /// The failures by status, each with its rate query.
    failures: BTreeMap<String, (Vec<f64>, String)>,
}

fn add_steps(sums: &mut Vec<f64>, values: &[f64]) {
    sums.resize(values.len(), 0.0);
    sums.iter_mut().zip(values).for_each(|(sum, value)| *sum += value);
}

impl<'a> RequestSource<'a> {
    fn find(reader: &'a SystemReader<'a>, definition: &'a RequestDefinition) -> Option<Self> {
        let families = definition.durations.iter();
        let durations: Vec<_> =
            families.filter_map(|family| CounterName::of_histogram(reader, family)).collect();
        let total = match definition.total.as_str() {
            "" => durations.first()?[0].clone(),
            name => CounterName::plain(reader, name)?,
        };
        Some(Self {
            reader,
            definition,
            total,
            failures: CounterName::plain(reader, &definition.failures),
            durations,
        })
    }

    /// Returns the values of a counter at the start of a segment and at the end of each of its steps.
    async fn query(
        &self,
        counter: &CounterName,
        segment: &TimelineSegment,
    ) -> Result<Vec<SeriesColumn>, Error> {
        let labels: BTreeSet<&str> =
            identity_names(Signal::Metrics).iter().copied().chain(self.definition.labels()).collect();
        let query = format!(
            "sum by ({}) ({}({}{{{}}}))",
            Vec::from_iter(labels).join(", "),
            counter.function,
            counter.metric,
            self.definition.matchers
        );
        let grid = EvalGrid { start_ms: segment.period.start_ms, ..segment.grid() };
        self.reader.session.evaluate_promql_with_lookback(&query, grid, LOOKBACK_MS).await
    }

    /// Returns the increases of a counter. Unlike `increase()`, this counts the first value of a series that
    /// appears later than the others of its target, which is how the first failures of a service usually appear.
    async fn read_increases(&self, counter: Option<&CounterName>) -> Result<Increases, Error> {
        let timeline = self.reader.timeline;
        let mut increases = Increases::new();
        let Some(counter) = counter else { return Ok(increases) };

        for segment in &timeline.segments {
            let columns = self.query(counter, segment).await?;
            let target =
                |column: &SeriesColumn| column.labels.filtered(|name| name == "job" || name == "instance");
            let mut first_points: BTreeMap<Labels, usize> = BTreeMap::new();
            for column in &columns {
                let first = column.floats.iter().position(|value| value.is_finite()).unwrap_or(usize::MAX);
                first_points
                    .entry(target(column))
                    .and_modify(|known| *known = first.min(*known))
                    .or_insert(first);
            }

            for column in columns {
                let first_of_target = first_points[&target(&column)];
                let steps = increases.entry(column.labels).or_insert_with(|| vec![0.0; timeline.len()]);
                let mut previous = None;
                for (point, value) in
                    column.floats.into_iter().enumerate().filter(|(_, value)| value.is_finite())
                {
                    let increase = match previous.replace(value) {
                        Some(previous) if value >= previous => value - previous,
                        // The process restarted, or one of the summed series ended.
                        Some(previous) if value >= previous / 2.0 => continue,
                        None if point <= first_of_target => continue,
                        _ => value,
                    };
                    steps[segment.steps.start + point - 1] = increase * counter.factor;
                }
            }
        }
        Ok(increases)
    }

    fn process(&self, labels: &Labels) -> ResourceId {
        let definition = self.definition;
        if definition.service_labels.is_empty() {
            return self.reader.directory.series_resource(Signal::Metrics, labels).into();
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

    /// Returns the operations of the services for which `is_wanted` is true.
    async fn read(&self, is_wanted: &impl Fn(&ServiceId) -> bool) -> Result<Vec<Operation>, Error> {
        // Most services that have request metrics also have spans, and one segment is enough to find that out. The
        // first segment is needed only if the series have stopped, or if the definition's matchers select none.
        let mut probed = Vec::new();
        for segment in self.reader.timeline.segments.iter().rev().filter(|segment| segment.has_own_series) {
            probed = self.query(&self.total, segment).await?;
            if !probed.is_empty() {
                break;
            }
        }
        if !probed.iter().any(|column| is_wanted(&self.process(&column.labels).service)) {
            return Ok(Vec::new());
        }

        // The increases of each counter, their sums and the cells have about as many series.
        let steps = probed.len() * self.reader.timeline.len();
        let bytes_per_step = 2 * (2 + self.durations.len()) * size_of::<f64>() + size_of::<StepCell>();
        let _memory = self.reader.session.reserve_temporarily((steps * bytes_per_step) as u64)?;

        let sums = self.durations.iter().map(|[_, sum]| self.read_increases(Some(sum)));
        let (totals, failures, sums) = try_join3(
            self.read_increases(Some(&self.total)),
            self.read_increases(self.failures.as_ref()),
            try_join_all(sums),
        )
        .await?;

        let series = self.combine(&totals, &failures, &sums);
        let operations =
            series.into_iter().flat_map(|(labels, series)| self.build_operations(&labels, series));
        let operations: Vec<_> = operations.filter(|operation| is_wanted(operation.service())).collect();

        let cells: usize = operations.iter().map(|operation| operation.cells.len()).sum();
        self.reader.session.reserve((cells * size_of::<StepCell>()) as u64)?;
        Ok(operations)
    }

    fn combine(
        &self,
        totals: &Increases,
        failures: &Increases,
        sums: &[Increases],
    ) -> BTreeMap<Labels, RequestSeries> {
        let definition = self.definition;
        let mut all: BTreeMap<Labels, RequestSeries> = BTreeMap::new();
        for (labels, steps) in totals {
            let own_labels = self.operation_labels(labels);
            let status = first_label(labels, &definition.status_labels);
            let is_failure =
                definition.failed_status.as_ref().is_some_and(|pattern| pattern.is_match(status));
            let with_status = labels.filtered(|name| {
                own_labels.get(name).is_some() || definition.status_labels.iter().any(|label| label == name)
            });

            let series = all.entry(own_labels).or_default();
            add_steps(&mut series.totals, steps);
            if is_failure && !status.is_empty() {
                let is_code = status.parse::<u32>().is_ok();
                let name = if is_code { format!("status {status}") } else { status.to_owned() };
                let query = self.total.rate_query(&self.matchers(&with_status));
                add_steps(&mut series.failures.entry(name).or_insert((Vec::new(), query)).0, steps);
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

    /// Returns the target of a call. [`resolve_services`] later replaces the targets that are services.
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

        let build = |failure: Option<&str>, counts: &[f64], seconds: &[f64], rate_query: String| {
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
                consumer: None,
                outcome: failure.map_or(OperationOutcome::Success, |_| OperationOutcome::OwnFailure),
                failure: failure.unwrap_or_default().into(),
                cells: cells.filter(|cell| cell.count > 0.0 || cell.seconds > 0.0).collect(),
                source: OperationSource::Metrics { rate_query, duration_query: duration_query.clone() },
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

/// Replaces the external targets that name a known service.
fn resolve_services(reader: &SystemReader<'_>, operations: &mut [Operation]) {
    let served = operations.iter().filter(|operation| operation.role.is_inbound());
    let served: BTreeSet<ServiceId> = served.map(|operation| operation.service().clone()).collect();

    for operation in operations {
        let Some(peer) = operation.target.peer().filter(|peer| peer.id.kind == EntityKind::External) else {
            continue;
        };
        let caller = operation.service();
        let is_callee = |service: &&ServiceId| {
            service.name == peer.id.name && is_compatible(&service.environment, &caller.environment)
        };

        let callee =
            reader.directory.find_callee(caller, &peer.id.name).or_else(|| served.iter().find(is_callee));
        if let Some(callee) = callee {
            operation.target = CallTarget::Service(Arc::new(callee.clone()), Arc::default());
        }
    }
}

/// Returns the operations of the services that `from_spans` does not have.
pub(super) async fn read(
    reader: &SystemReader<'_>,
    from_spans: &[Operation],
) -> Result<Vec<Operation>, Error> {
    let traced: BTreeSet<&ServiceId> = from_spans.iter().map(Operation::service).collect();
    let traced_names: BTreeSet<&str> = traced.iter().map(|service| service.name.as_str()).collect();
    let is_wanted = |service: &ServiceId| {
        !traced_names.contains(service.name.as_str()) || !traced.iter().any(|other| service.matches(other))
    };

    let sources =
        reader.definitions.requests.iter().filter_map(|definition| RequestSource::find(reader, definition));
    let read_source = async |source: RequestSource<'_>| {
        let result = source.read(&is_wanted).await;
        reader.session.skip_over_limit(&source.total.metric, result).map(Option::unwrap_or_default)
    };
    let reads: Vec<_> = sources.map(&read_source).collect();
    let by_source: Vec<Vec<Operation>> =
        stream::iter(reads).buffered(QUERY_CONCURRENCY).try_collect().await?;

    let mut sources: Vec<usize> = Vec::new();
    let mut operations = Vec::new();
    for (source, found) in by_source.into_iter().enumerate() {
        sources.extend(found.iter().map(|_| source));
        operations.extend(found);
    }
    resolve_services(reader, &mut operations);

    let mut chosen: BTreeMap<(ServiceId, OperationRole, CallTarget), usize> = BTreeMap::new();
    let mut sources = sources.into_iter();
    operations.retain(|operation| {
        let source = sources.next().unwrap_or_default();
        let key = (operation.service().clone(), operation.role, operation.target.clone());
        *chosen.entry(key).or_insert(source) == source
    });
    Ok(operations)
}
