//! The queries with which the system reader finds operations and metrics.

use std::sync::Arc;

use tricord_engine::operation_stats::{SampledOperations, read_operations};
use tricord_engine::summary_reuse::SummaryKey;
use tricord_engine::{Error, lookup};
use tricord_fragment::LabelQuery;
use tricord_fragment::operation_stats::{JOIN_MARGIN_NS, OperationStatsQuery};
use tricord_model::{METRIC_NAME, Signal};

use super::CorrelationSession;
use crate::period::{NANOS_PER_MS, Period};

/// A query with its result.
pub(super) struct SharedOperations {
    query: OperationStatsQuery,
    max_spans: u64,
    clusters: Arc<[SampledOperations]>,
}

impl CorrelationSession<'_> {
    /// Returns the operations of each cluster, from about `max_spans` spans at most. Their memory stays reserved until
    /// the session ends.
    pub(crate) async fn read_operations(
        &self,
        query: OperationStatsQuery,
        max_spans: u64,
    ) -> Result<Vec<SampledOperations>, Error> {
        let result = read_operations(self.engine, &self.next_context(), query, max_spans).await?;
        self.record_missing(result.missing);
        drop(result.resources);
        self.reserve(result.value.iter().map(|sample| sample.stats.memory_bytes()).sum())?;
        Ok(result.value)
    }

    /// Like [`Self::read_operations`], but reuses the result of the first query for which `is_shared` was set.
    pub(crate) async fn read_shared_operations(
        &self,
        query: OperationStatsQuery,
        max_spans: u64,
        is_shared: bool,
    ) -> Result<Arc<[SampledOperations]>, Error> {
        if let Some(shared) =
            self.shared_operations.get().filter(|one| one.query == query && one.max_spans == max_spans)
        {
            return Ok(Arc::clone(&shared.clusters));
        }

        let clusters = Arc::from(self.read_operations(query.clone(), max_spans).await?);
        if is_shared {
            self.shared_operations.get_or_init(|| SharedOperations {
                query,
                max_spans,
                clusters: Arc::clone(&clusters),
            });
        }
        Ok(clusters)
    }

    /// Like [`Self::read_operations`], but caches the result as a summary. Only the times of such queries may differ.
    pub(crate) async fn read_cached_operations(
        &self,
        query: OperationStatsQuery,
        max_spans: u64,
    ) -> Result<Arc<[SampledOperations]>, Error> {
        let end_ns = query.start_ns + query.step_ns * u64::from(query.steps) + JOIN_MARGIN_NS;
        let key = SummaryKey {
            name: format!("{} steps of operations from {}", query.steps, query.start_ns),
            signals: vec![Signal::Traces],
            end_ms: end_ns as i64 / NANOS_PER_MS,
        };

        let fork = self.fork();
        let heap_bytes = |sample: &SampledOperations| sample.stats.memory_bytes() as usize;
        let read = Box::pin(fork.read_operations(query, max_spans));
        let clusters = self.load_sized_summary(key, &heap_bytes, &fork, read).await?;
        drop(fork);

        // The cache may evict the summary while it is in use.
        self.reserve(clusters.iter().map(heap_bytes).sum::<usize>() as u64)?;
        Ok(clusters)
    }

    /// Returns the names of the metrics that have series in `period`.
    pub(crate) async fn list_metric_names(&self, period: Period) -> Result<Vec<String>, Error> {
        let Period { start_ms, end_ms } = period;
        let query = LabelQuery { matchers: Vec::new(), start_ms, end_ms, limit: 0 };
        let result =
            lookup::list_label_values(self.engine, &self.next_context(), METRIC_NAME.to_owned(), query)
                .await?;
        self.record_missing(result.missing);
        Ok(result.value.items)
    }
}
