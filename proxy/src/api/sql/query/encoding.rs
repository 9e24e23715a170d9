//! Runs a query and turns its result into the chunks of a response body.

use std::time::Instant;

use tricord_api::types::sql::SqlStats;
use tricord_engine::resources::QueryResources;
use tricord_engine::scatter::describe_missing;
use tricord_engine::{Error, QueryContext};
use tricord_runtime::blocking_when;
use tricord_sql_planner::datafusion::arrow::record_batch::RecordBatch;
use tricord_sql_planner::output::{OutputFormat, ResultEncoder, split_batch};
use tricord_sql_planner::{QueryReport, SqlResult};

use super::params::SqlRequest;
use crate::api::reply::to_json;
use crate::render::SuccessEnvelope;
use crate::state::Proxy;

/// Batches up to this size are encoded on the async threads, which is faster than handing them to the blocking
/// pool.
const MAX_INLINE_BYTES: usize = 32 << 10;

/// A running query and the encoder of its result.
pub(super) struct EncodedResult {
    proxy: Proxy,
    pub(super) format: OutputFormat,
    /// Holds the query's permit. It is `None` after the last batch has been fetched.
    result: Option<SqlResult>,
    /// The slices of the current batch that remain to be encoded.
    slices: std::vec::IntoIter<RecordBatch>,
    /// `None` after the last chunk.
    encoder: Option<ResultEncoder>,
    /// The number of rows left until the request's `limit`.
    remaining_rows: usize,
    is_truncated: bool,
    /// What the query has reported so far, with sorted and distinct missing shards.
    pub(super) report: QueryReport,
    /// The reservation for the output that has not been sent.
    memory: QueryResources,
    started: Instant,
}

impl EncodedResult {
    pub(super) async fn start(
        proxy: &Proxy,
        context: QueryContext,
        request: SqlRequest,
    ) -> Result<Self, Error> {
        let started = Instant::now();
        let (schema, result) = if request.is_validation {
            (proxy.sql().describe(context, request.query).await?.schema, None)
        } else {
            let result = proxy.sql().execute(context, request.query).await?;
            (result.schema().clone(), Some(result))
        };
        Ok(Self {
            proxy: proxy.clone(),
            format: request.format,
            result,
            slices: Vec::new().into_iter(),
            encoder: Some(ResultEncoder::new(request.format, &schema)?),
            remaining_rows: request.max_rows,
            is_truncated: false,
            report: QueryReport::default(),
            memory: QueryResources::default(),
            started,
        })
    }

    pub(super) fn is_finished(&self) -> bool {
        self.encoder.is_none()
    }

    /// Returns the next part of the body, which has at least `min_bytes` unless it is the last part.
    pub(super) async fn next_chunk(&mut self, min_bytes: usize) -> Result<Vec<u8>, Error> {
        let mut chunk = Vec::new();
        while chunk.len() < min_bytes {
            let Some(mut encoder) = self.encoder.take() else { break };
            if let Some(batch) = self.next_slice().await? {
                let is_large = batch.get_array_memory_size() > MAX_INLINE_BYTES;
                let encoding =
                    blocking_when(is_large, move || encoder.encode(&batch).map(|bytes| (encoder, bytes)));
                let (encoder, mut bytes) = encoding.await?;
                chunk.append(&mut bytes);
                self.encoder = Some(encoder);
            } else {
                let is_large = encoder.buffered_bytes() > MAX_INLINE_BYTES;
                chunk.append(&mut blocking_when(is_large, move || encoder.finish()).await?);
                if self.format == OutputFormat::Json {
                    chunk.append(&mut self.json_suffix()?);
                }
            }
            let buffered_bytes = self.encoder.as_ref().map_or(0, ResultEncoder::buffered_bytes);
            self.memory.resize((chunk.len() + buffered_bytes) as u64, self.proxy.engine().memory())?;
        }
        Ok(chunk)
    }

    /// Completes if the query is cancelled to free memory.
    pub(super) async fn out_of_memory(&mut self) -> Error {
        match &mut self.result {
            Some(result) => result.out_of_memory().await.into(),
            None => std::future::pending().await,
        }
    }

    /// Returns the memory reservation of the last chunk.
    pub(super) fn into_memory(self) -> QueryResources {
        self.memory
    }

    /// Returns the next rows to encode. Cancels the query at the first row beyond the limit.
    async fn next_slice(&mut self) -> Result<Option<RecordBatch>, Error> {
        loop {
            if let Some(slice) = self.slices.next() {
                return Ok(Some(slice));
            }
            let Some(result) = &mut self.result else { return Ok(None) };
            let batch = result.next_batch().await?;
            self.report = result.report();
            self.report.missing.sort_unstable();
            self.report.missing.dedup();
            if let Some(batch) = &batch {
                let rows = batch.num_rows().min(self.remaining_rows);
                self.remaining_rows -= rows;
                self.is_truncated = rows < batch.num_rows();
                self.slices = split_batch(&batch.slice(0, rows)).into_iter();
            }
            if batch.is_none() || self.is_truncated {
                self.result = None;
            }
        }
    }

    /// Returns the number of samples, spans and log lines that the query has read.
    pub(super) fn scanned_rows(&self) -> u64 {
        let stats = &self.report.stats;
        stats.samples + stats.spans + stats.lines
    }

    /// Returns the fields after the rows, and the end of the envelope.
    fn json_suffix(&self) -> Result<Vec<u8>, Error> {
        let QueryReport { missing, warnings, stats, transferred_bytes, .. } = &self.report;
        let stats = SqlStats {
            scanned_bytes: stats.bytes,
            scanned_rows: self.scanned_rows(),
            seconds: self.started.elapsed().as_secs_f64(),
            transferred_bytes: *transferred_bytes,
        };

        let missing = (!missing.is_empty()).then(|| describe_missing(missing));
        let warnings = warnings.iter().cloned().chain(missing).collect();
        let envelope = SuccessEnvelope { warnings, infos: Default::default() };
        let fields = format!(",\"truncated\":{},\"stats\":", self.is_truncated);
        Ok([fields.into_bytes(), to_json(&stats)?, b"}".to_vec(), envelope.suffix()].concat())
    }
}
