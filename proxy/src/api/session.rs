//! Starts queries in the engine on behalf of a request, and records their outcomes.

use std::time::{Duration, Instant};

use tricord_agent_control::CountSource;
use tricord_correlation::Period;
use tricord_engine::logql::LogQueryExecutor;
use tricord_engine::traceql::TraceQueryExecutor;
use tricord_engine::{Error, QueryContext};

use super::context::{RequestContext, read_clusters};
use super::reply::JsonReply;
use super::response::ApiResponse;
use crate::state::Proxy;

/// A successful response that may be incomplete.
pub(super) trait MaybePartial {
    fn is_partial(&self) -> bool;
}

impl MaybePartial for JsonReply {
    fn is_partial(&self) -> bool {
        !self.missing.is_empty()
    }
}

impl MaybePartial for ApiResponse {
    fn is_partial(&self) -> bool {
        !self.missing.is_empty() || self.omitted_spans > 0
    }
}

/// Returns the query context, with the request's `timeout` and `partial_response` applied.
pub(super) fn context_with_timeout(proxy: &Proxy, context: &RequestContext) -> Result<QueryContext, Error> {
    let query_context = proxy.query_context(context);
    Ok(match context.params.duration("timeout")? {
        Some(ms) => query_context.with_timeout(Duration::from_millis(u64::try_from(ms).unwrap_or(0))),
        None => query_context,
    })
}

impl Proxy {
    /// Returns the warning for a response that counts the spans of `range`, if the counts can be too low. Call it before
    /// the query takes its permit.
    pub(super) async fn sampling_warning(
        &self,
        context: &RequestContext,
        source: CountSource,
        range: Period,
    ) -> Option<String> {
        self.control_plane().sampling_warning(&self.query_context(context), source, range).await
    }

    /// Returns the context for the queries of a request, with its `partial_response` applied.
    pub(super) fn query_context(&self, context: &RequestContext) -> QueryContext {
        let clusters = read_clusters(&context.params);
        self.engine()
            .federated_context(context.tenants.clone(), context.now_ms, &clusters)
            .with_partial_results(context.allows_partial)
            .with_client_origin()
    }

    /// Like [`Proxy::query_context`], but uses the result cache unless the request bypasses it.
    pub(super) fn caching_context(&self, context: &RequestContext) -> QueryContext {
        self.query_context(context).with_result_cache(context.allows_result_cache())
    }

    /// Waits for a permit to query logs.
    pub(super) async fn start_log_query(
        &self,
        context: &RequestContext,
    ) -> Result<LogQueryExecutor<'_>, Error> {
        LogQueryExecutor::start(self.engine(), self.query_context(context)).await
    }

    /// Waits for a permit to query spans.
    pub(super) async fn start_trace_query(
        &self,
        context: &RequestContext,
    ) -> Result<TraceQueryExecutor<'_>, Error> {
        let query_context = self.query_context(context).with_warnings(context.warnings.clone());
        TraceQueryExecutor::start(self.engine(), query_context).await
    }

    /// Runs a handler, and records its duration and outcome under `kind`.
    pub(super) async fn observe<T: MaybePartial>(
        &self,
        kind: &'static str,
        handler: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let started = Instant::now();
        let result = handler.await;
        let outcome = match &result {
            Ok(response) if response.is_partial() => "partial",
            Ok(_) => "ok",
            Err(error) => error.kind().as_str(),
        };
        self.record_query(kind, outcome, started);
        result
    }
}
