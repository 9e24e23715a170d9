//! The routes of a federation: the list of members, and the endpoint through which this cluster is a member.

use std::num::NonZeroUsize;

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::HeaderMap;
use tricord_agent_control::{CountSource, find_scanned_counts, reads_span_metrics, selects_span_metrics};
use tricord_api::types::admin::{FederationMember, FederationStatus};
use tricord_api::{BindEndpoint, routes};
use tricord_correlation::Period;
use tricord_engine::federation::{Member, MemberResponse};
use tricord_engine::plan::virtual_label::CLUSTER_LABEL;
use tricord_engine::{Error, member_query, promql};
use tricord_federation::protocol::{CONTENT_TYPE, SHARD_STRIDE_PARAMETER, encode_response};
use tricord_fragment::sql::SqlRows;
use tricord_fragment::{Fragment, FragmentBody, Partial, PartialBody};
use tricord_model::time_units::NANOS_PER_MS;
use tricord_promql::parser::parse;

use super::context::{RequestContext, read_tenants};
use super::reply::ErrorReply;
use super::request_body::read_request_body;
use super::response::ApiResponse;
use super::session::context_with_timeout;
use super::sql::sanitize_plan;
use super::typed_handler::{ApiResult, BindTyped, TypedReply};
use crate::response_body::bytes_writer;
use crate::state::Proxy;

/// Maximum size of an encoded fragment.
const MAX_FRAGMENT_BYTES: usize = 4 << 20;
/// Partials up to this total size are encoded on the async threads.
const MAX_INLINE_ENCODE_BYTES: u64 = 32 << 10;

pub(super) fn routes() -> Router<Proxy> {
    Router::new()
        .bind_cluster(&routes::federation::MEMBERS, list_members)
        .bind(&routes::federation::FRAGMENT, run_fragment)
}

/// `GET /api/v1/status/federation`
async fn list_members(proxy: Proxy, headers: HeaderMap) -> ApiResult<FederationStatus> {
    let tenants = read_tenants(&headers)?;
    let federation = proxy.engine().federation();

    let describe = |member: &Member| FederationMember {
        name: member.name.as_str().to_owned(),
        kind: member.kind,
        local: member.client.is_none(),
        healthy: member.client.as_ref().map_or_else(|| proxy.ready().is_ok(), |client| client.is_healthy()),
    };
    let members = federation.members_for_any(&tenants).map(describe).collect();
    TypedReply::new(&FederationStatus { label: CLUSTER_LABEL.name, members })
}

/// Sanitizes the plan of a SQL fragment. Returns `false` if the entry point must request only the scan.
async fn accept_plan(proxy: &Proxy, fragment: &mut Fragment) -> bool {
    let FragmentBody::Sql(sql) = &mut fragment.body else { return true };
    let Some(plan) = sql.plan.take() else { return true };

    sql.plan = sanitize_plan(proxy, plan, sql.scan.columns.len()).await;
    sql.plan.is_some()
}

/// Returns the source and the time range of the span counts in a fragment's result, if it has any. The fragment has
/// not been validated.
fn find_span_counts(proxy: &Proxy, body: &FragmentBody) -> Option<(CountSource, Period)> {
    let spans = |start_ns: i64| {
        Some((CountSource::Spans, Period { start_ms: start_ns / NANOS_PER_MS, end_ms: i64::MAX }))
    };

    match body {
        FragmentBody::Promql(query) => {
            let expr = parse(&query.expr, &proxy.engine().settings().parser_options()).ok()?;
            reads_span_metrics(&expr).then(|| {
                (CountSource::SpanMetrics, promql::expr_read_range(&expr, query.grid, query.lookback_ms))
            })
        }
        FragmentBody::Raw(query) if query.matchers.iter().any(|matchers| selects_span_metrics(matchers)) => {
            Some((CountSource::SpanMetrics, Period { start_ms: query.start_ms, end_ms: query.end_ms }))
        }
        FragmentBody::Sql(sql) => find_scanned_counts(&sql.scan),
        // An open range can only add warnings.
        FragmentBody::TraceqlSeries(query) => spans(query.first_ns.saturating_sub(query.step_ns)),
        FragmentBody::OperationStats(query) => spans(i64::try_from(query.start_ns).ok()?),
        _ => None,
    }
}

/// `POST /api/v1/federation/fragment`: runs a fragment on the local data of the request's tenant.
async fn run_fragment(State(proxy): State<Proxy>, request: Request) -> Result<ApiResponse, ErrorReply> {
    let handler = async {
        let (parts, body) = request.into_parts();
        // Unlike the extractor, this never resolves a snapshot.
        let context = RequestContext::parse(&parts, Body::empty()).await?;
        let body = read_request_body(&parts.headers, body, MAX_FRAGMENT_BYTES).await;
        let body =
            body.map_err(|reason| Error::BadData(format!("cannot read the request body: {reason}")))?;
        let mut fragment = Fragment::decode(&body).map_err(|error| Error::BadData(error.to_string()))?;
        let stride = usize::try_from(context.params.count(SHARD_STRIDE_PARAMETER)?).unwrap_or(usize::MAX);
        // The response lists the missing shards, and the entry point decides whether they fail its query.
        let query_context = context_with_timeout(&proxy, &context)?.with_partial_results(true);

        let warning = match find_span_counts(&proxy, &fragment.body) {
            Some((source, range)) => proxy.sampling_warning(&context, source, range).await,
            None => None,
        };

        let mut response = if accept_plan(&proxy, &mut fragment).await {
            member_query::execute(proxy.engine(), query_context, fragment, NonZeroUsize::new(stride)).await?
        } else {
            let rows = SqlRows { is_plan_rejected: true, streams: Vec::new() };
            MemberResponse {
                partials: vec![Partial::new(PartialBody::Sql(rows))],
                ..MemberResponse::default()
            }
        };
        response.warnings.extend(warning);

        let is_heavy = response.calls.iter().map(|call| call.bytes).sum::<u64>() > MAX_INLINE_ENCODE_BYTES;
        let encode = move || {
            let response = response;
            (encode_response(&response), response.resources)
        };
        let (body, resources) = tricord_runtime::blocking_when(is_heavy, encode).await;
        Ok::<_, Error>(ApiResponse::streamed(CONTENT_TYPE, bytes_writer(body?)).with_resources(resources))
    };
    Ok(proxy.observe("federation", handler).await?)
}
