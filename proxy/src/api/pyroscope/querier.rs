//! The methods of Pyroscope's `QuerierService` and `SettingsService`.

use axum::extract::{OriginalUri, Path, State};
use futures::FutureExt;
use prost::Message;
use serde::Serialize;
use tricord_engine::lookup::LookupResult;
use tricord_engine::{Error, profiles};
use tricord_model::Labels;
use tricord_profile::{FrameDetail, PROFILE_TYPE_LABEL, ProfileSelector, ProfileType};

use super::connect::{ConnectCall, ConnectError};
use super::levels::{build_levels, node_limit};
use super::messages::{
    DiffRequest, FlameGraphResponse, LabelNamesRequest, LabelPair, LabelSet, LabelValuesRequest,
    MergeProfileRequest, NamesResponse, PprofResult, ProfileStatsResponse, ProfileTypeMessage,
    ProfileTypesRequest, ProfileTypesResponse, SeriesRequest, SeriesResponse, SettingsResponse,
    SpanProfileRequest, StacktracesRequest,
};
use super::pprof::build_pprof;
use super::pprof_messages::PprofProfile;
use super::rendering::{LOOKUP_KIND, QUERY_KIND, render_body};
use super::selection::{check_list_length, from_matchers, from_stacktraces_request};
use super::series::select_series;
use super::sides::GraphQuery;
use crate::api::response::ApiResponse;
use crate::response_body::bytes_writer;
use crate::state::Proxy;

const FORMAT_UNSPECIFIED: i32 = 0;
const FORMAT_FLAME_GRAPH: i32 = 1;
const FORMAT_PPROF: i32 = 4;

/// `POST /querier.v1.QuerierService/{method}`
pub(super) async fn call_method(
    State(proxy): State<Proxy>,
    Path(method): Path<String>,
    OriginalUri(uri): OriginalUri,
    call: ConnectCall,
) -> Result<ApiResponse, ConnectError> {
    let (kind, handler) = match method.as_str() {
        "ProfileTypes" => (LOOKUP_KIND, profile_types(&proxy, &call).boxed()),
        "LabelNames" => (LOOKUP_KIND, label_names(&proxy, &call).boxed()),
        "LabelValues" => (LOOKUP_KIND, label_values(&proxy, &call).boxed()),
        "Series" => (LOOKUP_KIND, series(&proxy, &call).boxed()),
        "GetProfileStats" => (LOOKUP_KIND, profile_stats(&proxy, &call).boxed()),
        "SelectSeries" => (QUERY_KIND, select_series(&proxy, &call).boxed()),
        "SelectMergeStacktraces" => (QUERY_KIND, merge_stacktraces(&proxy, &call).boxed()),
        "SelectMergeSpanProfile" => (QUERY_KIND, merge_span_profile(&proxy, &call).boxed()),
        "SelectMergeProfile" => (QUERY_KIND, merge_profile(&proxy, &call).boxed()),
        "Diff" => (QUERY_KIND, diff(&proxy, &call).boxed()),
        _ => return Err(ConnectError::unknown_method(&uri)),
    };
    Ok(proxy.observe(kind, handler).await?)
}

/// `POST /settings.v1.SettingsService/{method}`. No settings are stored, so clients use their defaults.
pub(super) async fn call_settings_method(
    Path(method): Path<String>,
    OriginalUri(uri): OriginalUri,
    call: ConnectCall,
) -> Result<ApiResponse, ConnectError> {
    if method != "Get" {
        return Err(ConnectError::unknown_method(&uri));
    }
    let body = call.encoding.encode(&SettingsResponse::default())?;
    Ok(ApiResponse::streamed(call.encoding.content_type(), bytes_writer(body)))
}

/// Responds with the message that `convert` builds from a result.
async fn respond<T, M, F>(
    proxy: &Proxy,
    call: &ConnectCall,
    result: LookupResult<T>,
    convert: F,
) -> Result<ApiResponse, Error>
where
    T: Send + 'static,
    M: Message + Serialize + 'static,
    F: FnOnce(T) -> M + Send + 'static,
{
    let encoding = call.encoding;
    let body = render_body(proxy, result, move |value, _| encoding.encode(&convert(value))).await?;
    Ok(body.into_api_response(encoding.content_type()))
}

