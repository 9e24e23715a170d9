//! Auxiliary endpoints that Loki clients expect: build information, limits, rules and query formatting.

use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use serde_json::json;
use tricord_logql::{parse, pretty};
use tricord_model::logs::LEVEL_NAMES;

use super::params::MAX_LINES;
use crate::api::context::RequestContext;
use crate::api::response::ApiResponse;
use crate::state::Proxy;

/// The Loki version that Tricord reports. Logs Drilldown disables some features for versions before 3.2.
const LOKI_VERSION: &str = "3.5.0";

/// `GET /status/buildinfo`. Unlike in Prometheus, the response has no envelope.
pub(super) async fn buildinfo() -> ApiResponse {
    ApiResponse::json(&json!({
        "version": LOKI_VERSION,
        "revision": format!("tricord-{}", env!("CARGO_PKG_VERSION")),
        "branch": "main",
        "buildUser": "",
        "buildDate": "",
        "goVersion": "",
    }))
}

/// `GET /drilldown-limits`
pub(super) async fn drilldown_limits(State(proxy): State<Proxy>, context: RequestContext) -> ApiResponse {
    let settings = proxy.settings();
    // As in Loki, 0 means unlimited retention.
    let retention_ms = settings.max_retention_ms(&context.tenants).unwrap_or(0);
    let mut stream_retention = Vec::new();
    for rule in context.tenants.all().iter().flat_map(|tenant| settings.retention.log_rules_for(tenant)) {
        let rule = json!({ "period": rule.period.to_string(), "priority": 0, "selector": rule.selector });
        // Several tenants may have the same rule.
        if !stream_retention.contains(&rule) {
            stream_retention.push(rule);
        }
    }
    ApiResponse::json(&json!({
        "limits": {
            "discover_log_levels": true,
            "discover_service_name": [],
            "log_level_fields": LEVEL_NAMES,
            "max_entries_limit_per_query": MAX_LINES,
            "max_line_size_truncate": false,
            "max_query_bytes_read": "0B",
            "max_query_length": "0s",
            "max_query_lookback": "0s",
            "max_query_range": "0s",
            "max_query_series": settings.limits.max_series,
            "metric_aggregation_enabled": false,
            "pattern_persistence_enabled": false,
            "query_timeout": format!("{}s", settings.query_timeout.as_secs()),
            "retention_period": format!("{}s", retention_ms / 1000),
            "retention_stream": stream_retention,
            "volume_enabled": true,
            "volume_max_series": settings.limits.max_series,
        },
        "pattern_ingester_enabled": true,
        "version": LOKI_VERSION,
    }))
}

/// `GET|POST /format_query`
pub(super) async fn format_query(context: RequestContext) -> Response {
    match parse(context.params.get("query")) {
        Ok(expr) => ApiResponse::json(&json!({ "status": "success", "data": pretty(&expr) })).into_response(),
        Err(error) => {
            let body = json!({ "status": "invalid-query", "error": error.0 });
            (StatusCode::BAD_REQUEST, ApiResponse::json(&body)).into_response()
        }
    }
}

/// `GET|POST /index/shards`: how a client may split a query. The list is empty, because Tricord already
/// distributes queries over the data nodes.
pub(super) async fn index_shards() -> ApiResponse {
    ApiResponse::json(&json!({ "shards": [] }))
}

/// `GET /rules` in a process that does not evaluate rules: an empty YAML map of namespaces to rule groups.
pub(in crate::api) async fn empty_rules() -> Response {
    ([(header::CONTENT_TYPE, "application/yaml")], "{}\n").into_response()
}
