//! Alertmanager's API v2, which amtool, Grafana and Prometheus use.

mod alerts;
mod request;
mod silences;

use std::sync::Arc;

use axum::{Json, Router};
use serde_json::{Value, json};
use tricord_api::types::alertmanager::AlertmanagerTime;
use tricord_api::{BindEndpoint, routes};

use super::context::{ApiState, RequestContext};
use request::AlertmanagerError;

/// The Alertmanager release whose API this one is tested against. amtool warns if its own version differs.
const COMPATIBLE_VERSION: &str = "0.25.0";

pub(super) fn routes() -> Router<Arc<ApiState>> {
    Router::new()
        .bind(&routes::alertmanager::STATUS, get_status)
        .bind(&routes::alertmanager::RECEIVERS, list_receivers)
        .bind(&routes::alertmanager::LIST_ALERTS, alerts::list)
        .bind(&routes::alertmanager::POST_ALERTS, alerts::post)
        .bind(&routes::alertmanager::ALERT_GROUPS, alerts::list_groups)
        .bind(&routes::alertmanager::LIST_SILENCES, silences::list)
        .bind(&routes::alertmanager::POST_SILENCE, silences::post)
        .bind(&routes::alertmanager::GET_SILENCE, silences::get)
        .bind(&routes::alertmanager::EXPIRE_SILENCE, silences::expire)
        .bind(&routes::alertmanager::HEALTHY, async || "OK")
        .bind(&routes::alertmanager::READY, check_ready)
}

/// Succeeds if this process can read the tenant's state.
async fn check_ready(context: RequestContext) -> Result<&'static str, AlertmanagerError> {
    context.tenant_handle()?.read().await?;
    Ok("OK")
}

/// amtool calls this before every request, so it reads no state.
async fn get_status(context: RequestContext) -> Result<Json<Value>, AlertmanagerError> {
    let config = context.tenant_handle()?.config();
    Ok(Json(json!({
        // This describes Alertmanager's gossip protocol, which Tricord does not use.
        "cluster": { "status": "disabled", "peers": [] },
        "config": { "original": config.alertmanager.redacted_text },
        "uptime": AlertmanagerTime(context.state.started_ms),
        "versionInfo": {
            "version": COMPATIBLE_VERSION,
            "branch": "tricord",
            "revision": env!("CARGO_PKG_VERSION"),
            "buildDate": "",
            "buildUser": "",
            "goVersion": "",
        },
    })))
}

async fn list_receivers(context: RequestContext) -> Result<Json<Value>, AlertmanagerError> {
    let config = context.tenant_handle()?.config();
    Ok(Json(config.alertmanager.receivers.keys().map(|name| json!({ "name": name })).collect()))
}