async fn profile_types(proxy: &Proxy, call: &ConnectCall) -> Result<ApiResponse, Error> {
    let request: ProfileTypesRequest = call.message()?;
    let selector = from_matchers(&[], request.start, request.end, call.context.now_ms())?;
    let name = PROFILE_TYPE_LABEL.to_owned();
    let result = profiles::list_label_values(proxy.engine(), &call.context, selector, name).await?;
    respond(proxy, call, result, types_response).await
}

fn types_response(ids: Vec<String>) -> ProfileTypesResponse {
    let types = ids.into_iter().filter_map(|id| ProfileType::parse(&id)).map(|id| ProfileTypeMessage {
        id: id.as_str().to_owned(),
        name: id.name().to_owned(),
        sample_type: id.sample_type().to_owned(),
        sample_unit: id.unit().to_owned(),
        period_type: id.period_type().to_owned(),
        period_unit: id.period_unit().to_owned(),
    });
    ProfileTypesResponse { profile_types: types.collect() }
}

async fn label_names(proxy: &Proxy, call: &ConnectCall) -> Result<ApiResponse, Error> {
    let request: LabelNamesRequest = call.message()?;
    let selector = from_matchers(&request.matchers, request.start, request.end, call.context.now_ms())?;
    let result = profiles::list_label_names(proxy.engine(), &call.context, selector).await?;
    respond(proxy, call, result, |names| NamesResponse { names }).await
}

async fn label_values(proxy: &Proxy, call: &ConnectCall) -> Result<ApiResponse, Error> {
    let request: LabelValuesRequest = call.message()?;
    if request.name.is_empty() {
        return Err(Error::invalid_parameter("name", "a label name is required"));
    }
    let selector = from_matchers(&request.matchers, request.start, request.end, call.context.now_ms())?;
    let result = profiles::list_label_values(proxy.engine(), &call.context, selector, request.name).await?;
    respond(proxy, call, result, |names| NamesResponse { names }).await
}

async fn series(proxy: &Proxy, call: &ConnectCall) -> Result<ApiResponse, Error> {
    let request: SeriesRequest = call.message()?;
    check_list_length("label_names", &request.label_names)?;
    let selector = from_matchers(&request.matchers, request.start, request.end, call.context.now_ms())?;
    let result = profiles::list_series(proxy.engine(), &call.context, selector, request.label_names).await?;
    respond(proxy, call, result, series_response).await
}

fn series_response(series: Vec<Labels>) -> SeriesResponse {
    SeriesResponse {
        labels_set: series.iter().map(|labels| LabelSet { labels: LabelPair::from_labels(labels) }).collect(),
    }
}

/// Profiles Drilldown shows its setup instructions instead of data until `data_ingested` is set.
async fn profile_stats(proxy: &Proxy, call: &ConnectCall) -> Result<ApiResponse, Error> {
    let selector = ProfileSelector::new(0, call.context.now_ms());
    let result = profiles::list_label_names(proxy.engine(), &call.context, selector).await?;
    respond(proxy, call, result, |names: Vec<String>| ProfileStatsResponse {
        data_ingested: !names.is_empty(),
    })
    .await
}

async fn merge_stacktraces(proxy: &Proxy, call: &ConnectCall) -> Result<ApiResponse, Error> {
    let request: StacktracesRequest = call.message()?;
    if request.format != FORMAT_PPROF {
        return respond_with_flame_graph(proxy, call, request, None).await;
    }
    let wrap = |profile: PprofProfile| FlameGraphResponse {
        flamegraph: None,
        pprof: Some(PprofResult { profile: Some(profile) }),
    };
    respond_with_pprof(proxy, call, request, wrap).await
}

