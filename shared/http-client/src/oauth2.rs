//! The OAuth 2.0 client credentials grant (RFC 6749, section 4.4), with a cached access token.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::header::{ACCEPT, HeaderValue};
use reqwest::{Method, Response, Url};
use serde::Deserialize;
use serde_json::Value;
use tokio::sync::Mutex;

use crate::response::read_body;
use crate::secret::{InlineOrFile, Secret, SecretRef};
use crate::tls::TlsConfig;
use crate::transport::{ProxySettings, Transport, TransportSettings};

const MAX_RESPONSE_BYTES: usize = 1 << 20;
/// A token is replaced after this time even if it is valid for longer or has no expiry.
const MAX_TOKEN_TTL: Duration = Duration::from_secs(3600);
/// A token is replaced this long before it expires.
const EXPIRY_MARGIN: Duration = Duration::from_secs(10);
/// How long a failure is cached, so that the targets of a job do not each send a token request.
const FAILURE_TTL: Duration = Duration::from_secs(5);
/// The characters that are escaped in the client ID and secret before basic authentication encodes them.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// The `oauth2` section before validation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct OAuth2Config {
    client_id: String,
    client_secret: Option<Secret>,
    client_secret_file: Option<PathBuf>,
    client_secret_ref: SecretRef,
    grant_type: Option<String>,
    scopes: Vec<String>,
    token_url: String,
    endpoint_params: BTreeMap<String, Secret>,
    tls_config: TlsConfig,
    proxy_url: Option<Secret>,
    no_proxy: Option<String>,
    proxy_from_environment: Option<bool>,
    proxy_connect_header: BTreeMap<String, Vec<Secret>>,
    // The settings of the JWT bearer grant. They are parsed so that the error is about `grant_type`.
    client_certificate_key: Option<Secret>,
    client_certificate_key_file: Option<PathBuf>,
    client_certificate_key_ref: SecretRef,
    client_certificate_key_id: Option<String>,
    signature_algorithm: Option<String>,
    iss: Option<String>,
    audience: Option<String>,
    claims: BTreeMap<String, Value>,
}

/// A validated [`OAuth2Config`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct OAuth2Settings {
    client_id: String,
    client_secret: InlineOrFile,
    token_url: Url,
    /// The form parameters of a token request, without the client's credentials.
    params: BTreeMap<String, Secret>,
    transport: TransportSettings,
}

impl OAuth2Config {
    pub(crate) fn into_settings(self, dir: &Path) -> Result<OAuth2Settings, String> {
        if let Some(grant) =
            self.grant_type.filter(|grant| !grant.is_empty() && grant != "client_credentials")
        {
            return Err(format!(
                "grant_type {grant:?} is not supported; use client_credentials, or let another program write the \
                 token to authorization.credentials_file"
            ));
        }
        if self.client_id.is_empty() {
            return Err("client_id is required".to_owned());
        }
        let token_url =
            Url::parse(&self.token_url).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
        let secret =
            InlineOrFile::from_config("client_secret", self.client_secret, self.client_secret_file, dir)?;
        let mut params = BTreeMap::from([("grant_type".to_owned(), Secret("client_credentials".to_owned()))]);
        if !self.scopes.is_empty() {
            params.insert("scope".to_owned(), Secret(self.scopes.join(" ")));
        }
        params.extend(self.endpoint_params);
        let proxy = ProxySettings::from_config(self.proxy_url, self.no_proxy, self.proxy_from_environment)?;
        Ok(OAuth2Settings {
            client_id: self.client_id,
            client_secret: secret.unwrap_or_default(),
            token_url: token_url.ok_or("token_url must be an http or https URL")?,
            params,
            transport: TransportSettings::new(
                self.tls_config.into_settings(dir)?,
                proxy,
                self.proxy_connect_header,
            )?,
        })
    }
}

impl OAuth2Settings {
    pub(crate) fn has_files(&self) -> bool {
        self.client_secret.is_file() || self.transport.tls.has_files()
    }
}

