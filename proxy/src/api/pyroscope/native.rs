//! The routes below `/api/v1/profiles`, with the envelope and the time formats of the Prometheus API.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;

use axum::http::header;
use axum::response::IntoResponse;
use flate2::Compression;
use flate2::write::GzEncoder;
use prost::Message;
use tricord_api::Opaque;
use tricord_api::types::profiles::{
    FlameGraphData, FlameGraphParams, PprofParams, ProfileListParams, ProfileParams, ProfileSeries,
    ProfileSummary, ProfileTotals, ProfileTotalsParams, ProfileTypeSummary, StackParams,
};
use tricord_engine::{Error, QueryContext, profiles};
use tricord_model::Labels;
use tricord_profile::{
    FrameDetail, PROFILE_TYPE_LABEL, ProfileHeader, ProfileSelector, ProfileType, SERVICE_LABEL, TotalSeries,
};

use super::graph::MAX_GRAPH_NODES;
use super::pprof::build_pprof;
use super::rendering::{LOOKUP_KIND, QUERY_KIND, render_body};
use super::report::write_report;
use super::selection::{
    StackSelection, check_list_length, default_step_ms, parse_ids, parse_profile_id, required_type,
    time_range,
};
use super::sides::GraphQuery;
use crate::api::reply::to_json;
use crate::api::session::context_with_timeout;
use crate::api::typed_handler::{ApiCall, ApiResult, TypedReply};

const DEFAULT_LIST_LIMIT: u64 = 100;
const DEFAULT_MAX_NODES: u64 = 2048;
const DEFAULT_MAX_FUNCTIONS: u64 = 200;

/// Returns the context that applies the request's `timeout` and `partial_response`.
fn query_context(call: &ApiCall) -> Result<QueryContext, Error> {
    context_with_timeout(&call.proxy, &call.context)
}

fn non_empty(values: &[String]) -> Vec<String> {
    values.iter().filter(|value| !value.is_empty()).cloned().collect()
}

/// Returns `count`, or `default` if it is 0 or not set.
fn count_or(count: Option<u64>, default: u64) -> u64 {
    count.filter(|count| *count > 0).unwrap_or(default)
}

fn parse_selector(params: &ProfileParams, now_ms: i64) -> Result<ProfileSelector, Error> {
    let (start_ms, end_ms) =
        time_range(params.start.map(|time| time.0), params.end.map(|time| time.0), now_ms)?;
    let mut selector = profiles::parse_query(&params.query, start_ms, end_ms)?;
    selector.profile_ids = parse_ids("profile_id", &non_empty(&params.profile_id), parse_profile_id)?;
    Ok(selector)
}

/// Parses the selector of a route that reads stacks, and can therefore select spans and traces.
pub(super) fn parse_span_selector(params: &StackParams, now_ms: i64) -> Result<ProfileSelector, Error> {
    Ok(ProfileSelector {
        span_ids: parse_ids("span_id", &non_empty(&params.span_id), profiles::parse_span_id)?,
        trace_ids: parse_ids("trace_id", &non_empty(&params.trace_id), profiles::parse_trace_id)?,
        ..parse_selector(&params.profiles, now_ms)?
    })
}

/// Returns the baseline of a diff, if the request has one. Profile, span and trace IDs do not apply to it, so
/// that a span or an upload can be compared with its service.
pub(super) fn parse_baseline(
    params: &FlameGraphParams,
    main: &ProfileSelector,
) -> Result<Option<ProfileSelector>, Error> {
    let query = &params.baseline_query;
    let start = params.baseline_start.map(|time| time.0);
    let end = params.baseline_end.map(|time| time.0);
    if query.is_empty() && start.is_none() && end.is_none() {
        return Ok(None);
    }

    let (start_ms, end_ms) = time_range(start.or(Some(main.start_ms)), end, main.end_ms)?;
    let query = if query.is_empty() { &params.stacks.profiles.query } else { query };
    profiles::parse_query(query, start_ms, end_ms).map(Some)
}

pub(super) async fn types(call: ApiCall, params: ProfileParams) -> ApiResult<Vec<ProfileTypeSummary>> {
    let execute = async {
        let selector = parse_selector(&params, call.context.now_ms)?;
        let names = vec![PROFILE_TYPE_LABEL.to_owned(), SERVICE_LABEL.to_owned()];
        let result =
            profiles::list_series(call.proxy.engine(), &query_context(&call)?, selector, names).await?;
        render_body(&call.proxy, result, |series, _| write_types(&series)).await?.into_reply()
    };
    call.proxy.observe(LOOKUP_KIND, execute).await
}

fn write_types(series: &[Labels]) -> Result<Vec<u8>, Error> {
    let mut services: BTreeMap<ProfileType, BTreeSet<&str>> = BTreeMap::new();
    for labels in series {
        if let Some(profile_type) = ProfileType::from_labels(labels) {
            services.entry(profile_type).or_default().extend(labels.get(SERVICE_LABEL));
        }
    }

    let types = services.into_iter().map(|(id, services)| ProfileTypeSummary {
        id: id.as_str().to_owned(),
        name: id.name().to_owned(),
        sample_type: id.sample_type().to_owned(),
        unit: id.unit().to_owned(),
        is_level: id.is_level(),
        services: services.into_iter().map(str::to_owned).collect(),
    });
    to_json(&types.collect::<Vec<_>>())
}

