//! Responses to unknown paths, with a hint at the role or path that the client needs.

use axum::extract::{OriginalUri, Request};
use axum::response::Response;

use crate::server::role::Role;

const QUERIES: [&str; 4] = ["/api/v1/", "/prometheus/", "/tempo/", "/jaeger/"];

/// Returns the response for an unknown path.
pub(crate) async fn not_found(role: Role, request: Request) -> Response {
    let path = request.uri().path();
    let asks = |start: &&str| path.starts_with(start.trim_end_matches('/'));
    let is_write = tricord_ingester::is_for_writes(path) && !["/tempo/", "/jaeger/"].iter().any(asks);
    if tricord_http_server::is_grpc(request.headers()) || is_write && role.has_ingester() {
        return tricord_ingester::not_found(request).await;
    }
    let why = match role {
        _ if is_write => "takes no data: send it to an ingester",
        Role::Ingester | Role::Querier | Role::Metadata if QUERIES.iter().any(asks) => {
            "answers no queries: ask a query proxy"
        }
        _ => return tricord_proxy::not_found(OriginalUri(request.uri().clone())).await,
    };
    tricord_proxy::missing(format!("there is no {path} here: this process ({}) {why}", role.as_str()))
}
