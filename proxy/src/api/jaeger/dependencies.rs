//! The calls between services, which are the edges of the service map.

use std::collections::{BTreeMap, BTreeSet};

use axum::extract::State;
use serde_json::{Value, json};
use tricord_agent_control::CountSource;
use tricord_correlation::services::count_service_calls;
use tricord_correlation::{CorrelationSession, Period};
use tricord_engine::Error;
use tricord_engine::promql::TENANT_EDGES_WARNING;
use tricord_engine::scatter::MissingShard;

use super::envelope::{JaegerError, list_response};
use crate::api::context::RequestContext;
use crate::api::response::{ApiResponse, join_warnings};
use crate::state::Proxy;

const DEFAULT_LOOKBACK_MS: u64 = 86_400_000;

/// The calls of a time range, and the ways in which they are incomplete.
pub(super) struct Dependencies {
    /// The number of calls by caller and callee.
    pub(super) calls: BTreeMap<(String, String), u64>,
    pub(super) missing: Vec<MissingShard>,
    pub(super) warning: Option<String>,
}

/// `GET /api/dependencies?endTs=…&lookback=…`, both in milliseconds.
pub(super) async fn get_dependencies(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<ApiResponse, JaegerError> {
    let execute = async {
        let end_ms = match context.params.count("endTs")? {
            0 => context.now_ms.unsigned_abs(),
            end_ms => end_ms,
        };
        let lookback_ms = match context.params.count("lookback")? {
            0 => DEFAULT_LOOKBACK_MS,
            lookback_ms => lookback_ms,
        };

        let found = load_dependencies(&proxy, &context, end_ms.saturating_sub(lookback_ms), end_ms).await?;
        let links: Vec<Value> = found
            .calls
            .into_iter()
            .map(|((parent, child), calls)| json!({ "parent": parent, "child": child, "callCount": calls }))
            .collect();
        Ok(list_response(&links, 0, found.missing).with_warning_header(found.warning))
    };
    Ok(proxy.observe("trace", execute).await?)
}

/// Counts the calls of the request's tenants in a time range.
#[tricord_runtime::boxed_future]
pub(super) async fn load_dependencies(
    proxy: &Proxy,
    context: &RequestContext,
    start_ms: u64,
    end_ms: u64,
) -> Result<Dependencies, Error> {
    let [start_ms, end_ms] = [start_ms, end_ms].map(|ms| i64::try_from(ms).unwrap_or(i64::MAX));
    let window = Period::new("time range", start_ms, end_ms)?;
    let definitions = proxy.entity_definitions();

    let mut calls = BTreeMap::new();
    let mut missing = BTreeSet::new();
    let mut warnings =
        BTreeSet::from_iter(proxy.sampling_warning(context, CountSource::SpanMetrics, window).await);

    // Correlation never joins the data of several tenants.
    if context.tenants.all().len() > 1 {
        warnings.insert(TENANT_EDGES_WARNING.to_owned());
    }
    for tenant in context.tenants.all() {
        let request = RequestContext { tenants: tenant.clone().into(), ..context.clone() };
        let session = CorrelationSession::new(proxy.engine(), proxy.query_context(&request));
        for (edge, count) in count_service_calls(&session, window, &definitions).await? {
            let total = calls.entry(edge).or_insert(0_u64);
            *total = total.saturating_add(count.round() as u64);
        }

        let outcome = session.finish();
        missing.extend(outcome.missing);
        warnings.extend(outcome.warnings);
    }
    Ok(Dependencies { calls, missing: missing.into_iter().collect(), warning: join_warnings(warnings) })
}
