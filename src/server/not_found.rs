//! Responses to unknown paths, with a hint at the role or path that the client needs.

use axum::extract::{OriginalUri, Request};
use axum::response::Response;
use tricord_routing::NodeRole;

const QUERY_PATH_PREFIXES: [&str; 7] =
    ["/api/v1/", "/prometheus/", "/tempo/", "/jaeger/", "/mcp", "/querier.v1.", "/pyroscope/render"];
const NOTIFICATION_PATH_PREFIXES: [&str; 3] = ["/alertmanager/", "/api/v1/on-call/", "/on-call/"];
const JOB_PATH_PREFIXES: [&str; 2] = ["/api/v1/heartbeats/", "/metrics/job"];
/// The paths that an Alertmanager client requests if its URL lacks `/alertmanager`.
const UNPREFIXED_ALERTMANAGER_PATHS: [&str; 4] =
    ["/api/v2/alerts", "/api/v2/receivers", "/api/v2/silence", "/api/v2/status"];

/// Returns the response for an unknown path.
pub(crate) async fn not_found(role: NodeRole, request: Request) -> Response {
    let path = request.uri().path();
    let has_prefix = |prefix: &&str| path.starts_with(prefix.trim_end_matches('/'));
    let has_proxy = matches!(role, NodeRole::All | NodeRole::Proxy);
    let is_proxy_api = has_proxy && ["/api/v1/", "/prometheus/api/v1/", "/loki/"].iter().any(has_prefix);
    let is_trace_query = ["/tempo/", "/jaeger/"].iter().any(has_prefix);
    let is_write = tricord_ingester::is_write_path(path) && !is_proxy_api && !is_trace_query;
    if tricord_http_server::is_grpc(request.headers()) || is_write && role.has_ingester() {
        return tricord_ingester::not_found(request).await;
    }

    let hint = match role {
        _ if !role.has_ingester() && JOB_PATH_PREFIXES.iter().any(|prefix| path.starts_with(*prefix)) => {
            "does not handle heartbeats and pushed groups; send the request to an ingester"
        }
        _ if is_write => "does not accept writes; send them to an ingester",
        NodeRole::All | NodeRole::Proxy if UNPREFIXED_ALERTMANAGER_PATHS.iter().any(has_prefix) => {
            "serves the Alertmanager API under /alertmanager; append that to the client's URL"
        }
        NodeRole::Ingester | NodeRole::Querier | NodeRole::Metadata
            if NOTIFICATION_PATH_PREFIXES.iter().any(has_prefix) =>
        {
            "does not handle alerts and notifications; send the request to a query proxy"
        }
        NodeRole::Ingester | NodeRole::Querier | NodeRole::Metadata
            if QUERY_PATH_PREFIXES.iter().any(has_prefix) =>
        {
            "does not serve queries; send them to a query proxy"
        }
        _ => return tricord_proxy::not_found(OriginalUri(request.uri().clone())).await,
    };
    tricord_proxy::not_found_response(format!("{path} not found: this process ({}) {hint}", role.as_str()))
}
