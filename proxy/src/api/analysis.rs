//! `GET /api/v1/traces/{id}/analysis`: summarizes a trace so that users do not have to inspect every span.

use axum::extract::{Path, State};
use serde::Serialize;
use tricord_proxy_engine::Error;
use tricord_proxy_engine::resources::QueryResources;

use super::context::RequestContext;
use super::reply::{ErrorReply, Reply};
use super::traces::trace_id;
use crate::analysis::{Analysis, BYTES_PER_SPAN, Limit, Reading, ServiceCalls};
use crate::outgoing::whole;
use crate::state::Proxy;

/// Default number of entries per list.
const DEFAULT_LIMIT: usize = 100;
/// Maximum value of the `limit` parameter.
const MAX_LIMIT: u64 = 1000;
/// Traces up to this size are analyzed inline, because that is faster than handing them to the blocking pool.
const LIGHT_SPANS: usize = 500;

/// The report that the `view` parameter selects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum View {
    /// The complete analysis.
    Analysis,
    /// Only the calls between services.
    Calls,
}

impl View {
    fn read(context: &RequestContext) -> Result<Self, Error> {
        match context.params.get("view") {
            "" | "analysis" => Ok(Self::Analysis),
            "calls" => Ok(Self::Calls),
            other => Err(Error::BadData(format!("view is {other:?}: use analysis or calls"))),
        }
    }
}

fn limit(context: &RequestContext) -> Result<usize, Error> {
    match context.params.count("limit")? {
        0 => Ok(DEFAULT_LIMIT),
        limit if limit > MAX_LIMIT => {
            Err(Error::parameter("limit", format!("at most {MAX_LIMIT} are allowed")))
        }
        limit => Ok(limit as usize),
    }
}

/// Analyzes a trace. `view=calls` returns only the calls between services, and `limit` sets the maximum
/// length of each list.
pub(super) async fn analysis(
    State(proxy): State<Proxy>,
    Path(id): Path<String>,
    context: RequestContext,
) -> Result<Reply, ErrorReply> {
    let answer = async {
        let (id, view, limit) = (trace_id(&id)?, View::read(&context)?, limit(&context)?);
        let queries = proxy.span_queries(&context).await?;
        let (trace, held) = queries.trace_with_memory(id).await?;
        let (warning, spans) = (trace.warning(), trace.spans);
        if spans.is_empty() {
            return Err(queries.no_trace(&id, || format!("there is no trace {id} in what is kept")));
        }
        let mut reading_takes = QueryResources::default();
        reading_takes.resize(spans.len() as u64 * BYTES_PER_SPAN, proxy.engine().memory())?;
        let is_heavy = spans.len() > LIGHT_SPANS;
        let work = move || {
            // Hold the memory reservations until the work finishes, even if the client disconnects first.
            let _held = (held, reading_takes);
            let (reading, limit) = (Reading::new(&spans)?, Limit::new(limit));
            let text = match view {
                View::Analysis => written(&Analysis::new(&reading, &limit)?),
                View::Calls => written(&ServiceCalls::new(&reading, &limit)),
            };
            Ok::<_, Error>((text?, limit.has_cut()))
        };
        let (text, has_cut) = tricord_runtime::blocking_when(is_heavy, work).await?;
        let lacks = queries.missing_shards(vec![]);
        let reply = Reply::parts(whole(text), queries.into()).truncated(has_cut).warned(warning);
        reply.missing(lacks, context.denies_partial())
    };
    Ok(proxy.observe("trace", answer).await?)
}

fn written(answer: &impl Serialize) -> Result<Vec<u8>, Error> {
    serde_json::to_vec(answer).map_err(|error| Error::Internal(error.to_string()))
}
