//! The ruler's HTTP APIs: the Prometheus API for rule and alert state, and the Mimir and Loki APIs that list
//! and change rule groups.

mod configuration;
mod graph;
mod incidents;
mod peers;
mod scheduled_rule;
mod state;

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::Router;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::HeaderMap;
use serde_json::{Value, json};
use tricord_api::{ApiError, BindEndpoint, Envelope, routes};
use tricord_model::Tenant;

use crate::context::RulerContext;
use crate::enrichment::AlertEnricher;
pub(crate) use incidents::add_incidents;

pub(crate) fn routes(context: Arc<RulerContext>, enricher: Arc<AlertEnricher>) -> Router {
    let alerts: Router =
        Router::new().bind(&routes::rules::ALERTS, list_alerts).with_state((Arc::clone(&context), enricher));
    configuration::routes()
        .bind(&routes::rules::RULES, list_rules)
        .bind(&routes::rules::ALERTMANAGERS, list_alertmanagers)
        .bind(&routes::rules::GRAPH, graph::redirect)
        .with_state(context)
        .merge(alerts)
}

/// Parses the tenant header, which contains one tenant or several separated by `|`.
fn request_tenants(headers: &HeaderMap) -> Result<BTreeSet<Tenant>, ApiError> {
    let Some(names) = headers.get(Tenant::HEADER) else { return Ok(BTreeSet::from([Tenant::default()])) };
    let names = names.to_str().unwrap_or("\u{fffd}").split('|');
    names.map(Tenant::new).collect::<Result<_, _>>().map_err(|error| ApiError::bad_request(error.to_string()))
}

type QueryParams = Result<Query<Vec<(String, String)>>, QueryRejection>;

fn allows_partial(parameters: &[(String, String)], headers: &HeaderMap) -> Result<bool, ApiError> {
    let parameter = parameters.iter().find(|(name, _)| name == "partial_response");
    tricord_api::allows_partial(parameter.map_or("", |(_, value)| value.as_str()), headers)
        .map_err(ApiError::bad_request)
}

async fn list_rules(
    State(context): State<Arc<RulerContext>>,
    headers: HeaderMap,
    parameters: QueryParams,
) -> Result<Envelope<Value>, ApiError> {
    let Query(parameters) = parameters.map_err(|error| ApiError::bad_request(error.body_text()))?;
    let filter = state::RulesFilter::from_params(&parameters).map_err(ApiError::bad_request)?;
    let tenants = request_tenants(&headers)?;
    let allows_partial = allows_partial(&parameters, &headers)?;
    let mut listing =
        state::collect_groups(&context, &tenants, &parameters, &headers, allows_partial).await?;
    listing.warnings.extend(tenants.iter().flat_map(|tenant| context.groups.warnings(tenant)));

    let data = filter.render(&listing.groups).map_err(ApiError::bad_request)?;
    Ok(Envelope::new(data, listing.warnings))
}

async fn list_alerts(
    State((context, enricher)): State<(Arc<RulerContext>, Arc<AlertEnricher>)>,
    headers: HeaderMap,
    parameters: QueryParams,
) -> Result<Envelope<Value>, ApiError> {
    let Query(parameters) = parameters.map_err(|error| ApiError::bad_request(error.body_text()))?;
    let includes_incidents = match parameters.iter().find(|(name, _)| name == "incidents") {
        Some((name, value)) => state::parse_bool(name, value).map_err(ApiError::bad_request)?,
        None => false,
    };

    let tenants = request_tenants(&headers)?;
    let alerting_only = [("type".to_owned(), "alert".to_owned())];
    let allows_partial = allows_partial(&parameters, &headers)?;
    let mut listing =
        state::collect_groups(&context, &tenants, &alerting_only, &headers, allows_partial).await?;
    listing.warnings.extend(state::unknown_alerts_warning(&listing.groups));
    let mut alerts = state::render_alerts(&listing.groups);

    if includes_incidents {
        let tenants: Vec<Tenant> = tenants.into_iter().collect();
        add_incidents(&enricher, &tenants, &mut alerts, tricord_runtime::now_ms()).await;
    }
    Ok(Envelope::new(json!({ "alerts": alerts }), listing.warnings))
}

async fn list_alertmanagers(
    State(context): State<Arc<RulerContext>>,
    headers: HeaderMap,
) -> Result<Envelope<Value>, ApiError> {
    let tenants = Vec::from_iter(request_tenants(&headers)?);

    // The error is omitted, because it can quote the alerts of other tenants.
    let failing = context.sender.failing_alertmanagers(|owner| tenants.contains(owner));
    let describe =
        |url: &String| format!("cannot send alerts to the Alertmanager {url}; see the logs of the proxies");
    let mut warnings: BTreeSet<String> = failing.iter().map(describe).collect();

    let list = context.sender.alertmanagers(&tenants);
    if !list.active_alertmanagers.is_empty() && !tricord_http_server::is_peer_request(&headers) {
        warnings.extend(peers::fetch_alertmanager_warnings(&context.groups.peers(), &headers).await);
    }
    Ok(Envelope::new(json!(list), Vec::from_iter(warnings)))
}
