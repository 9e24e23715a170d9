//! Counts the requests and calls of services by operation, step and duration.
//!
//! [`span_facts`] reduces each span to a few interned values, using [`normalization`] to remove IDs and literals.
//! The facts of a batch of shards are sorted by trace, which joins the parts of a trace and removes duplicates
//! without decoding any span twice. [`call_tree`] then relates the spans of each trace, and [`aggregator`] counts
//! them. A summary needs no traces, and only uses [`request_counter`].

mod aggregator;
mod call_tree;
mod normalization;
mod request_counter;
mod span_facts;

use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use tricord_fragment::operation_stats::{JOIN_MARGIN_NS, OperationStats, OperationStatsQuery};
use tricord_fragment::{FragmentStats, QueryLimits};
use tricord_storage::StoreReader;
use tricord_storage::traces::BlockPredicate;

use super::super::{Error, too_many_bytes};
use super::search::check_cancelled;
use super::span_reader::SpanReader;
use aggregator::OperationAggregator;
use request_counter::RequestCounter;
use span_facts::SpanFacts;

/// The state of a query, which all of its batches share.
pub(crate) struct OperationScan {
    pub(super) query: OperationStatsQuery,
    limits: QueryLimits,
    /// The aggregators that no batch is using.
    idle_aggregators: Mutex<Vec<OperationAggregator>>,
    requests: Mutex<RequestCounter>,
    scanned_spans: AtomicU64,
}

impl OperationScan {
    pub(crate) fn new(query: &OperationStatsQuery, limits: QueryLimits) -> Self {
        Self {
            query: query.clone(),
            limits,
            idle_aggregators: Mutex::default(),
            requests: Mutex::default(),
            scanned_spans: AtomicU64::new(0),
        }
    }

    /// Counts the spans of one batch of shards.
    pub(super) fn scan(
        &self,
        source: &dyn SpanReader,
        cancelled: &AtomicBool,
    ) -> Result<FragmentStats, Error> {
        let query = &self.query;
        let idle = self.idle_aggregators.lock().pop();
        let mut aggregator = idle.unwrap_or_else(|| OperationAggregator::new(query));

        let end_ns = query.start_ns.saturating_add(query.step_ns.saturating_mul(query.steps.into()));
        let margin_ns = if query.is_estimate { 0 } else { JOIN_MARGIN_NS };
        let range = (query.start_ns.saturating_sub(margin_ns), end_ns.saturating_add(margin_ns));
        let predicate = BlockPredicate::default()
            .with_service(query.service.as_deref())
            .span_local(query.service.is_some());

        let mut facts: Vec<SpanFacts> = Vec::new();
        let mut stats = FragmentStats::default();
        source.visit_unordered_batches(range, &predicate, &mut |batch| {
            stats.spans += batch.count() as u64;
            self.scanned_spans.fetch_add(batch.count() as u64, Ordering::Relaxed);
            if self.check_limits(size_of_val(facts.as_slice())).is_err() || cancelled.load(Ordering::Relaxed)
            {
                return Ok(ControlFlow::Break(()));
            }

            if query.is_estimate {
                aggregator.totals.spans += batch.matching_rows(None, range)?.len() as u64;
            } else {
                aggregator.reader.read_batch(&batch, range, &mut facts)?;
            }
            Ok(ControlFlow::Continue(()))
        })?;
        check_cancelled(cancelled)?;
        self.check_limits(size_of_val(facts.as_slice()))?;

        // The spans of a trace are adjacent in each block, so sorting those runs is much cheaper than sorting the spans.
        let runs = facts.chunk_by(|a, b| a.trace_id == b.trace_id);
        let mut runs = Vec::from_iter(runs.map(|run| (u128::from_ne_bytes(run[0].trace_id.0), run)));
        runs.sort_by_key(|(id, _)| *id);

        let mut trace = Vec::new();
        for parts in runs.chunk_by(|a, b| a.0 == b.0) {
            trace.clear();
            parts.iter().for_each(|(_, run)| trace.extend_from_slice(run));
            aggregator.add_trace(&mut trace);
        }

        self.check_limits(aggregator.memory_bytes())?;
        self.idle_aggregators.lock().push(aggregator);
        Ok(stats)
    }

    /// Counts only the requests of one batch of shards.
    pub(super) fn summarize(&self, reader: &StoreReader) -> Result<FragmentStats, Error> {
        let query = &self.query;
        let range = (query.start_ns.saturating_add(1), query.start_ns.saturating_add(query.step_ns));
        let mut stats = FragmentStats::default();
        reader.scan_requests(range, query.service.as_deref(), &mut |services, requests| {
            stats.spans += requests.len() as u64;
            self.scanned_spans.fetch_add(requests.len() as u64, Ordering::Relaxed);

            let mut counter = self.requests.lock();
            counter.add(services, requests);
            self.check_limits(counter.memory_bytes()).map_or(ControlFlow::Break(()), ControlFlow::Continue)
        })?;

        self.check_limits(self.requests.lock().memory_bytes())?;
        Ok(stats)
    }

    /// Records whether sampling may have dropped spans of one batch of shards.
    pub(super) fn record_sampling(&self, reader: &StoreReader) -> Result<(), Error> {
        let is_sampled = reader.has_sampled_spans(self.query.start_ns.saturating_add(1))?;
        self.requests.lock().has_sampled_storage |= is_sampled;
        Ok(())
    }

    /// Returns the operations of all batches.
    pub(crate) fn finish(&self) -> OperationStats {
        let requests = std::mem::take(&mut *self.requests.lock()).finish();
        OperationStats::merge(
            self.idle_aggregators.lock().drain(..).map(OperationAggregator::finish).chain([requests]),
        )
    }

    fn check_limits(&self, bytes: usize) -> Result<(), Error> {
        let max_spans = self.limits.max_samples;
        if self.scanned_spans.load(Ordering::Relaxed) > max_spans {
            let message = format!(
                "the analysis reads more than {max_spans} spans on one data node; use a shorter time range or \
                 raise the proxy's max_samples"
            );
            return Err(Error::new(tricord_wire::ErrorKind::Limit, message));
        }
        if bytes as u64 > self.limits.max_bytes {
            return Err(too_many_bytes(self.limits.max_bytes));
        }
        Ok(())
    }
}
