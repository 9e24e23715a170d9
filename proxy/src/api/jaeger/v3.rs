//! Version 3 of Jaeger's HTTP API, which the Jaeger UI uses to search for traces. Spans are in OTLP format
//! and times in RFC 3339.

use std::collections::{BTreeMap, BTreeSet};

use axum::Router;
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use futures::{StreamExt, TryStreamExt};
use serde_json::{Value, json};
use tricord_fragment::trace::TraceSummary;
use tricord_model::TraceId;
use tricord_proxy_engine::Error;
use tricord_proxy_engine::traceql::{PartialList, Search};

use super::conditions::{self, MAX_CONCURRENT_LOADS, Wanted, all_of, duration, filtered, limit};
use super::service_name::{asked_service, root_service, service_names, shown_service};
use crate::api::context::RequestContext;
use crate::api::otlp;
use crate::api::params::rfc3339;
use crate::api::reply::respond_trace;
use crate::api::response::ApiResponse;
use crate::api::traces::trace_id;
use crate::state::Proxy;
use crate::stored_spans::{ResourceGroup, grouped};

/// The routes, relative to `/jaeger/api/v3`.
pub(super) fn routes() -> Router<Proxy> {
    Router::new()
        .route("/services", get(services))
        .route("/operations", get(operations))
        .route("/trace-summaries", get(summaries))
        .route("/traces", get(traces))
        .route("/traces/{id}", get(trace))
}

/// An error that is rendered in the format of API v3.
struct Failure(Error);

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self(error)
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        respond_trace(&self.0, |status| {
            ApiResponse::json(
                &json!({ "error": { "httpCode": status.as_u16(), "message": self.0.to_string() } }),
            )
        })
    }
}

/// Returns the parameter with the camel case `name`, falling back to its older snake case spelling.
fn get_either<'a>(context: &'a RequestContext, name: &str) -> &'a str {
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
async fn services(State(proxy): State<Proxy>, context: RequestContext) -> Result<ApiResponse, Failure> {
    let answer = async {
        let found = proxy.span_queries(&context).await?.services().await?;
        Ok(ApiResponse::json(&json!({ "services": service_names(&found.items) }))
            .with_missing_shards(found.missing))
    };
    Ok(proxy.observe("trace", answer).await?)
}

/// `GET /operations?service=…&spanKind=…`
async fn operations(State(proxy): State<Proxy>, context: RequestContext) -> Result<ApiResponse, Failure> {
    let answer = async {
        let (service, kind) = (context.params.get("service"), get_either(&context, "spanKind"));
        let found = operations_of(&proxy, &context, service, (kind, "internal")).await?;
        let operations: Vec<Value> =
            found.items.iter().map(|(name, kind)| json!({ "name": name, "spanKind": kind })).collect();
        Ok(ApiResponse::json(&json!({ "operations": operations })).with_missing_shards(found.missing))
    };
    Ok(proxy.observe("trace", answer).await?)
}

/// Returns the name and span kind of each operation of `service`, or an empty list if `service` is empty. A
/// non-empty `kind_filter` selects one kind. Spans without a kind are reported as `default_kind`.
pub(super) async fn operations_of(
    proxy: &Proxy,
    context: &RequestContext,
    service: &str,
    (wanted, unset): (&str, &str),
) -> Result<PartialList<(String, String)>, Error> {
    if service.is_empty() {
        return Ok(PartialList { items: Vec::new(), missing: Vec::new() });
    }
    let service = asked_service(service);
    let found = proxy.span_queries(context).await?.operations(service).await?;
    let of_service = found.items.into_iter().filter(|operation| operation.service == service);
    let operations = of_service.filter_map(|operation| {
        let kind = if operation.kind.is_empty() { unset.to_owned() } else { operation.kind };
        (wanted.is_empty() || wanted == kind).then_some((operation.name, kind))
    });
    // Deduplicate, because `default_kind` may equal the kind of another span with the same name.
    let operations: BTreeSet<_> = operations.collect();
    Ok(PartialList { items: operations.into_iter().collect(), missing: found.missing })
}

/// `GET /trace-summaries?query.…`
async fn summaries(State(proxy): State<Proxy>, context: RequestContext) -> Result<ApiResponse, Failure> {
    let answer = async {
        let query = query(&context)?;
        let found = query.run(&proxy.span_queries(&context).await?).await?;
        let summaries: Vec<Value> = found.items.iter().map(summary).collect();
        Ok(ApiResponse::json(&json!({ "summaries": summaries })).with_missing_shards(found.missing))
    };
    Ok(proxy.observe("trace", answer).await?)
}

