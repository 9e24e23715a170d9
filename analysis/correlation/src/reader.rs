//! Reads the behavior of a system as time series, from whichever signals exist.
//!
//! Entities, root causes and deployment verdicts all use this reader. The requests and calls of a service come from
//! its [`spans`] if it has any, and otherwise from its [`request_metrics`]. Sources are never added together,
//! and [`aliases`] merges the names of one service.
//! [`health_metrics`] describe the state of entities, and [`log_levels`] count their error lines. All series have
//! the steps of one [`Timeline`], and the [`EntityDirectory`] assigns them to entities.

mod aliases;
mod counters;
mod directory;
mod error_messages;
mod example;
mod health_metrics;
mod log_levels;
mod metric_subsets;
mod operation;
mod rare_samples;
mod request_metrics;
mod request_sums;
mod sampling;
mod spans;
mod timeline;

use std::collections::BTreeSet;
use std::sync::Arc;

use tricord_engine::Error;
use tricord_engine::catalog::CatalogEntry;
use tricord_model::{SERVICE_GRAPH_PREFIX, SPAN_METRICS_PREFIX, Signal};

use crate::definitions::EntityDefinitions;
use crate::period::MAX_SCRAPE_INTERVAL_MS;
use crate::resource::ServiceId;
use crate::session::CorrelationSession;
pub use directory::{EntityDirectory, host_entity, host_name, service_entity, split_address, workload_name};
pub use error_messages::ErrorMessage;
pub(crate) use example::{FailureExample, load_log_example, load_span_example};
pub use health_metrics::{MetricSeries, assign_exporters};
pub use log_levels::count_lines_by_service;
pub use operation::Operation;
pub(crate) use operation::{
    ANY_REJECTION, CallTarget, OperationSource, PeerSystem, StepCell, describe_rejection,
};
pub use request_sums::{OperationScope, OperationSums, RequestSums};
pub(crate) use timeline::MAX_WINDOW_SPANS;
pub use timeline::{Timeline, TimelineSegment};

/// The number of queries that a reader runs concurrently.
const QUERY_CONCURRENCY: usize = 4;

/// Reads the series of one timeline.
pub struct SystemReader<'a> {
    pub(crate) session: &'a CorrelationSession<'a>,
    pub(crate) definitions: &'a EntityDefinitions,
    pub(crate) directory: &'a EntityDirectory,
    pub(crate) timeline: &'a Timeline,
    /// The names of the metrics that have series in the timeline.
    metric_names: Arc<BTreeSet<String>>,
    /// If set, the metrics of other services may be omitted.
    pub(crate) scope: Option<&'a BTreeSet<ServiceId>>,
    /// Whether the reader belongs to the analysis of an inspection, so that later ones have the same first segment.
    pub(crate) is_periodic: bool,
    /// The sorted main metrics of the definitions whose rates fall back to longer ranges, which doubles their cost.
    pub rare_metrics: &'a [String],
}

/// Selects the operations to read.
#[derive(Clone, Copy, Default)]
pub struct OperationOptions<'a> {
    /// The name of the only service to read. Its calls are then resolved only by their addresses.
    pub service: Option<&'a str>,
    /// Whether to bucket cells by self time, to count abandoned calls as failures, to separate rejected requests from
    /// the successes, and to scale sampled spans.
    pub is_for_causes: bool,
}

/// The requests and calls of the services.
#[derive(Default)]
pub struct OperationSet {
    /// The operations that were read.
    pub operations: Vec<Operation>,
    /// The requests of some traced services from their counters, which show a change of the traffic more reliably.
    pub(crate) counted_requests: Vec<Operation>,
    /// Whether the counts of the last segment are extrapolated from a sample of the stored traces.
    pub(crate) is_sampled: bool,
    /// Whether sampling rules may have dropped some of the traces.
    pub(crate) has_sampled_storage: bool,
    /// Whether some calls got the callee of an example in another cluster.
    has_assumed_callees: bool,
    /// Whether the counts of some spans were scaled to request counters.
    pub(crate) is_scaled: bool,
}

impl OperationSet {
    pub(crate) fn warn_if_estimated(&self, session: &CorrelationSession<'_>) {
        if self.is_sampled {
            session.warn(
                "request counts are estimated from a sample of the traces; a shorter window is exact"
                    .to_owned(),
            );
        }
        if self.has_assumed_callees {
            session.warn("calls between clusters are estimated from one trace per kind of call".to_owned());
        }
    }
}