async fn merge_span_profile(proxy: &Proxy, call: &ConnectCall) -> Result<ApiResponse, Error> {
    let SpanProfileRequest { profile_type_id, label_selector, span_selector, start, end, max_nodes, format } =
        call.message::<SpanProfileRequest>()?;
    if span_selector.is_empty() {
        return Err(Error::invalid_parameter("span_selector", "a span ID is required"));
    }
    let request = StacktracesRequest {
        profile_type_id,
        label_selector,
        span_selector,
        start,
        end,
        max_nodes,
        format,
        ..StacktracesRequest::default()
    };
    respond_with_flame_graph(proxy, call, request, None).await
}

async fn merge_profile(proxy: &Proxy, call: &ConnectCall) -> Result<ApiResponse, Error> {
    let request: MergeProfileRequest = call.message()?;
    let request = StacktracesRequest {
        profile_type_id: request.profile_type_id,
        label_selector: request.label_selector,
        start: request.start,
        end: request.end,
        max_nodes: request.max_nodes,
        stack_trace_selector: request.stack_trace_selector,
        profile_id_selector: request.profile_id_selector,
        trace_id_selector: request.trace_id_selector,
        ..StacktracesRequest::default()
    };
    respond_with_pprof(proxy, call, request, |profile| profile).await
}

async fn diff(proxy: &Proxy, call: &ConnectCall) -> Result<ApiResponse, Error> {
    let DiffRequest { left: Some(left), right: Some(right) } = call.message::<DiffRequest>()? else {
        return Err(Error::BadData("a diff requires both left and right".to_owned()));
    };
    // A diff has one format and one node limit.
    let max_nodes = match (left.max_nodes, right.max_nodes) {
        (0, limit) | (limit, 0) => limit,
        (left, right) => node_limit(left).max(node_limit(right)) as i64,
    };
    let right = StacktracesRequest { max_nodes, format: FORMAT_FLAME_GRAPH, ..right };
    respond_with_flame_graph(proxy, call, right, Some(left)).await
}

async fn respond_with_flame_graph(
    proxy: &Proxy,
    call: &ConnectCall,
    request: StacktracesRequest,
    baseline: Option<StacktracesRequest>,
) -> Result<ApiResponse, Error> {
    if !matches!(request.format, FORMAT_UNSPECIFIED | FORMAT_FLAME_GRAPH) {
        let reason = format!("format {} is not supported; use PROFILE_FORMAT_FLAMEGRAPH", request.format);
        return Err(Error::invalid_parameter("format", reason));
    }
    let (encoding, now_ms, max_nodes) = (call.encoding, call.context.now_ms(), node_limit(request.max_nodes));
    let query = GraphQuery {
        main: from_stacktraces_request(&request, now_ms)?,
        baseline: baseline.map(|request| from_stacktraces_request(&request, now_ms)).transpose()?,
        detail: FrameDetail::Name,
    };
    let body = query.render(proxy, &call.context, move |sides, _| {
        let flamegraph = Some(build_levels(sides.trees(), sides.is_diff, max_nodes));
        encoding.encode(&FlameGraphResponse { flamegraph, pprof: None })
    });
    Ok(body.await?.into_api_response(encoding.content_type()))
}

async fn respond_with_pprof<M: Message + Serialize + 'static>(
    proxy: &Proxy,
    call: &ConnectCall,
    request: StacktracesRequest,
    wrap: fn(PprofProfile) -> M,
) -> Result<ApiResponse, Error> {
    let (encoding, max_nodes) = (call.encoding, usize::try_from(request.max_nodes).unwrap_or(0));
    let main = from_stacktraces_request(&request, call.context.now_ms())?;
    let query = GraphQuery { main, baseline: None, detail: FrameDetail::Line };
    let body = query.render(proxy, &call.context, move |sides, memory| {
        encoding.encode(&wrap(build_pprof(sides, max_nodes, |bytes| memory.add(bytes))?))
    });
    Ok(body.await?.into_api_response(encoding.content_type()))
}
