//! Serves MCP at `/mcp`, over stateless Streamable HTTP.
//!
//! The listener has already authenticated the request, authorized it as a read of its tenant and checked its
//! origin and host. The tools then call the proxy's router in process, as that tenant.

use std::sync::Arc;

use async_trait::async_trait;
use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use futures::StreamExt;
use rmcp::transport::streamable_http_server::session::never::NeverSessionManager;
use rmcp::transport::{StreamableHttpServerConfig, StreamableHttpService};
use tower::ServiceExt;
use tricord_api::{BindEndpoint, routes};
use tricord_model::Tenant;

use crate::backend::{ApiBackend, ApiResponse};
use crate::error::Error;
use crate::link::UiAddress;
use crate::server::McpServer;

const MAX_REQUEST_BYTES: usize = 64 << 10;
/// The headers that select the data of a request.
const FORWARDED_HEADERS: [&str; 2] = [Tenant::HEADER, "x-tricord-snapshot"];

/// The settings of the `/mcp` route.
#[derive(Clone, Debug)]
pub struct EndpointConfig {
    /// The base URL of links. If it is absent or has no host, links use the host of each request.
    pub external_url: Option<Uri>,
    /// Whether the listener uses TLS.
    pub has_tls: bool,
}

impl EndpointConfig {
    /// Returns the base URL of links, without credentials.
    fn base_url(&self, requested: &Authority) -> String {
        let external = self.external_url.as_ref().filter(|url| url.authority().is_some());
        let scheme =
            external.and_then(Uri::scheme_str).unwrap_or(if self.has_tls { "https" } else { "http" });
        let authority = external.and_then(Uri::authority).unwrap_or(requested).as_str();
        let host_and_port = authority.rsplit('@').next().unwrap_or(authority);
        format!("{scheme}://{host_and_port}{}", external.map_or("", Uri::path))
    }
}

struct EndpointState {
    api: Router,
    config: EndpointConfig,
}

/// Returns the `/mcp` route. Its tools send their requests to `api`, which has the routes of the query proxy.
pub fn routes(api: Router, config: EndpointConfig) -> Router {
    Router::new().bind(&routes::server::MCP, handle).with_state(Arc::new(EndpointState { api, config }))
}

async fn handle(State(state): State<Arc<EndpointState>>, request: Request) -> Response {
    let Some(authority) = requested_authority(request.headers(), request.uri()) else {
        return (StatusCode::BAD_REQUEST, "missing or invalid Host header\n").into_response();
    };
    let headers = forwarded_headers(request.headers());
    let tenant =
        headers.get(Tenant::HEADER).and_then(|name| name.to_str().ok()).unwrap_or_default().to_owned();
    let ui = UiAddress { base_url: state.config.base_url(&authority), tenant };
    let server = McpServer::new(Arc::new(RouterBackend { api: state.api.clone(), headers }), ui);
    let config = StreamableHttpServerConfig::default()
        .disable_allowed_hosts()
        .with_legacy_session_mode(false)
        .with_json_response(true)
        .with_max_request_body_bytes(MAX_REQUEST_BYTES);
    // The service has no state, so each request gets its own, which is bound to the caller's tenant.
    let service = StreamableHttpService::new(
        move || Ok(server.clone()),
        Arc::new(NeverSessionManager::default()),
        config,
    );
    let Ok(response) = service.oneshot(request).await;
    response.map(Body::new)
}

/// Returns the `Host` header, or the `:authority` of an HTTP/2 request.
fn requested_authority(headers: &HeaderMap, uri: &Uri) -> Option<Authority> {
    match headers.get(header::HOST) {
        Some(host) => host.to_str().ok()?.parse().ok(),
        None => uri.authority().cloned(),
    }
}

fn forwarded_headers(headers: &HeaderMap) -> HeaderMap {
    let mut forwarded = HeaderMap::new();
    for (name, value) in headers {
        if FORWARDED_HEADERS.iter().any(|wanted| wanted.eq_ignore_ascii_case(name.as_str())) {
            forwarded.append(name.clone(), value.clone());
        }
    }
    forwarded
}

/// Calls the proxy's router in process.
struct RouterBackend {
    api: Router,
    headers: HeaderMap,
}

#[async_trait]
impl ApiBackend for RouterBackend {
    async fn get(&self, path_and_query: &str) -> Result<ApiResponse, Error> {
        let uri = path_and_query.parse::<Uri>().map_err(|error| Error::InvalidArgument(error.to_string()))?;
        let mut request: Request = Request::new(Body::empty());
        *request.uri_mut() = uri;
        *request.headers_mut() = self.headers.clone();
        let Ok(response) = self.api.clone().oneshot(request).await;
        let (parts, body) = response.into_parts();
        let mut response = ApiResponse::new(parts.status, parts.headers);
        let mut chunks = body.into_data_stream();
        while let Some(chunk) = chunks.next().await {
            response.append(&chunk.map_err(|error| Error::Transport(error.to_string()))?)?;
        }
        Ok(response)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(external_url: &str) -> EndpointConfig {
        EndpointConfig { external_url: external_url.parse().ok(), has_tls: false }
    }

    #[test]
    fn links_use_the_external_url_without_credentials() {
        let requested = Authority::from_static("proxy:7300");
        assert_eq!(config("").base_url(&requested), "http://proxy:7300");
        assert_eq!(config("https://a:b@obs.example/t").base_url(&requested), "https://obs.example/t");
    }
}
