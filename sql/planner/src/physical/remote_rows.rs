//! Runs a fragment once for all partitions of an operator.

use std::sync::Arc;

use bytes::Bytes;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::error::Result;
use datafusion::execution::SendableRecordBatchStream;
use datafusion::physical_plan::coop::make_cooperative;
use datafusion::physical_plan::metrics::{ExecutionPlanMetricsSet, MetricBuilder, MetricsSet};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use futures::{TryStreamExt, stream};
use tokio::sync::OnceCell;
use tricord_engine::Error as EngineError;
use tricord_engine::scatter::{CallReport, ScatterResult};
use tricord_engine::sql::run_fragment;
use tricord_fragment::PartialBody;
use tricord_fragment::sql::{SqlFragment, SqlRows};
use tricord_sql::ipc::read_streams;

use crate::error::SqlError;
use crate::scope::QueryScope;

/// The response of the data nodes to an operator's fragment. It is requested when the operator is first read.
#[derive(Debug, Default)]
pub(super) struct RemoteRows {
    response: OnceCell<Result<Option<FragmentResponse>, SqlError>>,
    metrics: ExecutionPlanMetricsSet,
}

#[derive(Debug)]
struct FragmentResponse {
    streams: Vec<Bytes>,
    /// Holds the memory reservation of `streams`.
    _result: ScatterResult,
}

impl RemoteRows {
    /// Returns the rows of one of `partitions` partitions, or `None` if `fragment` returns `None` or a data
    /// node cannot run the fragment's plan.
    pub(super) async fn partition(
        &self,
        scope: &QueryScope,
        fragment: impl FnOnce() -> Option<SqlFragment>,
        schema: SchemaRef,
        (partition, partitions): (usize, usize),
    ) -> Result<Option<SendableRecordBatchStream>> {
        let response = self.response.get_or_init(|| self.fetch(scope, fragment())).await;
        let Some(response) = response.as_ref().map_err(SqlError::clone)? else { return Ok(None) };
        let streams = response.streams.iter().skip(partition).step_by(partitions).cloned().collect();
        let output_rows = MetricBuilder::new(&self.metrics).output_rows(partition);
        let batches = stream::iter(read_streams(streams, Arc::clone(&schema)))
            .inspect_ok(move |batch| output_rows.add(batch.num_rows()));
        Ok(Some(make_cooperative(Box::pin(RecordBatchStreamAdapter::new(schema, batches)))))
    }

    async fn fetch(
        &self,
        scope: &QueryScope,
        fragment: Option<SqlFragment>,
    ) -> Result<Option<FragmentResponse>, SqlError> {
        let Some(fragment) = fragment else { return Ok(None) };
        let mut result = scope
            .call(|engine, context| async move { run_fragment(&engine, &context, fragment).await })
            .await?;
        let mut rows = SqlRows::default();
        for partial in std::mem::take(&mut result.partials) {
            let PartialBody::Sql(node_rows) = partial.body else {
                return Err(EngineError::Internal(
                    "a data node returned no rows for a SQL fragment".to_owned(),
                )
                .into());
            };
            rows.append(node_rows);
        }
        if rows.is_plan_rejected {
            return Ok(None);
        }
        scope.report_missing(std::mem::take(&mut result.missing));
        scope.report_calls(&result.calls);
        self.record_calls(&result.calls);
        Ok(Some(FragmentResponse { streams: rows.streams, _result: result }))
    }

    fn record_calls(&self, calls: &[CallReport]) {
        let count = |name: &'static str, value: fn(&CallReport) -> u64| {
            MetricBuilder::new(&self.metrics)
                .global_counter(name)
                .add(calls.iter().map(value).sum::<u64>() as usize);
        };
        count("requests", |_| 1);
        count("shards", |call| call.shards.len() as u64);
        count("scanned_rows", |call| call.stats.spans + call.stats.lines + call.stats.samples);
        count("scanned_bytes", |call| call.stats.bytes);
        count("transferred_bytes", |call| call.bytes);
        if calls.iter().any(|call| call.stats.cold.requests > 0) {
            count("cold_requests", |call| call.stats.cold.requests);
            count("cold_bytes", |call| call.stats.cold.bytes);
        }
    }

    pub(super) fn metrics(&self) -> MetricsSet {
        self.metrics.clone_inner()
    }
}

/// Returns a stream that runs `start` when it is first polled.
pub(super) fn lazy_stream(
    schema: SchemaRef,
    start: impl Future<Output = Result<SendableRecordBatchStream>> + Send + 'static,
) -> SendableRecordBatchStream {
    Box::pin(RecordBatchStreamAdapter::new(schema, stream::once(start).try_flatten()))
}
