//! The log query of alert hints.

use tricord_logql::ast::Expr;
use tricord_proxy_engine::Error;
use tricord_proxy_engine::logql::LogQueryExecutor;
use tricord_proxy_engine::plan::logql::{LogRange, build_lines_query};

use super::CorrelationSession;
use crate::period::Period;

impl CorrelationSession<'_> {
    /// Returns the text of the newest `limit` lines of a LogQL query in `period`.
    pub(crate) async fn newest_line_texts(
        &self,
        query: &str,
        period: Period,
        limit: u32,
    ) -> Result<Vec<String>, Error> {
        let Expr::Log(log) = tricord_logql::parse(query)? else {
            return Err(Error::Internal("expected a log query".to_owned()));
        };
        let range = LogRange { start_ns: period.start_ns(), end_ns: period.end_ns() };
        let executor = LogQueryExecutor::start(self.engine, self.next_context()).await?;
        let result = executor.query_lines(build_lines_query(&log, range, limit, false)).await?;
        self.record_missing(executor.finish().0);
        Ok(result.lines.into_iter().map(|line| line.text).collect())
    }
}
