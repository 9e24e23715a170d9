//! The HTTP client for an OpenID Connect provider.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use oauth2::{HttpRequest, HttpResponse};
use reqwest::redirect::{Action, Attempt, Policy};
use reqwest::{Certificate, Client, Response, StatusCode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tricord_auth::KeySource;
use tricord_runtime::redact_url;

/// Timeout for one request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// This expires first, which distinguishes an unreachable provider from a slow one.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);
const MAX_RESPONSE_BYTES: usize = 1 << 20;
const MAX_REDIRECTS: usize = 5;

/// A failed request to the provider.
#[derive(Debug, thiserror::Error)]
#[error("{0:#}")]
pub struct ProviderError(#[from] anyhow::Error);

impl ProviderError {
    /// Returns whether the provider is reachable, but overloaded or failing.
    pub(crate) fn is_transient(&self) -> bool {
        self.0.downcast_ref::<reqwest::Error>().is_some_and(|error| match error.status() {
            Some(status) => status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS,
            None => !error.is_connect(),
        })
    }
}

/// A client that connects only over HTTPS, or to a loopback address.
#[derive(Clone)]
pub(crate) struct ProviderClient(Client);

impl ProviderClient {
    pub(crate) fn new(source: &KeySource, redirects: Policy) -> Result<Self, ProviderError> {
        let mut builder =
            Client::builder().connect_timeout(CONNECT_TIMEOUT).timeout(REQUEST_TIMEOUT).redirect(redirects);

        if let Some(path) = &source.ca_file {
            let roots =
                read_certificates(path).with_context(|| format!("oidc: ca_file {}", path.display()))?;
            builder = builder.tls_certs_only(roots);
        }

        Ok(Self(builder.build().context("cannot create an HTTP client")?))
    }

    /// Fetches the discovery document of `issuer`.
    pub(crate) async fn discover<T: DeserializeOwned>(&self, issuer: &str) -> Result<T, ProviderError> {
        let issuer = issuer.trim_end_matches('/');
        self.fetch_json(&format!("{issuer}/.well-known/openid-configuration"), None).await
    }

    pub(crate) async fn fetch_json<T: DeserializeOwned>(
        &self,
        url: &str,
        access_token: Option<&str>,
    ) -> Result<T, ProviderError> {
        let body = self.fetch(url, access_token).await?;
        Ok(serde_json::from_slice(&body)
            .with_context(|| format!("invalid response from {}", redact_url(url)))?)
    }

    /// Sends a request of the OAuth library.
    pub(crate) async fn send_oauth(self, request: HttpRequest) -> Result<HttpResponse, ProviderError> {
        let response = self.send(request.try_into().context("invalid request")?).await?;
        let status = response.status();
        let headers = response.headers().clone();

        let mut converted = HttpResponse::new(read_body(response).await?);
        *converted.status_mut() = status;
        *converted.headers_mut() = headers;
        Ok(converted)
    }

    async fn fetch(&self, url: &str, access_token: Option<&str>) -> Result<Vec<u8>> {
        let mut request = self.0.get(url);
        if let Some(token) = access_token {
            request = request.bearer_auth(token);
        }
        read_body(self.send(request.build()?).await?.error_for_status()?).await
    }

    async fn send(&self, request: reqwest::Request) -> Result<Response> {
        KeySource::check_url(request.url().as_str())?;
        Ok(self.0.execute(request).await?)
    }
}

/// Fetches a provider's signing keys (JWKS). Uses OIDC discovery if no keys URL is configured.
pub async fn fetch_keys(source: KeySource) -> Result<String, ProviderError> {
    #[derive(Deserialize)]
    struct KeyLocation {
        jwks_uri: String,
    }

    let client = ProviderClient::new(&source, Policy::custom(redirect_policy))?;
    let url = match source.keys_url {
        Some(url) => url,
        None => client.discover::<KeyLocation>(&source.issuer).await?.jwks_uri,
    };
    Ok(String::from_utf8_lossy(&client.fetch(&url, None).await?).into_owned())
}

fn read_certificates(path: &Path) -> Result<Vec<Certificate>> {
    let certificates = Certificate::from_pem_bundle(&std::fs::read(path)?)?;
    ensure!(!certificates.is_empty(), "the file contains no certificate");
    Ok(certificates)
}

/// Follows a redirect only to a URL that is allowed as a key source.
fn redirect_policy(attempt: Attempt<'_>) -> Action {
    match KeySource::check_url(attempt.url().as_str()) {
        Ok(()) if attempt.previous().len() <= MAX_REDIRECTS => attempt.follow(),
        Ok(()) => attempt.error("too many redirects"),
        Err(reason) => attempt.error(reason),
    }
}

async fn read_body(mut response: Response) -> Result<Vec<u8>> {
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await? {
        body.extend_from_slice(&chunk);
        ensure!(
            body.len() <= MAX_RESPONSE_BYTES,
            "the response from {} exceeds the limit of {MAX_RESPONSE_BYTES} bytes",
            redact_url(response.url().as_str())
        );
    }
    Ok(body)
}
