//! The rows of a running query.

use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::SchemaRef;
use tokio::sync::mpsc::Receiver;
use tokio_util::task::AbortOnDropHandle;
use tricord_engine::Error as EngineError;
use tricord_engine::sql::within_deadline;
use tricord_model::allocation;
use tricord_runtime::{QueryGuard, QueryMemory};

use crate::error::SqlError;
use crate::scope::{QueryReport, QueryScope};

/// A batch, the end of the result, or an error.
pub(crate) type ResultMessage = Result<Option<RecordBatch>, SqlError>;

/// The result of a query, which is computed as it is read. Dropping it cancels the query.
pub struct SqlResult {
    pub(crate) schema: SchemaRef,
    pub(crate) scope: Arc<QueryScope>,
    /// `None` after the end of the result.
    pub(crate) messages: Option<Receiver<ResultMessage>>,
    pub(crate) memory: Arc<QueryMemory>,
    /// Keeps the buffers of the last batch until the caller has dropped its copy. If the caller freed them, the
    /// query would remain charged for all rows that it has returned.
    pub(crate) last_batch: Option<RecordBatch>,
    pub(crate) _task: (AbortOnDropHandle<()>, Option<QueryGuard>),
}

impl SqlResult {
    /// Returns the columns of the result.
    #[must_use]
    pub fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    /// Returns the next rows, or `None` at the end of the result. This method is cancel safe. Drop the previous
    /// batch first, or it remains charged to the query.
    ///
    /// # Errors
    /// Fails if the query fails, times out or returns too many rows.
    pub async fn next_batch(&mut self) -> Result<Option<RecordBatch>, SqlError> {
        let Some(messages) = &mut self.messages else { return Ok(None) };
        let batch =
            within_deadline(self.scope.context(), messages.recv()).await?.ok_or_else(task_ended)??;
        if batch.is_none() {
            self.messages = None;
        }

        let previous = std::mem::replace(&mut self.last_batch, batch);
        allocation::with_account(Some(self.memory.clone()), || drop(previous));
        Ok(self.last_batch.clone())
    }

    /// Completes if the query is cancelled to free memory. The caller should then drop the result and its rows.
    pub async fn out_of_memory(&mut self) -> SqlError {
        let Err(error) = Arc::clone(&self.memory).run(pending::<Infallible>()).await;
        error.into()
    }

    /// Returns the warnings and statistics so far. They are complete at the end of the result.
    #[must_use]
    pub fn report(&self) -> QueryReport {
        self.scope.report()
    }
}

/// Returns the error for a task that ended without a result, which means that it panicked.
pub(crate) fn task_ended() -> SqlError {
    SqlError::Engine(EngineError::Internal("the SQL query ended unexpectedly; this is a bug".to_owned()))
}