/// Fetches and caches access tokens for one version of the client secret.
pub(crate) struct TokenSource {
    settings: OAuth2Settings,
    client_secret: String,
    transport: Arc<Transport>,
    /// The last result and its expiry. The lock is held during a fetch, so concurrent callers share it.
    cached: Mutex<Option<(Result<HeaderValue, String>, Instant)>>,
}

impl TokenSource {
    /// Reads the secret and certificates, using blocking I/O. Returns `previous` if they have not changed.
    pub(crate) fn load(settings: &OAuth2Settings, previous: Option<&Arc<Self>>) -> Result<Arc<Self>, String> {
        let client_secret = settings.client_secret.read()?;
        let transport = Transport::load(&settings.transport, previous.map(|previous| &previous.transport))?;
        let unchanged = previous.filter(|previous| {
            previous.client_secret == client_secret && Arc::ptr_eq(&previous.transport, &transport)
        });
        Ok(match unchanged {
            Some(previous) => Arc::clone(previous),
            None => Arc::new(Self {
                settings: settings.clone(),
                client_secret,
                transport,
                cached: Mutex::new(None),
            }),
        })
    }

    /// Returns the value of the `Authorization` header.
    pub(crate) async fn authorization(&self) -> Result<HeaderValue, String> {
        let mut cached = self.cached.lock().await;
        if let Some((result, _)) = cached.as_ref().filter(|(_, expiry)| Instant::now() < *expiry) {
            return result.clone();
        }
        let (result, ttl) = match self.fetch_token().await {
            Ok((header, ttl)) => (Ok(header), ttl),
            Err(error) => (Err(format!("oauth2: cannot fetch a token: {error}")), FAILURE_TTL),
        };
        *cached = Some((result.clone(), Instant::now() + ttl));
        result
    }

    async fn fetch_token(&self) -> Result<(HeaderValue, Duration), String> {
        let mut response = self.send_request(true).await?;
        if response.status().is_client_error() {
            // Some providers accept the client's credentials only as form parameters.
            response = self.send_request(false).await?;
        }
        if !response.status().is_success() {
            return Err(format!("server responded with {}", response.status()));
        }
        let body = read_body(response, MAX_RESPONSE_BYTES).await?;
        let body: Value = serde_json::from_slice(&body).map_err(|_| "the response is not JSON")?;
        let token = body["access_token"].as_str().filter(|token| !token.is_empty());
        let token = token.ok_or("the response has no access_token")?;
        let kind = body["token_type"]
            .as_str()
            .filter(|kind| !kind.is_empty() && !kind.eq_ignore_ascii_case("bearer"));
        let mut header = HeaderValue::from_str(&format!("{} {token}", kind.unwrap_or("Bearer")))
            .map_err(|_| "the token contains an invalid character")?;
        header.set_sensitive(true);
        // Some providers send the number as a string.
        let seconds =
            body["expires_in"].as_u64().or_else(|| body["expires_in"].as_str()?.parse::<u64>().ok());
        let lifetime = seconds.filter(|seconds| *seconds > 0).map_or(MAX_TOKEN_TTL, Duration::from_secs);
        Ok((header, lifetime.saturating_sub(EXPIRY_MARGIN).min(MAX_TOKEN_TTL)))
    }

    async fn send_request(&self, use_basic_auth: bool) -> Result<Response, String> {
        let OAuth2Settings { client_id, token_url, params, .. } = &self.settings;
        let mut request = self.transport.request(Method::POST, token_url).header(ACCEPT, "application/json");
        let mut form: Vec<(&str, &str)> =
            params.iter().map(|(name, value)| (name.as_str(), value.0.as_str())).collect();
        if use_basic_auth {
            let [id, secret] =
                [client_id, &self.client_secret].map(|text| utf8_percent_encode(text, ESCAPED).to_string());
            request = request.basic_auth(id, Some(secret));
        } else {
            form.extend([("client_id", client_id.as_str()), ("client_secret", self.client_secret.as_str())]);
        }
        self.transport.send(request.form(&form)).await
    }
}
