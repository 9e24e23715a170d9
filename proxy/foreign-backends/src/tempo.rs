//! Runs trace fragments on a server with the Tempo HTTP API.

mod conditions;
mod json;
mod metrics;
mod search;
mod tags;
mod trace;

use tricord_fragment::trace::TraceqlValues;
use tricord_fragment::{FragmentBody, Partial};

use crate::error::Error;
use crate::request::ApiRequest;
use crate::session::BackendSession;

const NANOS_PER_SECOND: u64 = 1_000_000_000;

pub(crate) async fn execute(
    session: &mut BackendSession<'_>,
    body: &FragmentBody,
) -> Result<Option<Partial>, Error> {
    let partial = match body {
        FragmentBody::TraceById(query) => trace::execute(session, query).await?,
        FragmentBody::Traceql(query) => search::search_traceql(session, query).await?,
        FragmentBody::TraceSearch(query) => search::search_conditions(session, query).await?,
        FragmentBody::TraceqlSeries(query) => metrics::execute(session, query).await?,
        FragmentBody::TraceqlValues(query) => tags::list_tags(session, query).await?,
        FragmentBody::Operations { service, start_ns, end_ns } => {
            tags::list_operations(session, service, (*start_ns, *end_ns)).await?
        }
        FragmentBody::SpanTags { start_ns, end_ns } => {
            let (attribute, query) = (String::new(), String::new());
            let values = TraceqlValues { attribute, query, start_ns: *start_ns, end_ns: *end_ns, limit: 0 };
            tags::list_tags(session, &values).await?
        }
        FragmentBody::SpanTagValues { field, conditions, start_ns, end_ns, limit } => {
            let values = TraceqlValues {
                attribute: conditions::to_attribute(field).to_string(),
                query: conditions::to_filter(conditions).to_string(),
                start_ns: *start_ns,
                end_ns: *end_ns,
                limit: *limit,
            };
            tags::list_tags(session, &values).await?
        }
        _ => return Ok(None),
    };
    Ok(Some(partial))
}

/// Adds `start` and `end` in whole seconds. Tempo needs both or neither, and searches only recent spans
/// without them. An end of 0 or `u64::MAX` is unbounded.
fn with_range(request: ApiRequest, (start_ns, end_ns): (u64, u64), now_ms: i64) -> ApiRequest {
    let is_open_ended = end_ns == 0 || end_ns == u64::MAX;
    if start_ns == 0 && is_open_ended {
        return request;
    }
    let start = start_ns / NANOS_PER_SECOND;
    let end = match end_ns % NANOS_PER_SECOND {
        _ if is_open_ended => now_ms.max(0) as u64 / 1000 + 1,
        // The client sent this second to the Tempo API, which includes all of it.
        999_999_999 => end_ns / NANOS_PER_SECOND,
        _ => end_ns.div_ceil(NANOS_PER_SECOND),
    };
    request.param("start", start).param("end", end.max(start + 1).min(u32::MAX.into()))
}
