//! `GET /api/v1/traces/{id}/analysis`: summarizes a trace so that users do not have to inspect every span.

use tricord_api::types::trace_analysis::{TraceAnalysisParams, TraceAnalysisView};
use tricord_engine::Error;
use tricord_engine::resources::QueryResources;
use tricord_trace_analysis::analysis::{
    BYTES_PER_SPAN, ListLimit, MAX_INLINE_SPANS, TraceAnalyzer, summarize_calls, summarize_trace,
};

use super::reply::{JsonReply, to_json};
use super::traces::{TraceLookup, parse_trace_id};
use super::typed_handler::{ApiCall, ApiResult, TypedReply};
use crate::response_body::bytes_writer;

/// Default number of entries per list.
const DEFAULT_LIMIT: usize = 100;
/// Maximum value of the `limit` parameter.
const MAX_LIMIT: u64 = 1000;

/// The report that the `view` parameter selects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AnalysisView {
    /// The complete analysis.
    Full,
    /// Only the calls between services.
    Calls,
}

impl AnalysisView {
    fn parse(text: &str) -> Result<Self, Error> {
        match text {
            "" | "analysis" => Ok(Self::Full),
            "calls" => Ok(Self::Calls),
            other => Err(Error::BadData(format!("invalid view {other:?}: use analysis or calls"))),
        }
    }
}

fn resolve_limit(limit: Option<u64>) -> Result<usize, Error> {
    match limit.unwrap_or(0) {
        0 => Ok(DEFAULT_LIMIT),
        limit if limit > MAX_LIMIT => {
            Err(Error::invalid_parameter("limit", format!("must be at most {MAX_LIMIT}")))
        }
        limit => Ok(limit as usize),
    }
}

pub(super) async fn analyze_trace(
    call: ApiCall,
    params: TraceAnalysisParams,
) -> ApiResult<TraceAnalysisView> {
    let ApiCall { proxy, context, name, .. } = call;
    let query = async {
        let id = parse_trace_id(&name)?;
        let view = AnalysisView::parse(&params.view)?;
        let limit = resolve_limit(params.limit)?;

        let TraceLookup { spans, warning, missing, resources, .. } =
            TraceLookup::run(&proxy, &context, id, TraceLookup::not_found).await?;
        let mut analysis_memory = QueryResources::default();
        analysis_memory.resize(spans.len() as u64 * BYTES_PER_SPAN, proxy.engine().memory())?;
        let is_large = spans.len() > MAX_INLINE_SPANS;
        let mut overrides = proxy.config().source_links.clone();
        overrides.retain(|entry| {
            context.tenants.single().is_ok_and(|tenant| tenant.owner_name() == entry.tenant_name())
        });
        let work = move || {
            // Hold the memory reservations until the work finishes, even if the client disconnects first.
            let _memory = analysis_memory;
            let (analyzer, limit) = (TraceAnalyzer::new(&spans)?, ListLimit::new(limit));
            let report = match view {
                AnalysisView::Full => {
                    TraceAnalysisView::Full(Box::new(summarize_trace(&analyzer, &limit, &overrides)?))
                }
                AnalysisView::Calls => TraceAnalysisView::Calls(Box::new(summarize_calls(&analyzer, &limit))),
            };
            Ok::<_, Error>((to_json(&report)?, limit.has_truncated(), resources))
        };
        let (body, is_truncated, mut resources) = tricord_runtime::blocking_when(is_large, work).await?;
        // The spans have been dropped.
        resources.resize(0, proxy.engine().memory())?;
        let reply = JsonReply::streamed(bytes_writer(body), resources)
            .with_truncation(is_truncated)
            .with_warning(warning);
        reply.with_missing_shards(missing, context.allows_partial)
    };
    proxy.observe("trace", query).await.map(TypedReply::from_rendered)
}
