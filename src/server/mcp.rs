//! Connects the MCP server to the query routes of this process.

use axum::Router;
use tricord_mcp::EndpointConfig;

use crate::server::process::ProcessContext;

/// Returns the `/mcp` route, whose tools call `query_routes`.
pub(crate) fn routes(process: &ProcessContext, query_routes: Router) -> Router {
    let config = EndpointConfig {
        external_url: process.settings.external_url.parse().ok(),
        has_tls: process.client_auth.has_tls(),
    };
    tricord_mcp::routes(query_routes, config)
}