pub(super) async fn label_names(call: ApiCall, params: ProfileParams) -> ApiResult<Vec<String>> {
    let execute = async {
        let selector = parse_selector(&params, call.context.now_ms)?;
        let result =
            profiles::list_label_names(call.proxy.engine(), &query_context(&call)?, selector).await?;
        render_body(&call.proxy, result, |names, _| to_json(&names)).await?.into_reply()
    };
    call.proxy.observe(LOOKUP_KIND, execute).await
}

pub(super) async fn label_values(call: ApiCall, params: ProfileParams) -> ApiResult<Vec<String>> {
    let execute = async {
        let selector = parse_selector(&params, call.context.now_ms)?;
        let context = query_context(&call)?;
        let result =
            profiles::list_label_values(call.proxy.engine(), &context, selector, call.name.clone()).await?;
        render_body(&call.proxy, result, |values, _| to_json(&values)).await?.into_reply()
    };
    call.proxy.observe(LOOKUP_KIND, execute).await
}

pub(super) async fn list(call: ApiCall, params: ProfileListParams) -> ApiResult<Vec<ProfileSummary>> {
    let execute = async {
        let selector = parse_selector(&params.profiles, call.context.now_ms)?;
        let limit = count_or(params.limit, DEFAULT_LIST_LIMIT);
        let result =
            profiles::list_profiles(call.proxy.engine(), &query_context(&call)?, selector, limit).await?;
        render_body(&call.proxy, result, |headers, _| write_headers(&headers)).await?.into_reply()
    };
    call.proxy.observe(QUERY_KIND, execute).await
}

fn write_headers(headers: &[ProfileHeader]) -> Result<Vec<u8>, Error> {
    let summaries = headers.iter().map(|header| ProfileSummary {
        id: header.id.to_string(),
        time_ms: header.time_ms,
        duration_ns: header.duration_ns,
        total: header.total,
        labels: header.labels.clone(),
    });
    to_json(&summaries.collect::<Vec<_>>())
}

pub(super) async fn totals(call: ApiCall, params: ProfileTotalsParams) -> ApiResult<ProfileTotals> {
    let execute = async {
        let selector = parse_selector(&params.profiles, call.context.now_ms)?;
        let profile_type = required_type(&selector)?;
        let group_by = non_empty(&params.group_by);
        check_list_length("group_by", &group_by)?;
        let step_ms = params.step.map_or(default_step_ms(&selector), |step| step.0);
        if step_ms <= 0 {
            return Err(Error::invalid_parameter("step", "must be at least 1ms"));
        }

        let context = query_context(&call)?;
        let result =
            profiles::query_totals(call.proxy.engine(), &context, selector, group_by, step_ms).await?;
        let body =
            render_body(&call.proxy, result, move |groups, _| write_totals(&profile_type, step_ms, &groups));
        body.await?.with_warnings(&context).into_reply()
    };
    call.proxy.observe(QUERY_KIND, execute).await
}

fn write_totals(profile_type: &ProfileType, step_ms: i64, groups: &[TotalSeries]) -> Result<Vec<u8>, Error> {
    let series = groups.iter().map(|group| ProfileSeries {
        labels: group.labels.clone(),
        points: group.points.iter().map(|point| (point.time_ms, point.value)).collect(),
    });
    to_json(&ProfileTotals {
        profile_type: profile_type.as_str().to_owned(),
        unit: profile_type.unit().to_owned(),
        step_ms,
        series: series.collect(),
    })
}

pub(super) async fn flame_graph(call: ApiCall, params: FlameGraphParams) -> ApiResult<FlameGraphData> {
    let execute = async {
        let selector = parse_span_selector(&params.stacks, call.context.now_ms)?;
        let max_functions = count_or(params.max_functions, DEFAULT_MAX_FUNCTIONS) as usize;
        let max_nodes = count_or(params.stacks.max_nodes, DEFAULT_MAX_NODES) as usize;
        if max_nodes > MAX_GRAPH_NODES {
            return Err(Error::invalid_parameter("max_nodes", format!("must be at most {MAX_GRAPH_NODES}")));
        }
        let baseline = parse_baseline(&params, &selector)?.map(StackSelection::from);

        let context = query_context(&call)?;
        let query = GraphQuery { main: selector.into(), baseline, detail: FrameDetail::Line };
        let body = query
            .render(&call.proxy, &context, move |sides, _| write_report(sides, max_nodes, max_functions));
        body.await?.into_reply()
    };
    call.proxy.observe(QUERY_KIND, execute).await
}

pub(super) async fn download(call: ApiCall, params: PprofParams) -> ApiResult<Opaque> {
    let execute = async {
        let selector = parse_span_selector(&params.stacks, call.context.now_ms)?;
        let max_nodes = params.stacks.max_nodes.unwrap_or(0) as usize;

        let context = query_context(&call)?;
        let query = GraphQuery { main: selector.into(), baseline: None, detail: FrameDetail::Line };
        let body = query.render(&call.proxy, &context, move |sides, memory| {
            let message = build_pprof(sides, max_nodes, |bytes| memory.add(bytes))?.encode_to_vec();
            compress(&message)
                .map_err(|error| Error::Internal(format!("cannot compress the profile: {error}")))
        });
        Ok::<_, Error>(body.await?.into_api_response("application/octet-stream"))
    };

    let response = call.proxy.observe(QUERY_KIND, execute).await?;
    let headers = [(header::CONTENT_DISPOSITION, "attachment; filename=\"profile.pb.gz\"")];
    Ok(TypedReply::from_response((headers, response).into_response()))
}

fn compress(message: &[u8]) -> std::io::Result<Vec<u8>> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(message)?;
    encoder.finish()
}
