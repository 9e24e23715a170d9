//! The queries with which the system reader finds operations and metrics.

use tricord_fragment::LabelQuery;
use tricord_fragment::operation_stats::OperationStatsQuery;
use tricord_model::METRIC_NAME;
use tricord_proxy_engine::operation_stats::{SampledOperations, read_operations};
use tricord_proxy_engine::{Error, lookup};

use super::CorrelationSession;
use crate::period::Period;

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
