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
mod example;
mod health_metrics;
mod log_levels;
mod operation;
mod request_metrics;
mod sampling;
mod spans;
mod timeline;

use std::collections::BTreeSet;

use tricord_model::Signal;
use tricord_proxy_engine::Error;
use tricord_proxy_engine::catalog::CatalogEntry;

use crate::definitions::EntityDefinitions;
use crate::resource::ServiceId;
use crate::session::CorrelationSession;
pub use directory::{EntityDirectory, host_entity, host_name, service_entity, split_address, workload_name};
pub(crate) use example::{FailureExample, load_log_example, load_span_example};
pub use health_metrics::{MetricSeries, assign_exporters};
pub(crate) use operation::{
    ANY_REJECTION, CallTarget, Operation, OperationSource, PeerSystem, StepCell, describe_rejection,
};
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
    metric_names: BTreeSet<String>,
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
}

impl OperationSet {
    pub(crate) fn warn_if_sampled(&self, session: &CorrelationSession<'_>) {
        if self.is_sampled {
            session.warn(
                "request counts are estimated from a sample of the traces; a shorter window is exact"
                    .to_owned(),
            );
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
            let names = session.list_metric_names(segment.period).await;
            metric_names.extend(session.skip_over_limit("metrics", names)?.unwrap_or_default());
        }
        Ok(Self { session, definitions, directory, timeline, metric_names })
    }

    /// Creates a reader that ignores all metrics.
    pub(crate) fn without_metrics(
        session: &'a CorrelationSession<'a>,
        definitions: &'a EntityDefinitions,
        directory: &'a EntityDirectory,
        timeline: &'a Timeline,
    ) -> Self {
        Self { session, definitions, directory, timeline, metric_names: BTreeSet::new() }
    }

    pub(crate) fn has_signal(&self, signal: Signal) -> bool {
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
