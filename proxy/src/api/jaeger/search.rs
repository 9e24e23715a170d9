//! Handlers that find traces by ID or by search criteria, and count the calls between services.

use std::collections::{BTreeMap, HashMap};

use axum::extract::{Path, State};
use futures::{StreamExt, TryStreamExt};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::Span;
use serde_json::{Value, json};
use tricord_fragment::trace::SearchQuery;
use tricord_model::captures::is_capture_resource;
use tricord_model::{SpanRecord, TraceId};
use tricord_proxy_engine::Error;
use tricord_proxy_engine::traceql::decode;
use tricord_proxy_engine::traceql::{PartialList, TraceQueryExecutor};

use super::conditions::{
    self, MAX_CONCURRENT_LOADS, MAX_TRACES, SearchCriteria, build_search_query, parse_duration, resolve_limit,
};
use super::convert::JaegerTrace;
use super::envelope::{JaegerError, list_response, traces_response};
use super::service_name::to_jaeger_service;
use crate::api::context::RequestContext;
use crate::api::response::ApiResponse;
use crate::api::traces::{TraceLookup, load_trace, parse_trace_id};
use crate::state::Proxy;

/// Number of newest traces from which service dependencies are counted.
const DEPENDENCY_TRACES: u32 = 500;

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
        let response = traces_response(traces, limit, executor.missing_shards(missing));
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

/// `GET /api/dependencies?endTs=…&lookback=…`, both in milliseconds. Counts the calls between services in the
/// newest traces.
pub(super) async fn get_dependencies(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<ApiResponse, JaegerError> {
    let execute = async {
        let end_ms = match context.params.count("endTs")? {
            0 => u64::try_from(context.now_ms).unwrap_or(0),
            end_ms => end_ms,
        };
        let lookback_ms = match context.params.count("lookback")? {
            0 => 86_400_000,
            lookback_ms => lookback_ms,
        };
        let nanos = |ms: u64| ms.saturating_mul(1_000_000);
        let range = (nanos(end_ms.saturating_sub(lookback_ms)), nanos(end_ms));
        let executor = proxy.start_trace_query(&context).await?;
        let calls = load_dependencies(&executor, range).await?;
        let links: Vec<Value> = calls
            .items
            .into_iter()
            .map(|((parent, child), calls)| json!({ "parent": parent, "child": child, "callCount": calls }))
            .collect();
        Ok(list_response(&links, 0, calls.missing))
    };
    Ok(proxy.observe("trace", execute).await?)
}

/// Counts the calls between services in the newest traces of `range`, which is in nanoseconds.
pub(super) async fn load_dependencies(
    executor: &TraceQueryExecutor<'_>,
    range: (u64, u64),
) -> Result<PartialList<((String, String), u64)>, Error> {
    let query = build_search_query(vec![], range, DEPENDENCY_TRACES);
    let result = executor.search(SearchQuery { ids_only: true, ..query }).await?;
    let ids = result.items.iter().map(|trace| TraceId(trace.trace_id)).collect();
    let items = count_calls(executor, ids).await?.into_iter().collect();
    Ok(PartialList { items, missing: executor.missing_shards(result.missing) })
}

async fn count_calls(
    executor: &TraceQueryExecutor<'_>,
    ids: Vec<TraceId>,
) -> Result<BTreeMap<(String, String), u64>, Error> {
    let loads = futures::stream::iter(ids.into_iter().map(|id| executor.load_trace_with_memory(id)))
        .buffer_unordered(MAX_CONCURRENT_LOADS);
    let mut calls = BTreeMap::new();
    let mut loads = std::pin::pin!(loads);
    while let Some(trace) = loads.next().await {
        let (trace, _memory) = trace?;
        add_calls(&trace.spans, &mut calls)?;
    }
    Ok(calls)
}

/// Adds the trace's calls between services to `calls`, which is keyed by caller and callee.
fn add_calls(spans: &[SpanRecord], calls: &mut BTreeMap<(String, String), u64>) -> Result<(), Error> {
    let (mut names, mut resources) = (Vec::new(), HashMap::new());
    let (mut services, mut edges) = (HashMap::new(), Vec::with_capacity(spans.len()));
    for record in spans.iter().filter(|record| !is_capture_resource(&record.resource)) {
        let service = match resources.get(&record.resource) {
            Some(index) => *index,
            None => {
                let resource = decode::<Resource>(&record.resource)?;
                names.push(to_jaeger_service(super::convert::resource_service_name(&resource)).to_owned());
                resources.insert(&record.resource, names.len() - 1);
                names.len() - 1
            }
        };
        // Decode one span at a time, because a decoded span uses many times its encoded size.
        let parent = decode::<Span>(&record.span)?.parent_span_id;
        services.insert(record.span_id, service);
        edges.extend(<[u8; 8]>::try_from(parent.as_slice()).ok().map(|parent| (parent, service)));
    }
    let name = |index: &usize| names.get(*index).map(String::as_str);
    for (parent, child) in &edges {
        let Some(child) = name(child) else { continue };
        if let Some(parent) = services.get(parent).and_then(name).filter(|parent| *parent != child) {
            *calls.entry((parent.to_owned(), child.to_owned())).or_default() += 1;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use tricord_fragment::trace::{ComparisonOp, ConditionValue};
    use tricord_model::captures::SIGNAL_SOURCE;
    use tricord_model::protobuf;
    use tricord_model::span_edit::SpanEdit;

    use super::*;
    use crate::api::context::GrafanaOrigin;
    use crate::api::params::RequestParams;
    use crate::http_status::HttpStatus;

    #[test]
    fn captures_are_not_counted_as_calls() {
        let span = |id: u8, parent: u8, service: &str, source: &str| {
            let (mut resource, mut edit) = (Vec::new(), SpanEdit::default());
            edit.parent_id = Some([parent; 8]);
            edit.add_attribute("service.name", service);
            edit.add_attribute(SIGNAL_SOURCE, source);
            let span = edit.apply(&[]);
            protobuf::messages(&span, 9).for_each(|pair| protobuf::put::bytes(1, pair, &mut resource));
            SpanRecord {
                trace_id: TraceId([1; 16]),
                span_id: [id; 8],
                start_ns: 1,
                end_ns: 2,
                resource: resource.into(),
                resource_schema_url: String::new(),
                scope: bytes::Bytes::new(),
                scope_schema_url: String::new(),
                span: span.into(),
            }
        };
        let spans = [span(1, 0, "shop", "OTel"), span(2, 1, "cart", "Packet"), span(3, 1, "cart", "OTel")];
        let mut calls = BTreeMap::new();
        add_calls(&spans, &mut calls).unwrap();
        assert_eq!(calls, BTreeMap::from([(("shop".to_owned(), "cart".to_owned()), 1)]));
    }

    fn parse(text: &str) -> Result<SearchQuery, Error> {
        let params = RequestParams::parse(&[text.as_bytes()]);
        parse_search(&RequestContext {
            tenants: Default::default(),
            params,
            origin: GrafanaOrigin::default(),
            precondition: Default::default(),
            has_no_store_header: false,
            allows_partial: false,
            now_ms: 0,
        })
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
