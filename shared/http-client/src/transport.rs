//! Connection pools, with their proxy and TLS settings.

mod https;
mod tcp;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use hyper_util::client::proxy::matcher::Matcher;
use reqwest::header::{HeaderName, HeaderValue};
use reqwest::redirect::Policy;
use reqwest::{Client, Method, NoProxy, Proxy, RequestBuilder, Response, Url};
use rustls::ClientConfig;
use rustls::client::Resumption;
use tokio::sync::OnceCell;
use tricord_runtime::blocking;

use self::https::HttpsClient;
use crate::link_local::{self, CheckedResolver};
use crate::response::error_message;
use crate::secret::{Secret, sensitive_header};
use crate::tls::{TlsMaterial, TlsSettings};

pub(crate) const USER_AGENT: &str = concat!("tricord/", env!("CARGO_PKG_VERSION"));
/// Longer than common scrape intervals, so that scrapes reuse their connections.
const DEFAULT_IDLE_TIMEOUT: Duration = Duration::from_secs(300);
/// Timeout for opening a connection. It lets a caller with a long timeout retry a request that was never sent.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ProxySettings {
    Direct,
    Environment,
    Fixed { url: Secret, no_proxy: String },
}

impl ProxySettings {
    pub(crate) fn from_config(
        url: Option<Secret>,
        no_proxy: Option<String>,
        from_environment: Option<bool>,
    ) -> Result<Self, String> {
        let from_environment = from_environment.unwrap_or(false);
        let no_proxy = no_proxy.unwrap_or_default();
        match url.filter(|url| !url.0.is_empty()) {
            None if !no_proxy.is_empty() => Err("no_proxy requires proxy_url".to_owned()),
            None if from_environment => Ok(Self::Environment),
            None => Ok(Self::Direct),
            Some(_) if from_environment => {
                Err("proxy_url and proxy_from_environment are mutually exclusive".to_owned())
            }
            Some(url) => {
                let url = Url::parse(&url.0).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
                let url = url.ok_or("proxy_url must be an http or https URL; SOCKS is not supported")?;
                Ok(Self::Fixed { url: Secret(url.to_string()), no_proxy })
            }
        }
    }

    /// Returns the matcher that selects the proxy for a URL.
    pub(crate) fn matcher(&self) -> Matcher {
        match self {
            Self::Direct => Matcher::builder().build(),
            Self::Environment => Matcher::from_env(),
            Self::Fixed { url, no_proxy } => {
                Matcher::builder().all(url.0.clone()).no(no_proxy.clone()).build()
            }
        }
    }

    /// Returns whether plain HTTP requests reach the proxy over TLS.
    fn uses_tls(&self) -> bool {
        match self {
            Self::Direct => false,
            Self::Environment => ["HTTP_PROXY", "http_proxy", "ALL_PROXY", "all_proxy"]
                .into_iter()
                .any(|name| std::env::var(name).is_ok_and(|url| url.starts_with("https:"))),
            Self::Fixed { url, .. } => url.0.starts_with("https:"),
        }
    }
}

/// The settings that apply to connections instead of single requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TransportSettings {
    pub(crate) tls: TlsSettings,
    pub(crate) proxy: ProxySettings,
    /// The headers of the CONNECT request that opens a tunnel through the proxy.
    pub(crate) connect_headers: Vec<(HeaderName, HeaderValue)>,
    pub(crate) enable_http2: bool,
    pub(crate) idle_timeout: Duration,
    pub(crate) unix_socket: Option<PathBuf>,
    pub(crate) denies_link_local: bool,
    /// Whether connections are pooled and TLS sessions are resumed.
    pub(crate) reuses_connections: bool,
}

impl TransportSettings {
    pub(crate) fn new(
        tls: TlsSettings,
        proxy: ProxySettings,
        proxy_connect_header: BTreeMap<String, Vec<Secret>>,
    ) -> Result<Self, String> {
        let mut connect_headers = Vec::new();
        for (name, values) in proxy_connect_header {
            let name = HeaderName::from_bytes(name.as_bytes())
                .map_err(|_| "proxy_connect_header: a header name contains an invalid character")?;
            for value in values {
                connect_headers.push((name.clone(), sensitive_header(name.as_str(), &value.0)?));
            }
        }
        if proxy == ProxySettings::Direct && !connect_headers.is_empty() {
            return Err("proxy_connect_header requires proxy_url or proxy_from_environment".to_owned());
        }

        Ok(Self {
            tls,
            proxy,
            connect_headers,
            enable_http2: false,
            idle_timeout: DEFAULT_IDLE_TIMEOUT,
            unix_socket: None,
            denies_link_local: false,
            reuses_connections: true,
        })
    }

