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

use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use serde_json::{Value, json};
use tricord_model::Tenant;

use crate::context::RulerContext;
use crate::enrichment::AlertEnricher;
pub use configuration::ApiFlavor;
pub(crate) use configuration::configuration_routes;
pub(crate) use incidents::add_incidents;

/// Returns the routes of the Prometheus rules, alerts and Alertmanagers API.
pub(crate) fn state_routes(context: Arc<RulerContext>, enricher: Arc<AlertEnricher>) -> Router {
    let alerts: Router =
        Router::new().route("/alerts", get(list_alerts)).with_state((Arc::clone(&context), enricher));
    Router::new()
        .route("/rules", get(list_rules))
        .route("/alertmanagers", get(list_alertmanagers))
        .with_state(context)
        .merge(alerts)
}

/// Adds `/graph` and the configuration API at the paths of Mimir and of older Loki versions.
pub(crate) fn add_root_routes(router: Router, context: &Arc<RulerContext>) -> Router {
    let configuration = |flavor| configuration_routes(Arc::clone(context), flavor);
    router
        .route("/graph", get(graph::redirect))
        .nest("/config/v1/rules", configuration(ApiFlavor::Mimir))
        .nest("/prometheus/config/v1/rules", configuration(ApiFlavor::Mimir))
        .nest("/api/prom/rules", configuration(ApiFlavor::Loki))
}

/// An error response in the Prometheus JSON envelope.
struct ApiError(StatusCode, String);

impl ApiError {
    fn bad_request(message: impl Into<String>) -> Self {
        Self(StatusCode::BAD_REQUEST, message.into())
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let kind = if self.0 == StatusCode::BAD_REQUEST { "bad_data" } else { "unavailable" };
        (self.0, Json(json!({ "status": "error", "errorType": kind, "error": self.1 }))).into_response()
    }
}

/// Wraps `data` in the Prometheus JSON envelope.
fn success_response(data: &Value, warnings: &[String]) -> Response {
    let mut body = json!({ "status": "success", "data": data });
    if !warnings.is_empty() {
        body["warnings"] = json!(warnings);
    }
    ([(header::CACHE_CONTROL, "no-store")], Json(body)).into_response()
}

/// Parses the tenant header, which contains one tenant or several separated by `|`.
fn request_tenants(headers: &HeaderMap) -> Result<BTreeSet<Tenant>, ApiError> {
    let Some(names) = headers.get(Tenant::HEADER) else { return Ok(BTreeSet::from([Tenant::default()])) };
    let names = names.to_str().unwrap_or("\u{fffd}").split('|');
    names.map(Tenant::new).collect::<Result<_, _>>().map_err(|error| ApiError::bad_request(error.to_string()))
}

type QueryParams = Result<Query<Vec<(String, String)>>, QueryRejection>;

async fn list_rules(
    State(context): State<Arc<RulerContext>>,
    headers: HeaderMap,
    parameters: QueryParams,
) -> Result<Response, ApiError> {
    let Query(parameters) = parameters.map_err(|error| ApiError::bad_request(error.body_text()))?;
    let filter = state::RulesFilter::from_params(&parameters).map_err(ApiError::bad_request)?;
    let listing = state::collect_groups(&context, &request_tenants(&headers)?, &parameters, &headers).await?;
    let data = filter.render(&listing.groups).map_err(ApiError::bad_request)?;
    Ok(success_response(&data, &listing.warnings))
}

async fn list_alerts(
    State((context, enricher)): State<(Arc<RulerContext>, Arc<AlertEnricher>)>,
    headers: HeaderMap,
    parameters: QueryParams,
) -> Result<Response, ApiError> {
    let Query(parameters) = parameters.map_err(|error| ApiError::bad_request(error.body_text()))?;
    let includes_incidents = match parameters.iter().find(|(name, _)| name == "incidents") {
        Some((name, value)) => state::parse_bool(name, value).map_err(ApiError::bad_request)?,
        None => false,
    };

    let tenants = request_tenants(&headers)?;
    let alerting_only = [("type".to_owned(), "alert".to_owned())];
    let mut listing = state::collect_groups(&context, &tenants, &alerting_only, &headers).await?;
    let mut alerts = state::render_alerts(&listing.groups);

    if includes_incidents {
        listing.warnings.extend(state::unknown_alerts_warning(&listing.groups));
        let tenants: Vec<Tenant> = tenants.into_iter().collect();
        add_incidents(&enricher, &tenants, &mut alerts, tricord_runtime::now_ms()).await;
    }
    Ok(success_response(&json!({ "alerts": alerts }), &listing.warnings))
}

async fn list_alertmanagers(State(context): State<Arc<RulerContext>>) -> Response {
    success_response(&json!(context.sender.alertmanagers()), &[])
}