fn summary(trace: &TraceSummary) -> Value {
    let services = trace.services.iter().map(|(name, spans, errors)| {
        json!({ "name": shown_service(name), "spanCount": spans, "errorSpanCount": errors })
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
async fn traces(State(proxy): State<Proxy>, context: RequestContext) -> Result<ApiResponse, Failure> {
    let answer = async {
        let query = query(&context)?;
        let queries = proxy.span_queries(&context).await?;
        let found = query.run(&queries).await?;
        let ids: Vec<TraceId> = found.items.iter().map(|trace| TraceId(trace.trace_id)).collect();
        let loads = ids.into_iter().map(|id| queries.trace(id));
        let loaded: Vec<_> =
            futures::stream::iter(loads).buffered(MAX_CONCURRENT_LOADS).try_collect().await?;
        // Group each trace separately, because clients such as Grafana assume that a group contains only one
        // trace.
        let groups = loaded.iter().flat_map(|trace| grouped(&trace.spans)).collect();
        let answer = enveloped(groups)?.with_missing_shards(queries.missing_shards(found.missing));
        Ok(answer.leaving_out(queries.left_out()).holding(queries))
    };
    Ok(proxy.observe("trace", answer).await?)
}

/// `GET /traces/{id}`. The time range is ignored, as in the older API.
async fn trace(
    State(proxy): State<Proxy>,
    Path(id): Path<String>,
    context: RequestContext,
) -> Result<ApiResponse, Failure> {
    let answer = async {
        let id = trace_id(&id)?;
        let queries = proxy.span_queries(&context).await?;
        let groups = grouped(&queries.trace(id).await?.spans);
        let answer = enveloped(groups)?.with_missing_shards(queries.missing_shards(vec![]));
        Ok(answer.leaving_out(queries.left_out()).holding(queries))
    };
    Ok(proxy.observe("trace", answer).await?)
}

fn enveloped(groups: Vec<ResourceGroup>) -> Result<ApiResponse, Error> {
    match groups.is_empty() {
        true => Err(Error::NotFound("no traces found".to_owned())),
        false => {
            Ok(ApiResponse::parts("application/json", otlp::json(groups, otlp::TraceEnvelope::Jaeger, None)))
        }
    }
}

pub(super) fn query(context: &RequestContext) -> Result<Search, Error> {
    let params = &context.params;
    let tags = match params.get("query.attributes") {
        "" => BTreeMap::new(),
        text => conditions::tags("query.attributes", text)?,
    };
    let wanted = Wanted {
        service: get_either(context, "query.serviceName"),
        operation: get_either(context, "query.operationName"),
        tags,
        min_duration: duration("query.durationMin", get_either(context, "query.durationMin"))?,
        max_duration: duration("query.durationMax", get_either(context, "query.durationMax"))?,
    };
    let range = (time_ns(context, "query.startTimeMin")?, time_ns(context, "query.startTimeMax")?);
    if range.1 > 0 && range.0 > range.1 {
        return Err(Error::parameter("query.startTimeMax", "it must not be before query.startTimeMin"));
    }
    let depth = match get_either(context, "query.searchDepth") {
        "" => params.get("query.num_traces"),
        text => text,
    };
    let depth = match depth {
        "" => 0,
        text => text.parse().map_err(|_| Error::parameter("query.searchDepth", "give a number of traces"))?,
    };
    let limit = limit("query.searchDepth", depth)?;
    let filter = match params.get("query.filter") {
        "" => return Ok(Search::Older(all_of(wanted.conditions()?, range, limit))),
        text => serde_json::from_str(text).map_err(|error| Error::parameter("query.filter", error))?,
    };
    filtered(&filter, &wanted, range, limit)
}

/// Parses a time parameter as Unix nanoseconds. Returns 0, which means unbounded, if it is not set.
fn time_ns(context: &RequestContext, name: &str) -> Result<u64, Error> {
    match get_either(context, name) {
        "" => Ok(0),
        text => match rfc3339(text) {
            Some(time) => Ok(u64::try_from(time.as_nanosecond()).unwrap_or(0)),
            None => Err(Error::parameter(name, "give a time such as 2026-01-31T12:00:00Z")),
        },
    }
}

#[cfg(test)]
mod tests {
    use tricord_fragment::trace::SearchQuery;

    use super::*;
    use crate::api::context::Origin;
    use crate::api::params::Params;
    use crate::http_status::HttpStatus;

    fn ask(text: &str) -> Result<SearchQuery, Error> {
        let params = Params::parse(&[text.as_bytes()]);
        let context =
            RequestContext { tenants: Default::default(), params, origin: Origin::default(), now_ms: 0 };
        match query(&context)? {
            Search::Older(query) => Ok(query),
            Search::Traceql(query) => panic!("{query:?}"),
        }
    }

    #[test]
    fn both_spellings_of_parameters_become_a_query() {
        let found = ask("query.serviceName=shop&query.operationName=pay&query.searchDepth=7&query.durationMin=2ms\
                         &query.startTimeMin=1970-01-01T00:00:01.5Z&query.startTimeMax=1970-01-01T00:00:03%2B00:00\
                         &query.attributes=%7B%22a%22%3A%22b%22%7D")
        .unwrap();
        assert_eq!((found.conditions.len(), found.limit), (4, 7));
        assert_eq!((found.start_ns, found.end_ns), (1_500_000_000, 3_000_000_000));
        let old =
            ask("query.service_name=shop&query.operation_name=pay&query.num_traces=7&query.duration_min=2ms\
                       &query.start_time_min=1970-01-01T00:00:01.5Z&query.start_time_max=1970-01-01T02:00:03+02:00\
                       &query.attributes=%7B%22a%22%3A%22b%22%7D")
            .unwrap();
        assert_eq!(old, found);
        let any = ask("").unwrap();
        assert_eq!((any.conditions.len(), any.limit, any.start_ns, any.end_ns), (0, 100, 0, 0));
        for wrong in [
            "query.filter=%7B%7D",
            "query.filter=x",
            "query.attributes=x",
            "query.searchDepth=-1",
            "query.searchDepth=9999",
            "query.startTimeMin=5",
            "query.durationMax=long",
            "query.startTimeMin=2026-01-02T00:00:00Z&query.startTimeMax=2026-01-01T00:00:00Z",
        ] {
            assert_eq!(ask(wrong).unwrap_err().kind().status(), 400, "{wrong}");
        }
    }

    #[test]
    fn a_summary_has_the_fields_that_the_ui_reads() {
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
                { "name": crate::api::traces::NO_SERVICE, "spanCount": 1, "errorSpanCount": 0 },
            ],
        });
        assert_eq!(summary(&trace), expected);
    }
}
