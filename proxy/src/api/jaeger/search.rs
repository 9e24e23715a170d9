//! Handlers that find traces by ID or by search criteria.

use std::collections::BTreeMap;

use axum::extract::{Path, State};
use futures::{StreamExt, TryStreamExt};
use tricord_engine::Error;
use tricord_engine::traceql::TraceQueryExecutor;
use tricord_fragment::trace::SearchQuery;
use tricord_model::TraceId;

use super::conditions::{
    self, MAX_CONCURRENT_LOADS, MAX_TRACES, SearchCriteria, build_search_query, parse_duration, resolve_limit,
};
use super::convert::JaegerTrace;
use super::envelope::{JaegerError, traces_response};
use crate::api::context::RequestContext;
use crate::api::response::ApiResponse;
use crate::api::traces::{TraceLookup, load_trace, parse_trace_id};
use crate::state::Proxy;

/// `GET /api/traces?service=…` or `?traceID=…`
pub(super) async fn find_traces(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<ApiResponse, JaegerError> {
    let execute = async {
        let mut ids = context.params.all("traceID").map(parse_trace_id).collect::<Result<Vec<_>, Error>>()?;
        if ids.len() as u64 > MAX_TRACES {
            return Err(Error::invalid_parameter(
                "traceID",
                format!("at most {MAX_TRACES} trace IDs are allowed"),
            ));
        }
        let (mut limit, mut missing) = (0, vec![]);
        let query = if ids.is_empty() { Some(parse_search(&context)?) } else { None };
        let executor = proxy.start_trace_query(&context).await?;
        if let Some(query) = query {
            limit = u64::from(query.limit);
            let result = executor.search(SearchQuery { ids_only: true, ..query }).await?;
            ids = result.items.iter().map(|trace| TraceId(trace.trace_id)).collect();
            missing = result.missing;
        }
        let loads = ids.into_iter().map(|id| load_jaeger_trace(&proxy, &executor, id));
        let loaded: Vec<Option<JaegerTrace>> =
            futures::stream::iter(loads).buffered(MAX_CONCURRENT_LOADS).try_collect().await?;
        let traces = loaded.into_iter().flatten().collect();
        let response = traces_response(traces, limit, executor.missing_shards(missing))
            .with_warning_header(context.warning());
        Ok(response.with_omitted_spans(executor.omitted_spans()).with_resources(executor))
    };
    Ok(proxy.observe("trace", execute).await?)
}

/// `GET /api/traces/{id}`. The optional time range is only a hint for storage backends. It is ignored because
/// Grafana sends it in milliseconds and Jaeger's own clients send it in microseconds.
pub(super) async fn get_trace(
    State(proxy): State<Proxy>,
    Path(id): Path<String>,
    context: RequestContext,
) -> Result<ApiResponse, JaegerError> {
    let execute = async {
        let id = parse_trace_id(&id)?;
        let not_found = |executor: &TraceQueryExecutor<'_>, id: TraceId| {
            executor.trace_not_found(&id, || "trace not found".to_owned())
        };
        let lookup = TraceLookup::run(&proxy, &context, id, not_found).await?;
        let trace = JaegerTrace::new(id, &lookup.spans)?.with_warning(lookup.partial_message());
        let response = traces_response(vec![trace], 0, lookup.missing.clone());
        Ok(lookup.finish(response))
    };
    Ok(proxy.observe("trace", execute).await?)
}

/// Loads a trace and converts it to Jaeger's model. Returns `None` if the trace does not exist.
async fn load_jaeger_trace(
    proxy: &Proxy,
    executor: &TraceQueryExecutor<'_>,
    id: TraceId,
) -> Result<Option<JaegerTrace>, Error> {
    let result = load_trace(proxy, executor, id).await?;
    if result.spans.is_empty() {
        return Ok(None);
    }
    let trace = JaegerTrace::new(id, &result.spans)?;
    Ok(Some(trace.with_warning(result.warning())))
}

