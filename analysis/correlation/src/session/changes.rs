//! The range queries and the write that changes and deployment verdicts need.

use tricord_engine::Error;
use tricord_engine::write::{LogRecord, write_logs_in_context};
use tricord_logql::metric::MetricSeries;
use tricord_series::StepGrid;

use super::CorrelationSession;
use crate::period::{NANOS_PER_MS, Period};

/// The memory that a caller may use for each point of a result.
const BYTES_PER_POINT: u64 = 64;

/// Returns a grid with a point at the end of each complete step of `period`.
fn step_grid(period: Period, step_ms: i64) -> StepGrid {
    let step_ns = step_ms * NANOS_PER_MS;
    StepGrid::from_range(period.start_ns() + step_ns, period.end_ns(), step_ns)
}

impl CorrelationSession<'_> {
    /// Evaluates a LogQL metric query at the end of each step of `period`.
    pub(crate) async fn evaluate_logql_in_steps(
        &self,
        query: &str,
        period: Period,
        step_ms: i64,
    ) -> Result<Vec<MetricSeries>, Error> {
        let series = self.evaluate_logql_on_grid(query, step_grid(period, step_ms)).await?;
        self.reserve(series.iter().map(|series| series.points.len() as u64 * BYTES_PER_POINT).sum())?;
        Ok(series)
    }

    /// Writes a log record to the session's tenant. It is durable on return.
    pub(crate) async fn write_log(&self, record: LogRecord) -> Result<(), Error> {
        let tenant = self.context.single_tenant()?;
        if tenant.archive_owner().is_some() {
            return Err(Error::BadData("cannot record a change in a snapshot".to_owned()));
        }
        write_logs_in_context(self.engine, &self.context, &[record]).await
    }
}
