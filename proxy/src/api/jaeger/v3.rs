//! Version 3 of Jaeger's HTTP API, which the Jaeger UI uses to search for traces. Spans are in OTLP format
//! and times in RFC 3339.

use std::collections::{BTreeMap, BTreeSet};

use axum::Router;
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use futures::{StreamExt, TryStreamExt};
use serde_json::{Value, json};
use tricord_api::time::parse_rfc3339;
use tricord_api::{BindEndpoint, routes};
use tricord_engine::Error;
use tricord_engine::scatter::describe_missing;
use tricord_engine::traceql::{PartialList, TraceSearchRequest};
use tricord_fragment::trace::TraceSummary;
use tricord_model::TraceId;

use super::conditions::{
    self, MAX_CONCURRENT_LOADS, SearchCriteria, build_filter_search, build_search_query, parse_duration,
    resolve_limit,
};
use super::service_name::{from_jaeger_service, root_service, service_names, to_jaeger_service};
use crate::api::boxed_handler::{boxed, boxed_with_path};
use crate::api::context::RequestContext;
use crate::api::otlp;
use crate::api::reply::error_response_with_body;
use crate::api::response::{ApiResponse, join_warnings};
use crate::api::traces::{TraceLookup, load_trace, parse_trace_id};
use crate::state::Proxy;
use crate::stored_spans::{ResourceGroup, group_spans};

pub(super) fn routes() -> Router<Proxy> {
    Router::new()
        .bind(&routes::jaeger::SERVICES_V3, boxed(list_services))
        .bind(&routes::jaeger::OPERATIONS_V3, boxed(list_operations))
        .bind(&routes::jaeger::SUMMARIES_V3, boxed(find_summaries))
        .bind(&routes::jaeger::SEARCH_V3, boxed(find_traces))
        .bind(&routes::jaeger::TRACE_V3, boxed_with_path(get_trace))
}

/// An error that is rendered in the format of API v3.
struct JaegerV3Error(Error);

impl From<Error> for JaegerV3Error {
    fn from(error: Error) -> Self {
        Self(error)
    }
}

impl IntoResponse for JaegerV3Error {
    fn into_response(self) -> Response {
        error_response_with_body(&self.0, |status| {
            ApiResponse::json(
                &json!({ "error": { "httpCode": status.as_u16(), "message": self.0.to_string() } }),
            )
        })
    }
}

/// Returns the parameter with the camel case `name`, falling back to its older snake case spelling.
fn get_camel_or_snake_case<'a>(context: &'a RequestContext, name: &str) -> &'a str {
    match context.params.get(name) {
        "" => {
            let snake = name.chars().fold(String::new(), |mut snake, c| {
                if c.is_ascii_uppercase() {
                    snake.push('_');
                }
                snake.push(c.to_ascii_lowercase());
                snake
            });
            context.params.get(&snake)
        }
        value => value,
    }
}