pub(super) fn parse_search(context: &RequestContext) -> Result<SearchQuery, Error> {
    let params = &context.params;
    let service = params.get("service");
    if service.is_empty() {
        return Err(Error::invalid_parameter("service", "a service name is required"));
    }
    let criteria = SearchCriteria {
        service,
        operation: params.get("operation"),
        tags: parse_tag_params(context)?,
        min_duration: parse_duration("minDuration", params.get("minDuration"))?,
        max_duration: parse_duration("maxDuration", params.get("maxDuration"))?,
    };
    Ok(build_search_query(
        criteria.into_conditions()?,
        parse_time_range(context)?,
        resolve_limit("limit", params.count("limit")?)?,
    ))
}

/// Parses the parameters `tags={"key":"value"}` and `tag=key:value`.
fn parse_tag_params(context: &RequestContext) -> Result<BTreeMap<String, String>, Error> {
    let mut tags = BTreeMap::new();
    for text in context.params.all("tags").filter(|text| !text.is_empty()) {
        tags.extend(conditions::parse_tags("tags", text)?);
    }
    for text in context.params.all("tag") {
        let pair =
            text.split_once(':').ok_or_else(|| Error::invalid_parameter("tag", "expected key:value"))?;
        tags.insert(pair.0.to_owned(), pair.1.to_owned());
    }
    Ok(tags)
}

/// Parses `start` and `end` in microseconds and returns them in nanoseconds. Zero means unbounded.
fn parse_time_range(context: &RequestContext) -> Result<(u64, u64), Error> {
    let start_ns = context.params.count("start")?.saturating_mul(1000);
    let end_ns = match context.params.count("end")? {
        0 => 0,
        end => end.saturating_mul(1000).saturating_add(999),
    };
    if end_ns > 0 && start_ns > end_ns {
        return Err(Error::invalid_parameter("end", "end must not be before start"));
    }
    Ok((start_ns, end_ns))
}

#[cfg(test)]
mod tests {
    use tricord_fragment::trace::{ComparisonOp, ConditionValue};

    use super::*;
    use crate::http_status::HttpStatus;

    fn parse(text: &str) -> Result<SearchQuery, Error> {
        parse_search(&RequestContext::from_query_string(text))
    }

    #[test]
    fn converts_parameters_to_conditions() {
        let result = parse(
            "service=shop&operation=GET+%2F&tags=%7B%22error%22%3A%22true%22%2C%22n%22%3A5%7D\
                         &minDuration=1.2ms&maxDuration=2s&limit=7&start=1000&end=2000",
        )
        .unwrap();
        let conditions: Vec<String> =
            result.conditions.iter().map(|c| format!("{:?} {:?} {:?}", c.field, c.op, c.value)).collect();
        assert_eq!(
            conditions,
            [
                r#"Resource("service.name") Equal Text("shop")"#,
                r#"Name Equal Text("GET /")"#,
                r#"Anywhere("error") Equal Text("true")"#,
                r#"Anywhere("n") Equal Text("5")"#,
                "Duration GreaterOrEqual Int(1200000)",
                "Duration LessOrEqual Int(2000000000)",
            ]
        );
        assert_eq!((result.limit, result.start_ns, result.end_ns), (7, 1_000_000, 2_000_999));
        assert_eq!(
            parse("service=a&tag=k:v:w").unwrap().conditions[1].value,
            ConditionValue::Text("v:w".into())
        );
        assert_eq!(
            parse("service=OTLPResourceNoServiceName").unwrap().conditions[0].op,
            ComparisonOp::NotExists
        );
    }

    #[test]
    fn rejects_invalid_parameters() {
        for invalid in [
            "",
            "service=a&limit=9999",
            "service=a&tags=x",
            "service=a&tag=x",
            "service=a&minDuration=5",
            "service=a&minDuration=2s&maxDuration=1s",
        ] {
            assert_eq!(parse(invalid).unwrap_err().kind().status(), 400, "{invalid}");
        }
    }
}
