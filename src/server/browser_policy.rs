//! Connects the listeners' rules for browsers to the settings and the alert links.

use axum::extract::Request;
use axum::response::Response;
use reqwest::Url;
use tricord_auth::{BrowserPolicy, OriginScope};
use tricord_http_server::CorsPolicy;

use crate::config::Settings;
use crate::server::alert_links;

/// The browser policy of a client-facing listener.
#[derive(Debug)]
pub(super) struct ListenerPolicy {
    ingestion_origins: Vec<String>,
    query_origins: Vec<String>,
    /// The proxy's CORS origins, without `*`.
    administration_origins: Vec<String>,
    /// The origin of `external_url`. It is not a foreign one, although a reverse proxy may send another host.
    external_origin: Option<String>,
    own_hosts: Vec<String>,
    serves_ui: bool,
}

impl ListenerPolicy {
    pub(super) fn new(settings: &Settings, serves_ui: bool) -> Self {
        let external_url = Url::parse(&settings.external_url).ok().filter(Url::has_host);
        let addresses = [
            &settings.http_listen,
            &settings.otlp_grpc_listen,
            &settings.otlp_http_listen,
            &settings.rpc_listen,
            &settings.advertise,
        ];
        let hosts = addresses.into_iter().filter_map(|address| Some(address.rsplit_once(':')?.0));
        let own_hosts =
            hosts.chain(external_url.as_ref().and_then(Url::host_str)).map(str::to_owned).collect();

        let listed = settings.proxy.cors_origins.iter().filter(|origin| *origin != "*");
        Self {
            ingestion_origins: settings.ingester.cors_origins.clone(),
            query_origins: settings.proxy.cors_origins.clone(),
            administration_origins: listed.cloned().collect(),
            external_origin: external_url.map(|url| url.origin().ascii_serialization()),
            own_hosts,
            serves_ui,
        }
    }
}

impl BrowserPolicy for ListenerPolicy {
    fn allows_origin(&self, origin: &str, scope: OriginScope) -> bool {
        let origins = match scope {
            OriginScope::Ingestion => &self.ingestion_origins,
            OriginScope::Administration => &self.administration_origins,
            OriginScope::Query => &self.query_origins,
        };

        // Any sandboxed page has the origin `null`, as does a URL with an unknown scheme.
        let is_external = origin != "null" && self.external_origin.as_deref() == Some(origin);
        is_external || CorsPolicy { origins, credentials: false }.allows(origin)
    }

    fn is_own_host(&self, host: &str) -> bool {
        self.own_hosts.iter().any(|own| own.eq_ignore_ascii_case(host))
    }

    fn redirect(&self, request: &Request) -> Option<Response> {
        self.serves_ui.then(|| alert_links::redirect_to_screen(request)).flatten()
    }
}