impl<'a> SystemReader<'a> {
    /// Creates a reader, and lists the metric names that have data in the timeline.
    pub async fn new(
        session: &'a CorrelationSession<'a>,
        definitions: &'a EntityDefinitions,
        directory: &'a EntityDirectory,
        timeline: &'a Timeline,
    ) -> Result<Self, Error> {
        let mut metric_names = BTreeSet::new();
        for segment in timeline.segments.iter().filter(|segment| segment.has_own_series) {
            let names = session.list_metric_names(segment.period.widen(MAX_SCRAPE_INTERVAL_MS, 0)).await;
            metric_names.extend(session.skip_over_limit("metrics", names)?.unwrap_or_default());
        }
        Ok(Self {
            metric_names: Arc::new(metric_names),
            ..Self::without_metrics(session, definitions, directory, timeline)
        })
    }

    /// Creates a reader that ignores all metrics.
    pub fn without_metrics(
        session: &'a CorrelationSession<'a>,
        definitions: &'a EntityDefinitions,
        directory: &'a EntityDirectory,
        timeline: &'a Timeline,
    ) -> Self {
        Self {
            session,
            definitions,
            directory,
            timeline,
            metric_names: Arc::default(),
            scope: None,
            is_periodic: false,
            rare_metrics: &[],
        }
    }

    /// Returns a reader of the same entities and metrics for another session and timeline.
    pub fn with_timeline(&self, session: &'a CorrelationSession<'a>, timeline: &'a Timeline) -> Self {
        Self { session, timeline, metric_names: Arc::clone(&self.metric_names), ..*self }
    }

    /// Ignores the metrics if all of them are derived from spans that are stored too.
    #[must_use]
    pub fn without_repeated_spans(mut self) -> Self {
        let is_derived =
            |name: &String| name.starts_with(SPAN_METRICS_PREFIX) || name.starts_with(SERVICE_GRAPH_PREFIX);

        if self.metric_names.iter().all(is_derived) && self.are_all_services_traced() {
            self.metric_names = Arc::default();
        }
        self
    }

    /// Returns whether there are spans, and every service with metrics has some.
    pub fn are_all_services_traced(&self) -> bool {
        let entries = |signal| self.directory.entries().iter().filter(move |entry| entry.signal == signal);
        let traced: BTreeSet<&String> =
            entries(Signal::Traces).map(|entry| &entry.resource.service).collect();
        !traced.is_empty() && entries(Signal::Metrics).all(|entry| traced.contains(&entry.resource.service))
    }

    /// Returns whether any metric has series.
    pub fn has_metrics(&self) -> bool {
        !self.metric_names.is_empty()
    }

    /// Returns the names of the metrics that have series.
    pub fn metric_names(&self) -> &BTreeSet<String> {
        &self.metric_names
    }

    /// Returns whether a metric has series.
    pub fn has_metric(&self, name: &str) -> bool {
        self.metric_names.contains(name)
    }

    /// Returns whether any entity has sent a signal.
    pub fn has_signal(&self, signal: Signal) -> bool {
        self.directory.entries().iter().any(|entry: &CatalogEntry| entry.signal == signal)
    }

    /// Returns the requests and calls of all services.
    pub async fn read_operations(&self, options: OperationOptions<'_>) -> Result<OperationSet, Error> {
        let mut set = spans::read(self, options).await?;

        let has_requested_service = options.service.is_some() && !set.operations.is_empty();
        if !has_requested_service {
            let traced: BTreeSet<&ServiceId> = set.operations.iter().map(Operation::service).collect();
            let traced = traced.into_iter().cloned().collect();
            request_metrics::add(self, &mut set, &traced, options.is_for_causes).await?;
            set.operations
                .retain(|operation| options.service.is_none_or(|name| operation.service().name == name));
        }
        Ok(set)
    }

    /// Like [`Self::read_operations`], but span metrics stand for the spans. They lack the calls of traced services.
    pub async fn read_counted_operations(&self) -> Result<Vec<Operation>, Error> {
        let names = self.metric_names.iter().filter(|name| name.starts_with(SPAN_METRICS_PREFIX));
        let derived = Self { metric_names: Arc::new(names.cloned().collect()), ..*self };
        let mut operations = derived.read_untraced_operations(&BTreeSet::new()).await?;

        let traced = operations.iter().map(|operation| operation.service().clone()).collect();
        operations.extend(self.read_untraced_operations(&traced).await?);
        Ok(operations)
    }

    /// Returns the requests and calls of the services other than `traced`, from their metrics.
    pub(crate) async fn read_untraced_operations(
        &self,
        traced: &BTreeSet<ServiceId>,
    ) -> Result<Vec<Operation>, Error> {
        let mut set = OperationSet::default();
        request_metrics::add(self, &mut set, traced, false).await?;
        Ok(set.operations)
    }
}