/// `GET /services`
async fn list_services(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<ApiResponse, JaegerV3Error> {
    let execute = async {
        let result = proxy.start_trace_query(&context).await?.list_services().await?;
        Ok(ApiResponse::json(&json!({ "services": service_names(&result.items) }))
            .with_missing_shards(result.missing)
            .with_warning_header(context.warning()))
    };
    Ok(proxy.observe("trace", execute).await?)
}

/// `GET /operations?service=…&spanKind=…`
async fn list_operations(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<ApiResponse, JaegerV3Error> {
    let execute = async {
        let (service, kind) = (context.params.get("service"), get_camel_or_snake_case(&context, "spanKind"));
        let result = fetch_operations(&proxy, &context, service, (kind, "internal")).await?;
        let operations: Vec<Value> =
            result.items.iter().map(|(name, kind)| json!({ "name": name, "spanKind": kind })).collect();
        Ok(ApiResponse::json(&json!({ "operations": operations }))
            .with_missing_shards(result.missing)
            .with_warning_header(context.warning()))
    };
    Ok(proxy.observe("trace", execute).await?)
}

/// Returns the name and span kind of each operation of `service`, or an empty list if `service` is empty. A
/// non-empty `kind_filter` selects one kind. Spans without a kind are reported as `default_kind`.
pub(super) async fn fetch_operations(
    proxy: &Proxy,
    context: &RequestContext,
    service: &str,
    (kind_filter, default_kind): (&str, &str),
) -> Result<PartialList<(String, String)>, Error> {
    if service.is_empty() {
        return Ok(PartialList { items: Vec::new(), missing: Vec::new() });
    }
    let service = from_jaeger_service(service);
    let result = proxy.start_trace_query(context).await?.list_operations(service).await?;
    let service_operations = result.items.into_iter().filter(|operation| operation.service == service);
    let operations = service_operations.filter_map(|operation| {
        let kind = if operation.kind.is_empty() { default_kind.to_owned() } else { operation.kind };
        (kind_filter.is_empty() || kind_filter == kind).then_some((operation.name, kind))
    });
    // Deduplicate, because `default_kind` may equal the kind of another span with the same name.
    let operations: BTreeSet<_> = operations.collect();
    Ok(PartialList { items: operations.into_iter().collect(), missing: result.missing })
}

/// `GET /trace-summaries?query.…`
async fn find_summaries(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<ApiResponse, JaegerV3Error> {
    let execute = async {
        let search = parse_search(&context)?;
        let result = search.summarize(&proxy.start_trace_query(&context).await?).await?;
        let summaries: Vec<Value> = result.items.iter().map(summary_to_json).collect();
        Ok(ApiResponse::json(&json!({ "summaries": summaries }))
            .with_missing_shards(result.missing)
            .with_warning_header(context.warning()))
    };
    Ok(proxy.observe("trace", execute).await?)
}

fn summary_to_json(trace: &TraceSummary) -> Value {
    let services = trace.services.iter().map(|(name, spans, errors)| {
        json!({ "name": to_jaeger_service(name), "spanCount": spans, "errorSpanCount": errors })
    });
    json!({
        "traceId": TraceId(trace.trace_id).to_string(),
        "rootServiceName": root_service(trace),
        "rootOperationName": trace.root_name,
        "minStartTimeUnixNano": trace.start_ns.to_string(),
        "maxEndTimeUnixNano": trace.start_ns.saturating_add(trace.duration_ns).to_string(),
        "spanCount": trace.spans,
        "errorSpanCount": trace.errors,
        "orphanSpanCount": trace.orphans,
        "services": services.collect::<Vec<_>>(),
    })
}

/// `GET /traces?query.…`: returns complete traces.
async fn find_traces(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<ApiResponse, JaegerV3Error> {
    let execute = async {
        let search = parse_search(&context)?;
        let executor = proxy.start_trace_query(&context).await?;
        let result = search.run(&executor).await?;
        // An empty result gets status 404, which would claim that no trace matches.
        if result.items.is_empty() && !result.missing.is_empty() {
            return Err(Error::Unavailable(describe_missing(&result.missing)));
        }

        let ids: Vec<TraceId> = result.items.iter().map(|trace| TraceId(trace.trace_id)).collect();
        let loads = ids.into_iter().map(|id| load_trace(&proxy, &executor, id));
        let loaded: Vec<_> =
            futures::stream::iter(loads).buffered(MAX_CONCURRENT_LOADS).try_collect().await?;
        // Group each trace separately, because clients such as Grafana assume that a group contains only one
        // trace.
        let groups = loaded.iter().flat_map(|trace| group_spans(&trace.spans)).collect();
        let response = traces_response(groups)?.with_missing_shards(executor.missing_shards(result.missing));
        let sampling = loaded.iter().find_map(|trace| trace.warning());
        let response =
            response.with_warning_header(join_warnings(sampling.into_iter().chain(context.warning())));
        Ok(response.with_omitted_spans(executor.omitted_spans()).with_resources(executor))
    };
    Ok(proxy.observe("trace", execute).await?)
}

/// `GET /traces/{id}`. The time range is ignored, as in the older API.
async fn get_trace(
    State(proxy): State<Proxy>,
    Path(id): Path<String>,
    context: RequestContext,
) -> Result<ApiResponse, JaegerV3Error> {
    let execute = async {
        let id = parse_trace_id(&id)?;
        let lookup = TraceLookup::run(&proxy, &context, id, |_, _| no_traces_found()).await?;
        let response = traces_response(group_spans(&lookup.spans))?;
        Ok(lookup.finish(response))
    };
    Ok(proxy.observe("trace", execute).await?)
}

fn no_traces_found() -> Error {
    Error::NotFound("no traces found".to_owned())
}

fn traces_response(groups: Vec<ResourceGroup>) -> Result<ApiResponse, Error> {
    if groups.is_empty() {
        Err(no_traces_found())
    } else {
        Ok(ApiResponse::streamed(
            "application/json",
            otlp::render_json(groups, otlp::TraceEnvelope::Jaeger, None),
        ))
    }
}

pub(super) fn parse_search(context: &RequestContext) -> Result<TraceSearchRequest, Error> {
    let params = &context.params;
    let tags = match params.get("query.attributes") {
        "" => BTreeMap::new(),
        text => conditions::parse_tags("query.attributes", text)?,
    };
    let criteria = SearchCriteria {
        service: get_camel_or_snake_case(context, "query.serviceName"),
        operation: get_camel_or_snake_case(context, "query.operationName"),
        tags,
        min_duration: parse_duration(
            "query.durationMin",
            get_camel_or_snake_case(context, "query.durationMin"),
        )?,
        max_duration: parse_duration(
            "query.durationMax",
            get_camel_or_snake_case(context, "query.durationMax"),
        )?,
    };
    let range =
        (parse_time_ns(context, "query.startTimeMin")?, parse_time_ns(context, "query.startTimeMax")?);
    if range.1 > 0 && range.0 > range.1 {
        return Err(Error::invalid_parameter("query.startTimeMax", "must not be before query.startTimeMin"));
    }
    let depth = match get_camel_or_snake_case(context, "query.searchDepth") {
        "" => params.get("query.num_traces"),
        text => text,
    };
    let depth = match depth {
        "" => 0,
        text => text
            .parse()
            .map_err(|_| Error::invalid_parameter("query.searchDepth", "expected a number of traces"))?,
    };
    let limit = resolve_limit("query.searchDepth", depth)?;
    let filter = match params.get("query.filter") {
        "" => {
            return Ok(TraceSearchRequest::Conditions(build_search_query(
                criteria.into_conditions()?,
                range,
                limit,
            )));
        }
        text => {
            serde_json::from_str(text).map_err(|error| Error::invalid_parameter("query.filter", error))?
        }
    };
    build_filter_search(&filter, &criteria, range, limit)
}

/// Parses a time parameter as Unix nanoseconds. Returns 0, which means unbounded, if it is not set.
fn parse_time_ns(context: &RequestContext, name: &str) -> Result<u64, Error> {
    match get_camel_or_snake_case(context, name) {
        "" => Ok(0),
        text => match parse_rfc3339(text) {
            Some(time) => Ok(u64::try_from(time.as_nanosecond()).unwrap_or(0)),
            None => Err(Error::invalid_parameter(name, "expected a time such as 2026-01-31T12:00:00Z")),
        },
    }
}

#[cfg(test)]
mod tests {
    use tricord_fragment::trace::SearchQuery;

    use super::*;
    use crate::http_status::HttpStatus;

    fn parse(text: &str) -> Result<SearchQuery, Error> {
        match parse_search(&RequestContext::from_query_string(text))? {
            TraceSearchRequest::Conditions(query) => Ok(query),
            TraceSearchRequest::Traceql(query) => panic!("{query:?}"),
        }
    }

    #[test]
    fn accepts_camel_case_and_snake_case_parameters() {
        let result = parse("query.serviceName=shop&query.operationName=pay&query.searchDepth=7&query.durationMin=2ms\
                         &query.startTimeMin=1970-01-01T00:00:01.5Z&query.startTimeMax=1970-01-01T00:00:03%2B00:00\
                         &query.attributes=%7B%22a%22%3A%22b%22%7D")
        .unwrap();
        assert_eq!((result.conditions.len(), result.limit), (4, 7));
        assert_eq!((result.start_ns, result.end_ns), (1_500_000_000, 3_000_000_000));
        let snake_case =
            parse("query.service_name=shop&query.operation_name=pay&query.num_traces=7&query.duration_min=2ms\
                       &query.start_time_min=1970-01-01T00:00:01.5Z&query.start_time_max=1970-01-01T02:00:03+02:00\
                       &query.attributes=%7B%22a%22%3A%22b%22%7D")
            .unwrap();
        assert_eq!(snake_case, result);
        let any = parse("").unwrap();
        assert_eq!((any.conditions.len(), any.limit, any.start_ns, any.end_ns), (0, 100, 0, 0));
        for invalid in [
            "query.filter=%7B%7D",
            "query.filter=x",
            "query.attributes=x",
            "query.searchDepth=-1",
            "query.searchDepth=9999",
            "query.startTimeMin=5",
            "query.durationMax=long",
            "query.startTimeMin=2026-01-02T00:00:00Z&query.startTimeMax=2026-01-01T00:00:00Z",
        ] {
            assert_eq!(parse(invalid).unwrap_err().kind().status(), 400, "{invalid}");
        }
    }

    #[test]
    fn summary_has_fields_required_by_ui() {
        let trace = TraceSummary {
            trace_id: [0xab; 16],
            root_service: "shop".into(),
            root_name: "pay".into(),
            start_ns: 1_700_000_000_000_000_001,
            duration_ns: 5,
            spans: 3,
            errors: 1,
            orphans: 1,
            services: vec![("shop".into(), 2, 1), (String::new(), 1, 0)],
            ..TraceSummary::default()
        };
        let expected = json!({
            "traceId": "ab".repeat(16), "rootServiceName": "shop", "rootOperationName": "pay",
            "minStartTimeUnixNano": "1700000000000000001", "maxEndTimeUnixNano": "1700000000000000006",
            "spanCount": 3, "errorSpanCount": 1, "orphanSpanCount": 1,
            "services": [
                { "name": "shop", "spanCount": 2, "errorSpanCount": 1 },
                { "name": crate::api::traces::MISSING_SERVICE_NAME, "spanCount": 1, "errorSpanCount": 0 },
            ],
        });
        assert_eq!(summary_to_json(&trace), expected);
    }
}
