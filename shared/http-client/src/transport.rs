//! Connection pools, with their proxy and TLS settings.

use std::sync::Arc;
use std::time::Duration;

use reqwest::redirect::Policy;
use reqwest::{Client, NoProxy, Proxy, Url};
use tokio::sync::OnceCell;
use tricord_runtime::blocking;

use crate::response::error_message;
use crate::secret::Secret;
use crate::tls::{TlsMaterial, TlsSettings};

/// Longer than common scrape intervals, so that scrapes reuse their connections.
const DEFAULT_IDLE_TIMEOUT: Duration = Duration::from_secs(300);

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
        from_environment: bool,
    ) -> Result<Self, String> {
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
                let url = url.ok_or("proxy_url must be an http or https URL")?;
                Ok(Self::Fixed { url: Secret(url.to_string()), no_proxy })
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
    proxy: ProxySettings,
    pub(crate) enable_http2: bool,
    pub(crate) idle_timeout: Duration,
}

impl TransportSettings {
    pub(crate) fn new(tls: TlsSettings, proxy: ProxySettings) -> Self {
        Self { tls, proxy, enable_http2: false, idle_timeout: DEFAULT_IDLE_TIMEOUT }
    }

    fn build_client(&self, material: &TlsMaterial, use_system_roots: bool) -> Result<Client, String> {
        // reqwest requires a default provider. This fails harmlessly if the process already has one.
        let _ = tricord_auth::crypto_provider().install_default();
        let mut builder = Client::builder()
            .user_agent(concat!("tricord/", env!("CARGO_PKG_VERSION")))
            .pool_idle_timeout(self.idle_timeout)
            // `HttpClient` follows redirects. reqwest would forward configured headers to other hosts, and turn
            // a POST into a GET, which succeeds without delivering the body.
            .redirect(Policy::none());
        if !self.enable_http2 {
            builder = builder.http1_only();
        }
        builder = match &self.proxy {
            ProxySettings::Direct => builder.no_proxy(),
            ProxySettings::Environment => builder,
            ProxySettings::Fixed { url, no_proxy } => {
                let proxy = Proxy::all(url.0.as_str()).map_err(|_| "proxy_url is not a valid proxy")?;
                builder.proxy(proxy.no_proxy(NoProxy::from_string(no_proxy)))
            }
        };
        self.tls
            .configure(builder, material, use_system_roots, self.enable_http2)?
            .build()
            .map_err(error_message)
    }
}

/// The connection pools for one version of the certificates.
pub(crate) struct Transport {
    settings: TransportSettings,
    material: TlsMaterial,
    has_tls_proxy: bool,
    /// A client without the system's root certificates, which are slow to load and missing from minimal
    /// container images.
    client: Client,
    /// A client with the system's root certificates, built for the first request that needs them.
    system_roots_client: OnceCell<Client>,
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
            client: settings.build_client(&material, false)?,
            system_roots_client: OnceCell::new(),
            has_tls_proxy: settings.proxy.uses_tls(),
            settings: settings.clone(),
            material,
        }))
    }

    /// Checks that the system's root certificates can be loaded, if HTTPS requests need them.
    pub(crate) fn check_system_roots(&self) -> Result<(), String> {
        if self.settings.tls.needs_system_roots() {
            self.settings.build_client(&self.material, true)?;
        }
        Ok(())
    }

    /// Returns the client for a request to `url`.
    pub(crate) async fn client_for(self: &Arc<Self>, url: &Url) -> Result<Client, String> {
        let uses_tls = url.scheme() == "https" || self.has_tls_proxy;
        if !uses_tls || !self.settings.tls.needs_system_roots() {
            return Ok(self.client.clone());
        }
        let transport = Arc::clone(self);
        let build = move || blocking(move || transport.settings.build_client(&transport.material, true));
        self.system_roots_client.get_or_try_init(build).await.cloned()
    }
}
