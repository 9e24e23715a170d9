//! The ruler's HTTP APIs: the Prometheus API for rule and alert state, and the Mimir and Loki APIs that list
//! and change rule groups.

mod configuration;
mod elsewhere;
mod graph;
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
pub use configuration::ConfigurationOf;
pub(crate) use configuration::configuration_routes;

/// Returns the routes of the Prometheus rules, alerts and Alertmanagers API.
pub(crate) fn state_routes(context: Arc<RulerContext>) -> Router {
    Router::new()
        .route("/rules", get(rules))
        .route("/alerts", get(alerts))
        .route("/alertmanagers", get(alertmanagers))
        .with_state(context)
}

/// Adds `/graph` and the configuration API at the paths of Mimir and of older Loki versions.
pub(crate) fn add_root_routes(router: Router, context: &Arc<RulerContext>) -> Router {
    let configuration = |of| configuration_routes(Arc::clone(context), of);
    router
        .route("/graph", get(graph::redirect))
        .nest("/config/v1/rules", configuration(ConfigurationOf::Mimir))
        .nest("/prometheus/config/v1/rules", configuration(ConfigurationOf::Mimir))
        .nest("/api/prom/rules", configuration(ConfigurationOf::Loki))
}

/// An error response in the Prometheus JSON envelope.
struct Refused(StatusCode, String);

impl Refused {
    fn wrong(why: impl Into<String>) -> Self {
        Self(StatusCode::BAD_REQUEST, why.into())
    }
}

impl IntoResponse for Refused {
    fn into_response(self) -> Response {
        let kind = if self.0 == StatusCode::BAD_REQUEST { "bad_data" } else { "unavailable" };
        (self.0, Json(json!({ "status": "error", "errorType": kind, "error": self.1 }))).into_response()
    }
}

/// Wraps `data` in the Prometheus JSON envelope.
fn success(data: &Value, warnings: &[String]) -> Response {
    let mut body = json!({ "status": "success", "data": data });
    if !warnings.is_empty() {
        body["warnings"] = json!(warnings);
    }
    ([(header::CACHE_CONTROL, "no-store")], Json(body)).into_response()
}

/// Parses the tenant header, which contains one tenant or several separated by `|`.
fn tenants(headers: &HeaderMap) -> Result<BTreeSet<Tenant>, Refused> {
    let Some(names) = headers.get(Tenant::HEADER) else { return Ok(BTreeSet::from([Tenant::default()])) };
    let names = names.to_str().unwrap_or("\u{fffd}").split('|');
    names.map(Tenant::new).collect::<Result<_, _>>().map_err(|error| Refused::wrong(error.to_string()))
}

type Parameters = Result<Query<Vec<(String, String)>>, QueryRejection>;

async fn rules(
    State(context): State<Arc<RulerContext>>,
    headers: HeaderMap,
    parameters: Parameters,
) -> Result<Response, Refused> {
    let Query(parameters) = parameters.map_err(|error| Refused::wrong(error.body_text()))?;
    let asked = state::Asked::read(&parameters).map_err(Refused::wrong)?;
    let found = state::groups(&context, &tenants(&headers)?, &parameters, &headers).await?;
    let data = asked.answer(&found.groups).map_err(Refused::wrong)?;
    Ok(success(&data, &found.warnings))
}

async fn alerts(State(context): State<Arc<RulerContext>>, headers: HeaderMap) -> Result<Response, Refused> {
    let of_alerts = [("type".to_owned(), "alert".to_owned())];
    let found = state::groups(&context, &tenants(&headers)?, &of_alerts, &headers).await?;
    Ok(success(&json!({ "alerts": state::alerts(&found.groups) }), &found.warnings))
}

async fn alertmanagers(State(context): State<Arc<RulerContext>>) -> Response {
    success(&json!(context.sender.alertmanagers()), &[])
}