    fn build_clients(&self, material: &TlsMaterial, use_system_roots: bool) -> Result<Clients, String> {
        let mut tls = self.tls.build_config(material, use_system_roots)?;
        if !self.reuses_connections {
            tls.resumption = Resumption::disabled();
        }
        let tls_without_alpn = Arc::new(tls.clone());

        if self.enable_http2 {
            tls.alpn_protocols.push(b"h2".to_vec());
        }
        tls.alpn_protocols.push(b"http/1.1".to_vec());

        let needs_https_client = self.tls.server_name.is_some() || !self.connect_headers.is_empty();
        let https = needs_https_client.then(|| HttpsClient::new(self, tls.clone()));

        let mut builder = Client::builder()
            .tls_backend_preconfigured(tls)
            .user_agent(USER_AGENT)
            .connect_timeout(CONNECT_TIMEOUT)
            .pool_idle_timeout(self.idle_timeout)
            // `HttpClient` follows redirects. reqwest would forward configured headers to other hosts, and turn
            // a POST into a GET, which succeeds without delivering the body.
            .redirect(Policy::none());
        if !self.enable_http2 {
            builder = builder.http1_only();
        }
        if !self.reuses_connections {
            builder = builder.pool_max_idle_per_host(0);
        }
        if self.denies_link_local {
            builder = builder.dns_resolver(Arc::new(CheckedResolver));
        }
        if let Some(path) = &self.unix_socket {
            builder = builder.unix_socket(path.as_path());
        }
        builder = match &self.proxy {
            ProxySettings::Direct => builder.no_proxy(),
            ProxySettings::Environment => builder,
            ProxySettings::Fixed { url, no_proxy } => {
                let proxy = Proxy::all(url.0.as_str()).map_err(|_| "proxy_url is not a valid proxy")?;
                builder.proxy(proxy.no_proxy(NoProxy::from_string(no_proxy)))
            }
        };
        Ok(Clients { general: builder.build().map_err(error_message)?, https, tls_without_alpn })
    }
}

/// The clients for one set of trusted certificates.
struct Clients {
    general: Client,
    /// Sends the HTTPS requests if reqwest cannot apply the settings.
    https: Option<HttpsClient>,
    /// For handshakes with servers of any protocol.
    tls_without_alpn: Arc<ClientConfig>,
}

/// The connection pools for one version of the certificates.
pub(crate) struct Transport {
    settings: TransportSettings,
    material: TlsMaterial,
    has_tls_proxy: bool,
    /// Clients without the system's root certificates, which are slow to load and missing from minimal
    /// container images.
    clients: Clients,
    /// Clients with the system's root certificates, built for the first request that needs them.
    system_roots_clients: OnceCell<Clients>,
}

impl Transport {
    /// Reads the certificates, using blocking I/O. Returns `previous` if they have not changed, which keeps
    /// its connections open.
    pub(crate) fn load(
        settings: &TransportSettings,
        previous: Option<&Arc<Self>>,
    ) -> Result<Arc<Self>, String> {
        let material = settings.tls.read()?;
        if let Some(previous) = previous.filter(|previous| previous.material == material) {
            return Ok(Arc::clone(previous));
        }
        Ok(Arc::new(Self {
            clients: settings.build_clients(&material, false)?,
            system_roots_clients: OnceCell::new(),
            has_tls_proxy: settings.proxy.uses_tls(),
            settings: settings.clone(),
            material,
        }))
    }

    /// Checks that the system's root certificates can be loaded, if HTTPS requests need them.
    pub(crate) fn check_system_roots(&self) -> Result<(), String> {
        if self.settings.tls.needs_system_roots() {
            self.settings.build_clients(&self.material, true)?;
        }
        Ok(())
    }

    /// Starts a request, which the caller passes to [`Transport::send`].
    pub(crate) fn request(&self, method: Method, url: &Url) -> RequestBuilder {
        self.clients.general.request(method, url.clone())
    }

    /// Sends a request with the client that its URL needs.
    pub(crate) async fn send(self: &Arc<Self>, request: RequestBuilder) -> Result<Response, String> {
        let request = request.build().map_err(error_message)?;
        self.check_url(request.url())?;

        let is_https = request.url().scheme() == "https";
        let clients = self.select_clients(is_https || self.has_tls_proxy).await?;

        match &clients.https {
            Some(client) if is_https => client.execute(request).await,
            _ => clients.general.execute(request).await.map_err(error_message),
        }
    }

    /// Opens and closes a connection to the host and port of `url`.
    pub(crate) async fn connect(self: &Arc<Self>, url: &Url, uses_tls: bool) -> Result<(), String> {
        self.check_url(url)?;
        let tls = Arc::clone(&self.select_clients(uses_tls).await?.tls_without_alpn);

        let stream = tcp::connect(&self.settings, url).await?;
        if uses_tls { tcp::handshake(&self.settings, tls, url, stream).await } else { Ok(()) }
    }

    fn check_url(&self, url: &Url) -> Result<(), String> {
        if self.settings.denies_link_local {
            link_local::check_url(url)?;
        }
        Ok(())
    }

    async fn select_clients(self: &Arc<Self>, uses_tls: bool) -> Result<&Clients, String> {
        if !uses_tls || !self.settings.tls.needs_system_roots() {
            return Ok(&self.clients);
        }

        let transport = Arc::clone(self);
        let build = move || blocking(move || transport.settings.build_clients(&transport.material, true));
        self.system_roots_clients.get_or_try_init(build).await
    }
}
