//! Connects the MCP server to the query routes of this process.

use std::net::SocketAddr;

use axum::Router;
use tricord_mcp::EndpointConfig;

use crate::server::process::ProcessContext;

/// Returns the `/mcp` route, whose tools call `query_routes`.
pub(crate) fn routes(process: &ProcessContext, query_routes: Router) -> Router {
    let auth = &process.client_auth;
    let listen = process.settings.http_listen.as_str();
    let is_loopback = listen.starts_with("localhost:")
        || listen.parse::<SocketAddr>().is_ok_and(|address| address.ip().is_loopback());
    // DNS rebinding gives a website neither credentials nor a valid certificate. A listener on another address
    // has names that this process does not know, such as those of a Kubernetes Service.
    let is_protected = auth.has_tls() || auth.has_basic_auth() || auth.accepts_tokens();
    let config = EndpointConfig {
        external_url: process.settings.external_url.parse().ok(),
        has_tls: auth.has_tls(),
        should_check_host: is_loopback && !is_protected,
    };
    tricord_mcp::routes(query_routes, config)
}
