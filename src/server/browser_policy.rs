//! Connects the HTTP port's rules for browsers to the settings and the alert links.

use axum::extract::Request;
use axum::response::Response;
use tricord_auth::BrowserPolicy;
use tricord_http_server::CorsPolicy;

use crate::config::Settings;
use crate::server::alert_links;

/// The browser policy of a process that serves the web UI.
#[derive(Debug)]
pub(super) struct WebUiPolicy {
    /// The proxy's CORS origins, without the default `*`.
    trusted_origins: Vec<String>,
}

impl WebUiPolicy {
    pub(super) fn new(settings: &Settings) -> Self {
        let listed = settings.proxy.cors_origins.iter().filter(|origin| *origin != "*");
        Self { trusted_origins: listed.cloned().collect() }
    }
}

impl BrowserPolicy for WebUiPolicy {
    fn is_trusted_origin(&self, origin: &str) -> bool {
        CorsPolicy { origins: &self.trusted_origins, credentials: false }.allows(origin)
    }

    fn redirect(&self, request: &Request) -> Option<Response> {
        alert_links::redirect_to_screen(request)
    }
}
