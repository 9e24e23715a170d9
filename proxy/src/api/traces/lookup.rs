//! Loads traces for all APIs that return spans, so that each API shows the same repaired tree.

use tricord_correlation::CorrelationSession;
use tricord_correlation::trace_completion::complete_trace;
use tricord_engine::Error;
use tricord_engine::resources::QueryResources;
use tricord_engine::scatter::{MissingShard, describe_missing};
use tricord_engine::traceql::{LoadedTrace, TraceQueryExecutor};
use tricord_model::{SpanRecord, TraceId};
use tricord_trace_analysis::repair::repair_trace;

use crate::api::context::RequestContext;
use crate::api::response::ApiResponse;
use crate::state::Proxy;

/// Returns a repaired trace and its memory reservation. There are no spans if the trace does not exist.
pub(in crate::api) async fn load_trace_with_memory(
    proxy: &Proxy,
    executor: &TraceQueryExecutor<'_>,
    id: TraceId,
) -> Result<(LoadedTrace, QueryResources), Error> {
    let stored = executor.load_trace_with_memory(id).await?;
    repair_trace(stored, &proxy.config().rpc_id_attribute, proxy.engine().memory()).await
}

/// Like [`load_trace_with_memory`], but the executor holds the memory.
pub(in crate::api) async fn load_trace(
    proxy: &Proxy,
    executor: &TraceQueryExecutor<'_>,
    id: TraceId,
) -> Result<LoadedTrace, Error> {
    let (trace, memory) = load_trace_with_memory(proxy, executor, id).await?;
    executor.hold(memory);
    Ok(trace)
}

/// The result of a request for one trace.
pub(in crate::api) struct TraceLookup {
    pub(in crate::api) spans: Vec<SpanRecord>,
    /// The reasons why spans may be missing, other than missing shards.
    pub(in crate::api) warning: Option<String>,
    pub(in crate::api) missing: Vec<MissingShard>,
    /// The query permit and the memory of the spans.
    pub(in crate::api) resources: QueryResources,
    omitted_spans: u64,
}

impl TraceLookup {
    /// Loads and repairs a trace, and completes it if the request has `complete=true`. If the trace does not
    /// exist, returns the API's error from `not_found`.
    pub(in crate::api) async fn run(
        proxy: &Proxy,
        request: &RequestContext,
        id: TraceId,
        not_found: fn(&TraceQueryExecutor<'_>, TraceId) -> Error,
    ) -> Result<Self, Error> {
        let (should_complete, context) =
            (request.params.flag("complete", false)?, proxy.query_context(request));
        let executor = TraceQueryExecutor::start(proxy.engine(), context.clone()).await?;
        let trace = load_trace(proxy, &executor, id).await?;
        if trace.spans.is_empty() {
            return Err(not_found(&executor, id));
        }
        let (mut warning, mut missing) = (trace.warning(), executor.missing_shards(Vec::new()));
        let (mut spans, mut resources) = (trace.spans, QueryResources::from(executor));
        if should_complete {
            // Completion runs its own queries, and the tenant may have only one permit.
            resources.release_permit();
            let session = CorrelationSession::new(proxy.engine(), context.clone());
            spans = Box::pin(complete_trace(&session, spans, &proxy.config().rpc_id_attribute)).await?;
            let outcome = session.finish();
            let mut memory = QueryResources::default();
            memory.resize(spans.iter().map(|span| span.span.len() as u64).sum(), proxy.engine().memory())?;
            resources.join(memory);
            warning =
                warning.into_iter().chain(outcome.warnings).reduce(|all, next| format!("{all}; {next}"));
            missing.extend(outcome.missing);
            // Rendering and analysis need a permit again.
            let executor = TraceQueryExecutor::start(proxy.engine(), context).await?;
            missing = executor.missing_shards(missing);
            resources.join(executor.into());
        }
        Ok(Self { spans, warning, missing, resources, omitted_spans: trace.omitted_spans })
    }

    /// Returns the error of the Tempo and analysis APIs for a trace that does not exist.
    pub(in crate::api) fn not_found(executor: &TraceQueryExecutor<'_>, id: TraceId) -> Error {
        executor.trace_not_found(&id, || format!("trace {id} not found within the retention period"))
    }

    /// Returns all reasons why spans may be missing, for the formats that show a message with the trace.
    pub(in crate::api) fn partial_message(&self) -> Option<String> {
        let missing = (!self.missing.is_empty()).then(|| describe_missing(&self.missing));
        missing.into_iter().chain(self.warning.clone()).reduce(|all, next| format!("{all}; {next}"))
    }

    /// Adds the headers that report missing data, and holds the resources until `response` has been sent.
    pub(in crate::api) fn finish(self, response: ApiResponse) -> ApiResponse {
        response
            .with_missing_shards(self.missing)
            .with_omitted_spans(self.omitted_spans)
            .with_warning_header(self.warning)
            .with_resources(self.resources)
    }
}
